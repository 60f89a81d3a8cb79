//! Finds this machine's volumes: those of the mesh among its block devices, and all open ones.
//!
//! It works offline and changes nothing. It never reads from a device that is suspended, or based on a suspended one,
//! because that would block until the device is resumed.
//!
//! All information comes from sysfs and the headers, so this works without udev, as in an initramfs.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use keymesh_client::programs;

use super::token::{self, Token};
use crate::luks::header::{Header, HeaderError};

/// A machine, given by its root directory.
#[derive(Debug, Clone)]
pub struct Machine {
    pub(super) root: PathBuf,
}

/// An open LUKS volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mapping {
    /// The volume's name under `/dev/mapper`.
    pub name: String,
    /// The volume's id, as in its header.
    pub uuid: String,
    /// True if all access to the volume blocks.
    pub suspended: bool,
    /// The device that contains the volume, or the file if that is used as a device.
    pub on: Option<PathBuf>,
    /// True if its disk was detached by force. All access fails then, even after the disk is attached again.
    pub is_detached: bool,
    /// True while `cryptsetup` encrypts it again, and after that program was killed.
    pub has_overlay: bool,
    /// The kernel's name, such as `dm-0`.
    pub(super) kernel: String,
}

impl Mapping {
    /// Returns true if the volume was opened under this name. The device mapper replaces spaces, umlauts and other
    /// special bytes in names by escapes such as `\x20`.
    pub fn is_named(&self, name: &str) -> bool {
        let escaped = |byte: u8| match byte.is_ascii_alphanumeric() || b"#+-.:=@_".contains(&byte) {
            true => char::from(byte).to_string(),
            false => format!("\\x{byte:02x}"),
        };
        self.name == name || self.name == name.bytes().map(escaped).collect::<String>()
    }
}

/// A volume of the mesh.
#[derive(Debug, Clone, PartialEq)]
pub struct Found {
    pub device: PathBuf,
    /// The file behind the device, if it is a loop device.
    pub file: Option<PathBuf>,
    pub uuid: String,
    /// The token, or the reason why it cannot be used.
    pub token: Result<Token, String>,
    /// The open volume, if it is open.
    pub mapping: Option<Mapping>,
}

impl Default for Machine {
    fn default() -> Self {
        Self { root: PathBuf::from("/") }
    }
}

impl Machine {
    /// Returns all open LUKS volumes, by name.
    pub fn mappings(&self) -> Vec<Mapping> {
        let mut mappings: Vec<_> = self.devices().iter().filter_map(|kernel| self.mapping(kernel)).collect();
        mappings.sort_by(|a, b| a.name.cmp(&b.name));
        mappings
    }

    /// Returns the open volume with this name.
    pub fn named(&self, name: &str) -> Option<Mapping> {
        self.mappings().into_iter().find(|mapping| mapping.is_named(name))
    }

    /// Returns the open volume with this id.
    pub fn with_uuid(&self, uuid: &str) -> Option<Mapping> {
        self.mappings().into_iter().find(|mapping| mapping.uuid == uuid)
    }

    /// Returns the devices of the open volumes that contain the root.
    pub fn below_root(&self) -> Vec<PathBuf> {
        let has_root = |one: &Mapping| self.mounted(one).is_some_and(|(_, place)| place == Path::new("/"));
        self.mappings().into_iter().filter(has_root).filter_map(|mapping| mapping.on).collect()
    }

    /// Returns the devices and files of all open volumes, with the volumes' ids, if they can be read without blocking.
    pub fn open_devices(&self) -> Vec<(String, PathBuf)> {
        let is_readable = |mapping: &Mapping| {
            !self.below(&mapping.kernel).iter().any(|device| *device != mapping.kernel && self.is_suspended(device))
        };
        let open = self.mappings().into_iter().filter(is_readable);
        open.filter_map(|mapping| Some((mapping.uuid, mapping.on?))).collect()
    }

    /// Returns the open volume on the device or file at `path`. The id alone is not enough, because a snapshot has the
    /// same id as its original.
    pub fn opened_from(&self, path: &Path, uuid: &str) -> Option<Mapping> {
        let is_on = |mapping: &Mapping| {
            let mut below = self.slaves(&self.lowest(&mapping.kernel));
            below.any(|slave| {
                let file = self.backing_file(&slave);
                is_same(&self.node(&slave), path) || file.is_some_and(|file| is_same(&file, path))
            })
        };
        self.mappings().into_iter().find(|mapping| mapping.uuid == uuid && !mapping.is_detached && is_on(mapping))
    }

    /// Returns the size of an open volume in bytes.
    pub fn size(&self, mapping: &Mapping) -> Option<u64> {
        // The kernel counts sectors of 512 bytes, regardless of the device's own sector size.
        Some(self.attribute(&mapping.kernel, "size")?.parse::<u64>().ok()? * 512)
    }

    /// Updates the loop device of a volume in a file to the file's current size, because a loop device keeps its
    /// initial size.
    pub fn adapt_loop_device(&self, mapping: &Mapping) {
        let of_file = self.slaves(&mapping.kernel).find(|slave| self.backing_file(slave).is_some());
        if let (Some(slave), Some(losetup)) = (of_file, programs::find("losetup")) {
            // If this fails, the volume keeps its size, which the command then reports.
            let _ = Command::new(losetup).arg("--set-capacity").arg(self.device(&slave)).output();
        }
    }

    /// Returns the mesh's volumes among the block devices, and the devices that this process may not read.
    pub fn volumes(&self) -> (Vec<Found>, Vec<PathBuf>) {
        let (mut found, mut unread) = (Vec::new(), Vec::new());
        let mappings = self.mappings();
        for kernel in self.devices() {
            let is_empty = self.attribute(&kernel, "size").is_none_or(|sectors| sectors == "0");
            if is_empty || self.below(&kernel).iter().any(|device| self.is_suspended(device)) {
                continue;
            }
            let device = self.device(&kernel);
            let header = match Header::read(&self.node(&kernel)) {
                Ok(header) if header.tokens_of(token::TYPE).next().is_some() => header,
                Err(HeaderError::Io(error)) if error.kind() == io::ErrorKind::PermissionDenied => {
                    unread.push(device);
                    continue;
                }
                _ => continue,
            };
            // A snapshot on another device has the same id.
            let is_open = |mapping: &Mapping, header: &Header| {
                mapping.uuid == header.uuid && self.below(&mapping.kernel).contains(&kernel)
            };
            let mut tokens = token::in_header(&device, &header).map_err(|error| error.to_string());
            found.push(Found {
                token: tokens.as_mut().map(|tokens| tokens.swap_remove(0).1).map_err(|error| error.clone()),
                file: self.backing_file(&kernel),
                mapping: mappings.iter().find(|mapping| is_open(mapping, &header)).cloned(),
                uuid: header.uuid,
                device,
            });
        }
        (found, unread)
    }

    /// Returns the kernel's names of all block devices.
    pub(super) fn devices(&self) -> BTreeSet<String> {
        let entries = fs::read_dir(self.root.join("sys/class/block")).into_iter().flatten().flatten();
        entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
    }

    /// Returns a device and all devices that it is based on.
    pub(super) fn below(&self, kernel: &str) -> BTreeSet<String> {
        let (mut all, mut next) = (BTreeSet::new(), vec![kernel.to_owned()]);
        while let Some(device) = next.pop() {
            if !all.insert(device.clone()) {
                continue;
            }
            let at = self.sysfs(&device);
            next.extend(self.slaves(&device));
            if at.join("partition").exists() {
                let disk = at.canonicalize().ok().and_then(|at| Some(at.parent()?.file_name()?.to_owned()));
                next.extend(disk.map(|disk| disk.to_string_lossy().into_owned()));
            }
            if let Some(file) = self.backing_file(&device) {
                next.extend(self.holding(&file).unwrap_or_default());
            }
        }
        all
    }

    fn mapping(&self, kernel: &str) -> Option<Mapping> {
        // CRYPT-LUKS2-<32 digits>-<name>
        let id = self.attribute(kernel, "dm/uuid")?;
        let digits = id.strip_prefix("CRYPT-LUKS")?.split('-').nth(1).filter(|digits| digits.len() == 32)?;
        let parts = [0..8, 8..12, 12..16, 16..20, 20..32].map(|part| digits.get(part).unwrap_or_default());
        // The link to a detached disk leads nowhere, or is gone.
        let lowest = self.lowest(kernel);
        let on = self.slaves(&lowest).find(|slave| self.sysfs(&lowest).join("slaves").join(slave).exists());
        Some(Mapping {
            name: self.attribute(kernel, "dm/name")?,
            uuid: parts.join("-"),
            suspended: self.is_suspended(kernel),
            is_detached: on.is_none(),
            has_overlay: lowest != kernel,
            on: on.map(|slave| self.backing_file(&slave).unwrap_or_else(|| self.device(&slave))),
            kernel: kernel.to_owned(),
        })
    }

    /// Returns the device directly above a volume's disk. `cryptsetup reencrypt` puts two devices between them.
    fn lowest(&self, kernel: &str) -> String {
        let is_between =
            |id: String| id.starts_with("CRYPT-SUBDEV-") && (id.ends_with("-overlay") || id.contains("-hotzone-"));
        let next = self.slaves(kernel).find(|slave| self.attribute(slave, "dm/uuid").is_some_and(is_between));
        next.map_or_else(|| kernel.to_owned(), |next| self.lowest(&next))
    }

    fn slaves(&self, kernel: &str) -> impl Iterator<Item = String> + use<> {
        let slaves = fs::read_dir(self.sysfs(kernel).join("slaves")).into_iter().flatten().flatten();
        slaves.map(|slave| slave.file_name().to_string_lossy().into_owned())
    }

    fn is_suspended(&self, kernel: &str) -> bool {
        self.attribute(kernel, "dm/suspended").is_some_and(|value| value == "1")
    }

    /// Returns the file behind a loop device.
    pub(super) fn backing_file(&self, kernel: &str) -> Option<PathBuf> {
        self.attribute(kernel, "loop/backing_file").map(PathBuf::from)
    }

    /// Returns the usual path of a device.
    pub(super) fn device(&self, kernel: &str) -> PathBuf {
        match self.attribute(kernel, "dm/name") {
            Some(name) => Path::new("/dev/mapper").join(name),
            // sysfs replaces slashes in device names, because file names cannot contain them.
            None => Path::new("/dev").join(kernel.replace('!', "/")),
        }
    }

    /// Returns the path at which a device can be opened.
    fn node(&self, kernel: &str) -> PathBuf {
        let device = self.device(kernel);
        self.root.join(device.strip_prefix("/").unwrap_or(&device))
    }

    pub(super) fn attribute(&self, kernel: &str, name: &str) -> Option<String> {
        let text = fs::read_to_string(self.sysfs(kernel).join(name)).ok()?;
        Some(text.trim_end_matches('\n').to_owned())
    }

    fn sysfs(&self, kernel: &str) -> PathBuf {
        self.root.join("sys/class/block").join(kernel)
    }
}

/// Returns true if two paths lead to the same block device or file.
fn is_same(one: &Path, other: &Path) -> bool {
    let identity = |path: &Path| {
        let facts = fs::metadata(path).ok()?;
        let is_device = facts.file_type().is_block_device();
        Some(if is_device { (true, facts.rdev(), 0) } else { (false, facts.dev(), facts.ino()) })
    };
    identity(one).is_some_and(|one| Some(one) == identity(other))
}

#[cfg(test)]
#[path = "machine_tests.rs"]
pub(super) mod tests;

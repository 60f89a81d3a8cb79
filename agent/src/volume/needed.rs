//! Checks whether the system can run without an open volume.
//!
//! A suspended volume blocks every program that reads or writes it. If that is `systemd`, the shell, or the agent that
//! should resume it, the machine hangs until someone cuts its power.
//!
//! A volume counts as needed if it contains the root, another directory that every system needs, swap space, or a file
//! that the agent itself needs. Any layers in between are followed: partitions, LVM, RAID, loop devices, btrfs on
//! several devices, overlays. If this cannot be determined, the volume counts as needed, too.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::error::VolumeError;
use super::machine::{Machine, Mapping};
use crate::device::unescape;
use crate::luks::Cryptsetup;

/// Directories that every running system needs.
const SYSTEM: [&str; 7] = ["/", "/usr", "/etc", "/run", "/var", "/var/lib", "/var/log"];

/// File systems that use no device of this machine.
const WITHOUT_DEVICE: [&str; 19] = [
    "9p",
    "bpf",
    "ceph",
    "cgroup",
    "cgroup2",
    "cifs",
    "devpts",
    "devtmpfs",
    "efivarfs",
    "mqueue",
    "nfs",
    "nfs4",
    "proc",
    "ramfs",
    "rootfs",
    "securityfs",
    "sysfs",
    "tmpfs",
    "virtiofs",
];

/// A mounted file system.
#[derive(Clone)]
struct Mount {
    place: PathBuf,
    number: String,
    kind: String,
    source: String,
    options: String,
}

/// The mounts and swap areas of an open volume.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct VolumeUsers {
    /// Swap space on the volume.
    pub swaps: Vec<PathBuf>,
    /// Mount points of file systems on the volume, newest first.
    pub mounts: Vec<PathBuf>,
}

/// Returns the files that this process has open or runs from.
fn own_files() -> Vec<PathBuf> {
    let open = fs::read_dir("/proc/self/fd").into_iter().flatten().flatten().map(|entry| entry.path());
    let links = ["/proc/self/exe", "/proc/self/cwd"].map(PathBuf::from).into_iter().chain(open);
    links.filter_map(|link| fs::read_link(link).ok()).filter(|path| path.is_absolute()).collect()
}

impl Machine {
    /// Suspends an open volume, unless the machine would hang. `files` are those that the caller needs to resume it.
    /// The program itself, `cryptsetup` and open files are added automatically.
    ///
    /// # Errors
    /// [`VolumeError::Needed`] if the machine would hang, others if `cryptsetup` fails.
    pub fn suspend(&self, cryptsetup: &Cryptsetup, mapping: &Mapping, files: &[PathBuf]) -> Result<(), VolumeError> {
        let files = [files, &own_files(), &[cryptsetup.program().to_owned()]].concat();
        if let Some(why) = self.needs(mapping, &files) {
            return Err(VolumeError::Needed { volume: Path::new("/dev/mapper").join(&mapping.name), why });
        }
        Ok(cryptsetup.suspend(&mapping.name)?)
    }

    /// Returns why the system, or a program that needs `files`, would hang without this volume, to follow "because".
    /// Returns `None` if neither would.
    pub fn needs(&self, mapping: &Mapping, files: &[PathBuf]) -> Option<String> {
        let stands_on = |device: &String| self.below(device).contains(&mapping.kernel);
        for (swap, devices) in self.swaps() {
            if devices.iter().any(stands_on) {
                return Some(format!("the system swaps to {}", swap.display()));
            }
        }
        let folders = SYSTEM.map(|folder| fs::canonicalize(folder).unwrap_or_else(|_| folder.into()));
        for path in folders.iter().chain(files) {
            match self.holding(path) {
                Ok(devices) if devices.iter().any(stands_on) => {
                    let who = if folders.contains(path) { "the system" } else { "the agent itself" };
                    return Some(format!("{who} needs {}, which is on it", path.display()));
                }
                Ok(_) => {}
                Err(kind) => {
                    return Some(format!(
                        "cannot determine which devices {} is on (file system {kind})",
                        path.display()
                    ));
                }
            }
        }
        None
    }

    /// Returns what must end before an open volume can be closed.
    ///
    /// # Errors
    /// What the system or, with `files`, the caller needs from the volume, as text.
    pub(crate) fn uses(&self, mapping: &Mapping, files: &[PathBuf]) -> Result<VolumeUsers, String> {
        let on_it =
            |devices: &BTreeSet<String>| devices.iter().any(|device| self.below(device).contains(&mapping.kernel));
        let table = self.mounts();
        let is_on_it = |mount: &&Mount| self.devices_of_mount(mount, &table, 0).is_ok_and(|devices| on_it(&devices));
        let mounts: Vec<PathBuf> = table.iter().rev().filter(is_on_it).map(|mount| mount.place.clone()).collect();
        let needed = SYSTEM.iter().map(Path::new).chain(files.iter().map(PathBuf::as_path));
        if let Some(path) = needed.into_iter().find(|path| mounts.iter().any(|place| path.starts_with(place))) {
            return Err(format!("{} is on it", path.display()));
        }
        let swaps = self.swaps().into_iter().filter(|(_, devices)| on_it(devices)).map(|(swap, _)| swap).collect();
        Ok(VolumeUsers { swaps, mounts })
    }

    /// Returns true if a new file at `path` would be stored on this block device, also through LVM, encryption or loop
    /// devices. Returns false if the system does not tell.
    ///
    /// # Errors
    /// I/O errors of accessing the file's directory.
    pub fn would_store(&self, device: &Path, path: &Path) -> io::Result<bool> {
        let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let held = self.holding(&fs::canonicalize(folder)?).unwrap_or_default();
        let device = self.kernel_name(device);
        Ok(device.is_some_and(|device| held.iter().any(|on| self.below(on).contains(&device))))
    }

    /// Returns true if a new file at `path` would be on the system's disk, and that is not encrypted.
    pub fn would_expose(&self, path: &Path) -> bool {
        let root = self.holding(Path::new("/")).unwrap_or_default();
        let is_encrypted =
            |name: &String| self.attribute(name, "dm/uuid").is_some_and(|uuid| uuid.starts_with("CRYPT-"));
        let stores = |name: &String| self.would_store(&Path::new("/dev").join(name), path).unwrap_or_default();
        root.iter().any(|name| stores(name) && !self.below(name).iter().any(is_encrypted))
    }

    /// Returns the type and the mount point of the file system on an open volume, if it is mounted.
    pub fn mounted(&self, mapping: &Mapping) -> Option<(String, PathBuf)> {
        let device = Some(&mapping.kernel);
        let on_it = |mount: &Mount| {
            self.attribute(&mapping.kernel, "dev").as_ref() == Some(&mount.number)
                || self.kernel_name(Path::new(&mount.source)).as_ref() == device
        };
        self.mounts().into_iter().find(on_it).map(|mount| (mount.kind, mount.place))
    }

    /// Returns the devices that store the file or directory at `path`, by the kernel's names. Links are not followed,
    /// because that would read from a device that may be suspended.
    ///
    /// # Errors
    /// The type of its file system, if the devices cannot be determined.
    pub(super) fn holding(&self, path: &Path) -> Result<BTreeSet<String>, String> {
        self.devices_of(path, &self.mounts(), 0)
    }

    fn devices_of(&self, path: &Path, mounts: &[Mount], depth: u8) -> Result<BTreeSet<String>, String> {
        // If several file systems are mounted at one place, the last one is visible.
        let over = mounts.iter().filter(|mount| path.starts_with(&mount.place));
        match over.max_by_key(|mount| mount.place.as_os_str().len()) {
            Some(mount) => self.devices_of_mount(mount, mounts, depth),
            None => Ok(BTreeSet::new()),
        }
    }

    fn devices_of_mount(&self, mount: &Mount, mounts: &[Mount], depth: u8) -> Result<BTreeSet<String>, String> {
        let numbered = |kernel: &String| self.attribute(kernel, "dev").is_some_and(|number| number == mount.number);
        if let Some(device) = self.devices().into_iter().find(numbered) {
            return Ok([device].into());
        }
        if WITHOUT_DEVICE.contains(&&*mount.kind) || mount.kind.starts_with("fuse") {
            return Ok(BTreeSet::new());
        }
        if mount.kind == "overlay" && depth < 8 {
            let layers = mount.options.split(',').filter_map(|option| option.split_once('='));
            let layers = layers.filter(|(name, _)| matches!(*name, "lowerdir" | "upperdir"));
            let layers = layers.flat_map(|(_, paths)| paths.split(':')).map(Path::new);
            let below: Vec<Mount> = mounts.iter().filter(|other| other.place != mount.place).cloned().collect();
            let held = layers.map(|layer| self.devices_of(layer, &below, depth + 1));
            return held.collect::<Result<Vec<_>, _>>().map(|held| held.into_iter().flatten().collect());
        }
        // btrfs has its own device numbers, and can span several devices.
        let Some(device) = self.kernel_name(Path::new(&mount.source)) else { return Err(mount.kind.clone()) };
        let pools = fs::read_dir(self.root.join("sys/fs/btrfs")).into_iter().flatten().flatten();
        let members = |pool: fs::DirEntry| -> BTreeSet<String> {
            let devices = fs::read_dir(pool.path().join("devices")).into_iter().flatten().flatten();
            devices.map(|device| device.file_name().to_string_lossy().into_owned()).collect()
        };
        let pool = pools.map(members).find(|members| members.contains(&device));
        Ok(pool.unwrap_or_else(|| [device].into()))
    }

    fn mounts(&self) -> Vec<Mount> {
        let table = fs::read_to_string(self.root.join("proc/self/mountinfo")).unwrap_or_default();
        // Fields: id, parent, MAJOR:MINOR, root, mount point, options, …, `-`, type, source, options.
        let parse = |line: &str| {
            let (before, after) = line.split_once(" - ")?;
            let mut before = before.split(' ').skip(2);
            let mut after = after.split(' ');
            Some(Mount {
                number: before.next()?.to_owned(),
                place: unescape(before.nth(1)?).into(),
                kind: after.next()?.to_owned(),
                source: unescape(after.next()?),
                options: unescape(after.next().unwrap_or_default()),
            })
        };
        table.lines().filter_map(parse).collect()
    }

    /// Returns the swap files and devices, with the devices that store them.
    fn swaps(&self) -> Vec<(PathBuf, BTreeSet<String>)> {
        let table = fs::read_to_string(self.root.join("proc/swaps")).unwrap_or_default();
        let paths = table.lines().skip(1).filter_map(|line| line.split_whitespace().next()).map(unescape);
        let held = |path: PathBuf| match self.kernel_name(&path) {
            Some(device) => (path, [device].into()),
            None => {
                let devices = self.holding(&path).unwrap_or_default();
                (path, devices)
            }
        };
        paths.map(PathBuf::from).map(held).collect()
    }

    /// Returns the kernel's name of the block device at `path`.
    fn kernel_name(&self, path: &Path) -> Option<String> {
        let devices = self.devices();
        let known = |device: &&String| self.device(device) == path || Path::new("/dev").join(device) == path;
        if let Some(device) = devices.iter().find(known) {
            return Some(device.clone());
        }
        let real = self.root.join(path.strip_prefix("/").ok()?).canonicalize().ok()?;
        let device = real.file_name()?.to_string_lossy().into_owned();
        (real.starts_with(self.root.join("dev")) && devices.contains(&device)).then_some(device)
    }
}

#[cfg(test)]
#[path = "needed_tests.rs"]
mod tests;

//! Finds out what a disk contains, without changing it.

use std::fs::{self, File};
use std::io::{Seek as _, SeekFrom};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use keymesh_agent::device::{self, Fill};
use keymesh_agent::luks::Cryptsetup;
use keymesh_agent::luks::header::{Header, HeaderError};
use keymesh_agent::volume::checked::{CheckedHeader, METADATA};
use keymesh_agent::volume::first_use;
use keymesh_agent::volume::make::HEADER;
use nix::sys::stat::{major, minor};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::config::NewDisks;
use crate::failure::{Failure, Result};

/// The type of the LUKS token that names the volume's secret.
const TOKEN: &str = "keymesh-csi";

/// The place of a volume's secret.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct SecretName {
    pub keyring: String,
    /// Its path in the mount for volumes.
    pub secret: String,
}

impl SecretName {
    pub fn token(&self) -> Value {
        json!({ "type": TOKEN, "keyslots": [], "keyring": self.keyring, "secret": self.secret })
    }

    /// Returns the token's number, and the secret that it names.
    pub fn in_header(header: &Header) -> Option<(u8, Self)> {
        header.tokens_of(TOKEN).find_map(|(number, token)| Some((number, Self::deserialize(token).ok()?)))
    }
}

/// A block device.
pub struct Device {
    pub path: PathBuf,
    sysfs: PathBuf,
}

pub(super) enum Content {
    Blank,
    /// See [`super::table::Disk::Begun`]. The text describes it.
    Begun(String),
    Header(OwnHeader),
    Other(String),
}

/// A header that the proxy has written, in memory.
pub(super) struct OwnHeader {
    pub checked: CheckedHeader,
    pub token: u8,
    /// Anyone who can write to the disk can have changed this name.
    pub names: SecretName,
    pub is_first_use: bool,
}

impl Device {
    /// Finds the device that a driver has published at this path. Messages use its name in `/dev`.
    pub fn at(published: &Path) -> Result<Self> {
        let number = |path: &Path| {
            fs::metadata(path).ok().filter(|facts| facts.file_type().is_block_device()).map(|facts| facts.rdev())
        };
        let own = number(published).ok_or_else(|| {
            Failure::refused(format!(
                "the driver has put no block device at {}; use a driver that supports raw block volumes, and check that its pod \
                 mounts kubelet's directory with `mountPropagation: Bidirectional`",
                published.display()
            ))
        })?;
        let sysfs = PathBuf::from(format!("/sys/dev/block/{}:{}", major(own), minor(own)));
        let usual = sysfs.read_link().ok().and_then(|link| Some(Path::new("/dev").join(link.file_name()?)));
        Ok(Self { path: usual.filter(|usual| number(usual) == Some(own)).unwrap_or_else(|| published.into()), sysfs })
    }

    pub(super) fn is_read_only(&self) -> bool {
        fs::read_to_string(self.sysfs.join("ro")).is_ok_and(|flag| flag.trim() == "1")
    }

    pub(super) fn size(&self) -> Result<u64> {
        File::open(&self.path).and_then(|mut file| file.seek(SeekFrom::End(0))).map_err(Failure::io("read", &self.path))
    }

    /// Asks SCSI and NVMe for the disk's new size. Other buses report it themselves, so the caller judges by the size.
    pub(super) fn rescan(&self) {
        for control in ["device/rescan", "device/rescan_controller"] {
            let _ = fs::write(self.sysfs.join(control), "1");
        }
    }

    /// Reads the disk. `work` is a directory for the copy of its header.
    pub(super) fn content(&self, cryptsetup: &Cryptsetup, new_disks: NewDisks, work: &Path) -> Result<Content> {
        let foreign = || Content::Other("a LUKS volume that keymesh-csi did not create".to_owned());
        match Header::read(&self.path) {
            Ok(header) if SecretName::in_header(&header).is_some() => {
                let checked = CheckedHeader::read(cryptsetup, &self.path, work)?;
                let header = checked.metadata(cryptsetup)?;
                let is_first_use = first_use::is_marked(&header);
                let own = |(token, names)| Content::Header(OwnHeader { checked, token, names, is_first_use });
                Ok(SecretName::in_header(&header).map_or_else(foreign, own))
            }
            Ok(_) | Err(HeaderError::Luks1) => Ok(foreign()),
            Err(HeaderError::Io(error)) => Err(self.unreadable(error)),
            Err(HeaderError::NotLuks | HeaderError::Damaged(_)) => {
                self.without_header(new_disks).map_err(|error| self.unreadable(error))
            }
        }
    }

    fn without_header(&self, new_disks: NewDisks) -> std::io::Result<Content> {
        let Some(found) = device::contents(&self.path)? else { return Ok(Content::Blank) };
        let fill = |range| Fill::of(&self.path, range);
        let (start, slots, rest) = (fill(0..METADATA)?, fill(METADATA..HEADER)?, fill(HEADER..u64::MAX)?);
        let accepts_random = new_disks == NewDisks::Random;
        if [start, slots, rest] == [Fill::Random; 3] {
            let found = "only random bytes, as a volume without its header does. If the driver's new disks do, too, as on encrypted \
                         EBS, run `keymesh-csi setup` with --new-disks random";
            return Ok(if accepts_random { Content::Blank } else { Content::Other(found.to_owned()) });
        }
        let is_begun = slots != Fill::Data && (rest == Fill::Zeros || (rest == Fill::Random && accepts_random));
        Ok(if is_begun { Content::Begun(found) } else { Content::Other(found) })
    }

    fn unreadable(&self, error: std::io::Error) -> Failure {
        Failure::failed(format!("cannot read {}: {error}; check the disk at its provider", self.path.display()))
    }
}

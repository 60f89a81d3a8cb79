//! Volumes on disks that the machine's host can change at any time, as in confidential machines.
//!
//! Nothing authenticates a LUKS2 header. A host that writes a null cipher into it gets plain data, or a volume whose key
//! it knows (CVE-2025-59054, CVE-2025-58356). So `cryptsetup` never reads a header from such a disk. It works on a copy in
//! memory, and only if the copy has exactly the algorithms that the agent uses. New headers are made in memory, too,
//! because the host could replace one between two steps and have the mesh's key added to its own.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use keymesh_client::atomic_file::AtomicFile;
use keymesh_client::data_key::DataKey;
use serde_json::Value;

use super::header_copy::{HeaderCopy, copy_range};
use super::make::{self, HEADER};
use super::{MIN_BYTES, Terms, Token, VolumeError, first_use, read_token, sectors};
use crate::device;
use crate::luks::header::{Header, HeaderError};
use crate::luks::marks::KEY_CIPHER;
use crate::luks::{Activation, Cryptsetup, LuksError};

const CIPHER: &str = "aes-xts-plain64";
const KEY_BYTES: u64 = 64;

/// The length of both copies of a new header's metadata, which precede the key slots.
pub const METADATA: u64 = 32 * 1024;

/// A header in memory that has passed the check.
#[derive(Debug)]
pub struct CheckedHeader {
    copy: AtomicFile,
    volume: PathBuf,
}

impl CheckedHeader {
    /// Copies the header of `volume` to the directory `memory`, and checks the copy.
    ///
    /// # Errors
    /// [`VolumeError::Unfit`] if the header has anything that the agent does not write.
    pub fn read(cryptsetup: &Cryptsetup, volume: &Path, memory: &Path) -> Result<Self, VolumeError> {
        let (header, mut copy) = Self::blank(volume, memory)?;
        let copied = File::open(volume).and_then(|disk| io::copy(&mut disk.take(used(volume)), &mut copy));
        copied.map_err(header.failed("copy the header of"))?;
        // Two parsers, or the two copies of the metadata, could disagree. So check what `cryptsetup` itself sees.
        cryptsetup.header(header.copy.path()).map_err(|error| error.with_path(volume))?;
        let metadata = cryptsetup.metadata(header.copy.path()).map_err(|error| error.with_path(volume))?;
        match unexpected(&metadata) {
            None => Ok(header),
            Some(part) => Err(header.unfit(format!(
                "has a header with unexpected {part}, and was not opened; unless other programs have changed it, treat this \
                 as an attack by the machine's host"
            ))),
        }
    }

    /// Makes a new header in the directory `memory`, and writes it to `volume`, which [`is_empty`].
    ///
    /// # Errors
    /// [`VolumeError`].
    pub fn create(
        cryptsetup: &Cryptsetup,
        volume: &Path,
        memory: &Path,
        key: &DataKey,
        token: &Token,
    ) -> Result<Self, VolumeError> {
        let (header, _) = Self::blank(volume, memory)?;
        make::write(cryptsetup, header.copy.path(), key, token, Terms::default())
            .map_err(|error| error.with_path(volume))?;
        // The key may have taken hours, for example because it needed approvals.
        if !is_empty(volume)? {
            return Err(VolumeError::Exists { volume: volume.to_owned(), what: "was created in the meantime" });
        }
        header.install().map(|()| header)
    }

    /// Like [`CheckedHeader::create`], for a key that a gateway stores, which `token` names. The header has one key slot, and the mark
    /// of [`first_use`]. The caller has found that the volume contains no data.
    ///
    /// # Errors
    /// [`VolumeError`].
    #[allow(clippy::disallowed_methods)] // Only `key_use` leads here.
    pub(crate) fn create_for_gateway(
        cryptsetup: &Cryptsetup,
        volume: &Path,
        memory: &Path,
        key: &DataKey,
        token: &Value,
    ) -> Result<(), VolumeError> {
        let (header, _) = Self::blank(volume, memory)?;
        header.edit(|at| {
            cryptsetup.format_finished(at, key)?;
            [token, &first_use::token()].into_iter().try_for_each(|token| cryptsetup.import_token(at, token))
        })?;
        if Header::read(volume).is_ok() {
            return Err(VolumeError::Exists { volume: volume.to_owned(), what: "was created in the meantime" });
        }
        header.install()
    }

    /// Returns the metadata that has passed the check, with later changes.
    ///
    /// # Errors
    /// [`VolumeError::Luks`].
    pub fn metadata(&self, cryptsetup: &Cryptsetup) -> Result<Header, VolumeError> {
        self.edit(|at| cryptsetup.header(at))
    }

    /// Reads what is needed to rebuild this header, if `key` opens its first key slot.
    ///
    /// # Errors
    /// As [`HeaderCopy::read_by`].
    pub fn to_copy(&self, cryptsetup: &Cryptsetup, key: &DataKey) -> Result<HeaderCopy, VolumeError> {
        let read = HeaderCopy::read_by(cryptsetup, self.copy.path(), &key.into(), 0);
        let mut copy = read.map_err(|error| error.with_path(&self.volume))?;
        copy.facts.path.clear();
        Ok(copy)
    }

    /// Removes the mark of [`first_use`]. When this returns, that is on the disk.
    ///
    /// # Errors
    /// [`VolumeError`].
    pub fn end_first_use(&self, cryptsetup: &Cryptsetup) -> Result<(), VolumeError> {
        first_use::unmark(cryptsetup, self.copy.path()).map_err(|error| error.with_path(&self.volume))?;
        self.write_back(&[])
    }

    /// Replaces the token with this number. When this returns, that is on the disk.
    ///
    /// # Errors
    /// [`VolumeError`].
    pub fn replace_token(&self, cryptsetup: &Cryptsetup, number: u8, token: &Value) -> Result<(), VolumeError> {
        self.edit(|at| cryptsetup.replace_token(at, number, token))?;
        self.write_back(&[])
    }

    /// Opens the volume as `/dev/mapper/NAME`, so that [`CheckedHeader::resize`] needs no key.
    ///
    /// # Errors
    /// [`LuksError`].
    pub fn open_resizable(
        &self,
        cryptsetup: &Cryptsetup,
        name: &str,
        key: &DataKey,
        how: Activation,
    ) -> Result<(), LuksError> {
        cryptsetup.open_without_keyring(&self.volume, self.copy.path(), name, key, how)
    }

    /// Extends `/dev/mapper/NAME` to the size of its device.
    ///
    /// # Errors
    /// [`LuksError`].
    pub fn resize(&self, cryptsetup: &Cryptsetup, name: &str) -> Result<(), LuksError> {
        cryptsetup.resize_without_keyring(self.copy.path(), name)
    }

    /// Returns the header's token. Anyone with access to the disk can have written it.
    ///
    /// # Errors
    /// [`VolumeError`] if there is none.
    pub fn token(&self, cryptsetup: &Cryptsetup) -> Result<Token, VolumeError> {
        let read = read_token(cryptsetup, self.copy.path()).map_err(|error| error.with_path(&self.volume));
        read.map(|(_, token)| token)
    }

    /// Gives the volume's device a size that fits this header, like [`sectors::fit`].
    ///
    /// # Errors
    /// [`VolumeError`].
    pub fn fit_device(&self) -> Result<Option<String>, VolumeError> {
        sectors::fit_to_header(&self.volume, self.copy.path(), Activation::default())
    }

    /// Opens the volume as `/dev/mapper/NAME`, or only tests the key if there is no name.
    ///
    /// # Errors
    /// [`LuksError`].
    pub fn open(&self, cryptsetup: &Cryptsetup, name: Option<&str>, key: &DataKey) -> Result<(), LuksError> {
        cryptsetup.open_with_header(&self.volume, self.copy.path(), name, key)
    }

    /// Runs `cryptsetup` on the copy. Errors name the volume.
    fn edit<T>(&self, run: impl FnOnce(&Path) -> Result<T, LuksError>) -> Result<T, VolumeError> {
        Ok(run(self.copy.path()).map_err(|error| error.with_path(&self.volume))?)
    }

    /// Writes a new header to the volume, which counts as one only when its key slots are complete.
    fn install(&self) -> Result<(), VolumeError> {
        self.write_back(&[(METADATA, used(self.copy.path()))])
    }

    /// Writes these parts from start to end, and then both copies of the metadata. An interruption damages at most one of them.
    fn write_back(&self, first: &[(u64, u64)]) -> Result<(), VolumeError> {
        let write = || {
            let (copy, disk) = (File::open(self.copy.path())?, File::options().write(true).open(&self.volume)?);
            let mut parts = first.iter().chain(&[(0, METADATA / 2), (METADATA / 2, METADATA)]);
            parts.try_for_each(|(start, end)| copy_range(&copy, &disk, *start..*end))
        };
        write().map_err(self.failed("write the header of"))
    }

    /// Creates a sparse file of the volume's size, because `cryptsetup` chooses and checks the size of sectors by it.
    fn blank(volume: &Path, memory: &Path) -> Result<(Self, File), VolumeError> {
        let failed = |doing| move |source| VolumeError::Io { volume: volume.to_owned(), doing, source };
        let size = File::open(volume).and_then(|mut disk| disk.seek(SeekFrom::End(0))).map_err(failed("read"))?;
        let (copy, file) = AtomicFile::create(&memory.join("header")).map_err(failed("copy the header of"))?;
        let header = Self { copy, volume: volume.to_owned() };
        if size < MIN_BYTES {
            return Err(header.unfit("is too small; a volume needs at least 17 MiB".to_owned()));
        }
        file.set_len(size).map_err(failed("copy the header of"))?;
        Ok((header, file))
    }

    fn failed(&self, doing: &'static str) -> impl FnOnce(io::Error) -> VolumeError {
        let volume = self.volume.clone();
        move |source| VolumeError::Io { volume, doing, source }
    }

    fn unfit(&self, what: String) -> VolumeError {
        VolumeError::Unfit { volume: self.volume.clone(), what: what.into() }
    }
}

/// Returns the length of the part of a header that is in use. A false length only makes the key slots unusable.
fn used(volume: &Path) -> u64 {
    Header::read(volume).map_or(HEADER, |header| header.used().clamp(METADATA, HEADER))
}

/// Returns true if `volume` is empty, and false if it has a LUKS header.
///
/// # Errors
/// [`VolumeError::Holds`] if it has other data.
pub fn is_empty(volume: &Path) -> Result<bool, VolumeError> {
    let failed = |source| VolumeError::Io { volume: volume.to_owned(), doing: "read", source };
    match Header::read(volume) {
        Err(HeaderError::NotLuks) => {}
        Err(HeaderError::Io(source)) => return Err(failed(source)),
        _ => return Ok(false),
    }
    match device::contents(volume).map_err(failed)? {
        Some(found) => Err(VolumeError::Holds { volume: volume.to_owned(), found }),
        None => Ok(true),
    }
}

/// Returns the first part of a header's metadata that differs from what the agent writes.
fn unexpected(metadata: &Value) -> Option<&'static str> {
    let all = |part: &str, is_expected: &dyn Fn(&Value) -> bool| {
        metadata[part].as_object().is_some_and(|entries| entries.values().all(is_expected))
    };
    let count = |part: &str| metadata[part].as_object().map(serde_json::Map::len);
    let only = |entry: &Value, names: &[&str]| {
        entry.as_object().is_some_and(|fields| fields.keys().all(|name| names.contains(&name.as_str())))
    };
    let is_hash = |name: &Value| matches!(name.as_str(), Some("sha256" | "sha384" | "sha512"));
    let is_segment = |segment: &Value| {
        only(segment, &["type", "offset", "size", "iv_tweak", "encryption", "sector_size"])
            && segment["type"] == "crypt"
            && segment["encryption"] == CIPHER
            && segment["offset"].as_str() == Some(&HEADER.to_string())
            && (segment["size"] == "dynamic" && segment["iv_tweak"] == "0")
    };
    let is_slot = |slot: &Value| {
        let (area, stripes, derivation) = (&slot["area"], &slot["af"], &slot["kdf"]);
        (slot["type"] == "luks2" && slot["key_size"] == KEY_BYTES)
            && (area["type"] == "raw"
                && (area["encryption"] == CIPHER || area["encryption"] == KEY_CIPHER)
                && area["key_size"] == KEY_BYTES)
            && (stripes["type"] == "luks1" && stripes["stripes"] == 4000 && is_hash(&stripes["hash"]))
            && (derivation["type"] == "pbkdf2" && is_hash(&derivation["hash"]))
    };
    let is_digest = |digest: &Value| digest["type"] == "pbkdf2" && is_hash(&digest["hash"]);
    let is_token = |token: &Value| token["type"].as_str().is_some_and(|name| name.starts_with(super::token::TYPE));
    let parts = [
        ("encryption of the data", count("segments") == Some(1) && all("segments", &is_segment)),
        ("key slots", all("keyslots", &is_slot)),
        ("digests of its key", count("digests") == Some(1) && all("digests", &is_digest)),
        ("tokens", all("tokens", &is_token)),
        ("flags or requirements", only(&metadata["config"], &["json_size", "keyslots_size"])),
    ];
    parts.into_iter().find(|(_, is_expected)| !is_expected).map(|(part, _)| part)
}

#[cfg(test)]
#[path = "checked_tests.rs"]
mod tests;

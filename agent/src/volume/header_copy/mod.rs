//! Copies of headers in the mesh, from which the agent rebuilds a destroyed header.
//!
//! | file | job |
//! |---|---|
//! | this one | what a copy contains, and how it becomes a header again |
//! | [`nodes`] | stores and finds copies |
//! | [`matching`] | checks that a copy belongs to a disk |
//!
//! [`keymesh_wire::header_copy`] describes how copies are encrypted and signed.

pub mod matching;
pub mod nodes;

use std::fs::{File, OpenOptions};
use std::io::{self, Seek as _, SeekFrom};
use std::os::fd::{AsRawFd as _, FromRawFd as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use keymesh_client::data_key::DataKey;
use keymesh_client::system;
use keymesh_wire::header_copy::{SealedHeader, volume_identity};
use keymesh_wire::ids::{KeyId, VersionId};
use keymesh_wire::secret::SecretBytes;
use keymesh_wire::sign::Identity;
use serde::{Deserialize, Serialize};

use super::error::VolumeError;
use super::lock::Lock;
use super::slots::Forms;
use super::{Token, complete_volume};
use crate::luks::layout::Layout;
use crate::luks::{Credential, Cryptsetup};

/// The size of both copies of the metadata in a new header. The key slots follow them.
const METADATA: u64 = 32 * 1024;
/// The largest header that `cryptsetup` creates. The space between it and the data stays as it is.
const MAX_HEADER: u64 = 136 << 20;
/// The size of the pieces in which a header is written.
const PIECE: u64 = 1 << 20;
/// The maximum number of characters that a copy keeps of a device's path.
const PATH_LENGTH: usize = 200;

/// Everything that is needed to rebuild a volume's header.
#[derive(Debug)]
pub struct HeaderCopy {
    pub facts: Facts,
    /// The key that encrypts the volume's data.
    pub volume_key: SecretBytes,
}

/// The content of a copy besides the volume's own key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Facts {
    pub layout: Layout,
    /// The path of the device when the copy was stored. It helps users to recognise the volume.
    pub path: String,
    /// The size of the device at that time, in bytes.
    pub size: u64,
}

impl HeaderCopy {
    /// Reads the copy from a volume that `key` opens.
    ///
    /// # Errors
    /// [`VolumeError::Unfit`] if a copy cannot describe the volume, and the errors of opening it.
    pub fn read(cryptsetup: &Cryptsetup, volume: &Path, key: &DataKey) -> Result<Self, VolumeError> {
        let forms = Forms::of(key);
        let (slot, by) = forms.opening(cryptsetup, volume)?;
        Self::read_by(cryptsetup, volume, &by, slot)
    }

    /// Reads the copy from a volume whose key slot `slot` opens with `by`.
    ///
    /// # Errors
    /// As [`HeaderCopy::read`].
    pub fn read_by(cryptsetup: &Cryptsetup, volume: &Path, by: &Credential<'_>, slot: u8) -> Result<Self, VolumeError> {
        let layout = Layout::read(volume)?.ok_or_else(|| VolumeError::Unfit {
            volume: volume.to_owned(),
            what: "has integrity protection or an unusual layout, which the agent cannot rebuild".into(),
        })?;
        let volume_key = cryptsetup.volume_key(volume, by, slot)?;
        let size =
            size_of(volume).map_err(|source| VolumeError::Io { volume: volume.to_owned(), doing: "read", source })?;
        let path = std::path::absolute(volume).unwrap_or_else(|_| volume.to_owned());
        let path = path.to_string_lossy().chars().take(PATH_LENGTH).collect();
        Ok(Self { facts: Facts { layout, path, size }, volume_key })
    }

    /// Returns true if the volume has key slots for another key of its data, so that it was encrypted again after this copy.
    pub fn is_older_than(&self, cryptsetup: &Cryptsetup, volume: &Path) -> bool {
        cryptsetup.header(volume).is_ok_and(|header| header.uuid == self.facts.layout.uuid && !header.slots.is_empty())
            && !cryptsetup.has_volume_key(volume, &self.volume_key)
    }

    /// Returns the identity that names the copy under `key`, and signs its changes.
    pub fn identity(&self, key: &KeyId) -> Identity {
        volume_identity(key, self.volume_key.expose_secret())
    }

    /// Encrypts the copy with this version of a key. The content is the length of the volume's key in one byte, that key,
    /// and the facts as JSON.
    pub fn seal(&self, key: &KeyId, version: &VersionId, data_key: &DataKey) -> Vec<u8> {
        let facts = serde_json::to_vec(&self.facts).unwrap_or_default();
        let length = self.volume_key.len();
        let content = SecretBytes::build(1 + length + facts.len(), |content| {
            content[0] = u8::try_from(length).unwrap_or_default();
            content[1..=length].copy_from_slice(self.volume_key.expose_secret());
            content[1 + length..].copy_from_slice(&facts);
        });
        let volume = self.identity(key).principal();
        SealedHeader::seal((key, version), data_key.expose_secret(), &volume, &content, &mut system::randomness())
    }

    /// Decrypts a copy. Returns `None` if `data_key` does not open it, or if it is not that of the volume that it names.
    pub fn open(sealed: &SealedHeader<'_>, key: &KeyId, data_key: &DataKey) -> Option<Self> {
        let content = sealed.open(key, data_key.expose_secret()).ok()?;
        let (length, rest) = content.expose_secret().split_first()?;
        let (volume_key, facts) = rest.split_at_checked(usize::from(*length))?;
        let copy = Self { facts: serde_json::from_slice(facts).ok()?, volume_key: SecretBytes::copy_of(volume_key) };
        (copy.identity(key).principal() == sealed.volume).then_some(copy)
    }

    /// Replaces everything before the data of `volume` by a header that `key` opens.
    ///
    /// The header is built and tested in memory. Its metadata is written last, so an interruption leaves no readable
    /// header with missing key slots, and the call can be repeated.
    ///
    /// # Errors
    /// [`VolumeError`].
    pub fn rebuild(
        &self,
        cryptsetup: &Cryptsetup,
        volume: &Path,
        key: &DataKey,
        token: &Token,
    ) -> Result<(), VolumeError> {
        self.rebuild_with(cryptsetup, volume, key, |at| complete_volume(cryptsetup, at, key, token))?;
        let (number, _) = super::read_token(cryptsetup, volume)?;
        Ok(cryptsetup.test(volume, key, &number)?)
    }

    /// Like [`HeaderCopy::rebuild`], for a key that a gateway stores, which `token` names.
    ///
    /// # Errors
    /// [`VolumeError`].
    pub fn rebuild_for_gateway(
        &self,
        cryptsetup: &Cryptsetup,
        volume: &Path,
        key: &DataKey,
        token: &serde_json::Value,
    ) -> Result<(), VolumeError> {
        self.rebuild_with(cryptsetup, volume, key, |at| Ok(cryptsetup.import_token(at, token)?))
    }

    fn rebuild_with(
        &self,
        cryptsetup: &Cryptsetup,
        volume: &Path,
        key: &DataKey,
        complete: impl FnOnce(&Path) -> Result<(), VolumeError>,
    ) -> Result<(), VolumeError> {
        let io = |doing| move |source| VolumeError::Io { volume: volume.to_owned(), doing, source };
        let layout = &self.facts.layout;
        let unfit = |what: &'static str| VolumeError::Unfit { volume: volume.to_owned(), what: what.into() };
        if size_of(volume).map_err(io("read"))? <= layout.data_offset {
            return Err(unfit("ends before the volume's data starts; name the device that contains the volume"));
        }
        let _lock = Lock::of_key_slots(volume)?;
        let (draft, at) = file_in_memory(layout.data_offset + PIECE).map_err(io("build a header for"))?;
        let built = cryptsetup.format_as(&at, layout, &self.volume_key, &key.into()).map_err(VolumeError::from);
        built.and_then(|()| complete(&at)).map_err(|error| error.with_path(volume))?;

        let disk = OpenOptions::new().write(true).open(volume).map_err(io("write to"))?;
        for part in [METADATA..layout.data_offset.min(MAX_HEADER), 0..METADATA] {
            copy_range(&draft, &disk, part).map_err(io("write to"))?;
        }
        Ok(())
    }
}

/// Copies a range of bytes to the same place in another file, and syncs that.
pub(super) fn copy_range(from: &File, to: &File, range: std::ops::Range<u64>) -> io::Result<()> {
    let mut piece = Vec::new();
    for at in range.clone().step_by(PIECE as usize) {
        piece.resize(PIECE.min(range.end - at) as usize, 0);
        from.read_exact_at(&mut piece, at)?;
        to.write_all_at(&piece, at)?;
    }
    to.sync_all()
}

fn size_of(volume: &Path) -> io::Result<u64> {
    File::open(volume)?.seek(SeekFrom::End(0))
}

/// Creates a file that is on no disk, and returns the path under which this process and its children can open it.
#[allow(unsafe_code)] // The standard library has no call for this.
fn file_in_memory(size: u64) -> io::Result<(File, PathBuf)> {
    // SAFETY: the name is a valid C string.
    let descriptor = unsafe { libc::memfd_create(c"keymesh-header".as_ptr(), 0) };
    if descriptor < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the descriptor is new, so nothing else owns it.
    let file = unsafe { File::from_raw_fd(descriptor) };
    file.set_len(size)?;
    let path = format!("/proc/self/fd/{}", file.as_raw_fd()).into();
    Ok((file, path))
}

#[cfg(test)]
mod tests;

//! Creates volumes.
//!
//! A new file gets its name only when the volume in it is complete and its key was tested. A device is marked as
//! unfinished until then, so that an interrupted command can be repeated. Existing data is overwritten only on request,
//! and data in use is never overwritten.

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};

use keymesh_client::atomic_file::AtomicFile;
use keymesh_client::data_key::DataKey;

use super::error::VolumeError;
use super::first_use;
use super::lock::Lock;
use super::roles::Roles;
use super::token::{Token, read_token};
use crate::device::Fill;
use crate::luks::Cryptsetup;
use crate::passphrase::Passphrase;
use crate::{device, space};

/// Minimum size of a volume. Its header takes 16 MiB.
pub(crate) const MIN_BYTES: u64 = 17 * 1024 * 1024;

/// Size of a new volume's header, with the area for key slots.
pub const HEADER: u64 = 16 * 1024 * 1024;

/// The key slot of a new volume for the key as text. Slot 0 is for the key's bytes.
const TEXT_SLOT: u8 = 1;

/// Numbers of a new volume's tokens. Scripts read the first one by its number.
const KEY_TOKEN: u8 = 0;
const ROLES_TOKEN: u8 = 1;
const FIRST_USE_TOKEN: u8 = 2;

/// Describes a device that has only random bytes.
const RANDOM: &str =
    "random bytes, as a new encrypted disk of a cloud does, and also a volume whose header was destroyed";

/// The conditions for a new volume. By default, its device must read as zeros.
#[derive(Debug, Clone, Copy, Default)]
pub struct Terms {
    /// The content that may be overwritten, with all that is listed before it in [`Fill`].
    pub erase: Option<Fill>,
    /// True if an earlier attempt may have wiped the header's area, and ended before it wrote a header.
    pub is_resumed: bool,
    /// True if the volume gets the mark of [`first_use`].
    pub needs_file_system: bool,
}

/// The reason why a volume cannot be created.
#[derive(Debug)]
pub struct Unprepared {
    pub error: VolumeError,
    /// The content of the device, if that is the reason.
    pub fill: Option<Fill>,
}

impl From<VolumeError> for Unprepared {
    fn from(error: VolumeError) -> Self {
        Self { error, fill: None }
    }
}

/// The target of a new volume. It is checked before a key is requested, so that a mistake causes no release.
#[derive(Debug)]
pub struct NewVolume {
    path: PathBuf,
    /// The temporary file, if the volume is a new file.
    draft: Option<AtomicFile>,
    terms: Terms,
}

impl NewVolume {
    /// Prepares a new file of `size` bytes (sparse, readable only by its owner), or an existing file or block device.
    /// Data in it is overwritten only if `overwrite` is set.
    ///
    /// # Errors
    /// [`VolumeError`].
    pub fn prepare(path: &Path, size: u64, overwrite: bool) -> Result<Self, VolumeError> {
        let terms = Terms { erase: overwrite.then_some(Fill::Data), ..Terms::default() };
        Self::prepare_with(path, size, terms).map_err(|unprepared| unprepared.error)
    }

    /// Like [`NewVolume::prepare`], with any terms.
    ///
    /// # Errors
    /// [`Unprepared`].
    pub fn prepare_with(path: &Path, size: u64, terms: Terms) -> Result<Self, Unprepared> {
        match fs::metadata(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::prepare_new(path, size, terms)?),
            Err(source) => Err(VolumeError::Io { volume: path.to_owned(), doing: "examine", source }.into()),
            Ok(facts) if facts.is_file() || facts.file_type().is_block_device() => {
                check_existing(path, terms)?;
                Ok(Self { path: path.to_owned(), draft: None, terms })
            }
            Ok(_) => {
                Err(VolumeError::Unfit { volume: path.to_owned(), what: "is neither a file nor a block device".into() }
                    .into())
            }
        }
    }

    fn prepare_new(path: &Path, size: u64, terms: Terms) -> Result<Self, VolumeError> {
        let io = |doing| move |source| VolumeError::Io { volume: path.to_owned(), doing, source };
        let unfit = |what: &'static str| Err(VolumeError::Unfit { volume: path.to_owned(), what: what.into() });
        if path.is_symlink() {
            return unfit("is a symbolic link to something that does not exist");
        }
        if is_device_name(path) {
            return unfit(
                "does not exist, and a new file there would be lost at the next restart; name an existing device",
            );
        }
        if size < MIN_BYTES {
            return unfit("would be too small; a volume needs at least 17 MiB");
        }
        let (draft, file) = AtomicFile::create(path).map_err(io("create"))?;
        file.set_len(size).map_err(io("reserve space in"))?;
        if let Some(what) = space::lacking(draft.path(), MIN_BYTES) {
            return Err(VolumeError::Unfit { volume: path.to_owned(), what: what.into() });
        }
        Ok(Self { path: path.to_owned(), draft: Some(draft), terms })
    }

    /// Creates the volume: formats it for `key`, writes the token, tests both, and syncs the disk.
    ///
    /// # Errors
    /// [`VolumeError`]; a new file then does not exist, and a device is marked as unfinished.
    pub fn format(self, cryptsetup: &Cryptsetup, key: &DataKey, token: &Token) -> Result<(), VolumeError> {
        let at = self.draft.as_ref().map_or(&*self.path, AtomicFile::path);
        let _lock = Lock::of_key_slots(at)?;
        if self.draft.is_none() {
            // The key may have taken hours, for example because it needed approvals.
            check_existing(at, self.terms).map_err(|unprepared| unprepared.error)?;
        }
        write(cryptsetup, at, key, token, self.terms).map_err(|error| error.with_path(&self.path))?;
        let done = match self.draft {
            Some(draft) => draft.place(),
            None => File::open(&self.path).and_then(|file| file.sync_all()),
        };
        done.map_err(|source| match source.kind() {
            io::ErrorKind::AlreadyExists => {
                VolumeError::Exists { volume: self.path, what: "was created in the meantime" }
            }
            _ => VolumeError::Io { volume: self.path, doing: "sync", source },
        })
    }

    /// Gives up because of `error` and returns it. Nothing was written under the volume's name yet.
    pub fn abandon<E>(self, error: E) -> E {
        error
    }
}

#[allow(clippy::disallowed_methods)] // Only `key_use` leads here.
pub(super) fn write(
    cryptsetup: &Cryptsetup,
    at: &Path,
    key: &DataKey,
    token: &Token,
    terms: Terms,
) -> Result<(), VolumeError> {
    cryptsetup.format(at, key)?;
    if terms.needs_file_system {
        cryptsetup.import_token_as(at, Some(FIRST_USE_TOKEN), &first_use::token())?;
    }
    complete_volume(cryptsetup, at, key, token)?;
    cryptsetup.finish(at)?;
    Ok(())
}

/// Completes a volume that `key` opens in key slot 0: adds the key as text and both tokens, and tests them.
pub(crate) fn complete_volume(
    cryptsetup: &Cryptsetup,
    at: &Path,
    key: &DataKey,
    token: &Token,
) -> Result<(), VolumeError> {
    let text = Passphrase::of(key);
    cryptsetup.add_slot(at, TEXT_SLOT, &key.into(), &(&text).into())?;
    // Write the token that names the key last, because the volume counts as unfinished without it.
    let roles = Roles::new(TEXT_SLOT);
    cryptsetup.import_token_as(at, Some(ROLES_TOKEN), &roles.token())?;
    cryptsetup.import_token_as(at, Some(KEY_TOKEN), &token.json())?;
    // Test the volume in every way in which it will be opened.
    let (number, stored) = read_token(cryptsetup, at)?;
    if stored != *token {
        return Err(VolumeError::Token { volume: at.to_owned(), number, what: "it was stored differently".to_owned() });
    }
    cryptsetup.test(at, key, &number)?;
    cryptsetup.slot_of(at, &(&text).into(), Some(TEXT_SLOT))?;
    Ok(())
}

/// Checks that an existing file or device may be turned into a volume.
fn check_existing(path: &Path, terms: Terms) -> Result<(), Unprepared> {
    let io = |doing| move |source| VolumeError::Io { volume: path.to_owned(), doing, source };
    let exists = |what| Err(VolumeError::Exists { volume: path.to_owned(), what }.into());
    if let Some(by) = device::in_use(path).map_err(io("write to"))? {
        return Err(VolumeError::InUse { volume: path.to_owned(), by }.into());
    }
    if terms.erase != Some(Fill::Data) {
        let is_unfinished = Cryptsetup::find().map_err(VolumeError::from)?.is_unfinished(path).map_err(io("read"))?;
        let found = if is_unfinished {
            // The mark can outlive an interruption: a new partition table does not overwrite the header's second copy.
            device::contents_from(path, HEADER)
        } else if is_luks(path).map_err(io("read"))? {
            return exists("is already a LUKS volume");
        } else if path.is_file() {
            return exists("exists");
        } else {
            device::contents(path)
        };
        if let Some(found) = found.map_err(io("read"))? {
            let fill = fill(path, is_unfinished, terms.is_resumed).map_err(io("read"))?;
            if fill > terms.erase.unwrap_or(Fill::Zeros) {
                let found = if fill == Fill::Random { RANDOM.to_owned() } else { found };
                return Err(Unprepared {
                    error: VolumeError::Holds { volume: path.to_owned(), found },
                    fill: Some(fill),
                });
            }
        }
    }
    let size = File::open(path).and_then(|mut file| file.seek(SeekFrom::End(0))).map_err(io("read"))?;
    if size < MIN_BYTES {
        let what = "is too small; a volume needs at least 17 MiB".into();
        return Err(VolumeError::Unfit { volume: path.to_owned(), what }.into());
    }
    Ok(())
}

/// Returns the content of a device that is not blank, without what an interrupted attempt has written.
fn fill(path: &Path, is_unfinished: bool, is_resumed: bool) -> io::Result<Fill> {
    let header = if is_unfinished { None } else { Some(Fill::of(path, 0..HEADER)?) };
    let rest = || Fill::of(path, HEADER..u64::MAX);
    match header {
        Some(Fill::Data) => Ok(Fill::Data),
        // The search has found something, so zeros only mean that these samples have missed it.
        Some(header) if !is_resumed => {
            Ok(Some(header.with(rest()?)).filter(|all| *all != Fill::Zeros).unwrap_or(Fill::Data))
        }
        _ => rest(),
    }
}

/// Returns true if a new file of this name would be in `/dev` and thus in memory, which means that a device name was
/// mistyped.
fn is_device_name(path: &Path) -> bool {
    let folder = path.parent().and_then(|folder| folder.canonicalize().ok());
    folder.is_some_and(|folder| folder.starts_with("/dev") && !folder.starts_with("/dev/shm"))
}

fn is_luks(path: &Path) -> io::Result<bool> {
    let mut magic = [0; 6];
    match File::open(path)?.read_exact(&mut magic) {
        Ok(()) => Ok(magic == *b"LUKS\xba\xbe"),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
#[path = "make_tests.rs"]
mod tests;

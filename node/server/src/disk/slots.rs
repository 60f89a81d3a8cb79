//! Shares, each in its own rewritable file outside the store (I1, I10).
//!
//! A slot file has two halves of [`HALF`] bytes. A rewrite goes to the unused half and is synced. Only then is the
//! older half overwritten with zeros and synced. An interruption therefore leaves the old value or the new one, and the
//! old one is gone once `put` has returned. This order also distinguishes damage from an interrupted write: an
//! acknowledged value is alone in its file, so if it does not verify, no older value can be mistaken for it.
//!
//! The contents are padded to one size and sealed with AES-256-GCM under a key of their own (HKDF-SHA256 of the sealing
//! key with the slot's name as info, RFC 5869). The name and sequence number are authenticated as well, so neither a
//! renamed nor an older half is accepted. The outer SHA-256 distinguishes a damaged slot from one sealed with another
//! key.
//!
//! Files of erased slots are filled with zeros and reused for new slots. Shares come and go, and creating and removing
//! files costs a filesystem more than writing them.
//!
//! Not decided here: the sealing key, and what a share is. Overwriting only reaches the device if the filesystem writes
//! in place. For other filesystems, protection comes from the sealed contents and an erasable sealing key.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use hkdf::Hkdf;
use keymesh_wire::sealing::{open_at_rest, seal_at_rest};
use keymesh_wire::secret::{Secret32, SecretBytes};
use rand_core::CryptoRng;
use sha2::{Digest, Sha256};

use super::error::DiskError;
use super::files;

/// Bytes of one half of a slot file.
pub(crate) const HALF: usize = 16 * 1024;

/// Capacity of a slot in bytes: a half without its frame (magic, sequence number, suite, nonce, tag, length, checksum).
pub(crate) const CAPACITY: usize = HALF - 8 - 8 - 1 - 12 - 16 - 4 - 32;

const MAGIC: &[u8; 8] = b"KMSLOT01";
const SALT: &[u8] = b"keymesh slot v1";
const SUFFIX: &str = "slot";
/// Extension of files that are not slots: unfinished or erased slots, and empty files. They are removed at the next
/// start.
const UNFINISHED: &str = "tmp";

/// Maximum number of files of erased slots that are kept for new ones.
const MAX_SPARES: usize = 16;

/// A directory of sealed slots.
#[derive(Debug)]
pub struct Slots {
    dir: PathBuf,
    key: Secret32,
    /// Admits one writer at a time, because a rewrite first reads which half is in use. Contains the files that are all
    /// zeros.
    writing: Mutex<Vec<PathBuf>>,
}

/// An intact half of a file.
struct Half {
    index: u64,
    sequence: u64,
    sealed: Vec<u8>,
}

impl Slots {
    /// Opens a directory of slots, creating it if necessary, and removes the remains of an interrupted `put` or
    /// `erase`.
    pub fn open(dir: &Path, key: Secret32) -> Result<Self, DiskError> {
        files::make_dir(dir)?;
        let mut removed = false;
        for entry in fs::read_dir(dir).map_err(DiskError::io(dir, "listing"))? {
            let path = entry.map_err(DiskError::io(dir, "listing"))?.path();
            if path.extension().is_some_and(|extension| extension == UNFINISHED) {
                removed |= files::overwrite_and_remove(&path)?;
            }
        }
        if removed {
            files::sync_dir(dir)?;
        }
        Ok(Self { dir: dir.to_path_buf(), key, writing: Mutex::new(Vec::new()) })
    }

    /// Writes slots and overwrites their previous contents. All are durable when this returns.
    pub fn put_all<'s>(
        &self,
        slots: impl IntoIterator<Item = (&'s str, &'s SecretBytes)>,
        rng: &mut impl CryptoRng,
    ) -> Result<(), DiskError> {
        let mut spares = self.lock();
        let mut named = false;
        for (name, content) in slots {
            named |= self.write(name, content, &mut spares, rng)?;
        }
        if named { files::sync_dir(&self.dir) } else { Ok(()) }
    }

    /// Writes one slot. Returns true if this created its file name, which is durable once the directory is synced.
    fn write(
        &self,
        name: &str,
        content: &SecretBytes,
        spares: &mut Vec<PathBuf>,
        rng: &mut impl CryptoRng,
    ) -> Result<bool, DiskError> {
        let path = self.path(name)?;
        if content.len() > CAPACITY {
            return Err(DiskError::SlotTooLarge { name: name.to_owned(), size: content.len(), limit: CAPACITY });
        }
        let held = match open(&path)? {
            Some(file) => match newest(&path, &file) {
                // A damaged slot has nothing to keep, and a repaired share needs its place.
                Err(DiskError::SlotDamaged { .. }) => {
                    files::overwrite_and_remove(&path)?;
                    None
                }
                current => Some((current?, file)),
            },
            None => None,
        };
        if let Some((current, file)) = held {
            let next = self.half(name, current.sequence + 1, content, rng);
            write_half(&path, &file, 1 - current.index, &next)?;
            write_half(&path, &file, current.index, &[0; HALF])?;
            return Ok(false);
        }
        let mut bytes = self.half(name, 1, content, rng);
        // An operator may have deleted the spare file.
        let spare = match spares.pop() {
            Some(spare) => open(&spare)?.map(|file| (spare, file)),
            None => None,
        };
        let unfinished = match spare {
            Some((spare, file)) => {
                write_half(&spare, &file, 0, &bytes)?;
                spare
            }
            None => {
                let unfinished = path.with_extension(UNFINISHED);
                bytes.resize(2 * HALF, 0);
                files::write_new(&unfinished, &bytes)?;
                unfinished
            }
        };
        files::rename(&unfinished, &path)?;
        Ok(true)
    }

    /// Returns the contents of a slot, or `None` if it does not exist.
    ///
    /// Errors: [`DiskError::SlotKey`] if it is intact but does not open with this key and name,
    /// [`DiskError::SlotDamaged`] if it is not intact.
    pub fn get(&self, name: &str) -> Result<Option<SecretBytes>, DiskError> {
        let path = self.path(name)?;
        let _writing = self.lock();
        let Some(file) = open(&path)? else { return Ok(None) };
        let half = newest(&path, &file)?;
        let padded = open_at_rest(&self.key_of(name), &aad(name, half.sequence), &half.sealed)
            .map_err(|_| DiskError::SlotKey { path: path.clone() })?;
        let parts = padded.expose_secret().split_first_chunk::<4>();
        let content = parts.and_then(|(len, rest)| rest.get(..u32::from_be_bytes(*len) as usize));
        content
            .map(|content| Some(SecretBytes::copy_of(content)))
            .ok_or(DiskError::SlotDamaged { path, what: "its length field is impossible" })
    }

    /// Destroys slots: removes their names, overwrites both halves and syncs. Returns how many existed.
    ///
    /// The files are first renamed to `.tmp`, so that an interruption leads to completed erasures and not to damaged
    /// slots.
    pub(crate) fn erase_all<'s>(&self, names: impl IntoIterator<Item = &'s str>) -> Result<usize, DiskError> {
        let mut spares = self.lock();
        let mut doomed = Vec::new();
        for name in names {
            let path = self.path(name)?;
            let Some(file) = open(&path)? else { continue };
            let nameless = path.with_extension(UNFINISHED);
            // The new file replaces an earlier spare file of this slot.
            spares.retain(|spare| *spare != nameless);
            files::rename(&path, &nameless)?;
            doomed.push((nameless, file));
        }
        if doomed.is_empty() {
            return Ok(0);
        }
        files::sync_dir(&self.dir)?;
        let count = doomed.len();
        for (path, file) in doomed {
            // It does not matter whether this name survives a power cut: the contents are gone, and the next start
            // removes the file.
            let is_whole =
                file.metadata().map_err(DiskError::io(&path, "reading the length"))?.len() == 2 * HALF as u64;
            if is_whole && spares.len() < MAX_SPARES {
                file.write_all_at(&[0; 2 * HALF], 0)
                    .and_then(|()| file.sync_data())
                    .map_err(DiskError::io(&path, "overwriting"))?;
                spares.push(path);
            } else {
                files::overwrite_and_remove(&path)?;
            }
        }
        Ok(count)
    }

    /// Encrypts with this directory's key the slots that open only with `former`, and returns their number. After an
    /// interruption, the next call continues.
    pub(crate) fn re_encrypt(&self, former: Secret32, rng: &mut impl CryptoRng) -> Result<usize, DiskError> {
        let former = Self { dir: self.dir.clone(), key: former, writing: Mutex::new(Vec::new()) };
        let mut count = 0;
        for name in self.names()? {
            if !matches!(self.get(&name), Err(DiskError::SlotKey { .. })) {
                continue;
            }
            // A slot that opens with neither key is reported when the shares are read.
            if let Ok(Some(content)) = former.get(&name) {
                self.put_all([(name.as_str(), &content)], rng)?;
                count += 1;
            }
        }
        Ok(count)
    }

    /// Returns the names of all slots, sorted.
    pub fn names(&self) -> Result<Vec<String>, DiskError> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.dir).map_err(DiskError::io(&self.dir, "listing"))? {
            let file = entry.map_err(DiskError::io(&self.dir, "listing"))?.file_name();
            if let Some(name) = file.to_str().and_then(|file| file.strip_suffix(".slot")).filter(|name| valid(name)) {
                names.push(name.to_owned());
            }
        }
        names.sort();
        Ok(names)
    }

    /// Ignores a poisoned lock: a file is removed from the list before it is written, so the list is always valid.
    fn lock(&self) -> MutexGuard<'_, Vec<PathBuf>> {
        self.writing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn path(&self, name: &str) -> Result<PathBuf, DiskError> {
        if !valid(name) {
            return Err(DiskError::SlotName { name: name.chars().take(120).collect() });
        }
        Ok(self.dir.join(format!("{name}.{SUFFIX}")))
    }

    fn key_of(&self, name: &str) -> Secret32 {
        Secret32::build(|key| {
            Hkdf::<Sha256>::new(Some(SALT), self.key.expose_secret())
                .expand(name.as_bytes(), key)
                .expect("32 bytes are within what HKDF-SHA256 gives");
        })
    }

    fn half(&self, name: &str, sequence: u64, content: &SecretBytes, rng: &mut impl CryptoRng) -> Vec<u8> {
        let padded = SecretBytes::build(4 + CAPACITY, |padded| {
            padded[..4].copy_from_slice(&(content.len() as u32).to_be_bytes());
            padded[4..4 + content.len()].copy_from_slice(content.expose_secret());
        });
        let sealed = seal_at_rest(&self.key_of(name), &aad(name, sequence), padded.expose_secret(), rng);
        let mut half = Vec::with_capacity(HALF);
        half.extend_from_slice(MAGIC);
        half.extend_from_slice(&sequence.to_be_bytes());
        half.extend_from_slice(&sealed);
        let checksum: [u8; 32] = Sha256::digest(&half).into();
        half.extend_from_slice(&checksum);
        assert_eq!(half.len(), HALF, "a half of a slot has one size");
        half
    }
}

fn valid(name: &str) -> bool {
    let allowed = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'_' || b == b'-';
    (1..=100).contains(&name.len()) && name.bytes().all(allowed)
}

fn aad(name: &str, sequence: u64) -> Vec<u8> {
    let mut aad = Vec::with_capacity(SALT.len() + 8 + name.len());
    aad.extend_from_slice(SALT);
    aad.extend_from_slice(&sequence.to_be_bytes());
    aad.extend_from_slice(name.as_bytes());
    aad
}

fn open(path: &Path) -> Result<Option<File>, DiskError> {
    match OpenOptions::new().read(true).write(true).open(path) {
        Ok(file) => Ok(Some(file)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(DiskError::io(path, "opening")(error)),
    }
}

fn write_half(path: &Path, file: &File, index: u64, bytes: &[u8]) -> Result<(), DiskError> {
    file.write_all_at(bytes, index * HALF as u64)
        .and_then(|()| file.sync_data())
        .map_err(DiskError::io(path, "writing"))
}

/// Returns the intact half with the higher sequence number.
fn newest(path: &Path, file: &File) -> Result<Half, DiskError> {
    let damaged = |what| DiskError::SlotDamaged { path: path.to_path_buf(), what };
    let len = file.metadata().map_err(DiskError::io(path, "reading the length"))?.len();
    if len != 2 * HALF as u64 {
        return Err(damaged("the file has the wrong length"));
    }
    let mut newest: Option<Half> = None;
    for index in 0..2 {
        let mut bytes = vec![0; HALF];
        file.read_exact_at(&mut bytes, index * HALF as u64).map_err(DiskError::io(path, "reading"))?;
        let (body, checksum) = bytes.split_at(HALF - 32);
        let digest: [u8; 32] = Sha256::digest(body).into();
        if *checksum != digest || !body.starts_with(MAGIC) {
            continue;
        }
        let (sequence, sealed) = body[8..].split_first_chunk::<8>().expect("a half is longer than its frame");
        let sequence = u64::from_be_bytes(*sequence);
        if newest.as_ref().is_none_or(|half| half.sequence < sequence) {
            newest = Some(Half { index, sequence, sealed: sealed.to_vec() });
        }
    }
    newest.ok_or(damaged("neither half is whole"))
}

#[cfg(test)]
#[path = "slots_tests.rs"]
mod tests;

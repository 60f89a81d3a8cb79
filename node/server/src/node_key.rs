//! A node's secrets, and the protection of the file that contains them.
//!
//! `key_file` in node.toml names a file in one of two formats:
//!
//! - **Plain** ([`crate::keyfile`]): the seed of the node's identity. The other secrets are derived from it.
//! - **Protected** ([`protected_file`]): the seed, a sealing key and a key for the shares on disk, encrypted with a
//!   passphrase, which a TPM can keep, or with a key in a PKCS#11 token ([`protection`]).
//!
//! A protected file can also contain the secrets without a protection, because a plain file has only the seed.
//!
//! Guarantees: a new file replaces the old one atomically, and only after it has been opened, so an interruption always
//! leaves a file that opens. A PIN that a token rejected is not tried again ([`rejected_pins`]).
//!
//! A node's id is the public key of its identity. Peers and agents expect this key in TLS, so the transport has
//! no secret of its own.

pub mod error;
pub(crate) mod protected_file;
pub mod protection;
pub(crate) mod rejected_pins;
pub mod token;
mod tpm;

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;
use std::sync::Arc;

use keymesh_client::atomic_file::AtomicFile;
use keymesh_client::keyfile::PROTECTED_HEADER;
use keymesh_client::system::randomness;
use keymesh_wire::ids::NodeId;
use keymesh_wire::secret::{Secret32, SecretBytes};
use keymesh_wire::sign::Identity;
use rand_core::CryptoRng;

use self::protected_file::{ProtectedFile, RecoveryCopy};
use crate::disk::{DataDir, DiskError, Slots};
use crate::keyfile::{self, KeyFileError, KeyKind};
pub use error::NodeKeyError;
use protection::CREDENTIALS;
pub use protection::{NewProtection, Protection, SecretSource};
pub(crate) use token::TokenError;
pub use token::TokenKey;

/// Label of the key for shares that is derived from a plain key file.
const DERIVED_SHARES: &[u8] = b"keymesh share slots v1";

/// The secrets of a node.
#[derive(Debug)]
pub struct NodeKey {
    pub identity: Arc<Identity>,
    /// Encrypts the shares on disk.
    shares: Secret32,
}

impl NodeKey {
    /// Generates the secrets of a new node, each independent of the others.
    pub fn generate(rng: &mut impl CryptoRng) -> Self {
        let identity = Identity::with_sealing(Secret32::random(rng), Secret32::random(rng));
        Self { identity: Arc::new(identity), shares: Secret32::random(rng) }
    }

    /// Derives the other secrets from an identity.
    fn derived(identity: Identity) -> Self {
        let shares = identity.derive(DERIVED_SHARES);
        Self { identity: Arc::new(identity), shares }
    }

    /// Opens the shares in a data directory. Shares that were written before the key file was protected get the present
    /// key.
    ///
    /// # Errors
    /// [`DiskError`].
    pub(crate) fn open_shares(&self, data: &DataDir) -> Result<Slots, DiskError> {
        let slots = data.slots(copy(&self.shares))?;
        let derived = self.identity.derive(DERIVED_SHARES);
        if !derived.ct_eq(&self.shares) {
            slots.re_encrypt(derived, &mut randomness())?;
        }
        Ok(slots)
    }
}

fn copy(secret: &Secret32) -> Secret32 {
    Secret32::build(|out| out.copy_from_slice(secret.expose_secret()))
}

/// Opens the key file at `path`. If it is protected, uses the given passphrase or PIN, or reads it from the place that
/// the file names.
///
/// # Errors
/// [`NodeKeyError`].
pub fn open(path: &Path, given: Option<&SecretBytes>) -> Result<NodeKey, NodeKeyError> {
    let Some(file) = ProtectedFile::read(path)? else {
        return Ok(NodeKey::derived(keyfile::load(path, KeyKind::Node)?));
    };
    match (file.protection.source(), given) {
        (Some(_), Some(secret)) => file.open(path, secret, &SecretSource::Descriptor),
        (Some(source), None) => file.open(path, &source.read()?, source),
        (None, _) => file.open(path, &SecretBytes::from_vec(Vec::new()), &SecretSource::Descriptor),
    }
}

/// Returns the node's id and the protection of its key file; `None` if everyone with the file can open it. Needs no
/// passphrase or PIN.
///
/// # Errors
/// [`NodeKeyError`].
pub fn inspect(path: &Path) -> Result<(NodeId, Option<Protection>), NodeKeyError> {
    Ok(match ProtectedFile::read(path)? {
        Some(file) => (file.node, Some(file.protection).filter(|protection| *protection != Protection::Unprotected)),
        None => (keyfile::load(path, KeyKind::Node)?.principal(), None),
    })
}

/// Returns true if everyone who can read the file at `path` can use the node's key. A credential that systemd has decrypted
/// is protected on the disk.
///
/// # Errors
/// [`NodeKeyError`].
pub(crate) fn is_open_to_readers(path: &Path) -> Result<bool, NodeKeyError> {
    let credentials = std::env::var_os(CREDENTIALS).filter(|folder| !folder.is_empty());
    if credentials.is_some_and(|folder| path.starts_with(folder)) {
        return Ok(false);
    }
    // Do not read a plain key again and again.
    Ok(path.exists() && (!is_protected(path) || inspect(path)?.1.is_none()))
}

/// Returns true if a recovery passphrase opens the key file at `path`.
///
/// # Errors
/// [`NodeKeyError`].
pub fn has_recovery(path: &Path) -> Result<bool, NodeKeyError> {
    Ok(ProtectedFile::read(path)?.is_some_and(|file| file.recovery.is_some()))
}

/// Writes a new protected key file, and replaces no existing one.
///
/// # Errors
/// [`KeyFileError::Exists`] if `path` exists; other [`NodeKeyError`]s.
pub fn create(path: &Path, key: &NodeKey, new: &NewProtection) -> Result<(), NodeKeyError> {
    draft(path, key, new, None)?.place().map_err(|source| match source.kind() {
        io::ErrorKind::AlreadyExists => KeyFileError::Exists { path: path.to_owned() },
        _ => failed(path, "place")(source),
    })?;
    Ok(())
}

/// Encrypts the key file at `path` with another protection, or removes its protection. `present` is the passphrase or PIN
/// that opens it now, if it is not where the file says. A running node is not affected.
///
/// A recovery passphrase stays valid until there is a new one, or no protection.
///
/// The shares of a node whose key file was plain get a new key at its next start, so that an old copy of that file does
/// not open them.
///
/// # Errors
/// [`NodeKeyError`]. The old file is then still in place.
pub fn protect(path: &Path, present: Option<&SecretBytes>, new: &NewProtection) -> Result<(), NodeKeyError> {
    // First check who owns the file, because these errors are more helpful than that of the lock.
    keyfile::read(path)?;
    // Replace the target of a symbolic link.
    let path = &path.canonicalize().map_err(failed(path, "find"))?;
    let former = lock(path).map_err(failed(path, "lock"))?;
    let mut key = open(path, present)?;
    let recovery = ProtectedFile::read(path)?.and_then(|file| file.recovery);
    let recovery = recovery.filter(|_| new.protection != Protection::Unprotected);
    if key.shares.ct_eq(&key.identity.derive(DERIVED_SHARES)) {
        key.shares = Secret32::random(&mut randomness());
    }
    let draft = draft(path, &key, new, recovery)?;
    replace(path, &former, draft)
}

/// Returns true if the file at `path` is a protected key file. Reads only its first line, so it needs no rights to a plain
/// key.
fn is_protected(path: &Path) -> bool {
    let mut line = [0; PROTECTED_HEADER.len()];
    let read = File::open(path).and_then(|mut file| file.read_exact(&mut line));
    read.is_ok() && line == PROTECTED_HEADER.as_bytes()
}

/// Writes a protected key file under a temporary name, and opens it to make sure that this works.
fn draft(
    path: &Path,
    key: &NodeKey,
    new: &NewProtection,
    recovery: Option<RecoveryCopy>,
) -> Result<AtomicFile, NodeKeyError> {
    let text = ProtectedFile::seal(path, key, new, recovery)?.to_text().map_err(failed(path, "write"))?;
    let (draft, mut file) = AtomicFile::create(path).map_err(failed(path, "write"))?;
    file.write_all(text.as_bytes()).map_err(failed(path, "write"))?;
    open(draft.path(), Some(&new.secret))?;
    Ok(draft)
}

/// Replaces the file at `path`, which is open as `former`, and overwrites its old content.
fn replace(path: &Path, former: &File, draft: AtomicFile) -> Result<(), NodeKeyError> {
    let facts = former.metadata().map_err(failed(path, "examine"))?;
    if facts.mode() & 0o077 != 0 {
        // A service that runs as another user reads the file through its group.
        std::os::unix::fs::chown(draft.path(), None, Some(facts.gid()))
            .and_then(|()| fs::set_permissions(draft.path(), facts.permissions()))
            .map_err(failed(path, "set the group of"))?;
    }
    draft.replace().map_err(failed(path, "replace"))?;
    // A file with another name may be a backup. Errors are ignored, because the new file is in place, and file systems
    // may keep copies of the old content anyway.
    if former.metadata().is_ok_and(|facts| facts.nlink() == 0) {
        let _ = former.write_all_at(&[0; 4096], 0).and_then(|()| former.sync_all());
    }
    Ok(())
}

/// Opens a key file, and locks it against other commands that change it.
fn lock(path: &Path) -> io::Result<File> {
    loop {
        let file = File::options().read(true).write(true).open(path)?;
        file.lock()?;
        // Another command may have replaced the file before this one got the lock.
        if fs::metadata(path)?.ino() == file.metadata()?.ino() {
            return Ok(file);
        }
    }
}

fn failed(path: &Path, doing: &'static str) -> impl FnOnce(io::Error) -> KeyFileError {
    let path = path.to_owned();
    move |source| KeyFileError::Io { path, doing, source }
}

#[cfg(test)]
mod tests;

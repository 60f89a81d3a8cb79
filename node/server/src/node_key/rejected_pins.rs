//! The PINs that tokens rejected, in a file next to the key file.
//!
//! A supervisor restarts a node that ends, and ten logins with a wrong PIN lock some tokens. Therefore a node tries no PIN
//! that is in this list. The list contains only 16 bits of a slow hash of each PIN. This is enough to recognise it, but
//! a thief of the disk learns little about the PIN.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use keymesh_client::atomic_file::AtomicFile;
use keymesh_client::system::random_bytes;
use serde::{Deserialize, Serialize};

use super::NodeKeyError;
use super::protection::{Cost, SecretSource};
use super::token::TokenError;
use crate::keyfile::KeyFileError;

const EXTENSION: &str = ".rejected-pins";
/// Maximum number of PINs in the list; a new one then replaces the oldest.
const MAX_PINS: usize = 16;

/// The list of rejected PINs that belongs to a key file.
#[derive(Debug)]
pub(crate) struct RejectedPins {
    path: PathBuf,
}

#[derive(Debug, Serialize, Deserialize)]
struct List {
    salt: [u8; 16],
    hashes: Vec<u16>,
}

/// Lets `log_in` use a PIN that was read from `from`, unless the token called `token` has rejected it before. The list is
/// next to `file`.
///
/// # Errors
/// [`NodeKeyError`].
pub(crate) fn try_pin<T>(
    file: &Path,
    token: &str,
    pin: &[u8],
    from: &SecretSource,
    log_in: impl FnOnce(&[u8]) -> Result<T, TokenError>,
) -> Result<T, NodeKeyError> {
    let rejected = RejectedPins::next_to(file);
    if rejected.contains(token, pin)? {
        let (token, list) = (token.to_owned(), rejected.path().to_owned());
        return Err(NodeKeyError::PinRejectedBefore { token, from: from.clone(), list });
    }
    match log_in(pin) {
        Ok(result) => {
            rejected.clear();
            Ok(result)
        }
        Err(TokenError::PinRejected { token }) => {
            // If this fails, the exit status still prevents a restart.
            let _ = rejected.add(&token, pin);
            Err(NodeKeyError::PinRejected { token, from: from.clone() })
        }
        Err(error) => Err(error.into()),
    }
}

impl RejectedPins {
    pub(super) fn next_to(key_file: &Path) -> Self {
        let mut path = key_file.as_os_str().to_owned();
        path.push(EXTENSION);
        Self { path: path.into() }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns true if the token called `token` rejected this PIN.
    pub(super) fn contains(&self, token: &str, pin: &[u8]) -> Result<bool, NodeKeyError> {
        match self.read() {
            Some(list) => Ok(list.hashes.contains(&list.hash(token, pin)?)),
            None => Ok(false),
        }
    }

    /// Adds a PIN.
    pub(super) fn add(&self, token: &str, pin: &[u8]) -> Result<(), NodeKeyError> {
        let mut list = self.read().unwrap_or_else(|| List { salt: random_bytes(), hashes: Vec::new() });
        let hash = list.hash(token, pin)?;
        list.hashes.truncate(MAX_PINS - 1);
        list.hashes.insert(0, hash);
        self.write(&list).map_err(|source| {
            let path = self.path.clone();
            NodeKeyError::File(KeyFileError::Io { path, doing: "write", source })
        })
    }

    /// Removes the list after a PIN was accepted.
    pub(super) fn clear(&self) {
        // It usually does not exist. If it cannot be removed, it still contains only PINs that were rejected.
        let _ = fs::remove_file(&self.path);
    }

    fn read(&self) -> Option<List> {
        serde_json::from_slice(&fs::read(&self.path).ok()?).ok()
    }

    fn write(&self, list: &List) -> io::Result<()> {
        let (draft, mut file) = AtomicFile::create(&self.path)?;
        file.write_all(&serde_json::to_vec(list)?)?;
        draft.replace()
    }
}

impl List {
    fn hash(&self, token: &str, pin: &[u8]) -> Result<u16, NodeKeyError> {
        let derived = Cost::RECOMMENDED.derive(pin, &[&self.salt[..], token.as_bytes()].concat())?;
        let [first, second, ..] = derived.expose_secret();
        Ok(u16::from_be_bytes([*first, *second]))
    }
}

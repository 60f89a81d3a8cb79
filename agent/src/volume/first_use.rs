//! The `keymesh-first-use` token: the mark of a new volume that still needs its file system.
//!
//! The token is written before the one that names the key, and removed before the volume is first used. A file system is made
//! only while it exists, because a damaged file system can look like none (I11). Copies of the header in the mesh omit it.
//!
//! For the same reason, the agent does not use `x-systemd.makefs`.

use std::fs::File;
use std::path::Path;

use serde_json::{Value, json};

use super::error::VolumeError;
use super::lock::Lock;
use crate::luks::Cryptsetup;
use crate::luks::header::Header;

/// The type of the token.
pub(crate) const TYPE: &str = "keymesh-first-use";

pub(super) fn token() -> Value {
    json!({ "type": TYPE, "keyslots": [] })
}

/// Returns true if the volume with this header has the mark.
pub fn is_marked(header: &Header) -> bool {
    header.tokens_of(TYPE).next().is_some()
}

/// Removes the mark, if the volume has one. When this returns, that is on the disk.
///
/// # Errors
/// [`VolumeError`].
pub fn unmark(cryptsetup: &Cryptsetup, volume: &Path) -> Result<(), VolumeError> {
    if !is_marked(&cryptsetup.header(volume)?) {
        return Ok(());
    }
    let _lock = Lock::of_key_slots(volume)?;
    for (number, _) in cryptsetup.header(volume)?.tokens_of(TYPE) {
        cryptsetup.remove_token(volume, number)?;
    }
    let synced = File::open(volume).and_then(|file| file.sync_all());
    synced.map_err(|source| VolumeError::Io { volume: volume.to_owned(), doing: "sync", source })
}

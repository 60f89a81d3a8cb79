//! Checks that a device contains a whole volume, and not only its header.
//!
//! - A member of a RAID 1 can start with the volume's header. Writing to it alone makes the members differ, and the
//!   array does not notice.
//! - A disk that was restored or copied incompletely has an intact header, too. LUKS2 does not record a volume's size,
//!   so the `keymesh-size` token does: `{"type": "keymesh-size", "keyslots": [], "bytes": "67108864"}`.

use std::fs::File;
use std::io::{Seek as _, SeekFrom};
use std::path::Path;

use serde_json::json;

use super::error::VolumeError;
use super::lock::Lock;
use crate::luks::Cryptsetup;
use crate::luks::header::Header;
use crate::{device, shell};

/// The type of the token.
pub const TYPE: &str = "keymesh-size";

/// Sizes are recorded in multiples of the largest sector, because a device omits an incomplete one at a file's end.
const SECTOR: u64 = 4096;

/// Refuses a device that is a member of a RAID, even if the array is stopped.
///
/// # Errors
/// [`VolumeError::RaidMember`].
pub fn refuse_raid_member(volume: &Path) -> Result<(), VolumeError> {
    device::raid_member(volume).map_or(Ok(()), |kind| Err(VolumeError::RaidMember { volume: volume.to_owned(), kind }))
}

/// Refuses a device that is shorter than the volume with this header.
///
/// # Errors
/// [`VolumeError::Unfit`].
pub fn refuse_short(volume: &Path, header: &Header) -> Result<(), VolumeError> {
    let Some(size) = size(volume) else { return Ok(()) };
    let what = match recorded(header) {
        _ if size <= header.data_offset => format!(
            "has only {size} bytes, and the volume's data starts behind them; it is a backup of a header or an \
             incomplete copy, so restore the whole disk"
        ),
        Some((token, bytes)) if size < bytes => format!(
            "has only {size} bytes, but the volume had {bytes}, so its end is missing; restore the whole disk, or \
             rescue the rest with `keymesh-agent volume open --read-only`. If you shrank it on purpose, run: \
             cryptsetup token remove --token-id {token} {}",
            shell::path(volume)
        ),
        _ => return Ok(()),
    };
    Err(VolumeError::Unfit { volume: volume.to_owned(), what: what.into() })
}

/// Records the size of a volume's device in its header, unless a size that is at least as large is there. Errors are
/// ignored, because the volume works without it and the next opening tries again.
pub fn record_size(cryptsetup: &Cryptsetup, volume: &Path) {
    if let Ok(_lock) = Lock::of_key_slots(volume) {
        record_size_locked(cryptsetup, volume);
    }
}

/// Does the same as [`record_size`] for a caller that has the volume's lock.
pub(super) fn record_size_locked(cryptsetup: &Cryptsetup, volume: &Path) {
    let (Ok(header), Some(size)) = (cryptsetup.header(volume), size(volume)) else { return };
    let bytes = size - size % SECTOR;
    let token = json!({ "type": TYPE, "keyslots": [], "bytes": bytes.to_string() });
    let is_known = recorded(&header).is_some_and(|(_, recorded)| recorded >= bytes);
    if !is_known && cryptsetup.import_token(volume, &token).is_ok() {
        header.tokens_of(TYPE).for_each(|(number, _)| _ = cryptsetup.remove_token(volume, number));
    }
}

/// Returns the number of the token with the largest size, and that size. An interruption can leave two.
fn recorded(header: &Header) -> Option<(u8, u64)> {
    let tokens = header.tokens_of(TYPE);
    let sizes = tokens.filter_map(|(number, token)| Some((number, token["bytes"].as_str()?.parse().ok()?)));
    sizes.max_by_key(|(_, bytes)| *bytes)
}

pub(super) fn size(volume: &Path) -> Option<u64> {
    File::open(volume).and_then(|mut file| file.seek(SeekFrom::End(0))).ok()
}

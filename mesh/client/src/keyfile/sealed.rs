//! Key files of agents whose seed only one TPM opens. [`super::load`] reads them like any other:
//!
//! ```text
//! keymesh identity key 3
//! kind: agent
//! suite: ed25519
//! public: who_<64 hex digits>
//! tpm: /dev/tpmrm0
//! sealed: <base64url of TPM2B_PRIVATE and TPM2B_PUBLIC>
//! ```

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use data_encoding::BASE64URL_NOPAD;
use keymesh_wire::secret::Secret32;
use keymesh_wire::sign::Identity;

use super::{HEADER, KeyFileError, KeyKind, SUITE};
use crate::tpm::sealing;

pub(super) const VERSION: &str = "3";

/// The seeds that this process has opened last, by the lines of their files. A TPM can take half a second.
static OPENED: Mutex<Vec<([Vec<u8>; 2], Secret32)>> = Mutex::new(Vec::new());

/// Writes an agent's key to a new file like [`super::create`], sealed to the TPM at `device`.
///
/// # Errors
/// As [`super::create`]; [`KeyFileError::Seal`].
pub fn create(path: &Path, identity: &Identity, device: &Path) -> Result<(), KeyFileError> {
    let sealed = sealing::seal(device, identity.expose_seed());
    let sealed =
        BASE64URL_NOPAD.encode(&sealed.map_err(|source| KeyFileError::Seal { device: device.to_owned(), source })?);
    let (kind, public, device) = (KeyKind::Agent, identity.principal(), device.display());
    let text =
        format!("{HEADER}{VERSION}\nkind: {kind}\nsuite: {SUITE}\npublic: {public}\ntpm: {device}\nsealed: {sealed}\n");
    super::create_with(path, text.as_bytes())
}

/// Returns true if there is a sealed key at `path`.
pub fn exists(path: &Path) -> bool {
    super::read(path).is_ok_and(|file| file.expose_secret().starts_with(format!("{HEADER}{VERSION}").as_bytes()))
}

/// Opens the seed in the last two lines of the file at `path`.
pub(super) fn open(path: &Path, [device, sealed]: [&[u8]; 2]) -> Result<Secret32, KeyFileError> {
    let copy = |seed: &Secret32| Secret32::build(|bytes| bytes.copy_from_slice(seed.expose_secret()));
    let (mut opened, lines) =
        (OPENED.lock().unwrap_or_else(PoisonError::into_inner), [device.to_vec(), sealed.to_vec()]);
    if let Some((_, seed)) = opened.iter().find(|(known, _)| *known == lines) {
        return Ok(copy(seed));
    }
    let (path, device) = (path.to_owned(), Path::new(OsStr::from_bytes(device)));
    let Ok(sealed) = BASE64URL_NOPAD.decode(sealed) else {
        return Err(KeyFileError::Damaged { path, line: 6, expected: "`sealed: ` and base64url" });
    };
    let seed = sealing::open(device, &sealed).map_err(|source| KeyFileError::Unseal {
        path,
        device: device.to_owned(),
        source,
    })?;
    // A machine has two keys while it changes to a sealed one.
    opened.truncate(1);
    opened.insert(0, (lines, copy(&seed)));
    Ok(seed)
}

//! A random passphrase for a node's key, which only this machine's TPM opens.

use std::path::{Path, PathBuf};
use std::{env, fs};

use data_encoding::HEXLOWER;
use keymesh_client::system::randomness;
use keymesh_client::tpm::sealing;
use keymesh_wire::secret::{Secret32, SecretBytes};

use super::{NewProtection, NodeKeyError, Protection, SecretSource};
use crate::keyfile;

/// This environment variable names the file in which root has left the passphrase for a service that cannot reach the TPM.
const UNSEALED: &str = "KEYMESH_UNSEALED";

impl NewProtection {
    /// Returns a protection by this machine's TPM.
    ///
    /// # Errors
    /// [`NodeKeyError::NoTpm`], [`NodeKeyError::Seal`].
    pub fn by_tpm() -> Result<Self, NodeKeyError> {
        let (seed, device) = (Secret32::random(&mut randomness()), sealing::find_device().ok_or(NodeKeyError::NoTpm)?);
        let sealed =
            sealing::seal(&device, seed.expose_secret()).map_err(|source| NodeKeyError::Seal { device, source })?;
        Ok(Self::new(Protection::passphrase(SecretSource::Tpm(sealed)), passphrase(&seed)))
    }
}

pub(super) fn open(sealed: &[u8]) -> Result<SecretBytes, NodeKeyError> {
    let unsealed = |why: &dyn ToString| NodeKeyError::Unseal { why: why.to_string() };
    if let Some(path) = env::var_os(UNSEALED).map(PathBuf::from).filter(|path| path.exists()) {
        return take(&path);
    }
    let device = sealing::find_device().ok_or_else(|| unsealed(&"this process sees none"))?;
    sealing::open(&device, sealed).map(|seed| passphrase(&seed)).map_err(|error| unsealed(&error))
}

fn take(path: &Path) -> Result<SecretBytes, NodeKeyError> {
    let secret = keyfile::read(path);
    // The file is in memory, and systemd deletes it when the service ends.
    let _ = fs::remove_file(path);
    Ok(secret?)
}

fn passphrase(seed: &Secret32) -> SecretBytes {
    SecretBytes::build(2 * Secret32::LEN, |text| HEXLOWER.encode_mut(seed.expose_secret(), text))
}

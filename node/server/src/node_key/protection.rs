//! The ways to protect a node's key file. Each derives an encryption key from a passphrase or PIN that the node reads at
//! its start.

use std::fmt;
use std::path::{Path, PathBuf};

use argon2::{Algorithm, Argon2, Params, Version};
use keymesh_client::passphrase_input::{self, spellings, without_line_end};
use keymesh_client::recovery;
use keymesh_wire::secret::{Secret32, SecretBytes};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::NodeKeyError;
use super::rejected_pins::try_pin;
use super::token::TokenKey;
use crate::keyfile;

/// systemd sets this environment variable to the directory of a service's credentials.
pub(super) const CREDENTIALS: &str = "CREDENTIALS_DIRECTORY";
/// Separates this use of a token's key from others.
const PURPOSE: &[u8] = b"keymesh node key v1";

/// The encryption of a key file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Protection {
    /// Not at all: everyone who can read the file can open it. Plain key files cannot contain the secrets of every node.
    #[serde(rename = "none")]
    Unprotected,
    /// With a passphrase or a random text, such as a credential that systemd decrypts with the TPM.
    Passphrase { from: SecretSource, cost: Cost },
    /// With a key in a PKCS#11 token.
    Pkcs11 { key: TokenKey, pin: SecretSource },
}

/// The place from which a node reads its passphrase or PIN.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SecretSource {
    File(PathBuf),
    /// A credential of the service, by its name.
    Credential(String),
    /// The option `--passphrase-fd`.
    Descriptor,
    /// This machine's TPM, which opens these bytes.
    Tpm(#[serde(with = "keymesh_wire::codec::base64")] Vec<u8>),
}

/// A protection to apply to a key file.
#[derive(Debug)]
pub struct NewProtection {
    pub protection: Protection,
    /// The passphrase or PIN; empty for [`Protection::Unprotected`].
    pub secret: SecretBytes,
    /// A passphrase that opens the file, too, for the loss of the machine's TPM or token.
    pub recovery: Option<recovery::Passphrase>,
}

impl NewProtection {
    pub fn new(protection: Protection, secret: SecretBytes) -> Self {
        Self { protection, secret, recovery: None }
    }
}

/// The work to derive a key from a passphrase (Argon2id).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cost {
    memory_kib: u32,
    passes: u32,
}

/// The reaction to a token that lacks the key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MissingKey {
    Report,
    Generate,
}

impl Cost {
    /// The second recommendation of RFC 9106, for machines with little memory.
    pub(crate) const RECOMMENDED: Self = Self { memory_kib: 64 * 1024, passes: 3 };
    /// The limit for files, which could otherwise occupy the machine.
    const MAX: Self = Self { memory_kib: 1024 * 1024, passes: 100 };
    const LANES: u32 = 4;

    /// Derives a key.
    pub(super) fn derive(self, secret: &[u8], salt: &[u8]) -> Result<Secret32, NodeKeyError> {
        let failed = |error: argon2::Error| NodeKeyError::Derivation { what: error.to_string() };
        let cost =
            Self { memory_kib: self.memory_kib.min(Self::MAX.memory_kib), passes: self.passes.min(Self::MAX.passes) };
        let params = Params::new(cost.memory_kib, cost.passes, Self::LANES, Some(Secret32::LEN)).map_err(failed)?;
        let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);
        Secret32::try_build(|out| argon2.hash_password_into(secret, salt, out)).map_err(failed)
    }
}

impl Protection {
    /// Protects a key file with the passphrase in `from`.
    pub fn passphrase(from: SecretSource) -> Self {
        Self::Passphrase { from, cost: Cost::RECOMMENDED }
    }

    /// Returns the place of the passphrase or PIN, if the file needs one.
    pub fn source(&self) -> Option<&SecretSource> {
        match self {
            Self::Unprotected => None,
            Self::Passphrase { from, .. } => Some(from),
            Self::Pkcs11 { pin, .. } => Some(pin),
        }
    }

    /// Derives the key with which the file at `path` is encrypted, from the passphrase or PIN that was read from `from`.
    pub(super) fn derive_key(
        &self,
        path: &Path,
        salt: &[u8],
        secret: &SecretBytes,
        from: &SecretSource,
        if_missing: MissingKey,
    ) -> Result<Secret32, NodeKeyError> {
        let secret = without_line_end(secret.expose_secret());
        if secret.is_empty() && *self != Self::Unprotected {
            return Err(NodeKeyError::NoPassphrase { from: from.clone() });
        }
        match self {
            Self::Unprotected => {
                let known: [u8; 32] = Sha256::digest([PURPOSE, salt].concat()).into();
                Ok(Secret32::build(|out| out.copy_from_slice(&known)))
            }
            Self::Passphrase { cost, .. } => cost.derive(secret, salt),
            Self::Pkcs11 { key, .. } => {
                try_pin(path, &key.token, secret, from, |pin| key.mac(pin, &[PURPOSE, salt].concat(), if_missing))
            }
        }
    }

    /// Returns what the user may have meant by a passphrase, in the order in which to try it. A PIN is tried only as it is,
    /// because tokens lock after a few wrong ones.
    pub(super) fn spellings(&self, given: &SecretBytes) -> Vec<SecretBytes> {
        match self {
            Self::Passphrase { .. } => spellings(&SecretBytes::copy_of(without_line_end(given.expose_secret()))),
            Self::Unprotected | Self::Pkcs11 { .. } => vec![SecretBytes::copy_of(given.expose_secret())],
        }
    }

    /// Returns the error for a key that does not decrypt the file at `path`.
    pub(super) fn does_not_open(&self, path: &Path, from: &SecretSource) -> NodeKeyError {
        let path = path.to_owned();
        match self {
            Self::Unprotected => NodeKeyError::Damaged { path },
            Self::Passphrase { .. } => NodeKeyError::WrongPassphrase { path, from: from.clone() },
            Self::Pkcs11 { key, .. } => {
                NodeKeyError::OtherToken { path, token: key.token.clone(), key: key.key.clone() }
            }
        }
    }
}

impl SecretSource {
    /// Reads the passphrase or PIN.
    ///
    /// # Errors
    /// [`NodeKeyError::NoSecretFile`], [`NodeKeyError::NoCredential`], [`NodeKeyError::NotGiven`], or the
    /// error of reading the file.
    pub fn read(&self) -> Result<SecretBytes, NodeKeyError> {
        match self {
            Self::File(path) if matches!(path.try_exists(), Ok(false)) => {
                Err(NodeKeyError::NoSecretFile { path: path.clone() })
            }
            Self::File(path) => Ok(keyfile::read(path)?),
            Self::Credential(name) => {
                let folder = std::env::var_os(CREDENTIALS).unwrap_or_default();
                let path = Path::new(&folder).join(name);
                if folder.is_empty() || !path.is_file() {
                    return Err(NodeKeyError::NoCredential { name: name.clone() });
                }
                Ok(keyfile::read(&path)?)
            }
            Self::Descriptor if passphrase_input::is_interactive() => {
                Ok(passphrase_input::at_terminal("Passphrase of the node's key")?)
            }
            Self::Descriptor => Err(NodeKeyError::NotGiven),
            Self::Tpm(sealed) => super::tpm::open(sealed),
        }
    }
}

impl fmt::Display for SecretSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => write!(f, "{}", path.display()),
            Self::Credential(name) => write!(f, "systemd credential {name}"),
            Self::Descriptor => f.write_str("--passphrase-fd"),
            Self::Tpm(_) => f.write_str("this machine's TPM"),
        }
    }
}

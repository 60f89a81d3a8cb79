//! The format of a protected key file. It has three lines:
//!
//! ```text
//! keymesh identity key 2
//! {"node":"who_…","protection":{…},"salt":"…","secrets":"…","recovery":{"salt":"…","secrets":"…"}}
//! sha256: <64 hex digits of the second line's hash>
//! ```
//!
//! `recovery` is there if a recovery passphrase opens the file, too. The hash distinguishes a damaged file from a wrong
//! passphrase or token.

use std::io;
use std::path::Path;
use std::sync::Arc;

use data_encoding::HEXLOWER;
use keymesh_client::keyfile::PROTECTED_HEADER;
use keymesh_client::recovery;
use keymesh_client::system::{random_bytes, randomness};
use keymesh_wire::ids::NodeId;
use keymesh_wire::sealing::{open_at_rest, seal_at_rest};
use keymesh_wire::secret::{Secret32, SecretBytes};
use keymesh_wire::sign::Identity;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::protection::{Cost, MissingKey, NewProtection, Protection, SecretSource};
use super::{NodeKey, NodeKeyError};
use crate::keyfile;

/// Binds the ciphertext to its purpose.
const PURPOSE: &[u8] = b"keymesh node secrets v1";
const CHECKSUM: &str = "sha256: ";

/// A protected key file.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ProtectedFile {
    pub node: NodeId,
    pub protection: Protection,
    #[serde(with = "keymesh_wire::codec::base64")]
    salt: Vec<u8>,
    /// The seed of the identity, the sealing key and the key for shares, encrypted.
    #[serde(with = "keymesh_wire::codec::base64")]
    secrets: Vec<u8>,
    /// The same for a recovery passphrase, which is stored elsewhere.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) recovery: Option<RecoveryCopy>,
}

/// A node's secrets, encrypted with a recovery passphrase.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RecoveryCopy {
    #[serde(with = "keymesh_wire::codec::base64")]
    salt: Vec<u8>,
    #[serde(with = "keymesh_wire::codec::base64")]
    secrets: Vec<u8>,
}

impl ProtectedFile {
    /// Reads a protected key file. Returns `None` for a file in another format.
    pub(super) fn read(path: &Path) -> Result<Option<Self>, NodeKeyError> {
        let bytes = keyfile::read(path)?;
        // A plain key file is secret, so do not copy it.
        if !bytes.expose_secret().starts_with(PROTECTED_HEADER.as_bytes()) {
            return Ok(None);
        }
        Self::parse(path, &String::from_utf8_lossy(bytes.expose_secret()))
    }

    fn parse(path: &Path, text: &str) -> Result<Option<Self>, NodeKeyError> {
        let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        if lines.next() != Some(PROTECTED_HEADER) {
            return Ok(None);
        }
        let (body, hash) = (lines.next().unwrap_or_default(), lines.next().unwrap_or_default());
        if hash != checksum(body) {
            return Err(NodeKeyError::Damaged { path: path.to_owned() });
        }
        let newer = |error: serde_json::Error| NodeKeyError::Newer { path: path.to_owned(), what: error.to_string() };
        serde_json::from_str(body).map(Some).map_err(newer)
    }

    pub(super) fn to_text(&self) -> io::Result<String> {
        let body = serde_json::to_string(self)?;
        Ok(format!("{PROTECTED_HEADER}\n{body}\n{}\n", checksum(&body)))
    }

    /// Encrypts a node's secrets for the file at `path`. Generates a missing key in a token. Without a new recovery
    /// passphrase, `former` stays.
    pub(super) fn seal(
        path: &Path,
        key: &NodeKey,
        new: &NewProtection,
        former: Option<RecoveryCopy>,
    ) -> Result<Self, NodeKeyError> {
        let NewProtection { protection, secret, recovery } = new;
        let (salt, none) = (random_bytes::<32>().to_vec(), SecretSource::Descriptor);
        let from = protection.source().unwrap_or(&none);
        let encryption = protection.derive_key(path, &salt, secret, from, MissingKey::Generate)?;
        let recovery = recovery.as_ref().map(|passphrase| RecoveryCopy::seal(key, passphrase)).transpose()?;
        Ok(Self {
            node: key.identity.principal(),
            protection: protection.clone(),
            salt,
            secrets: encrypt(key, &encryption),
            recovery: recovery.or(former),
        })
    }

    /// Decrypts the secrets with the passphrase or PIN that was read from `from`, or with the recovery passphrase.
    pub(super) fn open(&self, path: &Path, secret: &SecretBytes, from: &SecretSource) -> Result<NodeKey, NodeKeyError> {
        if let (Some(copy), Ok(passphrase)) = (&self.recovery, recovery::Passphrase::read(secret)) {
            // It is never tried as a PIN.
            let opened = copy.open(&passphrase)?;
            return self.checked(path, opened.ok_or_else(|| self.protection.does_not_open(path, from))?);
        }
        for spelling in self.protection.spellings(secret) {
            let encryption = self.protection.derive_key(path, &self.salt, &spelling, from, MissingKey::Report)?;
            if let Ok(opened) = open_at_rest(&encryption, PURPOSE, &self.secrets) {
                return self.checked(path, opened);
            }
        }
        Err(self.protection.does_not_open(path, from))
    }

    fn checked(&self, path: &Path, opened: SecretBytes) -> Result<NodeKey, NodeKeyError> {
        let damaged = || NodeKeyError::Damaged { path: path.to_owned() };
        let (parts, rest) = opened.expose_secret().as_chunks::<32>();
        let ([seed, sealing, shares], []) = (parts, rest) else { return Err(damaged()) };
        let copy = |part: &[u8; 32]| Secret32::build(|out| out.copy_from_slice(part));
        let identity = Identity::with_sealing(copy(seed), copy(sealing));
        if identity.principal() != self.node {
            return Err(damaged());
        }
        Ok(NodeKey { identity: Arc::new(identity), shares: copy(shares) })
    }
}

impl RecoveryCopy {
    fn seal(key: &NodeKey, passphrase: &recovery::Passphrase) -> Result<Self, NodeKeyError> {
        let salt = random_bytes::<32>().to_vec();
        let secrets = encrypt(key, &Cost::RECOMMENDED.derive(passphrase.expose_secret(), &salt)?);
        Ok(Self { salt, secrets })
    }

    fn open(&self, passphrase: &recovery::Passphrase) -> Result<Option<SecretBytes>, NodeKeyError> {
        let encryption = Cost::RECOMMENDED.derive(passphrase.expose_secret(), &self.salt)?;
        Ok(open_at_rest(&encryption, PURPOSE, &self.secrets).ok())
    }
}

/// Encrypts the seed of a node's identity, its sealing key and its key for shares.
fn encrypt(key: &NodeKey, encryption: &Secret32) -> Vec<u8> {
    let sealing = key.identity.sealing();
    let parts = [key.identity.expose_seed(), sealing.expose_secret().expose_secret(), key.shares.expose_secret()];
    let plain = SecretBytes::build(parts.len() * Secret32::LEN, |out| {
        for (place, part) in out.as_chunks_mut::<{ Secret32::LEN }>().0.iter_mut().zip(parts) {
            place.copy_from_slice(part);
        }
    });
    seal_at_rest(encryption, PURPOSE, plain.expose_secret(), &mut randomness())
}

fn checksum(body: &str) -> String {
    let hash: [u8; 32] = Sha256::digest(body).into();
    format!("{CHECKSUM}{}", HEXLOWER.encode(&hash))
}

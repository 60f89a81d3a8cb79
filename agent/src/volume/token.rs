//! The `keymesh` token, which names the key that opens a volume and the nodes to query.
//!
//! It contains ids and addresses but no secrets. It names the key's version, so rotating the key does not lock the
//! volume. Its fields never change, because agents in old initramfs images reject unknown ones; new fields go into
//! [`super::roles`].
//!
//! The token in the header is not protected. Anyone who can write to the disk can send an agent to another node, but
//! the agent reveals nothing there: a session proof is useless at another node or mesh, and a key from elsewhere does
//! not open the volume. If a mesh and tenant are configured, the agent rejects a token that names others.

use std::net::SocketAddr;
use std::path::Path;

use keymesh_access::node_pool::MAX_ADDRESSES;
use keymesh_access::{Class, KeyRequest, RootPin};
use keymesh_wire::ids::{KeyId, MeshId, TenantId, VersionId};
use keymesh_wire::request::Receipt;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::error::VolumeError;
use super::first_use;
use crate::luks::header::Header;
use crate::luks::{Cryptsetup, is_marked_unfinished};

/// The type of the token.
pub const TYPE: &str = "keymesh";
/// The version of the token that this program writes.
pub const VERSION: u16 = 1;

/// The content of the token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Token {
    /// Always `keymesh`.
    #[serde(rename = "type")]
    kind: String,
    /// The key slot that the key opens.
    keyslots: Vec<String>,
    /// Version of the format.
    version: u16,
    pub mesh: MeshId,
    pub tenant: TenantId,
    pub key: KeyId,
    /// The version of the key.
    pub key_version: VersionId,
    /// The custody class of its keyring.
    pub class: Class,
    /// HTTPS addresses of nodes to query.
    pub addresses: Vec<SocketAddr>,
    /// The root, for a key of a quorum keyring.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root_public: Option<RootPin>,
}

/// The fields of a new token.
#[derive(Debug, Clone)]
pub struct TokenFields {
    pub mesh: MeshId,
    pub tenant: TenantId,
    pub key: KeyId,
    /// The version of the key.
    pub key_version: VersionId,
    /// The custody class of its keyring.
    pub class: Class,
    /// HTTPS addresses of nodes to query.
    pub addresses: Vec<SocketAddr>,
    /// The root, for a key of a quorum keyring.
    pub root_public: Option<RootPin>,
}

impl Token {
    /// Creates a token for key slot 0.
    pub fn new(fields: TokenFields) -> Self {
        let TokenFields { mesh, tenant, key, key_version, class, mut addresses, root_public } = fields;
        addresses.truncate(MAX_ADDRESSES);
        let (kind, keyslots, version) = (TYPE.to_owned(), vec!["0".to_owned()], VERSION);
        Self { kind, keyslots, version, mesh, tenant, key, key_version, class, addresses, root_public }
    }

    /// Returns the same token for another key slot.
    pub(crate) fn in_slot(mut self, slot: u8) -> Self {
        self.keyslots = vec![slot.to_string()];
        self
    }

    /// Returns the key slot that the key opens, unless it was removed.
    pub fn slot(&self) -> Option<u8> {
        self.keyslots.first()?.parse().ok()
    }

    /// Returns the key to request from the mesh.
    pub fn wanted(&self) -> KeyRequest {
        KeyRequest {
            mesh: self.mesh,
            tenant: self.tenant,
            key: self.key,
            version: Some(self.key_version),
            root: self.root_public,
            receipt: Receipt::default(),
        }
    }

    /// Returns the token as stored in a header.
    pub fn json(&self) -> Value {
        serde_json::to_value(self).unwrap_or_default()
    }

    fn check(&self) -> Result<(), String> {
        if self.version != VERSION {
            return Err(format!("it has version {}, but this program reads version {VERSION}", self.version));
        }
        if self.addresses.is_empty() || self.addresses.len() > MAX_ADDRESSES {
            return Err(format!("{} addresses, but 1 to {MAX_ADDRESSES} are allowed", self.addresses.len()));
        }
        if self.class == Class::Quorum && self.root_public.is_none() {
            return Err("it names no root, which the key of a quorum keyring needs".to_owned());
        }
        Ok(())
    }
}

/// Returns the usable keymesh tokens of a header with their numbers. Those that name an existing key slot come first.
/// There is more than one only during a rotation or after an interrupted one, and then each of them opens the volume.
///
/// # Errors
/// [`VolumeError::Token`] if there are tokens but none can be used.
pub fn in_header(volume: &Path, header: &Header) -> Result<Vec<(u8, Token)>, VolumeError> {
    let (mut good, mut bad) = (Vec::new(), None);
    for (number, token) in header.tokens_of(TYPE) {
        match parse_token(token.clone()) {
            Ok(parsed) => good.push((number, parsed)),
            Err(what) => bad = bad.or(Some((number, what))),
        }
    }
    good.sort_by_key(|(number, token)| (token.keyslots.is_empty(), *number));
    match bad {
        Some((number, what)) if good.is_empty() => {
            Err(VolumeError::Token { volume: volume.to_owned(), number: number.to_string(), what })
        }
        _ => Ok(good),
    }
}

/// Returns all keymesh tokens of a header, for a program that will change them.
///
/// # Errors
/// [`VolumeError::Token`] if one cannot be used, because a later release may have written it.
pub fn all_in_header(volume: &Path, header: &Header) -> Result<Vec<(u8, Token)>, VolumeError> {
    let parse = |(number, token): (u8, &Value)| match parse_token(token.clone()) {
        Ok(token) => Ok((number, token)),
        Err(what) => Err(VolumeError::Token { volume: volume.to_owned(), number: number.to_string(), what }),
    };
    header.tokens_of(TYPE).map(parse).collect()
}

/// Returns the keymesh token in the header of `volume`, and its number.
///
/// # Errors
/// [`VolumeError`].
pub fn read_token(cryptsetup: &Cryptsetup, volume: &Path) -> Result<(String, Token), VolumeError> {
    let tokens = in_header(volume, &cryptsetup.header(volume)?)?;
    let Some((number, token)) = tokens.into_iter().next() else {
        let volume = volume.to_owned();
        let unfinished = cryptsetup.is_unfinished(&volume).unwrap_or(false);
        return Err(if unfinished { VolumeError::Unfinished { volume } } else { VolumeError::NoToken { volume } });
    };
    Ok((number.to_string(), token))
}

/// Removes the marks of an unfinished volume from one that is in use. Otherwise, a volume in use could later be mistaken for an empty
/// one.
pub fn forget_interruption(cryptsetup: &Cryptsetup, volume: &Path) {
    // Ignore errors, because opening the volume matters more. The next opening tries again.
    if is_marked_unfinished(volume).unwrap_or(false) {
        let _ = cryptsetup.finish(volume);
    }
    let _ = first_use::unmark(cryptsetup, volume);
}

/// Parses a token from its JSON. The error says what is wrong.
pub(crate) fn parse_token(token: Value) -> Result<Token, String> {
    let token: Token = serde_json::from_value(token).map_err(|error| error.to_string())?;
    token.check()?;
    Ok(token)
}

#[cfg(test)]
#[path = "token_tests.rs"]
mod tests;

//! The `keymesh-disk` token: a secret that lets another machine prove that it has this disk
//! (`docs/reference/succession.md`).
//!
//! A successor reads it before it has the key, so it is not encrypted, and opens nothing. Copies of the header in the mesh omit it.
//! Each owner adds a secret of its own, and removes the others once the mesh has made that one final.

use std::fs::File;
use std::path::Path;

use data_encoding::BASE64;
use keymesh_client::system;
use keymesh_wire::body::TenureId;
use keymesh_wire::disks::{MAX_SECRETS, MarkStatus};
use keymesh_wire::ids::{KeyId, PrincipalId};
use keymesh_wire::secret::Secret32;
use keymesh_wire::sign::Identity;
use serde::{Deserialize, Serialize};

use super::error::VolumeError;
use super::lock::Lock;
use crate::luks::Cryptsetup;
use crate::luks::header::Header;

/// The type of the token.
const TYPE: &str = "keymesh-disk";

/// The token's fields.
#[derive(Serialize, Deserialize)]
struct Token {
    #[serde(rename = "type")]
    kind: String,
    keyslots: Vec<String>,
    #[serde(flatten)]
    origin: Origin,
    /// 32 bytes, as base64.
    secret: String,
}

/// The owner that wrote a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Origin {
    key: KeyId,
    tenure: TenureId,
    agent: PrincipalId,
}

struct Found {
    number: u8,
    origin: Origin,
    secret: Identity,
}

fn all(header: &Header) -> Vec<Found> {
    let read = |(number, token)| {
        let Token { origin, secret, .. } = Token::deserialize(token).ok()?;
        let mut seed = <[u8; 32]>::try_from(BASE64.decode(secret.as_bytes()).ok()?).ok()?;
        Some(Found { number, origin, secret: Identity::from_seed(Secret32::from_array(&mut seed)) })
    };
    header.tokens_of(TYPE).filter_map(read).collect()
}

/// Returns the secrets that owners of this key have left in a header.
pub fn read(header: &Header, key: KeyId) -> Vec<Identity> {
    all(header).into_iter().filter(|found| found.origin.key == key).map(|found| found.secret).collect()
}

/// Makes sure that the volume has a secret of this agent for the present tenure, and returns its public half. `mark` is what the mesh
/// has. When this returns, the secret is on the disk.
///
/// # Errors
/// [`VolumeError`].
pub fn renew(
    cryptsetup: &Cryptsetup,
    volume: &Path,
    (key, agent): (KeyId, PrincipalId),
    mark: &MarkStatus,
) -> Result<PrincipalId, VolumeError> {
    let (_lock, origin) = (Lock::of_key_slots(volume)?, Origin { key, tenure: mark.tenure, agent });
    let mut others = all(&cryptsetup.header(volume)?);
    let own =
        others.iter().position(|found| found.origin == origin).map(|place| others.remove(place).secret.principal());
    let is_replaced = own.is_some() && mark.secret == own && mark.is_final;
    let too_many = (others.len() + 1).saturating_sub(MAX_SECRETS);
    let unmarked = others.iter().filter(|found| Some(found.secret.principal()) != mark.secret);
    for found in unmarked.take(if is_replaced { usize::MAX } else { too_many }) {
        cryptsetup.remove_token(volume, found.number)?;
    }
    if let Some(own) = own {
        return Ok(own);
    }
    let seed = Secret32::random(&mut system::randomness());
    let token =
        Token { kind: TYPE.to_owned(), keyslots: Vec::new(), origin, secret: BASE64.encode(seed.expose_secret()) };
    cryptsetup.import_token(volume, &serde_json::to_value(token).unwrap_or_default())?;
    let synced = File::open(volume).and_then(|file| file.sync_all());
    synced.map_err(|source| VolumeError::Io { volume: volume.to_owned(), doing: "sync", source })?;
    Ok(Identity::from_seed(seed).principal())
}

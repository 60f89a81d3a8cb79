//! Opens the capsules of several decryptions with one request to the custodians.
//!
//! They share it only if custodians would judge them alike and record the same: they have one client, session, address and version.
//! The record counts each capsule, and names each request.

use std::net::IpAddr;

use keymesh_wire::ids::{KeyId, KeyringId, PrincipalId, VersionId};
use keymesh_wire::secret::SecretBytes;

use super::objects::TIMEOUT;
use super::requests::{Requests, WantedVersion};
use super::rounds::Rounds;
use crate::service::{Caller, ServiceError};

/// A record names each further request with this many characters of its id.
const ID_CHARACTERS: usize = 8;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Kind {
    client: (KeyringId, String),
    session: Option<PrincipalId>,
    address: IpAddr,
    version: (KeyId, VersionId),
}

struct Decryption {
    caller: Caller,
    wanted: WantedVersion,
    capsule: Vec<u8>,
}

/// The decryptions that wait for the custodians.
#[derive(Debug)]
pub(crate) struct SharedUnsealing {
    requests: Requests,
    rounds: Rounds<Kind, Decryption, Option<SecretBytes>>,
}

impl SharedUnsealing {
    pub fn new(requests: Requests) -> Self {
        Self { requests, rounds: Rounds::default() }
    }

    /// Like [`Requests::unseal`]. A single capsule may share the request with those of other calls.
    ///
    /// # Errors
    /// Those of [`Requests::unseal`].
    pub async fn unseal(
        &self,
        caller: &Caller,
        wanted: &WantedVersion,
        capsules: Vec<Vec<u8>>,
    ) -> Result<Vec<Option<SecretBytes>>, ServiceError> {
        let (Some(kind), [capsule]) = (Kind::of(caller, wanted), capsules.as_slice()) else {
            return self.requests.unseal(caller, wanted, capsules, TIMEOUT).await;
        };
        let decryption = Decryption { caller: caller.clone(), wanted: wanted.clone(), capsule: capsule.clone() };
        let requests = self.requests.clone();
        let secret = self.rounds.join(kind, decryption, move |all| unseal_all(requests.clone(), all)).await?;
        Ok(vec![secret])
    }
}

impl Kind {
    fn of(caller: &Caller, wanted: &WantedVersion) -> Option<Self> {
        Some(Self {
            client: (caller.client.keyring, caller.client.name.clone()),
            session: caller.session.as_ref().map(|session| session.content.session),
            address: caller.shares_from?,
            version: (wanted.key, wanted.version),
        })
    }
}

async fn unseal_all(requests: Requests, all: Vec<Decryption>) -> Result<Vec<Option<SecretBytes>>, ServiceError> {
    let origin = joined_origins(all.iter().filter_map(|one| one.caller.origin.as_deref()));
    let (caller, wanted) = (Caller { origin, ..all[0].caller.clone() }, all[0].wanted.clone());
    requests.unseal(&caller, &wanted, all.into_iter().map(|one| one.capsule).collect(), TIMEOUT).await
}

/// Returns the first origin, followed by the beginnings of the others.
fn joined_origins<'o>(mut origins: impl Iterator<Item = &'o str>) -> Option<String> {
    let first = origins.next()?;
    let others: Vec<&str> = origins.map(|origin| &origin[..origin.floor_char_boundary(ID_CHARACTERS)]).collect();
    Some(if others.is_empty() { first.to_owned() } else { format!("{first}, with {}", others.join(" ")) })
}

#[cfg(test)]
mod tests {
    use keymesh_wire::gateway::ORIGIN_BYTES;

    use super::super::rounds::MAX_SHARED;
    use super::*;

    #[test]
    fn a_record_names_all_requests_of_a_full_round() {
        let address = "[ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff%4294967295]:65535";
        let origins: Vec<String> =
            (0..MAX_SHARED).map(|number| format!("{number:08x}-0000-4000-8000-000000000000 from {address}")).collect();
        let joined = |count: usize| joined_origins(origins[..count].iter().map(String::as_str));
        assert_eq!((joined(0), joined(1)), (None, Some(origins[0].clone())));
        assert_eq!(joined(3), Some(format!("{}, with 00000001 00000002", origins[0])));
        assert!(joined(MAX_SHARED).expect("an origin").len() <= ORIGIN_BYTES);
    }
}

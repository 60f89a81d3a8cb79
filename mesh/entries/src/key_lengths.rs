//! The lengths of keys, so that a rotation keeps them. No statement has a key's length, but it follows from that of a
//! ciphertext.

use keymesh_custody::hardware::StoredCapsule;
use keymesh_custody::mask;
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::{Key, Keyring};
use keymesh_wire::body::{CustodyClass, WrappedVersion};
use keymesh_wire::ids::{BlobHash, KeyringId};
use keymesh_wire::sealing;
use serde::{Deserialize, Serialize};

/// The length of a key, for callers that may not read its ciphertexts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyLength {
    pub bytes: usize,
}

/// Returns the length of the newest version whose ciphertext `read` returns.
pub fn of_key<B: AsRef<[u8]>>(
    tenant: &TenantState,
    key: &Key,
    mut read: impl FnMut(&BlobHash) -> Option<B>,
) -> Option<KeyLength> {
    let keyring = tenant.keyrings.get(&key.keyring)?;
    // Otherwise, a thief could prevent the rotation with a version that has no ciphertext.
    let mut versions = key.newest().into_iter().chain(key.versions.iter().rev()).map(|version| &version.wrapped);
    versions.find_map(|version| {
        let ciphertext =
            read(&version.ciphertext).filter(|bytes| BlobHash::of(bytes.as_ref()) == version.ciphertext)?;
        of_version(tenant, (key.keyring, keyring), version, ciphertext.as_ref()).map(|bytes| KeyLength { bytes })
    })
}

fn of_version(
    tenant: &TenantState,
    (id, keyring): (KeyringId, &Keyring),
    version: &WrappedVersion,
    ciphertext: &[u8],
) -> Option<usize> {
    match (&keyring.class, version.envelope) {
        (CustodyClass::Leased { .. }, None) => ciphertext.len().checked_sub(sealing::ENCAPSULATED + sealing::TAG),
        (CustodyClass::Leased { .. }, Some(_)) => ciphertext.len().checked_sub(mask::VERSION_OVERHEAD),
        (CustodyClass::Quorum, envelope) => {
            let root = tenant.roots.get(&keyring.root_of(&version.sealed_to(id))?)?;
            let capsule = StoredCapsule::from_bytes(ciphertext, !root.hardware.is_empty()).ok()?;
            capsule.payload_len().checked_sub(envelope.map_or(0, |_| mask::CAPSULE_OVERHEAD))
        }
    }
}

//! The file that `keymesh-agent join` reads: the agent's configuration, the key, and a launch ticket.

use data_encoding::BASE64;
use keymesh_advisor::partial_state::PartialState;
use keymesh_client::pins::Pins;
use keymesh_wire::body::CustodyClass;
use keymesh_wire::fleet::OwnKeys;
use keymesh_wire::ids::{KeyId, KeyringId, MeshId, TenantId};
use keymesh_wire::time::WallTime;
use serde::Serialize;
use zeroize::Zeroizing;

use super::Ticket;
use crate::error::AdminError;
use crate::report::roots::hash_of;
use crate::session::env::Env;
use crate::text::names::key_path;
use crate::{agent, ticket};

/// The version of the file format.
const VERSION: u32 = 1;
#[derive(Serialize)]
struct JoinFile<'f> {
    /// The version of the file format. The name of the field identifies the file.
    keymesh_join: u32,
    mesh: MeshId,
    tenant: TenantId,
    /// The doors of nodes, as `ZONE=ADDRESS`.
    nodes: Vec<String>,
    instance: &'f str,
    key: Option<DiskKey>,
    #[serde(skip_serializing_if = "Option::is_none")]
    own_keys: Option<OwnKeys>,
    /// The keys of the other disks of a machine that was reinstalled.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    other_keys: Vec<DiskKey>,
    /// Keeps the agent from formatting random bytes, which can be a volume that the earlier agent made.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    reinstalled: bool,
    pins: Pins,
    /// The launch ticket, as base64.
    ticket: &'f str,
}

#[derive(Serialize)]
struct DiskKey {
    id: KeyId,
    path: String,
    /// The public hash of the root of a quorum key, for agents that do not read `pins`.
    root_public: Option<String>,
}

impl DiskKey {
    fn of(tenant: &PartialState, id: KeyId) -> Self {
        // After a root was replaced, the newest version may still be sealed to the earlier one.
        let root = tenant.loaded_keys().get(&id).and_then(|key| {
            let keyring =
                tenant.keyrings().get(&key.keyring).filter(|keyring| keyring.class == CustodyClass::Quorum)?;
            key.newest().map_or(Some(keyring.root), |newest| keyring.root_of(&newest.wrapped.sealed_to(key.keyring)))
        });
        let root_public = root.and_then(|root| hash_of(tenant.roots().get(&root)?));
        Self { id, path: key_path(tenant, &id), root_public }
    }
}

/// Returns the content of the file, and the time at which its ticket expires.
pub(super) fn content(
    env: &Env,
    tenant: &PartialState,
    Ticket { instance, launcher, valid, is_reinstalled, .. }: &Ticket,
    (key, other_keys): (Option<KeyId>, &[KeyId]),
    keyring: Option<KeyringId>,
) -> Result<(Zeroizing<Vec<u8>>, WallTime), AdminError> {
    let holder = ticket::Holder { instance: Some(instance.clone()), agent: None, tpm: None, keyring };
    let (signed, ticket) = ticket::sign(env, tenant.id(), holder, &**launcher, *valid)?;
    let ticket = Zeroizing::new(BASE64.encode(&ticket));
    let file = JoinFile {
        keymesh_join: VERSION,
        mesh: tenant.mesh(),
        tenant: tenant.id(),
        nodes: agent::doors(env, tenant)?,
        instance,
        key: key.map(|id| DiskKey::of(tenant, id)),
        own_keys: keyring.map(|keyring| ticket::own_keys(tenant, keyring)).transpose()?,
        other_keys: other_keys.iter().map(|id| DiskKey::of(tenant, *id)).collect(),
        reinstalled: *is_reinstalled,
        pins: agent::pins(env, tenant, &[key.as_slice(), other_keys].concat())?,
        ticket: &ticket,
    };
    // A buffer that grows would leave copies of the ticket in memory.
    let mut bytes = Zeroizing::new(Vec::with_capacity(ticket::JOIN_FILE_BYTES));
    serde_json::to_writer_pretty(&mut *bytes, &file).map_err(AdminError::usage)?;
    bytes.push(b'\n');
    Ok((bytes, signed.expires))
}

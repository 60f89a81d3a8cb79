//! Protects the keys that clients of gateways find by their names, or whose values they chose.

use std::collections::BTreeMap;

use keymesh_advisor::partial_state::PartialState;
use keymesh_mesh::state::tenant::Lookup;
use keymesh_wire::body::{ClientProtocol, KeyState, NewClient};
use keymesh_wire::gateway::INDEX_KEY;
use keymesh_wire::ids::KeyId;

use crate::error::AdminError;
use crate::session::partial_tenant::PartialTenant;
use crate::text::names::key_path;

/// The ways in which clients replace their values.
pub(crate) const OWN_WAYS: &str = "use the client's own way: Re-key in KMIP, a write or `transit/keys/KEY/rotate` in Vault's API, \
                            `keymesh-csi move-keys` for volumes, `keymesh client add --new-secret` for an access key";

/// The way to move the machines of a Tang client to another root.
pub(crate) const REBIND: &str = "register another client with `keymesh client add`, bind the disks to it, and then run `keymesh \
                          client revoke` for this one";

/// Returns an error if only a client may replace the value of this key, or if a new version would lock out its machines.
pub(crate) fn check_rotation(part: &mut PartialTenant, id: &KeyId) -> Result<(), AdminError> {
    part.load_owner(id)?;
    let path = key_path(part.tenant(), id);
    if part.tenant().rotation_ends_bindings(id) {
        let what = format!(
            "the root of key {path} was replaced, so a rotation would lock out the machines of its Tang client"
        );
        return Err(AdminError::usage(what).hint(REBIND));
    }
    if !part.tenant().belongs_to_client(id) {
        return Ok(());
    }
    Err(AdminError::usage(format!("key {path} belongs to a client of gateways, which could not use another value"))
        .hint(OWN_WAYS))
}

/// Returns an error if clients would not find their data after this key is renamed.
pub(crate) fn check_renaming(part: &mut PartialTenant, id: &KeyId) -> Result<(), AdminError> {
    if let Some(keyring) = part.tenant().loaded_keys().get(id).map(|key| key.keyring) {
        part.load_named(keyring, INDEX_KEY)?;
    }
    part.load_owner(id)?;
    if !is_found_by_name(part.tenant(), id) {
        return Ok(());
    }
    let path = key_path(part.tenant(), id);
    Err(AdminError::usage(format!("clients of gateways find key {path} by its name, and would miss their data"))
        .hint("rename it in the client, or pass --force to restore the name that the client expects"))
}

fn is_found_by_name(tenant: &PartialState, id: &KeyId) -> bool {
    let Some(key) = tenant.loaded_keys().get(id).filter(|key| key.state < KeyState::Deactivated) else { return false };
    let is_only_index = tenant.find_key(key.keyring, INDEX_KEY) == Lookup::One(*id);
    // AWS stores the name of its key.
    let needs_name = |client: &NewClient| {
        is_only_index
            || client.index == Some(*id)
            || (client.protocol == ClientProtocol::Xks && client.keys.contains(id))
    };
    let mut clients = tenant.loaded_clients().get(&key.keyring).into_iter().flat_map(BTreeMap::values);
    key.attributes.is_some() || clients.any(|client| needs_name(&client.new))
}

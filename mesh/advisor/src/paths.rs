//! The paths of namespaces, keyrings and keys, as people write them.

use keymesh_wire::body::{NewClient, Scope};
use keymesh_wire::ids::{KeyId, KeyringId, NamespaceId};

use crate::partial_state::PartialState;

/// Joins the names of one object. It has several if it was renamed on both sides of a partition.
pub fn joined<'n>(names: impl IntoIterator<Item = &'n String>) -> String {
    names.into_iter().map(String::as_str).collect::<Vec<_>>().join("|")
}

pub fn namespace_path(tenant: &PartialState, id: NamespaceId) -> String {
    let mut parts: Vec<String> = tenant
        .enclosing(id)
        .iter()
        .map(|id| tenant.namespaces().get(id).map_or_else(|| id.to_string(), |namespace| joined(&namespace.names)))
        .collect();
    parts.reverse();
    parts.join("/")
}

pub fn keyring_path(tenant: &PartialState, id: &KeyringId) -> String {
    tenant.keyrings().get(id).map_or_else(
        || id.to_string(),
        |keyring| format!("{}/{}", namespace_path(tenant, keyring.namespace), joined(&keyring.names)),
    )
}

pub fn key_path(tenant: &PartialState, id: &KeyId) -> String {
    tenant
        .loaded_keys()
        .get(id)
        .map_or_else(|| id.to_string(), |key| format!("{}/{}", keyring_path(tenant, &key.keyring), joined(&key.names)))
}

/// Returns the path of a client of gateways, which is also its role in logins with tokens.
pub fn client_path(tenant: &PartialState, client: &NewClient) -> String {
    format!("{}/{}", keyring_path(tenant, &client.keyring), client.name)
}

/// Returns the path of a scope.
pub fn scope_path(tenant: &PartialState, scope: &Scope) -> String {
    match scope {
        Scope::Tenant => "/".to_owned(),
        Scope::Namespace(id) => namespace_path(tenant, *id),
        Scope::Keyring(id) => keyring_path(tenant, id),
    }
}

//! The older versions of keys that only a replaced root opens, and the data that is lost if they end.

use std::collections::BTreeMap;

use keymesh_advisor::conditions::is_lost;
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::{Key, KeyVersion};
use keymesh_wire::body::KeyState;
use keymesh_wire::ids::{KeyringId, RootId};
use serde::Serialize;

use crate::text::format::list_words;
use crate::text::names::{joined, key_path, keyring_path};

/// Maximum number of keys that the text names for a keyring.
const MAX_NAMED: usize = 8;

/// The keys of one keyring with older versions under a replaced root.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct OldVersions {
    /// The keyring's path.
    pub keyring: String,
    /// The names of the keys.
    pub keys: Vec<String>,
    /// The keyring's clients of gateways.
    pub clients: Vec<String>,
}

/// Returns the keys that have older versions under a root, by keyring.
pub(crate) fn old_versions(tenant: &TenantState, root: &RootId) -> Vec<OldVersions> {
    // There can be millions of keys.
    if tenant.usage_of(root).old_versions == 0 {
        return Vec::new();
    }
    let has_one = |key: &Key| {
        let mut older = key.versions.iter().filter(|version| Some(*version) != key.newest());
        older.any(|version| tenant.replaced_root_of(key, version).is_some_and(|of| of.id == *root))
    };
    let mut keyrings: BTreeMap<KeyringId, Vec<String>> = BTreeMap::new();
    for (id, key) in tenant.keys.iter().filter(|(_, key)| key.state < KeyState::Destroyed && has_one(key)) {
        let name = if key.names.is_empty() { id.to_string() } else { joined(&key.names) };
        keyrings.entry(key.keyring).or_default().push(name);
    }
    let report = |(id, mut keys): (KeyringId, Vec<String>)| {
        keys.sort();
        let clients = tenant.clients.get(&id).into_iter().flat_map(BTreeMap::keys).cloned().collect();
        OldVersions { keyring: keyring_path(tenant, &id), keys, clients }
    };
    let mut all: Vec<OldVersions> = keyrings.into_iter().map(report).collect();
    all.sort_by(|one, other| one.keyring.cmp(&other.keyring));
    all
}

/// Describes what is lost if the older versions under a root end.
pub fn losses(tenant: &TenantState, root: &RootId) -> Vec<String> {
    if is_lost(tenant, root) {
        return lost_versions(tenant, root);
    }
    let lost = old_versions(tenant, root);
    let title = (!lost.is_empty()).then(|| "A day later, this data can never be opened again:".to_owned());
    title.into_iter().chain(lost.iter().map(|lost| format!("  {}", lost.describe()))).collect()
}

/// Returns the root with which nodes open a version.
pub(crate) fn root_of(tenant: &TenantState, key: &Key, version: &KeyVersion) -> Option<RootId> {
    tenant.keyrings.get(&key.keyring)?.root_of(&tenant.to_lease(&version.wrapped.sealed_to(key.keyring)))
}

/// Names the versions that only a lost root protected, in keyrings of both classes.
fn lost_versions(tenant: &TenantState, root: &RootId) -> Vec<String> {
    let mut lost = tenant.keys.iter().filter(|(_, key)| key.state < KeyState::Destroyed).flat_map(|(id, key)| {
        let versions = key.versions.iter().filter(move |version| root_of(tenant, key, version) == Some(*root));
        versions.map(move |version| format!("  {} {}", key_path(tenant, id), version.wrapped.version))
    });
    let (named, more) = (Vec::from_iter(lost.by_ref().take(MAX_NAMED)), lost.count());
    let title =
        (!named.is_empty()).then(|| "These versions are lost; data with other versions is not affected:".to_owned());
    title.into_iter().chain(named).chain((more > 0).then(|| format!("  and {more} more"))).collect()
}

impl OldVersions {
    /// Names the keys, and the data that depends on their older versions.
    pub fn describe(&self) -> String {
        let mut keys: Vec<String> = self.keys.iter().take(MAX_NAMED).cloned().collect();
        keys.extend((self.keys.len() > MAX_NAMED).then(|| format!("{} more", self.keys.len() - MAX_NAMED)));
        let data = match self.clients.as_slice() {
            [] => "volumes and their snapshots from before `volume rotate`, and what programs encrypted".to_owned(),
            clients => format!("what the gateways' clients ({}) stored or encrypted", list_words(clients)),
        };
        format!("{}: {data} with older versions of {}", self.keyring, list_words(&keys))
    }
}

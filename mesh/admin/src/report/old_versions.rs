//! The older versions of keys that only a replaced root opens, and the data that is lost if they end.

use std::collections::BTreeMap;

use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::{Key, KeyVersion};
use keymesh_wire::body::{Ending, KeyState};
use keymesh_wire::ids::{KeyId, KeyringId, RootId, VersionId};
use serde::Serialize;

use crate::text::format::list_words;
use crate::text::names::{joined, key_path, keyring_path};

/// Maximum number of keys that the text names for a keyring.
pub(crate) const MAX_NAMED: usize = 8;

/// The keys of one keyring with older versions under a replaced root.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct OldVersions {
    /// The keyring's path.
    pub keyring: String,
    /// The names of the keys.
    pub keys: Vec<String>,
    /// The keyring's clients of gateways.
    pub clients: Vec<String>,
    /// The number of their versions that admins have decided to end.
    pub ending: usize,
    /// The number of their versions that admins have not decided to end.
    pub kept: usize,
    /// The versions that a request has saved from their end.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub wanted: Vec<WantedVersion>,
}

/// A version that a request has saved from its end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct WantedVersion {
    /// The key's path.
    pub key: String,
    pub version: VersionId,
}

impl WantedVersion {
    pub(crate) fn describe(&self) -> String {
        let Self { key, version } = self;
        format!(
            "version {version} of {key} stays, because a machine may need it; once nothing needs it: keymesh key destroy {key} \
             --key-version {version}"
        )
    }
}

/// Returns the versions that only this replaced root opens, if they have not ended and are not the newest of a live key.
pub(crate) fn older_under<'t>(
    tenant: &'t TenantState,
    root: &'t RootId,
) -> impl Iterator<Item = (&'t KeyId, &'t Key, &'t KeyVersion)> {
    // There can be millions of keys.
    let keys = (tenant.usage_of(root).old_versions > 0).then(|| tenant.keys.iter()).into_iter().flatten();
    let live = keys.filter(|(_, key)| key.state < KeyState::Destroyed);
    let all = live.flat_map(|(id, key)| key.versions.iter().map(move |version| (id, &**key, version)));
    all.filter(|(_, key, version)| {
        tenant.replaced_root_of(key, version).is_some_and(|of| of.id == *root)
            && version.ending != Some(Ending::Final)
            && Some(*version) != key.newest()
    })
}

/// Returns true if there are older versions, and all of them will end.
pub(crate) fn are_all_ending(all: &[OldVersions]) -> bool {
    !all.is_empty() && all.iter().all(|keys| keys.kept == 0 && keys.wanted.is_empty())
}

/// Returns the keys that have older versions under a root, by keyring.
pub(crate) fn old_versions(tenant: &TenantState, root: &RootId) -> Vec<OldVersions> {
    by_keyring(tenant, older_under(tenant, root))
}

/// Groups versions by the keyrings of their keys. The versions of one key must be adjacent.
pub(crate) fn by_keyring<'t>(
    tenant: &TenantState,
    versions: impl IntoIterator<Item = (&'t KeyId, &'t Key, &'t KeyVersion)>,
) -> Vec<OldVersions> {
    let (mut keyrings, mut previous) = (BTreeMap::<KeyringId, OldVersions>::new(), None);
    for (id, key, version) in versions {
        let found = keyrings.entry(key.keyring).or_insert_with(|| OldVersions {
            keyring: keyring_path(tenant, &key.keyring),
            clients: tenant.clients.get(&key.keyring).into_iter().flat_map(BTreeMap::keys).cloned().collect(),
            ..OldVersions::default()
        });
        if previous.replace(id) != Some(id) {
            found.keys.push(if key.names.is_empty() { id.to_string() } else { joined(&key.names) });
        }
        match version.ending {
            None => found.kept += 1,
            Some(Ending::Stopped) => {
                found.wanted.push(WantedVersion { key: key_path(tenant, id), version: version.wrapped.version });
            }
            Some(Ending::After(_) | Ending::Final) => found.ending += 1,
        }
    }
    let mut all: Vec<OldVersions> = keyrings.into_values().collect();
    all.iter_mut().for_each(|found| found.keys.sort());
    all.sort_by(|one, other| one.keyring.cmp(&other.keyring));
    all
}

/// Describes what is lost if these versions end.
pub(crate) fn losses(ending: &[OldVersions]) -> Vec<String> {
    let title =
        "A day later, this data can never be opened again, except under the versions that machines ask for until then:";
    let title = (!ending.is_empty()).then(|| title.to_owned());
    title.into_iter().chain(ending.iter().map(|lost| format!("  {}", lost.describe()))).collect()
}

/// Returns the root with which nodes open a version.
pub(crate) fn root_of(tenant: &TenantState, key: &Key, version: &KeyVersion) -> Option<RootId> {
    tenant.keyrings.get(&key.keyring)?.root_of(&tenant.to_lease(&version.wrapped.sealed_to(key.keyring)))
}

/// Names the versions that only a lost root protected, in keyrings of both classes.
pub(crate) fn lost_versions(tenant: &TenantState, root: &RootId) -> Vec<String> {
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

//! A tenant can require that a version is in a backup before a disk depends on it (I11).
//!
//! The agent marks its request for a new key slot. A custodian of the named committee contributes to such a request only once its
//! own backup has the version. So the released key proves that as many of them have confirmed it as open the root.
//!
//! Custodians have no part in the release of a leased key, so each lessee that releases it confirms instead.

use keymesh_wire::body::{BackupRequirement, Body, CustodyClass, Scope};
use keymesh_wire::ids::{KeyId, NodeId, VersionId};

use super::quotas::limits;
use super::{Root, TenantState};
use crate::state::authority::Authority;
use crate::state::graph::Graph;

/// A node's condition for its part in a new key slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackupDuty<'t> {
    Nothing,
    /// No backup would help yet, because recovery holders cannot recover the version's root.
    Holders,
    /// Its own backup must have everything that it has stored by now.
    Backup(&'t BackupRequirement),
}

impl TenantState {
    /// Returns the duty of a node that would release this version, or contribute to its release.
    pub fn backup_duty(&self, node: &NodeId, key: &KeyId, version: &VersionId) -> BackupDuty<'_> {
        let Some(required) = &self.required_backup else { return BackupDuty::Nothing };
        let place = self.key(key).and_then(|key| {
            let (keyring, version) =
                (self.keyrings.get(&key.keyring)?, key.versions.iter().find(|one| one.wrapped.version == *version)?);
            let root = keyring.root_of(&version.wrapped.sealed_to(key.keyring)).unwrap_or(keyring.root);
            Some((self.roots.get(&root)?, keyring.class == CustodyClass::Quorum))
        });
        match place {
            Some((root, true)) if !confirms(root, required, node) => BackupDuty::Nothing,
            Some((root, _)) if !self.unrecoverable_roots().contains_key(&root.id) => BackupDuty::Backup(required),
            _ => BackupDuty::Holders,
        }
    }

    /// Returns the backup that this node has to write, if it can have a duty for any key.
    pub fn backup_required_of(&self, node: &NodeId) -> Option<&BackupRequirement> {
        let required = self.required_backup.as_ref()?;
        let has_leases = self.keyrings.values().any(|keyring| keyring.class != CustodyClass::Quorum);
        let is_lessee = has_leases && self.nodes.get(node).is_some_and(|placed| placed.lessee);
        (is_lessee || self.needed_roots().any(|root| root.has_custodian(node) && confirms(root, required, node)))
            .then_some(required)
    }

    /// Folds the requirement. If one statement ends it while another names one, it stays.
    pub(super) fn fold_required_backup(&mut self, graph: &Graph, authority: &Authority<'_>) {
        let mut required = limits(graph, authority, |body| match body {
            Body::RequireBackup(required) => Some((Scope::Tenant, required.clone())),
            _ => None,
        });
        self.required_backup = required.remove(&Scope::Tenant);
    }
}

/// Returns true if a node that contributes under this root has to confirm. Custodians of earlier epochs can still contribute.
fn confirms(root: &Root, required: &BackupRequirement, node: &NodeId) -> bool {
    root.committees.get(usize::from(required.committee)).is_none_or(|committee| {
        committee.past.iter().map(|past| &past.spec).chain([&committee.spec]).any(|spec| spec.members.contains(node))
    })
}

//! A version has to be in a backup before data depends on it (I11). Below level 7, admins have to ask for that.
//!
//! The agent marks its request for a new use of a key. A custodian of the named committee contributes to such a request only once its
//! own backup has had the version. So the released key proves that as many of them have confirmed it as open the root.
//!
//! Custodians have no part in the release of a leased key, so each lessee that releases it confirms instead. Gateways keep the keys
//! that they use, and ask the custodians separately.

use keymesh_wire::body::{BackupRequirement, Body, CustodyClass, Scope};
use keymesh_wire::ids::{KeyringId, NodeId, RootId};
use keymesh_wire::receipt::NewUse;
use keymesh_wire::time::WallTime;

use super::quotas::limits;
use super::{Key, KeyVersion, Root, TenantState, Unrecoverable};
use crate::state::authority::{Authority, Rule};
use crate::state::graph::{Graph, Index};

/// A node's condition for its part in a new use of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackupDuty<'t> {
    Nothing,
    /// No backup would help yet.
    Impossible(BackupGap),
    /// Its own backup must have had the version.
    Backup(&'t BackupRequirement),
}

/// The part of a tenant's set-up that keys wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackupGap {
    /// Recovery holders cannot recover the root.
    Holders(Unrecoverable),
    /// The admins have not named the backup.
    Recipient,
}

impl TenantState {
    /// Returns true if keys wait for a backup, apart from waivers.
    pub fn needs_backups(&self) -> bool {
        self.required_backup.is_some() || self.has(Rule::KEYS_WAIT_FOR_BACKUPS) && !self.is_disposable
    }

    /// Returns true if keys wait for a backup at this time.
    pub fn awaits_backups(&self, now: WallTime) -> bool {
        self.needs_backups() && self.backup_waiver.is_none_or(|until| until <= now)
    }

    /// Returns true if a request with this mark waits for a backup.
    pub fn awaits_backup_for(&self, new: Option<NewUse>, now: WallTime) -> bool {
        new.is_some_and(|new| new == NewUse::Slot || self.has(Rule::KEYS_WAIT_FOR_BACKUPS)) && self.awaits_backups(now)
    }

    /// Returns the duty of a node that would release this version, or contribute to its release, while keys wait for a backup.
    pub fn backup_duty(&self, node: &NodeId, key: &Key, version: &KeyVersion) -> BackupDuty<'_> {
        let root =
            self.keyrings.get(&key.keyring).and_then(|ring| ring.root_of(&version.wrapped.sealed_to(key.keyring)));
        self.backup_duty_in(node, &key.keyring, root)
    }

    /// Like [`TenantState::backup_duty`], for a version under this root, or for a new one.
    pub fn backup_duty_in(&self, node: &NodeId, keyring: &KeyringId, root: Option<RootId>) -> BackupDuty<'_> {
        let keyring = self.keyrings.get(keyring);
        let Some((keyring, root)) = keyring.and_then(|ring| Some((ring, self.roots.get(&root.unwrap_or(ring.root))?)))
        else {
            return BackupDuty::Impossible(BackupGap::Holders(Unrecoverable::NoHolders));
        };
        match (self.unrecoverable_roots().get(&root.id), &self.required_backup) {
            (Some(why), _) => BackupDuty::Impossible(BackupGap::Holders(*why)),
            (None, None) => BackupDuty::Impossible(BackupGap::Recipient),
            (None, Some(required)) if keyring.class == CustodyClass::Quorum && !confirms(root, required, node) => {
                BackupDuty::Nothing
            }
            (None, Some(required)) => BackupDuty::Backup(required),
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
    pub(super) fn fold_required_backup(&mut self, graph: &Graph, authority: &Authority<'_>, valid: &[Index]) {
        let mut required = limits(graph, authority, |body| match body {
            Body::RequireBackup(required) => Some((Scope::Tenant, required.clone())),
            _ => None,
        });
        self.required_backup = required.remove(&Scope::Tenant);
        let declares = |index: &Index| graph.entries()[*index].statement.body() == Some(&Body::RequireBackup(None));
        self.is_disposable = self.required_backup.is_none() && valid.iter().any(declares);
    }
}

/// Returns true if a node that contributes under this root has to confirm. Custodians of earlier epochs can still contribute.
fn confirms(root: &Root, required: &BackupRequirement, node: &NodeId) -> bool {
    root.committees.get(usize::from(required.committee)).is_none_or(|committee| {
        committee.past.iter().map(|past| &past.spec).chain([&committee.spec]).any(|spec| spec.members.contains(node))
    })
}

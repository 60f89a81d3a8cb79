//! A tenant as it would be after the restore of a backup, and how that differs from the backup.

use std::collections::BTreeMap;

use keymesh_mesh::state::document::RestoreRules;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::KeyState;
use keymesh_wire::ids::{BlobHash, KeyId};
use keymesh_wire::time::WallTime;

use crate::report::restore_test::AfterRestore;
use crate::text::names::key_path;

/// See the [module](self).
pub(crate) struct Prospect {
    /// The document after the restore.
    pub document: Document,
    rules: RestoreRules,
    machines: usize,
    lost_machines: Vec<String>,
    /// The keys whose destruction waited, each with its ciphertexts that the backup has not shown yet.
    saved_keys: BTreeMap<KeyId, Vec<BlobHash>>,
}

impl Prospect {
    /// Returns `None` for the mesh, and for a tenant that cannot continue on new nodes.
    pub fn of(backup: &Document, now: WallTime) -> Option<Self> {
        let (before, rules) = (backup.tenant()?, backup.rules_for_restore(now));
        let document = backup.after_restore(rules, now)?;
        let after = document.tenant()?;
        // Revoked and ended machines do not count, because a block lets the tenant forget them after some time.
        let is_enrolled = |tenant: &TenantState, instance: &String| {
            let claim = tenant.enrolments.get(instance).and_then(|votes| votes.holder());
            claim.is_some_and(|claim| !claim.has_ended(now) && tenant.denial_of(&claim.agent, instance).is_none())
        };
        let machines = |tenant| before.enrolments.keys().filter(move |instance| is_enrolled(tenant, instance));
        let lost_machines = machines(before).filter(|instance| !is_enrolled(after, instance)).cloned().collect();
        let machines = machines(after).count();
        let saved = before.destroyed().filter_map(|(id, _)| {
            let key = after.keys.get(id).filter(|key| key.state < KeyState::Destroyed)?;
            Some((*id, key.versions.iter().map(|version| version.wrapped.ciphertext).collect()))
        });
        let saved_keys = saved.collect();
        Some(Self { document, rules, machines, lost_machines, saved_keys })
    }

    pub fn tenant(&self) -> &TenantState {
        let Some(tenant) = self.document.tenant() else { unreachable!("only tenants have a prospect") };
        tenant
    }

    /// Records that the backup has a ciphertext.
    pub(crate) fn note_ciphertext(&mut self, hash: &BlobHash) {
        self.saved_keys.values_mut().for_each(|missing| missing.retain(|other| other != hash));
    }

    pub fn report(&self) -> AfterRestore {
        let tenant = self.tenant();
        let keys = |is_complete: bool| {
            let keys = self.saved_keys.iter().filter(|(_, missing)| missing.is_empty() == is_complete);
            keys.map(|(key, _)| key_path(tenant, key)).collect()
        };
        AfterRestore {
            tenant: tenant.name.clone(),
            is_upgraded: self.rules == RestoreRules::Newest,
            machines: self.machines,
            roots: tenant.needed_roots().filter(|root| root.live).count(),
            lost_machines: self.lost_machines.clone(),
            suspended_keys: keys(true),
            destroyed_keys: keys(false),
        }
    }
}

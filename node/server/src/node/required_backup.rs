//! Delays this node's part in a new key slot until its backup has the version, if the tenant requires that.

use std::collections::BTreeSet;

use keymesh_mesh::release::{ReleaseRequest, Source, approvals_to_count};
use keymesh_mesh::state::tenant::BackupDuty;
use keymesh_mesh::view::{TenantView, View};
use keymesh_wire::audit::AuditRecord;
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::{BlobHash, KeyId, VersionId};
use keymesh_wire::reason::Reason;

use super::Node;
use super::conditions::served_tenants;
use crate::clock;

impl Node {
    /// Returns why the permitted release in `record` has to wait, if it is for a new key slot.
    pub(crate) fn awaited_backup(&self, view: &View, record: &AuditRecord) -> Option<&'static str> {
        self.obstacle(view.tenant(&record.tenant?)?, record.key?, record.version?)
    }

    /// Delays a request for a new key slot before it is counted. A long wait would use up approvals for a few openings.
    ///
    /// # Errors
    /// [`awaits_backup`].
    pub(crate) fn spare_approvals(
        &self,
        view: &View,
        request: &ReleaseRequest,
        source: Source,
    ) -> Result<(), WireError> {
        let is_counted = || !approvals_to_count(view, &mut request.clone(), source, clock::wall()).is_empty();
        let held = view.tenant(&request.tenant).filter(|held| held.tenant().required_backup.is_some() && is_counted());
        let obstacle = held.and_then(|held| {
            let version =
                request.version.or_else(|| Some(held.tenant().key(&request.key)?.newest()?.wrapped.version))?;
            self.obstacle(held, request.key, version)
        });
        obstacle.map_or(Ok(()), |_| Err(awaits_backup()))
    }

    fn obstacle(&self, held: &TenantView, key: KeyId, version: VersionId) -> Option<&'static str> {
        match held.tenant().backup_duty(&self.me, &key, &version) {
            BackupDuty::Nothing => None,
            BackupDuty::Holders => Some("recovery holders cannot recover the key's root"),
            BackupDuty::Backup(required) if self.has_backed_up(held, &required.recipient, (key, version)) => None,
            BackupDuty::Backup(_) => Some("this node's backup does not have the key yet"),
        }
    }

    /// Returns true if recovery holders can open a version with this node's backup alone.
    fn has_backed_up(&self, held: &TenantView, recipient: &BlobHash, (id, version): (KeyId, VersionId)) -> bool {
        let Some(key) = held.tenant().key(&id) else { return false };
        let Some(found) = key.versions.iter().find(|one| one.wrapped.version == version) else { return false };
        let opens_without = |skipped: &BTreeSet<BlobHash>| {
            held.tenant().can_recover(&key, found, |hash| held.blobs.contains_key(hash) && !skipped.contains(hash))
        };
        // The first call fixes how far the backup has to get, so the ciphertexts must be stored before it.
        opens_without(&BTreeSet::new()) && self.backups.confirms(recipient, (id, version), opens_without)
    }

    pub(crate) fn is_backup_required(&self, view: &View) -> bool {
        served_tenants(view).any(|tenant| tenant.backup_required_of(&self.me).is_some())
    }

    /// Returns the number of tenants that require a backup of this node which it does not write.
    pub(crate) fn unmet_backup_requirements(&self, view: &View) -> usize {
        let required = served_tenants(view).filter_map(|tenant| tenant.backup_required_of(&self.me));
        required.filter(|required| !self.backups.writes_to(&required.recipient)).count()
    }
}

/// Returns the error on which agents wait.
pub(crate) fn awaits_backup() -> WireError {
    WireError::because(Code::QuorumUnavailable, Reason::AwaitsBackup)
}

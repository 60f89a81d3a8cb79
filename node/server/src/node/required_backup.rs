//! Delays this node's part in a new use of a key until its backup has had the version.

use std::collections::BTreeSet;
use std::time::Duration;

use keymesh_mesh::release::{ReleaseRequest, Source, approvals_to_count};
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::authority::Rule;
use keymesh_mesh::state::tenant::{BackupDuty, BackupGap, Key, KeyVersion, Unrecoverable};
use keymesh_mesh::view::{TenantView, View};
use keymesh_wire::audit::AuditRecord;
use keymesh_wire::backup::confirmation::{BackupConfirmed, ConfirmBackup};
use keymesh_wire::body::CustodyClass;
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::{BlobHash, KeyId, KeyringId, RootId, TenantId, VersionId};
use keymesh_wire::reason::Reason;
use keymesh_wire::receipt::NewUse;

use super::Node;
use super::conditions::served_tenants;
use crate::backup::Readiness;
use crate::clock;

/// Time for which a gateway's question waits for the backup. The gateway then asks again.
const ANSWER_TIME: Duration = Duration::from_secs(1);
/// Time between two looks at a version that another task confirms, or that has not arrived yet.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The reason why a key waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BackupWait {
    SetUp(BackupGap),
    /// This node writes no backup to the recipient.
    Lacking,
    Failing,
    Pending,
}

impl BackupWait {
    /// Returns the cause and the next command.
    pub fn describe(self) -> &'static str {
        match self {
            Self::SetUp(BackupGap::Holders(Unrecoverable::NoHolders)) => {
                "no backup could restore the key, because its root has no recovery holders; admins name them with `keymesh root \
                 holders`"
            }
            Self::SetUp(BackupGap::Holders(Unrecoverable::NotDealt)) => {
                "no backup could restore the key before the recovery holders have their shares; if this lasts, have an admin run \
                 `keymesh root status`"
            }
            Self::SetUp(BackupGap::Recipient) => {
                "the key has to be in a backup, and admins have not named that yet; they run `keymesh backup require CARD`"
            }
            Self::Lacking => {
                "the key has to be in a backup, and this node writes none to the required recipient; `keymesh status` says what \
                 to add to its node.toml"
            }
            Self::Failing => {
                "the key has to be in a backup, and this node cannot write its own; `keymesh status` names the cause. In an \
                 emergency, admins run `keymesh backup waive`"
            }
            Self::Pending => {
                "the key has to be in a backup first, which takes a moment; if this lasts, have an admin run `keymesh status`"
            }
        }
    }
}

impl From<BackupWait> for WireError {
    /// Returns the error on which agents wait.
    fn from(wait: BackupWait) -> Self {
        Self::new(Code::QuorumUnavailable, wait.describe()).with_reason(Reason::AwaitsBackup)
    }
}

impl Node {
    /// Returns why the permitted release in `record` has to wait, if it does.
    pub(crate) fn awaited_backup(&self, view: &View, record: &AuditRecord, new: Option<NewUse>) -> Option<BackupWait> {
        let held = view.tenant(&record.tenant?).filter(|held| held.tenant().awaits_backup_for(new, clock::wall()))?;
        self.check_version(held.tenant(), record.key?, record.version?).err()
    }

    /// Delays a request before it is counted. A long wait would use up approvals for a few openings.
    pub(crate) fn spare_approvals(
        &self,
        view: &View,
        (request, new): (&ReleaseRequest, Option<NewUse>),
        source: Source,
    ) -> Result<(), BackupWait> {
        let is_counted = || !approvals_to_count(view, &mut request.clone(), source, clock::wall()).is_empty();
        let tenant = view.tenant(&request.tenant).map(|held| held.tenant());
        let Some(tenant) = tenant.filter(|tenant| tenant.awaits_backup_for(new, clock::wall()) && is_counted()) else {
            return Ok(());
        };
        let version = request.version.or_else(|| Some(tenant.key(&request.key)?.newest()?.wrapped.version));
        version.map_or(Ok(()), |version| self.check_version(tenant, request.key, version))
    }

    /// Delays a machine's new version under this root while no backup would take it, because each attempt counts for a daily limit.
    pub(crate) fn spare_versions(&self, tenant: &TenantState, root: RootId) -> Result<(), BackupWait> {
        let is_awaited = tenant.has(Rule::KEYS_WAIT_FOR_BACKUPS) && tenant.awaits_backups(clock::wall());
        let mut keyrings = tenant.keyrings.iter().filter(|_| is_awaited);
        let keyring = keyrings.find(|(_, keyring)| keyring.root == root && keyring.class == CustodyClass::Quorum);
        keyring.map_or(Ok(()), |(keyring, _)| self.check_readiness(tenant, keyring))
    }

    /// Answers a gateway's question, once the backup has got far enough.
    pub(crate) async fn confirm_backup(
        &self,
        tenant: &TenantId,
        asked: ConfirmBackup,
    ) -> Result<BackupConfirmed, WireError> {
        let view = self.view();
        let held = view.tenant(tenant).ok_or_else(WireError::refused)?;
        if !held.tenant().awaits_backups(clock::wall()) {
            let waived_until = held.tenant().backup_waiver.filter(|_| held.tenant().needs_backups());
            return Ok(BackupConfirmed { is_required: false, waived_until });
        }
        let (positions, mut outcomes) = (self.backups.positions(), self.backups.outcomes());
        let check = || match asked {
            ConfirmBackup::Readiness { keyring } => self.check_readiness(held.tenant(), &keyring),
            ConfirmBackup::Version { key, version } => self.check_version(held.tenant(), key, version),
            ConfirmBackup::Write { key, version } => {
                let key = held.tenant().key(&key).ok_or(BackupWait::Pending)?;
                let version = find(&key, version)?;
                self.check_duty(held.tenant().backup_duty(&self.me, &key, version), |recipient| {
                    let mut reached = self.backups.reached(&positions, recipient).into_iter();
                    reached.any(|skipped| opens_without(held, &key, version, &skipped))
                })
            }
        };
        // A later view is needed for a version that has not arrived, and the gateway's next question gets one.
        let is_here = match asked {
            ConfirmBackup::Readiness { .. } => true,
            ConfirmBackup::Version { key, version } | ConfirmBackup::Write { key, version } => {
                held.tenant().key(&key).is_some_and(|key| find(&key, version).is_ok())
            }
        };
        let until = tokio::time::Instant::now() + ANSWER_TIME;
        loop {
            match check() {
                Err(BackupWait::Pending) if is_here && tokio::time::Instant::now() < until => {
                    let _ = tokio::time::timeout(POLL_INTERVAL, outcomes.changed()).await;
                }
                checked => return Ok(checked.map(|()| BackupConfirmed { is_required: true, waived_until: None })?),
            }
        }
    }

    fn check_readiness(&self, tenant: &TenantState, keyring: &KeyringId) -> Result<(), BackupWait> {
        let duty = tenant.backup_duty_in(&self.me, keyring, None);
        self.check_duty(duty, |recipient| self.backups.readiness(recipient) == Readiness::Working)
    }

    fn check_version(&self, tenant: &TenantState, key: KeyId, version: VersionId) -> Result<(), BackupWait> {
        let key = tenant.key(&key).ok_or(BackupWait::Pending)?;
        let version = find(&key, version)?;
        let is_confirmed = self.backups.confirmed.contains(&version.wrapped.ciphertext);
        match tenant.backup_duty(&self.me, &key, version) {
            // Holders get further shares after each change of the custodians. These are for later versions.
            BackupDuty::Impossible(BackupGap::Holders(Unrecoverable::NotDealt)) if is_confirmed => Ok(()),
            duty => self.check_duty(duty, |_| is_confirmed),
        }
    }

    /// Checks a duty, which `is_met` evaluates for its recipient. If it is not met, the writers hurry.
    fn check_duty(&self, duty: BackupDuty<'_>, is_met: impl Fn(&BlobHash) -> bool) -> Result<(), BackupWait> {
        match duty {
            BackupDuty::Nothing => Ok(()),
            BackupDuty::Impossible(gap) => Err(BackupWait::SetUp(gap)),
            BackupDuty::Backup(required) if is_met(&required.recipient) => Ok(()),
            BackupDuty::Backup(required) => Err(match self.backups.readiness(&required.recipient) {
                Readiness::Lacking => BackupWait::Lacking,
                Readiness::Failing => BackupWait::Failing,
                Readiness::Starting | Readiness::Working => {
                    self.backups.hurry();
                    BackupWait::Pending
                }
            }),
        }
    }

    pub(crate) fn is_backup_required(&self, view: &View) -> bool {
        served_tenants(view).any(|tenant| tenant.backup_required_of(&self.me).is_some())
    }

    /// Returns the number of tenants that require a backup of this node which it does not write.
    pub(crate) fn unmet_backup_requirements(&self, view: &View) -> usize {
        let required = served_tenants(view).filter_map(|tenant| tenant.backup_required_of(&self.me));
        required.filter(|required| self.backups.readiness(&required.recipient) == Readiness::Lacking).count()
    }
}

fn find(key: &Key, version: VersionId) -> Result<&KeyVersion, BackupWait> {
    key.versions.iter().find(|one| one.wrapped.version == version).ok_or(BackupWait::Pending)
}

/// Returns true if recovery holders can open a version with a backup of this view that lacks some ciphertexts.
pub(super) fn opens_without(held: &TenantView, key: &Key, version: &KeyVersion, skipped: &BTreeSet<BlobHash>) -> bool {
    held.tenant().can_recover(key, version, |hash| held.blobs.contains_key(hash) && !skipped.contains(hash))
}

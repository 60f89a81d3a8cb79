//! Conditions of continuous backups, and of keys that no backup has.

use std::collections::BTreeSet;

use keymesh_mesh::state::TenantState;
use keymesh_wire::body::KeyState;
use keymesh_wire::ids::{BlobHash, NodeId};
use keymesh_wire::printable::{count, list_words};
use keymesh_wire::time::{Millis, WallTime};
use serde::{Deserialize, Serialize};

use super::list::CUSTODIAN_WITHOUT_BACKUP;
use super::{BackupFailure, Condition, Finding, NodeFacts, Subject};
use crate::partial_state::PartialState;
use crate::situation::Surroundings;
use crate::words::moment;

/// The lag from which a backup is reported. An idle node writes once a minute.
const MAX_LAG: Millis = Millis::seconds(150);
/// Time that a new key may need to reach a continuous backup.
const IN_FLIGHT: Millis = Millis::seconds(60);

/// A node's continuous backup at one destination. It does not name the destination, because every client can read it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupProgress {
    /// The time up to which the destination has everything that the node stored. Absent until it has a complete base.
    pub reach: Option<WallTime>,
    /// The time since the reach, or since the node's start.
    pub lag: Millis,
    /// True if writes have been failing for longer than a short outage.
    pub is_failing: bool,
    /// The last failure, while writes are failing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<BackupFailure>,
    /// The end of the credentials, if it is known and near.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials_end: Option<WallTime>,
    /// The hashes of the recipients' public keys, once the node has read their cards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recipients: Option<BTreeSet<BlobHash>>,
}

impl BackupProgress {
    pub fn new(reach: Option<WallTime>, lag: Millis, is_failing: bool) -> Self {
        Self { reach, lag, is_failing, failure: None, credentials_end: None, recipients: None }
    }

    /// Returns true if the backup is complete, and keeps up with the node.
    pub fn is_current(&self) -> bool {
        self.reach.is_some() && !self.is_late()
    }

    /// Returns true if the destination needs attention.
    pub fn is_late(&self) -> bool {
        self.is_failing || self.lag > MAX_LAG
    }
}

pub(super) fn lagging(facts: &NodeFacts) -> Option<String> {
    let late = (1..).zip(&facts.backups).filter(|(_, backup)| backup.is_late());
    let describe = |(number, backup): (usize, &BackupProgress)| {
        let verb = if backup.is_failing { "cannot write to" } else { "is behind at" };
        let has = match backup.reach {
            Some(reach) => format!("is complete up to {}", moment(reach)),
            None => "is not known to have a complete backup".to_owned(),
        };
        let cause = backup.failure.as_ref().map(|failure| format!(": {failure}")).unwrap_or_default();
        format!("{verb} backup destination {number}, which {has}{cause}")
    };
    let late: Vec<String> = late.map(describe).collect();
    let waits = if facts.is_backup_required { "; new disks wait while too few nodes can back up" } else { "" };
    (!late.is_empty()).then(|| late.join("; it also ") + waits)
}

pub(super) fn ending_credentials(facts: &NodeFacts) -> Option<String> {
    let ending = (1..).zip(&facts.backups).filter_map(|(number, backup): (usize, _)| {
        Some(format!("for backup destination {number} only until {}", moment(backup.credentials_end?)))
    });
    let ending: Vec<String> = ending.collect();
    (!ending.is_empty()).then(|| format!("has credentials {}", list_words(&ending)))
}

pub(super) fn unmet_requirements(facts: &NodeFacts) -> Option<String> {
    let tenants = facts.unmet_backup_requirements;
    (tenants > 0).then(|| {
        format!("lacks the required backup of {}, so new disks may wait for their keys", count(tenants, "tenant"))
    })
}

/// Returns the condition under which a committee's backups would end with the replacement of its other custodians. `around` has to
/// know the backups of all nodes that answer, so a node cannot check this. `writers` back up the tenant, or once did.
pub fn of_backups(tenant: &PartialState, around: &Surroundings, writers: &BTreeSet<NodeId>) -> Option<Finding> {
    let committees = tenant.live_roots().filter(|_| !tenant.is_retired());
    let committees = committees.flat_map(|root| &root.committees).map(|committee| &committee.spec.members);
    let has_writer = |members: &Vec<NodeId>| members.iter().any(|node| writers.contains(node));
    // An overview does not say in which committee a former node was.
    let have_all_left = !writers.is_empty() && writers.iter().all(|node| !tenant.nodes().contains_key(node));
    let members = committees.filter(|members| have_all_left || has_writer(members)).flatten();
    // Only nodes that answered directly have a known level. The backups of the others are unknown.
    let lacking = members.filter(|node| around.levels.contains_key(*node) && !around.backed_up.contains_key(*node));
    let names: BTreeSet<String> = lacking.map(|node| around.name(node)).collect();
    let condition = Condition::with_code(CUSTODIAN_WITHOUT_BACKUP).filter(|_| !names.is_empty())?;
    Some(Finding::new(condition, Subject::Tenant(tenant.id()), list_words(&Vec::from_iter(names))))
}

/// Keys wait for a backup, and there is no name for it. Naming recovery holders usually does this, so they come first.
pub(super) fn unnamed(tenant: &TenantState, around: &Surroundings) -> Option<String> {
    let is_next = tenant.live_root().is_some() && tenant.unrecoverable_roots().is_empty();
    (tenant.awaits_backups(around.now) && tenant.required_backup.is_none() && is_next).then(String::new)
}

pub(super) fn waived(tenant: &TenantState, around: &Surroundings) -> Option<String> {
    let until = tenant.backup_waiver.filter(|until| around.now < *until && tenant.needs_backups())?;
    Some(format!("until {}", moment(until)))
}

pub(super) fn disposable(tenant: &TenantState, _: &Surroundings) -> Option<String> {
    tenant.is_disposable.then(String::new)
}

pub(super) fn keys_without_backup(tenant: &TenantState, around: &Surroundings) -> Option<String> {
    // A backup cannot contain its own verification.
    let saved = tenant.backup.map(|backup| backup.created).max(tenant.restored.as_ref().map(|restored| restored.since));
    let reach = tenant.nodes.keys().filter_map(|node| around.backed_up.get(node)).max().copied();
    let is_missing = |created: WallTime| {
        Some(created) > saved.max(reach) && (reach.is_none() || created.plus(IN_FLIGHT) < around.now)
    };
    let keys = tenant.keys.values().filter(|key| key.state < KeyState::Deactivated);
    let newer = keys.filter(|key| key.versions.iter().any(|version| is_missing(version.time))).count();
    (newer > 0).then(|| count(newer, "key"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_stall_is_reported_like_a_failure_and_an_idle_node_is_not() {
        let report = |seconds, is_failing| {
            let (fine, reach) = (BackupProgress::new(Some(WallTime(0)), Millis(0), false), Some(WallTime(0)));
            lagging(&NodeFacts {
                backups: vec![fine, BackupProgress::new(reach, Millis::seconds(seconds), is_failing)],
                ..NodeFacts::default()
            })
        };
        assert_eq!(report(70, false), None);
        assert!(
            report(70, true)
                .is_some_and(|text| text.starts_with("cannot write to backup destination 2, which is complete"))
        );
        assert!(report(151, false).is_some_and(|text| text.starts_with("is behind at backup destination 2")));
    }
}

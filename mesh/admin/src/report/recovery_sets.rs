//! Who can recover a root without its custodians, and whether they have shown it in a drill.

use std::cmp::Reverse;

use keymesh_advisor::situation::is_given_up;
use keymesh_mesh::recovery::WrongAnswer;
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::{DealtSharing, RecoverySet, Root, Unrecoverable};
use keymesh_wire::body::HolderSet;
use keymesh_wire::ids::{RootId, StatementId};
use keymesh_wire::time::WallTime;
use serde::Serialize;

use crate::text::format::list_words;
use crate::text::names::Names;
use crate::text::time::moment;
use crate::text::words::{holder_name, holder_names};

/// A set of recovery holders.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RecoverySetReport {
    pub set: StatementId,
    /// The number of holders who can recover the root together.
    pub threshold: u8,
    pub holders: Vec<String>,
    pub named: WallTime,
    /// The committees, counted from 1, whose custodians have not dealt to the holders yet.
    pub committees_to_deal: Vec<u32>,
    pub last_drill: Option<PassedDrill>,
    /// True if the admins named other holders later. These can still recover the root.
    pub replaced: bool,
    /// True if the root is retired and no longer needed. Nothing erases the holders' shares.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub retired: bool,
}

/// A drill that holders passed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PassedDrill {
    pub time: WallTime,
    /// The admin who reported it.
    pub by: String,
    pub holders: Vec<String>,
}

/// The last drill of the holders of a tenant's root.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct LastDrill {
    /// The tenant's name.
    pub tenant: String,
    pub root: RootId,
    pub last_drill: PassedDrill,
}

/// A holder's answer to a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct AnswerReport {
    pub holder: String,
    /// The reason why the answer cannot be used.
    pub problem: Option<String>,
}

impl AnswerReport {
    pub fn of(set: &HolderSet, index: u8, problem: Option<WrongAnswer>) -> Self {
        Self { holder: holder_name(set, index), problem: problem.map(|problem| problem.to_string()) }
    }

    pub fn describe(&self) -> String {
        match &self.problem {
            None => format!("{}: correct", self.holder),
            Some(problem) => format!("{}: WRONG: {problem}", self.holder),
        }
    }
}

/// A root that would be lost with its custodians, whatever backups there are.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct UnrecoverableRoot {
    /// The tenant's name.
    pub tenant: String,
    pub root: RootId,
    pub cause: Unrecoverable,
}

/// Returns the roots of a tenant that would be lost with their custodians.
pub fn unrecoverable_roots(tenant: &TenantState) -> Vec<UnrecoverableRoot> {
    let report = |(root, cause)| UnrecoverableRoot { tenant: tenant.name.clone(), root, cause };
    tenant.unrecoverable_roots().into_iter().filter(|(root, _)| !is_given_up(tenant, root)).map(report).collect()
}

impl UnrecoverableRoot {
    /// Returns a warning for the time before anything is lost.
    pub fn warning(&self) -> String {
        let Self { tenant, root, cause } = self;
        let remedy = match cause {
            Unrecoverable::NoHolders => {
                &format!("name some with `keymesh root holders --tenant {tenant}`, then create a new backup")
            }
            Unrecoverable::NotDealt => "start all custodians, then create a new backup",
        };
        format!(
            "tenant {tenant} would lose all keys that are only under root {root} with its custodians, even with a backup, because {}; \
             unless they are lost already, {remedy}",
            self.reason()
        )
    }

    /// Returns a warning for a command that excludes the custodians.
    pub fn loss(&self) -> String {
        let Self { tenant, root, .. } = self;
        format!(
            "tenant {tenant} loses all keys that are only under root {root}, because only the previous nodes can open them: {}",
            self.reason()
        )
    }

    fn reason(&self) -> &'static str {
        match self.cause {
            Unrecoverable::NoHolders => "it has no recovery holders",
            Unrecoverable::NotDealt => "too few custodians have given its recovery holders their shares",
        }
    }
}

/// Reports all sets of recovery holders that a root ever had, the newest first.
pub fn recovery_sets(tenant: &TenantState, root: &Root, names: &Names, now: WallTime) -> Vec<RecoverySetReport> {
    let mut sets: Vec<(&StatementId, &RecoverySet)> =
        tenant.recovery_sets.iter().filter(|(_, set)| set.holders.root == root.id).collect();
    sets.sort_by_key(|(id, set)| Reverse((set.named, **id)));
    let report = |(place, (id, set)): (usize, (&StatementId, &RecoverySet))| {
        let has_dealt = |committee: u8| set.dealt_by(committee).any(DealtSharing::is_complete);
        let committees = (0u8..).zip(&root.committees).map(|(committee, _)| committee);
        let last_drill = set.last_drill(now).map(|drill| PassedDrill {
            time: drill.time,
            by: names.name(&drill.by),
            holders: drill.holders.iter().map(|index| holder_name(&set.holders, *index)).collect(),
        });
        RecoverySetReport {
            set: *id,
            threshold: set.holders.threshold,
            holders: holder_names(&set.holders),
            named: set.named,
            committees_to_deal: committees
                .filter(|committee| !has_dealt(*committee))
                .map(|c| u32::from(c) + 1)
                .collect(),
            last_drill,
            replaced: place > 0,
            retired: root.retired && !(root.live && tenant.needs_root(root)),
        }
    };
    sets.into_iter().enumerate().map(report).collect()
}

impl RecoverySetReport {
    /// Describes who can recover the root, and what is missing.
    pub fn describe(&self) -> String {
        let state = match (&self.last_drill, self.committees_to_deal.as_slice()) {
            _ if self.retired => "retired with the root, but nothing can revoke their shares".to_owned(),
            _ if self.replaced => "replaced, but nothing can revoke their shares".to_owned(),
            (Some(PassedDrill { time, by, holders }), _) => {
                // Other admins cannot verify a drill.
                format!("{} passed the last drill, on {}, according to {by}", list_words(holders), moment(*time))
            }
            (None, []) => "NOT TESTED; run `keymesh root drill`".to_owned(),
            (None, committees) => {
                let committees: Vec<String> = committees.iter().map(u32::to_string).collect();
                format!("the custodians of committee {} have not dealt to them yet", list_words(&committees))
            }
        };
        format!("any {} of {}: {state}", self.threshold, list_words(&self.holders))
    }
}

#[cfg(test)]
pub mod tests {
    use keymesh_snapshots::assert_snapshot;

    use super::*;

    /// Returns a set that passed a drill.
    pub fn tested() -> RecoverySetReport {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let last_drill =
            PassedDrill { time: WallTime(1_790_000_000_000), by: "ann".into(), holders: names(&["dan", "fay"]) };
        RecoverySetReport {
            set: StatementId::from_bytes([6; 32]),
            threshold: 2,
            holders: names(&["dan", "eve", "fay"]),
            named: WallTime(1_780_000_000_000),
            committees_to_deal: Vec::new(),
            last_drill: Some(last_drill),
            replaced: false,
            retired: false,
        }
    }

    #[test]
    fn what_is_missing_is_described() {
        let tested = tested();
        let new = RecoverySetReport { last_drill: None, ..tested.clone() };
        assert!(new.describe().contains("NOT TESTED"));
        let waits = RecoverySetReport { committees_to_deal: vec![1, 2], ..new };
        let retired = RecoverySetReport { retired: true, ..tested.clone() };
        let replaced = RecoverySetReport { replaced: true, ..tested.clone() };
        assert_snapshot!("recovery-sets", tested.describe(), waits.describe(), retired.describe(), replaced.describe());
    }
}

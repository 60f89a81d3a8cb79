//! Exceptions for a limited time: members that get keys without proving their instances, and keys that wait for no backup.
//!
//! A waiver needs no block, because the outage that calls for it may stop blocks, too. Like an approval, it ends by a node's own clock
//! or the time of a block, and with a restore. A later statement about the same subject replaces it, and an end prevails over every
//! waiver whose author had not seen that end (I4).

use std::collections::BTreeMap;

use keymesh_wire::body::{BackupRequirement, Body, InstanceFacts, ProofWaiver, Subject};
use keymesh_wire::time::{Millis, WallTime};

use super::TenantState;
use crate::state::authority::Authority;
use crate::state::graph::{Graph, Index};

impl TenantState {
    /// Returns the end of a waiver that covers this machine at `now`.
    pub fn waiver_of(&self, machine: &InstanceFacts, now: WallTime) -> Option<WallTime> {
        let fleet = machine.fleet().filter(|_| !self.waivers.is_empty())?;
        let subjects = [Subject::Instance(machine.instance.clone()), Subject::Fleet(fleet.to_owned())];
        subjects.iter().filter_map(|subject| self.waivers.get(subject).copied()).max().filter(|until| now < *until)
    }

    pub(super) fn fold_waivers(&mut self, graph: &Graph, authority: &Authority<'_>, valid: &[Index]) {
        self.waivers = lasting(graph, authority, valid, ProofWaiver::LONGEST, |body| match body {
            Body::WaiveProof(waiver) => Some((waiver.subject.clone(), waiver.until)),
            _ => None,
        });
        self.backup_waiver = lasting(graph, authority, valid, BackupRequirement::LONGEST_WAIVER, |body| match body {
            Body::WaiveBackup(until) => Some(((), *until)),
            _ => None,
        })
        .remove(&());
    }
}

/// Returns the end of each waiver that has not ended, by subject. `read` returns the subject and the end that a statement names.
fn lasting<S: Ord>(
    graph: &Graph,
    authority: &Authority<'_>,
    valid: &[Index],
    longest: Millis,
    read: impl Fn(&Body) -> Option<(S, Option<WallTime>)>,
) -> BTreeMap<S, WallTime> {
    let mut by_subject: BTreeMap<S, Vec<(Index, Option<WallTime>)>> = BTreeMap::new();
    for index in valid {
        let statement = &graph.entries()[*index].statement;
        if let Some((subject, until)) = statement.body().and_then(&read) {
            let until = until.filter(|_| !authority.ends_with_restore(*index));
            let until = until.map(|until| until.min(statement.time().plus(longest)));
            by_subject.entry(subject).or_default().push((*index, until));
        }
    }
    let lasting = by_subject.into_iter().filter_map(|(subject, all)| {
        let until = graph.newest(all, |(index, _)| *index).into_iter().map(|(_, until)| until).min()??;
        (authority.now() < until).then_some((subject, until))
    });
    lasting.collect()
}

//! The members that get keys without proving their instances, for a limited time.
//!
//! A waiver needs no block, because the outage that calls for it may stop blocks, too. Like an approval, it ends by a node's own clock
//! or the time of a block, and with a restore. A later statement about the same subject replaces it, and an end prevails over every
//! waiver whose author had not seen that end (I4).

use std::collections::BTreeMap;

use keymesh_wire::body::{Body, InstanceFacts, ProofWaiver, Subject};
use keymesh_wire::time::WallTime;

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
        let mut by_subject: BTreeMap<&Subject, Vec<(Index, Option<WallTime>)>> = BTreeMap::new();
        for index in valid {
            let statement = &graph.entries()[*index].statement;
            if let Some(Body::WaiveProof(waiver)) = statement.body() {
                let until = waiver.until.filter(|_| !authority.ends_with_restore(*index));
                let until = until.map(|until| until.min(statement.time().plus(ProofWaiver::LONGEST)));
                by_subject.entry(&waiver.subject).or_default().push((*index, until));
            }
        }
        let lasting = by_subject.into_iter().filter_map(|(subject, all)| {
            let until = graph.newest(all, |(index, _)| *index).into_iter().map(|(_, until)| until).min()??;
            (authority.now() < until).then(|| (subject.clone(), until))
        });
        self.waivers = lasting.collect();
    }
}

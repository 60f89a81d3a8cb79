//! The kinds of statements that have taken effect, for the coverage of sweeps.

use std::collections::BTreeSet;

use keymesh_wire::body::{Body, DenialWaiver};

use super::{Facts, Reading};
use crate::kinds;
use crate::model::rights::Rights;
use crate::model::statement_log::StatementLog;

impl Facts {
    /// Returns the kinds with a statement that is valid, has enough support and any block that it needs, and reaches its target.
    pub(in crate::model) fn kinds_in_effect(&self, log: &StatementLog, rights: &Rights<'_>) -> BTreeSet<&'static str> {
        let (read, mut found) = (Reading { log, rights }, BTreeSet::new());
        for place in 0..log.len() {
            let Some(kind) = log.at(place).signed_body().map(kinds::statement) else { continue };
            if !found.contains(kind) && rights.counts(place) && read.reaches_target(place, self) {
                found.insert(kind);
            }
        }
        found
    }
}

impl Reading<'_, '_> {
    /// Returns false for the valid statements that the workload aims at nothing, and for votes and reports that decide nothing.
    fn reaches_target(&self, place: usize, facts: &Facts) -> bool {
        let (log, restore) = (self.log, self.rights.restored().map(|restored| restored.place));
        match log.body(place) {
            Some(Body::Restore(_)) => restore == Some(place),
            Some(Body::Resubmitted(block) | Body::WaiveDenials(DenialWaiver { block, .. })) => {
                matches!(restore.and_then(|place| log.body(place)), Some(Body::Restore(of)) if of.block == *block)
            }
            Some(Body::DeclareLost(nodes)) => (0..log.len()).any(|other| nodes.contains(&log.author(other))),
            Some(Body::Lift(targets)) => targets.iter().filter_map(|id| log.place(id)).any(|of| self.was_undone(of)),
            Some(Body::LiftSuspension(who)) => (self.counting("suspend-admin").into_iter())
                .any(|other| self.saw(place, other) && log.body(other) == Some(&Body::SuspendAdmin(*who))),
            Some(Body::LendKey(loan)) => facts.keys.contains_key(&loan.key) && loan.until > facts.clock,
            Some(Body::ReportNeed(destruction)) => log.place(destruction).is_some_and(|of| self.has_stopped(of)),
            Some(Body::VoteTransfer(vote)) => {
                facts.keys.get(&vote.key).is_some_and(|key| key.owner.as_ref() == Some(&vote.to.machine))
            }
            _ => true,
        }
    }
}

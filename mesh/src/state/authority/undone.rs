//! Finds the tenants below level 5 in which lost custodians undo earlier decisions ([`Rule::PAST_DECISIONS_STAY`]).
//!
//! The fault stays in the rules of these levels, because released nodes have it. Commands avoid it, and an upgrade repairs it.

use std::collections::BTreeSet;

use keymesh_wire::body::CommitteeSpec;
use keymesh_wire::ids::NodeId;

use super::{Authority, Rule};
use crate::state::tenant::{Root, remaining_electors};

impl Authority<'_> {
    /// Returns true if the tenant's present rules undo an epoch, end a retired root or forget machines, and the rules of
    /// level 5 do not. `more` are custodians that count as lost, too.
    pub fn losses_undo_decisions(&self, more: &BTreeSet<NodeId>) -> bool {
        let (level, lost) = (Rule::PAST_DECISIONS_STAY.level(), &self.lost() | more);
        if !self.is_tenant() || self.has(Rule::PAST_DECISIONS_STAY) || lost.is_empty() {
            return false;
        }
        let stages = self.earlier_losses(level).stages;
        // Machines enrolled with the votes of the remaining members only if these were fewer than a quorum.
        let unbinds = |spec: &CommitteeSpec| {
            let is_few = |left: BTreeSet<NodeId>| left.len() < spec.quorum().to_enrol();
            remaining_electors(spec, &lost).is_none()
                && stages.iter().any(|earlier| remaining_electors(spec, earlier).is_some_and(is_few))
        };
        let summary =
            |root: &Root| (root.live, root.committees.iter().map(|committee| committee.epoch).collect::<Vec<_>>());
        let (present, repaired) =
            (self.roots_if(self.blocks.level(), lost.clone()), self.roots_if(level, lost.clone()));
        let mut specs = repaired.values().flat_map(|root| &root.committees).flat_map(|committee| &committee.specs);
        !present.values().map(summary).eq(repaired.values().map(summary)) || specs.any(unbinds)
    }
}

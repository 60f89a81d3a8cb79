//! When proposals take effect.
//!
//! Once there are blocks, a proposal that widens rights ([`Body::waits_for_block`]) takes effect in the first block
//! after which enough of the current admins support it, each with a signature that is at most [`FRESH`] old. Proposals
//! that restrict rights are counted before those that widen them, until no further one has enough support.

use std::collections::BTreeSet;

use keymesh_wire::body::Body;
use keymesh_wire::ids::{NodeId, PrincipalId};
use keymesh_wire::limits;
use keymesh_wire::time::{Millis, WallTime};

use super::Blocks;
use crate::mutant::{self, Mutant};
use crate::state::authority::{Authority, EndorsementStatus, Viewpoint};
use crate::state::graph::Index;

/// How long a signature counts for a pending change, measured by the times of blocks.
pub(in crate::state::authority) const FRESH: Millis = Millis::seconds(30 * 24 * 3600);

impl Blocks {
    /// Returns true if `who` was an admin after the last block who can support this proposal.
    pub(in crate::state::authority) fn can_support(&self, who: &PrincipalId, proposal: &Body) -> bool {
        self.admins.get(who).is_some_and(|suspended| !suspended || proposal.is_open_to_suspended())
    }

    /// Returns true if a signature is recent enough for a pending change.
    pub(in crate::state::authority) fn is_fresh(&self, signature: Index) -> bool {
        let (Some(signed), Some(last)) = (self.time_of(signature), self.last()) else { return true };
        last.time.0.saturating_sub(signed.0) <= FRESH.0
    }
}

impl Authority<'_> {
    /// Lets the proposals take effect that enough admins support, and drops those with an outdated signature.
    pub(super) fn take_effect(&mut self, number: u32, new: &[Index]) {
        let is_proposal = |index: &Index| {
            self.valid[*index] && self.required.contains_key(index) && !self.index.changes.is_step(*index)
        };
        let proposals: Vec<Index> = new.iter().copied().filter(is_proposal).collect();
        if number == 1 {
            let effective = proposals.iter().copied().filter(|index| self.is_effective(*index));
            for index in effective.collect::<Vec<_>>() {
                self.blocks.outcomes.insert(index, number);
            }
        }
        let waiting = proposals.into_iter().filter(|index| !self.blocks.is_in_effect(*index));
        let waiting: Vec<Index> = waiting.collect();
        self.blocks.waiting.extend(waiting);
        let mut agreed = Vec::new();
        if number > 1 {
            // With fewer admins, the support for another removal can be enough.
            while !self.take_effect_together(number, |body| !body.waits_for_block()).is_empty() {}
            let is_single = |body: &Body| body.waits_for_block() && !matches!(body, Body::ProposeChange(_));
            agreed = self.take_effect_together(number, is_single);
        }
        self.update_admins();
        self.apply_changes(number, new, &agreed);
        let stale = self.blocks.waiting.iter().copied().filter(|index| !self.blocks.is_fresh(*index));
        for index in stale.collect::<Vec<_>>() {
            self.blocks.waiting.remove(&index);
        }
    }

    /// Lets the waiting proposals of these kinds take effect that enough of the present admins support. Returns them.
    fn take_effect_together(&mut self, number: u32, is_included: fn(&Body) -> bool) -> Vec<Index> {
        let is_due = |index: &Index| {
            let body = self.graph.entries()[*index].statement.body();
            body.is_some_and(is_included) && self.support_at(*index, Viewpoint::End).suffices()
        };
        let agreed: Vec<Index> = self.blocks.waiting.iter().copied().filter(is_due).collect();
        let graph = self.graph;
        for index in &agreed {
            self.blocks.waiting.remove(index);
            self.blocks.outcomes.insert(*index, number);
            self.index.back(graph, *index);
        }
        self.update_admins();
        agreed
    }

    fn update_admins(&mut self) {
        let admins = self.all_admins().into_iter().map(|admin| (admin, self.is_suspended(&admin, Viewpoint::End)));
        self.blocks.admins = admins.collect();
    }

    /// Updates whether a change waits only for a block.
    pub(in crate::state::authority) fn update_awaited(&mut self) {
        // Apply the same rule as a block. Otherwise, custodians would create blocks without any effect.
        let is_lost = |(index, _): &(Index, Vec<NodeId>)| {
            !self.blocks.is_in_effect(*index)
                && self.valid[*index]
                && self.support_at(*index, Viewpoint::End).suffices()
        };
        let waits_for_seat = |(index, node): &(Index, NodeId)| {
            self.valid[*index] && !self.blocks.is_final(*index) && !self.is_voter(node)
        };
        let has_free_seat = self.placed.is_empty()
            && self.blocks.voters().iter().map(|committee| committee.members.len()).sum::<usize>() < limits::VOTERS;
        // Otherwise, a removed node would keep its vote until the next change.
        let leaves = |node: &NodeId| self.placed.is_empty() && self.is_removed_by_majority(node);
        let has_leaving_voter = self.blocks.voters().iter().flat_map(|committee| &committee.members).any(leaves);
        self.held.to_mut().blocks.is_awaited = self.blocks.widening_needs_block()
            && (has_leaving_voter
                || self.agreed().next().is_some()
                || self.index.lost.iter().any(is_lost)
                || self.blocks.urgent.iter().any(|index| self.is_effective(*index))
                || (has_free_seat && self.blocks.joins.iter().any(waits_for_seat)));
    }

    /// Returns the changes and restrictions that only wait for a block, with their endorsements.
    pub(in crate::state) fn awaited(&self) -> Vec<Index> {
        let restrictions = self.blocks.urgent.iter().copied().filter(|index| self.is_effective(*index));
        let proposals = restrictions.chain(self.agreed());
        proposals.flat_map(|index| std::iter::once(index).chain(self.endorsements_of(index))).collect()
    }

    /// Returns the proposals that wait only for a block. A block that has the proposal of a change has its steps, too.
    fn agreed(&self) -> impl Iterator<Item = Index> {
        self.proposals().filter(|index| !self.index.changes.is_step(*index) && self.is_agreed(*index))
    }

    /// Returns true if a proposal that widens rights has enough support and waits only for a block. For a step, its change decides.
    pub fn is_agreed(&self, index: Index) -> bool {
        if self.is_part_of_change(index) {
            return !self.blocks.is_in_effect(index) && self.support_of_change(index).suffices();
        }
        let can_come = !self.blocks.is_final(index) || self.blocks.waiting.contains(&index);
        can_come
            && self.blocks.widening_needs_block()
            && self.valid[index]
            && !self.is_effective(index)
            && self.support_at(index, Viewpoint::End).suffices()
    }

    /// Returns true if a restriction acts, but got its last endorsement only after the block that has the proposal. Until the next
    /// block, a removed admin still counts for majorities.
    pub(crate) fn has_late_restriction(&self) -> bool {
        // Apply the same rule as a block. Otherwise, voters would create blocks without any effect.
        let is_due = |index: &Index| self.is_effective(*index) && self.support_at(*index, Viewpoint::End).suffices();
        self.blocks.waiting.iter().any(is_due)
    }

    /// Returns true if a single proposal of an earlier block has enough support now, so that the next block lets it take effect.
    pub(crate) fn has_late_agreement(&self) -> bool {
        self.blocks.waiting.iter().any(|index| !self.is_part_of_change(*index) && self.is_agreed(*index))
    }

    /// Returns the number of the block in which a proposal took effect.
    pub fn block_of_effect(&self, index: Index) -> Option<u32> {
        self.blocks.took_effect_in(index)
    }

    /// Returns the time of the block in which a proposal took effect.
    pub fn took_effect(&self, index: Index) -> Option<WallTime> {
        self.blocks.chain.block(self.blocks.took_effect_in(index)?).map(|block| block.time)
    }

    /// Returns the time at which the custodians confirmed a proposal. They did not confirm what was in effect before
    /// the first block.
    pub fn confirmed(&self, index: Index) -> Option<WallTime> {
        self.took_effect(index).filter(|_| self.blocks.took_effect_in(index).is_some_and(|block| block > 1))
    }

    /// Returns whether a proposal is in effect, if blocks decide that.
    pub(in crate::state::authority) fn in_effect_by_block(&self, index: Index, at: Viewpoint<'_>) -> Option<bool> {
        if let Some(block) = self.blocks.took_effect_in(index) {
            return Some(match at {
                Viewpoint::Before(later) if !self.as_claimed => {
                    block < self.blocks.since(later) || (block == 1 && self.graph.precedes(index, later))
                }
                Viewpoint::Before(_) | Viewpoint::With(_) | Viewpoint::New(..) | Viewpoint::End => true,
            });
        }
        if self.is_part_of_change(index) {
            let restricts = || self.graph.entries()[index].statement.body().is_some_and(Body::restricts);
            return Some(mutant::is(Mutant::RemovalActsAlone) && restricts());
        }
        let waits =
            self.widening_waits() && self.graph.entries()[index].statement.body().is_some_and(Body::waits_for_block);
        waits.then_some(false)
    }

    /// Returns true if proposals that widen rights have no effect before their block.
    pub(in crate::state::authority) fn widening_waits(&self) -> bool {
        self.blocks.widening_needs_block() && !mutant::is(Mutant::GrantActsPending)
    }

    /// Returns the support for a proposal among the admins after the last block. Returns `None` if the admins at the time of
    /// the proposal count: before the first block, and for proposals that are in effect already.
    pub(in crate::state::authority) fn present_support(
        &self,
        index: Index,
        at: Viewpoint<'_>,
    ) -> Option<EndorsementStatus> {
        if !self.blocks.widening_needs_block() || self.blocks.is_in_effect(index) {
            return None;
        }
        let entries = self.graph.entries();
        let body = entries[index].statement.body()?;
        if self.is_up_to_its_author(index, body) {
            let counts = !self.is_withdrawn(index, at)
                && self.blocks.is_fresh(index)
                && self.is_own_right(index, body, Viewpoint::End);
            let persons = counts.then(|| entries[index].statement.author()).into_iter().collect();
            return Some(EndorsementStatus { persons, required: 1 });
        }
        let is_fresh = |signature: Index| match body.replaces_voters() {
            true => self.is_recent(signature),
            false => self.blocks.is_fresh(signature),
        };
        let counts = |signature: Index| {
            self.blocks.can_support(&entries[signature].statement.author(), body) && is_fresh(signature)
        };
        let persons = if self.is_abandoned(index) { BTreeSet::new() } else { self.supporters(index, at, counts) };
        Some(EndorsementStatus { persons, required: self.required_now(body) })
    }

    /// Returns how many of the admins after the last block must support a statement of this kind. Before the first block, no
    /// number of them is enough.
    pub(in crate::state::authority) fn required_now(&self, body: &Body) -> usize {
        match self.blocks.widening_needs_block() {
            true => self.required_by(body, self.blocks.admins.len(), Viewpoint::End),
            false => usize::MAX,
        }
    }
}

//! Declarations of lost custodians, and restores: what the signatures of admins decide before any voter has agreed.
//!
//! Once more than half of the admins after the last block have declared a custodian lost, the others are enough for the
//! next block, if all of them agree ([`crate::agreement`]). From that block on, its share counts as erased.
//!
//! Because such statements act before the voters have agreed, signatures under them count only for a short time
//! ([`RECENT`]). The voters make a block when that time is over, because an idle document has no other clock that an
//! old signature could not evade.

use std::collections::BTreeSet;

use keymesh_wire::body::Body;
use keymesh_wire::ids::{NodeId, PrincipalId, StatementId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::{Millis, WallTime};

use crate::state::authority::{Authority, Rule, Viewpoint};
use crate::state::graph::Index;

/// How long a signature counts under a pending restore or declaration of lost nodes, measured by the times of blocks.
/// Without a limit, a forgotten signature would help the thief of another admin's key.
const RECENT: Millis = Millis::seconds(7 * 24 * 3600);

impl Authority<'_> {
    /// Updates the voters that the next block does not need. Until that block, there can only be more of them.
    pub(in crate::state::authority) fn update_lost(&mut self) {
        if self.index.lost.is_empty() && self.blocks.restores.left_behind().is_empty() {
            return;
        }
        let lost = self.declared_lost();
        self.held.to_mut().blocks.lost = lost;
        self.replace_lost_voters();
    }

    /// Returns the voters that were declared lost by more than half of the admins after the last block, and all nodes
    /// before a restore.
    pub(in crate::state::authority) fn declared_lost(&self) -> BTreeSet<NodeId> {
        let is_declared = |index: Index| {
            if self.blocks.is_empty() {
                return self.is_effective(index);
            }
            self.blocks.is_in_effect(index) || self.have_majority([index])
        };
        let declared = self.index.lost.iter().filter(|(index, _)| is_declared(*index));
        declared.flat_map(|(_, nodes)| nodes).chain(self.blocks.restores.left_behind()).copied().collect()
    }

    /// Returns true if more than half of the admins after the last block recently signed or endorsed one of these equal
    /// proposals. Until the next block, further statements cannot change this back.
    pub(in crate::state::authority) fn have_majority(&self, proposals: impl IntoIterator<Item = Index>) -> bool {
        let author = |signature: Index| self.graph.entries()[signature].statement.author();
        let stands = |signature: &Index| !self.is_withdrawn(*signature, Viewpoint::End);
        let proposals = proposals.into_iter().filter(|proposal| stands(proposal) && !self.is_abandoned(*proposal));
        let all = proposals.flat_map(|proposal| self.all_endorsements(proposal).chain([proposal]));
        let counts = |signature: &Index| {
            self.blocks.is_considered(*signature) && self.is_recent(*signature) && stands(signature)
        };
        let signers: BTreeSet<PrincipalId> = all.filter(counts).map(author).collect();
        let admins = &self.blocks.admins;
        let active = signers.iter().filter(|signer| admins.get(signer) == Some(&false)).count();
        2 * active > admins.len()
    }

    /// Returns true if a signature is recent enough for a restore or a declaration of lost nodes. While a block is
    /// settled, the time of the previous one decides, because the voters may have needed the signature to agree on this
    /// one.
    pub(super) fn is_recent(&self, signature: Index) -> bool {
        let now = self.blocks.time_before(self.blocks.settling.unwrap_or(super::OPEN));
        !self.has(Rule::REPLACING_SIGNATURES_END) || now < self.signed_at(signature).plus(RECENT)
    }

    /// Returns the time that a signature claims or, if that is earlier, the time of the block that contains it.
    pub(in crate::state) fn signed_at(&self, signature: Index) -> WallTime {
        let claimed = self.graph.entries()[signature].statement.time();
        self.blocks.time_of(signature).map_or(claimed, |block| block.min(claimed))
    }

    /// Lets the voters make a block when a signature under a pending proposal is no longer [`RECENT`].
    pub(super) fn add_ends_of_signatures(&mut self) {
        if !self.has(Rule::REPLACING_SIGNATURES_END) {
            return;
        }
        let replaces_voters =
            |index: &Index| self.graph.entries()[*index].statement.body().is_some_and(Body::replaces_voters);
        let proposals = self.blocks.waiting.iter().copied().filter(replaces_voters);
        let signatures = proposals.flat_map(|proposal| self.endorsements_of(proposal).chain([proposal]));
        let ends: Vec<WallTime> = signatures.map(|signature| self.signed_at(signature).plus(RECENT)).collect();
        self.blocks.ends.extend(ends);
    }

    /// Returns the lost custodians whose shares count as erased. This is never undone.
    pub fn lost(&self) -> BTreeSet<NodeId> {
        let counts = |index: Index| {
            self.blocks.is_in_effect(index) || (!self.blocks.widening_needs_block() && self.is_effective(index))
        };
        let counting = self.index.lost.iter().filter(|(index, _)| counts(*index));
        counting.flat_map(|(_, nodes)| nodes).chain(self.blocks.restores.left_behind()).copied().collect()
    }

    /// Returns the reshares in effect in which recovery holders deal instead of lost custodians.
    pub fn recoveries(&self) -> BTreeSet<StatementId> {
        let statements = self.index.reshares.iter().map(|index| (*index, &self.graph.entries()[*index].statement));
        let recovers = |statement: &CheckedStatement| match statement.body() {
            Some(Body::ReshareRoot(change)) => change.recovery.is_some(),
            _ => false,
        };
        let in_effect = statements.filter(|(index, statement)| recovers(statement) && self.is_effective(*index));
        in_effect.map(|(_, statement)| statement.id()).collect()
    }
}

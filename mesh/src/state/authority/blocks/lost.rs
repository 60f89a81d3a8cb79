//! Declarations of lost custodians, and restores: what the signatures of admins decide before any voter has agreed.
//!
//! Once more than half of the admins after the last block have declared a custodian lost, the others are enough for the
//! next block, if all of them agree ([`crate::agreement`]). From that block on, its share counts as erased.
//!
//! A later loss must not undo what the others decided after an earlier one. So votes count if they were enough after any
//! declaration. The sets of remaining members only shrink, so any two of them still have an honest member in common.
//!
//! Accepting any set whose absent members are lost today would be simpler, but after a restore, every set would pass.
//!
//! Because such statements act before the voters have agreed, signatures under them count only for a short time
//! ([`RECENT`]). The voters make a block when that time is over, because an idle document has no other clock that an
//! old signature could not evade.

use std::collections::{BTreeMap, BTreeSet};

use itertools::Itertools;
use keymesh_wire::body::Body;
use keymesh_wire::ids::{NodeId, PrincipalId, StatementId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::suite::Level;
use keymesh_wire::time::{Millis, WallTime};

use crate::state::authority::{Authority, Rule, Viewpoint};
use crate::state::epochs::EarlierLosses;
use crate::state::graph::Index;

/// How long a signature counts under a pending restore or declaration of lost nodes, measured by the times of blocks.
/// Without a limit, a forgotten signature would help the thief of another admin's key.
const RECENT: Millis = Millis::seconds(7 * 24 * 3600);

impl Authority<'_> {
    /// Updates the voters that the next block does not need. Until that block, there can only be more of them.
    ///
    /// A node that reads the document again also sees later declarations. It stops at the first one after which the voters
    /// agreed, so that it follows the same blocks as the nodes that were running.
    pub(in crate::state::authority) fn update_lost(&mut self) {
        if self.index.lost.is_empty() && self.blocks.restores.left_behind().is_empty() {
            return;
        }
        let mut stages = self.declared_stages().into_iter().peekable();
        while let Some(lost) = stages.next() {
            self.held.to_mut().blocks.lost = lost;
            self.replace_lost_voters();
            if stages.peek().is_some() && self.next_block().is_some() {
                return;
            }
        }
    }

    /// Returns the voters that were declared lost by more than half of the admins after the last block, and all nodes
    /// before a restore.
    pub(in crate::state::authority) fn declared_lost(&self) -> BTreeSet<NodeId> {
        self.declared_stages().pop().unwrap_or_default()
    }

    /// Returns the lost nodes according to the blocks, and then after each further declaration that has its majority.
    fn declared_stages(&self) -> Vec<BTreeSet<NodeId>> {
        let (mut settled, mut open) = (self.blocks.restores.left_behind().clone(), Vec::new());
        let mut groups = BTreeSet::new();
        for (index, nodes) in &self.index.lost {
            let entry = &self.graph.entries()[*index];
            if self.blocks.is_in_effect(*index) {
                settled.extend(nodes);
                continue;
            }
            let group = self.index.equal.group_of(*index).filter(|_| self.has(Rule::EQUAL_DECLARATIONS_ADD_UP));
            let height = match group {
                _ if self.blocks.is_empty() => self.is_effective(*index).then(|| entry.height()),
                Some(group) if !groups.insert(group) => None,
                Some(group) => self.height_of_majority(self.index.equal.proposals(group).collect::<BTreeSet<_>>()),
                None => self.height_of_majority([*index]),
            };
            open.extend(height.map(|height| ((height, entry.statement.id()), nodes)));
        }
        open.sort();
        stages(settled, open.into_iter().map(|(_, nodes)| nodes))
    }

    /// Returns true if more than half of the admins after the last block recently signed or endorsed one of these equal
    /// proposals. Until the next block, further statements cannot change this back.
    pub(in crate::state::authority) fn have_majority(&self, proposals: impl IntoIterator<Item = Index>) -> bool {
        self.height_of_majority(proposals).is_some()
    }

    /// Like [`Authority::have_majority`], but returns the height of the signature that completed the majority.
    fn height_of_majority(&self, proposals: impl IntoIterator<Item = Index>) -> Option<u64> {
        let stands = |signature: &Index| !self.is_withdrawn(*signature, Viewpoint::End);
        let proposals = proposals.into_iter().filter(|proposal| stands(proposal) && !self.is_abandoned(*proposal));
        let all = proposals.flat_map(|proposal| self.all_endorsements(proposal).chain([proposal]));
        let counts = |signature: &Index| {
            self.blocks.is_considered(*signature) && self.is_recent(*signature) && stands(signature)
        };
        let admins = &self.blocks.admins;
        let mut first: BTreeMap<PrincipalId, u64> = BTreeMap::new();
        for entry in all.filter(counts).map(|signature| &self.graph.entries()[signature]) {
            if admins.get(&entry.statement.author()) == Some(&false) {
                let height = first.entry(entry.statement.author()).or_insert(u64::MAX);
                *height = entry.height().min(*height);
            }
        }
        first.into_values().sorted().nth(admins.len() / 2)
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
        let declared = self.declarations().flat_map(|(_, nodes)| nodes);
        declared.chain(self.blocks.restores.left_behind()).copied().collect()
    }

    /// Returns the declarations of lost custodians that are in effect.
    fn declarations(&self) -> impl Iterator<Item = &(Index, Vec<NodeId>)> {
        self.index.lost.iter().filter(|(index, _)| {
            self.blocks.is_in_effect(*index) || (!self.blocks.widening_needs_block() && self.is_effective(*index))
        })
    }

    /// Returns the earlier losses that count under the rules of a level.
    pub(in crate::state) fn earlier_losses(&self, level: Level) -> EarlierLosses {
        if level < Rule::PAST_DECISIONS_STAY.level() {
            return EarlierLosses::default();
        }
        let order = |(index, _): &&(Index, Vec<NodeId>)| {
            let entry = &self.graph.entries()[*index];
            (self.blocks.took_effect_in(*index), entry.height(), entry.statement.id())
        };
        let mut stages = stages(BTreeSet::new(), self.declarations().sorted_by_key(order).map(|(_, nodes)| nodes));
        stages.retain(|lost| !lost.is_empty());
        EarlierLosses { stages, void_votes: self.votes_outside_backups() }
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

/// Returns the lost nodes at `first`, and after each declaration.
fn stages<'n>(first: BTreeSet<NodeId>, declarations: impl Iterator<Item = &'n Vec<NodeId>>) -> Vec<BTreeSet<NodeId>> {
    let (mut lost, mut stages) = (first.clone(), vec![first]);
    for nodes in declarations {
        lost.extend(nodes);
        stages.push(lost.clone());
    }
    stages.dedup();
    stages
}

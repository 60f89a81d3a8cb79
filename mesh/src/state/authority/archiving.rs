//! Decides which statements the evaluation of rights no longer needs in memory, and continues it from a checkpoint.

use std::borrow::Cow;
use std::collections::BTreeSet;

use keymesh_wire::body::Body;

use super::equal_proposals::Held;
use super::{Authority, AuthorityState, FirstPass};
use crate::archive::{Changes, DocumentArchive, Table, pack, record};
use crate::state::graph::{Graph, Index};

record!(FirstPass { valid, required });
// [`Authority::resume`] computes the other fields.
record!(AuthorityState { index, first, valid, settled, void, quarantined, required, late, blocks } without {
    founders, placed, endorsements, active_denials, revoked,
});

impl AuthorityState {
    /// Returns the number of admins that a statement needs, if it is a proposal.
    pub(super) fn required_for(&self, index: Index) -> Option<usize> {
        self.required.get(&index).copied().or_else(|| Some(self.blocks.outcome(index)?.required as usize))
    }

    /// Returns the endorsements of a proposal, valid or not.
    pub(super) fn all_endorsements(&self, proposal: Index) -> impl Iterator<Item = Index> {
        self.blocks
            .archived_endorsements(proposal)
            .chain(self.index.endorse.get(&proposal).into_iter().flatten().copied())
    }

    /// Frees the results for the `moved` statements of `graph`, or moves them to the archive.
    pub(in crate::state) fn move_to(
        &mut self,
        archive: &DocumentArchive,
        moved: &BTreeSet<Index>,
        changes: &mut Changes,
    ) {
        self.index.equal.forget_single(|proposal| self.blocks.is_in_effect(proposal));
        let required = |proposal: Index| {
            self.first.required.remove(&proposal);
            self.required.remove(&proposal).unwrap_or(1)
        };
        self.blocks.outcomes.move_to(required, moved, changes);
        self.index.endorse.retain(|proposal, endorsements| {
            for endorsement in endorsements.extract_if(.., |endorsement| moved.contains(endorsement)) {
                changes.put(Table::Endorsements.at(proposal).and(&endorsement), &());
            }
            !endorsements.is_empty()
        });
        self.blocks.move_to(self.valid.len(), moved, changes);
        self.blocks.read_from(archive);
        self.index.compact();
        [&mut self.required, &mut self.first.required].into_iter().for_each(pack);
        [&mut self.valid, &mut self.first.valid].into_iter().for_each(|flags| flags.compact(true));
        [&mut self.settled, &mut self.void].into_iter().for_each(|flags| flags.compact(false));
    }

    /// Returns the statements that are kept although their authors have lost the right to them.
    pub(in crate::state) fn all_late(&self) -> impl Iterator<Item = Index> {
        self.late.iter().copied()
    }
}

impl<'g> Authority<'g> {
    /// Continues the evaluation of `graph` from its checkpoint.
    pub(in crate::state) fn resume(graph: &'g Graph, checkpoint: AuthorityState, archive: &DocumentArchive) -> Self {
        let mut authority = Self { graph, held: Held::new(Cow::Owned(checkpoint)), as_claimed: false };
        authority.blocks.read_from(archive);
        authority.begin();
        authority.evaluate_pending(0);
        authority
    }

    /// Returns the statements in memory that a fold needs only if it folds their own object again.
    pub(in crate::state) fn archivable(&self) -> BTreeSet<Index> {
        let is_needless = |index: Index, body: &Body| match body {
            Body::Endorse(target) => self.graph.index(target).is_some_and(|target| self.blocks.is_in_effect(target)),
            body if body.erased_key().is_some() => self.blocks.is_in_effect(index),
            body => body.is_about_one_object(),
        };
        let last = self.blocks.last().map(|last| last.proposal);
        let finals = self.graph.residents().filter(|(index, _)| self.blocks.is_final(*index));
        let needless = finals.filter(|(index, entry)| {
            Some(entry.statement.id()) != last
                && entry.statement.signed_body().is_some_and(|body| is_needless(*index, body))
        });
        needless.map(|(index, _)| index).collect()
    }
}

//! The roots that a client knows were replaced, and the last confirmed state of each committee.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::CommitteeSpec;
use keymesh_wire::entries::{CommitteeEntry, RootEntry};
use keymesh_wire::ids::{RootId, StatementId};
use keymesh_wire::time::WallTime;
use serde::{Deserialize, Serialize};

use crate::committee_proof::{EndorsedCommittees, Turn};
use crate::mutant::{self, Mutant};

/// The maximum number of replacements after one root. It limits the work for a dishonest overview.
const MAX_CHAIN: usize = 256;

/// The way in which a root is older than what the client knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Setback {
    #[error("root {root} was replaced by {by}")]
    Replaced { root: RootId, by: RootId },
    #[error("root {root} had other custodians or another threshold in epoch {epoch}")]
    EarlierCommittee { root: RootId, epoch: u32 },
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct KnownRoots {
    /// The successor of each replaced root.
    replaced: BTreeMap<RootId, RootId>,
    committees: BTreeMap<RootId, Vec<CommitteeEntry>>,
    /// The restores and replacements that the client has followed.
    turns: BTreeSet<StatementId>,
    /// The time of the newest known decision. It also excludes old turns that no proof has shown, such as abandoned restores.
    decided: Option<WallTime>,
}

impl KnownRoots {
    pub(super) fn has_root(&self) -> bool {
        !self.committees.is_empty()
    }

    pub(super) fn is_replaced(&self, root: &RootId) -> bool {
        self.replaced.contains_key(root)
    }

    pub(super) fn committees(&self, root: &RootId) -> Option<&[CommitteeEntry]> {
        self.committees.get(root).map(Vec::as_slice)
    }

    pub(super) fn new_restore<'p>(&self, proof: &'p EndorsedCommittees) -> Option<&'p Turn> {
        proof.turns.iter().find(|turn| turn.replacement.is_none() && self.is_new(turn))
    }

    fn is_new(&self, turn: &Turn) -> bool {
        (turn.ids.iter().all(|id| !self.turns.contains(id)) || mutant::is(Mutant::KnownTurnRepeated))
            && (Some(turn.time) >= self.decided || mutant::is(Mutant::OldTurnCounts))
    }

    /// Returns what is left after the new turns in a proof.
    pub(super) fn after(&self, proof: &EndorsedCommittees) -> Self {
        let mut after = self.clone();
        for turn in proof.turns.iter().filter(|turn| self.is_new(turn)) {
            match turn.replacement {
                Some(new) => _ = after.replaced.remove(&new.by),
                None => (after.replaced, after.committees) = Default::default(),
            }
        }
        after
    }

    /// Compares a root with its known state. Only the admins' signatures order committees, because nodes can claim any epoch.
    pub(super) fn setback<'s>(
        &self,
        root: RootId,
        specs: impl IntoIterator<Item = &'s CommitteeSpec>,
        proof: &EndorsedCommittees,
    ) -> Option<Setback> {
        if let Some(by) = self.replaced.get(&root).filter(|_| !mutant::is(Mutant::ReplacedRootUsed)) {
            return Some(Setback::Replaced { root, by: *by });
        }
        (0u8..).zip(self.committees(&root)?).zip(specs).find_map(|((place, known), spec)| {
            let is_present = known.spec == *spec || proof.last_epoch_of(root, place, spec) > Some(known.epoch);
            (!is_present && !mutant::is(Mutant::EarlierCommitteeUsed))
                .then_some(Setback::EarlierCommittee { root, epoch: known.epoch })
        })
    }

    /// Adds the roots in use that their own custodians confirm, and the roots that these replaced.
    pub(super) fn learn(&mut self, roots: &[RootEntry], is_confirmed: impl Fn(&RootEntry) -> bool) {
        for root in in_use(roots).filter(|root| is_confirmed(root)) {
            let known = self.committees.entry(root.root).or_insert_with(|| root.committees.clone());
            for (known, shown) in
                known.iter_mut().zip(&root.committees).filter(|(known, shown)| shown.epoch > known.epoch)
            {
                known.clone_from(shown);
            }
        }
        for (root, successor) in with_successors(roots) {
            self.replaced.extend(successor.filter(|by| is_confirmed(by)).map(|by| (root.root, by.root)));
        }
    }

    /// Records the decisions in a confirmed proof, so that none of them is new again.
    pub(super) fn note_decisions(&mut self, proof: &EndorsedCommittees) {
        let times = proof.admin_decisions.values().chain(proof.committee_decisions.values());
        self.decided = self.decided.max(times.copied().max());
        for (place, turn) in proof.turns.iter().enumerate() {
            // A node's proof can be a moment ahead of its overview. The return to a root then has to stay new.
            let mut later = proof.turns[place..].iter().filter_map(|later| later.replacement);
            if turn
                .replacement
                .is_some_and(|new| self.replaced.contains_key(&new.by) && later.all(|one| one.root != new.by))
            {
                continue;
            }
            self.turns.extend(&turn.ids);
            self.decided = self.decided.max(Some(turn.time));
        }
    }
}

/// Returns the live roots that no live one has replaced.
pub(super) fn in_use(roots: &[RootEntry]) -> impl Iterator<Item = &RootEntry> {
    with_successors(roots).filter(|(root, successor)| root.live && successor.is_none()).map(|(root, _)| root)
}

/// Returns each root with the last live one in the chain of its replacements. A chain with a cycle has none.
fn with_successors(roots: &[RootEntry]) -> impl Iterator<Item = (&RootEntry, Option<&RootEntry>)> {
    let by_id: BTreeMap<RootId, &RootEntry> = roots.iter().map(|root| (root.root, root)).collect();
    roots.iter().map(move |root| {
        let next = |one: &&RootEntry| by_id.get(&one.replaced_by?).copied();
        let chain: Vec<&RootEntry> = std::iter::successors(next(&root), next).take(MAX_CHAIN + 1).collect();
        (root, chain.iter().copied().rfind(|one| one.live).filter(|_| chain.len() <= MAX_CHAIN))
    })
}

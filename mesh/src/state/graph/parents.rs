//! Selects the parents of a new statement.
//!
//! A statement names the heads of its document, so that all earlier statements are its ancestors. There can be more
//! heads than a statement can name, and anyone with a role can create them. Then these come first:
//!
//! 1. The author's own newest statements. Without them, a custodian's statement looks like that of a second machine
//!    ([`Graph::cloned`]), and a user's as if it had been made without knowledge of the previous one.
//! 2. The statements to which it refers and those that give its author the right to it, with the endorsements of both,
//!    because a statement is evaluated by its ancestors.
//! 3. Of the other heads, those that add the most pivotal ancestors.
//!
//! Statements that were set aside because they have no effect ([`Graph::set_aside`]) are no heads. A new statement names
//! one only if its author signed it last, or if its content refers to it.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use keymesh_wire::body::Body;
use keymesh_wire::ids::{PrincipalId, StatementId};
use keymesh_wire::limits;

use super::{AncestorSet, Graph, Index, PivotalAncestors};

/// Maximum number of parents for the author's own statements and those that the new one depends on. The rest is for
/// heads. Otherwise, their number would never decrease.
const DEPENDENCIES: usize = limits::PARENTS / 2;

impl Graph {
    /// Returns an author's newest statements, latest first, at most [`limits::PARENTS`]. There is only one as long as
    /// each builds on the previous one.
    pub(crate) fn heads_of_author(&self, author: &PrincipalId) -> Vec<StatementId> {
        let tips = self.newest_of(author).into_iter().take(limits::PARENTS);
        tips.map(|index| self.entries[index].statement.id()).collect()
    }

    fn newest_of(&self, author: &PrincipalId) -> Vec<Index> {
        let mut tips: Vec<Index> = self.tips.get(author).into_iter().flatten().copied().collect();
        tips.sort_by_key(|index| {
            let entry = &self.entries[*index];
            Reverse((entry.statement.time(), entry.height, entry.statement.id()))
        });
        tips
    }

    /// Returns the first heads by id. If the author is known, use [`Graph::parents_for`].
    pub fn parents_for_new(&self) -> Vec<StatementId> {
        self.heads.iter().take(limits::PARENTS).copied().collect()
    }

    /// Returns the parents of an author's next statement, whatever its content.
    pub fn parents_for(&self, author: &PrincipalId) -> Vec<StatementId> {
        self.choose_parents(author, None)
    }

    /// Returns the parents of an author's next statement with the content `body`.
    pub fn parents_for_saying(&self, author: &PrincipalId, body: &Body) -> Vec<StatementId> {
        self.choose_parents(author, Some(body))
    }

    fn choose_parents(&self, author: &PrincipalId, body: Option<&Body>) -> Vec<StatementId> {
        let own = self.newest_of(author);
        let needed = body.into_iter().flat_map(|body| body.references().needs).filter_map(|id| self.index(&id));
        let mut apart: Vec<Index> = own.iter().copied().chain(needed).filter(|index| self.is_aside(*index)).collect();
        apart.truncate(limits::PARENTS - 1);
        // If fewer heads exist than a statement can name, naming all of them never looks like an omission.
        if self.heads.len() + apart.len() < limits::PARENTS {
            let apart = apart.into_iter().map(|index| self.entries[index].statement.id());
            return self.heads.iter().copied().chain(apart).collect();
        }
        let mut choice = Choice {
            graph: self,
            chosen: BTreeSet::new(),
            past: AncestorSet::default(),
            seen: PivotalAncestors::default(),
        };
        // If the author has no statement yet, name the document's first one instead; see `machines`.
        let own = if own.is_empty() { vec![0] } else { own };
        own.into_iter().take(limits::PARENTS - 1).for_each(|tip| choice.name(tip));
        for needed in self.dependencies(author, body) {
            if choice.chosen.len() < DEPENDENCIES && !choice.past.contains(&needed) {
                choice.name(needed);
            }
        }
        let mut heads: BTreeSet<Index> = self.heads.iter().filter_map(|head| self.index(head)).collect();
        while choice.chosen.len() < limits::PARENTS {
            heads.retain(|head| !choice.chosen.contains(head));
            let gain = |head: &Index| (choice.gain(*head), Reverse(self.entries[*head].statement.id()));
            let Some(best) = heads.iter().copied().max_by_key(gain) else { break };
            choice.name(best);
        }
        choice.chosen.into_iter().map(|index| self.entries[index].statement.id()).collect()
    }

    /// Returns the ancestors that a statement needs to be valid, latest first: those to which it refers, those that
    /// gave its author a right, and the endorsements of both.
    fn dependencies(&self, author: &PrincipalId, body: Option<&Body>) -> Vec<Index> {
        let named: BTreeSet<StatementId> = body.into_iter().flat_map(|body| body.references().needs).collect();
        let mut needed = named.clone();
        for entry in self.frame.iter().map(|index| &self.entries[*index]) {
            if entry.statement.body().is_some_and(|body| body.references().empowers.contains(author)) {
                needed.insert(entry.statement.id());
            }
        }
        let is_needed = |index: &Index| {
            let statement = &self.entries[*index].statement;
            let id = statement.id();
            let endorses = || matches!(statement.body(), Some(Body::Endorse(target)) if needed.contains(target));
            named.contains(&id) || (!self.is_aside(*index) && (needed.contains(&id) || endorses()))
        };
        self.frame.iter().rev().copied().filter(is_needed).collect()
    }
}

/// The parents selected so far.
struct Choice<'g> {
    graph: &'g Graph,
    chosen: BTreeSet<Index>,
    /// The selected parents and all their ancestors.
    past: AncestorSet,
    /// The pivotal statements among these.
    seen: PivotalAncestors,
}

impl Choice<'_> {
    fn name(&mut self, index: Index) {
        self.chosen.insert(index);
        self.seen.unite(&self.graph.pivotal_up_to(index));
        if self.past.insert(index) {
            self.graph.add_past(index, &mut self.past);
        }
    }

    /// Returns the number of pivotal ancestors that a head would add.
    fn gain(&self, head: Index) -> u32 {
        self.graph.pivotal_up_to(head).beyond(&self.seen)
    }
}

//! Equal proposals: those with the same content whose authors saw the same state. Their signatures count together.
//!
//! One admin can sign tens of thousands of them. So their signatures are kept by author, and the result for one of them is
//! remembered for the others.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::{Mutex, OnceLock, PoisonError};

use keymesh_wire::body::Body;
use keymesh_wire::ids::PrincipalId;

use super::changes::OpenChanges;
use super::kinds::content_hash;
use super::{Authority, AuthorityState, Rule, Viewpoint};
use crate::archive::record;
use crate::state::graph::{Graph, Index, PivotalAncestors};

/// The groups of equal proposals. The first proposal of a group identifies it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct EqualProposals {
    by_content: BTreeMap<([u8; 32], PivotalAncestors), Index>,
    /// The group of each proposal that has an equal one.
    group_of: BTreeMap<Index, Index>,
    /// The proposals of each group and their endorsements, by author.
    signatures: BTreeMap<Index, BTreeMap<PrincipalId, Vec<Signature>>>,
}

/// A proposal, or an endorsement of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Signature {
    statement: Index,
    proposal: Index,
}

record!(EqualProposals { by_content, group_of, signatures });
record!(Signature { statement, proposal });

impl EqualProposals {
    /// Adds a proposal. `endorsements` are those of the earlier ones. Proposals about roots do not add up, because each of
    /// them would be carried out.
    pub(super) fn add(&mut self, graph: &Graph, index: Index, body: &Body, endorsements: &BTreeMap<Index, Vec<Index>>) {
        if matches!(body, Body::ProposeRoot(_) | Body::ReshareRoot(_)) {
            return;
        }
        let first = *self.by_content.entry((content_hash(body), graph.past(index).clone())).or_insert(index);
        if first == index {
            return;
        }
        if self.group_of.insert(first, first).is_none() {
            let signatures = endorsements.get(&first).into_iter().flatten().copied().chain([first]);
            signatures.for_each(|statement| self.add_signature(graph, statement, first));
        }
        self.group_of.insert(index, first);
        self.add_signature(graph, index, index);
    }

    /// Adds a signature under a proposal, if that has an equal one.
    pub(super) fn add_signature(&mut self, graph: &Graph, statement: Index, proposal: Index) {
        if let Some(group) = self.group_of(proposal) {
            let author = graph.entries()[statement].statement.author();
            self.signatures
                .entry(group)
                .or_default()
                .entry(author)
                .or_default()
                .push(Signature { statement, proposal });
        }
    }

    /// Forgets the proposals without an equal one that are in effect, because their signatures count for no other.
    pub(super) fn forget_single(&mut self, is_in_effect: impl Fn(Index) -> bool) {
        self.by_content.retain(|_, first| self.group_of.contains_key(first) || !is_in_effect(*first));
    }

    pub(super) fn group_of(&self, proposal: Index) -> Option<Index> {
        self.group_of.get(&proposal).copied()
    }

    /// Returns the number of authors who signed in a group, with or without the right to it.
    pub(super) fn authors(&self, group: Index) -> usize {
        self.signatures.get(&group).map_or(0, BTreeMap::len)
    }

    /// Returns the proposals of a group, some of them several times.
    pub(super) fn proposals(&self, group: Index) -> impl Iterator<Item = Index> {
        self.signatures.get(&group).into_iter().flat_map(BTreeMap::values).flatten().map(|signature| signature.proposal)
    }
}

/// A group, and the statement before which it is asked about, if any.
type Question = (Index, Option<Index>);

/// The results of an evaluation, with the supporters of groups and the open changes that follow from them.
pub(super) struct Held<'g> {
    state: Cow<'g, AuthorityState>,
    supporters: Mutex<BTreeMap<Question, BTreeSet<PrincipalId>>>,
    pub(super) open_changes: OnceLock<OpenChanges>,
}

impl<'g> Held<'g> {
    pub(super) fn new(state: Cow<'g, AuthorityState>) -> Self {
        Self { state, supporters: Mutex::default(), open_changes: OnceLock::new() }
    }

    /// Returns the results for a change, and forgets what followed from them.
    pub(super) fn to_mut(&mut self) -> &mut AuthorityState {
        let supporters = self.supporters.get_mut().unwrap_or_else(PoisonError::into_inner);
        if !supporters.is_empty() {
            supporters.clear();
        }
        self.open_changes.take();
        self.state.to_mut()
    }

    pub(super) fn into_owned(self) -> AuthorityState {
        self.state.into_owned()
    }
}

impl Deref for Held<'_> {
    type Target = AuthorityState;

    fn deref(&self) -> &AuthorityState {
        &self.state
    }
}

impl Authority<'_> {
    /// Returns those who signed or endorsed a pending proposal that equals this one. `is_accepted` selects signatures, and
    /// must be the same for all pending proposals of a group.
    pub(super) fn supporters_of_equal(
        &self,
        index: Index,
        at: Viewpoint<'_>,
        is_accepted: impl Fn(Index) -> bool,
    ) -> BTreeSet<PrincipalId> {
        let adds_up = self.has(Rule::EQUAL_PROPOSALS_ADD_UP) && !self.blocks.is_in_effect(index);
        let Some(group) = self.index.equal.group_of(index).filter(|_| adds_up) else { return BTreeSet::new() };
        let question = match at {
            Viewpoint::Before(later) => Some((group, Some(later))),
            Viewpoint::End => Some((group, None)),
            Viewpoint::With(_) | Viewpoint::New(..) => None,
        };
        let remembered = || self.held.supporters.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = question.and_then(|question| remembered().get(&question).cloned()) {
            return known;
        }
        let counts = |Signature { statement, proposal }: &Signature| {
            !self.blocks.is_in_effect(*proposal)
                && self.stands(*proposal, at)
                && self.stands(*statement, at)
                && is_accepted(*statement)
        };
        let authors = self.index.equal.signatures.get(&group).into_iter().flatten();
        let supporters: BTreeSet<PrincipalId> =
            authors.filter(|(_, signatures)| signatures.iter().rev().any(counts)).map(|(author, _)| *author).collect();
        remembered().extend(question.map(|question| (question, supporters.clone())));
        supporters
    }
}

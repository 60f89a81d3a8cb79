//! Evaluates who had the right to sign which statement (I2), and what a removal voids (I4).
//!
//! A statement is evaluated by its own ancestors, that is, by what its author had seen. So every node gets the same
//! result, whatever arrived first. The evaluation takes several passes over all statements. Each pass settles one kind
//! of denial, on which the next pass relies:
//!
//! 1. Evaluate every statement by its ancestors alone. This settles removals of admins and their endorsements. A
//!    removal that more than half of the admins endorsed stays in effect whatever happens to them afterwards, even if
//!    two groups remove each other at the same time.
//! 2. Void what a removed admin signed outside the removal's ancestors (concurrently, or backdated), including
//!    suspensions, and everything that depends on it. This settles suspensions. Two admins who suspend each other are
//!    both suspended.
//! 3. Void what a suspended admin signed outside the suspension's ancestors, until the suspension is lifted. This can
//!    void a lift, so the pass is repeated until no further suspension becomes active.
//! 4. Ignore a revoked role for all statements outside the revocation's ancestors. Otherwise its former holder could
//!    continue from an old statement indefinitely.
//! 5. Void what a displaced node signed as a node outside the displacement's ancestors.
//!
//! If a removal was already *in effect* among a statement's ancestors, it does not void the statement: the ancestors
//! alone decide, because the author may have become an admin again. If the author had seen only the proposal of the
//! removal, the statement is void. Otherwise an admin could continue from that proposal indefinitely.
//!
//! A suspension ends when more than half of the admins lift it or remove its author. Without the second rule, an admin
//! who suspends all others and is then removed would leave no admin who can lift the suspensions.
//!
//! A proposal takes effect when enough distinct admins support it. Each endorsement is evaluated by its own ancestors.
//! An endorser who had seen a denial does not protect a proposal whose author had not seen it.
//!
//! | question | module |
//! |---|---|
//! | Who may sign a statement, and what else must be true? | `rights`, `conditions` |
//! | What does a role permit, and what does a denial void? | `roles`, `denials` |
//! | Which rules apply only from some level on, and where do the earlier ones lose keys? | `levels`, `undone` |
//! | Which blocks does a node follow after a start or a restore? | `remembered_chain`, `restores` |
//! | How do agents learn the members of the mesh? | `rosters` |
//! | Which root replaced which? | `succession` |
//! | When do the steps of a change take effect together? | `changes` |
//!
//! # Blocks
//!
//! An author chooses the parents of a statement, so an old admin key would keep its old rights indefinitely. The
//! document's `voters` therefore agree on *blocks* ([`blocks`]), which make statements final. From the first block
//! on:
//!
//! - A statement is evaluated as if its author had seen everything that became final before it. So an old key has only
//!   today's rights, whatever parents it names.
//! - Denials void only statements that are not final.
//! - What widens rights ([`Body::waits_for_block`]) takes effect in a block and needs the admins of that time.
//!   Restrictions apply at once.
//! - A statement is *late* if its author had the right to it according to its ancestors, but has lost it. Late keys and
//!   versions are kept, because a disk may depend on them, but they have no name and are never the newest version.
//!
//! Which of two conflicting statements wins still depends on what their authors had seen.

mod active_denial;
mod archiving;
mod blocks;
mod changes;
mod conditions;
mod delegations;
mod denials;
mod equal_proposals;
mod flags;
mod kinds;
mod levels;
mod remembered_chain;
mod restores;
mod rights;
mod role_assignment;
mod roles;
mod rosters;
mod series;
mod succession;
mod undone;
mod viewpoint;
mod voters;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Deref, DerefMut};

use keymesh_wire::body::{Body, Person, Placement, Role, Scope};
use keymesh_wire::ids::{KeyringId, NamespaceId, NodeId, PrincipalId};
use keymesh_wire::kinds::{Denial, EndorsementRule};
use keymesh_wire::quorum::majority;
use keymesh_wire::statement::CheckedStatement;

use super::graph::{Graph, Index};
use crate::mutant::{self, Mutant};
use active_denial::InForce;
use equal_proposals::Held;
use flags::Flags;
use kinds::{Kinds, decides_over_others};
use remembered_chain::ChainStep;
use role_assignment::What;

pub(crate) use self::blocks::transfers::id_of as transfer_id;
pub(crate) use self::blocks::transfers::is_transfer_quorum;
pub use blocks::{Block, Blocks, DESTROY_DELAY, ERASURE_NOTICE, FirstBlockTrust};
pub use levels::{EVERY_DOCUMENT, FIRST_LEVEL, Rule, needed_level};
pub use remembered_chain::ChainLink;
pub use restores::Restores;
pub use role_assignment::RoleAssignment;
pub use roles::includes;
pub(crate) use succession::Succession;
pub(super) use viewpoint::Viewpoint;

/// The support for a proposal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndorsementStatus {
    /// The distinct admins who support it, including its author.
    pub persons: BTreeSet<PrincipalId>,
    /// The number of admins that it needs.
    pub required: usize,
}

impl EndorsementStatus {
    /// Returns true if enough admins support it.
    pub(crate) fn suffices(&self) -> bool {
        self.persons.len() >= self.required
    }
}

/// The result of the first pass, which evaluates each statement by its ancestors alone. It never changes, because a
/// later statement is never an ancestor of an earlier one.
#[derive(Debug, Clone, Default)]
struct FirstPass {
    valid: Flags,
    required: BTreeMap<Index, usize>,
}

/// The results for one document's statements, without the statements. The evaluation of further statements continues
/// from them.
#[derive(Debug, Clone, Default)]
pub struct AuthorityState {
    founders: Vec<Person>,
    placed: Vec<Placement>,
    endorsements: usize,
    index: Kinds,
    first: FirstPass,
    valid: Flags,
    settled: Flags,
    void: Flags,
    quarantined: BTreeSet<Index>,
    active_denials: InForce<(PrincipalId, Denial)>,
    revoked: InForce<What>,
    required: BTreeMap<Index, usize>,
    /// Statements that are kept although their authors have lost the right to them.
    late: BTreeSet<Index>,
    blocks: Blocks,
}

impl AuthorityState {
    /// Returns true if the statement counts: its author had the right to it, and no denial voids it.
    pub fn is_valid(&self, index: Index) -> bool {
        index < self.valid.len() && self.valid[index]
    }

    /// Returns the blocks, which determine the final statements and who agrees on the next ones.
    pub fn blocks(&self) -> &Blocks {
        &self.blocks
    }

    /// Sets who decides which block is the first; see [`blocks`].
    pub(in crate::state) fn trust_first_block(&mut self, trust: FirstBlockTrust) {
        self.blocks.trust_first_block(trust);
    }
}

/// The evaluation of one document's statements.
pub struct Authority<'g> {
    graph: &'g Graph,
    held: Held<'g>,
    /// True while statements are evaluated only by the ancestors that they name, as if there were no blocks.
    as_claimed: bool,
}

impl Deref for Authority<'_> {
    type Target = AuthorityState;

    fn deref(&self) -> &AuthorityState {
        &self.held
    }
}

impl DerefMut for Authority<'_> {
    fn deref_mut(&mut self) -> &mut AuthorityState {
        self.held.to_mut()
    }
}

impl<'g> Authority<'g> {
    /// Evaluates every statement of `graph`.
    pub fn judge(graph: &'g Graph) -> Self {
        Self::extend(graph, AuthorityState::default()).0
    }

    /// Evaluates the statements of `graph`, where `known` contains the results for the first of them. Also returns the
    /// new statements, and the earlier ones whose result has changed.
    ///
    /// A new statement is never an ancestor of an earlier one. Normally, only the new statements are therefore
    /// evaluated. The earlier ones are evaluated again if there is a new denial, a new endorsement or lift of one, or a
    /// new block.
    pub fn extend(graph: &'g Graph, known: AuthorityState) -> (Self, BTreeSet<Index>) {
        let (from, to) = (known.valid.len(), graph.len());
        let mut authority = Self { graph, held: Held::new(Cow::Owned(known)), as_claimed: false };
        if from == 0 {
            authority.begin();
        }
        authority.held.to_mut().blocks.record(graph, from..to);
        let mut changed: BTreeSet<Index> = (from..to).collect();
        let is_single = from > 0 && !(from..to).any(|index| authority.decides_over_others(index));
        authority.held.to_mut().make_room(to);
        if authority.blocks.is_first_known(graph) {
            // After a restart, the first block is known. Nothing has to be evaluated before it is settled.
            (from..to).for_each(|index| authority.held.to_mut().index.add(graph, index));
        } else if is_single {
            for index in from..to {
                changed.extend(authority.evaluate_one(index));
            }
        } else {
            let known: Vec<Index> = authority.unsettled(from);
            let before = authority.verdicts(&known);
            (from..to).for_each(|index| authority.held.to_mut().index.add(graph, index));
            authority.evaluate_pending(from);
            changed.extend(authority.differing(&known, &before));
        }
        authority.update_lost();
        let has_new_block = authority.next_step().is_some();
        if has_new_block {
            let known: Vec<Index> = authority.unsettled(to);
            let before = authority.verdicts(&known);
            while let Some(step) = authority.next_step() {
                match step {
                    ChainStep::Block(block) => authority.settle(block),
                    ChainStep::Restore(restore) => authority.follow(restore),
                }
            }
            authority.evaluate_pending(0);
            changed.extend(authority.differing(&known, &before));
            let counts_when_final = |index: &Index| {
                let body = graph.entries()[*index].statement.body();
                matches!(
                    body,
                    Some(Body::MarkDisk(_) | Body::VoteTransfer(_) | Body::DeclareUnused(_) | Body::ReportNeed(_))
                ) || body.is_some_and(Body::gives_key)
            };
            changed
                .extend(known.into_iter().filter(|index| authority.blocks.is_final(*index)).filter(counts_when_final));
        }
        let is_about_rights =
            |index: &Index| !graph.entries()[*index].statement.signed_body().is_some_and(Body::is_about_one_object);
        let may_be_awaited = || authority.blocks.may_be_awaited() || changed.iter().any(is_about_rights);
        if !authority.blocks.is_empty() && (has_new_block || may_be_awaited()) {
            authority.update_awaited();
        }
        (authority, changed)
    }

    /// Combines `graph` with the results that were computed for it.
    pub fn made(graph: &'g Graph, judgement: &'g AuthorityState) -> Self {
        Self { graph, held: Held::new(Cow::Borrowed(judgement)), as_claimed: false }
    }

    /// Returns the results alone, to continue from them later.
    pub(crate) fn into_judgement(self) -> AuthorityState {
        self.held.into_owned()
    }

    /// Reads the first admins, nodes and number of endorsements from the document's first statement.
    fn begin(&mut self) {
        let genesis = self.graph.entries().first().and_then(|first| first.statement.body());
        (self.founders, self.placed, self.endorsements) = match genesis {
            Some(Body::MeshGenesis(genesis)) => {
                (genesis.founders.clone(), Vec::new(), usize::from(genesis.endorsements))
            }
            Some(Body::TenantGenesis(genesis)) => {
                (genesis.admins.clone(), genesis.nodes.clone(), usize::from(genesis.endorsements))
            }
            _ => (Vec::new(), Vec::new(), usize::MAX),
        };
        // After a checkpoint, the set already has the admins that were added later.
        let state = self.held.to_mut();
        state.index.possible_admins.extend(state.founders.iter().map(|founder| founder.principal));
    }

    fn decides_over_others(&self, index: Index) -> bool {
        match self.graph.entries()[index].statement.signed_body() {
            Some(Body::Endorse(target)) => {
                self.graph.get(target).and_then(CheckedStatement::signed_body).is_some_and(decides_over_others)
            }
            body => body.is_some_and(decides_over_others),
        }
    }

    /// Evaluates a new statement that cannot void others. Returns the proposal that it endorses.
    fn evaluate_one(&mut self, index: Index) -> Option<Index> {
        let graph = self.graph;
        self.index.add(graph, index);
        if self.active_denials.is_empty() && self.revoked.is_empty() {
            // No denial voids anything, so the first pass is also the last one.
            self.pass(&[index]);
            self.held.to_mut().remember_first(&[index]);
            return self.endorsed(index);
        }
        self.with_first_pass(|authority| authority.pass(&[index]));
        self.void[index] = self.is_void(index);
        self.pass(&[index]);
        let endorsed = self.endorsed(index);
        for index in [Some(index), endorsed].into_iter().flatten() {
            let was = self.with_first_pass(|authority| (authority.valid[index], authority.is_effective(index)));
            let is = (self.valid[index], self.is_effective(index));
            if (was.0 && !is.0) || (was.1 && !is.1) {
                self.quarantined.insert(index);
            } else {
                self.quarantined.remove(&index);
            }
        }
        endorsed
    }

    /// Returns the proposal that a statement endorses.
    fn endorsed(&self, index: Index) -> Option<Index> {
        match self.graph.entries()[index].statement.body() {
            Some(Body::Endorse(target)) => self.graph.index(target),
            _ => None,
        }
    }

    /// Calls `ask` with the results of the first pass, in which no denial voids anything.
    fn with_first_pass<T>(&mut self, ask: impl FnOnce(&mut Self) -> T) -> T {
        let swap = |authority: &mut Self| {
            let held = authority.held.to_mut();
            std::mem::swap(&mut held.valid, &mut held.first.valid);
            std::mem::swap(&mut held.required, &mut held.first.required);
        };
        let active_denials = std::mem::take(&mut self.active_denials);
        let revoked = std::mem::take(&mut self.revoked);
        swap(self);
        let answer = ask(self);
        swap(self);
        (self.active_denials, self.revoked) = (active_denials, revoked);
        answer
    }

    /// Evaluates all statements that are in no block. The first `known` of them have been through the first pass.
    fn evaluate_pending(&mut self, known: Index) {
        let open = self.open();
        // After a block, more statements count as seen, so repeat the first pass for all.
        let known = if self.blocks.is_empty() { known } else { 0 };
        let new: Vec<Index> = open.iter().copied().filter(|index| *index >= known).collect();
        self.evaluate_open(&open, &new);
    }

    /// Runs all passes for the statements in `open`. Only those in `new` need the first pass.
    fn evaluate_open(&mut self, open: &[Index], new: &[Index]) {
        let graph = self.graph;
        self.held.to_mut().reset_to_first_pass(open);
        self.pass(new);
        self.held.to_mut().remember_first(new);
        let first = self.validity(open);
        self.fix(open, |authority, index| authority.is_irrevocable(index));
        self.enforce(Denial::Removal, open);
        self.fix(open, |_, index| matches!(graph.entries()[index].statement.body(), Some(Body::SuspendAdmin(_))));
        while self.enforce(Denial::Suspension, open) {}
        self.enforce_revocations(open);
        self.enforce(Denial::Displacement, open);
        for ((index, was), is) in open.iter().zip(first).zip(self.validity(open)) {
            if (was.0 && !is.0) || (was.1 && !is.1) {
                self.quarantined.insert(*index);
            } else {
                self.quarantined.remove(index);
            }
        }
    }

    /// Returns for each of these statements whether it is valid and whether it is in effect.
    fn validity(&self, which: &[Index]) -> Vec<(bool, bool)> {
        which.iter().map(|index| (self.valid[*index], self.is_effective(*index))).collect()
    }

    /// Returns for each of these statements all results on which the folded state depends.
    fn verdicts(&self, which: &[Index]) -> Vec<[bool; 4]> {
        let verdict = |index: Index| {
            [self.valid[index], self.is_effective(index), self.is_late(index), self.is_quarantined(index)]
        };
        which.iter().map(|index| verdict(*index)).collect()
    }

    /// Returns the statements whose results differ from `before`.
    fn differing(&self, which: &[Index], before: &[[bool; 4]]) -> Vec<Index> {
        let after = self.verdicts(which);
        let all = which.iter().zip(before).zip(after);
        all.filter(|((_, before), after)| *before != after).map(|((index, _), _)| *index).collect()
    }

    /// Marks the selected statements as settled, so that later passes do not change their results.
    fn fix(&mut self, open: &[Index], which: impl Fn(&Self, Index) -> bool) {
        for index in open {
            let is_settled = self.settled[*index] || which(self, *index);
            self.settled[*index] = is_settled;
        }
    }

    /// Evaluates every statement among `which` that is not settled, parents before children.
    fn pass(&mut self, which: &[Index]) {
        for index in which.iter().copied() {
            let graph = self.graph;
            let statement = &graph.entries()[index].statement;
            let Some(body) = statement.signed_body().filter(|_| !self.settled[index]) else { continue };
            let (at, mut required) = (Viewpoint::Before(index), 1);
            if body.endorsement_rule() != EndorsementRule::Single {
                if !self.is_up_to_its_author(index, body) && !self.is_founders_choice(statement, body) {
                    // More admins matter only for a majority.
                    let is_majority = body.endorsement_rule() == EndorsementRule::Majority;
                    let enough = if is_majority { usize::MAX } else { self.endorsements_at(at).max(3) };
                    required = self.required_by(body, self.admins(at).take(enough).count(), at);
                }
                self.required.insert(index, required);
            }
            let is_rightful = !self.void[index] && self.entitled(statement, body, at);
            let is_late = !is_rightful && self.is_late_work(statement, body, at);
            self.valid[index] = is_rightful || is_late;
            if is_rightful || is_late {
                let waits = self.widening_waits();
                self.index.note_valid(graph, index, required, |body| waits && body.waits_for_block());
            }
            if is_late {
                self.late.insert(index);
            } else if !self.late.is_empty() {
                self.late.remove(&index);
            }
        }
    }

    /// Returns how many of this number of admins must support a statement of this kind.
    fn required_by(&self, body: &Body, admins: usize, at: Viewpoint<'_>) -> usize {
        match body.endorsement_rule() {
            EndorsementRule::Majority => majority(admins),
            EndorsementRule::Endorsed => {
                // The tenants of a mesh did not choose its number of endorsements, so one operator cannot take their
                // nodes away.
                let is_removal =
                    matches!(body, Body::RemoveNode(_)) && self.has(Rule::NODE_REMOVAL_NEEDS_TWO) && admins >= 3;
                self.endorsements_at(at).max(if is_removal { 2 } else { 1 }).min(admins.max(1))
            }
            EndorsementRule::Single => 1,
        }
    }

    /// Returns the proposals that need the support of others than their author, except those that were in effect at the last
    /// archiving.
    pub(super) fn proposals(&self) -> impl Iterator<Item = Index> {
        self.required.keys().copied()
    }

    /// Returns the statements that lost their authority through a removal, directly or because they depended on another
    /// one.
    pub(super) fn all_quarantined(&self) -> impl Iterator<Item = Index> {
        self.quarantined.iter().copied()
    }

    /// Returns the valid endorsements of a proposal.
    pub fn endorsements_of(&self, proposal: Index) -> impl Iterator<Item = Index> {
        self.all_endorsements(proposal).filter(|endorsement| self.valid[*endorsement])
    }

    /// Returns true if a statement lost its authority through a removal, directly or because it depended on another
    /// one.
    pub fn is_quarantined(&self, index: Index) -> bool {
        self.quarantined.contains(&index)
    }

    /// Returns true if the author had the right to this statement according to its ancestors, but has lost it.
    pub fn is_late(&self, index: Index) -> bool {
        self.late.contains(&index)
    }

    /// Returns true if the author of a statement of a newer level had any right in the document. Only such statements
    /// count as signs of a newer version, because anyone can sign one, and outsiders must not stop a document from
    /// being served.
    pub(crate) fn has_standing(&self, index: Index) -> bool {
        let (at, author) = (Viewpoint::Before(index), self.graph.entries()[index].statement.author());
        !self.void[index] && self.has_any_right(&author, at)
    }

    /// Returns true if a statement is valid and, if it is a proposal, has taken effect.
    pub fn is_effective(&self, index: Index) -> bool {
        self.effective(index, Viewpoint::End)
    }

    /// Returns the support for a proposal.
    pub fn support(&self, index: Index) -> EndorsementStatus {
        self.support_at(index, Viewpoint::End)
    }

    /// Returns the persons whom the document's first statement names as admins.
    pub fn founders(&self) -> &[Person] {
        &self.founders
    }

    /// Returns true if a suspension of this person was not lifted. A removal does not end it.
    pub fn has_suspension(&self, who: &PrincipalId) -> bool {
        self.is_suspended(who, Viewpoint::End)
    }

    /// Returns the admins who are not suspended.
    pub fn active_admins(&self) -> BTreeSet<PrincipalId> {
        self.all_admins().into_iter().filter(|admin| !self.is_suspended(admin, Viewpoint::End)).collect()
    }

    /// Returns all admins, including suspended ones.
    pub fn all_admins(&self) -> BTreeSet<PrincipalId> {
        self.admins(Viewpoint::End).collect()
    }

    /// Returns the number of admins, including suspended ones, that the author of a statement had seen.
    pub(super) fn admins_before(&self, index: Index) -> usize {
        self.admins(Viewpoint::Before(index)).count()
    }

    /// Returns the number of admins that changes with the rule [`EndorsementRule::Endorsed`] need.
    pub fn endorsements(&self) -> usize {
        self.endorsements_at(Viewpoint::End)
    }

    /// Returns the tenant's nodes, as its admins described them.
    pub(crate) fn placements(&self) -> BTreeMap<NodeId, Placement> {
        self.placed(Viewpoint::End)
    }

    /// Returns the statement that created a keyring, if it is valid.
    pub fn keyring(&self, id: &KeyringId) -> Option<Index> {
        self.keyring_at(id, Viewpoint::End).map(|(index, _)| index)
    }

    /// Returns the number of statements that create a keyring, valid or not.
    pub(crate) fn creations_of(&self, id: &KeyringId) -> usize {
        self.index.keyrings.get(id).map_or(0, Vec::len)
    }

    /// Returns the statements in effect that took the right to lease from a node: displacements, and placements without
    /// the right.
    pub(super) fn expulsions(&self, node: &NodeId, at: Viewpoint<'_>) -> Vec<Index> {
        let Some(history) = self.index.placements.get(node) else { return Vec::new() };
        let is_without = |index: &Index| self.placement_in(*index).is_some_and(|placement| !placement.lessee);
        self.in_effect(&history.taken, at).chain(self.in_effect(&history.given, at).filter(is_without)).collect()
    }

    /// Returns true if an admin was removed by a removal that the author of the statement at `made` had not seen.
    pub(super) fn is_removed_since(&self, made: Index, who: &PrincipalId, at: Viewpoint<'_>) -> bool {
        self.index.admins.get(who).is_some_and(|history| self.denied(Some(made), &history.taken, at))
    }

    /// Returns true if `who` is an admin, even a suspended one, or may create keyrings in this namespace.
    pub(super) fn holds_namespace(&self, who: &PrincipalId, namespace: NamespaceId, at: Viewpoint<'_>) -> bool {
        self.is_any_admin(who, at) || self.may(who, Role::KeyringMaker, Scope::Namespace(namespace), at)
    }

    fn sees(&self, at: Viewpoint<'_>, index: Index) -> bool {
        #[cfg(test)]
        crate::state::tests::growth::count_step();
        match at {
            Viewpoint::Before(later) => {
                self.graph.precedes(index, later)
                    || (!self.as_claimed
                        && !mutant::is(Mutant::FormerAuthorCounts)
                        && self.blocks.since(index) < self.blocks.since(later))
            }
            Viewpoint::With(past) | Viewpoint::New(past, _) => {
                self.graph.is_in(index, past) || (!self.as_claimed && self.blocks.is_final(index))
            }
            Viewpoint::End => self.blocks.is_considered(index),
        }
    }

    fn support_at(&self, index: Index, at: Viewpoint<'_>) -> EndorsementStatus {
        if self.is_part_of_change(index) {
            return self.support_of_change(index);
        }
        self.present_support(index, at).unwrap_or_else(|| EndorsementStatus {
            persons: self.supporters(index, at, |_| true),
            required: self.required_for(index).unwrap_or(1),
        })
    }

    /// Returns the authors of a proposal, of its endorsements, and of those of equal proposals. Leaves out what was withdrawn,
    /// and signatures that `is_accepted` does not select.
    fn supporters(
        &self,
        index: Index,
        at: Viewpoint<'_>,
        is_accepted: impl Fn(Index) -> bool,
    ) -> BTreeSet<PrincipalId> {
        if self.is_withdrawn(index, at) {
            return BTreeSet::new();
        }
        let mut supporters = self.supporters_of_equal(index, at, &is_accepted);
        let endorsements = self.all_endorsements(index);
        let own = std::iter::once(index).chain(endorsements.filter(|endorsement| self.stands(*endorsement, at)));
        let own = own.filter(|signature| is_accepted(*signature));
        supporters.extend(own.map(|signature| self.graph.entries()[signature].statement.author()));
        supporters
    }

    /// Returns true if a proposal or an endorsement is valid, seen from `at`, and not withdrawn.
    fn stands(&self, signature: Index, at: Viewpoint<'_>) -> bool {
        self.sees(at, signature) && self.valid[signature] && !self.is_withdrawn(signature, at)
    }

    /// Returns true if the author withdrew a proposal or an endorsement while the proposal was pending.
    pub(super) fn is_withdrawn(&self, index: Index, at: Viewpoint<'_>) -> bool {
        let Some(withdrawals) = self.index.withdraw.get(&index) else { return false };
        let proposal = self.endorsed(index).unwrap_or(index);
        // Voters may have agreed on the next block because of the signature, so it counts until a block has the withdrawal.
        let waits = self.graph.entries()[proposal].statement.body().is_some_and(Body::replaces_voters);
        let counts = |withdrawal: &Index| {
            self.valid[*withdrawal] && self.sees(at, *withdrawal) && (!waits || self.blocks.is_final(*withdrawal))
        };
        !self.blocks.is_in_effect(proposal) && withdrawals.iter().any(counts)
    }

    fn effective(&self, index: Index, at: Viewpoint<'_>) -> bool {
        if !self.sees(at, index) || !self.valid[index] {
            return false;
        }
        // Most statements need only their author, and no block.
        let Some(required) = self.required_for(index) else { return true };
        match self.in_effect_by_block(index, at) {
            Some(is_effective) => is_effective,
            None => required <= 1 || self.support_at(index, at).suffices(),
        }
    }
}

impl AuthorityState {
    fn make_room(&mut self, statements: usize) {
        for column in [&mut self.valid, &mut self.settled, &mut self.void, &mut self.first.valid] {
            column.grow(statements);
        }
    }

    /// Resets these statements to their results of the first pass.
    fn reset_to_first_pass(&mut self, open: &[Index]) {
        (self.active_denials, self.revoked) = (InForce::default(), InForce::default());
        for index in open {
            (self.settled[*index], self.void[*index]) = (false, false);
            self.valid[*index] = self.first.valid[*index];
            if let Some(required) = self.first.required.get(index) {
                self.required.insert(*index, *required);
            }
        }
    }

    fn remember_first(&mut self, evaluated: &[Index]) {
        for index in evaluated {
            self.first.valid[*index] = self.valid[*index];
            if let Some(required) = self.required.get(index) {
                self.first.required.insert(*index, *required);
            }
        }
    }
}

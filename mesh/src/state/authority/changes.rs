//! Changes: chains of steps that admins endorse as one, and that one block applies together.
//!
//! A change's proposal is *open* until a block applies it, or until one of these closes it:
//!
//! - A block after the one that its author had read changes one of its objects. Otherwise, an old signature would count again
//!   after an object has returned to an earlier value.
//! - Its author withdraws it, or loses the right to propose.
//! - A restore happens that its author had not seen.
//! - It is older than signatures count.
//!
//! The signatures under open proposals with the same steps add up, and only admins have a vote. A withdrawal ends all of its
//! author's signatures for these steps, except the ones that build on it.
//!
//! A block applies single statements first, and then one change after another, by statement id. So at most one change of an object
//! applies. Explicit revocations do not wait for this: they act at once, and beat the steps that had not seen them (I4).

mod index;

use std::collections::BTreeMap;

use keymesh_wire::body::{Body, Role, Scope};
use keymesh_wire::ids::PrincipalId;
use keymesh_wire::kinds::{EndorsementRule, Signer};

pub(super) use self::index::{ChangeIndex, withdrawn_change};
use super::{Authority, EndorsementStatus, Rule, Viewpoint};
use crate::mutant::{self, Mutant};
use crate::state::graph::Index;

/// The open proposals with the same steps, and the admins who support them.
#[derive(Debug, Default)]
struct Group {
    proposals: Vec<Index>,
    /// One signature of each admin.
    supporters: BTreeMap<PrincipalId, Index>,
}

/// The changes that can still take effect.
#[derive(Debug, Default)]
pub(super) struct OpenChanges {
    groups: Vec<Group>,
    /// For each open proposal and its steps: the proposal, and its place in `groups`. Of several proposals that contain a step,
    /// this is the one with the most support.
    places: BTreeMap<Index, (Index, usize)>,
}

impl Authority<'_> {
    /// Returns true if a statement is a step or the proposal of a change.
    pub(super) fn is_part_of_change(&self, index: Index) -> bool {
        self.index.changes.contains(index)
    }

    /// Returns true if a step or the proposal of a change has not taken effect, and no open proposal contains it.
    pub fn is_closed(&self, index: Index) -> bool {
        self.is_part_of_change(index) && !self.blocks.is_in_effect(index) && self.open_place(index).is_none()
    }

    /// Returns the proposal that applied a step, or an open one that contains it.
    pub fn proposal_of_step(&self, step: Index) -> Option<Index> {
        let changes = &self.index.changes;
        let open = || self.open_place(step).filter(|_| changes.is_step(step)).map(|(proposal, _)| proposal);
        changes.applied_by(step).or_else(open)
    }

    /// Returns the steps of a change's proposal in their order, or nothing for other statements.
    pub fn steps_of(&self, proposal: Index) -> Vec<Index> {
        let mut steps: Vec<Index> = self.index.changes.steps_backwards(proposal).collect();
        steps.reverse();
        steps
    }

    /// Returns the open proposals that have the same steps as this open one, including itself, ordered by id.
    pub fn equal_changes(&self, proposal: Index) -> &[Index] {
        self.open_place(proposal).map_or(&[], |(_, place)| &self.open_changes().groups[place].proposals)
    }

    /// Returns the signatures of `who` under an open change and the equal ones, which are not withdrawn.
    pub fn signatures_under_change(&self, proposal: Index, who: &PrincipalId) -> Vec<Index> {
        let all = self.equal_changes(proposal).iter().flat_map(|equal| self.signatures(*equal));
        all.filter(|signature| self.author(*signature) == *who).collect()
    }

    /// Returns true if `who` may sign steps and proposals of changes.
    pub(super) fn may_propose(&self, who: &PrincipalId, at: Viewpoint<'_>) -> bool {
        self.is_tenant() && (self.is_admin(who, at) || self.holds(who, Role::Proposer, Scope::Tenant, at))
    }

    /// Returns true if a statement begins a change, or continues one whose earlier steps are valid.
    pub(super) fn is_linked(&self, index: Index) -> bool {
        let has_place = |body: &Body| match body.rights().signer {
            Signer::TenantAdminOr(rule) => self.has_place(rule, Viewpoint::Before(index)),
            _ => true,
        };
        self.is_part_of_change(index)
            && self.index.changes.previous(index).is_none_or(|previous| self.valid[previous])
            && self.graph.entries()[index].statement.body().is_some_and(has_place)
    }

    /// Returns the support for a step or the proposal of a change.
    pub(super) fn support_of_change(&self, index: Index) -> EndorsementStatus {
        let proposal = self.proposal_of_step(index).unwrap_or(index);
        let required = match self.graph.entries()[proposal].statement.signed_body() {
            Some(body) if !self.blocks.is_in_effect(proposal) => self.required_now(body),
            _ => self.required_for(proposal).unwrap_or(1),
        };
        EndorsementStatus { persons: self.support_under(proposal).into_keys().collect(), required }
    }

    /// Returns one signature of each admin who supports the change with this step. Returns nothing for other statements.
    pub fn signatures_of_step(&self, step: Index) -> Vec<Index> {
        self.proposal_of_step(step)
            .into_iter()
            .flat_map(|proposal| self.support_under(proposal).into_values())
            .collect()
    }

    /// Returns the admins who support the proposal of a change, each with a signature under it or an equal one.
    fn support_under(&self, proposal: Index) -> BTreeMap<PrincipalId, Index> {
        let Some(agreed) = self.index.changes.signatures_of_applied(proposal) else {
            let group = self.open_place(proposal).map(|(_, place)| &self.open_changes().groups[place]);
            return group.map(|group| group.supporters.clone()).unwrap_or_default();
        };
        // Admins can add their support to a decision in effect.
        let later = self.endorsements_of(proposal).filter(|one| self.is_after_effect(*one, proposal));
        later.chain(agreed.iter().copied()).map(|signature| (self.author(signature), signature)).collect()
    }

    /// Notes what the single statements of a block have changed, and then applies the changes that enough admins support.
    /// `new` are the statements that the block made final, and `agreed` the single proposals that it let take effect.
    pub(super) fn apply_changes(&mut self, number: u32, new: &[Index], agreed: &[Index]) {
        let (graph, now) = (self.graph, self.now());
        if !self.has(Rule::CHANGES_APPLY_TOGETHER) {
            return self.index.changes.forget_until(graph, number);
        }
        let is_restriction = |index: &Index| {
            let body = graph.entries()[*index].statement.signed_body();
            self.valid[*index] && body.is_some_and(|body| body.endorsement_rule() == EndorsementRule::Single)
        };
        let singles: Vec<Index> = new.iter().copied().filter(is_restriction).chain(agreed.iter().copied()).collect();
        self.index.changes.note_changed(graph, &singles, (number, now));
        self.note_replacements(agreed, now);
        let mut waiting: Vec<Index> =
            self.blocks.waiting.iter().copied().filter(|index| self.is_part_of_change(*index)).collect();
        waiting.sort_by_key(|index| graph.entries()[*index].statement.id());
        let mut changed = Vec::new();
        for proposal in waiting.iter().copied() {
            if !self.is_agreed(proposal) {
                continue;
            }
            changed.extend(self.apply_change(number, proposal));
            if !mutant::is(Mutant::RivalChangesApply) {
                self.index.changes.note_changed(graph, &std::mem::take(&mut changed), (number, now));
            }
        }
        waiting.retain(|proposal| self.open_place(*proposal).is_none());
        for proposal in waiting {
            self.blocks.waiting.remove(&proposal);
        }
    }

    /// Lets the steps of a proposal take effect, and returns them. The equal proposals count as applied, too.
    fn apply_change(&mut self, number: u32, proposal: Index) -> Vec<Index> {
        let signatures: Vec<Index> = self.support_under(proposal).into_values().collect();
        let (graph, steps, equal) = (self.graph, self.steps_of(proposal), self.equal_changes(proposal).to_vec());
        for index in steps.iter().chain(&equal) {
            self.blocks.outcomes.insert(*index, number);
            self.index.back(graph, *index);
        }
        self.index.changes.note_applied(proposal, &equal, &signatures);
        steps
    }

    /// Lets statements count as if admins had agreed on them in a block, for a preview.
    pub(in crate::state) fn assume(&mut self, statements: impl Iterator<Item = Index>) {
        let (graph, number) = (self.graph, self.blocks.number() + 1);
        for index in statements {
            self.valid[index] = true;
            self.blocks.outcomes.insert(index, number);
            self.index.back(graph, index);
        }
    }

    fn open_place(&self, index: Index) -> Option<(Index, usize)> {
        self.index.changes.is_current(index).then(|| self.open_changes().places.get(&index).copied())?
    }

    fn open_changes(&self) -> &OpenChanges {
        self.held.open_changes.get_or_init(|| {
            let groups = self.index.changes.current_proposals().into_iter().map(|equal| self.group(equal));
            let mut groups: Vec<Group> = groups.collect();
            groups.sort_by_key(|group| std::cmp::Reverse(group.supporters.len()));
            let mut places = BTreeMap::new();
            for (place, group) in groups.iter().enumerate() {
                for proposal in group.proposals.iter().copied() {
                    for index in std::iter::once(proposal).chain(self.index.changes.steps_backwards(proposal)) {
                        // Proposals can share their first steps.
                        if places.contains_key(&index) {
                            break;
                        }
                        places.insert(index, (proposal, place));
                    }
                }
            }
            OpenChanges { groups, places }
        })
    }

    /// Returns the open ones among equal proposals whose objects have not changed.
    fn group(&self, equal: Vec<Index>) -> Group {
        let mut proposals: Vec<Index> = equal.iter().copied().filter(|proposal| self.is_open(*proposal)).collect();
        proposals.sort_by_key(|index| self.graph.entries()[*index].statement.id());
        let lenders = if mutant::is(Mutant::ClosedChangeLends) { &equal } else { &proposals };
        let has_vote = |who: &PrincipalId| self.blocks.is_active_admin(who) || mutant::is(Mutant::ProposerVotes);
        let signatures = lenders.iter().flat_map(|proposal| self.signatures(*proposal));
        let supporters =
            signatures.map(|signature| (self.author(signature), signature)).filter(|(who, _)| has_vote(who)).collect();
        Group { proposals, supporters }
    }

    fn is_open(&self, proposal: Index) -> bool {
        let block = self.index.changes.block_of(proposal).map(|block| &self.graph.entries()[block].statement);
        (!self.blocks.is_final(proposal) || self.blocks.waiting.contains(&proposal))
            && !self.blocks.is_in_effect(proposal)
            && (block.is_some_and(|block| self.blocks.has_block(block)) || mutant::is(Mutant::AnyBlockNamed))
            && self.is_signed(proposal, proposal)
            && self.may_propose(&self.author(proposal), Viewpoint::End)
            && (!self.ends_with_restore(proposal) || mutant::is(Mutant::ChangeSurvivesRestore))
    }

    /// Returns a proposal and its endorsements, as far as they count.
    fn signatures(&self, proposal: Index) -> impl Iterator<Item = Index> {
        let all = std::iter::once(proposal).chain(self.all_endorsements(proposal));
        all.filter(move |signature| self.is_signed(*signature, proposal))
    }

    /// Returns true if a signature under a proposal is valid, recent, and not withdrawn.
    fn is_signed(&self, signature: Index, proposal: Index) -> bool {
        let ends_it = |withdrawal: &Index| {
            let names_it = || self.index.withdraw.get(&signature).is_some_and(|all| all.contains(withdrawal));
            self.valid[*withdrawal]
                && (self.blocks.is_considered(*withdrawal) || mutant::is(Mutant::OpenWithdrawalCounts))
                && !self.graph.precedes(*withdrawal, signature)
                && (!mutant::is(Mutant::WithdrawalEndsOneSignature) || names_it())
        };
        self.valid[signature]
            && self.blocks.is_considered(signature)
            && self.blocks.is_fresh(signature)
            && !self.index.changes.withdrawals(proposal, self.author(signature)).iter().rev().any(ends_it)
    }

    fn is_after_effect(&self, endorsement: Index, proposal: Index) -> bool {
        self.blocks.took_effect_in(proposal).is_some_and(|block| block < self.blocks.since(endorsement))
    }

    fn author(&self, index: Index) -> PrincipalId {
        self.graph.entries()[index].statement.author()
    }
}

//! Changes: chains of steps that take effect together, derived from the documented rules by searching the whole log.
//!
//! No scenario keeps a change open for 30 days, so this leaves out that nodes forget older changes of objects.

use std::collections::BTreeSet;

use keymesh_wire::body::{Body, Role, Scope};
use keymesh_wire::ids::PrincipalId;

use super::{Needs, Rights, Viewpoint, needs};

impl<'s> Rights<'s> {
    /// Returns the statement that a step or the proposal of a change follows, if that is one of its parents.
    fn followed(&self, place: usize) -> Option<usize> {
        let follows = match self.log.at(place).signed_body()? {
            Body::Step(step) => step.follows,
            Body::ProposeChange(proposal) => proposal.follows,
            _ => return None,
        };
        self.log.place(&follows).filter(|_| self.log.at(place).parents().contains(&follows))
    }

    /// Returns the steps before a proposal, the last one first, and then the block that they name.
    fn chain(&self, proposal: usize) -> Vec<usize> {
        std::iter::successors(self.followed(proposal), |place| self.followed(*place)).collect()
    }

    pub(crate) fn steps_of(&self, proposal: usize) -> Vec<usize> {
        self.chain(proposal).into_iter().filter(|place| self.log.at(*place).is_step()).collect()
    }

    fn may_propose(&self, from: Viewpoint<'s>, who: &PrincipalId) -> bool {
        self.is_at_level_6() && !self.first_nodes.is_empty() && self.may(from, who, Role::Proposer, Scope::Tenant)
    }

    /// Returns true if the author of a step or of a change's proposal had the right to it.
    pub(super) fn may_continue_change(&self, stage: usize, place: usize) -> bool {
        let (from, who) = (self.before(stage, place), self.log.author(place));
        let (Some(previous), is_step) = (self.followed(place), self.log.at(place).is_step()) else { return false };
        let target = |place: usize| self.log.body(place).and_then(Body::step_target);
        let is_linked = match self.log.at(previous).signed_body() {
            Some(Body::Block(_)) => is_step,
            Some(Body::Step(_)) => {
                self.log.author(previous) == who
                    && self.holds(stage, previous)
                    && (!is_step || target(previous) < target(place))
            }
            _ => false,
        };
        let scope = match self.log.body(place) {
            Some(Body::AssignRoles(new)) => new.scope,
            Some(Body::AddClient(new)) => Scope::Keyring(new.keyring),
            Some(Body::RevokeClient(gone)) => Scope::Keyring(gone.keyring),
            _ => Scope::Tenant,
        };
        is_linked && self.around(from, scope).is_some() && self.may_propose(from, &who)
    }

    /// Returns true if the proposal of a change can still take effect.
    pub(crate) fn is_open_change(&self, proposal: usize) -> bool {
        let Some(settled) = &self.settled else { return false };
        let read = self.chain(proposal).last().and_then(|block| settled.number_of(*block));
        let Some(read) = read.filter(|read| *read >= settled.raised_to_level_6) else { return false };
        let targets = |place: usize| self.log.body(place).map(Body::targets).unwrap_or_default();
        let own: BTreeSet<_> = self.steps_of(proposal).into_iter().flat_map(targets).collect();
        let is_single = |place: usize| self.log.at(place).signed_body().is_some_and(|body| needs(body) == Needs::One);
        let changed_in =
            |place: usize| if is_single(place) { settled.since.get(&place) } else { settled.effect.get(&place) };
        let is_rival =
            |place: &usize| changed_in(*place) > Some(&read) && targets(*place).iter().any(|one| own.contains(one));
        let is_before_restore =
            settled.restored.as_ref().is_some_and(|restored| !self.log.ancestors(proposal).has(restored.place));
        (!settled.finals.has(proposal) || settled.waiting.contains(&proposal))
            && self.signs_change(proposal, proposal)
            && self.may_propose(self.now(), &self.log.author(proposal))
            && !is_before_restore
            && !settled.counting.keys().any(is_rival)
    }

    /// Returns the known proposals that have the same steps as this one.
    fn with_same_steps(&self, proposal: usize) -> Vec<usize> {
        let bodies =
            |proposal: usize| self.steps_of(proposal).into_iter().map(|step| self.log.body(step)).collect::<Vec<_>>();
        self.known_of("propose-change").filter(|other| bodies(*other) == bodies(proposal)).collect()
    }

    /// Returns the open proposals that have the same steps as this one.
    pub(crate) fn equal_changes(&self, proposal: usize) -> Vec<usize> {
        self.with_same_steps(proposal).into_iter().filter(|other| self.is_open_change(*other)).collect()
    }

    fn with_endorsements(&self, proposals: Vec<usize>) -> Vec<usize> {
        proposals.into_iter().flat_map(|proposal| self.log.endorsements(proposal).chain([proposal])).collect()
    }

    fn signs_change(&self, signature: usize, proposal: usize) -> bool {
        let signatures = self.with_endorsements(self.with_same_steps(proposal));
        let mut withdrawals = signatures.into_iter().flat_map(|signature| self.log.withdrawals(signature));
        let ends_it = |withdrawal: usize| {
            self.log.author(withdrawal) == self.log.author(signature)
                && self.is_counted(withdrawal)
                && !self.log.ancestors(signature).has(withdrawal)
        };
        self.is_counted(signature)
            && self.settled.as_ref().is_some_and(|settled| settled.is_fresh(signature))
            && !withdrawals.any(ends_it)
    }

    /// Returns true if enough admins support an open change that has this step or proposal.
    pub(crate) fn is_agreed_change(&self, place: usize) -> bool {
        let Some(settled) = &self.settled else { return false };
        let has_enough = |proposal: usize| {
            let signatures = self.with_endorsements(self.equal_changes(proposal)).into_iter();
            let signers = signatures.filter(|one| self.signs_change(*one, proposal)).map(|one| self.log.author(one));
            let admins: BTreeSet<PrincipalId> = signers.filter(|who| settled.admins.get(who) == Some(&false)).collect();
            admins.len() >= self.endorsements().min(settled.admins.len().max(1))
        };
        let mut with_it =
            self.known_of("propose-change").filter(|one| *one == place || self.steps_of(*one).contains(&place));
        with_it.any(|proposal| self.is_open_change(proposal) && has_enough(proposal))
    }
}

//! Determines who had which right (I2) and which statements are void (I4), by recursion over ancestors.
//!
//! A statement's right follows from its ancestors and from the active denials. Denials are settled in stages. Each
//! stage relies only on those below:
//!
//! - Stage 0: no denial is active. Decides removals of admins and their endorsements permanently.
//! - Stage 1: removals in effect are active. Decides suspensions permanently.
//! - Stage 2: all suspensions are also active that were not lifted.
//! - Stage 3: revoked roles do not count for statements whose author had not seen the revocation.
//! - Stage 4: displacements of nodes are also active. Decides everything else.
//!
//! Within a stage, a statement's right does not depend on the reader, so results are cached by stage and statement.
//!
//! Once there are blocks ([`super::blocks`]), all of this applies only to statements that are in none of them. A block
//! can raise the document to level 3, whose rules apply to later statements. [`super::roles`] contains the rules of
//! roles, [`super::voters`] those of the mesh's nodes.

mod changes;
mod entitlements;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use keymesh_wire::body::{Body, KeyState, Placement, Role, Scope};
use keymesh_wire::ids::{KeyringId, NamespaceId, NodeId, PrincipalId, StatementId};
use keymesh_wire::suite::Level;
use keymesh_wire::time::WallTime;

use super::blocks::{Settled, declared, growing, replaces_voters};
use super::restores::Restored;
use super::roles::RoleAssignment;
use super::statement_log::{STRANGE, Set, StatementLog};

/// The highest stage, which decides everything that lower ones do not.
const LAST: usize = 4;

/// The number of admins that must support a kind of statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Needs {
    One,
    AsMany,
    Majority,
}

fn needs(body: &Body) -> Needs {
    match body {
        Body::AddAdmin(_)
        | Body::RemoveAdmin(_)
        | Body::LiftSuspension(_)
        | Body::ProposeRoot(_)
        | Body::ReshareRoot(_)
        | Body::DeclareLost(_)
        | Body::SetEndorsements(_)
        | Body::NameVoters(_)
        | Body::Resume(_)
        | Body::Restore(_)
        | Body::NameHolders(_)
        | Body::ReplaceRoot(_)
        | Body::RetireRoot(_)
        | Body::RetireTenant
        | Body::WaiveDenials(_)
        | Body::AcceptProvider(_)
        | Body::UseMasks(_)
        | Body::UndoDeactivations(_)
        | Body::AdoptLevel(_) => Needs::Majority,
        Body::AdmitNode(_)
        | Body::SetFleet(_)
        | Body::RemoveNode(_)
        | Body::PlaceNode(_)
        | Body::DisplaceNode(_)
        | Body::Grant(_)
        | Body::Delegate(_)
        | Body::SetQuota(_)
        | Body::SetPolicy(_)
        | Body::TrustEvidence(_)
        | Body::Lift(_)
        | Body::BeginHistory(_)
        | Body::AssignRoles(_)
        | Body::ForgetInstances(_)
        | Body::SetMaxAge(_)
        | Body::RequireBackup(_)
        | Body::SetInheritance(_)
        | Body::LendKey(_)
        | Body::SetOwner(_)
        | Body::Step(_)
        | Body::ProposeChange(_)
        | Body::SetName(_)
        | Body::ReplaceAgents(_)
        | Body::EndVersion(_)
        | Body::AddClient(_) => Needs::AsMany,
        Body::SetKeyState(change) if change.state == KeyState::Destroyed => Needs::AsMany,
        Body::WaiveProof(waiver) if waiver.until.is_some() => Needs::AsMany,
        Body::WaiveBackup(Some(_)) => Needs::AsMany,
        _ => Needs::One,
    }
}

/// Returns true if a kind of statement widens rights or cannot be undone, so that it waits for a block.
pub(crate) fn widens(body: &Body) -> bool {
    let takes_away = matches!(
        body,
        Body::RemoveAdmin(_) | Body::DisplaceNode(_) | Body::RemoveNode(_) | Body::DeclareLost(_) | Body::Restore(_)
    );
    needs(body) != Needs::One && !takes_away && !matches!(body, Body::WaiveProof(_) | Body::WaiveBackup(_))
}

/// The active denials, by index.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct ActiveDenials {
    removals: BTreeSet<usize>,
    suspensions: BTreeSet<usize>,
    revocations: BTreeSet<usize>,
    displacements: BTreeSet<usize>,
}

/// Cached results: for each combination of active denials, the statements' rights.
#[derive(Debug, Default)]
pub struct Memory {
    numbers: BTreeMap<ActiveDenials, usize>,
    answers: BTreeMap<(usize, usize), bool>,
    settled: BTreeMap<(usize, usize), Arc<Settled>>,
}

impl Memory {
    /// Returns the result of a block with this number and proposal.
    pub(crate) fn settled(&self, number: usize, block: usize) -> Option<Arc<Settled>> {
        self.settled.get(&(number, block)).cloned()
    }

    /// Caches the result of a block.
    pub(crate) fn remember(&mut self, number: usize, block: usize, settled: Arc<Settled>) {
        self.settled.insert((number, block), settled);
    }
}

/// The viewpoint from which a question is answered.
#[derive(Debug, Clone, Copy)]
pub(super) struct Viewpoint<'s> {
    pub(super) stage: usize,
    seen: &'s Set,
    /// The statement whose ancestors are in `seen`, or `None` if `seen` contains everything that is known now.
    pub(super) act: Option<usize>,
}

/// Evaluates a set of statements of a document.
#[derive(Debug)]
pub struct Rights<'s> {
    pub(super) log: &'s StatementLog,
    memory: &'s RefCell<Memory>,
    known: &'s Set,
    stages: Vec<(ActiveDenials, usize)>,
    founders: Vec<PrincipalId>,
    pub(super) first_nodes: Vec<Placement>,
    needed_endorsements: usize,
    pub(super) settled: Option<Arc<Settled>>,
    /// True while statements are evaluated only by what their authors had seen, as if there were no blocks or denials.
    pub(super) claimed: Cell<bool>,
}

impl<'s> Rights<'s> {
    /// Evaluates the statements in `known` after the last block, `settled`. The set must contain the parents of all its
    /// statements.
    pub fn on(
        log: &'s StatementLog,
        memory: &'s RefCell<Memory>,
        known: &'s Set,
        settled: Option<Arc<Settled>>,
    ) -> Self {
        let (founders, first_nodes, needed_endorsements) = match log.body(0) {
            Some(Body::MeshGenesis(begin)) => (&begin.founders, Vec::new(), begin.endorsements),
            Some(Body::TenantGenesis(begin)) => (&begin.admins, begin.nodes.clone(), begin.endorsements),
            _ => unreachable!("a log begins with a genesis"),
        };
        let founders = founders.iter().map(|person| person.principal).collect();
        let mut rights = Self {
            log,
            memory,
            known,
            stages: Vec::new(),
            founders,
            first_nodes,
            needed_endorsements: usize::from(needed_endorsements),
            settled,
            claimed: Cell::new(false),
        };
        let mut standing = ActiveDenials::default();
        rights.settle(&standing);
        standing.removals = rights.open_of("remove-admin").filter(|r| rights.passed(rights.now(), *r)).collect();
        rights.settle(&standing);
        rights.settle(&standing);
        loop {
            let more: Vec<usize> = rights
                .open_of("suspend-admin")
                .filter(|s| !standing.suspensions.contains(s) && rights.holds(2, *s))
                .filter(|s| !rights.is_lifted(rights.now(), *s))
                .collect();
            if more.is_empty() {
                break;
            }
            standing.suspensions.extend(more);
            rights.stages.pop();
            rights.settle(&standing);
        }
        standing.revocations =
            rights.open_of("revoke-grant").filter(|r| !log.at(*r).is_step() && rights.holds(2, *r)).collect();
        rights.settle(&standing);
        standing.displacements = rights.open_of("displace-node").filter(|d| rights.passed(rights.now(), *d)).collect();
        rights.settle(&standing);
        rights
    }

    fn settle(&mut self, standing: &ActiveDenials) {
        let mut memory = self.memory.borrow_mut();
        let next = memory.numbers.len();
        let number = *memory.numbers.entry(standing.clone()).or_insert(next);
        drop(memory);
        self.stages.push((standing.clone(), number));
    }

    /// Returns the known statements of a kind.
    pub(crate) fn known_of(&self, kind: &str) -> impl Iterator<Item = usize> + use<'s> {
        let known = self.known;
        self.log.of_kind(kind).filter(|place| known.has(*place)).collect::<Vec<_>>().into_iter()
    }

    /// Returns the known statements of a kind that are in no block.
    fn open_of(&self, kind: &str) -> impl Iterator<Item = usize> + use<'s> {
        let open: Vec<usize> = self.known_of(kind).filter(|place| self.block_of(*place).is_none()).collect();
        open.into_iter()
    }

    /// Returns the number of the block that made a statement final.
    pub(super) fn block_of(&self, place: usize) -> Option<usize> {
        self.settled.as_ref().and_then(|settled| settled.since.get(&place).copied())
    }

    /// Returns true if a statement is visible from a viewpoint: it is an ancestor, or became final earlier.
    pub(super) fn sees(&self, from: Viewpoint<'s>, place: usize) -> bool {
        let came_before = |act: usize| match (self.block_of(place), self.block_of(act)) {
            (Some(earlier), Some(later)) => earlier < later,
            (Some(_), None) => true,
            (None, _) => false,
        };
        from.seen.has(place) || (!self.claimed.get() && from.act.is_some_and(came_before))
    }

    pub(super) fn now(&self) -> Viewpoint<'s> {
        Viewpoint { stage: self.stages.len() - 1, seen: self.known, act: None }
    }

    pub(super) fn before(&self, stage: usize, act: usize) -> Viewpoint<'s> {
        Viewpoint { stage, seen: self.log.ancestors(act), act: Some(act) }
    }

    /// Returns true if a block has raised the document to level 3.
    pub fn is_at_level_3(&self) -> bool {
        self.settled.as_ref().is_some_and(|settled| settled.is_at_level_3)
    }

    /// Returns true if a block has raised the document to level 4.
    pub(super) fn is_at_level_4(&self) -> bool {
        self.settled.as_ref().is_some_and(|settled| settled.is_at_level_4)
    }

    pub(super) fn is_at_level_7(&self) -> bool {
        self.settled.as_ref().is_some_and(|settled| settled.is_at_level_7)
    }

    /// Returns true if a block has raised the document to level 6.
    pub(super) fn is_at_level_6(&self) -> bool {
        self.settled.as_ref().is_some_and(|settled| settled.is_at_level_6)
    }

    /// Returns true if a block or a restore has raised the document to level 5.
    pub(super) fn is_at_level_5(&self) -> bool {
        self.settled.as_ref().is_some_and(|settled| settled.is_at_level_5)
    }

    /// Returns the number of blocks.
    pub fn blocks(&self) -> usize {
        self.settled.as_ref().map_or(0, |settled| settled.number())
    }

    /// Returns the nodes that vote on the next block, once there is one.
    pub fn voters(&self) -> BTreeSet<NodeId> {
        self.settled.iter().flat_map(|settled| settled.members()).copied().collect()
    }

    /// Returns the active revocations of roles.
    pub(super) fn revocations(&self, stage: usize) -> &BTreeSet<usize> {
        &self.stages[stage].0.revocations
    }

    // ---- results for everything that is known ----

    /// Returns true if the author of a known statement had the right to it.
    pub(crate) fn is_rightful(&self, place: usize) -> bool {
        self.holds(LAST, place)
    }

    /// Returns true if the author of a known statement had the right to it, or would have had it without any denial.
    pub(crate) fn was_ever_rightful(&self, place: usize) -> bool {
        match &self.settled {
            Some(settled) if settled.finals.has(place) => settled.ever.contains(&place),
            _ => self.holds(0, place) || self.holds(LAST, place),
        }
    }

    /// Returns true if a statement counts only because its author had the right to it according to its ancestors.
    pub(crate) fn is_late(&self, place: usize) -> bool {
        match self.settled.as_ref().filter(|settled| settled.finals.has(place)) {
            Some(settled) => settled.counting.get(&place) == Some(&true),
            None => self.holds(LAST, place) && !self.has_the_right(LAST, place),
        }
    }

    /// Returns true if there is a block.
    pub(crate) fn has_blocks(&self) -> bool {
        self.settled.is_some()
    }

    /// Returns true if a statement needs endorsements of its own.
    pub(crate) fn is_proposal(&self, place: usize) -> bool {
        !self.log.at(place).is_step() && self.log.body(place).is_some_and(|body| needs(body) != Needs::One)
    }

    /// Returns true if enough of the current admins support a proposal, so that only a block is missing.
    pub(crate) fn is_agreed(&self, place: usize) -> bool {
        if self.log.is_of_change(place) {
            return self.is_agreed_change(place);
        }
        let Some(settled) = &self.settled else { return false };
        let can_come = !settled.finals.has(place) || settled.waiting.contains(&place);
        can_come && self.waits(place) && self.has_enough(place)
    }

    /// Returns true if enough of the admins after the last block support a proposal.
    pub(crate) fn has_enough(&self, place: usize) -> bool {
        self.is_backed(self.now(), place)
    }

    fn is_backed(&self, from: Viewpoint<'s>, place: usize) -> bool {
        let (Some(settled), Some(body)) = (&self.settled, self.log.body(place)) else { return false };
        if self.is_withdrawn(from, place) || self.is_abandoned(place) {
            return false;
        }
        if self.is_personal(from.stage, place) {
            return settled.is_fresh(place) && self.may_alone(self.now(), &self.log.author(place), body);
        }
        let is_fresh = |voice: usize| match replaces_voters(body) {
            true => settled.is_recent(self.log, voice),
            false => settled.is_fresh(voice),
        };
        let counts = |voice: &usize| {
            let suspended = settled.admins.get(&self.log.author(*voice));
            is_fresh(*voice) && suspended.is_some_and(|suspended| !suspended || matches!(body, Body::RemoveAdmin(_)))
        };
        let voices = self.signatures(from, place).into_iter().filter(counts);
        let behind: BTreeSet<PrincipalId> = voices.map(|voice| self.log.author(voice)).collect();
        let admins = settled.admins.len();
        let needed = match needs(body) {
            Needs::One => 1,
            // The tenants of a mesh did not choose how many operators a change needs.
            Needs::AsMany if matches!(body, Body::RemoveNode(_)) && settled.is_at_level_3 && admins >= 3 => {
                self.needed_endorsements(self.now()).clamp(2, admins)
            }
            Needs::AsMany => self.needed_endorsements(self.now()).min(admins.max(1)),
            Needs::Majority => admins / 2 + 1,
        };
        behind.len() >= needed
    }

    /// Returns the signatures under a proposal: its own, its endorsements and, at level 3, those of equal proposals whose
    /// authors had seen the same.
    pub(super) fn signatures(&self, from: Viewpoint<'s>, place: usize) -> Vec<usize> {
        let counts = |voice: &usize| {
            self.sees(from, *voice) && self.holds(from.stage, *voice) && !self.is_withdrawn(from, *voice)
        };
        let all = std::iter::once(place).chain(self.equal_to(place).into_iter().filter(counts));
        all.flat_map(|proposal| std::iter::once(proposal).chain(self.log.endorsements(proposal).filter(counts)))
            .collect()
    }

    /// Returns the proposals that add up with one: they are equal, and both are pending or took effect together.
    fn equal_to(&self, place: usize) -> Vec<usize> {
        let Some(settled) = self.settled.as_ref().filter(|settled| settled.is_at_level_3) else { return Vec::new() };
        let Some(body) = self.log.body(place) else { return Vec::new() };
        // Each of these would be carried out.
        if matches!(body, Body::ProposeRoot(_) | Body::ReshareRoot(_)) {
            return Vec::new();
        }
        let is_equal = |other: &usize| {
            *other != place
                && self.log.body(*other) == Some(body)
                && settled.effect.get(other) == settled.effect.get(&place)
                && self.log.saw_the_same(*other, place)
        };
        self.log.of_kind(body.kind()).filter(is_equal).collect()
    }

    /// Returns true if the author took back a proposal or an endorsement while the proposal was pending. If it replaces
    /// voters, the withdrawal has to be in a block.
    fn is_withdrawn(&self, from: Viewpoint<'s>, place: usize) -> bool {
        let Some(settled) = &self.settled else { return false };
        let Some(proposal) = self.proposal_of(place) else { return false };
        let waits = self.log.body(proposal).is_some_and(replaces_voters);
        let counts = |w: usize| self.sees(from, w) && self.holds(from.stage, w) && (!waits || settled.finals.has(w));
        !settled.effect.contains_key(&proposal) && self.log.withdrawals(place).any(counts)
    }

    /// Returns true if the author of a pending proposal has lost the right to it, so that others cannot complete it.
    fn is_abandoned(&self, place: usize) -> bool {
        let Some(settled) = self.settled.as_ref().filter(|settled| settled.is_at_level_4) else { return false };
        let (author, Some(body)) = (self.log.author(place), self.log.body(place)) else { return true };
        if self.is_personal(self.now().stage, place) {
            return !self.may_alone(self.now(), &author, body);
        }
        match settled.admins.get(&author) {
            Some(suspended) => *suspended && !matches!(body, Body::RemoveAdmin(_)),
            None => true,
        }
    }

    /// Returns true if the holder of a role is suspended as an admin, or was removed without the author of the role having
    /// seen that.
    pub(super) fn is_denied_as_admin(&self, from: Viewpoint<'s>, given: &RoleAssignment) -> bool {
        let who = given.what.0;
        self.suspended(from).contains(&who)
            || self.log.of_kind("remove-admin").any(|removal| {
                matches!(self.log.body(removal), Some(Body::RemoveAdmin(gone)) if *gone == who)
                    && !self.log.ancestors(given.place).has(removal)
                    && self.passed(from, removal)
            })
    }

    /// Returns the proposal that a statement endorses, or the statement itself.
    fn proposal_of(&self, place: usize) -> Option<usize> {
        match self.log.body(place) {
            Some(Body::Endorse(target)) => self.log.place(target),
            _ => Some(place),
        }
    }

    /// Returns true if a principal is an admin, even a suspended one, or may create keyrings in a namespace.
    pub(crate) fn rules(&self, who: &PrincipalId, namespace: NamespaceId) -> bool {
        self.admins_from(self.now()).contains(who)
            || self.may(self.now(), who, Role::KeyringMaker, Scope::Namespace(namespace))
    }

    /// Returns true if a known statement is valid and has enough support.
    pub fn counts(&self, place: usize) -> bool {
        self.known.has(place) && self.passed(self.now(), place)
    }

    /// Returns true if a known statement is valid, regardless of its support.
    pub(crate) fn is_counted(&self, place: usize) -> bool {
        self.known.has(place) && self.is_rightful(place)
    }

    /// Returns true if a known, valid statement lacks support and was not withdrawn.
    pub(crate) fn waits(&self, place: usize) -> bool {
        if self.log.is_of_change(place) {
            let first = || self.equal_changes(place).into_iter().min_by_key(|proposal| self.log.id(*proposal));
            return self.is_proposal(place) && first() == Some(place);
        }
        self.log.body(place).is_some_and(|body| needs(body) != Needs::One)
            && self.is_rightful(place)
            && !self.counts(place)
            && !self.is_withdrawn(self.now(), place)
            && !self.is_abandoned(place)
    }

    /// Returns the admins. The value is true for suspended ones.
    pub fn admins(&self) -> BTreeMap<PrincipalId, bool> {
        let suspended = self.suspended(self.now());
        self.admins_from(self.now()).into_iter().map(|admin| (admin, suspended.contains(&admin))).collect()
    }

    /// Returns the number of admins that a statement's author had seen.
    pub(crate) fn admins_before(&self, place: usize) -> usize {
        self.admins_from(self.before(LAST, place)).len()
    }

    /// Returns the tenant's nodes.
    pub fn nodes(&self) -> BTreeMap<NodeId, Placement> {
        self.placed(self.now())
    }

    /// Returns the custodians whose shares are permanently lost. Once there are blocks, only declarations in a block
    /// count.
    pub fn lost(&self) -> BTreeSet<NodeId> {
        let named = self.declarations().flat_map(|place| declared(self.log, place));
        named.chain(self.settled.iter().flat_map(|settled| settled.left_behind())).copied().collect()
    }

    fn declarations(&self) -> impl Iterator<Item = usize> {
        self.known_of("declare-lost").filter(|place| match &self.settled {
            Some(settled) => settled.effect.contains_key(place),
            None => self.counts(*place),
        })
    }

    /// Returns the sets of lost custodians with which votes on epochs and machines may be counted: the present one and, from
    /// level 5 on, the one after each earlier declaration.
    pub(crate) fn losses(&self) -> Vec<BTreeSet<NodeId>> {
        let mut earlier: Vec<usize> = self.declarations().filter(|_| self.is_at_level_5()).collect();
        earlier.sort_by_key(|place| (self.in_effect_since(*place), self.log.height(*place), self.log.id(*place)));
        [growing(self.log, BTreeSet::new(), earlier.into_iter()), vec![self.lost()]].concat()
    }

    /// Returns true if a restore has replaced a node. For the statements that it keeps, it has not.
    pub(super) fn is_left_behind(&self, from: Viewpoint<'s>, node: &NodeId) -> bool {
        self.restored().is_some_and(|restored| {
            restored.left_behind.contains(node) && !from.act.is_some_and(|act| restored.kept.has(act))
        })
    }

    /// Returns the restore that the document followed.
    pub(crate) fn restored(&self) -> Option<&Restored> {
        self.settled.as_ref()?.restored.as_ref()
    }

    /// Returns the reshares in effect in which recovery holders deal, the last decision at the end.
    pub(crate) fn recoveries(&self) -> BTreeSet<(u64, StatementId)> {
        let recovers = |place: &usize| match self.log.body(*place) {
            Some(Body::ReshareRoot(change)) => change.recovery.is_some(),
            _ => false,
        };
        let changes = self.known_of("reshare-root").filter(|place| recovers(place) && self.counts(*place));
        changes.map(|place| (self.log.height(place), self.log.id(place))).collect()
    }

    /// Returns the number of admins that a guarded change needs.
    pub(crate) fn endorsements(&self) -> usize {
        self.needed_endorsements(self.now())
    }

    /// Returns the time of the block in which a proposal took effect.
    pub(crate) fn took_effect(&self, place: usize) -> Option<WallTime> {
        self.settled.as_ref().and_then(|settled| settled.took_effect(place))
    }

    /// Returns the number of the block in which a proposal took effect.
    pub(crate) fn in_effect_since(&self, place: usize) -> Option<usize> {
        self.settled.as_ref()?.effect.get(&place).copied()
    }

    /// Returns the time of the block that made a statement final.
    pub(crate) fn final_since(&self, place: usize) -> Option<WallTime> {
        let settled = self.settled.as_ref()?;
        Some(settled.time_after(Some(*settled.since.get(&place)?)))
    }

    /// From level 5 on, keeps those of several creations with one id that became final first.
    pub(crate) fn of_earliest_block(&self, mut made: Vec<usize>) -> Vec<usize> {
        let block = |place: &usize| self.settled.as_ref().and_then(|settled| settled.since.get(place).copied());
        let earliest = made.iter().filter_map(block).min();
        made.retain(|place| !self.is_at_level_5() || block(place) == earliest);
        made
    }

    /// Returns the time of the last block.
    pub(crate) fn clock(&self) -> WallTime {
        self.time(self.now())
    }

    /// Returns the time at which custodians confirmed a proposal.
    pub(crate) fn confirmed(&self, place: usize) -> Option<WallTime> {
        self.settled.as_ref().and_then(|settled| settled.confirmed(place))
    }

    /// Returns the statement that creates a keyring.
    pub fn keyring(&self, keyring: &KeyringId) -> Option<usize> {
        self.keyring_from(self.now(), keyring)
    }

    /// Returns the known statements of a newer level whose authors have a right in the document.
    pub(crate) fn unknown_statements(&self) -> Vec<usize> {
        let heeded = |place: usize| {
            let (from, who) = (self.before(LAST, place), self.log.author(place));
            let holds_a_role = || self.grants_from(from).iter().any(|given| given.what.0 == who);
            !self.is_void(LAST, place)
                && (self.is_admin(from, &who) || self.placed(from).contains_key(&who) || holds_a_role())
        };
        self.known_of(STRANGE).filter(|place| heeded(*place)).collect()
    }

    // ---- the rules ----

    /// Returns true if a statement removes an admin, declares custodians lost, or endorses one of these. No denial
    /// voids it.
    fn is_irrevocable(&self, place: usize) -> bool {
        let is = |body: Option<&Body>| matches!(body, Some(Body::RemoveAdmin(_) | Body::DeclareLost(_)));
        match self.log.body(place) {
            Some(Body::Endorse(target)) => self.log.place(target).is_some_and(|target| is(self.log.body(target))),
            body => is(body),
        }
    }

    /// Returns the stage that decides a statement.
    fn deciding(&self, stage: usize, place: usize) -> usize {
        match self.log.body(place) {
            _ if self.is_irrevocable(place) => 0,
            Some(Body::SuspendAdmin(_)) => stage.min(1),
            _ => stage,
        }
    }

    pub(super) fn holds(&self, stage: usize, place: usize) -> bool {
        if let Some(settled) = self.settled.as_ref().filter(|settled| settled.finals.has(place)) {
            return settled.counting.contains_key(&place);
        }
        self.has_the_right(stage, place) || self.stays(place)
    }

    /// Returns true if a statement is kept although its author has lost the right to it.
    fn stays(&self, place: usize) -> bool {
        let Some(body) = self.log.at(place).signed_body().filter(|_| self.settled.is_some() && !self.claimed.get())
        else {
            return false;
        };
        let is_work = matches!(
            body,
            Body::CreateNamespace(_)
                | Body::CreateKeyring(_)
                | Body::OpenGeneration(_)
                | Body::AttestGeneration(_)
                | Body::CopyGeneration(_)
                | Body::CreateKey(_)
                | Body::VoteKey(_)
                | Body::AddVersion(_)
                | Body::SetAttributes(_)
                | Body::CopyHeader(_)
                | Body::MarkDisk(_)
                | Body::DeclareUnused(_)
                | Body::ReportUse(_)
                | Body::Revoke(_)
        );
        if !is_work {
            return false;
        }
        self.claimed.set(true);
        let had = self.is_entitled(self.stages.len() - 1, place, body);
        self.claimed.set(false);
        had
    }

    fn has_the_right(&self, stage: usize, place: usize) -> bool {
        if self.claimed.get() {
            // This is part of another evaluation by claims, so do not use the cache. Denials still void the statement.
            return self
                .log
                .body(place)
                .is_some_and(|body| !self.is_void(stage, place) && self.is_entitled(stage, place, body));
        }
        let stage = self.deciding(stage, place);
        let key = (self.stages[stage].1, place);
        if let Some(answer) = self.memory.borrow().answers.get(&key) {
            return *answer;
        }
        let answer = !self.is_void(stage, place)
            && self.log.body(place).is_some_and(|body| self.is_entitled(stage, place, body));
        self.memory.borrow_mut().answers.insert(key, answer);
        answer
    }

    /// Returns true if an active denial of the author voids a statement: neither is an ancestor of the other in effect.
    fn is_void(&self, stage: usize, place: usize) -> bool {
        if place == 0 || self.is_irrevocable(place) {
            return false;
        }
        let (author, body) = (self.log.author(place), self.log.body(place));
        let apart = |denial: usize, stage: usize| {
            !self.log.ancestors(denial).has(place) && !self.passed(self.before(stage, place), denial)
        };
        let standing = &self.stages[stage].0;
        let removed = standing
            .removals
            .iter()
            .any(|r| matches!(self.log.body(*r), Some(Body::RemoveAdmin(who)) if *who == author) && apart(*r, stage));
        let suspended = !matches!(body, Some(Body::SuspendAdmin(_)))
            && standing.suspensions.iter().any(|s| {
                matches!(self.log.body(*s), Some(Body::SuspendAdmin(who)) if *who == author) && apart(*s, stage)
            });
        let said_as_a_node = matches!(
            body,
            None | Some(
                Body::AttestGeneration(_)
                    | Body::AccuseGeneration(_)
                    | Body::VoteEnrolment(_)
                    | Body::VoteKey(_)
                    | Body::VoteTransfer(_)
                    | Body::Witness(_)
            )
        );
        // Before level 4, displaced lessees still confirm the copies that they made.
        let is_copy = || matches!(body, Some(Body::CopyGeneration(_))) && self.is_at_level_4();
        let displaced = (said_as_a_node || is_copy())
            && standing.displacements.iter().any(|d| {
                matches!(self.log.body(*d), Some(Body::DisplaceNode(who)) if *who == author) && apart(*d, LAST - 1)
            });
        removed || suspended || displaced
    }

    /// Returns true if a statement is visible from a viewpoint, valid, and has enough visible support.
    pub(super) fn passed(&self, from: Viewpoint<'s>, place: usize) -> bool {
        if !self.sees(from, place) || !self.holds(from.stage, place) {
            return false;
        }
        let Some(body) = self.log.at(place).signed_body() else { return false };
        if let Some(settled) = self.settled.as_ref().filter(|_| needs(body) != Needs::One) {
            if let Some(block) = settled.effect.get(&place) {
                return from.act.and_then(|act| self.block_of(act).map(|of| (act, of))).is_none_or(|(act, of)| {
                    self.claimed.get() || *block < of || (*block == 1 && self.log.ancestors(act).has(place))
                });
            }
            return !widens(body) && self.is_backed(from, place);
        }
        let proposed = || self.before(self.deciding(from.stage, place), place);
        let admins = || self.admins_from(proposed()).len();
        let needed = match needs(body) {
            Needs::One => return true,
            _ if self.is_founders_setting(place) => 1,
            Needs::AsMany if self.is_personal(from.stage, place) => 1,
            Needs::AsMany => self.needed_endorsements(proposed()).min(admins().max(1)),
            Needs::Majority if self.is_founders_choice(place) => 1,
            Needs::Majority => admins() / 2 + 1,
        };
        let mut behind = BTreeSet::from([self.log.author(place)]);
        for endorsement in self.log.endorsements(place) {
            if self.sees(from, endorsement) && self.holds(from.stage, endorsement) {
                behind.insert(self.log.author(endorsement));
            }
        }
        behind.len() >= needed
    }

    /// Returns true if the founder of a document chose its level before anything else happened there.
    fn is_founders_choice(&self, place: usize) -> bool {
        matches!(self.log.body(place), Some(Body::AdoptLevel(_)))
            && self.log.author(place) == self.log.author(0)
            && self.log.ancestors(place).places().eq([0])
    }

    /// Returns true if the founder of a tenant chose a setting directly after level 7.
    pub(super) fn is_founders_setting(&self, place: usize) -> bool {
        let is_setting = match self.log.body(place) {
            Some(Body::RequireBackup(None) | Body::UseMasks(_)) => true,
            Some(Body::SetEndorsements(number)) => usize::from(*number) == self.needed_endorsements,
            _ => false,
        };
        let adopts = |earlier: usize| {
            self.is_founders_choice(earlier) && matches!(self.log.body(earlier), Some(Body::AdoptLevel(Level(7..))))
        };
        is_setting
            && matches!(self.log.body(0), Some(Body::TenantGenesis(_)))
            && self.log.author(place) == self.log.author(0)
            && self.log.ancestors(place).places().all(|earlier| earlier == 0 || adopts(earlier))
            && self.log.ancestors(place).places().count() == 2
    }

    /// Returns true if the admins adopted this level or a higher one.
    pub(crate) fn has_adopted(&self, level: Level) -> bool {
        let adopts = |place: &usize| matches!(self.log.body(*place), Some(Body::AdoptLevel(new)) if *new >= level);
        self.known_of("adopt-level").any(|place| adopts(&place) && self.counts(place))
    }

    /// Returns the number of admins that a guarded change needs: the latest value or, of several concurrent ones, the
    /// highest.
    fn needed_endorsements(&self, from: Viewpoint<'s>) -> usize {
        let said: Vec<usize> = self.log.of_kind("set-endorsements").filter(|place| self.passed(from, *place)).collect();
        let last = said.iter().filter(|place| !said.iter().any(|other| self.log.ancestors(*other).has(**place)));
        let numbers = last.filter_map(|place| match self.log.body(*place) {
            Some(Body::SetEndorsements(number)) => Some(usize::from(*number)),
            _ => None,
        });
        numbers.max().unwrap_or(self.needed_endorsements)
    }

    /// Returns the founders and added admins, except those with a removal that the addition had not seen.
    fn admins_from(&self, from: Viewpoint<'s>) -> BTreeSet<PrincipalId> {
        let added = self.log.of_kind("add-admin").filter(|a| self.passed(from, *a)).filter_map(|a| {
            let Some(Body::AddAdmin(person)) = self.log.body(a) else { return None };
            Some((Some(a), person.principal))
        });
        let given = self.founders.iter().map(|who| (None, *who)).chain(added);
        let taken: Vec<usize> = self.log.of_kind("remove-admin").filter(|r| self.passed(from, *r)).collect();
        given
            .filter(|(gave, who)| {
                !taken.iter().any(|r| {
                    matches!(self.log.body(*r), Some(Body::RemoveAdmin(gone)) if gone == who)
                        && !gave.is_some_and(|gave| self.log.ancestors(gave).has(*r))
                })
            })
            .map(|(_, who)| who)
            .collect()
    }

    fn suspended(&self, from: Viewpoint<'s>) -> BTreeSet<PrincipalId> {
        let standing = self
            .log
            .of_kind("suspend-admin")
            .filter(|s| self.sees(from, *s) && self.holds(from.stage, *s) && !self.is_lifted(from, *s));
        standing
            .filter_map(|s| match self.log.body(s) {
                Some(Body::SuspendAdmin(who)) => Some(*who),
                _ => None,
            })
            .collect()
    }

    /// Returns true if a suspension was lifted, or if its author was removed and the suspension had not seen that.
    fn is_lifted(&self, from: Viewpoint<'s>, suspension: usize) -> bool {
        let Some(Body::SuspendAdmin(who)) = self.log.body(suspension) else { return false };
        if from.act.is_none() && self.stages[from.stage].0.suspensions.contains(&suspension) {
            return false;
        }
        let author = self.log.author(suspension);
        let lifted = self.log.of_kind("lift-suspension").any(|lift| {
            matches!(self.log.body(lift), Some(Body::LiftSuspension(whom)) if whom == who)
                && self.log.ancestors(lift).has(suspension)
                && self.passed(from, lift)
        });
        lifted
            || self.log.of_kind("remove-admin").any(|r| {
                matches!(self.log.body(r), Some(Body::RemoveAdmin(gone)) if *gone == author)
                    && self.passed(from, r)
                    && !self.passed(self.before(from.stage, suspension), r)
            })
    }

    pub(super) fn is_admin(&self, from: Viewpoint<'s>, who: &PrincipalId) -> bool {
        self.admins_from(from).contains(who) && !self.suspended(from).contains(who)
    }

    fn placed(&self, from: Viewpoint<'s>) -> BTreeMap<NodeId, Placement> {
        let later: Vec<(usize, &Placement)> = (self.log.of_kind("place-node").filter(|p| self.passed(from, *p)))
            .filter_map(|p| match self.log.body(p) {
                Some(Body::PlaceNode(placement)) => Some((p, placement)),
                _ => None,
            })
            .collect();
        let gone: Vec<(usize, NodeId)> = (self.log.of_kind("displace-node").filter(|d| self.passed(from, *d)))
            .filter_map(|d| match self.log.body(d) {
                Some(Body::DisplaceNode(node)) => Some((d, *node)),
                _ => None,
            })
            .collect();
        let saw = |one: Option<usize>, other: usize| one.is_some_and(|one| self.log.ancestors(one).has(other));
        let mut best: BTreeMap<NodeId, (Option<StatementId>, &Placement)> = BTreeMap::new();
        let first = self.first_nodes.iter().map(|placement| (None, placement));
        for (gave, placement) in first.chain(later.iter().map(|(p, placement)| (Some(*p), *placement))) {
            let node = placement.node;
            let replaced = later.iter().any(|(other, newer)| {
                newer.node == node && gave.is_none_or(|gave| self.log.ancestors(*other).has(gave))
            });
            let displaced = gone.iter().any(|(d, whom)| *whom == node && !saw(gave, *d));
            let rank = gave.map(|gave| self.log.id(gave));
            if !replaced
                && !displaced
                && !self.is_left_behind(from, &node)
                && best.get(&node).is_none_or(|(known, _)| *known <= rank)
            {
                best.insert(node, (rank, placement));
            }
        }
        best.into_iter().map(|(node, (_, placement))| (node, placement.clone())).collect()
    }

    /// Returns the time that decides whether rights have ended: that of the last block before the viewpoint, or the
    /// time that a statement claims.
    pub(super) fn time(&self, from: Viewpoint<'s>) -> WallTime {
        if let Some(act) = from.act.filter(|_| self.claimed.get()) {
            return self.log.at(act).time();
        }
        let before = from.act.and_then(|act| self.block_of(act)).map(|block| block - 1);
        self.settled.as_ref().map_or(WallTime(0), |settled| settled.time_after(before))
    }

    /// Returns a namespace's parent, if the namespace exists.
    pub(super) fn namespace(&self, from: Viewpoint<'s>, id: &NamespaceId) -> Option<Option<NamespaceId>> {
        let place = self.log.place(&StatementId::from_bytes(*id.as_bytes()))?;
        match self.log.body(place) {
            Some(Body::CreateNamespace(new)) if self.sees(from, place) && self.holds(from.stage, place) => {
                Some(new.parent)
            }
            _ => None,
        }
    }

    pub(super) fn keyring_from(&self, from: Viewpoint<'s>, id: &KeyringId) -> Option<usize> {
        let made: Vec<usize> = (self.log.creators_of_keyring(id))
            .filter(|place| self.sees(from, *place) && self.holds(from.stage, *place))
            .collect();
        let made = self.of_earliest_block(made);
        let first = made.iter().filter(|place| !made.iter().any(|other| self.log.ancestors(**place).has(*other)));
        first.min_by_key(|place| self.log.id(**place)).copied()
    }
}

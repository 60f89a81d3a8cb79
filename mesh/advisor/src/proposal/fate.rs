//! The fate of a proposal: whether it waits, can still act, has acted, or has closed.
//!
//! Nodes close a change if one of its objects changes. They close no single proposal, and no change for what it only relies on. Such
//! proposals are [outdated](Outdated), and commands refuse to endorse them. That check is not atomic: two decisions that complete at
//! the same time can still cross.

mod in_effect;
mod words;

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex};

use keymesh_mesh::state::Document;
use keymesh_mesh::state::authority::Authority;
use keymesh_wire::body::{Body, Ending, Loan, OwnerChange, Role, Scope, Target, VersionEnd};
use keymesh_wire::ids::{PrincipalId, StatementId};
use keymesh_wire::kinds::{EndorsementRule, Order};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::{Millis, WallTime};
use serde::Serialize;

pub use self::in_effect::{contradicts, holds};
use super::list::{Proposal, as_steps, decisions_of, given_roles};
use super::objects::{Object, Touched, touched};
use crate::names::gateway_name;
use crate::views::Views;

/// The time for which nodes count a signature. The test of fates compares it with the core.
const SIGNATURE_LIFE: Millis = Millis::seconds(30 * 24 * 3600);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// It takes effect with further endorsements.
    Lacks {
        have: usize,
        required: usize,
    },
    /// Nodes still list it, but no one should endorse it.
    Outdated(Outdated),
    /// It waits for a block.
    Agreed,
    InEffect,
    /// Admins agreed, but another decision determines one of its objects.
    Overridden,
    Closed(Closed),
    /// It is unknown, or its author had no right to it.
    Void,
}

/// The reason why no one should endorse a waiting proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(tag = "reason", rename_all = "kebab-case")]
pub enum Outdated {
    /// Its author had not seen the effect of a decision about the same object.
    Changed {
        by: StatementId,
        kind: &'static str,
    },
    /// The same, for one step of a change. Steps count from 1.
    StepChanged {
        step: usize,
        by: StatementId,
        kind: &'static str,
    },
    /// It is a reshare whose epoch has passed. Clients without a memory of that epoch would trust its committee.
    Overtaken,
    /// It is a single proposal, and a later change has done all that it asks for.
    Fulfilled {
        by: StatementId,
    },
    /// It gives a gateway a role for a registration that can no longer act.
    NoClient,
    /// It cancels an erasure that is final.
    TooLate,
    Expired,
}

/// The reason why a proposal no longer waits, although it never took effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(tag = "reason", rename_all = "kebab-case")]
pub enum Closed {
    Withdrawn,
    /// Another decision about one of its objects came first.
    Changed {
        by: StatementId,
        kind: &'static str,
    },
    Expired,
    AuthorLostRight,
    Restored,
    /// The reason is not known. The transfer of a key closes changes, too.
    Other,
}

impl Fate {
    pub fn of(document: &Document, id: &StatementId) -> Self {
        Fates::of(document).fate(id)
    }

    /// Returns what the signatures alone say, without comparing the statement with others.
    pub fn by_signatures(document: &Document, id: &StatementId) -> Self {
        Self::in_authority(document, &document.authority(), id)
    }

    fn in_authority(document: &Document, authority: &Authority<'_>, id: &StatementId) -> Self {
        let graph = document.graph();
        let (Some(index), Some(body)) = (graph.index(id), graph.get(id).and_then(CheckedStatement::signed_body)) else {
            return Self::Void;
        };
        if !authority.is_valid(index) {
            Self::Void
        } else if authority.is_closed(index) {
            Self::Closed(Closed::Other)
        } else if body.endorsement_rule() == EndorsementRule::Single || authority.is_effective(index) {
            Self::InEffect
        } else if authority.is_agreed(index) {
            Self::Agreed
        } else {
            let support = authority.support(index);
            Self::Lacks { have: support.persons.len(), required: support.required }
        }
    }

    pub fn outdated(self) -> Option<Outdated> {
        if let Self::Outdated(outdated) = self { Some(outdated) } else { None }
    }

    /// Returns true if it waits, and would do what its author saw.
    pub fn can_act(self) -> bool {
        matches!(self, Self::Lacks { .. } | Self::Agreed)
    }
}

/// Finds the fates of many proposals with one pass over their document.
pub struct Fates<'d> {
    pub(crate) document: &'d Document,
    /// Each new one would examine all open changes again.
    authority: Authority<'d>,
    /// The statements that write each object, whether they have taken effect or not.
    writers: OnceCell<BTreeMap<Object, Vec<usize>>>,
    /// The views, which the assessments of all proposals share.
    pub(crate) views: Arc<Mutex<Views>>,
}

impl fmt::Debug for Fates<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Fates").finish_non_exhaustive()
    }
}

impl<'d> Fates<'d> {
    pub fn of(document: &'d Document) -> Self {
        Self { document, authority: document.authority(), writers: OnceCell::new(), views: Arc::default() }
    }

    /// Like [`Proposal::abandoned_by`], for one of many proposals.
    pub fn abandoned_by(&self, proposal: &Proposal<'_>) -> Vec<PrincipalId> {
        proposal.abandoned_in(&self.authority)
    }

    pub fn fate(&self, id: &StatementId) -> Fate {
        let (document, fate) = (self.document, Fate::in_authority(self.document, &self.authority, id));
        let Some(index) = document.graph().index(id) else { return Fate::Void };
        let is_contradicted = |body: &&Body| document.tenant().is_some_and(|tenant| contradicts(tenant, body));
        match fate {
            Fate::Closed(_) | Fate::Lacks { .. } if self.statement(index).is_step() => fate,
            Fate::Closed(_) => Fate::Closed(self.why_closed(index)),
            Fate::InEffect if decisions_of(document, id).iter().any(is_contradicted) => Fate::Overridden,
            Fate::Lacks { .. } if Proposal::find(document, id).is_none() => Fate::Closed(self.why_closed(index)),
            Fate::Lacks { .. } | Fate::Agreed if self.has_missed_its_epoch(index) => {
                Fate::Outdated(Outdated::Overtaken)
            }
            Fate::Lacks { .. } => self.why_outdated(index).map_or(fate, Fate::Outdated),
            Fate::Agreed | Fate::InEffect | Fate::Outdated(_) | Fate::Overridden | Fate::Void => fate,
        }
    }

    /// Returns true if a statement builds on all decisions in effect that it relies on. Otherwise, a new one would have another effect.
    pub fn builds_on_all(&self, id: &StatementId) -> bool {
        self.document.graph().contains(id) && self.later_decisions(id).is_empty()
    }

    /// Returns true if no later decision in effect has replaced or lifted what a statement has set.
    fn is_latest(&self, id: &StatementId) -> bool {
        let Some(index) = self.document.graph().index(id) else { return false };
        let Touched { writes: mut own, relies_on, .. } = self.touched_by(index);
        own.retain(|object| relies_on.contains(object));
        own.push(Object::Lift(*id));
        let is_later = |other: usize| !self.precedes(other, index) && self.authority.is_effective(other);
        !self.writers_of(own).any(|other| other != index && is_later(other))
    }

    /// Returns the decisions in effect that a single statement relies on, but does not build on.
    pub(crate) fn later_decisions(&self, id: &StatementId) -> Vec<&'d CheckedStatement> {
        let (graph, authority) = (self.document.graph(), &self.authority);
        let Some(index) = graph.index(id) else { return Vec::new() };
        let is_later = |other: &usize| !self.precedes(*other, index) && authority.is_effective(*other);
        self.relied_on_by(index).filter(is_later).map(|other| self.statement(other)).collect()
    }

    /// Returns the waiting proposals that can still change what these decisions rely on, each with one such decision.
    pub fn rivals(&self, decisions: &[&Body]) -> Vec<(Proposal<'d>, &'d Body)> {
        let mut rivals = BTreeMap::new();
        if Proposal::all(self.document).next().is_none() {
            return Vec::new();
        }
        let own: BTreeMap<_, Body> = decisions
            .iter()
            .flat_map(|body| as_steps((*body).clone()))
            .map(|step| (step.step_target(), step))
            .collect();
        let is_own = |body: &Body| as_steps(body.clone()).iter().any(|step| own.get(&step.step_target()) == Some(step));
        for other in decisions.iter().flat_map(|body| self.writers_of(touched(self.document, body).relies_on)) {
            if let Some(proposal) = Proposal::find(self.document, &self.name(other))
                && let Some(body) = self.statement(other).body().filter(|body| !is_own(body))
            {
                rivals.entry(proposal.id()).or_insert((proposal, body));
            }
        }
        rivals.into_values().filter(|(proposal, _)| self.fate(&proposal.id()).can_act()).collect()
    }

    fn why_outdated(&self, index: usize) -> Option<Outdated> {
        let (authority, body) = (&self.authority, self.statement(index).body()?);
        if is_never_refused(self.document, body) {
            return None;
        }
        if self.has_expired(index) && body.waits_for_block() {
            return Some(Outdated::Expired);
        }
        if self.document.tenant().is_some_and(|tenant| is_too_late(self.document, body, tenant.last_block)) {
            return Some(Outdated::TooLate);
        }
        if self.has_lost_its_clients(index) {
            return Some(Outdated::NoClient);
        }
        let unseen_rival = |decision: usize| {
            self.relied_on_by(decision).find(|other| {
                (authority.is_effective(*other) || authority.is_agreed(*other))
                    && self.statement(*other).body() != self.statement(decision).body()
                    && !self.was_seen(*other, index)
            })
        };
        let steps = authority.steps_of(index);
        if steps.is_empty() {
            let changed = || unseen_rival(index).map(|by| Outdated::Changed { by: self.name(by), kind: self.kind(by) });
            let with_its_root = || self.fate(&new_root(body)?).outdated();
            return self.fulfilment(index).map(|by| Outdated::Fulfilled { by }).or_else(changed).or_else(with_its_root);
        }
        steps.into_iter().zip(1..).find_map(|(decision, step)| {
            // The next block would close the change.
            let closes = |other: &usize| {
                authority.is_agreed(*other)
                    || authority.is_effective(*other) && !self.document.blocks().is_final(*other)
            };
            let by = self.with_same_target(decision).find(closes).or_else(|| unseen_rival(decision))?;
            Some(Outdated::StepChanged { step, by: self.name(by), kind: self.kind(by) })
        })
    }

    /// Returns true for a gateway's role that was proposed with a registration, if no present or waiting one needs it.
    fn has_lost_its_clients(&self, index: usize) -> bool {
        let Some(body @ Body::AssignRoles(new)) = self.statement(index).body() else { return false };
        let registrations = || self.writers_of(body.targets().into_iter().map(Object::Need).collect());
        let is_alive = |one| holds(self.document, self.statement(one)) || self.fate(&self.name(one)).can_act();
        new.name == gateway_name(&new.principal)
            && registrations().any(|one| self.precedes(index, one))
            && !registrations().any(is_alive)
    }

    /// Returns the change that has done all that a single proposal asks for.
    fn fulfilment(&self, index: usize) -> Option<StatementId> {
        let authority = &self.authority;
        let done_by = |step: Body| {
            self.with_same_target(index).find(|other| {
                let made = self.statement(*other);
                made.is_step()
                    && made.body() == Some(&step)
                    && authority.is_effective(*other)
                    && !self.was_seen(*other, index)
            })
        };
        let steps: Vec<usize> =
            as_steps(self.statement(index).body()?.clone()).into_iter().map(done_by).collect::<Option<_>>()?;
        steps.first().map(|step| self.name(*step))
    }

    fn why_closed(&self, index: usize) -> Closed {
        let (document, authority, proposal) = (self.document, &self.authority, self.statement(index));
        let (withdrawal, steps) = (Body::Withdraw(proposal.id()), authority.steps_of(index));
        let withdraws =
            |other: &usize| self.statement(*other).body() == Some(&withdrawal) && authority.is_valid(*other);
        let came_first = |other: &usize| authority.is_effective(*other) && !self.was_complete(*other, index);
        let may_propose =
            document.tenant().is_some_and(|tenant| tenant.may(&proposal.author(), Role::Proposer, Scope::Tenant));
        if document.graph().frame().iter().any(withdraws) {
            Closed::Withdrawn
        } else if let Some(by) = steps.iter().flat_map(|step| self.with_same_target(*step)).find(came_first) {
            Closed::Changed { by: self.name(by), kind: self.kind(by) }
        } else if !steps.is_empty()
            && self
                .writers_of(vec![Object::Restore])
                .any(|one| authority.is_effective(one) && !self.precedes(one, index))
        {
            Closed::Restored
        } else if self.has_expired(index) {
            Closed::Expired
        } else if !may_propose {
            Closed::AuthorLostRight
        } else {
            Closed::Other
        }
    }

    fn has_expired(&self, index: usize) -> bool {
        let blocks = self.document.blocks();
        blocks.time_of(index).zip(blocks.last()).is_some_and(|(signed, last)| signed.plus(SIGNATURE_LIFE) < last.time)
    }

    fn has_missed_its_epoch(&self, index: usize) -> bool {
        let Some(Body::ReshareRoot(new)) = self.statement(index).body() else { return false };
        let root = self.document.tenant().and_then(|tenant| tenant.roots.get(&new.sharing.root));
        let present = root.and_then(|root| root.committees.get(usize::from(new.sharing.committee)));
        present.is_some_and(|present| present.epoch >= new.sharing.epoch && present.spec != new.spec)
    }

    /// Returns true if the author of a proposal knew the effect of a decision.
    ///
    /// A proposal replaces all its ancestors, even those that only waited. Commands derive its content from the state in effect, so
    /// it then lacks their content. Only the authors of single proposals correct these in that way.
    fn was_seen(&self, decision: usize, proposal: usize) -> bool {
        let [earlier, later] = [decision, proposal].map(|index| self.statement(index));
        let is_change = earlier.is_step() || matches!(later.body(), Some(Body::ProposeChange(_)));
        let corrects = !is_change && earlier.author() == later.author()
            || earlier.body().is_none_or(|body| body.targets().is_empty());
        match corrects && !self.touched_by(proposal).needs_settled_state {
            true => self.precedes(decision, proposal),
            false => self.was_complete(decision, proposal),
        }
    }

    /// Returns true if a proposal builds on a decision, and on the signatures that completed it.
    fn was_complete(&self, decision: usize, proposal: usize) -> bool {
        let authority = &self.authority;
        let signatures: Vec<usize> = match self.statement(decision).is_step() {
            true => authority.signatures_of_step(decision),
            false => authority.endorsements_of(decision).collect(),
        };
        // Admins can also endorse a decision that has long been in effect.
        let was_needed = |signature: &usize| match authority.took_effect(decision) {
            Some(effect) => self.document.blocks().time_of(*signature).is_some_and(|time| time <= effect),
            None => authority.is_agreed(decision),
        };
        signatures.into_iter().filter(was_needed).chain([decision]).all(|index| self.precedes(index, proposal))
    }

    /// Returns true if one statement came before another. The graph does not know what builds on a revocation, so that counts as
    /// earlier unless it builds on the other statement.
    fn precedes(&self, one: usize, other: usize) -> bool {
        // A transfer happens in a block, so no author of a statement in that block knew of it.
        if let Some(Body::VoteTransfer(_)) = self.statement(one).body() {
            let signed = self.document.blocks().time_of(other);
            return signed.is_none() || self.authority.took_effect(one) < signed;
        }
        let (graph, is_tracked) = (self.document.graph(), |index| {
            self.statement(index).signed_body().is_some_and(|body| body.properties().order == Order::Pivotal)
        });
        if is_tracked(one) { graph.precedes(one, other) } else { !is_tracked(other) || !graph.precedes(other, one) }
    }

    /// Returns the other statements that write what this one relies on.
    fn relied_on_by(&self, index: usize) -> impl Iterator<Item = usize> {
        let statement = self.statement(index);
        let mut objects = self.touched_by(index).relies_on;
        objects.push(Object::Lift(statement.id()));
        self.writers_of(objects).filter(move |other| *other != index).chain(self.revocation_of_holder(statement))
    }

    /// Returns the revocation of the machine that a statement gives a role, a key or an agent. Nodes would let it use that role, and
    /// the rest would return with a lift.
    fn revocation_of_holder(&self, statement: &CheckedStatement) -> Option<usize> {
        let tenant = self.document.tenant()?;
        let of_agent =
            |agent| tenant.enrolments_of(&agent).find_map(|(instance, _)| tenant.denial_of(&agent, instance));
        // An instance keeps its keys if only its present agent is revoked.
        let of_instance = |instance, agent: Option<PrincipalId>| {
            tenant.denial_of(&agent.unwrap_or(PrincipalId::from_bytes([0; 32])), instance)
        };
        let denial = match statement.body()? {
            Body::LendKey(loan) if loan.until.0 == 0 => None,
            Body::SetOwner(OwnerChange { owner: Some(machine), .. }) | Body::LendKey(Loan { machine, .. }) => {
                of_instance(&machine.instance, None)
            }
            Body::ReplaceAgents(old) => of_instance(&old.instance, old.successor),
            Body::BeginHistory(new) => of_agent(new.agent),
            other => of_agent(given_roles(other).next()?.0),
        };
        self.document.graph().index(&denial?.statement)
    }

    /// Returns the other statements for which nodes would close a change with this decision.
    fn with_same_target(&self, index: usize) -> impl Iterator<Item = usize> {
        let targets = self.statement(index).body().map(Body::targets).unwrap_or_default();
        self.writers_of(targets.into_iter().map(Object::Value).collect()).filter(move |other| *other != index)
    }

    fn writers_of(&self, objects: Vec<Object>) -> impl Iterator<Item = usize> {
        objects
            .into_iter()
            .filter_map(|object| self.writers.get_or_init(|| self.all_writers()).get(&object))
            .flatten()
            .copied()
    }

    fn all_writers(&self) -> BTreeMap<Object, Vec<usize>> {
        let (mut writers, mut definitions) = (BTreeMap::<Object, Vec<usize>>::new(), BTreeSet::new());
        let graph = self.document.graph();
        // The frame has no revocations of fleets.
        let tenant = self.document.tenant().into_iter();
        let revoked = tenant.flat_map(|tenant| tenant.fleets.keys().filter_map(|fleet| tenant.denial_of_fleet(fleet)));
        let revoked = revoked.filter_map(|denial| graph.index(&denial.statement));
        for index in graph.frame().iter().copied().chain(revoked).chain(self.recent_transfers()) {
            let Some(body) = self.statement(index).body() else { continue };
            let targets = body.targets();
            if let [issuer @ Target::Issuer(_), definition] = &targets[..] {
                definitions.insert((Object::End(issuer.clone()), Object::End(definition.clone())));
            }
            let writes = self.touched_by(index).writes;
            for object in BTreeSet::from_iter(targets.into_iter().map(Object::Value).chain(writes)) {
                writers.entry(object).or_default().push(index);
            }
        }
        // A distrust names one definition of an issuer, but another one can repeat its keys.
        for (issuer, definition) in definitions {
            let distrusts = writers.get(&definition).cloned().unwrap_or_default();
            writers.entry(issuer).or_default().extend(distrusts);
        }
        writers
    }

    /// Returns the transfers since the first waiting proposal that relies on one. The frame has none, and nodes close changes for them.
    fn recent_transfers(&self) -> impl Iterator<Item = usize> {
        let (graph, authority) = (self.document.graph(), &self.authority);
        let relies_on_one = |index: &usize| {
            self.touched_by(*index).relies_on.iter().any(|one| matches!(one, Object::Transfer(_) | Object::Agent(_)))
        };
        let first = Proposal::all(self.document).filter_map(|one| graph.index(&one.id())).filter(relies_on_one).min();
        (first.unwrap_or(graph.len())..graph.len()).filter(move |index| {
            authority.block_of_effect(*index).is_some()
                && matches!(self.statement(*index).body(), Some(Body::VoteTransfer(_)))
        })
    }

    fn touched_by(&self, index: usize) -> Touched {
        self.statement(index).body().map(|body| touched(self.document, body)).unwrap_or_default()
    }

    fn statement(&self, index: usize) -> &'d CheckedStatement {
        &self.document.graph().entries()[index].statement
    }

    /// Returns the id of a decision, or of its change.
    fn name(&self, index: usize) -> StatementId {
        let id = self.statement(index).id();
        self.document.change_with(&id).unwrap_or(id)
    }

    fn kind(&self, index: usize) -> &'static str {
        self.statement(index).body().map_or("unknown", Body::kind)
    }
}

/// Returns the proposal of the root that a decision is for. The decision does nothing without it.
fn new_root(decision: &Body) -> Option<StatementId> {
    match decision {
        Body::NameHolders(set) => Some(set.root.into()),
        Body::ReplaceRoot(new) => Some(new.by.into()),
        _ => None,
    }
}

/// Returns true if a lift names only erasures that nothing stops any more.
pub fn is_too_late(document: &Document, lift: &Body, now: WallTime) -> bool {
    let (Body::Lift(targets), Some(tenant)) = (lift, document.tenant()) else { return false };
    let is_final = |target: &StatementId| {
        let order = document.graph().get(target)?.body()?;
        let key = tenant.key(&order.erased_key()?)?;
        let ending = |end: &VersionEnd| key.versions.iter().find(|one| one.wrapped.version == end.version)?.ending;
        let has_ended = matches!(order, Body::EndVersion(end) if ending(end) == Some(Ending::Final));
        Some(has_ended || key.erase_after.is_some_and(|after| !tenant.can_cancel_erasure(after, now)))
    };
    targets.iter().all(|target| is_final(target) == Some(true))
}

/// Returns true for denials, removals, declared losses and the parts of a restore. A thief must not block them by changing their objects.
fn is_never_refused(document: &Document, body: &Body) -> bool {
    // After a restore, these return as proposals, and admins may have to decide by hand.
    let restored = document.tenant().and_then(|tenant| tenant.restored.as_ref());
    let is_resubmitting = restored.is_some_and(|restored| restored.unconfirmed().next().is_some());
    match body {
        Body::SetOwner(new) => new.owner.is_none() || is_resubmitting,
        Body::SetFleet(_) | Body::ReplaceAgents(_) | Body::Resume(_) => is_resubmitting,
        Body::LendKey(loan) => loan.until.0 == 0,
        Body::WaiveProof(waiver) => waiver.until.is_none(),
        Body::WaiveBackup(until) => until.is_none(),
        Body::SetInheritance(rule) => rule.after.is_none(),
        other => other.restricts() || other.replaces_voters(),
    }
}

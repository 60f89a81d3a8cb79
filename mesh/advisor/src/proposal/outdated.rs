//! Finds the proposals that would no longer do what their authors saw. Commands refuse to endorse them.
//!
//! Nodes close a change if one of its objects changes. They close no single proposal, and no change for what it only relies on.
//! The check is not atomic: two decisions that complete at the same time can still cross.

use std::collections::BTreeMap;
use std::fmt;

use keymesh_mesh::state::Document;
use keymesh_wire::body::{Body, Delegation, Forgetting, Issuer, KeyState, NewRoles};
use keymesh_wire::ids::{BlobHash, StatementId};
use keymesh_wire::statement::CheckedStatement;
use serde::Serialize;

use crate::partial_state::PartialState;
use crate::words::short;

/// The reason why no one should endorse a waiting proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(tag = "reason", rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Outdated {
    /// Its author had not seen the effect of a decision about the same object.
    Changed { by: StatementId, kind: &'static str },
    /// The same, for one step of a change. Steps count from 1.
    StepChanged { step: usize, by: StatementId, kind: &'static str },
    /// It is a reshare whose epoch has passed. Clients without a memory of that epoch would trust its committee.
    Overtaken,
}

impl Outdated {
    pub fn of(document: &Document, id: &StatementId) -> Option<Self> {
        Decisions::of(document).against(id)
    }

    /// Returns true if any of these proposals is outdated.
    pub fn is_any(document: &Document, ids: &[StatementId]) -> bool {
        !ids.is_empty() && {
            let decisions = Decisions::of(document);
            ids.iter().any(|id| decisions.against(id).is_some())
        }
    }
}

/// Formats a predicate that can follow the proposal's id.
impl fmt::Display for Outdated {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Changed { by, kind } => write!(
                f,
                "was written before {kind} {} took effect, so it may undo that decision, conflict with it or do nothing",
                short(by)
            ),
            Self::StepChanged { step, by, kind } => write!(
                f,
                "was written before {kind} {} took effect, so its step {step} may undo that decision or do nothing",
                short(by)
            ),
            Self::Overtaken => f.write_str("would move no share, because another change of its root came first"),
        }
    }
}

/// Returns true for a reshare whose epoch has passed without giving the root its committee.
pub fn is_overtaken(body: &Body, tenant: &PartialState) -> bool {
    let Body::ReshareRoot(new) = body else { return false };
    let root = tenant.roots().get(&new.sharing.root);
    let present = root.and_then(|root| root.committees.get(usize::from(new.sharing.committee)));
    present.is_some_and(|present| present.epoch >= new.sharing.epoch && present.spec != new.spec)
}

/// Returns true if a statement does not build on a decision in effect about the same object. A new one would then have another
/// effect. Unlike [`Outdated`], this includes denials, and statements that are in effect.
pub fn is_outdated(document: &Document, proposal: &CheckedStatement) -> bool {
    let (graph, decisions) = (document.graph(), Decisions::of(document));
    let Some(proposed) = graph.index(&proposal.id()) else { return true };
    decisions.all.iter().any(|(other, body)| {
        *other != proposed
            && decisions.concerns(proposal, body)
            && !graph.precedes(*other, proposed)
            && document.authority().is_effective(*other)
    })
}

/// Returns true if a proposal takes something away or ends an emergency. A thief must not block it by changing its object.
fn is_never_refused(document: &Document, body: &Body) -> bool {
    // After a restore, these return as proposals, and admins may have to decide by hand.
    let restored = document.tenant().and_then(|tenant| tenant.restored.as_ref());
    let is_resubmitting = restored.is_some_and(|restored| restored.unconfirmed().next().is_some());
    match body {
        Body::SetOwner(new) => new.owner.is_none() || is_resubmitting,
        Body::SetFleet(_) => is_resubmitting,
        Body::LendKey(loan) => loan.until.0 == 0,
        Body::SetInheritance(rule) => rule.after.is_none(),
        Body::SetKeyState(_) | Body::Resume(_) => true,
        other => other.restricts() || other.replaces_voters(),
    }
}

/// The statements of a document that can outdate a proposal, whether they have taken effect or not.
struct Decisions<'d> {
    document: &'d Document,
    all: Vec<(usize, &'d Body)>,
    /// The names of issuers, by the fingerprints of their definitions.
    issuers: BTreeMap<BlobHash, &'d str>,
}

impl<'d> Decisions<'d> {
    fn of(document: &'d Document) -> Self {
        let graph = document.graph();
        let all = graph.frame().iter().filter_map(|index| Some((*index, graph.entries()[*index].statement.body()?)));
        let all: Vec<_> = all.filter(|(_, body)| !matches!(body, Body::Endorse(_))).collect();
        let issuers = all.iter().filter_map(|(_, body)| match body {
            Body::TrustEvidence(root) => {
                Issuer::name_in(&root.certificate).map(|name| (BlobHash::of(&root.certificate), name))
            }
            _ => None,
        });
        Self { document, issuers: issuers.collect(), all }
    }

    fn against(&self, id: &StatementId) -> Option<Outdated> {
        let (document, graph, authority) = (self.document, self.document.graph(), self.document.authority());
        let (index, proposal) = (graph.index(id)?, graph.get(id)?);
        let (body, is_decided) =
            (proposal.body()?, |index| authority.is_effective(index) || authority.is_agreed(index));
        if document.tenant().is_some_and(|tenant| is_overtaken(body, tenant)) {
            return Some(Outdated::Overtaken);
        }
        if is_decided(index) || is_never_refused(document, body) {
            return None;
        }
        let name = |other: usize| {
            let id = graph.entries().id(other);
            document.change_with(&id).unwrap_or(id)
        };
        let steps = document.steps_of(id);
        if steps.is_empty() {
            let mut rivals = self.all.iter().filter(|(_, other)| self.concerns(proposal, other) && *other != body);
            let (by, rival) = rivals.find(|(other, _)| is_decided(*other) && !self.was_seen(*other, index))?;
            return Some(Outdated::Changed { by: name(*by), kind: rival.kind() });
        }
        // The next block would close the change.
        let objects: BTreeMap<_, usize> = steps.iter().filter_map(|step| step.body()?.step_target()).zip(1..).collect();
        for (by, rival) in self.all.iter().filter(|(other, _)| authority.block_of_effect(*other).is_none()) {
            if let Some(step) =
                rival.targets().iter().find_map(|object| objects.get(object)).filter(|_| authority.is_agreed(*by))
            {
                return Some(Outdated::StepChanged { step: *step, by: name(*by), kind: rival.kind() });
            }
        }
        let denials = self.all.iter().filter(|(_, other)| {
            matches!(
                other,
                Body::RemoveAdmin(_) | Body::RevokeGrant(_) | Body::DistrustEvidence(_) | Body::RevokeClient(_)
            )
        });
        denials.filter(|(other, _)| !graph.precedes(*other, index) && is_decided(*other)).find_map(|(by, denial)| {
            let step = 1 + steps.iter().position(|step| self.concerns(step, denial))?;
            Some(Outdated::StepChanged { step, by: name(*by), kind: denial.kind() })
        })
    }

    /// Returns true if the author of a proposal knew the effect of a decision.
    ///
    /// A proposal replaces all its ancestors, even those that only waited. Commands derive its content from the state in effect, so
    /// it then lacks their content. Only the authors of single proposals correct these in that way.
    fn was_seen(&self, decision: usize, proposal: usize) -> bool {
        let (graph, authority) = (self.document.graph(), self.document.authority());
        let [earlier, later] = [decision, proposal].map(|index| &graph.entries()[index].statement);
        let signatures: Vec<usize> = if earlier.is_step() {
            authority.signatures_of_step(decision)
        } else if earlier.author() == later.author() || earlier.body().is_none_or(|body| body.targets().is_empty()) {
            Vec::new()
        } else {
            authority.endorsements_of(decision).collect()
        };
        // Admins can also endorse a decision that has long been in effect.
        let was_needed = |signature: &usize| match authority.took_effect(decision) {
            Some(effect) => self.document.blocks().time_of(*signature).is_some_and(|time| time <= effect),
            None => authority.is_agreed(decision),
        };
        signatures.into_iter().filter(was_needed).chain([decision]).all(|index| graph.precedes(index, proposal))
    }

    /// Returns true if the effect of a proposal depends on whether it is earlier or later than this change.
    fn concerns(&self, proposal: &CheckedStatement, change: &Body) -> bool {
        let Some(proposed) = proposal.body() else { return false };
        match (proposed, change) {
            (_, Body::Lift(targets)) => targets.contains(&proposal.id()),
            (Body::AddAdmin(person), Body::RemoveAdmin(who)) | (Body::RemoveAdmin(who), Body::AddAdmin(person)) => {
                person.principal == *who
            }
            (Body::LiftSuspension(who), Body::SuspendAdmin(other)) => who == other,
            // A destruction from before a restore only suspends its key.
            (Body::SetKeyState(change), Body::Restore(_)) => change.state == KeyState::Destroyed,
            (Body::SetEndorsements(_), Body::SetEndorsements(_))
            | (Body::NameVoters(_), Body::NameVoters(_))
            | (Body::RequireBackup(_), Body::RequireBackup(_))
            | (Body::Resume(_), Body::Halt(_))
            | (Body::ForgetInstances(Forgetting::After(_)), Body::ForgetInstances(Forgetting::After(_))) => true,
            (Body::AdmitNode(card), Body::RemoveNode(node)) | (Body::RemoveNode(node), Body::AdmitNode(card)) => {
                card.node == *node
            }
            (Body::TrustEvidence(one), Body::TrustEvidence(other)) => {
                Issuer::name_in(&one.certificate).is_some_and(|name| Issuer::name_in(&other.certificate) == Some(name))
            }
            (Body::AdmitNode(card), Body::AdmitNode(other)) => card.node == other.node,
            (Body::PlaceNode(placement), Body::DisplaceNode(node))
            | (Body::DisplaceNode(node), Body::PlaceNode(placement)) => placement.node == *node,
            (Body::PlaceNode(placement), Body::PlaceNode(other)) => placement.node == other.node,
            (
                Body::Grant(_) | Body::Delegate(_) | Body::AssignRoles(_),
                Body::RevokeGrant(_)
                | Body::AssignRoles(NewRoles { until: Some(_), .. })
                | Body::Delegate(Delegation { until: Some(_), .. }),
            ) => change.targets().iter().any(|gone| proposed.targets().contains(gone)),
            (Body::Grant(_) | Body::Delegate(_) | Body::AssignRoles(_), Body::RemoveAdmin(who)) => {
                proposed.references().empowers.contains(who)
            }
            // A new definition of an issuer can repeat the keys of a distrusted one.
            (Body::TrustEvidence(new), Body::DistrustEvidence(gone)) => match Issuer::name_in(&new.certificate) {
                Some(name) => self.issuers.get(gone) == Some(&name),
                None => BlobHash::of(&new.certificate) == *gone,
            },
            (Body::SetPolicy(policy), Body::SetPolicy(other)) => policy.scope == other.scope,
            (Body::SetName(new), Body::SetName(other) | Body::Rename(other)) => new.object == other.object,
            (Body::SetOwner(new), Body::SetOwner(other)) => new.key == other.key,
            (Body::LendKey(new), Body::LendKey(other)) => (new.key, &new.machine) == (other.key, &other.machine),
            (Body::SetInheritance(rule), Body::SetInheritance(other)) => rule.fleet == other.fleet,
            (Body::SetFleet(fleet), Body::SetFleet(other)) => fleet.name == other.name,
            (Body::SetQuota(quota), Body::SetQuota(other)) => quota.scope == other.scope,
            (Body::SetMaxAge(limit), Body::SetMaxAge(other)) => limit.scope == other.scope,
            (Body::AddClient(new), Body::AddClient(other)) => (new.keyring, &new.name) == (other.keyring, &other.name),
            (Body::AddClient(new), Body::RevokeClient(gone)) => (new.keyring, &new.name) == (gone.keyring, &gone.name),
            _ => false,
        }
    }
}

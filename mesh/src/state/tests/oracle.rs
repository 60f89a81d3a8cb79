//! An oracle for the conditions under which a denial may lose its effect, written without any code of the fold.
//!
//! Suppose that a set of statements contains a denial that the fold considers valid there. The denial must still have
//! its effect in every larger set, unless the larger set contains one of these:
//!
//! - *a lift*: a statement that grants the same thing again, lifts the suspension or adds the admin, and has the denial
//!   among its ancestors;
//! - *a removal of the denial's author* that does not have the denial among its ancestors. A suspension counts, too,
//!   except against suspensions. Against a suspension, any removal of its author counts;
//! - the same removal of another person on whose statement the author's right was based: an addition, a lift or an
//!   endorsement among the denial's ancestors, or an endorsement of the denial itself.
//!
//! Only an addition that has seen it reverses the removal of an admin that took effect.
//!
//! The oracle counts a removal once two distinct people support it, which is weaker than the fold's rule. It can
//! therefore excuse too much, but never too little. The properties measure how often nothing could be an excuse.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::{Body, Subject};
use keymesh_wire::ids::{PrincipalId, StatementId};
use keymesh_wire::statement::CheckedStatement;

use crate::state::DocumentState;

/// A set of statements with the ancestors of each.
pub struct Facts<'s> {
    statements: BTreeMap<StatementId, &'s CheckedStatement>,
    pasts: BTreeMap<StatementId, BTreeSet<StatementId>>,
}

/// A denial that lost its effect without an excuse.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Undone {
    /// The denial.
    pub denial: StatementId,
    /// Its kind.
    pub kind: &'static str,
}

/// The result of a check.
#[derive(Debug, Default)]
pub struct Verdict {
    /// Denials that lost their effect without an excuse.
    pub undone: Vec<Undone>,
    /// Number of denials that nothing could have excused and that kept their effect.
    pub held_without_excuse: usize,
}

impl<'s> Facts<'s> {
    /// Collects the ancestors. Parents must come before their children.
    pub fn of(statements: &'s [CheckedStatement]) -> Self {
        let mut pasts: BTreeMap<StatementId, BTreeSet<StatementId>> = BTreeMap::new();
        for statement in statements {
            let mut past: BTreeSet<StatementId> = statement.parents().iter().copied().collect();
            for parent in statement.parents() {
                past.extend(&pasts[parent]);
            }
            pasts.insert(statement.id(), past);
        }
        Self { statements: statements.iter().map(|statement| (statement.id(), statement)).collect(), pasts }
    }

    fn saw(&self, later: StatementId, earlier: StatementId) -> bool {
        self.pasts[&later].contains(&earlier)
    }

    fn bodies(&self) -> impl Iterator<Item = (StatementId, PrincipalId, &'s Body)> {
        self.statements.values().filter_map(|s| s.body().map(|body| (s.id(), s.author(), body)))
    }

    fn supporters(&self, proposal: StatementId) -> BTreeSet<PrincipalId> {
        let endorsers = self.bodies().filter(|(id, _, body)| {
            matches!(body, Body::Endorse(target) if *target == proposal) && self.saw(*id, proposal)
        });
        endorsers.map(|(_, author, _)| author).chain([self.statements[&proposal].author()]).collect()
    }

    /// Returns the removals and suspensions of `who` that may have taken effect.
    fn removals_of(&self, who: PrincipalId) -> impl Iterator<Item = (StatementId, bool)> {
        self.bodies().filter_map(move |(id, _, body)| match body {
            Body::RemoveAdmin(removed) if *removed == who && self.supporters(id).len() >= 2 => Some((id, false)),
            Body::SuspendAdmin(removed) if *removed == who => Some((id, true)),
            _ => None,
        })
    }

    /// Returns true if a removal of its author that had not seen `act` may void it.
    fn may_be_void(&self, act: StatementId) -> bool {
        let author = self.statements[&act].author();
        let exempt = matches!(self.statements[&act].body(), Some(Body::SuspendAdmin(_)));
        self.removals_of(author)
            .any(|(removal, is_suspension)| removal != act && !(self.saw(removal, act) || exempt && is_suspension))
    }

    /// Returns true if a later statement that has seen `denial` grants the same thing again.
    fn is_lifted(&self, denial: StatementId) -> bool {
        let Some(denied) = self.statements[&denial].body() else { return false };
        self.bodies().filter(|(id, ..)| self.saw(*id, denial)).any(|(_, _, body)| match (denied, body) {
            (Body::RevokeGrant(gone), Body::Grant(given)) => {
                (gone.principal, gone.role, gone.scope) == (given.principal, given.role, given.scope)
            }
            (Body::SuspendAdmin(who), Body::LiftSuspension(lifted)) => who == lifted,
            (Body::RemoveAdmin(who), Body::AddAdmin(added)) => *who == added.principal,
            (Body::RemoveNode(node), Body::AdmitNode(card)) => *node == card.node,
            (Body::DisplaceNode(node), Body::PlaceNode(placed)) => *node == placed.node,
            _ => false,
        })
    }

    /// Returns true if anything could have ended the effect of `denial`.
    pub(crate) fn is_excused(&self, denial: StatementId) -> bool {
        let statement = self.statements[&denial];
        if self.is_lifted(denial) {
            return true;
        }
        match statement.body() {
            Some(Body::RemoveAdmin(_)) => return false,
            Some(Body::SuspendAdmin(_))
                if self.removals_of(statement.author()).any(|(_, is_suspension)| !is_suspension) =>
            {
                return true;
            }
            _ => {}
        }
        let confers =
            |body: Option<&Body>| matches!(body, Some(Body::AddAdmin(_) | Body::LiftSuspension(_) | Body::Endorse(_)));
        let rested_on = self.pasts[&denial].iter().filter(|id| confers(self.statements[*id].body())).copied();
        let endorsed_by = self
            .bodies()
            .filter(|(_, _, body)| matches!(body, Body::Endorse(target) if *target == denial))
            .map(|(id, ..)| id);
        rested_on.chain(endorsed_by).chain([denial]).any(|act| self.may_be_void(act))
    }

    /// Returns true if founders granted and revoked the same thing concurrently.
    pub(crate) fn has_concurrent_grant_and_revocation(&self, founders: &[PrincipalId]) -> bool {
        let concurrent = |a, b| !self.saw(a, b) && !self.saw(b, a);
        let by_founders = || self.bodies().filter(|(_, author, _)| founders.contains(author));
        by_founders().any(|(denial, _, denied)| {
            by_founders().any(|(gift, _, given)| {
                let same = match (denied, given) {
                    (Body::RevokeGrant(gone), Body::Grant(given)) => {
                        (gone.principal, gone.role, gone.scope) == (given.principal, given.role, given.scope)
                    }
                    (Body::RemoveNode(node), Body::AdmitNode(card)) => *node == card.node,
                    _ => false,
                };
                same && concurrent(denial, gift)
            })
        })
    }

    /// Returns true if a founder who was removed has a statement concurrent with the removal.
    pub(crate) fn has_removed_author_outside(&self, state: &DocumentState, founders: &[PrincipalId]) -> bool {
        founders.iter().filter(|who| !is_admin(state, who)).any(|who| {
            let removals = self.removals_of(*who).filter(|(_, is_suspension)| !is_suspension).map(|(id, _)| id);
            let acts: Vec<StatementId> =
                self.statements.values().filter(|s| s.author() == *who && s.body().is_some()).map(|s| s.id()).collect();
            let genesis = |id: StatementId| self.pasts[&id].is_empty();
            removals.into_iter().any(|removal| {
                acts.iter().any(|act| !genesis(*act) && !self.saw(removal, *act) && !self.saw(*act, removal))
            })
        })
    }
}

/// Checks in the state of a larger set that every denial that was valid in a smaller set still has its effect.
///
/// `valid` lists the denials that had an effect in the smaller set.
pub fn check(larger: &Facts<'_>, valid: &[StatementId], state: &DocumentState) -> Verdict {
    let mut verdict = Verdict::default();
    for denial in valid {
        let Some(body) = larger.statements[denial].body() else { continue };
        if larger.is_excused(*denial) {
            continue;
        }
        if denies(body, *denial, state) {
            verdict.held_without_excuse += 1;
        } else {
            verdict.undone.push(Undone { denial: *denial, kind: body.kind() });
        }
    }
    verdict
}

/// Returns true if `state` reflects the denial `body`.
pub fn denies(body: &Body, id: StatementId, state: &DocumentState) -> bool {
    match (body, state) {
        (Body::RevokeGrant(gone), DocumentState::Tenant(state)) => !state
            .grants
            .iter()
            .any(|grant| (grant.principal, grant.role, grant.scope) == (gone.principal, gone.role, gone.scope)),
        (Body::Revoke(gone), DocumentState::Tenant(state)) => {
            let shown = state.denials.contains_key(&id);
            let refused = match &gone.subject {
                Subject::Instance(instance) => state.denial_of(&PrincipalId::from_bytes([0; 32]), instance),
                Subject::Agent(agent) => state.denial_of(agent, ""),
                Subject::Fleet(fleet) => state.denial_of_fleet(fleet),
            };
            shown && refused.is_some()
        }
        (Body::DisplaceNode(node), DocumentState::Tenant(state)) => !state.nodes.contains_key(node),
        (Body::RemoveNode(node), DocumentState::Mesh(state)) => !state.nodes.contains_key(node),
        (Body::RemoveAdmin(who), state) => !is_admin(state, who),
        (Body::SuspendAdmin(who), state) => !is_active(state, who),
        _ => true,
    }
}

fn is_admin(state: &DocumentState, who: &PrincipalId) -> bool {
    match state {
        DocumentState::Mesh(state) => state.admins.contains_key(who),
        DocumentState::Tenant(state) => state.admins.contains_key(who),
    }
}

fn is_active(state: &DocumentState, who: &PrincipalId) -> bool {
    let admin = match state {
        DocumentState::Mesh(state) => state.admins.get(who),
        DocumentState::Tenant(state) => state.admins.get(who),
    };
    admin.is_some_and(|admin| !admin.suspended)
}

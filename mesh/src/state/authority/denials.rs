//! Denials: what they void outside their ancestors, and which rights they end.
//!
//! From level 4 on, a removed or suspended admin has no right of any kind. A suspended one can only read the document, and
//! propose and endorse removals of admins, so that a thief cannot suspend all others permanently.

use keymesh_wire::body::Body;
use keymesh_wire::ids::PrincipalId;
use keymesh_wire::kinds::Denial;
use keymesh_wire::statement::CheckedStatement;

use super::active_denial::InForce;
use super::role_assignment::{RoleAssignment, What};
use super::viewpoint::Viewpoint;
use super::{Authority, Rule};
use crate::state::graph::Index;

const DENIALS: [Denial; 3] = [Denial::Removal, Denial::Suspension, Denial::Displacement];

impl Authority<'_> {
    /// Activates the denials among the `open` statements that are in effect and not lifted, and evaluates these statements
    /// again. Returns false if all of them were active already.
    pub(super) fn enforce(&mut self, kind: Denial, open: &[Index]) -> bool {
        let graph = self.graph;
        let denied = |index: &Index| match (graph.entries()[*index].statement.body()?, kind) {
            (Body::RemoveAdmin(who), Denial::Removal)
            | (Body::SuspendAdmin(who), Denial::Suspension)
            | (Body::DisplaceNode(who), Denial::Displacement) => Some((*index, (*who, kind))),
            _ => None,
        };
        let more: Vec<(Index, (PrincipalId, Denial))> = (open.iter().filter_map(denied))
            .filter(|(index, _)| !self.active_denials.contains(graph, *index) && self.is_effective(*index))
            .filter(|(index, (who, _))| kind != Denial::Suspension || !self.is_lifted(*index, who, Viewpoint::End))
            .collect();
        if more.is_empty() {
            return false;
        }
        self.active_denials.add(graph, more, open, |active, author| {
            DENIALS.iter().any(|kind| active.against(&(*author, *kind)).is_some())
        });
        for index in open {
            self.void[*index] = self.is_void(*index);
        }
        self.pass(open);
        true
    }

    /// Applies the valid revocations of roles among the `open` statements to those outside their ancestors.
    pub(super) fn enforce_revocations(&mut self, open: &[Index]) {
        let revocation = |index: &Index| match self.graph.entries()[*index].statement.signed_body()? {
            Body::RevokeGrant(gone) if self.valid[*index] => Some((*index, (gone.principal, gone.role, gone.scope))),
            _ => None,
        };
        let revocations: Vec<(Index, What)> = open.iter().filter_map(revocation).collect();
        if revocations.is_empty() {
            return;
        }
        let mut revoked = InForce::default();
        // The role of one person can depend on that of another.
        revoked.add(self.graph, revocations, open, |_, author| self.index.roles_of(*author).next().is_some());
        self.revoked = revoked;
        self.pass(open);
    }

    /// Returns true if a revocation prevents the statement at `at` from using a role: the statement is outside the
    /// revocation's ancestors, and neither its author nor that of the role had seen the revocation.
    pub(super) fn is_cut_off(&self, given: &RoleAssignment, at: Viewpoint<'_>) -> bool {
        let applies = !self.as_claimed && matches!(at, Viewpoint::Before(_) | Viewpoint::New(..));
        let Some(revocations) = self.revoked.against(&given.what()).filter(|_| applies) else { return false };
        let (concurrent, unseen) = (self.concurrent_with(&self.revoked, at), self.unseen_by(Some(given.index)));
        revocations.columns(usize::MAX, |place| concurrent(place) & unseen(place)).next().is_some()
    }

    /// Returns true if the holder of a role is suspended as an admin, or was removed and the author of the role had not
    /// seen this.
    pub(super) fn is_of_denied_admin(&self, given: &RoleAssignment, at: Viewpoint<'_>) -> bool {
        self.is_suspended(&given.who, at) || self.is_removed_since(given.index, &given.who, at)
    }

    /// Returns the roles that end when the document rises to level 4.
    pub fn roles_of_denied_admins(&self) -> Vec<&RoleAssignment> {
        let all = self.roles_given().into_iter();
        all.filter(|given| self.is_of_denied_admin(given, Viewpoint::End)).collect()
    }

    /// Returns true if others cannot complete a pending proposal, because its author lost the right to it, or its change is closed.
    pub(in crate::state) fn is_abandoned(&self, proposal: Index) -> bool {
        if self.is_part_of_change(proposal) {
            return self.is_closed(proposal);
        }
        let statement = &self.graph.entries()[proposal].statement;
        let Some(body) = statement.body().filter(|_| self.has(Rule::DENIALS_END_ALL_RIGHTS)) else { return false };
        match self.is_up_to_its_author(proposal, body) {
            true => !self.is_own_right(proposal, body, Viewpoint::End),
            false => !self.blocks.can_support(&statement.author(), body),
        }
    }

    /// Returns true if `who` is an admin who is not suspended, a node, or the holder of a role.
    pub(super) fn has_any_right(&self, who: &PrincipalId, at: Viewpoint<'_>) -> bool {
        self.is_admin(who, at) || self.is_placed(who, at) || self.has_one_of(self.index.roles_of(*who), at)
    }

    pub(super) fn is_void(&self, index: Index) -> bool {
        index != 0
            && !self.is_irrevocable(index)
            && self.is_voided(&self.graph.entries()[index].statement, Viewpoint::Before(index))
    }

    /// Returns true if an active denial of its author voids the statement at `at`.
    pub(super) fn is_voided(&self, statement: &CheckedStatement, at: Viewpoint<'_>) -> bool {
        DENIALS.into_iter().any(|kind| {
            let Some(denials) = self.active_denials.against(&(statement.author(), kind)) else { return false };
            // The author may have seen a denial before it had its endorsements. Suspensions need none.
            let past = self.past_at(at).filter(|_| kind != Denial::Suspension);
            let concurrent = self.concurrent_with(&self.active_denials, at);
            let may_void = |place| concurrent(place) | past.map_or(0, |past| past.word(place));
            self.is_voided_by(statement.body(), kind)
                && denials.columns(usize::MAX, may_void).any(|column| !self.effective(self.index.in_column(column), at))
        })
    }

    /// Returns true if a kind of denial voids such statements at the document's level. Every kind voids unreadable ones.
    fn is_voided_by(&self, body: Option<&Body>, denial: Denial) -> bool {
        let is_spared = denial == Denial::Displacement
            && matches!(body, Some(Body::CopyGeneration(_)))
            && !self.has(Rule::DISPLACED_LESSEES_CONFIRM_NO_COPY);
        !is_spared && body.is_none_or(|body| body.rights().voided_by >= Some(denial))
    }

    /// Returns true for removals of admins and declarations of lost custodians, and for their endorsements. No denial
    /// voids them, because new shares may have been created as a result, which cannot be undone.
    pub(super) fn is_irrevocable(&self, index: Index) -> bool {
        let does = |body: Option<&Body>| body.is_some_and(|body| body.rights().voided_by.is_none());
        match self.graph.entries()[index].statement.body() {
            Some(Body::Endorse(target)) => does(self.graph.get(target).and_then(CheckedStatement::body)),
            body => does(body),
        }
    }
}

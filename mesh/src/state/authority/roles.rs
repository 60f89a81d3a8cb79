//! Which roles a principal has, where, and until when.
//!
//! Admins assign roles. A delegator can assign the roles that it has itself, where it has them, without an endorsement.
//! Delegated rights are therefore never wider than the delegator's, and end together with them. Everyone in such a chain
//! has the same *sponsor*, the person whom the admins chose, and approvals count by sponsor.

use keymesh_wire::body::{Body, EvidenceRoot, Role, Scope};
use keymesh_wire::ids::{BlobHash, KeyringId, PrincipalId};
use keymesh_wire::kinds::{RoleRule, Signer};

use super::delegations::Delegations;
use super::role_assignment::{RoleAssignment, What};
use super::viewpoint::Viewpoint;
use super::{Authority, Rule};
use crate::evidence::{is_reencoded_renewal, is_renewal};
use crate::mutant::{self, Mutant};
use crate::state::graph::Index;

/// Returns true if `role` permits everything that `other` permits.
pub fn includes(role: Role, other: Role) -> bool {
    role == other || (role == Role::NamespaceAdmin && matches!(other, Role::KeyringMaker | Role::KeyMaker))
}

/// Returns the roles that permit everything that `role` permits.
pub(super) fn including(role: Role) -> impl Iterator<Item = Role> {
    let wider = Some(Role::NamespaceAdmin).filter(|wider| *wider != role && includes(*wider, role));
    std::iter::once(role).chain(wider)
}

impl Authority<'_> {
    /// Returns true if a role is neither revoked nor expired, and its holder was neither removed nor suspended as an admin.
    /// Does not check whether its delegator still has it.
    pub(super) fn is_standing(&self, given: &RoleAssignment, at: Viewpoint<'_>) -> bool {
        let is_revoked = || {
            let Some(history) = self.index.role_histories.get(&given.what()) else { return false };
            if mutant::is(Mutant::GrantBeatsRevoke) {
                return self.in_effect(&history.taken, at).any(|gone| self.graph.precedes(given.index, gone));
            }
            self.denied(Some(given.index), &history.taken, at)
        };
        self.effective(given.index, at) && !is_revoked() && self.lasts(given, at)
    }

    /// Returns the standing assignments of a role, the latest first.
    pub(super) fn standing<'a>(&'a self, what: What, at: Viewpoint<'a>) -> impl Iterator<Item = &'a RoleAssignment> {
        let history = self.index.role_histories.get(&what).into_iter();
        let assignments = history.flat_map(move |history| self.undenied(history, at));
        assignments.filter_map(move |index| self.index.role(index, what.1)).filter(move |given| self.lasts(given, at))
    }

    /// Returns true if a role stands, apart from the revocations that `at` sees.
    fn lasts(&self, given: &RoleAssignment, at: Viewpoint<'_>) -> bool {
        given.until.is_none_or(|until| self.time_at(at) < until)
            && !self.is_cut_off(given, at)
            && !(self.has(Rule::DENIALS_END_ALL_RIGHTS) && self.is_of_denied_admin(given, at))
    }

    /// Returns true if one of these roles is in effect.
    pub(super) fn has_one_of(&self, roles: impl Iterator<Item = What>, at: Viewpoint<'_>) -> bool {
        let mut delegations = Delegations::at(self, at);
        roles.flat_map(|what| self.standing(what, at)).any(|given| delegations.is_in_effect(given))
    }

    /// Returns all scopes that contain a place, including its own, or `None` if one of them does not exist at `at`.
    pub(super) fn scopes(&self, place: Scope, at: Viewpoint<'_>) -> Option<Vec<Scope>> {
        let mut scopes = vec![Scope::Tenant];
        let mut next = match place {
            Scope::Tenant => None,
            Scope::Namespace(namespace) => Some(namespace),
            Scope::Keyring(keyring) => {
                if self.has(Rule::ROLES_IN_KEYRINGS) {
                    scopes.push(place);
                }
                Some(self.keyring_at(&keyring, at)?.1)
            }
        };
        while let Some(id) = next {
            let (index, parent) = self.index.namespaces.get(&id)?;
            // An id is a hash that covers the parent, so there are no cycles.
            if !self.sees(at, *index) || !self.valid[*index] {
                return None;
            }
            scopes.push(Scope::Namespace(id));
            next = *parent;
        }
        Some(scopes)
    }

    /// Returns true if `who` may do in a place what `role` permits: as an admin, or with a role there or in an enclosing
    /// scope.
    pub(super) fn may(&self, who: &PrincipalId, role: Role, place: Scope, at: Viewpoint<'_>) -> bool {
        self.is_admin(who, at) || self.holds(who, role, place, at)
    }

    /// Like [`Authority::may`], but admins need the role, too.
    pub(super) fn holds(&self, who: &PrincipalId, role: Role, place: Scope, at: Viewpoint<'_>) -> bool {
        let Some(scopes) = self.scopes(place, at) else { return false };
        if mutant::is(Mutant::ScopeIgnored) {
            return self.has_one_of(self.index.roles_of(*who).filter(|what| includes(what.1, role)), at);
        }
        self.has_one_of(scopes.into_iter().flat_map(|scope| including(role).map(move |role| (*who, role, scope))), at)
    }

    /// Returns true if `who` may approve releases in a keyring. Admins need a role for this, too.
    pub(super) fn may_approve_in(&self, who: &PrincipalId, keyring: &KeyringId, at: Viewpoint<'_>) -> bool {
        self.holds(who, Role::Approver, Scope::Keyring(*keyring), at)
    }

    /// Returns true if `who` launches machines for a keyring under this name.
    pub(super) fn launches_as(&self, who: &PrincipalId, name: &str, keyring: KeyringId, at: Viewpoint<'_>) -> bool {
        let mut delegations = Delegations::at(self, at);
        let scopes = self.scopes(Scope::Keyring(keyring), at).into_iter().flatten();
        let mut roles = scopes.flat_map(|scope| self.standing((*who, Role::Launcher, scope), at));
        roles.any(|given| given.name(self.graph) == Some(name) && delegations.is_in_effect(given))
    }

    /// Returns true if the place exists to which a role for a statement belongs.
    pub(super) fn has_place(&self, rule: RoleRule<'_>, at: Viewpoint<'_>) -> bool {
        match rule {
            RoleRule::Holder(_, scope) | RoleRule::Delegator(_, scope) => match scope {
                Scope::Tenant => true,
                Scope::Namespace(namespace) => {
                    let created = self.index.namespaces.get(&namespace);
                    created.is_some_and(|(index, _)| self.valid[*index] && self.sees(at, *index))
                }
                Scope::Keyring(keyring) => {
                    let mut made = self.index.keyrings.get(&keyring).into_iter().flatten();
                    made.any(|(index, _)| self.sees(at, *index) && self.valid[*index])
                }
            },
            RoleRule::PolicyMaker(_) | RoleRule::Renewer(_) | RoleRule::Grantor(_) => true,
        }
    }

    /// Returns true if `who` may sign a statement without being an admin.
    pub(super) fn is_permitted_by(&self, rule: RoleRule<'_>, who: &PrincipalId, at: Viewpoint<'_>) -> bool {
        let holds = |role: Role, scope: Scope| self.holds(who, role, scope, at);
        match rule {
            RoleRule::Holder(role, scope) => holds(role, scope),
            RoleRule::PolicyMaker(scope) => scope != Scope::Tenant && holds(Role::PolicyMaker, scope),
            RoleRule::Delegator(roles, scope) => {
                holds(Role::Delegator, scope) && roles.iter().all(|role| holds(*role, scope))
            }
            RoleRule::Renewer(new) => self.has(Rule::CERTIFICATES_ARE_RENEWED) && self.may_renew(who, new, at),
            RoleRule::Grantor(gone) => self.is_only_grantor(who, (gone.principal, gone.role, gone.scope), at),
        }
    }

    /// Returns true if only `who` granted a role, and not as an admin.
    fn is_only_grantor(&self, who: &PrincipalId, what: What, at: Viewpoint<'_>) -> bool {
        let Some(history) = self.index.role_histories.get(&what) else { return false };
        // All assignments by someone who never was an admin are delegated.
        let delegated = self.index.assigned_by.get(who).filter(|_| !self.index.possible_admins.contains(who));
        let mut others = self.in_effect_among(&history.given, at, |place| !delegated.map_or(0, |own| own.word(place)));
        let is_theirs =
            |index: Index| self.graph.entries()[index].statement.author() == *who && self.is_delegated(index);
        self.in_effect(&history.given, at).next().is_some() && others.all(is_theirs)
    }

    /// Returns true if `who` may trust a certificate because it renews one that the tenant trusts. An admin
    /// has to decide about a certificate that was distrusted once.
    fn may_renew(&self, who: &PrincipalId, new: &EvidenceRoot, at: Viewpoint<'_>) -> bool {
        let is_distrusted = |certificate: &[u8], trusted: Option<Index>| {
            let distrusts = self.index.distrust.get(&BlobHash::of(certificate));
            distrusts.is_some_and(|distrusts| self.denied(trusted, distrusts, at))
        };
        let renews = |index: Index| match self.graph.entries()[index].statement.body() {
            Some(Body::TrustEvidence(old)) => {
                old.kind == new.kind
                    && (is_renewal(new.kind, &old.certificate, &new.certificate)
                        || self.has(Rule::RENEWALS_IGNORE_STRING_TYPES)
                            && is_reencoded_renewal(new.kind, &old.certificate, &new.certificate))
                    && !is_distrusted(&old.certificate, Some(index))
            }
            _ => false,
        };
        self.holds(who, Role::CertificateRenewer, Scope::Tenant, at)
            && !is_distrusted(&new.certificate, None)
            && self.in_effect(&self.index.trust, at).any(renews)
    }

    /// Returns true if a proposal needs no endorsement, because its author acts by a role and not as an admin.
    pub fn is_up_to_its_author(&self, index: Index, body: &Body) -> bool {
        let statement = &self.graph.entries()[index].statement;
        body.can_be_proposed_by_role()
            && !statement.is_step()
            && !self.is_admin(&statement.author(), Viewpoint::Before(index))
    }

    /// Returns true if the role of a proposal's author permits the proposal at `at`.
    pub(super) fn is_own_right(&self, index: Index, body: &Body, at: Viewpoint<'_>) -> bool {
        let author = self.graph.entries()[index].statement.author();
        matches!(body.rights().signer, Signer::TenantAdminOr(rule) if self.is_permitted_by(rule, &author, at))
    }
}

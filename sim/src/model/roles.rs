//! Who has which role, where, and until when.
//!
//! Admins give roles. A delegator passes on what it has itself, where it has it, as long as it has it. From level 3 on,
//! a scope can be a single keyring, everyone in a chain of delegations has one sponsor, and a delegated launcher cannot
//! take the name of another one.

use std::collections::BTreeSet;

use keymesh_wire::body::{Body, EvidenceRoot, Role, Scope};
use keymesh_wire::ids::{BlobHash, KeyringId, NamespaceId, PrincipalId, StatementId};
use keymesh_wire::time::WallTime;
use sha2::{Digest, Sha256};

use super::certificates::signer;
use super::rights::{Rights, Viewpoint};

/// A role that a statement grants, with an optional end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RoleAssignment {
    /// The statement that grants it.
    pub place: usize,
    /// The principal, the role and the scope.
    pub what: (PrincipalId, Role, Scope),
    /// The time at which it ends.
    pub until: Option<WallTime>,
}

impl<'s> Rights<'s> {
    /// Returns the roles in effect.
    pub fn grants(&self) -> Vec<RoleAssignment> {
        self.grants_from(self.now())
    }

    /// Returns the person who answers for the holder of a role: the first one in the chain of delegations, whom the
    /// admins chose. `held` are the roles in effect.
    pub(crate) fn sponsor(&self, given: &RoleAssignment, held: &[RoleAssignment]) -> PrincipalId {
        let (who, role, scope) = given.what;
        let (now, giver) = (self.now(), self.log.author(given.place));
        if !self.is_personal(now.stage, given.place) || giver == who {
            return who;
        }
        let then = self.before(now.stage, given.place);
        let around = self.around(then, scope).unwrap_or_default();
        let is_delegated = |other: &RoleAssignment| self.is_personal(now.stage, other.place);
        let sources = held.iter().filter(|other| {
            let (whom, held, scope) = other.what;
            whom == giver
                && can(held, role)
                && around.contains(&scope)
                && (!is_delegated(other) || self.sees(then, other.place))
        });
        let first = sources.min_by_key(|other| (is_delegated(other), self.order(other.place)));
        first.map_or(who, |first| self.sponsor(first, held))
    }

    /// Returns the roles that are neither revoked nor expired. At level 4, removed and suspended admins have none.
    fn lasting(&self, from: Viewpoint<'s>) -> Vec<RoleAssignment> {
        let is_taken = |given: &RoleAssignment| {
            let same = |revocation: usize| taken(self.log.body(revocation)) == Some(given.what);
            let unseen = |revocation: usize| !self.log.ancestors(given.place).has(revocation);
            let denied = self.log.of_kind("revoke-grant").any(|r| same(r) && unseen(r) && self.passed(from, r));
            let cut_off = !self.claimed.get()
                && from.act.is_some_and(|act| {
                    let revocations = self.revocations(from.stage);
                    revocations.iter().any(|r| same(*r) && unseen(*r) && self.log.concurrent(*r, act))
                });
            denied || cut_off || (self.is_at_level_4() && self.is_denied_as_admin(from, given))
        };
        let given = self.giving().filter(|place| self.passed(from, *place));
        let given = given.flat_map(|place| given_by(place, self.log.body(place)));
        given.filter(|given| !is_taken(given) && given.until.is_none_or(|end| self.time(from) < end)).collect()
    }

    /// Returns the statements that give roles.
    fn giving(&self) -> impl Iterator<Item = usize> + '_ {
        ["grant", "delegate", "assign-roles"].into_iter().flat_map(move |kind| self.log.of_kind(kind))
    }

    /// Returns true if a proposal was made with a role and not as an admin.
    pub(super) fn is_personal(&self, stage: usize, place: usize) -> bool {
        let can_be = matches!(
            self.log.at(place).signed_body(),
            Some(
                Body::Delegate(_)
                    | Body::AssignRoles(_)
                    | Body::SetPolicy(_)
                    | Body::TrustEvidence(_)
                    | Body::AddClient(_)
            )
        );
        can_be && !self.is_admin(self.before(stage, place), &self.log.author(place))
    }

    pub(super) fn grants_from(&self, from: Viewpoint<'s>) -> Vec<RoleAssignment> {
        let lasting = self.lasting(from);
        lasting.iter().copied().filter(|given| self.is_founded(from, given, &lasting)).collect()
    }

    /// Returns true if an admin granted the role, or a delegator who still has it.
    fn is_founded(&self, from: Viewpoint<'s>, given: &RoleAssignment, lasting: &[RoleAssignment]) -> bool {
        if !self.is_personal(from.stage, given.place) {
            return true;
        }
        let (_, role, scope) = given.what;
        let (then, giver) = (self.before(from.stage, given.place), self.log.author(given.place));
        let Some(around) = self.around(then, scope) else { return false };
        let has_it = [Role::Delegator, role].into_iter().all(|needed| {
            lasting.iter().any(|other| {
                let (who, held, scope) = other.what;
                who == giver
                    && can(held, needed)
                    && around.contains(&scope)
                    && (!self.is_personal(from.stage, other.place)
                        || (self.sees(then, other.place) && self.is_founded(from, other, lasting)))
            })
        });
        has_it && !(self.is_at_level_3() && self.takes_a_name(from, given, lasting))
    }

    /// Returns true if a delegated launcher has the name of another launcher, which policies may trust. Of two delegated
    /// ones, the earlier one keeps the name.
    fn takes_a_name(&self, from: Viewpoint<'s>, given: &RoleAssignment, lasting: &[RoleAssignment]) -> bool {
        let name = |given: &RoleAssignment| name_in(self.log.body(given.place));
        let is_earlier = |other: &RoleAssignment| self.order(other.place) < self.order(given.place);
        given.what.1 == Role::Launcher
            && lasting.iter().any(|other| {
                let (who, role, _) = other.what;
                role == Role::Launcher
                    && who != given.what.0
                    && name(other) == name(given)
                    && (!self.is_personal(from.stage, other.place)
                        || (is_earlier(other) && self.is_founded(from, other, lasting)))
            })
    }

    /// Returns a position that orders statements by their blocks and puts ancestors first, in the same way everywhere.
    fn order(&self, place: usize) -> (usize, u64, StatementId) {
        (self.block_of(place).unwrap_or(usize::MAX), self.log.height(place), self.log.id(place))
    }

    /// Returns the scopes that contain a place, including its own, or `None` if one of them does not exist.
    pub(super) fn around(&self, from: Viewpoint<'s>, place: Scope) -> Option<BTreeSet<Scope>> {
        let mut scopes = BTreeSet::from([Scope::Tenant]);
        let mut next = match place {
            Scope::Tenant => None,
            Scope::Namespace(namespace) => Some(namespace),
            Scope::Keyring(keyring) => {
                if self.is_at_level_3() {
                    scopes.insert(place);
                }
                Some(self.namespace_of(from, &keyring)?)
            }
        };
        while let Some(id) = next {
            next = self.namespace(from, &id).filter(|_| scopes.insert(Scope::Namespace(id)))?;
        }
        Some(scopes)
    }

    /// Returns true if a principal may do in a place what a role permits: as an admin, or with a role there or in an
    /// enclosing scope.
    pub(super) fn may(&self, from: Viewpoint<'s>, who: &PrincipalId, needed: Role, place: Scope) -> bool {
        self.is_admin(from, who) || self.has_role(from, who, needed, place)
    }

    /// Returns true if `who` is a launcher of this name for a keyring.
    pub(super) fn launches(&self, from: Viewpoint<'s>, who: &PrincipalId, name: &str, keyring: KeyringId) -> bool {
        let around = self.around(from, Scope::Keyring(keyring)).unwrap_or_default();
        self.grants_from(from).iter().any(|given| {
            around.iter().any(|scope| given.what == (*who, Role::Launcher, *scope))
                && name_in(self.log.body(given.place)) == name
        })
    }

    pub(super) fn has_role(&self, from: Viewpoint<'s>, who: &PrincipalId, needed: Role, place: Scope) -> bool {
        let Some(around) = self.around(from, place) else { return false };
        self.grants_from(from).into_iter().any(|given| {
            let (whom, role, scope) = given.what;
            whom == *who && can(role, needed) && around.contains(&scope)
        })
    }

    /// Returns true if a principal has the right to a proposal without being an admin.
    pub(super) fn may_alone(&self, from: Viewpoint<'s>, who: &PrincipalId, body: &Body) -> bool {
        let passes_on = |roles: &[Role], scope: Scope| {
            let mut needed = roles.iter().chain([&Role::Delegator]);
            needed.all(|role| self.has_role(from, who, *role, scope))
        };
        match body {
            Body::Delegate(new) => passes_on(&new.roles, Scope::Namespace(new.namespace)),
            Body::AssignRoles(new) => passes_on(&new.roles, new.scope),
            Body::SetPolicy(new) => {
                new.scope != Scope::Tenant && self.has_role(from, who, Role::PolicyMaker, new.scope)
            }
            Body::AddClient(new) => self.has_role(from, who, Role::NamespaceAdmin, Scope::Keyring(new.keyring)),
            Body::TrustEvidence(new) => {
                self.is_at_level_3()
                    && self.has_role(from, who, Role::CertificateRenewer, Scope::Tenant)
                    && self.trusts_signer_of(from, new)
            }
            _ => false,
        }
    }

    /// Returns true if the tenant trusts a certificate of the same kind, issuer and subject.
    fn trusts_signer_of(&self, from: Viewpoint<'s>, new: &EvidenceRoot) -> bool {
        let Some(names) = signer(&new.certificate) else { return false };
        let new_print = BlobHash::from_bytes(Sha256::digest(&new.certificate).into());
        let mut distrusts = self.log.of_kind("distrust-evidence").filter(|place| self.passed(from, *place));
        if distrusts
            .any(|place| matches!(self.log.body(place), Some(Body::DistrustEvidence(gone)) if *gone == new_print))
        {
            return false;
        }
        let is_distrusted = |place: usize, root: &EvidenceRoot| {
            let print = BlobHash::from_bytes(Sha256::digest(&root.certificate).into());
            self.log.of_kind("distrust-evidence").any(|other| {
                matches!(self.log.body(other), Some(Body::DistrustEvidence(gone)) if *gone == print)
                    && !self.log.ancestors(place).has(other)
                    && self.passed(from, other)
            })
        };
        self.log.of_kind("trust-evidence").filter(|place| self.passed(from, *place)).any(|place| {
            matches!(self.log.body(place), Some(Body::TrustEvidence(root))
                if root.kind == new.kind && signer(&root.certificate) == Some(names) && !is_distrusted(place, root))
        })
    }

    pub(super) fn namespace_of(&self, from: Viewpoint<'s>, keyring: &KeyringId) -> Option<NamespaceId> {
        match self.log.body(self.keyring_from(from, keyring)?) {
            Some(Body::CreateKeyring(new)) => Some(new.namespace),
            _ => None,
        }
    }

    /// Returns true if a principal granted a role without being an admin, and no one else granted it.
    pub(super) fn gave_alone(&self, from: Viewpoint<'s>, who: &PrincipalId, what: (PrincipalId, Role, Scope)) -> bool {
        let gave = |place: &usize| given_by(*place, self.log.body(*place)).iter().any(|given| given.what == what);
        let mut same = self.giving().filter(|place| gave(place) && self.passed(from, *place)).peekable();
        same.peek().is_some() && same.all(|place| self.log.author(place) == *who && self.is_personal(from.stage, place))
    }
}

/// Returns the roles that a statement grants.
pub(crate) fn given_by(place: usize, body: Option<&Body>) -> Vec<RoleAssignment> {
    let all = |principal: PrincipalId, roles: &[Role], scope: Scope, until: Option<WallTime>| {
        roles.iter().map(|role| RoleAssignment { place, what: (principal, *role, scope), until }).collect()
    };
    match body {
        Some(Body::Grant(new)) => all(new.principal, &[new.role], new.scope, None),
        Some(Body::Delegate(new)) => all(new.principal, &new.roles, Scope::Namespace(new.namespace), new.until),
        Some(Body::AssignRoles(new)) => all(new.principal, &new.roles, new.scope, new.until),
        _ => Vec::new(),
    }
}

/// Returns the name that a statement gives to the holder of its roles.
pub(crate) fn name_in(body: Option<&Body>) -> &str {
    match body {
        Some(Body::Grant(new)) => &new.name,
        Some(Body::Delegate(new)) => &new.name,
        Some(Body::AssignRoles(new)) => &new.name,
        _ => "",
    }
}

/// Returns the role that a statement revokes.
pub(crate) fn taken(body: Option<&Body>) -> Option<(PrincipalId, Role, Scope)> {
    match body {
        Some(Body::RevokeGrant(gone)) => Some((gone.principal, gone.role, gone.scope)),
        _ => None,
    }
}

/// Returns true if `role` permits everything that `needed` permits.
pub fn can(role: Role, needed: Role) -> bool {
    role == needed || (role == Role::NamespaceAdmin && [Role::KeyringMaker, Role::KeyMaker].contains(&needed))
}

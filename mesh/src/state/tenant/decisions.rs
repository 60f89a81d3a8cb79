//! Which decisions a tenant's state still contains.

use keymesh_wire::body::{Body, Role, Scope};
use keymesh_wire::ids::{BlobHash, PrincipalId, RootId, StatementId};
use keymesh_wire::time::WallTime;

use super::TenantState;

impl TenantState {
    /// Returns whether the decision in a statement still determines the state, or `None` for kinds that `keymesh tenant
    /// check` does not examine.
    pub fn follows_from(&self, id: StatementId, body: &Body) -> Option<bool> {
        let has_any_role = |who, roles: &[Role], scope| roles.iter().any(|role| self.has_grant(who, *role, scope));
        Some(match body {
            Body::AddAdmin(person) => self.admins.contains_key(&person.principal),
            Body::RemoveAdmin(who) => !self.admins.contains_key(who),
            Body::SuspendAdmin(who) => self.admins.get(who).is_some_and(|admin| admin.suspended),
            Body::PlaceNode(placement) => self.nodes.get(&placement.node) == Some(placement),
            Body::DisplaceNode(node) => !self.nodes.contains_key(node),
            Body::Grant(new) => self.has_grant(new.principal, new.role, new.scope),
            Body::Delegate(new) => has_any_role(new.principal, &new.roles, Scope::Namespace(new.namespace)),
            Body::AssignRoles(new) => has_any_role(new.principal, &new.roles, new.scope),
            Body::RevokeGrant(gone) => !self.has_grant(gone.principal, gone.role, gone.scope),
            Body::SetPolicy(policy) => {
                self.policies.get(&policy.scope).is_some_and(|heads| heads.iter().any(|head| head.statement == id))
            }
            Body::TrustEvidence(root) => self.evidence_roots.contains_key(&BlobHash::of(&root.certificate)),
            Body::SetOwner(new) => {
                self.keys.get(&new.key).is_some_and(|key| key.owner.as_deref() == new.owner.as_ref())
            }
            Body::ProposeRoot(_) => self.roots.get(&RootId::from(id)).is_some_and(|root| root.live),
            Body::AcceptProvider(provider) => self.accepted_providers.contains(provider),
            Body::NameHolders(_) => self.recovery_sets.contains_key(&id),
            Body::ReplaceRoot(new) => self.roots.get(&new.root).is_some_and(|root| root.replaced_by == Some(new.by)),
            Body::RetireRoot(new) => self.roots.get(&new.root).is_some_and(|root| root.retired),
            Body::RetireTenant => self.is_retired,
            Body::SetFleet(new) => self.fleets.get(&new.name).is_some_and(|fleet| fleet.definition == *new),
            Body::AddClient(new) => self.client(&new.keyring, &new.name).is_some_and(|client| client.statement == id),
            _ => return None,
        })
    }

    /// Returns whether the state contains what a statement sets, or `None` for kinds that an overview of the tenant does
    /// not show.
    pub fn shows(&self, body: &Body) -> Option<bool> {
        let has_roles = |who: PrincipalId, roles: &[Role], scope: Scope, until: Option<WallTime>| {
            let has = |what| self.grants.iter().any(|held| (held.principal, held.role, held.scope, held.until) == what);
            roles.iter().all(|role| has((who, *role, scope, until)))
        };
        Some(match body {
            Body::Grant(new) => self.has_grant(new.principal, new.role, new.scope),
            Body::Delegate(new) => has_roles(new.principal, &new.roles, Scope::Namespace(new.namespace), new.until),
            Body::AssignRoles(new) => has_roles(new.principal, &new.roles, new.scope, new.until),
            Body::SetPolicy(new) => {
                self.policies.get(&new.scope).is_some_and(|heads| heads.iter().any(|head| head.text == new.text))
            }
            Body::SetQuota(quota) => self.quotas.get(&quota.scope).copied() == quota.keys,
            Body::SetMaxAge(limit) => self.max_ages.get(&limit.scope).copied() == limit.age,
            Body::TrustEvidence(root) => self.evidence_roots.values().any(|(_, known)| *known == root.certificate),
            Body::AddClient(new) => self.client(&new.keyring, &new.name).is_some_and(|client| client.new == *new),
            Body::Resume(scope) => !self.halts.keys().any(|halted| self.covers(scope, halted)),
            Body::UseMasks(scope) => self.masks.covers(*scope),
            _ => return None,
        })
    }

    fn has_grant(&self, who: PrincipalId, role: Role, scope: Scope) -> bool {
        self.grants.iter().any(|held| (held.principal, held.role, held.scope) == (who, role, scope))
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::{EvidenceKind, EvidenceRoot, NewRoles};
    use keymesh_wire::ids::{KeyringId, MeshId, TenantId};

    use super::*;
    use crate::state::tenant::GrantedRole;

    #[test]
    fn an_assignment_is_visible_once_all_of_its_roles_are() {
        let mut tenant =
            TenantState::empty(TenantId::from_bytes([9; 32]), MeshId::from_bytes([1; 32]), "acme".into(), 1);
        let new = NewRoles {
            principal: PrincipalId::from_bytes([10; 32]),
            name: "eve".into(),
            scope: Scope::Keyring(KeyringId::from_bytes([3; 32])),
            roles: vec![Role::KeyMaker, Role::Approver],
            until: Some(WallTime(5)),
        };
        let assigned = |role, until| GrantedRole {
            principal: new.principal,
            role,
            scope: new.scope,
            name: new.name.clone(),
            until,
            sponsor: Some(PrincipalId::from_bytes([11; 32])),
        };
        let is_there = |tenant: &TenantState| tenant.shows(&Body::AssignRoles(new.clone())) == Some(true);
        let applies = |tenant: &TenantState| {
            tenant.follows_from(StatementId::from_bytes([5; 32]), &Body::AssignRoles(new.clone()))
        };
        tenant.grants.insert(assigned(Role::Launcher, None));
        assert_eq!(applies(&tenant), Some(false), "another role in the same scope");
        tenant.grants.insert(assigned(Role::KeyMaker, new.until));
        assert_eq!(applies(&tenant), Some(true));
        assert!(!is_there(&tenant), "one of two roles");
        tenant.grants.insert(assigned(Role::Approver, None));
        assert!(!is_there(&tenant), "an earlier role without an end");
        tenant.grants.insert(assigned(Role::Approver, new.until));
        assert!(is_there(&tenant));
    }

    #[test]
    fn a_certificate_is_visible_once_it_is_trusted() {
        let mut tenant =
            TenantState::empty(TenantId::from_bytes([9; 32]), MeshId::from_bytes([1; 32]), "acme".into(), 1);
        let root = EvidenceRoot { kind: EvidenceKind::GcpIdentityToken, certificate: vec![1, 2] };
        assert_eq!(tenant.shows(&Body::TrustEvidence(root.clone())), Some(false));
        tenant.evidence_roots.insert(BlobHash::from_bytes([2; 32]), (root.kind, root.certificate.clone()));
        assert_eq!(tenant.shows(&Body::TrustEvidence(root)), Some(true));
    }
}

//! Teams receive rights over a part of a tenant, delegate and use them, exceed them, and lose them.

use keymesh_wire::body::{
    Approval, Body, Delegation, EvidenceRoot, NewNamespace, NewPolicy, NewRoles, Role, RoleRevocation, Scope, Verdict,
};
use keymesh_wire::ids::{NamespaceId, PrincipalId};
use keymesh_wire::secret::Secret32;
use keymesh_wire::sign::Identity;
use keymesh_wire::time::WallTime;

use super::{FollowUp, Run};
use crate::agents::evidence_root;
use crate::draw;
use crate::fixture::POLICY;
use crate::node::EPOCH;
use crate::people::Signer;

/// The members of a team, who delegate their rights to each other.
const MEMBERS: [&str; 3] = ["lead", "second", "third"];
/// Roles that teams have in all tenants, and those that they also have at level 3.
const ROLES: [Role; 5] =
    [Role::KeyringMaker, Role::PolicyMaker, Role::Approver, Role::Launcher, Role::CertificateRenewer];
/// Number of policies with which a member floods a tenant.
const POLICIES: usize = 20;

fn member(place: usize) -> Signer {
    let identity = Identity::from_seed(Secret32::build(|seed| seed.fill(100 + place as u8)));
    Signer { name: MEMBERS[place], identity }
}

impl Run {
    pub(super) fn team(&mut self, tenant: usize, node: usize) {
        let namespaces = self.tenants[tenant].namespaces.clone();
        if namespaces.is_empty() {
            return;
        }
        let namespace = namespaces[self.place(namespaces.len())];
        let is_new = self.state(node, tenant).is_some_and(|state| state.is_at_level_3());
        let (who, to) = (self.place(MEMBERS.len()), self.place(MEMBERS.len()));
        let principal = member(to).identity.principal();
        let given = ROLES[self.place(if is_new { ROLES.len() } else { 3 })];
        let end = EPOCH + self.world.at() + draw::between(&mut self.world.rng, 1_000, 60_000);
        let until = draw::chance(&mut self.world.rng, 500).then_some(WallTime(end));
        let roles = vec![given, Role::Delegator];
        let delegate = match is_new {
            true => {
                let scope = self.scope_for(tenant, given, namespace);
                // Sometimes a member tries to name another launcher like the tenant's own.
                let name = if self.place(4) == 0 { "deploy" } else { MEMBERS[to] };
                Body::AssignRoles(NewRoles { principal, name: name.into(), scope, roles, until })
            }
            false => Body::Delegate(Delegation { principal, name: MEMBERS[to].into(), namespace, roles, until }),
        };
        let revoke = self.role_to_revoke(tenant, node, principal, (given, namespace));
        let body = match self.place(9) {
            admins @ 0..=3 => {
                let body = match (admins, delegate) {
                    (3, _) => revoke,
                    // Admins would succeed, and policies trust this name.
                    (_, Body::AssignRoles(new)) => Body::AssignRoles(NewRoles { name: MEMBERS[to].into(), ..new }),
                    (_, delegate) => delegate,
                };
                self.say(tenant, node, &body, Vec::new(), FollowUp::Nothing);
                return;
            }
            4 | 5 => delegate,
            6 => revoke,
            7 if given == Role::PolicyMaker => return self.flood_with_policies(tenant, node, who, namespace),
            _ if given == Role::Approver => {
                let Some(state) = self.state(node, tenant) else { return };
                let Some((key, keyring)) = state.keys.iter().next().map(|(id, key)| (*id, key.keyring)) else { return };
                let verdict = [Verdict::Approve, Verdict::Deny][self.place(2)];
                Body::Approve(Approval {
                    agent: principal,
                    key,
                    keyring,
                    verdict,
                    until: WallTime(end),
                    uses: None,
                    request: None,
                })
            }
            // The same text as everywhere else, so that agents can be served in the end.
            _ if given == Role::PolicyMaker => {
                Body::SetPolicy(NewPolicy { scope: Scope::Namespace(namespace), text: POLICY.to_owned() })
            }
            _ if given == Role::CertificateRenewer => {
                // The same names and the same key, with another signature.
                let mut renewed: EvidenceRoot = evidence_root();
                renewed.certificate.last_mut().into_iter().for_each(|byte| *byte ^= 1);
                Body::TrustEvidence(renewed)
            }
            // The member may have no right in this namespace.
            _ => {
                let parent = (self.place(4) > 0).then_some(namespace);
                Body::CreateNamespace(NewNamespace { parent, name: MEMBERS[who].into() })
            }
        };
        self.submit_as_member(tenant, node, who, &body);
    }

    fn submit_as_member(&mut self, tenant: usize, node: usize, who: usize, body: &Body) {
        let document = self.tenants[tenant].document();
        let statements = self.world.sign_together(node, document, &[&member(who)], body);
        self.submit_statements(node, &statements, Vec::new(), body.kind(), FollowUp::Nothing);
    }

    /// Returns the part of a tenant in which a member gets a role.
    fn scope_for(&mut self, tenant: usize, role: Role, namespace: NamespaceId) -> Scope {
        let keyrings = &self.tenants[tenant].keyrings;
        let keyring = keyrings.first().map(|keyring| Scope::Keyring(keyring.id));
        match (role, self.place(5)) {
            (Role::CertificateRenewer, _) | (_, 0) => Scope::Tenant,
            (_, 1) => keyring.unwrap_or(Scope::Namespace(namespace)),
            _ => Scope::Namespace(namespace),
        }
    }

    /// Returns the revocation of a role that a member has, or else of one that it may have.
    fn role_to_revoke(
        &mut self,
        tenant: usize,
        node: usize,
        principal: PrincipalId,
        (given, namespace): (Role, NamespaceId),
    ) -> Body {
        let held = self.state(node, tenant).into_iter().flat_map(|state| &state.grants);
        let held = held.filter(|grant| grant.principal == principal).map(|grant| (grant.role, grant.scope));
        let held: Vec<(Role, Scope)> = held.collect();
        let (role, scope) = match held.len() {
            0 => ([given, Role::Delegator][self.place(2)], Scope::Namespace(namespace)),
            many => held[self.place(many)],
        };
        Body::RevokeGrant(RoleRevocation { principal, role, scope })
    }

    /// Lets a member change a policy twenty times per second. That must not keep others from their keys.
    fn flood_with_policies(&mut self, tenant: usize, node: usize, who: usize, namespace: NamespaceId) {
        let body = Body::SetPolicy(NewPolicy { scope: Scope::Namespace(namespace), text: POLICY.to_owned() });
        for _ in 0..POLICIES {
            if self.state(node, tenant).is_none() {
                return;
            }
            self.submit_as_member(tenant, node, who, &body);
            self.pass(50);
        }
        self.count("floods of policies");
    }
}

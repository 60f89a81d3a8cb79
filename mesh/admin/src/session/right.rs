//! The right that a statement needs, and who has it.
//!
//! The command line checks rights only to report a missing one early and to name whom to ask. Nodes evaluate every
//! statement themselves.

use std::collections::BTreeSet;

use keymesh_advisor::partial_state::PartialState;
use keymesh_mesh::evidence::{describe, is_reencoded_renewal, is_renewal};
use keymesh_wire::body::{Body, Delegation, EvidenceKind, Role, Scope};
use keymesh_wire::error::Code;
use keymesh_wire::ids::PrincipalId;
use keymesh_wire::kinds::{RoleRule, Signer};

use super::env::Env;
use super::partial_tenant::PartialTenant;
use crate::error::{AdminError, ErrorKind};
use crate::text::format::{exact, list_words};
use crate::text::names::{Names, scope_path};

/// Roles that only admins assign. Otherwise, a delegator could appoint the approvers and launchers that policies trust.
pub(crate) const FROM_ADMINS: [Role; 2] = [Role::Approver, Role::Launcher];

/// The right that a statement needs.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Right {
    /// Being an admin of the tenant.
    Admin,
    /// All of these roles in a scope. Admins have them implicitly.
    Roles(Vec<Role>, Scope),
    /// The role `approver` in a scope. Admins do not have it implicitly.
    Approver(Scope),
    /// Being an admin or, if the tenant trusts a certificate of the same signer, the role `certificate-renewer`.
    TrustCertificate { has_trusted_signer: bool },
}

impl Right {
    /// Returns the right that a statement in this tenant needs.
    pub fn to(tenant: &PartialState, body: &Body) -> Self {
        match body.rights().signer {
            _ if is_reserved(body) => Self::Admin,
            Signer::TenantAdminOr(rule) => Self::by_role(tenant, rule),
            Signer::Approver(keyring) => place(tenant, Scope::Keyring(keyring)).map_or(Self::Admin, Self::Approver),
            Signer::Proposer => Self::Roles(vec![Role::Proposer], Scope::Tenant),
            Signer::Founder
            | Signer::Admin
            | Signer::AnyAdmin
            | Signer::Operator
            | Signer::TenantAdmin
            | Signer::Endorser(_)
            | Signer::Withdrawer(_)
            | Signer::Node
            | Signer::Lessee
            | Signer::Custodian
            | Signer::Enroller
            | Signer::Voter
            | Signer::ShareHolder(_)
            | Signer::ShareHolderOrAdmin(_) => Self::Admin,
        }
    }

    fn by_role(tenant: &PartialState, rule: RoleRule<'_>) -> Self {
        let holder = |role, scope| place(tenant, scope).map_or(Self::Admin, |scope| Self::Roles(vec![role], scope));
        match rule {
            RoleRule::Holder(role, scope) => holder(role, scope),
            RoleRule::PolicyMaker(Scope::Tenant) => Self::Admin,
            RoleRule::PolicyMaker(scope) => holder(Role::PolicyMaker, scope),
            RoleRule::Delegator(roles, scope) => {
                Self::Roles([Role::Delegator].into_iter().chain(roles.iter().copied()).collect(), scope)
            }
            // The author of a grant may revoke it, but only nodes know who that is.
            RoleRule::Grantor(gone) => match gone.scope {
                Scope::Tenant | Scope::Keyring(_) if !tenant.is_at_level_3() => Self::Admin,
                scope => Self::Roles(vec![Role::Delegator], scope),
            },
            RoleRule::Renewer(new) => {
                let is_renewed = |(kind, known): &(EvidenceKind, Vec<u8>)| {
                    *kind == new.kind
                        && (is_renewal(new.kind, known, &new.certificate)
                            || is_reencoded_renewal(new.kind, known, &new.certificate))
                };
                Self::TrustCertificate { has_trusted_signer: tenant.evidence_roots().values().any(is_renewed) }
            }
        }
    }

    /// Returns true if `who` has the right.
    pub fn is_held(&self, tenant: &PartialState, who: &PrincipalId) -> bool {
        match self {
            Self::Admin => tenant.is_admin(who),
            Self::Roles(roles, scope) => roles.iter().all(|role| tenant.may(who, *role, *scope)),
            Self::Approver(scope) => tenant.holds(who, Role::Approver, *scope),
            Self::TrustCertificate { has_trusted_signer: true } => {
                tenant.may(who, Role::CertificateRenewer, Scope::Tenant)
            }
            Self::TrustCertificate { has_trusted_signer: false } => tenant.is_admin(who),
        }
    }

    /// Describes what `who` lacks, and who has it.
    pub fn missing(&self, tenant: &PartialState, who: &PrincipalId, body: &Body) -> String {
        if self.is_held(tenant, who) {
            return "only an admin or the author of the original statement may do that".to_owned();
        }
        let names = Names::of_admins(tenant.admins()).with_tenant(tenant);
        let admins = tenant.admins().iter().filter(|(_, admin)| !admin.suspended).map(|(id, _)| id);
        let admins = names.sorted(admins);
        let (lacking, scope) = match self {
            Self::Admin => (Vec::new(), Scope::Tenant),
            Self::Roles(roles, scope) => {
                (roles.iter().copied().filter(|role| !tenant.may(who, *role, *scope)).collect(), *scope)
            }
            Self::Approver(scope) => (vec![Role::Approver], *scope),
            Self::TrustCertificate { has_trusted_signer: true } => (vec![Role::CertificateRenewer], Scope::Tenant),
            Self::TrustCertificate { has_trusted_signer: false } => {
                if let Body::TrustEvidence(new) = body
                    && tenant.holds(who, Role::CertificateRenewer, Scope::Tenant)
                {
                    let signer = describe(new.kind, &new.certificate).map(|trusted| exact(&trusted.subject));
                    return format!(
                        "no certificate of {} is trusted yet, and only an admin can trust the first one; ask {}",
                        signer.unwrap_or_else(|_| "this signer".to_owned()),
                        list_words(&admins)
                    );
                }
                (Vec::new(), Scope::Tenant)
            }
        };
        if let Body::Delegate(Delegation { roles, .. }) = body
            && lacking.is_empty()
        {
            let reserved: Vec<Role> = roles.iter().copied().filter(|role| FROM_ADMINS.contains(role)).collect();
            return format!("only admins assign the {}; ask {}", role_words(&reserved), list_words(&admins));
        }
        if lacking.is_empty() {
            return format!("only an admin may do that; ask {}", list_words(&admins));
        }
        let others = tenant.grants().iter().map(|grant| grant.principal);
        let others: BTreeSet<PrincipalId> =
            others.filter(|other| !tenant.admins().contains_key(other) && self.is_held(tenant, other)).collect();
        let mut have = names.sorted(&others);
        if !admins.is_empty() && !matches!(self, Self::Approver(_)) {
            have.push(format!("the admins {}", list_words(&admins)));
        }
        let place = match scope {
            Scope::Tenant => "the whole tenant".to_owned(),
            scope => scope_path(tenant, &scope),
        };
        let have = match have.as_slice() {
            [] => "it is not assigned yet; an admin can assign it with `keymesh role grant`".to_owned(),
            have => format!("ask {}", list_words(have)),
        };
        format!("this needs the {} in {place}; {have}", role_words(&lacking))
    }
}

/// Returns true if a statement delegates a role that only admins assign; see [`FROM_ADMINS`].
fn is_reserved(body: &Body) -> bool {
    matches!(body, Body::Delegate(new) if new.roles.iter().any(|role| FROM_ADMINS.contains(role)))
}

/// Returns the scope in which a role for something in `scope` counts, or `None` for an unknown keyring.
fn place(tenant: &PartialState, scope: Scope) -> Option<Scope> {
    let Scope::Keyring(keyring) = scope else { return Some(scope) };
    tenant.keyrings().contains_key(&keyring).then_some(scope)
}

/// Replaces a refusal by nodes, which give no details, by an explanation if the signer's roles show only a part of the
/// tenant. An error about a name that is missing in this part then says that it may exist elsewhere.
pub fn explained(env: &Env, error: AdminError) -> AdminError {
    if let Some(readers) = env.readers.get().filter(|_| error.kind == ErrorKind::NotFound) {
        let message = format!("{}, as far as your roles show it", error.message);
        return AdminError { message, ..error }.hint(readers);
    }
    if error.kind != ErrorKind::Refused || !error.answers.contains(&Some(Code::Refused)) {
        return error;
    }
    let hidden =
        PartialTenant::from_quorum(env).and_then(|part| part.ensure_reader("your roles do not allow that").err());
    hidden.unwrap_or(error)
}

/// `role key-maker`, or `roles key-maker and delegator`.
pub(crate) fn role_words(roles: &[Role]) -> String {
    let names: Vec<String> = roles.iter().map(ToString::to_string).collect();
    format!("{} {}", if roles.len() == 1 { "role" } else { "roles" }, list_words(&names))
}

#[cfg(test)]
mod tests {
    use keymesh_mesh::state::TenantState;
    use keymesh_mesh::state::tenant::GrantedRole;
    use keymesh_snapshots::assert_snapshot;
    use keymesh_wire::body::{EvidenceRoot, NewRoles};
    use keymesh_wire::ids::{BlobHash, MeshId, NamespaceId, TenantId};
    use keymesh_wire::suite::LEVEL;

    use super::*;

    const DORA: PrincipalId = PrincipalId::from_bytes([11; 32]);
    const PAYMENTS: Scope = Scope::Namespace(NamespaceId::from_bytes([4; 32]));
    const CERTIFICATE: &[u8] = include_bytes!("../../../../sim/vectors/certificate.der");

    /// Returns a tenant in which Dora has these roles.
    fn tenant(roles: &[(Role, Scope)]) -> TenantState {
        let mut tenant =
            TenantState::empty(TenantId::from_bytes([9; 32]), MeshId::from_bytes([1; 32]), "acme".into(), 1);
        let grant = |(role, scope): &(Role, Scope)| GrantedRole {
            principal: DORA,
            role: *role,
            scope: *scope,
            name: "dora".into(),
            until: None,
            sponsor: None,
        };
        tenant.grants = roles.iter().map(grant).collect();
        tenant.level = Some(LEVEL);
        tenant
    }

    /// Returns what Dora lacks for a statement, or `None` if she has the right.
    fn missing(tenant: &TenantState, body: &Body) -> Option<String> {
        let right = Right::to(tenant, body);
        (!right.is_held(tenant, &DORA)).then(|| right.missing(tenant, &DORA, body))
    }

    #[test]
    fn delegators_assign_the_roles_that_they_have_where_they_have_them() {
        let tenant = tenant(&[(Role::Delegator, PAYMENTS), (Role::Approver, PAYMENTS)]);
        let assign = |role, scope| {
            let (principal, name) = (PrincipalId::from_bytes([12; 32]), "eve".to_owned());
            Body::AssignRoles(NewRoles { principal, name, scope, roles: vec![role], until: None })
        };
        assert_eq!(missing(&tenant, &assign(Role::Approver, PAYMENTS)), None);
        assert_snapshot!(
            "missing-roles",
            missing(&tenant, &assign(Role::Launcher, PAYMENTS)).expect("she is no launcher"),
            missing(&tenant, &assign(Role::Approver, Scope::Tenant)).expect("only in payments")
        );
    }

    #[test]
    fn a_renewer_needs_a_trusted_certificate_of_the_same_signer() {
        let trust =
            |kind, certificate: &[u8]| Body::TrustEvidence(EvidenceRoot { kind, certificate: certificate.to_vec() });
        let renewed = trust(EvidenceKind::GcpIdentityToken, CERTIFICATE);
        let mut renewer = tenant(&[(Role::CertificateRenewer, Scope::Tenant)]);
        let untrusted = missing(&renewer, &renewed).expect("nothing is trusted yet");

        let known = (EvidenceKind::GcpIdentityToken, CERTIFICATE.to_vec());
        renewer.evidence_roots.insert(BlobHash::from_bytes([1; 32]), known);
        assert_eq!(missing(&renewer, &renewed), None);
        assert!(missing(&renewer, &trust(EvidenceKind::AwsInstanceIdentity, CERTIFICATE)).is_some(), "another kind");
        assert!(missing(&renewer, &trust(EvidenceKind::GcpIdentityToken, &[1])).is_some(), "not a certificate");
        renewer.grants.clear();
        assert_snapshot!("missing-right-to-renew", untrusted, missing(&renewer, &renewed).expect("no role"));
    }
}

//! Manage the rights of persons and programs that are not admins.

use std::collections::BTreeSet;

use keymesh_advisor::partial_state::PartialState;
use keymesh_mesh::state::tenant::GrantedRole;
use keymesh_wire::body::{Body, NewRoles, Person, Role, RoleRevocation, Scope};
use keymesh_wire::ids::PrincipalId;
use keymesh_wire::moment::TimeInput;
use keymesh_wire::time::WallTime;
use serde::Serialize;

use crate::error::AdminError;
use crate::plan::{Draft, Plan};
use crate::session::change_set::ChangeSet;
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::partial_tenant::{self, PartialTenant};
use crate::session::right::Right;
use crate::session::{clock, names, revoked_rights};
use crate::text::Render;
use crate::text::format::list_words;
use crate::text::names::{Names, scope_path};
use crate::text::natural_order::natural_key;
use crate::text::table::Table;
use crate::text::time::moment;
use crate::text::view::View;

fn describe(roles: &[Role]) -> String {
    list_words(&roles.iter().map(ToString::to_string).collect::<Vec<_>>())
}

/// Proposes roles for a person or program in a scope: `/`, a namespace or a keyring.
pub fn grant(
    env: &Env,
    person: &Person,
    roles: &[Role],
    path: &str,
    until: Option<TimeInput>,
) -> Result<Plan, AdminError> {
    let until = until.map(|until| clock::ahead(env, "--until", until)).transpose()?;
    partial_tenant::with(env, NodeSelection::First, |part| grant_to(env, part, person, roles, path, until))
}

/// Lists the roles.
pub fn list(env: &Env) -> Result<RoleList, AdminError> {
    partial_tenant::with(env, NodeSelection::All, |part| Ok(RoleList::of(part.tenant())))
}

fn grant_to(
    env: &Env,
    part: PartialTenant,
    person: &Person,
    roles: &[Role],
    path: &str,
    until: Option<WallTime>,
) -> Result<Plan, AdminError> {
    let mut changes = ChangeSet::on_part(env, part)?;
    let tenant = changes.held.tenant();
    let scope = names::scope(tenant, path)?;
    let signer = changes.signer.principal();
    let new = NewRoles { principal: person.principal, name: person.name.clone(), scope, roles: roles.to_vec(), until };
    let body = statement(env, tenant, signer, new)?;
    let is_delegated = !tenant.is_admin(&signer) && Right::to(tenant, &body).is_held(tenant, &signer);
    changes.decide(env, &body)?;
    let mut notes = Vec::new();
    notes.extend(namesake(changes.held.tenant(), person, roles).map(|other| same_name(person, roles, other)));
    let reads = roles.contains(&Role::Auditor) || changes.held.tenant().may_read_document(&person.principal);
    if roles.contains(&Role::Proposer) && !reads {
        notes.push(format!(
            "NOTE: {} can propose nothing without the role auditor, which shows the tenant",
            person.name
        ));
    }
    let (person, roles, path) = (person.clone(), roles.to_vec(), path.to_owned());
    Ok(Draft::of(env, changes).send(NodeSelection::All, move |_, sent| {
        if is_delegated && roles.contains(&Role::Launcher) && !sent.is_effective() {
            notes.push(format!(
            "NOTE: {} does not become a launcher if you see only a part of the tenant and another launcher has this \
             name. Check `keymesh role list`; if the role is missing, choose another name",
            person.name
        ));
        }
        let what = if sent.is_effective() { "is" } else { "is proposed as" };
        let mut text = format!("{} {what} {} in {path}", person.name, describe(&roles));
        if let Some(until) = until {
            text.push_str(&format!(" until {}", moment(until)));
        }
        let change = RoleChange {
            name: Some(&person.name),
            until: until.map(moment),
            ..RoleChange::new(person.principal, &roles, scope)
        };
        sent.outcome(text).notes(notes).facts(change)
    }))
}

/// Returns the statement that assigns roles. If it undoes a revocation,
/// admins get a warning, and others an error.
pub fn statement(env: &Env, tenant: &PartialState, signer: PrincipalId, new: NewRoles) -> Result<Body, AdminError> {
    let what = format!("rights of {}", new.name);
    let body = assignment(tenant, signer, new)?;
    revoked_rights::check(env, tenant, &signer, &body, &what)?;
    Ok(body)
}

/// Returns the statement that assigns roles.
///
/// # Errors
/// If nodes would accept the statement, but it would have no effect.
pub(crate) fn assignment(tenant: &PartialState, signer: PrincipalId, new: NewRoles) -> Result<Body, AdminError> {
    if new.roles.contains(&Role::CertificateRenewer) && new.scope != Scope::Tenant {
        return Err(AdminError::usage("a tenant trusts certificates as a whole")
            .hint("assign certificate-renewer without --scope"));
    }
    if new.roles.contains(&Role::Proposer) && new.scope != Scope::Tenant {
        return Err(AdminError::usage("a proposer proposes changes in the whole tenant")
            .hint("assign proposer without --scope"));
    }
    let is_taken = |other: &&GrantedRole| {
        other.role == Role::Launcher && other.name == new.name && other.principal != new.principal
    };
    let is_delegated = !tenant.is_admin(&signer) && new.roles.contains(&Role::Launcher);
    if let Some(other) = tenant.grants().iter().find(is_taken).filter(|_| is_delegated) {
        return Err(AdminError::usage(format!(
            "another launcher is called {}: {}. Policies trust launchers by name, so only admins give a \
             second key the same name",
            new.name, other.principal
        ))
        .hint("choose another one"));
    }
    Ok(Body::AssignRoles(new))
}

/// Returns the holder of one of these roles who has the same name with another key.
fn namesake<'t>(tenant: &'t PartialState, person: &Person, roles: &[Role]) -> Option<&'t GrantedRole> {
    let is_one = |other: &&GrantedRole| {
        roles.contains(&other.role) && other.name == person.name && other.principal != person.principal
    };
    tenant.grants().iter().find(is_one)
}

/// Explains what it means that another key has the same role and name. Policies refer to a launcher only by name, so a
/// second key with the same name has the rights of the first.
fn same_name(person: &Person, roles: &[Role], other: &GrantedRole) -> String {
    let (name, key) = (&person.name, other.principal);
    if other.sponsor.is_some() && other.role == Role::Launcher && roles.contains(&Role::Launcher) {
        return format!(
            "NOTE: this ends the launcher role of another key with the name {name}, which a delegator assigned: {key}"
        );
    }
    format!(
        "NOTE: another key has this role under the name {name}: {key}. If the new one replaces it, revoke the old one by \
         its id"
    )
}

/// What `keymesh role grant` and `keymesh role revoke` add to the JSON of their statements.
#[derive(Debug, Serialize)]
struct RoleChange<'a> {
    principal: PrincipalId,
    /// The name in the tenant, for new roles.
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<&'a str>,
    roles: &'a [Role],
    scope: Scope,
    /// The end of temporary roles.
    #[serde(skip_serializing_if = "Option::is_none")]
    until: Option<String>,
}

impl<'a> RoleChange<'a> {
    fn new(principal: PrincipalId, roles: &'a [Role], scope: Scope) -> Self {
        Self { principal, name: None, roles, scope, until: None }
    }
}

/// Revokes roles at once.
pub fn revoke(env: &Env, who: &str, roles: &[Role], path: &str) -> Result<Plan, AdminError> {
    partial_tenant::with(env, NodeSelection::First, |part| revoke_from(env, part, who, roles, path))
}

fn revoke_from(env: &Env, part: PartialTenant, who: &str, roles: &[Role], path: &str) -> Result<Plan, AdminError> {
    let mut changes = ChangeSet::on_part(env, part)?;
    let scope = names::scope(changes.held.tenant(), path)?;
    let holders: Result<BTreeSet<PrincipalId>, AdminError> =
        roles.iter().map(|role| holder(changes.held.tenant(), who, *role, scope)).collect();
    let holders: Vec<PrincipalId> = holders?.into_iter().collect();
    let [principal] = holders[..] else {
        let ids = holders.iter().map(ToString::to_string).collect();
        return Err(AdminError::ambiguous("holder of these roles", who, ids));
    };
    for role in roles {
        changes.add(env, &Body::RevokeGrant(RoleRevocation { principal, role: *role, scope }))?;
    }
    let (text, roles) = (format!("{who} is no longer {} in {path}", describe(roles)), roles.to_vec());
    Ok(Draft::of(env, changes)
        .send(NodeSelection::All, move |_, sent| sent.outcome(text).facts(RoleChange::new(principal, &roles, scope))))
}

/// Returns the name of a role's holder, for errors.
fn kind(role: Role) -> &'static str {
    match role {
        Role::NamespaceAdmin => "namespace-admin",
        Role::Launcher => "launcher",
        Role::Auditor => "auditor",
        _ => "holder of the role",
    }
}

fn holder(tenant: &PartialState, who: &str, role: Role, scope: Scope) -> Result<PrincipalId, AdminError> {
    let holds = |grant: &&GrantedRole| grant.role == role && grant.scope == scope;
    let named = |grant: &&GrantedRole| names::is_called(who, &grant.name, &grant.principal);
    let mut found: Vec<PrincipalId> = tenant.grants().iter().filter(holds).filter(named).map(|g| g.principal).collect();
    found.dedup();
    match found.as_slice() {
        [one] => Ok(*one),
        [] => Err(AdminError::not_found(
            kind(role),
            who,
            format!("{} of tenant {}", scope_path(tenant, &scope), tenant.name()),
        )
        .hint("see `keymesh role list`")),
        several => {
            let ids = several.iter().map(ToString::to_string).collect();
            Err(AdminError::ambiguous(kind(role), who, ids))
        }
    }
}

/// The result of `keymesh role list`.
#[derive(Debug, Serialize)]
pub struct RoleList {
    roles: Vec<RoleEntry>,
}

#[derive(Debug, Clone, Serialize)]
struct RoleEntry {
    principal: PrincipalId,
    name: String,
    role: Role,
    scope: Scope,
    /// The path of the scope.
    path: String,
    /// The end of a temporary role.
    #[serde(skip_serializing_if = "Option::is_none")]
    until: Option<String>,
    /// The person whom the admins chose, if the role was delegated.
    #[serde(skip_serializing_if = "Option::is_none")]
    sponsor: Option<PrincipalId>,
    /// The sponsor's name.
    #[serde(skip)]
    sponsor_name: Option<String>,
}

impl RoleList {
    fn of(tenant: &PartialState) -> Self {
        let mut grants: Vec<&GrantedRole> = tenant.grants().iter().collect();
        grants.sort_by_cached_key(|grant| (natural_key(grant.name.as_str()), grant.principal));
        let names = Names::default().with_tenant(tenant);
        let entry = |grant: &GrantedRole| RoleEntry {
            principal: grant.principal,
            name: grant.name.clone(),
            role: grant.role,
            scope: grant.scope,
            path: scope_path(tenant, &grant.scope),
            until: grant.until.map(moment),
            sponsor: grant.sponsor,
            sponsor_name: grant.sponsor.map(|sponsor| names.name(&sponsor)),
        };
        Self { roles: grants.into_iter().map(entry).collect() }
    }
}

impl Render for RoleList {
    fn text(&self, view: &View) -> String {
        let ends = self.roles.iter().any(|entry| entry.until.is_some());
        let is_delegated = self.roles.iter().any(|entry| entry.sponsor.is_some());
        let titles = ["WHO", "ROLE", "SCOPE", "KEY"].into_iter().chain(ends.then_some("UNTIL"));
        let titles = titles.chain(is_delegated.then_some("SPONSOR"));
        let mut table = Table::with_titles(titles.map(str::to_owned).collect());
        for entry in &self.roles {
            let cells = [entry.name.clone(), entry.role.to_string(), entry.path.clone(), entry.principal.to_string()];
            let cells = cells.into_iter().chain(ends.then(|| entry.until.clone().unwrap_or_default()));
            table.row(cells.chain(is_delegated.then(|| entry.sponsor_name.clone().unwrap_or_default())));
        }
        table.text(view, "no roles yet")
    }
}

#[cfg(test)]
mod tests {
    use keymesh_mesh::state::TenantState;
    use keymesh_mesh::state::tenant::Admin;
    use keymesh_snapshots::assert_snapshot;
    use keymesh_wire::ids::{MeshId, NamespaceId, TenantId};

    use super::*;
    use crate::testing::golden::{assert_json_matches, assert_matches};
    use crate::text::view::Detail;

    const ANN: PrincipalId = PrincipalId::from_bytes([10; 32]);
    const DORA: PrincipalId = PrincipalId::from_bytes([11; 32]);
    const DEPLOY: PrincipalId = PrincipalId::from_bytes([12; 32]);
    const PAYMENTS: Scope = Scope::Namespace(NamespaceId::from_bytes([4; 32]));
    const END: WallTime = WallTime(1_790_000_000_000);

    #[test]
    fn changes_of_roles() {
        let one = RoleChange { name: Some("ann"), ..RoleChange::new(ANN, &[Role::Auditor], Scope::Tenant) };
        assert_json_matches("role-grant", &one);
        let roles = [Role::NamespaceAdmin, Role::Auditor];
        let several =
            RoleChange { name: Some("ann"), until: Some(moment(END)), ..RoleChange::new(ANN, &roles, PAYMENTS) };
        assert_json_matches("role-grant-several", &several);
        assert_json_matches("role-revoke", &RoleChange::new(ANN, &[Role::NamespaceAdmin], PAYMENTS));
    }

    #[test]
    fn roles() {
        let entry = |name: &str, role, scope, path: &str, until| RoleEntry {
            principal: ANN,
            name: name.into(),
            role,
            scope,
            path: path.into(),
            until,
            sponsor: None,
            sponsor_name: None,
        };
        let mut roles = vec![
            entry("ann", Role::Auditor, Scope::Tenant, "/", None),
            entry("ann", Role::NamespaceAdmin, PAYMENTS, "payments", Some(moment(END))),
        ];
        assert_matches("role-list", &RoleList { roles: roles.clone() });

        (roles[1].sponsor, roles[1].sponsor_name) = (Some(DORA), Some("dora".into()));
        let delegated = RoleList { roles: roles.split_off(1) };
        assert_json_matches("role-list-delegated", &delegated);
        let text = delegated.text(&View { width: None, detail: Detail::Summary });
        assert!(text.contains("SPONSOR") && text.trim_end().ends_with("dora"), "{text}");
    }

    /// Returns a tenant in which Ann is an admin, and Dora assigned the role of a launcher to `deploy`.
    fn with_launcher() -> TenantState {
        let mut tenant =
            TenantState::empty(TenantId::from_bytes([9; 32]), MeshId::from_bytes([1; 32]), "acme".into(), 1);
        let person = Person { principal: ANN, name: "ann".into() };
        tenant.admins.insert(ANN, Admin { person, suspended: false });
        tenant.grants.insert(GrantedRole {
            principal: DEPLOY,
            role: Role::Launcher,
            scope: PAYMENTS,
            name: "deploy".into(),
            until: None,
            sponsor: Some(DORA),
        });
        tenant
    }

    fn new(name: &str, role: Role, scope: Scope) -> NewRoles {
        NewRoles {
            principal: PrincipalId::from_bytes([13; 32]),
            name: name.into(),
            scope,
            roles: vec![role],
            until: None,
        }
    }

    #[test]
    fn a_delegated_launcher_needs_its_own_name() {
        let tenant = with_launcher();
        let refused = assignment(&tenant, DORA, new("deploy", Role::Launcher, PAYMENTS)).expect_err("taken");
        for (signer, name, role) in
            [(DORA, "deploy-2", Role::Launcher), (DORA, "deploy", Role::Approver), (ANN, "deploy", Role::Launcher)]
        {
            let signed = assignment(&tenant, signer, new(name, role, PAYMENTS)).expect("a free name or an admin");
            assert_eq!(signed, Body::AssignRoles(new(name, role, PAYMENTS)));
        }
        let person = Person { principal: ANN, name: "deploy".into() };
        let other = namesake(&tenant, &person, &[Role::Launcher]).expect("the same name");
        assert_snapshot!("launcher-names", refused, same_name(&person, &[Role::Launcher], other));
        assert!(namesake(&tenant, &person, &[Role::Auditor]).is_none());
    }

    #[test]
    fn certificates_are_renewed_for_the_whole_tenant() {
        let assign = |scope| assignment(&with_launcher(), ANN, new("ci", Role::CertificateRenewer, scope));
        assert!(assign(Scope::Tenant).is_ok());
        let refused = assign(PAYMENTS).expect_err("a namespace");
        assert!(refused.to_string().contains("without --scope"), "{refused}");
    }
}

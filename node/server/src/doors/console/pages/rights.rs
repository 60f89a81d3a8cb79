//! Who may do what: the admins, the mesh's operators, the roles and the policies, as far as the visitor's roles show them.

use std::collections::BTreeMap;

use keymesh_advisor::names::Names;
use keymesh_advisor::natural_order::natural_key;
use keymesh_advisor::words::{self, exact};
use keymesh_entries::paths::scope_path;
use keymesh_mesh::state::tenant::{Admin, GrantedRole, PolicyHead};
use keymesh_mesh::state::{DocumentState, TenantState};
use keymesh_wire::ids::PrincipalId;
use keymesh_wire::quorum::majority;
use keymesh_wire::time::WallTime;
use maud::{Html, html};

use super::{Reply, Visit};
use crate::doors::console::command::ShellCommand;
use crate::doors::console::layout::Page;
use crate::doors::console::list::{Column, List, Rows};
use crate::doors::console::parts::{Tone, badge, counted, gaps, moment, name, short_name, table, time_in};

/// Maximum number of scopes whose policies are on the page.
const MAX_SCOPES: usize = 50;

pub(super) static ROLES: List<6> = List {
    id: "roles",
    path: "/rights",
    filter: ["role", "Any part of a name, role, scope or id", "approver payments"],
    noun: "role",
    columns: [
        Column::text("Name"),
        Column::text("Role"),
        Column::text("Scope"),
        Column::text("Id"),
        Column::value("Ends"),
        Column::text("Sponsor"),
    ],
};

pub(super) fn open(visit: &Visit) -> Reply {
    let state = visit.state();
    let roles = ROLES.selection(&visit.fields).select(rows(state).into_iter());
    let commands = ["tenant show", "role list", "policy show"].map(|words| visit.command(words));
    let commands = commands.into_iter().chain([ShellCommand::new("mesh show")]).collect();
    // The mesh's document is public.
    let operators = match visit.node.mesh_state.load().as_deref() {
        Some(DocumentState::Mesh(mesh)) => persons("operator", &mesh.admins, mesh.endorsements),
        Some(DocumentState::Tenant(_)) | None => html! { p.empty { "This node does not know them yet." } },
    };
    let is_whole = visit.tenant.whole().is_some();
    Reply::of(&roles, |roles| {
        Page::new(
            "rights",
            "Admins, operators, roles and policies",
            commands,
            content(state, &operators, roles, is_whole, visit.now),
        )
    })
}

pub(super) fn rows(state: &TenantState) -> Vec<[String; 6]> {
    let names = Names::default().with_tenant(state);
    let row = |grant: &GrantedRole| {
        [
            grant.name.clone(),
            grant.role.to_string(),
            scope_path(state, &grant.scope),
            grant.principal.to_string(),
            grant.until.map(words::moment).unwrap_or_default(),
            grant.sponsor.map(|sponsor| names.name(&sponsor)).unwrap_or_default(),
        ]
    };
    state.grants.iter().map(row).collect()
}

pub(super) fn content(state: &TenantState, operators: &Html, roles: &Rows<6>, is_whole: bool, now: WallTime) -> Html {
    let cells = |[called, role, scope, id, until, sponsor]: &[String; 6]| {
        let until = time_in(until, now, moment);
        [short_name(called), name(role), short_name(scope), short_name(id), until, short_name(sponsor)]
    };
    html! {
        @if !is_whole {
            p.intro { "You see the roles and policies within the scopes of your own roles. Others can apply there, too." }
        }
        h2 { "Admins" }
        (persons("admin", &state.admins, state.endorsements))
        h2 { "Operators" }
        p.intro { "Operators admit and remove the mesh's nodes, and can halt the key releases of all tenants." }
        (operators)
        h2 { "Roles" }
        (roles.table("You see no role.", cells))
        h2 { "Policies" }
        (policies(state, is_whole))
    }
}

/// Shows a tenant's admins or the mesh's operators.
fn persons(noun: &str, admins: &BTreeMap<PrincipalId, Admin>, endorsements: u8) -> Html {
    let mut admins: Vec<&Admin> = admins.values().collect();
    admins.sort_by_cached_key(|admin| natural_key(admin.person.name.as_str()));
    let (needed, most) = (usize::from(endorsements).min(admins.len()), majority(admins.len()));
    let cells = |Admin { person, suspended }: &Admin| {
        let state = if *suspended { badge("suspended", Tone::Bad) } else { badge("active", Tone::Good) };
        [short_name(&person.name), state, short_name(&person.principal.to_string())]
    };
    let rows: Vec<[Html; 3]> = admins.into_iter().map(cells).collect();
    html! {
        p.summary { "A guarded change needs " (counted(needed, noun)) ". Adding or removing an " (noun) " needs " (most) "." }
        (table(&format!("{noun}s"), ["Name", "State", "Id"], &rows, &format!("There is no {noun}.")))
    }
}

fn policies(state: &TenantState, is_whole: bool) -> Html {
    let scopes = state.policies.iter().filter(|(_, heads)| !heads.is_empty());
    let mut scopes: Vec<(String, &Vec<PolicyHead>)> =
        scopes.map(|(scope, heads)| (scope_path(state, scope), heads)).collect();
    scopes.sort_by_cached_key(|(path, _)| natural_key(path.as_str()));
    let more = scopes.len().checked_sub(MAX_SCOPES).filter(|more| *more > 0);
    let more = more.map(|more| format!("`keymesh policy show` shows the policies of {}.", counted(more, "more scope")));
    let none = if is_whole { "No policy is in force, so nothing is released." } else { "You see no policy." };
    html! {
        (gaps(more.as_slice()))
        @if scopes.is_empty() {
            p #policies .empty { (none) }
        } @else {
            ul #policies .cards {
                @for (path, heads) in scopes.iter().take(MAX_SCOPES) {
                    @for head in heads.iter() { (policy(path, head, heads)) }
                }
            }
        }
    }
}

/// Shows one of the policies of a scope.
fn policy(path: &str, head: &PolicyHead, of_scope: &[PolicyHead]) -> Html {
    let is_in_conflict = PolicyHead::are_in_conflict(of_scope) && !head.waits;
    let number = of_scope.iter().filter(|head| !head.waits).count();
    html! {
        li.card {
            h3 {
                @if path == "/" { "The whole tenant" } @else { (name(path)) }
                @if is_in_conflict { " " (badge("conflict", Tone::Bad)) }
            }
            p.meta { "Set by statement " (words::short(&head.statement)) }
            @if is_in_conflict { p.bad { "This scope has " (number) " policies, which were set at the same time." } }
            @if head.waits { p.warn { "It is not final yet. Until then, it refuses requests, but permits none." } }
            pre.details { @for line in head.text.lines() { (exact(line)) "\n" } }
        }
    }
}

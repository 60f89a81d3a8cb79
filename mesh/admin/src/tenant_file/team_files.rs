//! The scopes inside a file's own that other files describe. `--prune` removes nothing there.

use std::collections::BTreeSet;

use keymesh_advisor::proposal::list::decisions_of;
use keymesh_wire::body::Body;

use super::proposals::is_in_scope;
use super::read::Wanted;
use super::setup::{Present, Setup, contains};
use crate::session::change_set::BaseState as _;
use crate::text::names::scope_path;

/// Returns the scopes for which admins have approved a separate file, and in which this one has never had rights. Otherwise, deleting
/// a team from this file would leave its rights in place.
pub(super) fn known(wanted: &Wanted, present: &Present) -> BTreeSet<String> {
    let Some((document, tenant)) = present.part.whole_document().zip(present.tenant().whole()) else {
        return BTreeSet::new();
    };
    let (own, mut others, mut decided) = (present.scope(&wanted.scope), BTreeSet::new(), Vec::new());
    for statement in document.graph().frame().iter().map(|index| &document.graph().entries()[*index].statement) {
        match statement.body() {
            Some(Body::ProposeChange(change)) if document.is_in_effect(&statement.id()) => match change.file == own {
                true => decided.extend(decisions_of(document, &statement.id())),
                false => others.extend(change.file),
            },
            _ => {}
        }
    }
    decided.retain(|decision| !matches!(decision, Body::SetQuota(_)));
    others.retain(|scope| !decided.iter().any(|decision| is_in_scope(tenant, *scope, decision)));
    let paths = others.iter().map(|scope| scope_path(tenant, scope));
    paths.filter(|path| contains(&wanted.scope, path) && entry_in(&wanted.setup, path).is_none()).collect()
}

/// Returns the path of a keyring, policy, role, fleet or client in a scope.
pub(super) fn entry_in<'s>(setup: &'s Setup, scope: &str) -> Option<&'s String> {
    let (roles, fleets) = (setup.roles.keys().map(|role| &role.scope), setup.fleets.values().flatten());
    let all = setup.keyrings.keys().chain(setup.policies.keys()).chain(setup.clients.keys()).chain(roles);
    all.chain(fleets.map(|fleet| &fleet.keyring)).find(|path| contains(scope, path))
}

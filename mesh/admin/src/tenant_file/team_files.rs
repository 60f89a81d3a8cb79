//! The scopes inside a file's own that other files describe. `--prune` spares those that `except` names.

use std::collections::BTreeSet;

use keymesh_advisor::proposal::list::decisions_of;
use keymesh_wire::body::Body;

use super::proposals::is_in_scope;
use super::read::Wanted;
use super::setup::{Present, Setup, contains};
use crate::session::change_set::BaseState as _;
use crate::session::env::Env;
use crate::text::names::scope_path;
use crate::warning::WarningKind;

/// Warns of each scope that has rights, seems to belong to another file, and is missing in `except`.
pub(super) fn warn_of_pruning(env: &Env, wanted: &Wanted, present: &Present) {
    let is_pruned = |path: &&String| {
        entry_in(&present.setup, path).is_some() && !wanted.except.iter().any(|other| contains(other, path))
    };
    for path in likely(wanted, present).iter().filter(is_pruned) {
        let warning = format!(
            "{path} seems to have a file of its own, but --prune also applies there; to keep its rights, add it to `except` in this file"
        );
        env.warn(WarningKind::LostAccess, warning);
    }
}

/// Returns the scopes of other files' changes, if this file has never had rights there. Any proposer can name a scope, so the result
/// must not keep a right.
fn likely(wanted: &Wanted, present: &Present) -> BTreeSet<String> {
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

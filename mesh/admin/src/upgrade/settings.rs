//! The settings that a tenant gets with level 7, like a new one: masks, and a decision about backups.

use keymesh_advisor::proposal::list::Proposal;
use keymesh_advisor::words::PRICE_OF_NO_BACKUP;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{Body, MaskScope};
use keymesh_wire::ids::{PrincipalId, StatementId};
use keymesh_wire::printable::shell_word;

use crate::error::{AdminError, ErrorKind};
use crate::tenant::post_quantum::ensure_hybrid_holders;

const MASKS: Body = Body::UseMasks(MaskScope::All);
const DISPOSABLE: Body = Body::RequireBackup(None);

/// Returns the decisions that go with the rise, or an error if the admins have to prepare it.
pub(super) fn needed(tenant: &TenantState, is_disposable: bool) -> Result<Vec<Body>, AdminError> {
    let lacking = lacking(tenant);
    if lacking.contains(&DISPOSABLE) && !is_disposable {
        let name = shell_word(&tenant.name);
        return Err(AdminError::new(
            ErrorKind::Refused,
            "under the new rules, keys wait for a backup, and admins have named none",
        )
        .hint(format!(
            "with recovery holders and continuous backups, first run: keymesh backup require CARD --tenant {name}"
        ))
        .hint(format!("if a disaster may lose its keys: keymesh tenant upgrade {name} --disposable")));
    }
    if lacking.contains(&MASKS) {
        ensure_hybrid_holders(tenant)?;
    }
    Ok(lacking)
}

/// Returns the proposals of these decisions that this admin has not endorsed.
pub(super) fn proposed(document: &Document, tenant: &TenantState, me: &PrincipalId) -> Vec<(StatementId, Body)> {
    let (lacking, open) = (lacking(tenant), Proposal::all(document).filter(|one| !one.support.persons.contains(me)));
    let with_body = open.filter_map(|one| Some((one.id(), document.graph().get(&one.id())?.body()?.clone())));
    with_body.filter(|(_, body)| lacking.contains(body)).collect()
}

pub(super) fn effect(setting: &Body) -> String {
    match *setting == MASKS {
        true => "New keys get the protection against quantum computers, which cannot be undone".to_owned(),
        false => format!("The tenant is declared disposable; {PRICE_OF_NO_BACKUP}"),
    }
}

fn lacking(tenant: &TenantState) -> Vec<Body> {
    let is_undecided = tenant.required_backup.is_none() && !tenant.is_disposable;
    [(!tenant.masks.covers(MaskScope::All)).then_some(MASKS), is_undecided.then_some(DISPOSABLE)]
        .into_iter()
        .flatten()
        .collect()
}

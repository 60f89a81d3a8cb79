//! Selects one of a tenant's sets of recovery holders.

use std::collections::BTreeSet;

use keymesh_mesh::state::tenant::RecoverySet;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::ids::{RootId, StatementId};

use super::names;
use crate::error::AdminError;
use crate::text::format::list_words;
use crate::text::words::holder_names;

/// A set with the statement that named it.
pub(crate) type NamedSet<'t> = (&'t StatementId, &'t RecoverySet);

/// Finds a set by its id or a unique start of it. Without one, returns the newest set, if only one needed root has any.
pub fn find<'t>(tenant: &'t TenantState, text: Option<&str>) -> Result<NamedSet<'t>, AdminError> {
    let is_usable = |set: &RecoverySet| tenant.roots.get(&set.holders.root).is_some_and(|root| root.live);
    let sets: Vec<NamedSet<'t>> = tenant.recovery_sets.iter().filter(|(_, set)| is_usable(set)).collect();
    if let Some(text) = text {
        let found = names::beginning("set of recovery holders", text, "stm", sets.iter().map(|(id, _)| **id))?;
        let found = found.and_then(|found| sets.iter().find(|(id, _)| **id == found).copied());
        return found.ok_or_else(|| unknown(tenant, &format!("no recovery holders {text}"), &sets));
    }
    let is_needed = |set: &RecoverySet| tenant.roots.get(&set.holders.root).is_some_and(|root| tenant.needs_root(root));
    let sets: Vec<NamedSet<'t>> = sets.into_iter().filter(|(_, set)| is_needed(set)).collect();
    let roots: BTreeSet<RootId> = sets.iter().map(|(_, set)| set.holders.root).collect();
    if roots.len() > 1 {
        return Err(unknown(tenant, "recovery holders for several roots; choose a set with --set", &sets));
    }
    let newest = sets.iter().max_by_key(|(id, set)| (set.named, **id)).copied();
    let none = match tenant.lost_roots().next() {
        Some(_) => "no recovery holders, and a root that has lost its custodians cannot get any",
        None => "no recovery holders; name them with `keymesh root holders`",
    };
    newest.ok_or_else(|| unknown(tenant, none, &sets))
}

/// Returns the set with this id, and its tenant.
pub(crate) fn by_id<'d>(
    document: &'d Document,
    set: &StatementId,
) -> Result<(&'d TenantState, NamedSet<'d>), AdminError> {
    let found = document.tenant().and_then(|tenant| Some((tenant, tenant.recovery_sets.get_key_value(set)?)));
    found.ok_or_else(|| AdminError::usage(format!("the tenant has no recovery holders {set}")))
}

fn unknown(tenant: &TenantState, what: &str, sets: &[NamedSet<'_>]) -> AdminError {
    let line = |(id, set): &NamedSet<'_>| {
        let (root, holders) = (set.holders.root, list_words(&holder_names(&set.holders)));
        format!("\n  {id}: {holders}, for root {root}")
    };
    let listed: String = sets.iter().map(line).collect();
    AdminError::usage(format!("tenant {} has {what}{listed}", tenant.name))
}

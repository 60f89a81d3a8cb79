//! Selects one of a tenant's live roots. If there are several, the user has to choose.

use std::collections::BTreeSet;

use keymesh_advisor::partial_state::PartialState;
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::Root;
use keymesh_wire::ids::RootId;

use super::level_gate::ensure_active;
use crate::error::AdminError;
use crate::report::trust_report;
use crate::rules::layout;
use crate::text::format::list_words;
use crate::text::ids::short;
use crate::text::names::Names;

/// Finds a live root by its id or a unique prefix of at least four digits.
pub(crate) fn by_id<'t>(tenant: &'t PartialState, text: &str, names: &Names) -> Result<&'t Root, AdminError> {
    let digits = text.strip_prefix("root_").unwrap_or(text);
    let fits = |root: &&Root| digits.len() >= 4 && root.id.to_string().starts_with(&format!("root_{digits}"));
    let found: Vec<&Root> = tenant.live_roots().filter(fits).collect();
    match found.as_slice() {
        [one] => Ok(one),
        [] => Err(AdminError::usage(format!("tenant {} has no live root {text}", tenant.name()))
            .hint(listed(tenant, names).to_string())),
        several => {
            let ids = several.iter().map(|root| root.id.to_string()).collect();
            Err(AdminError::ambiguous("root", text, ids))
        }
    }
}

/// Returns the only live root that no other one replaced.
pub fn only<'t>(tenant: &'t TenantState, names: &Names) -> Result<&'t Root, AdminError> {
    if tenant.has_ended() {
        ensure_active(tenant)?;
    }
    let live: Vec<&Root> = tenant.live_roots().filter(|root| root.replaced_by.is_none()).collect();
    match live.as_slice() {
        [only] => Ok(only),
        [] => {
            let what = format!("tenant {} has no live root; `keymesh root status` shows why", tenant.name);
            Err(AdminError::usage(what))
        }
        _ => Err(AdminError::usage("several roots are live")
            .hint(format!("choose one with --root. {}", listed(tenant, names)))),
    }
}

/// Returns the root for a new keyring: the only live one, or the one that all existing keyrings use. Replaced roots get no
/// new keyrings.
pub(crate) fn for_new_keyring<'t>(tenant: &'t PartialState, names: &Names) -> Result<&'t Root, AdminError> {
    ensure_active(tenant)?;
    let live: Vec<&Root> = tenant.live_roots().filter(|root| root.replaced_by.is_none()).collect();
    if live.is_empty() {
        return Err(AdminError::no_root(tenant.name()));
    }
    let used: BTreeSet<RootId> = tenant.keyrings().values().map(|keyring| keyring.root).collect();
    let only = match (live.as_slice(), used.len()) {
        ([only], _) => Some(*only),
        (_, 1) => live.iter().copied().find(|root| used.contains(&root.id)),
        _ => None,
    };
    only.ok_or_else(|| {
        let listed = listed(tenant, names);
        AdminError::usage("several roots could guard the new keyring").hint(format!("choose one with --root. {listed}"))
    })
}

/// Lists the live roots with their custodians and the number of their keyrings.
fn listed(tenant: &PartialState, names: &Names) -> String {
    let line = |root: &Root| {
        let keyrings = tenant.keyrings().values().filter(|keyring| keyring.root == root.id).count();
        let opens = layout::phrase(&trust_report::layout_of(root, tenant, names));
        format!("\n  {}: {opens} open it; keyrings: {keyrings}", root.id)
    };
    format!("Live roots:{}", tenant.live_roots().map(line).collect::<String>())
}

/// Returns a note for admins who propose a root while another one is live.
pub(crate) fn live_roots_note(tenant: &TenantState) -> Option<String> {
    let live: Vec<String> = tenant.live_roots().map(|root| short(&root.id)).collect();
    let (stays, them, first) = match live.as_slice() {
        [] => return None,
        [one] => (format!("{one} stays in use"), "its", one),
        [first, ..] => (format!("{} stay in use", list_words(&live)), "their", first),
    };
    Some(format!(
        "{stays}: {them} keys, custodians and instances do not change. The new root replaces nothing and moves no \
         keys.\nOnce it is live, create keyrings under it with `keymesh keyring create --root`. Instances that are \
         bound by then get its keys without enrolling again.\n\
         To move the shares of {first} to other custodians, use `keymesh root reshare` instead. To move its keys, because \
         it may be compromised, use `keymesh root replace`."
    ))
}

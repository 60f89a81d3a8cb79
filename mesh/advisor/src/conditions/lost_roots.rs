//! Conditions of roots that neither custodians nor recovery holders can open.
//!
//! Admins first replace such a root, so that new keys open. They then confirm the loss of its versions, which ends all reports.

use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::{Root, RootState};
use keymesh_wire::ids::RootId;

use super::Surroundings;
use super::tenant::some_of;

pub fn is_lost(tenant: &TenantState, root: &RootId) -> bool {
    tenant.roots.get(root).is_some_and(|root| tenant.root_state(root, |_| false) == RootState::Lost)
}

/// Returns true if a root is lost, and the admins have given up its versions.
pub fn is_given_up(tenant: &TenantState, root: &RootId) -> bool {
    tenant.roots.get(root).is_some_and(|root| root.retired && root.ends_versions)
        && is_lost(tenant, root)
        && tenant.usage_of(root).keys == 0
}

pub(super) fn unreplaced(tenant: &TenantState, _: &Surroundings) -> Option<String> {
    name(tenant, |root| root.replaced_by.is_none())
}

pub(super) fn replaced(tenant: &TenantState, _: &Surroundings) -> Option<String> {
    name(tenant, |root| root.replaced_by.is_some() && !is_given_up(tenant, &root.id))
}

fn name(tenant: &TenantState, is_meant: impl Fn(&Root) -> bool) -> Option<String> {
    let lost =
        tenant.live_roots().filter(|root| is_lost(tenant, &root.id) && is_meant(root) && tenant.needs_root(root));
    some_of(lost.map(|root| format!("root {}", root.id)).collect())
}

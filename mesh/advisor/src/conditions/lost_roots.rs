//! Conditions of roots that neither custodians nor recovery holders can open.
//!
//! Admins first replace such a root, so that new keys open. They then confirm the loss of its versions, which ends all reports.

use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::Root;

use super::tenant::some_of;
use crate::situation::{Surroundings, is_given_up, is_lost};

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

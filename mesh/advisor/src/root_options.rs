//! The options that select a root and a committee in advised commands.

use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::Root;
use keymesh_wire::ids::RootId;

/// Returns the options of `keymesh root reshare` for the committee with this index, where the tenant has several roots or
/// the root several committees.
pub fn of(tenant: &TenantState, root: &Root, place: usize) -> String {
    let has_others = tenant.live_roots().any(|other| other.id != root.id);
    text(has_others.then_some(root.id), (root.committees.len() > 1).then_some(place))
}

/// Formats the options for a root and the index of a committee, each with a leading space.
pub fn text(root: Option<RootId>, place: Option<usize>) -> String {
    let root = root.map(|root| format!(" --root root_{}", root.short()));
    root.into_iter().chain(place.map(|place| format!(" --of-committee {}", place + 1))).collect()
}

//! Shows what can fail before and after a change of a root's custodians. Every plan that proposes such a change contains this
//! comparison, so that the user is asked if the new layout is weaker.

use keymesh_advisor::planner::LayoutChange;
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::Root;
use keymesh_wire::body::CommitteeSpec;

use crate::plan::Draft;
use crate::report::tolerance_change::ToleranceChange;
use crate::session::change_set::ChangeSet;
use crate::session::env::Env;

/// Compares a root's committees with those that follow them.
pub fn compare(tenant: &TenantState, root: &Root, after: &[CommitteeSpec]) -> LayoutChange {
    LayoutChange::of(&root.specs(), after, &tenant.nodes)
}

/// Returns the warnings for the operation's result.
pub fn warnings(change: Option<&LayoutChange>) -> Vec<String> {
    change.map(|change| ToleranceChange::of(change).warnings).unwrap_or_default()
}

/// Starts a plan with these statements, and with the comparison if there is one.
pub fn draft(env: &Env, changes: ChangeSet, change: Option<&LayoutChange>) -> Draft<ChangeSet> {
    change.into_iter().fold(Draft::of(env, changes), Draft::layout)
}

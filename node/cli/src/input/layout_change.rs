//! Shows what can fail before and after a change of a root's custodians, and asks if the new layout is weaker. Every command
//! that proposes such a change calls [`confirm`] before it signs.

use keymesh_admin::error::AdminError;
use keymesh_admin::report::tolerance_change::ToleranceChange;
use keymesh_admin::session::env::Env;
use keymesh_advisor::planner::LayoutChange;
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::Root;
use keymesh_wire::body::CommitteeSpec;

use crate::input::confirm::Consent;

/// Compares a root's committees with those that follow them. Returns the warnings for the command's result.
///
/// # Errors
/// `ErrorKind::Declined` if the user does not accept a weaker layout.
pub fn confirm(
    env: &Env,
    consent: Consent,
    tenant: &TenantState,
    root: &Root,
    after: &[CommitteeSpec],
) -> Result<Vec<String>, AdminError> {
    let change = ToleranceChange::of(&LayoutChange::of(&root.specs(), after, &tenant.nodes));
    env.progress(change.table());
    let warnings = change.warnings;
    if !warnings.is_empty() {
        consent.ask(env, || warnings.iter().map(|warning| format!("WARNING: {warning}.")).collect())?;
    }
    Ok(warnings)
}

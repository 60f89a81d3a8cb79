//! Shows what can fail before and after a change of a root's custodians, and asks if the new layout is weaker. Every command
//! that proposes such a change calls [`confirm`] before it signs.

use keymesh_admin::error::AdminError;
use keymesh_admin::session::env::Env;
use keymesh_admin::text::format::{count, indent};
use keymesh_admin::text::table::Table;
use keymesh_advisor::planner::{LayoutChange, Operation, Tolerance};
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
    let change = LayoutChange::of(&root.specs(), after, &tenant.nodes);
    env.progress(table(&change));
    let warning = |weakness: String| format!("the new layout is weaker: {weakness}");
    let warnings: Vec<String> = change.weaknesses().into_iter().map(warning).collect();
    if !warnings.is_empty() {
        consent.ask(env, || warnings.iter().map(|warning| format!("WARNING: {warning}.")).collect())?;
    }
    Ok(warnings)
}

fn table(change: &LayoutChange) -> String {
    let mut table = Table::new(["FUNCTION", "BEFORE", "AFTER"]);
    for (before, after) in change.before.iter().zip(&change.after) {
        let function = match before.operation {
            Operation::LeasedRelease | Operation::BlindRelease => "releases",
            Operation::Enrolment => "enrolment",
            Operation::RightsChange | Operation::ShareChange => "changes",
            Operation::Revocation => "revocations",
        };
        table.row([function.to_owned(), survived(before), survived(after)]);
    }
    format!("What can fail:\n{}", indent(&table.render()))
}

/// Describes the largest failures that an operation survives.
fn survived(tolerance: &Tolerance) -> String {
    let Tolerance { nodes, stopped_by_zones: zones, stopped_by_providers: providers, .. } = tolerance;
    let nodes = match nodes {
        0 => return "nothing".to_owned(),
        nodes => count(*nodes, "node"),
    };
    match (zones.is_empty(), providers.is_empty()) {
        (true, true) => format!("{nodes} or any provider"),
        (true, false) => format!("{nodes} or any zone, but not all of {}", providers.join(" or ")),
        (false, _) => format!("{nodes}, but not all of {}", zones.join(" or ")),
    }
}

#[cfg(test)]
mod tests {
    use keymesh_snapshots::assert_snapshot;

    use super::*;

    #[test]
    fn the_table_has_both_layouts() {
        let names = |names: &str| names.split_whitespace().map(str::to_owned).collect();
        let tolerance = |operation, nodes, zones, providers| Tolerance {
            operation,
            nodes,
            stopped_by_zones: names(zones),
            stopped_by_providers: names(providers),
        };
        let before = vec![tolerance(Operation::BlindRelease, 1, "", ""), tolerance(Operation::ShareChange, 0, "", "")];
        let after = vec![
            tolerance(Operation::BlindRelease, 1, "", "azure"),
            tolerance(Operation::ShareChange, 2, "aws/a", "aws"),
        ];
        assert_snapshot!("layout-change", table(&LayoutChange { before, after }));
    }
}

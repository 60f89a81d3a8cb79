//! The failures that a root survives before and after a change of its custodians.

use keymesh_advisor::planner::LayoutChange;
use keymesh_advisor::situation::{Operation, Tolerance};
use serde::Serialize;

use crate::text::format::{count, indent};
use crate::text::table::Table;

/// The failures that each function of a root survives.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct ToleranceChange {
    pub functions: Vec<Function>,
    /// A sentence for each way in which the new layout is weaker.
    pub warnings: Vec<String>,
}

/// The largest failures that one function survives.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct Function {
    pub name: &'static str,
    pub before: String,
    pub after: String,
}

impl ToleranceChange {
    #[doc(hidden)]
    pub fn of(change: &LayoutChange) -> Self {
        let function = |(before, after): (&Tolerance, &Tolerance)| {
            let name = match before.operation {
                Operation::LeasedRelease
                | Operation::BlindRelease
                | Operation::ApprovedRelease
                | Operation::OldRelease => "releases",
                Operation::NewDisk => "new disks",
                Operation::Enrolment => "enrolment",
                Operation::RightsChange | Operation::ShareChange => "changes",
                Operation::Revocation => "revocations",
            };
            Function { name, before: survived(before), after: survived(after) }
        };
        let warning = |weakness: String| format!("the new layout is weaker: {weakness}");
        Self {
            functions: change.before.iter().zip(&change.after).map(function).collect(),
            warnings: change.weaknesses().into_iter().map(warning).collect(),
        }
    }

    /// Formats the functions as a table.
    pub fn table(&self) -> String {
        let mut table = Table::new(["FUNCTION", "BEFORE", "AFTER"]);
        for Function { name, before, after } in &self.functions {
            table.row([(*name).to_owned(), before.clone(), after.clone()]);
        }
        format!("What can fail in each layout, if none of its custodians is missing:\n{}", indent(&table.render()))
    }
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
        assert_snapshot!("layout-change", ToleranceChange::of(&LayoutChange { before, after }).table());
    }
}

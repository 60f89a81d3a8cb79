//! The losses that the mesh and the visitor's tenant survive, as far as this node knows.

use keymesh_advisor::conditions::Surroundings;
use keymesh_advisor::survival::{self, CANNOT_KNOW, Observations, Reserves, Row, Survives};
use maud::{Html, html};

use super::Overview;
use crate::doors::console::parts::{Tone, badge, capitalised, message, name, table};
use crate::node::Node;
use crate::node::conditions::surroundings;

/// Shows the table to visitors who see the whole tenant. The others see neither its admins nor its holders.
pub(super) fn section(overview: &Overview<'_>, node: &Node) -> Html {
    if !overview.is_whole {
        return html! {};
    }
    let (around, mut seen) = (surroundings(node, &node.view()), Observations::default());
    seen.backups.insert(node.me, node.backup_progress());
    let mesh = node.mesh_state.load().as_deref().map(|mesh| Reserves::of(mesh, &around));
    let tenant = Reserves::of_tenant(overview.state, &Surroundings { up: overview.up.clone(), ..around });
    let rows: Vec<Row> = mesh.iter().chain([&tenant]).flat_map(|reserves| reserves.rows(&seen)).collect();
    let cells: Vec<[Html; 3]> = survival::table(&rows).iter().map(cells).collect();
    html! {
        h2 { "Losses that the mesh survives" }
        (table("losses", ["Loss of one", "Survived", "Reason"], &cells, ""))
        p.meta {
            (capitalised(CANNOT_KNOW)) ". "
            (message("This node knows only its own backups; `keymesh status` asks all nodes."))
        }
    }
}

fn cells(row: &Row) -> [Html; 3] {
    let tone = match row.survives {
        Survives::Yes => Tone::Good,
        Survives::Unknown => Tone::Quiet,
        Survives::Partly | Survives::No => Tone::Warn,
    };
    [
        html! { (row.loss.noun()) },
        badge(row.survives.name(), tone),
        html! { span.reason { (name(&row.explanation())) } },
    ]
}

//! The losses that the mesh and the visitor's tenant survive, as far as this node knows.

use keymesh_advisor::situation::losses::{self, CANNOT_KNOW, Row, Survives};
use keymesh_advisor::situation::{Observations, Situation};
use maud::{Html, html};

use super::Overview;
use crate::doors::console::parts::{Tone, badge, capitalised, message, name, table};
use crate::node::Node;

/// Shows the table to visitors who see the whole tenant. The others see neither its admins nor its holders.
pub(super) fn section(overview: &Overview<'_>, node: &Node) -> Html {
    if !overview.is_whole {
        return html! {};
    }
    let seen = Observations { backups: [(node.me, node.backup_progress())].into(), ..Observations::default() };
    let mesh = node.mesh_state.load().as_deref().map(|mesh| Situation::of(mesh, overview.around));
    let all = mesh.into_iter().chain([overview.situation.clone()]);
    let rows: Vec<Row> = all.flat_map(|situation| situation.observing(&seen).rows()).collect();
    let cells: Vec<[Html; 3]> = losses::table(&rows).iter().map(cells).collect();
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

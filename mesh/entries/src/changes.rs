//! What people changed and proposed in a tenant, in the words of `keymesh pending`.

use keymesh_advisor::names::Names;
use keymesh_advisor::proposal::fate::Fates;
use keymesh_advisor::proposal::summary::{describe, name_in};
use keymesh_advisor::proposal::{GatheredDetails, permanent_effect};
use keymesh_mesh::state::{Document, MeshState};
use keymesh_wire::body::Body;
use keymesh_wire::ids::StatementId;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::WallTime;

/// Number of a document's newest statements that are searched for changes of single keys and machines. Most are on disk.
const MAX_SEARCHED: usize = 2_000;
/// Maximum number of changes in a response.
const MAX_CHANGES: usize = 5;

/// A change or a proposal.
#[derive(Debug, Clone)]
pub struct Change {
    pub statement: StatementId,
    pub what: String,
    /// The name of its author.
    pub by: String,
    pub time: WallTime,
    /// The name of the person, node or place that it is about, which `keymesh approve` accepts.
    pub name: Option<String>,
    /// The effect that no later change can undo.
    pub irreversible: Option<&'static str>,
}

impl Change {
    fn of(document: &Document, statement: &CheckedStatement, names: &Names) -> Self {
        let (id, by) = (statement.id(), names.name(&statement.author()));
        let name = statement.body().and_then(|body| name_in(body, document.tenant(), names));
        let irreversible = statement.body().and_then(permanent_effect);
        Self { statement: id, what: describe(document, &id, names), by, time: statement.time(), name, irreversible }
    }
}

/// Returns the latest changes that took effect, the newest first. Leaves out the routine of nodes and agents.
pub fn latest(document: &Document, names: &Names) -> Vec<Change> {
    let Some(tenant) = document.tenant() else { return Vec::new() };
    let graph = document.graph();
    let first = graph.len().saturating_sub(MAX_SEARCHED);
    let earlier = &graph.frame()[..graph.frame().partition_point(|index| *index < first)];
    let newest = earlier.iter().copied().chain(first..graph.len()).rev().map(|index| &graph.entries()[index].statement);
    let changes = newest.filter(|statement| !tenant.nodes.contains_key(&statement.author())).filter_map(|statement| {
        let body = statement.body().filter(|body| !matches!(body, Body::Endorse(_) | Body::Withdraw(_)))?;
        let change = document.is_in_effect(&statement.id()).then(|| Change::of(document, statement, names))?;
        // Routine statements have no description.
        (change.what != body.kind()).then_some(change)
    });
    changes.take(MAX_CHANGES).collect()
}

/// Returns what these proposals would change.
pub fn proposals(
    document: &Document,
    ids: &[StatementId],
    mesh: Option<&MeshState>,
    names: &Names,
) -> Vec<(Change, GatheredDetails)> {
    let fates = Fates::of(document);
    let describe = |id: &StatementId| {
        let mut change = Change::of(document, document.graph().get(id)?, names);
        if fates.fate(id).outdated().is_some() {
            change.what.insert_str(0, "outdated: ");
        }
        Some((change, GatheredDetails::among(&fates, id, mesh, names)))
    };
    ids.iter().filter_map(describe).collect()
}

//! A document's past decisions, in an order on which all nodes agree.

use keymesh_mesh::state::Document;
use keymesh_wire::body::Body;
use keymesh_wire::statement::CheckedStatement;

/// Returns the selected statements about the document as a whole that have taken effect, each after those that it builds on.
pub(crate) fn in_order(document: &Document, is_selected: impl Fn(&Body) -> bool) -> Vec<(&CheckedStatement, &Body)> {
    let (graph, authority) = (document.graph(), document.authority());
    let mut found = Vec::new();
    for index in graph.frame() {
        let entry = &graph.entries()[*index];
        let Some(body) = entry.statement.body().filter(|body| is_selected(body)) else { continue };
        if entry.parents.is_empty() || authority.is_effective(*index) {
            found.push((entry.height(), &entry.statement, body));
        }
    }
    found.sort_by_key(|(height, statement, _)| (*height, statement.id()));
    found.into_iter().map(|(_, statement, body)| (statement, body)).collect()
}

//! The nodes on which a tenant was placed before. They may have its audit records and ciphertexts.

use std::collections::BTreeMap;

use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::Body;
use keymesh_wire::ids::NodeId;
use keymesh_wire::time::WallTime;

use crate::text::format::list_words;
use crate::text::names::Names;

/// Returns the former nodes, with the time at which they left.
pub fn of(document: &Document, tenant: &TenantState) -> BTreeMap<NodeId, WallTime> {
    let (mut displaced, mut restored) = (BTreeMap::<NodeId, Option<WallTime>>::new(), WallTime::default());
    let statements = document.graph().entries().iter().map(|entry| &entry.statement);
    for statement in statements.filter(|statement| !document.is_invalid(&statement.id())) {
        match statement.body() {
            Some(Body::TenantGenesis(genesis)) => {
                displaced.extend(genesis.nodes.iter().map(|placed| (placed.node, None)))
            }
            Some(Body::PlaceNode(placed)) => _ = displaced.insert(placed.node, None),
            Some(Body::DisplaceNode(node)) => _ = displaced.insert(*node, Some(statement.time())),
            Some(Body::Restore(_)) => restored = restored.max(statement.time()),
            _ => {}
        }
    }
    displaced.retain(|node, _| !tenant.nodes.contains_key(node));
    // A restore replaces all nodes without displacing them.
    displaced.into_iter().map(|(node, left)| (node, left.unwrap_or(restored))).collect()
}

/// Returns the names of the nodes that left after this time and whose log was not read.
pub fn without_log(
    document: &Document,
    tenant: &TenantState,
    names: &Names,
    since: WallTime,
    has_log: impl Fn(&NodeId) -> bool,
) -> Vec<String> {
    let former = of(document, tenant);
    names.sorted(former.iter().filter(|(node, left)| **left >= since && !has_log(node)).map(|(node, _)| node))
}

/// Returns the note that records of these nodes may be missing.
pub fn note(nodes: &[String]) -> Option<String> {
    let are = if nodes.len() == 1 { "is no node" } else { "are no nodes" };
    (!nodes.is_empty()).then(|| {
        format!(
            "{} {are} of the tenant any more: records of which no other node has a copy are missing",
            list_words(nodes)
        )
    })
}

//! The nodes whose hardware belongs to the tenant itself, and the admins who confirmed it.
//!
//! Only their signatures prove this, so the report names them. A root on such hardware may be open to the party that
//! really controls it.

use std::collections::BTreeSet;

use keymesh_advisor::trust_basis::trust_bases;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::Body;
use keymesh_wire::ids::{NodeId, PrincipalId, StatementId};
use keymesh_wire::statement::CheckedStatement;
use serde::Serialize;

use crate::text::names::Names;

/// A node on the tenant's own hardware.
#[derive(Debug, Serialize)]
pub struct OwnNode {
    pub node: NodeId,
    pub name: String,
    /// The admins who signed that the hardware is the tenant's.
    pub confirmed_by: Vec<String>,
}

/// Returns the nodes on the tenant's own hardware.
pub(crate) fn own_nodes(document: &Document, tenant: &TenantState, names: &Names) -> Vec<OwnNode> {
    let own: Vec<NodeId> = tenant.nodes.values().filter(|placed| placed.own).map(|placed| placed.node).collect();
    if own.is_empty() {
        return Vec::new();
    }
    let placements = trust_bases(document);
    let confirmed_by = |node: &NodeId| -> BTreeSet<PrincipalId> {
        let places = |id: &StatementId| match document.graph().get(id).and_then(CheckedStatement::body) {
            Some(Body::PlaceNode(placed)) => placed.node == *node,
            _ => false,
        };
        let signed = placements.iter().filter(|basis| places(&basis.statement));
        let people: BTreeSet<PrincipalId> =
            signed.flat_map(|basis| basis.present.iter().chain(&basis.former)).copied().collect();
        // The other nodes are in the statement that created the tenant.
        if people.is_empty() { BTreeSet::from([document.graph().entries()[0].statement.author()]) } else { people }
    };
    let node =
        |node: NodeId| OwnNode { node, name: names.name(&node), confirmed_by: names.sorted(&confirmed_by(&node)) };
    own.into_iter().map(node).collect()
}

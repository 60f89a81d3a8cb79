//! Removed nodes: what still needs them, and whether their disks may be erased.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_mesh::state::Document;
use keymesh_mesh::state::departures::{SeatedNode, Standing};
use keymesh_wire::ids::NodeId;
use keymesh_wire::time::{Millis, WallTime};
use serde::Serialize;

use super::status::NodeReport;
use crate::text::format::list_words;
use crate::text::names::Names;
use crate::text::natural_order::natural_key;

/// Time for which reports list a removed node.
const LISTED_FOR: Millis = Millis::seconds(90 * 24 * 3600);

/// A removed node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RemovedNode {
    pub node: NodeId,
    pub name: String,
    /// True if nothing needs it, according to all nodes of the mesh.
    pub may_be_erased: bool,
    /// The documents on whose changes it votes, or of whose root it has a share.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub needed_by: Vec<String>,
    /// The tenants among them.
    #[serde(skip)]
    tenants: BTreeSet<String>,
    /// The members that lack ciphertexts, which its disk may have.
    #[serde(skip)]
    pub(crate) lacking_members: Vec<String>,
}

/// Returns the nodes that were removed lately or that something still needs. `nodes` are the reports of the others.
pub fn removed_nodes(mesh: &Document, nodes: &[NodeReport], now: WallTime) -> Vec<RemovedNode> {
    let Some(state) = mesh.mesh() else { return Vec::new() };
    let removed = mesh.removed_nodes();
    let is_recent = |removed: &WallTime| now < removed.plus(LISTED_FOR);
    let needs = needs(nodes);
    let is_listed = |node: &NodeId, time: &WallTime| is_recent(time) || needs.contains_key(node);
    let gone = removed.iter().filter(|(card, time)| is_listed(&card.node, time)).map(|(card, _)| card);
    let (is_known, lacking_members) = (is_known(mesh, nodes), lacking_ciphertexts(nodes.iter()));
    let mut all: Vec<RemovedNode> = gone
        .chain(state.former.values())
        .map(|card| {
            let tenants = needs.get(&card.node).cloned().unwrap_or_default();
            let mut needed_by = tenants.clone();
            if state.former.contains_key(&card.node) {
                needed_by.insert(format!("mesh {}", state.name));
            }
            RemovedNode {
                node: card.node,
                name: card.name.clone(),
                may_be_erased: is_known && needed_by.is_empty() && lacking_members.is_empty(),
                needed_by: needed_by.into_iter().collect(),
                tenants,
                lacking_members: lacking_members.clone(),
            }
        })
        .collect();
    all.sort_by_cached_key(|node| natural_key(node.name.as_str()));
    all
}

/// Returns true if a node answers, was removed, and knows that.
pub(crate) fn has_left(mesh: &Document, node: &NodeReport) -> bool {
    node.status().is_some_and(|status| status.card.is_none() && mesh.standing(&status.node) == Standing::Removed)
}

/// Returns the only thing to report if all queried nodes [have left](has_left).
pub(crate) fn only_removed(mesh: &Document, nodes: &[NodeReport]) -> Option<String> {
    (!nodes.is_empty() && nodes.iter().all(|node| has_left(mesh, node))).then(|| {
        let names: Vec<String> = nodes.iter().map(|node| node.name.clone()).collect();
        format!(
            "removed from the mesh: {}; only the other nodes know its status, so leave out --node",
            list_words(&names)
        )
    })
}

/// Returns which tenants need which nodes outside the mesh.
fn needs(nodes: &[NodeReport]) -> BTreeMap<NodeId, BTreeSet<String>> {
    let mut needs: BTreeMap<NodeId, BTreeSet<String>> = BTreeMap::new();
    // A removed node does not know the members of the mesh.
    let members = nodes.iter().filter_map(NodeReport::status).filter(|status| status.card.is_some());
    for status in members {
        for document in status.documents.iter().filter(|document| document.document != status.mesh.into()) {
            for node in &document.needs_removed {
                needs.entry(*node).or_default().insert(format!("tenant {}", document.name));
            }
        }
    }
    needs
}

/// Returns the names of the nodes that lack ciphertexts.
pub(crate) fn lacking_ciphertexts<'n>(nodes: impl Iterator<Item = &'n NodeReport>) -> Vec<String> {
    nodes.filter(|node| node.lacks_ciphertexts()).map(|node| node.name.clone()).collect()
}

/// Returns true if all nodes of the mesh report which nodes they need.
fn is_known(mesh: &Document, nodes: &[NodeReport]) -> bool {
    let reports = |node: &NodeId| nodes.iter().filter_map(NodeReport::status).any(|status| status.node == *node);
    mesh.mesh()
        .is_some_and(|state| state.nodes.values().filter(|card| card.is_reachable()).all(|card| reports(&card.node)))
}

/// Describes which tenants still need removed nodes.
pub(crate) fn needed_by_tenants(removed: &[RemovedNode]) -> Vec<String> {
    let mut by_tenant: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for node in removed {
        for tenant in &node.tenants {
            by_tenant.entry(tenant).or_default().push(node.name.clone());
        }
    }
    by_tenant.into_iter().map(|(tenant, names)| format!("{tenant} needs {}", list_words(&names))).collect()
}

/// Warns that removed nodes still vote on changes of the mesh.
pub fn keep_running(mesh: &Document, seated: &[SeatedNode]) -> Option<String> {
    let state = mesh.mesh().filter(|_| !seated.is_empty())?;
    let operators = Names::of_admins(&state.admins);
    let names: Vec<String> = seated.iter().map(|node| node.card.name.clone()).collect();
    let signed: BTreeSet<NodeId> = seated.iter().flat_map(|node| node.removed_by.iter().copied()).collect();
    let others = state.admins.iter().filter(|(id, admin)| !signed.contains(id) && !admin.suspended);
    let others = operators.sorted(others.map(|(id, _)| id));
    let (who, votes, they, them) = match names.len() {
        1 => (names[0].clone(), "votes", "it", "it"),
        _ => (list_words(&names), "vote", "they", "them"),
    };
    let who_else = if others.is_empty() { "more operators".to_owned() } else { others.join(" or ") };
    let names = names.join(" ");
    Some(format!(
        "{who} left the mesh, but still {votes} on its changes, because no more than half of the operators removed {them}. \
         Keep {them} running until {who_else} also ran: keymesh node remove {names}. If {they} cannot run any more: keymesh \
         mesh lost {names}"
    ))
}

/// Returns a line about the disks of removed nodes without any use.
pub fn erasable(removed: &[RemovedNode]) -> Option<String> {
    let names = |is_erasable: bool| -> Vec<String> {
        let these = removed.iter().filter(|node| node.needed_by.is_empty() && node.may_be_erased == is_erasable);
        these.map(|node| node.name.clone()).collect()
    };
    let (erasable, unknown) = (names(true), names(false));
    if !erasable.is_empty() {
        Some(format!(
            "removed nodes that may be erased: {}; reports stay incomplete unless admins have saved their logs: keymesh audit save --help",
            list_words(&erasable)
        ))
    } else if !unknown.is_empty() {
        let until = match removed.iter().find(|node| !node.lacking_members.is_empty()) {
            Some(node) => format!("while ciphertexts are missing on {}", list_words(&node.lacking_members)),
            None => "until all others answer".to_owned(),
        };
        Some(format!("removed nodes to keep {until}: {}", list_words(&unknown)))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use keymesh_snapshots::assert_snapshot;
    use keymesh_wire::body::Body;

    use super::*;
    use crate::session::connect::expected_nodes;
    use crate::testing::document::{TestDocument, key_of};
    use crate::testing::reports::{answering, silent};
    use crate::testing::values::node_card;

    #[test]
    fn a_spare_admission_does_not_make_a_removed_node_expected() {
        let mut mesh = TestDocument::mesh();
        mesh.sign("cem", &Body::AdmitNode(node_card(3)));
        for body in [Body::AdmitNode(node_card(3)), removal(3)] {
            let proposed = mesh.sign("ann", &body);
            mesh.sign("bob", &Body::Endorse(proposed));
        }
        assert!(expected_nodes(&mesh.document).is_empty());
        mesh.sign("cem", &Body::AdmitNode(node_card(3)));
        assert!(expected_nodes(&mesh.document).contains(&&node_card(3)));
    }

    /// Returns a mesh of n1 to n3 that removed n3.
    fn mesh() -> TestDocument {
        let mut mesh = TestDocument::mesh();
        for body in [1, 2, 3].map(|number| Body::AdmitNode(node_card(number))).iter().chain([&removal(3)]) {
            let proposed = mesh.sign("ann", body);
            mesh.sign("bob", &Body::Endorse(proposed));
        }
        mesh
    }

    fn removal(number: u8) -> Body {
        Body::RemoveNode(node_card(number).node)
    }

    /// Returns the report of a member that needs these removed nodes.
    fn member(number: u8, needs: &[u8]) -> NodeReport {
        let mut report = NodeReport { missing_ciphertexts: Some(Vec::new()), ..answering(number, "aa", vec![]) };
        if let crate::report::status::NodeAnswer::Status { status, .. } = &mut report.answer {
            status.card = Some(node_card(number));
            status.documents[0].needs_removed = needs.iter().map(|number| node_card(*number).node).collect();
        }
        report
    }

    #[test]
    fn a_removed_node_may_be_erased_once_all_others_say_so() {
        let (mesh, now) = (mesh(), WallTime(0));
        let removed = |nodes: &[NodeReport]| removed_nodes(&mesh.document, nodes, now);
        let all = removed(&[member(1, &[]), member(2, &[])]);
        assert!(matches!(all.as_slice(), [node] if node.name == "n3" && node.may_be_erased), "{all:?}");
        let unknown = removed(&[member(1, &[]), silent(2)]);
        assert!(!unknown[0].may_be_erased);
        let needed = removed(&[member(1, &[]), member(2, &[3])]);
        assert_eq!((needed[0].may_be_erased, needed[0].needed_by.as_slice()), (false, &["tenant acme".to_owned()][..]));
        let texts = [erasable(&all), erasable(&unknown), needed_by_tenants(&needed).pop()];
        assert_eq!(erasable(&needed), None);
        assert_snapshot!("removed-nodes", texts.map(Option::unwrap_or_default).join("\n"));
    }

    #[test]
    fn a_removed_node_is_kept_while_another_one_lacks_ciphertexts() {
        let mut nodes = [member(1, &[]), member(2, &[])];
        nodes[1].missing_ciphertexts = Some(vec![keymesh_wire::ids::TenantId::from_bytes([1; 32])]);
        let lacking = removed_nodes(&mesh().document, &nodes, WallTime(0));
        assert!(!lacking[0].may_be_erased);
        assert_snapshot!("removed-with-last-copies", erasable(&lacking).expect("a line"));
    }

    #[test]
    fn a_node_that_still_votes_names_the_operators_who_can_end_that() {
        let seated = SeatedNode {
            card: node_card(3),
            removal: keymesh_wire::ids::StatementId::from_bytes([1; 32]),
            removed_by: [key_of("ann").principal()].into(),
        };
        assert_snapshot!("removed-voters", keep_running(&mesh().document, &[seated]).expect("it votes"));
        assert_eq!(keep_running(&mesh().document, &[]), None);
    }
}

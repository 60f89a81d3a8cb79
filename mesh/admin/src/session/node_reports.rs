//! Queries every known node for its status.

use std::collections::BTreeMap;

use keymesh_client::error::ClientError;
use keymesh_entries::status::NodeStatus;
use keymesh_mesh::state::MeshState;
use keymesh_wire::api::Status;
use keymesh_wire::body::NodeCard;
use keymesh_wire::time::WallTime;

use super::connect::{self, FetchedDocument};
use super::env::{Door, Env};
use crate::error::AdminError;
use crate::report::removed_nodes::has_left;
use crate::report::status::{NodeAnswer, NodeReport};
use crate::text::ids::short;
use crate::text::natural_order::natural_key;

/// Queries every known node for its status.
pub(crate) fn query_nodes(env: &Env) -> Result<(Option<&FetchedDocument>, Vec<NodeReport>), AdminError> {
    let mesh_id = env.mesh()?;
    let mesh = env.mesh_document().ok();
    let doors = mesh.map_or_else(|| env.doors(), |held| connect::all_doors(env, &held.document));
    let answers = connect::timed_statuses(env, &doors, mesh_id);
    if answers.iter().all(|(_, answer)| answer.is_err()) {
        let failed = answers.into_iter().filter_map(|(_, answer)| answer.err()).collect();
        return Err(AdminError::no_node_succeeded("no node showed its status", failed));
    }
    let state = mesh.map(|held| held.mesh());
    let mut nodes: Vec<NodeReport> = answers.into_iter().map(|(door, answer)| node(door, answer, state)).collect();
    if let Some(state) = state.filter(|_| !env.has_node_flag()) {
        let inside = nodes_inside(state, &nodes);
        nodes.extend(inside);
    }
    // A context can still name a removed node, whose view ended when it left.
    let is_removed = |node: &NodeReport| mesh.is_some_and(|mesh| has_left(&mesh.document, node));
    if !env.has_node_flag() && !nodes.iter().all(is_removed) {
        nodes.retain(|node| !is_removed(node));
    }
    disambiguate(&mut nodes);
    nodes.sort_by_cached_key(|node| natural_key(node.name.as_str()));
    Ok((mesh, nodes))
}

/// Creates the report on one node from its answer, and this machine's time at the answer.
fn node(door: Door, answer: Result<(NodeStatus, WallTime), ClientError>, mesh: Option<&MeshState>) -> NodeReport {
    let card = answer.as_ref().ok().and_then(|(answer, _)| answer.status.card.as_ref());
    let name = card.map_or_else(|| door.name.clone(), |card| card.name.clone());
    let admitted = door.node.and_then(|node| mesh?.nodes.get(&node));
    let zone = card.or(admitted).map(|card| card.zone.clone());
    let reachable = answer.is_ok();
    let (continuous_backups, missing_ciphertexts) = answer
        .as_ref()
        .map(|(answer, _)| (answer.continuous_backups.clone(), Some(answer.missing_ciphertexts.clone())))
        .unwrap_or_default();
    let answer = match answer {
        Ok((NodeStatus { status, .. }, now)) => {
            let clock_difference_ms = status.time.0.cast_signed().saturating_sub(now.0.cast_signed());
            NodeAnswer::Status { status, clock_difference_ms }
        }
        Err(error) => NodeAnswer::Error { node: door.node, error: error.to_string() },
    };
    NodeReport { name, door: Some(door.address), reachable, answer, zone, continuous_backups, missing_ciphertexts }
}

/// Reports the nodes that accept no connections, as the others see them. `asked` are the reports of those.
fn nodes_inside(mesh: &MeshState, asked: &[NodeReport]) -> Vec<NodeReport> {
    let is_asked = |card: &&NodeCard| asked.iter().any(|node| node.node() == Some(card.node));
    let inside = mesh.nodes.values().filter(|card| !card.is_reachable() && !is_asked(card));
    let report = |card: &NodeCard| {
        let sees = |status: &Status| status.peers.iter().any(|peer| peer.node == card.node && peer.reachable);
        let connected_to = asked.iter().filter(|node| node.status().is_some_and(sees)).map(|node| node.name.clone());
        let mut connected_to: Vec<String> = connected_to.collect();
        connected_to.sort_by_cached_key(|name| natural_key(name.as_str()));
        NodeReport {
            name: card.name.clone(),
            door: None,
            reachable: false,
            answer: NodeAnswer::Inside { node: card.node, connected_to },
            zone: Some(card.zone.clone()),
            continuous_backups: Vec::new(),
            missing_ciphertexts: None,
        }
    };
    inside.map(report).collect()
}

/// Makes equal node names unique by appending a prefix of the node's key.
fn disambiguate(nodes: &mut [NodeReport]) {
    let mut uses: BTreeMap<String, usize> = BTreeMap::new();
    nodes.iter().for_each(|node| *uses.entry(node.name.clone()).or_default() += 1);
    for node in nodes.iter_mut().filter(|node| uses.get(&node.name).is_some_and(|uses| *uses > 1)) {
        let door = || node.door.map(|door| door.to_string()).unwrap_or_default();
        let key = node.node().map_or_else(door, |id| short(&id));
        node.name = format!("{} ({key})", node.name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::status;
    use crate::testing::reports::answering;

    #[test]
    fn nodes_with_equal_names_get_unique_ones() {
        let mut nodes = [answering(1, "aa", vec![]), answering(2, "bb", vec![])];
        nodes.iter_mut().for_each(|node| node.name = "n1".into());
        disambiguate(&mut nodes);
        assert_eq!([&nodes[0].name, &nodes[1].name], ["n1 (who_01010101)", "n1 (who_02020202)"]);
        assert_eq!(status::compare(&nodes)[0].nodes.len(), 2);
    }
}

//! Finds out which nodes still run, before a command declares them lost. An admin's computer may not reach a node that
//! others reach.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::names::of_all_nodes;
use keymesh_wire::ids::NodeId;

use super::connect::{self, FetchedDocument};
use super::env::{Door, Env};
use crate::error::AdminError;
use crate::text::names::Names;

/// Returns those of `nodes` that still run, with the reason: they answer here, or another node is connected to them.
pub fn running(
    env: &Env,
    mesh: &FetchedDocument,
    nodes: &BTreeSet<NodeId>,
) -> Result<BTreeMap<NodeId, String>, AdminError> {
    let state = mesh.mesh();
    let names =
        of_all_nodes(&mesh.document).into_iter().fold(Names::of_mesh(state), |names, (id, name)| names.with(id, name));
    let former = state.former.values().flat_map(connect::doors_of);
    let doors: Vec<Door> = connect::every_door(env, &mesh.document).into_iter().chain(former).collect();
    let mut running = BTreeMap::new();
    for (door, answer) in connect::statuses(env, &doors, env.mesh()?) {
        match answer {
            Ok(status) => {
                running.insert(status.node, format!("{} answers", names.name(&status.node)));
                for peer in status.peers.into_iter().filter(|peer| peer.reachable) {
                    let reason = format!("{} is connected to {}", names.name(&status.node), names.name(&peer.node));
                    running.entry(peer.node).or_insert(reason);
                }
            }
            // A refusal is also an answer.
            Err(error) if error.code().is_some() => {
                running.extend(door.node.map(|node| (node, format!("{} answers", names.name(&node)))));
            }
            Err(_) => {}
        }
    }
    running.retain(|node, _| nodes.contains(node));
    Ok(running)
}

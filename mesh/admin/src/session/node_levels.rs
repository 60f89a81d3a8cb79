//! The levels of the nodes, which decide whether a document can have the rules of this version.

use std::collections::BTreeMap;

use keymesh_client::error::ClientError;
use keymesh_wire::api::NodeInfo;
use keymesh_wire::ids::NodeId;
use keymesh_wire::suite::Level;

use super::connect;
use super::env::Env;

/// Returns the levels of all nodes that answer.
pub(crate) fn node_levels(env: &Env) -> BTreeMap<NodeId, Level> {
    let doors = match env.mesh_document() {
        Ok(held) => connect::every_door(env, &held.document),
        Err(_) => env.doors(),
    };
    let Ok(mesh) = env.mesh() else { return BTreeMap::new() };
    let answers = connect::query_all(env, &doors, |door| -> Result<NodeInfo, ClientError> {
        let mut client = connect::open(env, door, mesh)?;
        // Otherwise, a node could report the level of another.
        Ok(NodeInfo { node: client.node(), ..client.get_json("/v1/node")? })
    });
    answers.into_iter().filter_map(|(_, info)| info.ok()).map(|info| (info.node, info.level)).collect()
}

//! The levels of the nodes, which decide whether a document can have the rules of this version.

use std::collections::BTreeMap;

use keymesh_client::error::ClientError;
use keymesh_mesh::state::authority::EVERY_DOCUMENT;
use keymesh_wire::api::NodeInfo;
use keymesh_wire::body::Body;
use keymesh_wire::ids::NodeId;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::suite::{LEVEL, Level};

use super::connect;
use super::env::{Door, Env};
use crate::error::AdminError;

/// Returns the levels of all nodes that answer.
pub fn node_levels(env: &Env) -> BTreeMap<NodeId, Level> {
    let doors = match env.mesh_document() {
        Ok(held) => connect::every_door(env, &held.document),
        Err(_) => env.doors(),
    };
    levels_at(env, &doors)
}

/// Returns the levels of the nodes at these doors that answer.
fn levels_at(env: &Env, doors: &[Door]) -> BTreeMap<NodeId, Level> {
    let Ok(mesh) = env.mesh() else { return BTreeMap::new() };
    let answers = connect::query_all(env, doors, |door| -> Result<NodeInfo, ClientError> {
        let mut client = connect::open(env, door, mesh)?;
        // Otherwise, a node could report the level of another.
        Ok(NodeInfo { node: client.node(), ..client.get_json("/v1/node")? })
    });
    answers.into_iter().filter_map(|(_, info)| info.ok()).map(|info| (info.node, info.level)).collect()
}

/// Returns the highest level that this program and all nodes at these doors support.
pub fn common_level(env: &Env, doors: &[Door]) -> Level {
    levels_at(env, doors).into_values().fold(LEVEL, Level::min)
}

/// Returns the statement with which the founder of a new document on the nodes at these doors adopts the newest rules that they
/// all support. Returns `None` if the document gets these anyway.
pub fn founders_adoption(env: &Env, doors: &[Door]) -> Option<Body> {
    Some(common_level(env, doors)).filter(|level| *level > EVERY_DOCUMENT).map(Body::AdoptLevel)
}

/// Signs the founder's choice of rules for a document that consists only of its genesis.
///
/// # Errors
/// If the key cannot sign.
pub fn founders_choice(env: &Env, genesis: &CheckedStatement, adoption: &Body) -> Result<CheckedStatement, AdminError> {
    let (document, parents) = (Some(genesis.document()), vec![genesis.id()]);
    Ok(CheckedStatement::sign_by(adoption, document, parents, env.now(), &*env.signer()?)?)
}

//! Admits nodes.
//!
//! A new node knows the genesis but no other node, and no node knows it. The statements that admit it are therefore
//! sent to the nodes of the mesh *and* directly to each invited node, together with the whole mesh document. The first
//! nodes of a mesh learn of each other this way. Later ones also get a proof of the mesh's first block.

use std::collections::BTreeMap;
use std::path::PathBuf;

use keymesh_wire::body::{Body, NodeCard};
use keymesh_wire::suite::LEVEL;
use serde::Serialize;

use super::{backups, first_block};
use crate::error::AdminError;
use crate::node::invite::{ensure_distinct, read_invite, wait_for_start};
use crate::plan::{Draft, Procedure};
use crate::session::change_set::ChangeSet;
use crate::session::connect;
use crate::session::env::{Door, Env};
use crate::session::saved::{remember_card, saved_nodes};
use crate::text::format::count;

/// What `keymesh node admit` adds to the JSON of its statements.
#[derive(Debug, Serialize)]
struct AdmittedNodes<'a> {
    nodes: &'a [NodeCard],
    /// The names of nodes that could not verify the history of the mesh, and why.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    unverified: BTreeMap<String, String>,
}

/// Proposes or endorses the admission of the nodes with these invites. Its step saves them to the context.
pub fn admit(env: &Env, invites: &[PathBuf]) -> Result<Procedure, AdminError> {
    let (mesh, signer) = (env.mesh()?, env.signer()?);
    let invited = invites.iter().map(|path| read_invite(path, mesh)).collect::<Result<Vec<_>, _>>()?;
    let cards: Vec<NodeCard> = invited.iter().map(|node| node.card.clone()).collect();
    ensure_distinct(&cards)?;
    let new: Vec<Door> = cards.iter().flat_map(connect::doors_of).collect();
    wait_for_start(env, &new);
    // Include the invited nodes, because a new mesh has no others.
    let mut doors = env.doors();
    doors.extend(new.iter().filter(|door| !env.doors().iter().any(|known| known.address == door.address)).cloned());
    let held = connect::read_mesh(env, &doors)?;
    let mut all = connect::all_doors(env, &held.document);
    all.extend(
        doors.into_iter().filter(|door| !all.iter().any(|known| known.address == door.address)).collect::<Vec<_>>(),
    );
    // A new mesh has no block yet, and its nodes make the first one together.
    let first = held.document.blocks().first().map(|first| first.proposal);
    let mut changes = ChangeSet::on(held, all, signer);
    let statements = changes.held.document.graph().entries();
    if let Some(genesis) = statements.first().filter(|_| statements.len() == 1)
        && genesis.statement.author() == changes.signer.principal()
    {
        changes.add(env, &Body::AdoptLevel(LEVEL))?;
    }
    for card in &cards {
        let state = changes.held.mesh();
        if state.replaced.contains_key(&card.node) {
            return Err(AdminError::usage(format!(
                "{} cannot return, because the mesh was restored on other nodes, which replaced it permanently",
                card.name
            ))
            .hint("set up a new node in an empty directory: keymesh node init"));
        }
        if let Some(other) = state.nodes.values().find(|other| other.name == card.name && other.node != card.node) {
            return Err(AdminError::usage(format!("the mesh has a node {} already ({})", other.name, other.node))
                .hint("set this one up with another name"));
        }
        if state.nodes.get(&card.node) != Some(card) {
            changes.add(env, &Body::AdmitNode(card.clone()))?;
        }
    }
    if first.is_some() {
        backups::warn_of_missing(env, changes.doors(), &cards)?;
    }
    Ok(Draft::of(env, changes).step(move |env, changes| {
        let sent = changes.send_everything(env)?;
        let unverified =
            first.map(|block| first_block::prove(env, mesh, block, &invited, &sent.held)).unwrap_or_default();
        for card in &cards {
            remember_card(env, card);
        }
        env.save()?;
        let what = if sent.is_effective() { "admitted" } else { "proposed to admit" };
        let names: Vec<&str> = cards.iter().map(|card| card.name.as_str()).collect();
        let what = format!("{what} {}: {}; {}", count(cards.len(), "node"), names.join(", "), saved_nodes(env));
        let is_reachable = |name: &str| cards.iter().any(|card| card.name == name && card.is_reachable());
        let warning = |(name, why): (&String, &String)| unverified_warning(name, why, is_reachable(name));
        let warnings: Vec<String> = unverified.iter().map(warning).collect();
        let outcome = sent.outcome(what).facts(AdmittedNodes { nodes: &cards, unverified });
        Ok(Procedure::Done(outcome.warnings(&warnings)))
    }))
}

fn unverified_warning(name: &str, why: &str, is_reachable: bool) -> String {
    let when = match is_reachable {
        true => format!("when {name} is reachable"),
        false => "on its network".to_owned(),
    };
    format!("{name} could not verify the history of the mesh: {why}; repeat this command {when}")
}

#[cfg(test)]
mod tests {
    use keymesh_wire::ids::NodeId;

    use super::*;
    use crate::testing::golden::assert_json_matches;

    #[test]
    fn admitted_nodes() {
        let card = NodeCard {
            node: NodeId::from_bytes([1; 32]),
            sealing: [1; 32],
            name: "n1".into(),
            zone: "aws/a".into(),
            provider: "aws".into(),
            mesh: vec!["10.0.0.1:7400".into()],
            door: vec!["10.0.0.1:7401".into()],
        };
        assert_json_matches("node-admit", &AdmittedNodes { nodes: &[card], unverified: BTreeMap::new() });
    }
}

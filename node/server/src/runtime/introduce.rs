//! Informs new nodes that they were admitted.
//!
//! A new node knows only the mesh's genesis, so it refuses the connections of other nodes. Members therefore submit the
//! mesh's document at its HTTPS door, as `keymesh node admit` and `keymesh endorse` do. Those commands may fail to
//! reach the node, because it is down, or in a network that the admin who gave the last endorsement cannot reach.
//!
//! Nodes that were removed, or that a restore replaced, get the document in the same way, so that they know it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use keymesh_client::client::{Client, Trust};
use keymesh_client::error::ClientError;
use keymesh_wire::api::{Membership, Submit, Submitted};
use keymesh_wire::body::NodeCard;
use keymesh_wire::ids::{MeshId, NodeId};
use keymesh_wire::membership::{ConfirmedRoster, Members};
use tokio::sync::oneshot;

use crate::node::{Command, Node};

/// Pause between two rounds.
const INTERVAL: Duration = Duration::from_secs(10);
/// Time limit for connecting to a node, and for its response.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Finds members that are not connected, and introduces the mesh to those that do not know it yet.
pub async fn run(node: Arc<Node>) {
    node.wait_for_view().await;
    let mut informed: BTreeSet<NodeId> = BTreeSet::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let away = node.peers.all().into_iter().filter(|peer| !peer.up).map(|peer| peer.card);
        let away: Vec<NodeCard> = away.collect();
        let (to, departed) = oneshot::channel();
        if node.commands.send(Command::Departed(to)).await.is_err() {
            return;
        }
        let mut departed = departed.await.unwrap_or_default();
        departed.retain(|card| card.node != node.me && !informed.contains(&card.node));
        if away.is_empty() && departed.is_empty() {
            continue;
        }
        let (to, statements) = oneshot::channel();
        if node.commands.send(Command::Statements(node.mesh.into(), to)).await.is_err() {
            return;
        }
        let Ok(Some(statements)) = statements.await else { continue };
        let mesh = node.mesh;
        let introducing = tokio::task::spawn_blocking(move || {
            for card in away {
                match introduce(&card, mesh, &statements) {
                    Ok(true) => {
                        tracing::info!(node = %card.node, name = card.name, "informed a new node that it is admitted")
                    }
                    Ok(false) => {}
                    Err(error) => tracing::debug!(node = %card.node, %error, "a disconnected node does not respond"),
                }
            }
            let reached = departed.into_iter().filter(|card| inform(card, &statements));
            reached.map(|card| card.node).collect::<Vec<NodeId>>()
        });
        match introducing.await {
            Ok(reached) => {
                for node in reached {
                    tracing::info!(%node, "informed a running node that it no longer belongs to the mesh");
                    informed.insert(node);
                }
            }
            Err(error) => tracing::warn!(%error, "cannot introduce new nodes"),
        }
    }
}

/// Submits the mesh's document to a node that does not know of its admission. Returns true if that was necessary.
fn introduce(card: &NodeCard, mesh: MeshId, statements: &[Vec<u8>]) -> Result<bool, ClientError> {
    for address in card.door.iter().filter_map(|address| address.parse().ok()) {
        let mut client = Client::connect(address, &Trust::Pinned(card.node), TIMEOUT)?;
        let shown: Membership = client.get_json("/v1/membership")?;
        let by_founders = Members::verify(mesh, &shown.statements);
        // Operators who are no founders may have admitted it.
        let rosters = shown.rosters.iter().filter_map(|sent| ConfirmedRoster::verify(mesh, sent));
        if by_founders.is_ok_and(|members| members.node(&card.node).is_some())
            || rosters.flat_map(|known| known.roster.nodes).any(|known| known.node == card.node)
        {
            continue;
        }
        submit(&mut client, statements)?;
        return Ok(true);
    }
    Ok(false)
}

/// Submits the mesh's document to a node that left the mesh. Returns true if the node received it.
fn inform(card: &NodeCard, statements: &[Vec<u8>]) -> bool {
    let addresses = card.door.iter().filter_map(|address| address.parse().ok());
    let mut reached = addresses.filter_map(|address| Client::connect(address, &Trust::Pinned(card.node), TIMEOUT).ok());
    reached.next().is_some_and(|mut client| submit(&mut client, statements).is_ok())
}

/// Submits statements one at a time, which is below the limit of every request.
fn submit(client: &mut Client, statements: &[Vec<u8>]) -> Result<(), ClientError> {
    for statement in statements {
        let submit = Submit { statements: vec![statement.clone()], ..Submit::default() };
        match client.post_json::<_, Submitted>("/v1/statements", &submit) {
            // The node also refuses statements that are invalid on all nodes.
            Ok(_) | Err(ClientError::Wire { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

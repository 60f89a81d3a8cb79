//! Delays the releases of a starting node until it has tried its peers, because it may have been removed or replaced meanwhile.
//!
//! Members refuse the connections of such a node, but their doors show the signed list of members to everyone. They then
//! [tell it](super::introduce) of its departure. Nodes that cannot reach any of them learn nothing.

use std::sync::Arc;
use std::time::Duration;

use keymesh_client::client::{Client, Trust};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::node::{Departure, Node};

/// Time for which releases wait for the peers.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Time for which a node releases nothing after a peer has shown members without it. It is limited, because that list may be old.
const DOUBT: Duration = Duration::from_secs(30);

pub(super) async fn check(node: Arc<Node>) {
    let (view, mut questions) = (node.view(), JoinSet::new());
    let peers = view.members.values().filter(|card| card.node != node.me && view.members.contains_key(&node.me));
    for address in peers.flat_map(|card| &card.door).filter_map(|address| address.parse().ok()) {
        let (trust, me) = (Trust::Mesh(node.mesh), node.me);
        let lacks_me = move |client: Client| client.members().is_some_and(|members| members.node(&me).is_none());
        questions.spawn_blocking(move || Client::connect(address, &trust, TIMEOUT).is_ok_and(lacks_me));
    }
    let is_missing = async {
        while let Some(answer) = questions.join_next().await {
            if answer.unwrap_or(false) {
                return true;
            }
        }
        false
    };
    if timeout(TIMEOUT, is_missing).await.unwrap_or(false) {
        tracing::warn!("a peer does not list this node as a member, so it releases no keys for now");
        node.departure.send_replace(Departure::Suspected);
        sleep(DOUBT).await;
    }
    node.departure.send_replace(Departure::NoSign);
}

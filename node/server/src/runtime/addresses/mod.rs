//! Stores the addresses of other nodes on disk, and looks up the configured hints.

pub mod own;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use keymesh_client::client::Trust;
use keymesh_client::roster_file::RosterFile;
use keymesh_wire::addresses;

use super::join;
use crate::node::Node;
use crate::node::peers::Peer;

/// Time for which changes are collected before they are written.
const WRITE_DELAY: Duration = Duration::from_secs(1);
/// Pause after a failed write.
const RETRY_DELAY: Duration = Duration::from_secs(30);
/// Interval at which host names among the hints are looked up while a node is missing.
const LOOK_UP_INTERVAL: Duration = Duration::from_secs(15);
/// The same interval until the mesh has admitted this node.
const JOIN_INTERVAL: Duration = Duration::from_secs(2);
/// Time limit for one look-up.
const LOOK_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// Writes the records to disk when they change.
pub async fn keep(node: Arc<Node>) {
    loop {
        node.addresses.changed.notified().await;
        tokio::time::sleep(WRITE_DELAY).await;
        let writer = node.clone();
        let written = tokio::task::spawn_blocking(move || writer.addresses.write()).await;
        if let Ok(Err(error)) = written {
            let what = format!("cannot store the addresses of other nodes for the next start: {error}");
            node.warn_while(what, |node| !node.addresses.is_kept.load(Ordering::Relaxed));
            tokio::time::sleep(RETRY_DELAY).await;
            node.addresses.changed.notify_one();
        }
    }
}

/// Looks up the configured hints while a node is missing, and connects to the nodes there. `roster` is the file in which
/// this node remembers the voters of the mesh.
pub(crate) async fn follow_hints(node: Arc<Node>, configured: Vec<String>, roster: RosterFile) {
    if configured.is_empty() {
        return;
    }
    let trust = Trust::Remembered(roster.with_known_nodes(configured.len()));
    let (mut unknown, mut doors, mut asked) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
    node.wait_for_view().await;
    loop {
        let is_missing = |peer: &Peer| !peer.up;
        let peers = node.peers.all();
        let is_admitted = join::is_admitted(&node);
        if !is_admitted || peers.iter().any(is_missing) {
            let found = look_up(&configured, &mut unknown).await;
            let listeners = |doors: &BTreeSet<SocketAddr>| -> Vec<SocketAddr> {
                found.iter().copied().filter(|address| !doors.contains(address)).collect()
            };
            node.transport.set_hints(listeners(&doors));
            if !is_admitted || asked != found || peers.iter().all(is_missing) {
                doors.extend(join::ask(&node, &trust, &found).await);
                node.transport.set_hints(listeners(&doors));
                asked = found;
            }
        }
        tokio::time::sleep(if join::is_admitted(&node) { LOOK_UP_INTERVAL } else { JOIN_INTERVAL }).await;
    }
}

/// Returns the addresses of the hints, sorted. `unknown` contains the hints without an address, so that each is reported
/// once.
async fn look_up<'h>(hints: &'h [String], unknown: &mut BTreeSet<&'h str>) -> Vec<SocketAddr> {
    let mut found: Vec<SocketAddr> = Vec::new();
    for hint in hints {
        let looked_up = tokio::time::timeout(LOOK_UP_TIMEOUT, tokio::net::lookup_host(hint.as_str())).await;
        let addresses: Vec<SocketAddr> = match looked_up {
            Ok(Ok(addresses)) => addresses.take(addresses::RECORD_ADDRESSES * 2).collect(),
            Ok(Err(_)) | Err(_) => Vec::new(),
        };
        if !addresses.is_empty() {
            unknown.remove(hint.as_str());
        } else if unknown.insert(hint) {
            tracing::warn!(hint, "this hint in node.toml has no address; looking it up again later");
        }
        found.extend(addresses);
    }
    found.sort_unstable();
    found.dedup();
    found
}

//! Tells nodes the new addresses of the others.
//!
//! Nodes find each other automatically as long as each reaches one other node. If all addresses changed at once and no
//! node has a hint, a user who knows some of the new addresses can help: the command copies the address records that
//! the nodes signed from one node to the other. It signs nothing and needs no key.

use std::collections::BTreeMap;
use std::time::Duration;

use keymesh_client::error::ClientError;
use keymesh_wire::addresses;
use keymesh_wire::api::{Addresses, Status};
use keymesh_wire::ids::NodeId;
use serde::Serialize;

use crate::error::AdminError;
use crate::report::status::is_lost;
use crate::session::connect;
use crate::session::env::{Door, Env};
use crate::text::Render;
use crate::text::format::count;
use crate::text::view::View;

/// Time for nodes to connect once they know each other's addresses.
const TIMEOUT: Duration = Duration::from_secs(20);

const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// Number of records in one request, far below the size limit of a door.
const BATCH: usize = 200;

/// Number of rounds in which newly discovered nodes are queried.
const ROUNDS: usize = 3;

/// Exchanges the records, and waits until the nodes reach each other.
pub fn reconnect(env: &Env) -> Result<ReconnectReport, AdminError> {
    let mesh = env.mesh()?;
    let mut newest: BTreeMap<NodeId, (u64, Vec<u8>)> = BTreeMap::new();
    let mut results: Vec<(Door, Result<(), ClientError>)> = Vec::new();
    // Nodes discovered in one round are queried in the next. In the end, each node has the records that all of them
    // know.
    for _ in 0..ROUNDS {
        let held = connect::read_mesh(env, &env.doors())?;
        let doors = connect::every_door(env, &held.document);
        let records: Vec<Vec<u8>> = newest.values().map(|(_, envelope)| envelope.clone()).collect();
        let answers = connect::query_all(env, &doors, |door| exchange(env, door, &records));
        let before = newest.clone();
        results.clear();
        for (door, answer) in answers {
            let result = answer.map(|records| {
                env.addresses.learn(mesh, &records);
                for record in records.iter().filter_map(|envelope| addresses::open(mesh, envelope)) {
                    let entry = newest.entry(record.node).or_default();
                    if record.counter > entry.0 {
                        *entry = (record.counter, record.bytes().to_vec());
                    }
                }
            });
            results.push((door, result));
        }
        if newest == before {
            break;
        }
    }
    let reached: Vec<Door> =
        results.iter().filter(|(_, answer)| answer.is_ok()).map(|(door, _)| door.clone()).collect();
    if reached.is_empty() {
        let failed = results.into_iter().filter_map(|(_, answer)| answer.err()).collect();
        return Err(AdminError::no_node_succeeded("no node accepted the addresses of the others", failed));
    }
    let Connected { apart, silent } = wait_connected(env, &reached)?;
    let failed: Vec<(Door, ClientError)> =
        results.into_iter().filter_map(|(door, answer)| answer.err().map(|error| (door, error))).collect();
    let report = ReconnectReport {
        told: reached.into_iter().map(|door| door.name).collect(),
        apart,
        silent,
        not_reached: connect::unreached(&failed),
    };
    Ok(report)
}

/// The result of `keymesh node reconnect`.
#[derive(Debug, Serialize)]
pub struct ReconnectReport {
    /// Nodes that have the others' addresses now.
    told: Vec<String>,
    /// Pairs of these nodes without a connection.
    apart: Vec<(String, String)>,
    /// Those that no longer answer.
    silent: Vec<String>,
    /// Nodes that got no addresses, with the reason.
    not_reached: BTreeMap<String, String>,
}

impl Render for ReconnectReport {
    fn text(&self, _: &View) -> String {
        let Self { told, apart, silent, not_reached } = self;
        let mut lines = vec![format!("sent {} the others' addresses: {}", count(told.len(), "node"), told.join(", "))];
        if !self.is_bad() && told.len() > 1 {
            lines.push("all of them reach each other".to_owned());
        }
        lines.extend(silent.iter().map(|name| format!("{name} no longer answers; see `keymesh status`")));
        lines.extend(apart.iter().map(|(from, to)| format!("{from} does not reach {to} yet; see `keymesh status`")));
        lines.extend(not_reached.iter().map(|(door, why)| format!("not reached: {door}: {why}")));
        lines.join("\n")
    }

    fn is_bad(&self) -> bool {
        !self.apart.is_empty() || !self.silent.is_empty()
    }
}

/// Sends records to a node and returns those that it knows.
fn exchange(env: &Env, door: &Door, records: &[Vec<u8>]) -> Result<Vec<Vec<u8>>, ClientError> {
    let mut client = connect::open(env, door, env.mesh().map_err(|_| ClientError::Closed { address: door.address })?)?;
    let mut reply = client.post_json::<_, Addresses>("/v1/addresses", &Addresses::default())?;
    for batch in records.chunks(BATCH) {
        reply = client.post_json("/v1/addresses", &Addresses { records: batch.to_vec() })?;
    }
    Ok(reply.records)
}

/// The connections between nodes.
struct Connected {
    /// Pairs of nodes without a connection.
    apart: Vec<(String, String)>,
    /// Nodes that did not answer.
    silent: Vec<String>,
}

/// Waits until these nodes reach each other.
fn wait_connected(env: &Env, doors: &[Door]) -> Result<Connected, AdminError> {
    let mesh = env.mesh()?;
    let until = env.platform.instant() + TIMEOUT;
    loop {
        let answers = connect::statuses(env, doors, mesh);
        let up: Vec<&Status> = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok()).collect();
        let is_up = |node: &NodeId| up.iter().any(|status| status.node == *node);
        let mut apart = Vec::new();
        for status in &up {
            let name = status.card.as_ref().map_or_else(|| status.node.to_string(), |card| card.name.clone());
            let missing = status.peers.iter().filter(|peer| is_lost(peer) && is_up(&peer.node));
            apart.extend(missing.map(|peer| (name.clone(), peer.name.clone())));
        }
        let silent: Vec<String> =
            answers.iter().filter(|(_, answer)| answer.is_err()).map(|(door, _)| door.name.clone()).collect();
        if (apart.is_empty() && silent.is_empty()) || env.platform.instant() >= until {
            return Ok(Connected { apart, silent });
        }
        env.platform.sleep(POLL_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden::assert_matches;

    #[test]
    fn only_nodes_without_a_connection_are_a_problem() {
        let mut report = ReconnectReport {
            told: ["n1", "n2", "n3"].map(str::to_owned).to_vec(),
            apart: Vec::new(),
            silent: Vec::new(),
            not_reached: BTreeMap::from([("n4".into(), "connection refused".into())]),
        };
        assert!(!report.is_bad());
        assert_matches("node-reconnect", &report);
        report.apart.push(("n1".into(), "n2".into()));
        report.silent.push("n3".into());
        assert!(report.is_bad());
        assert_matches("node-reconnect-apart", &report);
    }
}

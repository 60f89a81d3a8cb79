//! `keymesh node can-restart`: keeps upgrades from restarting several nodes at the same time.
//!
//! A node can restart once all others have been connected to it for a while. Nodes that are upgraded at the same moment
//! wait for different times, which follow from their ids. So one of them is first, and the others notice that it is
//! missing and wait again.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::text::Render;
use keymesh_admin::text::format::list_words;
use keymesh_admin::text::time::parse_span;
use keymesh_admin::text::view::{Detail, View};
use keymesh_advisor::conditions::joined;
use keymesh_advisor::conditions::list::ONLY_IN_MEMORY;
use keymesh_client::client::{Client, Trust};
use keymesh_client::error::ClientError;
use keymesh_server::config::Config;
use keymesh_server::node_key;
use keymesh_wire::api::Status;
use keymesh_wire::ids::NodeId;
use keymesh_wire::time::Millis;
use serde::Serialize;

use crate::node_error::failed;
use crate::output::Output;

/// Interval between two queries. It is shorter than the restart of a node.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(5);
/// Time for which all others have to be connected. A node that was just started needs it to act as a custodian again.
const MIN_STABLE_TIME: Duration = Duration::from_secs(30);
/// Difference between the times of two nodes. It is longer than a node takes to stop.
const STEP_BETWEEN_NODES: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  keymesh node can-restart --config /var/lib/keymesh/node/node.toml --wait 10min && systemctl restart keymesh

After an upgrade, the service `keymesh-restart` of the packages does this.")]
pub(crate) struct CanRestart {
    /// Read this node configuration
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Wait at most this long, then exit with status 1
    #[arg(long, value_name = "TIME", default_value = "10min", value_parser = parse_span)]
    wait: Millis,
}

/// Runs the subcommand.
pub fn run(command: &CanRestart) -> Result<Output, AdminError> {
    let config = Config::load(&command.config).map_err(failed)?;
    let (node, _) = node_key::inspect(&config.key_file).map_err(failed)?;
    let started = Instant::now();
    let mut stable_since: Option<Instant> = None;
    let reason = loop {
        let reason = match status(config.local_door(), node) {
            // It does not run, so a restart interrupts nothing.
            Err(ClientError::Connect { source, .. }) if source.kind() == io::ErrorKind::ConnectionRefused => {
                break None;
            }
            Err(error) => {
                stable_since = None;
                error.to_string()
            }
            Ok(status) => match obstacle(&status) {
                Some(reason) => {
                    stable_since = None;
                    reason
                }
                None if stable_since.get_or_insert_with(Instant::now).elapsed() >= stable_time(&status) => break None,
                None => "the other nodes have not been connected for long enough".to_owned(),
            },
        };
        if started.elapsed() >= Duration::from_millis(command.wait.0) {
            break Some(reason);
        }
        thread::sleep(POLL_INTERVAL);
    };
    Ok(Output::of(&RestartCheck { node: config.name, can_restart: reason.is_none(), reason }, Detail::Summary))
}

fn status(door: SocketAddr, node: NodeId) -> Result<Status, ClientError> {
    Client::connect(door, &Trust::Pinned(node), TIMEOUT)?.get_json("/v1/status")
}

/// Returns the reason why a node should keep running for now.
fn obstacle(status: &Status) -> Option<String> {
    if let Some(found) = status.conditions.iter().find(|found| ONLY_IN_MEMORY.contains(&found.code.as_str())) {
        return Some(joined(&found.what, &found.remedy));
    }
    let missing = status.peers.iter().filter(|peer| !peer.reachable && !peer.relayed);
    let missing: Vec<String> = missing.map(|peer| peer.name.clone()).collect();
    (!missing.is_empty()).then(|| format!("it is not connected to {}", list_words(&missing)))
}

/// Returns how long all others have to be connected before this node restarts. It differs for each node of the mesh.
fn stable_time(status: &Status) -> Duration {
    let before = status.peers.iter().filter(|peer| peer.node < status.node).count();
    match status.peers.is_empty() {
        true => Duration::ZERO,
        false => MIN_STABLE_TIME + STEP_BETWEEN_NODES * u32::try_from(before).unwrap_or(u32::MAX),
    }
}

/// The result of `keymesh node can-restart`.
#[derive(Debug, Serialize)]
struct RestartCheck {
    /// The node's name.
    node: String,
    can_restart: bool,
    /// The reason why it should keep running.
    reason: Option<String>,
}

impl Render for RestartCheck {
    fn text(&self, _: &View) -> String {
        let Self { node, reason, .. } = self;
        match reason {
            None => format!("{node} can restart"),
            Some(reason) => {
                format!("{node} should not restart: {reason}\nOnce this is solved: systemctl start keymesh-restart")
            }
        }
    }

    fn is_bad(&self) -> bool {
        !self.can_restart
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::api::{ConditionStatus, PeerStatus};
    use keymesh_wire::ids::MeshId;
    use keymesh_wire::suite::LEVEL;
    use keymesh_wire::time::WallTime;

    use super::*;
    use crate::testing::golden::assert_matches;

    fn peer(number: u8) -> PeerStatus {
        PeerStatus {
            node: NodeId::from_bytes([number; 32]),
            name: format!("n{number}"),
            zone: "aws/eu-west-1a".into(),
            reachable: true,
            relayed: false,
            round_trip_us: None,
            clock_difference_ms: None,
            lagging: 0,
        }
    }

    /// Returns the status of node 2 of a mesh.
    fn status(peers: Vec<PeerStatus>) -> Status {
        Status {
            card: None,
            node: NodeId::from_bytes([2; 32]),
            mesh: MeshId::from_bytes([7; 32]),
            level: LEVEL,
            version: "0.1.0".into(),
            time: WallTime(0),
            uptime: Millis(0),
            peers,
            documents: Vec::new(),
            leases: Vec::new(),
            audit_sequence: 0,
            conditions: Vec::new(),
            warnings: Vec::new(),
        }
    }

    #[test]
    fn a_node_waits_for_missing_nodes_and_if_its_data_is_only_in_memory() {
        assert_eq!(obstacle(&status(vec![peer(1), peer(3)])), None);
        let relayed = PeerStatus { reachable: false, relayed: true, ..peer(3) };
        assert_eq!(obstacle(&status(vec![peer(1), relayed])), None);
        let missing = PeerStatus { reachable: false, ..peer(3) };
        assert!(obstacle(&status(vec![peer(1), missing])).is_some_and(|obstacle| obstacle.contains("n3")));
        let mut lost = status(vec![peer(1)]);
        lost.warnings = vec!["its shares were deleted; do not stop it".into()];
        assert_eq!(obstacle(&lost), None, "a warning can quote any words, such as the reason for a halt");
        let found = serde_json::json!({"code": "lost-store", "severity": "warning", "what": "lost", "remedy": "wait"});
        lost.conditions = vec![serde_json::from_value::<ConditionStatus>(found).expect("a condition")];
        assert_eq!(obstacle(&lost).as_deref(), Some("lost; wait"));
    }

    #[test]
    fn nodes_of_a_mesh_wait_for_different_times() {
        assert_eq!(stable_time(&status(Vec::new())), Duration::ZERO);
        assert_eq!(stable_time(&status(vec![peer(3), peer(4)])), MIN_STABLE_TIME);
        assert_eq!(stable_time(&status(vec![peer(1), peer(3)])), MIN_STABLE_TIME + STEP_BETWEEN_NODES);
    }

    #[test]
    fn a_refusal_says_what_to_do() {
        let reason = Some("it is not connected to n3".to_owned());
        assert_matches("node-can-restart", &RestartCheck { node: "n2".into(), can_restart: false, reason });
    }
}

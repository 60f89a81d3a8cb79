//! `keymesh-agent status`: shows which nodes respond to this instance, and whether it may keep its volumes open.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use keymesh_access::{AddressCache, NodePoolError, Times};
use keymesh_agent::access::status::{self, Status as Right};
use keymesh_client::client::{Client, Trust};
use keymesh_client::error::ClientError;
use keymesh_client::names::Candidate;
use keymesh_client::platform::System;
use keymesh_client::system;
use keymesh_wire::api::NodeInfo;
use keymesh_wire::ids::{MeshId, NodeId};
use keymesh_wire::time::{Millis, WallTime};
use serde_json::json;

use super::failure::{Failure, Status};
use super::options::Common;
use super::report::{CommandResult, Report};
use super::settings::Settings;
use super::{disk, fleet};

/// Difference between this machine's clock and a node's that causes a warning.
const CLOCK_WARNING: Millis = Millis::seconds(10);

/// Runs `keymesh-agent status`. The declared disks come last, also if the machine has no configuration yet.
pub fn run(common: &Common) -> CommandResult {
    let (disks, findings) = disk::state::all(common);
    let lines: String = findings.iter().map(|finding| format!("\n{finding}")).collect();
    let mut report = nodes(common).map_err(|failure| Failure { text: failure.text + &lines, ..failure })?;
    report.text = format!("{}{}{lines}", report.text.trim_end(), if lines.is_empty() { "" } else { "\n" });
    report.json["disks"] = json!(disks);
    Ok(report)
}

/// Queries every configured node. If the service runs, its status of this machine's access follows.
fn nodes(common: &Common) -> CommandResult {
    let mut settings = Settings::read(common)?;
    let mesh = settings.mesh()?;
    settings.look_up();
    if settings.config.nodes.is_empty() {
        let unresolved = settings.warnings.join("; ");
        return Err(if unresolved.is_empty() {
            NodePoolError::NoAddresses
        } else {
            NodePoolError::Unresolved(unresolved)
        }
        .into());
    }
    let within = settings.wait.unwrap_or(Times::default().connect);
    let roster = AddressCache::beside(settings.config.identity_file().0, mesh).roster_file();
    let trust = Trust::Remembered(roster.with_known_nodes(settings.config.nodes.len()));
    let (asked, probes) = probe_known(&settings, mesh, settings.config.nodes.clone(), &trust, within);
    settings.warn(settings.missing_pins().map(|finding| finding.to_string()));
    settings.warn(probes.iter().flatten().filter_map(Probe::clock_difference));
    let (mut text, mut nodes, mut reached) = (String::new(), Vec::new(), 0);
    for (Candidate { address, .. }, asked) in asked.iter().zip(probes) {
        match asked {
            Ok(Probe { info, name, zone, took, .. }) => {
                reached += 1;
                let ms = took.as_secs_f64() * 1000.0;
                let _ = writeln!(text, "{address:<22} {name:<12} {zone:<20} {ms:>8.1} ms  {}", info.version);
                nodes.push(json!({ "address": address, "ok": true, "name": name, "zone": zone, "connected_ms": ms,
                    "node": info.node, "version": info.version, "level": info.level, "time": info.time }));
            }
            Err(error) => {
                let _ = writeln!(text, "{error}");
                nodes
                    .push(json!({ "address": address, "ok": false, "code": error.code(), "error": error.to_string() }));
            }
        }
    }
    let mut json = json!({ "mesh": mesh, "nodes": nodes });
    if let Some(right) = Right::read(Path::new(status::PATH)) {
        let lines = right.lines(system::now());
        let _ = write!(text, "\n{}", lines.join("\n"));
        json["right"] = json!(right);
    }
    let (findings, membership) = fleet::state(&settings);
    findings.iter().for_each(|finding| _ = write!(text, "\n{finding}"));
    if let Some(membership) = membership {
        json["fleet"] = membership;
    }
    let report = Report::new(text, json, settings.warnings);
    Ok(if reached == 0 { report.failed(Status::Unreachable) } else { report })
}

/// A node's answer about itself.
pub(super) struct Probe {
    address: SocketAddr,
    /// All addresses of this node.
    pub(super) doors: Vec<SocketAddr>,
    info: NodeInfo,
    name: String,
    zone: String,
    took: Duration,
    /// This machine's time when the node read its clock.
    here: WallTime,
}

impl Probe {
    pub(super) fn node(&self) -> NodeId {
        self.info.node
    }

    /// Describes the difference between the clocks, if it is large.
    pub(super) fn clock_difference(&self) -> Option<String> {
        let (difference, address) = (self.here.distance(self.info.time), self.address);
        let way = if self.here > self.info.time { "ahead of" } else { "behind" };
        (difference > CLOCK_WARNING).then(|| {
            format!("this machine's clock is {difference} {way} that of {address}, which can prevent releases")
        })
    }
}

/// Queries `nodes`, and the other known members if none of them answers. Returns all that it queried, and their results.
pub(super) fn probe_known(
    settings: &Settings,
    mesh: MeshId,
    mut nodes: Vec<Candidate>,
    trust: &Trust,
    within: Duration,
) -> (Vec<Candidate>, Vec<Result<Probe, ClientError>>) {
    let mut probes = probe(&nodes, trust, within);
    if probes.iter().all(Result::is_err) {
        let others = settings.other_nodes(mesh, &nodes);
        probes.extend(probe(&others, trust, within));
        nodes.extend(others);
    }
    (nodes, probes)
}

/// Queries nodes in parallel, and returns the results in their order.
fn probe(nodes: &[Candidate], trust: &Trust, within: Duration) -> Vec<Result<Probe, ClientError>> {
    System::shared().map_all(nodes, |&Candidate { address, .. }| {
        let mut client = Client::connect(address, trust, within)?;
        let card = client.members().and_then(|members| members.node(&client.node())).cloned();
        let (name, zone) = card.map_or_else(Default::default, |card| (card.name, card.zone));
        let (asked, info) = (system::wall(), client.get_json::<NodeInfo>("/v1/node")?);
        // The node has read its clock between these two times.
        let here = info.time.max(asked).min(system::wall());
        let doors = client.members().into_iter().flat_map(|members| members.doors(&client.node())).collect();
        Ok(Probe { address, doors, info, name, zone, took: client.connected_in(), here })
    })
}

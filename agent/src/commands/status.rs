//! `keymesh-agent status`: shows which nodes respond to this instance, and whether it may keep its volumes open.

use std::fmt::Write as _;
use std::path::Path;
use std::sync::mpsc;

use keymesh_access::{AddressCache, NodePoolError, Times};
use keymesh_agent::access::status::{self, Status as Right};
use keymesh_client::client::{Client, Trust};
use keymesh_client::system;
use keymesh_wire::api::NodeInfo;
use keymesh_wire::time::Millis;
use serde_json::json;

use super::failure::Status;
use super::options::Common;
use super::report::{CommandResult, Report};
use super::settings::Settings;

/// Difference between this machine's clock and a node's that causes a warning.
const CLOCK_WARNING: Millis = Millis::seconds(10);

/// Queries every configured node. If the service runs, its status of this machine's access follows.
pub fn nodes(common: &Common) -> CommandResult {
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
    let (sender, answers) = mpsc::channel();
    for (place, node) in settings.config.nodes.iter().enumerate() {
        let (sender, address, trust) = (sender.clone(), node.address, trust.clone());
        std::thread::spawn(move || {
            let asked = Client::connect(address, &trust, within).and_then(|mut client| {
                let card = client.members().and_then(|members| members.node(&client.node())).cloned();
                let (asked, info) = (system::wall(), client.get_json::<NodeInfo>("/v1/node")?);
                // The node has read its clock between these two times.
                let here = info.time.max(asked).min(system::wall());
                Ok((info, card, client.connected_in(), here))
            });
            // The receiver below outlives all senders, so this cannot fail.
            let _ = sender.send((place, address, asked));
        });
    }
    drop(sender);
    let mut answers: Vec<_> = answers.iter().collect();
    answers.sort_by_key(|(place, ..)| *place);
    let (mut text, mut nodes, mut reached) = (String::new(), Vec::new(), 0);
    for (_, address, asked) in answers {
        match asked {
            Ok((info, card, took, here)) => {
                reached += 1;
                let difference = here.distance(info.time);
                settings.warn((difference > CLOCK_WARNING).then(|| {
                    let way = if here > info.time { "ahead of" } else { "behind" };
                    format!("this machine's clock is {difference} {way} that of {address}, which can prevent releases")
                }));
                let (name, zone) = card.map_or_else(Default::default, |card| (card.name, card.zone));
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
    let mut report = Report::new(text, json, settings.warnings);
    if reached == 0 {
        report.status = Status::Unreachable;
        report.json["ok"] = false.into();
    }
    Ok(report)
}

//! Checks the names of nodes, the connections to them, and this machine's clock.

use std::time::Duration;

use keymesh_client::client::Trust;
use keymesh_client::custodian_answers::RootQuorums;
use keymesh_client::names::Candidate;
use keymesh_client::pins::Pins;

use crate::commands::finding::{Check, Finding};
use crate::commands::settings::Settings;
use crate::commands::status::{self, Probe};

const ADDRESSES: &str = "check the firewall, and compare `nodes` in the configuration with `keymesh node list`";

/// Returns the findings, and the nodes that answer.
pub fn check(settings: &Settings, pins: Option<&Pins>, within: Duration) -> (Vec<Finding>, Vec<Candidate>) {
    let Some(mesh) = settings.config.mesh else {
        return (
            [Check::Nodes, Check::Clock].map(|check| check.not_checked("no mesh is configured")).into(),
            Vec::new(),
        );
    };
    let (nodes, unresolved) = settings.config.all_nodes();
    // Remembered members would be updated on disk. This check sends nothing that a former member must not see.
    let (nodes, probes) = status::probe_known(settings, mesh, nodes, &Trust::Mesh(mesh), within);
    let answers: Vec<&Probe> = probes.iter().flatten().collect();
    let remedy = "add the name to DNS or /etc/hosts, or configure the node's address";
    let mut findings: Vec<Finding> = unresolved.iter().map(|error| Check::Names.problem(error, remedy)).collect();
    if findings.is_empty() && !settings.config.names.is_empty() {
        findings.push(Check::Names.ok("all names of nodes resolve"));
    }
    // A node can have a second address for another network.
    let is_needed = |node: &Candidate| answers.iter().all(|answer| !answer.doors.contains(&node.address));
    let failures = nodes.iter().zip(&probes).filter_map(|(node, probe)| Some((node, probe.as_ref().err()?)));
    let silent: Vec<_> = failures.filter(|(node, _)| is_needed(node)).collect();
    for (node, error) in &silent {
        let loopback = "this address leads to this machine itself; start the node here, or configure its real address";
        findings.push(Check::Nodes.problem(error, if node.address.ip().is_loopback() { loopback } else { ADDRESSES }));
    }
    let mut findings: Vec<Finding> =
        findings.into_iter().map(|found| found.warning_unless(answers.is_empty())).collect();
    if nodes.is_empty() && !unresolved.is_empty() {
        findings.push(Check::Nodes.not_checked("no name of a node resolves"));
    } else if nodes.is_empty() {
        findings.push(Check::Nodes.problem("no address of a node is known", "set `nodes` in the configuration"));
    } else if silent.is_empty() {
        findings.push(Check::Nodes.ok("every node with a known address answers"));
    } else if pins.is_some_and(|pins| can_open(pins, &answers)) {
        findings.push(Check::Nodes.ok("the nodes that answer include enough of the pinned custodians for keys"));
    } else if !answers.is_empty() {
        let text = "the nodes that answer may be too few for keys";
        findings.push(Check::Nodes.warning(text, "an admin sees with `keymesh status` whether enough nodes run"));
    }
    findings.push(clock(&answers));
    let answering = nodes.iter().zip(&probes).filter(|(_, probe)| probe.is_ok()).map(|(node, _)| node.clone());
    (findings, answering.collect())
}

/// Returns true if these nodes can open every pinned root. Otherwise, they may still reach custodians that this machine does not.
fn can_open(pins: &Pins, answers: &[&Probe]) -> bool {
    let nodes = answers.iter().map(|answer| answer.node()).collect();
    let mut roots = pins.roots.iter().map(|root| RootQuorums::new(root.committees.clone()));
    !pins.roots.is_empty() && roots.all(|root| root.is_some_and(|root| root.can_open(&nodes)))
}

fn clock(answers: &[&Probe]) -> Finding {
    let differences: Vec<String> = answers.iter().filter_map(|answer| answer.clock_difference()).collect();
    match differences.first() {
        None if answers.is_empty() => Check::Clock.not_checked("no node answers"),
        None => Check::Clock.ok("it agrees with the nodes that answer"),
        Some(text) if differences.len() * 2 > answers.len() => {
            Check::Clock.problem(text, "synchronise this machine's clock, for example with `timedatectl set-ntp true`")
        }
        Some(text) => Check::Clock.warning(text, "other nodes agree with this machine, so tell that node's operator"),
    }
}

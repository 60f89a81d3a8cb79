//! Tables of the nodes in `keymesh status`, one by one or by zone.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::api::Status;

use super::connections::Links;
use super::{NodeAnswer, NodeReport};
use crate::text::format::abridged;
use crate::text::natural_order::{NaturalKey, natural_key};
use crate::text::table::{Table, cell};
use crate::text::view::View;

fn state(status: &Status) -> String {
    if status.card.is_some() { "admitted" } else { "not admitted" }.to_owned()
}

/// Describes a node that accepts no connections by the nodes to which it is connected.
fn inside_state(connected_to: &[String]) -> String {
    match connected_to {
        [] => "NOT CONNECTED".to_owned(),
        nodes => format!("connected to {}", abridged(nodes)),
    }
}

/// Summarises each node and its connections in one line.
pub(crate) fn summary_table(nodes: &[NodeReport], view: &View) -> Table {
    let all: Vec<&NodeReport> = nodes.iter().collect();
    let mut table = Table::new(["NODE", "ZONE", "STATE", "UPTIME", "CLOCK", "REACHES", "SLOWEST"]);
    for node in nodes {
        let zone = cell(node.zone.as_ref());
        match &node.answer {
            NodeAnswer::Error { .. } => table.row([node.name.clone(), zone, "UNREACHABLE".to_owned()]),
            NodeAnswer::Inside { connected_to, .. } => table.row([node.name.clone(), zone, inside_state(connected_to)]),
            NodeAnswer::Status { status, clock_difference_ms } => {
                let links = Links::between(&[node], &all);
                table.row([
                    node.name.clone(),
                    zone,
                    state(status),
                    view.span(status.uptime),
                    clock(*clock_difference_ms),
                    format!("{} of {}", links.reached, links.pairs),
                    links.slowest(),
                ]);
            }
        }
    }
    table
}

/// Formats one line for each node. On a narrow terminal, versions and audit logs are left out.
pub(crate) fn nodes_table(nodes: &[&NodeReport], view: &View) -> String {
    let mut whole = Table::new(["NODE", "ZONE", "DOOR", "STATE", "CLOCK", "UPTIME", "VERSION", "AUDIT"]);
    let mut brief = Table::new(["NODE", "ZONE", "DOOR", "STATE", "CLOCK", "UPTIME"]);
    for node in nodes {
        let zone = cell(node.zone.as_ref());
        let door = node.door.map_or_else(|| "none".to_owned(), |door| door.to_string());
        let mut cells = vec![node.name.clone(), zone, door];
        match &node.answer {
            NodeAnswer::Status { status, clock_difference_ms } => {
                cells.extend([state(status), clock(*clock_difference_ms), view.span(status.uptime)]);
                brief.row(cells.clone());
                cells.extend([
                    format!("{} (level {})", status.version, status.level),
                    status.audit_sequence.to_string(),
                ]);
            }
            NodeAnswer::Error { .. } => {
                cells.push("UNREACHABLE".to_owned());
                brief.row(cells.clone());
            }
            NodeAnswer::Inside { connected_to, .. } => {
                cells.push(inside_state(connected_to));
                brief.row(cells.clone());
            }
        }
        whole.row(cells);
    }
    match view.width {
        Some(limit) if whole.width() > limit => brief.text(view, ""),
        _ => whole.text(view, ""),
    }
}

fn clock(difference_ms: i64) -> String {
    format!("{difference_ms:+} ms")
}

/// Groups nodes by zone. Nodes without a known zone form one group.
pub fn zones(nodes: &[NodeReport]) -> Vec<(String, Vec<&NodeReport>)> {
    let mut zones: BTreeMap<NaturalKey, Vec<&NodeReport>> = BTreeMap::new();
    for node in nodes {
        zones.entry(natural_key(node.zone.as_deref().unwrap_or("unknown zone"))).or_default().push(node);
    }
    zones.into_iter().map(|(zone, nodes)| (zone.name().to_owned(), nodes)).collect()
}

/// Summarises the nodes of each zone in one line.
pub(crate) fn zones_table(nodes: &[NodeReport]) -> Table {
    let mut table = Table::new(["ZONE", "NODES", "ANSWERED", "VERSION", "CLOCKS"]);
    for (zone, nodes) in zones(nodes) {
        let mut versions: BTreeSet<&str> = BTreeSet::new();
        let mut clocks: Vec<i64> = Vec::new();
        for node in &nodes {
            if let NodeAnswer::Status { status, clock_difference_ms } = &node.answer {
                versions.insert(&status.version);
                clocks.push(*clock_difference_ms);
            }
        }
        let (first, last) = (clocks.iter().min(), clocks.iter().max());
        let range = match (first, last) {
            (Some(first), Some(last)) if first != last => format!("{} to {}", clock(*first), clock(*last)),
            (Some(only), _) => clock(*only),
            (None, _) => "-".to_owned(),
        };
        let versions: Vec<&str> = versions.into_iter().collect();
        let versions = cell((!versions.is_empty()).then(|| versions.join(",")));
        table.row([zone, nodes.len().to_string(), clocks.len().to_string(), versions, range]);
    }
    table
}

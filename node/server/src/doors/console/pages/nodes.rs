//! The nodes of the mesh by zone, as this node sees them.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_mesh::state::TenantState;
use keymesh_wire::api::{PeerStatus, Status};
use keymesh_wire::error::WireError;
use keymesh_wire::ids::NodeId;
use keymesh_wire::printable::count;
use maud::{Html, html};

use super::{Reply, Visit};
use crate::doors::console::fields::link;
use crate::doors::console::layout::Page;
use crate::doors::console::list::{Column, List, Rows};
use crate::doors::console::parts::{Tone, badge, flagged, short_name, table};
use crate::ops::console::PAGE;

/// The order of the first column puts the nodes that need attention first.
pub(super) static NODES: List<7> = List {
    id: "nodes",
    path: "/nodes",
    filter: ["node", "Any part of a node's name, zone or role", "eu-west"],
    noun: "node",
    columns: [
        Column::text("Answers"),
        Column::text("Name"),
        Column::text("Zone"),
        Column::text("Role in this tenant"),
        Column::value("Round trip"),
        Column::text("Clock"),
        Column::value("Differing documents"),
    ],
};

pub(super) async fn open(visit: &Visit) -> Result<Reply, WireError> {
    let status = visit.node.status().await?;
    let rows = NODES.selection(&visit.fields).select(rows(visit.state(), &status));
    let commands = vec![visit.command("status --all")];
    Ok(Reply::of(&rows, |rows| Page::new("nodes", "Nodes and zones", commands, content(rows, &status))))
}

/// Returns this node, and the nodes that it reaches.
pub(super) fn connected(status: &Status) -> BTreeSet<NodeId> {
    let peers = status.peers.iter().filter(|peer| peer.reachable || peer.relayed).map(|peer| peer.node);
    peers.chain([status.node]).collect()
}

/// Returns all nodes of the mesh, including this one.
fn all_nodes(status: &Status) -> Vec<PeerStatus> {
    let this = status.card.as_ref().map(|card| PeerStatus {
        node: status.node,
        name: card.name.clone(),
        zone: card.zone.clone(),
        reachable: true,
        relayed: false,
        round_trip_us: None,
        clock_difference_ms: None,
        lagging: 0,
    });
    status.peers.iter().cloned().chain(this).collect()
}

pub(super) fn rows(state: &TenantState, status: &Status) -> impl Iterator<Item = [String; 7]> {
    let (mut nodes, up) = (all_nodes(status), connected(status));
    nodes.sort_by_key(|peer| (!state.nodes.contains_key(&peer.node), peer.zone.clone(), peer.name.clone()));
    nodes.into_iter().map(move |peer| {
        let placement = state.nodes.get(&peer.node);
        let is_custodian = state.live_roots().any(|root| root.has_custodian(&peer.node));
        let roles = [(is_custodian, "custodian"), (placement.is_some_and(|placed| placed.lessee), "leases keyrings")];
        let roles: Vec<&str> = roles.into_iter().filter(|(has, _)| *has).map(|(_, role)| role).collect();
        [
            if up.contains(&peer.node) { "yes" } else { "no" }.to_owned(),
            peer.name,
            peer.zone,
            if roles.is_empty() && placement.is_some() { "stores data".to_owned() } else { roles.join(", ") },
            peer.round_trip_us.map(|time| format!("{}.{} ms", time / 1000, time % 1000 / 100)).unwrap_or_default(),
            peer.clock_difference_ms.map(|difference| format!("{difference} ms")).unwrap_or_default(),
            peer.lagging.to_string(),
        ]
    })
}

pub(super) fn content(rows: &Rows<7>, status: &Status) -> Html {
    let cells = |row: &[String; 7]| -> [Html; 7] {
        std::array::from_fn(|column| match (column, row[column].as_str()) {
            (0, answers) => badge(answers, if answers == "yes" { Tone::Good } else { Tone::Bad }),
            (1 | 2, name) => short_name(name),
            (_, value) => html! { (value) },
        })
    };
    html! {
        p.intro {
            "A custodian holds a part of the root key. A node that leases keyrings releases their keys alone for a "
            "short time."
        }
        (rows.table("This node knows no other nodes.", cells))
        h2 { "Zones" }
        (zones(status))
    }
}

fn zones(status: &Status) -> Html {
    let (mut zones, up) = (BTreeMap::<String, (usize, usize)>::new(), connected(status));
    for peer in all_nodes(status) {
        let (answering, all) = zones.entry(peer.zone).or_default();
        *answering += usize::from(up.contains(&peer.node));
        *all += 1;
    }
    let providers: BTreeSet<&str> = zones.keys().map(|zone| zone.split('/').next().unwrap_or_default()).collect();
    let cells = |(zone, (up, all)): (&String, &(usize, usize))| {
        [
            short_name(zone),
            flagged(&format!("{up} of {all}"), up < all),
            html! { a href=(link("/releases", &[("zone", Some(zone))])) { "Key releases" } },
        ]
    };
    let rows: Vec<[Html; 3]> = zones.iter().take(PAGE).map(cells).collect();
    html! {
        p #providers .summary { (count(providers.len(), "provider")) ", " (count(zones.len(), "zone")) }
        (table("zones", ["Zone", "Nodes that answer", "Machines there"], &rows, "none"))
    }
}

//! The clients of gateways, and how to connect more.

use keymesh_advisor::words;
use keymesh_mesh::state::TenantState;
use keymesh_wire::body::NewClient;
use keymesh_wire::error::WireError;
use keymesh_wire::time::WallTime;
use maud::{Html, html};

use super::{Reply, Visit};
use crate::doors::console::command::ShellCommand;
use crate::doors::console::fields::link;
use crate::doors::console::layout::Page;
use crate::doors::console::list::{Column, List, Rows};
use crate::doors::console::parts::{command, moment, short_name, table, time_in};
use keymesh_entries::paths::keyring_path;

pub(super) static CLIENTS: List<6> = List {
    id: "clients",
    path: "/clients",
    filter: ["client", "Any part of a client's name, keyring or protocol", "kmip"],
    noun: "client",
    columns: [
        Column::text("Name"),
        Column::text("Keyring"),
        Column::text("Protocol"),
        Column::text("Operations"),
        Column::value("Gateways"),
        Column::value("Ends"),
    ],
};

/// Programs that can use keys without changes, their protocol, and the page of the manual about them.
const PROTOCOLS: &[(&str, &str, &str)] = &[
    ("Kubernetes", "kms-v2", "clients/kubernetes.md"),
    ("vCenter, MongoDB, Ceph, NetApp, Synology and others", "kmip", "clients/kmip.md"),
    ("sops, MariaDB, Ceph and others that use Vault or OpenBao", "vault", "clients/vault.md"),
    ("clevis", "tang", "clients/tang.md"),
    ("AWS KMS", "xks", "clients/aws-xks.md"),
];

pub(super) async fn open(visit: &Visit) -> Result<Reply, WireError> {
    let (clients, state) =
        (visit.node.clients(Some(&visit.caller()), visit.caller().tenant.into()).await?, visit.state());
    let rows = CLIENTS.selection(&visit.fields).select(clients.clients.iter().map(|entry| row(state, &entry.client)));
    let commands = vec![visit.command("client list")];
    Ok(Reply::of(&rows, |rows| Page::new("clients", "Clients", commands, content(state, rows, visit.now))))
}

fn row(state: &TenantState, client: &NewClient) -> [String; 6] {
    let NewClient { name, keyring, protocol, gateways, operations, until, .. } = client;
    let operations: Vec<String> = operations.iter().map(ToString::to_string).collect();
    let (keyring, until) = (keyring_path(state, keyring), until.map(words::moment).unwrap_or_default());
    [name.clone(), keyring, protocol.to_string(), operations.join(", "), gateways.len().to_string(), until]
}

pub(super) fn content(state: &TenantState, rows: &Rows<6>, now: WallTime) -> Html {
    let cells = |[called, keyring, protocol, operations, gateways, until]: &[String; 6]| {
        [
            html! { a href=(link("/releases", &[("client", Some(called))])) { (short_name(called)) } },
            short_name(keyring),
            html! { (protocol) },
            html! { (operations) },
            html! { (gateways) },
            time_in(until, now, moment),
        ]
    };
    let guide = |(programs, protocol, page): &(&str, &str, &str)| -> [Html; 3] {
        // `--gateway` takes several machines, so another option has to follow it.
        let add = ShellCommand::new("client add").option("gateway", "MACHINE").option("protocol", protocol);
        let add = add.option("tenant", &state.name).argument("NAMESPACE/KEYRING").argument("NAME");
        [html! { (programs) }, command(&add), html! { "docs/reference/" (page) }]
    };
    let guides: Vec<[Html; 3]> = PROTOCOLS.iter().map(guide).collect();
    html! {
        p.intro { "A client is a program, such as a database, that uses keys through a gateway." }
        (rows.table("You see no client.", cells))
        h2 { "Connect a program" }
        p { "Machines with encrypted volumes run " code { "keymesh-agent" } ". Other programs connect to a gateway." }
        (table("protocols", ["Program", "To register it", "Manual"], &guides, ""))
    }
}

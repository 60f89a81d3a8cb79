//! Routes the messages of other nodes.
//!
//! Statements and key generation messages go to the core, responses to the requests that wait for them, and requests to
//! the custodian. A slow core slows down reading from peers. Requests beyond the limit of concurrent ones are dropped,
//! because their senders repeat them.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use keymesh_mesh::custody::message::{AuditHead, CustodyMessage, Hello};
use keymesh_mesh::replica::{self, Input};
use keymesh_wire::codec;
use keymesh_wire::ids::NodeId;
use keymesh_wire::suite::LEVEL;
use tokio::runtime::Handle;

use super::core::witness_key;
use super::record_copies::{keeper, writer};
use crate::disk::{Batch, RedbStore, Store};
use crate::node::Node;
use crate::node::warnings::{TAMPERING_WARNING_TIME, Warning};
use crate::transport::{Channel, Event, Events};
use crate::{clock, custodian, doors};

/// Interval at which a node sends hellos to its peers.
const HELLO_INTERVAL: Duration = Duration::from_secs(2);
/// Number of hellos after which the audit heads of peers are written to disk.
const HELLOS_UNTIL_STORE: u32 = 15;
/// Number of hellos after which one of the peers is sent all addresses again, in case a message was lost.
const HELLOS_UNTIL_ADDRESSES: u32 = 30;
/// Number of hellos after which the node warns if others cannot know its addresses.
const HELLOS_UNTIL_ADDRESS_CHECK: u32 = 8;

/// Serves the transport until it ends.
pub async fn events(node: Arc<Node>, mut events: Events) {
    while let Some(event) = events.recv().await {
        match event {
            Event::Up(peer) => {
                tracing::info!(%peer, "connected");
                node.peers.connected(&peer, true);
                node.input(Input::PeerUp(peer)).await;
                node.send(peer, replica::Channel::Custody, hello(&node).to_frame());
                node.announce_addresses(peer);
            }
            Event::Down(peer) => {
                tracing::info!(%peer, "disconnected");
                node.peers.connected(&peer, false);
                node.addresses.set_knows_own_record(&peer, false);
                node.input(Input::PeerDown(peer)).await;
            }
            Event::Frame { from, channel: Channel::Spread | Channel::Compare | Channel::Ballots, bytes } => {
                node.input(Input::Spread { from, frame: bytes }).await;
            }
            Event::Frame { from, channel: Channel::Repair, bytes } => {
                receive(&node, from, replica::Channel::Repair, bytes).await;
            }
            Event::Frame { from, channel: Channel::Custody, bytes } => {
                receive(&node, from, replica::Channel::Custody, bytes).await;
            }
            Event::Frame { from, channel: Channel::Relay, bytes } => {
                if let Some((from, channel, bytes)) = node.on_relay(from, &bytes) {
                    receive(&node, from, channel, bytes).await;
                }
            }
            Event::Frame { from, channel: Channel::Addresses, bytes } => node.on_addresses(from, &bytes),
            Event::Frame { from, channel: Channel::Console, bytes } => doors::peers::receive(&node, from, &bytes),
            Event::Misbehaved { from, what } => node.warn(format!("{from} {what}")),
        }
    }
}

/// Handles what another custodian wrote, which came over a connection or through a relay.
async fn receive(node: &Arc<Node>, from: NodeId, channel: replica::Channel, bytes: Vec<u8>) {
    if channel == replica::Channel::Repair {
        return node.input(Input::Repair { from, frame: bytes }).await;
    }
    if channel == replica::Channel::Ballots {
        return node.input(Input::Spread { from, frame: bytes }).await;
    }
    match CustodyMessage::from_frame(&bytes) {
        Ok(message) => custody(node, from, message).await,
        Err(error) => {
            node.metrics.peer_dropped.fetch_add(1, Ordering::Relaxed);
            if node.custodian.may_complain(from) {
                node.warn(format!("cannot decode a custody message from {from}: {error}"));
            }
        }
    }
}

/// Handles a message on the custody channel.
pub async fn custody(node: &Arc<Node>, from: NodeId, message: CustodyMessage) {
    match message {
        CustodyMessage::Hello(hello) => {
            let heard = node.peers.hello(&from, &hello, clock::wall(), node.clock_tolerance);
            if let Some(what) = heard.clock {
                node.warn_while(what, move |node| node.peers.has_other_time(&from, node.clock_tolerance));
            }
            if let Some(what) = heard.log {
                node.warn(Warning::shown_for(TAMPERING_WARNING_TIME, what));
            }
            if heard.is_other_level {
                node.input(Input::Level { peer: from, level: hello.level }).await;
            }
        }
        CustodyMessage::Ceremony(_)
        | CustodyMessage::TipsAsk(..)
        | CustodyMessage::Tips(..)
        | CustodyMessage::SecretsAsk(..)
        | CustodyMessage::Secrets(..)
        | CustodyMessage::Repair(_) => node.input(Input::Custody { from, message }).await,
        CustodyMessage::Answer(answer) => custodian::deliver(node, from, answer).await,
        CustodyMessage::LeaseAsk(..)
        | CustodyMessage::QuorumAsk(..)
        | CustodyMessage::GatewayAsk(..)
        | CustodyMessage::SeedAsk(_)
        | CustodyMessage::CountAsk(_)
        | CustodyMessage::VersionAsk(..)
        | CustodyMessage::DiskAsk(..)
        | CustodyMessage::EnrolAsk(_) => custodian::serve(node, from, message),
        CustodyMessage::ReceiptSeen(envelope) => custodian::serve_receipt(node, from, envelope),
        CustodyMessage::Copies(copies) => drop(tokio::spawn(keeper::keep(node.clone(), from, copies))),
        CustodyMessage::Kept(kept) => writer::on_ack(node, from, &kept),
    }
}

/// Handles a message of the core to this node itself, which may be one of the custodians that it queries.
pub(crate) fn to_myself(node: &Arc<Node>, runtime: &Handle, channel: replica::Channel, frame: &[u8]) {
    match (channel, CustodyMessage::from_frame(frame)) {
        (replica::Channel::Custody, Ok(message)) => {
            let node = node.clone();
            runtime.spawn(async move { custody(&node, node.me, message).await });
        }
        (channel, message) => tracing::warn!(?channel, ok = message.is_ok(), "dropped a message to this node itself"),
    }
}

fn hello(node: &Node) -> CustodyMessage {
    let head = node.audit.head();
    let audit = AuditHead { sequence: head.seq, chain: head.chain_hash };
    CustodyMessage::Hello(Hello { level: LEVEL, time: clock::wall(), audit: Some(audit) })
}

/// Sends hellos every two seconds, monitors the clocks, wipes old seeds, and stores the audit heads of peers.
pub(crate) async fn hellos(node: Arc<Node>, store: Arc<RedbStore>) {
    let mut ticks = tokio::time::interval(HELLO_INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut count: u32 = 0;
    loop {
        ticks.tick().await;
        let frame = hello(&node).to_frame();
        for peer in node.peers.up().into_iter().chain(node.relayed()) {
            node.send(peer, replica::Channel::Custody, frame.clone());
        }
        node.find_relays();
        node.watch_clock();
        node.custodian.seats.wipe_old(clock::now().boot);
        count = count.wrapping_add(1);
        if count.is_multiple_of(HELLOS_UNTIL_ADDRESSES) {
            let up = node.peers.up();
            if let Some(peer) = (count / HELLOS_UNTIL_ADDRESSES).checked_rem(up.len() as u32).map(|at| up[at as usize])
            {
                node.announce_addresses(peer);
            }
        }
        if count == HELLOS_UNTIL_ADDRESS_CHECK
            && let Some(trouble) = node.address_trouble()
        {
            // The status shows it while it lasts.
            tracing::warn!("{trouble}");
        }
        if count.is_multiple_of(HELLOS_UNTIL_STORE) {
            store_heads(&node, &store).await;
        }
    }
}

async fn store_heads(node: &Node, store: &Arc<RedbStore>) {
    let mut batch = Batch::new();
    for (peer, head) in node.peers.heads_to_store() {
        batch.put_meta(&witness_key(&peer), codec::encode(&head));
    }
    if batch.is_empty() {
        return;
    }
    let store = store.clone();
    let stored = tokio::task::spawn_blocking(move || store.commit(&batch).map(drop)).await;
    if let Ok(Err(error)) = stored {
        node.warn(format!("cannot store the audit heads of other nodes: {error}"));
    }
}

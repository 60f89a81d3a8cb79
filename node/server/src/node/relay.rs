//! Reaches nodes without a connection through peers of both: see [`keymesh_mesh::relay`].

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{MutexGuard, PoisonError};

use keymesh_client::system::randomness;
use keymesh_mesh::relay::{Outgoing, Received, Relays};
use keymesh_mesh::replica;
use keymesh_wire::ids::NodeId;

use super::Node;
use crate::clock;
use crate::transport::Channel;

impl Node {
    /// Sends a frame to a node without a connection. Returns false if no peer is known to reach it.
    pub(super) fn send_through_peers(&self, to: &NodeId, channel: replica::Channel, frame: &[u8]) -> bool {
        let view = self.view();
        let Some(card) = view.members.get(to) else { return false };
        let (connected, now, mut rng) = (self.peers.up(), clock::now(), randomness());
        let mut relays = self.relays();
        let questions = relays.find([*to], &connected, now.boot, &mut rng);
        let frames = relays.pass(card, channel, frame, &connected, now, &mut rng);
        drop(relays);
        self.send_to_relays(questions);
        self.send_to_relays(frames)
    }

    /// Asks peers which of the missing nodes they reach.
    pub(crate) fn find_relays(&self) {
        let missing = self.peers.all().into_iter().filter(|peer| !peer.up).map(|peer| peer.card.node);
        let questions = self.relays().find(missing, &self.peers.up(), clock::now().boot, &mut randomness());
        self.send_to_relays(questions);
    }

    /// Returns the nodes that this one only reaches through its peers.
    pub fn relayed(&self) -> BTreeSet<NodeId> {
        let mut reached = self.relays().reached(clock::now().boot);
        reached.retain(|node| !self.transport.is_connected(node));
        reached
    }

    /// Handles a frame on the relay channel. Returns the frame that another node sent through this peer, if there is one.
    pub(crate) fn on_relay(&self, from: NodeId, frame: &[u8]) -> Option<(NodeId, replica::Channel, Vec<u8>)> {
        let view = self.view();
        let is_member = |node: &NodeId| *node != self.me && view.members.contains_key(node);
        let is_connected = |node: &NodeId| self.transport.is_connected(node);
        let received = self.relays().receive(from, frame, is_member, is_connected, clock::now());
        match received {
            Ok(Received::Nothing) => None,
            Ok(Received::Send(frame)) => {
                self.send_to_relays([frame]);
                None
            }
            Ok(Received::Deliver { from, channel, frame }) => Some((from, channel, frame)),
            Err(error) => {
                self.metrics.peer_dropped.fetch_add(1, Ordering::Relaxed);
                if error.is_fault() && self.custodian.may_complain(from) {
                    self.warn(format!("{from} {error}"));
                } else {
                    tracing::debug!(%from, %error, "dropped a relayed message");
                }
                None
            }
        }
    }

    /// Returns true if at least one frame was queued.
    fn send_to_relays(&self, frames: impl IntoIterator<Item = Outgoing>) -> bool {
        let is_sent = |Outgoing { to, frame }| self.transport.send(to, Channel::Relay, frame).is_ok();
        frames.into_iter().map(is_sent).filter(|is_sent| *is_sent).count() > 0
    }

    fn relays(&self) -> MutexGuard<'_, Relays> {
        self.relays.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

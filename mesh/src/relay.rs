//! Messages between custodians that cannot connect to each other: a common peer passes them on.
//!
//! If two sites block inbound traffic, neither can connect to the other, but both connect to nodes elsewhere. Statements
//! travel through these by gossip. Messages that only concern two custodians, such as the steps of a key generation or a
//! repair, take the same route with this protocol. The recipient handles them as if they came over a connection.
//!
//! Guarantees:
//!
//! - The sender signs a message and seals it to the recipient. A relay learns who writes to whom, how much and when. It
//!   can delay or drop a message, but not alter or repeat it. Each message goes through two relays, if there are two.
//! - Relays only serve their own peers and only reach their own peers, so nothing travels further than one hop.
//! - What one peer can make others do is limited by number and size (`MAX_FRAMES`, `MAX_BYTES`), and the relay's
//!   queue for each recipient by the transport.
//!
//! A node learns its relays by asking its peers ([`Relays::find`]). It does so only while it lacks a connection.
//!
//! As statements, these messages would be stored forever. With libp2p's circuit relays, all gossip would pass through
//! one peer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use keymesh_wire::body::NodeCard;
use keymesh_wire::codec::{self, CodecError};
use keymesh_wire::envelope::{ENVELOPE_OVERHEAD, EnvelopeError, Signable, Verified};
use keymesh_wire::ids::{NodeId, PrincipalId};
use keymesh_wire::limits;
use keymesh_wire::sealing::{self, SealingPublic};
use keymesh_wire::sign::Identity;
use keymesh_wire::suite::Suite;
use keymesh_wire::time::{BootTime, Millis, Now, WallTime};
use minicbor::{Decode, Encode};
use rand_core::CryptoRng;

use crate::step::Channel;

/// The maximum size of a frame that can be relayed: that of messages between custodians.
const FRAME_BYTES: usize = 2 * limits::STATEMENT_BYTES;
/// The time for which a message is valid. Clocks that differ by more prevent releases anyway.
const LIFETIME: Millis = Millis(limits::REQUEST_LIFE_MS);
/// The time for which a peer's claim that it is connected to a node is used.
const ROUTE_LIFETIME: Millis = Millis::seconds(15);
/// Minimum time between two questions about the same node.
const ASK_AGAIN: Millis = Millis::seconds(2);
/// The maximum number of nodes in a question.
const MAX_NODES: usize = 64;
/// The number of peers that get a question.
const ASKED_PEERS: usize = 16;
/// The number of relays that get each message, so that a dishonest one does not stop it.
const RELAYS: usize = 2;
/// The maximum number of frames that are handled for one peer within [`USAGE_WINDOW`].
const MAX_FRAMES: u32 = 2_000;
/// The maximum number of bytes that are handled for one peer within [`USAGE_WINDOW`].
const MAX_BYTES: usize = 32 << 20;
/// See [`MAX_FRAMES`].
const USAGE_WINDOW: Millis = Millis::seconds(5);
/// The maximum number of remembered messages. With more, a relay could repeat the oldest.
const MAX_SEEN: usize = 1 << 17;

/// A message on the relay channel.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
enum RelayMessage {
    /// Asks to which of these nodes the receiver is connected.
    #[n(0)]
    Find(#[n(0)] Vec<NodeId>),
    /// Answers a question, or a message that cannot be passed on.
    #[n(1)]
    Found {
        /// The nodes to which the sender is connected.
        #[n(0)]
        connected: Vec<NodeId>,
        /// The nodes to which it is not connected.
        #[n(1)]
        not_connected: Vec<NodeId>,
    },
    /// Asks the receiver to pass on the envelope of a [`RelayedFrame`].
    #[n(2)]
    Pass {
        #[n(0)]
        to: NodeId,
        #[n(1)]
        #[cbor(with = "minicbor::bytes")]
        envelope: Vec<u8>,
    },
    /// The envelope of a [`RelayedFrame`] that a peer of the sender wrote to the receiver.
    #[n(3)]
    Passed(
        #[n(0)]
        #[cbor(with = "minicbor::bytes")]
        Vec<u8>,
    ),
}

impl RelayMessage {
    /// The maximum size of a message, in bytes.
    const LIMIT: usize = RelayedFrame::LIMIT + ENVELOPE_OVERHEAD + 64;

    fn to(&self, to: NodeId) -> Outgoing {
        Outgoing { to, frame: codec::encode(self) }
    }
}

/// A frame on its way through a relay, signed by its sender and sealed to its recipient.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
struct RelayedFrame {
    #[n(0)]
    suite: Suite,
    /// The node that signs.
    #[n(1)]
    from: NodeId,
    #[n(2)]
    to: NodeId,
    /// The time by the sender's clock.
    #[n(3)]
    time: WallTime,
    /// The number of the channel, followed by the frame, sealed with HPKE.
    #[n(4)]
    #[cbor(with = "minicbor::bytes")]
    sealed: Vec<u8>,
}

impl Signable for RelayedFrame {
    const DOMAIN: &'static str = "keymesh relayed frame v1";
    const LIMIT: usize = FRAME_BYTES + 256;

    fn signer(&self) -> PrincipalId {
        self.from
    }
}

/// Returns the context to which a relayed frame is sealed.
fn context(from: NodeId, to: NodeId, time: WallTime) -> Vec<u8> {
    codec::encode(&("keymesh relayed frame v1", from, to, time))
}

/// Returns the number of a channel whose frames can be relayed.
fn number_of(channel: Channel) -> Option<u8> {
    match channel {
        Channel::Custody => Some(0),
        Channel::Repair => Some(1),
        Channel::Ballots => Some(2),
        // Gossip reaches every node by itself.
        Channel::Spread | Channel::Compare | Channel::Relay => None,
    }
}

/// Returns true if peers pass on the frames of a channel.
pub fn is_relayed(channel: Channel) -> bool {
    number_of(channel).is_some()
}

fn channel_of(number: u8) -> Option<Channel> {
    [Channel::Custody, Channel::Repair, Channel::Ballots]
        .into_iter()
        .find(|channel| number_of(*channel) == Some(number))
}

/// A frame for a connected peer on the relay channel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outgoing {
    pub to: NodeId,
    pub frame: Vec<u8>,
}

/// The next step after a frame on the relay channel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Received {
    Nothing,
    /// Send this frame.
    Send(Outgoing),
    /// Handle this frame as if `from` had sent it over a connection.
    Deliver {
        from: NodeId,
        channel: Channel,
        frame: Vec<u8>,
    },
}

/// The reason why a frame on the relay channel is dropped.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RelayError {
    #[error("sent an unreadable message for relays: {0}")]
    Unreadable(#[from] CodecError),
    #[error("passed on an invalid message: {0}")]
    Invalid(#[from] EnvelopeError),
    /// The sender is no member, or the message is for another node.
    #[error("passed on a message from {from} to {to}, which is not for this node or not from a member")]
    Misdirected { from: NodeId, to: NodeId },
    /// The message is old, or the clocks differ.
    #[error("passed on a message from {from} that is {difference} away from this node's time")]
    Untimely { from: NodeId, difference: Millis },
    #[error("passed on a message that {from} did not seal to this node's key")]
    Sealed { from: NodeId },
    #[error("sends more than a relay handles")]
    TooMuch,
}

impl RelayError {
    /// Returns true if an honest peer would not have sent the frame.
    pub fn is_fault(&self) -> bool {
        match self {
            Self::Unreadable(_) | Self::Invalid(_) => true,
            // The peer cannot know what others know of the mesh, their clocks, or what a message contains.
            Self::Misdirected { .. } | Self::Untimely { .. } | Self::Sealed { .. } | Self::TooMuch => false,
        }
    }
}

/// The messages that a node received recently, so that each counts once.
#[derive(Debug, Default)]
struct Seen {
    current: BTreeSet<[u8; 32]>,
    previous: BTreeSet<[u8; 32]>,
    since: BootTime,
}

impl Seen {
    /// Returns true if the message is new.
    fn insert(&mut self, digest: [u8; 32], now: BootTime) -> bool {
        // A message can be dated ahead by its lifetime, so it is valid for twice as long.
        if now.since(self.since) >= Millis(2 * LIFETIME.0) || self.current.len() >= MAX_SEEN / 2 {
            self.previous = std::mem::take(&mut self.current);
            self.since = now;
        }
        !self.previous.contains(&digest) && self.current.insert(digest)
    }
}

/// The frames that were handled for a peer since a time.
#[derive(Debug, Default)]
struct Usage {
    since: BootTime,
    frames: u32,
    bytes: usize,
}

/// A node's part in relaying: as a sender, a relay and a recipient.
#[derive(Debug)]
pub struct Relays {
    identity: Arc<Identity>,
    /// For each node, the peers that are connected to it, with the time at which that was known.
    routes: BTreeMap<NodeId, BTreeMap<NodeId, BootTime>>,
    /// The time of the last question about each node.
    asked: BTreeMap<NodeId, BootTime>,
    seen: Seen,
    usage: BTreeMap<NodeId, Usage>,
}

impl Relays {
    /// Creates the state of a node that has just started.
    pub fn new(identity: Arc<Identity>) -> Self {
        Self {
            identity,
            routes: BTreeMap::new(),
            asked: BTreeMap::new(),
            seen: Seen::default(),
            usage: BTreeMap::new(),
        }
    }

    /// Asks connected peers which of them are connected to these nodes. Leaves out nodes that it asked about recently.
    pub fn find(
        &mut self,
        nodes: impl IntoIterator<Item = NodeId>,
        connected: &[NodeId],
        now: BootTime,
        rng: &mut impl CryptoRng,
    ) -> Vec<Outgoing> {
        self.asked.retain(|_, at| now.since(*at) < ASK_AGAIN);
        let new = nodes.into_iter().filter(|node| !self.asked.contains_key(node));
        let wanted = some_of(new, MAX_NODES, rng);
        if wanted.is_empty() {
            return Vec::new();
        }
        self.asked.extend(wanted.iter().map(|node| (*node, now)));
        let question = RelayMessage::Find(wanted);
        some_of(connected.iter().copied(), ASKED_PEERS, rng).into_iter().map(|peer| question.to(peer)).collect()
    }

    /// Returns the nodes that peers reach for this one.
    pub fn reached(&self, now: BootTime) -> BTreeSet<NodeId> {
        let is_known = |relays: &BTreeMap<NodeId, BootTime>| relays.values().any(|at| now.since(*at) < ROUTE_LIFETIME);
        self.routes.iter().filter(|(_, relays)| is_known(relays)).map(|(node, _)| *node).collect()
    }

    /// Returns what to send so that a frame reaches a node without a connection. Returns nothing if no connected peer is
    /// known to reach it, or if frames of this channel are not relayed.
    pub fn pass(
        &mut self,
        to: &NodeCard,
        channel: Channel,
        frame: &[u8],
        connected: &[NodeId],
        now: Now,
        rng: &mut impl CryptoRng,
    ) -> Vec<Outgoing> {
        let Some(relays) = self.routes.get_mut(&to.node) else { return Vec::new() };
        relays.retain(|relay, at| now.boot.since(*at) < ROUTE_LIFETIME && connected.contains(relay));
        let relays = some_of(relays.keys().copied(), RELAYS, rng);
        let (Some(number), Ok(key)) = (number_of(channel), SealingPublic::from_bytes(to.sealing)) else {
            return Vec::new();
        };
        if relays.is_empty() || frame.len() >= FRAME_BYTES {
            return Vec::new();
        }
        let (from, to, time) = (self.identity.principal(), to.node, now.wall);
        let content = [&[number][..], frame].concat();
        let sealed = sealing::seal_to(&key, &context(from, to, time), &[], &content, rng);
        let message = RelayedFrame { suite: Suite::V1, from, to, time, sealed };
        let envelope = Verified::sign(message, &self.identity).bytes().to_vec();
        let message = RelayMessage::Pass { to, envelope };
        relays.into_iter().map(|relay| message.to(relay)).collect()
    }

    /// Handles a frame that a connected peer sent on the relay channel.
    ///
    /// # Errors
    /// [`RelayError`]; [`RelayError::is_fault`] says if the peer is faulty.
    pub fn receive(
        &mut self,
        from: NodeId,
        frame: &[u8],
        is_member: impl Fn(&NodeId) -> bool,
        is_connected: impl Fn(&NodeId) -> bool,
        now: Now,
    ) -> Result<Received, RelayError> {
        if !self.may_use(from, frame.len(), now.boot) {
            return Err(RelayError::TooMuch);
        }
        match codec::decode::<RelayMessage>(frame, RelayMessage::LIMIT)? {
            RelayMessage::Find(nodes) => {
                let (connected, not_connected) = nodes.into_iter().take(MAX_NODES).partition(&is_connected);
                Ok(Received::Send(RelayMessage::Found { connected, not_connected }.to(from)))
            }
            RelayMessage::Found { connected, not_connected } => {
                for node in connected.into_iter().take(MAX_NODES).filter(&is_member) {
                    self.routes.entry(node).or_default().insert(from, now.boot);
                }
                for node in not_connected {
                    if let Some(relays) = self.routes.get_mut(&node) {
                        relays.remove(&from);
                    }
                }
                Ok(Received::Nothing)
            }
            RelayMessage::Pass { to, envelope } if is_connected(&to) => {
                Ok(Received::Send(RelayMessage::Passed(envelope).to(to)))
            }
            RelayMessage::Pass { to, .. } => {
                Ok(Received::Send(RelayMessage::Found { connected: Vec::new(), not_connected: vec![to] }.to(from)))
            }
            RelayMessage::Passed(envelope) => self.open(from, &envelope, is_member, now),
        }
    }

    /// Opens a message that `relay` passed on.
    fn open(
        &mut self,
        relay: NodeId,
        envelope: &[u8],
        is_member: impl Fn(&NodeId) -> bool,
        now: Now,
    ) -> Result<Received, RelayError> {
        let message = Verified::<RelayedFrame>::from_bytes(envelope)?;
        let (from, to, time) = (message.from, message.to, message.time);
        if to != self.identity.principal() || from == to || !is_member(&from) {
            return Err(RelayError::Misdirected { from, to });
        }
        let difference = time.distance(now.wall);
        if difference > LIFETIME {
            return Err(RelayError::Untimely { from, difference });
        }
        self.routes.entry(from).or_default().insert(relay, now.boot);
        if !self.seen.insert(*message.digest(), now.boot) {
            return Ok(Received::Nothing);
        }
        let opened = sealing::open_with(&self.identity.sealing(), &context(from, to, time), &[], &message.sealed);
        let opened = opened.map_err(|_| RelayError::Sealed { from })?;
        let content =
            opened.expose_secret().split_first().and_then(|(number, frame)| Some((channel_of(*number)?, frame)));
        // A later version may relay more channels.
        let Some((channel, frame)) = content else { return Ok(Received::Nothing) };
        Ok(Received::Deliver { from, channel, frame: frame.to_vec() })
    }

    /// Returns true unless this node has handled too much for a peer recently, and counts the frame.
    fn may_use(&mut self, peer: NodeId, bytes: usize, now: BootTime) -> bool {
        let usage = self.usage.entry(peer).or_insert(Usage { since: now, ..Usage::default() });
        if now.since(usage.since) >= USAGE_WINDOW {
            *usage = Usage { since: now, ..Usage::default() };
        }
        usage.frames = usage.frames.saturating_add(1);
        usage.bytes = usage.bytes.saturating_add(bytes);
        usage.frames <= MAX_FRAMES && usage.bytes <= MAX_BYTES
    }
}

/// Returns at most `count` of these nodes, chosen at random.
fn some_of(nodes: impl IntoIterator<Item = NodeId>, count: usize, rng: &mut impl CryptoRng) -> Vec<NodeId> {
    let mut drawn: Vec<(u64, NodeId)> = nodes.into_iter().map(|node| (rng.next_u64(), node)).collect();
    drawn.sort_unstable();
    drawn.into_iter().take(count).map(|(_, node)| node).collect()
}

#[cfg(test)]
mod tests;

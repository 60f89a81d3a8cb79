//! Opaque frames between admitted nodes, over libp2p.
//!
//! Guarantees: a frame delivered as from a node was sent by the holder of that node's key (TLS 1.3 over QUIC or TCP;
//! see `tcp`). Only listed nodes connect, in either direction. A listed node is dialled until it answers, with growing,
//! jittered pauses. Frames of one channel arrive in order while a connection lasts. A broken connection loses the
//! frames in flight, and the owner gets [`Event::Down`]. Queues, read-ahead, events and their bytes are limited, and a
//! slow owner slows down its peers.
//!
//! Not done here: interpreting frames and deciding who is admitted (the core; I2), delivery across failures (the core's
//! reconciliation and retries), and everything that agents and operators connect to (the doors). Addresses are literal.
//! There is no discovery or DNS, because membership is signed, and a node found in any other way would be refused. Nodes
//! relay messages above this module ([`crate::node::relay`]).
//!
//! `mod.rs` is the whole public API. `driver` owns the swarm, `streams` is its behaviour, and `link` serves one peer.

mod backoff;
mod bucket;
mod config;
mod driver;
mod events;
mod frame;
mod hints;
mod link;
mod listen;
mod outbox;
mod peer;
pub mod peer_id;
mod refusals;
mod stats;
mod streams;
mod swarm;
mod tcp;

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use keymesh_wire::ids::NodeId;
use tokio::sync::watch;

pub use config::{Carrier, Channel, Limits, MAX_FRAME, Rate, TransportConfig};
pub use events::{Event, Events, Misbehaviour};
pub(crate) use stats::Stats;

use driver::{DesiredState, Driver, Links, Parts};
use outbox::Refusal;
use refusals::Refusals;

const OUTDATED_PEER: &str =
    "a peer lacks a protocol, so it runs a version before 0.5.0; upgrade that node to 0.5.0, and then to this version";

/// An error that prevents a transport from starting.
#[derive(Debug, thiserror::Error)]
pub enum TransportError {
    /// Another process, or another node on this machine, uses the address.
    #[error(
        "cannot listen on {address} by {carrier}: the address is in use; stop the process that uses it, or change \
         `listen.mesh`"
    )]
    AddressInUse { address: SocketAddr, carrier: Carrier },
    /// The operating system refused the address.
    #[error("cannot listen on {address} by {carrier}: {source}")]
    Listen { address: SocketAddr, carrier: Carrier, source: io::Error },
    /// Both carriers are disabled.
    #[error("neither TCP nor QUIC is enabled")]
    NoCarrier,
    /// A limit is outside its range.
    #[error("the limit `{limit}` is outside its range")]
    Limit {
        /// The name of the field in [`Limits`].
        limit: &'static str,
    },
    /// The seed gives no key that libp2p accepts.
    #[error("the identity seed was not accepted: {reason}")]
    Identity { reason: String },
    #[error("cannot set up TLS with the node's key: {reason}")]
    Encryption { reason: String },
    /// The call was not made on a tokio runtime.
    #[error("a transport starts only inside a tokio runtime")]
    NoRuntime,
}

/// An error that prevents a frame from being queued. The frame is lost; the core sends anything that still matters
/// again.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// The node is not listed, or the transport has stopped.
    #[error("{to} is not a listed peer")]
    NotListed { to: NodeId },
    /// The node is not connected.
    #[error("{to} is down")]
    Down { to: NodeId },
    /// The peer reads more slowly than this node sends.
    #[error("the {channel} queue for {to} is full with {frames} frames, {bytes} bytes")]
    Full {
        to: NodeId,
        channel: Channel,
        /// Number of waiting frames.
        frames: usize,
        /// Number of waiting bytes.
        bytes: usize,
    },
    /// The frame is larger than the limit.
    #[error("a frame of {len} bytes is above the limit of {limit}")]
    TooLarge {
        /// The frame's length in bytes.
        len: usize,
        /// The limit in bytes.
        limit: usize,
    },
}

/// A node with which this one may communicate, and its addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerEntry {
    /// The node. The handshake verifies its key.
    pub node: NodeId,
    /// The addresses on which it listens; empty if it will dial this node.
    pub addresses: Vec<SocketAddr>,
}

/// Starts transports.
#[derive(Debug)]
pub struct Transport;

impl Transport {
    /// Listens on every configured address and starts the tasks that carry frames. No peers are listed yet.
    ///
    /// # Errors
    /// [`TransportError`], which names an address that is unavailable. Nothing is left running.
    pub fn start(config: TransportConfig) -> Result<(TransportHandle, Events), TransportError> {
        let runtime = tokio::runtime::Handle::try_current().map_err(|_| TransportError::NoRuntime)?;
        if let Some(limit) = config.limits.out_of_range() {
            return Err(TransportError::Limit { limit });
        }
        let carriers = config.carriers();
        if carriers.is_empty() {
            return Err(TransportError::NoCarrier);
        }
        let (keypair, node) = identity(&config)?;
        let listen = config
            .listen
            .iter()
            .map(|address| listen::check_free(*address, &carriers))
            .collect::<Result<Vec<_>, _>>()?;

        let (wishes, wishes_receiver) = watch::channel(DesiredState::default());
        let (event_sender, events) = events::queue(config.limits.event_queue, config.limits.event_bytes);
        let links = Links::default();
        let refusals = Arc::<Refusals>::default();
        let frame_limit = config.limits.frame_bytes;
        let driver = Driver::new(Parts {
            keypair,
            node,
            listen: listen.clone(),
            carriers,
            limits: config.limits,
            desired_state: wishes_receiver,
            links: links.clone(),
            refusals: refusals.clone(),
            events: event_sender,
        })?;
        runtime.spawn(driver.run());
        tracing::info!(%node, ?listen, "transport listens");
        let shared = Shared { node, listen, frame_limit, wishes, links, refusals };
        Ok((TransportHandle { shared: Arc::new(shared) }, events))
    }
}

/// Returns the key pair and the node id for a seed.
fn identity(config: &TransportConfig) -> Result<(libp2p::identity::Keypair, NodeId), TransportError> {
    let refused = |reason: String| TransportError::Identity { reason };
    let keypair =
        libp2p::identity::Keypair::ed25519_from_bytes(config.seed.clone()).map_err(|e| refused(e.to_string()))?;
    let public = keypair.public().try_into_ed25519().map_err(|e| refused(e.to_string()))?;
    Ok((keypair, NodeId::from_bytes(public.to_bytes())))
}

/// Controls a running transport. Clones control the same one, which stops when the last is dropped.
#[derive(Clone)]
pub struct TransportHandle {
    shared: Arc<Shared>,
}

struct Shared {
    node: NodeId,
    listen: Vec<SocketAddr>,
    frame_limit: usize,
    wishes: watch::Sender<DesiredState>,
    links: Links,
    refusals: Arc<Refusals>,
}

impl fmt::Debug for TransportHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TransportHandle")
            .field("node", &self.shared.node)
            .field("listen", &self.shared.listen)
            .finish_non_exhaustive()
    }
}

impl TransportHandle {
    /// Returns this node's id, derived from the seed.
    pub fn node(&self) -> NodeId {
        self.shared.node
    }

    /// Returns the addresses on which the transport listens, with their ports, in the order of the configuration.
    pub fn listening(&self) -> &[SocketAddr] {
        &self.shared.listen
    }

    /// Replaces the list of peers. New ones are dialled, and missing ones disconnected. This node itself may be in the
    /// list and is ignored. A node may have several entries: the addresses of one entry are dialled together, and the
    /// entries in turn, so that a wrong address costs one attempt. Takes effect soon after the call returns.
    pub fn set_peers(&self, peers: Vec<PeerEntry>) {
        self.shared.wishes.send_modify(|wishes| wishes.set_peers(peers));
    }

    /// Replaces the addresses at which some listed node may answer. They are dialled while a peer is down.
    pub fn set_hints(&self, hints: Vec<SocketAddr>) {
        self.shared.wishes.send_if_modified(|wishes| {
            let is_new = wishes.hints != hints;
            wishes.hints = hints;
            is_new
        });
    }

    /// Test support: behaves as if these nodes were not listed, until the next call.
    pub fn cut(&self, nodes: Vec<NodeId>) {
        self.shared.wishes.send_modify(|wishes| wishes.cut = nodes.into_iter().collect());
    }

    /// Queues a frame for a connected peer, without waiting. A queued frame may still be lost.
    ///
    /// # Errors
    /// [`SendError`]. The frame is then dropped, and counted if the peer is listed.
    pub fn send(&self, to: NodeId, channel: Channel, frame: Vec<u8>) -> Result<(), SendError> {
        if frame.len() > self.shared.frame_limit {
            return Err(SendError::TooLarge { len: frame.len(), limit: self.shared.frame_limit });
        }
        let links = self.shared.links.load();
        let link = links.get(&to).ok_or(SendError::NotListed { to })?;
        link.outbox(channel).push(frame).map_err(|refusal| {
            link.counters(channel).dropped_frames.add(1);
            match refusal {
                Refusal::Closed => SendError::Down { to },
                Refusal::Full { frames, bytes } => SendError::Full { to, channel, frames, bytes },
            }
        })
    }

    /// Returns true if a peer is connected and has accepted us.
    pub(crate) fn is_connected(&self, peer: &NodeId) -> bool {
        self.shared.links.load().get(peer).is_some_and(|link| link.is_up())
    }

    /// Returns the latest round-trip time of a ping to a peer; `None` if none was answered yet.
    pub(crate) fn round_trip(&self, peer: &NodeId) -> Option<Duration> {
        self.shared.links.load().get(peer)?.round_trip()
    }

    /// Returns a snapshot of every listed peer.
    pub fn stats(&self) -> Stats {
        Stats {
            refused_connections: self.shared.refusals.count(),
            peers: self.shared.links.load().values().map(|link| link.stats()).collect(),
        }
    }

    /// Stops the transport, and returns once it no longer accepts connections. Other handles then have no peers.
    pub async fn shutdown(&self) {
        self.shared.wishes.send_modify(|wishes| wishes.stop = true);
        self.shared.wishes.closed().await;
    }
}

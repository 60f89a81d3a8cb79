//! The task that owns the libp2p swarm. It decides which peers may connect, when each is dialled, and where streams go.
//!
//! It never waits for a peer's task or for the owner, so it answers pings and enforces the allow list however slow the
//! rest is. The owner sets the desired state as one value, and the driver only sees the latest one, never a list of
//! commands.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures::StreamExt;
use keymesh_wire::ids::NodeId;
use libp2p::swarm::dial_opts::{DialOpts, PeerCondition};
use libp2p::swarm::{ConnectionId, DialError, ListenError, SwarmEvent};
use libp2p::{PeerId, Swarm, ping};
use libp2p_allow_block_list::NotAllowed;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::OUTDATED_PEER;
use super::backoff::jitter;
use super::config::{Carrier, Channel, Limits};
use super::events::EventSender;
use super::hints::Hints;
use super::link::{Link, Notice, serve};
use super::peer::{MAX_SILENT_BEATS, Peer};
use super::peer_id::{node_id_of, peer_id_of};
use super::refusals::Refusals;
use super::streams::{Direction, Failure, Report, StreamEvent};
use super::swarm::{self, Behaviour, BehaviourEvent};
use super::{PeerEntry, TransportError, listen};

/// Pause before a stream that ended is opened again.
const REOPEN_AFTER: Duration = Duration::from_millis(100);

/// Time for which the node with the larger id lets the other one dial first, so that most pairs end up with one
/// connection.
const DIAL_DELAY: Duration = Duration::from_millis(100);

/// The state that the owner currently wants.
#[derive(Debug, Clone, Default)]
pub(super) struct DesiredState {
    /// Addresses of each peer, in the groups in which they were given.
    pub(super) peers: BTreeMap<NodeId, Vec<Vec<SocketAddr>>>,
    pub(super) hints: Vec<SocketAddr>,
    pub(super) cut: BTreeSet<NodeId>,
    pub(super) stop: bool,
}

impl DesiredState {
    /// Replaces the peers. Several entries of one node are tried in turn.
    pub(super) fn set_peers(&mut self, entries: Vec<PeerEntry>) {
        self.peers.clear();
        for PeerEntry { node, addresses } in entries {
            let groups = self.peers.entry(node).or_default();
            if !addresses.is_empty() && !groups.contains(&addresses) {
                groups.push(addresses);
            }
        }
    }
}

/// The links of all listed peers, for senders and snapshots.
pub(super) type Links = Arc<ArcSwap<BTreeMap<NodeId, Arc<Link>>>>;

/// The parts from which a driver is built.
pub(super) struct Parts {
    pub(super) keypair: libp2p::identity::Keypair,
    pub(super) node: NodeId,
    pub(super) listen: Vec<SocketAddr>,
    pub(super) carriers: Vec<Carrier>,
    pub(super) limits: Limits,
    pub(super) desired_state: watch::Receiver<DesiredState>,
    pub(super) links: Links,
    pub(super) refusals: Arc<Refusals>,
    pub(super) events: EventSender,
}

/// The swarm, with the state for all decisions about it.
pub(super) struct Driver {
    swarm: Swarm<Behaviour>,
    node: NodeId,
    carriers: Vec<Carrier>,
    limits: Limits,
    desired: watch::Receiver<DesiredState>,
    links: Links,
    refusals: Arc<Refusals>,
    events: EventSender,
    notices: mpsc::Receiver<Notice>,
    notice_sender: mpsc::Sender<Notice>,
    peers: HashMap<PeerId, Peer>,
    hints: Hints,
    /// The time of the next check for silent connections.
    beat_at: Instant,
    tasks: JoinSet<()>,
}

impl Driver {
    /// Builds the swarm and listens on every address.
    pub(super) fn new(parts: Parts) -> Result<Self, TransportError> {
        let swarm = swarm::listening(&parts.keypair, &parts.listen, &parts.carriers, &parts.limits)?;
        let (notice_sender, notices) = mpsc::channel(256);
        let Parts { node, carriers, limits, desired_state: desired, links, refusals, events, .. } = parts;
        Ok(Self {
            swarm,
            node,
            carriers,
            limits,
            desired,
            links,
            refusals,
            events,
            notices,
            notice_sender,
            peers: HashMap::new(),
            hints: Hints::default(),
            beat_at: Instant::now(),
            tasks: JoinSet::new(),
        })
    }

    /// Runs until it is stopped or every handle has been dropped.
    pub(super) async fn run(mut self) {
        loop {
            let alarm = self.next_alarm();
            tokio::select! {
                changed = self.desired.changed() => {
                    let desired = self.desired.borrow_and_update().clone();
                    if changed.is_err() || desired.stop {
                        break;
                    }
                    self.apply(desired);
                }
                event = self.swarm.select_next_some() => self.on_swarm_event(event),
                Some(notice) = self.notices.recv() => self.on_notice(notice),
                Some(served) = self.tasks.join_next(), if !self.tasks.is_empty() => {
                    // Without its task, a peer would be unreachable permanently. The owner sees that the transport has
                    // ended.
                    if let Err(error) = served
                        && let Ok(panic) = error.try_into_panic()
                    {
                        std::panic::resume_unwind(panic);
                    }
                }
                () = sleep_until(alarm) => self.on_alarm(),
            }
        }
        self.links.store(Arc::default());
        for peer in self.peers.values() {
            peer.link.end_session();
        }
        tracing::debug!(node = %self.node, "transport stopped");
    }

    fn apply(&mut self, desired: DesiredState) {
        let now = Instant::now();
        let mut listed = BTreeMap::new();
        for (node, addresses) in &desired.peers {
            if *node == self.node {
                continue;
            }
            let Ok(peer_id) = peer_id_of(node) else {
                tracing::warn!(%node, "a listed node has no peer id and cannot be reached");
                continue;
            };
            let peer = self.peers.entry(peer_id).or_insert_with(|| {
                let link = Arc::new(Link::new(*node, &self.limits, now));
                let serving =
                    serve(link.clone(), self.events.clone(), self.notice_sender.clone(), self.limits.frame_bytes);
                Peer::new(link, self.tasks.spawn(serving), &self.limits)
            });
            peer.listed = true;
            peer.set_addresses(addresses, now);
            let allowed = !desired.cut.contains(node);
            if allowed && !peer.allowed {
                peer.allowed = true;
                peer.backoff.reset();
                let delay = if self.node < *node { Duration::ZERO } else { jitter(DIAL_DELAY) };
                peer.dial_at = Some(now + delay);
                self.swarm.behaviour_mut().allowed.allow_peer(peer_id);
            }
            listed.insert(*node, peer.link.clone());
        }
        for (peer_id, peer) in &mut self.peers {
            peer.listed = desired.peers.contains_key(&peer.link.node);
            let allowed = peer.listed && !desired.cut.contains(&peer.link.node);
            if peer.allowed && !allowed {
                // The behaviour closes the connections. Anything that still arrives from them is ignored.
                self.swarm.behaviour_mut().allowed.disallow_peer(*peer_id);
                peer.disconnect();
            } else if !peer.listed {
                // Wakes the task, whose reply lets the driver remove the entry.
                peer.link.end_session();
            }
        }
        self.links.store(Arc::new(listed));
        self.hints.set(&desired.hints, now);
    }

    fn on_notice(&mut self, notice: Notice) {
        match notice {
            Notice::StreamEnded { node, session, channel } => {
                let Some(peer) = self.peers.values_mut().find(|peer| peer.link.node == node) else { return };
                if peer.link.is_current(session) {
                    peer.outbound[channel.index()] = None;
                    peer.reopen_at[channel.index()] = Some(Instant::now() + jitter(REOPEN_AFTER));
                }
            }
            Notice::Idle { node } => {
                let Ok(peer_id) = peer_id_of(&node) else { return };
                if self.peers.get(&peer_id).is_some_and(|peer| !peer.listed)
                    && let Some(peer) = self.peers.remove(&peer_id)
                {
                    peer.task.abort();
                }
            }
        }
    }

    fn next_alarm(&self) -> Instant {
        let peers = self.peers.values().flat_map(|peer| peer.reopen_at.iter().chain([&peer.dial_at]));
        peers.filter_map(|at| *at).chain(self.hints.next()).fold(self.beat_at, Instant::min)
    }

    fn on_alarm(&mut self) {
        let now = Instant::now();
        for (peer_id, peer) in &mut self.peers {
            for channel in Channel::ALL {
                let at = &mut peer.reopen_at[channel.index()];
                if at.is_some_and(|at| at <= now) {
                    *at = None;
                    open_stream(&mut self.swarm, *peer_id, peer, channel);
                }
            }
            if peer.dial_at.is_some_and(|at| at <= now) {
                peer.dial_at = None;
                if peer.allowed && peer.is_disconnected() {
                    dial(&mut self.swarm, *peer_id, peer, &self.carriers);
                }
            }
        }
        self.dial_hints(now);
        if self.beat_at <= now {
            // Counted from now, not from when it was due: silence while this process was suspended says nothing about
            // peers.
            self.beat_at = now + self.limits.ping_timeout / MAX_SILENT_BEATS;
            self.close_silent();
        }
    }

    /// Closes connections on which the peer no longer responds. libp2p's own ping only gives up after its second
    /// timeout.
    fn close_silent(&mut self) {
        for peer in self.peers.values_mut() {
            for connection in peer.beat() {
                tracing::debug!(node = %peer.link.node, "closing a connection that does not answer");
                peer.forget(connection);
                self.swarm.close_connection(connection);
            }
        }
    }

    fn dial_hints(&mut self, now: Instant) {
        let peers = &self.peers;
        let is_missing = |peer: &Peer| peer.allowed && !peer.is_connected();
        let all_here = !peers.values().any(is_missing);
        let me = peer_id_of(&self.node).ok();
        let due = self.hints.due(now, |address, owner| {
            let is_connected = |id: &PeerId| peers.get(id).is_some_and(Peer::is_connected);
            let is_address_of = |peer: &Peer| peer.addresses.iter().flatten().any(|known| *known == address);
            all_here
                || owner.is_some_and(|id| Some(id) == me || is_connected(&id))
                || peers.values().any(|peer| peer.is_connected() && is_address_of(peer))
        });
        for (address, attempt) in due {
            let carrier = self.carriers[attempt % self.carriers.len()];
            let options = DialOpts::unknown_peer_id().address(listen::multiaddr(address, carrier));
            let options = match carrier {
                Carrier::Tcp => options.allocate_new_port().build(),
                Carrier::Quic => options.build(),
            };
            let connection = options.connection_id();
            self.hints.dialing(address, connection);
            if let Err(error) = self.swarm.dial(options) {
                tracing::debug!(%address, %error, "hint refused");
                self.hints.ended(connection, None, now);
            }
        }
    }

    fn on_swarm_event(&mut self, event: SwarmEvent<BehaviourEvent>) {
        match event {
            SwarmEvent::Behaviour(BehaviourEvent::Streams(event)) => self.on_stream(event),
            SwarmEvent::Behaviour(BehaviourEvent::Ping(event)) => self.on_ping(event),
            SwarmEvent::ConnectionEstablished { peer_id, connection_id, endpoint, .. } => {
                self.hints.ended(connection_id, Some(peer_id), Instant::now());
                let Some(peer) = self.peers.get_mut(&peer_id).filter(|peer| peer.allowed) else {
                    self.swarm.close_connection(connection_id);
                    return;
                };
                tracing::debug!(node = %peer.link.node, ?endpoint, "connected");
                for replaced in peer.connected(connection_id, endpoint.is_listener(), Instant::now()) {
                    self.swarm.close_connection(replaced);
                }
                if peer.dialing == Some(connection_id) {
                    peer.dialing = None;
                }
                for channel in Channel::ALL {
                    open_stream(&mut self.swarm, peer_id, peer, channel);
                }
            }
            SwarmEvent::ConnectionClosed { peer_id, connection_id, cause, .. } => {
                let Some(peer) = self.peers.get_mut(&peer_id) else { return };
                if !peer.has(connection_id) {
                    return;
                }
                tracing::debug!(node = %peer.link.node, ?cause, "disconnected");
                peer.forget(connection_id);
            }
            SwarmEvent::OutgoingConnectionError { peer_id, connection_id, error } => {
                self.on_dial_failure(peer_id, connection_id, &error);
            }
            SwarmEvent::IncomingConnectionError { peer_id, error, send_back_addr, .. } => match (peer_id, error) {
                (Some(peer_id), ListenError::Denied { cause }) if cause.downcast_ref::<NotAllowed>().is_some() => {
                    let name = node_id_of(&peer_id).map_or_else(|_| peer_id.to_string(), |node| node.to_string());
                    self.refusals.record(&name, &send_back_addr);
                }
                (_, error) => tracing::debug!(%error, address = %send_back_addr, "inbound connection failed"),
            },
            SwarmEvent::ListenerClosed { addresses, reason: Err(error), .. } => {
                tracing::warn!(?addresses, %error, "stopped listening");
            }
            SwarmEvent::ListenerError { error, .. } => tracing::warn!(%error, "a listener reported an error"),
            _ => {}
        }
    }

    fn on_stream(&mut self, event: StreamEvent) {
        let StreamEvent { peer: peer_id, connection, report } = event;
        let Some(peer) = self.peers.get_mut(&peer_id) else { return };
        if !peer.has(connection) {
            return;
        }
        match report {
            Report::Opened { channel, direction, stream } => {
                if direction == Direction::Out && peer.outbound[channel.index()] != Some(connection) {
                    return;
                }
                // Only now has the peer accepted this node. A refused dial gets as far as a connection, too.
                peer.backoff.reset();
                peer.link.hand_over(channel, direction, stream);
            }
            Report::Failed { channel, reason } => {
                tracing::debug!(node = %peer.link.node, %channel, %reason, "stream could not be opened");
                if peer.outbound[channel.index()] != Some(connection) {
                    return;
                }
                if matches!(reason, Failure::Unsupported) && !std::mem::replace(&mut peer.is_outdated, true) {
                    tracing::warn!(node = %peer.link.node, %channel, "{OUTDATED_PEER}");
                }
                peer.outbound[channel.index()] = None;
                peer.reopen_at[channel.index()] = Some(Instant::now() + jitter(REOPEN_AFTER));
            }
        }
    }

    fn on_ping(&mut self, event: ping::Event) {
        let Some(peer) = self.peers.get_mut(&event.peer) else { return };
        // The beat already counts a failure as silence, and libp2p reopens a broken stream.
        let Ok(round_trip) = event.result else { return };
        peer.answered(event.connection);
        if peer.link.is_up() {
            peer.link.set_round_trip(round_trip);
        }
    }

    fn on_dial_failure(&mut self, peer_id: Option<PeerId>, connection: ConnectionId, error: &DialError) {
        let answered = match error {
            DialError::LocalPeerId { .. } => peer_id_of(&self.node).ok(),
            _ => peer_id,
        };
        if self.hints.ended(connection, answered, Instant::now()) {
            tracing::debug!(%error, "no node answered at a hint");
            return;
        }
        let Some(peer) = peer_id.and_then(|id| self.peers.get_mut(&id)) else { return };
        tracing::debug!(node = %peer.link.node, %error, "dial failed");
        if peer.dialing == Some(connection) {
            peer.dialing = None;
            peer.retry_dial(self.carriers.len());
        }
    }
}

/// Opens our stream of `channel` on the newest connection, unless it has already been requested.
fn open_stream(swarm: &mut Swarm<Behaviour>, peer_id: PeerId, peer: &mut Peer, channel: Channel) {
    if peer.outbound[channel.index()].is_none()
        && let Some(connection) = peer.newest()
    {
        peer.outbound[channel.index()] = Some(connection);
        swarm.behaviour_mut().streams.open(peer_id, connection, channel);
    }
}

fn dial(swarm: &mut Swarm<Behaviour>, peer_id: PeerId, peer: &mut Peer, carriers: &[Carrier]) {
    let Some((addresses, carrier)) = peer.target(carriers) else { return };
    let addresses = addresses.iter().map(|address| listen::multiaddr(*address, carrier)).collect();
    // Always dial, because libp2p counts a dead connection as open until it has closed, which can take minutes.
    let mut options = DialOpts::peer_id(peer_id).condition(PeerCondition::Always).addresses(addresses);
    // If two nodes dialled each other over TCP from their listening ports at the same time, both attempts would meet in
    // one half-open connection. QUIC keeps the port, so that a restarted node can tell its peers that their connections
    // are void.
    if carrier == Carrier::Tcp {
        options = options.allocate_new_port();
    }
    let options = options.build();
    peer.dialing = Some(options.connection_id());
    if let Err(error) = swarm.dial(options) {
        tracing::debug!(node = %peer.link.node, %error, "dial refused");
        peer.dialing = None;
        peer.retry_dial(carriers.len());
    }
}

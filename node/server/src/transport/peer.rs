//! One listed peer as the driver sees it: its connections, our streams on them, and the time of the next dial.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use libp2p::swarm::ConnectionId;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::backoff::Backoff;
use super::config::{Carrier, Channel, Limits};
use super::link::Link;

/// Maximum number of connections with one peer. Two nodes that dial each other at the same time get two; beyond that, a
/// new connection replaces the oldest.
const MAX_CONNECTIONS: usize = 2;

/// Time within which two nodes that dial each other at the same time have finished. If a peer dials later, while we
/// have older connections with it, it has lost its end of them, because a node does not dial a peer with which it is
/// connected.
const SIMULTANEOUS_DIAL_TIME: Duration = Duration::from_secs(2);

/// Number of the driver's beats without a sign of life after which a peer counts as gone.
pub(super) const MAX_SILENT_BEATS: u32 = 8;

/// An established connection.
#[derive(Debug)]
struct Connection {
    id: ConnectionId,
    since: Instant,
    /// Beats since the peer last answered on it.
    silent: u32,
}

/// A listed peer.
pub(super) struct Peer {
    /// Addresses in groups. Those of one group are dialled together, and the groups in turn. If another node listens at
    /// an address, it therefore costs one attempt and cannot hide the right address.
    pub(super) addresses: Vec<Vec<SocketAddr>>,
    pub(super) link: Arc<Link>,
    /// True if the peer is listed, even if it is cut off.
    pub(super) listed: bool,
    /// True if the peer is listed and not cut off.
    pub(super) allowed: bool,
    /// Oldest first.
    connections: Vec<Connection>,
    /// The connection that carries our stream of each channel, or on which the stream was requested.
    pub(super) outbound: [Option<ConnectionId>; Channel::COUNT],
    pub(super) reopen_at: [Option<Instant>; Channel::COUNT],
    /// True if the log has said that the peer lacks a protocol.
    pub(super) is_outdated: bool,
    pub(super) dialing: Option<ConnectionId>,
    pub(super) dial_at: Option<Instant>,
    /// Number of attempts since the last connection. It selects the group and the carrier.
    attempt: usize,
    pub(super) backoff: Backoff,
    /// Number of frames received at the driver's last beat.
    received: u64,
    pub(super) task: AbortHandle,
}

impl Peer {
    pub(super) fn new(link: Arc<Link>, task: AbortHandle, limits: &Limits) -> Self {
        Self {
            addresses: Vec::new(),
            link,
            listed: true,
            allowed: false,
            connections: Vec::new(),
            outbound: [None; Channel::COUNT],
            reopen_at: [None; Channel::COUNT],
            is_outdated: false,
            dialing: None,
            dial_at: None,
            attempt: 0,
            backoff: Backoff::new(limits.redial_max),
            received: 0,
            task,
        }
    }

    pub(super) fn is_connected(&self) -> bool {
        !self.connections.is_empty()
    }

    /// Returns true if there is neither a connection nor an attempt.
    pub(super) fn is_disconnected(&self) -> bool {
        self.connections.is_empty() && self.dialing.is_none()
    }

    pub(super) fn has(&self, connection: ConnectionId) -> bool {
        self.connections.iter().any(|known| known.id == connection)
    }

    /// Returns the newest connection.
    pub(super) fn newest(&self) -> Option<ConnectionId> {
        self.connections.last().map(|connection| connection.id)
    }

    /// Sets new addresses. A peer that is down is dialled immediately.
    pub(super) fn set_addresses(&mut self, addresses: &[Vec<SocketAddr>], now: Instant) {
        if self.addresses != addresses {
            self.addresses = addresses.to_vec();
            self.attempt = 0;
            if self.is_disconnected() {
                self.dial_at = Some(now);
            }
        }
    }

    /// Adds a new connection. Returns those that it replaces, which then count as closed.
    ///
    /// Otherwise, a peer that lost power and comes back would be sent frames on its old connection, or be refused until
    /// its old connections have timed out.
    pub(super) fn connected(&mut self, id: ConnectionId, is_incoming: bool, now: Instant) -> Vec<ConnectionId> {
        let old = |known: &&Connection| now.saturating_duration_since(known.since) > SIMULTANEOUS_DIAL_TIME;
        let mut replaced: Vec<_> = match is_incoming {
            true => self.connections.iter().filter(old).map(|known| known.id).collect(),
            false => Vec::new(),
        };
        let left = self.connections.len() - replaced.len();
        let surplus = (left + 1).saturating_sub(MAX_CONNECTIONS);
        let rest = self.connections.iter().map(|known| known.id).filter(|id| !replaced.contains(id)).take(surplus);
        let rest: Vec<_> = rest.collect();
        replaced.extend(rest);
        for connection in &replaced {
            self.forget(*connection);
        }
        self.connections.push(Connection { id, since: now, silent: 0 });
        self.dial_at = None;
        replaced
    }

    /// Records that the peer responded on a connection.
    pub(super) fn answered(&mut self, connection: ConnectionId) {
        for known in self.connections.iter_mut().filter(|known| known.id == connection) {
            known.silent = 0;
        }
    }

    /// Counts one beat. Returns the connections on which the peer has been silent for [`MAX_SILENT_BEATS`].
    pub(super) fn beat(&mut self) -> Vec<ConnectionId> {
        let received = self.link.received();
        // It is unknown on which connection frames arrived, so they only count if there is a single one.
        let is_alive = received != self.received && self.connections.len() == 1;
        self.received = received;
        for connection in &mut self.connections {
            connection.silent = if is_alive { 0 } else { connection.silent + 1 };
        }
        let dead = self.connections.iter().filter(|known| known.silent >= MAX_SILENT_BEATS);
        dead.map(|known| known.id).collect()
    }

    /// Closes everything with a peer that is no longer allowed.
    pub(super) fn disconnect(&mut self) {
        self.allowed = false;
        self.connections.clear();
        self.outbound = [None; Channel::COUNT];
        self.reopen_at = [None; Channel::COUNT];
        self.dialing = None;
        self.dial_at = None;
        self.link.end_session();
    }

    /// Removes a connection that has closed, or that counts as closed.
    pub(super) fn forget(&mut self, connection: ConnectionId) {
        self.connections.retain(|known| known.id != connection);
        let now = Instant::now();
        for channel in Channel::ALL.map(Channel::index) {
            if self.outbound[channel] == Some(connection) {
                self.outbound[channel] = None;
                self.reopen_at[channel] = (!self.connections.is_empty()).then_some(now);
            }
        }
        if self.connections.is_empty() {
            self.reopen_at = [None; Channel::COUNT];
            self.attempt = 0;
            self.dial_at = Some(now + self.backoff.next());
            self.link.end_session();
        }
    }

    /// Returns the addresses and the carrier of the next attempt; `None` for a peer without addresses.
    pub(super) fn target(&self, carriers: &[Carrier]) -> Option<(&[SocketAddr], Carrier)> {
        let group = self.attempt.checked_rem(self.addresses.len())?;
        let carrier = carriers[self.attempt / self.addresses.len() % carriers.len()];
        Some((&self.addresses[group], carrier))
    }

    /// Tries the next group or carrier immediately, and pauses after the last one.
    pub(super) fn retry_dial(&mut self, carriers: usize) {
        self.attempt = (self.attempt + 1) % (carriers * self.addresses.len().max(1));
        if self.connections.is_empty() {
            let pause = if self.attempt == 0 { self.backoff.next() } else { Duration::ZERO };
            self.dial_at = Some(Instant::now() + pause);
        }
    }
}

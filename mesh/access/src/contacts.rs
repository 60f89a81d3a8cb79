//! Remembers from an agent's earlier requests which nodes are near, which were late, and which connections are still open.
//! With this, a further request needs few new connections or none, and does not wait for a hanging node again.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use keymesh_client::asking::SilentNodes;
use keymesh_client::client::Client;

use crate::node_pool::MAX_ADDRESSES;

/// Age up to which a connection is used again. The node has proved its membership only when it was opened.
const KEPT: Duration = Duration::from_secs(5);
/// Time for which a late node is ranked last, unless it answers.
const AVOIDED: Duration = Duration::from_secs(30);

/// Time by which another node must connect sooner to count as nearer. Smaller differences are chance.
const CLEARLY_NEARER: Duration = Duration::from_millis(5);

/// The contacts of an agent. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct Contacts(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    /// The time that the last connection to each address took.
    distances: BTreeMap<SocketAddr, Duration>,
    silent: SilentNodes<SocketAddr>,
    /// Connections without a session.
    kept: BTreeMap<SocketAddr, Client>,
}

/// The place of an address among others, the best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    /// A connection took this long.
    Known(Duration),
    Unknown,
    Silent,
}

impl Default for Contacts {
    fn default() -> Self {
        let state = State { distances: BTreeMap::new(), silent: SilentNodes::new(AVOIDED), kept: BTreeMap::new() };
        Self(Arc::new(Mutex::new(state)))
    }
}

impl Contacts {
    pub(crate) fn rank(&self, address: SocketAddr, now: Instant) -> Rank {
        let mut state = self.lock();
        // The next request is the probe, because an agent does nothing in the background.
        if state.silent.take_probe(&address, now) {
            state.silent.forget(&address);
        }
        match state.distances.get(&address) {
            _ if state.silent.contains(&address) => Rank::Silent,
            Some(distance) => Rank::Known(*distance),
            None => Rank::Unknown,
        }
    }

    /// Notes the distance of a node that was reached.
    pub(crate) fn meet(&self, client: &Client) {
        let distances = &mut self.lock().distances;
        distances.insert(client.address(), client.connected_in());
        // Nodes move, and a service can run for years.
        if distances.len() > 2 * MAX_ADDRESSES {
            distances.clear();
        }
    }

    /// Ranks an address before the unknown ones until its distance is measured, because an earlier process found it nearest.
    pub(crate) fn presume_near(&self, address: SocketAddr) {
        self.lock().distances.entry(address).or_insert(Duration::MAX);
    }

    /// Returns the nearest address that answers, if it is clearly nearer than `known`.
    pub(crate) fn nearer_than(&self, known: Option<SocketAddr>) -> Option<SocketAddr> {
        let state = self.lock();
        let answering = state.distances.iter().filter(|(address, _)| !state.silent.contains(address));
        let known = answering.clone().find(|(address, _)| Some(**address) == known);
        let (nearest, distance) = answering.min_by_key(|(_, distance)| **distance)?;
        (known.map_or(Duration::MAX, |(_, known)| *known).saturating_sub(*distance) > CLEARLY_NEARER)
            .then_some(*nearest)
    }

    /// Notes that a node was late or failed, and closes its other connection.
    pub(crate) fn note_silent(&self, address: SocketAddr, now: Instant) {
        let mut state = self.lock();
        state.silent.note(address, now);
        state.kept.remove(&address);
    }

    pub(crate) fn note_answer(&self, address: SocketAddr) {
        self.lock().silent.forget(&address);
    }

    /// Keeps a connection for the next request.
    pub(crate) fn keep(&self, client: Client) {
        let mut state = self.lock();
        state.kept.retain(|_, kept| kept.age() < KEPT);
        if client.is_usable() {
            state.kept.insert(client.address(), client);
        }
    }

    /// Removes and returns the open connection to an address, if there is a recent one.
    pub(crate) fn take(&self, address: SocketAddr) -> Option<Client> {
        self.lock().kept.remove(&address).filter(|client| client.age() < KEPT)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

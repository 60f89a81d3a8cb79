//! One pass over the addresses of a [`NodePool`], whose module describes the rules.
//!
//! It drives two [`Round`]s. The first keeps enough connections open, and the second sends the request over the best one. Both
//! continue with the next node when one is late.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use keymesh_client::asking::{Next, Round};
use keymesh_client::client::{Client, Trust};
use keymesh_client::error::ClientError;
use keymesh_wire::ids::NodeId;
use keymesh_wire::time::WallTime;

use crate::attempts::{Attempts, Event, Stage};
use crate::contacts::Rank;
use crate::node_pool::{Addresses, MAX_CONCURRENT, NodePool, SPARE, record_failure};
use crate::tally::{Interest, Tally};

/// The end of a pass without a result.
pub(crate) enum Ending {
    Refused(ClientError),
    Over,
}

/// A pass in progress.
pub(crate) struct Pass<'p, T> {
    pool: &'p NodePool,
    addresses: &'p mut Addresses,
    attempts: &'p mut Attempts<T>,
    failures: &'p mut Vec<ClientError>,
    tally: &'p mut dyn Tally<T>,
    trust: Trust,
    /// The block of the newest members that the agent remembers.
    remembered: Option<(WallTime, Option<u32>)>,
    started: Instant,
    deadline: Instant,
    /// A connection counts as an answer here while it may lead to a result.
    connections: Round<SocketAddr>,
    requests: Round<SocketAddr>,
    /// True if only connecting shows which nodes are near.
    is_blind: bool,
    /// For an agent without a zone, the nearest address in earlier requests.
    favourite: Option<SocketAddr>,
    /// The connections that have not been used.
    ready: BTreeMap<SocketAddr, Client>,
    /// The addresses whose connections are from earlier requests.
    reused: BTreeSet<SocketAddr>,
    /// Nodes that need no further connection.
    met: BTreeSet<NodeId>,
    first_ready: Option<Instant>,
    last_asked: Option<Instant>,
    refusal: Option<ClientError>,
}

impl<'p, T: Send + 'static> Pass<'p, T> {
    /// Orders the addresses: late nodes last, and otherwise the own zone first, and then by distance. The rest is random, so that
    /// machines with the same configuration do not all start with the same node.
    pub(crate) fn new(
        pool: &'p NodePool,
        deadline: Instant,
        addresses: &'p mut Addresses,
        attempts: &'p mut Attempts<T>,
        failures: &'p mut Vec<ClientError>,
        tally: &'p mut dyn Tally<T>,
    ) -> Self {
        let (platform, started) = (&attempts.platform, attempts.platform.instant());
        let free = addresses
            .known
            .iter()
            .filter(|one| !addresses.rests(one.address, started) && !attempts.is_busy(one.address));
        let mut order: Vec<_> = free.map(|one| (one, attempts.contacts.rank(one.address, started))).collect();
        order.sort_by_cached_key(|(one, rank)| {
            (*rank == Rank::Silent, pool.zone.is_none() || one.zone != pool.zone, *rank, platform.random_bytes::<4>())
        });
        let favourite = order
            .first()
            .filter(|(_, rank)| pool.zone.is_none() && matches!(rank, Rank::Known(_)))
            .map(|(one, _)| one.address);
        let lacks_zones = pool.zone.is_none() || order.iter().any(|(one, _)| one.zone.is_none());
        let resting = addresses.nodes.iter().filter(|(address, _)| addresses.rests(**address, started));
        let trust = pool.trust();
        Self {
            connections: Round::new(order.iter().map(|(one, _)| one.address), deadline),
            requests: Round::new([], deadline),
            is_blind: lacks_zones && favourite.is_none(),
            favourite,
            met: resting.map(|(_, node)| *node).collect(),
            remembered: if let Trust::Remembered(file) = &trust {
                file.read_all().map(|(pin, memory)| (memory.restored(), Some(pin.block)))
            } else {
                None
            },
            trust,
            pool,
            addresses,
            attempts,
            failures,
            tally,
            started,
            deadline,
            ready: BTreeMap::new(),
            reused: BTreeSet::new(),
            first_ready: None,
            last_asked: None,
            refusal: None,
        }
    }

    /// Runs `ask` with one node after the other, until the tally has a result or no node is left.
    pub(crate) fn run<F>(mut self, ask: &Arc<F>) -> Result<(T, SocketAddr), Ending>
    where
        F: Fn(Client) -> Result<T, ClientError> + Send + Sync + 'static,
    {
        let result = loop {
            let now = self.attempts.platform.instant();
            let until = self.advance(ask, now);
            let is_idle =
                self.connecting(now) + self.attempts.count(Stage::Answering, now) == 0 && self.ready.is_empty();
            if is_idle && !self.attempts.has_early_event() {
                break Err(self.ending());
            }
            match self.attempts.receive(until) {
                Ok(Event::Connected(address, result)) => self.on_connected(address, result),
                Ok(Event::Answered(address, result)) => {
                    if let Some(result) = self.on_answered(address, result) {
                        break result;
                    }
                }
                Err(_) if self.attempts.platform.instant() >= self.deadline => break Err(self.ending()),
                Err(_) => {}
            }
        };
        self.ready.into_values().for_each(|client| self.attempts.contacts.keep(client));
        result
    }

    /// Starts all connections and requests that are due. Returns the time for the next call.
    fn advance<F>(&mut self, ask: &Arc<F>, now: Instant) -> Instant
    where
        F: Fn(Client) -> Result<T, ClientError> + Send + Sync + 'static,
    {
        let hedge = self.pool.times.hedge;
        let request_is_late = loop {
            match self.requests.next(now, |_| true, |_| hedge) {
                Next::Late(address) => self.give_up(address, now),
                Next::Wait(until) => break Some(until),
                Next::Ask(_) | Next::Over => break None,
            }
        };
        self.drop_useless();
        let mut connection_is_late = self.connect_enough(now);
        // The known addresses led to no response, or to none in the usual time, so continue with those that nodes have sent.
        // After a refusal this is not needed.
        let may_use_others = self.tally.needs_confirmation() || (self.pool.is_open && self.refusal.is_none());
        let mut others = (may_use_others && !self.addresses.shown.is_empty())
            .then(|| self.last_asked.unwrap_or(self.started) + hedge);
        let is_pending =
            self.connecting(now) + self.attempts.count(Stage::Answering, now) > 0 || self.attempts.has_early_event();
        if self.ready.is_empty() && others.take_if(|due| *due <= now || !is_pending).is_some() {
            self.addresses.shown.iter().for_each(|other| self.connections.add(other.address));
            self.addresses.known.extend(self.addresses.shown.drain(..));
            connection_is_late = self.connect_enough(now);
        }
        let due = self.next_request(now).filter(|_| self.requests.on_time().next().is_none());
        if due.is_some_and(|due| due <= now)
            && now < self.deadline
            && let Some(client) = self.take_nearest(now)
        {
            self.send(ask.clone(), client, now);
            return self.advance(ask, now);
        }
        let times = [due, others, request_is_late, connection_is_late, self.attempts.next_late(now)];
        times.into_iter().flatten().filter(|time| *time > now).fold(self.deadline, Instant::min)
    }

    /// Returns the time from which the next node may get the request, if one is ready.
    fn next_request(&self, now: Instant) -> Option<Instant> {
        let (first, times) = (self.first_ready.filter(|_| !self.ready.is_empty())?, self.pool.times);
        let is_connecting = self.connecting(now) > 0 || self.attempts.has_early_event();
        let best_is_ready = self.ready.values().any(|client| self.tally.interest(client) == Interest::High);
        let own_is_ready = self.ready.values().any(|client| self.is_near(client) && !self.is_silent(client, now));
        let awaits_nearer = self.pool.zone.is_some()
            || self.favourite.is_some_and(|best| self.connections.on_time().any(|address| *address == best));
        Some(match self.last_asked {
            _ if !is_connecting => now,
            Some(last) if !best_is_ready => last + times.hedge,
            None if self.is_first_contact() && self.ready.len() == 1 => first + times.hedge,
            None if awaits_nearer
                && !own_is_ready
                && !self.favourite.is_some_and(|best| self.ready.contains_key(&best)) =>
            {
                first + times.grace
            }
            Some(_) | None => now,
        })
    }

    /// Opens connections until enough are useful or on time. Returns the time from which the next one is late.
    fn connect_enough(&mut self, now: Instant) -> Option<Instant> {
        // Any node may be the only one that can confirm a key.
        let is_choosy = self.ready.values().any(|client| self.tally.interest(client) != Interest::High);
        let wanted = if is_choosy {
            usize::MAX
        } else if self.is_blind {
            MAX_CONCURRENT
        } else {
            SPARE
        };
        loop {
            let is_full = self.connecting(now) >= MAX_CONCURRENT;
            // Half of the hedging delay, so that another node is ready when that delay is over.
            match self.connections.next(now, |open| is_full || open.len() >= wanted, |_| self.pool.times.hedge / 2) {
                Next::Ask(address) => self.connect(address),
                Next::Late(address) => self.attempts.contacts.note_silent(address, now),
                Next::Wait(until) => return Some(until),
                Next::Over => return None,
            }
        }
    }

    fn connect(&mut self, address: SocketAddr) {
        if let Some(client) = self.attempts.contacts.take(address).filter(|client| self.still_trusts(client))
            && self.reused.insert(address)
        {
            return self.attempts.reuse(client);
        }
        let (platform, trust) = (self.attempts.platform.clone(), self.trust.clone());
        let connect = move |limit| Event::Connected(address, Client::connect_on(&platform, address, &trust, limit));
        self.attempts.start(address, Stage::Connecting, connect);
    }

    /// Returns true if a connection of an earlier request was verified by this pass's rule, and against the newest members.
    fn still_trusts(&self, client: &Client) -> bool {
        match (&self.trust, client.members()) {
            (Trust::Pinned(node), _) => *node == client.node(),
            (Trust::Mesh(mesh), Some(members)) => members.mesh() == *mesh,
            (Trust::Remembered(file), Some(members)) => {
                members.mesh() == file.mesh() && Some(members.rank()) >= self.remembered
            }
            (Trust::Members(trusted), Some(members)) => Arc::ptr_eq(trusted, members),
            (_, None) => false,
        }
    }

    fn send<F>(&mut self, ask: Arc<F>, mut client: Client, now: Instant)
    where
        F: Fn(Client) -> Result<T, ClientError> + Send + Sync + 'static,
    {
        let address = client.address();
        self.last_asked = Some(now);
        self.requests.ask(address, now + self.pool.times.hedge);
        self.attempts.start(address, Stage::Answering, move |limit| {
            client.set_timeout(limit);
            Event::Answered(address, ask(client))
        });
    }

    fn on_connected(&mut self, address: SocketAddr, result: Result<Client, ClientError>) {
        let now = self.attempts.platform.instant();
        // Names may have changed the order since the attempt began.
        let Some(index) = self.addresses.known.iter().position(|known| known.address == address) else { return };
        match result {
            Ok(client) if self.met.insert(client.node()) => {
                self.connections.end(address, true);
                self.addresses.nodes.insert(address, client.node());
                self.first_ready.get_or_insert(now);
                self.pool.learn(&client, self.addresses);
                self.attempts.contacts.meet(&client);
                self.tally.meet(&client);
                self.ready.insert(address, client);
            }
            Ok(_) => self.connections.end(address, false),
            Err(failure) => {
                self.give_up(address, now);
                if index < self.addresses.own {
                    record_failure(self.failures, failure);
                }
            }
        }
    }

    /// Returns the result of the pass, if this answer ends it.
    fn on_answered(
        &mut self,
        address: SocketAddr,
        result: Result<T, ClientError>,
    ) -> Option<Result<(T, SocketAddr), Ending>> {
        self.requests.end(address, false);
        self.connections.end(address, false);
        let failure = match result {
            Ok(value) => {
                self.attempts.contacts.note_answer(address);
                return self.tally.add(value, address).map(Ok);
            }
            // A healthy node can close an unused connection.
            Err(ClientError::Transport { .. } | ClientError::Tls { .. }) if self.reused.remove(&address) => {
                self.met.retain(|node| self.addresses.nodes.get(&address) != Some(node));
                self.connections.add(address);
                return None;
            }
            Err(failure) => failure,
        };
        self.tally.fail(&failure);
        if let Some(wait) = failure.retry_after() {
            self.addresses.rest(&self.attempts.platform, address, wait, self.deadline);
        }
        match &self.refusal {
            _ if failure.retryable() => record_failure(self.failures, failure),
            None => self.refusal = Some(failure),
            // The late answer to an earlier pass.
            Some(first) if self.addresses.nodes.get(&first.address()) == self.addresses.nodes.get(&address) => {}
            Some(_) => return Some(Err(Ending::Refused(failure))),
        }
        None
    }

    /// Continues without a node that is late or cannot be reached.
    fn give_up(&mut self, address: SocketAddr, now: Instant) {
        self.connections.end(address, false);
        self.attempts.contacts.note_silent(address, now);
    }

    /// Closes the connections to nodes whose answers would not help. At a first contact, these include the nodes that the newest
    /// list of members does not contain.
    fn drop_useless(&mut self) {
        let shown = self.ready.values().filter_map(Client::members).filter(|_| self.is_first_contact());
        let newest = shown.max_by_key(|members| members.block()).cloned();
        self.ready.retain(|address, client| {
            let is_member = newest.as_ref().is_none_or(|newest| newest.node(&client.node()).is_some());
            let is_useful = is_member && self.tally.interest(client) != Interest::None;
            self.connections.end(*address, is_useful);
            is_useful
        });
    }

    fn take_nearest(&mut self, now: Instant) -> Option<Client> {
        let rank = |client: &&Client| {
            (self.tally.interest(client), self.is_silent(client, now), !self.is_near(client), client.connected_in())
        };
        let nearest = self.ready.values().min_by_key(rank)?.address();
        self.ready.remove(&nearest)
    }

    fn is_near(&self, client: &Client) -> bool {
        let signed = client.members().and_then(|members| members.node(&client.node())).map(|card| &card.zone);
        let configured = self.addresses.known.iter().find(|known| known.address == client.address());
        // The signed zone takes precedence over the one in the configuration.
        self.pool.zone.is_some()
            && signed.or(configured.and_then(|known| known.zone.as_ref())) == self.pool.zone.as_ref()
    }

    fn is_silent(&self, client: &Client, now: Instant) -> bool {
        self.attempts.contacts.rank(client.address(), now) == Rank::Silent
    }

    /// Returns true if the agent remembered no members of the mesh when the pass began.
    fn is_first_contact(&self) -> bool {
        matches!(self.trust, Trust::Remembered(_)) && self.remembered.is_none()
    }

    fn connecting(&self, now: Instant) -> usize {
        self.attempts.count(Stage::Connecting, now)
    }

    /// Returns the end of a pass in which at most one node refused.
    fn ending(&mut self) -> Ending {
        match self.refusal.take() {
            Some(refusal) if self.failures.iter().any(|failure| failure.awaits_approval().is_some()) => {
                record_failure(self.failures, refusal);
                Ending::Over
            }
            Some(refusal) => Ending::Refused(refusal),
            None => Ending::Over,
        }
    }
}

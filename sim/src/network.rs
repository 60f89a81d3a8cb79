//! The network: which nodes reach each other, latency, and the loss, duplication, reordering and replay of frames.
//!
//! It carries frames without reading them. Blocked links accumulate until [`Network::heal`]: partitions, one-way cuts,
//! nodes that lost their zone or provider, and flapping links. A blocked link loses frames at once. The ends notice
//! later that their connection is gone, as with a real transport; that is not decided here.
//!
//! The state of a link (its latency, the frames that wait for bandwidth, the end of a clog, and old frames that may be
//! replayed) is stored for each direction, because faults can be one-way. The caller passes the time and the generator
//! for random draws.
//!
//! Real transports authenticate their streams, so a network cannot replay frames into them. Replays are simulated
//! nevertheless, because a peer can send old frames again and the core must not rely on the transport here.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use keymesh_mesh::replica::Channel;
use rand_core::Rng;
use serde::{Deserialize, Serialize};

use crate::draw;
pub use crate::network_conditions::{Latency, NetworkConditions};

/// Number of old frames remembered for each direction of a link.
const MEMORY: usize = 4;

/// The location of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Location {
    pub zone: String,
    pub provider: String,
}

/// A frame that will arrive at its destination.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Arrival {
    /// Delay until it arrives, in milliseconds.
    pub delay: u64,
    pub channel: Channel,
    pub bytes: Vec<u8>,
}

/// A link that flaps: in every `period`, it is first down and then up for `up` milliseconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Flap {
    pub a: usize,
    pub b: usize,
    /// Duration of one cycle in milliseconds.
    pub period: u64,
    /// Time in each cycle for which the link is up; shorter than the period.
    pub up: u64,
}

/// The state of one direction of a link.
#[derive(Debug, Default)]
struct Direction {
    /// Time until which earlier frames occupy it, in microseconds.
    busy: u64,
    /// Time until which it delivers nothing.
    clogged: u64,
    old: VecDeque<(Channel, Vec<u8>)>,
}

/// The network of one run.
#[derive(Debug)]
pub struct Network {
    conditions: NetworkConditions,
    locations: Vec<Location>,
    /// By sender and receiver; the two directions differ.
    latency: Vec<Vec<u32>>,
    directions: BTreeMap<(usize, usize), Direction>,
    /// The side of a partition on which each node is. Only nodes on the same side reach each other.
    side: Vec<usize>,
    /// Blocked directions, as sender and receiver.
    blocked: BTreeSet<(usize, usize)>,
    /// Nodes that reach no others.
    dark: BTreeSet<usize>,
    /// Flapping links, with the times at which they started to flap.
    flaps: Vec<(u64, Flap)>,
    at: u64,
}

impl Network {
    /// Creates a network without faults between nodes at these locations.
    pub fn between(locations: Vec<Location>, conditions: NetworkConditions, rng: &mut impl Rng) -> Self {
        let distance = |from: &Location, to: &Location| match (from.provider == to.provider, from.zone == to.zone) {
            (true, true) => conditions.latency.zone,
            (true, false) => conditions.latency.provider,
            (false, _) => conditions.latency.far,
        };
        let mut link = |from: &Location, to: &Location| {
            let (low, high) = distance(from, to);
            u32::try_from(draw::between(rng, low, high)).expect("latencies are below weeks")
        };
        let latency = locations.iter().map(|from| locations.iter().map(|to| link(from, to)).collect()).collect();
        let side = vec![0; locations.len()];
        Self {
            conditions,
            locations,
            latency,
            directions: BTreeMap::new(),
            side,
            blocked: BTreeSet::new(),
            dark: BTreeSet::new(),
            flaps: Vec::new(),
            at: 0,
        }
    }

    /// Changes the network conditions. Links keep their latencies; clogs end if the new conditions have none.
    pub fn set_conditions(&mut self, conditions: NetworkConditions) {
        self.conditions = conditions;
        if conditions.clogs == 0 {
            self.directions.values_mut().for_each(|direction| direction.clogged = 0);
        }
    }

    // ---- reachability ----

    /// Separates `island` from all other nodes. Partitions accumulate: nodes that were separated stay separated.
    pub fn cut(&mut self, island: &[usize]) {
        let next = self.side.iter().max().map_or(0, |side| side + 1);
        // Nodes of the island that were on different sides before must not reach each other now.
        let mut sides: Vec<usize> = island.iter().map(|node| self.side[*node]).collect();
        sides.sort_unstable();
        sides.dedup();
        for node in island {
            let place = sides.iter().position(|side| *side == self.side[*node]).unwrap_or_default();
            self.side[*node] = next + place;
        }
    }

    /// Cuts one direction between two nodes; the other still works.
    pub(crate) fn cut_way(&mut self, from: usize, to: usize) {
        self.blocked.insert((from, to));
    }

    /// Lets a node exchange frames only with the given others.
    pub(crate) fn leave_only(&mut self, node: usize, others: &[usize]) {
        for other in (0..self.side.len()).filter(|other| *other != node && !others.contains(other)) {
            self.cut_way(node, other);
            self.cut_way(other, node);
        }
    }

    /// Takes down the network of all nodes at matching locations, which then reach no others, not even each other.
    /// Returns these nodes.
    pub(crate) fn lose(&mut self, lost: impl Fn(&Location) -> bool) -> Vec<usize> {
        let gone: Vec<usize> = (0..self.locations.len()).filter(|node| lost(&self.locations[*node])).collect();
        self.dark.extend(&gone);
        gone
    }

    /// Lets a link flap, starting now.
    pub fn flap(&mut self, flap: Flap) {
        debug_assert!(flap.up < flap.period);
        self.flaps.push((self.at, flap));
    }

    /// Removes all cuts and partitions. Frames that wait on clogged links still arrive as planned.
    pub fn heal(&mut self) {
        self.side.fill(0);
        self.blocked.clear();
        self.dark.clear();
        self.flaps.clear();
    }

    /// Sets the current time, on which flapping links depend.
    pub(crate) fn advance(&mut self, at: u64) {
        self.at = at;
    }

    /// Returns the time at which the next flapping link changes.
    pub(crate) fn next_turn(&self) -> Option<u64> {
        self.flaps.iter().map(|(began, flap)| flap.next_turn(self.at - began) + began).min()
    }

    /// Returns true if frames from one node reach the other.
    pub(crate) fn reaches(&self, from: usize, to: usize) -> bool {
        let flaps = |(began, flap): &(u64, Flap)| {
            ((flap.a, flap.b) == (from, to) || (flap.b, flap.a) == (from, to)) && !flap.is_up(self.at - began)
        };
        self.side[from] == self.side[to]
            && !self.blocked.contains(&(from, to))
            && !self.dark.contains(&from)
            && !self.dark.contains(&to)
            && !self.flaps.iter().any(flaps)
    }

    /// Returns the time in milliseconds that a frame to another node and its answer take without jitter.
    pub(crate) fn round_trip(&self, from: usize, to: usize) -> u64 {
        u64::from(self.latency[from][to]) + u64::from(self.latency[to][from])
    }

    /// Returns true if all nodes reach each other and no link flaps.
    pub(crate) fn is_whole(&self) -> bool {
        let apart = self.side.iter().any(|side| *side != self.side[0]);
        !apart && self.blocked.is_empty() && self.dark.is_empty() && self.flaps.is_empty()
    }

    /// Clogs one direction for `span` milliseconds; frames sent during that time arrive afterwards.
    pub fn clog(&mut self, from: usize, to: usize, span: u64) {
        let until = self.at + span;
        let direction = self.directions.entry((from, to)).or_default();
        direction.clogged = direction.clogged.max(until);
    }

    /// Adds a node at the location of another one and on its side of partitions.
    pub fn join(&mut self, beside: usize) {
        let (location, side) = (self.locations[beside].clone(), self.side[beside]);
        self.locations.push(location);
        self.side.push(side);
        self.latency.iter_mut().for_each(|row| row.push(row[beside]));
        let row = self.latency[beside].clone();
        self.latency.push(row);
    }

    // ---- frames ----

    /// Sends a frame at millisecond `at`. Returns what arrives at `to`: the frame, possibly duplicated, or nothing if
    /// it is lost, and perhaps an old frame.
    pub(crate) fn carry(
        &mut self,
        at: u64,
        from: usize,
        to: usize,
        channel: Channel,
        bytes: Vec<u8>,
        rng: &mut impl Rng,
    ) -> Vec<Arrival> {
        self.at = at;
        if !self.reaches(from, to) || draw::chance(rng, self.conditions.loss) {
            return Vec::new();
        }
        let mut arrivals = Vec::with_capacity(1);
        let Some(wait) = self.queue(from, to, bytes.len() as u64, rng) else { return arrivals };
        if self.conditions.replays > 0 {
            arrivals.extend(self.replay(from, to, channel, &bytes, rng));
        }
        if draw::chance(rng, self.conditions.duplicates) {
            let delay = wait + self.travel(from, to, rng);
            arrivals.push(Arrival { delay, channel, bytes: bytes.clone() });
        }
        let delay = wait + self.travel(from, to, rng);
        arrivals.push(Arrival { delay, channel, bytes });
        arrivals
    }

    fn travel(&self, from: usize, to: usize, rng: &mut impl Rng) -> u64 {
        let late = if draw::chance(rng, self.conditions.stragglers) {
            NetworkConditions::STRAGGLE
        } else {
            self.conditions.jitter
        };
        u64::from(self.latency[from][to]) + draw::between(rng, 0, late)
    }

    /// Returns how long a frame waits before it is sent, or `None` if the queue is full.
    fn queue(&mut self, from: usize, to: usize, size: u64, rng: &mut impl Rng) -> Option<u64> {
        let NetworkConditions { clogs, clog_span, bandwidth, .. } = self.conditions;
        let clog = draw::chance(rng, clogs).then(|| draw::between(rng, 1, clog_span.max(1)));
        if clog.is_none() && bandwidth.is_none() && !self.directions.contains_key(&(from, to)) {
            return Some(0);
        }
        let at = self.at;
        let direction = self.directions.entry((from, to)).or_default();
        if let Some(span) = clog {
            direction.clogged = direction.clogged.max(at + span);
        }
        let mut ready = at.max(direction.clogged);
        if let Some(limit) = bandwidth {
            let begin = direction.busy.max(ready * 1000);
            if (begin - at * 1000) / 1000 * limit > NetworkConditions::QUEUE && begin > ready * 1000 {
                return None;
            }
            direction.busy = begin + (size * 1000).div_ceil(limit);
            ready = direction.busy / 1000;
        }
        Some(ready - at)
    }

    /// Remembers a frame, and sometimes picks an older one to deliver again.
    fn replay(
        &mut self,
        from: usize,
        to: usize,
        channel: Channel,
        bytes: &[u8],
        rng: &mut impl Rng,
    ) -> Option<Arrival> {
        let direction = self.directions.entry((from, to)).or_default();
        let again = draw::chance(rng, self.conditions.replays) && !direction.old.is_empty();
        let arrival = again.then(|| {
            let (channel, bytes) = direction.old[draw::place(rng, direction.old.len())].clone();
            Arrival { delay: draw::between(rng, 1, NetworkConditions::REPLAY_SPAN), channel, bytes }
        });
        // Replace an old frame only with one in four, so that the memory covers more than the last second.
        if direction.old.len() < MEMORY || draw::chance(rng, 250) {
            if direction.old.len() == MEMORY {
                direction.old.remove(draw::place(rng, MEMORY));
            }
            direction.old.push_back((channel, bytes.to_vec()));
        }
        arrival
    }
}

impl Flap {
    fn down(&self) -> u64 {
        self.period - self.up
    }

    fn is_up(&self, since: u64) -> bool {
        since % self.period >= self.down()
    }

    fn next_turn(&self, since: u64) -> u64 {
        let (begun, into) = (since - since % self.period, since % self.period);
        begun + if into < self.down() { self.down() } else { self.period }
    }
}

#[cfg(test)]
#[path = "network_tests.rs"]
mod tests;

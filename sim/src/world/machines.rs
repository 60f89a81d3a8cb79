//! Machine faults: pauses, clock errors and clones.

use super::*;

/// Maximum number of frames that wait for a paused machine; later ones are lost.
const HELD: usize = 512;

/// First ChaCha20 stream of cloned nodes.
const TWIN_STREAMS: u64 = 3 << 32;

/// The way in which a machine is paused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pause {
    /// The machine is suspended and knows for how long, because its boot clock continues to count.
    Suspended,
    /// The machine is frozen from outside and does not notice: its boot clock continues where it stopped. Its wall
    /// clock is corrected when it resumes.
    Frozen,
}

impl World {
    fn clock_seen(&mut self, node: usize, kind: &str, what: String) {
        self.monitor.coverage.count(kind);
        self.observe(Observation::Clock { node, what: &what });
        self.trace.note(self.at, what);
    }

    // ---- pauses ----

    /// Pauses a node's machine for `span` milliseconds. A limited number of frames waits for it. Its peers notice that
    /// it does not answer and close their connections.
    pub fn pause(&mut self, node: usize, span: u64, pause: Pause) {
        if self.nodes[node].running.is_none() || self.nodes[node].is_paused() {
            return;
        }
        let (kind, how) = match pause {
            Pause::Suspended => ("suspended machines", "is suspended"),
            Pause::Frozen => ("frozen machines", "is frozen"),
        };
        self.nodes[node].held = Some(VecDeque::new());
        if pause == Pause::Frozen {
            self.nodes[node].clocks.set_stopped(self.at, true);
        }
        self.clock_seen(node, kind, format!("n{} {how} for {span} ms", node + 1));
        let life = self.nodes[node].life;
        self.schedule(span, Event::Resume { node, life });
        self.links_of(node);
    }

    /// Resumes a paused machine.
    pub(crate) fn resume(&mut self, node: usize) {
        let Some(held) = self.nodes[node].held.take() else { return };
        self.nodes[node].clocks.set_stopped(self.at, false);
        self.clock_seen(node, "machines that went on", format!("n{} goes on", node + 1));
        let life = self.nodes[node].life;
        for event in held {
            if self.lives(node, life) {
                self.process_event(event);
            }
        }
        // The machine notices connections that its peers have closed only after it has received the frames still in
        // them.
        let id = self.nodes[node].id();
        let linked = self.nodes[node].running.as_ref().map(|running| running.linked.clone()).unwrap_or_default();
        for peer in linked {
            let Some(place) = self.route(node, &peer) else { continue };
            if !self.nodes[place].running.as_ref().is_some_and(|running| running.linked.contains(&id)) {
                self.reset_link(node, place);
            }
        }
        self.run_core(node);
        self.links_of(node);
    }

    /// Queues an event if its machine is paused. Returns it if it can be processed now.
    pub(super) fn hold(&mut self, event: Event) -> Option<Event> {
        let node = match &event {
            Event::Frame { to: node, .. }
            | Event::Written { node, .. }
            | Event::Recorded { node, .. }
            | Event::Wake { node, .. }
            | Event::GiveUp { node, .. }
            | Event::Collect { node, .. }
            | Event::EndSeedRequest { node, .. }
            | Event::Ask { node, .. } => *node,
            Event::Link { .. } | Event::Lie { .. } | Event::Restart { .. } | Event::Resume { .. } | Event::Turn => {
                return Some(event);
            }
        };
        let Some(held) = &mut self.nodes[node].held else { return Some(event) };
        if held.len() < HELD || !matches!(event, Event::Frame { .. }) {
            held.push_back(event);
        }
        None
    }

    // ---- clocks ----

    /// Changes a node's wall clock by `by` milliseconds.
    pub fn jump_clock(&mut self, node: usize, by: i64) {
        self.nodes[node].clocks.jump(self.at, by);
        let kind = if by < 0 { "clocks set back" } else { "clocks set ahead" };
        self.clock_seen(node, kind, format!("the wall clock of n{} jumps by {by} ms", node + 1));
    }

    /// Lets both clocks of a node drift by `ppm`; positive values are fast.
    pub fn drift_clock(&mut self, node: usize, ppm: i64) {
        self.nodes[node].clocks.drift(self.at, ppm);
        self.clock_seen(node, "drifting clocks", format!("the clocks of n{} drift by {ppm} ppm", node + 1));
    }

    // ---- clones ----

    /// Starts a second machine with the same identity from a copy of a node's disk, and returns its index. Peers stay
    /// connected to the first machine until [`World::flip_clone`].
    pub fn clone_node(&mut self, node: usize) -> usize {
        let twin = self.nodes.len();
        let copied = &self.nodes[node];
        let mut own = copied.rng.clone();
        own.set_stream(TWIN_STREAMS + twin as u64);
        self.nodes.push(copied.twin(own, self.at));
        self.network.join(node);
        self.monitor.model.node(twin, self.nodes[twin].id());
        self.lost_shares.insert(node);
        // The clone can reach its peers at once; `flip_clone` changes which machine they reach.
        self.monitor.coverage.count("clones");
        self.observe(Observation::Cloned { node, twin });
        self.trace.note(self.at, format!("n{} is a copy of n{} and runs at the same time", twin + 1, node + 1));
        self.start(twin);
        twin
    }

    /// Connects each of these peers to the other machine of a cloned identity.
    pub fn flip_clone(&mut self, twin: usize, peers: &[usize]) {
        let id = self.nodes[twin].id();
        let Some(first) = self.index_of(&id) else { return };
        for peer in peers.iter().copied().filter(|peer| *peer != first) {
            let old = self.route(peer, &id).unwrap_or(first);
            let new = if old == first { twin } else { first };
            self.reset_link(peer, old);
            self.routes.insert((peer, id), new);
            self.links_of(peer);
        }
        self.trace
            .note(self.at, format!("connections of {} flip between n{} and its copy", Self::names(peers), first + 1));
    }

    /// Switches off the second machine of a cloned identity permanently. Statements that it acknowledged but never sent
    /// are lost.
    pub fn retire_clone(&mut self, twin: usize) {
        if self.nodes[twin].disk.is_empty() {
            return;
        }
        let id = self.nodes[twin].id();
        // Peers that were connected to it notice, and connect to the other machine.
        let peers = self.routes.iter().filter(|((_, to), machine)| *to == id && **machine == twin);
        for peer in peers.map(|((peer, _), _)| *peer).collect::<Vec<_>>() {
            self.reset_link(peer, twin);
        }
        self.crash(twin);
        self.nodes[twin].doom = None;
        self.routes.retain(|(_, to), _| *to != id);
        self.nodes[twin].disk = Disk::default();
        self.stop_expecting(twin);
        self.trace.note(self.at, format!("n{} is switched off permanently", twin + 1));
        (0..self.nodes.len()).for_each(|node| self.links_of(node));
    }
}

//! Frames and connections between nodes.

use keymesh_mesh::relay::{Outgoing, Received, is_relayed};
use keymesh_mesh::repair::RepairFrame;

use super::*;

impl World {
    pub(super) fn transmit(&mut self, from: usize, to: &NodeId, channel: Channel, bytes: Vec<u8>) {
        self.trace.event(self.at, "send", from, &[to.as_bytes(), &bytes]);
        if channel == Channel::Spread {
            self.observe(Observation::Spread { from, to: *to, frame: &bytes });
        }
        if channel == Channel::Repair {
            self.inspect_repair(&bytes);
        }
        if *to == self.nodes[from].id() {
            self.schedule(0, Event::Frame { from, to: from, channel, bytes });
            return;
        }
        let Some(place) = self.route(from, to) else { return };
        if !self.nodes[from].running.as_ref().is_some_and(|running| running.linked.contains(to)) {
            return self.detour(from, place, channel, &bytes);
        }
        let arrivals = self.network.carry(self.at, from, place, channel, bytes, &mut self.nodes[from].rng);
        for Arrival { delay, channel, bytes } in arrivals {
            self.schedule(delay, Event::Frame { from, to: place, channel, bytes });
        }
    }

    pub(super) fn arrive(&mut self, from: usize, to: usize, channel: Channel, bytes: Vec<u8>) {
        let sender = self.nodes[from].id();
        let open = from == to
            || (self.network.reaches(from, to)
                && self.route(to, &sender) == Some(from)
                && self.nodes[to].running.as_ref().is_some_and(|running| running.linked.contains(&sender)));
        if !open {
            return;
        }
        self.trace.event(self.at, "frame", to, &[sender.as_bytes(), &bytes]);
        self.deliver(from, to, channel, bytes);
    }

    /// Passes a frame to a node, which came over a connection or through a relay.
    pub fn deliver(&mut self, from: usize, to: usize, channel: Channel, bytes: Vec<u8>) {
        if !self.lets_through(to, from, channel, &bytes) {
            return;
        }
        let sender = self.nodes[from].id();
        match channel {
            Channel::Spread | Channel::Compare | Channel::Ballots => {
                self.pass_input(to, Input::Spread { from: sender, frame: bytes })
            }
            Channel::Custody => match CustodyMessage::from_frame(&bytes) {
                Ok(message) => self.custody(to, sender, message),
                Err(_) if self.is_byzantine(from) => {}
                Err(error) => self.violation(format!("n{} sent an unreadable message: {error}", from + 1)),
            },
            Channel::Repair => {
                if RepairFrame::from_bytes(&bytes).is_ok_and(|frame| !frame.envelopes.is_empty()) {
                    self.monitor.coverage.count("steps of repairs");
                }
                self.pass_input(to, Input::Repair { from: sender, frame: bytes });
            }
            Channel::Relay => self.relay(from, to, &bytes),
        }
    }

    /// Sends a frame through peers of both nodes, because there is no connection.
    fn detour(&mut self, from: usize, to: usize, channel: Channel, frame: &[u8]) {
        if !self.has_relays || !is_relayed(channel) {
            return;
        }
        let (card, now) = (self.nodes[to].card.clone(), self.nodes[from].now(self.at));
        let Node { running, rng, .. } = &mut self.nodes[from];
        let Some(Running { relays, linked, .. }) = running else { return };
        let linked: Vec<NodeId> = linked.iter().copied().collect();
        let mut frames = relays.find([card.node], &linked, now.boot, rng);
        frames.extend(relays.pass(&card, channel, frame, &linked, now, rng));
        for Outgoing { to, frame } in frames {
            self.send(from, &to, Channel::Relay, frame);
        }
    }

    /// Handles a frame on the relay channel.
    fn relay(&mut self, from: usize, to: usize, frame: &[u8]) {
        let (sender, now) = (self.nodes[from].id(), self.nodes[to].now(self.at));
        let Some(Running { relays, peers, linked, .. }) = &mut self.nodes[to].running else { return };
        match relays.receive(sender, frame, |node| peers.contains(node), |node| linked.contains(node), now) {
            Ok(Received::Nothing) => {}
            Ok(Received::Send(Outgoing { to: next, frame })) => self.send(to, &next, Channel::Relay, frame),
            Ok(Received::Deliver { from, channel, frame }) => {
                self.monitor.coverage.count("relayed frames");
                if let Some(origin) = self.index_of(&from) {
                    self.deliver(origin, to, channel, frame);
                }
            }
            Err(error) if error.is_fault() && !self.is_byzantine(from) => {
                self.violation(format!("n{} {error}", from + 1));
            }
            Err(_) => {}
        }
    }

    /// Returns the machine that a node reaches under an identity.
    pub(super) fn route(&self, from: usize, to: &NodeId) -> Option<usize> {
        self.routes.get(&(from, *to)).copied().or_else(|| self.index_of(to))
    }

    /// Returns true if two machines can be connected. If one end is a cloned identity, only one of its machines has the
    /// connection.
    fn are_ends(&self, a: usize, b: usize) -> bool {
        let (one, other) = (self.nodes[a].id(), self.nodes[b].id());
        one != other && self.route(a, &other) == Some(b) && self.route(b, &one) == Some(a)
    }

    fn wanted_link(&self, a: usize, b: usize) -> bool {
        let lists = |of: usize, who: usize| {
            self.nodes[of].running.as_ref().is_some_and(|running| running.peers.contains(&self.nodes[who].id()))
        };
        // A one-way link brings no acknowledgements, and neither does a paused machine.
        let answers = !self.nodes[a].is_paused() && !self.nodes[b].is_paused();
        answers && self.network.reaches(a, b) && self.network.reaches(b, a) && lists(a, b) && lists(b, a)
    }

    /// Returns true if both nodes see a connection to each other.
    pub fn is_linked(&self, a: usize, b: usize) -> bool {
        let has = |of: usize, who: usize| {
            self.nodes[of].running.as_ref().is_some_and(|running| running.linked.contains(&self.nodes[who].id()))
        };
        has(a, b) && has(b, a)
    }

    fn linked(&self, a: usize, b: usize) -> bool {
        let has = |of: usize, who: usize| {
            self.nodes[of].running.as_ref().is_some_and(|running| running.linked.contains(&self.nodes[who].id()))
        };
        has(a, b) || has(b, a)
    }

    /// Schedules an update for each connection of a node that should be opened or closed. Nodes notice new reachability
    /// sooner than a lost connection.
    pub(super) fn links_of(&mut self, node: usize) {
        for other in 0..self.nodes.len() {
            if !self.are_ends(node, other) || self.wanted_link(node, other) == self.linked(node, other) {
                continue;
            }
            let delay = if self.linked(node, other) {
                draw::between(&mut self.nodes[node].rng, 500, 3_000)
            } else {
                draw::between(&mut self.nodes[node].rng, 5, 200)
            };
            self.schedule(delay, Event::Link { a: node, b: other });
        }
    }

    pub(super) fn relink(&mut self, a: usize, b: usize) {
        if !self.are_ends(a, b) {
            return;
        }
        let wanted = self.wanted_link(a, b);
        for (of, who) in [(a, b), (b, a)] {
            if self.nodes[of].is_paused() {
                continue;
            }
            let id = self.nodes[who].id();
            let Some(running) = &mut self.nodes[of].running else { continue };
            if wanted && running.linked.insert(id) {
                self.trace.event(self.at, "up", of, &[id.as_bytes()]);
                self.pass_input(of, Input::PeerUp(id));
                self.pass_input(of, Input::Level { peer: id, level: self.level });
            } else if !wanted && running.linked.remove(&id) {
                self.trace.event(self.at, "down", of, &[id.as_bytes()]);
                self.pass_input(of, Input::PeerDown(id));
            }
        }
    }

    /// Lets all nodes announce the newest level to each other, as after the upgrade of the last one.
    pub(crate) fn upgrade(&mut self) {
        self.level = LEVEL;
        self.trace.note(self.at, "every node announces the newest level");
        for of in 0..self.nodes.len() {
            let linked: Vec<NodeId> =
                self.nodes[of].running.iter().flat_map(|running| &running.linked).copied().collect();
            for peer in linked {
                self.pass_input(of, Input::Level { peer, level: LEVEL });
            }
        }
    }

    /// Closes a connection at both ends at once, as a reset does.
    pub(super) fn reset_link(&mut self, a: usize, b: usize) {
        for (of, who) in [(a, b), (b, a)] {
            let id = self.nodes[who].id();
            if let Some(running) = &mut self.nodes[of].running
                && running.linked.remove(&id)
            {
                self.trace.event(self.at, "down", of, &[id.as_bytes()]);
                self.pass_input(of, Input::PeerDown(id));
            }
        }
    }

    // ---- network faults ----

    pub(super) fn names(nodes: &[usize]) -> String {
        nodes.iter().map(|node| format!("n{}", node + 1)).collect::<Vec<_>>().join(" ")
    }

    fn network_changed(&mut self, kind: &str, what: String) {
        self.monitor.coverage.count(kind);
        self.observe(Observation::Network);
        self.trace.note(self.at, what);
        (0..self.nodes.len()).for_each(|node| self.links_of(node));
    }

    /// Disconnects some nodes from all others.
    pub fn cut(&mut self, island: &[usize]) {
        self.network.cut(island);
        self.network_changed("cuts", format!("cut off: {}", Self::names(island)));
    }

    /// Cuts one direction between two nodes. The other direction still works, but the connection does not survive for
    /// long.
    pub fn cut_one_way(&mut self, from: usize, to: usize) {
        self.network.cut_way(from, to);
        self.network_changed("one-way cuts", format!("n{} no longer reaches n{}", from + 1, to + 1));
    }

    /// Lets a node reach only the given others.
    pub fn limit_peers(&mut self, node: usize, others: &[usize]) {
        self.network.leave_only(node, others);
        self.network_changed("nodes left with some", format!("n{} reaches only {}", node + 1, Self::names(others)));
    }

    /// Takes down the network of a zone: its nodes reach no others, not even each other.
    pub fn lose_zone(&mut self, zone: &str) {
        let gone = self.network.lose(|location| location.zone == zone);
        self.network_changed("zones lost", format!("zone {zone} is lost: {}", Self::names(&gone)));
    }

    /// Takes down the network of all zones of a provider.
    pub fn lose_provider(&mut self, provider: &str) {
        let gone = self.network.lose(|location| location.provider == provider);
        self.network_changed("providers lost", format!("provider {provider} is lost: {}", Self::names(&gone)));
    }

    /// Lets a link flap: it is up for `up` milliseconds of every `period`.
    pub fn flap(&mut self, a: usize, b: usize, period: u64, up: u64) {
        self.network.advance(self.at);
        self.network.flap(Flap { a, b, period, up });
        let what = format!("the link of n{} and n{} flaps: up {up} of every {period} ms", a + 1, b + 1);
        self.network_changed("flapping links", what);
        self.schedule_flap();
    }

    /// Clogs one direction between two nodes: frames sent in the next `span` milliseconds arrive after that time.
    pub fn clog(&mut self, from: usize, to: usize, span: u64) {
        self.network.advance(self.at);
        self.network.clog(from, to, span);
        let what = format!("the way from n{} to n{} is clogged for {span} ms", from + 1, to + 1);
        self.network_changed("clogged ways", what);
    }

    /// Heals all partitions and other link faults.
    pub fn heal(&mut self) {
        self.network.heal();
        self.network_changed("heals", "healed".to_owned());
    }

    fn schedule_flap(&mut self) {
        let next = self.network.next_turn();
        if let Some(next) = next.filter(|_| next != self.turn) {
            self.turn = Some(next);
            self.schedule(next - self.at, Event::Turn);
        }
    }

    pub(super) fn flap_links(&mut self) {
        if self.turn != Some(self.at) {
            return;
        }
        self.network.advance(self.at);
        (0..self.nodes.len()).for_each(|node| self.links_of(node));
        self.schedule_flap();
    }
}

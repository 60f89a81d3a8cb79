//! Runs the real gossip protocol of up to a thousand nodes on lightweight replicas, under one seed.
//!
//! Every node runs [`keymesh_mesh::gossip::Gossip`] with real frames and signature checks. Only the replicas below are
//! simplified: a document is a set of shared statements, and its state is a sum over their ids. The network connects
//! all nodes, with latency by distance ([`super::geography`]) and an uplink of 100 Mbit/s for every node. It loses no
//! frames, because the other simulations cover that. Computing takes no virtual time.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use keymesh_mesh::gossip::{Action, Gossip, GossipLimits, Inventory};
use keymesh_wire::body::{Body, MeshGenesis, Person, Revocation, Subject};
use keymesh_wire::ids::{BlobHash, DocumentId, NodeId, Nonce, StatementId};
use keymesh_wire::limits;
use keymesh_wire::secret::Secret32;
use keymesh_wire::sign::Identity;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::{BootTime, WallTime};
use rand_chacha::ChaCha20Rng;
use rand_core::{Rng, SeedableRng};

use super::geography;
use super::tally::Tally;
use crate::draw;
use crate::node::EPOCH;

/// Capacity of a node's uplink in bytes per millisecond: 100 Mbit/s.
const UPLINK: u64 = 12_500;
/// Maximum time until a link is restored after a partition, in microseconds.
const RELINK: u64 = 500_000;

/// The data of a lightweight node.
#[derive(Debug, Default)]
struct SimpleReplica {
    document: Option<DocumentId>,
    statements: BTreeMap<StatementId, Rc<CheckedStatement>>,
    heights: BTreeMap<StatementId, u64>,
    digest: [u8; 32],
    heads: Vec<StatementId>,
}

impl SimpleReplica {
    fn insert(&mut self, statement: Rc<CheckedStatement>) {
        for (sum, byte) in self.digest.iter_mut().zip(statement.id().as_bytes()) {
            *sum ^= byte;
        }
        let height = statement.parents().iter().filter_map(|parent| self.heights.get(parent)).max();
        self.heights.insert(statement.id(), height.map_or(0, |height| height + 1));
        self.heads.retain(|head| !statement.parents().contains(head));
        self.heads.push(statement.id());
        self.statements.insert(statement.id(), statement);
    }
}

impl Inventory for SimpleReplica {
    fn documents(&self) -> Vec<DocumentId> {
        self.document.into_iter().collect()
    }
    fn shares(&self, _: &DocumentId, _: &NodeId) -> bool {
        true
    }
    fn holds(&self, document: &DocumentId) -> bool {
        self.document == Some(*document)
    }
    fn contains(&self, _: &DocumentId, id: &StatementId) -> bool {
        self.statements.contains_key(id)
    }
    fn bytes(&self, _: &DocumentId, id: &StatementId) -> Option<Cow<'_, [u8]>> {
        self.statements.get(id).map(|statement| Cow::Borrowed(statement.bytes()))
    }
    fn parents(&self, _: &DocumentId, id: &StatementId) -> Option<&[StatementId]> {
        self.statements.get(id).map(|statement| statement.parents())
    }
    fn ids(&self, _: &DocumentId) -> Vec<StatementId> {
        self.statements.keys().copied().collect()
    }
    fn height(&self, _: &DocumentId, id: &StatementId) -> u64 {
        self.heights.get(id).copied().unwrap_or_default()
    }
    fn digest(&self, _: &DocumentId) -> [u8; 32] {
        self.digest
    }
    fn blob(&self, _: &DocumentId, _: &BlobHash) -> Option<Arc<[u8]>> {
        None
    }
    fn missing_blobs(&self, _: &DocumentId) -> Vec<BlobHash> {
        Vec::new()
    }
}

#[derive(Debug)]
struct Member {
    id: NodeId,
    replica: SimpleReplica,
    gossip: Gossip,
    /// Time at which its uplink becomes free, in microseconds.
    uplink: u64,
    wake: Option<u64>,
}

#[derive(Debug)]
enum Event {
    Frame { from: usize, to: usize, bytes: Vec<u8> },
    Wake { node: usize },
    Link { a: usize, b: usize },
}

/// The progress of a statement.
#[derive(Debug, Clone, Copy)]
struct Reach {
    /// Number of nodes that have it.
    nodes: usize,
    /// Time at which 99 % of the nodes had it, in microseconds.
    most: Option<u64>,
    /// Time at which all nodes had it.
    all: Option<u64>,
}

/// The mesh in one measurement.
#[derive(Debug)]
pub(crate) struct Swarm {
    /// Traffic since it was last cleared.
    pub tally: Tally,
    rng: ChaCha20Rng,
    author: Identity,
    document: DocumentId,
    members: Vec<Member>,
    places: BTreeMap<NodeId, usize>,
    reach: BTreeMap<StatementId, Reach>,
    /// Number of submitted statements that some nodes do not have yet.
    incomplete: usize,
    agenda: BTreeMap<(u64, u64), Event>,
    scheduled: u64,
    at: u64,
    is_cut: bool,
    /// Nodes' reports of misbehaving peers; there should be none.
    pub reports: Vec<String>,
}

impl Swarm {
    /// Creates a mesh of `nodes` that all have the same `history` of statements and are not connected yet.
    ///
    /// # Panics
    /// Panics if a statement is invalid, which is a bug in this file.
    pub fn new(seed: u64, nodes: usize, history: usize) -> Self {
        let mut rng = ChaCha20Rng::seed_from_u64(seed);
        let author = Identity::from_seed(Secret32::random(&mut rng));
        let founders = vec![Person { principal: author.principal(), name: "ada".into() }];
        let salt = Nonce::from_bytes(random(&mut rng));
        let genesis = Body::MeshGenesis(MeshGenesis { name: "north".into(), founders, endorsements: 1, salt });
        let genesis = CheckedStatement::sign(&genesis, None, Vec::new(), WallTime(EPOCH), &author)
            .expect("a genesis in its limits");
        let document = genesis.document();
        let members: Vec<Member> = (0..nodes)
            .map(|_| {
                let id = NodeId::from_bytes(random(&mut rng));
                let replica = SimpleReplica { document: Some(document), ..SimpleReplica::default() };
                Member { id, replica, gossip: Gossip::new(id, GossipLimits::default()), uplink: 0, wake: None }
            })
            .collect();
        let places = members.iter().enumerate().map(|(place, member)| (member.id, place)).collect();
        let mut swarm = Self {
            tally: Tally::new(nodes),
            rng,
            author,
            document,
            members,
            places,
            reach: BTreeMap::new(),
            incomplete: 0,
            agenda: BTreeMap::new(),
            scheduled: 0,
            at: 0,
            is_cut: false,
            reports: Vec::new(),
        };
        swarm.seed(genesis);
        for number in 0..history {
            let mut parents = swarm.members[0].replica.heads.clone();
            // The author of every fourth statement has not seen all heads.
            if number % 4 == 0 {
                parents.truncate(1);
            }
            let statement = swarm.statement(parents);
            swarm.seed(statement);
        }
        swarm
    }

    fn seed(&mut self, statement: CheckedStatement) {
        let statement = Rc::new(statement);
        self.members.iter_mut().for_each(|member| member.replica.insert(statement.clone()));
    }

    fn statement(&mut self, mut parents: Vec<StatementId>) -> CheckedStatement {
        parents.sort_unstable();
        parents.truncate(limits::PARENTS);
        let agent = NodeId::from_bytes(random(&mut self.rng));
        let body = Body::Revoke(Revocation { subject: Subject::Agent(agent), reason: "the key was found".into() });
        let at = WallTime(EPOCH + self.at / 1000);
        CheckedStatement::sign(&body, Some(self.document), parents, at, &self.author)
            .expect("a revocation in its limits")
    }

    /// Returns the virtual microseconds since the start.
    pub fn at(&self) -> u64 {
        self.at
    }

    /// Returns a random node.
    pub fn any(&mut self) -> usize {
        draw::place(&mut self.rng, self.members.len())
    }

    /// Connects all pairs of nodes within half a second.
    pub fn connect(&mut self) {
        self.link(|_, _| true);
    }

    fn link(&mut self, which: impl Fn(usize, usize) -> bool) {
        for b in 0..self.members.len() {
            for a in 0..b {
                if which(a, b) {
                    let delay = draw::between(&mut self.rng, 0, RELINK);
                    self.schedule(delay, Event::Link { a, b });
                }
            }
        }
    }

    /// Separates the overseas nodes from the rest. Both ends of every link notice at once.
    pub fn cut(&mut self) {
        self.is_cut = true;
        for place in 0..self.members.len() {
            for other in (0..self.members.len()).filter(|other| geography::is_far(place) != geography::is_far(*other)) {
                let peer = self.members[other].id;
                self.members[place].gossip.peer_down(peer);
            }
        }
    }

    /// Heals the partition; its links are restored within half a second.
    pub fn heal(&mut self) {
        self.is_cut = false;
        self.link(|a, b| geography::is_far(a) != geography::is_far(b));
    }

    fn now(&self) -> BootTime {
        BootTime(1000 + self.at / 1000)
    }

    fn schedule(&mut self, delay: u64, event: Event) {
        self.scheduled += 1;
        self.agenda.insert((self.at + delay, self.scheduled), event);
    }

    /// Returns a random node on one side of the partition, or any node if that side is empty.
    pub(crate) fn any_on(&mut self, far: bool) -> usize {
        let side: Vec<usize> = (0..self.members.len()).filter(|place| geography::is_far(*place) == far).collect();
        if side.is_empty() { self.any() } else { side[draw::place(&mut self.rng, side.len())] }
    }

    /// Submits a revocation to a node, with all heads of the node as parents. Returns the size of its envelope.
    pub fn submit(&mut self, node: usize) -> u64 {
        let mut heads = self.members[node].replica.heads.clone();
        heads.truncate(limits::PARENTS);
        let statement = self.statement(heads);
        let length = statement.bytes().len() as u64;
        self.reach.insert(statement.id(), Reach { nodes: 0, most: None, all: None });
        self.incomplete += 1;
        self.insert(node, statement, None);
        self.rewake(node);
        length
    }

    /// Stops tracking the statements submitted so far.
    pub(crate) fn forget(&mut self) {
        self.reach.clear();
        self.incomplete = 0;
    }

    /// Returns the times at which the last of the submitted statements had reached 99 % and all of the nodes, or `None`
    /// if they are still spreading.
    pub(crate) fn complete(&self) -> Option<(u64, u64)> {
        if self.incomplete > 0 {
            return None;
        }
        let most: Option<Vec<u64>> = self.reach.values().map(|reach| reach.most).collect();
        let all: Option<Vec<u64>> = self.reach.values().map(|reach| reach.all).collect();
        Some((most?.into_iter().max()?, all?.into_iter().max()?))
    }

    fn insert(&mut self, node: usize, statement: CheckedStatement, from: Option<NodeId>) {
        let (nodes, at, now) = (self.members.len(), self.at, self.now());
        if let Some(reach) = self.reach.get_mut(&statement.id()) {
            reach.nodes += 1;
            if reach.nodes * 100 >= nodes * 99 {
                reach.most.get_or_insert(at);
            }
            if reach.nodes == nodes {
                reach.all = Some(at);
                self.incomplete -= 1;
            }
        }
        let statement = Rc::new(statement);
        let Member { replica, gossip, .. } = &mut self.members[node];
        replica.insert(statement.clone());
        let actions = gossip.inserted(&statement, from, replica, now, &mut self.rng);
        self.carry_out(node, actions);
    }

    fn carry_out(&mut self, node: usize, actions: Vec<Action>) {
        for action in actions {
            match action {
                Action::Send { to, frame } => self.send(node, to, frame),
                Action::Take(from, statement) => self.insert(node, statement, Some(from)),
                Action::TakeBlob { .. } => {}
                Action::Misbehaved { peer, what } => {
                    let peer = self.places.get(&peer).copied().unwrap_or(usize::MAX);
                    self.reports.push(format!("n{node} says that n{peer} {what}"));
                }
            }
        }
    }

    fn send(&mut self, from: usize, to: NodeId, bytes: Vec<u8>) {
        let Some(to) = self.places.get(&to).copied() else { return };
        self.tally.sent(from, &bytes);
        let begins = self.members[from].uplink.max(self.at);
        let gone = begins + (bytes.len() as u64 * 1000).div_ceil(UPLINK);
        self.members[from].uplink = gone;
        let delay = gone - self.at + geography::latency(from, to, &mut self.rng);
        self.schedule(delay, Event::Frame { from, to, bytes });
    }

    /// Advances time until `done` returns true, by at most `span` microseconds. Returns false on timeout.
    pub fn run_until(&mut self, span: u64, mut done: impl FnMut(&Self) -> bool) -> bool {
        let end = self.at + span;
        while !done(self) {
            let Some(entry) = self.agenda.first_entry().filter(|entry| entry.key().0 <= end) else {
                self.at = end;
                return false;
            };
            let ((at, _), event) = entry.remove_entry();
            self.at = at;
            self.handle(event);
        }
        true
    }

    /// Advances time by `span` microseconds.
    pub fn run(&mut self, span: u64) {
        self.run_until(span, |_| false);
    }

    fn is_separated(&self, a: usize, b: usize) -> bool {
        self.is_cut && geography::is_far(a) != geography::is_far(b)
    }

    fn handle(&mut self, event: Event) {
        let now = self.now();
        match event {
            Event::Frame { from, to, bytes } => {
                if self.is_separated(from, to) {
                    return;
                }
                let sender = self.members[from].id;
                let Member { replica, gossip, .. } = &mut self.members[to];
                let actions = gossip.receive(sender, &bytes, replica, now, &mut self.rng);
                self.carry_out(to, actions);
                self.rewake(to);
            }
            Event::Wake { node } => {
                if self.members[node].wake != Some(self.at) {
                    return;
                }
                let Member { replica, gossip, wake, .. } = &mut self.members[node];
                *wake = None;
                let actions = gossip.tick(replica, now, &mut self.rng);
                self.carry_out(node, actions);
                self.rewake(node);
            }
            Event::Link { a, b } => {
                if self.is_separated(a, b) {
                    return;
                }
                for (node, peer) in [(a, b), (b, a)] {
                    let peer = self.members[peer].id;
                    self.members[node].gossip.peer_up(peer, now);
                    self.rewake(node);
                }
            }
        }
    }

    fn rewake(&mut self, node: usize) {
        let Some(boot) = self.members[node].gossip.next_wake() else { return };
        // Wait at least a millisecond; otherwise, a core that wants to be woken at once would stop time.
        let wanted = (boot.0.saturating_sub(1000) * 1000).max(self.at + 1000 - self.at % 1000);
        let earlier = self.members[node].wake.is_some_and(|wake| wake <= wanted);
        if !earlier {
            self.members[node].wake = Some(wanted);
            self.schedule(wanted - self.at, Event::Wake { node });
        }
    }
}

fn random<const N: usize>(rng: &mut impl Rng) -> [u8; N] {
    let mut bytes = [0; N];
    rng.fill_bytes(&mut bytes);
    bytes
}

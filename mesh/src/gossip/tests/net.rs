//! A network of a few nodes from one seed, with real statements and gossip, and simple maps as replicas.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use keymesh_wire::body::{Body, EditOp, MeshGenesis, NewVersion, Person, WrappedVersion};
use keymesh_wire::ids::{BlobHash, DocumentId, KeyId, KeyringId, NodeId, Nonce, PrincipalId, StatementId, VersionId};
use keymesh_wire::limits;
use keymesh_wire::sign::Identity;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::{BootTime, WallTime};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use sha2::{Digest, Sha256};

use crate::gossip::push::named_blob;
use crate::gossip::{Action, Gossip, GossipLimits, Inventory, Misbehaviour, NeededBy, greeting};

#[derive(Default)]
pub(crate) struct Doc {
    pub statements: BTreeMap<StatementId, CheckedStatement>,
    pub blobs: BTreeMap<BlobHash, Vec<u8>>,
    /// The ids in the order of insertion.
    pub order: Vec<StatementId>,
    pub heights: BTreeMap<StatementId, u64>,
    pub digest: [u8; 32],
}

/// The documents of a node. All nodes may hold a document that is missing in `placed`.
#[derive(Default)]
pub struct Replica {
    pub docs: BTreeMap<DocumentId, Doc>,
    pub placed: BTreeMap<DocumentId, BTreeSet<NodeId>>,
    /// Changes the digest of the folded state, like a replica that folds differently.
    pub quirk: u8,
    /// Authors whose statements have no effect, so they are sent last.
    pub idle: BTreeSet<PrincipalId>,
    /// Authors whose statements are stored only if something needs them.
    pub full: BTreeSet<PrincipalId>,
    pub voters: BTreeSet<NodeId>,
}

impl Replica {
    pub fn insert(&mut self, statement: &CheckedStatement) {
        let quirk = self.quirk;
        let doc = self.docs.entry(statement.document()).or_default();
        for parent in statement.parents() {
            assert!(doc.statements.contains_key(parent), "a statement is taken after its parents");
        }
        let height = statement.parents().iter().map(|parent| doc.heights[parent] + 1).max().unwrap_or_default();
        doc.heights.insert(statement.id(), height);
        doc.order.push(statement.id());
        let before = doc.statements.insert(statement.id(), statement.clone());
        assert!(before.is_none(), "a statement is taken once");
        // This replaces the fold. It depends only on the set of statements.
        for (byte, of) in doc.digest.iter_mut().zip(statement.id().as_bytes()) {
            *byte ^= of ^ quirk;
        }
    }

    pub fn heads(&self, document: &DocumentId) -> Vec<StatementId> {
        let doc = &self.docs[document];
        let parents: BTreeSet<_> = doc.statements.values().flat_map(|s| s.parents().iter().copied()).collect();
        doc.statements.keys().filter(|id| !parents.contains(*id)).copied().collect()
    }
}

impl Inventory for Replica {
    fn documents(&self) -> Vec<DocumentId> {
        self.docs.keys().copied().collect()
    }
    fn shares(&self, document: &DocumentId, peer: &NodeId) -> bool {
        self.placed.get(document).is_none_or(|nodes| nodes.contains(peer))
    }
    fn has_room(&self, _: &DocumentId, author: &PrincipalId, _: usize, by: NeededBy) -> bool {
        by != NeededBy::Nothing || !self.full.contains(author)
    }
    fn is_voter(&self, _: &DocumentId, node: &NodeId) -> bool {
        self.voters.contains(node)
    }
    fn rank(&self, document: &DocumentId, id: &StatementId) -> u32 {
        let statement = self.docs.get(document).and_then(|doc| doc.statements.get(id));
        u32::from(statement.is_some_and(|statement| self.idle.contains(&statement.author())))
    }
    fn holds(&self, document: &DocumentId) -> bool {
        self.docs.contains_key(document)
    }
    fn contains(&self, document: &DocumentId, id: &StatementId) -> bool {
        self.docs.get(document).is_some_and(|doc| doc.statements.contains_key(id))
    }
    fn bytes(&self, document: &DocumentId, id: &StatementId) -> Option<Cow<'_, [u8]>> {
        Some(Cow::Borrowed(self.docs.get(document)?.statements.get(id)?.bytes()))
    }
    fn id_at(&self, document: &DocumentId, position: u64) -> Option<StatementId> {
        self.docs.get(document)?.order.get(position as usize).copied()
    }
    fn parents(&self, document: &DocumentId, id: &StatementId) -> Option<&[StatementId]> {
        Some(self.docs.get(document)?.statements.get(id)?.parents())
    }
    fn ids(&self, document: &DocumentId) -> Vec<StatementId> {
        self.docs.get(document).into_iter().flat_map(|doc| doc.statements.keys().copied()).collect()
    }
    fn height(&self, document: &DocumentId, id: &StatementId) -> u64 {
        self.docs.get(document).and_then(|doc| doc.heights.get(id)).copied().unwrap_or_default()
    }
    fn digest(&self, document: &DocumentId) -> [u8; 32] {
        self.docs.get(document).map(|doc| doc.digest).unwrap_or_default()
    }
    fn blob(&self, document: &DocumentId, hash: &BlobHash) -> Option<Arc<[u8]>> {
        Some(self.docs.get(document)?.blobs.get(hash)?.as_slice().into())
    }
    fn missing_blobs(&self, document: &DocumentId) -> Vec<BlobHash> {
        let Some(doc) = self.docs.get(document) else { return Vec::new() };
        let named: BTreeSet<_> = doc.statements.values().flat_map(named_blob).collect();
        named.into_iter().filter(|hash| !doc.blobs.contains_key(hash)).collect()
    }
}

pub struct Node {
    pub id: NodeId,
    pub replica: Replica,
    pub gossip: Gossip,
    /// True if the node inserts no statement from peers.
    pub refuses: bool,
}

/// Network conditions for frames.
#[derive(Clone, Copy)]
pub(crate) struct Weather {
    pub loss: u64,
    pub twice: u64,
    pub delay_ms: u64,
}

pub(crate) const FAIR: Weather = Weather { loss: 0, twice: 0, delay_ms: 10 };

pub(crate) struct Net {
    pub nodes: Vec<Node>,
    pub now: BootTime,
    pub rng: ChaCha8Rng,
    pub weather: Weather,
    pub cut: BTreeSet<(usize, usize)>,
    pub bytes: u64,
    pub largest: usize,
    pub frames: Vec<Vec<u8>>,
    pub misbehaved: Vec<(usize, NodeId, Misbehaviour)>,
    pub trace: Sha256,
    queue: BTreeMap<(BootTime, u64), (usize, usize, Vec<u8>)>,
    serial: u64,
    pub author: Identity,
}

impl Net {
    pub fn new(count: usize, seed: u64, limits: &GossipLimits) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let author = Identity::generate(&mut rng);
        let nodes = (0..count)
            .map(|_| {
                let id = Identity::generate(&mut rng).principal();
                let gossip = Gossip::new(id, limits.clone());
                Node { id, replica: Replica::default(), gossip, refuses: false }
            })
            .collect();
        Self {
            nodes,
            now: BootTime(1000),
            rng,
            weather: FAIR,
            cut: BTreeSet::new(),
            bytes: 0,
            largest: 0,
            frames: Vec::new(),
            misbehaved: Vec::new(),
            trace: Sha256::new(),
            queue: BTreeMap::new(),
            serial: 0,
            author,
        }
    }

    pub fn ids(&self) -> Vec<NodeId> {
        self.nodes.iter().map(|node| node.id).collect()
    }

    pub fn connect(&mut self) {
        for a in 0..self.nodes.len() {
            for b in 0..self.nodes.len() {
                self.up(a, b);
            }
        }
    }

    fn up(&mut self, a: usize, b: usize) {
        let peer = self.nodes[b].id;
        self.nodes[a].gossip.peer_up(peer, self.now);
        self.send(a, peer, greeting());
    }

    /// Separates the nodes below `at` from the others.
    pub fn split(&mut self, at: usize) {
        for a in 0..at {
            for b in at..self.nodes.len() {
                for (a, b) in [(a, b), (b, a)] {
                    self.cut.insert((a, b));
                    let peer = self.nodes[b].id;
                    self.nodes[a].gossip.peer_down(peer);
                }
            }
        }
    }

    pub fn heal(&mut self) {
        for (a, b) in std::mem::take(&mut self.cut) {
            self.up(a, b);
        }
    }

    pub fn genesis(&mut self) -> CheckedStatement {
        let founders = vec![Person { principal: self.author.principal(), name: "ada".into() }];
        let salt = Nonce::from_bytes(self.random());
        let body = Body::MeshGenesis(MeshGenesis { name: "north".into(), founders, endorsements: 1, salt });
        CheckedStatement::sign(&body, None, Vec::new(), WallTime(1), &self.author).expect("the genesis holds")
    }

    pub fn edit(&mut self, document: DocumentId, mut parents: Vec<StatementId>) -> CheckedStatement {
        parents.sort_unstable();
        parents.truncate(limits::PARENTS);
        let value = format!("{:x}", self.rng.next_u64());
        let body = Body::Edit(vec![EditOp::Put { path: vec!["note".into()], value }]);
        CheckedStatement::sign(&body, Some(document), parents, WallTime(2), &self.author).expect("the edit holds")
    }

    pub fn version(
        &mut self,
        document: DocumentId,
        mut parents: Vec<StatementId>,
    ) -> (CheckedStatement, BlobHash, Vec<u8>) {
        parents.sort_unstable();
        parents.truncate(limits::PARENTS);
        let blob: [u8; 80] = self.random();
        let ciphertext = BlobHash::from_bytes(Sha256::digest(blob).into());
        let version = WrappedVersion {
            version: VersionId::from_bytes([1; 16]),
            generation: 1,
            ciphertext,
            opened: None,
            origin: None,
            envelope: None,
        };
        let (key, keyring) = (KeyId::from_bytes([2; 32]), KeyringId::from_bytes([3; 32]));
        let body = Body::AddVersion(NewVersion { key, keyring, version });
        let statement =
            CheckedStatement::sign(&body, Some(document), parents, WallTime(3), &self.author).expect("it holds");
        (statement, ciphertext, blob.to_vec())
    }

    fn random<const N: usize>(&mut self) -> [u8; N] {
        let mut bytes = [0; N];
        self.rng.fill_bytes(&mut bytes);
        bytes
    }

    /// Inserts a statement into these replicas without gossip.
    pub fn seed(&mut self, nodes: impl IntoIterator<Item = usize>, statement: &CheckedStatement) {
        for node in nodes {
            self.nodes[node].replica.insert(statement);
        }
    }

    /// Creates a genesis and `count` edits, each based on a recent one, in the replicas of `nodes`.
    pub fn history(&mut self, nodes: &[usize], count: usize) -> DocumentId {
        let genesis = self.genesis();
        let document = genesis.document();
        self.seed(nodes.iter().copied(), &genesis);
        let mut recent = vec![genesis.id()];
        for _ in 0..count {
            let pick = (self.rng.next_u64() % recent.len() as u64) as usize;
            let edit = self.edit(document, vec![recent[pick]]);
            self.seed(nodes.iter().copied(), &edit);
            recent.push(edit.id());
            if recent.len() > 4 {
                recent.remove(0);
            }
        }
        document
    }

    /// Submits a statement at `node`.
    pub fn submit(&mut self, node: usize, statement: &CheckedStatement) {
        let Node { replica, gossip, .. } = &mut self.nodes[node];
        replica.insert(statement);
        let actions = gossip.inserted(statement, None, replica, self.now, &mut self.rng);
        self.apply(node, actions);
    }

    /// Stores a ciphertext at `node` after its statement.
    pub(crate) fn store_blob(&mut self, node: usize, document: DocumentId, hash: BlobHash, blob: Vec<u8>) {
        let Node { replica, gossip, .. } = &mut self.nodes[node];
        replica.docs.entry(document).or_default().blobs.insert(hash, blob);
        let actions = gossip.blob_inserted(document, hash, None, replica, self.now, &mut self.rng);
        self.apply(node, actions);
    }

    pub(crate) fn submit_edit(&mut self, node: usize, document: DocumentId) -> StatementId {
        let heads = self.nodes[node].replica.heads(&document);
        let edit = self.edit(document, heads);
        self.submit(node, &edit);
        edit.id()
    }

    /// Delivers a frame to `node` as if it came from `from`, and returns the immediate actions of the node.
    pub(crate) fn inject(&mut self, from: NodeId, node: usize, frame: &[u8]) -> Vec<Action> {
        let Node { replica, gossip, .. } = &mut self.nodes[node];
        let actions = gossip.receive(from, frame, replica, self.now, &mut self.rng);
        self.apply(node, actions.clone());
        actions
    }

    fn apply(&mut self, at: usize, actions: Vec<Action>) {
        self.trace.update(format!("{:?} {at} {actions:?}", self.now));
        for action in actions {
            match action {
                Action::Send { to, frame } => self.send(at, to, frame),
                Action::Take(..) if self.nodes[at].refuses => {}
                Action::Take(from, statement) => {
                    let Node { replica, gossip, .. } = &mut self.nodes[at];
                    replica.insert(&statement);
                    let more = gossip.inserted(&statement, Some(from), replica, self.now, &mut self.rng);
                    self.apply(at, more);
                }
                Action::TakeBlob { document, hash, bytes, from } => {
                    let Node { replica, gossip, .. } = &mut self.nodes[at];
                    replica.docs.entry(document).or_default().blobs.insert(hash, bytes);
                    let more = gossip.blob_inserted(document, hash, Some(from), replica, self.now, &mut self.rng);
                    self.apply(at, more);
                }
                Action::Misbehaved { peer, what } => self.misbehaved.push((at, peer, what)),
            }
        }
    }

    fn send(&mut self, from: usize, to: NodeId, frame: Vec<u8>) {
        self.bytes += frame.len() as u64;
        self.largest = self.largest.max(frame.len());
        self.frames.push(frame.clone());
        let Some(to) = self.nodes.iter().position(|node| node.id == to) else { return };
        if self.cut.contains(&(from, to)) || self.rng.next_u64() % 100 < self.weather.loss {
            return;
        }
        let copies = if self.rng.next_u64() % 100 < self.weather.twice { 2 } else { 1 };
        for _ in 0..copies {
            let delay = 1 + self.rng.next_u64() % self.weather.delay_ms;
            self.serial += 1;
            self.queue.insert((BootTime(self.now.0 + delay), self.serial), (from, to, frame.clone()));
        }
    }

    /// Advances time by `ms` milliseconds.
    pub fn run(&mut self, ms: u64) {
        let end = BootTime(self.now.0 + ms);
        loop {
            let frame = self.queue.keys().next().map(|(at, _)| *at);
            let wake = self.nodes.iter().filter_map(|node| node.gossip.next_wake()).min();
            let Some(next) = frame.into_iter().chain(wake).min().filter(|at| *at <= end) else { break };
            self.now = self.now.max(next);
            if frame == Some(next) {
                let Some((_, (from, to, frame))) = self.queue.pop_first() else { continue };
                if !self.cut.contains(&(from, to)) {
                    self.inject(self.nodes[from].id, to, &frame);
                }
                continue;
            }
            for at in 0..self.nodes.len() {
                let Node { replica, gossip, .. } = &mut self.nodes[at];
                if gossip.next_wake().is_some_and(|wake| wake <= self.now) {
                    let actions = gossip.tick(replica, self.now, &mut self.rng);
                    self.apply(at, actions);
                    let wake = self.nodes[at].gossip.next_wake();
                    assert!(wake.is_none_or(|wake| wake > self.now), "a tick leaves nothing due");
                }
            }
        }
        self.now = end;
    }

    /// Runs until all nodes hold the same statements and ciphertexts of `document`, for at most `ms`. Returns the time
    /// that it took.
    pub(crate) fn run_until_equal(&mut self, document: DocumentId, ms: u64) -> Option<u64> {
        for passed in (0..ms).step_by(10) {
            if self.equal(document) {
                return Some(passed);
            }
            self.run(10);
        }
        self.equal(document).then_some(ms)
    }

    pub fn equal(&self, document: DocumentId) -> bool {
        let ids: BTreeSet<_> = self.nodes.iter().map(|node| node.replica.ids(&document)).collect();
        ids.len() == 1 && self.nodes.iter().all(|node| node.replica.missing_blobs(&document).is_empty())
    }
}

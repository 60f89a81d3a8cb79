//! Gossip: delivers statements and ciphertexts to every node that may hold them.
//!
//! Guarantee: as long as peers stay connected and answer at all, replicas that share a document end up with the same
//! statements (the first half of I3; the fold is the other). This holds whatever is lost, repeated or reordered in
//! transit, and whatever any single peer does.
//!
//! Pushing makes gossip fast. A small statement that is submitted here goes to all peers at once; a larger one goes to
//! a few, and its id to the rest. Peers pull what they lack. Anti-entropy makes gossip reliable. A node compares
//! digests with each peer that connects, and with a few peers in turn every few seconds. If they differ, range-based
//! set reconciliation (Meyer, "Range-Based Set Reconciliation", 2022; the `negentropy` protocol) finds both
//! differences. Each side then streams what the other lacks in causal order, in chunks that the receiver paces. Equal
//! ids with different folded state are reported, because that is a fault, not a delay.
//!
//! A document's bytes go only to peers for which [`Inventory::shares`] returns true. Every list, queue and rate is
//! bounded per peer ([`GossipLimits`]), so that a flood from one peer does not affect the others. Each signature is
//! verified here once. The fold decides whether a statement has any authority (I2). Statements without authority spread,
//! too, but only as many of an author as the replica has room for ([`Inventory::has_room`]).
//!
//! Out of scope: connections and the identities of peers (the transport authenticates `from`), storage, and carrying
//! out the [`Action`]s.

mod action;
mod active_syncs;
mod blobs;
mod causal_order;
mod compare;
mod comparison;
mod fetch_queue;
mod inventory;
mod limits;
mod message;
mod meter;
mod orphan_pool;
mod peek;
mod peer;
mod push;
mod reconcile;
mod refused;
mod salted;
mod session;
mod step;
mod sync_schedule;
mod tail;

#[cfg(test)]
mod tests;

#[cfg(test)]
pub(crate) use message::{FrameError, LACKING};
use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::ids::{BlobHash, DocumentId, NodeId, PrincipalId, StatementId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::{BootTime, Millis};
use rand_core::CryptoRng;

pub(crate) use action::Flood;
pub use action::{Action, Misbehaviour};
pub(crate) use comparison::is_comparison;
pub use comparison::{Comparison, greeting};
pub use inventory::Inventory;
pub(crate) use inventory::NeededBy;
pub use limits::GossipLimits;
pub use message::{DocumentSummary, LIST, Message, SaltedId, Summary, VERSION};
pub use peer::Digests;
pub(crate) use peer::PeerLag;

use active_syncs::ActiveSyncs;
use fetch_queue::FetchQueue;
use meter::Meter;
use orphan_pool::OrphanPool;
use peer::{Peer, QUIET};
use refused::{Refused, RefusedUntil};
use session::{Credit, Session, Stream};
use step::Step;
use sync_schedule::SyncSchedule;

/// The gossip of one node.
///
/// Contract: one thread makes all calls. It carries out every [`Action`] in order before the next call, except that
/// sending may be delayed or fail. It calls [`Gossip::inserted`] once for each statement that the replica inserts,
/// whatever its source, and [`Gossip::tick`] at [`Gossip::next_wake`] or earlier. The same calls with the same random
/// numbers return the same actions.
#[derive(Debug)]
pub struct Gossip {
    me: NodeId,
    limits: GossipLimits,
    peers: BTreeMap<NodeId, Peer>,
    orphans: OrphanPool,
    refused: Refused,
    scan_at: BootTime,
    fetches: FetchQueue<StatementId>,
    blob_fetches: FetchQueue<BlobHash>,
    /// When all documents are next searched for missing ciphertexts.
    blobs_at: BootTime,
    /// Documents with statements that arrived without their ciphertexts. They are searched at `bare_at`.
    bare: BTreeSet<DocumentId>,
    bare_at: BootTime,
    /// Rotates the first peer to request a ciphertext from.
    turn: u32,
    sessions: BTreeMap<(NodeId, DocumentId), Session>,
    streams: BTreeMap<(NodeId, DocumentId), Stream>,
    credits: BTreeMap<(NodeId, DocumentId), Credit>,
    checks: BTreeMap<(NodeId, DocumentId), BootTime>,
    /// A missing statement that a peer announced, with its deadline.
    awaited: BTreeMap<(NodeId, DocumentId), (StatementId, BootTime)>,
    schedule: SyncSchedule,
    syncs: ActiveSyncs,
    /// Statements to announce to a few peers, each with the peers that are known to have it.
    news: BTreeMap<(DocumentId, StatementId), BTreeSet<NodeId>>,
    announce_at: BootTime,
    /// The last summary of each document, valid while its state digest equals that of the replica.
    summaries: BTreeMap<DocumentId, Summary>,
}

/// Time for a peer's greeting to arrive before digests are compared.
const GREETING: Millis = Millis(200);

impl Gossip {
    /// Creates the gossip of node `me`, without peers.
    pub fn new(me: NodeId, limits: GossipLimits) -> Self {
        let never = BootTime(u64::MAX);
        Self {
            me,
            limits: limits.sane(),
            peers: BTreeMap::new(),
            orphans: OrphanPool::default(),
            refused: Refused::default(),
            scan_at: never,
            fetches: FetchQueue::default(),
            blob_fetches: FetchQueue::default(),
            blobs_at: never,
            bare: BTreeSet::new(),
            bare_at: never,
            turn: 0,
            sessions: BTreeMap::new(),
            streams: BTreeMap::new(),
            credits: BTreeMap::new(),
            checks: BTreeMap::new(),
            awaited: BTreeMap::new(),
            schedule: SyncSchedule::default(),
            syncs: ActiveSyncs::default(),
            news: BTreeMap::new(),
            announce_at: never,
            summaries: BTreeMap::new(),
        }
    }

    /// Adds an admitted peer that has connected. Digests are sent at the next tick, or soon after it if other peers
    /// connected just before.
    pub fn peer_up(&mut self, peer: NodeId, now: BootTime) {
        if peer == self.me {
            return;
        }
        if !self.peers.contains_key(&peer) && self.peers.len() >= self.limits.peers {
            let Some(gone) = self.peers.iter().find(|(_, peer)| !peer.up).map(|(id, _)| *id) else { return };
            self.peers.remove(&gone);
        }
        let limits = &self.limits;
        let entry = self.peers.entry(peer).or_insert_with(|| Peer {
            up: true,
            compares: false,
            meter: Meter::new(limits, now),
            flood_reported: None,
            lag: BTreeMap::new(),
            offered: BTreeMap::new(),
        });
        (entry.up, entry.compares) = (true, false);
        // Statements that did not seem to reach it may have been lost with the connection.
        for lag in entry.lag.values_mut() {
            (lag.given, lag.unchanged) = (None, 0);
            lag.quiet_until = lag.quiet_until.min(now.plus(QUIET));
        }
        // Wait for its greeting, after which both use digests by bucket. The other kind costs much more.
        self.schedule.up(peer, now.plus(GREETING));
        self.blobs_at = self.blobs_at.min(now);
    }

    /// Removes a peer that has disconnected. Requests to it go to other peers when they time out. Other peers may still
    /// complete its statements, and its rates stay used up.
    pub fn peer_down(&mut self, peer: NodeId) {
        if let Some(entry) = self.peers.get_mut(&peer) {
            entry.up = false;
        }
        self.schedule.down(&peer);
        self.syncs.remove_peer(&peer);
        self.sessions.retain(|(of, _), _| *of != peer);
        self.streams.retain(|(of, _), _| *of != peer);
        self.credits.retain(|(of, _), _| *of != peer);
        self.checks.retain(|(of, _), _| *of != peer);
        self.awaited.retain(|(of, _), _| *of != peer);
    }

    /// Handles a frame from a connected peer. Frames from other nodes are ignored.
    pub fn receive(
        &mut self,
        from: NodeId,
        frame: &[u8],
        inventory: &impl Inventory,
        now: BootTime,
        rng: &mut impl CryptoRng,
    ) -> Vec<Action> {
        let mut step = Step::new(inventory, now, rng);
        let Some(peer) = self.peers.get_mut(&from).filter(|peer| peer.up) else { return Vec::new() };
        if !peer.meter.frames.take(1, now) || !peer.meter.bytes.take(frame.len() as u64, now) {
            self.flood(from, Flood::Frames, &mut step);
            return step.actions;
        }
        match Message::from_frame(frame) {
            _ if is_comparison(frame) => self.on_comparison(from, frame, &mut step),
            Ok(message) => self.handle(from, message, &mut step),
            Err(error) => step.misbehaved(from, error.into()),
        }
        let mut actions = step.actions;
        if let Some(peer) = self.peers.get_mut(&from) {
            actions.retain(|action| match action {
                // These have their own limits where they are detected.
                Action::Misbehaved { what: Misbehaviour::Flood(_) | Misbehaviour::Diverged { .. }, .. } => true,
                Action::Misbehaved { peer: who, .. } if *who == from => peer.meter.reports.take(1, now),
                Action::Misbehaved { .. } | Action::Send { .. } | Action::Take(..) | Action::TakeBlob { .. } => true,
            });
        }
        actions
    }

    fn handle(&mut self, from: NodeId, message: Message, step: &mut Step<'_, impl Inventory, impl CryptoRng>) {
        match message {
            Message::Push { document, statements, blobs } => {
                let brought = self.receive_statements(from, document, &statements, step);
                self.receive_blobs(from, document, blobs, &brought.named, step);
                self.pull_due(step);
            }
            Message::Announce { document, ids } => self.on_announce(from, document, &ids, step),
            Message::Pull { document, ids } => self.on_pull(from, document, &ids, step),
            Message::PullBlobs { document, hashes } => self.on_pull_blobs(from, document, &hashes, step),
            Message::Blobs { document, blobs } => self.receive_blobs(from, document, blobs, &BTreeSet::new(), step),
            Message::Digests { summaries } => self.on_summaries(from, &summaries, Digests::Whole, step),
            Message::Open { document, session, salt } => self.on_open(from, document, session, salt, None, step),
            Message::Accept { document, session, salt } => self.on_accept(from, document, session, salt, None, step),
            Message::Ask { document, session, ranges } => self.on_ask(from, document, session, &ranges, step),
            Message::Answer { document, session, ranges } => self.on_answer(from, document, session, &ranges, step),
            Message::Close { document, session, lacking } => self.on_close(from, document, session, &lacking, step),
            Message::Chunk { document, session, statements } => {
                let brought = self.receive_statements(from, document, &statements, step);
                self.pull_due(step);
                self.grant_credit(from, document, session, brought.fresh, step);
            }
            Message::Credit { document, session, fresh } => self.on_credit(from, document, session, fresh, step),
        }
    }

    /// Forwards a `statement` that the replica has inserted, submitted here or received from `from`, and releases the
    /// statements that waited for it.
    pub fn inserted(
        &mut self,
        statement: &CheckedStatement,
        from: Option<NodeId>,
        inventory: &impl Inventory,
        now: BootTime,
        rng: &mut impl CryptoRng,
    ) -> Vec<Action> {
        let mut step = Step::new(inventory, now, rng);
        self.syncs.changed(statement.document(), now);
        self.release(statement, &mut step);
        self.recall(statement, &mut step);
        if inventory.holds(&statement.document()) {
            self.forward(statement, from, &mut step);
        }
        step.actions
    }

    /// Records that this node now holds a document that was incoming. Its ciphertexts are requested next.
    pub fn adopted(&mut self, document: DocumentId, now: BootTime) {
        for peer in self.peers.values_mut() {
            peer.offered.remove(&document);
        }
        self.bare.insert(document);
        self.bare_at = self.bare_at.min(now);
    }

    /// Records that a peer may now hold a document. If it is connected, it gets a summary at the next tick, otherwise
    /// when it connects.
    pub fn placed(&mut self, document: DocumentId, peer: NodeId, now: BootTime) {
        if self.peers.get(&peer).is_some_and(|peer| peer.up) {
            self.checks.insert((peer, document), now);
        }
    }

    /// Returns the documents that one of these peers holds and expects this node to hold, although it does not.
    pub(crate) fn offered(&self, peers: &[NodeId]) -> BTreeSet<DocumentId> {
        let offered = peers.iter().filter_map(|peer| self.peers.get(peer)).flat_map(|peer| peer.offered.keys());
        offered.copied().collect()
    }

    /// Returns the peers that hold a document and expect this node to hold it, although it does not.
    pub(crate) fn offering(&self, document: &DocumentId) -> Vec<NodeId> {
        self.peers.iter().filter(|(_, peer)| peer.offered.contains_key(document)).map(|(id, _)| *id).collect()
    }

    /// Handles a ciphertext that the replica has stored. It is pushed if it was submitted here after the statement that
    /// names it (`from` is None). If it came from a peer, only the requests for it end.
    pub(crate) fn blob_inserted(
        &mut self,
        document: DocumentId,
        hash: BlobHash,
        from: Option<NodeId>,
        inventory: &impl Inventory,
        now: BootTime,
        rng: &mut impl CryptoRng,
    ) -> Vec<Action> {
        let mut step = Step::new(inventory, now, rng);
        self.blob_fetches.remove(&document, &hash);
        if from.is_none() {
            self.forward_blob(document, hash, &mut step);
        }
        step.actions
    }

    /// Does all work that is due: sends digests and collected announcements, repeats requests, and gives up expired
    /// ones.
    pub fn tick(&mut self, inventory: &impl Inventory, now: BootTime, rng: &mut impl CryptoRng) -> Vec<Action> {
        let mut step = Step::new(inventory, now, rng);
        self.refused.expire(now);
        self.flush_announces(&mut step);
        self.scan_waiting(&mut step);
        self.pull_due(&mut step);
        self.expire_sessions(&mut step);
        self.send_streams(&mut step);
        self.send_credits(&mut step);
        self.check_awaited(&step);
        self.compare_due(&mut step);
        self.scan_blobs(&mut step);
        self.pull_blobs_due(&mut step);
        step.actions
    }

    /// Returns the time at which [`Gossip::tick`] has work to do.
    pub fn next_wake(&self) -> Option<BootTime> {
        let sessions = self.sessions.values().map(Session::deadline);
        let streams = self.streams.values().map(Stream::wake);
        let credits = self.credits.values().map(|credit| credit.due);
        let fixed = [self.scan_at, self.blobs_at, self.bare_at, self.announce_at, self.schedule.at()];
        sessions
            .chain(streams)
            .chain(credits)
            .chain(self.checks.values().copied())
            .chain(self.awaited.values().map(|(_, due)| *due))
            .chain(fixed)
            .chain(self.fetches.next())
            .chain(self.blob_fetches.next())
            .min()
            .filter(|at| *at < BootTime(u64::MAX))
    }

    /// Records that this node has deleted a statement without effect. It takes the statement back only if its author
    /// gets a right in the document, or if others build on it.
    pub fn deleted(&mut self, document: DocumentId, id: StatementId, author: PrincipalId, now: BootTime) {
        self.refused.add((document, id), author, None, RefusedUntil::Right, now);
    }

    /// Counts a client's statement that the replica refused.
    pub(crate) fn count_refusal(&mut self, document: DocumentId, author: PrincipalId) {
        self.refused.count(document, author);
    }

    /// Returns the number of statements of a document that peers have and this node does not store.
    pub fn refused(&self, document: &DocumentId, inventory: &impl Inventory) -> usize {
        self.refused.barred(document, inventory).len()
    }

    /// Returns the numbers of statements that were refused since the last call, by document and author.
    pub(crate) fn take_refusals(&mut self) -> BTreeMap<(DocumentId, PrincipalId), u64> {
        self.refused.take_counts()
    }

    /// Returns a peer's progress with a document, if it has sent a summary.
    pub(crate) fn peer_lag(&self, peer: &NodeId, document: &DocumentId) -> Option<PeerLag> {
        let lag = self.peers.get(peer)?.lag.get(document)?;
        Some(PeerLag {
            summary: lag.summary,
            digests: lag.digests,
            at: lag.at,
            waiting: self.orphans.count(peer, document),
        })
    }

    /// Returns the connected peers that may hold a document, in order.
    fn sharers(&self, document: &DocumentId, inventory: &impl Inventory) -> Vec<NodeId> {
        self.peers.iter().filter(|(id, peer)| peer.up && inventory.shares(document, id)).map(|(id, _)| *id).collect()
    }

    fn flood(&mut self, from: NodeId, what: Flood, step: &mut Step<'_, impl Inventory, impl CryptoRng>) {
        let Some(peer) = self.peers.get_mut(&from) else { return };
        if peer.flood_reported.is_none_or(|at| step.now.since(at) >= Millis::seconds(1)) {
            peer.flood_reported = Some(step.now);
            step.misbehaved(from, Misbehaviour::Flood(what));
        }
    }

    /// Returns true if this node may send `to` another `bytes` on request, and counts them.
    fn may_serve(&mut self, to: &NodeId, bytes: usize, now: BootTime) -> bool {
        self.peers.get_mut(to).is_some_and(|peer| peer.meter.served.take(bytes as u64, now))
    }
}

//! The nodes' current addresses: signed records that members store and forward.
//!
//! Guarantees: nodes find each other again after their addresses changed, even all at once, as soon as one of them
//! reaches one other. Each node signs its own record. The newest record counts, and members store it on disk. A node
//! that lost its data directory learns its last counter from its peers and signs a newer record.
//!
//! A hostile member can only send false addresses of itself. Others then try the few addresses of its record,
//! alternating with those of its card, and accept at most one change in ten seconds. Nodes of earlier versions do not
//! support this protocol and keep using the cards that the mesh admitted.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use keymesh_wire::addresses::{self, AddressRecord, RECORD_BYTES};
use keymesh_wire::body::{NO_ADDRESS, NodeCard};
use keymesh_wire::envelope::Verified;
use keymesh_wire::ids::{MeshId, NodeId};
use keymesh_wire::limits::FRAME_BYTES;
use keymesh_wire::sign::Identity;
use keymesh_wire::suite::Suite;
use minicbor::bytes::ByteVec;
use tokio::sync::Notify;

use super::Node;
use crate::config;
use crate::disk::MeshCopy;
use crate::disk::error::DiskError;
use crate::rate::Bucket;
use crate::transport::{Channel, PeerEntry};

/// Tokens that one change of a node's record costs. With [`changes`], this permits eight at once and then one in ten
/// seconds.
const CHANGE_COST: u32 = 10;
/// Maximum number of signatures that are verified for one sender: per second, and at once.
const CHECKS: (u32, u32) = (20, 1024);
/// Number of renewals of the own record in one run at which another machine must be using this node's key.
const CONTESTED_RENEWALS: u32 = 4;

/// Returns a full allowance for changes of one node's record.
fn changes() -> Bucket {
    Bucket::new(1, 8 * CHANGE_COST)
}

/// The addresses at which others reach a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReachedAt {
    pub first: config::Addresses,
    /// Addresses that only some can use. They are not on the node's card, because commands need every address there to
    /// work, and nodes in different networks can have the same private address.
    pub second: Option<config::Addresses>,
}

impl ReachedAt {
    /// Returns the addresses in a record of this node.
    pub(crate) fn of(record: &AddressRecord) -> Option<Self> {
        let pairs = record.peer_addresses().into_iter().zip(record.door_addresses());
        let mut pairs = pairs.map(|(mesh, door)| config::Addresses { mesh, door });
        Some(Self { first: pairs.next()?, second: pairs.next() })
    }

    /// Returns the addresses for nodes and those for clients, as a record has them.
    pub(crate) fn lists(self) -> [Vec<String>; 2] {
        let all = std::iter::once(self.first).chain(self.second.filter(|second| *second != self.first));
        let (peers, door) = all.map(|at| (at.mesh.to_string(), at.door.to_string())).unzip();
        [peers, door]
    }
}

/// The address records that this node knows, including its own.
pub struct Addresses {
    identity: Arc<Identity>,
    mesh: MeshId,
    file: MeshCopy,
    state: Mutex<State>,
    /// Notified when the records have changed and have to be written.
    pub(crate) changed: Notify,
    /// True if the file has the current records.
    pub(crate) is_kept: AtomicBool,
}

struct State {
    own: Verified<AddressRecord>,
    others: BTreeMap<NodeId, PeerRecord>,
    /// Limits on the signatures that are verified for each sender.
    checks: BTreeMap<NodeId, Bucket>,
    renewals: Bucket,
    renewed: u32,
    /// Connected peers that support this protocol, and therefore know the own record.
    informed: BTreeSet<NodeId>,
}

/// Another node's newest record.
struct PeerRecord {
    record: Verified<AddressRecord>,
    changes: Bucket,
}

/// The changes that a message caused.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct AddressUpdate {
    /// The nodes whose record is newer than before.
    pub nodes: Vec<NodeId>,
    /// True if a newer record of this node had to be signed.
    pub renewed: bool,
    /// A warning for the operator.
    pub warning: Option<String>,
}

impl fmt::Debug for Addresses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Addresses").field("known", &self.state().others.len()).finish_non_exhaustive()
    }
}

impl Addresses {
    /// Reads the records on disk, and signs a newer record of this node if its addresses have changed. An unreadable
    /// file does no harm, because peers know the records as well. `reached_at` is absent if others cannot connect to this
    /// node. They ignore its record then.
    pub fn open(file: MeshCopy, identity: Arc<Identity>, mesh: MeshId, reached_at: Option<ReachedAt>) -> Self {
        let me = identity.principal();
        let envelopes = file.read().unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the stored addresses of other nodes; getting them from those nodes");
            Vec::new()
        });
        let mut others: BTreeMap<NodeId, PeerRecord> = BTreeMap::new();
        let mut own: Option<Verified<AddressRecord>> = None;
        for record in envelopes.iter().filter_map(|envelope| addresses::open(mesh, envelope)) {
            if record.node == me {
                own = Some(record);
            } else {
                others.insert(record.node, PeerRecord { record, changes: changes() });
            }
        }
        let [peers, door] = match reached_at {
            Some(at) => at.lists(),
            None => [vec![NO_ADDRESS.to_owned()], vec![NO_ADDRESS.to_owned()]],
        };
        let own = match own {
            Some(own) if own.peers == peers && own.door == door => own,
            before => {
                let counter = before.map_or(0, |own| own.counter).saturating_add(1);
                sign(AddressRecord { suite: Suite::V1, mesh, node: me, counter, peers, door }, &identity)
            }
        };
        let state =
            State { own, others, checks: BTreeMap::new(), renewals: changes(), renewed: 0, informed: BTreeSet::new() };
        let is_kept = AtomicBool::new(true);
        let opened = Self { identity, mesh, file, state: Mutex::new(state), changed: Notify::new(), is_kept };
        if opened.write().is_err() {
            // `keep` retries and reports the error.
            opened.changed.notify_one();
        }
        opened
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the envelopes of all records, this node's first.
    pub(crate) fn envelopes(&self) -> Vec<Vec<u8>> {
        self.envelopes_of(|_| true)
    }

    /// Returns the envelopes of some nodes' records.
    fn envelopes_of(&self, is_wanted: impl Fn(&NodeId) -> bool) -> Vec<Vec<u8>> {
        let state = self.state();
        let all = std::iter::once(&state.own).chain(state.others.values().map(|known| &known.record));
        all.filter(|record| is_wanted(&record.node)).map(|record| record.bytes().to_vec()).collect()
    }

    /// Writes the records to disk.
    pub(crate) fn write(&self) -> Result<(), DiskError> {
        self.file.write(&self.envelopes())
    }

    /// Accepts records that `from` forwarded. Ignores records of non-members.
    pub fn take(&self, from: &NodeId, envelopes: &[Vec<u8>], is_member: impl Fn(&NodeId) -> bool) -> AddressUpdate {
        let mut learnt = AddressUpdate::default();
        let mut state = self.state();
        let state = &mut *state;
        let (rate, burst) = CHECKS;
        state.checks.retain(|sender, _| is_member(sender) || sender == from);
        let checks = state.checks.entry(*from).or_insert_with(|| Bucket::new(rate, burst));
        for envelope in envelopes {
            let is_known = |record: &Verified<AddressRecord>| record.bytes() == envelope.as_slice();
            if is_known(&state.own) || state.others.values().any(|known| is_known(&known.record)) {
                continue;
            }
            if !checks.take(1) {
                break;
            }
            let Some(record) = addresses::open(self.mesh, envelope) else { continue };
            let node = record.node;
            if node == state.own.node {
                let has_address = state.own.peers != [NO_ADDRESS];
                if has_address && record.counter >= state.own.counter && state.renewals.take(CHANGE_COST) {
                    let counter = record.counter.saturating_add(1);
                    state.own = sign(AddressRecord { counter, ..(*state.own).clone() }, &self.identity);
                    state.renewed += 1;
                    learnt.renewed = true;
                    if state.renewed == CONTESTED_RENEWALS {
                        learnt.warning = Some(format!(
                            "another machine announces this node at {}; two machines use the same key, so stop one of \
                             them",
                            record.peers.join(", ")
                        ));
                    }
                }
                continue;
            }
            if !is_member(&node) {
                continue;
            }
            match state.others.get_mut(&node) {
                Some(known) if record.counter > known.record.counter && known.changes.take(CHANGE_COST) => {
                    known.record = record;
                    learnt.nodes.push(node);
                }
                Some(_) => {}
                None => {
                    state.others.insert(node, PeerRecord { record, changes: changes() });
                    learnt.nodes.push(node);
                }
            }
        }
        if learnt.renewed || !learnt.nodes.is_empty() {
            self.changed.notify_one();
        }
        learnt
    }

    /// Sets whether a peer knows this node's record. A peer that supports the protocol gets the record when it
    /// connects.
    pub(crate) fn set_knows_own_record(&self, peer: &NodeId, is_told: bool) {
        let mut state = self.state();
        if is_told {
            state.informed.insert(*peer);
        } else {
            state.informed.remove(peer);
        }
    }

    /// Returns the addresses at which to dial these peers: those of their newest records first, then those of their
    /// cards.
    pub fn entries(&self, cards: &[NodeCard]) -> Vec<PeerEntry> {
        let state = self.state();
        let mut entries = Vec::new();
        for card in cards {
            let known = state.others.get(&card.node).filter(|_| card.is_reachable());
            if let Some(known) = known.filter(|known| !known.record.agrees_with(card)) {
                entries.push(PeerEntry { node: card.node, addresses: known.record.peer_addresses() });
            }
            let addresses = card.mesh.iter().filter_map(|address| address.parse().ok()).collect();
            entries.push(PeerEntry { node: card.node, addresses });
        }
        entries
    }

    /// Returns this node's addresses, unless others cannot connect to it.
    pub(crate) fn reached_at(&self) -> Option<ReachedAt> {
        ReachedAt::of(&self.state().own)
    }

    /// Signs a newer record if the addresses have changed. Returns true if they have.
    pub(crate) fn move_to(&self, reached_at: ReachedAt) -> bool {
        let [peers, door] = reached_at.lists();
        let mut state = self.state();
        if state.own.peers == peers && state.own.door == door {
            return false;
        }
        let counter = state.own.counter.saturating_add(1);
        state.own = sign(AddressRecord { counter, peers, door, ..(*state.own).clone() }, &self.identity);
        self.changed.notify_one();
        true
    }

    /// Returns the address at which other nodes reach a peer, if it differs from the one on its card.
    fn moved_to(&self, card: &NodeCard) -> Option<String> {
        let state = self.state();
        let record = &state.others.get(&card.node)?.record;
        (card.is_reachable() && !record.agrees_with(card)).then(|| record.peers.join(", "))
    }

    /// Returns the envelopes of members whose addresses differ from those on their cards.
    pub(crate) fn moved<'c>(&self, card: impl Fn(&NodeId) -> Option<&'c NodeCard>) -> Vec<Vec<u8>> {
        let state = self.state();
        let all = std::iter::once(&state.own).chain(state.others.values().map(|known| &known.record));
        let has_moved = |card: &NodeCard, record: &AddressRecord| card.is_reachable() && !record.agrees_with(card);
        let moved = all.filter(|record| card(&record.node).is_some_and(|card| has_moved(card, record)));
        moved.map(|record| record.bytes().to_vec()).collect()
    }

    /// Returns a warning if other nodes cannot know this node's addresses. `card` is the one with which the mesh
    /// admitted it.
    pub(crate) fn trouble(&self, card: &NodeCard) -> Option<String> {
        let state = self.state();
        let own = &state.own;
        if own.peers.starts_with(&card.mesh) && own.door.starts_with(&card.door) {
            return None;
        }
        let differs = match (own.peers == [NO_ADDRESS], card.is_reachable()) {
            (true, true) => Some("others still try to connect to this node, although node.toml says that they cannot"),
            (false, false) => Some("nobody connects to this node, because the mesh admitted it without an address"),
            (true, false) | (false, true) => None,
        };
        if let Some(what) = differs {
            return Some(format!(
                "{what}; write a new invite with `keymesh node invite`, and let an operator admit it"
            ));
        }
        if !state.informed.is_empty() {
            return None;
        }
        let (peers, door) = (own.peers.first()?, own.door.first()?);
        Some(format!(
            "node.toml advertises this node at {peers} (for nodes) and {door} (for agents and operators), but the \
             mesh admitted it at {} and {}, and no connected node knows the new addresses; announce them, with the \
             door of at least one other node: keymesh --node {door} --node IP:PORT node reconnect",
            card.mesh.join(", "),
            card.door.join(", "),
        ))
    }
}

fn sign(record: AddressRecord, identity: &Identity) -> Verified<AddressRecord> {
    Verified::sign(record, identity)
}

/// Encodes records as messages, each below the size limit of a frame.
fn frames(envelopes: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let frame = |records: &[Vec<u8>]| {
        let list: Vec<ByteVec> = records.iter().cloned().map(ByteVec::from).collect();
        minicbor::to_vec(&list).expect("encoding into memory cannot fail")
    };
    envelopes.chunks(FRAME_BYTES / (2 * RECORD_BYTES)).map(frame).collect()
}

/// Decodes the records of a message.
fn read_frame(bytes: &[u8]) -> Option<Vec<Vec<u8>>> {
    if bytes.len() > FRAME_BYTES {
        return None;
    }
    let list: Vec<ByteVec> = minicbor::decode(bytes).ok()?;
    let records: Vec<Vec<u8>> = list.into_iter().map(Vec::from).collect();
    records.iter().all(|record| record.len() <= RECORD_BYTES).then_some(records)
}

impl Node {
    /// Passes the peers and their current addresses to the transport.
    pub(crate) fn list_peers(&self) {
        // One caller at a time, because an older list could otherwise replace a newer one.
        let _turn = self.listing.lock().unwrap_or_else(PoisonError::into_inner);
        let cards: Vec<NodeCard> = self.peers.all().into_iter().map(|peer| peer.card).collect();
        self.transport.set_peers(self.addresses.entries(&cards));
    }

    /// Sends all records to a peer. A peer that does not support the protocol gets none.
    pub(crate) fn announce_addresses(&self, peer: NodeId) {
        self.send_addresses(peer, &frames(&self.addresses.envelopes()));
    }

    /// Sends this node's record to all peers.
    pub(crate) fn announce_own_addresses(&self) {
        let own = frames(&self.addresses.envelopes_of(|node| *node == self.me));
        for peer in self.peers.all().iter().filter(|peer| peer.up) {
            self.send_addresses(peer.card.node, &own);
        }
    }

    fn send_addresses(&self, peer: NodeId, frames: &[Vec<u8>]) {
        for frame in frames {
            // Records that cannot be sent now are sent again soon, or when the peer reconnects.
            let _ = self.transport.send(peer, Channel::Addresses, frame.clone());
        }
    }

    /// Handles a peer's message with address records.
    pub(crate) fn on_addresses(&self, from: NodeId, bytes: &[u8]) {
        self.addresses.set_knows_own_record(&from, true);
        match read_frame(bytes) {
            Some(records) => {
                self.learn_addresses(&from, &records);
            }
            None => tracing::debug!(%from, "cannot decode a message with addresses"),
        }
    }

    /// Accepts records, applies them and forwards the new ones. Returns the number of nodes with a newer record.
    pub(crate) fn learn_addresses(&self, from: &NodeId, records: &[Vec<u8>]) -> usize {
        let known = self.peers.all();
        let is_member = |node: &NodeId| known.iter().any(|peer| peer.card.node == *node);
        let learnt = self.addresses.take(from, records, is_member);
        if let Some(warning) = learnt.warning {
            self.warn(warning);
        }
        if !learnt.nodes.is_empty() {
            for peer in known.iter().filter(|peer| learnt.nodes.contains(&peer.card.node)) {
                if let Some(at) = self.addresses.moved_to(&peer.card) {
                    tracing::info!(node = %peer.card.node, name = peer.card.name, at, "a node has new addresses");
                }
            }
            self.list_peers();
        }
        if learnt.renewed || !learnt.nodes.is_empty() {
            let is_new = |node: &NodeId| learnt.nodes.contains(node) || (learnt.renewed && *node == self.me);
            let news = frames(&self.addresses.envelopes_of(is_new));
            for peer in known.iter().filter(|peer| peer.up && (learnt.renewed || peer.card.node != *from)) {
                self.send_addresses(peer.card.node, &news);
            }
        }
        learnt.nodes.len()
    }

    /// Returns a warning if other nodes cannot know this node's addresses.
    pub(crate) fn address_trouble(&self) -> Option<String> {
        self.view().members.get(&self.me).and_then(|card| self.addresses.trouble(card))
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::sync::atomic::Ordering;

    use keymesh_wire::secret::Secret32;

    use super::*;

    const MESH: MeshId = MeshId::from_bytes([1; 32]);

    fn identity(seed: u8) -> Arc<Identity> {
        Arc::new(Identity::from_seed(Secret32::build(|out| out.fill(seed))))
    }

    fn open(dir: &std::path::Path, seed: u8, host: u8) -> Addresses {
        let at = |port| SocketAddr::from(([10, 0, 0, host], port));
        let reached_at = ReachedAt { first: config::Addresses { mesh: at(7400), door: at(7401) }, second: None };
        let opened = Addresses::open(MeshCopy::addresses(dir), identity(seed), MESH, Some(reached_at));
        assert!(opened.is_kept.load(Ordering::Relaxed));
        opened
    }

    fn counter(addresses: &Addresses) -> u64 {
        addresses.state().own.counter
    }

    #[test]
    fn the_counter_grows_when_a_node_moves_and_survives_a_restart() {
        let dir = tempfile::tempdir().expect("a folder");
        assert_eq!(counter(&open(dir.path(), 1, 1)), 1);
        assert_eq!(counter(&open(dir.path(), 1, 1)), 1);
        assert_eq!(counter(&open(dir.path(), 1, 2)), 2);
        assert_eq!(counter(&open(dir.path(), 1, 1)), 3);
    }

    #[test]
    fn a_node_that_lost_its_directory_signs_a_newer_record_than_its_peers_have() {
        let (lost, peer) = (tempfile::tempdir().expect("a folder"), tempfile::tempdir().expect("a folder"));
        let (me, other) = (identity(1).principal(), identity(2).principal());
        let before = open(lost.path(), 1, 1);
        let before = open(lost.path(), 1, 2).envelopes().into_iter().chain(before.envelopes()).collect::<Vec<_>>();
        let peer = open(peer.path(), 2, 9);
        assert_eq!(peer.take(&me, &before, |_| true).nodes, [me]);

        let empty = tempfile::tempdir().expect("a folder");
        let again = open(empty.path(), 1, 3);
        assert!(peer.take(&me, &again.envelopes(), |_| true).nodes.is_empty(), "counter 1 is older than 2");
        assert!(again.take(&other, &peer.envelopes(), |_| true).renewed);
        assert_eq!(counter(&again), 3);
        assert_eq!(peer.take(&me, &again.envelopes(), |_| true).nodes, [me]);
        assert!(!again.take(&other, &peer.envelopes(), |_| true).renewed, "settled");
    }

    #[test]
    fn nobody_connects_to_a_node_whose_card_has_no_address() {
        let (dir, other) = (tempfile::tempdir().expect("a folder"), tempfile::tempdir().expect("a folder"));
        let inside = identity(2);
        let hidden = Addresses::open(MeshCopy::addresses(other.path()), inside.clone(), MESH, None);
        let node = open(dir.path(), 1, 1);
        assert_eq!(node.take(&inside.principal(), &hidden.envelopes(), |_| true), AddressUpdate::default());
        // It had addresses before.
        node.take(&inside.principal(), &open(other.path(), 2, 7).envelopes(), |_| true);
        let none = vec![NO_ADDRESS.to_owned()];
        let card = NodeCard {
            node: inside.principal(),
            sealing: [0; 32],
            name: "c1".into(),
            zone: "dc/a".into(),
            provider: "dc".into(),
            mesh: none.clone(),
            door: none,
        };
        let entries = node.entries(std::slice::from_ref(&card));
        assert_eq!(entries, [PeerEntry { node: card.node, addresses: Vec::new() }]);
        assert!(node.moved(|_| Some(&card)).is_empty());
        assert!(!hidden.take(&identity(1).principal(), &node.envelopes(), |_| true).renewed);
        assert_eq!((hidden.trouble(&card), node.trouble(&card).is_some()), (None, true));
    }

    #[test]
    fn messages_of_a_large_mesh_stay_below_the_limit_and_are_read_back() {
        let records = vec![vec![7; RECORD_BYTES]; 3000];
        let frames = frames(&records);
        assert!(frames.len() > 1 && frames.iter().all(|frame| frame.len() <= FRAME_BYTES));
        let read: Vec<Vec<u8>> = frames.iter().flat_map(|frame| read_frame(frame).expect("readable")).collect();
        assert_eq!(read, records);
        assert_eq!(read_frame(b"noise"), None);
    }

    #[test]
    fn records_of_non_members_and_too_many_changes_of_one_node_are_ignored() {
        let (dir, mine) = (tempfile::tempdir().expect("a folder"), tempfile::tempdir().expect("a folder"));
        let restless = identity(2).principal();
        let node = open(mine.path(), 1, 1);
        let moves: Vec<Vec<Vec<u8>>> = (1..=20).map(|host| open(dir.path(), 2, host).envelopes()).collect();
        assert_eq!(node.take(&restless, &moves[0], |_| false), AddressUpdate::default());
        let taken = moves.iter().filter(|record| !node.take(&restless, record, |_| true).nodes.is_empty()).count();
        assert!((8..=10).contains(&taken), "{taken}");
    }

    #[test]
    fn records_survive_a_restart_and_take_precedence_over_the_card() {
        let (dir, other) = (tempfile::tempdir().expect("a folder"), tempfile::tempdir().expect("a folder"));
        let mover = identity(2);
        let node = open(dir.path(), 1, 1);
        node.take(&mover.principal(), &open(other.path(), 2, 7).envelopes(), |_| true);
        node.write().expect("written");
        let node = open(dir.path(), 1, 1);
        let card = NodeCard {
            node: mover.principal(),
            sealing: [0; 32],
            name: "n2".into(),
            zone: "aws/a".into(),
            provider: "aws".into(),
            mesh: vec!["10.0.0.2:7400".into()],
            door: vec!["10.0.0.2:7401".into()],
        };
        let dialled: Vec<_> =
            node.entries(std::slice::from_ref(&card)).into_iter().flat_map(|entry| entry.addresses).collect();
        assert_eq!(dialled.iter().map(ToString::to_string).collect::<Vec<_>>(), ["10.0.0.7:7400", "10.0.0.2:7400"]);
        assert_eq!(node.moved(|id| (*id == card.node).then_some(&card)).len(), 1);
    }
}

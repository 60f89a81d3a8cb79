//! A simulated node: identity, disk, clocks, and a running core between its inbox and its batches.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use keymesh_entries::approvals::WaitingReleases;
use keymesh_mesh::custody::collect::RecentAnswers;
use keymesh_mesh::custody::memory::CustodianMemory;
use keymesh_mesh::custody::seats::{SeatRef, SeatSeeds};
use keymesh_mesh::relay::Relays;
use keymesh_mesh::release::ReleaseRequest;
use keymesh_mesh::replica::{Input, Replica, Step};
use keymesh_mesh::view::View;
use keymesh_wire::body::{NodeCard, Placement};
use keymesh_wire::ids::{BlobHash, NodeId, RequestId};
use keymesh_wire::sign::Identity;
use keymesh_wire::time::{BootTime, Now, WallTime};
use rand_chacha::ChaCha20Rng;

use crate::checks::restarts::Memory;
use crate::clock::Clocks;
use crate::collect::Collection;
use crate::custodian::Retry;
use crate::disk::{Disk, Reach};
use crate::network::Location;
use crate::seats::SeedRequest;
use crate::world::{Event, Handle};

/// Start of each run on the wall clock: noon on 1 March 2026, when the instances of the test vectors were launched.
pub const EPOCH: u64 = 1_772_366_400_000;

/// The point at which a node will crash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CrashPoint {
    /// While it writes its batch with this number, up to the given point.
    Batch(u64, Reach),
    /// While it writes the next batch with a root share in it.
    Share(Reach),
    /// While it writes the next batch that erases a root share.
    Erasure(Reach),
    /// While it writes the next batch with its own message about an epoch.
    Word(Reach),
    /// After it has carried out this many effects.
    Effect(u64),
    /// While it writes the next audit record.
    Record {
        /// True if the record is complete on disk, false if it is torn.
        durable: bool,
    },
}

/// A node, running or not.
#[derive(Debug)]
pub struct Node {
    pub identity: Arc<Identity>,
    pub card: NodeCard,
    pub disk: Disk,
    /// An earlier copy of its disk.
    pub backup: Option<Disk>,
    pub clocks: Clocks,
    /// The generator for its draws and for faults that affect it.
    pub rng: ChaCha20Rng,
    /// Number of starts. Events of an earlier life are ignored.
    pub life: u32,
    /// Batches written since the first start.
    pub persists: u64,
    /// Effects carried out since the first start.
    pub effects: u64,
    /// The planned crash.
    pub doom: Option<CrashPoint>,
    /// Ciphertexts that it has destroyed.
    pub erased: BTreeSet<BlobHash>,
    /// Warnings for operators since the first start.
    pub warnings: Vec<String>,
    /// The state in memory while the node runs.
    pub running: Option<Running>,
    /// What its core had in memory when it last stopped.
    pub(crate) last_run: Option<Memory>,
    /// Events that wait for a paused machine; `None` while it runs.
    pub(crate) held: Option<VecDeque<Event>>,
}

/// The state that a crash destroys.
#[derive(Debug)]
pub struct Running {
    pub replica: Replica,
    /// The view on which workers decide.
    pub view: Option<Arc<View>>,
    /// Inputs that wait for the core.
    pub inbox: VecDeque<Input>,
    /// A step whose batch is being written.
    pub writing: Option<Step>,
    /// Boot time of the scheduled wake-up.
    pub wake: Option<BootTime>,
    /// Nodes to which the core wants connections.
    pub peers: BTreeSet<NodeId>,
    /// Nodes to which there is a connection.
    pub linked: BTreeSet<NodeId>,
    /// Releases that wait for a lease.
    pub waiting: BTreeMap<Handle, ReleaseRequest>,
    /// Agents' requests that this node forwarded to the custodians.
    pub forwarded: BTreeMap<RequestId, Handle>,
    /// The collections of custodians' responses that are in progress.
    pub(crate) collections: BTreeMap<Handle, Collection>,
    /// The results of earlier collections of partials.
    pub(crate) recent_answers: RecentAnswers,
    /// Pending votes, with the node to reply to and its request.
    pub votes: BTreeMap<u64, (NodeId, RequestId)>,
    /// What it remembers as a custodian.
    pub memory: CustodianMemory,
    /// The requests of real agents that wait for approvers.
    pub(crate) awaited: WaitingReleases,
    /// Requests that wait for the response to the same request.
    pub(crate) retries: Vec<Retry>,
    /// The seeds of its seats, for Tang keys.
    pub(crate) seeds: BTreeMap<SeatRef, Arc<SeatSeeds>>,
    /// Its requests for seeds.
    pub(crate) seed_requests: BTreeMap<RequestId, SeedRequest>,
    pub relays: Relays,
}

impl Node {
    /// Creates a node that has never started.
    pub fn new(identity: Identity, number: usize, place: &Location, disk: Disk, skew: i64, rng: ChaCha20Rng) -> Self {
        let card = NodeCard {
            node: identity.principal(),
            sealing: *identity.sealing().public().as_bytes(),
            name: format!("n{number}"),
            zone: place.zone.clone(),
            provider: place.provider.clone(),
            mesh: vec![format!("10.0.0.{number}:7400")],
            door: vec![format!("10.0.0.{number}:7401")],
        };
        Self {
            identity: Arc::new(identity),
            card,
            disk,
            backup: None,
            clocks: Clocks::new(WallTime(EPOCH.saturating_add_signed(skew))),
            rng,
            life: 0,
            persists: 0,
            effects: 0,
            doom: None,
            erased: BTreeSet::new(),
            warnings: Vec::new(),
            running: None,
            last_run: None,
            held: None,
        }
    }

    /// Creates a second machine with the same identity and disk, which has never started.
    pub(crate) fn twin(&self, rng: ChaCha20Rng, at: u64) -> Self {
        let mut clocks = self.clocks;
        clocks.start(at);
        Self {
            identity: self.identity.clone(),
            card: self.card.clone(),
            disk: self.disk.clone(),
            backup: None,
            clocks,
            rng,
            life: 0,
            persists: 0,
            effects: 0,
            doom: None,
            erased: BTreeSet::new(),
            warnings: Vec::new(),
            running: None,
            last_run: None,
            held: None,
        }
    }

    pub fn id(&self) -> NodeId {
        self.card.node
    }

    /// Returns the readings of its clocks at virtual millisecond `at`.
    pub fn now(&self, at: u64) -> Now {
        self.clocks.now(at)
    }

    /// Returns true if its machine is paused.
    pub(crate) fn is_paused(&self) -> bool {
        self.held.is_some()
    }

    /// Returns its placement as a lessee of a tenant.
    pub fn placement(&self) -> Placement {
        Placement {
            node: self.id(),
            sealing: self.card.sealing,
            zone: self.card.zone.clone(),
            provider: self.card.provider.clone(),
            lessee: true,
            own: false,
        }
    }

    /// Returns the running core.
    pub fn replica(&self) -> Option<&Replica> {
        self.running.as_ref().map(|running| &running.replica)
    }

    /// Returns the view on which decisions are made.
    pub fn view(&self) -> Option<&Arc<View>> {
        self.running.as_ref().and_then(|running| running.view.as_ref())
    }
}

//! The world of one run: nodes, network, disks and clocks, driven by one event queue.
//!
//! Events run in order of virtual time, then in the order in which they were scheduled. The world keeps the core's
//! contract as the runtime of a node does: it passes inputs one at a time, writes the batch to disk before it carries
//! out the effects (while a step waits for its disk, later inputs wait, too), wakes the core on time, and carries
//! frames only over connections between nodes that list each other.
//!
//! Faults that the checks find are collected in [`World::violations`]. A run passes if there are none.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use keymesh_mesh::custody::message::CustodyMessage;
use keymesh_mesh::release::{GrantError, ReleaseRequest};
use keymesh_mesh::replica::Rises;
use keymesh_mesh::replica::{Channel, Effect, Input, Replica, ReplicaConfig, ReplyTo, Step, Stored};
use keymesh_mesh::state::TenantState;
use keymesh_wire::api::Submitted;
use keymesh_wire::body::{Body, CustodianAccusation};
use keymesh_wire::error::WireError;
use keymesh_wire::header_copy::StoreHeaderCopy;
use keymesh_wire::ids::{DocumentId, KeyId, MeshId, NodeId, RequestId, RootId, StatementId, TenantId};
use keymesh_wire::secret::{Secret32, SecretBytes};
use keymesh_wire::sign::Identity;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::suite::{LEVEL, Level};
use keymesh_wire::time::{BootTime, Millis};
use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng;

use crate::byzantine::ByzantineNode;
use crate::canary::Canaries;
use crate::cloud::IssuerState;
use crate::collect::Gathered;
use crate::custodian::Job;
use crate::disk::{Disk, DiskFault, Found, Reach};
use crate::draw;
use crate::monitor::Monitor;
use crate::network::{Arrival, Flap, Location, Network, NetworkConditions};
use crate::node::{CrashPoint, Node, Running};
use crate::observation::{Boundary, Observation};
use crate::panics;
use crate::people::Creation;
use crate::record::{EntryKind, Recorder};
use crate::run::Options;
use crate::trace::Trace;

mod attackers;
mod checks;
mod cores;
mod crashes;
mod disks;
mod links;
mod losses;
mod machines;
mod repairs;
mod secrets;

pub use machines::Pause;

/// Maximum number of inputs that a node processes before one write.
const GROUP: usize = 8;
/// Time that a release waits for a lease, in milliseconds.
const RELEASE_PATIENCE: u64 = 3_000;
/// Interval at which the state of one node is compared with the oracle's, in milliseconds.
const COMPARE_INTERVAL: u64 = 5_000;
/// First ChaCha20 stream of the nodes. Each node has its own, so that its draws do not affect anything else.
const NODE_STREAMS: u64 = 1 << 32;
/// Maximum difference between clocks before requests are refused.
pub(crate) const CLOCK_TOLERANCE: Millis = Millis::seconds(120);

/// Identifies a client's request, to look up its outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Handle(pub u64);

/// The reason why a client got no key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    /// The node is not running.
    #[error("the node is down")]
    Down,
    /// The node refused; its audit log contains this reason for operators.
    #[error("refused: {0}")]
    Refused(String),
    /// The node's audit log accepts no records, so no key leaves the node.
    #[error("the audit log takes no records")]
    NoRecord,
    /// The node got no lease in time.
    #[error("no lease came in time")]
    NoLease,
    /// Too few custodians could count the opening.
    #[error("too few custodians could count the opening")]
    NotCounted,
    /// The granted key could not be opened.
    #[error(transparent)]
    Grant(#[from] GrantError),
}

/// The outcome of a client's request.
#[derive(Debug)]
pub enum Outcome {
    /// The reply to submitted statements.
    Submitted(Result<Submitted, WireError>),
    /// A release from a leased keyring.
    Released(Result<SecretBytes, Denied>),
    /// The custodians' responses to a request that a node forwarded to them.
    Gathered(Gathered),
}

/// A scheduled event.
#[derive(Debug)]
pub(crate) enum Event {
    Frame {
        from: usize,
        to: usize,
        channel: Channel,
        bytes: Vec<u8>,
    },
    Written {
        node: usize,
        life: u32,
    },
    Recorded {
        node: usize,
        life: u32,
        job: Box<Job>,
    },
    Wake {
        node: usize,
        life: u32,
        boot: BootTime,
    },
    Link {
        a: usize,
        b: usize,
    },
    Lie {
        node: usize,
    },
    Restart {
        node: usize,
    },
    /// A paused machine resumes.
    Resume {
        node: usize,
        life: u32,
    },
    /// A flapping link goes up or down.
    Turn,
    /// An agent's request reaches a node whose machine was paused.
    Ask {
        node: usize,
        handle: Handle,
        request: Box<ReleaseRequest>,
    },
    GiveUp {
        node: usize,
        life: u32,
        handle: Handle,
    },
    /// A collection of custodians' responses has waited long enough.
    Collect {
        node: usize,
        life: u32,
        handle: Handle,
    },
    /// A request for the seeds of a seat has waited long enough.
    EndSeedRequest {
        node: usize,
        life: u32,
        request: RequestId,
    },
}

/// Parameters of a run.
#[derive(Debug, Clone, Copy)]
pub struct Plan {
    /// Number of nodes.
    pub nodes: usize,
    /// The initial network conditions.
    pub conditions: NetworkConditions,
    /// Maximum error of wall clocks, in milliseconds.
    pub skew: u64,
}

impl Plan {
    /// Returns a plan for `nodes` nodes on a calm network, with wall clocks that are off by up to half a second.
    pub fn calm(nodes: usize) -> Self {
        Self { nodes, conditions: NetworkConditions::CALM, skew: 500 }
    }
}

/// The world of one run.
#[derive(Debug)]
pub struct World {
    /// The generator for users and agents; nodes have their own.
    pub rng: ChaCha20Rng,
    pub trace: Trace,
    pub network: Network,
    pub issuer: IssuerState,
    /// The nodes, followed by the second machines of cloned nodes.
    pub(crate) nodes: Vec<Node>,
    identities: usize,
    pub(crate) places: BTreeMap<NodeId, usize>,
    pub(crate) outcomes: BTreeMap<Handle, Outcome>,
    mesh: Option<MeshId>,
    at: u64,
    agenda: BTreeMap<(u64, u64), Event>,
    scheduled: u64,
    handles: u64,
    /// The machine that a node reaches under a cloned identity.
    routes: BTreeMap<(usize, NodeId), usize>,
    /// Nodes that lost shares through no fault of their own.
    lost_shares: BTreeSet<usize>,
    /// The epoch of each committee of a root that a node showed last.
    epochs: BTreeMap<(usize, RootId, u8), u32>,
    /// Age of a sharing at which custodians request a new epoch.
    pub refresh_after: Option<Millis>,
    pub rises: Rises,
    /// The level that nodes announce to each other, until [`World::upgrade`].
    pub level: Level,
    /// True if custodians without a connection reach each other through common peers.
    pub has_relays: bool,
    /// Time of the next scheduled change of a flapping link.
    turn: Option<u64>,
    acknowledged: BTreeMap<StatementId, (usize, DocumentId)>,
    sent: BTreeMap<u64, (usize, DocumentId)>,
    violations: Vec<String>,
    stop_at_first: bool,
    recorder: Option<Recorder>,
    canaries: Canaries,
    next_look: u64,
    attackers: BTreeMap<usize, ByzantineNode>,
    /// The knowledge of an outside observer.
    pub monitor: Monitor,
}

impl World {
    /// Creates a world in three clouds. Its nodes have keys and empty disks.
    pub fn new(seed: u64, plan: Plan) -> Self {
        let places: Vec<Location> = (0..plan.nodes)
            .map(|number| {
                let provider = ["aws", "gcp", "azure"][number % 3];
                Location { zone: format!("{provider}/z{}", number / 3 % 2 + 1), provider: provider.to_owned() }
            })
            .collect();
        Self::at_places(seed, plan, &places)
    }

    /// Like [`World::new`], with the location of each node.
    pub fn at_places(seed: u64, plan: Plan, places: &[Location]) -> Self {
        let mut rng = ChaCha20Rng::seed_from_u64(seed);
        let nodes: Vec<Node> = places
            .iter()
            .enumerate()
            .map(|(number, place)| {
                let identity = Identity::from_seed(Secret32::random(&mut rng));
                let skew = draw::between(&mut rng, 0, 2 * plan.skew) as i64 - plan.skew as i64;
                let mut own = ChaCha20Rng::seed_from_u64(seed);
                own.set_stream(NODE_STREAMS + number as u64);
                Node::new(identity, number + 1, place, Disk::default(), skew, own)
            })
            .collect();
        let location = |node: &Node| Location { zone: node.card.zone.clone(), provider: node.card.provider.clone() };
        let network = Network::between(nodes.iter().map(location).collect(), plan.conditions, &mut rng);
        let mut monitor = Monitor::default();
        nodes.iter().enumerate().for_each(|(place, node)| monitor.model.node(place, node.id()));
        crate::agents::genuine().for_each(|evidence| monitor.checks.genuine(evidence));
        let places: BTreeMap<NodeId, usize> =
            nodes.iter().enumerate().map(|(place, node)| (node.id(), place)).collect();
        let mut trace = Trace::default();
        trace.event(0, "seed", 0, &[&seed.to_be_bytes()]);
        let mut world = Self {
            rng,
            trace,
            network,
            issuer: IssuerState::default(),
            identities: nodes.len(),
            nodes,
            places,
            routes: BTreeMap::new(),
            has_relays: false,
            lost_shares: BTreeSet::new(),
            epochs: BTreeMap::new(),
            refresh_after: None,
            rises: Rises::Never,
            level: LEVEL,
            turn: None,
            outcomes: BTreeMap::new(),
            mesh: None,
            at: 0,
            agenda: BTreeMap::new(),
            scheduled: 0,
            handles: 0,
            acknowledged: BTreeMap::new(),
            sent: BTreeMap::new(),
            violations: Vec::new(),
            stop_at_first: false,
            recorder: None,
            canaries: Canaries::default(),
            next_look: 0,
            attackers: BTreeMap::new(),
            monitor,
        };
        world.plant_nodes();
        world
    }

    /// Returns the virtual milliseconds since the start.
    pub fn at(&self) -> u64 {
        self.at
    }

    pub fn node(&self, node: usize) -> &Node {
        &self.nodes[node]
    }

    /// Returns a node's index by its id.
    pub fn index_of(&self, id: &NodeId) -> Option<usize> {
        self.places.get(id).copied()
    }

    /// Returns the number of machines, including clones.
    pub fn machines(&self) -> usize {
        self.nodes.len()
    }

    /// Returns the number of nodes without clones.
    pub fn size(&self) -> usize {
        self.identities
    }

    /// Returns the violations found so far.
    pub fn violations(&self) -> &[String] {
        &self.violations
    }

    /// Reports a violation.
    pub fn violation(&mut self, what: impl Into<String>) {
        let what = what.into();
        self.trace.note(self.at, format!("VIOLATION {what}"));
        if let Some(recorder) = &self.recorder {
            recorder.send_entry(self.at, EntryKind::Violation { text: what.clone() });
        }
        if self.stop_at_first {
            panics::stop(what);
        }
        self.violations.push(what);
    }

    /// Applies the options of this run.
    pub(crate) fn make(&mut self, options: Options) {
        self.stop_at_first = options.stop_at_first;
        if let Some(listener) = options.listener {
            self.recorder = Some(Recorder::new(listener.clone()));
            self.trace.listen(listener);
        }
    }

    /// Starts an act.
    pub(crate) fn begin_act(&mut self, number: u64) {
        self.trace.act(self.at, number);
        if let Some(recorder) = &mut self.recorder {
            recorder.record_partition(self.at, &self.network, self.nodes.len());
        }
    }

    /// Adds a timeline line that describes the current act.
    pub(crate) fn describe_act(&mut self, line: impl FnOnce() -> String) {
        self.trace.did(self.at, line);
    }

    /// Reports an observation to the monitor and the recorder.
    pub(crate) fn observe(&mut self, observation: Observation<'_>) {
        let wrong = self.monitor.on_observation(self.at, &observation);
        if let Some(recorder) = &mut self.recorder {
            recorder.on_observation(self.at, &observation, &self.monitor);
            if matches!(observation, Observation::Network) {
                recorder.record_partition(self.at, &self.network, self.nodes.len());
            }
            if let Observation::Clock { node, .. } = observation {
                recorder.record_pause(self.at, node, self.nodes[node].is_paused());
            }
        }
        for wrong in wrong {
            self.violation(wrong);
        }
    }

    /// Like [`World::plant`], for the data of a key that is about to be created. Checks of releases compare against it.
    pub(crate) fn plant_key(&mut self, made: &Creation<KeyId>, data: &[u8]) {
        self.plant(data);
        if let Body::CreateKey(new) = &made.body {
            self.monitor.model.planted(made.id, new.version.version, data);
        }
    }

    /// Returns the tenant's state as a node sees it.
    pub fn tenant(&self, node: usize, tenant: TenantId) -> Option<&TenantState> {
        self.nodes[node].replica()?.document(&tenant.into())?.tenant()
    }

    pub(crate) fn schedule(&mut self, delay: u64, event: Event) {
        self.scheduled += 1;
        self.agenda.insert((self.at + delay, self.scheduled), event);
    }

    /// Advances time by `span` milliseconds.
    pub fn run(&mut self, span: u64) {
        self.run_until(span, |_| false);
    }

    /// Advances time until `done` returns true, by at most `span` milliseconds. Returns false on timeout.
    pub fn run_until(&mut self, span: u64, mut done: impl FnMut(&Self) -> bool) -> bool {
        let end = self.at + span;
        if done(self) {
            return true;
        }
        while let Some(entry) = self.agenda.first_entry().filter(|entry| entry.key().0 <= end) {
            let ((at, _), event) = entry.remove_entry();
            self.at = at;
            self.process_event(event);
            self.check_next_state();
            if done(self) {
                return true;
            }
        }
        self.at = end;
        done(self)
    }

    fn process_event(&mut self, event: Event) {
        let Some(event) = self.hold(event) else { return };
        match event {
            Event::Frame { from, to, channel, bytes } => self.arrive(from, to, channel, bytes),
            Event::Written { node, life } => {
                if self.lives(node, life) {
                    self.written(node);
                }
            }
            Event::Recorded { node, life, job } => {
                if self.lives(node, life) {
                    self.recorded(node, *job);
                }
            }
            Event::Wake { node, life, boot } => {
                let due = self.lives(node, life)
                    && self.nodes[node].running.as_mut().is_some_and(|running| {
                        let due = running.wake == Some(boot);
                        if due {
                            running.wake = None;
                        }
                        due
                    });
                if due {
                    self.pass_input(node, Input::Tick);
                }
            }
            Event::Link { a, b } => self.relink(a, b),
            Event::Lie { node } => self.let_attacker_act(node),
            Event::Restart { node } => self.start(node),
            Event::Resume { node, life } => {
                if self.lives(node, life) {
                    self.resume(node);
                }
            }
            Event::Turn => self.flap_links(),
            Event::Ask { node, handle, request } => self.ask_node(node, handle, *request),
            Event::GiveUp { node, life, handle } => {
                if self.lives(node, life) {
                    self.give_up(node, handle);
                }
            }
            Event::Collect { node, life, handle } => {
                if self.lives(node, life) {
                    self.wake_collection(node, handle);
                }
            }
            Event::EndSeedRequest { node, life, request } => {
                if self.lives(node, life) {
                    self.end_seed_request(node, request, Err("too few custodians sent valid seeds in time".to_owned()));
                }
            }
        }
    }

    fn lives(&self, node: usize, life: u32) -> bool {
        self.nodes[node].running.is_some() && self.nodes[node].life == life
    }

    pub(crate) fn handle(&mut self) -> Handle {
        self.handles += 1;
        Handle(self.handles)
    }

    /// Returns the outcome of a request, if there is one yet.
    pub fn outcome(&self, handle: Handle) -> Option<&Outcome> {
        self.outcomes.get(&handle)
    }

    /// Removes a request and returns its outcome.
    pub fn take_outcome(&mut self, handle: Handle) -> Option<Outcome> {
        self.outcomes.remove(&handle)
    }

    /// Submits statements to a node.
    pub fn submit(&mut self, node: usize, statements: &[CheckedStatement], blobs: Vec<Vec<u8>>) -> Handle {
        let handle = self.handle();
        if let Some(first) = statements.first() {
            self.sent.insert(handle.0, (node, first.document()));
        }
        let statements = statements.iter().map(|statement| statement.bytes().to_vec()).collect();
        self.pass_input(node, Input::Submit { statements, blobs, reply: ReplyTo(handle.0) });
        handle
    }

    /// Submits bytes that need not be valid statements.
    pub(crate) fn submit_bytes(&mut self, node: usize, document: DocumentId, statements: Vec<Vec<u8>>) -> Handle {
        let handle = self.handle();
        self.sent.insert(handle.0, (node, document));
        self.pass_input(node, Input::Submit { statements, blobs: Vec::new(), reply: ReplyTo(handle.0) });
        handle
    }

    /// Submits an agent's proof that a custodian sent it an invalid partial.
    pub(crate) fn accuse(&mut self, node: usize, tenant: TenantId, accusation: CustodianAccusation) -> Handle {
        let handle = self.handle();
        self.sent.insert(handle.0, (node, tenant.into()));
        self.pass_input(node, Input::Accuse { tenant, accusation: Box::new(accusation), reply: ReplyTo(handle.0) });
        handle
    }

    /// Submits an agent's change of the copy of a volume's header.
    pub(crate) fn copy_header(&mut self, node: usize, asked: StoreHeaderCopy) -> Handle {
        let handle = self.handle();
        self.sent.insert(handle.0, (node, asked.tenant.into()));
        self.pass_input(node, Input::CopyHeader { asked: Box::new(asked), reply: ReplyTo(handle.0) });
        handle
    }

    /// Lets an operator authenticate the first block of the mesh to a node. Returns false if the node does not reply.
    pub(crate) fn prove_first_block(&mut self, node: usize, block: StatementId) -> bool {
        let handle = self.handle();
        self.pass_input(node, Input::PinFirstBlock { block, restores: Vec::new(), reply: ReplyTo(handle.0) });
        self.run_until(3_000, |world| world.outcome(handle).is_some());
        self.outcomes.remove(&handle).is_some()
    }

    /// Submits statements and waits for the reply. Returns `None` on timeout.
    pub fn submit_now(
        &mut self,
        node: usize,
        statements: &[CheckedStatement],
        blobs: Vec<Vec<u8>>,
    ) -> Option<Result<Submitted, WireError>> {
        let handle = self.submit(node, statements, blobs);
        self.run_until(3_000, |world| world.outcome(handle).is_some());
        match self.outcomes.remove(&handle) {
            Some(Outcome::Submitted(result)) => Some(result),
            Some(Outcome::Released(_) | Outcome::Gathered(_)) | None => None,
        }
    }

    pub(crate) fn end_release_wait(&mut self, node: usize, handle: Handle) {
        let life = self.nodes[node].life;
        self.schedule(RELEASE_PATIENCE, Event::GiveUp { node, life, handle });
    }
}

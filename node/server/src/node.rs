//! The state of a running node, which the doors and the runtime share.
//!
//! [`crate::ops`] serves the requests of clients with it, and [`crate::runtime`] keeps it up to date. Neither uses the
//! other.

pub mod addresses;
pub(crate) mod allowance;
pub(crate) mod audit_search;
pub mod auditor;
pub mod conditions;
pub(crate) mod confirm_versions;
pub mod console;
pub mod crash;
pub mod custodian;
pub(crate) mod document_query;
pub(crate) mod ended_access;
pub mod entries;
pub mod health;
pub(crate) mod lockouts;
pub mod metrics;
mod missed_releases;
pub mod peers;
pub mod receipts;
mod recent_votes;
pub mod record_copies;
pub mod relay;
pub(crate) mod replies;
pub(crate) mod required_backup;
pub(crate) mod responses;
pub(crate) mod seats;
pub mod warnings;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use keymesh_advisor::conditions::BackupProgress;
use keymesh_advisor::proposal::list::Tally;
use keymesh_entries::approvals::WaitingReleases;
use keymesh_entries::members::MemberProof;
use keymesh_mesh::relay::Relays;
use keymesh_mesh::replica::{self, Input, LimitStatus, ReplyTo};
use keymesh_mesh::state::DocumentState;
use keymesh_mesh::view::View;
use keymesh_wire::api::{DocumentStatus, Submitted};
use keymesh_wire::body::NodeCard;
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::{BlobHash, DocumentId, MeshId, NodeId};
use keymesh_wire::sign::Identity;
use keymesh_wire::time::{BootTime, Millis, WallTime};
use tokio::sync::{mpsc, oneshot, watch};

use self::addresses::Addresses;
use self::allowance::Allowance;
use self::audit_search::Search;
use self::auditor::Auditor;
use self::console::Console;
use self::console::queries::Queries;
use self::crash::Crash;
use self::custodian::Custodian;
use self::document_query::DocumentQuery;
use self::ended_access::EndedAccess;
use self::entries::Entries;
use self::health::Health;
use self::metrics::{Gauges, Metrics};
use self::peers::Peers;
use self::record_copies::{AuditCopier, Keeper};
use self::replies::Replies;
use self::responses::ResponseRouter;
use self::warnings::Warnings;
use crate::backup::Backups;
use crate::clock;
use crate::forward::changes::{Batch, Position};
use crate::hardware::Hardware;
use crate::transport::{Channel, TransportHandle};

const CORE_REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// A command to the core's thread.
#[derive(Debug)]
pub enum Command {
    /// An input for the replica.
    Input(Input),
    /// Returns the status of its documents.
    Documents(oneshot::Sender<Vec<DocumentStatus>>),
    /// Returns a document's statements, parents before children.
    Statements(DocumentId, oneshot::Sender<Option<Vec<Vec<u8>>>>),
    /// Returns the nodes that left the mesh and may not know it.
    Departed(oneshot::Sender<Vec<NodeCard>>),
    /// Answers a query from a document's statements.
    Query(DocumentId, DocumentQuery),
    /// Returns the changes that a collector has not got yet.
    Changes(Position, oneshot::Sender<Batch>),
    /// Returns a ciphertext.
    Blob(DocumentId, BlobHash, oneshot::Sender<Option<Vec<u8>>>),
    /// Returns in how many documents each of these peers lags behind.
    Lag(Vec<NodeId>, oneshot::Sender<Vec<usize>>),
    /// Returns the number of documents for which one of these peers has more statements.
    Behind(Vec<NodeId>, oneshot::Sender<usize>),
    /// Returns the limits of tenants that are nearly used up.
    Limits(oneshot::Sender<LimitStatus>),
    /// Finishes the work in progress and ends the thread.
    Stop,
}

/// What a starting node knows about its place in the mesh.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Departure {
    #[default]
    Unchecked,
    Suspected,
    NoSign,
}

/// A running node, shared by the doors and the runtime.
#[derive(Debug)]
pub struct Node {
    pub(crate) departure: watch::Sender<Departure>,
    pub me: NodeId,
    pub mesh: MeshId,
    /// Maximum difference between the clocks of nodes.
    pub clock_tolerance: Millis,
    pub started: BootTime,
    pub metrics: Arc<Metrics>,
    pub audit: Auditor,
    /// Sends copies of the audit log's records to other nodes.
    pub copying: AuditCopier,
    /// Keeps copies of audit records for other nodes.
    pub keeper: Keeper,
    pub backups: Backups,
    pub peers: Peers,
    /// The nodes' current addresses.
    pub addresses: Addresses,
    pub transport: TransportHandle,
    /// Sends commands to the core.
    pub commands: mpsc::Sender<Command>,
    /// Routes replies of the core.
    pub replies: Replies,
    /// Routes responses of custodians.
    pub responses: ResponseRouter,
    /// What this node remembers and limits as a custodian.
    pub custodian: Custodian,
    pub health: Health,
    /// The key of a hardware term in a token, if this node has one.
    pub hardware: Option<Arc<Hardware>>,
    /// The web console, once it is open.
    pub console: OnceLock<Console>,
    /// The point at which the process is to end on purpose, if faults are allowed.
    pub crash: Crash,
    /// Signs what this node contributes as a custodian.
    pub identity: Arc<Identity>,
    /// True if this node sends false partials on purpose, which requires that faults are allowed.
    pub sends_false_partials: AtomicBool,
    /// The statements that prove the members of the mesh to clients.
    pub membership: ArcSwap<MemberProof>,
    /// The state of the mesh's document, if this node has it.
    pub mesh_state: ArcSwapOption<DocumentState>,
    /// The names of all nodes that were ever admitted.
    pub(crate) node_names: ArcSwap<BTreeMap<NodeId, String>>,
    /// Held while the transport gets a new list of peers.
    listing: Mutex<()>,
    /// Reaches nodes without a connection.
    relays: Mutex<Relays>,
    view: ArcSwap<View>,
    published: watch::Sender<u64>,
    warnings: Warnings,
    clock_off: AtomicBool,
    stopping: AtomicBool,
    /// Limits on what all connections may use together.
    pub(crate) shared: Allowance,
    /// Finds audit records.
    pub(crate) audit_search: Arc<Search>,
    /// Finds copies of other nodes' audit records.
    pub(crate) copies_search: Arc<Search>,
    /// Returns parts of tenants.
    pub(crate) entries: Entries,
    /// Access whose end has been recorded.
    pub(crate) ended: EndedAccess,
    /// Releases that wait for approvers.
    pub(crate) waiting: WaitingReleases,
    /// Queries of web consoles.
    pub(crate) queries: Queries,
}

/// The components of a new node. [`Node`] describes them.
#[derive(Debug)]
pub struct Parts {
    pub me: NodeId,
    pub identity: Arc<Identity>,
    pub mesh: MeshId,
    pub clock_tolerance: Millis,
    pub metrics: Arc<Metrics>,
    pub audit: Auditor,
    pub keeper: Keeper,
    pub backups: Backups,
    pub addresses: Addresses,
    pub transport: TransportHandle,
    pub commands: mpsc::Sender<Command>,
    pub custodian: Custodian,
    pub health: Health,
    pub hardware: Option<Arc<Hardware>>,
    /// The view of the restored replica.
    pub view: Arc<View>,
}

impl Node {
    /// Creates a node that has just started.
    pub fn new(parts: Parts) -> Self {
        parts.audit.set_view(parts.view.clone());
        let audit_search = Search::records(parts.audit.dir(), parts.audit.log_id());
        let copies_search = Search::copies(parts.keeper.dir(), parts.keeper.log_id());
        Self {
            me: parts.me,
            mesh: parts.mesh,
            clock_tolerance: parts.clock_tolerance,
            started: clock::now().boot,
            metrics: parts.metrics,
            copying: AuditCopier::new(parts.audit.dir().to_path_buf()),
            audit: parts.audit,
            keeper: parts.keeper,
            backups: parts.backups,
            departure: watch::Sender::default(),
            peers: Peers::default(),
            addresses: parts.addresses,
            listing: Mutex::default(),
            relays: Mutex::new(Relays::new(parts.identity.clone())),
            transport: parts.transport,
            commands: parts.commands,
            replies: Replies::default(),
            responses: ResponseRouter::default(),
            custodian: parts.custodian,
            health: parts.health,
            hardware: parts.hardware,
            console: OnceLock::new(),
            crash: Crash::default(),
            identity: parts.identity,
            sends_false_partials: AtomicBool::new(false),
            membership: ArcSwap::default(),
            mesh_state: ArcSwapOption::default(),
            node_names: ArcSwap::default(),
            view: ArcSwap::new(parts.view),
            published: watch::Sender::new(0),
            warnings: Warnings::default(),
            clock_off: AtomicBool::new(false),
            stopping: AtomicBool::new(false),
            shared: Allowance::of_node(),
            audit_search: Arc::new(audit_search),
            copies_search: Arc::new(copies_search),
            entries: Entries::default(),
            ended: EndedAccess::default(),
            waiting: WaitingReleases::default(),
            queries: Queries::default(),
        }
    }

    /// Returns the current view, on which decisions are based.
    pub fn view(&self) -> Arc<View> {
        self.view.load_full()
    }

    /// Publishes a view, on which all further decisions are based.
    pub fn publish(&self, view: Arc<View>) {
        self.audit.set_view(view.clone());
        self.view.store(view);
        self.published.send_modify(|count| *count += 1);
    }

    /// Waits until the core has published the state on disk. Before that, nothing is known about the node.
    pub(crate) async fn wait_for_view(&self) {
        // This fails only if the node, which owns the sender, has been dropped.
        let _ = self.published.subscribe().wait_for(|count| *count > 0).await;
    }

    /// Returns a channel that changes whenever a view is published.
    pub fn published(&self) -> watch::Receiver<u64> {
        self.published.subscribe()
    }

    /// Queues a frame for a node. Without a connection, other nodes pass on what custodians write to each other. A
    /// frame that cannot be queued is lost and counted, and is sent again if it is still needed.
    pub fn send(&self, to: NodeId, channel: replica::Channel, frame: Vec<u8>) -> bool {
        if keymesh_mesh::relay::is_relayed(channel)
            && !self.transport.is_connected(&to)
            && self.send_through_peers(&to, channel, &frame)
        {
            return true;
        }
        let channel = match channel {
            replica::Channel::Spread => Channel::Spread,
            replica::Channel::Custody => Channel::Custody,
            replica::Channel::Repair => Channel::Repair,
            replica::Channel::Compare => Channel::Compare,
            replica::Channel::Relay => Channel::Relay,
            replica::Channel::Ballots => Channel::Ballots,
        };
        match self.transport.send(to, channel, frame) {
            Ok(()) => true,
            Err(error) => {
                self.metrics.send_failures.fetch_add(1, Ordering::Relaxed);
                tracing::trace!(%error, "not sent");
                false
            }
        }
    }

    /// Passes an input to the core. Waits while the core is busy.
    pub async fn input(&self, input: Input) {
        // If the core has ended, the node ends as well, so there is nothing left to do here.
        let _ = self.commands.send(Command::Input(input)).await;
    }

    /// Sends a query to the core. Fails while the core waits for disk space, because it does not reply then.
    ///
    /// # Errors
    /// [`Code::Unavailable`].
    pub(crate) async fn send_query(&self, query: Command) -> Result<(), WireError> {
        if self.audit.blocks_core() {
            return Err(unavailable());
        }
        self.commands.send(query).await.map_err(|_| unavailable())
    }

    /// Passes an input to the core and waits for the reply.
    ///
    /// # Errors
    /// The core's error, or [`Code::Unavailable`] if there is no reply.
    pub(crate) async fn input_with_reply(&self, input: impl FnOnce(ReplyTo) -> Input) -> Result<Submitted, WireError> {
        // The core does not reply while it waits for its disk, so let the caller try another node at once.
        if self.audit.blocks_core() {
            return Err(unavailable());
        }
        let (to, answer) = self.replies.expect();
        let input = Command::Input(input(to));
        let asked = async {
            self.commands.send(input).await.ok()?;
            answer.await.ok()
        };
        let answered = tokio::time::timeout(CORE_REPLY_TIMEOUT, asked).await;
        self.replies.forget(to);
        answered.ok().flatten().unwrap_or_else(|| Err(unavailable()))
    }

    /// Stops serving requests, because the node is about to end.
    pub fn stop(&self) {
        self.stopping.store(true, Ordering::Relaxed);
    }

    /// Returns why this node currently serves no agents, and how to fix it. For problems that only limit the node, see
    /// [`crate::runtime::health`].
    pub(crate) fn not_serving_reason(&self) -> Option<String> {
        if self.stopping.load(Ordering::Relaxed) {
            return Some("the node is stopping".to_owned());
        }
        if self.commands.is_closed() {
            return Some("the core has ended".to_owned());
        }
        if let Some(silence) = self.health.core_silence() {
            return Some(format!(
                "the core has not finished a step for {silence}, so no changes or revocations take effect; check the \
                 disk"
            ));
        }
        if let Some(admission) = self.health.admission(&self.view()) {
            return Some(admission);
        }
        if self.clock_off.load(Ordering::Relaxed) {
            return Some(
                "this node's clock differs from those of most of its peers; check its time synchronisation".to_owned(),
            );
        }
        self.audit.blocking_reason()
    }

    /// Compares the clock with those of the peers. If the difference is too large, no key is released.
    pub(crate) fn watch_clock(&self) {
        let off = self.peers.clock_is_off(self.clock_tolerance);
        let was = self.clock_off.swap(off.is_some(), Ordering::Relaxed);
        match off {
            Some(apart) if !was => {
                let what = format!(
                    "this node's clock differs by {apart} from those of most of its peers, so it releases no keys; \
                     check its time synchronisation"
                );
                self.warn_while(what, |node| node.clock_off.load(Ordering::Relaxed));
            }
            None if was => tracing::info!("this node's clock agrees with those of its peers again"),
            Some(_) | None => {}
        }
    }

    /// Returns the values for `/metrics` that are measured on request, not counted.
    pub(crate) fn gauges(&self) -> Gauges {
        let peers = self.peers.all();
        let now = clock::now();
        let (view, space) = (self.view(), self.health.space());
        let console_end = self.console.get().and_then(Console::certificate_end);
        Gauges {
            peers_up: peers.iter().filter(|peer| peer.up).count(),
            peers: peers.len(),
            leases: view.leases.values().filter(|lease| !lease.is_over(now)).count(),
            audit_sequence: self.audit.head().seq,
            audit_syncs: self.audit.syncs(),
            serving: self.not_serving_reason().is_none(),
            healthy: self.not_serving_reason().is_none() && self.health.is_unlimited(),
            audit_intact: self.audit.changed().is_none(),
            disk_free: space.free,
            disk_size: space.total,
            missing_shares: self.health.missing_shares.load(Ordering::Relaxed),
            tenants_proposals: {
                let tenants = view.tenants.values().map(|held| held.tenant());
                tenants.map(|tenant| Tally::of_tenant(tenant).with_right().count()).sum()
            },
            waiting_approvals: self.waiting.count(now.boot),
            waiting_disks: self.waiting_disks(now.boot),
            ending_certificates: self.health.ending_certificates(),
            ending_clients: self.health.ending_clients.load(Ordering::Relaxed),
            halted_tenants: self.health.halted_tenants(),
            old_keys: self.health.old_keys.load(Ordering::Relaxed),
            aging_keys: self.health.aging_keys.load(Ordering::Relaxed),
            expiring_keys: self.health.expiring_keys.load(Ordering::Relaxed),
            exposed_keys: self.health.exposed_keys.load(Ordering::Relaxed),
            uncopied_generations: self.health.uncopied_generations.load(Ordering::Relaxed),
            backup_lag: self.backup_progress().iter().map(|backup| backup.lag.0 / 1000).max().unwrap_or(0),
            recovery_drill: earliest_drill(&view, now.wall),
            console_certificate_end: console_end.map_or(0, |end| end.0 / 1000),
        }
    }

    /// Returns the progress of the continuous backup at each destination.
    pub(crate) fn backup_progress(&self) -> Vec<BackupProgress> {
        self.backups.progress(clock::now().boot.since(self.started))
    }

    /// Like [`Node::ensure_serving`], for a request that returns a key. It first waits until a starting node has tried its peers.
    pub(crate) async fn ensure_releasing(&self) -> Result<(), WireError> {
        let mut departure = self.departure.subscribe();
        let checked = departure.wait_for(|known| *known != Departure::Unchecked).await.map(|known| *known);
        if checked.is_ok_and(|known| known == Departure::Suspected) {
            return Err(WireError::new(Code::Unavailable, "this node may no longer belong to the mesh; ask another"));
        }
        self.ensure_serving()
    }

    /// Returns an error if no key may currently leave this node.
    ///
    /// # Errors
    /// [`Code::Unavailable`].
    pub(crate) fn ensure_serving(&self) -> Result<(), WireError> {
        if self.stopping.load(Ordering::Relaxed) || self.clock_off.load(Ordering::Relaxed) {
            return Err(WireError::new(Code::Unavailable, "this node currently releases no keys; ask another"));
        }
        Ok(())
    }
}

/// Returns the earliest of the last drills of all recovery holders, in seconds since 1970; 0 if there are none, or some
/// never passed a drill.
fn earliest_drill(view: &View, now: WallTime) -> u64 {
    let sets = view.tenants.values().flat_map(|tenant| tenant.tenant().newest_recovery_sets());
    sets.map(|set| set.last_drill(now).map_or(0, |drill| drill.time.0 / 1000)).min().unwrap_or(0)
}

/// Returns the error for a client while the core does not reply.
pub(crate) fn unavailable() -> WireError {
    WireError::new(Code::Unavailable, "the node cannot answer at the moment; try again or ask another")
}

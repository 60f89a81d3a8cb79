//! What a node knows about its own health: see [`crate::runtime::health`], which checks it.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use arc_swap::ArcSwap;
use keymesh_advisor::conditions::{Finding, PublicCondition};
use keymesh_mesh::replica::LimitStatus;
use keymesh_mesh::state::departures::Standing;
use keymesh_mesh::view::View;
use keymesh_wire::api::DocumentStatus;
use keymesh_wire::ids::TenantId;
use keymesh_wire::printable::shell_word;
use keymesh_wire::time::{BootTime, Millis};

use super::missed_releases::MissedReleases;
use crate::clock;
use crate::disk::Space;

/// Time limit for a step of the core, unless it waits for disk space.
const STEP_TIMEOUT: Millis = Millis::seconds(30);
/// Time for which a missed lease is remembered if no agent requests its keys again.
const MISSED_LEASE_LIFETIME: Millis = Millis::seconds(300);
/// The same for quorum keys.
const MISSED_QUORUM_LIFETIME: Millis = Millis::seconds(60);
/// Time for which quorum keys have to fail. Single requests also fail until a new key has reached the custodians.
const MISSED_QUORUM_SPAN: Millis = Millis::seconds(10);

/// Time for which lost copies of audit records are reported.
const DROP_WARNING_TIME: Millis = Millis::seconds(600);

const REPLACED: &str = "the mesh was restored on other nodes, which replaced this one permanently; stop it. To use this \
                        machine again, set up a new node in an empty directory: keymesh node init";
const STILL_VOTES: &str = "this node was removed from the mesh, but still votes on its changes; keep it running until \
                           `keymesh status` shows that it may be erased";
const PROPOSED: &str =
    "the admission of this node waits until other operators agree; they see it with: keymesh pending";

/// The health state of a node.
#[derive(Debug)]
pub struct Health {
    /// The file with which operators admit the node.
    invite: PathBuf,
    /// True if the node's data comes from a backup.
    is_restored: bool,
    /// What the mesh's document says about the node.
    pub(crate) standing: ArcSwap<Standing>,
    /// The time of the core's last reply, on the boot clock.
    answered: AtomicU64,
    /// Number of documents for which peers have more statements.
    pub(crate) behind: AtomicUsize,
    /// What needs attention, as every client may see it.
    pub(crate) conditions: ArcSwap<Vec<PublicCondition>>,
    /// The conditions of keys, which are checked less often.
    pub(crate) of_keys: ArcSwap<Vec<Finding>>,
    /// The limits of tenants that are nearly used up.
    pub(crate) limits: ArcSwap<LimitStatus>,
    /// Releases that got no lease in time.
    pub(crate) missed_leases: MissedReleases,
    /// Releases that got too few partials.
    pub(crate) missed_quorums: MissedReleases,
    /// The problem of each issuer whose keys cannot be fetched.
    pub(crate) issuer_problems: ArcSwap<Vec<String>>,
    /// Free disk space, in bytes.
    free: AtomicU64,
    /// Size of the filesystem, in bytes.
    size: AtomicU64,
    /// Number of shares that this node should have on its disk but lacks.
    pub(crate) missing_shares: AtomicUsize,
    /// Number of trusted certificates that expire soon.
    pub(crate) ending: AtomicUsize,
    /// Number of gateway clients that stop working soon, or have stopped.
    pub(crate) ending_clients: AtomicUsize,
    /// Number of tenants with halted releases.
    pub(crate) halted: AtomicUsize,
    /// Number of keys past their maximum age.
    pub(crate) old_keys: AtomicUsize,
    /// Number of keys that will reach it soon.
    pub(crate) aging_keys: AtomicUsize,
    /// Number of keys and keyrings that expire soon.
    pub(crate) expiring_keys: AtomicUsize,
    /// Number of keys that a replaced root protected.
    pub(crate) exposed_keys: AtomicUsize,
    /// Number of generations that lessees still have to copy to another root.
    pub(crate) uncopied_generations: AtomicUsize,
    /// The number of audit records that collectors did not accept, and when it last grew.
    dropped: Mutex<(u64, Option<BootTime>)>,
    documents: ArcSwap<Vec<DocumentStatus>>,
}

impl Health {
    /// Creates the state of a node that starts now. Operators admit it with the file `invite`.
    pub fn new(invite: PathBuf, is_restored: bool) -> Self {
        Self {
            invite,
            is_restored,
            standing: ArcSwap::default(),
            answered: AtomicU64::new(clock::now().boot.0),
            behind: AtomicUsize::new(0),
            conditions: ArcSwap::default(),
            of_keys: ArcSwap::default(),
            limits: ArcSwap::default(),
            missed_leases: MissedReleases::new(Millis(0), MISSED_LEASE_LIFETIME),
            missed_quorums: MissedReleases::new(MISSED_QUORUM_SPAN, MISSED_QUORUM_LIFETIME),
            issuer_problems: ArcSwap::default(),
            free: AtomicU64::new(0),
            size: AtomicU64::new(0),
            missing_shares: AtomicUsize::new(0),
            ending: AtomicUsize::new(0),
            ending_clients: AtomicUsize::new(0),
            halted: AtomicUsize::new(0),
            old_keys: AtomicUsize::new(0),
            aging_keys: AtomicUsize::new(0),
            expiring_keys: AtomicUsize::new(0),
            exposed_keys: AtomicUsize::new(0),
            uncopied_generations: AtomicUsize::new(0),
            dropped: Mutex::default(),
            documents: ArcSwap::default(),
        }
    }

    /// Stores the space on the filesystem of the data directory.
    pub(crate) fn keep_space(&self, space: Space) {
        self.free.store(space.free, Ordering::Relaxed);
        self.size.store(space.total, Ordering::Relaxed);
    }

    /// Returns the last known space on the filesystem of the data directory.
    pub(crate) fn space(&self) -> Space {
        Space { free: self.free.load(Ordering::Relaxed), total: self.size.load(Ordering::Relaxed) }
    }

    /// Returns the number of trusted certificates that expire soon or have expired, and that no other one replaces.
    pub(crate) fn ending_certificates(&self) -> usize {
        self.ending.load(Ordering::Relaxed)
    }

    /// Returns the number of tenants with halted releases.
    pub(crate) fn halted_tenants(&self) -> usize {
        self.halted.load(Ordering::Relaxed)
    }

    /// Returns what needs attention although the node may serve agents, the most urgent first.
    pub fn conditions(&self) -> Arc<Vec<PublicCondition>> {
        self.conditions.load_full()
    }

    /// Returns true if nothing limits what the node does for agents.
    pub(crate) fn is_unlimited(&self) -> bool {
        !self.conditions.load().iter().any(|found| found.condition.is_limit)
    }

    /// Records that the core is working, or waits for disk space, which a restart would not provide.
    pub(crate) fn record_core_alive(&self) {
        self.answered.store(clock::now().boot.0, Ordering::Relaxed);
    }

    /// Stores the status of the core's documents, for status requests while the core waits for disk space.
    pub(crate) fn keep_documents(&self, documents: &[DocumentStatus]) {
        self.documents.store(Arc::new(documents.to_vec()));
    }

    /// Returns the last known status of the core's documents.
    pub(crate) fn kept_documents(&self) -> Vec<DocumentStatus> {
        self.documents.load().to_vec()
    }

    /// Returns for how long the core has not finished a step, if that is too long.
    pub(crate) fn core_silence(&self) -> Option<Millis> {
        let silence = clock::now().boot.since(BootTime(self.answered.load(Ordering::Relaxed)));
        (silence > STEP_TIMEOUT).then_some(silence)
    }

    /// Returns true if the node was removed or replaced, so that its other conditions no longer matter.
    pub(crate) fn has_left(&self) -> bool {
        matches!(**self.standing.load(), Standing::Removed | Standing::Replaced)
    }

    /// Returns why the node serves no agents, if it does not belong to the mesh, and what to do.
    pub(crate) fn admission(&self, view: &View) -> Option<String> {
        if view.members.contains_key(&view.me) {
            return None;
        }
        let invite = shell_word(&self.invite.to_string_lossy());
        let admit = match self.invite.exists() {
            true => format!("an operator of the mesh admits it with: keymesh node admit {invite}"),
            false => "write an invite with `keymesh node invite`, and let an operator admit it".to_owned(),
        };
        Some(match **self.standing.load() {
            Standing::Replaced => REPLACED.to_owned(),
            Standing::StillVotes => STILL_VOTES.to_owned(),
            Standing::Removed => format!(
                "this node was removed from the mesh; save its log with `keymesh audit save`, stop it, and erase its disk once \
                 `keymesh status` shows that it may be erased. If it was removed by mistake, {admit}"
            ),
            Standing::Proposed => PROPOSED.to_owned(),
            Standing::Unknown | Standing::Member if self.is_restored => format!(
                "this node was restored from a backup and does not belong to the mesh; if all previous nodes are lost, \
                 operators and admins run: keymesh backup activate {invite}; otherwise, stop the node and delete its data"
            ),
            Standing::Unknown | Standing::Member if view.members.is_empty() => {
                format!("this node does not know the other nodes: it is new, or its data directory was lost; {admit}")
            }
            Standing::Unknown | Standing::Member => format!("this node is not admitted to the mesh; {admit}"),
        })
    }

    /// Returns true if the number of records that collectors did not accept grew in the last ten minutes.
    pub(crate) fn drops_forwarded(&self, total: u64) -> bool {
        let mut dropped = self.dropped.lock().unwrap_or_else(PoisonError::into_inner);
        let now = clock::now().boot;
        if total > dropped.0 {
            *dropped = (total, Some(now));
        }
        dropped.1.is_some_and(|last| now.since(last) < DROP_WARNING_TIME)
    }

    /// Records that a release got no lease in time.
    pub(crate) fn missed_lease(&self, tenant: TenantId) {
        self.missed_leases.note(tenant, clock::now().boot);
    }

    /// Forgets that a release got no lease. Costs nothing unless one was missed.
    pub(crate) fn forget_missed_lease(&self, tenant: &TenantId) {
        self.missed_leases.forget(tenant);
    }
}

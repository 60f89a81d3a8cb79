//! What a node remembers as a custodian, and what each peer may cause it to do.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use keymesh_mesh::custody::memory::CustodianMemory;
use keymesh_wire::ids::NodeId;
use keymesh_wire::time::Millis;
use tokio::sync::{Notify, Semaphore};

use super::recent_votes::RecentVotes;
use super::seats::Seats;
use crate::rate::Bucket;

/// Maximum number of peers' requests that are processed at the same time.
const MAX_CONCURRENT: usize = 256;
/// Maximum number of requests for seeds. They and requests to count openings have permits of their own, because
/// requests that hold the others may wait for them.
const MAX_SEED_REQUESTS: usize = 16;

/// The memory and limits of a custodian.
#[derive(Debug)]
pub struct Custodian {
    /// The requests and agents that it remembers.
    pub memory: CustodianMemory,
    /// Wakes repeated requests when a request has been answered.
    pub(crate) answered: Notify,
    /// Permits for the requests that are processed at the same time.
    pub(crate) working: Arc<Semaphore>,
    /// Permits for requests for seeds.
    pub(crate) deriving: Arc<Semaphore>,
    /// Permits for requests to count openings.
    pub(crate) counting: Arc<Semaphore>,
    /// The seeds of this node's seats.
    pub(crate) seats: Seats,
    pub(crate) recent_votes: RecentVotes,
    peers: Mutex<HashMap<NodeId, PeerAllowance>>,
}

/// Limits on what one peer may cause this custodian to write and send.
#[derive(Debug)]
pub(crate) struct PeerAllowance {
    pub(crate) refusals: Bucket,
    pub(crate) enrolments: Bucket,
    pub(crate) versions: Bucket,
    complaints: Bucket,
    pub(crate) receipts: Bucket,
    pub(crate) seeds: Bucket,
}

impl PeerAllowance {
    fn new() -> Self {
        Self {
            refusals: Bucket::new(32, 512),
            enrolments: Bucket::new(50, 500),
            versions: Bucket::new(50, 500),
            complaints: Bucket::new(1, 3),
            receipts: Bucket::new(1000, 5000),
            // Each takes up to 20 ms. A custodian needs the seeds of each root once an hour.
            seeds: Bucket::new(2, 64),
        }
    }
}

impl Custodian {
    /// Creates a custodian that remembers requests while they can still count as fresh with this clock tolerance.
    pub fn new(clock_tolerance: Millis) -> Self {
        Self {
            memory: CustodianMemory::new(clock_tolerance),
            answered: Notify::new(),
            working: Arc::new(Semaphore::new(MAX_CONCURRENT)),
            deriving: Arc::new(Semaphore::new(MAX_SEED_REQUESTS)),
            counting: Arc::new(Semaphore::new(MAX_CONCURRENT)),
            seats: Seats::default(),
            recent_votes: RecentVotes::default(),
            peers: Mutex::default(),
        }
    }

    /// Takes from the limits of a peer. Returns false if they are exceeded.
    pub(crate) fn allowance(&self, peer: NodeId, take: impl FnOnce(&PeerAllowance) -> bool) -> bool {
        let mut peers = self.peers.lock().unwrap_or_else(PoisonError::into_inner);
        take(peers.entry(peer).or_insert_with(PeerAllowance::new))
    }

    /// Returns true if another log line about this peer may be written.
    pub(crate) fn may_complain(&self, peer: NodeId) -> bool {
        self.allowance(peer, |allowance| allowance.complaints.take(1))
    }
}

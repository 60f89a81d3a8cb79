//! What a node knows about each peer.

use std::collections::BTreeMap;

use keymesh_wire::ids::DocumentId;
use keymesh_wire::time::{BootTime, Millis};

use super::message::Summary;
use super::meter::Meter;
use super::tail::SentTail;

/// Minimum time between two reconciliations of a document by the same nodes.
pub(super) const QUIET: Millis = Millis(1000);

/// The kind of digests with which two nodes compare a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Digests {
    /// Over all ids; used until the peer has greeted, as 0.5.0 does.
    Whole,
    /// Over each bucket.
    ByBucket,
}

/// A peer's progress with a document, for operators.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PeerLag {
    /// The last summary that it sent.
    pub summary: Summary,
    /// The kind of digests in that summary.
    pub digests: Digests,
    /// When the summary arrived.
    pub at: BootTime,
    /// The number of its statements that wait here for their parents.
    pub waiting: usize,
}

#[derive(Debug)]
pub(super) struct Lag {
    pub(super) summary: Summary,
    pub(super) digests: Digests,
    pub(super) at: BootTime,
    /// Digests that were already reported as diverged.
    pub(super) reported: Option<([u8; 32], [u8; 32])>,
    /// When the next reconciliation may start.
    pub(super) quiet_until: BootTime,
    /// The number of statements that the peer held when it was last sent what it lacks. `unchanged` counts how often in
    /// a row it held no more afterwards.
    pub(super) given: Option<u64>,
    pub(super) unchanged: u32,
    /// The last tail that the peer was sent.
    pub(super) tail: Option<SentTail>,
}

impl Lag {
    pub(super) fn new(summary: Summary, digests: Digests, now: BootTime) -> Self {
        Self { summary, digests, at: now, reported: None, quiet_until: now, given: None, unchanged: 0, tail: None }
    }
}

#[derive(Debug)]
pub(super) struct Peer {
    pub(super) up: bool,
    /// True if the peer compares by buckets.
    pub(super) compares: bool,
    pub(super) meter: Meter,
    pub(super) flood_reported: Option<BootTime>,
    pub(super) lag: BTreeMap<DocumentId, Lag>,
    /// Documents that the peer holds and this node does not, with the time of its last summary.
    pub(super) offered: BTreeMap<DocumentId, BootTime>,
}

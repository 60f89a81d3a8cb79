//! The state of reconciliations and transfers between two nodes.

use std::collections::BTreeSet;

use keymesh_wire::ids::StatementId;
use keymesh_wire::time::BootTime;
use negentropy::Id;

use super::message::SaltedId;
use super::salted::{SaltHalf, Salted};

/// A reconciliation of one document with one peer.
#[derive(Debug)]
pub(super) enum Session {
    /// Started by this node, which waits for the peer's half of the salt.
    Opening { session: u64, half: SaltHalf, buckets: usize, deadline: BootTime },
    /// Started by this node, which waits for an answer.
    Asking { session: u64, set: Salted, rounds: u32, have: BTreeSet<Id>, lack: BTreeSet<SaltedId>, deadline: BootTime },
    /// Started by the peer, whose next ranges this node waits for.
    Answering { session: u64, set: Salted, rounds: u32, deadline: BootTime },
}

impl Session {
    /// Returns the time at which the session expires.
    pub(super) fn deadline(&self) -> BootTime {
        match self {
            Self::Opening { deadline, .. } | Self::Asking { deadline, .. } | Self::Answering { deadline, .. } => {
                *deadline
            }
        }
    }

    /// Returns true if this node started the session.
    pub(super) fn is_mine(&self) -> bool {
        match self {
            Self::Opening { .. } | Self::Asking { .. } => true,
            Self::Answering { .. } => false,
        }
    }
}

/// The transfer of statements that a peer lacks.
#[derive(Debug)]
pub(super) struct Stream {
    pub(super) session: u64,
    pub(super) rest: Rest,
    pub(super) state: Flow,
    /// True if summaries are compared after the last chunk.
    pub(super) rechecks: bool,
}

/// The statements of a stream that are not sent yet.
#[derive(Debug)]
pub(super) enum Rest {
    /// Those that a reconciliation found.
    Listed(std::iter::Peekable<std::vec::IntoIter<StatementId>>),
    /// All from this position on; see [`super::tail`]. The peer may have those before `overlap_ends`.
    Tail { next: u64, overlap_ends: u64 },
}

impl Rest {
    /// Returns true if nothing is left of a document with this number of statements.
    pub(super) fn is_empty(&self, count: u64) -> bool {
        match self {
            Self::Listed(ids) => ids.len() == 0,
            Self::Tail { next, .. } => *next >= count,
        }
    }

    /// Returns true if the peer may have had all statements of the last chunk from the start.
    pub(super) fn overlaps(&self) -> bool {
        matches!(self, Self::Tail { next, overlap_ends } if next <= overlap_ends)
    }
}

/// Credit that this node will grant a peer.
#[derive(Debug)]
pub(super) struct Credit {
    pub(super) session: u64,
    pub(super) fresh: u64,
    /// When it is granted.
    pub(super) due: BootTime,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Flow {
    /// The next chunk may be sent at this time.
    Ready(BootTime),
    /// A chunk was sent, and the stream waits for credit until this time.
    Sent(BootTime),
}

impl Stream {
    /// Returns the time at which the stream continues or expires.
    pub(super) fn wake(&self) -> BootTime {
        match self.state {
            Flow::Ready(at) | Flow::Sent(at) => at,
        }
    }
}

//! The actions that gossip requests from the replica, and the protocol violations that it reports.

use keymesh_wire::ids::{BlobHash, DocumentId, NodeId, StatementId};
use keymesh_wire::statement::{CheckedStatement, StatementError};

use super::message::FrameError;

/// An action for the caller. Carry actions out in the given order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Send a frame to a peer.
    Send { to: NodeId, frame: Vec<u8> },
    /// Insert a new statement from a peer and call [`super::Gossip::inserted`]. Its signature is valid. Its parents are held,
    /// or inserted by earlier actions of the same list. If it starts a document that this node does not hold, the
    /// replica may reject it.
    Take(NodeId, CheckedStatement),
    /// Store a ciphertext if it is still needed and call [`super::Gossip::blob_inserted`]. Its hash is correct.
    TakeBlob {
        document: DocumentId,
        hash: BlobHash,
        bytes: Vec<u8>,
        /// The peer that sent it.
        from: NodeId,
    },
    /// Warn operators about a peer.
    Misbehaved { peer: NodeId, what: Misbehaviour },
}

/// A protocol violation of a peer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Misbehaviour {
    /// It sent a frame that is not a message.
    #[error("sent an unreadable frame: {0}")]
    Garbage(#[from] FrameError),
    /// It sent reconciliation ranges that cannot be decoded.
    #[error("sent unreadable reconciliation ranges of {document}: {what}")]
    Ranges {
        document: DocumentId,
        /// The decoding error.
        what: String,
    },
    /// It sent bytes that are not a statement of the named document.
    #[error("sent bytes that are not a statement of {0}")]
    NoStatement(DocumentId),
    /// It sent a statement that is invalid in itself.
    #[error("sent a bad statement of {document}: {error}")]
    BadStatement { document: DocumentId, error: StatementError },
    /// It exceeded its rate. Reported at most once per second.
    #[error("exceeded its rate limit: {0}")]
    Flood(Flood),
    /// It requested a document that it may not hold.
    #[error("requested {0}, which it may not hold")]
    Foreign(DocumentId),
    /// It sent statements whose parents no peer provided.
    #[error("sent {dropped} statements of {document}, but not their ancestor {parent}")]
    WithheldParents {
        document: DocumentId,
        /// The statement that never arrived.
        parent: StatementId,
        /// The number of the peer's statements that waited for it.
        dropped: usize,
    },
    /// It folded the same statements to another state, so one of the two nodes is wrong.
    #[error("folds the same {count} statements of {document} to another state")]
    Diverged {
        document: DocumentId,
        /// The number of statements that both hold.
        count: u64,
        ours: [u8; 32],
        theirs: [u8; 32],
    },
}

impl Misbehaviour {
    /// Returns true for what no honest node sends.
    pub(crate) fn is_bad_message(&self) -> bool {
        match self {
            Self::Garbage(_) | Self::Ranges { .. } | Self::NoStatement(_) | Self::Flood(_) | Self::Diverged { .. } => {
                true
            }
            Self::BadStatement { .. } | Self::Foreign(_) | Self::WithheldParents { .. } => false,
        }
    }
}

/// The limit that a peer exceeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Flood {
    /// Frames or bytes per second.
    #[error("frames or bytes")]
    Frames,
    /// Signatures to verify per second.
    #[error("statements to verify")]
    Checks,
    /// Statements that wait for their parents.
    #[error("statements without their parents")]
    Waiting,
}

//! The messages for comparing documents by buckets.
//!
//! These frames have their own protocol (`/keymesh/compare/1`). A node uses it once the peer has sent a
//! [`greeting`]. After a session has started, both kinds of comparison continue in the same way.

use keymesh_wire::codec;
use keymesh_wire::ids::{DocumentId, StatementId};
use keymesh_wire::limits;
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

use super::inventory::Inventory;
use super::message::{DocumentSummary, FrameError, LIST};
use super::salted::SaltHalf;
use crate::buckets::{self, BucketHash};

/// The first byte of every frame.
const VERSION: u8 = 2;

/// The messages for comparing documents.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Comparison {
    /// Summaries of the sender's documents, with digests by bucket. Without any documents, it is a greeting.
    #[n(0)]
    Held {
        /// The summaries.
        #[n(0)]
        summaries: Vec<DocumentSummary>,
    },
    /// Starts a session about the buckets that differ.
    #[n(1)]
    Open {
        #[n(0)]
        document: DocumentId,
        #[n(1)]
        session: u64,
        /// The initiator's half of the salt.
        #[n(2)]
        #[cbor(with = "minicbor::bytes")]
        salt: SaltHalf,
        /// The hashes of its buckets, concatenated.
        #[n(3)]
        hashes: ByteVec,
    },
    /// Accepts a session.
    #[n(2)]
    Accept {
        #[n(0)]
        document: DocumentId,
        #[n(1)]
        session: u64,
        /// The responder's half of the salt.
        #[n(2)]
        #[cbor(with = "minicbor::bytes")]
        salt: SaltHalf,
        /// The buckets that differ: sorted, distinct.
        #[n(3)]
        differing: Vec<u16>,
    },
}

/// A subset of a document's buckets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Part {
    /// The total number of buckets.
    pub(super) of: usize,
    /// The indexes of the buckets in the subset.
    pub(super) buckets: Vec<u16>,
}

impl Part {
    /// Returns the ids in these buckets, sorted.
    pub(super) fn ids(&self, document: &DocumentId, inventory: &impl Inventory) -> Vec<StatementId> {
        let of_one = |bucket: &u16| inventory.ids_in(document, usize::from(*bucket), self.of);
        self.buckets.iter().flat_map(of_one).collect()
    }
}

/// Returns the frame that announces support for comparisons by bucket. Send it to each peer that connects.
pub fn greeting() -> Vec<u8> {
    Comparison::Held { summaries: Vec::new() }.to_frame()
}

impl Comparison {
    /// Encodes the message as a frame.
    pub fn to_frame(&self) -> Vec<u8> {
        let mut frame = vec![VERSION];
        frame.extend(codec::encode(self));
        frame
    }

    /// Decodes a frame from a peer.
    ///
    /// # Errors
    /// [`FrameError`].
    pub fn from_frame(frame: &[u8]) -> Result<Self, FrameError> {
        let rest = frame.get(1..).unwrap_or_default();
        let comparison: Self = codec::decode(rest, limits::FRAME_BYTES)?;
        let fits = match &comparison {
            Self::Held { summaries } => summaries.len() <= LIST,
            Self::Open { hashes, .. } => {
                let buckets = hashes.len() / size_of::<BucketHash>();
                hashes.len().is_multiple_of(size_of::<BucketHash>())
                    && buckets.is_power_of_two()
                    && buckets <= buckets::MAX_BUCKETS
            }
            Self::Accept { differing, .. } => {
                differing.len() <= buckets::MAX_BUCKETS
                    && differing.is_sorted_by(|a, b| a < b)
                    && differing.last().is_none_or(|last| usize::from(*last) < buckets::MAX_BUCKETS)
            }
        };
        if fits { Ok(comparison) } else { Err(FrameError::Limit("buckets")) }
    }
}

/// Returns true if a frame belongs to the protocol for comparing buckets, which has its own channel.
pub(crate) fn is_comparison(frame: &[u8]) -> bool {
    frame.first() == Some(&VERSION)
}

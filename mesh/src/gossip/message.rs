//! The messages between two nodes about statements and ciphertexts.
//!
//! A frame is one version byte and one canonically encoded [`Message`]. Decoding is strict and bounded. Other modules
//! decide who may request what.

use keymesh_wire::codec::{self, CodecError};
use keymesh_wire::ids::{BlobHash, DocumentId, StatementId};
use keymesh_wire::limits;
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

/// The version of this protocol, the first byte of every frame.
pub const VERSION: u8 = 1;
/// The maximum number of entries in a list of one message, except for salted ids.
pub const LIST: usize = 4096;
/// The maximum number of salted ids in one message.
pub(crate) const LACKING: usize = 16 * 1024;

/// A summary of one document on a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Summary {
    /// SHA-256 over the sorted statement ids.
    #[n(0)]
    #[cbor(with = "minicbor::bytes")]
    pub ids: [u8; 32],
    /// The number of statements.
    #[n(1)]
    pub count: u64,
    /// The replica's digest over ids and folded state.
    #[n(2)]
    #[cbor(with = "minicbor::bytes")]
    pub state: [u8; 32],
}

/// A [`Summary`] with its document.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct DocumentSummary {
    #[n(0)]
    pub document: DocumentId,
    #[n(1)]
    pub summary: Summary,
}

/// A statement id, hashed with the salt of one session. The side without the statement learns nothing else about it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(transparent)]
pub struct SaltedId(
    #[n(0)]
    #[cbor(with = "minicbor::bytes")]
    pub [u8; 32],
);

/// A message between two nodes.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Message {
    /// Statements that the receiver may lack, each after those of its parents that are in the same message, and the
    /// ciphertexts that they name.
    #[n(0)]
    Push {
        #[n(0)]
        document: DocumentId,
        /// The envelopes.
        #[n(1)]
        statements: Vec<ByteVec>,
        #[n(2)]
        blobs: Vec<ByteVec>,
    },
    /// Announces that the sender holds these statements.
    #[n(1)]
    Announce {
        #[n(0)]
        document: DocumentId,
        #[n(1)]
        ids: Vec<StatementId>,
    },
    /// Requests statements; answered with [`Message::Push`].
    #[n(2)]
    Pull {
        #[n(0)]
        document: DocumentId,
        #[n(1)]
        ids: Vec<StatementId>,
    },
    /// Requests ciphertexts; answered with [`Message::Blobs`].
    #[n(3)]
    PullBlobs {
        /// The document whose statements name them.
        #[n(0)]
        document: DocumentId,
        #[n(1)]
        hashes: Vec<BlobHash>,
    },
    #[n(4)]
    Blobs {
        /// The document whose statements name them.
        #[n(0)]
        document: DocumentId,
        /// The ciphertexts, which are named by their hashes.
        #[n(1)]
        blobs: Vec<ByteVec>,
    },
    /// Summaries of the documents that the sender shares with the receiver.
    #[n(5)]
    Digests {
        /// One entry per document.
        #[n(0)]
        summaries: Vec<DocumentSummary>,
    },
    /// Starts a reconciliation. Sent by the side that holds more.
    #[n(6)]
    Open {
        #[n(0)]
        document: DocumentId,
        /// A random number, the same in all messages of the session.
        #[n(1)]
        session: u64,
        /// The initiator's half of the salt.
        #[n(2)]
        #[cbor(with = "minicbor::bytes")]
        salt: [u8; 16],
    },
    /// Accepts a reconciliation.
    #[n(7)]
    Accept {
        #[n(0)]
        document: DocumentId,
        #[n(1)]
        session: u64,
        /// The responder's half of the salt.
        #[n(2)]
        #[cbor(with = "minicbor::bytes")]
        salt: [u8; 16],
    },
    /// The initiator's ranges.
    #[n(8)]
    Ask {
        #[n(0)]
        document: DocumentId,
        #[n(1)]
        session: u64,
        /// A negentropy message.
        #[n(2)]
        #[cbor(with = "minicbor::bytes")]
        ranges: Vec<u8>,
    },
    /// The responder's ranges.
    #[n(9)]
    Answer {
        #[n(0)]
        document: DocumentId,
        #[n(1)]
        session: u64,
        /// A negentropy message.
        #[n(2)]
        #[cbor(with = "minicbor::bytes")]
        ranges: Vec<u8>,
    },
    /// Ends the comparison: the initiator knows both differences. The responder answers with [`Message::Chunk`]s of the
    /// statements that the initiator lacks, and drops the session. As an answer to [`Message::Open`], and empty, it
    /// declines the session for now.
    #[n(10)]
    Close {
        #[n(0)]
        document: DocumentId,
        #[n(1)]
        session: u64,
        /// The salted ids of statements that the initiator lacks: sorted, distinct.
        #[n(2)]
        lacking: Vec<SaltedId>,
    },
    /// Some of the statements that the receiver lacks, in causal order. The next chunk follows after a
    /// [`Message::Credit`].
    #[n(11)]
    Chunk {
        #[n(0)]
        document: DocumentId,
        /// The session that found the difference.
        #[n(1)]
        session: u64,
        /// The envelopes.
        #[n(2)]
        statements: Vec<ByteVec>,
    },
    /// Requests the next chunk.
    #[n(12)]
    Credit {
        #[n(0)]
        document: DocumentId,
        #[n(1)]
        session: u64,
        /// The number of new statements in the last chunk. If there were none, the stream ends, because another peer is
        /// sending the same.
        #[n(2)]
        fresh: u64,
    },
}

/// An error that makes a frame invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The frame is too long.
    #[error("a frame of {got} bytes where at most {limit} are allowed", limit = limits::FRAME_BYTES)]
    TooLong {
        /// Its length in bytes.
        got: usize,
    },
    /// The frame has another protocol version, or is empty.
    #[error("frame of protocol version {0:?}, this software speaks {VERSION}")]
    Version(Option<u8>),
    /// The rest of the frame is not a canonically encoded message.
    #[error(transparent)]
    Message(#[from] CodecError),
    /// A list is longer than [`LIST`] or [`LACKING`], or an entry is too long.
    #[error("{0} exceed their limit")]
    Limit(&'static str),
}

impl Message {
    /// Encodes the message as a frame.
    pub fn to_frame(&self) -> Vec<u8> {
        let mut frame = vec![VERSION];
        frame.extend(codec::encode(self));
        frame
    }

    /// Decodes a frame from a peer.
    pub fn from_frame(frame: &[u8]) -> Result<Self, FrameError> {
        if frame.len() > limits::FRAME_BYTES {
            return Err(FrameError::TooLong { got: frame.len() });
        }
        let Some((&VERSION, rest)) = frame.split_first() else {
            return Err(FrameError::Version(frame.first().copied()));
        };
        let message: Self = codec::decode(rest, limits::FRAME_BYTES)?;
        message.check()?;
        Ok(message)
    }

    /// Returns true if a frame, provided that it is valid, only delivers, names or requests statements. To handle it, a
    /// node needs the graph of its statements but not their folded state. Digests, reconciliation and ciphertexts need
    /// both.
    pub(crate) fn is_for_the_graph(frame: &[u8]) -> bool {
        let kind = frame.get(1..).and_then(|rest| {
            let mut decoder = minicbor::Decoder::new(rest);
            decoder.array().ok()?;
            decoder.u32().ok()
        });
        // Push, Announce, Pull.
        frame.first() == Some(&VERSION) && matches!(kind, Some(0..=2))
    }

    fn check(&self) -> Result<(), FrameError> {
        let at_most = |what, len: usize| if len > LIST { Err(FrameError::Limit(what)) } else { Ok(()) };
        let blobs_fit = |blobs: &[ByteVec]| {
            at_most("ciphertexts", blobs.len())?;
            match blobs.iter().any(|blob| blob.len() > limits::BLOB_BYTES) {
                true => Err(FrameError::Limit("ciphertext bytes")),
                false => Ok(()),
            }
        };
        match self {
            Self::Push { statements, blobs, .. } => {
                at_most("statements", statements.len())?;
                blobs_fit(blobs)
            }
            Self::Chunk { statements, .. } => at_most("statements", statements.len()),
            Self::Announce { ids, .. } | Self::Pull { ids, .. } => at_most("ids", ids.len()),
            Self::PullBlobs { hashes, .. } => at_most("hashes", hashes.len()),
            Self::Blobs { blobs, .. } => blobs_fit(blobs),
            Self::Digests { summaries } => at_most("digests", summaries.len()),
            Self::Close { lacking, .. } => {
                if lacking.len() > LACKING || !lacking.is_sorted_by(|a, b| a < b) {
                    return Err(FrameError::Limit("salted ids"));
                }
                Ok(())
            }
            Self::Open { .. } | Self::Accept { .. } | Self::Ask { .. } | Self::Answer { .. } | Self::Credit { .. } => {
                Ok(())
            }
        }
    }
}

//! Messages of a resharing: a refresh among the same custodians, or a reshare to others.
//!
//! The numbered sharings of one committee are its *epochs*; the root's public key is the same in all of them. Admins
//! (or, for a refresh, custodians) propose the next epoch. All other messages come from custodians. They are
//! statements, so that votes are durable before they are sent, reach all nodes and can serve as proof.
//! `keymesh_mesh::agreement` counts the votes.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::{CommitteeSpec, HolderSharing};
use crate::codec;
use crate::ids::{BlobHash, RootId, StatementId};

/// Identifies one epoch of one committee of a root.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode, Serialize, Deserialize)]
pub struct EpochRef {
    #[n(0)]
    pub root: RootId,
    /// Index of the root's committee, from 0.
    #[n(1)]
    pub committee: u8,
    /// The number of the sharing. Key generation creates epoch 0.
    #[n(2)]
    pub epoch: u32,
}

/// Proposes the next epoch with other custodians or another threshold.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct Reshare {
    /// The proposed epoch.
    #[n(0)]
    pub sharing: EpochRef,
    /// The new custodians, their threshold and the number of tolerated faults.
    #[n(1)]
    pub spec: CommitteeSpec,
    /// The recovery holders who deal to the new custodians, if the present ones are lost. The new custodians then agree
    /// on the epoch themselves.
    #[n(2)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery: Option<HolderSharing>,
}

/// A custodian's message in the agreement on an epoch.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct EpochStatement {
    #[n(0)]
    pub sharing: EpochRef,
    #[n(1)]
    pub act: EpochMessage,
}

/// A message about one epoch.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum EpochMessage {
    /// A recipient's one-time key for this resharing, to which its sub-shares are encrypted.
    #[n(0)]
    OfferKey {
        /// The proposal of the epoch.
        #[n(0)]
        change: StatementId,
        /// The key with its proof of possession, encoded by the custody crate.
        #[n(1)]
        #[cbor(with = "minicbor::bytes")]
        key: Vec<u8>,
    },
    /// Asks the holders of the old epoch to deal to the recipients that made these offers.
    #[n(1)]
    CallDeals {
        /// The proposal of the epoch.
        #[n(0)]
        change: StatementId,
        /// The offers, in the order of the recipients.
        #[n(1)]
        offers: Vec<StatementId>,
    },
    /// A holder's deal of its share to the recipients of a call.
    #[n(2)]
    Deal {
        #[n(0)]
        call: StatementId,
        /// The deal, encoded by the custody crate.
        #[n(1)]
        #[cbor(with = "minicbor::bytes")]
        deal: Vec<u8>,
    },
    /// Reveals a sub-share that does not match its commitment, with a proof of what the recipient received.
    #[n(3)]
    Complain {
        #[n(0)]
        deal: StatementId,
        /// The complaint, encoded by the custody crate.
        #[n(1)]
        #[cbor(with = "minicbor::bytes")]
        complaint: Vec<u8>,
    },
    /// The leader of a ballot proposes the content of the epoch.
    #[n(4)]
    Propose {
        /// The ballot's number, from 0.
        #[n(0)]
        ballot: u32,
        #[n(1)]
        transcript: Transcript,
        /// The earlier ballot in which this transcript was prepared, if any.
        #[n(2)]
        prepared: Option<u32>,
    },
    /// A holder's first vote in a ballot.
    #[n(5)]
    Prepare {
        #[n(0)]
        ballot: u32,
        /// The id of the transcript; see [`Transcript::id`].
        #[n(1)]
        transcript: BlobHash,
        /// True if this also counts as [`EpochMessage::Ready`]. Most holders are recipients, and every additional
        /// statement costs work on all nodes.
        #[n(2)]
        #[cbor(default, skip_if = "super::is_false")]
        ready: bool,
    },
    /// Confirms that a recipient can take its share of this transcript: its key is on disk, and all deals match their
    /// commitments.
    #[n(6)]
    Ready {
        #[n(0)]
        transcript: BlobHash,
    },
    /// A holder's second vote in a ballot, which binds it in all later ones.
    #[n(7)]
    Commit {
        #[n(0)]
        ballot: u32,
        #[n(1)]
        transcript: BlobHash,
    },
    /// Confirms that a recipient has its share of a committed epoch on disk.
    #[n(8)]
    Hold,
    /// Confirms that a holder has erased its share of a past epoch.
    #[n(9)]
    Erase,
}

impl EpochMessage {
    /// Returns the transcript whose share the author can take, if the message confirms that.
    pub fn ready_for(&self) -> Option<BlobHash> {
        match self {
            Self::Ready { transcript } | Self::Prepare { transcript, ready: true, .. } => Some(*transcript),
            _ => None,
        }
    }

    /// Returns the name of the message, for display and logs.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::OfferKey { .. } => "offer-epoch-key",
            Self::CallDeals { .. } => "call-deals",
            Self::Deal { .. } => "deal-shares",
            Self::Complain { .. } => "complain-of-deal",
            Self::Propose { .. } => "propose-transcript",
            Self::Prepare { .. } => "prepare-epoch",
            Self::Ready { .. } => "ready-for-epoch",
            Self::Commit { .. } => "commit-epoch",
            Self::Hold => "hold-share",
            Self::Erase => "erase-share",
        }
    }
}

/// The content of an epoch: its deals and their result.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct Transcript {
    /// The call that the deals answer.
    #[n(0)]
    pub call: StatementId,
    /// The deals, in the order of their dealers.
    #[n(1)]
    pub deals: Vec<StatementId>,
    /// The resulting public key package, encoded by the custody crate.
    #[n(2)]
    #[cbor(with = "minicbor::bytes")]
    #[serde(with = "crate::codec::base64")]
    pub public: Vec<u8>,
    /// The custody crate's hash over the whole exchange.
    #[n(3)]
    pub hash: BlobHash,
}

impl Transcript {
    /// Returns the id with which votes refer to a transcript: SHA-256 over its encoding.
    pub fn id(&self) -> BlobHash {
        let mut hash = Sha256::new();
        hash.update(b"keymesh sharing transcript v1");
        hash.update(codec::encode(self));
        BlobHash::from_bytes(hash.finalize().into())
    }
}

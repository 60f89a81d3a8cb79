//! Statements about masks, which protect keys against later quantum computers. [`crate::masks`] has their state.
//!
//! Sets of custodians are numbered within an edition. Fields with the name `sets` have one bit for each number.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::ids::{BlobHash, NodeId, RootId, StatementId};
use crate::sealing::hybrid::HybridPublic;

/// The keyrings whose new keys are protected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[cbor(index_only)]
pub enum MaskScope {
    /// Leased keyrings, whose keys only nodes open.
    #[n(0)]
    Leased,
    /// Quorum keyrings, too. Agents and gateways of earlier versions cannot open their new keys.
    #[n(1)]
    All,
}

/// The envelope that a ciphertext needs. Many ciphertexts can share one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct EnvelopeRef {
    /// Its hash in the store of ciphertexts.
    #[n(0)]
    pub hash: BlobHash,
    /// The number of the edition that protects the ciphertext, for reports.
    #[n(1)]
    pub edition: u32,
}

/// The parts of a generation whose key pair is one of X-Wing.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct HybridGeneration {
    #[n(0)]
    pub key: HybridPublic,
    /// The envelope of the generation's capsule.
    #[n(1)]
    pub envelope: EnvelopeRef,
}

impl HybridGeneration {
    /// Returns the field `public` of a generation with this key: its hash with the highest bit set. Earlier versions
    /// refuse this as an X25519 key, so they seal nothing that no node could open.
    pub fn id_of(key: &HybridPublic) -> [u8; 32] {
        let mut id = key.hash();
        id[31] |= 0x80;
        id
    }
}

/// A custodian's statement about the set secrets of a root.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct SetStatement {
    #[n(0)]
    pub root: RootId,
    #[n(1)]
    pub act: SetMessage,
}

/// A step in the life of an edition.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum SetMessage {
    /// The public keys of the sets whose secrets the author generates.
    #[n(0)]
    Offer {
        /// For each committee, the first epoch with its present members.
        #[n(0)]
        epochs: Vec<u32>,
        /// In the order of the sets.
        #[n(1)]
        keys: Vec<HybridPublic>,
    },
    /// Confirms that the author has these secrets of the edition that consists of these offers.
    #[n(1)]
    Hold {
        /// In the order of their authors' ids.
        #[n(0)]
        offers: Vec<StatementId>,
        #[n(1)]
        sets: u64,
    },
    /// Confirms that all custodians hold an edition, and that recovery holders have shares of the author's secrets.
    #[n(2)]
    Adopt {
        #[n(0)]
        edition: BlobHash,
    },
    /// The recovery holders' shares of one secret.
    #[n(3)]
    BackUp {
        /// The statement that named the holders.
        #[n(0)]
        holders: StatementId,
        #[n(1)]
        edition: BlobHash,
        #[n(2)]
        set: u8,
        /// Encoded by the custody crate.
        #[n(3)]
        #[cbor(with = "minicbor::bytes")]
        shares: Vec<u8>,
    },
    /// Confirms that the document contains correct backups of these secrets.
    #[n(4)]
    ConfirmBackups {
        #[n(0)]
        holders: StatementId,
        #[n(1)]
        edition: BlobHash,
        #[n(2)]
        sets: u64,
    },
    /// Asks recovery holders for shares, as a new custodian.
    #[n(5)]
    AwaitShares {
        /// The proposal of the recovery.
        #[n(0)]
        change: StatementId,
        /// The hash of the list of the secrets that each new custodian is to get.
        #[n(1)]
        plan: BlobHash,
        /// The key to seal the author's shares to.
        #[n(2)]
        key: HybridPublic,
    },
}

/// A recovery holder's shares of set secrets for one new custodian. An admin submits them, because the holder is offline.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct RecoveryShares {
    #[n(0)]
    pub root: RootId,
    /// The proposal of the recovery.
    #[n(1)]
    pub change: StatementId,
    /// The holder's share index.
    #[n(2)]
    pub holder: u8,
    #[n(3)]
    pub custodian: NodeId,
    /// Pairs of the id of a backup and the holder's share of it, sealed to the custodian.
    #[n(4)]
    #[cbor(with = "minicbor::bytes")]
    #[serde(with = "crate::codec::base64")]
    pub sealed: Vec<u8>,
}

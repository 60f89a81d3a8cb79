//! Recovery holders: people who keep shares of a root offline, for the day on which its custodians are lost.
//!
//! The admins name a set of holders. The custodians then deal them a sharing of the same root, without changing their
//! own. Holders show in drills that they can use their shares. After a loss, a [`Reshare`](super::Reshare) names the
//! holders' sharing, and they deal to new custodians instead of the lost ones.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::EpochRef;
use crate::ids::{BlobHash, PrincipalId, RootId, StatementId};
use crate::sealing::SealingPublic;
use crate::sealing::hybrid::HybridPublic;
use crate::time::Millis;

/// A set of recovery holders for one root.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct HolderSet {
    #[n(0)]
    pub root: RootId,
    /// The number of holders who can recover the root together.
    #[n(1)]
    pub threshold: u8,
    /// The holders, in order. A holder's share index is its position, counted from 1.
    #[n(2)]
    pub holders: Vec<Holder>,
}

/// A recovery holder.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct Holder {
    #[n(0)]
    pub name: String,
    /// The X25519 key to which backups are sealed. It identifies the holder.
    #[n(1)]
    #[cbor(with = "minicbor::bytes")]
    pub sealing: [u8; 32],
    /// The key to which deals are encrypted, with its proof for the holder's index, encoded by the custody crate.
    #[n(2)]
    #[cbor(with = "minicbor::bytes")]
    #[serde(with = "crate::codec::base64")]
    pub key: Vec<u8>,
    /// The key to which shares of set secrets are sealed; absent if the holder's card has none.
    #[n(3)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hybrid: Option<HybridPublic>,
    /// The keys on the holder's card for all indexes, from which endorsers compute its fingerprint. Absent below level 6.
    #[n(4)]
    #[serde(skip)]
    pub card: Option<minicbor::bytes::ByteVec>,
}

impl Holder {
    /// Returns the hash that identifies this holder as a recipient of backups.
    pub fn as_recipient(&self) -> Option<BlobHash> {
        Some(BackupRequirement::recipient((&SealingPublic::from_bytes(self.sealing).ok()?, self.hybrid.as_ref()?)))
    }

    /// Returns the fingerprint of a card with this holder's name and keys, and with these keys for `shares`: eight groups of
    /// four digits.
    pub fn fingerprint_with(&self, shares: &[u8]) -> String {
        let hash = Sha256::new().chain_update(&self.name).chain_update(self.sealing).chain_update(shares);
        let hash = hash.chain_update(self.hybrid.as_ref().map_or(&[][..], HybridPublic::as_bytes)).finalize();
        in_groups(&hash)
    }
}

impl HolderSet {
    /// Returns the hybrid keys of the holders, if all have one.
    pub fn hybrid_keys(&self) -> Option<Vec<&HybridPublic>> {
        self.holders.iter().map(|holder| holder.hybrid.as_ref()).collect()
    }
}

/// A custodian's deal of its share to the holders of a set.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct HolderDeal {
    /// The statement that named the set.
    #[n(0)]
    pub set: StatementId,
    /// The sharing that the custodian's share belongs to.
    #[n(1)]
    pub sharing: EpochRef,
    /// The deal, encoded by the custody crate.
    #[n(2)]
    #[cbor(with = "minicbor::bytes")]
    #[serde(with = "crate::codec::base64")]
    pub deal: Vec<u8>,
}

/// The result of a drill: holders opened a capsule that was made for it.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct DrillPassed {
    /// The statement that named the set.
    #[n(0)]
    pub set: StatementId,
    /// The share indexes of the holders who took part.
    #[n(1)]
    pub holders: Vec<u8>,
    /// The deals from which their shares follow, for all committees of the root.
    #[n(2)]
    pub deals: Vec<StatementId>,
}

/// The sharing of recovery holders who deal to new custodians.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct HolderSharing {
    /// The statement that named the set.
    #[n(0)]
    pub set: StatementId,
    /// The deals from which it follows.
    #[n(1)]
    pub deals: Vec<StatementId>,
    /// The resulting public key package, encoded by the custody crate.
    #[n(2)]
    #[cbor(with = "minicbor::bytes")]
    #[serde(with = "crate::codec::base64")]
    pub public: Vec<u8>,
}

/// A recovery holder's deal to new custodians. An admin submits it, because the holder is offline.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct RecoveryDeal {
    /// The sharing that the new custodians create.
    #[n(0)]
    pub sharing: EpochRef,
    /// The call for deals that it answers.
    #[n(1)]
    pub call: StatementId,
    /// The deal, encoded by the custody crate.
    #[n(2)]
    #[cbor(with = "minicbor::bytes")]
    #[serde(with = "crate::codec::base64")]
    pub deal: Vec<u8>,
}

/// A waiver of the denials that an admin may have signed after the backup from which the document was restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct DenialWaiver {
    /// The last block in the backup.
    #[n(0)]
    pub block: StatementId,
    #[n(1)]
    pub admin: PrincipalId,
}

/// The continuous backup that must have a version before data depends on it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Encode, Decode, Serialize, Deserialize)]
pub struct BackupRequirement {
    /// The index of the committee whose custodians write it. In a root without that committee, all custodians do.
    #[n(0)]
    pub committee: u8,
    /// The name on the card of its recipient.
    #[n(1)]
    pub name: String,
    /// Identifies the keys on that card.
    #[n(2)]
    pub recipient: BlobHash,
}

impl BackupRequirement {
    /// The longest time for which a waiver counts, from the date of its proposal.
    pub const LONGEST_WAIVER: Millis = Millis::seconds(24 * 3600);

    pub fn new(committee: u8, name: &str, keys: (&SealingPublic, &HybridPublic)) -> Self {
        Self { committee, name: name.to_owned(), recipient: Self::recipient(keys) }
    }

    /// Returns the fingerprint of a recipient, in the form of a holder's.
    pub fn fingerprint(recipient: &BlobHash) -> String {
        in_groups(recipient.as_bytes())
    }

    /// Returns the hash that identifies a recipient's keys.
    pub fn recipient((sealing, hybrid): (&SealingPublic, &HybridPublic)) -> BlobHash {
        BlobHash::of(&[sealing.as_bytes().as_slice(), &crate::codec::encode(hybrid)].concat())
    }
}

/// Returns the start of a hash as eight groups of four digits.
fn in_groups(hash: &[u8]) -> String {
    let groups: Vec<String> = hash[..16].chunks(2).map(|pair| data_encoding::HEXLOWER.encode(pair)).collect();
    groups.join(" ")
}

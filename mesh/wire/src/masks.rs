//! The state of a tenant's masks, which protect keys against later quantum computers (`docs/internals/custody.md`).
//!
//! Nodes derive it from statements (`keymesh_mesh::state`). Command lines and gateways read it in the tenant's overview.
//! Numbers of the type `u64` have one bit for each set of custodians.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::body::MaskScope;
use crate::codec;
use crate::ids::{BlobHash, NodeId, RootId, StatementId};
use crate::sealing::hybrid::HybridPublic;
use crate::time::WallTime;

/// The masks of one tenant.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Masks {
    /// The keyrings whose new keys get masks.
    pub scope: Option<MaskScope>,
    /// The time at which the admins decided this.
    pub since: WallTime,
    pub roots: BTreeMap<RootId, RootMasks>,
}

/// The set secrets of one root.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RootMasks {
    /// True if the root is newer than the admins' decision, so that nothing is sealed to it without a mask.
    pub is_required: bool,
    /// For each committee, the first epoch with its present members.
    pub epochs: Vec<u32>,
    /// The editions that all their custodians held, and that keys may depend on, oldest first.
    pub editions: Vec<Edition>,
    /// The edition that the present custodians are creating. It lacks the offers that they have not made yet.
    pub next: Option<Edition>,
    /// The public keys of the newest adopted edition, which authors use.
    pub in_use: Option<SetKeys>,
}

/// The secrets that the committees of a root generated together.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Edition {
    pub id: BlobHash,
    /// For each committee, the first epoch with the members that generated it.
    pub epochs: Vec<u32>,
    /// The custodians that generate secrets, in the order of their ids.
    pub dealers: Vec<Dealer>,
    /// For each committee, the sets of its present and former members.
    pub committees: Vec<BTreeMap<NodeId, u64>>,
    /// The lowest number of present and former custodians that have all its secrets together.
    pub needed: u8,
    /// The sets whose secrets each custodian confirmed that it has.
    pub held: BTreeMap<NodeId, u64>,
    /// The custodians that generated it and have not adopted it.
    pub undecided: BTreeSet<NodeId>,
    /// The time at which the last of them adopted it.
    pub adopted: Option<WallTime>,
    /// For each set of recovery holders, the backups that each custodian confirmed.
    pub backups: BTreeMap<StatementId, BTreeMap<NodeId, u64>>,
    /// The sets of recovery holders whose backups enough custodians confirmed.
    pub backed_up: BTreeSet<StatementId>,
}

/// A custodian that generates the secrets of some sets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dealer {
    pub node: NodeId,
    pub sets: u64,
    /// The statement with their public keys.
    pub offer: Option<StatementId>,
}

/// The public keys of an edition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetKeys {
    pub edition: BlobHash,
    /// The number of the edition.
    pub number: u32,
    /// In the order of the sets.
    pub keys: Vec<HybridPublic>,
}

impl Masks {
    /// Returns true if the admins decided that new keys in this scope get masks.
    pub fn covers(&self, scope: MaskScope) -> bool {
        self.scope >= Some(scope)
    }

    /// Returns the keys for a new capsule of a leased keyring ([`MaskScope::Leased`]) or a quorum keyring. Returns `None`
    /// if it gets no mask.
    pub fn keys_for(&self, root: &RootId, scope: MaskScope) -> Option<&SetKeys> {
        self.roots.get(root).filter(|_| self.covers(scope))?.in_use.as_ref()
    }

    /// Returns true if no capsule can be sealed to a root yet, because it needs a mask and there is no edition.
    pub fn is_awaited(&self, root: &RootId, scope: MaskScope) -> bool {
        self.covers(scope) && self.roots.get(root).is_some_and(|masks| masks.is_required && masks.in_use.is_none())
    }

    /// Returns the editions of a root that keys may depend on.
    pub fn editions(&self, root: &RootId) -> &[Edition] {
        self.roots.get(root).map(|masks| masks.editions.as_slice()).unwrap_or_default()
    }

    /// Returns the edition of a root with this id.
    pub fn edition(&self, root: &RootId, id: &[u8; 32]) -> Option<&Edition> {
        self.editions(root).iter().find(|edition| edition.id.as_bytes() == id)
    }

    /// Returns the number of custodians whose secrets an attacker with a quantum computer needs for an edition's keys.
    pub fn protection(&self, root: &RootId, edition: u32) -> u8 {
        let editions = self.editions(root).iter().filter(|known| known.adopted.is_some() && known.number() == edition);
        editions.map(|edition| edition.needed).min().unwrap_or(0)
    }
}

impl Edition {
    /// Returns the id of the edition that consists of these offers.
    pub fn id_of(root: &RootId, offers: &[StatementId]) -> BlobHash {
        BlobHash::of(&codec::encode(&("keymesh edition v1", root, offers)))
    }

    /// Returns its number, which grows with each change of a committee.
    pub fn number(&self) -> u32 {
        self.epochs.iter().fold(1, |sum, epoch| sum.saturating_add(*epoch))
    }

    /// Returns its offers, once all dealers have made one.
    pub fn offers(&self) -> Option<Vec<StatementId>> {
        self.dealers.iter().map(|dealer| dealer.offer).collect()
    }

    /// Returns all its sets.
    pub fn sets(&self) -> u64 {
        self.dealers.iter().fold(0, |all, dealer| all | dealer.sets)
    }

    /// Returns the dealer of a set.
    pub fn dealer_of(&self, set: u8) -> Option<&Dealer> {
        self.dealers.iter().find(|dealer| dealer.sets.checked_shr(set.into()).is_some_and(|sets| sets & 1 == 1))
    }

    /// Returns the sets whose secrets a present or former custodian may have.
    pub fn sets_of(&self, node: &NodeId) -> u64 {
        self.committees.iter().filter_map(|committee| committee.get(node)).fold(0, |all, sets| all | sets)
    }

    /// Returns the sets of a custodian whose secrets it has not confirmed.
    pub fn unconfirmed(&self, node: &NodeId) -> u64 {
        self.sets_of(node) & !self.held.get(node).copied().unwrap_or(0)
    }
}

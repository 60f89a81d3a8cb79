//! One-time keys for the secrets of a repair.
//!
//! A repair sends summands of t custodians' shares through the member that lost its own. If they were sealed to the
//! nodes' long-term keys, the member could record them and open them later, when those keys are stolen and the shares
//! long erased. So the member and each helper make a key for one attempt, sign it, and erase it when the attempt is
//! over.
//!
//! These frames have their own protocol (`/keymesh/repair/1`). They carry the signed keys: the member's key in its request, each
//! helper's key in its answer, and the keys of all chosen helpers in the member's choice.

use std::collections::BTreeMap;

use keymesh_wire::body::EpochRef;
use keymesh_wire::codec::{self, CodecError};
use keymesh_wire::envelope::{Signable, Verified};
use keymesh_wire::ids::{NodeId, PrincipalId, RequestId, TenantId};
use keymesh_wire::limits;
use keymesh_wire::sealing::{SealingPublic, SealingSecret};
use keymesh_wire::sign::Identity;
use keymesh_wire::suite::Suite;
use keymesh_wire::time::{BootTime, Millis};
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};
use rand_core::CryptoRng;

use crate::custody::message::RepairMessage;

/// The longest duration of one attempt to repair a share.
pub(super) const LONGEST: Millis = Millis::seconds(30);
/// The maximum time that a helper keeps its key for an attempt: the maximum duration of all its steps.
const KEY_LIFETIME: Millis = Millis(3 * LONGEST.0);

/// One step of a repair in transit: envelopes of [`RepairMessage`]s, and of [`RepairKey`]s.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct RepairFrame {
    /// The messages, the sender's own first.
    #[n(0)]
    pub envelopes: Vec<ByteVec>,
    /// The keys.
    #[n(1)]
    pub keys: Vec<ByteVec>,
}

impl RepairFrame {
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Decodes a frame.
    ///
    /// # Errors
    /// [`CodecError`] for anything else than one canonical frame within the limit.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        codec::decode(bytes, limits::STATEMENT_BYTES * 2)
    }
}

/// A node's key for one attempt at a repair, signed by the node.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct RepairKey {
    #[n(0)]
    pub suite: Suite,
    #[n(1)]
    pub tenant: TenantId,
    #[n(2)]
    pub sharing: EpochRef,
    #[n(3)]
    pub member: NodeId,
    /// The id of its attempt.
    #[n(4)]
    pub attempt: RequestId,
    /// The node that signs, and that can open secrets sealed to the key.
    #[n(5)]
    pub author: NodeId,
    /// The X25519 public key.
    #[n(6)]
    #[cbor(with = "minicbor::bytes")]
    pub key: [u8; 32],
}

impl Signable for RepairKey {
    const DOMAIN: &'static str = "keymesh repair key v1";
    const LIMIT: usize = 512;

    fn signer(&self) -> PrincipalId {
        self.author
    }
}

impl RepairKey {
    /// Signs the public half of `secret` for the attempt that `message` belongs to.
    pub fn sign(message: &RepairMessage, secret: &SealingSecret, identity: &Identity) -> ByteVec {
        let RepairMessage { suite, tenant, sharing, member, attempt, .. } = *message;
        let key = *secret.public().as_bytes();
        let payload = Self { suite, tenant, sharing, member, attempt, author: identity.principal(), key };
        ByteVec::from(Verified::sign(payload, identity).bytes().to_vec())
    }

    fn is_for(&self, message: &RepairMessage) -> bool {
        (self.tenant, self.sharing, self.member, self.attempt)
            == (message.tenant, message.sharing, message.member, message.attempt)
    }
}

/// Returns the keys for the attempt that `message` belongs to, by the node that signed each. Ignores other envelopes.
pub fn keys_for(message: &RepairMessage, envelopes: &[ByteVec]) -> BTreeMap<NodeId, SealingPublic> {
    let most = usize::from(u8::MAX);
    let keys = envelopes.iter().take(most).filter_map(|bytes| Verified::<RepairKey>::from_bytes(bytes).ok());
    let keys = keys.filter(|key| key.is_for(message));
    keys.filter_map(|key| Some((key.author, SealingPublic::from_bytes(key.key).ok()?))).collect()
}

/// A helper's key for one attempt of a member.
#[derive(Debug)]
struct Kept {
    attempt: RequestId,
    since: BootTime,
    secret: SealingSecret,
    member: SealingPublic,
}

/// A helper's one-time keys, one for each member that it helps.
#[derive(Debug, Default)]
pub(crate) struct HelperKeys(BTreeMap<(EpochRef, NodeId), Kept>);

impl HelperKeys {
    /// Returns this helper's signed key for an attempt, and makes one if necessary. `member` is the key that the member
    /// signed for the attempt.
    pub fn offer(
        &mut self,
        message: &RepairMessage,
        member: SealingPublic,
        identity: &Identity,
        now: BootTime,
        rng: &mut impl CryptoRng,
    ) -> ByteVec {
        self.forget_old(now);
        let place = (message.sharing, message.member);
        let known = self.0.get(&place).is_some_and(|kept| (kept.attempt, &kept.member) == (message.attempt, &member));
        if !known {
            let secret = SealingSecret::random(rng);
            self.0.insert(place, Kept { attempt: message.attempt, since: now, secret, member });
        }
        RepairKey::sign(message, &self.0[&place].secret, identity)
    }

    /// Returns this helper's secret key and the member's public key for an attempt.
    pub fn get(&self, message: &RepairMessage) -> Option<(&SealingSecret, &SealingPublic)> {
        let kept = self.0.get(&(message.sharing, message.member)).filter(|kept| kept.attempt == message.attempt)?;
        Some((&kept.secret, &kept.member))
    }

    /// Erases the key for a member, because the attempt is over.
    pub fn forget(&mut self, message: &RepairMessage) {
        self.0.remove(&(message.sharing, message.member));
    }

    /// Erases the keys of attempts that are over.
    pub(crate) fn forget_old(&mut self, now: BootTime) {
        self.0.retain(|_, kept| now.since(kept.since) < KEY_LIFETIME);
    }

    /// Returns the time at which the first key must be erased.
    pub fn next_wake(&self) -> Option<BootTime> {
        self.0.values().map(|kept| kept.since.plus(KEY_LIFETIME)).min()
    }
}

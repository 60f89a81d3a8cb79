//! Receipts: an agent's history with each of its volumes, which exposes clones of a machine (I9).
//!
//! Before an agent requests a volume's key, it writes the next receipt to the volume's header and sends it with the
//! request. A receipt contains a counter, a random value and the hash of the previous receipt. After a reboot, a
//! machine continues from its last receipt. Two machines that continue from the same disk send different receipts with
//! the same counter. A machine that was rolled back repeats counters from long ago.
//!
//! The agent signs its receipts. Two receipts that no single machine can have written therefore prove a clone to every
//! party ([`Fork`]), and a node cannot invent them.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::codec;
use crate::envelope::{EnvelopeError, Signable, Verified};
use crate::ids::{BlobHash, KeyId, PrincipalId, StatementId, TenantId};
use crate::request::{QuorumRequest, Receipt};
use crate::suite::Suite;
use crate::time::{Millis, WallTime};

/// The amount by which a lower counter may be signed later than a higher one, because the clocks of the nodes that
/// checked them may differ by this much.
const CLOCKS: Millis = Millis::seconds(600);

/// The maximum length of a receipt's texts, in bytes.
const TEXT: usize = 128;

/// The start of the random part of a receipt for a new key slot.
const NEW_SLOT: char = '+';
/// The same for a version that a service has not used before.
const NEW_SERVICE_KEY: char = '=';

/// The data that will depend on a requested key from now on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NewUse {
    /// A volume, with a new key slot.
    Slot,
    /// The data of a service.
    Service,
}

impl Receipt {
    /// Creates the receipt that follows `last` on the volume with this id. `boot` is the kernel's boot id; `random`
    /// distinguishes the receipt from those of clones.
    pub fn after(last: Option<&Self>, volume: &str, boot: &str, random: [u8; 16]) -> Self {
        let boot = format!("{}/{}/{}", volume.trim(), boot.trim(), data_encoding::HEXLOWER.encode(&random));
        let counter = last.and_then(|last| last.counter).unwrap_or_default() + 1;
        Self { boot: Some(boot), counter: Some(counter), previous: last.map(Self::link), signed: None, process: None }
    }

    /// Like [`Receipt::after`], but only a sender that shows `process` gets the approvals for this receipt. That value is never
    /// on the disk, so a copy of the disk cannot repeat an approved request.
    pub fn of_process(last: Option<&Self>, (volume, boot): (&str, &str), random: [u8; 12], process: &[u8]) -> Self {
        let start = format!("{}/{}/{}", volume.trim(), boot.trim(), data_encoding::HEXLOWER.encode(&random));
        Self {
            boot: Some(format!("{start}/{}", commitment(&start, process))),
            ..Self::after(last, volume, boot, [0; 16])
        }
    }

    /// Marks the request for a key that will get a key slot; see [`Receipt::for_new_use`].
    #[must_use]
    pub fn for_new_slot(self, random: [u8; 12], process: &[u8]) -> Self {
        self.for_new_use(NewUse::Slot, random, process)
    }

    /// Marks a request, so that nodes wait for the backup that the tenant requires. The mark is in the random part, because nodes of
    /// earlier versions refuse requests with further fields.
    #[must_use]
    pub fn for_new_use(self, new: NewUse, random: [u8; 12], process: &[u8]) -> Self {
        let mark = match new {
            NewUse::Slot => NEW_SLOT,
            NewUse::Service => NEW_SERVICE_KEY,
        };
        let mut boot = format!("{mark}{}", data_encoding::HEXLOWER.encode(&random));
        if self.counter.is_some() {
            let (volume, boot_id) = self.volume_and_boot();
            let start = format!("{volume}/{boot_id}/{boot}");
            boot = format!("{start}/{}", commitment(&start, process));
        }
        Self { boot: Some(boot), ..self }
    }

    /// Returns the mark of [`Receipt::for_new_use`].
    pub fn new_use(&self) -> Option<NewUse> {
        let random = self.boot.as_deref()?.split('/').nth(if self.counter.is_some() { 2 } else { 0 })?;
        match random.chars().next()? {
            NEW_SLOT => Some(NewUse::Slot),
            NEW_SERVICE_KEY => Some(NewUse::Service),
            _ => None,
        }
    }

    /// Returns true if a sender that shows `process` has made this receipt, or if the receipt names no process.
    pub fn is_from(&self, process: &[u8]) -> bool {
        let named =
            self.boot.as_deref().filter(|boot| boot.matches('/').count() == 3).and_then(|boot| boot.rsplit_once('/'));
        named.is_none_or(|(start, named)| named == commitment(start, process))
    }

    /// Returns the hash with which the next receipt refers to this one.
    pub fn link(&self) -> String {
        data_encoding::HEXLOWER.encode(self.hash().as_bytes())
    }

    /// Returns [`Receipt::link`] as bytes, by which an approval can name a request.
    pub fn hash(&self) -> BlobHash {
        let mut hash = Sha256::new_with_prefix(b"keymesh receipt v1");
        hash.update(codec::encode(self));
        BlobHash::from_bytes(hash.finalize().into())
    }

    /// Returns the volume's id and the kernel's boot id.
    pub fn volume_and_boot(&self) -> (&str, &str) {
        let mut parts = self.boot.as_deref().unwrap_or_default().split('/');
        (parts.next().unwrap_or_default(), parts.next().unwrap_or_default())
    }

    fn is_whole(&self) -> bool {
        let fits = |text: &Option<String>| text.as_ref().is_none_or(|text| text.len() <= TEXT);
        self.counter.is_some_and(|count| count > 0) && self.boot.is_some() && fits(&self.boot) && fits(&self.previous)
    }
}

fn commitment(start: &str, process: &[u8]) -> String {
    let hash = Sha256::new_with_prefix(b"keymesh receipt process v1").chain_update(codec::encode(&(start, process)));
    data_encoding::HEXLOWER.encode(&hash.finalize()[..12])
}

/// A receipt that an agent signs for a request to a lessee. Custodians receive it in a [`QuorumRequest`], which is
/// signed anyway.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct SignedReceipt {
    #[n(0)]
    pub suite: Suite,
    #[n(1)]
    pub tenant: TenantId,
    #[n(2)]
    pub agent: PrincipalId,
    /// The time at which the agent signed the receipt.
    #[n(3)]
    pub issued: WallTime,
    /// The requested key.
    #[n(4)]
    pub key: KeyId,
    #[n(5)]
    pub receipt: Receipt,
}

impl Signable for SignedReceipt {
    const DOMAIN: &'static str = "keymesh receipt v1";
    const LIMIT: usize = 1024;

    fn signer(&self) -> PrincipalId {
        self.agent
    }
}

/// A receipt whose signature has been verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VerifiedReceipt {
    pub tenant: TenantId,
    pub agent: PrincipalId,
    /// The requested key.
    pub key: KeyId,
    /// The time at which the agent signed the receipt.
    pub issued: WallTime,
    pub receipt: Receipt,
    /// The signed bytes.
    pub envelope: Vec<u8>,
}

impl VerifiedReceipt {
    /// Returns the receipt in a quorum request, if it has one.
    pub fn of(request: &Verified<QuorumRequest>) -> Option<Self> {
        let QuorumRequest { tenant, agent, key, issued, receipt, .. } = &**request;
        let shown = Self {
            tenant: *tenant,
            agent: *agent,
            key: *key,
            issued: *issued,
            receipt: receipt.clone(),
            envelope: request.bytes().to_vec(),
        };
        receipt.is_whole().then_some(shown)
    }

    /// Verifies a receipt that an agent signed as a [`SignedReceipt`] or within a [`QuorumRequest`].
    ///
    /// # Errors
    /// [`ForkError`].
    pub fn read(envelope: &[u8]) -> Result<Self, ForkError> {
        let separate = Verified::<SignedReceipt>::from_bytes(envelope);
        Self::either(separate, || Verified::<QuorumRequest>::from_bytes(envelope))
    }

    /// Reads a receipt that this node stored after [`VerifiedReceipt::read`], **without checking its signature**.
    pub fn read_own(envelope: &[u8]) -> Option<Self> {
        let separate = Verified::<SignedReceipt>::from_own_store(envelope);
        Self::either(separate, || Verified::<QuorumRequest>::from_own_store(envelope)).ok()
    }

    fn either(
        separate: Result<Verified<SignedReceipt>, EnvelopeError>,
        within: impl FnOnce() -> Result<Verified<QuorumRequest>, EnvelopeError>,
    ) -> Result<Self, ForkError> {
        let error = match separate {
            Ok(signed) => {
                let envelope = signed.bytes().to_vec();
                let SignedReceipt { tenant, agent, issued, key, receipt, .. } = signed.into_payload();
                let whole = receipt.is_whole();
                let shown = Self { tenant, agent, key, issued, receipt, envelope };
                return whole.then_some(shown).ok_or(ForkError::NoReceipt);
            }
            Err(error) => error,
        };
        match within() {
            Ok(request) => Self::of(&request).ok_or(ForkError::NoReceipt),
            Err(_) => Err(error.into()),
        }
    }

    /// Returns the receipt's counter: the number of requests for the volume's key so far.
    pub fn count(&self) -> u64 {
        self.receipt.counter.unwrap_or_default()
    }

    /// Returns the volume's id. One key can open several volumes.
    pub fn volume(&self) -> &str {
        self.receipt.volume_and_boot().0
    }

    /// Returns true if no single machine can have written both receipts.
    pub fn contradicts(&self, other: &Self) -> bool {
        let of = |shown: &Self| (shown.tenant, shown.agent, shown.key);
        if of(self) != of(other) || self.volume() != other.volume() {
            return false;
        }
        let (low, high) = if self.count() <= other.count() { (self, other) } else { (other, self) };
        match high.count() - low.count() {
            0 => low.receipt.link() != high.receipt.link(),
            1 if high.receipt.previous.as_ref() != Some(&low.receipt.link()) => true,
            _ => low.issued > high.issued.plus(CLOCKS),
        }
    }
}

/// Two receipts of one agent that no single machine can have written, because its disk was copied or rolled back.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct Fork {
    #[n(0)]
    pub agent: PrincipalId,
    /// The signed bytes with the receipt that was already known.
    #[n(1)]
    #[cbor(with = "minicbor::bytes")]
    #[serde(with = "crate::codec::base64")]
    pub known: Vec<u8>,
    /// The signed bytes with the conflicting receipt.
    #[n(2)]
    #[cbor(with = "minicbor::bytes")]
    #[serde(with = "crate::codec::base64")]
    pub shown: Vec<u8>,
}

/// The reason why two receipts do not prove a fork.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ForkError {
    #[error("the agent's signature: {0}")]
    Envelope(#[from] EnvelopeError),
    /// The signed bytes contain no receipt, or an incomplete one.
    #[error("the signed data contains no complete receipt")]
    NoReceipt,
    /// One machine can have written both receipts, or they belong to different agents.
    #[error("a single machine can have written both receipts")]
    NoFork,
}

impl Fork {
    /// Verifies the two receipts and returns them if they contradict each other.
    ///
    /// # Errors
    /// [`ForkError`].
    pub fn receipts(&self) -> Result<[VerifiedReceipt; 2], ForkError> {
        let both = [VerifiedReceipt::read(&self.known)?, VerifiedReceipt::read(&self.shown)?];
        let [known, shown] = &both;
        if known.agent != self.agent || !known.contradicts(shown) {
            return Err(ForkError::NoFork);
        }
        Ok(both)
    }
}

/// The parts of a receipt that help users to distinguish two machines.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiptSummary {
    /// The number of requests for the volume's key so far.
    pub count: u64,
    pub boot: String,
    /// The time at which the agent signed the receipt.
    pub time: WallTime,
}

impl From<&VerifiedReceipt> for ReceiptSummary {
    fn from(shown: &VerifiedReceipt) -> Self {
        Self { count: shown.count(), boot: shown.receipt.volume_and_boot().1.to_owned(), time: shown.issued }
    }
}

/// A detected clone: two machines that use one agent's key, or one that was rolled back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DetectedFork {
    /// The statement that contains the proof.
    pub statement: StatementId,
    /// The key that both receipts requested.
    pub key: KeyId,
    /// The receipt that was already known.
    pub known: ReceiptSummary,
    /// The conflicting receipt.
    pub shown: ReceiptSummary,
}

/// The start of a new receipt history for an agent, after an admin has checked a fork or before a machine is rolled
/// back.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct NewHistory {
    #[n(0)]
    pub agent: PrincipalId,
    /// Receipts that were signed before this time are ignored.
    #[n(1)]
    pub until: WallTime,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::secret::Secret32;
    use crate::sign::Identity;

    fn agent() -> Identity {
        Identity::from_seed(Secret32::from_array(&mut [7; 32]))
    }

    fn shown(receipt: &Receipt, issued: u64) -> VerifiedReceipt {
        let agent = agent();
        let signed = SignedReceipt {
            suite: Suite::V1,
            tenant: TenantId::from_bytes([1; 32]),
            agent: agent.principal(),
            issued: WallTime(issued),
            key: KeyId::from_bytes([2; 32]),
            receipt: receipt.clone(),
        };
        VerifiedReceipt::read(Verified::sign(signed, &agent).bytes()).expect("a receipt")
    }

    fn chain(from: Option<&Receipt>, random: u8, length: usize) -> Vec<Receipt> {
        let mut receipts: Vec<Receipt> = Vec::new();
        for _ in 0..length {
            let next = Receipt::after(receipts.last().or(from), "disk", "boot\n", [random; 16]);
            receipts.push(next);
        }
        receipts
    }

    #[test]
    fn receipts_of_one_machine_never_contradict_each_other() {
        let receipts = chain(None, 1, 6);
        for (place, receipt) in receipts.iter().enumerate() {
            for (other, later) in receipts.iter().enumerate() {
                let (one, other) = (shown(receipt, place as u64), shown(later, other as u64));
                assert!(!one.contradicts(&other), "{one:?} {other:?}");
            }
        }
        assert_eq!(receipts[5].volume_and_boot(), ("disk", "boot"));
    }

    #[test]
    fn two_machines_that_continue_from_one_receipt_contradict_each_other() {
        let common = chain(None, 1, 3);
        let (one, other) = (chain(common.last(), 1, 2), chain(common.last(), 2, 2));
        assert!(shown(&one[0], 5).contradicts(&shown(&other[0], 6)));
        assert!(shown(&one[0], 5).contradicts(&shown(&other[1], 6)));
        assert!(shown(&other[1], 6).contradicts(&shown(&one[0], 5)));
    }

    #[test]
    fn each_volume_of_a_key_has_its_own_history() {
        let receipts = ["one", "other"].map(|volume| Receipt::after(None, volume, "boot", [1; 16]));
        assert!(!shown(&receipts[0], 5).contradicts(&shown(&receipts[1], 6)));
    }

    #[test]
    fn a_rolled_back_disk_is_detected_by_the_signed_times() {
        let receipts = chain(None, 1, 5);
        let again = Receipt::after(receipts.first(), "disk", "boot", [9; 16]);
        let newest = shown(&receipts[4], 1_000);
        assert!(!shown(&again, 1_000 + CLOCKS.0).contradicts(&newest), "clocks may differ so much");
        assert!(shown(&again, 1_001 + CLOCKS.0).contradicts(&newest));
    }

    #[test]
    fn a_fork_needs_two_receipts_signed_by_the_agent() {
        let (one, other) = (chain(None, 1, 1), chain(None, 2, 1));
        let (one, other) = (shown(&one[0], 5), shown(&other[0], 6));
        let fork = |known: &VerifiedReceipt, shown: &VerifiedReceipt| Fork {
            agent: agent().principal(),
            known: known.envelope.clone(),
            shown: shown.envelope.clone(),
        };
        assert!(fork(&one, &other).receipts().is_ok());
        assert_eq!(fork(&one, &one).receipts(), Err(ForkError::NoFork));
        let elsewhere = Fork { agent: PrincipalId::from_bytes([3; 32]), ..fork(&one, &other) };
        assert_eq!(elsewhere.receipts(), Err(ForkError::NoFork));
        let mut altered = fork(&one, &other);
        *altered.shown.last_mut().expect("bytes") ^= 1;
        assert!(matches!(altered.receipts(), Err(ForkError::Envelope(_))));
    }

    #[test]
    fn a_receipt_without_a_counter_is_incomplete() {
        let receipt = Receipt { boot: Some("boot".to_owned()), ..Receipt::default() };
        assert!(!receipt.is_whole());
        let long = Receipt { boot: Some("b".repeat(TEXT + 1)), counter: Some(1), ..Receipt::default() };
        assert!(!long.is_whole());
    }

    #[test]
    fn only_its_process_can_claim_a_receipt() {
        let ids = ("u".repeat(40), "b".repeat(36));
        let receipt = Receipt::of_process(None, (&ids.0, &ids.1), [1; 12], &[7; 32]);
        assert!(receipt.is_whole() && receipt.volume_and_boot() == (&*ids.0, &*ids.1));
        assert!(receipt.is_from(&[7; 32]) && !receipt.is_from(&[8; 32]) && !receipt.is_from(&[]));
        assert!(Receipt::after(None, "volume", "boot", [1; 16]).is_from(&[]), "earlier agents name no process");
    }
}

//! The format of continuous backups. A node writes *runs*, and each run is a chain of *segments*.
//!
//! ```text
//! "keymesh segment\n"
//! the length of the label (4 bytes, big-endian), and the signed Label
//! a container as in the parent module, whose only part has Entries
//! ```
//!
//! The node signs the hash of the container and of the previous label. So a reader notices a segment that is altered, or that is
//! missing before another one. Entries need no such trust: statements have their own signatures, and name ciphertexts by hash.

use data_encoding::HEXLOWER;
use minicbor::{Decode, Encode};
use rand_core::CryptoRng;

use super::{BackupError, BackupOpener, BackupSealer, HEADER_BYTES, Place, SEALED_PART_BYTES};
use crate::codec;
use crate::envelope::{EnvelopeError, Signable, Verified};
use crate::ids::{BlobHash, MeshId, NodeId, Nonce, PrincipalId};
use crate::rfc3339;
use crate::sealing::hybrid::{HybridPublic, HybridSecret};
use crate::sealing::{SealingPublic, SealingSecret};
use crate::sign::Identity;
use crate::time::WallTime;

/// The first bytes of every segment.
pub const MAGIC: &[u8] = b"keymesh segment\n";
/// Maximum size of a segment.
pub const SEGMENT_BYTES: usize = SEALED_PART_BYTES + HEADER_BYTES + 1024;

/// The kind of data in a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(index_only)]
pub enum Series {
    /// Statements and ciphertexts. Each run has all that its node stores.
    #[n(0)]
    State,
    /// Audit records. No run repeats those of an earlier one, except for a few.
    #[n(1)]
    Audit,
    /// One segment with the node's destinations. Readers of 0.4.0 skip it because of its name.
    #[n(2)]
    Destinations,
}

/// The name of a run. Runs are ordered by their start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct RunId {
    /// The time of its start, by the node's clock.
    #[n(0)]
    pub started: WallTime,
    #[n(1)]
    pub nonce: Nonce,
    #[n(2)]
    pub mesh: MeshId,
    #[n(3)]
    pub node: NodeId,
    #[n(4)]
    pub series: Series,
}

impl RunId {
    /// Returns the directory of the run's segments.
    pub fn directory(&self) -> String {
        let series = match self.series {
            Series::State => "",
            Series::Audit => "/audit",
            Series::Destinations => "/destinations",
        };
        let (time, nonce) = (rfc3339::format(self.started).replace(':', ""), HEXLOWER.encode(self.nonce.as_bytes()));
        format!("{}/{}{series}/{time}-{nonce}", self.mesh, self.node)
    }
}

/// The signed part of a segment.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Label {
    #[n(0)]
    pub run: RunId,
    /// The place in the run, from 0.
    #[n(1)]
    pub number: u64,
    /// The hash of the container.
    #[n(2)]
    pub content: BlobHash,
    /// The hash of the previous segment's signed label.
    #[n(3)]
    pub previous: Option<BlobHash>,
    /// A time at which the run, up to this segment, had everything that the node stored.
    #[n(4)]
    pub reach: Option<WallTime>,
}

impl Signable for Label {
    const DOMAIN: &'static str = "keymesh backup segment v1";
    const LIMIT: usize = 512;

    fn signer(&self) -> PrincipalId {
        self.run.node
    }
}

/// An object in a segment.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Entry {
    #[n(0)]
    Statement(#[cbor(n(0), with = "minicbor::bytes")] Vec<u8>),
    #[n(1)]
    Ciphertext(#[cbor(n(0), with = "minicbor::bytes")] Vec<u8>),
    /// An encoded record of the audit log, with its number and the hash of the chain before it.
    #[n(2)]
    AuditRecord(
        #[n(0)] u64,
        #[cbor(n(1), with = "minicbor::bytes")] [u8; 32],
        #[cbor(n(2), with = "minicbor::bytes")] Vec<u8>,
    ),
    /// A place to which the node backs up, without credentials. The first one in a segment is the place of that segment.
    #[n(3)]
    Destination(#[n(0)] String),
}

impl Entry {
    /// Returns an upper bound of the entry's size in a segment.
    pub fn size(&self) -> usize {
        56 + match self {
            Self::Statement(bytes) | Self::Ciphertext(bytes) | Self::AuditRecord(_, _, bytes) => bytes.len(),
            Self::Destination(place) => place.len(),
        }
    }
}

/// Creates the segments of one run.
#[derive(Debug)]
pub struct RunWriter {
    run: RunId,
    recipients: Vec<(String, SealingPublic, HybridPublic)>,
    count: u64,
    previous: Option<BlobHash>,
}

impl RunWriter {
    /// Starts a run for these recipients, with their names.
    pub fn new(
        (mesh, node): (MeshId, NodeId),
        series: Series,
        recipients: Vec<(String, SealingPublic, HybridPublic)>,
        started: WallTime,
        rng: &mut impl CryptoRng,
    ) -> Self {
        let mut nonce = [0; 16];
        rng.fill_bytes(&mut nonce);
        let run = RunId { started, nonce: Nonce::from_bytes(nonce), mesh, node, series };
        Self { run, recipients, count: 0, previous: None }
    }

    /// Returns the number of segments so far.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// Creates the next segment. The entries must be smaller than [`SEALED_PART_BYTES`], and `node` must be the run's.
    pub fn seal(
        &mut self,
        entries: &[Entry],
        reach: Option<WallTime>,
        node: &Identity,
        rng: &mut impl CryptoRng,
    ) -> SealedSegment {
        let (mut sealer, mut container) = BackupSealer::hybrid(&self.recipients, rng);
        container.extend(sealer.seal_encoded(&codec::encode(&entries), Place::Last, rng));
        let (run, number, previous) = (self.run, self.count, self.previous);
        let label = Verified::sign(Label { run, number, content: BlobHash::of(&container), previous, reach }, node);
        (self.count, self.previous) = (number + 1, Some(BlobHash::of(label.bytes())));
        let length = u32::try_from(label.bytes().len()).unwrap_or(u32::MAX);
        let bytes = [MAGIC, &length.to_be_bytes(), label.bytes(), &container].concat();
        SealedSegment { run, number, bytes }
    }
}

/// A segment that is ready to be stored.
#[derive(Debug, Clone)]
pub struct SealedSegment {
    run: RunId,
    number: u64,
    bytes: Vec<u8>,
}

impl SealedSegment {
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns a new name for an attempt to store it. If a name exists already, that proves nothing about its content.
    pub fn new_name(&self, rng: &mut impl CryptoRng) -> String {
        let number =
            if self.run.series == Series::Destinations { "list".to_owned() } else { format!("{:08}", self.number) };
        format!("{}/{number}-{:016x}", self.run.directory(), rng.next_u64())
    }
}

/// Returns true if the last part of an object's name has the form that segments have.
pub fn is_segment_name(name: &str) -> bool {
    name.rsplit('/').next().and_then(|last| last.split_once('-')).is_some_and(|(number, random)| {
        let is_hex = random.len() == 16 && random.bytes().all(|byte| byte.is_ascii_hexdigit());
        number.len() >= 8 && number.bytes().all(|byte| byte.is_ascii_digit()) && is_hex
    })
}

/// Returns true if an object's name has the form that lists of destinations have.
pub fn is_list_name(name: &str) -> bool {
    let random = name.rsplit('/').next().and_then(|last| last.strip_prefix("list-"));
    name.rsplit('/').nth(2) == Some("destinations") && random.is_some_and(|random| random.len() == 16)
}

/// The reason why a segment cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SegmentError {
    #[error("it is truncated, or not a segment")]
    Malformed,
    #[error("its label is invalid: {0}")]
    Label(#[from] EnvelopeError),
    #[error("its content is not what its node signed")]
    Altered,
    #[error(transparent)]
    Container(#[from] BackupError),
}

/// A segment whose signature and hash are valid.
#[derive(Debug)]
pub struct Segment<'b> {
    label: Verified<Label>,
    container: &'b [u8],
}

impl<'b> Segment<'b> {
    /// Verifies a segment. This needs no key.
    ///
    /// # Errors
    /// [`SegmentError`].
    pub fn verify(bytes: &'b [u8]) -> Result<Self, SegmentError> {
        let (label, container) = bytes.strip_prefix(MAGIC).and_then(split_block).ok_or(SegmentError::Malformed)?;
        let label = Verified::<Label>::from_bytes(label)?;
        if label.content != BlobHash::of(container) {
            return Err(SegmentError::Altered);
        }
        Ok(Self { label, container })
    }

    pub fn label(&self) -> &Label {
        &self.label
    }

    /// Returns the hash that the next segment names.
    pub fn hash(&self) -> BlobHash {
        BlobHash::of(self.label.bytes())
    }

    /// Decrypts the entries with the keys of a recipient.
    ///
    /// # Errors
    /// [`SegmentError`].
    pub fn open(&self, secret: &SealingSecret, hybrid: &HybridSecret) -> Result<Vec<Entry>, SegmentError> {
        let parts = || {
            let (header, rest) = split_block(self.container.strip_prefix(super::MAGIC)?)?;
            let (sealed, rest) = split_block(rest.strip_prefix(&[Place::Last as u8])?)?;
            rest.is_empty().then_some((header, sealed))
        };
        let (header, sealed) = parts().ok_or(SegmentError::Malformed)?;
        Ok(BackupOpener::with_keys(header, secret, Some(hybrid))?.open_as(Place::Last, sealed)?)
    }
}

/// Splits off a block that starts with its length.
fn split_block(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk::<4>()?;
    rest.split_at_checked(usize::try_from(u32::from_be_bytes(*length)).ok()?)
}

#[cfg(test)]
mod tests {
    use rand_chacha::ChaCha20Rng;
    use rand_core::{Rng as _, SeedableRng as _};

    use super::*;
    use crate::secret::Secret32;

    fn keys(seed: u8) -> (SealingSecret, HybridSecret) {
        let secret = || Secret32::build(|bytes| bytes.fill(seed));
        (SealingSecret::from_secret(secret()), HybridSecret::from_secret(secret()))
    }

    /// Returns a run with an entry in its first segment, and a reach in its second.
    fn two_segments() -> [SealedSegment; 2] {
        let (rng, (sealing, hybrid)) = (&mut ChaCha20Rng::seed_from_u64(1), keys(1));
        let node = Identity::from_seed(Secret32::build(|bytes| bytes.fill(9)));
        let (place, recipient) = (
            (MeshId::from_bytes([2; 32]), node.principal()),
            ("safe".to_owned(), sealing.public(), hybrid.public().clone()),
        );
        let mut run = RunWriter::new(place, Series::State, vec![recipient], WallTime(5000), rng);
        let first = run.seal(&[Entry::Ciphertext(b"wrapped key".to_vec())], None, &node, rng);
        [first, run.seal(&[], Some(WallTime(7000)), &node, rng)]
    }

    #[test]
    fn segments_form_a_chain_and_open_only_for_their_recipients() {
        let sealed = two_segments();
        let [first, second] = sealed.each_ref().map(|one| Segment::verify(one.bytes()).expect("valid"));
        assert_eq!((first.label().number, first.label().previous, first.label().reach), (0, None, None));
        assert_eq!((second.label().previous, second.label().reach), (Some(first.hash()), Some(WallTime(7000))));

        let ((sealing, hybrid), other) = (keys(1), keys(2));
        assert_eq!(first.open(&sealing, &hybrid), Ok(vec![Entry::Ciphertext(b"wrapped key".to_vec())]));
        assert_eq!(first.open(&other.0, &other.1), Err(BackupError::OtherRecipients(vec!["safe".into()]).into()));
        assert!(!sealed[0].bytes().windows(7).any(|bytes| bytes == b"wrapped"));
    }

    #[test]
    fn every_altered_truncated_or_extended_segment_is_refused() {
        let ([segment, _], rng) = (two_segments(), &mut ChaCha20Rng::seed_from_u64(2));
        for place in 0..segment.bytes().len() {
            let mut altered = segment.bytes().to_vec();
            altered[place] ^= 1 << (rng.next_u32() % 8);
            assert!(Segment::verify(&altered).is_err(), "byte {place}");
            assert!(Segment::verify(&segment.bytes()[..place]).is_err(), "{place} bytes");
        }
        assert_eq!(Segment::verify(&[segment.bytes(), &[0]].concat()).err(), Some(SegmentError::Altered));
    }

    #[test]
    fn each_attempt_has_another_name() {
        let ([_, segment], rng) = (two_segments(), &mut ChaCha20Rng::seed_from_u64(3));
        let (one, other) = (segment.new_name(rng), segment.new_name(rng));
        assert!(one != other && one.contains("/1970-01-01T000005Z-") && one.contains("/00000001-"), "{one}");
        assert!(is_segment_name(&one) && !is_segment_name(&format!("{one}#1")) && !is_segment_name("notes.txt"));
    }
}

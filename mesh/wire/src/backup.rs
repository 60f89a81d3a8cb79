//! The format of backups, which contain documents and their ciphertexts, but no root shares, node keys or leases.
//!
//! ```text
//! "keymesh backup\n"
//! the length of the header (4 bytes, big-endian), and the Header
//! parts, each with its place (0, or 1 for the last one), its length (4 bytes) and the sealed Records
//! ```
//!
//! Every part is sealed with AES-256-GCM to a random key, which the header contains sealed to each recipient. A part opens
//! only in its own place of its own backup, so a backup whose parts were removed, swapped or altered does not open.
//!
//! With [`Suite::HYBRID`], the key is sealed to the recipients' hybrid keys, so that a later quantum computer cannot open it.
//! One recipient without such a key would undo that, so a backup never mixes both kinds.
//!
//! Statements are signed by their authors, but a backup is not: anyone who knows a recipient's public key can create one
//! from an older state. Operators therefore compare its time and its last blocks before they restore it.

pub mod confirmation;
pub mod segment;

use minicbor::{Decode, Encode};
use rand_core::CryptoRng;
use sha2::{Digest, Sha256};

use crate::codec::{self, CodecError};
use crate::ids::{DocumentId, MeshId, NodeId, TenantId};
use crate::sealing::hybrid::{self, HybridPublic, HybridSecret};
use crate::sealing::{self, SealingPublic, SealingSecret};
use crate::secret::Secret32;
use crate::suite::{Level, Suite};
use crate::time::WallTime;

/// The first bytes of every backup.
pub const MAGIC: &[u8] = b"keymesh backup\n";
/// Maximum number of recipients.
pub const RECIPIENTS: usize = 64;
/// Maximum size of a header.
pub const HEADER_BYTES: usize = 128 * 1024;
/// Size of the records at which a part ends. One more record may follow.
pub const PART_BYTES: usize = 1024 * 1024;
/// Maximum size of a sealed part.
pub const SEALED_PART_BYTES: usize = 2 * PART_BYTES;

/// Separates the keys of backups from everything else that is sealed to a recipient.
const KEY: &[u8] = b"keymesh backup key v1";

/// The beginning of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Header {
    /// The algorithms with which it is encrypted.
    #[n(0)]
    pub suite: Suite,
    #[n(1)]
    pub recipients: Vec<Recipient>,
}

/// A person who can open a backup.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Recipient {
    /// The name on the holder's card.
    #[n(0)]
    pub name: String,
    /// The X25519 key on the card. With [`Suite::HYBRID`], it only identifies the holder.
    #[n(1)]
    pub key: SealingPublic,
    /// The key of the parts, sealed to this recipient.
    #[n(2)]
    #[cbor(with = "minicbor::bytes")]
    pub sealed: Vec<u8>,
}

/// An entry of a backup. A document is followed by its statements, parents before children, and then by its ciphertexts.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Record {
    /// The first entry.
    #[n(0)]
    Begin {
        #[n(0)]
        mesh: MeshId,
        /// The time of the snapshot, by the clock of the machine that created it.
        #[n(1)]
        time: WallTime,
        /// The version of the program that created it.
        #[n(2)]
        version: String,
        #[n(3)]
        level: Level,
        /// The tenants that its creator expected in it. Earlier versions do not write it.
        #[n(4)]
        #[cbor(default, skip_if = "Vec::is_empty")]
        expected: Vec<TenantId>,
        /// The destinations of continuous backups that a merge has neither read nor was told to be lost. Absent if no merge has looked
        /// for them.
        #[n(5)]
        unread: Option<Vec<String>>,
    },
    /// Starts a document.
    #[n(1)]
    Document {
        #[n(0)]
        document: DocumentId,
        /// The node from which it was read.
        #[n(1)]
        node: NodeId,
        /// The digest that the node showed for these statements and their state, as hex.
        #[n(2)]
        digest: String,
        /// The newest record of the node's audit log, if the creator of the backup may read it.
        #[n(3)]
        audit: Option<AuditHead>,
        /// True if the node was cut off or behind, so that the document may lack earlier changes.
        #[n(4)]
        #[cbor(default, skip_if = "crate::body::is_false")]
        is_outdated: bool,
    },
    #[n(2)]
    Statement {
        #[n(0)]
        #[cbor(with = "minicbor::bytes")]
        envelope: Vec<u8>,
    },
    #[n(3)]
    Ciphertext {
        #[n(0)]
        #[cbor(with = "minicbor::bytes")]
        bytes: Vec<u8>,
    },
}

impl Record {
    /// Returns the approximate size of the record in a part.
    pub fn size(&self) -> usize {
        match self {
            Self::Begin { expected, .. } => 256 + expected.len() * 34,
            Self::Document { .. } => 256,
            Self::Statement { envelope } => envelope.len() + 16,
            Self::Ciphertext { bytes } => bytes.len() + 16,
        }
    }
}

/// The newest record of a node's audit log.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct AuditHead {
    #[n(0)]
    pub sequence: u64,
    /// The hash of the chain at this record, as hex.
    #[n(1)]
    pub chain: String,
}

/// The place of a part in its backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// Others follow.
    Inner = 0,
    Last = 1,
}

impl Place {
    /// Returns the place that a byte stands for.
    pub fn from_byte(byte: u8) -> Option<Self> {
        [Self::Inner, Self::Last].into_iter().find(|place| *place as u8 == byte)
    }
}

/// The reason why a backup cannot be opened.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BackupError {
    /// The header is damaged, or from a newer version.
    #[error("its header is damaged: {0}")]
    Header(CodecError),
    /// The backup is encrypted with other algorithms.
    #[error("it was created by a newer version of keymesh (suite {0}); open it with that version")]
    Suite(u16),
    /// The key belongs to none of the recipients.
    #[error("this key cannot open it; it is encrypted to {}", .0.join(", "))]
    OtherRecipients(Vec<String>),
    /// The key of the parts does not open.
    #[error("its header is damaged: the key for {0} does not open")]
    Key(String),
    /// A part was altered, or is in the wrong place.
    #[error("part {0} is damaged, or belongs to another place or backup")]
    Part(u64),
    /// The content of an authentic part cannot be read.
    #[error("part {0} has entries that this version does not know; open it with the version that created it: {1}")]
    Records(u64, CodecError),
}

/// Identifies a part: no two parts of any backups have the same one.
fn label(header: &[u8; 32], number: u64, place: Place) -> Vec<u8> {
    [&header[..], &number.to_be_bytes(), &[place as u8]].concat()
}

/// Encrypts a backup.
#[derive(Debug)]
pub struct BackupSealer {
    key: Secret32,
    header: [u8; 32],
    /// The number of parts so far.
    parts: u64,
}

impl BackupSealer {
    /// Starts a backup for these recipients, with their names. Also returns its first bytes.
    pub fn new(recipients: &[(String, SealingPublic)], rng: &mut impl CryptoRng) -> (Self, Vec<u8>) {
        let key = Secret32::random(rng);
        let recipients = recipients.iter().map(|(name, public)| {
            let sealed = sealing::seal_to(public, KEY, &[], key.expose_secret(), rng);
            Recipient { name: name.clone(), key: *public, sealed }
        });
        let header = Header { suite: Suite::V1, recipients: recipients.collect() };
        Self::start(key, &header)
    }

    /// Like [`BackupSealer::new`], for recipients that all have a hybrid key.
    pub fn hybrid(recipients: &[(String, SealingPublic, HybridPublic)], rng: &mut impl CryptoRng) -> (Self, Vec<u8>) {
        let key = Secret32::random(rng);
        let recipients = recipients.iter().map(|(name, id, public)| {
            let sealed = hybrid::seal_to(public, KEY, &[], key.expose_secret(), rng);
            Recipient { name: name.clone(), key: *id, sealed }
        });
        let header = Header { suite: Suite::HYBRID, recipients: recipients.collect() };
        Self::start(key, &header)
    }

    fn start(key: Secret32, header: &Header) -> (Self, Vec<u8>) {
        let header = codec::encode(header);
        let length = u32::try_from(header.len()).unwrap_or(u32::MAX);
        let first = [MAGIC, &length.to_be_bytes(), &header].concat();
        (Self { key, header: Sha256::digest(&header).into(), parts: 0 }, first)
    }

    /// Returns the bytes of the next part.
    pub fn seal(&mut self, records: Vec<Record>, place: Place, rng: &mut impl CryptoRng) -> Vec<u8> {
        self.seal_encoded(&codec::encode(&records), place, rng)
    }

    fn seal_encoded(&mut self, content: &[u8], place: Place, rng: &mut impl CryptoRng) -> Vec<u8> {
        let label = label(&self.header, self.parts, place);
        let sealed = sealing::seal_at_rest(&self.key, &label, content, rng);
        self.parts += 1;
        let length = u32::try_from(sealed.len()).unwrap_or(u32::MAX);
        [&[place as u8][..], &length.to_be_bytes(), &sealed].concat()
    }
}

/// Opens the parts of a backup in order.
#[derive(Debug)]
pub struct BackupOpener {
    key: Secret32,
    header: [u8; 32],
    parts: u64,
}

impl BackupOpener {
    /// Opens a backup of [`Suite::V1`] with the key of one of its recipients.
    ///
    /// # Errors
    /// [`BackupError`].
    pub fn new(header: &[u8], secret: &SealingSecret) -> Result<Self, BackupError> {
        Self::with_keys(header, secret, None)
    }

    /// Like [`BackupOpener::new`]. With the recipient's hybrid key, it also opens backups of [`Suite::HYBRID`].
    ///
    /// # Errors
    /// [`BackupError`].
    pub fn with_keys(
        header: &[u8],
        secret: &SealingSecret,
        hybrid: Option<&HybridSecret>,
    ) -> Result<Self, BackupError> {
        let digest = Sha256::digest(header).into();
        let header: Header = codec::decode(header, HEADER_BYTES).map_err(BackupError::Header)?;
        let hybrid = match (header.suite, hybrid) {
            (Suite::V1, _) => None,
            (Suite::HYBRID, Some(hybrid)) => Some(hybrid),
            (Suite(other), _) => return Err(BackupError::Suite(other)),
        };
        let Some(mine) = header.recipients.iter().find(|recipient| recipient.key == secret.public()) else {
            return Err(BackupError::OtherRecipients(header.recipients.into_iter().map(|one| one.name).collect()));
        };
        let key = match hybrid {
            Some(hybrid) => hybrid::open_with(hybrid, KEY, &[], &mine.sealed),
            None => sealing::open_with(secret, KEY, &[], &mine.sealed),
        };
        let key = key.ok().and_then(|key| Secret32::from_secret_bytes(&key));
        let key = key.ok_or_else(|| BackupError::Key(mine.name.clone()))?;
        Ok(Self { key, header: digest, parts: 0 })
    }

    /// Opens the next part.
    ///
    /// # Errors
    /// [`BackupError`].
    pub fn open(&mut self, place: Place, sealed: &[u8]) -> Result<Vec<Record>, BackupError> {
        self.open_as(place, sealed)
    }

    fn open_as<T: Encode<()> + for<'b> Decode<'b, ()>>(
        &mut self,
        place: Place,
        sealed: &[u8],
    ) -> Result<T, BackupError> {
        let number = self.parts + 1;
        let opened = sealing::open_at_rest(&self.key, &label(&self.header, self.parts, place), sealed);
        let opened = opened.map_err(|_| BackupError::Part(number))?;
        self.parts = number;
        codec::decode(opened.expose_secret(), SEALED_PART_BYTES).map_err(|error| BackupError::Records(number, error))
    }
}

#[cfg(test)]
mod tests {
    use rand_chacha::ChaCha20Rng;
    use rand_core::SeedableRng;

    use super::*;

    /// A backup in its parts, with the secrets of its two recipients.
    struct Fixture {
        header: Vec<u8>,
        parts: Vec<(Place, Vec<u8>)>,
        holders: [SealingSecret; 2],
    }

    fn record(byte: u8) -> Vec<Record> {
        vec![Record::Ciphertext { bytes: vec![byte; 100] }]
    }

    fn fixture(seed: u64) -> Fixture {
        let mut rng = ChaCha20Rng::seed_from_u64(seed);
        let holders = [SealingSecret::random(&mut rng), SealingSecret::random(&mut rng)];
        let recipients = [("ann".to_owned(), holders[0].public()), ("bob".to_owned(), holders[1].public())];
        let (mut sealer, first) = BackupSealer::new(&recipients, &mut rng);
        let header = first[MAGIC.len() + 4..].to_vec();
        let length = u32::try_from(header.len()).expect("a short header");
        assert_eq!(first[..MAGIC.len() + 4], [MAGIC, &length.to_be_bytes()].concat());
        let mut part = |byte, place| {
            let bytes = sealer.seal(record(byte), place, &mut rng);
            assert_eq!(bytes[1..5], u32::try_from(bytes.len() - 5).expect("a short part").to_be_bytes());
            (Place::from_byte(bytes[0]).expect("a place"), bytes[5..].to_vec())
        };
        let parts = vec![part(0, Place::Inner), part(1, Place::Inner), part(2, Place::Last)];
        Fixture { header, parts, holders }
    }

    #[test]
    fn every_recipient_can_open_a_backup() {
        let Fixture { header, parts, holders } = fixture(1);
        for holder in &holders {
            let mut opener = BackupOpener::new(&header, holder).expect("a recipient");
            for (byte, (place, sealed)) in (0..).zip(&parts) {
                assert_eq!(opener.open(*place, sealed), Ok(record(byte)));
            }
        }
        let other = SealingSecret::random(&mut ChaCha20Rng::seed_from_u64(9));
        let error = BackupOpener::new(&header, &other).expect_err("no recipient");
        assert_eq!(error, BackupError::OtherRecipients(vec!["ann".to_owned(), "bob".to_owned()]));
    }

    #[test]
    fn a_hybrid_backup_for_the_most_recipients_opens_only_with_a_hybrid_key() {
        let mut rng = ChaCha20Rng::seed_from_u64(1);
        let (classical, hybrid) = (SealingSecret::random(&mut rng), HybridSecret::random(&mut rng));
        let recipient = ("a".repeat(crate::limits::NAME_BYTES), classical.public(), hybrid.public().clone());
        let (mut sealer, first) = BackupSealer::hybrid(&vec![recipient; RECIPIENTS], &mut rng);
        let (header, part) = (&first[MAGIC.len() + 4..], sealer.seal(record(7), Place::Last, &mut rng));
        let mut opener = BackupOpener::with_keys(header, &classical, Some(&hybrid)).expect("a recipient");
        assert_eq!(opener.open(Place::Last, &part[5..]), Ok(record(7)));
        assert_eq!(BackupOpener::new(header, &classical).err(), Some(BackupError::Suite(2)));
        let other = HybridSecret::random(&mut rng);
        assert!(matches!(BackupOpener::with_keys(header, &classical, Some(&other)), Err(BackupError::Key(_))));
    }

    #[test]
    fn a_part_opens_only_in_its_own_place() {
        let Fixture { header, parts, holders } = fixture(1);
        let open = |place, part: &[u8]| {
            let mut opener = BackupOpener::new(&header, &holders[0]).expect("a recipient");
            opener.open(place, part)
        };
        assert_eq!(open(Place::Inner, &parts[0].1), Ok(record(0)));
        assert_eq!(open(Place::Last, &parts[0].1), Err(BackupError::Part(1)), "a truncated backup");
        assert_eq!(open(Place::Inner, &parts[1].1), Err(BackupError::Part(1)), "a removed part");
        assert_eq!(open(Place::Inner, &fixture(2).parts[0].1), Err(BackupError::Part(1)), "another backup");
        let mut altered = parts[0].1.clone();
        altered[40] ^= 1;
        assert_eq!(open(Place::Inner, &altered), Err(BackupError::Part(1)));
    }

    #[test]
    fn an_altered_header_does_not_open_the_parts() {
        let Fixture { header, parts, holders } = fixture(1);
        let mut decoded: Header = codec::decode(&header, HEADER_BYTES).expect("a header");
        decoded.recipients.pop();
        let mut opener = BackupOpener::new(&codec::encode(&decoded), &holders[0]).expect("a recipient");
        assert_eq!(opener.open(parts[0].0, &parts[0].1), Err(BackupError::Part(1)));
        assert!(matches!(BackupOpener::new(b"", &holders[0]), Err(BackupError::Header(_))));
    }
}

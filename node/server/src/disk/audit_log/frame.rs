//! The byte format of the audit log: file header, acknowledgement marks, records, and the chain through them.
//!
//! ```text
//! 0     magic 8 | file number 4 | first sequence number 8 | chain hash before it 32 | digest 32
//! 1024  mark: sequence number 8 | closed 1 | check 8
//! 2048  mark, the other one
//! 4096  records: word 4 | sequence number 8 | chain hash 32 | payload, then zeros
//! ```
//!
//! All integers are big-endian. The word is `0xA5` followed by the payload's length in three bytes; a word of zero ends
//! the records. `chain hash = SHA-256(domain ‖ chain hash before ‖ sequence number ‖ payload)`, so a record commits to
//! all records before it.
//!
//! A **mark** names the last record whose append was acknowledged. It is written after the sync that made the record
//! durable, and becomes durable with the next sync. It is therefore never ahead of the records, and after a power cut
//! at most one batch behind them. The mark distinguishes an unfinished last write (after the mark) from an altered
//! record (up to the mark). The two marks are written alternately, in different sectors, so that a torn mark leaves the
//! other intact.

use aws_lc_rs::digest::{SHA256, digest};
use sha2::{Digest, Sha256};

/// Bytes before the first record of a file.
pub(super) const HEADER: u64 = 4096;
/// Bytes of a record around its payload.
pub(super) const FRAME: usize = 4 + 8 + 32;
/// The largest payload in bytes.
pub(crate) const MAX_PAYLOAD: usize = 16 * 1024;
/// Offsets of the two marks.
pub(super) const MARKS: [u64; 2] = [1024, 2048];
const MARK: usize = 8 + 1 + 8;

const MAGIC: &[u8; 8] = b"KMAUDIT1";
const WORD: u32 = 0xA500_0000;

/// The first link of a log's chain.
pub(super) fn genesis(log_id: &[u8; 32]) -> [u8; 32] {
    let hash = Sha256::new().chain_update(b"keymesh audit log v1\0").chain_update(log_id);
    hash.finalize().into()
}

/// Returns the chain hash after a record, given the hash before it.
pub fn chain(previous: &[u8; 32], seq: u64, payload: &[u8]) -> [u8; 32] {
    const DOMAIN: &[u8] = b"keymesh audit record v1\0";
    // This hash is most of the work of verifying a long log. aws-lc has assembly for it even for processors without SHA
    // instructions.
    let link = [DOMAIN, previous, &seq.to_be_bytes(), payload].concat();
    let mut hash = [0; 32];
    hash.copy_from_slice(digest(&SHA256, &link).as_ref());
    hash
}

/// The header of one file, which gives its position in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FileHeader {
    /// Counted from one.
    pub(super) number: u32,
    /// The sequence number of its first record.
    pub(super) first_seq: u64,
    /// The chain hash before that record.
    pub(super) previous: [u8; 32],
}

impl FileHeader {
    pub(super) fn encode(&self, log_id: &[u8; 32]) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(HEADER as usize);
        bytes.extend_from_slice(MAGIC);
        bytes.extend_from_slice(&self.number.to_be_bytes());
        bytes.extend_from_slice(&self.first_seq.to_be_bytes());
        bytes.extend_from_slice(&self.previous);
        let digest = Sha256::new().chain_update(b"keymesh audit file v1\0").chain_update(log_id).chain_update(&bytes);
        bytes.extend_from_slice(&digest.finalize());
        bytes.resize(HEADER as usize, 0);
        bytes
    }

    /// Decodes the header from the first [`HEADER`] bytes of a file. Returns `None` if it is damaged or belongs to
    /// another log.
    pub(super) fn decode(bytes: &[u8], log_id: &[u8; 32]) -> Option<Self> {
        let rest = bytes.strip_prefix(MAGIC)?;
        let (number, rest) = rest.split_first_chunk::<4>()?;
        let (first_seq, rest) = rest.split_first_chunk::<8>()?;
        let (previous, _) = rest.split_first_chunk::<32>()?;
        let header = Self {
            number: u32::from_be_bytes(*number),
            first_seq: u64::from_be_bytes(*first_seq),
            previous: *previous,
        };
        // These fields determine every byte before the marks.
        bytes.get(..MARKS[0] as usize).filter(|bytes| header.encode(log_id).starts_with(bytes)).map(|_| header)
    }
}

/// The acknowledged end of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Mark {
    /// The last acknowledged record.
    pub(super) seq: u64,
    /// True once the next file exists.
    pub(super) closed: bool,
}

impl Mark {
    pub(super) fn encode(self) -> [u8; MARK] {
        let mut bytes = [0; MARK];
        bytes[..8].copy_from_slice(&self.seq.to_be_bytes());
        bytes[8] = u8::from(self.closed);
        let digest = Sha256::new().chain_update(b"keymesh audit mark v1\0").chain_update(&bytes[..9]).finalize();
        bytes[9..].copy_from_slice(&digest[..8]);
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (seq, rest) = bytes.split_first_chunk::<8>()?;
        let mark = Self { seq: u64::from_be_bytes(*seq), closed: *rest.first()? == 1 };
        (bytes == mark.encode()).then_some(mark)
    }

    /// Returns the newest valid mark in the first [`HEADER`] bytes of a file; `None` before the first acknowledgement.
    pub(super) fn newest(header: &[u8]) -> Option<Self> {
        let marks = MARKS.iter().filter_map(|at| header.get(*at as usize..).and_then(|bytes| bytes.get(..MARK)));
        marks.filter_map(Self::decode).max_by_key(|mark| (mark.seq, mark.closed))
    }
}

/// Appends a record's bytes to `out` and returns its chain hash. The payload is at most [`MAX_PAYLOAD`].
pub(super) fn encode_record(out: &mut Vec<u8>, previous: &[u8; 32], seq: u64, payload: &[u8]) -> [u8; 32] {
    let hash = chain(previous, seq, payload);
    out.extend_from_slice(&(WORD | payload.len() as u32).to_be_bytes());
    out.extend_from_slice(&seq.to_be_bytes());
    out.extend_from_slice(&hash);
    out.extend_from_slice(payload);
    hash
}

/// The decoded first bytes of a record.
pub(super) enum Begin {
    /// There are no more records.
    End,
    /// A record with this many bytes of payload.
    Record { len: usize, seq: u64, hash: [u8; 32] },
    /// The bytes are invalid.
    Impossible,
}

pub(super) fn decode_begin(bytes: &[u8; FRAME]) -> Begin {
    let (word, rest) = bytes.split_first_chunk::<4>().expect("a frame is longer than its word");
    let (seq, hash) = rest.split_first_chunk::<8>().expect("a frame is longer than its sequence number");
    let word = u32::from_be_bytes(*word);
    let len = (word & 0x00FF_FFFF) as usize;
    if word == 0 {
        Begin::End
    } else if word & 0xFF00_0000 != WORD || len > MAX_PAYLOAD {
        Begin::Impossible
    } else {
        let hash = hash.try_into().expect("the rest of a frame is its hash");
        Begin::Record { len, seq: u64::from_be_bytes(*seq), hash }
    }
}

//! The index of one completed audit file, stored next to it.
//!
//! ```text
//! 0    magic 8 | records 4 | terms 4 | first sequence number 8 | earliest 8 | latest 8
//!      | chain hash before 32 | chain hash after 32 | the audit file's stamp 32 | digest of all else 32
//! 256  offset of each record, and of the end: 4 each
//!      for each span of records: earliest 8 | latest 8
//!      terms in order: term 8 | index of its first entry 4 | number of entries 4
//!      entries: the records that have a term, 4 each
//! ```
//!
//! All integers are big-endian. A lookup reads a few bytes; the digest is checked once, when the file is first opened.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use sha2::{Digest, Sha256};

use super::SearchKeys;
use crate::disk::audit_log::Head;

const MAGIC: &[u8; 8] = b"KMINDEX2";
const HEADER: usize = 256;
const DIGEST: Range<usize> = 136..168;
const TERM: usize = 16;
/// Number of consecutive records whose times the index summarises, so that a search for a short period reads few others.
pub(super) const SPAN: u32 = 256;

/// File metadata that changes when the file changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Stamp([u8; 32]);

impl Stamp {
    pub(super) fn of(file: &Path) -> io::Result<Self> {
        let found = fs::metadata(file)?;
        let nanos = |seconds: i64, nanos: i64| seconds.wrapping_mul(1_000_000_000).wrapping_add(nanos).to_be_bytes();
        let parts = [
            found.len().to_be_bytes(),
            found.ino().to_be_bytes(),
            nanos(found.mtime(), found.mtime_nsec()),
            nanos(found.ctime(), found.ctime_nsec()),
        ];
        let mut stamp = [0; 32];
        stamp.copy_from_slice(&parts.concat());
        Ok(Self(stamp))
    }
}

/// The first and last state of one file, and its times.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Summary {
    /// The log's state before its first record.
    pub(super) before: Head,
    /// The log's state after its last record.
    pub(super) after: Head,
    /// The times of its earliest and latest record.
    pub(super) times: (u64, u64),
}

/// Looks up records of one file.
pub(super) trait Lookup {
    /// Returns the records that have a term, counted from zero.
    fn having(&self, term: u64) -> io::Result<Vec<u32>>;
    /// Returns the offsets at which these records begin, and that of their end.
    fn offsets(&self, records: Range<u32>) -> io::Result<Vec<u32>>;
    /// Returns the earliest and the latest time of each [`SPAN`].
    fn spans(&self) -> io::Result<Vec<(u64, u64)>>;
}

/// The index of the file that still grows, in memory.
#[derive(Debug)]
pub(super) struct Growing {
    pub(super) summary: Summary,
    /// The offset of each record, then the end of the last one.
    offsets: Vec<u32>,
    spans: Vec<(u64, u64)>,
    terms: BTreeMap<u64, Vec<u32>>,
}

impl Growing {
    /// Creates the index of a file that starts at the log's state `before`.
    pub(super) fn new(before: Head) -> Self {
        let summary = Summary { before, after: before, times: (u64::MAX, 0) };
        Self { summary, offsets: Vec::new(), spans: Vec::new(), terms: BTreeMap::new() }
    }

    /// Adds the next record.
    pub(super) fn push(&mut self, head: Head, begin: u64, end: u64, described: &SearchKeys) {
        // Audit files end far below four gigabytes.
        let (begin, end) = (begin as u32, end as u32);
        let record = self.offsets.len().saturating_sub(1) as u32;
        self.offsets.pop();
        self.offsets.extend([begin, end]);
        for term in &described.terms {
            let having = self.terms.entry(*term).or_default();
            if having.last() != Some(&record) {
                having.push(record);
            }
        }
        self.spans.extend(record.is_multiple_of(SPAN).then_some((u64::MAX, 0)));
        for (earliest, latest) in self.spans.last_mut().into_iter().chain([&mut self.summary.times]) {
            (*earliest, *latest) = (described.time.min(*earliest), described.time.max(*latest));
        }
        self.summary.after = head;
    }

    /// Encodes the index for an audit file with this stamp.
    pub(super) fn encode(&self, stamp: Stamp) -> Vec<u8> {
        let Summary { before, after, times } = self.summary;
        let entries: usize = self.terms.values().map(Vec::len).sum();
        let mut out = Vec::with_capacity(HEADER + self.offsets.len() * 4 + self.terms.len() * TERM + entries * 4);
        out.extend_from_slice(MAGIC);
        out.extend_from_slice(&(self.offsets.len().saturating_sub(1) as u32).to_be_bytes());
        out.extend_from_slice(&(self.terms.len() as u32).to_be_bytes());
        for number in [before.seq, times.0, times.1] {
            out.extend_from_slice(&number.to_be_bytes());
        }
        out.extend_from_slice(&before.chain_hash);
        out.extend_from_slice(&after.chain_hash);
        out.extend_from_slice(&stamp.0);
        out.resize(HEADER, 0);
        out.extend(self.offsets.iter().flat_map(|offset| offset.to_be_bytes()));
        out.extend(
            self.spans.iter().flat_map(|(earliest, latest)| [earliest, latest]).flat_map(|time| time.to_be_bytes()),
        );
        let mut place = 0u32;
        for (term, having) in &self.terms {
            out.extend_from_slice(&term.to_be_bytes());
            out.extend_from_slice(&place.to_be_bytes());
            out.extend_from_slice(&(having.len() as u32).to_be_bytes());
            place += having.len() as u32;
        }
        out.extend(self.terms.values().flatten().flat_map(|record| record.to_be_bytes()));
        let digest = digest(&out);
        out[DIGEST].copy_from_slice(&digest);
        out
    }
}

impl Lookup for Growing {
    fn having(&self, term: u64) -> io::Result<Vec<u32>> {
        Ok(self.terms.get(&term).cloned().unwrap_or_default())
    }

    fn offsets(&self, records: Range<u32>) -> io::Result<Vec<u32>> {
        let offsets = self.offsets.get(records.start as usize..=records.end as usize);
        Ok(offsets.ok_or(io::ErrorKind::InvalidData)?.to_vec())
    }

    fn spans(&self) -> io::Result<Vec<(u64, u64)>> {
        Ok(self.spans.clone())
    }
}

/// Returns the digest of an index. The digest field itself counts as zeros.
fn digest(bytes: &[u8]) -> [u8; 32] {
    let hash = Sha256::new().chain_update(b"keymesh audit index v1\0").chain_update(&bytes[..DIGEST.start]);
    hash.chain_update([0; 32]).chain_update(&bytes[DIGEST.end..]).finalize().into()
}

/// The index of a completed file, read from disk on demand.
#[derive(Debug)]
pub(super) struct Stored {
    file: File,
    records: u32,
    terms: u32,
}

fn number<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    let mut out = [0; N];
    out.copy_from_slice(&bytes[at..at + N]);
    out
}

impl Stored {
    /// Reads and verifies the whole index. Returns `None` if it is damaged or the audit file has changed since.
    pub(super) fn check(path: &Path, stamp: Stamp) -> Option<Summary> {
        let bytes = fs::read(path).ok().filter(|bytes| bytes.len() >= HEADER && bytes.starts_with(MAGIC))?;
        if bytes[104..136] != stamp.0 || bytes[DIGEST] != digest(&bytes) {
            return None;
        }
        let records = u64::from(u32::from_be_bytes(number(&bytes, 8)));
        let seq = u64::from_be_bytes(number(&bytes, 16));
        Some(Summary {
            before: Head { seq, chain_hash: number(&bytes, 40) },
            after: Head { seq: seq + records, chain_hash: number(&bytes, 72) },
            times: (u64::from_be_bytes(number(&bytes, 24)), u64::from_be_bytes(number(&bytes, 32))),
        })
    }

    /// Opens an index that [`Stored::check`] has verified.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        let mut header = [0; 16];
        file.read_exact_at(&mut header, 0)?;
        let (records, terms) = (u32::from_be_bytes(number(&header, 8)), u32::from_be_bytes(number(&header, 12)));
        Ok(Self { file, records, terms })
    }

    fn spans_at(&self) -> u64 {
        HEADER as u64 + (u64::from(self.records) + 1) * 4
    }

    fn terms_at(&self) -> u64 {
        self.spans_at() + u64::from(self.records.div_ceil(SPAN)) * 16
    }

    /// Reads `count` consecutive values of `N` bytes each.
    fn read<const N: usize, T>(&self, at: u64, count: u32, decode: fn([u8; N]) -> T) -> io::Result<Vec<T>> {
        let mut values = vec![[0; N]; count as usize];
        self.file.read_exact_at(values.as_flattened_mut(), at)?;
        Ok(values.into_iter().map(decode).collect())
    }
}

impl Lookup for Stored {
    fn having(&self, term: u64) -> io::Result<Vec<u32>> {
        let (mut low, mut high) = (0, u64::from(self.terms));
        while low < high {
            let middle = low.midpoint(high);
            let mut entry = [0; TERM];
            self.file.read_exact_at(&mut entry, self.terms_at() + middle * TERM as u64)?;
            match u64::from_be_bytes(number(&entry, 0)).cmp(&term) {
                std::cmp::Ordering::Less => low = middle + 1,
                std::cmp::Ordering::Greater => high = middle,
                std::cmp::Ordering::Equal => {
                    let place = u64::from(u32::from_be_bytes(number(&entry, 8)));
                    let entries = self.terms_at() + u64::from(self.terms) * TERM as u64;
                    return self.read(entries + place * 4, u32::from_be_bytes(number(&entry, 12)), u32::from_be_bytes);
                }
            }
        }
        Ok(Vec::new())
    }

    fn offsets(&self, records: Range<u32>) -> io::Result<Vec<u32>> {
        self.read(HEADER as u64 + u64::from(records.start) * 4, records.end - records.start + 1, u32::from_be_bytes)
    }

    fn spans(&self) -> io::Result<Vec<(u64, u64)>> {
        let decode = |span: [u8; 16]| (u64::from_be_bytes(number(&span, 0)), u64::from_be_bytes(number(&span, 8)));
        self.read(self.spans_at(), self.records.div_ceil(SPAN), decode)
    }
}

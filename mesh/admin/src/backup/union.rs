//! Collects the statements and ciphertexts of several sources, each once, and remembers which source has which.
//!
//! Nothing here is trusted yet. [`super::history`] verifies the statements, and these name ciphertexts by their hashes.

use std::collections::{BTreeMap, HashMap};

use keymesh_wire::backup::segment::Entry;
use keymesh_wire::ids::{BlobHash, MeshId, NodeId};
use keymesh_wire::time::WallTime;

use super::destinations::Destinations;
use super::segments::Run;
use crate::error::AdminError;

/// Maximum size of all distinct objects, which are kept in memory.
const MAX_BYTES: u64 = 8 << 30;

/// The objects of all sources.
#[derive(Debug, Default)]
pub(crate) struct Union {
    /// The distinct envelopes. Parts refer to them by their index.
    pub(super) statements: Vec<Vec<u8>>,
    indexes: HashMap<BlobHash, usize>,
    pub(super) ciphertexts: HashMap<BlobHash, Vec<u8>>,
    pub(super) parts: Vec<Part>,
    pub(super) destinations: Destinations,
    bytes: u64,
}

/// The data of one node, according to one run, file, directory or answer.
#[derive(Debug, Default)]
pub(super) struct Part {
    /// The name of the source, as the user wrote it.
    pub source: String,
    /// Absent for a directory.
    pub origin: Option<(MeshId, NodeId)>,
    /// The time up to which it has everything that its node had, if that is known.
    pub reach: Option<WallTime>,
    /// Present if it comes from segments.
    pub run: Option<Run>,
    pub statements: Vec<usize>,
    pub ciphertexts: Vec<BlobHash>,
    /// Encoded audit records by their numbers.
    pub audit_records: BTreeMap<u64, Vec<u8>>,
}

impl Part {
    pub(super) fn node(&self) -> Option<NodeId> {
        self.origin.map(|(_, node)| node)
    }
}

impl Union {
    /// Starts a part, and returns its index.
    pub(super) fn begin(&mut self, source: &str, origin: Option<(MeshId, NodeId)>, reach: Option<WallTime>) -> usize {
        self.parts.push(Part { source: source.to_owned(), origin, reach, ..Part::default() });
        self.parts.len() - 1
    }

    /// Adds an object to a part. Objects beyond the limit are dropped, which [`Union::ensure_fits`] reports.
    pub(super) fn add(&mut self, part: usize, entry: Entry) {
        if self.bytes > MAX_BYTES {
            return;
        }
        let (part, size) = (&mut self.parts[part], entry.size());
        let is_new = match entry {
            Entry::Statement(envelope) => {
                let next = self.statements.len();
                let index = *self.indexes.entry(BlobHash::of(&envelope)).or_insert(next);
                self.statements.extend((index == next).then_some(envelope));
                part.statements.push(index);
                index == next
            }
            Entry::Ciphertext(bytes) => {
                let hash = BlobHash::of(&bytes);
                part.ciphertexts.push(hash);
                self.ciphertexts.insert(hash, bytes).is_none()
            }
            Entry::AuditRecord(number, _, record) => part.audit_records.insert(number, record).is_none(),
            _ => false,
        };
        self.bytes += if is_new { size } else { size_of::<BlobHash>() } as u64;
    }

    pub(super) fn ensure_fits(&self) -> Result<(), AdminError> {
        if self.bytes <= MAX_BYTES {
            return Ok(());
        }
        Err(AdminError::usage(format!("the sources have more than {} GiB of distinct data", MAX_BYTES >> 30))
            .hint("name fewer sources, or the prefixes of single nodes or runs"))
    }
}

//! Audit records of other nodes. Their keeper stores them in a separate log of the same format as its own. Versions
//! that do not know copies never open its directory.
//!
//! A copy proves that the writer sent this record under this number, as far as the keeper is trusted. The hashes link
//! it to the adjacent records and to every chain hash that the writer has shown to others. Only the writer's own log
//! shows whether it contains the record.

use std::collections::{BTreeMap, btree_map};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use keymesh_mesh::record_copies::RecordCopy;
use keymesh_mesh::record_copies::outbox::{Gap, Saved};
use keymesh_wire::audit::AuditRecord;
use keymesh_wire::codec::{self, CodecError};
use keymesh_wire::ids::{MeshId, NodeId, TenantId};
use keymesh_wire::time::WallTime;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::audit_log::frame::{self, MAX_PAYLOAD};
use super::error::DiskError;
use super::files;

/// Name of the directory.
pub const FOLDER: &str = "copies";
/// Name of the file, next to a node's own log, that notes which of its records have copies.
const NOTE: &str = "copied.json";

/// A copy in its keeper's log.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct StoredCopy {
    /// The node that wrote the record.
    #[n(0)]
    pub writer: NodeId,
    /// The record.
    #[n(1)]
    pub copy: RecordCopy,
}

impl StoredCopy {
    /// Encodes the copy for the log.
    pub fn to_payload(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Decodes a copy from the log.
    ///
    /// # Errors
    /// [`CodecError`].
    pub fn from_payload(bytes: &[u8]) -> Result<Self, CodecError> {
        codec::decode(bytes, MAX_PAYLOAD)
    }

    /// Returns the record if this program can read it.
    pub fn record(&self) -> Option<AuditRecord> {
        codec::decode(&self.copy.record, AuditRecord::LIMIT).ok()
    }
}

/// Returns the hash of the writer's chain after a record.
pub(crate) fn hash_after(copy: &RecordCopy) -> [u8; 32] {
    frame::chain(&copy.previous, copy.sequence, &copy.record)
}

/// Returns the id that starts the chain of a node's log of copies.
pub fn log_id(mesh: &MeshId, keeper: &NodeId) -> [u8; 32] {
    let hash = Sha256::new().chain_update(b"keymesh log of copies v1").chain_update(mesh.as_bytes());
    hash.chain_update(keeper.as_bytes()).finalize().into()
}

/// A summary of the copies in one log, by the node that wrote the records.
#[derive(Debug, Default)]
pub struct Writers {
    writers: BTreeMap<NodeId, BTreeMap<u64, [u8; 8]>>,
    /// Number of different records.
    pub records: u64,
    /// Writers whose copies contradict each other, with the first number at which this happens.
    pub contradictions: BTreeMap<NodeId, u64>,
}

impl Writers {
    /// Adds the next copy.
    pub fn add(&mut self, stored: &StoredCopy) {
        let links = self.writers.entry(stored.writer).or_default();
        let short = |hash: &[u8; 32]| hash.first_chunk().copied().unwrap_or_default();
        let sequence = stored.copy.sequence;
        let (before, after) = (short(&stored.copy.previous), short(&hash_after(&stored.copy)));
        let mut wrong = links.get(&sequence.wrapping_sub(1)).is_some_and(|known| *known != before);
        match links.entry(sequence) {
            btree_map::Entry::Vacant(place) => {
                place.insert(after);
                self.records += 1;
            }
            btree_map::Entry::Occupied(known) => wrong |= *known.get() != after,
        }
        if wrong {
            let first = self.contradictions.entry(stored.writer).or_insert(sequence);
            *first = sequence.min(*first);
        }
    }

    /// Returns the writers of the records.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeId> {
        self.writers.keys()
    }
}

/// The note about copied records, as stored.
#[derive(Debug, Serialize, Deserialize)]
struct Note {
    taken: u64,
    gaps: Vec<NotedGap>,
}

#[derive(Debug, Serialize, Deserialize)]
struct NotedGap {
    tenant: Option<TenantId>,
    after: u64,
    upto: u64,
    since: WallTime,
}

fn note_path(audit: &Path) -> PathBuf {
    audit.join(NOTE)
}

/// Reads the note next to the log in `audit`. Without a readable note, all records are copied again, which does no
/// harm.
pub fn read_note(audit: &Path) -> Option<Saved> {
    let Note { taken, gaps } = match fs::read(note_path(audit)) {
        Ok(bytes) => serde_json::from_slice(&bytes).ok()?,
        Err(error) => {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(%error, "cannot read which audit records have copies; copying all of them again");
            }
            return None;
        }
    };
    let gap = |NotedGap { tenant, after, upto, since }| (tenant, Gap { after, upto, since });
    Some(Saved { taken, gaps: gaps.into_iter().map(gap).collect() })
}

/// Writes the note about copied records.
///
/// # Errors
/// [`DiskError`]. The previous note is then still there.
pub(crate) fn write_note(audit: &Path, saved: &Saved) -> Result<(), DiskError> {
    let gap = |(tenant, gap): (&Option<TenantId>, &Gap)| {
        let (tenant, Gap { after, upto, since }) = (*tenant, *gap);
        NotedGap { tenant, after, upto, since }
    };
    let note = Note { taken: saved.taken, gaps: saved.gaps.iter().map(gap).collect() };
    let (path, unfinished) = (note_path(audit), note_path(audit).with_extension("tmp"));
    let bytes = serde_json::to_vec(&note).map_err(|error| DiskError::io(&path, "writing")(error.into()))?;
    files::write_new(&unfinished, &bytes)?;
    files::rename(&unfinished, &path)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copy(sequence: u64, previous: [u8; 32], text: &str) -> StoredCopy {
        let copy = RecordCopy { sequence, previous, record: text.as_bytes().to_vec() };
        StoredCopy { writer: NodeId::from_bytes([1; 32]), copy }
    }

    #[test]
    fn copies_of_a_log_that_was_replaced_contradict_each_other() {
        let first = copy(7, [0; 32], "a");
        let second = copy(8, hash_after(&first.copy), "b");
        let mut writers = Writers::default();
        for stored in [&first, &second, &second, &copy(20, [9; 32], "c")] {
            writers.add(&StoredCopy::from_payload(&stored.to_payload()).expect("it reads back"));
        }
        assert_eq!((writers.records, writers.contradictions.len()), (3, 0), "the same copy twice does no harm");
        writers.add(&copy(8, hash_after(&first.copy), "another"));
        writers.add(&copy(21, [8; 32], "d"));
        assert_eq!(writers.contradictions.into_values().collect::<Vec<_>>(), [8]);
    }

    #[test]
    fn the_note_reads_back_unchanged() {
        let dir = tempfile::tempdir().expect("a folder");
        assert_eq!(read_note(dir.path()), None);
        let saved = Saved::before_any_copy(9, [TenantId::from_bytes([3; 32])], WallTime(4));
        write_note(dir.path(), &saved).expect("written");
        assert_eq!(read_note(dir.path()), Some(saved));
    }
}

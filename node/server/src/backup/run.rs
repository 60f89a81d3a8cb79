//! Chooses the content of a run's segments: first what the node has just stored, then the rest of the *base*. The base is
//! everything that the node had when the run began. All functions block.
//!
//! A node stores no position, because it would be wrong after a rolled-back disk, a lost queue or a clone. So each
//! start writes a whole base, and nodes need no right to read their bucket.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;
use std::vec;

use keymesh_wire::backup::PART_BYTES;
use keymesh_wire::backup::segment::Entry;
use keymesh_wire::ids::{BlobHash, DocumentId, StatementId};
use keymesh_wire::time::WallTime;

use super::queue::{Item, MAX_ITEMS, Overflow, Queue};
use crate::disk::error::DiskError;
use crate::disk::{Ciphertexts, RedbStore, Store as _};

/// Number of statements that are listed at once.
const PAGE: usize = 4096;

/// The parts of a node's disk that backups contain. Shares and the node's key are not among them.
#[derive(Debug, Clone)]
pub(crate) struct NodeData {
    pub store: Arc<RedbStore>,
    pub ciphertexts: Arc<Ciphertexts>,
}

impl NodeData {
    /// Returns `None` if the node has erased the object since. A damaged ciphertext is queued again once it is repaired.
    fn read(&self, item: Item) -> Result<Option<Entry>, DiskError> {
        Ok(match item {
            Item::Statement(document, id) => self.store.statement(document, id)?.map(Entry::Statement),
            Item::Ciphertext(document, hash) => self.ciphertexts.get(document, hash).map(Entry::Ciphertext),
        })
    }
}

/// The reason why a run cannot continue.
#[derive(Debug, thiserror::Error)]
pub(super) enum Interruption {
    #[error("more changes waited than its queue holds")]
    Overflow,
    #[error("its directory has lost segments")]
    Vanished,
    #[error(transparent)]
    Disk(#[from] DiskError),
}

/// The content of the next segment.
#[derive(Debug)]
pub(super) struct Content {
    pub entries: Vec<Entry>,
    /// True if nothing more is waiting.
    pub is_all: bool,
    /// Absent if more is waiting, or if the run lacks something.
    pub reach: Option<WallTime>,
}

/// The part of a base that is in no segment yet.
#[derive(Debug)]
pub(super) struct Base {
    page: vec::IntoIter<(DocumentId, StatementId)>,
    /// The start of the next page; `None` after the last one.
    next_page: Option<Bound<(DocumentId, StatementId)>>,
    ciphertexts: Vec<(DocumentId, Vec<BlobHash>)>,
    /// True if a statement could not be read. The run continues, because a new one would fail in the same way.
    has_gap: bool,
    /// The ciphertexts that were erased or unreadable at their turn. More than [`MAX_ITEMS`] count as a gap.
    pub skipped: Arc<BTreeSet<BlobHash>>,
}

impl Base {
    /// Begins a run. Whatever the node stores from now on is in the queue, so the base may miss it.
    pub(super) fn begin(data: &NodeData, queue: &Queue) -> Result<Self, DiskError> {
        queue.restart();
        let ciphertexts = data.ciphertexts.hashes()?.into_iter().collect();
        Ok(Self {
            page: Vec::new().into_iter(),
            next_page: Some(Bound::Unbounded),
            ciphertexts,
            has_gap: false,
            skipped: Arc::default(),
        })
    }

    /// Returns the content of the next segment. `now` must be from before the call.
    pub(super) fn next_content(
        &mut self,
        data: &NodeData,
        queue: &Queue,
        now: WallTime,
    ) -> Result<Content, Interruption> {
        let (mut entries, mut size) = (Vec::new(), 0);
        while size < PART_BYTES {
            let item = match queue.pop().map_err(|Overflow| Interruption::Overflow)? {
                Some(item) => Some(item),
                None => self.pop(data)?,
            };
            let Some(item) = item else {
                return Ok(Content { entries, is_all: true, reach: (!self.has_gap).then_some(now) });
            };
            let entry = data.read(item).unwrap_or_else(|error| {
                if !std::mem::replace(&mut self.has_gap, true) {
                    tracing::error!(%error, "the backup lacks a statement; restart the node, which then fetches it again");
                }
                None
            });
            if let Item::Ciphertext(_, hash) = item {
                match entry {
                    Some(_) if self.skipped.contains(&hash) => _ = Arc::make_mut(&mut self.skipped).remove(&hash),
                    Some(_) => {}
                    None if self.skipped.len() < MAX_ITEMS => _ = Arc::make_mut(&mut self.skipped).insert(hash),
                    None => self.has_gap = true,
                }
            }
            size += entry.as_ref().map_or(0, Entry::size);
            entries.extend(entry);
        }
        Ok(Content { entries, is_all: false, reach: None })
    }

    fn pop(&mut self, data: &NodeData) -> Result<Option<Item>, DiskError> {
        if let Some(from) = self.next_page.filter(|_| self.page.len() == 0) {
            let page = data.store.statement_ids([from, Bound::Unbounded], PAGE)?;
            self.next_page = page.last().copied().map(Bound::Excluded);
            self.page = page.into_iter();
        }
        if let Some((document, id)) = self.page.next() {
            return Ok(Some(Item::Statement(document, id)));
        }
        while let Some((document, hashes)) = self.ciphertexts.last_mut() {
            if let Some(hash) = hashes.pop() {
                return Ok(Some(Item::Ciphertext(*document, hash)));
            }
            self.ciphertexts.pop();
        }
        Ok(None)
    }
}

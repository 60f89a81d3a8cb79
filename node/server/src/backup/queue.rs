//! The objects that a destination lacks.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use keymesh_mesh::replica::Write;
use keymesh_wire::ids::{BlobHash, DocumentId, StatementId};

/// Maximum number of items that wait, about 8 MiB.
pub(super) const MAX_ITEMS: usize = 128 * 1024;

/// An object on the node's disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Item {
    Statement(DocumentId, StatementId),
    Ciphertext(DocumentId, BlobHash),
}

impl Item {
    /// Returns the object that a write of the core stores, if backups contain it.
    pub fn of(write: &Write) -> Option<Self> {
        match write {
            Write::Statement { document, id, .. } => Some(Self::Statement(*document, *id)),
            Write::Blob { document, hash, .. } => Some(Self::Ciphertext(*document, *hash)),
            _ => None,
        }
    }
}

/// The queue has dropped items, so the run that it serves would have a gap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Overflow;

/// The items that were stored since a run began. `waiting` is `None` without a run, or after an overflow.
#[derive(Debug, Default)]
pub(super) struct Queue {
    waiting: Mutex<Option<VecDeque<Item>>>,
    /// The number of items so far, including dropped ones. It grows only once they are in the queue.
    position: AtomicU64,
}

impl Queue {
    /// Collects items from now on. A run calls this before it lists its base.
    pub(super) fn restart(&self) {
        *self.lock() = Some(VecDeque::new());
    }

    pub(super) fn extend(&self, items: &[Item]) {
        let mut queue = self.lock();
        match queue.as_mut().filter(|waiting| waiting.len() + items.len() <= MAX_ITEMS) {
            Some(waiting) => waiting.extend(items),
            None => *queue = None,
        }
        self.position.fetch_add(items.len() as u64, Ordering::SeqCst);
    }

    /// Returns a number that grows with each item. Once the queue is empty, a run has all items up to an earlier result.
    pub(super) fn position(&self) -> u64 {
        self.position.load(Ordering::SeqCst)
    }

    pub(super) fn pop(&self) -> Result<Option<Item>, Overflow> {
        Ok(self.lock().as_mut().ok_or(Overflow)?.pop_front())
    }

    /// Returns true if nothing waits, and nothing was dropped.
    pub(super) fn is_idle(&self) -> bool {
        self.lock().as_ref().is_some_and(VecDeque::is_empty)
    }

    fn lock(&self) -> MutexGuard<'_, Option<VecDeque<Item>>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

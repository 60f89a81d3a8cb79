//! The store of the node's records: the trait, record families and batches.
//!
//! A batch is atomic, and it survives `kill -9` and power loss once `commit` has returned (I8). Each commit waits for
//! the device once, so callers with several waiting batches merge them first (group commit).
//!
//! The store must not contain secrets. It is copy-on-write, so freed bytes remain in its file. Shares are in
//! [`super::slots`] and erasable ciphertexts in [`super::blobs`]. The mesh core interprets the bytes.

use keymesh_wire::ids::{DocumentId, StatementId};

use super::error::DiskError;

/// A kind of record, with its own key space.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Family {
    /// Statements. The key is the document's id and the statement's id; the value is the exact signed bytes.
    Statements,
    /// The node's own small durable state. The key is text.
    Meta,
    /// Pending items, with keys chosen by the caller.
    Pending,
}

impl Family {
    pub const ALL: [Family; 3] = [Family::Statements, Family::Meta, Family::Pending];

    /// Returns the name used in messages and in record checksums.
    pub fn name(self) -> &'static str {
        match self {
            Family::Statements => "statements",
            Family::Meta => "meta",
            Family::Pending => "pending",
        }
    }
}

/// One change of a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The family of the record.
    pub family: Family,
    /// The key inside the family.
    pub key: Vec<u8>,
    /// The new value; `None` deletes the record.
    pub value: Option<Vec<u8>>,
}

/// Changes that become durable together. They are applied in order, so the last change to a record wins.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Batch {
    changes: Vec<Change>,
}

impl Batch {
    /// Returns an empty batch.
    pub fn new() -> Self {
        Self::default()
    }

    /// Writes a record, replacing any previous one with the same key.
    pub fn put(&mut self, family: Family, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> &mut Self {
        self.changes.push(Change { family, key: key.into(), value: Some(value.into()) });
        self
    }

    /// Deletes a record. Does nothing if there is none.
    pub fn delete(&mut self, family: Family, key: impl Into<Vec<u8>>) -> &mut Self {
        self.changes.push(Change { family, key: key.into(), value: None });
        self
    }

    /// Writes a statement.
    pub fn put_statement(&mut self, document: DocumentId, id: StatementId, bytes: impl Into<Vec<u8>>) -> &mut Self {
        self.put(Family::Statements, statement_key(document, id), bytes)
    }

    /// Deletes a statement.
    pub(crate) fn delete_statement(&mut self, document: DocumentId, id: StatementId) -> &mut Self {
        self.delete(Family::Statements, statement_key(document, id))
    }

    /// Writes an item of the node's own state.
    pub fn put_meta(&mut self, key: &str, value: impl Into<Vec<u8>>) -> &mut Self {
        self.put(Family::Meta, key.as_bytes(), value)
    }

    /// Appends the changes of another batch, so that both share one sync.
    pub fn merge(&mut self, mut other: Batch) -> &mut Self {
        self.changes.append(&mut other.changes);
        self
    }

    /// Returns the changes in order.
    pub fn changes(&self) -> &[Change] {
        &self.changes
    }

    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }
}

/// A record as read: key and value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The key inside its family.
    pub key: Vec<u8>,
    pub value: Vec<u8>,
}

/// The result of a full verification.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Verified {
    /// Number of intact records.
    pub records: u64,
    /// Total size of their keys and values in bytes.
    pub bytes: u64,
}

/// Durable records. Implementations may be called from any thread and execute commits sequentially.
pub trait Store: Send + Sync {
    /// Returns the value of a key. A damaged record is an error and never reads as missing.
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>, DiskError>;

    /// Returns up to `limit` records whose key starts with `prefix` and is greater than `after`, in key order.
    fn range(
        &self,
        family: Family,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Record>, DiskError>;

    /// Makes a batch durable and returns the number of this commit, counted from the store's creation. An empty batch
    /// costs nothing and returns the number of the last commit.
    ///
    /// After an error, the batch may or may not be there when the store is next opened, and this store accepts no more.
    fn commit(&self, batch: &Batch) -> Result<u64, DiskError>;

    /// Reads and verifies every record.
    fn verify(&self) -> Result<Verified, DiskError>;

    /// Returns a statement's exact bytes.
    fn statement(&self, document: DocumentId, id: StatementId) -> Result<Option<Vec<u8>>, DiskError> {
        self.get(Family::Statements, &statement_key(document, id))
    }

    /// Returns an item of the node's own state.
    fn meta(&self, key: &str) -> Result<Option<Vec<u8>>, DiskError> {
        self.get(Family::Meta, key.as_bytes())
    }

    /// Passes every record of a family with the prefix to `visit`, in key order, reading a page at a time.
    fn for_each(&self, family: Family, prefix: &[u8], visit: &mut dyn FnMut(Record)) -> Result<(), DiskError> {
        const PAGE: usize = 1024;
        let mut after: Option<Vec<u8>> = None;
        loop {
            let page = self.range(family, prefix, after.as_deref(), PAGE)?;
            let Some(last) = page.last() else { return Ok(()) };
            after = Some(last.key.clone());
            let full = page.len() == PAGE;
            page.into_iter().for_each(&mut *visit);
            if !full {
                return Ok(());
            }
        }
    }
}

/// Returns the key of a statement: document id, then statement id, so that a document's statements are adjacent.
pub(crate) fn statement_key(document: DocumentId, id: StatementId) -> [u8; 64] {
    let mut key = [0; 64];
    key[..32].copy_from_slice(document.as_bytes());
    key[32..].copy_from_slice(id.as_bytes());
    key
}

/// Returns the ids in a statement's key, or `None` if the key has another length.
pub(crate) fn statement_of_key(key: &[u8]) -> Option<(DocumentId, StatementId)> {
    let (document, id) = key.split_at_checked(32)?;
    Some((DocumentId::from_bytes(document.try_into().ok()?), StatementId::from_bytes(id.try_into().ok()?)))
}

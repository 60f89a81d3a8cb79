//! The archive: results about a tenant's past that a node keeps on disk instead of in memory.
//!
//! Memory then grows with what is true now, and not with what happened. The archive has the places of final statements in
//! their graph, the objects that they are about, old blocks, retired machines, erased keys, and a *checkpoint* from which
//! a start continues. Envelopes stay in the store ([`crate::cold_store`]).
//!
//! The archive is only a cache. A node that lacks it computes it again from its store, and no decision or digest depends
//! on what is archived (I3). It contains no secrets and no ciphertexts.
//!
//! A function that needs a row reads it, so no rule has to know about the archive. A failed read ends the node
//! ([`Archive::fail`]), because a missing row could hide a revocation.

mod record;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;

use keymesh_wire::ids::{DocumentId, StatementId};
use keymesh_wire::statement::CheckedStatement;
use minicbor::{Decode, Encode};

use crate::cold_store::ColdStore;
pub(crate) use record::record;

/// A key and its value.
pub type Row = (Vec<u8>, Vec<u8>);

/// Ordered rows for each document, which the core writes and reads.
pub trait Archive: Debug + Send + Sync {
    /// Returns the value of a row.
    fn get(&self, document: &DocumentId, key: &[u8]) -> Option<Vec<u8>>;
    /// Returns up to `limit` rows whose keys start with `prefix` and are not less than `from`, in the order of their keys.
    fn list(&self, document: &DocumentId, prefix: &[u8], from: &[u8], limit: usize) -> Vec<Row>;
    /// Applies all changes or, after a crash, none of them.
    fn write(&self, document: &DocumentId, changes: Changes);
    /// Returns false while the disk is too full for a write. Statements then stay in memory.
    fn has_space(&self) -> bool;
    /// Returns the lowest number of final statements that are worth a write.
    fn batch_size(&self) -> usize;
    /// Ends the node because of a failed read, and discards the archive, so that the next start computes it again.
    fn fail(&self, what: &str) -> !;
}

/// Changes of one document's rows.
#[derive(Debug, Default)]
pub struct Changes {
    /// True if all rows of the document are deleted first.
    pub replaces_all: bool,
    /// Keys with their new values, in the order of application. `None` deletes a row.
    pub rows: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

impl Changes {
    pub(crate) fn put(&mut self, key: RowKey, value: &impl Encode<()>) {
        self.rows.push((key.0, Some(encode(value))));
    }

    pub(crate) fn delete(&mut self, key: RowKey) {
        self.rows.push((key.0, None));
    }
}

/// The kinds of rows, with their keys and values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Table {
    /// The only row with what the node keeps in memory about the graph and about rights.
    Checkpoint,
    /// Index → the place of an archived statement in the graph.
    Places,
    /// Id of an archived statement → its index and height.
    Ids,
    /// Index → the number of the block that made an archived statement final.
    Finality,
    /// Index → how an archived proposal took effect.
    Outcomes,
    /// Index of a proposal, index of its archived endorsement → nothing.
    Endorsements,
    /// Number → block.
    Blocks,
    /// Object, index → nothing. Lists the statements about each object.
    Statements,
    /// Object → nothing. Lists the objects in memory that a start folds again.
    LiveObjects,
    /// Id → a key that is in memory, too. Reading it is faster than folding it.
    LiveKeys,
    /// Id → a destroyed key that this node has erased, with the confirmations of all nodes.
    ErasedKeys,
    /// Hash of keyring and name, id of an erased key → nothing.
    ErasedNames,
    /// Hash of a ciphertext, id of its erased key → nothing.
    ErasedCiphertexts,
    /// Id → a revocation whose subject is not enrolled.
    Denials,
    /// Subject, id of an archived revocation → nothing.
    Subjects,
    /// Nonce → the users of a launch ticket.
    Tickets,
    /// Instance → the votes on a machine whose membership in a fleet has ended.
    FormerMembers,
    /// Agent, instance on which it had such votes at some time → nothing.
    FormerAgents,
}

/// The key of a row, or its beginning. CBOR keeps the order of numbers and ids, and no part is a prefix of another.
#[derive(Debug, Clone)]
pub(crate) struct RowKey(Vec<u8>);

impl Table {
    /// Returns the beginning of all keys in this table.
    pub(crate) fn all(self) -> RowKey {
        RowKey(vec![self as u8])
    }

    /// Returns the key that starts with this part.
    pub(crate) fn at(self, part: &impl Encode<()>) -> RowKey {
        self.all().and(part)
    }
}

impl RowKey {
    /// Appends a part.
    pub(crate) fn and(mut self, part: &impl Encode<()>) -> Self {
        minicbor::encode(part, &mut self.0).expect("encoding into memory cannot fail");
        self
    }
}

/// Frees the spare room of a map that stays in memory. Single insertions leave its nodes half empty.
pub(crate) fn pack<K: Ord, V>(map: &mut BTreeMap<K, V>) {
    *map = std::mem::take(map).into_iter().collect();
}

/// Appends to a list that stays in memory. A full one grows by an eighth instead of doubling.
pub(crate) fn push_sparingly<T>(list: &mut Vec<T>, item: T) {
    if list.len() == list.capacity() {
        list.reserve_exact(list.len() / 8 + 4);
    }
    list.push(item);
}

fn encode(value: &impl Encode<()>) -> Vec<u8> {
    minicbor::to_vec(value).expect("encoding into memory cannot fail")
}

/// A key or value that can be read from a row.
pub(crate) trait Readable: for<'b> Decode<'b, ()> {}

impl<T: for<'b> Decode<'b, ()>> Readable for T {}

/// The archive and the stored statements of one document.
#[derive(Debug, Clone)]
pub struct DocumentArchive {
    document: DocumentId,
    rows: Arc<dyn Archive>,
    store: Arc<dyn ColdStore>,
}

impl PartialEq for DocumentArchive {
    fn eq(&self, other: &Self) -> bool {
        self.document == other.document && Arc::ptr_eq(&self.rows, &other.rows)
    }
}

impl DocumentArchive {
    pub fn new(document: DocumentId, rows: Arc<dyn Archive>, store: Arc<dyn ColdStore>) -> Self {
        Self { document, rows, store }
    }

    pub(crate) fn document(&self) -> DocumentId {
        self.document
    }

    pub(crate) fn rows(&self) -> &dyn Archive {
        &*self.rows
    }

    pub(crate) fn store(&self) -> &dyn ColdStore {
        &*self.store
    }

    /// Returns the value of a row, if there is one.
    pub(crate) fn get<V: Readable>(&self, key: RowKey) -> Option<V> {
        self.rows.get(&self.document, &key.0).map(|bytes| self.decode(&bytes))
    }

    /// Returns the value of a row that must exist.
    pub(crate) fn require<V: Readable>(&self, key: RowKey) -> V {
        self.get(key).unwrap_or_else(|| self.fail("a row is missing"))
    }

    /// Returns the checkpoint, unless it is missing or has another format.
    pub(crate) fn checkpoint<V: Readable>(&self) -> Option<V> {
        minicbor::decode(&self.rows.get(&self.document, &Table::Checkpoint.all().0)?).ok()
    }

    /// Returns the rows whose keys consist of `prefix` and one more part, by that part and starting with `from`. Reads
    /// them a page at a time.
    pub(crate) fn list<K: Readable + Encode<()>, V: Readable>(
        &self,
        prefix: RowKey,
        from: Option<&K>,
    ) -> impl Iterator<Item = (K, V)> + use<K, V> {
        // Most lists are short, and callers often need only the beginning of a long one.
        const FIRST_PAGE: usize = 32;
        const LARGEST_PAGE: usize = 2048;
        let (archive, length) = (self.clone(), prefix.0.len());
        let mut next = Some(from.map_or_else(|| prefix.0.clone(), |from| prefix.clone().and(from).0));
        let mut limit = FIRST_PAGE;
        let pages = std::iter::from_fn(move || {
            let page = archive.rows.list(&archive.document, &prefix.0, &next.take()?, limit);
            next = page.last().filter(|_| page.len() == limit).map(|(last, _)| [last, &[0][..]].concat());
            limit = (limit * 4).min(LARGEST_PAGE);
            let decode = |(key, value): &Row| (archive.decode(&key[length..]), archive.decode(value));
            Some(page.iter().map(decode).collect::<Vec<(K, V)>>())
        });
        pages.flatten()
    }

    /// Returns the last parts of the keys that start with `prefix`, for rows without values.
    pub(crate) fn keys<K: Readable + Encode<()>>(&self, prefix: RowKey) -> impl Iterator<Item = K> + use<K> {
        self.list(prefix, None).map(|(key, ())| key)
    }

    /// Returns a statement that must be in the store.
    pub(crate) fn statement(&self, id: &StatementId) -> CheckedStatement {
        let read = self
            .store
            .statement(&self.document, id)
            .and_then(|bytes| CheckedStatement::from_own_store(&bytes).ok().filter(|statement| statement.id() == *id));
        read.unwrap_or_else(|| self.fail(&format!("{id} cannot be read from the store")))
    }

    fn decode<V: Readable>(&self, bytes: &[u8]) -> V {
        minicbor::decode(bytes).unwrap_or_else(|error| self.fail(&format!("a row is unreadable: {error}")))
    }

    fn fail(&self, what: &str) -> ! {
        self.rows.fail(&format!("{}: {what}", self.document))
    }
}

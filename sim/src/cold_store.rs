//! The parts of a simulated disk that a running core uses itself: stored statements, ciphertexts and the archive.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use keymesh_mesh::archive::{Archive, Changes, Row};
use keymesh_mesh::cold_store::{ColdStore, SMALL_CIPHERTEXT};
use keymesh_wire::ids::{BlobHash, DocumentId, StatementId};

type Blobs = BTreeMap<(DocumentId, BlobHash), Arc<[u8]>>;
type Statements = BTreeMap<(DocumentId, StatementId), Vec<u8>>;
type Links = BTreeMap<(DocumentId, Option<StatementId>), StatementId>;
type Rows = BTreeMap<DocumentId, BTreeMap<Vec<u8>, Vec<u8>>>;

/// See the [module](self). `clone` copies the data, as for a copy of a whole disk.
#[derive(Debug, Default)]
pub(crate) struct MemoryColdStore {
    blobs: Arc<Mutex<Blobs>>,
    statements: Arc<Mutex<Statements>>,
    links: Arc<Mutex<Links>>,
    rows: Arc<Mutex<Rows>>,
    batch_size: usize,
}

impl Clone for MemoryColdStore {
    fn clone(&self) -> Self {
        fn copy<T: Clone>(data: &Mutex<T>) -> Arc<Mutex<T>> {
            Arc::new(Mutex::new(lock(data).clone()))
        }
        let Self { blobs, statements, links, rows, batch_size } = self;
        let (blobs, statements, links, rows) = (copy(blobs), copy(statements), copy(links), copy(rows));
        Self { blobs, statements, links, rows, batch_size: *batch_size }
    }
}

fn lock<T>(data: &Mutex<T>) -> MutexGuard<'_, T> {
    data.lock().unwrap_or_else(PoisonError::into_inner)
}

impl MemoryColdStore {
    /// Locks and returns the ciphertexts.
    pub fn lock(&self) -> MutexGuard<'_, Blobs> {
        lock(&self.blobs)
    }

    /// Locks and returns the envelopes.
    pub fn statements(&self) -> MutexGuard<'_, Statements> {
        lock(&self.statements)
    }

    /// Locks and returns the blocks and restores that documents followed, by the one before.
    pub(crate) fn links(&self) -> MutexGuard<'_, Links> {
        lock(&self.links)
    }

    /// Locks and returns the rows of the archive.
    pub fn rows(&self) -> MutexGuard<'_, Rows> {
        lock(&self.rows)
    }

    /// Returns handles on the same data for a core, which archives as soon as `batch_size` statements are final.
    pub(crate) fn for_core(&self, batch_size: usize) -> (Arc<dyn ColdStore>, Arc<dyn Archive>) {
        let Self { blobs, statements, links, rows, .. } = self;
        let (blobs, statements, links, rows) = (blobs.clone(), statements.clone(), links.clone(), rows.clone());
        let shared = Arc::new(Self { blobs, statements, links, rows, batch_size });
        (shared.clone(), shared)
    }
}

impl ColdStore for MemoryColdStore {
    fn ciphertexts(&self) -> BTreeMap<DocumentId, Vec<BlobHash>> {
        let mut all: BTreeMap<DocumentId, Vec<BlobHash>> = BTreeMap::new();
        for (document, hash) in self.lock().keys() {
            all.entry(*document).or_default().push(*hash);
        }
        all
    }

    fn large_ciphertexts(&self, document: &DocumentId) -> Vec<(BlobHash, usize)> {
        let all = self.lock();
        let large = all.iter().filter(|((of, _), bytes)| of == document && bytes.len() > SMALL_CIPHERTEXT);
        large.map(|((_, hash), bytes)| (*hash, bytes.len())).collect()
    }

    fn ciphertext(&self, document: &DocumentId, hash: &BlobHash) -> Option<Arc<[u8]>> {
        self.lock().get(&(*document, *hash)).cloned()
    }

    fn statement(&self, document: &DocumentId, id: &StatementId) -> Option<Vec<u8>> {
        self.statements().get(&(*document, *id)).cloned()
    }

    fn documents(&self) -> Vec<DocumentId> {
        let mut documents: Vec<DocumentId> = self.statements().keys().map(|(document, _)| *document).collect();
        documents.dedup();
        documents
    }

    fn ids(&self, document: &DocumentId, after: Option<&StatementId>, limit: usize) -> Vec<StatementId> {
        let from = after.map_or(Bound::Included(StatementId::from_bytes([0; 32])), |after| Bound::Excluded(*after));
        let statements = self.statements();
        let later = statements.range((from.map(|id| (*document, id)), Bound::Unbounded)).map(|(key, _)| *key);
        later.take_while(|(of, _)| of == document).take(limit).map(|(_, id)| id).collect()
    }

    fn link(&self, document: &DocumentId, after: Option<&StatementId>) -> Option<StatementId> {
        self.links().get(&(*document, after.copied())).copied()
    }
}

impl Archive for MemoryColdStore {
    fn get(&self, document: &DocumentId, key: &[u8]) -> Option<Vec<u8>> {
        self.rows().get(document)?.get(key).cloned()
    }

    fn list(&self, document: &DocumentId, prefix: &[u8], from: &[u8], limit: usize) -> Vec<Row> {
        let all = self.rows();
        let later = all.get(document).into_iter().flat_map(|rows| rows.range(from.to_vec()..));
        let rows = later.take_while(|(key, _)| key.starts_with(prefix)).take(limit);
        rows.map(|(key, value)| (key.clone(), value.clone())).collect()
    }

    fn write(&self, document: &DocumentId, changes: Changes) {
        let mut all = self.rows();
        let rows = all.entry(*document).or_default();
        if changes.replaces_all {
            rows.clear();
        }
        for (key, value) in changes.rows {
            match value {
                Some(value) => rows.insert(key, value),
                None => rows.remove(&key),
            };
        }
    }

    fn has_space(&self) -> bool {
        true
    }

    fn batch_size(&self) -> usize {
        self.batch_size
    }

    fn fail(&self, what: &str) -> ! {
        panic!("the archive failed: {what}")
    }
}

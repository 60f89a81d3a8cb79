//! The part of a simulated disk that a running core reads.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use keymesh_mesh::cold_store::{ColdStore, SMALL_CIPHERTEXT};
use keymesh_wire::ids::{BlobHash, DocumentId, StatementId};

type Blobs = BTreeMap<(DocumentId, BlobHash), Arc<[u8]>>;
type Statements = BTreeMap<StatementId, Vec<u8>>;

/// Ciphertexts by document and hash, and envelopes of statements. `clone` copies the data, as for a copy of a whole
/// disk.
#[derive(Debug, Default)]
pub struct MemoryColdStore {
    blobs: Arc<Mutex<Blobs>>,
    statements: Arc<Mutex<Statements>>,
}

impl Clone for MemoryColdStore {
    fn clone(&self) -> Self {
        let statements = Arc::new(Mutex::new(self.statements().clone()));
        Self { blobs: Arc::new(Mutex::new(self.lock().clone())), statements }
    }
}

impl MemoryColdStore {
    /// Locks and returns the ciphertexts.
    pub fn lock(&self) -> MutexGuard<'_, Blobs> {
        self.blobs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks and returns the envelopes.
    pub fn statements(&self) -> MutexGuard<'_, Statements> {
        self.statements.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a handle on the same data for a core to read.
    pub fn archive(&self) -> Arc<dyn ColdStore> {
        Arc::new(Self { blobs: self.blobs.clone(), statements: self.statements.clone() })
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

    fn statement(&self, _document: &DocumentId, id: &StatementId) -> Option<Vec<u8>> {
        self.statements().get(id).cloned()
    }
}

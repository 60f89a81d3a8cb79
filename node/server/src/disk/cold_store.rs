//! Data that the core reads from disk on demand: ciphertexts and most statements.

use std::collections::BTreeMap;
use std::sync::Arc;

use keymesh_mesh::cold_store::ColdStore;
use keymesh_wire::ids::{BlobHash, DocumentId, StatementId};

use super::{Ciphertexts, RedbStore, Store};

/// Reads from the node's store and ciphertexts. See the module.
#[derive(Debug)]
pub struct DiskColdStore {
    pub store: Arc<RedbStore>,
    pub ciphertexts: Arc<Ciphertexts>,
}

impl ColdStore for DiskColdStore {
    fn ciphertexts(&self) -> BTreeMap<DocumentId, Vec<BlobHash>> {
        self.ciphertexts.hashes().unwrap_or_else(|error| {
            // Listing them worked when the node started.
            tracing::warn!(%error, "cannot list the ciphertexts; requesting them from other nodes");
            BTreeMap::new()
        })
    }

    fn large_ciphertexts(&self, document: &DocumentId) -> Vec<(BlobHash, usize)> {
        self.ciphertexts.large(*document).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the sizes of ciphertexts; they count as small for the limits of tenants");
            Vec::new()
        })
    }

    fn ciphertext(&self, document: &DocumentId, hash: &BlobHash) -> Option<Arc<[u8]>> {
        self.ciphertexts.get(*document, *hash).map(Arc::from)
    }

    fn statement(&self, document: &DocumentId, id: &StatementId) -> Option<Vec<u8>> {
        self.store.statement(*document, *id).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read a statement that a peer or client requested");
            None
        })
    }
}

//! Data that the core reads from disk on demand: ciphertexts and most statements.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use keymesh_mesh::archive::Archive;
use keymesh_mesh::cold_store::ColdStore;
use keymesh_mesh::state::authority::ChainLink;
use keymesh_wire::ids::{BlobHash, DocumentId, StatementId};

use super::store::{statement_key, statement_of_key};
use super::{Batch, Ciphertexts, DiskArchive, DiskError, RedbStore, Store};

const LAST_ID: StatementId = StatementId::from_bytes([u8::MAX; 32]);

/// Reads from the node's store and ciphertexts. See the module.
#[derive(Debug)]
pub(crate) struct DiskColdStore {
    pub store: Arc<RedbStore>,
    pub ciphertexts: Arc<Ciphertexts>,
    pub archive: Arc<DiskArchive>,
}

impl DiskColdStore {
    /// Returns what was read. The core cannot continue without it.
    fn required<T>(&self, read: Result<T, DiskError>) -> T {
        read.unwrap_or_else(|error| self.archive.fail(&error.to_string()))
    }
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
            tracing::warn!(%error, "cannot read a statement");
            None
        })
    }

    fn documents(&self) -> Vec<DocumentId> {
        let first_from = |from| {
            self.required(self.store.statement_ids([from, Bound::Unbounded], 1)).first().map(|(document, _)| *document)
        };
        let next = |last: &DocumentId| first_from(Bound::Excluded((*last, LAST_ID)));
        std::iter::successors(first_from(Bound::Unbounded), next).collect()
    }

    fn ids(&self, document: &DocumentId, after: Option<&StatementId>, limit: usize) -> Vec<StatementId> {
        let from = after.map_or(Bound::Included(StatementId::from_bytes([0; 32])), |after| Bound::Excluded(*after));
        let range = [from, Bound::Included(LAST_ID)].map(|bound| bound.map(|id| (*document, id)));
        let ids = self.required(self.store.statement_ids(range, limit));
        ids.into_iter().map(|(_, id)| id).collect()
    }

    fn link(&self, document: &DocumentId, after: Option<&StatementId>) -> Option<StatementId> {
        let value = self.required(self.store.meta(&link_key(document, after)))?;
        statement_of_key(value.get(..64)?).map(|(_, next)| next)
    }
}

/// Adds the record of a block or restore that a document followed. There is one for each block or restore before it.
pub fn put_link(batch: &mut Batch, document: DocumentId, link: &ChainLink) {
    let mut value = statement_key(document, link.next).to_vec();
    value.extend(link.after.iter().flat_map(|after| after.as_bytes()));
    batch.put_meta(&link_key(&document, link.after.as_ref()), value);
}

fn link_key(document: &DocumentId, after: Option<&StatementId>) -> String {
    format!("chain/{document}/{}", after.map_or_else(|| "first".to_owned(), ToString::to_string))
}

#[cfg(test)]
mod tests {
    use keymesh_wire::ids::MeshId;

    use super::super::DataDir;
    use super::*;

    #[test]
    fn documents_ids_and_followed_blocks_are_read_back() {
        let dir = tempfile::tempdir().unwrap();
        let data = DataDir::take(dir.path()).unwrap();
        let store = Arc::new(data.store(MeshId::from_bytes([9; 32]), 1).unwrap());
        let [one, other] = [1, 2].map(|byte| DocumentId::from_bytes([byte; 32]));
        let [low, middle, high] = [0, 3, u8::MAX].map(|byte| StatementId::from_bytes([byte; 32]));
        let mut batch = Batch::new();
        for (document, id) in [(one, low), (one, middle), (one, high), (other, low)] {
            batch.put_statement(document, id, "an envelope");
        }
        put_link(&mut batch, one, &ChainLink { after: None, next: middle });
        put_link(&mut batch, one, &ChainLink { after: Some(middle), next: high });
        store.commit(&batch).unwrap();
        let ciphertexts = Arc::new(data.ciphertexts().unwrap().ciphertexts);
        let read = DiskColdStore { store, ciphertexts, archive: Arc::new(data.archive().unwrap()) };
        assert_eq!(read.documents(), [one, other]);
        assert_eq!((read.ids(&one, None, 2), read.ids(&one, Some(&middle), 9)), (vec![low, middle], vec![high]));
        let links = [None, Some(&middle), Some(&high)].map(|after| read.link(&one, after));
        assert_eq!((links, read.link(&other, None)), ([Some(middle), Some(high), None], None));
    }
}

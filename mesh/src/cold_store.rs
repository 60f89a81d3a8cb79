//! Data that a node keeps on disk and reads on demand.
//!
//! A node may hold a million keys and use few of them at a time, so the core reads ciphertexts and statements through a
//! [`ColdStore`]. The core stays deterministic (I3), because every entry is named by its hash: what is read is what was
//! written.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use keymesh_wire::ids::{BlobHash, DocumentId, KeyId, StatementId};

/// The size up to which a ciphertext is small. Nodes remember only the sizes of the others.
pub const SMALL_CIPHERTEXT: usize = 512;

/// Read access to what earlier steps wrote, once it is durable.
pub trait ColdStore: Debug + Send + Sync {
    /// Returns the hashes of all ciphertexts, by document. Called when a replica is restored.
    fn ciphertexts(&self) -> BTreeMap<DocumentId, Vec<BlobHash>>;
    /// Returns the sizes of a document's ciphertexts that are not small. Called once for each document.
    fn large_ciphertexts(&self, document: &DocumentId) -> Vec<(BlobHash, usize)>;
    /// Returns a ciphertext, or None if it is missing or unreadable. An unreadable one is also reported to the core
    /// with [`Input::CiphertextLost`](crate::replica::Input::CiphertextLost).
    fn ciphertext(&self, document: &DocumentId, hash: &BlobHash) -> Option<Arc<[u8]>>;
    /// Returns the envelope of a statement, or None if it cannot be read.
    fn statement(&self, document: &DocumentId, id: &StatementId) -> Option<Vec<u8>>;
    /// Returns the documents that have statements.
    fn documents(&self) -> Vec<DocumentId>;
    /// Returns up to `limit` ids of a document's statements that are higher than `after`, in order.
    fn ids(&self, document: &DocumentId, after: Option<&StatementId>, limit: usize) -> Vec<StatementId>;
    /// Returns the block or restore that a document followed after this one, or first.
    fn link(&self, document: &DocumentId, after: Option<&StatementId>) -> Option<StatementId>;
}

/// The ciphertexts of one document on this node. Clones share all unchanged entries.
#[derive(Debug, Clone, Default)]
pub struct Ciphertexts {
    /// Bytes are kept here until they are on disk, or permanently if there is no cold store to read them from.
    here: OrdMap<BlobHash, Option<Arc<[u8]>>>,
    /// The sizes of those that are not small.
    large: OrdMap<BlobHash, usize>,
    cold_store: Option<(DocumentId, Arc<dyn ColdStore>)>,
    /// In a view: the ciphertexts of live keys and the copies of headers that the node lacks.
    pub(crate) lacking: OrdSet<BlobHash>,
    /// In a view: the ciphertexts that the node keeps or fetches although their keys are destroyed.
    pub(crate) revocable: Arc<BTreeMap<BlobHash, KeyId>>,
}

impl Ciphertexts {
    /// Lists the ciphertexts of a document that a cold store has, by their hashes.
    pub fn on_disk(document: DocumentId, cold_store: Arc<dyn ColdStore>, hashes: Vec<BlobHash>) -> Self {
        let large = cold_store.large_ciphertexts(&document).into_iter().collect();
        Self {
            here: hashes.into_iter().map(|hash| (hash, None)).collect(),
            large,
            cold_store: Some((document, cold_store)),
            ..Self::default()
        }
    }

    /// Returns a ciphertext, read from disk if necessary.
    pub fn get(&self, hash: &BlobHash) -> Option<Arc<[u8]>> {
        let (document, cold_store) = match (self.here.get(hash)?, &self.cold_store) {
            (Some(bytes), _) => return Some(bytes.clone()),
            (None, cold_store) => cold_store.as_ref()?,
        };
        cold_store.ciphertext(document, hash)
    }

    /// Returns true if this node has the ciphertext. Reads nothing from disk.
    pub fn contains_key(&self, hash: &BlobHash) -> bool {
        self.here.contains_key(hash)
    }

    /// Returns the size of a ciphertext that this node has, but at least [`SMALL_CIPHERTEXT`]. Reads nothing from disk.
    pub(crate) fn size_of(&self, hash: &BlobHash) -> Option<usize> {
        self.contains_key(hash).then(|| self.large.get(hash).copied().unwrap_or(SMALL_CIPHERTEXT))
    }

    /// Returns the hashes of the ciphertexts after this one, in order. Reads nothing from disk.
    pub fn hashes_after(&self, after: Option<&BlobHash>) -> impl Iterator<Item = &BlobHash> {
        let first = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.here.range::<_, BlobHash>((first, Bound::Unbounded)).map(|(hash, _)| hash)
    }

    /// Adds a ciphertext, whose bytes stay in memory until [`Ciphertexts::written`].
    pub fn insert(&mut self, hash: BlobHash, bytes: Arc<[u8]>) {
        self.large.extend((bytes.len() > SMALL_CIPHERTEXT).then_some((hash, bytes.len())));
        self.here.insert(hash, Some(bytes));
    }

    /// Records that a ciphertext is on disk, and frees its bytes if they can be read from there.
    pub fn written(&mut self, hash: &BlobHash) {
        if self.cold_store.is_some()
            && let Some(bytes) = self.here.get_mut(hash)
        {
            *bytes = None;
        }
    }

    /// Removes a ciphertext. Returns true if it was present.
    pub fn remove(&mut self, hash: &BlobHash) -> bool {
        self.large.remove(hash);
        self.here.remove(hash).is_some()
    }
}

impl FromIterator<(BlobHash, Arc<[u8]>)> for Ciphertexts {
    fn from_iter<I: IntoIterator<Item = (BlobHash, Arc<[u8]>)>>(all: I) -> Self {
        let mut held = Self::default();
        all.into_iter().for_each(|(hash, bytes)| held.insert(hash, bytes));
        held
    }
}

//! The document store: documents and ciphertexts of this node, and the peers that may have them.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdSet;
use keymesh_wire::body::Body;
use keymesh_wire::ids::{BlobHash, DocumentId, KeyId, MeshId, NodeId, PrincipalId, StatementId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::BootTime;

use super::accounts::Accounts;
use super::incoming::{Incoming, is_proven};
use crate::archive::{Archive, DocumentArchive};
use crate::buckets::{self, BucketHash};
use crate::cold_store::{Ciphertexts, ColdStore};
use crate::gossip::{Inventory, NeededBy, Summary};
use crate::mutant::{self, Mutant};
use crate::state::Fold;
use crate::state::authority::{ChainLink, FirstBlockTrust, Rule};
use crate::state::graph::Graph;
use crate::state::{Document, DocumentState, MeshState};

/// The documents and ciphertexts of a node.
#[derive(Debug)]
pub(crate) struct DocumentStore {
    me: NodeId,
    mesh: MeshId,
    documents: BTreeMap<DocumentId, Document>,
    /// Documents that do not place this node yet.
    incoming: Incoming,
    blobs: BTreeMap<DocumentId, Ciphertexts>,
    /// Missing ciphertexts of live keys, with the state that they were derived from.
    lacking: BTreeMap<DocumentId, (Arc<DocumentState>, OrdSet<BlobHash>)>,
    /// The ciphertexts of destroyed keys whose erasure is not due yet, each with one such key.
    revocable: BTreeMap<DocumentId, Arc<BTreeMap<BlobHash, KeyId>>>,
    /// The unreadable ciphertexts. Their remains are on the disk until they are stored again or erased.
    damaged: BTreeSet<(DocumentId, BlobHash)>,
    cold_store: Option<Arc<dyn ColdStore>>,
    archive: Option<Arc<dyn Archive>>,
    /// Documents that were folded since their statements were last considered for the archive.
    folded: BTreeSet<DocumentId>,
    /// Documents that were adopted before they placed this node.
    joining: BTreeSet<DocumentId>,
    /// First blocks that an operator authenticated.
    pinned: BTreeMap<DocumentId, StatementId>,
    /// Ciphertexts added in the last step.
    unwritten: Vec<(DocumentId, BlobHash)>,
    /// Statements added in the last step.
    unwritten_statements: Vec<(DocumentId, StatementId)>,
    changed: BTreeSet<DocumentId>,
    pub(super) accounts: Accounts,
    fold: Fold,
}

/// The result of inserting a statement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum InsertOutcome {
    /// It has been inserted.
    New,
    /// It was already held.
    Known,
    /// Its parents are missing.
    Orphan,
    /// It belongs to a document that this node does not host.
    NotHosted,
    /// It is kept in memory, because its document may place this node.
    Incoming,
}

impl DocumentStore {
    /// Creates an empty store.
    pub fn new(me: NodeId, mesh: MeshId) -> Self {
        let (documents, blobs, lacking) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        Self {
            me,
            mesh,
            documents,
            incoming: Incoming::default(),
            blobs,
            lacking,
            revocable: BTreeMap::new(),
            damaged: BTreeSet::new(),
            cold_store: None,
            archive: None,
            folded: BTreeSet::new(),
            joining: BTreeSet::new(),
            pinned: BTreeMap::new(),
            unwritten: Vec::new(),
            unwritten_statements: Vec::new(),
            changed: BTreeSet::new(),
            accounts: Accounts::default(),
            fold: Fold::default(),
        }
    }

    /// Reads ciphertexts and old statements from disk instead of keeping them in memory.
    pub fn read_from(&mut self, cold_store: Arc<dyn ColdStore>, archive: Arc<dyn Archive>) {
        for (document, hashes) in cold_store.ciphertexts() {
            self.blobs.insert(document, Ciphertexts::on_disk(document, cold_store.clone(), hashes));
            self.changed.insert(document);
        }
        (self.cold_store, self.archive) = (Some(cold_store), Some(archive));
    }

    /// Returns the archive of a document, if this node has one.
    pub(crate) fn archive_of(&self, document: DocumentId) -> Option<DocumentArchive> {
        Some(DocumentArchive::new(document, self.archive.clone()?, self.cold_store.clone()?))
    }

    /// Frees the memory of what earlier steps added, because it is on disk now.
    pub(crate) fn on_durable(&mut self) {
        for (document, hash) in std::mem::take(&mut self.unwritten) {
            if let Some(blobs) = self.blobs.get_mut(&document) {
                blobs.written(&hash);
            }
        }
        let statements = std::mem::take(&mut self.unwritten_statements);
        for (document, id) in statements.into_iter().filter(|_| self.cold_store.is_some()) {
            if let Some(document) = self.documents.get_mut(&document) {
                document.forget_envelope(&id);
            }
        }
        self.documents.values_mut().for_each(Document::forget_read);
        for id in std::mem::take(&mut self.folded) {
            if let Some((archive, document)) = self.archive_of(id).zip(self.documents.get_mut(&id))
                && document.is_worth_archiving(archive.rows().batch_size())
                && archive.rows().has_space()
            {
                document.archive(&archive, &self.me);
                // The published view still has the objects that were retired.
                self.changed.insert(id);
            }
        }
    }

    /// Returns the envelopes of a document's statements from index `from` on, parents before children. An envelope that
    /// cannot be read is None.
    pub fn envelopes(&self, document: &DocumentId, from: usize) -> Option<impl Iterator<Item = Option<Vec<u8>>>> {
        let entries = self.documents.get(document)?.graph().entries();
        Some((from..entries.len()).map(|index| self.bytes(document, &entries.id(index)).map(Cow::into_owned)))
    }

    fn blobs_mut(&mut self, document: DocumentId) -> &mut Ciphertexts {
        let cold_store = &self.cold_store;
        let none = || match cold_store {
            Some(cold_store) => Ciphertexts::on_disk(document, cold_store.clone(), Vec::new()),
            None => Ciphertexts::default(),
        };
        self.blobs.entry(document).or_insert_with(none)
    }

    /// Sets how states are updated.
    pub fn set_fold(&mut self, fold: Fold) {
        self.fold = fold;
        self.documents.values_mut().for_each(|document| document.set_fold(fold));
    }

    /// Inserts a statement. One that starts a document is accepted if it is this mesh's genesis, or that of a tenant of
    /// this mesh that places this node.
    pub fn insert(&mut self, statement: CheckedStatement) -> InsertOutcome {
        let (id, statement_id) = (statement.document(), statement.id());
        if let Some(document) = self.documents.get_mut(&id) {
            return match document.insert(statement) {
                crate::state::graph::Insertion::New(index) => {
                    self.accounts.add(document, index);
                    self.changed.insert(id);
                    self.unwritten_statements.push((id, statement_id));
                    InsertOutcome::New
                }
                crate::state::graph::Insertion::Known => InsertOutcome::Known,
                crate::state::graph::Insertion::Missing(_) => InsertOutcome::Orphan,
                crate::state::graph::Insertion::Foreign => InsertOutcome::NotHosted,
            };
        }
        let wanted = match statement.body() {
            Some(Body::MeshGenesis(_)) => MeshId::from(statement.id()) == self.mesh,
            Some(Body::TenantGenesis(genesis)) => {
                genesis.mesh == self.mesh && genesis.nodes.iter().any(|placed| placed.node == self.me)
            }
            _ => return InsertOutcome::Orphan,
        };
        match Document::begin(statement).filter(|_| wanted) {
            Some(document) => {
                self.adopt(document);
                InsertOutcome::New
            }
            None => InsertOutcome::NotHosted,
        }
    }

    /// Inserts a statement from a peer. Unlike a client, a peer may send a document whose genesis does not place this
    /// node yet.
    pub(super) fn insert_from(&mut self, peer: NodeId, statement: CheckedStatement, now: BootTime) -> InsertOutcome {
        let places_later = match statement.body() {
            Some(Body::TenantGenesis(genesis)) => !genesis.nodes.iter().any(|placed| placed.node == self.me),
            _ => self.incoming.has(&statement.document()),
        };
        if self.documents.contains_key(&statement.document()) || !places_later {
            return self.insert(statement);
        }
        if self.incoming.insert(peer, statement, self.mesh, self.me, now) {
            InsertOutcome::Incoming
        } else {
            InsertOutcome::NotHosted
        }
    }

    /// Removes and returns the incoming documents that now place this node, and large ones that are proven to belong
    /// here. `offering` returns the peers that expect this node to hold a document. Pass the documents to
    /// [`DocumentStore::adopt_new`].
    pub(super) fn take_placed(
        &mut self,
        offering: impl Fn(&DocumentId) -> Vec<NodeId>,
        now: BootTime,
    ) -> Vec<Document> {
        if self.incoming.has_new() {
            let trust = self.trust(None);
            self.incoming.trust(&trust);
        }
        let mesh = self.documents.get(&self.mesh.into()).and_then(Document::mesh);
        let is_proven =
            |document: &Document| mesh.is_some_and(|mesh| is_proven(document, &offering(&document.id()), mesh));
        self.incoming.take_placed(self.me, self.fold, is_proven, now)
    }

    fn is_placed_by(&self, document: &Document) -> bool {
        document.tenant().is_some_and(|tenant| tenant.nodes.contains_key(&self.me))
    }

    /// Does the same as [`DocumentStore::adopt`], for a document that is written to disk in this step.
    pub(super) fn adopt_new(&mut self, mut document: Document) {
        let id = document.id();
        // A peer or client chose the order in which its statements arrived. Other nodes know which restore is the right one.
        if document.has_restores() {
            document.choose_chain_again(&[]);
        }
        self.unwritten_statements.extend(document.graph().ids().map(|statement| (id, statement)));
        if !self.is_placed_by(&document) {
            self.joining.insert(id);
        }
        self.adopt(document);
    }

    /// Adds a whole document whose folded state places this node.
    pub fn adopt(&mut self, mut document: Document) {
        self.incoming.remove(&document.id());
        document.set_fold(self.fold);
        document.trust_first_block(self.trust(self.pinned.get(&document.id()).copied()));
        self.changed.insert(document.id());
        self.accounts.update(&document, self.blobs.get(&document.id()));
        self.blobs_mut(document.id());
        self.documents.insert(document.id(), document);
    }

    /// Returns who decides about the history of a document: an operator, this node, or the members of the mesh.
    fn trust(&self, pinned: Option<StatementId>) -> FirstBlockTrust {
        let others = self.members().into_iter().flat_map(|mesh| mesh.nodes.keys().copied()).collect();
        FirstBlockTrust { pinned, me: Some(self.me), others }
    }

    /// Adds a ciphertext that a document needs. Returns true if it was needed and new.
    pub(crate) fn insert_wanted_blob(&mut self, document: DocumentId, hash: BlobHash, bytes: Arc<[u8]>) -> bool {
        let is_held = self.blobs.get(&document).is_some_and(|blobs| blobs.contains_key(&hash));
        if is_held || !self.wants_blob(&document, &hash) {
            return false;
        }
        self.insert_blob(document, hash, bytes);
        true
    }

    /// Adds a ciphertext without checking whether it is needed, for example from this node's own disk.
    pub(crate) fn insert_blob(&mut self, document: DocumentId, hash: BlobHash, bytes: Arc<[u8]>) {
        if let Some(held) = self.documents.get(&document) {
            self.accounts.add_ciphertext(held, &hash, bytes.len());
        }
        self.blobs_mut(document).insert(hash, bytes);
        self.damaged.remove(&(document, hash));
        self.unwritten.push((document, hash));
        if let Some((_, lacking)) = self.lacking.get_mut(&document) {
            lacking.remove(&hash);
        }
        self.changed.insert(document);
    }

    /// Records that a ciphertext can no longer be read, so it counts as missing.
    pub(crate) fn lose_blob(&mut self, document: DocumentId, hash: BlobHash) {
        if self.has_blob(&document, &hash) {
            self.blobs_mut(document).remove(&hash);
            self.damaged.insert((document, hash));
            // Compute the missing ciphertexts again from scratch, because this is rare.
            self.lacking.remove(&document);
            self.changed.insert(document);
        }
    }

    /// Removes ciphertexts and returns those that were present or damaged. Earlier views still contain them, so the document
    /// counts as changed.
    pub(crate) fn erase_blobs(&mut self, document: &DocumentId, gone: &BTreeSet<BlobHash>) -> Vec<BlobHash> {
        let Some(blobs) = self.blobs.get_mut(document) else { return Vec::new() };
        let is_here = |hash: &BlobHash| self.damaged.remove(&(*document, *hash)) || blobs.contains_key(hash);
        let here: Vec<BlobHash> = gone.iter().copied().filter(is_here).collect();
        if !here.is_empty() {
            here.iter().for_each(|hash| {
                blobs.remove(hash);
            });
            self.changed.insert(*document);
        }
        here
    }

    /// Updates the states of all documents that changed since the last call, and returns their ids.
    pub fn refold(&mut self) -> BTreeSet<DocumentId> {
        let changed = std::mem::take(&mut self.changed);
        for id in &changed {
            if let Some(document) = self.documents.get_mut(id) {
                document.refold();
                if document.tenant().is_some_and(|tenant| tenant.nodes.contains_key(&self.me))
                    && self.joining.remove(id)
                    && document.follows_other_restores()
                {
                    // A peer chose the order of the statements, as in `adopt_new`.
                    document.choose_chain_again(&[]);
                    document.refold();
                }
                self.folded.insert(*id);
                self.accounts.update(document, self.blobs.get(id));
                self.note_lacking(*id);
            }
        }
        changed
    }

    /// Updates the missing ciphertexts of a document's keys.
    fn note_lacking(&mut self, id: DocumentId) {
        let Some(document) = self.documents.get(&id) else { return };
        let Some(tenant) = document.tenant() else { return };
        let (before, mut lacking) = match self.lacking.remove(&id) {
            Some((before, lacking)) => (Some(before), lacking),
            None => (None, OrdSet::new()),
        };
        let before = before.as_deref().and_then(|before| match before {
            DocumentState::Tenant(before) => Some(before),
            DocumentState::Mesh(_) => None,
        });
        let held = self.blobs.get(&id);
        for (hash, is_wanted) in tenant.wanted_since(before) {
            if !is_wanted {
                lacking.remove(&hash);
            } else if !held.is_some_and(|held| held.contains_key(&hash)) {
                lacking.insert(hash);
            }
        }
        self.lacking.insert(id, (document.state().clone(), lacking));
    }

    /// Returns the ciphertexts of a document's live keys that this node lacks, if there are any.
    pub(crate) fn missing_of_keys(&self, document: &DocumentId) -> Option<&OrdSet<BlobHash>> {
        self.lacking.get(document).map(|(_, lacking)| lacking).filter(|lacking| !lacking.is_empty())
    }

    /// Sets the ciphertexts that this node fetches and stores although their keys are destroyed.
    pub(crate) fn set_revocable(&mut self, document: DocumentId, blobs: BTreeMap<BlobHash, KeyId>) {
        let known = self.revocable.entry(document).or_default();
        if **known != blobs {
            *known = Arc::new(blobs);
            // Views contain them.
            self.changed.insert(document);
        }
    }

    fn wants_blob(&self, document: &DocumentId, hash: &BlobHash) -> bool {
        let Some(tenant) = self.documents.get(document).and_then(Document::tenant) else { return false };
        // The state can be newer than the list, and a clock can be set back after an erasure (I10).
        let still_needs = |key| !tenant.is_erased_by(key, &self.me) && tenant.revocable_blobs_of(key).contains(hash);
        tenant.wants_blob(hash)
            || self.revocable.get(document).and_then(|blobs| blobs.get(hash)).is_some_and(still_needs)
    }

    /// Returns a document.
    pub fn document(&self, id: &DocumentId) -> Option<&Document> {
        self.documents.get(id)
    }

    /// Returns the mesh's document.
    pub fn mesh(&self) -> Option<&Document> {
        self.documents.get(&self.mesh.into())
    }

    /// Returns all documents.
    pub fn all(&self) -> impl Iterator<Item = &Document> {
        self.documents.values()
    }

    /// Returns a document's ciphertexts.
    pub(crate) fn blobs_of(&self, id: &DocumentId) -> Ciphertexts {
        let mut blobs = self.blobs.get(id).cloned().unwrap_or_default();
        blobs.lacking = self.missing_of_keys(id).cloned().unwrap_or_default();
        blobs.revocable = self.revocable.get(id).cloned().unwrap_or_default();
        blobs
    }

    /// Returns the statements of a document that is held or incoming.
    fn graph(&self, id: &DocumentId) -> Option<&Graph> {
        self.documents.get(id).map(Document::graph).or_else(|| self.incoming.graph(id))
    }

    fn members(&self) -> Option<&MeshState> {
        self.mesh().and_then(Document::mesh)
    }

    fn is_member(&self, node: &NodeId) -> bool {
        self.members().is_some_and(|mesh| mesh.nodes.contains_key(node))
    }

    /// Lets this block be the first of a document, whatever this node or others stated before, because an operator
    /// authenticated it.
    pub fn pin_first_block(&mut self, document: DocumentId, block: StatementId) {
        self.pinned.insert(document, block);
        let me = Some(self.me);
        if let Some(held) = self.documents.get_mut(&document) {
            held.trust_first_block(FirstBlockTrust { pinned: Some(block), me, others: Vec::new() });
            self.changed.insert(document);
        }
    }

    /// Lets a document follow these restores and no others, because an operator authenticated them.
    pub(crate) fn follow_restores(&mut self, document: DocumentId, restores: &[StatementId]) {
        if let Some(held) = self.documents.get_mut(&document).filter(|held| !held.follows(restores)) {
            held.choose_chain_again(restores);
            self.changed.insert(document);
        }
    }

    /// Returns the blocks and restores that a document followed since the last call.
    pub(crate) fn new_links(&mut self, document: &DocumentId) -> Vec<ChainLink> {
        self.documents.get_mut(document).map(Document::take_new_links).unwrap_or_default()
    }
}

impl Inventory for DocumentStore {
    fn documents(&self) -> Vec<DocumentId> {
        self.documents.keys().copied().collect()
    }

    fn shares(&self, document: &DocumentId, peer: &NodeId) -> bool {
        let Some(held) = self.documents.get(document) else { return false };
        match &**held.state() {
            DocumentState::Mesh(mesh) => mesh.nodes.contains_key(peer) || mesh.former.contains_key(peer),
            // Voters that were displaced by less than half of the admins still vote, so that others can undo it.
            DocumentState::Tenant(_) => {
                self.shares_ciphertexts(document, peer)
                    || (self.is_member(peer)
                        && held.blocks().has(Rule::DISPLACED_VOTERS_VOTE)
                        && held.blocks().voters().iter().any(|committee| committee.members.contains(peer)))
            }
        }
    }

    fn shares_ciphertexts(&self, document: &DocumentId, peer: &NodeId) -> bool {
        let tenant = self.documents.get(document).and_then(Document::tenant);
        self.is_member(peer)
            && tenant.is_some_and(|tenant| tenant.nodes.contains_key(peer) || mutant::is(Mutant::PlacementNotAsked))
    }

    fn accepts_from(&self, document: &DocumentId, peer: &NodeId) -> bool {
        // A node that was away, or that only has the first statements of a document, does not know which nodes were
        // admitted or placed since. Statements prove themselves, and the transport has authenticated the peer.
        self.is_member(peer) || *document == self.mesh.into()
    }

    fn has_room(&self, document: &DocumentId, author: &PrincipalId, bytes: usize, by: NeededBy) -> bool {
        // A node whose disk was lost needs all of its own statements, so that it does not contradict them.
        *author == self.me || self.accounts.has_room(document, author, bytes, by)
    }

    fn has_right(&self, document: &DocumentId, author: &PrincipalId) -> bool {
        self.accounts.has_right(document, author)
    }

    fn is_voter(&self, document: &DocumentId, node: &NodeId) -> bool {
        let held = self.documents.get(document);
        held.is_some_and(|held| held.blocks().voters().iter().any(|committee| committee.members.contains(node)))
    }

    fn rank(&self, document: &DocumentId, id: &StatementId) -> u32 {
        self.documents.get(document).map_or(0, |held| held.rank(id))
    }

    fn holds(&self, document: &DocumentId) -> bool {
        self.documents.contains_key(document)
    }

    fn is_incoming(&self, document: &DocumentId) -> bool {
        self.incoming.has(document)
    }

    fn contains(&self, document: &DocumentId, id: &StatementId) -> bool {
        self.graph(document).is_some_and(|graph| graph.contains(id))
    }

    fn bytes(&self, document: &DocumentId, id: &StatementId) -> Option<Cow<'_, [u8]>> {
        let graph = self.documents.get(document)?.graph();
        match graph.resident(id).map(|entry| entry.statement.bytes()) {
            Some(held @ [_, ..]) => Some(Cow::Borrowed(held)),
            _ => self.cold_store.as_ref().filter(|_| graph.contains(id))?.statement(document, id).map(Cow::Owned),
        }
    }

    fn id_at(&self, document: &DocumentId, position: u64) -> Option<StatementId> {
        let entries = self.documents.get(document)?.graph().entries();
        usize::try_from(position).ok().filter(|index| *index < entries.len()).map(|index| entries.id(index))
    }

    fn parents(&self, document: &DocumentId, id: &StatementId) -> Option<&[StatementId]> {
        self.graph(document)?.get(id).map(CheckedStatement::parents)
    }

    fn ids(&self, document: &DocumentId) -> Vec<StatementId> {
        self.graph(document).map(|graph| graph.ids().collect()).unwrap_or_default()
    }

    fn count(&self, document: &DocumentId) -> u64 {
        self.graph(document).map_or(0, |graph| graph.len() as u64)
    }

    fn bucket_hashes(&self, document: &DocumentId, buckets: usize) -> Vec<BucketHash> {
        let Some(graph) = self.graph(document) else {
            return vec![BucketHash::default(); buckets.max(1)];
        };
        graph.bucket_hashes(if buckets == 0 { buckets::bucket_count(graph.len()) } else { buckets })
    }

    fn ids_in(&self, document: &DocumentId, bucket: usize, buckets: usize) -> Vec<StatementId> {
        let graph = self.graph(document).into_iter();
        graph.flat_map(|graph| graph.ids_in(bucket, buckets)).collect()
    }

    fn summary(&self, document: &DocumentId) -> Summary {
        let Some(held) = self.documents.get(document) else { return Summary::NOTHING };
        Summary { ids: held.graph().bucket_root(), count: held.graph().len() as u64, state: held.fingerprint() }
    }

    fn height(&self, document: &DocumentId, id: &StatementId) -> u64 {
        self.graph(document).and_then(|graph| graph.height(id)).unwrap_or_default()
    }

    fn digest(&self, document: &DocumentId) -> [u8; 32] {
        self.documents.get(document).map(Document::digest).unwrap_or_default()
    }

    fn blob(&self, document: &DocumentId, hash: &BlobHash) -> Option<Arc<[u8]>> {
        self.blobs.get(document)?.get(hash)
    }

    fn has_blob(&self, document: &DocumentId, hash: &BlobHash) -> bool {
        self.blobs.get(document).is_some_and(|blobs| blobs.contains_key(hash))
    }

    fn former_holders(&self, document: &DocumentId) -> Vec<NodeId> {
        let Some(graph) = self.documents.get(document).map(Document::graph) else { return Vec::new() };
        let statements = graph.frame().iter().map(|index| &graph.entries()[*index].statement);
        let placed: BTreeSet<NodeId> = statements
            .flat_map(|statement| match statement.body() {
                Some(Body::TenantGenesis(genesis)) => genesis.nodes.iter().map(|placed| placed.node).collect(),
                Some(Body::PlaceNode(placement)) => vec![placement.node],
                _ => Vec::new(),
            })
            .collect();
        placed.into_iter().filter(|node| self.is_member(node) && !self.shares(document, node)).collect()
    }

    fn missing_blobs(&self, document: &DocumentId) -> Vec<BlobHash> {
        let Some(tenant) = self.documents.get(document).and_then(Document::tenant) else { return Vec::new() };
        let here = self.blobs.get(document);
        let revocable = self.revocable.get(document).into_iter().flat_map(|blobs| blobs.keys()).copied();
        let is_missing = |hash: &BlobHash| !here.is_some_and(|blobs| blobs.contains_key(hash));
        let mut wanted: BTreeSet<BlobHash> = tenant.wanted_capsules().chain(revocable).filter(is_missing).collect();
        wanted.extend(self.lacking.get(document).into_iter().flat_map(|(_, lacking)| lacking));
        wanted.into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_ciphertext_is_erased_once() {
        let mut store = DocumentStore::new(NodeId::from_bytes([1; 32]), MeshId::from_bytes([2; 32]));
        let (document, hash) = (DocumentId::from_bytes([3; 32]), BlobHash::of(b"key"));
        store.insert_blob(document, hash, Arc::from(&b"key"[..]));
        store.lose_blob(document, hash);
        assert_eq!(store.erase_blobs(&document, &[hash].into()), [hash]);
        assert!(store.erase_blobs(&document, &[hash].into()).is_empty());
    }
}

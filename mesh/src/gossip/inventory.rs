//! What gossip asks the replica about its documents.

use std::borrow::Cow;
use std::sync::Arc;

use keymesh_wire::ids::{BlobHash, DocumentId, NodeId, PrincipalId, StatementId};

use super::message::Summary;
use crate::buckets::{self, BucketHash};

/// What waits for a statement. It decides whether this node stores the statement beyond its author's limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NeededBy {
    Nothing,
    /// Another statement builds on it, whose author has room.
    Child,
    /// A late vote of a current voter on a block. Without what is in the block, this node could not follow.
    Vote,
}

/// The documents that the replica holds, and which peers may hold them, too.
pub trait Inventory {
    /// Returns the documents that this node holds.
    fn documents(&self) -> Vec<DocumentId>;
    /// Returns true if `peer` may hold `document`. Only then does this node send it anything of the document.
    fn shares(&self, document: &DocumentId, peer: &NodeId) -> bool;

    /// Returns true if `peer` may also have the document's ciphertexts.
    fn shares_ciphertexts(&self, document: &DocumentId, peer: &NodeId) -> bool {
        self.shares(document, peer)
    }
    /// Returns true if statements of a held `document` are accepted from `peer`. A node that has only the first
    /// statements of a document cannot know all its nodes yet, so it may accept from more peers than it sends to. That
    /// is safe because statements prove themselves.
    fn accepts_from(&self, document: &DocumentId, peer: &NodeId) -> bool {
        self.shares(document, peer)
    }
    /// Returns true if this node stores another statement of `author`, of this size, in a held document.
    fn has_room(&self, _document: &DocumentId, _author: &PrincipalId, _bytes: usize, _by: NeededBy) -> bool {
        true
    }
    /// Returns true if `author` has a right in a held document now.
    fn has_right(&self, _document: &DocumentId, _author: &PrincipalId) -> bool {
        true
    }
    /// Returns true if `node` votes on the next block of a held document.
    fn is_voter(&self, _document: &DocumentId, _node: &NodeId) -> bool {
        false
    }
    /// Returns true if this node holds the document.
    fn holds(&self, document: &DocumentId) -> bool;
    /// Returns true if this node is collecting statements of a document to find out whether it may hold it.
    /// [`Inventory::holds`] is false then, and nothing of the document is sent to any peer.
    fn is_incoming(&self, _document: &DocumentId) -> bool {
        false
    }
    /// Returns true if a statement is held or incoming.
    fn contains(&self, document: &DocumentId, id: &StatementId) -> bool;
    /// Returns the envelope of a held statement.
    fn bytes(&self, document: &DocumentId, id: &StatementId) -> Option<Cow<'_, [u8]>>;
    /// Returns the statement at a position in the order in which this node got them, if it keeps that order.
    fn id_at(&self, _document: &DocumentId, _position: u64) -> Option<StatementId> {
        None
    }
    /// Returns the parents of a held statement.
    fn parents(&self, document: &DocumentId, id: &StatementId) -> Option<&[StatementId]>;
    /// Returns the place of a held statement among those that are sent together, as far as their parents allow.
    fn rank(&self, _document: &DocumentId, _id: &StatementId) -> u32 {
        0
    }
    /// Returns the ids of a document's statements, sorted.
    fn ids(&self, document: &DocumentId) -> Vec<StatementId>;
    /// Returns the number of statements held of a document.
    fn count(&self, document: &DocumentId) -> u64 {
        self.ids(document).len() as u64
    }
    /// Returns the hashes of a document's ids in this many buckets, or in the usual number for its size if `buckets` is
    /// 0.
    fn bucket_hashes(&self, document: &DocumentId, buckets: usize) -> Vec<BucketHash> {
        let buckets = if buckets == 0 { buckets::bucket_count(self.ids(document).len()) } else { buckets };
        (0..buckets).map(|bucket| buckets::hash(self.ids_in(document, bucket, buckets).into_iter())).collect()
    }
    /// Returns the ids in one of `buckets` buckets, sorted.
    fn ids_in(&self, document: &DocumentId, bucket: usize, buckets: usize) -> Vec<StatementId> {
        let mut ids = self.ids(document);
        ids.retain(|id| buckets::bucket(id, buckets) == bucket);
        ids
    }
    /// Returns a summary with digests by bucket. Its cost depends on what changed since the last call.
    fn summary(&self, document: &DocumentId) -> Summary {
        let ids = buckets::root(self.bucket_hashes(document, 0).into_iter());
        Summary { ids, count: self.count(document), state: self.digest(document) }
    }
    /// Returns the length of the longest path from a held statement back to the first statement of its document. It is
    /// the same at every replica that holds the statement.
    fn height(&self, document: &DocumentId, id: &StatementId) -> u64;
    /// Returns a digest over the ids and the folded state of a document, based on the same statements as
    /// [`Inventory::ids`] at that time. Repeated calls are cheap while nothing changes.
    fn digest(&self, document: &DocumentId) -> [u8; 32];
    /// Returns a ciphertext, possibly read from disk.
    fn blob(&self, document: &DocumentId, hash: &BlobHash) -> Option<Arc<[u8]>>;
    /// Returns true if this node has the ciphertext.
    fn has_blob(&self, document: &DocumentId, hash: &BlobHash) -> bool {
        self.blob(document, hash).is_some()
    }
    /// Returns peers that held a document before and may no longer. A ciphertext that was submitted there may exist
    /// nowhere else.
    fn former_holders(&self, _document: &DocumentId) -> Vec<NodeId> {
        Vec::new()
    }
    /// Returns the ciphertexts that live state names and that this node lacks.
    fn missing_blobs(&self, document: &DocumentId) -> Vec<BlobHash>;
}

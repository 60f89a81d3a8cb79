//! Ciphertexts: pushed with the statements that name them, and pulled if they are missing.
//!
//! A node accepts a ciphertext only if the state needs it and it is missing, or if a statement in the same frame names
//! it. The replica decides whether it may be stored (I10: an erased key is never admitted again).

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::ids::{BlobHash, DocumentId, NodeId};
use keymesh_wire::time::BootTime;
use minicbor::bytes::ByteVec;
use rand_core::CryptoRng;

use super::Gossip;
use super::action::{Action, Misbehaviour};
use super::fetch_queue::{FetchReason, choose};
use super::inventory::Inventory;
use super::message::Message;
use super::step::Step;

/// The maximum number of ciphertexts requested at a time, over all documents.
const MAX_REQUESTED: usize = 1024;
/// The maximum number of hashes in one pull.
const HASHES_PER_PULL: usize = 64;
/// The longest delay between two tries, in multiples of the first.
const MAX_BACKOFF: u64 = 20;

impl Gossip {
    /// Accepts the needed ciphertexts among `blobs`.
    pub(super) fn receive_blobs(
        &mut self,
        from: NodeId,
        document: DocumentId,
        blobs: Vec<ByteVec>,
        named: &BTreeSet<BlobHash>,
        step: &mut Step<'_, impl Inventory, impl CryptoRng>,
    ) {
        if blobs.is_empty() || (step.inventory.holds(&document) && !step.inventory.accepts_from(&document, &from)) {
            return;
        }
        let missing: OnceCell<BTreeSet<BlobHash>> = OnceCell::new();
        for blob in blobs {
            let bytes = Vec::from(blob);
            let hash = BlobHash::of(&bytes);
            if step.inventory.has_blob(&document, &hash) {
                continue;
            }
            let missing_now = || missing.get_or_init(|| step.inventory.missing_blobs(&document).into_iter().collect());
            if named.contains(&hash) || missing_now().contains(&hash) {
                step.actions.push(Action::TakeBlob { document, hash, bytes, from });
            }
        }
    }

    /// Answers a peer's request for ciphertexts.
    pub(super) fn on_pull_blobs(
        &mut self,
        from: NodeId,
        document: DocumentId,
        hashes: &[BlobHash],
        step: &mut Step<'_, impl Inventory, impl CryptoRng>,
    ) {
        if !step.inventory.holds(&document) {
            return;
        }
        if !step.inventory.shares(&document, &from) {
            step.misbehaved(from, Misbehaviour::Foreign(document));
            return;
        }
        if !step.inventory.shares_ciphertexts(&document, &from) {
            return;
        }
        let distinct: BTreeSet<_> = hashes.iter().collect();
        let mut budget = self.limits.answer_bytes;
        let (mut frame, mut filled) = (Vec::new(), 0);
        for hash in distinct {
            let Some(blob) = step.inventory.blob(&document, hash) else { continue };
            let Some(left) = budget.checked_sub(blob.len()) else { break };
            if !self.may_serve(&from, blob.len(), step.now) {
                break;
            }
            budget = left;
            if filled + blob.len() > self.limits.chunk_bytes && !frame.is_empty() {
                step.send(from, &Message::Blobs { document, blobs: std::mem::take(&mut frame) });
                filled = 0;
            }
            filled += blob.len();
            frame.push(ByteVec::from(blob.to_vec()));
        }
        if !frame.is_empty() {
            step.send(from, &Message::Blobs { document, blobs: frame });
        }
    }

    /// Pushes a ciphertext that this node has just stored to a few peers.
    pub(super) fn forward_blob(
        &mut self,
        document: DocumentId,
        hash: BlobHash,
        step: &mut Step<'_, impl Inventory, impl CryptoRng>,
    ) {
        let Some(blob) = step.inventory.blob(&document, &hash) else { return };
        let message = Message::Blobs { document, blobs: vec![ByteVec::from(blob.to_vec())] };
        let mut peers = self.sharers(&document, step.inventory);
        peers.retain(|peer| step.inventory.shares_ciphertexts(&document, peer));
        step.shuffle(&mut peers);
        peers.truncate(self.limits.push_fanout);
        peers.iter().for_each(|peer| step.send(*peer, &message));
    }

    /// Updates the queue of missing ciphertexts. Searches documents soon after a statement arrived without its
    /// ciphertext, and all documents at longer intervals.
    pub(super) fn scan_blobs(&mut self, step: &mut Step<'_, impl Inventory, impl CryptoRng>) {
        let documents = if step.now >= self.blobs_at {
            self.blobs_at = step.now.plus(self.limits.reconcile_every);
            step.inventory.documents()
        } else if step.now >= self.bare_at {
            self.bare.iter().copied().collect()
        } else {
            return;
        };
        self.bare.clear();
        self.bare_at = BootTime(u64::MAX);
        let mut missing: BTreeSet<(DocumentId, BlobHash)> = BTreeSet::new();
        for document in &documents {
            missing.extend(step.inventory.missing_blobs(document).into_iter().map(|hash| (*document, hash)));
        }
        for (document, hash) in self.blob_fetches.keys() {
            let searched = documents.contains(&document) || !step.inventory.holds(&document);
            if searched && !missing.contains(&(document, hash)) {
                self.blob_fetches.remove(&document, &hash);
            }
        }
        for key in missing {
            if self.blob_fetches.len() >= MAX_REQUESTED {
                break;
            }
            if !self.blob_fetches.contains(&key.0, &key.1) {
                self.blob_fetches.add(key, FetchReason::Blob, None, step.now, &self.limits);
                self.blob_fetches.begin_with(&key.0, &key.1, self.turn);
                self.turn = self.turn.wrapping_add(1);
            }
        }
    }

    /// Requests every missing ciphertext that is due, from a different peer each time. After all peers that may hold it
    /// have failed, continues with those that held the document before.
    pub(super) fn pull_blobs_due(&mut self, step: &mut Step<'_, impl Inventory, impl CryptoRng>) {
        let mut pulls: BTreeMap<(NodeId, DocumentId), Vec<BlobHash>> = BTreeMap::new();
        let mut sharers: BTreeMap<DocumentId, Vec<NodeId>> = BTreeMap::new();
        let mut former_holders: BTreeMap<DocumentId, Vec<NodeId>> = BTreeMap::new();
        for (document, hash) in self.blob_fetches.due(step.now) {
            if step.inventory.has_blob(&document, &hash) {
                self.blob_fetches.remove(&document, &hash);
                continue;
            }
            let others = sharers.entry(document).or_insert_with(|| self.sharers(&document, step.inventory));
            let Some(fetch) = self.blob_fetches.get(&document, &hash) else { continue };
            let mut candidates = others.clone();
            if fetch.tries as usize >= others.len() {
                let former_holders =
                    former_holders.entry(document).or_insert_with(|| step.inventory.former_holders(&document));
                candidates
                    .extend(former_holders.iter().filter(|peer| self.peers.get(peer).is_some_and(|peer| peer.up)));
            }
            if let Some(peer) = choose(fetch, &candidates, |_| true) {
                pulls.entry((peer, document)).or_default().push(hash);
            }
            self.blob_fetches.record_request(&document, &hash, step.now, self.limits.retry, MAX_BACKOFF);
        }
        for ((peer, document), hashes) in pulls {
            for hashes in hashes.chunks(HASHES_PER_PULL) {
                step.send(peer, &Message::PullBlobs { document, hashes: hashes.to_vec() });
            }
        }
    }
}

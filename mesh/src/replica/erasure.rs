//! Erases ciphertexts that must not be read again, and confirms it.
//!
//! - The ciphertexts of a destroyed key are erased once that is final: with a block, or below level 7 by this node's clock.
//!   Until then, nodes fetch those that they lack, because all other nodes may leave (I11).
//!   Each node confirms the erasure with a signed statement. One statement covers many keys, and there is at most one a
//!   minute for a document.
//!   A node that was set up from a backup erases no key before the tenant has placed it, because the restore may save the key.
//! - The capsules of a retired root are erased as soon as too few shares of it are left.
//! - The attributes of a key are erased as soon as the newer ones that replaced them are final and on this node.
//! - The copy of a volume's header is erased as soon as it is replaced or removed, and with the ciphertexts of its key.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::Body;
use keymesh_wire::header_copy::SealedHeader;
use keymesh_wire::ids::{BlobHash, DocumentId, KeyId, PrincipalId, RootId};
use keymesh_wire::limits;
use keymesh_wire::time::{BootTime, Millis, Now, WallTime};

use crate::gossip::Inventory;
use crate::local_node::LocalNode;
use crate::state::authority::Rule;
use crate::state::tenant::{DESTROY_DELAY, Key, Root, RootCommittee};
use crate::state::{DocumentState, TenantState};
use crate::step::{Context, Write};
use crate::view::TenantView;

/// Time between an erasure and its confirmation, and between two confirmations for a document.
const CONFIRM_INTERVAL: Millis = Millis::seconds(60);

/// The ciphertexts that this node must erase later, and the erasures that it must confirm.
#[derive(Debug, Default)]
pub(crate) struct Erasures {
    /// The documents with erasures that are not final, and when the clock decides the next one. That is never if blocks decide.
    due: BTreeMap<DocumentId, WallTime>,
    /// Destroyed keys with an erasure date later than any correct clock could have set, and when this node first saw
    /// them.
    dated_ahead: BTreeMap<(DocumentId, KeyId), BootTime>,
    /// When the next erasures of a document may be confirmed.
    unconfirmed: BTreeMap<DocumentId, BootTime>,
    /// Keys whose replaced attributes are kept, because this node lacks the newest ones.
    spared: BTreeMap<DocumentId, BTreeSet<KeyId>>,
}

impl Erasures {
    /// Erases what a tenant no longer needs since its `known` view.
    pub(crate) fn on_change(
        &mut self,
        node: &mut LocalNode,
        document: DocumentId,
        tenant: &TenantState,
        known: Option<&TenantView>,
        cx: &mut Context<'_>,
    ) {
        let known = known.filter(|known| known.above.is_none()).map(|known| known.tenant());
        let is_placed = |tenant: &TenantState| tenant.nodes.contains_key(&node.me);
        // A waiting key can need further ciphertexts, such as a version from the other side of a partition.
        let may_need_more = |known: &TenantState| self.due.contains_key(&document) && known.block != tenant.block;
        if known.is_none_or(|known| {
            !known.erases_as(tenant)
                || known.level != tenant.level
                || is_placed(known) != is_placed(tenant)
                || may_need_more(known)
        }) {
            self.erase(node, document, tenant, cx);
        }
        if known.is_none() && !tenant.retired_keys().is_empty() {
            Self::erase_retired(node, document, tenant, cx);
        }
        // Below level 5, lost custodians alone can close a root that an upgrade opens again.
        let was_erased = |committee: &RootCommittee| {
            committee.erased.difference(&tenant.lost).count() >= committee.spec.quorum().to_vouch()
        };
        let is_closed = |root: &Root| {
            let is_final = || tenant.has(Rule::RETIRED_ROOTS_SURVIVE_LOSSES) || root.committees.iter().any(was_erased);
            root.retired && !root.live && is_final()
        };
        let was_closed = |root: &Root| known.and_then(|known| known.roots.get(&root.id)).is_some_and(is_closed);
        let closed = tenant.roots.values().filter(|root| is_closed(root) && !was_closed(root));
        let closed: Vec<RootId> = closed.map(|root| root.id).collect();
        if !closed.is_empty() {
            Self::erase_capsules(node, document, tenant, &closed, cx);
        }
        let obsolete = self.replaced_attributes(node, document, tenant, known);
        if !obsolete.is_empty() {
            Self::erase_ciphertexts(node, document, &obsolete, cx);
        }
        Self::erase_header_copies(node, document, tenant, tenant.replaced_headers_since(known), cx);
    }

    /// Returns the replaced attributes to erase now. Those of a key whose newest attributes are missing here stay,
    /// because no node may have the newest ones, and clients could then not use the key.
    fn replaced_attributes(
        &mut self,
        node: &LocalNode,
        document: DocumentId,
        tenant: &TenantState,
        known: Option<&TenantState>,
    ) -> BTreeSet<BlobHash> {
        let mut obsolete = tenant.obsolete_since(known);
        let mut keys = self.spared.remove(&document).unwrap_or_default();
        let missing = node.document_store.missing_of_keys(&document);
        let is_missing = |key: &Key| missing.zip(key.attributes).is_some_and(|(all, newest)| all.contains(&newest));
        if !obsolete.is_empty() && missing.is_some() {
            keys.extend(tenant.keys.iter().filter(|(_, key)| is_missing(key)).map(|(id, _)| *id));
        }
        for (id, key) in keys.into_iter().filter_map(|id| Some((id, tenant.keys.get(&id)?))) {
            if is_missing(key) {
                for hash in key.all_attributes() {
                    obsolete.remove(&hash);
                }
                self.spared.entry(document).or_default().insert(id);
            } else {
                obsolete.extend(key.all_attributes().filter(|hash| tenant.is_obsolete(hash)));
            }
        }
        obsolete
    }

    /// Erases ciphertexts of keys whose destruction has waited long enough, and no others. Ciphertexts named by a
    /// statement that lost its authority are kept, because a disk may depend on them (I4).
    ///
    /// Where clocks decide, an admin may have postdated the destruction, by mistake or to prevent it. If the date is certainly
    /// wrong, this node counts the delay from when it first saw the destruction.
    fn erase(&mut self, node: &mut LocalNode, document: DocumentId, tenant: &TenantState, cx: &mut Context<'_>) {
        if !node.document_store.document(&document).is_some_and(|known| known.authority().was_placed(&node.me)) {
            return;
        }
        let latest = cx.now.wall.plus(DESTROY_DELAY).plus(node.config.clock_tolerance);
        let (mut expired, mut revocable) = (Vec::new(), BTreeMap::new());
        let (mut next, by_blocks) = (None, tenant.has(Rule::BLOCKS_DECIDE_ERASURES));
        self.dated_ahead.retain(|(of, _), _| *of != document || !by_blocks);
        for (id, key) in tenant.destroyed() {
            let Some(after) = key.erase_after else { continue };
            if !tenant.is_erasure_final(after, cx.now.wall) {
                let due = if by_blocks { WallTime(u64::MAX) } else { after };
                next = Some(next.unwrap_or(due).min(due));
            }
            if after > latest && !by_blocks {
                self.dated_ahead.entry((document, *id)).or_insert(cx.now.boot);
            }
            if self.is_over(tenant, *id, after, cx.now) {
                expired.push(key);
                let copies =
                    tenant.header_copies_of(*id, None).filter_map(|last| Some((last.ciphertext?, last.volume)));
                Self::erase_header_copies(node, document, tenant, copies.collect(), cx);
            } else if !tenant.is_erased_by(id, &node.me) {
                revocable.extend(tenant.revocable_blobs_of(id).into_iter().map(|hash| (hash, *id)));
            }
        }
        if !expired.is_empty() {
            self.unconfirmed.entry(document).or_insert(cx.now.boot.plus(CONFIRM_INTERVAL));
        }
        let gone = expired.into_iter().flat_map(|key| key.ciphertexts()).filter(|hash| !tenant.wants_blob(hash));
        let gone: BTreeSet<BlobHash> = gone.collect();
        revocable.retain(|hash, _| !gone.contains(hash));
        node.document_store.set_revocable(document, revocable);
        match next {
            Some(next) => self.due.insert(document, next),
            None => self.due.remove(&document),
        };
        Self::erase_ciphertexts(node, document, &gone, cx);
    }

    /// Erases what is left of the keys that this node erased earlier, because its ciphertexts may be from an older copy.
    fn erase_retired(node: &mut LocalNode, document: DocumentId, tenant: &TenantState, cx: &mut Context<'_>) {
        let held = node.document_store.blobs_of(&document);
        let gone = held.hashes_after(None).filter(|hash| !tenant.wants_blob(hash) && tenant.is_of_retired_key(hash));
        Self::erase_ciphertexts(node, document, &gone.copied().collect(), cx);
        let copies = tenant.header_copies.values().map(|stored| &stored.change);
        let copies = copies.filter(|copy| !tenant.keys.contains_key(&copy.key) && tenant.key(&copy.key).is_some());
        let copies = copies.filter_map(|copy| Some((copy.ciphertext?, copy.volume)));
        Self::erase_header_copies(node, document, tenant, copies.collect(), cx);
    }

    /// Erases ciphertexts that nothing needs any more.
    fn erase_ciphertexts(node: &mut LocalNode, document: DocumentId, gone: &BTreeSet<BlobHash>, cx: &mut Context<'_>) {
        for hash in node.document_store.erase_blobs(&document, gone) {
            cx.step.batch.writes.push(Write::EraseBlob { document, hash });
        }
    }

    /// Erases these ciphertexts if they are copies of these volumes' headers. A dishonest node can name any ciphertext as
    /// a copy, also that of a key whose destruction can still be cancelled.
    fn erase_header_copies(
        node: &mut LocalNode,
        document: DocumentId,
        tenant: &TenantState,
        copies: Vec<(BlobHash, PrincipalId)>,
        cx: &mut Context<'_>,
    ) {
        let is_gone = |(hash, volume): &(BlobHash, PrincipalId)| {
            let bytes = node.document_store.blob(&document, hash);
            bytes.is_some_and(|bytes| SealedHeader::is_of(&bytes, volume)) && !tenant.wants_blob(hash)
        };
        let gone: BTreeSet<BlobHash> = copies.into_iter().filter(is_gone).map(|(hash, _)| hash).collect();
        Self::erase_ciphertexts(node, document, &gone, cx);
    }

    /// Erases the capsules of these retired roots, so that a thief of old shares finds none of them later.
    fn erase_capsules(
        node: &mut LocalNode,
        document: DocumentId,
        tenant: &TenantState,
        roots: &[RootId],
        cx: &mut Context<'_>,
    ) {
        let wanted = tenant.wanted_blobs();
        let capsules = roots.iter().flat_map(|root| tenant.capsules_of(root));
        let gone: BTreeSet<BlobHash> = capsules.filter(|hash| !wanted.contains(hash)).collect();
        Self::erase_ciphertexts(node, document, &gone, cx);
    }

    /// Returns true if the delay of a destroyed key is over.
    fn is_over(&self, tenant: &TenantState, key: KeyId, after: WallTime, now: Now) -> bool {
        let received = self.dated_ahead.get(&(tenant.tenant.into(), key));
        tenant.is_erasure_final(after, now.wall)
            || received.is_some_and(|received| now.boot >= received.plus(DESTROY_DELAY))
    }

    /// Confirms and erases what is due. A confirmation comes first, so it covers only what an earlier step has erased.
    pub(crate) fn tick(&mut self, node: &mut LocalNode, cx: &mut Context<'_>) {
        let due = self.unconfirmed.iter().filter(|(_, at)| cx.now.boot >= **at).map(|(document, _)| *document);
        for document in due.collect::<Vec<_>>() {
            if self.confirm(node, document, cx) {
                self.unconfirmed.insert(document, cx.now.boot.plus(CONFIRM_INTERVAL));
            } else {
                self.unconfirmed.remove(&document);
            }
        }
        let due = self.due.iter().filter(|(_, at)| cx.now.wall >= **at).map(|(document, _)| *document);
        let ahead = self.dated_ahead.iter().filter(|(_, received)| cx.now.boot >= received.plus(DESTROY_DELAY));
        let due: BTreeSet<DocumentId> = due.chain(ahead.map(|((document, _), _)| *document)).collect();
        for id in due {
            let state = node.document_store.document(&id).map(|document| document.state().clone());
            if let Some(DocumentState::Tenant(tenant)) = state.as_deref() {
                self.erase(node, id, tenant, cx);
            }
        }
    }

    /// Confirms that this node has no ciphertexts of destroyed keys. Returns false if nothing is left to confirm.
    fn confirm(&self, node: &mut LocalNode, id: DocumentId, cx: &mut Context<'_>) -> bool {
        let Some(document) = node.document_store.document(&id) else { return false };
        let Some(tenant) = document.tenant().filter(|tenant| tenant.nodes.contains_key(&node.me)) else { return false };
        if !tenant.is_in_use(&Body::ConfirmErasure(Vec::new()))
            || document.above().is_some()
            || node.is_fenced(&tenant.tenant)
        {
            return true;
        }
        let erased = tenant.destroyed().filter(|(key, destroyed)| {
            let is_over = destroyed.erase_after.is_some_and(|after| self.is_over(tenant, **key, after, cx.now));
            is_over
                && !tenant.is_erased_by(key, &node.me)
                && !destroyed.ciphertexts().any(|hash| node.document_store.has_blob(&id, &hash))
        });
        let keys: Vec<KeyId> = erased.map(|(key, _)| *key).take(limits::ERASED_KEYS).collect();
        if keys.is_empty() {
            return false;
        }
        node.author(id, &Body::ConfirmErasure(keys), cx);
        true
    }
}

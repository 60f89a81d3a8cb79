//! Tracks which documents are being reconciled and with which peer, so that a difference is transferred to a node once,
//! not once by every peer.
//!
//! When a partition heals, every pair of nodes across it differs by the same statements. A node that reconciles a
//! document with one peer therefore makes the others wait. A node that has just received new statements gives the rest
//! time to arrive without a session. Neither is a lock: a pair that has differed for some time proceeds regardless, so
//! a peer that never finishes delays the others by [`MAX_WAIT`] once. A sync starts when a session is opened or
//! accepted, not when digests are sent. Waiting nodes send digests, too, and would otherwise wait for each other in
//! chains.

use std::collections::BTreeMap;

use keymesh_wire::ids::{DocumentId, NodeId};
use keymesh_wire::time::{BootTime, Millis};

/// Time without progress after which a sync no longer counts as active.
const SILENCE: Millis = Millis(1000);
/// Time after a change during which a document is likely to change again.
const QUIET: Millis = Millis(500);
/// Maximum time for which a pair that differs waits for other syncs.
const MAX_WAIT: Millis = Millis(5000);

/// The active syncs and recent changes of all documents.
#[derive(Debug, Default)]
pub(super) struct ActiveSyncs {
    partners: BTreeMap<DocumentId, (NodeId, BootTime)>,
    changes: BTreeMap<DocumentId, BootTime>,
    /// When each pair that still differs was first found to differ.
    differs: BTreeMap<(NodeId, DocumentId), BootTime>,
}

impl ActiveSyncs {
    /// Records progress of a sync with `peer`, unless one with another peer is active.
    pub(super) fn progress(&mut self, document: DocumentId, peer: NodeId, now: BootTime) {
        if self.partner(&document, now).is_none_or(|partner| partner == peer) {
            self.partners.insert(document, (peer, now.plus(SILENCE)));
        }
    }

    /// Records that a sync with `peer`, if there was one, has ended.
    pub(super) fn ended(&mut self, document: &DocumentId, peer: &NodeId) {
        if self.partners.get(document).is_some_and(|(partner, _)| partner == peer) {
            self.partners.remove(document);
        }
    }

    /// Records that `peer` has the same version of a document.
    pub(super) fn same(&mut self, document: &DocumentId, peer: &NodeId) {
        self.ended(document, peer);
        self.differs.remove(&(*peer, *document));
    }

    /// Records that a statement of a document has arrived.
    pub(super) fn changed(&mut self, document: DocumentId, now: BootTime) {
        self.changes.insert(document, now);
    }

    /// Removes a peer that has disconnected.
    pub(super) fn remove_peer(&mut self, peer: &NodeId) {
        self.partners.retain(|_, (partner, _)| partner != peer);
        self.differs.retain(|(other, _), _| other != peer);
    }

    /// Removes documents that are no longer held.
    pub(super) fn retain(&mut self, held: impl Fn(&DocumentId) -> bool) {
        self.partners.retain(|document, _| held(document));
        self.changes.retain(|document, _| held(document));
        self.differs.retain(|(_, document), _| held(document));
    }

    /// Returns the peer with which a sync of a document is active.
    pub(super) fn partner(&self, document: &DocumentId, now: BootTime) -> Option<NodeId> {
        self.partners.get(document).filter(|(_, until)| now < *until).map(|(partner, _)| *partner)
    }

    /// Returns true if a document has changed so recently that it is likely to change again.
    pub(super) fn is_changing(&self, document: &DocumentId, now: BootTime) -> bool {
        self.changes.get(document).is_some_and(|at| now.since(*at) < QUIET)
    }

    /// Returns true if any sync is active.
    pub(super) fn is_busy(&self, now: BootTime) -> bool {
        self.partners.values().any(|(_, until)| now < *until)
    }

    /// Returns until when a sync of a document that differs from `peer`'s must wait, or None if it can start.
    pub(super) fn wait(&mut self, document: &DocumentId, peer: &NodeId, now: BootTime) -> Option<BootTime> {
        let differed = now.since(*self.differs.entry((*peer, *document)).or_insert(now));
        let elsewhere = self.partner(document, now).is_some_and(|partner| partner != *peer);
        let waits = elsewhere && differed < MAX_WAIT || self.is_changing(document, now) && differed < QUIET;
        waits.then(|| now.plus(QUIET))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DOCUMENT: DocumentId = DocumentId::from_bytes([7; 32]);
    const ONE: NodeId = NodeId::from_bytes([1; 32]);
    const OTHER: NodeId = NodeId::from_bytes([2; 32]);

    #[test]
    fn a_pair_waits_for_another_sync_but_not_indefinitely() {
        let mut syncs = ActiveSyncs::default();
        assert_eq!(syncs.wait(&DOCUMENT, &ONE, BootTime(0)), None);
        for now in (0..6000).step_by(500) {
            // The first peer never finishes. The second one cannot replace it by claiming progress.
            syncs.progress(DOCUMENT, ONE, BootTime(now));
            syncs.progress(DOCUMENT, OTHER, BootTime(now));
            assert_eq!(syncs.wait(&DOCUMENT, &ONE, BootTime(now)), None);
            assert_eq!(syncs.wait(&DOCUMENT, &OTHER, BootTime(now)).is_some(), now < MAX_WAIT.0, "at {now}");
        }
        syncs.same(&DOCUMENT, &OTHER);
        assert!(syncs.is_busy(BootTime(6000)));
        assert!(syncs.wait(&DOCUMENT, &OTHER, BootTime(6000)).is_some(), "a new difference, a new patience");
        syncs.same(&DOCUMENT, &ONE);
        assert!(!syncs.is_busy(BootTime(6000)));
        assert_eq!(syncs.wait(&DOCUMENT, &OTHER, BootTime(6000)), None);
    }

    #[test]
    fn a_silent_partner_blocks_others_for_a_second_and_a_disconnected_one_not_at_all() {
        let mut syncs = ActiveSyncs::default();
        syncs.progress(DOCUMENT, ONE, BootTime(0));
        assert_eq!(syncs.wait(&DOCUMENT, &OTHER, BootTime(10)), Some(BootTime(510)));
        assert_eq!(syncs.wait(&DOCUMENT, &OTHER, BootTime(1010)), None);
        syncs.progress(DOCUMENT, ONE, BootTime(1020));
        assert!(syncs.wait(&DOCUMENT, &OTHER, BootTime(1030)).is_some());
        syncs.remove_peer(&ONE);
        assert_eq!(syncs.wait(&DOCUMENT, &OTHER, BootTime(1030)), None);
    }

    #[test]
    fn a_recent_change_delays_a_sync_only_once() {
        let mut syncs = ActiveSyncs::default();
        syncs.changed(DOCUMENT, BootTime(5000));
        assert_eq!(syncs.wait(&DOCUMENT, &ONE, BootTime(5100)), Some(BootTime(5600)));
        syncs.changed(DOCUMENT, BootTime(6000));
        assert_eq!(syncs.wait(&DOCUMENT, &ONE, BootTime(6100)), None, "it has waited");
        syncs.changed(DOCUMENT, BootTime(7000));
        syncs.retain(|_| false);
        assert_eq!(syncs.wait(&DOCUMENT, &OTHER, BootTime(7000)), None);
    }
}

//! Sends the end of a large document to a peer that is behind, without comparing ids.
//!
//! Reconciliation keeps all ids of the buckets that differ in memory, on both sides. For a node that joins or was away,
//! these are all buckets. But nodes get statements in nearly the same order, so a peer with N statements usually lacks
//! those after the sender's first N. The sender streams these from disk, and starts a little earlier.
//!
//! If that does not help, the next tail starts earlier still. After a few attempts, the nodes reconcile. Receivers need no
//! support for this, because they accept chunks without a session.

use keymesh_wire::ids::{DocumentId, NodeId};
use rand_core::CryptoRng;

use super::Gossip;
use super::inventory::Inventory;
use super::peer::QUIET;
use super::session::{Flow, Rest, Stream};
use super::step::Step;

/// A peer that lacks fewer statements differs in few buckets.
const FAR_BEHIND: u64 = 32;
/// For each attempt, the number of statements that are sent although the peer probably has them.
const OVERLAPS: [u64; 4] = [1 << 9, 1 << 12, 1 << 15, 1 << 18];

/// A tail that was sent to a peer.
#[derive(Debug, Clone, Copy)]
pub(super) struct SentTail {
    /// The number of statements that the peer held.
    held: u64,
    /// The number that it lacked.
    lacked: u64,
    attempt: usize,
}

impl Gossip {
    /// Starts to stream the tail of a document, if the peer is far behind. Returns false if the nodes have to reconcile.
    pub(super) fn send_tail(
        &mut self,
        peer: NodeId,
        document: DocumentId,
        step: &mut Step<'_, impl Inventory, impl CryptoRng>,
    ) -> bool {
        let count = step.inventory.count(&document);
        let Some(known) = self.peers.get_mut(&peer) else { return false };
        if count < self.limits.large_document || step.inventory.id_at(&document, 0).is_none() {
            return false;
        }
        let Some(lag) = known.lag.get_mut(&document) else { return false };
        let (held, lacked) = (lag.summary.count, count.saturating_sub(lag.summary.count));
        let has_helped = |last: &SentTail| held >= last.held + (last.lacked / 2).min(OVERLAPS[1]);
        let attempt = lag.tail.take().filter(|last| !has_helped(last)).map_or(0, |last| last.attempt + 1);
        if lacked < FAR_BEHIND {
            return false;
        }
        // The attempts start again only when the peer has made progress, because it may refuse what it lacks.
        lag.tail = Some(SentTail { held, lacked, attempt: attempt.min(OVERLAPS.len()) });
        let Some(overlap) = OVERLAPS.get(attempt) else { return false };
        lag.quiet_until = step.now.plus(QUIET);
        let rest = Rest::Tail { next: held.saturating_sub(*overlap), overlap_ends: held + overlap };
        let stream = Stream { session: step.rng.next_u64(), rest, state: Flow::Ready(step.now), rechecks: true };
        self.streams.insert((peer, document), stream);
        self.send_chunk(peer, document, step);
        true
    }
}

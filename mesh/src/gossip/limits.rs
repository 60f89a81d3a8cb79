//! The limits of gossip. They throttle: reconciliation later delivers what they drop.

use keymesh_wire::limits;
use keymesh_wire::time::Millis;

/// Counts, sizes, rates and durations for one [`Gossip`](super::Gossip).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GossipLimits {
    /// The number of peers that get a locally submitted statement at once; the others only get its id.
    pub push_fanout: usize,
    /// The maximum size of a statement, ciphertexts included, that is pushed to all peers instead.
    pub push_small: usize,
    /// The number of peers to notify of statements received from another peer.
    pub announce_fanout: usize,
    /// Time for which such ids are collected before they are sent.
    pub announce_delay: Millis,
    /// The period in which digests are compared with `compare_fanout` peers, or with all if there are fewer. Jittered
    /// by a quarter in both directions.
    pub reconcile_every: Millis,
    /// The number of peers to compare digests with in `reconcile_every`, one at a time.
    pub compare_fanout: usize,
    /// Time to wait for the answer to a pull before asking the next peer.
    pub retry: Millis,
    /// The number of requests for a missing statement before it is given up.
    pub tries: u32,
    /// The maximum number of statements per peer that wait for their parents.
    pub waiting_count: usize,
    /// The maximum size of statements per peer that wait for their parents, in bytes.
    pub waiting_bytes: usize,
    /// The maximum number of missing statements that one peer can make this node request.
    pub wants_per_peer: usize,
    /// The maximum number of reconciliations at a time, over all peers and documents.
    pub sessions: usize,
    /// The number of statements from which on a peer that is behind first gets the tail of a document.
    pub large_document: u64,
    /// The maximum number of round trips in one reconciliation.
    pub rounds: u32,
    /// Time for which a reconciliation or transfer waits for the peer.
    pub session_timeout: Millis,
    /// The maximum size of a reconciliation message, in bytes; at least 4096.
    pub reconcile_bytes: u64,
    /// The maximum size of the statements in one frame of a transfer, in bytes.
    pub chunk_bytes: usize,
    /// The maximum number of statements in one frame of a transfer.
    pub chunk_statements: usize,
    /// The maximum size of the answer to one pull, in bytes.
    pub answer_bytes: usize,
    /// Frames per second accepted from one peer.
    pub frames_per_s: u64,
    /// Bytes per second accepted from one peer.
    pub bytes_per_s: u64,
    /// Signatures per second verified for one peer.
    pub checks_per_s: u64,
    /// Bytes per second sent to one peer on request.
    pub served_per_s: u64,
    /// The burst allowed for each rate, in seconds.
    pub burst_s: u64,
    /// The maximum number of known peers, connected or not.
    pub peers: usize,
}

impl Default for GossipLimits {
    fn default() -> Self {
        Self {
            push_fanout: 7,
            push_small: 1024,
            announce_fanout: 3,
            announce_delay: Millis(20),
            reconcile_every: Millis::seconds(10),
            compare_fanout: 8,
            retry: Millis(500),
            tries: 6,
            waiting_count: 1024,
            waiting_bytes: 4 << 20,
            wants_per_peer: 4096,
            sessions: 16,
            large_document: 50_000,
            rounds: 64,
            session_timeout: Millis::seconds(5),
            reconcile_bytes: 64 << 10,
            chunk_bytes: 256 << 10,
            chunk_statements: 512,
            answer_bytes: 4 << 20,
            frames_per_s: 4000,
            bytes_per_s: 16 << 20,
            checks_per_s: 2000,
            served_per_s: 32 << 20,
            burst_s: 4,
            peers: 1024,
        }
    }
}

impl GossipLimits {
    /// Returns these limits, adjusted so that they work: every message fits into a frame, and every token bucket can
    /// hold the largest amount taken at once.
    pub(super) fn sane(mut self) -> Self {
        let largest = limits::STATEMENT_BYTES + limits::BLOB_BYTES;
        self.chunk_bytes = self.chunk_bytes.clamp(1, limits::FRAME_BYTES - largest);
        self.reconcile_bytes = self.reconcile_bytes.clamp(4096, limits::FRAME_BYTES as u64 / 2);
        self.burst_s = self.burst_s.max(1);
        self.frames_per_s = self.frames_per_s.max(1);
        self.checks_per_s = self.checks_per_s.max(1);
        self.bytes_per_s = self.bytes_per_s.max(limits::FRAME_BYTES as u64);
        self.served_per_s = self.served_per_s.max(limits::FRAME_BYTES as u64);
        let served = usize::try_from(self.served_per_s.saturating_mul(self.burst_s)).unwrap_or(usize::MAX);
        self.answer_bytes = self.answer_bytes.clamp(largest, served);
        self.retry = self.retry.max(Millis(1));
        self.reconcile_every = self.reconcile_every.max(Millis(2));
        self.compare_fanout = self.compare_fanout.max(1);
        self.announce_delay = self.announce_delay.max(Millis(1));
        self.session_timeout = self.session_timeout.max(Millis(1));
        self
    }
}

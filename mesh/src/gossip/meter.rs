//! Token buckets that limit the work that one peer can cause.

use keymesh_wire::time::BootTime;

use super::limits::GossipLimits;
use crate::token_bucket::TokenBucket;

/// The buckets of one peer.
#[derive(Debug, Clone)]
pub(super) struct Meter {
    /// Received frames.
    pub(super) frames: TokenBucket,
    /// Received bytes.
    pub(super) bytes: TokenBucket,
    /// Verified signatures, and other work in the same unit.
    pub(super) checks: TokenBucket,
    /// Bytes sent on request.
    pub(super) served: TokenBucket,
    /// Warnings to operators about the peer's frames; each is a line in a log.
    pub(super) reports: TokenBucket,
}

/// Warnings about the frames of one peer per second.
const REPORTS_PER_S: u64 = 5;

impl Meter {
    pub(super) fn new(limits: &GossipLimits, now: BootTime) -> Self {
        let bucket = |rate: u64| TokenBucket::new(rate, rate.saturating_mul(limits.burst_s), now);
        Self {
            frames: bucket(limits.frames_per_s),
            bytes: bucket(limits.bytes_per_s),
            checks: bucket(limits.checks_per_s),
            served: bucket(limits.served_per_s),
            reports: bucket(REPORTS_PER_S),
        }
    }
}

//! The limits on the frames and bytes that one peer sends.
//!
//! The reader learns a frame's size only from its prefix. It therefore takes the cost of the frame, and waits until the
//! debt is paid before it reads the body. A frame larger than the burst is thus delayed instead of blocked permanently.

use std::time::Duration;

use keymesh_mesh::token_bucket::TokenBucket;
use keymesh_wire::time::BootTime;
use tokio::time::Instant;

use super::config::Rate;
use crate::rate::age;

/// Tokens for bytes and for frames of one peer. Time is an argument.
#[derive(Debug)]
pub(super) struct InboundLimit {
    bytes: TokenBucket,
    frames: TokenBucket,
    created: Instant,
}

impl InboundLimit {
    /// Returns a limit with full buckets.
    pub(super) fn new(bytes: Rate, frames: Rate, now: Instant) -> Self {
        let [bytes, frames] = [bytes, frames].map(|rate| TokenBucket::new(rate.per_second, rate.burst, BootTime(0)));
        Self { bytes, frames, created: now }
    }

    /// Takes the cost of one frame of `bytes` bytes, and returns how long to wait until it is paid.
    pub(super) fn take(&mut self, bytes: u64, now: Instant) -> Duration {
        let now = age(now.saturating_duration_since(self.created));
        Duration::from_millis(self.bytes.borrow(bytes, now).max(self.frames.borrow(1, now)).0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_passes_and_the_rest_waits_for_the_rate() {
        let start = Instant::now();
        let bytes = Rate { per_second: 1_000, burst: 2_000 };
        let frames = Rate { per_second: 1_000_000, burst: 1_000_000 };
        let mut bucket = InboundLimit::new(bytes, frames, start);
        assert_eq!(bucket.take(2_000, start), Duration::ZERO);
        assert_eq!(bucket.take(500, start), Duration::from_millis(500));
        assert_eq!(bucket.take(0, start + Duration::from_secs(1)), Duration::ZERO);
    }

    #[test]
    fn small_frames_are_limited_by_their_number() {
        let start = Instant::now();
        let bytes = Rate { per_second: 1_000_000, burst: 1_000_000 };
        let frames = Rate { per_second: 10, burst: 1 };
        let mut bucket = InboundLimit::new(bytes, frames, start);
        assert_eq!(bucket.take(1, start), Duration::ZERO);
        assert_eq!(bucket.take(1, start), Duration::from_millis(100));
    }

    #[test]
    fn a_quiet_peer_accumulates_no_more_than_the_burst() {
        let start = Instant::now();
        let rate = Rate { per_second: 10, burst: 10 };
        let mut bucket = InboundLimit::new(rate, rate, start);
        let later = start + Duration::from_secs(3_600);
        assert_eq!(bucket.take(20, later), Duration::from_secs(1));
    }
}

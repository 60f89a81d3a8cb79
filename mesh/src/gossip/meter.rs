//! Token buckets that limit the work that one peer can cause.

use keymesh_wire::time::{BootTime, Millis};

use super::limits::GossipLimits;

/// A rate with a burst. Tokens are refilled over time and counted in thousandths.
#[derive(Debug, Clone)]
pub(super) struct Bucket {
    rate: u64,
    burst: u64,
    level: u64,
    at: BootTime,
}

impl Bucket {
    /// Creates a full bucket that gains `rate` tokens per second and holds `burst_s` seconds of them.
    pub(super) fn new(rate: u64, burst_s: u64, now: BootTime) -> Self {
        let burst = rate.saturating_mul(burst_s).saturating_mul(1000);
        Self { rate, burst, level: burst, at: now }
    }

    fn refill(&mut self, now: BootTime) {
        let gained = now.since(self.at).0.saturating_mul(self.rate);
        self.level = self.level.saturating_add(gained).min(self.burst);
        self.at = self.at.max(now);
    }

    /// Takes `tokens` if there are enough, and returns true if so.
    pub(super) fn take(&mut self, tokens: u64, now: BootTime) -> bool {
        self.refill(now);
        let cost = tokens.saturating_mul(1000);
        if self.level < cost {
            return false;
        }
        self.level -= cost;
        true
    }

    /// Returns the number of tokens in a full bucket.
    pub(super) fn burst(&self) -> u64 {
        self.burst / 1000
    }

    /// Returns the time in which the bucket gains `tokens`.
    pub(super) fn time_for(&self, tokens: u64) -> Millis {
        Millis(tokens.saturating_mul(1000).div_ceil(self.rate.max(1)))
    }

    /// Returns the time until `tokens` are available, or until the bucket is full if that is earlier.
    pub(super) fn until(&mut self, tokens: u64, now: BootTime) -> Millis {
        self.refill(now);
        let short = tokens.saturating_mul(1000).min(self.burst).saturating_sub(self.level);
        Millis(short.div_ceil(self.rate.max(1)))
    }
}

/// The buckets of one peer.
#[derive(Debug, Clone)]
pub(super) struct Meter {
    /// Received frames.
    pub(super) frames: Bucket,
    /// Received bytes.
    pub(super) bytes: Bucket,
    /// Verified signatures, and other work in the same unit.
    pub(super) checks: Bucket,
    /// Bytes sent on request.
    pub(super) served: Bucket,
    /// Warnings to operators about the peer's frames; each is a line in a log.
    pub(super) reports: Bucket,
}

/// Warnings about the frames of one peer per second.
const REPORTS_PER_S: u64 = 5;

impl Meter {
    pub(super) fn new(limits: &GossipLimits, now: BootTime) -> Self {
        let bucket = |rate| Bucket::new(rate, limits.burst_s, now);
        Self {
            frames: bucket(limits.frames_per_s),
            bytes: bucket(limits.bytes_per_s),
            checks: bucket(limits.checks_per_s),
            served: bucket(limits.served_per_s),
            reports: bucket(REPORTS_PER_S),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_gives_its_burst_and_then_its_rate() {
        let mut bucket = Bucket::new(10, 2, BootTime(0));
        assert!(bucket.take(20, BootTime(0)));
        assert!(!bucket.take(1, BootTime(99)));
        assert_eq!(bucket.until(1, BootTime(99)), Millis(1));
        assert!(bucket.take(1, BootTime(100)));
        assert!(!bucket.take(21, BootTime(1_000_000)));
        assert!(bucket.take(20, BootTime(1_000_000)));
    }

    #[test]
    fn a_clock_that_goes_back_gives_no_tokens() {
        let mut bucket = Bucket::new(1, 1, BootTime(5000));
        assert!(bucket.take(1, BootTime(5000)));
        assert!(!bucket.take(1, BootTime(0)));
        assert!(!bucket.take(1, BootTime(5500)));
    }
}

//! A rate with a burst. All limits of a node on frames, bytes and requests use it.

use keymesh_wire::time::{BootTime, Millis};

/// Tokens that return at a steady rate.
#[derive(Debug, Clone)]
pub struct TokenBucket {
    per_second: u64,
    burst: u64,
    /// The thousandths of tokens that a full bucket has more than this one. A debt makes them exceed the burst.
    missing: u64,
    at: BootTime,
}

impl TokenBucket {
    /// Creates a full bucket with `burst` tokens.
    pub fn new(per_second: u64, burst: u64, now: BootTime) -> Self {
        Self { per_second, burst, missing: 0, at: now }
    }

    /// Takes `tokens` if there are enough, and returns true if so. Always fails for more than the burst.
    pub fn take(&mut self, tokens: u64, now: BootTime) -> bool {
        let missing = self.missing_without(tokens, now);
        let has_enough = missing <= thousandths(self.burst);
        if has_enough {
            self.missing = missing;
        }
        has_enough
    }

    /// Takes `tokens` even if there are too few. Returns the time until the debt is paid.
    pub fn borrow(&mut self, tokens: u64, now: BootTime) -> Millis {
        self.missing = self.missing_without(tokens, now);
        self.time_to_pay(self.missing)
    }

    /// Returns the time until `tokens` are available, or until the bucket is full if that is earlier.
    pub fn until(&mut self, tokens: u64, now: BootTime) -> Millis {
        let missing = self.missing_without(tokens.min(self.burst), now);
        self.time_to_pay(missing)
    }

    pub fn is_full(&mut self, now: BootTime) -> bool {
        self.missing_without(0, now) == 0
    }

    /// Returns the number of tokens in a full bucket.
    pub fn burst(&self) -> u64 {
        self.burst
    }

    /// Returns the time in which the bucket gains `tokens`.
    pub(crate) fn time_for(&self, tokens: u64) -> Millis {
        Millis(thousandths(tokens).div_ceil(self.per_second.max(1)))
    }

    /// Refills the bucket, and returns how much it would lack without `tokens`.
    fn missing_without(&mut self, tokens: u64, now: BootTime) -> u64 {
        self.missing = self.missing.saturating_sub(now.since(self.at).0.saturating_mul(self.per_second));
        self.at = self.at.max(now);
        self.missing.saturating_add(thousandths(tokens))
    }

    fn time_to_pay(&self, missing: u64) -> Millis {
        Millis(missing.saturating_sub(thousandths(self.burst)).div_ceil(self.per_second.max(1)))
    }
}

fn thousandths(tokens: u64) -> u64 {
    tokens.saturating_mul(1000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_gives_its_burst_and_then_its_rate() {
        let mut bucket = TokenBucket::new(10, 20, BootTime(0));
        assert!(bucket.take(20, BootTime(0)));
        assert!(!bucket.take(1, BootTime(99)));
        assert_eq!(bucket.until(1, BootTime(99)), Millis(1));
        assert!(bucket.take(1, BootTime(100)));
        assert!(!bucket.take(21, BootTime(1_000_000)));
        assert!(bucket.take(20, BootTime(1_000_000)));
    }

    #[test]
    fn a_clock_that_goes_back_gives_no_tokens() {
        let mut bucket = TokenBucket::new(1, 1, BootTime(5000));
        assert!(bucket.take(1, BootTime(5000)));
        assert!(!bucket.take(1, BootTime(0)));
        assert!(!bucket.take(1, BootTime(5500)));
    }

    #[test]
    fn a_debt_is_paid_before_tokens_return() {
        let mut bucket = TokenBucket::new(10, 20, BootTime(0));
        assert_eq!(bucket.borrow(30, BootTime(0)), Millis(1000));
        assert!(!bucket.take(1, BootTime(1000)) && bucket.take(1, BootTime(1100)));
        assert!(!bucket.is_full(BootTime(3099)) && bucket.is_full(BootTime(3100)));
    }
}

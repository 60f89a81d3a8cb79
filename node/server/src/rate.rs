//! Limits on how often something may be done: token buckets that threads share, with the clock of this machine.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use keymesh_mesh::token_bucket::TokenBucket;
use keymesh_wire::time::BootTime;

/// Longest wait that a bucket tells a caller.
const MAX_WAIT: Duration = Duration::from_secs(30);

/// Maximum number of users with an own bucket.
const MAX_USERS: usize = 10_000;

/// A bucket of tokens that refills steadily.
#[derive(Debug)]
pub struct Bucket {
    per_second: u32,
    created: Instant,
    tokens: Mutex<TokenBucket>,
    /// The latest time to retry that was given to a refused caller.
    promised: Mutex<Instant>,
}

impl Bucket {
    /// Returns a full bucket of `burst` tokens that gains `per_second`.
    pub fn new(per_second: u32, burst: u32) -> Self {
        let (created, tokens) = (Instant::now(), TokenBucket::new(per_second.into(), burst.into(), BootTime(0)));
        Self { per_second, created, tokens: Mutex::new(tokens), promised: Mutex::new(created) }
    }

    /// Takes `amount` tokens, all or none. Always fails for more than the burst.
    pub fn take(&self, amount: u32) -> bool {
        self.tokens().take(amount.into(), age(self.created.elapsed()))
    }

    fn is_full(&self) -> bool {
        self.tokens().is_full(age(self.created.elapsed()))
    }

    fn tokens(&self) -> MutexGuard<'_, TokenBucket> {
        self.tokens.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns when to retry for `amount` tokens that were not available. Each caller gets a later time than the
    /// previous one, at the rate at which the bucket refills, so that many refused callers do not return at the same
    /// time.
    pub(crate) fn retry_after(&self, amount: u32) -> Duration {
        let now = Instant::now();
        let takes =
            Duration::from_secs_f64((f64::from(amount) / f64::from(self.per_second)).min(MAX_WAIT.as_secs_f64()));
        let mut promised = self.promised.lock().unwrap_or_else(PoisonError::into_inner);
        let next = (*promised).max(now) + takes;
        // If there are more callers than times, start with the earliest time again, which distributes them evenly.
        *promised = if next > now + MAX_WAIT { now + takes } else { next };
        *promised - now
    }
}

/// Returns the time on a clock that started with a bucket.
pub(crate) fn age(elapsed: Duration) -> BootTime {
    BootTime(u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX))
}

/// A limit for each user, and one for all together. So no user can exhaust the common one alone.
#[derive(Debug)]
pub(crate) struct SharedLimit<U> {
    each: (u32, u32),
    all: Bucket,
    /// The buckets that are not full.
    users: Mutex<BTreeMap<U, Bucket>>,
}

impl<U: Ord> SharedLimit<U> {
    /// Permits `each` per second and in a burst for a user, and `all` for all users together.
    pub fn new(each: (u32, u32), all: (u32, u32)) -> Self {
        Self { each, all: Bucket::new(all.0, all.1), users: Mutex::default() }
    }

    /// Returns true if this user may do something once.
    pub fn take(&self, user: U) -> bool {
        let mut users = self.users.lock().unwrap_or_else(PoisonError::into_inner);
        if users.len() >= MAX_USERS {
            users.retain(|_, bucket| !bucket.is_full());
        }
        // Too many at once are limited only together.
        let is_known = users.len() < MAX_USERS || users.contains_key(&user);
        let may = !is_known || users.entry(user).or_insert_with(|| Bucket::new(self.each.0, self.each.1)).take(1);
        may && self.all.take(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_gives_its_burst_and_then_its_rate() {
        let slow = Bucket::new(1, 100);
        assert!(slow.take(70) && slow.take(30));
        assert!(!slow.take(100), "it refills in 100 s");
        let quick = Bucket::new(1000, 3);
        assert!(quick.take(2) && quick.take(1));
        std::thread::sleep(std::time::Duration::from_millis(20));
        assert!(quick.take(3));
        assert!(!quick.take(4), "more than the burst at once");
    }

    #[test]
    fn one_user_cannot_exhaust_the_common_limit() {
        let limit = SharedLimit::new((1, 10), (1, 30));
        let flood = (0..1000).filter(|_| limit.take("flood")).count();
        assert!((10..=11).contains(&flood), "{flood}");
        assert!((0..10).all(|_| limit.take("other")));
    }

    #[test]
    fn callers_that_are_refused_together_get_different_times_to_retry() {
        let bucket = Bucket::new(100, 1);
        let times: Vec<Duration> = (0..10_000).map(|_| bucket.retry_after(1)).collect();
        assert!(times.iter().all(|time| *time <= MAX_WAIT), "{:?}", times.iter().max());
        for second in 0..30 {
            let here = times.iter().filter(|time| time.as_secs() == second).count();
            assert!((200..=500).contains(&here), "{here} of 10,000 in second {second}");
        }
    }
}

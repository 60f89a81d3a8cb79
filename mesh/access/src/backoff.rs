//! Retry delays that spread the load when ten thousand agents boot at the same time.
//!
//! The delay doubles with each attempt and is drawn from a wide range around its nominal length. An overloaded node can
//! say when to retry (`Retry-After`). The agent follows that for this node only and continues to query others. It also
//! limits the delay, so that a hostile node can waste only a part of the remaining time.
//!
//! This module is pure: time and randomness are arguments.

use std::time::Duration;

/// Maximum time for which a node can postpone an agent's next request.
pub(crate) const MAX_REST: Duration = Duration::from_secs(30);

/// Exponential backoff between the attempts of one agent.
#[derive(Debug)]
pub(crate) struct Backoff {
    next: Duration,
    most: Duration,
}

impl Backoff {
    /// Creates delays of about `first`, twice that, and so on up to about `most`.
    pub fn new(first: Duration, most: Duration) -> Self {
        Self { next: first, most }
    }

    /// Returns the next delay: half to one and a half times its nominal length, for a `luck` from 0 to 1.
    pub fn next(&mut self, luck: f64) -> Duration {
        let pause = self.next.mul_f64(0.5 + luck.clamp(0.0, 1.0));
        self.next = (self.next * 2).min(self.most);
        pause
    }
}

/// Returns how long to leave a node alone that asked for a delay of `wait`, if `left` remains in total. At least two
/// more attempts fit into the remaining time.
pub(crate) fn retry_delay(wait: Duration, left: Duration, luck: f64) -> Duration {
    // Nodes count in whole seconds. Without a random part, all agents would return at the same moment of a second.
    let wait = wait.min(MAX_REST);
    let spread = Duration::from_secs(1).max(wait / 4).mul_f64(luck.clamp(0.0, 1.0));
    (wait + spread).min(left / 3)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rand_chacha::ChaCha20Rng;
    use rand_core::{Rng as _, SeedableRng as _};

    use super::*;

    fn luck(rng: &mut ChaCha20Rng) -> f64 {
        f64::from(rng.next_u32()) / 4_294_967_296.0
    }

    /// Simulates a zone that boots at once and queries one node that serves `rate` agents per second. Returns the time
    /// until the last one was served, and the number of requests in each second.
    fn boot(agents: usize, rate: usize, sends_retry_after: bool) -> (u64, Vec<usize>) {
        let mut rng = ChaCha20Rng::seed_from_u64(15);
        let mut coming: BTreeMap<(u64, usize), Backoff> = (0..agents)
            .map(|agent| ((0, agent), Backoff::new(Duration::from_millis(200), Duration::from_secs(5))))
            .collect();
        let (mut served, mut asked, mut promised, mut last) = (BTreeMap::new(), Vec::new(), 0, 0);
        while let Some(((at, agent), mut pauses)) = coming.pop_first() {
            let second = (at / 1000) as usize;
            asked.resize(asked.len().max(second + 1), 0);
            asked[second] += 1;
            let count = served.entry(second).or_insert(0);
            if *count < rate {
                *count += 1;
                last = at;
                continue;
            }
            let mut pause = pauses.next(luck(&mut rng));
            if sends_retry_after {
                // As in `Bucket::retry_after` of the node, rounded up to seconds.
                promised = if promised.max(at) + 1 > at + 30_000 { at } else { promised.max(at) } + 1000 / rate as u64;
                let wait = Duration::from_secs((promised - at).div_ceil(1000));
                pause = pause.max(retry_delay(wait, Duration::from_secs(600), luck(&mut rng)));
            }
            coming.insert((at + pause.as_millis() as u64, agent), pauses);
        }
        (last, asked)
    }

    #[test]
    fn ten_thousand_agents_spread_out_and_are_all_served_soon() {
        let (without, blind) = boot(10_000, 500, false);
        let (with, informed) = boot(10_000, 500, true);
        let most = |asked: &[usize]| asked[1..].iter().max().copied().unwrap_or_default();
        println!(
            "without Retry-After: {without} ms, {} requests, {} in the busiest second after the first; with it: \
             {with} ms, {} requests, {} in the busiest second",
            blind.iter().sum::<usize>(),
            most(&blind),
            informed.iter().sum::<usize>(),
            most(&informed),
        );
        assert!(with < 40_000, "20 seconds of work must take less than twice that time: {with} ms");
        assert!(most(&informed) < 1000, "{informed:?}");
        assert!(informed.iter().sum::<usize>() < 30_000, "fewer than three requests for each agent");
    }

    #[test]
    fn no_node_can_postpone_an_agent_for_long() {
        for left in [0, 1, 5, 20, 600, 100_000].map(Duration::from_secs) {
            for wait in [Duration::ZERO, Duration::from_secs(7), Duration::from_secs(86_400), Duration::MAX] {
                for luck in [0.0, 0.5, 1.0, f64::MAX] {
                    let rest = retry_delay(wait, left, luck);
                    assert!(rest <= left / 3 && rest <= MAX_REST.mul_f64(1.25), "{wait:?} {left:?} {luck}: {rest:?}");
                }
            }
        }
    }
}

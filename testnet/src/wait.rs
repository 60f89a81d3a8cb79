//! Waits for conditions that only repeated checks can observe.

use std::thread;
use std::time::{Duration, Instant};

use crate::error::TestnetError;

const SHORTEST_PAUSE: Duration = Duration::from_millis(5);
/// Benchmarks are optimised, and measure how long some waits take.
const LONGEST_PAUSE: Duration = Duration::from_millis(if cfg!(debug_assertions) { 1500 } else { 20 });

/// Calls `look` until it returns `Ok(Ok(_))`, and returns that value. Until then, `look` returns `Ok(Err(_))` with what
/// it observed.
///
/// # Errors
/// [`TestnetError::Waited`] with the last observation, and the errors of `look`.
pub fn until<T>(
    what: &str,
    within: Duration,
    mut look: impl FnMut() -> Result<Result<T, String>, TestnetError>,
) -> Result<T, TestnetError> {
    let started = Instant::now();
    loop {
        let before = started.elapsed();
        let last = match look()? {
            Ok(value) => return Ok(value),
            Err(seen) => seen,
        };
        // A check that started in time may have been too early, however late it ended.
        if before > within {
            return Err(TestnetError::Waited { what: what.to_owned(), seconds: within.as_secs(), last });
        }
        thread::sleep(pause(before, started.elapsed() - before));
    }
}

/// Returns the pause after a check. Checks compete with the nodes for the processor, so the pause grows with their cost
/// and with the time already waited.
fn pause(waited: Duration, check_took: Duration) -> Duration {
    (waited / 8).max(check_took).clamp(SHORTEST_PAUSE, LONGEST_PAUSE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testnet::TIMEOUT;

    #[test]
    fn the_first_value_or_error_ends_the_wait() {
        let mut answers = [Err("none".to_owned()), Ok(1), Ok(2)].into_iter();
        assert_eq!(until("a number", TIMEOUT, || Ok(answers.next().expect("an answer"))).ok(), Some(1));
        let failed = until::<()>("a number", TIMEOUT, || Err(TestnetError::Unexpected("broken".into())));
        assert!(matches!(failed, Err(TestnetError::Unexpected(_))));
    }

    #[test]
    fn a_wait_fails_only_after_a_check_that_started_after_the_limit() {
        let (limit, mut checks) = (Duration::from_millis(200), Vec::new());
        let started = Instant::now();
        let failed = until::<()>("a number", limit, || {
            checks.push(started.elapsed());
            thread::sleep(limit);
            Ok(Err(format!("check {}", checks.len())))
        });
        assert!(checks.last().is_some_and(|last| *last > limit), "{checks:?}");
        assert!(matches!(failed, Err(TestnetError::Waited { last, .. }) if last == format!("check {}", checks.len())));
    }

    #[test]
    fn pauses_grow_with_the_wait_and_with_the_cost_of_a_check() {
        let pause = |waited, took| pause(Duration::from_millis(waited), Duration::from_millis(took));
        assert_eq!([pause(80, 1), pause(0, 15)], [10, 15].map(Duration::from_millis));
        assert_eq!([pause(0, 0), pause(60_000, 0)], [SHORTEST_PAUSE, LONGEST_PAUSE]);
    }
}

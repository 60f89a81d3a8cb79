//! Tells the outage of a collector from its restart.
//!
//! A message to a syslog server seems to succeed even if it is lost. So an outage ends when the failures stop, not with a success.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::TIMEOUT;

/// Time for which a collector may be unavailable without a report.
const RESTART_TIME: Duration = Duration::from_secs(30);

/// The first failure of the latest series, and the time by which the next one would follow.
#[derive(Debug, Default)]
pub(super) struct Outage(Mutex<Option<(Instant, Instant)>>);

impl Outage {
    /// Notes a failure, after which the next attempt follows after `pause`.
    pub(super) fn note_failure(&self, now: Instant, pause: Duration) {
        let mut series = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let first = series.filter(|(_, end)| now <= *end).map_or(now, |(first, _)| first);
        // Both connecting and sending can take until their limit.
        *series = Some((first, now + pause + 2 * TIMEOUT));
    }

    pub(super) fn is_lasting(&self, now: Instant) -> bool {
        let series = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        series.is_some_and(|(first, end)| (first + RESTART_TIME..=end).contains(&now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_failures_that_continue_are_an_outage() {
        let (outage, start) = (Outage::default(), Instant::now());
        let at = |second| start + Duration::from_secs(second);
        let fail = |second| outage.note_failure(at(second), Duration::from_secs(8));
        [0, 100, 108].into_iter().for_each(fail);
        assert!(!outage.is_lasting(at(110)) && !outage.is_lasting(at(131)));
        [116, 124].into_iter().for_each(fail);
        assert!(outage.is_lasting(at(131)) && !outage.is_lasting(at(150)));
    }
}

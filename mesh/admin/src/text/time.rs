//! Durations and times, as users write and read them.

pub use keymesh_advisor::words::{exact_span, moment};
use keymesh_wire::duration::DurationError;
use keymesh_wire::time::{Millis, WallTime};
use serde::Serializer;

/// Parses a duration in an argument: see [`keymesh_wire::duration`].
pub fn parse_span(text: &str) -> Result<Millis, DurationError> {
    text.parse()
}

/// Parses the age of keys. It needs a unit: a number alone means seconds, so `90` instead of `90d` would rotate every key.
pub fn parse_age(text: &str) -> Result<Millis, String> {
    let text = text.trim();
    if text.parse::<u64>().is_ok() {
        return Err(format!("`{text}` has no unit; write `{text}d` for days"));
    }
    parse_span(text).map_err(|error| error.to_string())
}

/// The difference between another clock and this machine's, in milliseconds; positive if the other clock is ahead.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Offset(pub i64);

impl Offset {
    /// Compares two clocks that were read at the same time.
    pub fn between(ours: WallTime, theirs: WallTime) -> Self {
        Self(theirs.0.cast_signed().saturating_sub(ours.0.cast_signed()))
    }

    /// Returns the time of the other clock when this machine's clock shows `ours`.
    pub fn applied(self, ours: WallTime) -> WallTime {
        WallTime(ours.0.saturating_add_signed(self.0))
    }
}

/// Formats the distance between now and a time, in the past or future.
pub fn distance(now: WallTime, then: WallTime) -> String {
    let span = now.distance(then);
    if then > now { format!("in {span}") } else { format!("{span} ago") }
}

/// Serialises a time as [`moment`] formats it.
pub(crate) fn as_moment<S: Serializer>(wall: &WallTime, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&moment(*wall))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distances_are_in_the_past_or_future() {
        assert_eq!(distance(WallTime(5000), WallTime(2000)), "3000 ms ago");
        assert_eq!(distance(WallTime(0), WallTime(60_000)), "in 60 s");
    }

    #[test]
    fn an_age_needs_a_unit() {
        assert_eq!(parse_age("90d"), Ok(Millis::seconds(90 * 86_400)));
        assert!(parse_age("90").is_err_and(|error| error.contains("`90d`")));
        assert!(parse_age("").is_err() && parse_age("old").is_err());
    }

    #[test]
    fn exact_durations_lose_nothing() {
        for (span, text) in [
            (Millis::seconds(90 * 86_400), "90 days"),
            (Millis::seconds(86_400), "1 day"),
            (Millis::seconds(36 * 3600), "36 hours"),
            (Millis::seconds(90), "90 seconds"),
            (Millis(86_400_001), "86400001 ms"),
            (Millis(0), "0 ms"),
        ] {
            assert_eq!(exact_span(span), text);
        }
    }
}

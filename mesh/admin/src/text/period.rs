//! The period of a report about the past.

use std::str::FromStr;

use keymesh_wire::moment::{TimeInput, TimeInputError};
use keymesh_wire::rfc3339::midnight;
use keymesh_wire::text::trim_copied;
use keymesh_wire::time::{Millis, WallTime};

use crate::error::AdminError;

/// The period to cover. Each side may be open.
#[derive(Debug, Clone, Default)]
pub struct Period {
    pub since: Option<Bound>,
    pub until: Option<Bound>,
}

/// The start or end of a period: a month, which means its first day, or a [`TimeInput`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bound(TimeInput);

impl Bound {
    /// Returns the time, counting a duration back from `now`.
    pub fn before(self, now: WallTime) -> WallTime {
        self.0.before(now)
    }
}

impl FromStr for Bound {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Some(begin) = month(trim_copied(text)) {
            return Ok(Self(TimeInput::At(begin)));
        }
        // As a number of seconds, a year would select the last half hour.
        let is_year = matches!(trim_copied(text).parse(), Ok(1970..=2100));
        let parsed = if is_year { Err(TimeInputError::Form { text: text.to_owned() }) } else { text.parse() };
        parsed.map(Self).map_err(|error| match error {
            TimeInputError::Form { text } => format!(
                "`{text}` is not a time; write a month such as 2026-05, a day such as 2026-05-31, a time such as \
                 2026-05-31T18:00+02:00 with its offset from UTC, or a duration such as 7d"
            ),
            error @ TimeInputError::Order { .. } => error.to_string(),
        })
    }
}

/// Parses a month such as `2026-05`, and returns its beginning.
fn month(text: &str) -> Option<WallTime> {
    let (year, month) = text.split_once(['-', '/'])?;
    let is_number = |text: &str, digits| text.len() == digits && text.bytes().all(|byte| byte.is_ascii_digit());
    let is_month = is_number(year, 4) && is_number(month, 2);
    is_month.then(|| midnight(year.parse().ok()?, month.parse().ok()?, 1)).flatten()
}

impl Period {
    /// Returns true if events from now on are outside the period.
    pub fn has_end(&self) -> bool {
        self.until.is_some()
    }

    /// Returns the start and the end.
    ///
    /// # Errors
    /// `ErrorKind::Usage` for an empty period.
    pub(crate) fn bounds(&self, now: WallTime) -> Result<(Option<WallTime>, Option<WallTime>), AdminError> {
        let (since, until) = (self.since.map(|since| since.before(now)), self.until.map(|until| until.before(now)));
        if let (Some(since), Some(until)) = (since, until)
            && since >= until
        {
            return Err(AdminError::usage("--since has to be before --until; there is nothing between these times")
                .hint("--until names the first time after the period: `--since 2026-05 --until 2026-06` selects May"));
        }
        Ok((since, until))
    }

    /// Like [`Period::bounds`]. Without `--since`, the period has this length.
    pub(crate) fn bounds_or(&self, length: Millis, now: WallTime) -> Result<(WallTime, Option<WallTime>), AdminError> {
        let (since, until) = self.bounds(now)?;
        let end = until.unwrap_or(now);
        Ok((since.unwrap_or(WallTime(end.0.saturating_sub(length.0))), until))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_starts_before_its_end() {
        let (now, day) = (WallTime(100 * 86_400_000), Millis::seconds(86_400));
        let period = |since: Option<&str>, until: Option<&str>| {
            let time = |text: &str| text.parse().expect("a time");
            Period { since: since.map(time), until: until.map(time) }
        };
        assert_eq!(period(None, None).bounds(now).expect("unbounded"), (None, None));
        let ended = period(None, Some("10d")).bounds_or(day, now).expect("a day");
        assert_eq!(ended, (WallTime(89 * 86_400_000), Some(WallTime(90 * 86_400_000))));
        assert!(period(Some("1d"), Some("2d")).bounds(now).is_err());
    }

    #[test]
    fn a_month_is_its_first_day() {
        let bound = |text: &str| text.parse::<Bound>();
        assert_eq!(bound("2026-11"), bound("2026-11-01"));
        assert_eq!(bound("2026/11"), bound("2026-11-01T01:00+01:00"));
        for text in ["2026-13", "2026-00", "2026-1", "november", "2026-11-01 12:00 CET", "2026", "+026-11"] {
            let error = bound(text).expect_err(text);
            assert!(error.contains("a month such as"), "{error}");
        }
        assert!(bound("01/02/2026").is_err_and(|error| error.contains("2026-02-01 or 2026-01-02")));
    }
}

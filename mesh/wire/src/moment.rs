//! Parses times as users type them and programs print them. The command lines and configuration files of both programs
//! use this format.
//!
//! - a day: `2027-06-30`, `2027/06/30` or `20270630`, which means midnight in UTC
//! - a time: `2027-06-30 18:00`, optionally with seconds, a fraction, and an offset such as `Z` or `+02:00`; the
//!   default is UTC
//! - Unix time: `@1814378400`, or without `@` if the number of digits shows the unit: 10 for seconds, 13 for
//!   milliseconds, and so on
//! - a duration ([`crate::duration`]) before or after the current time
//!
//! `01/02/2027` could mean two different days, so it is rejected with an error that names both.

use std::str::FromStr;

use jiff::civil::Date;
use jiff::fmt::temporal::Pieces;

use crate::rfc3339::{format, in_utc, midnight};
use crate::text::trim_copied;
use crate::time::{Millis, WallTime};

/// The accepted formats, for messages and help texts.
pub(crate) const FORMS: &str =
    "write a day such as 2027-06-30, a time in UTC such as 2027-06-30T18:00:00Z, or a duration such as 7d";

/// A parsed time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimeInput {
    /// A date or Unix time.
    At(WallTime),
    /// A duration from now. The caller decides whether it is in the past or the future.
    Away(Millis),
}

/// The reason why a text is not a time.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TimeInputError {
    /// An unknown format, or a date that does not exist.
    #[error("`{text}` is not a time: {FORMS}")]
    Form {
        /// The input, shortened to 40 characters.
        text: String,
    },
    /// A date that does not start with the year, so that the order of day and month is uncertain.
    #[error("`{text}` does not start with the year; write {}", .days.join(" or "))]
    Order {
        /// The input, shortened to 40 characters.
        text: String,
        /// The days that it could mean.
        days: Vec<String>,
    },
}

impl TimeInput {
    /// Returns the time, counting a duration back from `now`.
    pub fn before(self, now: WallTime) -> WallTime {
        match self {
            Self::At(moment) => moment,
            Self::Away(span) => WallTime(now.0.saturating_sub(span.0)),
        }
    }

    /// Returns the time, counting a duration forward from `now`.
    pub fn after(self, now: WallTime) -> WallTime {
        match self {
            Self::At(moment) => moment,
            Self::Away(span) => now.plus(span),
        }
    }
}

impl FromStr for TimeInput {
    type Err = TimeInputError;

    fn from_str(text: &str) -> Result<Self, TimeInputError> {
        let written = trim_copied(text);
        let shown = || text.chars().take(40).collect();
        if let Some(moment) = unix(written).or_else(|| calendar(written)) {
            return Ok(Self::At(moment));
        }
        let days = days_without_order(written);
        if !days.is_empty() {
            return Err(TimeInputError::Order { text: shown(), days });
        }
        // A longer number of seconds would exceed a lifetime, so it is a typing error.
        let is_number = written.len() > 9 && written.bytes().all(|byte| byte.is_ascii_digit());
        let span = written.parse().ok().filter(|_| !is_number);
        span.map(Self::Away).ok_or_else(|| TimeInputError::Form { text: shown() })
    }
}

/// Parses Unix time: seconds after an `@`, or a number whose length shows its unit. Since 2001, seconds have 10 digits,
/// milliseconds 13, microseconds 16 and nanoseconds 19.
fn unix(text: &str) -> Option<WallTime> {
    let (is_marked, number) = text.strip_prefix('@').map_or((false, text), |number| (true, number));
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if !is_digits(whole) || !is_digits(fraction) {
        return None;
    }
    let value: u64 = whole.parse().ok()?;
    match whole.len() {
        10 => value.checked_mul(1000)?.checked_add(millis(fraction)),
        13 if !is_marked => Some(value),
        16 if !is_marked => Some(value / 1000),
        19 if !is_marked => Some(value / 1_000_000),
        _ if is_marked => value.checked_mul(1000)?.checked_add(millis(fraction)),
        _ => None,
    }
    .map(WallTime)
}

/// Returns the first three digits of a decimal fraction.
fn millis(fraction: &str) -> u64 {
    fraction.bytes().chain(*b"000").take(3).fold(0, |sum, digit| sum * 10 + u64::from(digit.saturating_sub(b'0')))
}

/// Parses a day, optionally with a time and an offset.
fn calendar(text: &str) -> Option<WallTime> {
    let text = text.strip_suffix("UTC").or(text.strip_suffix("GMT")).unwrap_or(text).trim_end();
    let (day, time) = text.split_once(['T', 't', ' ']).unwrap_or((text.trim_end_matches(['Z', 'z']), "00:00"));
    // Other numbers of eight digits are seconds. These would mean about 230 days, which is unlikely.
    let compact = (day.len() == 8 && (day.starts_with("20") || day.starts_with("21"))).then_some("%Y%m%d");
    let mut forms = ["%Y-%m-%d", "%Y/%m/%d", "%Y.%m.%d"].into_iter().chain(compact);
    let day = forms.find_map(|form| Date::strptime(form, day).ok())?;
    // Spreadsheets write the hour without a leading zero, and `git log` puts a space before the offset.
    let time = time.trim_start().replace(" +", "+").replace(" -", "-").replace(" Z", "Z");
    let complete = format!("{day}T{}{time}", if time.find(':') == Some(1) { "0" } else { "" });
    // The name of a time zone would be ignored.
    let pieces = Pieces::parse(&complete).ok().filter(|pieces| pieces.time_zone_annotation().is_none())?;
    let offset = pieces.to_numeric_offset().map_or(0, |offset| i64::from(offset.seconds()));
    let local = in_utc(day.to_datetime(pieces.time()?)).filter(|_| offset.abs() < 15 * 3600)?;
    local.0.checked_add_signed(-offset * 1000).map(WallTime)
}

/// Parses digits; unlike the standard library, it rejects a sign.
fn number(digits: &str) -> Option<u64> {
    digits.bytes().all(|byte| byte.is_ascii_digit()).then(|| digits.parse().ok())?
}

/// Returns the days that `30/06/2027`, `30.06.2027` or `01-02-2027` could mean.
fn days_without_order(text: &str) -> Vec<String> {
    let date = text.split([' ', 'T']).next().unwrap_or_default();
    let parts: Vec<&str> = date.split(['/', '.', '-']).collect();
    let [first, second, year] = parts.as_slice() else { return Vec::new() };
    if year.len() != 4 || first.len() > 2 || second.len() > 2 {
        return Vec::new();
    }
    let day = |month: &str, day: &str| midnight(number(year)?, number(month)?, number(day)?);
    let mut days: Vec<WallTime> = [day(second, first), day(first, second)].into_iter().flatten().collect();
    days.dedup();
    days.into_iter().map(|day| format(day)[..10].to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use keymesh_snapshots::assert_snapshot;
    use proptest::prelude::*;

    use super::*;
    use crate::rfc3339;

    fn at(text: &str) -> TimeInput {
        TimeInput::At(rfc3339::parse(text).expect("a moment"))
    }

    #[test]
    fn common_formats_of_dates_and_times_are_accepted() {
        let midnight = ["2027-06-30", "20270630", "2027/06/30", "2027.06.30", " \"2027-06-30\"\n", "2027-06-30Z"];
        for text in midnight {
            assert_eq!(text.parse(), Ok(at("2027-06-30T00:00:00Z")), "{text}");
        }
        for text in [
            "2027-06-30T18:00:00Z",
            "2027-06-30T18:00:00.000Z",
            "2027-06-30t18:00:00z",
            "2027-06-30 18:00",
            "20270630 18:00:00",
            "2027-06-30 18:00:00 UTC",
            "2027-06-30T20:00:00+02:00",
            "2027-06-30T20:00:00,000000000+02:00",
            "2027-06-30 20:00:00 +0200",
            "2027-06-30T13:30-04:30",
            "2027-06-30T20:00:00+02",
            "20270630T180000Z",
            "1814378400",
            "@1814378400",
            "1814378400.000",
            "1814378400000",
            "1814378400000000000",
        ] {
            assert_eq!(text.parse(), Ok(at("2027-06-30T18:00:00Z")), "{text}");
        }
        assert_eq!("2027-06-30 9:05".parse(), Ok(at("2027-06-30T09:05:00Z")));
        assert_eq!("@0".parse(), Ok(TimeInput::At(WallTime(0))));
        assert_eq!("1814378400.25".parse(), Ok(TimeInput::At(WallTime(1_814_378_400_250))));
    }

    #[test]
    fn a_duration_is_counted_from_now_in_both_directions() {
        let day = 86_400_000;
        for text in ["1d", "86400", "24h", "1.0 d"] {
            let moment: TimeInput = text.parse().expect(text);
            assert_eq!(
                (moment.before(WallTime(3 * day)), moment.after(WallTime(3 * day))),
                (WallTime(2 * day), WallTime(4 * day))
            );
        }
        // A year in seconds must not be read as a date.
        assert_eq!("31536000".parse(), Ok(TimeInput::Away(Millis(365 * day))));
    }

    #[test]
    fn errors_for_invalid_times_show_the_accepted_formats() {
        for text in [
            "",
            "soon",
            "-1d",
            "2027-13-01",
            "2027-02-29",
            "2027-06",
            "2027-06-30T25:00",
            "2027-06-30T18:00:61Z",
            "2027-06-30T18:00[Europe/Paris]",
            "2027-06-30T18:00:00 CEST",
            "2027-06-30T18:00+25:00",
            "2027-06/30",
            "123456789012",
            "2027-06-30T18:00:00+é",
            "２027-06-30",
            "2027-06-30T18:00:00.5.5Z",
        ] {
            let error = text.parse::<TimeInput>().expect_err(text).to_string();
            assert!(error.ends_with(FORMS), "{error}");
        }
        let refusal = |text: &str| text.parse::<TimeInput>().expect_err(text).to_string();
        assert_snapshot!(
            "invalid-times",
            refusal("01/02/2027"),
            refusal("30.06.2027"),
            refusal("6/30/2027 18:00"),
            refusal("02-02-2027")
        );
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(8), ..ProptestConfig::default() })]

        #[test]
        fn all_formats_of_a_time_give_the_same_result(seconds in 1_000_000_000u64..7_000_000_000, quarters in 0u64..56) {
            let text = rfc3339::format(WallTime(seconds * 1000));
            let offset = quarters * 15 * 60;
            let local = rfc3339::format(WallTime((seconds + offset) * 1000)).replace('Z', "");
            let local = format!("{local}+{:02}:{:02}", offset / 3600, offset / 60 % 60);
            let compact = text.replace(['-', ':'], "");
            for text in [&text, &local, &compact, &seconds.to_string(), &format!("{seconds}000")] {
                prop_assert_eq!(text.parse(), Ok(TimeInput::At(WallTime(seconds * 1000))), "{}", text);
            }
        }

        #[test]
        fn any_text_gets_an_answer(text in "[0-9TZ:+@ ./-]{0,30}|[0-9]{4}-[01][0-9]-[0-3][0-9][T ]\\PC{0,12}|\\PC{0,20}") {
            let _ = text.parse::<TimeInput>();
        }
    }
}

//! The RFC 3339 format in which programs exchange times: `2026-03-01T12:00:00Z`, in UTC, with a resolution of seconds.
//!
//! The parser rejects fractions, offsets, lower-case letters and leap seconds instead of guessing. It supports the
//! years 1970 to 9999. [`crate::moment`] parses user input.

use jiff::SignedDuration;
use jiff::civil::{Date, DateTime, datetime};

use crate::time::WallTime;

const EPOCH: DateTime = datetime(1970, 1, 1, 0, 0, 0, 0);

/// Parses a time. Returns `None` if the text is not exactly `YYYY-MM-DDThh:mm:ssZ` with a valid date and time.
pub fn parse(text: &str) -> Option<WallTime> {
    let bytes: &[u8; 20] = text.as_bytes().try_into().ok()?;
    let separators = [(4, b'-'), (7, b'-'), (10, b'T'), (13, b':'), (16, b':'), (19, b'Z')];
    if separators.iter().any(|(at, byte)| bytes[*at] != *byte) {
        return None;
    }
    let number = |from: usize, to: usize| {
        bytes[from..to]
            .iter()
            .try_fold(0u64, |sum, byte| byte.is_ascii_digit().then(|| sum * 10 + u64::from(byte - b'0')))
    };
    let (year, month, day) = (number(0, 4)?, number(5, 7)?, number(8, 10)?);
    let (hour, minute, second) = (number(11, 13)?, number(14, 16)?, number(17, 19)?);
    if hour > 23 || minute > 59 || second > 59 {
        return None;
    }
    Some(WallTime(midnight(year, month, day)?.0 + ((hour * 60 + minute) * 60 + second) * 1000))
}

/// Returns the first millisecond of a day in UTC, or `None` if the day does not exist or is not between 1970 and 9999.
pub fn midnight(year: u64, month: u64, day: u64) -> Option<WallTime> {
    let date = Date::new(year.try_into().ok()?, month.try_into().ok()?, day.try_into().ok()?).ok()?;
    in_utc(date.into())
}

/// Returns the time that a calendar and a clock in UTC show, unless it is before 1970.
pub(crate) fn in_utc(time: DateTime) -> Option<WallTime> {
    time.duration_since(EPOCH).as_millis().try_into().ok().map(WallTime)
}

/// Formats a time and truncates milliseconds. Times after the year 9999 are shown as its last second.
pub fn format(moment: WallTime) -> String {
    format!("{:.0}Z", EPOCH.saturating_add(SignedDuration::from_secs((moment.0 / 1000) as i64)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_times_are_parsed_and_formatted() {
        for (text, seconds) in [
            ("1970-01-01T00:00:00Z", 0),
            ("2000-02-29T12:34:56Z", 951_827_696),
            ("2021-09-03T21:25:44Z", 1_630_704_344),
            ("2100-03-01T00:00:00Z", 4_107_542_400),
            ("9999-12-31T23:59:59Z", 253_402_300_799),
        ] {
            assert_eq!(parse(text), Some(WallTime(seconds * 1000)), "{text}");
            assert_eq!(format(WallTime(seconds * 1000 + 999)), text);
        }
        assert_eq!(format(WallTime(u64::MAX)), "9999-12-31T23:59:59Z");
    }

    #[test]
    fn every_other_form_is_refused() {
        for text in [
            "",
            "2021-09-03T21:25:44",
            "2021-09-03t21:25:44Z",
            "2021-09-03 21:25:44Z",
            "2021-09-03T21:25:44.5Z",
            "2021-09-03T21:25:44+00:00",
            "2021-02-29T00:00:00Z",
            "2100-02-29T00:00:00Z",
            "2021-13-01T00:00:00Z",
            "2021-00-01T00:00:00Z",
            "2021-01-00T00:00:00Z",
            "2021-09-03T24:00:00Z",
            "2021-09-03T21:60:00Z",
            "2016-12-31T23:59:60Z",
            "1969-12-31T23:59:59Z",
            "+021-09-03T21:25:44Z",
            "２021-09-03T21:25Z",
        ] {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    proptest::proptest! {
        #[test]
        fn a_formatted_time_can_be_parsed_again(seconds in 0u64..253_402_300_800) {
            proptest::prop_assert_eq!(parse(&format(WallTime(seconds * 1000))), Some(WallTime(seconds * 1000)));
        }
    }
}

//! Parses durations as users write them. The command lines and configuration files of both programs use this format.
//!
//! `60` is a number of seconds; `500ms`, `60s`, `1 min`, `1h30m`, `1.5h`, `1 d` and `2w` have units. Ambiguous texts
//! (`1,5h`, `1.234h`, `30m1h`, `1h30`, `5M`) are rejected, because a lease or ticket that lasts too long would go
//! unnoticed.

use std::str::FromStr;

use crate::text::trim_copied;
use crate::time::Millis;

/// The accepted formats, for messages and help texts.
pub(crate) const FORMS: &str = "write a number of seconds, or units as in 90s, 10 min, 1h30m, 1.5h, 7 d or 2w";

/// The names of each unit, with its length in milliseconds.
const UNITS: [(&[&str], u64); 6] = [
    (&["ms", "msec", "msecs", "millisecond", "milliseconds"], 1),
    (&["s", "sec", "secs", "second", "seconds"], 1000),
    (&["m", "min", "mins", "minute", "minutes"], 60 * 1000),
    (&["h", "hr", "hrs", "hour", "hours"], 3600 * 1000),
    (&["d", "day", "days"], 24 * 3600 * 1000),
    (&["w", "wk", "wks", "week", "weeks"], 7 * 24 * 3600 * 1000),
];

/// The reason why a text is not a duration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DurationError {
    /// Neither a number nor a list of numbers with units, longest unit first.
    #[error("`{text}` is not a duration: {FORMS}")]
    Form {
        /// The input, shortened to 40 characters.
        text: String,
    },
    /// A format that nodes of earlier versions cannot read.
    #[error("nodes of earlier versions cannot read `{text}`; write `{instead}`")]
    Newer {
        /// The input, shortened to 40 characters.
        text: String,
        /// The same duration in a format that all versions read.
        instead: String,
    },
    /// A duration that exceeds the range of milliseconds.
    #[error("`{text}` is too long for keymesh: {FORMS}")]
    TooLong {
        /// The input, shortened to 40 characters.
        text: String,
    },
}

impl FromStr for Millis {
    type Err = DurationError;

    fn from_str(text: &str) -> Result<Self, DurationError> {
        let form = || DurationError::Form { text: shortened(text) };
        let too_long = || DurationError::TooLong { text: shortened(text) };
        let (mut rest, mut total, mut before) = (trim_copied(text), 0u64, None);
        loop {
            let (number, after) = split_digits(rest);
            if number.is_empty() {
                return Err(form());
            }
            // The number consists of digits, so it can only be too large.
            let whole: u64 = number.parse().map_err(|_| too_long())?;
            let (fraction, after) = match after.strip_prefix('.').map(split_digits) {
                Some(("", _)) => return Err(form()),
                Some(found) => found,
                None => ("", after),
            };
            let after = after.trim_start();
            let letters = after.find(|character: char| !character.is_alphabetic()).unwrap_or(after.len());
            let (unit, after) = after.split_at(letters);
            let unit = match (unit, before) {
                // A number alone means seconds. After `1h` it could be minutes or seconds.
                ("", None) if after.is_empty() && fraction.is_empty() => 1000,
                (unit, _) => length(unit).ok_or_else(form)?,
            };
            let is_shorter = before.is_none_or(|before| before > unit);
            // Three digits after a point could also be a thousands separator.
            let is_clear = fraction.len() != 3 || whole == 0;
            let is_last = after.trim_start().is_empty();
            if !is_shorter || !(is_clear && is_last || fraction.is_empty()) {
                return Err(form());
            }
            let part = part_of(unit, fraction).ok_or_else(form)?;
            let sum = whole.checked_mul(unit).and_then(|whole| whole.checked_add(part)?.checked_add(total));
            total = sum.ok_or_else(too_long)?;
            before = Some(unit);
            rest = after.trim_start();
            if is_last {
                return Ok(Self(total));
            }
        }
    }
}

/// Parses a duration in a policy. Nodes of all versions read policies, so it must not contain weeks or fractions.
///
/// # Errors
/// [`DurationError`], with a format that all nodes read.
pub fn parse_for_policy(text: &str) -> Result<Millis, DurationError> {
    let span: Millis = text.parse()?;
    if !text.contains(['.', 'w', 'W']) {
        return Ok(span);
    }
    let units = [("d", 24 * 3600 * 1000), ("h", 3600 * 1000), ("min", 60 * 1000), ("s", 1000), ("ms", 1)];
    let fits = units.iter().find(|(_, length)| span.0.is_multiple_of(*length));
    let instead = fits.map_or(String::new(), |(unit, length)| format!("{}{unit}", span.0 / length));
    Err(DurationError::Newer { text: shortened(text), instead })
}

fn shortened(text: &str) -> String {
    text.chars().take(40).collect()
}

fn split_digits(text: &str) -> (&str, &str) {
    text.split_at(text.find(|character: char| !character.is_ascii_digit()).unwrap_or(text.len()))
}

/// Converts the digits after a decimal point to milliseconds; `None` if the result is not a whole number.
fn part_of(unit: u64, fraction: &str) -> Option<u64> {
    if fraction.is_empty() {
        return Some(0);
    }
    let scale = 10u64.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    let part = fraction.parse::<u64>().ok()?.checked_mul(unit)?;
    part.is_multiple_of(scale).then_some(part / scale)
}

/// Returns the length of a unit. It ignores case but rejects `M`, which means months elsewhere.
fn length(unit: &str) -> Option<u64> {
    let unit = if unit == "M" { return None } else { unit.to_lowercase() };
    UNITS.iter().find(|(names, _)| names.contains(&unit.as_str())).map(|(_, length)| *length)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn common_formats_of_durations_are_accepted() {
        let expected = [
            ("0", 0),
            ("60", 60_000),
            ("60s", 60_000),
            ("500ms", 500),
            ("1 min", 60_000),
            ("10m", 600_000),
            ("1h30m", 5_400_000),
            ("1 hour 30 minutes", 5_400_000),
            ("2H", 7_200_000),
            ("1 d", 86_400_000),
            (" \"7 days\"\r\n", 604_800_000),
            ("1\u{a0}min", 60_000),
            ("1w", 604_800_000),
            ("2 weeks", 1_209_600_000),
            ("1.5h", 5_400_000),
            ("0.25 d", 21_600_000),
            ("0.125s", 125),
            ("1h 1.5 min", 3_690_000),
        ];
        for (text, millis) in expected {
            assert_eq!(text.parse(), Ok(Millis(millis)), "{text}");
        }
    }

    #[test]
    fn errors_for_invalid_and_ambiguous_durations_show_the_formats() {
        let wrong = [
            "", "s", "-1s", "-60", "+5", "5M", "1,5h", "1h30", "30m1h", "1s1s", "1h,30m", "ten", "٣s", "1_000", "1.5",
            "1.234h", "1.h", ".5h", "1.5h30m", "1.5ms", "1.5.5h", "1y",
        ];
        for text in wrong {
            let error = text.parse::<Millis>().expect_err(text);
            assert!(matches!(error, DurationError::Form { .. }), "{text}");
            assert!(error.to_string().ends_with(FORMS), "{error}");
        }
        for text in ["99999999999999999999s", "999999999999999999d", "18446744073709551615", "18446744073709551s616ms"]
        {
            assert!(matches!(text.parse::<Millis>(), Err(DurationError::TooLong { .. })), "{text}");
        }
    }

    #[test]
    fn policies_accept_only_durations_that_all_nodes_read() {
        assert_eq!(parse_for_policy("1h30m"), Ok(Millis(5_400_000)));
        for (text, instead) in [("2w", "14d"), ("1.5 h", "90min"), ("0.5s", "500ms")] {
            let error = parse_for_policy(text).expect_err(text).to_string();
            assert!(error.ends_with(&format!("write `{instead}`")), "{error}");
        }
        assert!(matches!(parse_for_policy("soon"), Err(DurationError::Form { .. })));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(8), ..ProptestConfig::default() })]

        #[test]
        fn parts_add_up(d in 0u64..1000, h in 0u64..1000, m in 0u64..1000, s in 0u64..1000, ms in 0u64..1000, gap in " {0,2}") {
            let text = format!("{d}{gap}d{gap}{h}{gap}h{gap}{m}{gap}min{gap}{s}{gap}s{gap}{ms}{gap}ms");
            let expected = ((((d * 24) + h) * 60 + m) * 60 + s) * 1000 + ms;
            prop_assert_eq!(text.parse(), Ok(Millis(expected)));
        }

        #[test]
        fn a_fraction_is_that_part_of_its_unit(whole in 0u64..1000, tenths in 0u64..100) {
            let text = format!("{whole}.{tenths:02}h");
            prop_assert_eq!(text.parse(), Ok(Millis((whole * 100 + tenths) * 36_000)));
        }

        #[test]
        fn any_text_gets_an_answer(text in "([0-9]{0,20}[ smhdMwinour.-]{0,4}){0,4}|\\PC{0,20}") {
            if let Err(error) = text.parse::<Millis>() {
                prop_assert!(error.to_string().contains(FORMS));
            }
        }
    }
}

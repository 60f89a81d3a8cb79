//! Figures: quantiles of samples, as one line of JSON for scripts, or as a table.

use std::fs;
use std::io::{self, Write as _};
use std::path::Path;
use std::time::Duration;

use serde::Serialize;

use crate::error::BenchError;

/// Measured durations.
#[derive(Debug, Clone, Default)]
pub(crate) struct Samples {
    nanos: Vec<u64>,
}

impl Samples {
    /// Adds a sample.
    pub(crate) fn add(&mut self, took: Duration) {
        self.nanos.push(u64::try_from(took.as_nanos()).unwrap_or(u64::MAX));
    }

    /// Adds all samples of another thread.
    pub fn extend(&mut self, other: Self) {
        self.nanos.extend(other.nanos);
    }

    /// The number of samples.
    pub(crate) fn len(&self) -> usize {
        self.nanos.len()
    }

    /// Returns the smallest sample that `percent` of all samples do not exceed (nearest rank), in nanoseconds, or 0
    /// without samples.
    pub(crate) fn quantile(&self, percent: usize) -> u64 {
        let mut sorted = self.nanos.clone();
        sorted.sort_unstable();
        let rank = (sorted.len() * percent).div_ceil(100).max(1);
        sorted.get(rank - 1).copied().unwrap_or_default()
    }

    /// Returns a quantile in microseconds, rounded to a tenth.
    pub(crate) fn micros(&self, percent: usize) -> f64 {
        (self.quantile(percent) as f64 / 100.0).round() / 10.0
    }

    /// Returns a quantile in milliseconds, rounded to a hundredth.
    pub(crate) fn millis(&self, percent: usize) -> f64 {
        (self.quantile(percent) as f64 / 10_000.0).round() / 100.0
    }
}

/// Rounds to a tenth.
pub(crate) fn tenth(value: f64) -> f64 {
    (value * 10.0).round() / 10.0
}

/// Rounds to a hundredth.
pub(crate) fn hundredth(value: f64) -> f64 {
    (value * 100.0).round() / 100.0
}

/// A row of the table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    /// The name of the figure.
    pub what: String,
    /// The measured value.
    pub figure: String,
}

impl Row {
    pub fn new(what: impl Into<String>, figure: impl Into<String>) -> Self {
        Self { what: what.into(), figure: figure.into() }
    }
}

/// The results of a measurement.
pub trait Figures: Serialize {
    /// Returns the rows of the table.
    fn rows(&self) -> Vec<Row>;
}

/// Formats the rows as a table with aligned columns.
pub(crate) fn table(rows: &[Row]) -> String {
    let head = Row::new("MEASURED", "FIGURE");
    let width = |column: fn(&Row) -> &str| {
        rows.iter().chain([&head]).map(|row| column(row).chars().count()).max().unwrap_or_default()
    };
    let (what, figure) = (width(|row| &row.what), width(|row| &row.figure));
    let line = |row: &Row| format!("{:what$}  {:>figure$}\n", row.what, row.figure);
    [&head].into_iter().chain(rows).map(line).collect()
}

/// Prints figures. If `json` is `-`, prints one line of JSON to standard output. If it is a file, writes that line to
/// it and prints the table. Otherwise prints only the table.
///
/// # Errors
/// [`BenchError::Io`].
pub fn show(figures: &impl Figures, json: Option<&Path>) -> Result<(), BenchError> {
    let line = serde_json::to_string(figures).map_err(io::Error::other);
    let line = line.map_err(BenchError::io("write as JSON", "the figures"))? + "\n";
    let text = match json {
        Some(path) if path == Path::new("-") => line,
        Some(path) => {
            fs::write(path, line).map_err(BenchError::io("write", path))?;
            table(&figures.rows())
        }
        None => table(&figures.rows()),
    };
    io::stdout().write_all(text.as_bytes()).map_err(BenchError::io("write to", "standard output"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn samples(millis: impl IntoIterator<Item = u64>) -> Samples {
        let mut samples = Samples::default();
        millis.into_iter().for_each(|ms| samples.add(Duration::from_millis(ms)));
        samples
    }

    #[test]
    fn a_quantile_is_one_of_the_samples() {
        let samples = samples((1..=100).rev());
        assert_eq!((samples.millis(50), samples.millis(99), samples.millis(100)), (50.0, 99.0, 100.0));
        assert_eq!(self::samples([7]).millis(50), 7.0);
        assert_eq!(Samples::default().millis(99), 0.0);
    }

    #[test]
    fn aligns_the_columns_of_a_table() {
        let text = table(&[Row::new("p50", "0.4 ms"), Row::new("a longer name", "12")]);
        assert_eq!(text, "MEASURED       FIGURE\np50            0.4 ms\na longer name      12\n");
    }
}

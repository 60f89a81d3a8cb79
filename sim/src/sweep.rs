//! Sweeps: many runs on several threads, with their failures and combined coverage.
//!
//! Each run uses a single thread, so a run that failed in a sweep fails in the same way when it runs alone.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use serde::Serialize;

use crate::coverage::{Coverage, Floor, IN_EFFECT};
use crate::kinds::{Frequency, Kind, STATEMENTS};
use crate::run::{Options, Report, run_with};
use crate::scenario::{Pins, Scenario};

/// A seed that failed.
#[derive(Debug, Clone, Serialize)]
pub struct Failure {
    pub seed: u64,
    /// The first violation or the panic.
    pub first: String,
    /// The number of violations.
    pub violations: usize,
}

/// The results of a sweep.
#[derive(Debug, Default, Serialize)]
pub struct Summary {
    pub runs: u64,
    /// Events in all runs.
    pub events: u64,
    /// Virtual milliseconds of all runs.
    pub time: u64,
    /// Failed seeds in ascending order.
    pub failures: Vec<Failure>,
    pub coverage: Coverage,
}

impl Summary {
    /// Returns the minimum counts that the sweep did not reach.
    pub fn below(&self) -> Vec<Floor> {
        self.coverage.below(self.runs)
    }

    /// Returns the kinds of statements that the simulator can cause, but that took effect in no run.
    pub fn kinds_without_effect(&self) -> Vec<Kind> {
        self.coverage.missing(IN_EFFECT, STATEMENTS, Frequency::Rare)
    }
}

/// Runs all `seeds` on `jobs` threads. Calls `progress` after every run, and `stop` before each to see if the sweep
/// should end.
pub fn sweep(
    seeds: Range<u64>,
    jobs: usize,
    pins: &Pins,
    stop: impl Fn() -> bool + Sync,
    progress: impl Fn(&Summary) + Sync,
) -> Summary {
    sweep_with(seeds, jobs, |seed| run_with(&Scenario::draw(seed, pins), Options::default()), stop, progress)
}

/// Like [`sweep`], with any function that runs a seed. Its error is a panic.
pub fn sweep_with(
    seeds: Range<u64>,
    jobs: usize,
    run: impl Fn(u64) -> Result<Report, String> + Sync,
    stop: impl Fn() -> bool + Sync,
    progress: impl Fn(&Summary) + Sync,
) -> Summary {
    let next = AtomicU64::new(seeds.start);
    let over = AtomicBool::new(false);
    let failures: Mutex<BTreeMap<u64, Failure>> = Mutex::default();
    let summary: Mutex<Summary> = Mutex::default();
    std::thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            scope.spawn(|| {
                while !over.load(Ordering::Relaxed) {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end || stop() {
                        over.store(true, Ordering::Relaxed);
                        break;
                    }
                    let outcome = run(seed);
                    let mut summary = summary.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
                    summary.runs += 1;
                    let wrong = match outcome {
                        Ok(report) => {
                            summary.events += report.events;
                            summary.time += report.time;
                            summary.coverage.add(&report.coverage);
                            report.violations
                        }
                        Err(panic) => vec![panic],
                    };
                    if let Some(first) = wrong.first().cloned() {
                        let failure = Failure { seed, first, violations: wrong.len() };
                        let mut failures = failures.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
                        failures.insert(seed, failure);
                        summary.failures = failures.values().cloned().collect();
                    }
                    progress(&summary);
                }
            });
        }
    });
    summary.into_inner().unwrap_or_else(std::sync::PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_that_the_simulator_can_cause_needs_an_effect() {
        let mut summary = Summary::default();
        STATEMENTS.iter().for_each(|kind| summary.coverage.count(format!("statements {}", kind.name)));
        summary.coverage.count(format!("{IN_EFFECT} Lift"));
        let missing = summary.kinds_without_effect();
        let others = STATEMENTS.iter().filter(|kind| !missing.contains(kind)).map(|kind| kind.name);
        assert_eq!(others.collect::<Vec<_>>(), ["Lift", "ServeHardware", "RetireTenant"]);
    }
}

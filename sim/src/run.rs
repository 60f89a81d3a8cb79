//! Runs a scenario from start to end.

use std::sync::mpsc::{Sender, channel};

use crate::coverage::Coverage;
use crate::panics;
use crate::record::{Entry, EntryKind};
use crate::scenario::Scenario;
use crate::workload::Run;
use crate::world::World;

/// The results of a run.
#[derive(Debug, Clone)]
pub struct Report {
    pub hash: String,
    /// Number of events.
    pub events: u64,
    /// Virtual milliseconds.
    pub time: u64,
    pub coverage: Coverage,
    /// The timeline: virtual milliseconds and text.
    pub timeline: Vec<(u64, String)>,
    /// The violations; empty if the run passed.
    pub violations: Vec<String>,
}

impl Report {
    pub(crate) fn of(world: &World) -> Self {
        Self {
            hash: world.trace.hash(),
            events: world.trace.events(),
            time: world.at(),
            coverage: world.monitor.coverage.clone(),
            timeline: world.trace.timeline().to_vec(),
            violations: world.violations().to_vec(),
        }
    }
}

/// Options of a run that do not change its events.
#[derive(Debug, Clone, Default)]
pub(crate) struct Options {
    /// Ends the run at the first violation.
    pub stop_at_first: bool,
    /// Receives an entry for everything that happens.
    pub listener: Option<Sender<Entry>>,
}

/// A run with its recording.
#[derive(Debug)]
pub struct Recorded {
    /// The recording, which ends with [`EntryKind::End`] or [`EntryKind::Panic`].
    pub entries: Vec<Entry>,
    /// The results, or the reason why the run ended early.
    pub outcome: Result<Report, String>,
}

impl Recorded {
    /// Returns the violations.
    pub fn violations(&self) -> impl Iterator<Item = &str> {
        self.entries.iter().filter_map(|entry| entry.what.wrong())
    }

    /// Returns the numbers of the executed acts.
    pub fn acts(&self) -> impl Iterator<Item = u64> {
        self.entries
            .iter()
            .filter_map(|entry| if let EntryKind::Act { number, .. } = entry.what { Some(number) } else { None })
    }
}

/// Runs a scenario to its end.
pub fn run(scenario: Scenario) -> Report {
    through(scenario, Options::default())
}

fn through(scenario: Scenario, options: Options) -> Report {
    let _remembered = keymesh_wire::sign::signature_cache::scope();
    let mut run = Run::begin(scenario, options);
    run.acts();
    run.recover();
    run.end_members();
    run.rare_acts();
    // A restore drops the other tenants, and all that is newer than its backup.
    run.count_effects();
    run.disasters();
    run.world.check_shares();
    run.world.check_secrets();
    Report::of(&run.world)
}

/// Runs a scenario. Returns an error if it ended early: the panic, or the first violation if `options` request that.
pub(crate) fn run_with(scenario: &Scenario, options: Options) -> Result<Report, String> {
    panics::catch(|| through(scenario.clone(), options))
}

/// Runs and records a scenario to its end or, on request, to the first violation.
pub fn recorded(scenario: &Scenario, stop_at_first: bool) -> Recorded {
    let (listener, entries) = channel();
    let outcome = run_with(scenario, Options { stop_at_first, listener: Some(listener) });
    let mut entries: Vec<Entry> = entries.try_iter().collect();
    let at = entries.last().map(|entry| entry.at).unwrap_or_default();
    let last = match &outcome {
        Ok(report) => {
            Some(Entry { at: report.time, what: EntryKind::End { events: report.events, hash: report.hash.clone() } })
        }
        Err(text) if text.starts_with("panic: ") => Some(Entry { at, what: EntryKind::Panic { text: text.clone() } }),
        Err(_) => None,
    };
    entries.extend(last);
    Recorded { entries, outcome }
}

/// Returns the first violation or panic of a scenario. The run ends there.
pub(crate) fn first_violation(scenario: &Scenario) -> Option<String> {
    match run_with(scenario, Options { stop_at_first: true, listener: None }) {
        Ok(report) => report.violations.into_iter().next(),
        Err(what) => Some(what),
    }
}

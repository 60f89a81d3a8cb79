//! Counts what a run exercised. A sweep that exercises too little proves nothing.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::kinds::{Frequency, Kind};
use crate::observation::{Boundary, Observation};

/// The prefix for the number of runs in which a kind of statement took effect.
pub(crate) const IN_EFFECT: &str = "runs with an effect of";
/// The number of runs from which a sweep has minimum counts. Those of fewer runs vary too much.
const MIN_RUNS: u64 = 100;
/// Minimum counts for [`MIN_RUNS`] runs. A sweep below one of them fails even without violations.
const FLOORS: [(&str, u64); 45] = [
    ("revocations", 60),
    ("revocations during a cut", 40),
    ("healed cuts", 100),
    ("crashes while idle", 60),
    ("crashes before a write", 20),
    ("crashes between shares and the rest", 20),
    ("crashes before effects", 20),
    ("crashes between effects", 20),
    ("crashes before an audit record", 10),
    ("restarts of everything", 30),
    ("documents compared after a start with an archive", 200),
    ("documents compared after a start without an archive", 1000),
    ("leases", 300),
    ("released", 300),
    ("opened blindly", 60),
    ("served in the end", 150),
    ("epochs by refresh", 25),
    ("epochs by reshare", 15),
    ("epochs with a later ballot", 25),
    ("epochs of one of several committees", 2),
    ("reshares proposed during a cut", 20),
    ("crashes at a share", 25),
    ("crashes at a word on an epoch", 25),
    ("crashes at an erased share", 4),
    ("accusations", 4),
    ("false accusations refused", 4),
    ("custodians away during a change", 60),
    ("old copies put back during a change", 3),
    ("starts without the node's own last statements", 3),
    ("shares lost that others can give back", 60),
    ("leases and releases asked for during a change", 70),
    ("false parts of repairs named", 1),
    ("blocks", 500),
    ("contributions to gateways", 60),
    ("used for clients", 20),
    ("seeds of seats fetched", 8),
    ("uses of limited approvals", 40),
    ("openings refused by another process", 3),
    ("openings refused minutes later", 1),
    ("editions distrusted", 1),
    ("reshares without lost custodians", 3),
    ("committees recovered by holders", 8),
    ("roots replaced", 1),
    ("backups restored", 5),
    ("versions opened after a disaster", 60),
];

/// A minimum count that was not reached.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Floor {
    pub what: &'static str,
    /// The actual count.
    pub times: u64,
    /// The required count for this number of runs.
    pub floor: u64,
}

/// Event counts by name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct Coverage {
    counts: BTreeMap<String, u64>,
}

impl Coverage {
    pub fn count(&mut self, what: impl Into<String>) {
        *self.counts.entry(what.into()).or_default() += 1;
    }

    /// Counts an observation.
    pub(crate) fn on_observation(&mut self, _at: u64, observation: &Observation<'_>) {
        match observation {
            Observation::Crashed { boundary, .. } => self.count(match boundary {
                Boundary::Idle => "crashes while idle",
                Boundary::BeforeWrite => "crashes before a write",
                Boundary::BetweenWrites => "crashes between shares and the rest",
                Boundary::BeforeEffects => "crashes before effects",
                Boundary::BetweenEffects => "crashes between effects",
                Boundary::FailedWrite => "ends on a failed write",
                Boundary::BeforeRecord => "crashes before an audit record",
                Boundary::AfterRecord => "crashes after an audit record",
            }),
            Observation::RolledBack { .. } => self.count("disks rolled back"),
            Observation::Cloned { .. } => self.count("cloned nodes"),
            Observation::Answered { result, .. } => self.count(if result.is_ok() { "releases" } else { "refusals" }),
            Observation::Contributed { .. } => self.count("contributions to blind releases"),
            Observation::UsedForClient { .. } => self.count("contributions to gateways"),
            Observation::Leased { .. } => self.count("contributions to leases"),
            Observation::LeaseHeld { .. } => self.count("leases"),
            Observation::Stored { .. }
            | Observation::Acknowledged { .. }
            | Observation::Started { .. }
            | Observation::Shared { .. }
            | Observation::Asked { .. }
            | Observation::Recorded { .. }
            | Observation::Network
            | Observation::Clock { .. }
            | Observation::Disk { .. }
            | Observation::Decided { .. }
            | Observation::Issued { .. }
            | Observation::Fetched { .. }
            | Observation::AcceptedMember { .. }
            | Observation::AcceptedVersion { .. }
            | Observation::Spread { .. }
            | Observation::Warned { .. } => {}
        }
    }

    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Self) {
        for (what, count) in &other.counts {
            *self.counts.entry(what.clone()).or_default() += count;
        }
    }

    /// Returns the minimum counts that `runs` runs did not reach.
    pub fn below(&self, runs: u64) -> Vec<Floor> {
        FLOORS
            .into_iter()
            .filter(|_| runs >= MIN_RUNS)
            .map(|(what, floor)| Floor { what, times: self.of(what), floor: floor * runs / MIN_RUNS })
            .filter(|floor| floor.times < floor.floor)
            .collect()
    }

    /// Returns the `kinds` that were never counted under a prefix, except those that are rarer than `rarest`.
    pub fn missing(&self, prefix: &str, kinds: &[Kind], rarest: Frequency) -> Vec<Kind> {
        let is_missing = |kind: &Kind| kind.frequency <= rarest && self.of(&format!("{prefix} {}", kind.name)) == 0;
        kinds.iter().copied().filter(is_missing).collect()
    }

    /// Returns the count of an event.
    pub fn of(&self, what: &str) -> u64 {
        self.counts.get(what).copied().unwrap_or_default()
    }

    /// Returns all counts by name.
    pub fn counts(&self) -> impl Iterator<Item = (&str, u64)> {
        self.counts.iter().map(|(what, count)| (what.as_str(), *count))
    }
}

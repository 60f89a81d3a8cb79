//! Refreshes the roots of many tenants while another tenant's agent repeats blind releases.
//!
//! First all roots are refreshed at once, while keys are requested at a fixed rate. This measures how long the refresh
//! takes, and how it affects agents. Then a hundred roots at a time are refreshed, while one agent sends its next
//! request as soon as it has a response. This measures how much of the machine is left for releases. A shared machine
//! can be fast in one minute and slow in the next, so each of these turns is compared with the pauses before and after
//! it, and the median of all turns counts. All nodes and agents run on this machine.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use keymesh_client::system::wall;
use keymesh_wire::body::{Body, EpochRef};
use keymesh_wire::sign::Identity;
use keymesh_wire::time::WallTime;
use serde::Serialize;

use crate::epochs::{change_custody, only_root, wait};
use crate::error::BenchError;
use crate::figures::{Figures, Row};
use crate::live::Mesh;
use crate::people::{Committee, Keys, Tenant};
use crate::quorum::{self, Load, QuorumFigures};

/// Length of the measurement of releases before and after all roots are refreshed at once.
const CALM: Duration = Duration::from_secs(10);
/// Length of the measurement of releases between two turns.
const REST: Duration = Duration::from_secs(5);
/// Number of roots refreshed in one turn.
const TURN: usize = 100;
/// Number of connections for requests at a fixed rate, so that a late response does not delay the next request.
const OPEN_CONNECTIONS: usize = 8;

/// The committee of each root, before and after.
const FIVE: (Committee, Committee) = (Committee::FIVE, Committee::FIVE);
/// One in this many roots is checked while they are refreshed.
const FEW: usize = 50;
/// Interval between checks.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The results of refreshing many roots.
#[derive(Debug, Clone, Serialize)]
pub struct RefreshFigures {
    /// The number of roots.
    pub tenants: usize,
    /// Time from the first proposal until the last custodian of the last root had stored its new share, for all roots
    /// at once.
    pub all_s: f64,
    /// Keys requested per second during that time.
    pub per_s: u32,
    /// Its effect on agents.
    pub at_once: DuringRefresh,
    /// Processor time of all nodes together for one root, without that of releases, assuming that these took as much as
    /// before.
    pub root_cpu_ms: f64,
    /// The effect of refreshing a hundred roots at a time, while one agent repeats its request without pause.
    pub turns: Vec<DuringRefresh>,
}

/// Blind releases during a refresh, and without one.
#[derive(Debug, Clone, Serialize)]
pub struct DuringRefresh {
    /// Before the refresh.
    pub before: QuorumFigures,
    /// During the refresh.
    pub busy: QuorumFigures,
    /// After the refresh.
    pub after: QuorumFigures,
}

/// The tenant, key and agent of the releases.
type Asks<'a> = (&'a Tenant, &'a Keys, &'a Arc<Identity>);

/// Refreshes the root of each of `many` tenants twice while an agent gets keys: all at once with `per_s` requests per
/// second, and in turns while the agent sends requests as fast as it can.
///
/// # Errors
/// [`BenchError`].
pub fn measure(mesh: &Mesh, asks: Asks<'_>, many: usize, per_s: u32) -> Result<RefreshFigures, BenchError> {
    let mut tenants = Vec::with_capacity(many);
    for number in 0..many {
        let mut one = mesh.tenant(&format!("refresh-{number}"))?;
        mesh.root_of(&mut one, Committee::FIVE)?;
        if number % 50 == 49 {
            eprintln!("{} of {many} tenants have their roots", number + 1);
        }
        tenants.push(one);
    }
    let load = (OPEN_CONNECTIONS, Load::Open(per_s));
    let calm_from = mesh.cpu_time();
    let before = measure_idle(mesh, asks, load, CALM)?;
    let busy_from = mesh.cpu_time();
    let (begun, busy) = measure_during_refresh(mesh, asks, load, &mut tenants, 1)?;
    let busy_until = mesh.cpu_time();
    let after = measure_idle(mesh, asks, load, CALM)?;
    let calm_cpu = (busy_from - calm_from) + (mesh.cpu_time() - busy_until);
    let a_release = calm_cpu.as_secs_f64() / (before.releases + after.releases).max(1) as f64;
    let beside = (busy_until - busy_from).as_secs_f64() - a_release * busy.releases as f64;
    Ok(RefreshFigures {
        tenants: many,
        all_s: refresh_time(mesh, &mut tenants, 1, begun)?,
        per_s,
        at_once: DuringRefresh { before, busy, after },
        root_cpu_ms: (beside / many.max(1) as f64 * 10_000.0).round() / 10.0,
        turns: in_turns(mesh, asks, &mut tenants)?,
    })
}

/// Alternates between refreshing [`TURN`] roots and a pause, while an agent repeats its request without pause.
fn in_turns(mesh: &Mesh, asks: Asks<'_>, tenants: &mut [Tenant]) -> Result<Vec<DuringRefresh>, BenchError> {
    let load = (1, Load::Closed);
    let mut before = measure_idle(mesh, asks, load, REST)?;
    let turns = tenants.chunks_mut(TURN).map(|some| {
        let (_, busy) = measure_during_refresh(mesh, asks, load, some, 2)?;
        let after = measure_idle(mesh, asks, load, REST)?;
        Ok(DuringRefresh { before: std::mem::replace(&mut before, after.clone()), busy, after })
    });
    turns.collect()
}

/// Measures blind releases while the nodes have nothing else to do.
fn measure_idle(
    mesh: &Mesh,
    asks: Asks<'_>,
    load: (usize, Load),
    length: Duration,
) -> Result<QuorumFigures, BenchError> {
    let until = Instant::now() + length;
    quorum::measure_until(mesh, asks, load.0, load.1, || Instant::now() >= until)
}

/// Measures blind releases while the roots of `tenants` are refreshed. Also returns when that started.
fn measure_during_refresh(
    mesh: &Mesh,
    asks: Asks<'_>,
    (connections, load): (usize, Load),
    tenants: &mut [Tenant],
    epoch: u32,
) -> Result<(WallTime, QuorumFigures), BenchError> {
    let over = AtomicBool::new(false);
    let (begun, busy) = thread::scope(|scope| {
        let busy =
            scope.spawn(|| quorum::measure_until(mesh, asks, connections, load, || over.load(Ordering::Relaxed)));
        let begun = refresh_all(mesh, tenants, epoch);
        over.store(true, Ordering::Relaxed);
        (begun, busy.join().unwrap_or(Err(BenchError::Thread)))
    });
    Ok((begun?, busy?))
}

/// Proposes refreshes of all roots, and waits until the last ones are complete. Returns when it started.
fn refresh_all(mesh: &Mesh, tenants: &mut [Tenant], epoch: u32) -> Result<WallTime, BenchError> {
    let begun = wall();
    let mut client = mesh.client(0)?;
    for tenant in tenants.iter_mut() {
        let sharing = EpochRef { root: only_root(tenant)?, committee: 0, epoch };
        change_custody(mesh, &mut client, tenant, &Body::RefreshShares(sharing))?;
    }
    // The roots complete in about this order. Check only a few, to leave the processors to the nodes.
    for some in tenants.chunks_mut(FEW) {
        if let Some(last) = some.last_mut() {
            wait(mesh, last, epoch, FIVE, POLL_INTERVAL)?;
        }
    }
    Ok(begun)
}

/// Returns the time from `begun` until the last custodian of the last root had stored its new share, according to
/// signed times.
fn refresh_time(mesh: &Mesh, tenants: &mut [Tenant], epoch: u32, begun: WallTime) -> Result<f64, BenchError> {
    let mut last = begun.0;
    for tenant in tenants {
        let made = wait(mesh, tenant, epoch, FIVE, POLL_INTERVAL)?;
        last = last.max(made.begun + made.made.held);
    }
    Ok((last.saturating_sub(begun.0) as f64 / 100.0).round() / 10.0)
}

impl DuringRefresh {
    /// Returns the share of the normal rate that releases keep.
    fn remaining_rate(&self) -> f64 {
        self.busy.per_s / self.before.per_s.midpoint(self.after.per_s).max(f64::MIN_POSITIVE)
    }

    /// Returns the median time of a release, relative to the normal one.
    fn slowdown(&self) -> f64 {
        self.busy.p50_ms / self.before.p50_ms.midpoint(self.after.p50_ms).max(f64::MIN_POSITIVE)
    }
}

/// Formats the median, with the minimum and maximum in brackets.
fn median(turns: &[DuringRefresh], of: impl Fn(&DuringRefresh) -> f64, show: impl Fn(f64) -> String) -> String {
    let mut values: Vec<f64> = turns.iter().map(of).collect();
    values.sort_by(f64::total_cmp);
    let at = |place: usize| values.get(place).copied().map_or_else(String::new, &show);
    format!("{} ({} to {})", at(values.len() / 2), at(0), at(values.len().saturating_sub(1)))
}

impl Figures for RefreshFigures {
    fn rows(&self) -> Vec<Row> {
        let quantiles = |figures: &QuorumFigures| format!("{} ms, {} ms", figures.p50_ms, figures.p99_ms);
        let once = &self.at_once;
        let percent = |part: f64| format!("{:.0} %", 100.0 * part);
        let times = |part: f64| format!("{part:.2}");
        vec![
            Row::new("roots, each refreshed twice", self.tenants.to_string()),
            Row::new(format!("all at once, with {} requests per second", self.per_s), format!("{} s", self.all_s)),
            Row::new("  releases per second during the refresh", format!("{:.1}", once.busy.per_s)),
            Row::new("  p50, p99 before it", quantiles(&once.before)),
            Row::new("  p50, p99 during it", quantiles(&once.busy)),
            Row::new("  p50, p99 after it", quantiles(&once.after)),
            Row::new("  processor time of all nodes for one root", format!("{} ms", self.root_cpu_ms)),
            Row::new(format!("{TURN} at a time, while an agent keeps requesting keys"), self.turns.len().to_string()),
            Row::new(
                "  releases per second, median turn",
                median(&self.turns, |turn| turn.busy.per_s, |rate| format!("{rate:.0}")),
            ),
            Row::new(
                "  relative to the rate without a refresh",
                median(&self.turns, DuringRefresh::remaining_rate, percent),
            ),
            Row::new("  p50, relative to that without a refresh", median(&self.turns, DuringRefresh::slowdown, times)),
        ]
    }
}

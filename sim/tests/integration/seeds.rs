//! Random scenarios: safety holds under faults, and the mesh recovers afterwards. `keymesh-sim sweep` runs more of
//! them.

use std::num::NonZero;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread;

use keymesh_sim::coverage::Coverage;
use keymesh_sim::kinds::{Frequency, INPUTS, SHARING_ACTS, STATEMENTS};
use keymesh_sim::run::run;
use keymesh_sim::scenario::{CommitteePlan, Disaster, Pins, Scenario};

fn small() -> Pins {
    Pins { virtual_minutes: Some(2), ..Pins::default() }
}

/// Runs the scenarios on all processors, each in a single thread.
fn all_come_right(seeds: Range<u64>) -> Coverage {
    let (next, coverage) = (AtomicU64::new(seeds.start), Mutex::new(Coverage::default()));
    let work = || {
        loop {
            let seed = next.fetch_add(1, Relaxed);
            if !seeds.contains(&seed) {
                return;
            }
            let report = run(Scenario::draw(seed, &small()));
            let again = format!("to reproduce: keymesh-sim run --seed {seed} --virtual-minutes 2");
            assert!(report.violations.is_empty(), "{again}\n{:#?}", report.violations);
            coverage.lock().expect("no run failed").add(&report.coverage);
        }
    };
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(2, NonZero::get) {
            scope.spawn(work);
        }
    });
    coverage.into_inner().expect("no run failed")
}

#[test]
fn the_mesh_recovers_from_random_scenarios() {
    let coverage = all_come_right(0..12);
    for (what, kinds) in [("statements", STATEMENTS), ("inputs", INPUTS), ("words on epochs", SHARING_ACTS)] {
        assert_eq!(coverage.missing(what, kinds, Frequency::Common), [], "these seeds lack {what}");
    }
    assert!(coverage.of("documents compared after a start with an archive") >= 20, "too few starts were checked");
}

/// The first loss leaves too few custodians for a usual quorum, so every later one could undo their reshare.
#[test]
fn no_key_is_lost_in_a_series_of_disasters() {
    use Disaster::*;
    let pins = Pins { nodes: Some(5), providers: Some(3), tenants: Some(1), byzantine: Some(0), ..Pins::default() };
    let disasters = vec![LoseCustodians, UseMasks, ReplaceRoot, LoseCommittee, LoseEverything];
    let mut scenario = Scenario { span: 0, late: 0, disasters, fleets: true, ..Scenario::draw(0, &pins) };
    let members: Vec<usize> = (0..5).collect();
    scenario.tenants[0].placed.clone_from(&members);
    scenario.tenants[0].committees = vec![CommitteePlan { members, threshold: 3, faults: 1 }];
    let report = run(scenario);
    assert_eq!(report.violations, [] as [String; 0]);
    for what in [
        "reshares without lost custodians",
        "roots with masks",
        "roots replaced",
        "committees recovered by holders",
        "backups restored",
        "restored states compared",
        "versions opened after a disaster",
        "former members that return",
        "own versions opened after a renewal",
    ] {
        assert!(report.coverage.of(what) > 0, "no {what}: {:#?}", report.timeline);
    }
}

#[test]
fn a_random_scenario_leads_to_the_same_run_every_time() {
    let hash = |seed| run(Scenario::draw(seed, &small())).hash;
    assert_eq!(hash(100), hash(100));
    assert_ne!(hash(100), hash(101));
}

#[test]
fn the_checks_accept_a_fenced_voter_and_the_intended_effects_of_a_restore() {
    for seed in [92, 179, 188] {
        let report = run(Scenario::draw(seed, &Pins::default()));
        assert!(report.violations.is_empty(), "seed {seed}: {:#?}", report.violations);
    }
}

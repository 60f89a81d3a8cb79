//! The scenarios whose rules only real processes, disks or devices can show. The others repeat rules that the core's
//! tests check in milliseconds; `just scenarios` runs all of them before a release.

use std::path::Path;

use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::packages;
use keymesh_testnet::report::Runner;
use keymesh_testnet::scenario;
use keymesh_testnet::testnet::{CaseSelection, Testnet};

/// Scenarios that run here.
const TESTED: &[&str] = &[
    "lost-audit",
    "altered-audit",
    "teams",
    "approvals",
    "copies",
    "evidence",
    "confidential",
    "keys-in-memory",
    "halt",
    "bastion",
    "copied-folder",
    "restore",
    "half-a-year",
    "turnover",
    "replace-root",
    "post-quantum",
    "clients",
    "logins",
    "tenant-file",
    "planned",
];

/// The other scenarios, each with the tests that check its rules.
const COVERED: &[(&str, &str)] = &[
    ("provider-only", "sim/tests/integration/provider_alone.rs"),
    ("custody-changes", "sim/tests/integration/epochs.rs"),
    ("custody-kills", "sim/tests/integration/faults.rs"),
    ("restored-backup", "sim/tests/integration/epochs.rs"),
    ("lying-custodian", "sim/tests/integration/liars.rs"),
    ("old-keys", "mesh/src/state/tests/blocks.rs"),
    ("lost-custodians", "testnet/tests/integration/operators/custodians.rs"),
    ("recovery", "sim/tests/integration/recovery.rs"),
    ("long-cut", "sim/tests/integration/seeds.rs"),
    ("pods", "testnet/src/scenario/logins.rs"),
    ("sealers", "node/server/src/node_key/tests.rs"),
    ("hardware-root", "mesh/src/leases/request/tests/hardware.rs"),
    ("upgrade", "testnet/tests/integration/operators/released.rs"),
    // `.ci/run` runs some of their cases.
    ("boot", ".ci/run"),
    ("first-boot", ".ci/run"),
    ("continuous-backup", ".ci/run"),
    ("volumes", ".ci/run"),
    ("workers", "testnet/src/scenario/volumes.rs"),
    ("packages", "testnet/tests/integration/quickstart.rs"),
    ("backup-units", "testnet/tests/integration/buckets.rs"),
    ("appliance", "appliance/src/config.rs"),
    ("confidential-image", "agent/src/image/measure.rs"),
];

fn assert_succeeds(name: &str) {
    assert_cases_succeed(name, &[]);
}

/// Runs these cases of a scenario, or the whole scenario if there are none.
fn assert_cases_succeed(name: &str, cases: &[&str]) {
    let scenario = scenario::find(name).expect("a scenario");
    for (program, package) in scenario.needs {
        packages::ensure(program, package).expect("installed, or can be");
    }
    let binaries = Binaries::build().expect("the programs");
    let mut net = Testnet::new(binaries, scenario.places, None).expect("a directory");
    // `keymesh-testnet run` runs the scenario in full.
    net.extent = CaseSelection::Sample;
    let mut runner = Runner::new(None).quiet();
    let chosen: Vec<String> = cases.iter().map(|case| (*case).to_owned()).collect();
    let (mut net, result) = match chosen.is_empty() {
        true => (scenario.run)(net, &mut runner),
        false => (scenario.run_cases)(net, &mut runner, &chosen),
    };
    if let Err(failed) = result {
        net.keep_folder();
        panic!("{name}: {failed}; logs, commands and data are in {}", net.dir.display());
    }
}

#[test]
fn audit_records_of_a_lost_disk_are_shown_from_copies() {
    assert_succeeds("lost-audit");
}

#[test]
fn jobs_log_in_with_their_issuers_tokens() {
    assert_succeeds("logins");
}

#[test]
fn a_ci_applies_its_file_around_a_change_by_hand_and_a_revocation() {
    assert_succeeds("tenant-file");
}

#[test]
fn altered_audit_logs_are_detected() {
    assert_succeeds("altered-audit");
}

#[test]
fn a_team_manages_its_own_namespace() {
    assert_succeeds("teams");
}

#[test]
fn a_machine_waits_for_approvals_and_one_denial_outweighs_them() {
    assert_succeeds("approvals");
}

#[test]
fn copied_machines_are_distinguished_from_moved_ones() {
    assert_succeeds("copies");
}

#[test]
fn machines_of_all_clouds_prove_their_identity() {
    assert_succeeds("evidence");
}

#[test]
fn only_confidential_machines_with_the_right_software_get_the_key() {
    assert_succeeds("confidential");
}

#[test]
fn no_key_stays_in_the_memory_of_nodes_agents_and_gateways() {
    assert_succeeds("keys-in-memory");
}

#[test]
fn admins_stop_all_releases_in_an_emergency() {
    assert_succeeds("halt");
}

#[test]
fn custodians_behind_firewalls_serve_machines_in_clouds() {
    if nix::unistd::geteuid().is_root() {
        assert_succeeds("bastion");
    } else {
        eprintln!("skipped: this test needs root");
    }
}

#[test]
fn copies_of_a_running_nodes_directory_open() {
    assert_succeeds("copied-folder");
}

#[test]
fn a_mesh_continues_on_restored_nodes() {
    assert_succeeds("restore");
}

#[test]
fn several_people_run_a_mesh_for_half_a_year() {
    assert_succeeds("half-a-year");
}

#[test]
fn retired_machines_stay_revoked_with_and_without_archives() {
    assert_succeeds("turnover");
}

#[test]
fn protected_keys_survive_reshares_and_a_disaster() {
    assert_succeeds("post-quantum");
}

#[test]
fn keys_move_from_a_compromised_root_under_load() {
    assert_succeeds("replace-root");
}

#[test]
fn clients_of_other_products_use_keys_until_they_are_revoked() {
    assert_succeeds("clients");
}

#[test]
fn a_planned_mesh_survives_what_its_plan_says_and_no_more() {
    assert_cases_succeed("planned", &["own-halls"]);
}

#[test]
fn every_scenario_runs_here_or_names_the_tests_of_its_rules() {
    let mut listed: Vec<&str> = TESTED.iter().copied().chain(COVERED.iter().map(|(name, _)| *name)).collect();
    let mut all: Vec<&str> = scenario::ALL.iter().map(|scenario| scenario.name).collect();
    listed.sort_unstable();
    all.sort_unstable();
    assert_eq!(listed, all);
    for (name, tests) in COVERED {
        assert!(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(tests).exists(), "{name}: {tests}");
    }
}

//! The command line rejects invalid arguments and files with exit code 2, and ends a failed check with 1.

use std::process::{Command, Output};

fn sim(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_keymesh-sim")).args(arguments).output().expect("the program runs")
}

fn refused(arguments: &[&str], says: &str) {
    let output = sim(arguments);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{arguments:?}: {errors}");
    assert!(errors.contains(says), "{arguments:?}: {errors}");
}

#[test]
fn empty_and_invalid_ranges_are_rejected() {
    refused(&["sweep", "--seeds", "5..5"], "larger");
    refused(&["sweep", "--seeds", "5"], "A..B");
    refused(&["sweep"], "--seeds");
}

#[test]
fn unknown_mutants_are_rejected_with_a_list_of_valid_names() {
    refused(&["sweep", "--mutant", "no-such"], "ack-before-fsync");
    refused(&["sweep", "--mutant", "all", "--nodes", "5"], "cannot be used with");
}

#[cfg(not(feature = "mutants"))]
#[test]
fn a_build_without_mutants_explains_how_to_enable_them() {
    refused(&["sweep", "--mutant", "all"], "--features mutants");
}

#[test]
fn missing_and_invalid_traces_are_rejected_by_name() {
    let foreign = concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml");
    for command in ["replay", "explain", "shrink"] {
        refused(&[command, "no-such-file"], "no-such-file");
        refused(&[command, foreign], "line 1: not a keymesh trace");
    }
}

#[test]
fn a_sweep_fails_for_missing_kinds_only_on_request() {
    let without_runs = ["sweep", "--seeds", "0..1", "--minutes", "0", "--rare-acts"];
    assert_eq!(sim(&without_runs).status.code(), Some(0));
    let output = sim(&[&without_runs[..], &["--all-kinds"]].concat());
    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&output.stdout).contains("VoteTransfer"));
    refused(&["sweep", "--seeds", "0..1", "--all-kinds"], "--rare-acts");
}

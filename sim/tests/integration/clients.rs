//! The real clients keep I11 and I12 while a node lies to them, and the oracle notices if they leave out a check.

use keymesh_sim::clients::{self, Lie};
use keymesh_sim::run::Report;

fn story(seed: u64, steps: usize, lie: Option<Lie>) -> Report {
    clients::run(seed, steps, lie).unwrap_or_else(|panic| panic!("seed {seed}: {panic}"))
}

fn passes(seed: u64, steps: usize, lie: Option<Lie>) -> Report {
    let report = story(seed, steps, lie);
    assert!(report.violations.is_empty(), "seed {seed}, {lie:?}: {:?}\n{:#?}", report.violations, report.timeline);
    report
}

#[test]
fn one_node_deceives_neither_machines_nor_admins() {
    let coverage = passes(1, 25, None).coverage;
    assert!(coverage.of("clients: keys accepted") > 0 && coverage.of("clients: operations done") > 0, "{coverage:?}");
}

/// A client that reads a clock or randomness other than through its platform sends other bytes each time.
#[test]
fn a_seed_defines_every_request_of_the_clients() {
    assert_eq!(passes(0, 8, None).hash, passes(0, 8, None).hash);
}

#[test]
fn endless_pages_stop_no_operation() {
    passes(0, 4, Some(Lie::EndlessPages));
}

#[test]
fn false_parents_stop_no_operation() {
    passes(0, 4, Some(Lie::FalseParents));
}

#[test]
fn clients_notice_or_outlast_a_gap_in_any_list() {
    passes(0, 12, Some(Lie::Gap));
}

/// With seed 1, the provider drops the second element of each list, and so the customer's committee.
#[test]
fn a_provider_whose_nodes_all_lie_gets_no_key_for_itself() {
    let report = clients::hosted::run(1).expect("no panic");
    assert!(report.violations.is_empty(), "{:?}\n{:#?}", report.violations, report.timeline);
    assert!(report.timeline.iter().any(|(_, line)| line.contains("`committees`")), "{:#?}", report.timeline);
    assert!(report.coverage.of("clients: operations done") > 0, "{:?}", report.coverage);
}

#[test]
fn a_rotation_continues_after_a_crash() {
    let report = clients::crash_rotations(0, (1..).step_by(7)).expect("no panic");
    assert_eq!(report.violations, Vec::<String>::new());
    assert!(report.coverage.of("clients: crashes of admins") >= 3, "{:?}", report.coverage);
}

#[test]
fn a_suspension_reads_only_the_records_of_its_key() {
    let read =
        |others| clients::consider_suspension(0, others).expect("no panic").coverage.of("clients: audit records read");
    let [few, many] = [0, 5].map(read);
    assert!(few > 0 && few == many, "{few} and {many} records");
}

#[test]
fn an_approver_signs_only_for_the_machine_that_waits() {
    assert_eq!(passes(0, 2, Some(Lie::FalseRequest)).coverage.of("clients: approvals"), 2);
}

#[test]
fn half_a_year_passes_with_the_real_operations() {
    let report = clients::half_a_year::run(0).expect("no panic");
    assert!(report.violations.is_empty(), "{:?}\n{:#?}", report.violations, report.timeline);
    assert!(report.coverage.of("clients: crashes of admins") > 0, "{:?}", report.coverage);
}

#[test]
fn admins_and_a_ci_that_race_apply_whole_files_with_the_effects_shown() {
    let report = clients::races::run(0, 3).expect("no panic");
    assert!(report.violations.is_empty(), "{:?}\n{:#?}", report.violations, report.timeline);
    assert!(report.coverage.of("clients: effects that happened as shown") > 0, "{:?}", report.coverage);
}

#[test]
fn a_seed_defines_the_order_in_which_clients_take_turns() {
    let hash = || clients::races::run(1, 1).expect("no panic").hash;
    assert_eq!(hash(), hash());
}

#[test]
fn one_node_neither_deceives_nor_stops_the_machines_of_a_fleet() {
    let report = clients::fleets::run(0, 10).expect("no panic");
    assert!(report.violations.is_empty(), "{:?}\n{:#?}", report.violations, report.timeline);
    for what in ["a machine adds a version", "crashes of machines"] {
        assert!(report.coverage.of(&format!("clients: {what}")) > 0, "{:?}", report.coverage);
    }
}

#[cfg(feature = "client-mutants")]
#[test]
fn every_mutant_of_the_clients_is_detected() {
    use keymesh_client::mutant::{Mutant, activate};

    let is_detected = |mutant: &Mutant| {
        let lie = Some(match mutant {
            Mutant::OneLesseeEnough | Mutant::ClassNotChecked | Mutant::NoSecondAttempt => Lie::InventedKey,
            Mutant::RootNotChecked => Lie::InventedRoot,
            Mutant::CommitteeNotChecked => Lie::OwnCommittee,
            Mutant::FirstNamesakeChosen => Lie::Namesake,
            Mutant::OneCustodianEnough => Lie::FalsePublics,
            Mutant::SnapshotNotCompared => Lie::OldState,
            Mutant::EntryPagesNotLimited | Mutant::StatementPagesNotLimited => Lie::EndlessPages,
            Mutant::InvalidDocumentEnds => Lie::InvalidDocument,
            Mutant::OneAcknowledgementEnough => Lie::FalseAcknowledgement,
            Mutant::ParentsNotConfirmed => Lie::FalseParents,
            Mutant::OneClockEnough => Lie::FalseTime,
            Mutant::RequestNotConfirmed => Lie::FalseRequest,
            other => panic!("no lie is meant for {other:?}"),
        });
        activate(Some(*mutant));
        let found = (0..50).find_map(|seed| Some((seed, story(seed, 6, lie).violations.into_iter().next()?)));
        activate(None);
        println!("{mutant:?}: {found:?}");
        // A story that also fails without the mutant proves nothing.
        found.is_some_and(|(seed, _)| {
            let violations = story(seed, 6, lie).violations;
            violations.iter().for_each(|violation| println!("  without the mutant: {violation}"));
            violations.is_empty()
        })
    };
    let missed: Vec<Mutant> = Mutant::ALL.into_iter().filter(|mutant| !is_detected(mutant)).collect();
    assert_eq!(missed, []);
}

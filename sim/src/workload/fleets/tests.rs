//! Short stories on a calm network. They show that the acts take effect, and that the checks detect the mutants of fleets.

use keymesh_wire::body::{Body, KeyState, KeyVote, NewFleet, RootReplacement, WrappedVersion};
use keymesh_wire::ids::{RootId, StatementId, VersionId};
use keymesh_wire::reason::Reason;
use keymesh_wire::sign::signature_cache;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::{Millis, WallTime};

use super::impostors::Flaw;
use super::members::Member;
use super::thieves::Forgery;
use crate::agents::Agent;
use crate::cloud;
use crate::workload::Run;
use crate::workload::tests::calm_run;

/// Runs a story in which the first machine is in the fleet `web` and has a key. Returns the violations.
fn violations_of(story: impl FnOnce(&mut Run)) -> Vec<String> {
    let _remembered = signature_cache::scope();
    let mut run = calm_run();
    run.begin_fleets();
    story(&mut run);
    run.world.check_states();
    run.world.violations().to_vec()
}

fn passes(story: impl FnOnce(&mut Run)) {
    assert_eq!(violations_of(story), [] as [String; 0]);
}

/// Asserts that an act leads to an event of the coverage.
fn leads_to(run: &mut Run, event: &str, act: impl FnOnce(&mut Run)) {
    let before = run.world.monitor.coverage.of(event);
    act(run);
    run.pass(1_000);
    let coverage = &run.world.monitor.coverage;
    assert!(coverage.of(event) > before, "no {event}: {coverage:?} {:#?}", run.world.violations());
}

fn is_refused(run: &mut Run, reason: Reason, act: impl FnOnce(&mut Run)) {
    leads_to(run, &format!("refused in fleets: {}", reason.code()), act);
}

fn decide(run: &mut Run, body: &Body) -> StatementId {
    let id = run.decide(0, run.document(), body).expect("a calm network");
    run.pass(2_000);
    id
}

fn limit_to_one(run: &mut Run) {
    let fleet = NewFleet { hourly: 1, term: Millis::seconds(60), ..cloud::fleet("web", "web", run.fleet_keyring()) };
    decide(run, &Body::SetFleet(fleet));
}

fn rotate(run: &mut Run) {
    run.generate_version(0, 0, run.own_key(0, 1));
}

/// Replaces the root in use by this one, or by a new one. Returns the replaced root.
fn replace_root(run: &mut Run, by: Option<RootId>) -> RootId {
    let by = by.unwrap_or_else(|| decide(run, &Body::ProposeRoot(run.root_spec(0))).into());
    let root = run.tenants[0].root.replace(by).expect("a root");
    run.wait_for("the root is live", |run| run.knows_root(0, 0)).expect("a calm network");
    decide(run, &Body::ReplaceRoot(RootReplacement { root, by }));
    root
}

#[test]
fn each_impostor_is_refused_for_its_own_flaw() {
    passes(|run| {
        for (flaw, reason) in [
            (Flaw::Replayed, Reason::TokenAudience),
            (Flaw::OtherAccount, Reason::FleetAccount),
            (Flaw::OtherRole, Reason::TokenClaim),
            (Flaw::OtherIssuer, Reason::TokenInvalid),
            (Flaw::EarlierKey, Reason::TokenKey),
            (Flaw::OldToken, Reason::TokenTime),
            (Flaw::OldLaunch, Reason::FleetTooLate),
            (Flaw::SecondKey, Reason::Reinstalled),
            (Flaw::OtherFleet, Reason::OtherLauncher),
        ] {
            is_refused(run, reason, |run| run.apply_with(0, 0, flaw));
        }
        is_refused(run, Reason::NotOwner, |run| run.generate_version(0, 1, run.own_key(0, 1)));
        is_refused(run, Reason::OtherInstance, |run| run.clone_member(0, 0));
    });
}

const CONTRIBUTED: &str = "contributions to blind releases";

fn boot(run: &mut Run) {
    let receipt = keymesh_wire::request::Receipt::after(None, "disk", "original", [1; 16]);
    run.request_key(0, 0, run.own_key(0, 1), receipt);
}

#[test]
fn a_snapshot_gets_nothing_and_does_not_hold_its_machine() {
    passes(|run| {
        let before = run.world.monitor.coverage.of(CONTRIBUTED);
        Forgery::ALL
            .into_iter()
            .for_each(|forgery| leads_to(run, "requests of snapshots", |run| run.use_snapshot(0, 0, forgery)));
        assert_eq!(run.world.monitor.coverage.of(CONTRIBUTED), before);
        leads_to(run, CONTRIBUTED, boot);
        assert!(run.tenant_at(0).expect("the tenant").histories.values().all(|history| history.forks.is_empty()));
        run.waive_proof(0).expect("a calm network");
        leads_to(run, CONTRIBUTED, |_| ());
    });
}

#[test]
fn members_boot_in_a_partition_with_restarted_nodes_and_an_unreachable_issuer() {
    passes(|run| {
        run.world.issuer.blocked.extend(0..run.world.machines());
        run.world.restart_all();
        run.world.cut(&[4]);
        run.pass(30_000);
        leads_to(run, CONTRIBUTED, boot);
    });
}

#[test]
fn limits_are_reached_and_ended_machines_return() {
    passes(|run| {
        limit_to_one(run);
        is_refused(run, Reason::FleetLimit, |run| run.launch(0, "web"));
        (0..3).for_each(|_| leads_to(run, "own versions added", rotate));
        is_refused(run, Reason::VersionLimit, rotate);
        leads_to(run, "former members that return", Run::end_members);
        assert_eq!(run.world.monitor.coverage.of("own versions opened after a renewal"), 5);
    });
}

#[test]
fn a_machine_that_waited_for_the_limit_enrols_after_its_first_hour_and_a_restart() {
    passes(|run| {
        limit_to_one(run);
        let (member, launched) = (run.fleets.members.len(), WallTime(run.world.time().0 - 3_590_000));
        let vm = cloud::Vm { launched, ..run.new_vm("web") };
        let agent = Agent::new(vm, &mut run.world.rng);
        run.fleets.members.push(Member { agent, is_stopped: false, is_waived: false, last_version: None });
        is_refused(run, Reason::FleetLimit, |run| run.renew(0, member));
        run.world.restart_all();
        run.pass(30_000);
        let fleet = cloud::fleet("web", "web", run.fleet_keyring());
        decide(run, &Body::SetFleet(fleet));
        leads_to(run, "memberships confirmed", |run| run.renew(0, member));
    });
}

#[test]
fn an_own_version_survives_the_return_to_an_earlier_root() {
    passes(|run| {
        let first = replace_root(run, None);
        leads_to(run, "own versions added", rotate);
        replace_root(run, Some(first));
        assert_eq!(run.tenant_at(0).expect("the tenant").keys[&run.own_key(0, 1)].versions.len(), 2);
        assert_eq!(run.check_members(0), Ok(()));
    });
}

/// Admins replace a root because its custodians may be compromised. A new disk must not get a version that those know (I12).
#[test]
fn the_custodians_of_a_replaced_root_cannot_add_the_newest_version() {
    passes(|run| {
        let key = run.own_key(0, 1);
        let real = run.facts_at(0).expect("the tenant").own_versions[&key][0].vote.clone();
        replace_root(run, None);
        let version = WrappedVersion { version: VersionId::from_bytes([7; 16]), ..real.version.clone() };
        let body = Body::VoteKey(Box::new(KeyVote { version, time: run.world.time(), ..real }));
        let sign = |node: usize| {
            let (parents, identity) = (run.world.heads(0, run.document()), &run.world.node(node).identity);
            CheckedStatement::sign(&body, Some(run.document()), parents, run.world.time(), identity).expect("a vote")
        };
        run.submit_all(0, &[1, 2, 3, 4].map(sign)).expect("the votes are valid");
        let known = &run.tenant_at(0).expect("the tenant").keys[&key];
        assert_eq!((known.versions.len(), known.newest().map(|newest| &newest.wrapped)), (2, Some(&real.version)));
    });
}

#[test]
fn a_wanted_key_is_not_erased_for_lack_of_use() {
    passes(|run| {
        let keys = [0, 1].map(|member| run.own_key(member, 1));
        let states = |run: &mut Run| {
            run.pass(3_000);
            keys.map(|key| run.tenant_at(0).expect("the tenant").keys[&key].state)
        };
        keys.iter().for_each(|key| _ = run.destroy_unused(0, *key).expect("a calm network"));
        assert_eq!(states(run), [KeyState::Destroyed; 2]);
        run.renew(0, 0);
        assert_eq!(states(run), [KeyState::Suspended, KeyState::Destroyed]);
        run.claim_without_proof(0, 0, keys[1]);
        assert_eq!(states(run), [KeyState::Suspended; 2]);
    });
}

/// Runs the story of a moving disk with other random faults for each seed.
fn move_disk(seed: u64) -> Vec<String> {
    violations_of(|run| {
        (0..seed).for_each(|_| _ = run.place(2));
        match run.move_disk(0, seed % 2 == 1) {
            Ok(()) => assert!(run.world.monitor.model.kinds_in_effect(0, &run.document()).contains("VoteTransfer")),
            Err(violation) => run.world.violation(violation),
        }
    })
}

#[test]
fn one_machine_with_the_disk_inherits_the_key_despite_copies_and_partitions() {
    (0..2).for_each(|seed| assert_eq!(move_disk(seed), [] as [String; 0], "seed {seed}"));
}

#[cfg(feature = "mutants")]
#[test]
fn a_transfer_from_a_running_owner_is_detected() {
    use keymesh_mesh::mutant::{Mutant, with};

    let violations = with(Some(Mutant::NewsIgnored), || move_disk(0));
    assert!(violations.first().is_some_and(|first| first.contains("I5")), "{violations:#?}");
}

#[cfg(feature = "mutants")]
#[test]
fn the_mutants_of_fleets_are_detected() {
    use keymesh_mesh::mutant::{Mutant, with};

    let story = |run: &mut Run| {
        limit_to_one(run);
        run.launch(0, "web");
        run.pass(180_000);
        run.world.cut(&[0]);
        run.renew(0, 0);
        run.pass(1_000);
        run.world.check_states();
        run.world.heal();
        run.end_members();
    };
    passes(story);
    for (mutant, check) in [
        (Mutant::HourlyLimitIgnored, "hourly limit"),
        (Mutant::OneVoteRenews, "ends of memberships"),
        (Mutant::FormerMemberUnbound, "bindings"),
    ] {
        let violations = with(Some(mutant), || violations_of(story));
        assert!(violations.first().is_some_and(|first| first.contains(check)), "{mutant}: {violations:#?}");
    }
}

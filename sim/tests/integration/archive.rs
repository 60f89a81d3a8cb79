//! Nodes move the past to their archives, and decide as if they had kept it in memory.

use std::process::Command;

use keymesh_entries::custody::custody_proof;
use keymesh_entries::excerpts::inbox::InboxExcerpt;
use keymesh_mesh::state::Document;
use keymesh_sim::agents::{Agent, Instance};
use keymesh_sim::fixture::Fixture;
use keymesh_sim::world::Plan;
use keymesh_wire::body::{Body, Forgetting, Person, Role, RoleGrant, Scope};
use keymesh_wire::ids::StatementId;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::Millis;

use crate::ready_mesh::{LEASE, ReadyMesh};

/// Returns a mesh whose agent is revoked and forgotten, and the revocation, which some nodes have only in their archives.
fn with_retired_agent(seed: u64) -> (ReadyMesh, StatementId) {
    let mut mesh = ReadyMesh::on(Fixture::at_level_3(seed, Plan::calm(5), 3, 1), LEASE);
    let denial = mesh.fixture.revoke(0, &mesh.agent);
    mesh.fixture.admins_submit(0, &Body::ForgetInstances(Forgetting::After(Some(Millis::seconds(1)))));
    for name in ["one", "other"] {
        mesh.fixture.world.run(3_000);
        let principal = Agent::new(Instance::A1, &mut mesh.fixture.world.rng).id();
        let role = RoleGrant { principal, name: name.into(), role: Role::Auditor, scope: Scope::Tenant };
        mesh.fixture.admins_submit(0, &Body::Grant(role));
    }
    mesh.fixture.world.run(3_000);
    assert!(mesh.settle());
    let states = || (0..5).map(|node| mesh.fixture.state(node));
    assert!(states().all(|state| state.enrolments.is_empty() && state.denial(&denial).is_some()));
    assert!(states().any(|state| state.denials.is_empty() && state.tickets.is_empty()), "no node has retired it");
    (mesh, denial)
}

#[test]
fn a_retired_machine_stays_revoked_through_restarts_until_admins_lift_the_revocation() {
    let (mut mesh, denial) = with_retired_agent(1);
    // In five starts, each node also loses its archive once, and changes how it folds.
    for _ in 0..5 {
        mesh.fixture.world.restart_all();
        mesh.fixture.world.run(2_000);
        let Fixture { world, tenant, launcher, .. } = &mut mesh.fixture;
        let successor = Agent::new(Instance::A1, &mut world.rng);
        world.enrol(1, *tenant, &successor, launcher);
        world.run(1_000);
        assert!((0..5).all(|node| mesh.fixture.state(node).enrolments.is_empty() && mesh.release(node).is_err()));
    }
    mesh.fixture.admins_submit(0, &Body::Lift(vec![denial]));
    mesh.fixture.world.run(3_000);
    mesh.fixture.world.restart_all();
    mesh.fixture.world.run(2_000);
    mesh.assert_recovers();
}

#[test]
fn retired_machines_return_when_admins_stop_forgetting_them() {
    let (mut mesh, denial) = with_retired_agent(2);
    mesh.fixture.admins_submit(0, &Body::ForgetInstances(Forgetting::After(None)));
    mesh.fixture.world.run(3_000);
    assert!(mesh.settle());
    for state in (0..5).map(|node| mesh.fixture.state(node)) {
        assert!(state.claim_of(&mesh.agent.id()).is_some() && state.denials.contains_key(&denial));
    }
    mesh.assert_sound();
}

#[test]
fn changes_of_admins_survive_starts_from_the_archive() {
    let (mut mesh, _) = with_retired_agent(3);
    let [carol, dave] = ["carol", "dave"].map(|name| Person {
        principal: Agent::new(Instance::A1, &mut mesh.fixture.world.rng).id(),
        name: name.into(),
    });
    let changes = [Body::AddAdmin(carol.clone()), Body::AddAdmin(dave.clone())];
    for change in &changes {
        mesh.fixture.admins_submit(0, change);
        mesh.fixture.world.run(3_000);
    }
    // Two of four admins are no majority, so this stays a proposal. It would take effect for a node that forgot the new admins.
    mesh.fixture.admins_submit(0, &Body::AddAdmin(Person { principal: mesh.agent.id(), name: "eve".into() }));
    for _ in 0..5 {
        // Further blocks make the nodes write checkpoints.
        for _ in 0..4 {
            let principal = Agent::new(Instance::A1, &mut mesh.fixture.world.rng).id();
            let role = RoleGrant { principal, name: "auditor".into(), role: Role::Auditor, scope: Scope::Tenant };
            mesh.fixture.admins_submit(0, &Body::Grant(role));
            mesh.fixture.world.run(2_000);
        }
        mesh.fixture.world.restart_all();
        mesh.fixture.world.run(2_000);
        for admins in (0..5).map(|node| &mesh.fixture.state(node).admins) {
            assert!(admins.len() == 4 && admins.contains_key(&carol.principal) && admins.contains_key(&dave.principal));
        }
    }
    mesh.assert_sound();
}

/// Checks that a response stays the same while nodes archive, restart, and evaluate everything again.
fn assert_same_response<T: PartialEq>(seed: u64, response: impl Fn(&Document) -> T) {
    let (mut mesh, _) = with_retired_agent(seed);
    mesh.fixture.admin_submits(0, &Body::AddAdmin(Person { principal: mesh.agent.id(), name: "eve".into() }));
    mesh.fixture.world.run(100);
    let at = |fixture: &Fixture, node| response(fixture.world.document(node, fixture.document()).expect("held"));
    let expected = at(&mesh.fixture, 0);
    for start in 0..5 {
        for _ in 0..4 {
            let principal = Agent::new(Instance::A1, &mut mesh.fixture.world.rng).id();
            let role = RoleGrant { principal, name: "auditor".into(), role: Role::Auditor, scope: Scope::Tenant };
            mesh.fixture.admins_submit(0, &Body::Grant(role));
            mesh.fixture.world.run(2_000);
        }
        assert!(mesh.settle());
        (0..5).for_each(|node| assert!(at(&mesh.fixture, node) == expected, "node {node} after {start} starts"));
        mesh.fixture.world.restart_all();
        mesh.fixture.world.run(2_000);
    }
}

#[test]
fn the_inbox_has_the_signatures_of_proposals_that_are_older_than_the_archive() {
    assert_same_response(4, |document| {
        let [proposal] = &InboxExcerpt::of(document).proposals[..] else { panic!("one proposal waits") };
        CheckedStatement::from_bytes(&proposal.envelope).expect("a signed statement").id()
    });
}

#[test]
fn the_proof_of_custody_is_complete_after_a_node_has_read_its_archive_back() {
    assert_same_response(5, custody_proof);
}

/// Runs `keymesh-sim decade`, and returns the numbers in each line that has some.
fn decade(arguments: &[&str]) -> Vec<Vec<usize>> {
    let output =
        Command::new(env!("CARGO_BIN_EXE_keymesh-sim")).arg("decade").args(arguments).output().expect("it runs");
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{printed}{}", String::from_utf8_lossy(&output.stderr));
    let numbers = |line: &str| line.split_whitespace().filter_map(|word| word.parse().ok()).collect::<Vec<usize>>();
    printed.lines().map(numbers).filter(|numbers| !numbers.is_empty()).collect()
}

#[test]
fn a_company_lives_through_a_year_with_a_new_node() {
    let [year] = &decade(&["--years", "1", "--machines", "4", "--changes", "1"])[..] else { panic!("one year") };
    assert_eq!(year[..3], [1, 48 * 4, 52]);
}

#[test]
fn dead_objects_cost_less_memory_than_live_ones() {
    let bytes = decade(&["--objects", "1"]).concat();
    let [live_machine, retired_machine, live_key, destroyed_key] = bytes[..] else { panic!("{bytes:?}") };
    assert!(live_machine < 2000 && retired_machine < 200 && live_key < 1000 && destroyed_key < 200, "{bytes:?}");
}

#[test]
fn only_the_keys_of_a_fleet_stay_in_memory() {
    let [_, first, _, _, last, ended, destroyed] = &decade(&["--fleet", "1"])[..] else { panic!("seven rows") };
    assert_eq!(
        [&first[..3], &last[..3], &ended[..3], &destroyed[..3]],
        [[91, 35, 91], [364, 35, 364], [364, 0, 364], [364, 0, 0]]
    );
}

//! Leases, releases and revocations, with and without a partition.

use crate::ready_mesh::{LEASE, ReadyMesh, enrolled};
use keymesh_mesh::custody::message::{LeaseRequest, RefusalCode, Verdict};
use keymesh_mesh::custody::partial::decide_lease;
use keymesh_mesh::replica::Rises;
use keymesh_mesh::state::TenantState;
use keymesh_sim::agents::{Agent, Instance};
use keymesh_sim::fixture::{Fixture, POLICY};
use keymesh_sim::world::{Denied, Plan};
use keymesh_wire::audit::Outcome;
use keymesh_wire::body::{Body, NewPolicy, Scope};
use keymesh_wire::envelope::Verified;
use keymesh_wire::ids::RequestId;
use keymesh_wire::suite::Suite;
use keymesh_wire::time::Millis;

fn is_refused(result: &Result<Vec<u8>, Denied>) -> bool {
    matches!(result, Err(Denied::Refused(_)))
}

#[test]
fn every_lessee_releases_the_planted_key_and_records_it_first() {
    let mut mesh = ReadyMesh::new(1, Plan::calm(5));
    for node in 0..5 {
        assert_eq!(mesh.release(node).as_deref(), Ok(&mesh.leased.data[..]), "n{}", node + 1);
        let last = mesh.fixture.world.node(node).disk.audit().last().expect("a record");
        assert_eq!(last.outcome, keymesh_wire::audit::Outcome::Allowed);
        assert_eq!(last.key, Some(mesh.leased.id));
    }
    assert!(mesh.fixture.converge());
    let lessees = mesh.fixture.state(0).keyrings[&mesh.volumes].lessees().len();
    assert_eq!(lessees, 5, "all lessees must be recorded as readers of the generation");
    mesh.assert_sound();
}

#[test]
fn used_leases_are_renewed_and_unused_ones_end() {
    let mut mesh = ReadyMesh::new(2, Plan::calm(5));
    for _ in 0..40 {
        mesh.fixture.world.run(1_000);
        assert!(mesh.release(0).is_ok());
    }
    let grants = |mesh: &ReadyMesh| {
        let audit = mesh.fixture.world.node(1).disk.audit();
        audit.iter().filter(|record| record.kind == keymesh_wire::audit::AuditKind::LeasePartial).count()
    };
    let used = grants(&mesh);
    assert!((5..=14).contains(&used), "{used} requests in four lease times");
    mesh.fixture.world.run(16_000);
    let leases = |mesh: &ReadyMesh| mesh.fixture.world.node(0).view().expect("running").leases.len();
    assert_eq!(leases(&mesh), 0, "the secret of an unused lease must be gone");
    mesh.assert_sound();
}

#[test]
fn instances_in_another_zone_or_with_an_unknown_launcher_are_refused() {
    let mut mesh = ReadyMesh::new(3, Plan::calm(5));
    let tenant = mesh.fixture.tenant;
    let elsewhere = enrolled(&mut mesh.fixture, Instance::B1);
    let refused = mesh.fixture.world.release_now(2, tenant, &elsewhere, mesh.leased.id).map(|_| ());
    assert!(matches!(&refused, Err(Denied::Refused(reason)) if reason.contains("permit")), "{refused:?}");

    let intruder = Agent::new(Instance::A2, &mut mesh.fixture.world.rng);
    let stranger = keymesh_sim::people::Signer::new("eve", &mut mesh.fixture.world.rng);
    let handle = mesh.fixture.world.enrol(0, tenant, &intruder, &stranger);
    mesh.fixture.world.run(2_000);
    assert_eq!(mesh.fixture.world.gathered(handle).len(), 5);
    let told_no = |verdict: &Verdict| matches!(verdict, Verdict::No(_));
    assert!(mesh.fixture.world.gathered(handle).iter().all(|(_, verdict)| told_no(verdict)));
    let refused = mesh.fixture.world.release_now(2, tenant, &intruder, mesh.leased.id).map(|_| ());
    assert!(matches!(refused, Err(Denied::Refused(_))));

    // A second key for the first instance does not affect the first key.
    let clone = Agent::new(Instance::A1, &mut mesh.fixture.world.rng);
    let handle = mesh.fixture.world.enrol(0, tenant, &clone, &mesh.fixture.launcher);
    mesh.fixture.world.run(2_000);
    assert!(mesh.fixture.world.gathered(handle).iter().all(|(_, verdict)| told_no(verdict)));
    assert!(mesh.release(4).is_ok());
    mesh.assert_sound();
}

#[test]
fn a_revocation_is_refused_by_every_node_that_knows_it() {
    let mut mesh = ReadyMesh::new(4, Plan::calm(5));
    assert!(mesh.release(3).is_ok());
    mesh.fixture.revoke(0, &mesh.agent);
    assert!(is_refused(&mesh.release(0)), "the node that received the revocation must refuse at once");
    assert!(mesh.fixture.converge());
    for node in 0..5 {
        assert!(is_refused(&mesh.release(node)));
        let denial = mesh.fixture.state(node).denials.values().next().expect("known").clone();
        assert!(denial.effective && denial.missing.is_empty());
    }
    mesh.assert_sound();
}

#[test]
fn a_disconnected_lessee_stops_within_one_lease_time_after_a_revocation() {
    let mut mesh = ReadyMesh::new(5, Plan::calm(5));
    assert!(mesh.release(4).is_ok());
    assert!(mesh.release(0).is_ok());
    mesh.fixture.world.cut(&[4]);
    mesh.fixture.world.run(100);
    mesh.fixture.revoke(0, &mesh.agent);
    let id = *mesh.fixture.state(0).denials.keys().next().expect("known");
    let effective = mesh.fixture.world.run_until(5_000, |world| {
        world.tenant(0, mesh.fixture.tenant).is_some_and(|state| state.denials[&id].effective)
    });
    assert!(effective, "four of five hold it, so every quorum contains a holder");
    let began = mesh.fixture.world.at();
    assert_eq!(mesh.fixture.state(0).denials[&id].missing.len(), 1);
    assert!(is_refused(&mesh.release(0)));
    assert!(mesh.release(4).is_ok(), "the disconnected lessee still has a valid lease");
    let mut last = 0;
    while mesh.fixture.world.at() < began + 2 * LEASE.0 {
        mesh.fixture.world.run(500);
        if mesh.release(4).is_ok() {
            last = mesh.fixture.world.at();
        }
    }
    assert!(last > began && last <= began + LEASE.0, "served {} ms after the revocation was effective", last - began);
    assert_eq!(mesh.release(4), Err(Denied::NoLease), "its lease has ended and cannot be renewed");
    mesh.fixture.world.heal();
    assert!(mesh.fixture.converge());
    assert!(is_refused(&mesh.release(4)));
    assert!(mesh.fixture.state(4).denials[&id].missing.is_empty());
    mesh.assert_sound();
}

#[test]
fn the_majority_continues_to_serve_while_one_node_is_disconnected() {
    let mut mesh = ReadyMesh::new(6, Plan::calm(5));
    mesh.fixture.world.cut(&[4]);
    for _ in 0..30 {
        mesh.fixture.world.run(1_000);
        assert!(mesh.release(0).is_ok());
    }
    mesh.fixture.world.heal();
    assert!(mesh.fixture.converge());
    mesh.assert_sound();
}

#[test]
fn a_revocation_in_a_minority_stays_pending_until_the_partition_heals() {
    let mut mesh = ReadyMesh::new(7, Plan::calm(5));
    mesh.fixture.world.cut(&[3, 4]);
    mesh.fixture.world.run(100);
    mesh.fixture.revoke(4, &mesh.agent);
    mesh.fixture.world.run(5_000);
    let denial = mesh.fixture.state(4).denials.values().next().expect("known").clone();
    assert!(!denial.effective);
    let missing: Vec<_> = denial.missing.iter().filter_map(|node| mesh.fixture.world.index_of(node)).collect();
    let mut missing = missing;
    missing.sort_unstable();
    assert_eq!(missing, [0, 1, 2]);
    assert!(is_refused(&mesh.release(3)), "nodes that know the revocation refuse at once");
    assert!(mesh.release(0).is_ok(), "the other side does not know the revocation yet");
    mesh.fixture.world.heal();
    assert!(mesh.fixture.converge());
    for node in 0..5 {
        let denial = mesh.fixture.state(node).denials.values().next().expect("known");
        assert!(denial.effective && denial.missing.is_empty());
        assert!(is_refused(&mesh.release(node)));
    }
    mesh.assert_sound();
}

#[test]
fn a_lessee_that_misses_denials_gets_no_partial() {
    let mut mesh = ReadyMesh::new(8, Plan::calm(5));
    let other = enrolled(&mut mesh.fixture, Instance::A2);
    mesh.fixture.world.cut(&[4]);
    mesh.fixture.world.run(100);
    mesh.fixture.revoke(0, &other);
    mesh.fixture.world.run(4_000);
    // The lease request that the lessee would send with its present knowledge.
    let ask = |mesh: &ReadyMesh| {
        let lessee = mesh.fixture.world.node(4);
        let now = lessee.now(mesh.fixture.world.at());
        let denials = lessee.view().and_then(|view| view.tenant(&mesh.fixture.tenant)).expect("held").denials();
        let request = LeaseRequest {
            suite: Suite::V1,
            tenant: mesh.fixture.tenant,
            request: RequestId::from_bytes([7; 16]),
            lessee: lessee.id(),
            issued: now.wall,
            keyring: mesh.volumes,
            generation: 1,
            recipient: *lessee.identity.sealing().public().as_bytes(),
            denials,
            opened: None,
        };
        let request = Verified::sign(request, &lessee.identity);
        let custodian = mesh.fixture.world.node(0);
        let now = custodian.now(mesh.fixture.world.at());
        let (decision, record) = decide_lease(custodian.view().expect("running"), &request, None, now);
        (decision.map(|_| ()).map_err(|refusal| refusal.code), record.outcome)
    };
    assert_eq!(ask(&mesh), (Err(RefusalCode::DenialsDiffer), Outcome::Refused));
    mesh.fixture.world.heal();
    assert_eq!(mesh.release(4).as_deref(), Ok(&mesh.leased.data[..]), "it should retry until it has caught up");
    assert_eq!(ask(&mesh), (Ok(()), Outcome::Allowed));
    assert!(mesh.fixture.converge());
    mesh.assert_sound();
}

#[test]
fn leases_are_renewed_while_a_policy_of_another_namespace_changes_20_times_per_second() {
    let lease = Millis::seconds(2);
    let mut mesh = ReadyMesh::on(Fixture::with_root(10, Plan::calm(5), 3, 1), lease);
    let tenant = mesh.fixture.tenant;
    mesh.fixture.world.rises = Rises::Alone;
    mesh.fixture.world.restart_all();
    let is_raised = mesh.fixture.world.run_until(60_000, |world| {
        (0..world.size()).all(|node| world.tenant(node, tenant).is_some_and(TenantState::is_at_level_3))
    });
    assert!(is_raised, "the tenant must reach level 3");
    let scope = Scope::Namespace(mesh.say(0, "other").into());
    let end = mesh.fixture.world.at() + 2 * lease.0;
    while mesh.fixture.world.at() < end {
        for _ in 0..10 {
            mesh.fixture.admins_submit(0, &Body::SetPolicy(NewPolicy { scope, text: POLICY.into() }));
            mesh.fixture.world.run(50);
        }
        assert!(mesh.release(3).is_ok());
    }
    let violations = mesh.fixture.world.violations();
    assert!(!violations.iter().any(|what| what.starts_with("I6")), "{violations:?}");
}

#[test]
fn a_false_public_half_is_accused_by_exactly_one_lessee() {
    let mut mesh = ReadyMesh::new(9, Plan::calm(5));
    let mut false_half = [0; 32];
    false_half[0] = 9;
    let keyring = mesh.fixture.leased_keyring(0, "trap", LEASE, Some(false_half));
    assert!(!mesh.fixture.await_generation(0, keyring), "no lessee may attest it, so no key is sealed to it");
    assert!(mesh.fixture.converge());
    assert_eq!(mesh.fixture.state(3).keyrings[&keyring].accusers().len(), 1, "only one lessee should accuse it");
    let document = mesh.fixture.document();
    let graph = mesh.fixture.world.node(0).replica().expect("running").document(&document).expect("held").graph();
    let accusations = graph
        .entries()
        .iter()
        .filter(|entry| matches!(entry.statement.body(), Some(keymesh_wire::body::Body::AccuseGeneration(_))))
        .count();
    assert_eq!(accusations, 1, "one accusation suffices");
    mesh.assert_sound();
}

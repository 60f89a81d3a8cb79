//! Lost, stuck and replaced custodians.

use std::fs;
use std::sync::Arc;

use keymesh_admin::root::change::{Selection, reshare};
use keymesh_admin::session::env::{Env, Options, Unattended};
use keymesh_admin::warning::WarningKind;
use keymesh_client::keyfile::{self, KeyKind};
use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::ready_mesh::ReadyMesh;
use keymesh_testnet::testnet::TIMEOUT;
use keymesh_testnet::topology::Place;
use keymesh_wire::api::{Submit, Submitted};
use keymesh_wire::body::{Body, EditOp};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::Millis;

/// The node that replaces a lost custodian.
const FOURTH: Place = Place { name: "n4", zone: "own/hall-1" };

/// Returns the number of shares on a node's disk.
fn shares(mesh: &ReadyMesh, node: usize) -> usize {
    let slots = mesh.net.nodes[node].slots().expect("a directory of slots");
    slots.iter().filter(|slot| slot.share().is_some()).count()
}

/// Returns true if the instance gets its quorum key from these nodes only.
fn comes(mesh: &ReadyMesh, nodes: &[usize]) -> bool {
    let answer = mesh.instance.get(&mesh.net, nodes, &mesh.quorum.to_string(), "quorum", 60).expect("the agent runs");
    answer.succeeded()
}

/// Runs a command that must fail. Returns its message.
fn refused(mesh: &ReadyMesh, line: &[&str]) -> String {
    let tool = mesh.net.cli_as(mesh.tenant.admins[0]).with(["--tenant", &mesh.tenant.id]);
    let answer = tool.run(line).expect("the command runs");
    assert!(!answer.succeeded(), "`{}` should fail: {}", line.join(" "), answer.printed().value);
    answer.error()["message"].as_str().expect("a message").to_owned()
}

fn status(mesh: &ReadyMesh) -> String {
    let line = ["--tenant", &mesh.tenant.id, "root", "status"];
    mesh.net.text_as(mesh.tenant.admins[0], &line).expect("a status")
}

#[test]
fn a_lost_custodian_is_replaced_and_keys_are_still_released() {
    let mut mesh = ReadyMesh::small(Binaries::build().expect("the programs build")).expect("a mesh");
    let said = status(&mesh);
    assert!(said.contains("of 3 custodians, 1 can fail"), "{said}");

    // A root from an earlier version needs every custodian for a change, and the status contains the solution.
    mesh.net
        .run_as_admin(&mesh.tenant, &["root", "reshare", "--to", "2 of n1 n2 n3, faults 1", "--wait=3m"])
        .expect("made");
    let (said, way_out) = (status(&mesh), "keymesh root reshare --to \"2 of n1 n2 n3\"");
    assert!(said.contains(way_out), "{said}");

    // While one custodian is down, changes report that they wait for it, and no custodian erases its share.
    mesh.net.kill(&[0]);
    let stuck = refused(&mesh, &["root", "refresh", "--wait=10s"]);
    assert!(stuck.contains("waits for n1"), "{stuck}");
    mesh.net.start(&[0]).expect("it starts");
    mesh.net.wait_slots(&mesh.net.all(), &["n1", "n2", "n3"], 2).expect("the refresh continues automatically");
    mesh.net.kill(&[0]);
    let stuck = refused(&mesh, &["root", "reshare", "--to", "2 of n1 n2 n3", "--wait=30s"]);
    assert!(stuck.contains("waits for n1") && stuck.contains("keymesh root reshare --lost n1"), "{stuck}");
    assert!(!stuck.contains("waits for endorsements"), "{stuck}");
    assert!(status(&mesh).contains("waits for n1"), "{}", status(&mesh));
    assert_eq!((shares(&mesh, 1), shares(&mesh, 2)), (1, 1));
    assert!(comes(&mesh, &[1, 2]));
    mesh.net.start(&[0]).expect("it starts");
    mesh.net.wait_epoch(&mesh.tenant, &mesh.net.all(), 3, None, TIMEOUT).expect("the reshare continues automatically");
    // The custodians confirm this change. Until then, those of the earlier epoch decide what is final, and all three
    // must agree.
    let permit = "permit (principal, action, resource) when { context.launched_by == \"deploy\" };\n";
    let file = mesh.net.dir.join("confirmed.cedar");
    fs::write(&file, format!("{permit}// after the reshare\n")).expect("written");
    let file = file.display().to_string();
    mesh.net.run_as_admin(&mesh.tenant, &["policy", "set", "payments", "--file", &file, "--yes"]).expect("confirmed");

    // The first custodian is lost permanently, and a fourth node replaces it.
    mesh.net.kill(&[0]);
    fs::remove_dir_all(&mesh.net.nodes[0].dir).expect("the disk is gone");
    let fourth = mesh.net.join(FOURTH, "founder").expect("admitted");
    let told = mesh.net.text_as("founder", &["node", "remove", "n1"]).expect("removed");
    assert!(told.contains("n1"), "{told}");
    // The tenant's document is now larger than one request, so the new node gets it in parts.
    for round in 0..6 {
        let file = mesh.net.dir.join(format!("long-{round}.cedar"));
        fs::write(&file, format!("{permit}// round {round}\n{}", "// padding\n".repeat(2_700))).expect("written");
        let file = file.display().to_string();
        mesh.net.run_as_admin(&mesh.tenant, &["policy", "set", "payments", "--file", &file, "--yes"]).expect("set");
    }
    mesh.net.run_as_admin(&mesh.tenant, &["tenant", "place", FOURTH.name]).expect("placed");
    mesh.net.run_as_admin(&mesh.tenant, &["root", "reshare", "--to", "2 of n4 n2 n3", "--wait=3m"]).expect("replaced");
    mesh.net.wait_slots(&[1, 2, fourth], &["n2", "n3", "n4"], 4).expect("new shares alone");
    assert!(comes(&mesh, &[1, 2, fourth]));
    mesh.net.kill(&[1]);
    assert!(comes(&mesh, &[2, fourth]), "the new custodian's share counts");
}

/// A user with a role can create more parallel statements than one statement can name as parents. In the past, this
/// fenced custodians permanently, and endorsements did not count.
#[test]
fn many_parallel_statements_fence_no_custodian() {
    let ready = ReadyMesh::small(Binaries::build().expect("the programs")).expect("a mesh");
    let (net, tenant) = (&ready.net, &ready.tenant);
    let statements = net.statements(tenant).expect("the tenant's document");
    let genesis = statements.first().expect("it begins somewhere");
    let admin = keyfile::load(&net.key_of(tenant.admins[0]), KeyKind::Person).expect("an admin's key");
    for round in 0..3 {
        let note = |number: u32| {
            let put = EditOp::Put { path: vec![format!("note-{round}-{number}")], value: "side by side".into() };
            let parents = vec![genesis.id()];
            let said = CheckedStatement::sign(
                &Body::Edit(vec![put]),
                Some(genesis.document()),
                parents,
                genesis.time(),
                &admin,
            );
            said.expect("a note").bytes().to_vec()
        };
        let submit = Submit { statements: (0..200).map(note).collect(), blobs: Vec::new() };
        let node = &net.nodes[round];
        let taken: Submitted =
            node.client().and_then(|mut client| client.post_json("/v1/statements", &submit)).expect("taken");
        assert_eq!(taken.statements.len(), 200);
        // For each of these, every custodian signs several statements.
        let id = format!("aws:123456789012:i-0{round}bbbbbbbbbbbbbbb");
        net.run_as_admin(tenant, &["instance", "revoke", &id, "--reason", "a test"]).expect("revoked");
        net.run_as_admin(tenant, &["root", "refresh", "--wait=3m"]).expect("refreshed");
    }
    let status = net.run_as_admin(tenant, &["root", "status"]).expect("a status");
    assert_eq!(status.value["fenced"], serde_json::json!([]), "{}", status.value);
    assert_eq!(status.value["roots"][0]["committees"][0]["epoch"], 3);
    net.wait_equal(&net.all(), TIMEOUT).expect("all hold the same");
}

#[test]
fn a_reshare_after_a_loss_follows_the_earlier_one_that_it_unblocks() {
    let mesh = ReadyMesh::small(Binaries::build().expect("the programs")).expect("a mesh");
    mesh.set_defaults().expect("a context");
    let run = |line: &[&str]| mesh.net.run_as_admin(&mesh.tenant, line).expect("it succeeds").value;
    run(&["root", "reshare", "--to", "2 of n1 n2 n3, faults 1", "--wait=3m"]);
    // After the next block, changes need all three custodians.
    run(&["evidence", "trust", "--join-tokens"]);
    mesh.net.kill(&[0]);
    run(&["root", "reshare", "--to", "2 of n1 n2 n3"]);

    let options = Options {
        context: Some(mesh.net.dir.join("context.toml")),
        timeout: Millis::seconds(60),
        ..Options::default()
    };
    let env = &mut Env::open(options, Arc::new(Unattended)).expect("a context");
    let which = Selection { root: None, committee: 1, wait: Some(Millis::seconds(180)) };
    let steps = reshare(env, which, "2 of n2 n3".parse().expect("a committee"), &["n1".to_owned()]).expect("planned");
    assert!(env.warnings().iter().any(|warning| warning.kind == WarningKind::EarlierReshare));
    let committee = || run(&["root", "status"])["roots"][0]["committees"][0].take();
    let moved = steps.finish(env, |_, step| {
        if step.plan().consequences().changes.iter().any(|change| change.kind == "reshare-root") {
            let look = || Ok(if committee()["epoch"] == 2 { Ok(()) } else { Err("another epoch".to_owned()) });
            mesh.net.wait("the earlier reshare", TIMEOUT, look).expect("it takes the epoch");
        }
        Ok(())
    });
    assert_eq!(moved.expect("the next epoch").facts["epoch"], 3);
    assert_eq!(committee()["members"], serde_json::json!(["n2", "n3"]));
}

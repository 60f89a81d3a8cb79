//! The life of keys: import, rotation by age, an end, and a destruction that every node confirms.

use std::fs;
use std::time::Duration;

use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::clock;
use keymesh_testnet::ready_mesh::ReadyMesh;
use keymesh_testnet::testnet::{TIMEOUT, Testnet};
use keymesh_testnet::tool::Tool;

use super::people::{json, person, run};

/// Nodes confirm an erasure a minute later.
const CONFIRMATION: Duration = Duration::from_secs(300);
/// An imported key.
const OWN: &str = "payments/disks/own";

#[test]
fn keys_are_imported_rotated_by_age_expired_and_verifiably_destroyed() {
    let mut mesh = ReadyMesh::small(Binaries::build().expect("the programs build")).expect("a mesh");
    an_imported_key_is_released_unchanged(&mesh);
    old_keys_are_reported_and_rotated(&mesh);
    an_expired_key_is_refused_until_its_end_is_removed(&mesh);
    every_node_confirms_that_it_erased_a_destroyed_key(&mut mesh);
}

fn admin(mesh: &ReadyMesh) -> Tool {
    person(&mesh.net, "admin").with(["--tenant", "acme"])
}

/// Waits until a command's output contains a text.
fn wait_for(mesh: &ReadyMesh, within: Duration, line: &[&str], wanted: &str) {
    let wait = mesh.net.wait(wanted, within, || {
        let text = run(&admin(mesh), line, 0);
        Ok(if text.contains(wanted) { Ok(()) } else { Err(text) })
    });
    wait.expect(wanted);
}

/// Writes a key as 64 hexadecimal digits, followed by `end`. Returns the path.
fn key_file(mesh: &ReadyMesh, digits: &str, end: &str) -> String {
    let path = mesh.net.dir.join("own.hex");
    fs::write(&path, digits.repeat(32) + end).expect("written");
    path.display().to_string()
}

fn an_imported_key_is_released_unchanged(mesh: &ReadyMesh) {
    let admin = admin(mesh);
    let unclear = run(&admin, &["key", "import", OWN, "--from", &key_file(mesh, "7a", "")], 2);
    assert!(unclear.contains("--encoding raw") && !unclear.contains("7a7a"), "{unclear}");
    run(&admin, &["key", "import", OWN, "--from", &key_file(mesh, "7a", "\r\n")], 0);
    let again = run(&admin, &["key", "import", OWN, "--from", &key_file(mesh, "7b", "\n")], 2);
    assert!(again.contains("keymesh key rotate"), "{again}");
    run(&admin, &["key", "rotate", OWN, "--import", &key_file(mesh, "7b", "\n")], 0);

    let shown = mesh.net.cli_as("admin").json(["--tenant", "acme", "key", "show", OWN]).expect("the key");
    assert_eq!(shown.text("/versions/1/origin").expect("an origin"), "imported");
    let key = shown.text("/key").expect("an id");
    mesh.net.wait_equal(&mesh.net.all(), TIMEOUT).expect("all nodes have the new version");
    let get = ["key", "get", &key, "--newest", "--class", "leased", "--out-fd", "1"];
    let got = mesh.instance.agent_plain().run(get).expect("it runs");
    assert!(got.succeeded() && got.stdout == [0x7b; 32], "{}", got.stderr);
}

fn old_keys_are_reported_and_rotated(mesh: &ReadyMesh) {
    let admin = admin(mesh);
    assert_eq!(json(&admin, &["key", "rotate", "--older-than", "1000d", "--dry-run"])["due"], 0);
    run(&admin, &["key", "max-age", "1s", "--scope", "payments"], 0);
    wait_for(mesh, TIMEOUT, &["status"], "3 keys");
    let wait = mesh.net.wait("a metric", TIMEOUT, || {
        let metrics = mesh.net.nodes[0].client()?.get_text("/metrics")?;
        let counts = metrics.contains("keymesh_keys_past_max_age 3\n");
        Ok(if counts { Ok(()) } else { Err(metrics) })
    });
    wait.expect("a metric");

    let plan = run(&admin, &["key", "rotate", "--due", "--dry-run"], 0);
    assert!(plan.contains("payments/vault/web"), "{plan}");
    // The owner of the imported key has to provide its next version, so something remains to be done.
    let rotated = run(&admin, &["key", "rotate", "--due"], 1);
    assert!(rotated.contains("2 keys"), "{rotated}");
    assert!(rotated.contains("1 imported key") && rotated.contains(OWN), "{rotated}");
    run(&admin, &["key", "max-age", "none", "--scope", "payments"], 0);
    wait_for(mesh, TIMEOUT, &["--json", "key", "rotate", "--due", "--dry-run"], "\"due\": 0,");

    std::thread::sleep(Duration::from_secs(2));
    let renewed = run(&admin, &["keyring", "rotate", "--older-than", "1s"], 0);
    assert!(renewed.contains("1 keyring"), "{renewed}");
}

fn an_expired_key_is_refused_until_its_end_is_removed(mesh: &ReadyMesh) {
    let (admin, path) = (admin(mesh), "payments/disks/web");
    let gets_key = || {
        let got = mesh.instance.get(&mesh.net, &mesh.net.all(), &mesh.leased.to_string(), "leased", 60);
        got.expect("it runs").succeeded()
    };
    assert!(gets_key());
    let set = run(&admin, &["key", "expire", path, "--on", "20d"], 0);
    assert!(set.contains("payments/disks/web"), "{set}");
    assert!(run(&admin, &["report", "keys"], 0).contains("expires"));
    run(&admin, &["key", "expire", path, "--on", "2s"], 0);
    std::thread::sleep(Duration::from_secs(3));
    let wait = mesh.net.wait("a refusal", TIMEOUT, || Ok(if gets_key() { Err("released".to_owned()) } else { Ok(()) }));
    wait.expect("a refusal");
    run(&admin, &["key", "expire", path, "--never"], 0);
    let wait = mesh.net.wait("a release", TIMEOUT, || Ok(if gets_key() { Ok(()) } else { Err("refused".to_owned()) }));
    wait.expect("a release");
}

fn every_node_confirms_that_it_erased_a_destroyed_key(mesh: &mut ReadyMesh) {
    let admin = admin(mesh);
    run(&admin, &["key", "destroy", OWN, "--yes"], 0);
    wait_for(mesh, TIMEOUT, &["key", "destroy", OWN, "--status"], "no node has confirmed the erasure yet");
    let move_clocks = |net: &mut Testnet, hours: u64| {
        net.wait_equal(&net.all(), TIMEOUT).expect("all nodes know");
        net.stop(&net.all(), TIMEOUT);
        net.use_variables(clock::ahead(Duration::from_hours(hours)).expect("faketime"));
        net.start(&net.all()).expect("started later");
    };
    let erase_after = || admin.json(["--json", "key", "show", OWN]).expect("it is shown").value["erase_after"].as_u64();
    let planned = erase_after();
    // The outage outlasts the deadline, so the first block after it postpones the erasure.
    move_clocks(&mut mesh.net, 48);
    let is_announced = || Ok(if erase_after() > planned { Ok(()) } else { Err(format!("{planned:?}")) });
    mesh.net.wait("the announcement", TIMEOUT, is_announced).expect("a block");
    move_clocks(&mut mesh.net, 49);
    wait_for(mesh, CONFIRMATION, &["key", "destroy", OWN, "--status"], "erased by all nodes: n1, n2 and n3");
    let report = mesh.net.dir.join("destroyed.html");
    let text = run(&admin, &["report", "destroyed", "--html", &report.display().to_string()], 0);
    assert!(text.contains(OWN) && text.contains("backups"), "{text}");
    assert!(fs::read_to_string(&report).expect("a page").contains(OWN));
}

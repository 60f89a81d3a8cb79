//! Rotation and the replacement of roots lose no data, and say what they did.

use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::ready_mesh::{ReadyMesh, WEB};
use keymesh_testnet::testnet::TIMEOUT;
use keymesh_testnet::tool::Tool;
use serde_json::Value;

use super::people::{json, person, refused, run};

/// Keys of 64 bytes, in a leased and in a quorum keyring.
const LONG: [&str; 2] = ["payments/disks/long", "payments/vault/long"];
/// The key of a Tang client.
const TANG: &str = "payments/tang/clevis";
const REPLACE: [&str; 4] = ["root", "replace", "--to", "2 of n1 n2 n3"];

#[test]
fn rotations_and_replaced_roots_lose_no_data() {
    let mesh = ReadyMesh::small(Binaries::build().expect("the programs build")).expect("a mesh");
    let admin = person(&mesh.net, "admin").with(["--tenant", "acme"]);
    super::service_key::the_example_gets_the_same_keys_as_the_agent(&mesh, &admin);
    keys_keep_their_length_and_their_previous_versions(&mesh, &admin);
    keyrings_whose_readers_were_expelled_accept_new_keys(&mesh, &admin);
    keys_move_to_another_root_during_a_halt_except_those_of_tang(&mesh, &admin);
    a_second_replacement_has_to_name_the_root(&admin);
    a_retired_root_keeps_its_custodians_until_its_versions_are_ended(&admin);
    a_root_that_is_named_is_replaced_again(&admin);
}

/// Repeats a command until it succeeds.
fn eventually(mesh: &ReadyMesh, tool: &Tool, line: &[&str]) -> Vec<u8> {
    let mut printed = Vec::new();
    let wait = mesh.net.wait(&line.join(" "), TIMEOUT, || {
        let answer = tool.run(line)?;
        printed.clone_from(&answer.stdout);
        Ok(if answer.succeeded() { Ok(()) } else { Err(answer.stderr) })
    });
    wait.expect("it succeeds");
    printed
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a text")
}

/// Returns what the machine gets for a version of a key.
fn released(mesh: &ReadyMesh, key: &Value, version: &Value) -> Vec<u8> {
    let line = ["key", "get", text(key), "--key-version", text(version), "--out-fd", "1"];
    eventually(mesh, &mesh.instance.agent_plain(), &line)
}

fn keys_keep_their_length_and_their_previous_versions(mesh: &ReadyMesh, admin: &Tool) {
    let rotate_long = |tool: &Tool| {
        for path in LONG {
            let new = json(tool, &["key", "rotate", path]);
            assert_eq!(released(mesh, &new["key"], &new["version"]).len(), 64, "{path}");
        }
    };
    for path in LONG {
        run(admin, &["key", "create", path, "--bytes", "64"], 0);
    }
    // This role shows no ciphertexts.
    let key = mesh.net.new_person("maker").expect("a person");
    run(admin, &["role", "grant", &format!("maker={key}"), "key-maker", "--scope", "payments"], 0);
    mesh.net.wait_equal(&mesh.net.all(), TIMEOUT).expect("all nodes know");
    rotate_long(&person(&mesh.net, "maker").with(["--tenant", "acme"]));
    rotate_long(admin);

    std::thread::sleep(std::time::Duration::from_secs(1));
    let report = json(admin, &["key", "rotate", "--older-than", "1s"]);
    let lengths = report["rotated"].as_array().expect("keys").iter().map(|new| {
        let [before, after] = ["previous", "version"].map(|version| released(mesh, &new["key"], &new[version]));
        assert!(before != after && before.len() == after.len(), "{new}");
        after.len()
    });
    assert_eq!(lengths.sum::<usize>(), 2 * 32 + 2 * 64);
}

fn keyrings_whose_readers_were_expelled_accept_new_keys(mesh: &ReadyMesh, admin: &Tool) {
    for keyring in ["payments/empty", "payments/unused"] {
        run(admin, &["keyring", "create", keyring, "--class", "leased"], 0);
    }
    let is_attested = |keyring| run(admin, &["keyring", "show", keyring], 0).contains("current");
    let wait = mesh.net.wait("lessees", TIMEOUT, || {
        Ok(if is_attested("payments/empty") && is_attested("payments/unused") { Ok(()) } else { Err(String::new()) })
    });
    wait.expect("lessees attest the generations");
    for node in ["n1", "n2", "n3"] {
        run(admin, &["tenant", "place", node, "--no-lease"], 0);
        run(admin, &["tenant", "place", node], 0);
    }
    assert!(run(admin, &["key", "create", "payments/empty/first"], 0).contains("opening a new generation"));
    let report = json(admin, &["key", "rotate", "--due", "--keyring", "payments/unused"]);
    assert_eq!(report["opened"].as_array().map(Vec::len), Some(1), "{report}");
}

fn keys_move_to_another_root_during_a_halt_except_those_of_tang(mesh: &ReadyMesh, admin: &Tool) {
    run(admin, &["client", "add", "payments/tang", "clevis", "--protocol", "tang", "--gateway", WEB.id], 0);
    mesh.net.wait_equal(&mesh.net.all(), TIMEOUT).expect("all nodes know");
    run(admin, &["client", "add", "payments/tang", "clevis", "--keys", "clevis", "second"], 2);
    run(admin, &["key", "rotate", TANG], 0);
    run(admin, &["halt", "--reason", "theft"], 0);
    run(admin, &REPLACE, 0);
    eventually(mesh, admin, &["tenant", "post-quantum"]);
    // The rotation below would end the present versions at once.
    refused(admin, &["root", "replace", "--retire", "--end-old-versions"], 2, "usage");

    let report: Value = serde_json::from_str(&run(admin, &["--json", "key", "rotate", "--due"], 1)).expect("JSON");
    assert_eq!((&report["left"], text(&report["of_tang"][0]["path"])), (&0.into(), TANG), "{report}");
    assert!(refused(admin, &["key", "rotate", TANG], 2, "usage").contains("Tang"));
    mesh.net.wait_equal(&mesh.net.all(), TIMEOUT).expect("all nodes know");
    let new = json(admin, &["key", "rotate", LONG[0]]);
    let get = ["--wait", "2s", "key", "get", text(&new["key"]), "--out-fd", "1"];
    assert!(!mesh.instance.agent_plain().run(get).expect("it runs").succeeded(), "a halt opens nothing");
    run(admin, &["halt", "lift"], 0);
    assert_eq!(released(mesh, &new["key"], &new["version"]).len(), 64);
}

fn present_root(admin: &Tool) -> Value {
    json(admin, &["keyring", "show", "payments/vault"])["root"].clone()
}

fn a_second_replacement_has_to_name_the_root(admin: &Tool) {
    let second = present_root(admin);
    assert!(run(admin, &REPLACE, 0).contains("already"));
    run(admin, &["root", "replace", "--retire"], 0);
    assert!(refused(admin, &REPLACE, 2, "usage").contains(text(&second)));
    assert_eq!(present_root(admin), second);
}

fn a_retired_root_keeps_its_custodians_until_its_versions_are_ended(admin: &Tool) {
    let progress = || json(admin, &["root", "replace", "--status"])["replaced_roots"][0].clone();
    let older = progress()["older_versions_of"].clone();
    assert_eq!((text(&older[0]["clients"][0]), text(&older[1]["keyring"])), ("clevis", "payments/vault"), "{older}");
    assert_eq!(json(admin, &["tenant", "displace", "n3"])["shares"], 2);
    refused(admin, &["tenant", "displace", "n2"], 2, "usage");
    run(admin, &["tenant", "place", "n3"], 0);

    run(admin, &["client", "revoke", "payments/tang", "clevis"], 0);
    let ending = ["root", "replace", "--retire", "--end-old-versions"];
    for (line, named) in [(["key", "rotate", "--due"].as_slice(), TANG), (&ending, "payments/vault")] {
        let declined = admin.at_terminal(200, "no\n", line).expect("it runs");
        let asked = String::from_utf8_lossy(&declined.stdout);
        assert!(asked.contains(named) && asked.contains("nothing was changed"), "{asked}");
        assert!(run(admin, line, 0).contains(named));
    }
    assert_eq!(progress()["ends_older_versions"], true);
}

fn a_root_that_is_named_is_replaced_again(admin: &Tool) {
    let second = present_root(admin);
    run(&admin.with(REPLACE), &[text(&second)], 0);
    assert_ne!(present_root(admin), second);
}

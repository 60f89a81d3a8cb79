//! A command line does not return to a root or committee that it knows is outdated.

use std::fs;
use std::process::Command;

use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::ready_mesh::ReadyMesh;
use keymesh_testnet::testnet::TIMEOUT;

use super::people::{json, person, run};

#[test]
fn nothing_is_sealed_to_a_replaced_root_until_the_admins_return_or_a_person_confirms() {
    let mesh = ReadyMesh::small(Binaries::build().expect("the programs build")).expect("a mesh");
    let (net, all) = (&mesh.net, mesh.net.all());
    let [admin, team] = ["admin", "team"].map(|name| person(net, name).with(["--tenant", "acme"]));
    let settle = || net.wait_equal(&all, TIMEOUT).expect("all nodes know the same");
    let grantee = format!("team={}", net.new_person("team").expect("a person"));
    run(&admin, &["role", "grant", &grantee, "key-maker", "--scope", "payments"], 0);
    settle();
    net.stop(&all, TIMEOUT);
    for data in net.nodes.iter().map(|node| node.data()) {
        assert!(
            Command::new("cp").arg("-a").arg(&data).arg(data.with_extension("copy")).status().expect("cp").success()
        );
    }
    net.start(&all).expect("the nodes start");
    net.wait_connected(&all, TIMEOUT).expect("connected");

    run(&admin, &["root", "replace", "--to", "2 of n1 n2 n3", "--yes"], 0);
    let roots = json(&admin, &["tenant", "confirm"])["roots"].clone();
    let replaced = roots.as_array().into_iter().flatten().find(|root| root["replaced_by"].is_string()).expect("a root");
    let [old, new] = ["root", "replaced_by"].map(|field| replaced[field].as_str().expect("an id"));
    for (from, to, key) in [(new, old, "payments/vault/one"), (old, new, "payments/vault/two")] {
        run(&admin, &["root", "replace", from, "--with", to, "--yes"], 0);
        settle();
        run(&team, &["key", "create", key], 0);
    }

    net.kill(&all);
    for data in net.nodes.iter().map(|node| node.data()) {
        fs::remove_dir_all(&data).and_then(|()| fs::rename(data.with_extension("copy"), &data)).expect("replaced");
    }
    net.start(&all).expect("the copies start");
    net.wait_connected(&all, TIMEOUT).expect("connected");
    let config = net.dir.join("old.toml").display().to_string();
    let (create, pin) = (["key", "create", "payments/vault/three"], ["agent", "config", "--out", &config]);
    for (tool, line) in [(&admin, &create[..]), (&team, &create), (&admin, &pin)] {
        let answer = tool.run(line).expect("runs");
        assert!(!answer.succeeded() && answer.stderr.contains("keymesh tenant confirm"), "{}", answer.failed());
    }
    let shown = json(&admin, &["tenant", "confirm"]);
    run(&team, &["tenant", "confirm", "--fingerprint", shown["fingerprints"]["history"].as_str().expect("text")], 0);
    run(&team, &create, 0);
}

#[test]
fn a_reshare_cannot_be_endorsed_after_a_refresh_has_taken_its_epoch() {
    let mesh = ReadyMesh::small(Binaries::build().expect("the programs build")).expect("a mesh");
    let [admin, bob] = ["admin", "bob"].map(|name| person(&mesh.net, name).with(["--tenant", "acme"]));
    run(&admin, &["admin", "add", &format!("bob={}", mesh.net.new_person("bob").expect("a person"))], 0);
    run(&admin, &["root", "reshare", "--to", "3 of n1 n2 n3", "--yes"], 0);
    run(&admin, &["root", "refresh", "--wait"], 0);
    let inbox = json(&bob, &["inbox"]);
    let text = mesh.net.text_cli_as("bob").run(["--tenant", "acme", "inbox"]).expect("runs");
    assert!(String::from_utf8_lossy(&text.stdout).contains("NO EFFECT"), "{}", text.failed());
    let answer = bob.run(["endorse", inbox["proposals"][0]["statement"].as_str().expect("an id")]).expect("runs");
    assert!(!answer.succeeded() && answer.stderr.contains("would move no share"), "{}", answer.failed());
}

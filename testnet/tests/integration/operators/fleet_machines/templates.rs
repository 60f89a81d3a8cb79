//! A launch template outlasts changes of the mesh, or admins learn that it does not.

use std::fs;

use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::fleet::Account;
use keymesh_testnet::testnet::Testnet;
use keymesh_testnet::topology::THREE_NODES_AND_ONE;
use serde_json::{Value, json};

use super::{Scene, TEST, fails, ok, text};

#[test]
fn a_machine_outlasts_the_nodes_of_its_file_and_takes_those_of_a_newer_one() {
    let scene = Scene::new(Account::Gcp, "");
    let (net, machine) = (&scene.mesh.net, scene.start(1));
    // As if the other nodes were added later.
    let path = net.dir.join("web.join");
    let mut file: Value = serde_json::from_slice(&fs::read(&path).expect("a file")).expect("JSON");
    file["nodes"] = json!([net.nodes[0].door()]);
    fs::write(&path, file.to_string()).expect("written");
    ok(&machine, &scene.join("data.img"));
    net.kill(&[0]);
    for line in [TEST, "renew", "status"] {
        ok(&machine, line);
    }
    let found = machine.agent.run(["doctor"]).expect("it runs").printed().value.to_string();
    assert!(found.contains("enough of the pinned custodians"), "{found}");

    net.start(&[0]).expect("started");
    scene.admin("fleet file web --out new.join");
    for name in ["new", "web"] {
        ok(&machine, &scene.account.join(name));
        assert_eq!(ok(&machine, "status")["nodes"].as_array().map(Vec::len), Some(3), "after {name}.join");
    }
}

#[test]
fn admins_learn_which_changes_outdate_a_file_and_which_machines_fail() {
    let scene = Scene::new(Account::Gcp, "");
    let (net, machines) = (&scene.mesh.net, [1, 2].map(|number| scene.start(number)));
    let root = scene.admin("root status")["roots"][0]["root"].clone();
    let replace = format!("root replace {} --to 2~of~n1~n2~n3", text(&root));
    let said = scene.typed("admin", &replace, "y\ny\n", 0, "keymesh fleet file web --tenant acme");
    assert!(said.find("join files of fleet web pin") < said.find("will belong to root") && said.contains("web pin"));
    scene.admin("root status --wait=2m");
    machines.iter().for_each(|machine| fails(machine, &scene.join("data.img"), "root-replaced"));
    let why = scene.typed("admin", "why fleet:web", "", 1, "its join file names another root or keyring");
    assert!(machines.iter().all(|machine| why.contains(&machine.instance)), "{why}");

    scene.admin("fleet file web");
    machines.iter().for_each(|machine| drop(ok(machine, &scene.join("data.img"))));
    assert_eq!(scene.admin("why fleet:web")["refusals"], json!([]));

    fs::copy(net.dir.join("web.join"), net.dir.join("old.join")).expect("a copy");
    scene.typed("admin", "fleet add web --keyring other", "y\n", 0, "cannot use the previous join file");
    let late = scene.start(3);
    fails(&late, &scene.join("data.img").replace("web.join", "old.join"), "no-own-keys");
    scene.typed("admin", "why fleet:web", "", 1, &late.instance);
    ok(&late, &scene.join("data.img"));
    assert_eq!(scene.admin("why fleet:web")["refusals"], json!([]));
}

#[test]
fn a_new_tenant_adds_a_machine_after_a_fleet_and_is_warned_before_a_node_leaves() {
    let mut net =
        Testnet::new(Binaries::build().expect("the programs build"), &THREE_NODES_AND_ONE, None).expect("nodes");
    net.begin(&["founder"]).expect("a mesh");
    let [_, add] = Account::Azure.commands(&net, "web").expect("files");
    let founder = net.text_cli_as("founder").working_in(&net.dir);
    let run = |line: &str| {
        let answer = founder.run(line.split(' ').map(|word| word.replace('~', " "))).expect(line);
        assert!(answer.succeeded(), "{line}: {}", answer.stderr);
        answer.stderr
    };
    for line in [
        "tenant create acme --disposable",
        "root create --custodians n1 n2 n3 --threshold 2",
        "root status --wait=2m",
        &add,
    ] {
        run(line);
    }
    run("machine add db-1");
    run("keyring show default/keys");
    run("tenant displace n4");
    assert!(run("node remove n4").contains("the join files of fleet web may name n4"));
}

#[test]
fn a_restore_names_the_fleets_that_need_a_new_file() {
    let mut scene = Scene::new(Account::Gcp, "");
    scene.admin("holder new safe --out safe.holder-key");
    scene.admin("backup create night.backup --to safe.holder");
    let net = &mut scene.mesh.net;
    net.kill(&net.all());
    let [backup, holder] = ["night.backup", "safe.holder-key"].map(|name| net.dir.join(name));
    net.restore(THREE_NODES_AND_ONE[3], &backup, &holder).expect("restored");
    let line = ["backup".into(), "activate".into(), net.nodes[3].dir.join("invite.json").display().to_string()];
    let said = net.text_cli_as("admin").at_terminal(500, "n\n", line).expect("it runs");
    let said = format!("{}{}", String::from_utf8_lossy(&said.stdout), said.stderr);
    assert!(said.contains("the join files of fleet web name the previous nodes"), "{said}");
}

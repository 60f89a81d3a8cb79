//! Three admins who require two endorsements: how they start, and that every change completes whichever of them
//! endorses last.

use std::fs;
use std::path::PathBuf;

use keymesh_mesh::custody::slot::Slot;
use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::testnet::{RESPONSE_TIME, TIMEOUT, Testnet};
use keymesh_testnet::tool::{Json, Tool};
use keymesh_testnet::topology::{Place, THREE_NODES};

const FOURTH: Place = Place { name: "n4", zone: "own/hall-1" };
const FIFTH: Place = Place { name: "n5", zone: "own/hall-2" };

/// The command line of a user on a separate machine.
fn person(net: &Testnet, name: &str) -> Tool {
    let context = net.dir.join(format!("{name}.toml"));
    let options = ["--context".as_ref(), context.as_os_str(), RESPONSE_TIME.as_ref()];
    Tool::new(&net.binaries.keymesh, &net.dir.join("commands.log")).with(options)
}

/// The command line of the first founder, on the machine where the mesh was founded.
fn ann(net: &Testnet) -> Tool {
    net.text_cli_as("ann")
}

fn json(tool: &Tool, line: &[&str]) -> Json {
    tool.with(["--json"]).json(line).expect("the command succeeds")
}

fn text(tool: &Tool, line: &[&str]) -> String {
    let answer = tool.run(line).expect("the command runs");
    assert!(answer.succeeded(), "{}: {}", answer.command, answer.stderr);
    String::from_utf8_lossy(&answer.stdout).into_owned()
}

/// Endorses all pending proposals.
fn endorse_all(tool: &Tool) {
    let pending = json(tool, &["pending"]);
    let waiting = pending.list("/pending").expect("a list").iter();
    let waiting: Vec<&str> = waiting.filter_map(|entry| entry["statement"].as_str()).collect();
    assert!(!waiting.is_empty(), "there should be a pending proposal");
    json(tool, &[["endorse"].as_slice(), waiting.as_slice()].concat());
}

/// Returns the number of root shares on a node's disk.
fn shares(net: &Testnet, node: usize) -> usize {
    let slots = net.nodes[node].slots().expect("a directory of slots");
    slots.iter().filter(|slot| !matches!(slot, Slot::Key(_))).count()
}

#[test]
fn changes_of_three_admins_complete_after_the_last_endorsement() {
    let binaries = Binaries::build().expect("the programs build");
    let mut net = Testnet::new(binaries, &THREE_NODES, None).expect("a network");
    let founded = net.found("testnet", &["ann", "bob", "cleo"], 2).expect("founded");
    net.init_nodes().expect("set up");
    net.start(&net.all()).expect("started");
    net.propose_admission("ann").expect("proposed");

    let [bob, cleo] = ["bob", "cleo"].map(|name| person(&net, name));
    other_founders_reach_nodes_that_need_their_endorsement(&net, &founded.text("/mesh").expect("an id"), &bob, &cleo);
    let ann = ann(&net);
    a_new_tenant_has_final_rights_before_its_root(&net, &ann, &bob);
    a_placed_node_gets_the_data_after_the_last_endorsement(&mut net, &bob);
    a_lost_custodian_is_replaced_as_documented(&mut net, &bob);
}

fn other_founders_reach_nodes_that_need_their_endorsement(net: &Testnet, mesh: &str, bob: &Tool, cleo: &Tool) {
    let key = |name| net.key_of(name).display().to_string();
    let (door, bobs, cleos) = (net.nodes[0].door().to_string(), key("bob"), key("cleo"));
    let set = text(bob, &["context", "set", "--mesh", mesh, "--door", &door, "--key", &bobs]);
    assert!(set.contains("n1"), "{set}");

    let invitation: PathBuf = net.dir.join("testnet.json");
    let invitation = invitation.display().to_string();
    text(&ann(net), &["context", "invite", "--out", &invitation]);
    let set = text(cleo, &["context", "set", "--invitation", &invitation, "--key", &cleos]);
    assert!(set.contains("ann, bob and cleo") && set.contains("n3"), "{set}");
    assert!(text(cleo, &["pending"]).contains("n2"));

    endorse_all(bob);
    net.wait_connected(&net.all(), TIMEOUT).expect("one mesh");
}

fn a_new_tenant_has_final_rights_before_its_root(net: &Testnet, ann: &Tool, bob: &Tool) {
    let admins = ["ann", "bob", "cleo"].map(|name| format!("--admin={name}={}", net.key_of(name).display()));
    let mut line = vec!["tenant", "create", "acme", "--endorsements=2", "--nodes", "n1", "n2", "n3"];
    line.extend(admins.iter().map(String::as_str));
    json(ann, &line);
    let shown = json(ann, &["tenant", "show", "acme"]);
    let Json { value, .. } = &shown;
    assert!(value["roots"] == serde_json::json!({}) && value["awaited_rights"].is_null(), "{value}");
    json(ann, &["--tenant", "acme", "evidence", "trust", "--join-tokens"]);
    endorse_all(bob);
    json(ann, &["--tenant", "acme", "root", "create", "--custodians", "n1", "n2", "n3", "--threshold", "2"]);
    endorse_all(bob);
    json(ann, &["--tenant", "acme", "root", "status", "--wait=3m"]);
}

fn a_placed_node_gets_the_data_after_the_last_endorsement(net: &mut Testnet, bob: &Tool) {
    let fourth = net.join(FOURTH, "ann").expect("proposed");
    endorse_all(bob);
    net.wait_connected(&net.all(), TIMEOUT).expect("one mesh");
    json(&ann(net), &["--tenant", "acme", "tenant", "place", "n4"]);
    assert_eq!(net.documents(&[fourth]).expect("an answer")[0].1.len(), 1, "it has only the mesh's document");
    endorse_all(bob);
    net.wait_equal(&[0, fourth], TIMEOUT).expect("it gets the tenant from the other nodes");
}

fn a_lost_custodian_is_replaced_as_documented(net: &mut Testnet, bob: &Tool) {
    net.kill(&[2]);
    fs::remove_dir_all(&net.nodes[2].dir).expect("the disk is gone");
    let fifth = net.join(FIFTH, "ann").expect("proposed");
    // No command reaches the node, so the other nodes must inform it of its admission.
    net.kill(&[fifth]);
    fs::remove_dir_all(net.nodes[fifth].data()).expect("it loses what the first admin's command sent");
    endorse_all(bob);
    net.start(&[fifth]).expect("started");
    net.wait_connected(&[0, 1, 3, fifth], TIMEOUT).expect("one mesh");
    let line = ["--tenant", "acme", "root", "reshare", "--lost", "n3", "--to", "2 of n1 n2 n5"];
    let first = text(&ann(net), &line);
    assert!(first.contains("again"), "{first}");
    endorse_all(bob);
    net.wait_equal(&[0, fifth], TIMEOUT).expect("it gets the tenant from the other nodes");
    json(&ann(net), &line);
    endorse_all(bob);
    let look = || match shares(net, fifth) {
        0 => Ok(Err("no share".to_owned())),
        _ => Ok(Ok(())),
    };
    net.wait("the share of n5", TIMEOUT, look).expect("new shares are created");
    let look = || {
        let status = json(&ann(net), &["--tenant", "acme", "root", "status"]).value;
        let members = &status["roots"][0]["committees"][0]["members"];
        Ok(if *members == serde_json::json!(["n1", "n2", "n5"]) { Ok(()) } else { Err(members.to_string()) })
    };
    net.wait("the new custodians", TIMEOUT, look).expect("n5 replaces n3");
}

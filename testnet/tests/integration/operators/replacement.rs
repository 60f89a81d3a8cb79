//! `keymesh node replace`, with people who each have only a part of the rights. The manual's own example is in
//! [`crate::recovery`].

use std::thread;

use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::ready_mesh::ReadyMesh;
use keymesh_testnet::testnet::{TIMEOUT, Testnet};
use keymesh_testnet::topology::{Place, THREE_NODES};
use serde_json::{Value, json};

const LINE: [&str; 8] = ["node", "replace", "n2", "n3", "--with", "n4", "n5", "--wait=3m"];
const SUCCESSORS: [Place; 2] = [Place { name: "n4", zone: "ovh/gra-1" }, Place { name: "n5", zone: "hetzner/fsn-1" }];

/// Runs the command as a person. Returns the steps that are not done, or `None` if the nodes may be erased.
fn replace(net: &Testnet, person: &str, flags: &[&str]) -> Option<Vec<Value>> {
    let answer = net.cli_as(person).within(2 * TIMEOUT).run(LINE.iter().chain(flags)).expect("the command runs");
    let report = answer.printed();
    assert_eq!(report.value["may_be_erased"], answer.succeeded(), "{}", answer.stderr);
    let steps = report.list("/steps").expect("steps").iter();
    (!answer.succeeded()).then(|| steps.filter(|step| step["state"] != "done").cloned().collect())
}

#[test]
fn a_running_and_a_dead_node_leave_three_tenants() {
    let mut mesh = ReadyMesh::small(Binaries::build().expect("the programs build")).expect("a mesh");
    let zones = THREE_NODES.map(|place| place.zone);
    let bank = mesh.net.create_tenant("bank", &["ann", "bob"], &zones).expect("a tenant");
    mesh.net.create_root(&bank, &["n1", "n2", "n3"], 2).expect("a root");
    let admin = format!("--admin=admin={}", mesh.net.key_of("admin").display());
    let line = ["tenant", "create", "lab", &admin, "--endorsements=1", "--zones"];
    mesh.net.cli_as("admin").json(line.iter().chain(&zones)).expect("a second tenant of one admin");
    let new = SUCCESSORS.map(|place| mesh.net.join(place, "founder").expect("admitted"));
    let net = &mesh.net;
    net.wait_connected(&net.all(), TIMEOUT).expect("one mesh");
    let got = mesh.instance.get(net, &[2], &mesh.quorum.to_string(), "quorum", 60).expect("the agent runs");
    assert!(got.succeeded(), "{}", got.stderr);
    net.kill(&[2]);

    let unfinished = |person: &str| replace(net, person, &[]).expect("not finished");
    let of = |steps: &[Value], document: &str| steps.iter().find(|step| step["document"] == document).cloned();
    assert_eq!(unfinished("founder").len(), 3, "the operator may read no tenant, and removes no node");
    let left = unfinished("admin");
    assert_eq!(of(&left, "tenant acme"), None, "its only admin finishes in one run");
    let lab = of(&left, "tenant lab").expect("it has no root");
    assert!(lab["why"].to_string().contains("root create --tenant lab"), "the same run has placed it: {lab}");
    let root = ["root", "create", "--tenant", "lab", "--custodians", "n1", "n4", "n5", "--threshold", "2"];
    net.cli_as("admin").json(root).expect("a proposal");
    net.cli_as("admin").within(2 * TIMEOUT).json(["root", "status", "--tenant", "lab", "--wait=3m"]).expect("a root");
    assert_eq!(of(&unfinished("admin"), "tenant lab"), None);
    for (person, other) in [("ann", "bob"), ("ann", "bob"), ("bob", "ann")] {
        let waits = of(&unfinished(person), "tenant bank").expect("a step");
        assert_eq!((&waits["state"], &waits["of"]), (&json!("signatures"), &json!([other])), "{waits}");
    }
    // At terminals, one run each is enough for the remaining steps. Both end, because they may not read the other tenant.
    thread::scope(|scope| {
        for person in ["bob", "ann"] {
            let cli = net.text_cli_as(person).within(2 * TIMEOUT);
            scope.spawn(move || {
                let shown = cli.at_terminal(200, "y\ny\n", LINE).expect("the command ends").stdout;
                let shown = String::from_utf8_lossy(&shown);
                assert!(shown.contains("done   tenant bank: displace"), "{person}: {shown}");
            });
        }
    });
    let admin = |line: &str| net.cli_as("admin").run(line.split(' ').chain(["--tenant", "acme"])).expect("it runs");
    assert_eq!(admin("audit save n2").status, Some(2), "its log can still grow");
    assert_eq!(replace(net, "founder", &["--tenants-ready"]), None);

    let missing = || {
        let report = admin("report instances").printed();
        Vec::from_iter(report.list("/missing_logs").expect("a list").iter().map(|log| log["name"].clone()))
    };
    assert_eq!(missing(), ["n2", "n3"]);
    let saved = net.wait("the saved log", TIMEOUT, || {
        Ok(admin("audit save n2").done().map(drop).map_err(|error| error.to_string()))
    });
    saved.expect("n2 learns of its removal");
    let alone = net.wait("a status with only the removal", TIMEOUT, || {
        let status = net.cli_at("admin", &[1]).json(["status"])?.value;
        let conditions = status["nodes"][0]["conditions"].as_array().map(Vec::len);
        Ok(if status["only_removed"].is_string() && conditions == Some(1) { Ok(()) } else { Err(status.to_string()) })
    });
    alone.expect("n2 reports nothing else");

    net.kill(&[1]);
    assert_eq!(missing(), ["n3"]);
    let log = admin("audit").printed();
    assert!(
        log.list("/records")
            .expect("records")
            .iter()
            .any(|record| record["node_name"] == "n2" && record["copied_on"].is_null())
    );
    assert_eq!(replace(net, "ann", &[]), None, "anyone can repeat it");
    // Neither the removed nodes nor the machine that the launcher leaves behind keep a revocation open.
    let revoked = net.wait("a complete revocation", TIMEOUT, || {
        let report = net.cli_as("admin").run(["person", "revoke", "deploy", "--tenant", "acme"])?.printed().value;
        Ok(if report["complete"] == true { Ok(()) } else { Err(report.to_string()) })
    });
    revoked.expect("nothing is left to do");
    net.kill(&[0]);
    for (key, class) in [(mesh.quorum, "quorum"), (mesh.leased, "leased")] {
        let answer = mesh.instance.get(net, &new, &key.to_string(), class, 60).expect("the agent runs");
        assert!(answer.succeeded(), "the successors alone release the {class} key: {}", answer.stderr);
    }
}

#[test]
fn a_destruction_can_be_cancelled_after_all_nodes_were_replaced() {
    let mut mesh = ReadyMesh::small(Binaries::build().expect("the programs build")).expect("a mesh");
    let key = mesh.quorum.to_string();
    let admin = |net: &Testnet, line: &str| {
        let words = line.split(' ').chain(["--tenant", "acme"]);
        net.cli_as("admin").within(2 * TIMEOUT).run(words).expect("it runs")
    };
    admin(&mesh.net, &format!("key destroy {key} --yes")).done().expect("destroyed");
    let places = [SUCCESSORS[0], SUCCESSORS[1], Place { name: "n6", zone: "scaleway/par-1" }];
    let new = places.map(|place| mesh.net.join(place, "founder").expect("admitted"));
    let (net, line) = (&mesh.net, "node replace n1 n2 n3 --with n4 n5 n6 --machines-ready --wait=3m");
    net.wait_connected(&net.all(), TIMEOUT).expect("one mesh");
    let report = admin(net, line).printed().value.to_string();
    assert!(report.contains("displace"), "{report}");
    net.kill(&[0, 1, 2]);

    net.cli_at("admin", &new).json(["key", "destroy", &key, "--cancel", "--tenant", "acme"]).expect("cancelled");
    net.wait_equal(&new, TIMEOUT).expect("all nodes know the same");
    let answer = mesh.instance.get(net, &new, &key, "quorum", 60).expect("the agent runs");
    assert!(answer.succeeded(), "{}", answer.stderr);
}

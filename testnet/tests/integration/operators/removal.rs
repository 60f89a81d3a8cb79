//! Operators remove nodes that are still custodians.

use std::time::Duration;

use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::ready_mesh::ReadyMesh;
use keymesh_testnet::testnet::TIMEOUT;
use keymesh_testnet::topology::Place;
use serde_json::json;

use super::everyday::Fixture;

const SUCCESSOR: Place = Place { name: "ovh-1", zone: "ovh/gra-1" };

#[test]
fn removing_nodes_checks_the_only_tenant_although_the_context_lacks_it() {
    let fixture = Fixture(ReadyMesh::small(Binaries::build().expect("the programs")).expect("a mesh"));
    let (net, admin) = (&fixture.0.net, fixture.colleague("admin"));
    fixture.run(&net.cli_as("founder"), 0, &format!("admin add admin={} --mesh", net.key_of("admin").display()));
    let (mesh, door) = (net.mesh.expect("an id"), net.nodes[0].addresses.door);
    fixture.run(&admin, 0, &format!("context set --mesh {mesh} --door {door} --refresh"));
    // With `--as`, no command saves the tenant in the context.
    let refusal = fixture.run(&admin, 2, "node remove n2 n3 --as @people/admin.key").to_string();
    assert!(refusal.contains("too few custodians of tenant acme"), "{refusal}");
    let said = fixture.run_among(&[0, 1], &admin, 0, "node remove n3 --as @people/admin.key").to_string();
    assert!(said.contains("tenant acme cannot spare one node") && said.contains("n3 holds a share"), "{said}");
    let status = fixture.run_among(&[0, 1], &admin, 0, "root status --as @people/admin.key");
    assert_eq!(status["roots"][0]["committees"][0]["can_be_lost"]["releases"], 0, "n3 still runs: {status}");
    assert!(status["roots"][0]["committees"][0]["next"].to_string().contains("2 of n1 n2 NODE"), "{status}");

    for (line, reason) in [
        ("node remove n2", "too few custodians of tenant acme"),
        ("tenant displace n2", "without n2, too few custodians"),
        ("root reshare --to=2\tof\tn1\tn3", "n3 cannot get a share"),
    ] {
        let refusal = fixture.run_among(&[0, 1], &admin, 2, &format!("{line} --as @people/admin.key")).to_string();
        assert!(refusal.contains(reason), "{refusal}");
    }

    // The disk of a displaced custodian stays with its provider.
    let report = || fixture.run_among(&[0, 1], &admin, 0, "tenant trust-report --as @people/admin.key");
    let before = report()["roots"][0]["provider_sets_that_open"].take();
    fixture.run_among(&[0, 1], &admin, 0, "tenant displace n3 --as @people/admin.key");
    let displaced = net.wait("the displacement", TIMEOUT, || {
        let roots = fixture.run_among(&[0, 1], &admin, 0, "root status --as @people/admin.key")["roots"].to_string();
        Ok(if roots.contains("unknown") { Ok(()) } else { Err(roots) })
    });
    displaced.expect("the tenant forgets where n3 is");
    assert_eq!(report()["roots"][0]["provider_sets_that_open"], before);
}

#[test]
fn removing_nodes_names_unchecked_tenants_and_counts_all_removed_custodians() {
    let binaries = Binaries::build().expect("the programs");
    let mut fixture = Fixture(ReadyMesh::start(binaries, None, Duration::from_secs(60)).expect("a mesh"));
    let running = [fixture.0.net.at("aws-1"), fixture.0.net.at("gcp-1"), fixture.0.net.at("azure-1")];
    let net = &fixture.0.net;
    fixture.run(&net.cli_as("founder"), 0, &format!("admin add admin={} --mesh", net.key_of("admin").display()));
    let (mesh, door, founder) = (net.mesh.expect("an id"), net.nodes[0].addresses.door, fixture.colleague("founder"));
    fixture.run(&founder, 0, &format!("context set --mesh {mesh} --door {door} --refresh"));
    net.kill(&[net.at("aws-2"), net.at("gcp-2")]);

    let said = fixture.run_among(&running, &founder, 0, "node remove aws-2 --as @people/founder.key").to_string();
    assert!(said.contains("tenants that were not checked: acme."), "{said}");
    let said = fixture.run_among(&running, &net.cli_as("admin"), 0, "node remove aws-2 gcp-2").to_string();
    assert!(said.contains("3 of 5 custodians can contribute") && !said.contains("4 of 5 custodians"), "{said}");
    assert!(!said.contains("were not checked"), "{said}");
    let status = fixture.run_among(&running, &net.cli_as("admin"), 0, "root status --tenant acme");
    let margins = json!({"releases": 0, "enrolment": 0, "changes": 0, "disks_that_end_the_root": 1});
    assert_eq!(status["roots"][0]["committees"][0]["can_be_lost"], margins, "{status}");
    let report = fixture.run_among(&running, &net.cli_as("admin"), 0, "tenant trust-report acme");
    assert!(report["command_warnings"].to_string().contains("aws-2 and gcp-2 left the mesh"), "{report}");
    assert_eq!(report["roots"][0]["custodians_no_longer_placed"], json!(["aws-2", "gcp-2"]), "{report}");

    // A reshare would wait forever for the votes of the removed nodes.
    assert!(status["roots"][0]["committees"][0]["next"].to_string().contains("--lost aws-2 gcp-2"), "{status}");
    for operator in ["founder", "admin"] {
        fixture.run_among(&running, &net.cli_as(operator), 0, "mesh lost aws-2 gcp-2");
    }
    let successor = fixture.0.net.launch(SUCCESSOR).expect("a successor");
    let net = &fixture.0.net;
    let line = format!("node replace aws-2 gcp-2 --with {}/invite.json", net.nodes[successor].dir.display());
    let advised = net.wait("advice for the removed custodians", TIMEOUT, || {
        let steps = net.cli_as("admin").within(2 * TIMEOUT).run(line.split(' '))?.printed().value["steps"].to_string();
        let is_right = steps.contains("admit aws-2 and gcp-2 again") && !steps.contains("start aws-2");
        Ok(if is_right { Ok(()) } else { Err(steps) })
    });
    advised.expect("starting them would not help");

    // Changes have stopped already, but releases still work.
    let refusal = fixture.run_among(&running, &net.cli_as("admin"), 2, "node remove aws-1").to_string();
    assert!(refusal.contains("too few custodians of tenant acme"), "{refusal}");

    // This node does not know of its removal. Its first request waits until it has asked its peers.
    let (removed, log) = ([net.at("aws-2")], std::cell::OnceCell::new());
    net.start(&removed).expect("it starts");
    net.with_processes(&removed, |process| drop(log.set(process.log().to_owned())));
    let answer = fixture.0.instance.get(net, &removed, &fixture.0.leased.to_string(), "leased", 1).expect("it runs");
    assert_ne!(answer.status, Some(0));
    let warned = net.wait("its warning", TIMEOUT, || {
        let log = std::fs::read_to_string(log.get().expect("a process")).expect("its log");
        Ok(if log.contains("a peer does not list this node") { Ok(()) } else { Err(log) })
    });
    warned.expect("it has asked");
}

#[test]
fn an_approver_cannot_remove_a_custodian_that_has_become_necessary() {
    let fixture = Fixture(ReadyMesh::small(Binaries::build().expect("the programs")).expect("a mesh"));
    let net = &fixture.0.net;
    let (founder, admin) = (net.cli_as("founder"), net.cli_as("admin"));
    fixture.run(&founder, 0, &format!("admin add admin={} --mesh", net.key_of("admin").display()));
    let third = format!("admin add bob={} --mesh", net.new_person("bob").expect("a key"));
    fixture.run(&founder, 0, &third);
    fixture.run(&admin, 0, &third);
    // Among three operators, a removal needs two.
    let [second, third] = ["n2", "n3"].map(|node| {
        let proposed = fixture.run(&founder, 0, &format!("node remove {node}"));
        proposed["statements"][0]["statement"].as_str().expect("an id").to_owned()
    });
    let repeated = fixture.run(&founder, 0, "node remove n3").to_string();
    assert!(repeated.contains("cannot spare one node"), "{repeated}");

    let refusal = fixture.run(&admin, 2, &format!("endorse {second} {third}")).to_string();
    assert!(refusal.contains("too few custodians of tenant acme"), "{refusal}");
    let addition = fixture.run(&founder, 0, &format!("admin add cem={} --mesh", net.new_person("cem").expect("a key")));
    let addition = addition["statements"][0]["statement"].as_str().expect("an id");
    let partly = fixture.run(&admin, 1, &format!("endorse {second} {third} {addition}"));
    assert_eq!(
        (&partly["endorsed"][0]["statement"], partly["refused"].as_array().map(Vec::len)),
        (&json!(addition), Some(2))
    );
    let said = fixture.run_among(&[0, 1], &admin, 0, &format!("approve {third}")).to_string();
    assert!(said.contains("n3 holds a share"), "{said}");
    let refusal = fixture.run_among(&[0, 1], &admin, 2, &format!("approve {second}")).to_string();
    assert!(refusal.contains("too few custodians of tenant acme") && refusal.contains("keymesh revoke"), "{refusal}");

    // No guard delays the removal of a stolen node, and the operator who is no admin gets no right in the tenant.
    let alone = fixture.run_among(&[0, 1], &founder, 0, "revoke n2");
    assert_eq!((&alone["is_removed"], &alone["awaited"]), (&json!(false), &json!(["admin", "bob", "cem"])), "{alone}");
    let revoked = fixture.run_among(&[0], &admin, 0, "revoke n2");
    let places = revoked["places"].as_array().expect("a list");
    assert_eq!(Vec::from_iter(places.iter().map(|place| &place["changes"][0]["state"])), ["effective"; 2], "{revoked}");
    assert!(revoked["thief_keeps"].to_string().contains("shares that open"), "{revoked}");
    let status = fixture.run_among(&[0], &admin, 0, "status");
    let open = status["open_work"].as_array().expect("open work");
    assert!(open.iter().any(|item| item["name"] == "n2" && item["work"] == "replacement"), "{status}");
}

#[test]
fn a_replacement_gives_no_share_to_a_custodian_that_was_removed_earlier() {
    let binaries = Binaries::build().expect("the programs");
    let mut fixture = Fixture(ReadyMesh::start(binaries, None, Duration::from_secs(60)).expect("a mesh"));
    fixture.0.net.join(SUCCESSOR, "founder").expect("a successor");
    let net = &fixture.0.net;
    net.wait_connected(&net.all(), TIMEOUT).expect("one mesh");
    let (founder, admin) = (net.cli_as("founder"), net.cli_as("admin"));
    let staying = Vec::from_iter(net.all().into_iter().filter(|node| *node != net.at("aws-2")));
    let removal = founder.run(["node", "remove", "aws-2"]).expect("it runs");
    assert!(removal.succeeded(), "{}", removal.stderr);
    net.wait_connected(&staying, TIMEOUT).expect("the others stay");

    let line = ["node", "replace", "gcp-2", "--with", "ovh-1", "--wait=3m"];
    let steps = admin.within(2 * TIMEOUT).run(line).expect("it runs").printed().value;
    let status = admin.json(["root", "status", "--tenant", "acme"]).expect("a root").value;
    let members = status["roots"][0]["committees"][0]["members"].as_array().expect("custodians");
    assert!(members.contains(&json!("ovh-1")) && !members.contains(&json!("aws-2")), "{members:?} after {steps}");
}

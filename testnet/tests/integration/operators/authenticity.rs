//! No single node, repeated job or earlier key silently undoes what admins decided.

use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::ready_mesh::ReadyMesh;
use keymesh_testnet::testnet::TIMEOUT;
use keymesh_testnet::tool::Tool;
use keymesh_testnet::topology::Place;
use serde_json::json;

use super::people::{json, person, refused, run};

fn in_tenant(mesh: &ReadyMesh, name: &str) -> Tool {
    person(&mesh.net, name).with(["--tenant", "acme"])
}

fn settle(mesh: &ReadyMesh) {
    mesh.net.wait_equal(&mesh.net.all(), TIMEOUT).expect("all nodes know the same");
}

#[test]
fn a_revocation_is_not_undone_and_names_what_is_left() {
    let mesh = ReadyMesh::small(Binaries::build().expect("the programs build")).expect("a mesh");
    let (admin, ci) = (in_tenant(&mesh, "admin"), in_tenant(&mesh, "pipeline"));
    let [pipeline, eve] =
        ["pipeline", "eve"].map(|name| format!("{name}={}", mesh.net.new_person(name).expect("a person")));
    run(&admin, &["role", "grant", &pipeline, "delegator", "key-maker", "--scope", "payments"], 0);
    let grant = ["role", "grant", &eve, "key-maker", "--scope", "payments"];
    run(&ci, &grant, 0);
    let key = json(&in_tenant(&mesh, "eve"), &["key", "create", "payments/vault/db"])["key"].clone();
    settle(&mesh);
    let (agent, file) = (mesh.instance.agent_plain(), mesh.net.dir.join("db.img").display().to_string());
    run(&agent, &["volume", "format", "--file", &file, "--size", "20M", "--key", key.as_str().expect("an id")], 0);
    run(&admin, &["key", "rotate", "payments/vault/db"], 0);

    settle(&mesh);
    // This releases the new version, but changes no key slot.
    run(&agent, &["volume", "status", "--check", "--file", &file], 0);

    let revoke = || json(&admin, &["person", "revoke", "eve", "--yes"]);
    let left = revoke();
    let machines = &left["places"][0]["known_versions"][0]["machines"];
    assert_eq!((&left["complete"], machines), (&json!(false), &json!([mesh.instance.subject])), "{left}");
    settle(&mesh);
    run(&agent, &["volume", "rotate", "--file", &file], 0);
    settle(&mesh);
    assert_eq!(revoke()["complete"], true);
    assert_eq!(json(&agent, &["volume", "status", "--check", "--file", &file])["volumes"][0]["real_key"], true);

    assert!(run(&ci, &grant, 1).contains("only admins undo that"));
    assert!(run(&admin, &grant, 0).contains("undoes the revocation"));
}

#[test]
fn successors_get_the_masks_of_their_provider_and_a_node_that_left_misleads_no_command() {
    let mut mesh = ReadyMesh::small(Binaries::build().expect("the programs build")).expect("a mesh");
    let admin = in_tenant(&mesh, "admin");
    let protect = ["tenant", "post-quantum", "--protect", "all", "--yes"];
    let is_protected = || Ok(admin.run(protect)?.succeeded().then_some(()).ok_or_else(String::new));
    mesh.net.wait("the masks", TIMEOUT, is_protected).expect("the custodians create their secrets");
    assert!(!run(&admin, &["key", "create", "payments/disks/new"], 0).contains("not fully protected"));

    let zones = keymesh_testnet::topology::THREE_NODES.map(|place| place.zone);
    for (name, zone) in [("n4", zones[0]), ("n5", zones[1])] {
        mesh.net.join(Place { name, zone }, "founder").expect("admitted");
        run(&admin, &["tenant", "place", name], 0);
    }
    let reshare = ["root", "reshare", "--to", "2 of n5 n4 n3", "--wait=3m", "--yes"];
    assert!(!run(&admin, &reshare, 0).contains("quantum"));
    assert!(run(&admin, &reshare, 0).contains("nothing to do"));
    let report = admin.with(["--json"]).run(["tenant", "post-quantum"]).expect("it runs").printed().value;
    assert!(report["roots"][0]["q"] == 2 && report["roots"][0]["providers_with_all_secrets"].is_null(), "{report}");

    // The first node in the context keeps running, but learns nothing new.
    run(&admin, &["tenant", "displace", "n1"], 0);
    let created = mesh.net.cli_at("admin", &[2, 3]).json(["--tenant", "acme", "key", "create", "payments/vault/later"]);
    created.expect("a key");
    run(&admin, &["key", "destroy", "payments/vault/later", "--yes"], 0);
    run(&admin, &["key", "destroy", "payments/vault/later", "--cancel"], 0);
    assert!(
        refused(&admin, &["root", "reshare", "--lost", "n3", "n4", "--to", "2 of n2 n5"], 2, "usage")
            .contains("would be left")
    );
}

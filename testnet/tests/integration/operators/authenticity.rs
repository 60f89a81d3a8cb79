//! No single node, repeated job or earlier key silently undoes what admins decided.

use std::collections::BTreeMap;
use std::time::Duration;
use std::{fs, thread};

use keymesh_access::keys::Class;
use keymesh_access::node_pool::{Candidate, NodePool, Times};
use keymesh_access::quorum::KeyRequest;
use keymesh_agent::luks::header::Header;
use keymesh_agent::volume::receipt;
use keymesh_client::client::Trust;
use keymesh_client::committee_proof::EndorsedCommittees;
use keymesh_client::keyfile::{self, KeyKind};
use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::ready_mesh::ReadyMesh;
use keymesh_testnet::testnet::TIMEOUT;
use keymesh_testnet::tool::Tool;
use keymesh_testnet::topology::Place;
use keymesh_wire::entries::{CustodyProof, TenantOverview};
use keymesh_wire::error::AWAITS_APPROVAL;
use keymesh_wire::ids::{DocumentId, TenantId};
use serde_json::{Value, json};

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
    assert_eq!(revoke()["complete"], false, "eve can have kept the key that encrypts the data");
    run(&agent, &["volume", "reencrypt", "--file", &file], 0);
    settle(&mesh);
    assert_eq!(revoke()["complete"], true);
    assert_eq!(json(&agent, &["volume", "status", "--check", "--file", &file])["volumes"][0]["real_key"], true);

    assert!(run(&ci, &grant, 1).contains("only admins undo that"));
    assert!(run(&admin, &grant, 0).contains("undoes the revocation"));
}

#[test]
fn the_advice_to_rotate_a_volume_works_after_its_root_was_replaced() {
    let mesh = ReadyMesh::small(Binaries::build().expect("the programs build")).expect("a mesh");
    let (admin, agent) = (in_tenant(&mesh, "admin"), mesh.instance.agent_plain());
    let (key, file) = (mesh.quorum.to_string(), mesh.net.dir.join("db.img").display().to_string());
    let old = json(&agent, &["volume", "format", "--file", &file, "--size", "20M", "--key", &key]);
    run(&admin, &["root", "replace", "--to", "2 of n1 n2 n3", "--yes"], 0);
    settle(&mesh);
    run(&admin, &["key", "rotate", &key], 0);
    settle(&mesh);
    let new = json(&agent, &["key", "get", &key, "--reveal"]);
    assert_ne!(new["root_public"], old["root_public"]);
    let hash = new["root_public"].as_str().expect("a hash");

    let check = ["volume", "status", "--check", "--file", &file];
    let status = run(&agent, &check, 0).replace("HASH", hash);
    let advice = status.split('`').find(|part| part.starts_with("keymesh-agent volume rotate")).expect("advice");
    run(&agent, &advice.split(' ').skip(1).collect::<Vec<_>>(), 0);
    assert!(run(&agent, &check, 0).contains(", the newest"));
}

/// Returns what a client counts in the first node's proof, and that node's overview.
fn count_admins(mesh: &ReadyMesh) -> (EndorsedCommittees, TenantOverview) {
    let identity = keyfile::load(&mesh.net.key_of("admin"), KeyKind::Person).expect("a key");
    let tenant: TenantId = mesh.tenant.id.parse().expect("an id");
    let path = format!("/v1/documents/{}", DocumentId::from(tenant));
    let client = mesh.net.nodes[0].client().expect("a connection");
    let mut session = client.open_session(&identity, tenant).expect("a session");
    let shown = session.get_json(&format!("{path}/frame")).expect("an overview");
    let proof: CustodyProof = session.get_json(&format!("{path}/custody")).expect("a proof");
    (EndorsedCommittees::verify(tenant, &proof.statements).expect("a valid proof"), shown)
}

#[test]
fn clients_count_the_same_admins_as_the_nodes() {
    let mesh = ReadyMesh::small(Binaries::build().expect("the programs build")).expect("a mesh");
    let [bob, cleo, dan, eve] =
        ["bob", "cleo", "dan", "eve"].map(|name| format!("{name}={}", mesh.net.new_person(name).expect("a person")));
    let tools = BTreeMap::from(["admin", "bob", "dan"].map(|name| (name, in_tenant(&mesh, name))));
    let change = |signers: &[&str], verb: &str, who: &str| {
        signers.iter().for_each(|signer| _ = run(&tools[signer], &["admin", verb, who], 0));
    };
    let expect_admins = |number: usize| {
        let counted = mesh.net.wait("the admins", TIMEOUT, || {
            let (counted, shown) = count_admins(&mesh);
            let is_same = counted.leads_to(shown.admins.iter().map(|admin| &admin.person.principal), &shown.roots);
            Ok(if shown.admins.len() == number && is_same { Ok(()) } else { Err(format!("{:?}", counted.admins())) })
        });
        counted.expect("the proof leads to the admins of the nodes");
    };
    change(&["admin"], "add", &bob);
    change(&["admin", "bob"], "add", &cleo);
    // Two signatures were enough when Eve was proposed, but Dan comes first.
    for (signer, who) in [("admin", &dan), ("admin", &eve), ("bob", &dan), ("bob", &eve)] {
        change(&[signer], "add", who);
    }
    expect_admins(4);
    // Without Cleo, they are enough again.
    change(&["admin", "bob", "dan"], "remove", "cleo");
    settle(&mesh);
    expect_admins(4);
    run(&in_tenant(&mesh, "eve"), &["key", "create", "payments/vault/by-eve"], 0);
    // Eve's removal completes Dan's in the same block.
    change(&["admin", "bob"], "remove", "dan");
    change(&["admin", "bob", "dan"], "remove", "eve");
    expect_admins(2);
    // Clients would remember a removal permanently, so they see it only when it is final.
    mesh.net.kill(&[1, 2]);
    let unconfirmed = |tool: &Tool, line: &[&str]| -> Value {
        serde_json::from_str(&run(&tool.with(["--json"]), line, 7)).expect("JSON")
    };
    for _ in 0..2 {
        let proposed = unconfirmed(&tools["admin"], &["admin", "remove", "bob"]);
        assert!(proposed["unconfirmed"].is_object(), "{proposed}");
    }
    for line in [&["revoke", &mesh.instance.subject, "--reason", "stolen"][..], &["halt", "--reason", "stolen"]] {
        unconfirmed(&tools["admin"], line);
    }
    // The only node shows the first denial, but that confirms nothing.
    for _ in 0..2 {
        unconfirmed(&tools["admin"], &["key", "suspend", &mesh.quorum.to_string()]);
    }
    unconfirmed(&tools["bob"], &["admin", "remove", "bob"]);
    let (counted, shown) = count_admins(&mesh);
    assert_eq!((counted.admins().admins.len(), shown.admins.len()), (2, 1));

    let admin = format!("admin={}", mesh.net.key_of("admin").display());
    let create = ["tenant", "create", "beta", "--admin", &admin, "--endorsements", "1", "--nodes", "n1", "n2", "n3"];
    let created = unconfirmed(&person(&mesh.net, "admin"), &create);
    assert_eq!(created["unconfirmed"], json!({"acknowledged": 1, "needed": 2}), "{created}");

    // The command refuses while n1 still has its connection to n3.
    let declare = || mesh.net.cli_as("founder").json(["mesh", "lost", "n3"]).map_err(|error| error.to_string());
    mesh.net.wait("the loss", TIMEOUT, || Ok(declare().map(drop))).expect("declared");
    assert_eq!(declare().expect("repeated").value["plan"]["changes"], json!([]));
}

#[test]
fn another_process_cannot_repeat_an_approved_opening() {
    let mesh = ReadyMesh::small(Binaries::build().expect("the programs build")).expect("a mesh");
    let ReadyMesh { net, instance, .. } = &mesh;
    let (admin, lea, agent) = (in_tenant(&mesh, "admin"), in_tenant(&mesh, "lea"), instance.agent_plain());
    let volumes = [(mesh.leased, Class::Leased), (mesh.quorum, Class::Quorum)].map(|(key, class)| {
        let file = net.dir.join(format!("{key}.img")).display().to_string();
        run(&agent, &["volume", "format", "--file", &file, "--size", "20M", "--key", &key.to_string()], 0);
        (key, class, file)
    });
    let approver = format!("lea={}", net.new_person("lea").expect("a person"));
    run(&admin, &["role", "grant", &approver, "approver", "--scope", "payments"], 0);
    let policy = net.dir.join("approvals.cedar").display().to_string();
    fs::write(&policy, "permit (principal, action, resource) when { context.approvals >= 1 };").expect("written");
    run(&admin, &["policy", "set", "payments", "--file", &policy, "--yes"], 0);
    settle(&mesh);

    // This process has what a copy of the disk has: the agent's key, and the receipts in the headers.
    let identity = std::sync::Arc::new(keyfile::load(&instance.identity, KeyKind::Agent).expect("the agent's key"));
    let (id, tenant) = (net.members().expect("the members").mesh(), mesh.tenant.id.parse().expect("an id"));
    let candidates = net.nodes.iter().map(|node| Candidate { address: node.door(), zone: None }).collect();
    let times = Times { total: Duration::from_secs(3), ..Times::default() };
    let pool = NodePool { candidates, trust: Trust::Mesh(id), zone: None, times, memory: None, is_open: false };
    for (key, class, file) in volumes {
        thread::scope(|scope| {
            scope.spawn(|| run(&agent, &["--wait=90", "volume", "unlock", "--test", "--file", &file], 0));
            let approve = || lea.run(["approval", "approve", &instance.subject, "--key", &key.to_string()]);
            let is_approved = || Ok(approve()?.succeeded().then_some(()).ok_or_else(String::new));
            net.wait("a request that waits", TIMEOUT, is_approved).expect("Lea approves it");
        });
        let receipt = receipt::last(&Header::read(file.as_ref()).expect("a header")).expect("a receipt");
        let repeated = KeyRequest { mesh: id, tenant, key, version: None, root: None, receipt };
        let waits = || {
            let error = keymesh_access::Agent::new(pool.clone(), identity.clone())
                .unchecked_key(&repeated, class)
                .expect_err("the copy gets no key")
                .to_string();
            Ok(if error.contains(AWAITS_APPROVAL) { Ok(()) } else { Err(error) })
        };
        net.wait("the need for a new approval", TIMEOUT, waits).expect("the copy waits, and raises no alarm");
    }
    // Custodians counted the openings, so that even the same process can repeat them only for two minutes.
    let counted = json(&admin, &["audit", "--kind", "approval-use"]);
    for key in [mesh.leased, mesh.quorum] {
        assert!(counted["records"].to_string().contains(&key.to_string()), "{counted}");
    }
}

#[test]
fn successors_get_the_masks_of_their_provider_and_a_node_that_left_misleads_no_command() {
    let mut mesh = ReadyMesh::small(Binaries::build().expect("the programs build")).expect("a mesh");
    let admin = in_tenant(&mesh, "admin");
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

//! Commands that reach both sides of a partition, after each side has changed the tenant.

use std::sync::Arc;

use keymesh_admin::{Env, Options, Unattended, namespace};
use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::ready_mesh::ReadyMesh;
use keymesh_testnet::testnet::{TIMEOUT, Testnet};
use keymesh_testnet::tool::{Answer, Tool};
use keymesh_wire::time::Millis;
use serde_json::json;

const SIDES: [&[usize]; 2] = [&[0], &[1, 2]];

fn admin(net: &Testnet, nodes: &[usize]) -> Tool {
    net.cli_at("admin", nodes).with(["--tenant", "acme"])
}

fn succeeds(tool: &Tool, line: &str) -> Answer {
    let answer = tool.run(line.split(' ')).expect("it runs");
    assert!(answer.succeeded(), "{answer:?}");
    answer
}

/// Leaves room for three more keys in `payments`, and partitions the mesh.
fn limit_and_cut(net: &Testnet) {
    succeeds(&admin(net, &net.all()), "namespace quota payments 5");
    net.wait_equal(&net.all(), TIMEOUT).expect("all nodes know the quota");
    net.cut(&SIDES).expect("cut");
    let wait = net.wait("the partition", TIMEOUT, || {
        let peers = net.status(0)?.peers;
        Ok(if peers.iter().any(|peer| peer.reachable) { Err(format!("{peers:?}")) } else { Ok(()) })
    });
    wait.expect("cut");
}

/// Runs one command on each side, so that each has a statement that the other lacks.
fn diverge(net: &Testnet, lines: [&str; 2]) {
    for (side, line) in SIDES.iter().zip(lines) {
        succeeds(&admin(net, side), line);
    }
}

#[test]
fn changes_take_effect_on_both_sides_of_a_partition() {
    let mesh = ReadyMesh::small(Binaries::build().expect("the programs")).expect("a mesh");
    let (net, machine) = (&mesh.net, &mesh.instance.subject);
    let both = admin(net, &net.all());
    limit_and_cut(net);

    // The custodians disagree, so the command signs on top of the statements of both sides.
    diverge(net, ["namespace create left", "namespace create right"]);
    succeeds(&both, &format!("revoke {machine} --reason stolen --yes"));
    for side in SIDES {
        let why = admin(net, side).run(["why", machine]).expect("it runs");
        assert_eq!(why.printed().value["because"], "revoked", "{why:?}");
    }

    // A node accepts a key of the other side only with its ciphertext.
    diverge(net, ["key create payments/vault/left", "key create payments/vault/right"]);
    diverge(net, ["namespace create west", "namespace create east"]);
    let suspended = succeeds(&both, "key suspend payments/vault/web --yes").printed().value;
    assert_eq!(suspended["accepted_by"], json!(["n1", "n2", "n3"]), "{suspended}");
    for side in SIDES {
        let shown = succeeds(&admin(net, side), "key show payments/vault/web");
        assert_eq!(shown.printed().value["state"], "suspended", "{shown:?}");
    }

    // A node refuses a second namespace with the same name, but not together with a restriction.
    diverge(net, ["namespace create twin", "namespace create twin"]);
    succeeds(&both, "key suspend payments/disks/web --yes");

    // Each side fills the quota, and then refuses the other side's key. So the command can only advise.
    diverge(net, ["key create payments/vault/north", "key create payments/vault/south"]);
    diverge(net, ["namespace create north", "namespace create south"]);
    let halt = "halt --reason attack --yes";
    let refused = both.run(halt.split(' ')).expect("it runs");
    assert_eq!(refused.status, Some(1), "{refused:?}");
    assert!(refused.error()["message"].to_string().contains("--node"), "{refused:?}");
    // One custodian of three cannot stop the releases.
    let statuses = SIDES.map(|side| admin(net, side).run(halt.split(' ')).expect("it runs").status);
    assert_eq!(statuses, [Some(7), Some(0)]);

    net.cut(&[&net.all()]).expect("healed");
    net.wait_equal(&net.all(), TIMEOUT).expect("all nodes agree");
}

#[test]
fn a_conflict_is_refused_although_the_command_passes_on_other_statements() {
    let mesh = ReadyMesh::small(Binaries::build().expect("the programs")).expect("a mesh");
    let net = &mesh.net;
    mesh.set_defaults().expect("a context");
    limit_and_cut(net);
    diverge(net, ["namespace create left", "namespace create right"]);
    // Nodes check no request for conflicts that contains a restriction.
    diverge(net, ["key suspend payments/disks/web --yes", "key suspend payments/vault/web --yes"]);

    let context = Some(net.dir.join("context.toml"));
    let options = Options { context, timeout: Millis::seconds(60), ..Options::default() };
    let env = Env::open(options, Arc::new(Unattended)).expect("a context");
    let plan = namespace::create(&env, "shop").expect("a plan");
    diverge(net, ["namespace create shop", "namespace create shop"]);
    let refusal = plan.apply(&env).expect_err("a conflict").to_string();
    assert!(refusal.contains("repeat yours") && !refusal.contains("--node"), "{refusal}");
}

#[test]
fn a_restriction_reaches_the_side_that_the_command_did_not_build_on() {
    let mesh = ReadyMesh::small(Binaries::build().expect("the programs")).expect("a mesh");
    let (net, machine) = (&mesh.net, &mesh.instance.subject);
    let both = admin(net, &net.all());
    limit_and_cut(net);

    // New keys do not make the custodians disagree about the machine.
    diverge(net, ["key create payments/vault/left", "key create payments/vault/right"]);
    succeeds(&both, &format!("revoke {machine} --reason stolen --yes"));
    for side in SIDES {
        let why = admin(net, side).run(["why", machine]).expect("it runs");
        assert_eq!(why.printed().value["because"], "revoked", "{why:?}");
    }

    // One side has the suspension already.
    for (side, key) in SIDES.iter().zip(["payments/vault/web", "payments/disks/web"]) {
        let suspend = format!("key suspend {key} --yes");
        succeeds(&admin(net, side), &suspend);
        succeeds(&both, &suspend);
        for side in SIDES {
            let shown = succeeds(&admin(net, side), &format!("key show {key}"));
            assert_eq!(shown.printed().value["state"], "suspended", "{shown:?}");
        }
    }

    // Each side fills the quota, so neither accepts the other's statements.
    diverge(net, ["key create payments/vault/north", "key create payments/vault/south"]);
    let halt = net.text_cli_as("admin").run("--tenant acme halt --reason attack --yes".split(' ')).expect("it runs");
    let names_a_door = net.nodes.iter().any(|node| halt.stderr.contains(&node.addresses.door.to_string()));
    assert!(names_a_door && halt.stderr.contains("--node"), "{halt:?}");
}

#[test]
fn a_displaced_node_gets_nothing_with_a_restriction() {
    let mesh = ReadyMesh::small_with_spare(Binaries::build().expect("the programs")).expect("a mesh");
    let (net, former) = (&mesh.net, 3);
    let serving = admin(net, &net.others(former));
    succeeds(&admin(net, &net.all()), "tenant displace n4");
    succeeds(&serving, "key create payments/vault/later");
    let statements = |node| {
        let documents = net.status(node).expect("a status").documents;
        documents.iter().find(|held| held.name == "acme").map_or(0, |held| held.statements)
    };
    let with_the_key = statements(0);

    // The context still has the node.
    let suspend = "--tenant acme key suspend payments/vault/web --yes";
    let suspended = succeeds(&net.text_cli_as("admin"), suspend);
    assert!(statements(former) < with_the_key, "the node has the new key: {suspended:?}");
    assert!(!suspended.stderr.contains("--node"), "{suspended:?}");
}

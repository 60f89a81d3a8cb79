//! Commands that reach both sides of a partition, after each side has changed the tenant.

use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::ready_mesh::ReadyMesh;
use keymesh_testnet::testnet::{TIMEOUT, Testnet};
use keymesh_testnet::tool::{Answer, Tool};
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
    succeeds(&both, "namespace quota payments 5");
    net.wait_equal(&net.all(), TIMEOUT).expect("all nodes know the quota");
    net.cut(&SIDES).expect("cut");
    let wait = net.wait("the partition", TIMEOUT, || {
        let peers = net.status(0)?.peers;
        Ok(if peers.iter().any(|peer| peer.reachable) { Err(format!("{peers:?}")) } else { Ok(()) })
    });
    wait.expect("cut");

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

    // Each side fills the quota, and then refuses the other side's key. So the command can only advise.
    diverge(net, ["key create payments/vault/north", "key create payments/vault/south"]);
    diverge(net, ["namespace create north", "namespace create south"]);
    let halt = "halt --reason attack --yes";
    let refused = both.run(halt.split(' ')).expect("it runs");
    assert_eq!(refused.status, Some(1), "{refused:?}");
    assert!(refused.error()["message"].to_string().contains("--node"), "{refused:?}");
    diverge(net, [halt, halt]);

    net.cut(&[&net.all()]).expect("healed");
    net.wait_equal(&net.all(), TIMEOUT).expect("all nodes agree");
}

//! `keymesh-agent update-nodes`, which needs no node.

use std::fs;

use keymesh_agent::config::Config;
use keymesh_client::pins::Pins;
use keymesh_wire::ids::{KeyId, MeshId, NodeId, TenantId};
use serde_json::json;

use crate::support::program;

#[test]
fn an_update_changes_only_nodes_and_pins_and_refuses_wrong_files() {
    let folder = tempfile::tempdir().expect("a folder");
    let [config, new] = ["agent.toml", "nodes.toml"].map(|name| folder.path().join(name));
    // The number is the node's port, the key and the time of the pins.
    let write = |file: &std::path::Path, tenant: u8, number: u8| {
        let (mesh, tenant, key) =
            (MeshId::from_bytes([1; 32]), TenantId::from_bytes([tenant; 32]), KeyId::from_bytes([number; 32]));
        let ids = format!("version = 1\nmesh = '{mesh}'\ntenant = '{tenant}'\nmetadata = '127.0.0.1:9'");
        let nodes = format!("nodes = ['127.0.0.1:{number}', '127.0.0.1:9']");
        fs::write(file, format!("{ids}\n{nodes}\nidentity = '{number}.key'\n[keys]\n'a/b/c' = '{key}'\n"))
            .expect("written");
        let pins = json!({
            "keymesh_pins": 1, "tenant": tenant, "written": number, "roots": [], "lessees": [], "leased_keys": [],
            "quorum_keys": [key],
        });
        fs::write(Pins::path(file), pins.to_string()).expect("written");
    };
    let run = || program().arg("--config").arg(&config).arg("update-nodes").arg(&new).output().expect("it runs");
    let update = || run().status.code();
    write(&config, 1, 1);
    let before = Config::read(&config).expect("valid");
    for (tenant, number, status) in [(1, 2, 0), (1, 3, 0), (1, 3, 0), (1, 2, 1), (2, 4, 1)] {
        write(&new, tenant, number);
        assert_eq!(update(), Some(status), "{tenant} {number}");
    }
    write(&new, 1, 3);
    for (nodes, warns) in [("", false), ("'127.0.0.1:9', 'a/b=127.0.0.1:3'", false), ("'127.0.0.1:9'", true)] {
        fs::write(folder.path().join("gateway.toml"), format!("nodes = [{nodes}]")).expect("written");
        assert_eq!(String::from_utf8_lossy(&run().stderr).contains("gateway.toml"), warns, "{nodes}");
    }
    let pins = Pins::read(&Pins::path(&new)).expect("valid").expect("pins");
    let of_other_nodes = Pins { lessees: [NodeId::from_bytes([1; 32])].into(), ..pins.clone() };
    let text = fs::read_to_string(&new).expect("read");
    for (pins, status) in [(pins, 0), (of_other_nodes, 2)] {
        fs::write(&new, format!("{}\r\n{text}", pins.comment())).expect("written");
        assert_eq!(update(), Some(status));
    }
    write(&new, 1, 5);
    fs::remove_file(Pins::path(&new)).expect("removed");
    assert_eq!(update(), Some(2));

    let after = Config::read(&config).expect("valid");
    assert_eq!(Vec::from_iter(after.nodes.iter().map(|node| node.address.port())), [3, 9, 1]);
    assert_eq!(Config { nodes: before.nodes.clone(), ..after }, before);
    let pins = Pins::read(&Pins::path(&config)).expect("valid").expect("pins");
    assert_eq!((pins.written.0, pins.quorum_keys.len()), (3, 3));
}

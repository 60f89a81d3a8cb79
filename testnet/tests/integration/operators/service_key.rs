//! Runs the example of `keymesh-access` with real nodes. It uses the mesh of another test, to save time.

#[allow(dead_code, reason = "`main` only prints the result")]
#[path = "../../../../mesh/access/examples/service_key.rs"]
mod example;

use keymesh_access::Class;
use keymesh_testnet::ready_mesh::ReadyMesh;
use keymesh_testnet::tool::Tool;

use super::people::run;

pub(super) fn the_example_gets_the_same_keys_as_the_agent(mesh: &ReadyMesh, admin: &Tool) {
    let [config, pins] = ["service.toml", "service.pins"].map(|name| mesh.net.dir.join(name).display().to_string());
    run(admin, &["agent", "config", "--out", &config], 0);
    let (identity, id) = (mesh.instance.identity.display().to_string(), mesh.net.mesh.expect("a mesh").to_string());
    for (key, class) in [(mesh.leased.to_string(), Class::Leased), (mesh.quorum.to_string(), Class::Quorum)] {
        let mut arguments = vec![identity.clone(), pins.clone(), id.clone(), key.clone()];
        arguments.extend(mesh.net.nodes.iter().map(|node| node.addresses.door.to_string()));
        let got = example::get_key(&arguments).expect("a key");
        let expected = mesh.instance.agent_plain().run(["key", "get", &key, "--out-fd", "1"]).expect("it runs").stdout;
        assert_eq!((got.class(), got.key().expose_secret()), (class, &expected[..]));
    }
}

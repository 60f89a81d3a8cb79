//! The evaluation mesh for clients of other products, which `keymesh-testnet clients` starts. `just scenario clients`
//! runs real clients.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::clients::{CLUSTER_CLIENT, ClientSite};
use keymesh_testnet::gateways::GatewayMachine;
use keymesh_testnet::process::Process;
use keymesh_testnet::ready_mesh::ReadyMesh;
use keymesh_testnet::testnet::TIMEOUT;
use keymesh_testnet::topology::{Place, THREE_NODES};
use keymesh_testnet::wait;

/// The time in which all gateways have to answer.
const START: Duration = Duration::from_secs(300);

#[test]
fn gateways_answer_on_the_evaluation_mesh_and_nothing_of_it_remains() {
    let programs = Binaries::build().expect("the programs");
    let folder = tempfile::tempdir().expect("a directory");
    let (settings, log) = (folder.path().join("new/clients.env"), folder.path().join("log"));
    let mut command = Command::new(env!("CARGO_BIN_EXE_keymesh-testnet"));
    command.arg("clients").arg(folder.path().join("new"));
    command.arg("--binaries").arg(programs.keymesh.parent().expect("a directory"));
    let mut mesh = Process::spawn("keymesh-testnet", command, &log).expect("started");
    let started = wait::until("the settings of the clients", START, || {
        mesh.expect_running()?;
        Ok(if settings.exists() { Ok(()) } else { Err(fs::read_to_string(&log).unwrap_or_default()) })
    });
    started.expect("the mesh starts");
    assert_eq!(fs::metadata(&settings).expect("a file").permissions().mode() & 0o777, 0o600);
    let text = fs::read_to_string(&settings).expect("the settings");
    let authority = text.lines().find_map(|line| line.strip_prefix("CA=")).expect("an authority");
    assert!(Path::new(authority).exists());

    assert!(mesh.stop(TIMEOUT), "it ignores SIGTERM");
    assert!(!settings.exists() && !Path::new(authority).exists());
}

#[test]
fn a_gateway_does_not_start_with_the_key_of_another_machine() {
    let ReadyMesh { net, tenant, .. } = &ReadyMesh::small(Binaries::build().expect("the programs")).expect("a mesh");
    let [mut copy, other] = GatewayMachine::enrol_two(net, tenant).expect("two machines");
    let [own, cloud] = [&copy, &other].map(|machine| machine.instance.metadata_address().expect("a cloud").to_string());
    let settings = fs::read_to_string(&copy.instance.config).expect("read");
    fs::write(&copy.instance.config, settings.replace(&own, &cloud)).expect("written");
    let error = copy.start(net, "kubernetes").expect_err("it is a copy").to_string();
    assert!(error.contains(&copy.instance.subject), "{error}");
}

#[test]
fn a_running_gateway_follows_its_root_to_new_nodes() {
    let ReadyMesh { net, tenant, .. } =
        &mut ReadyMesh::small(Binaries::build().expect("the programs")).expect("a mesh");
    let mut site = ClientSite::start(net, tenant).expect("gateways");
    let vault = site.settings.vault_client().expect("a client");
    site.wait_answering(net).expect("the gateways answer");
    vault.write("moves", "first").expect("written");

    let old = net.all();
    for place in [Place { name: "n4", zone: THREE_NODES[0].zone }, Place { name: "n5", zone: THREE_NODES[1].zone }] {
        net.join(place, "founder").expect("admitted");
        net.wait_connected(&net.all(), TIMEOUT).expect("connected");
        net.run_as_admin(tenant, &["tenant", "place", place.name]).expect("placed");
    }
    net.run_as_admin(tenant, &["root", "reshare", "--to", "2 of n3 n4 n5", "--wait"]).expect("reshared");
    net.wait_equal(&net.all(), TIMEOUT).expect("the nodes agree");
    net.stop(&old[..2], TIMEOUT);
    let read = || Ok(vault.read("moves").map(drop).map_err(|error| error.to_string()));
    net.wait("a secret from the new custodians", TIMEOUT, read).expect("the gateway finds them");

    // Its configuration names only nodes that are gone.
    net.stop(&old[2..], TIMEOUT);
    site.gateways[0].start(net, CLUSTER_CLIENT).expect("the gateway remembers the new nodes");
}

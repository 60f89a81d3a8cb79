//! Nodes and agents find each other again after their addresses changed.

use std::fs;
use std::net::Ipv4Addr;
use std::process::Command;

use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::ready_mesh::ReadyMesh;
use keymesh_testnet::testnet::{TIMEOUT, Testnet};
use keymesh_testnet::tool::Answer;

use super::people::{person, run};

/// Stops all nodes and gives them another address, as after a restart of all machines.
fn move_all(net: &mut Testnet, last: u8) {
    let all = net.all();
    net.stop(&all, TIMEOUT);
    net.readdress(&all, Ipv4Addr::new(127, 0, 0, last)).expect("configured");
}

/// Requests the key for at most this many seconds with the agent's configuration, with `options` before the command.
fn get(prepared: &ReadyMesh, options: &[String], seconds: u32) -> Answer {
    let agent = prepared.instance.agent().with(options).with([format!("--wait={seconds}")]);
    agent
        .run(["key", "get", &prepared.leased.to_string(), "--class", "leased", "--out-fd", "2"])
        .expect("the agent runs")
}

fn opens(prepared: &ReadyMesh, options: &[String]) {
    let answer = get(prepared, options, 60);
    assert!(answer.succeeded(), "{}", answer.printed().value);
}

#[test]
fn nodes_agents_and_users_find_each_other_after_all_addresses_changed() {
    let mut prepared = ReadyMesh::small(Binaries::build().expect("built")).expect("a mesh");
    let all = prepared.net.all();

    // No node knows a new address: the status reports that, with the command that helps.
    move_all(&mut prepared.net, 2);
    prepared.net.start(&all).expect("started");
    let doors: Vec<String> = prepared.net.nodes.iter().map(|node| format!("--node={}", node.addresses.door)).collect();
    let named = prepared.net.cli().with(&doors);
    let wait = prepared.net.wait("warnings about the addresses", TIMEOUT, || {
        let warnings = named.json(["status"])?.value["warnings"].to_string();
        let are_shown = ["node reconnect", "node.toml advertises"].iter().all(|part| warnings.contains(part));
        Ok(if are_shown { Ok(()) } else { Err(warnings) })
    });
    wait.expect("the status contains the solution");
    let told = named.within(TIMEOUT).json(["node", "reconnect"]).expect("told").value;
    assert_eq!(told["told"].as_array().map(Vec::len), Some(3), "{told}");
    prepared.net.wait_connected(&all, TIMEOUT).expect("connected");
    // The command line has saved the new doors during this command.
    let status = prepared.net.cli().json(["status"]).expect("a status").value;
    assert!(
        status["nodes"].as_array().is_some_and(|nodes| nodes.iter().all(|node| node["reachable"] == true)),
        "{status}"
    );
    assert_eq!(status["nodes"].as_array().map(Vec::len), Some(3), "{status}");
    // The agent's configuration has only old addresses. One new address is enough, and needed only once.
    let door = prepared.net.doors(&[1]);
    opens(&prepared, &[format!("--node={}", door[0])]);
    opens(&prepared, &[]);
    // The agent uses only the nodes that are named on the command line.
    assert!(!get(&prepared, &["--node=127.0.0.1:1".to_owned()], 1).succeeded());

    // Nodes need no help if one of them has one correct address of another.
    move_all(&mut prepared.net, 3);
    let first = prepared.net.nodes[0].addresses.mesh;
    for node in &prepared.net.nodes[1..] {
        let config = node.dir.join("node.toml");
        let text = fs::read_to_string(&config).expect("a configuration");
        let hints = format!("hints = [\"localhost:1\", \"{first}\"]\n");
        let text = text.lines().map(|line| if line.starts_with("# hints") { hints.as_str() } else { line });
        fs::write(&config, text.collect::<Vec<_>>().join("\n")).expect("written");
    }
    prepared.net.start(&all).expect("started");
    prepared.net.wait_connected(&all, TIMEOUT).expect("connected");
    opens(&prepared, &[format!("--node={}", prepared.net.doors(&[2])[0])]);

    // Addresses are saved on disk, so nodes find each other without hints, in any order.
    prepared.net.stop(&all, TIMEOUT);
    for node in &prepared.net.nodes {
        let config = node.dir.join("node.toml");
        let text = fs::read_to_string(&config).expect("a configuration");
        let text = text.lines().filter(|line| !line.starts_with("hints"));
        fs::write(&config, text.collect::<Vec<_>>().join("\n")).expect("written");
    }
    prepared.net.start(&[2]).expect("started");
    prepared.net.start(&[0, 1]).expect("started");
    prepared.net.wait_connected(&all, TIMEOUT).expect("connected");
    opens(&prepared, &[]);

    // Agents also use a node that was removed and admitted again, with the new addresses in its card.
    let net = &prepared.net;
    let node = &net.nodes[2];
    let founder = net.cli_at("founder", &[0]);
    let (config, invite) = (node.dir.join("node.toml"), node.dir.join("invite.json"));
    founder.json(["node", "remove", node.place.name]).expect("removed");
    let line = [
        "node".as_ref(),
        "invite".as_ref(),
        "--config".as_ref(),
        config.as_os_str(),
        "--out".as_ref(),
        invite.as_os_str(),
    ];
    net.cli().json(line).expect("an invite");
    net.cli_as("founder").json(["node".as_ref(), "admit".as_ref(), invite.as_os_str()]).expect("admitted");
    net.wait_connected(&all, TIMEOUT).expect("connected");
    net.wait_equal(&all, TIMEOUT).expect("equal");
    let answer = prepared.instance.get(net, &[2], &prepared.leased.to_string(), "leased", 60).expect("the agent runs");
    assert!(answer.succeeded(), "{}", answer.printed().value);
}

#[test]
fn nodes_and_machines_use_the_second_address_if_they_cannot_reach_the_first() {
    let mut prepared = ReadyMesh::small(Binaries::build().expect("built")).expect("a mesh");
    let all = prepared.net.all();
    move_all(&mut prepared.net, 4);
    let net = &prepared.net;
    for node in &net.nodes {
        let config = node.dir.join("node.toml");
        let text = fs::read_to_string(&config).expect("a configuration");
        // Nothing listens at the first addresses.
        let (mesh, door) = (node.addresses.mesh.port(), node.addresses.door.port());
        let section = format!("[advertise]\nmesh = '127.0.0.5:{mesh}'\ndoor = '127.0.0.5:{door}'\nalso = '127.0.0.4'");
        fs::write(&config, text.replace("# [advertise]", &section)).expect("written");
    }
    net.start(&all).expect("started");
    let doors: Vec<String> = net.nodes.iter().map(|node| format!("--node={}", node.addresses.door)).collect();
    net.cli().with(&doors).json(["node", "reconnect"]).expect("told");
    net.wait_connected(&all, TIMEOUT).expect("connected");
    opens(&prepared, &doors[..1]);
    opens(&prepared, &[]);

    let config = net.dir.join("second.toml").display().to_string();
    let admin = person(net, "admin").with(&doors);
    let written = run(&admin, &["agent", "config", "--tenant", "acme", "--out", &config], 0);
    assert_eq!(fs::read_to_string(&config).expect("written").matches("=127.0.0.").count(), 6);
    assert!(written.contains(": 3 nodes"), "{written}");

    let first: Vec<String> = doors.iter().map(|door| door.replace("127.0.0.4", "127.0.0.5")).collect();
    let doctor = || {
        let answer = prepared.instance.agent_plain().with(&first).with(&doors).run(["doctor"]).expect("it runs");
        String::from_utf8_lossy(&answer.stdout).into_owned()
    };
    let found = doctor();
    assert!(found.contains("every node with a known address answers"), "{found}");
    net.stop(&[2], TIMEOUT);
    let found = doctor();
    assert_eq!(found.matches("127.0.0.5:").count(), 1, "{found}");
}

/// A library that refuses sockets as a kernel without IPv6 does.
const WITHOUT_IPV6: &str = "
#include <errno.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>
int socket(int family, int type, int protocol) {
    if (family != AF_INET6) return syscall(SYS_socket, family, type, protocol);
    errno = EAFNOSUPPORT;
    return -1;
}
";

#[test]
fn nodes_listen_on_all_addresses_of_a_kernel_without_ipv6() {
    let mut prepared = ReadyMesh::small(Binaries::build().expect("built")).expect("a mesh");
    let (all, net) = (prepared.net.all(), &mut prepared.net);
    let [source, library] = ["no-ipv6.c", "no-ipv6.so"].map(|name| net.dir.join(name));
    fs::write(&source, WITHOUT_IPV6).expect("written");
    let compiled = Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&library, &source]).status();
    assert!(compiled.expect("a C compiler").success());
    net.stop(&all, TIMEOUT);
    for node in &net.nodes {
        let (path, mesh, door) = (node.dir.join("node.toml"), node.addresses.mesh, node.addresses.door);
        let mut config: toml::Table = fs::read_to_string(&path).expect("a configuration").parse().expect("TOML");
        let mut advertise = toml::Table::new();
        for (name, address) in [("mesh", mesh), ("door", door)] {
            config["listen"][name] = format!("[::]:{}", address.port()).into();
            advertise.insert(name.to_owned(), address.to_string().into());
        }
        config.insert("advertise".to_owned(), advertise.into());
        fs::write(&path, config.to_string()).expect("written");
    }
    net.use_variables(vec![("LD_PRELOAD", library.display().to_string())]);
    net.start(&all).expect("started");
    net.wait_connected(&all, TIMEOUT).expect("connected");
    opens(&prepared, &[]);
}

//! A node keeps working after problems, or reports that it cannot.

use std::fs::{self, File, OpenOptions};
use std::io::Read as _;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use keymesh_client::client::{Client, Trust};
use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::error::TestnetError;
use keymesh_testnet::ready_mesh::ReadyMesh;
use keymesh_testnet::testnet::{TIMEOUT, Testnet};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};

use crate::manual;

/// The index of the node that has the problems.
const N3: usize = 2;

fn prepared() -> ReadyMesh {
    ReadyMesh::small(Binaries::build().expect("the programs")).expect("a mesh")
}

fn log(net: &Testnet, node: usize) -> String {
    let path = net.dir.join("logs").join(format!("{}.log", net.nodes[node].place.name));
    fs::read_to_string(path).expect("a log")
}

/// Waits until a node's log contains this text. A node writes its log asynchronously.
fn until_logged(net: &Testnet, node: usize, text: &str) {
    net.wait("a line in the log", TIMEOUT, || {
        let said = log(net, node);
        Ok(if said.contains(text) { Ok(()) } else { Err(format!("no `{text}` in\n{said}")) })
    })
    .expect("it is logged");
}

/// Waits until `is_right` accepts a node's health check.
fn until_health(net: &Testnet, node: usize, what: &str, is_right: impl Fn(&Result<String, String>) -> bool) {
    net.wait(what, TIMEOUT, || {
        let health = net.nodes[node].health()?;
        Ok(if is_right(&health) { Ok(()) } else { Err(format!("{health:?}")) })
    })
    .expect(what);
}

/// Returns true if nothing limits the node. The mesh of these tests has no backups, which every node reports.
fn is_well(health: &Result<String, String>) -> bool {
    health.as_ref().is_ok_and(|text| text.starts_with("ok\n") && !text.contains("\nlimited: "))
}

/// Returns the value of a metric.
fn metric(net: &Testnet, node: usize, name: &str) -> String {
    let text = net.nodes[node].client().and_then(|mut client| client.get_text("/metrics")).expect("metrics");
    let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    line.unwrap_or_else(|| panic!("no {name} in {text}")).to_owned()
}

/// Asserts that a node has all metrics for which the manual suggests an alert.
fn assert_metrics_of_the_manual(net: &Testnet, node: usize) {
    let text = net.nodes[node].client().and_then(|mut client| client.get_text("/metrics")).expect("metrics");
    let page = manual::read("operations.md");
    let named: Vec<&str> = page.split('`').filter(|name| name.starts_with("keymesh_")).collect();
    assert!(named.len() > 5, "{named:?}");
    for name in named {
        assert!(text.contains(&format!("# TYPE {name} ")), "no {name} in {text}");
    }
}

/// Makes a change on the other nodes and waits until every node has it.
fn change_arrives(mesh: &ReadyMesh, name: &str) {
    mesh.net.run_as_admin(&mesh.tenant, &["namespace", "create", name]).expect("a change");
    mesh.net.wait_equal(&mesh.net.all(), TIMEOUT).expect("it arrives everywhere");
}

#[test]
fn a_node_keeps_working_when_its_log_is_closed_or_stuck() {
    let mesh = prepared();
    let net = &mesh.net;
    let fifo = net.dir.join("log.fifo");
    assert!(Command::new("mkfifo").arg(&fifo).status().expect("mkfifo").success());
    let start = format!("exec \"$@\" 2> '{}'", fifo.display());

    // The reader ends, and then the node writes to its log.
    net.stop(&[N3], TIMEOUT);
    let reader = {
        let fifo = fifo.clone();
        thread::spawn(move || File::open(fifo).expect("a reader").read(&mut [0; 1]).expect("a first line"))
    };
    net.start_by(N3, &start).expect("started");
    assert_eq!(reader.join().expect("it read"), 1);
    net.stop(&[1], TIMEOUT);
    net.start(&[1]).expect("started again");
    change_arrives(&mesh, "reader-gone");
    until_health(net, N3, "a healthy node", is_well);
    // A closing terminal ends the reader and sends SIGHUP.
    let pid = Pid::from_raw(net.nodes[N3].pid().expect("runs").try_into().expect("an id"));
    kill(pid, Signal::SIGHUP).expect("sent");
    change_arrives(&mesh, "hung-up");
    net.with_processes(&[N3], |process| process.expect_running().expect("SIGHUP does not end it"));

    // The reader keeps the pipe open but reads nothing: the pipe fills up and stays full while the node works.
    net.stop(&[N3], TIMEOUT);
    let config = net.nodes[N3].dir.join("node.toml");
    let text = fs::read_to_string(&config).expect("a configuration");
    fs::write(&config, text.replace("level = \"info\"", "level = \"trace\"")).expect("written");
    let mut stuck = OpenOptions::new().read(true).write(true).open(&fifo).expect("both ends");
    net.start_by(N3, &start).expect("started");
    let mut full = 0;
    while full < 3 {
        change_arrives(&mesh, &format!("stuck-{full}"));
        full += 1;
    }
    until_health(net, N3, "a healthy node", is_well);
    // The node also ends on SIGTERM.
    net.with_processes(&[N3], |process| assert!(process.stop(TIMEOUT), "it does not wait for the reader"));
    let mut read = vec![0; 4096];
    assert!(stuck.read(&mut read).expect("lines") > 0);
}

#[test]
fn a_node_reports_problems_and_how_to_solve_them() {
    let mesh = prepared();
    let net = &mesh.net;
    until_health(net, N3, "a healthy node", is_well);
    assert_eq!(metric(net, N3, "keymesh_healthy"), "1");
    assert_metrics_of_the_manual(net, N3);

    // An isolated node still serves keys under its leases. A load balancer keeps it, nothing restarts it, and users see
    // the problem.
    net.cut(&[&[0, 1]]).expect("cut off");
    until_health(net, N3, "a node that says it is alone", |health| {
        health.as_ref().is_ok_and(|text| {
            text.starts_with("ok\nlimited: ") && ["0 of 2", "n1, n2", "1 tenant"].iter().all(|fact| text.contains(fact))
        })
    });
    assert_eq!((metric(net, N3, "keymesh_healthy"), metric(net, N3, "keymesh_serving")), ("0".into(), "1".into()));
    let live = net.nodes[N3].client().and_then(|mut client| client.get_text("/livez")).expect("no restart");
    assert_eq!(live, "ok\n");
    until_logged(net, N3, "0 of 2 other");
    let status = net.status_text().expect("a status");
    assert!(status.contains("0 of 2 other") && status.starts_with("machines get their keys"), "{status}");
    until_health(net, 0, "a healthy node on the larger side", is_well);
    net.cut(&[&[0, 1, 2]]).expect("healed");
    until_health(net, N3, "a healthy node", is_well);

    // Its data directory is missing, as if a volume had not been mounted.
    net.stop(&[N3], TIMEOUT);
    fs::rename(net.nodes[N3].data(), net.dir.join("lost")).expect("moved away");
    net.start(&[N3]).expect("started");
    let reason = net.nodes[N3].health().expect("an answer").expect_err("it serves nothing");
    until_logged(net, N3, &reason);
    assert_eq!(metric(net, N3, "keymesh_serving"), "0");
    // Run the command in the message, as users do.
    let (_, command) = reason.split_once("keymesh ").expect("a command");
    net.cli_as("founder").run(command.split_whitespace()).and_then(|answer| answer.done()).expect("it mends the node");
    until_health(net, N3, "a healthy node", is_well);
    net.wait_equal(&net.all(), TIMEOUT).expect("it has everything again");
    why_and_status_report_an_outage(&mesh);
}

fn why_and_status_report_an_outage(mesh: &ReadyMesh) {
    let net = &mesh.net;
    let why = format!("why {} {}", mesh.instance.subject, mesh.quorum);
    let until = |nodes: &[usize], line: &str, status: i32| {
        let (admin, mut printed) = (net.cli_at("admin", nodes).with(["--tenant", "acme"]), Value::Null);
        net.wait(line, TIMEOUT, || {
            let answer = admin.run(line.split(' '))?;
            printed = answer.printed().value;
            Ok(if answer.status == Some(status) { Ok(()) } else { Err(format!("{answer:?}")) })
        })
        .expect(line);
        printed
    };
    let all = net.all();
    until(&all, "status --check", 0);
    // The mesh has no backup.
    until(&all, "status --check=warnings", 1);
    assert_eq!(until(&all, &why, 0)["missing_logs"], Value::Null);
    assert_eq!(until(&[0], &why, 0)["missing_logs"], json!(["n2", "n3"]));

    net.stop(&[1, N3], TIMEOUT);
    let answer = until(&all, &why, 1);
    // Users who may not read the tenant rely on the nodes' conditions, and get the same answer at once.
    net.new_person("guest").expect("a key");
    let unread = net.cli_at("guest", &all).run(["status", "--check"]).expect("it runs");
    assert!(unread.status == Some(1) && unread.printed().value["machines_get_keys"]["acme"].is_string(), "{unread:?}");
    assert!(answer["because"] == "unavailable" && answer["missing_logs"] == json!(["n2", "n3"]), "{answer}");
    until(&all, "why", 1);
    until(&all, "status --check", 1);
    assert_ne!(until(&all, "status", 0)["machines_get_keys"]["acme"], "yes");
}

#[test]
fn a_node_with_few_descriptors_and_no_locked_memory_keeps_working_and_warns() {
    let mesh = prepared();
    let net = &mesh.net;
    net.stop(&[N3], TIMEOUT);
    // Root may lock memory despite the limit, unless it gives up that privilege.
    let line = "ulimit -l 0; ulimit -n 1024; exec setpriv --bounding-set=-ipc_lock --inh-caps=-ipc_lock \"$@\"";
    net.start_by(N3, line).expect("started");
    until_logged(net, N3, "704 connections");
    until_logged(net, N3, "LimitMEMLOCK=infinity");

    // Open more idle connections than the node may have files: it must still store new data and accept other clients.
    let node = &net.nodes[N3];
    let (door, trust) = (node.door(), Trust::Pinned(node.id.expect("set up")));
    let open = || {
        let trust = trust.clone();
        thread::spawn(move || {
            let connect = |_| Client::connect(door, &trust, Duration::from_secs(30)).ok();
            (0..275).filter_map(connect).collect::<Vec<Client>>()
        })
    };
    let opening: Vec<_> = (0..4).map(|_| open()).collect();
    let held: Vec<Client> = opening.into_iter().flat_map(|opening| opening.join().expect("no panic")).collect();
    assert!(held.len() >= 704, "{} connections", held.len());
    // A new key has a ciphertext, which is stored in a separate file.
    mesh.net.run_as_admin(&mesh.tenant, &["key", "create", "payments/disks/more"]).expect("a key");
    net.wait_equal(&net.all(), TIMEOUT).expect("it arrives");
    until_health(net, N3, "a healthy node", is_well);
    net.with_processes(&[N3], |process| process.expect_running().expect("it still runs"));
    drop(held);
}

#[test]
fn a_command_does_not_panic_when_its_output_is_closed() -> Result<(), TestnetError> {
    let binaries = Binaries::build()?;
    let run = |out: Stdio| {
        let mut command = Command::new(&binaries.keymesh);
        let command = command.args(["mesh", "--help"]).stdin(Stdio::null()).stderr(Stdio::piped());
        let child = command.stdout(out).spawn().expect("started");
        let output = child.wait_with_output().expect("its end");
        (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    let closed = || {
        let (reader, writer) = std::io::pipe().expect("a pipe");
        drop(reader);
        Stdio::from(writer)
    };
    let (_, said) = run(closed());
    assert!(!said.contains("panicked"), "{said}");

    let folder = tempfile::tempdir().expect("a directory");
    let mut made = 0;
    let mut person = |out: Stdio, err: Stdio| {
        made += 1;
        let file = folder.path().join(format!("{made}.key"));
        let mut command = Command::new(&binaries.keymesh);
        command.args(["person", "new", "ann", "--out"]).arg(file).stdin(Stdio::null()).stdout(out).stderr(err);
        command.spawn().and_then(std::process::Child::wait_with_output).expect("its end")
    };
    assert_eq!(person(closed(), Stdio::piped()).status.code(), Some(0));
    // Losing requested output is an error.
    let full = || Stdio::from(OpenOptions::new().write(true).open("/dev/full").expect("a full device"));
    let lost = person(full(), Stdio::piped());
    let said = String::from_utf8_lossy(&lost.stderr);
    assert_eq!(lost.status.code(), Some(5), "{said}");
    assert!(said.contains("standard output"), "{said}");
    assert_eq!(person(full(), closed()).status.code(), Some(5));
    Ok(())
}

//! Verified, counted and forwarded audit records, forwarded and watched changes, the right to create tenants, and nodes with host names.

use std::fs;
use std::io::Read as _;
use std::net::{Ipv4Addr, TcpListener, TcpStream};

use keymesh_clouds::key_server::KeyServer;
use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::ready_mesh::ReadyMesh;
use keymesh_testnet::testnet::{RESPONSE_TIME, TIMEOUT};
use keymesh_testnet::tool::Tool;
use keymesh_testnet::{ports, wait};

const RELEASE: &str = r#""operation":"release""#;

#[test]
fn nodes_and_commands_report_only_what_they_have_verified() {
    let mut mesh = ReadyMesh::small(Binaries::build().expect("the programs")).expect("a mesh");
    admins_and_the_provider_count_the_same_usage(&mesh);
    an_auditor_who_knows_one_node_gets_the_records_of_all(&mesh);
    a_missing_log_is_not_reported_as_verified(&mesh);
    let collector = TcpListener::bind(ports::address(Ipv4Addr::LOCALHOST).expect("a port")).expect("a listener");
    configure(&mut mesh, &collector);
    let stream = records_reach_a_collector_that_restarts(&mesh, collector);
    changes_reach_the_collector_and_the_watcher(&mesh, stream);
    only_operators_create_tenants(&mesh);
    nodes_are_found_by_name(&mesh);
}

/// Returns the command line with another context and JSON output.
fn command_line(mesh: &ReadyMesh, context: &str) -> Tool {
    let tool = Tool::new(&mesh.net.binaries.keymesh, &mesh.net.dir.join("commands.log"));
    tool.with(["--json", RESPONSE_TIME, "--context", context])
}

fn admins_and_the_provider_count_the_same_usage(mesh: &ReadyMesh) {
    let net = &mesh.net;
    release(mesh);
    release(mesh);
    // Several custodians record this request, which counts once.
    let got = mesh.instance.get(net, &net.all(), &mesh.quorum.to_string(), "quorum", 60).expect("the agent runs");
    assert!(got.succeeded(), "{}", got.stderr);

    let by_admin = net.cli_as("admin").json(["report", "usage", "--tenant", "acme"]).expect("a report");
    // The provider needs only the files of a node.
    let context = net.dir.join("no-context.toml").display().to_string();
    let provider = command_line(mesh, &context);
    let config = net.nodes[1].dir.join("node.toml").display().to_string();
    let by_provider = provider.json(["report", "usage", "--all-tenants", "--config", &config]).expect("a report");
    for report in [by_admin, by_provider] {
        let months = report.list("/tenants/0/months").expect("months");
        let sum = |field: &str| months.iter().filter_map(|month| month[field].as_u64()).sum::<u64>();
        assert_eq!((sum("releases"), sum("client_requests")), (3, 0), "{}", report.value);
        let last = months.last().expect("this month");
        assert_eq!((last["machines"].as_u64(), last["keys"].as_u64()), (Some(1), Some(2)), "{}", report.value);
        assert!(last["bytes"].as_u64().is_some_and(|bytes| bytes > 10_000), "{}", report.value);
        let text = report.value.to_string();
        assert!(report.value["complete"] == true && text.contains("acme"), "{text}");
        assert!(!text.contains("payments") && !text.contains("i-0aaa"), "{text}");
    }
}

fn an_auditor_who_knows_one_node_gets_the_records_of_all(mesh: &ReadyMesh) {
    let net = &mesh.net;
    let admin = net.cli_as("admin").with(["--tenant", &mesh.tenant.id]);
    net.new_person("ivo").expect("a person");
    let key = net.key_of("ivo").display().to_string();
    admin.json(["role", "grant", &format!("ivo={key}"), "auditor"]).expect("an auditor");
    net.wait_equal(&net.all(), TIMEOUT).expect("all nodes know the auditor");
    let context = net.dir.join("ivo.toml").display().to_string();
    let ivo = command_line(mesh, &context);
    let (id, door) = (net.mesh.expect("a mesh").to_string(), net.nodes[0].door().to_string());
    ivo.json(["context", "set", "--mesh", &id, "--door", &door, "--key", &key]).expect("a context");
    let ivo = ivo.with(["--tenant", &mesh.tenant.id]);

    let releases = |report: &[&str]| {
        let report = ivo.json(report).expect("a report");
        let entries = report.list("/instances").expect("instances").iter();
        let releases: u64 = entries.filter_map(|entry| entry["releases"].as_u64()).sum();
        (releases, report.truth("/complete").expect("a boolean"), report.value["notes"].to_string())
    };
    let (all, complete, notes) = releases(&["report", "instances", "--since", "1d"]);
    assert!(all == 3 && complete, "{all} releases, {notes}");
    assert_eq!(releases(&["report", "instances", "--since", "3d", "--until", "1d"]).0, 0);

    // The policy permits the machine's key, and nobody could read it before the mesh existed.
    let key = mesh.leased.to_string();
    let could_read = |since: &str, until: &str| {
        let report = ivo.json(["report", "access", &key, "--since", since, "--until", until]).expect("a report");
        report.list("/access").expect("machines").iter().map(|entry| entry["instance"].clone()).collect::<Vec<_>>()
    };
    assert_eq!(could_read("1d", "0s"), [mesh.instance.subject.as_str()]);
    assert!(could_read("3d", "1d").is_empty());

    net.kill(&[2]);
    for line in [["report", "instances"], ["report", "changes"], ["report", "destroyed"], ["report", "usage"]] {
        let report = ivo.json(line).expect("a report");
        let is_named = report.value["notes"].to_string().contains("n3");
        assert!(report.value["complete"] == false && is_named, "{line:?}: {}", report.value);
    }
    net.start(&[2]).expect("n3 returns");
    net.wait_connected(&net.all(), TIMEOUT).expect("n3 is back");
}

fn a_missing_log_is_not_reported_as_verified(mesh: &ReadyMesh) {
    let node = &mesh.net.nodes[0];
    let empty = mesh.net.dir.join("empty");
    fs::create_dir(&empty).expect("a directory");
    let keymesh = Tool::new(&mesh.net.binaries.keymesh, &mesh.net.dir.join("commands.log"));
    let verify = |folder: &std::path::Path, archive: Option<&std::path::Path>| {
        let line = ["audit".as_ref(), "verify".as_ref(), "--dir".as_ref(), folder.as_os_str()].into_iter();
        let archive = archive.into_iter().flat_map(|archive| ["--archive".as_ref(), archive.as_os_str()]);
        let answer = keymesh.run(line.chain(archive)).expect("runs");
        let said = format!("{}{}", String::from_utf8_lossy(&answer.stdout), answer.stderr);
        (answer.status, said)
    };
    let (status, said) = verify(&node.dir, None);
    assert!(status == Some(0) && said.contains("verified"), "{said}");
    for wrong in [&empty, &mesh.net.dir.join("missing"), &mesh.net.nodes[1].data().join("audit")] {
        let (status, said) = verify(&node.dir, Some(wrong));
        assert!(status == Some(1) && said.contains("THE ARCHIVE WAS NOT VERIFIED"), "{said}");
    }
    // A copy of the node without its log, and a directory without any data.
    let copy = mesh.net.dir.join("copy");
    fs::create_dir_all(copy.join("data/audit")).expect("a directory");
    for file in ["node.toml", "node.key"] {
        fs::copy(node.dir.join(file), copy.join(file)).expect("a copy");
    }
    let (status, said) = verify(&copy, None);
    assert!(status == Some(1) && said.contains("NOTHING WAS VERIFIED"), "{said}");
    fs::create_dir(node.dir.join("backup")).expect("a directory");
    let (status, said) = verify(&node.dir.join("backup"), None);
    assert!(status == Some(2) && said.contains("audit log"), "{said}");
}

/// Restarts the first node with a collector and a host name, and all nodes with the rule that only operators create
/// tenants.
fn configure(mesh: &mut ReadyMesh, collector: &TcpListener) {
    let all = mesh.net.all();
    mesh.net.stop(&all, TIMEOUT);
    mesh.net.readdress(&[0], Ipv4Addr::LOCALHOST).expect("configured");
    let net = &mesh.net;
    for (place, node) in net.nodes.iter().enumerate() {
        let path = node.dir.join("node.toml");
        let mut text = fs::read_to_string(&path).expect("a configuration").replace("\"anyone\"", "\"operators\"");
        if place == 0 {
            let port = |address: std::net::SocketAddr| address.port();
            text.push_str(&format!(
                "\n[forward]\nsyslog = \"tcp://localhost:{}\"\n[advertise]\nmesh = \"localhost:{}\"\ndoor = \"localhost:{}\"\n",
                port(collector.local_addr().expect("an address")),
                port(node.addresses.mesh),
                port(node.addresses.door),
            ));
        }
        fs::write(&path, text).expect("written");
    }
    net.start(&all).expect("started");
    net.wait_connected(&all, TIMEOUT).expect("connected");
}

fn release(mesh: &ReadyMesh) {
    let got = mesh.instance.get(&mesh.net, &[0], &mesh.leased.to_string(), "leased", 60).expect("the agent runs");
    assert!(got.succeeded(), "{}", got.stderr);
}

/// Reads messages until they contain a text this many times, and returns all.
fn until(stream: &mut TcpStream, wanted: &str, times: usize) -> String {
    stream.set_read_timeout(Some(TIMEOUT)).expect("a limit");
    let (mut text, mut bytes) = (String::new(), [0; 8192]);
    while text.matches(wanted).count() < times {
        let read = stream.read(&mut bytes).expect("records");
        assert!(read > 0, "the node closed the connection");
        text.push_str(&String::from_utf8_lossy(&bytes[..read]));
    }
    text
}

fn records_reach_a_collector_that_restarts(mesh: &ReadyMesh, collector: TcpListener) -> TcpStream {
    let address = collector.local_addr().expect("an address");
    let (mut stream, _) = collector.accept().expect("the node connects");
    release(mesh);
    until(&mut stream, RELEASE, 1);
    drop((stream, collector));
    release(mesh);
    release(mesh);
    let collector = TcpListener::bind(address).expect("the same port");
    collector.set_nonblocking(true).expect("set");
    let accepted = wait::until("a connection", TIMEOUT, || Ok(collector.accept().map_err(|error| error.to_string())));
    let (mut stream, _) = accepted.expect("the node reconnects");
    stream.set_nonblocking(false).expect("set");
    until(&mut stream, RELEASE, 2);
    stream
}

/// Runs the script of the packaged service as the auditor, with a webhook that is down at first.
fn changes_reach_the_collector_and_the_watcher(mesh: &ReadyMesh, mut collector: TcpStream) {
    let (net, chat) = (&mesh.net, KeyServer::start(""));
    let [given, state, runtime] = ["given", "state", "runtime"].map(|name| net.dir.join(name));
    [&given, &state, &runtime].into_iter().for_each(|dir| fs::create_dir(dir).expect("a directory"));
    fs::copy(net.key_of("ivo"), given.join("auditor.key")).expect("a copy");
    let (id, door) = (net.mesh.expect("a mesh").to_string(), net.nodes[1].door().to_string());
    let context = command_line(mesh, &given.join("context.toml").display().to_string());
    context.json(["context", "set", "--mesh", &id, "--door", &door]).expect("a context");
    fs::write(given.join("webhook"), format!("{}/secret-token\n", chat.url())).expect("written");
    fs::write(state.join("authority.pem"), chat.authority.pem()).expect("written");
    let directories = [("CREDENTIALS_DIRECTORY", given), ("STATE_DIRECTORY", state), ("RUNTIME_DIRECTORY", runtime)];
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../node/package/start-watch");
    let service = Tool::new("/bin/sh".as_ref(), &net.dir.join("commands.log"))
        .looking_in(net.binaries.keymesh.parent().expect("a directory"))
        .settings(&directories.map(|(name, dir)| (name, dir.display().to_string())))
        .with([script, "--once", "--webhook-ca=authority.pem", RESPONSE_TIME, "--tenant", &mesh.tenant.id]);
    let watch = |status| {
        let answer = service.run([""; 0]).expect("runs");
        let events = String::from_utf8_lossy(&answer.stdout).into_owned();
        assert!(answer.status == Some(status) && !answer.stderr.contains("secret-token"), "{events}{}", answer.stderr);
        events
    };
    chat.respond(503, "secret-token");
    assert!(watch(1).contains(r#""event":"start""#));

    let (admin, policy) = (net.cli_as("admin").with(["--tenant", &mesh.tenant.id]), net.dir.join("new.cedar"));
    fs::write(&policy, "forbid (principal, action, resource);").expect("written");
    admin.json(["namespace", "create", "private"]).expect("a namespace");
    admin.json(["policy", "set", "private", "--file", &policy.display().to_string()]).expect("a policy");
    let guest = net.new_person("guest").expect("a person");
    admin.json(["admin", "add", &format!("guest={guest}")]).expect("an admin");
    let proposed = admin.json(["admin", "remove", "guest"]).expect("proposed");
    let mut forwarded = until(&mut collector, "proposal: remove-admin", 1);
    assert!(watch(1).lines().any(|line| line.contains(r#""event":"proposal""#) && line.contains("remove admin guest")));
    net.endorse_all(&proposed, &["guest"]).expect("of two admins, both have to agree");
    forwarded += &until(&mut collector, "revocation: remove-admin", 1);
    assert!(forwarded.contains("decision: set-policy"), "{forwarded}");
    assert!(!forwarded.contains("private") && !forwarded.contains("guest"), "operators get no names: {forwarded}");

    chat.respond(200, "ok");
    let refused = chat.bodies().len();
    assert!(!watch(0).contains("set the policy"), "it is printed once");
    let posted = chat.bodies()[refused..].concat();
    for missed in
        ["now watches", "set the policy of private", "proposes: remove admin guest", "decided: remove admin guest"]
    {
        assert_eq!(posted.matches(missed).count(), 1, "{missed} in {posted}");
    }
}

fn only_operators_create_tenants(mesh: &ReadyMesh) {
    let net = &mesh.net;
    let who = |name: &str| format!("--admin={name}={}", net.key_of(name).display());
    net.new_person("customer").expect("a person");
    let nodes = ["--nodes", "n1", "n2", "n3"];
    let create = |name: &str, admins: &[&str], signer: &str| {
        let admins = admins.iter().map(|admin| who(admin));
        let line = ["tenant", "create", name, "--endorsements=1"].map(str::to_owned).into_iter().chain(admins);
        net.cli_as(signer).run(line.chain(nodes.map(str::to_owned))).expect("runs")
    };
    let refused = create("own", &["customer"], "customer");
    assert_eq!(refused.status, Some(1), "{}", refused.stderr);
    assert!(refused.stderr.contains("operator") && refused.stderr.contains("founder"), "{}", refused.stderr);
    // An operator creates the tenant for a customer and then leaves it.
    let tenant =
        create("given", &["founder", "customer"], "founder").done().expect("created").text("/tenant").expect("an id");
    let customer = net.cli_as("customer").with(["--tenant", &tenant]);
    let proposed = customer.json(["admin", "remove", "founder"]).expect("proposed");
    net.endorse_all(&proposed, &["founder"]).expect("of two admins, both have to agree");
    let shown = customer.json(["tenant", "show"]).expect("a tenant");
    assert_eq!(shown.value["admins"].as_object().map(serde_json::Map::len), Some(1), "{}", shown.value);
    customer.json(["namespace", "create", "payments"]).expect("it belongs to the customer");
}

fn nodes_are_found_by_name(mesh: &ReadyMesh) {
    let net = &mesh.net;
    let port = net.nodes[0].addresses.door.port();
    let named = format!("--node=localhost:{port}");
    let status = net.cli().with([&named]).json(["status"]).expect("a status");
    assert_eq!(status.list("/nodes").expect("nodes").len(), 1);
    let missing = net.cli().with(["--node=missing.invalid:7401"]).run(["status"]).expect("runs");
    assert!(missing.status == Some(4) && missing.stderr.contains("missing.invalid:7401"), "{}", missing.stderr);
    let key = mesh.leased.to_string();
    let get = ["key", "get", &key, "--class", "leased", "--out-fd", "2"];
    let got = mesh.instance.agent().with([&named]).run(get).expect("runs");
    assert!(got.succeeded(), "{}", got.printed().value);
    let missing = mesh.instance.agent().with(["--node=missing.invalid:7401", "--wait=1"]).run(get).expect("runs");
    assert!(missing.status == Some(4), "{}", missing.printed().value);
}

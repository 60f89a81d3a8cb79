//! Tests the program as an admin runs it: a real process, real TLS and real `cryptsetup`. Only the node is fake.

use std::process::Command;
use std::time::Duration;

use keymesh_wire::api::{Enrol, Enrolled, NodeInfo};
use keymesh_wire::body::InstanceFacts;
use keymesh_wire::envelope::Verified;
use keymesh_wire::error::Code;
use keymesh_wire::ids::NodeId;
use keymesh_wire::request::EnrolmentRequest;
use keymesh_wire::suite::LEVEL;
use keymesh_wire::ticket::TicketFile;
use keymesh_wire::time::{Millis, WallTime};
use serde_json::{Value, json};

use crate::fake::{self, FakeNode, Reply, identity};
use crate::support::{Agent, key, status, stderr};

#[test]
fn distinguishes_refusals_and_unreachable_nodes_by_exit_status() {
    let (mesh, statements) = fake::mesh(&[(&identity(1), "aws/a")]);
    let shown = statements.clone();
    let refusing = FakeNode::start(&identity(1), move |talk, call, body| match call {
        "POST /v1/session" => Reply::error(Code::Refused),
        _ => talk.honest(call, body, &shown),
    });
    let file = ["key", "get", &key(), "--reveal"].map(str::to_owned);
    let words: Vec<&str> = file.iter().map(String::as_str).collect();
    let (code, refused) = Agent::new(mesh, &[&refusing]).json(&words);
    assert_eq!((code, &refused["code"]), (1, &"refused".into()), "{refused}");

    let stranger = FakeNode::honest(&identity(2), &statements);
    let (code, unknown) = Agent::new(mesh, &[&stranger]).json(&words);
    assert_eq!(code, 4, "{unknown}");
    assert!(unknown["error"].as_str().expect("a text").contains(&format!("{} is not a node of mesh_", stranger.node)));
    assert_eq!(stranger.calls(), ["GET /v1/membership"], "a non-member must learn nothing");

    let broken = FakeNode::start(&identity(1), |_, _, _| Reply::Raw(b"hello".to_vec()));
    let silent = FakeNode::start(&identity(1), |_, _, _| Reply::Silence(Duration::from_secs(30)));
    let mut lost = Agent::new(mesh, &[&broken, &silent]);
    lost.wait = "2";
    let (code, nobody) = lost.json(&words);
    assert_eq!((code, &nobody["code"]), (4, &Value::Null), "{nobody}");
}

#[test]
fn says_why_it_waits_in_an_outage() {
    let (mesh, statements) = fake::mesh(&[(&identity(1), "aws/a")]);
    let node = FakeNode::start(&identity(1), move |talk, call, body| match call {
        "POST /v1/release" => Reply::error_with(Code::QuorumUnavailable, "too few custodians"),
        _ => talk.honest(call, body, &statements),
    });
    let mut agent = Agent::new(mesh, &[&node]);
    agent.wait = "8";
    let said = stderr(&agent.run(&["key", "get", &key(), "--class", "leased", "--reveal"]));
    let notes: Vec<&str> = said.lines().filter(|line| line.contains("retrying")).collect();
    assert!(matches!(notes[..], [note] if note.contains("too few custodians")), "{said}");
    assert!(said.contains("error: 1 node answered"), "{said}");
}

#[test]
fn writes_only_the_key_to_the_descriptor() {
    let (mesh, statements) = fake::mesh(&[(&identity(1), "aws/a")]);
    let node = FakeNode::honest(&identity(1), &statements);
    let agent = Agent::new(mesh, &[&node]);
    let script = r#"exec "$0" --config "$1" key get "$2" --out-fd 3 --json 3>&1 >/dev/null"#;
    let output = Command::new("sh")
        .args(["-c", script, env!("CARGO_BIN_EXE_keymesh-agent"), &agent.configure(), &key()])
        .output()
        .expect("it runs");
    assert_eq!((status(&output), &output.stdout[..]), (0, &[7; 32][..]), "{}", stderr(&output));

    let revealed = agent.run(&["key", "get", &key(), "--reveal"]);
    assert_eq!(String::from_utf8_lossy(&revealed.stdout).trim(), "07".repeat(32));
    let nowhere = agent.run(&["key", "get", &key()]);
    assert_eq!((status(&nowhere), nowhere.stdout.len()), (2, 0));
}

#[test]
fn enrols_an_instance_with_its_ticket_and_reports_a_bad_ticket() {
    let (mesh, statements) = fake::mesh(&[(&identity(1), "aws/a")]);
    let node = FakeNode::start(&identity(1), move |talk, call, body| match call {
        "POST /v1/enrol" => {
            let enrol: Enrol = serde_json::from_slice(body).expect("JSON");
            let request = Verified::<EnrolmentRequest>::from_bytes(&enrol.request).expect("signed");
            if request.ticket != b"good" {
                return Reply::error(Code::TicketInvalid);
            }
            assert_eq!(request.evidence, [&[0x82, 0, 0x81, 0x44][..], b"MIAG"].concat());
            let text = |text: &str| text.to_owned();
            let facts = InstanceFacts {
                instance: text("aws:1:i-1"),
                provider: text("aws"),
                account: text("1"),
                region: text("r"),
                zone: text("aws/a"),
                image: text("ami"),
                pending: WallTime(1),
                launched_by: text("deploy"),
                further: None,
            };
            Reply::ok(&Enrolled { facts, votes: 3, membership: None })
        }
        _ => talk.honest(call, body, &statements),
    });
    let agent = Agent::new(mesh, &[&node]);
    for (name, bytes) in [("good", "good"), ("bad", "bad")] {
        let file = TicketFile { ticket: bytes.into(), bearer: None, sealed: None };
        std::fs::write(agent.path(name), keymesh_wire::codec::encode(&file)).expect("written");
    }
    std::fs::write(agent.path("document"), "MIAG").expect("written");
    let document = agent.path("document");
    let (code, done) = agent.json(&["enrol", "--ticket", &agent.path("good"), "--evidence", &document]);
    assert_eq!((code, &done["facts"]["instance"], &done["votes"]), (0, &"aws:1:i-1".into(), &3.into()), "{done}");
    let (code, refused) = agent.json(&["enrol", "--ticket", &agent.path("bad"), "--evidence", &document]);
    assert_eq!((code, &refused["code"]), (1, &"ticket-invalid".into()), "{refused}");
    let (code, other) = agent.json(&["enrol", "--ticket", &document, "--evidence", &document]);
    assert_eq!(code, 2, "a file that is not a ticket: {other}");
    let (code, _) = agent.json(&["enrol", "--ticket", &agent.path("none"), "--evidence", &document]);
    assert_eq!(code, 5);
}

#[test]
fn join_adds_the_nodes_of_its_file_even_if_a_configured_one_answers() {
    let (mesh, statements) = fake::mesh(&[(&identity(1), "aws/a")]);
    let [node, proxy] = [(); 2].map(|()| {
        let statements = statements.clone();
        FakeNode::start(&identity(1), move |talk, call, body| match call {
            "POST /v1/enrol" => Reply::error(Code::TicketInvalid),
            _ => talk.honest(call, body, &statements),
        })
    });
    let former = FakeNode::honest(&identity(2), &statements);
    let ticket = keymesh_wire::codec::encode(&TicketFile { ticket: "any".into(), bearer: None, sealed: None });
    let file = json!({
        "keymesh_join": 1,
        "mesh": mesh,
        "tenant": fake::tenant(),
        "nodes": [node.address],
        "instance": "join:db-1",
        "ticket": data_encoding::BASE64.encode(&ticket),
    });
    let mut several = file.clone();
    several["nodes"] = json!([fake::closed_address(), node.address]);
    // An agent with two addresses would not trust a mesh of one node.
    for (file, configured, is_kept) in [(&file, &former, false), (&several, &proxy, true)] {
        let agent = Agent::new(mesh, &[configured]);
        std::fs::write(agent.path("db-1.join"), file.to_string()).expect("written");
        let (_, answer) = agent.json(&["join", &agent.path("db-1.join")]);
        assert_eq!(answer["code"], "ticket-invalid", "{answer}");
        let config = std::fs::read_to_string(agent.path("agent.toml")).expect("a configuration");
        let has = |node: &FakeNode| config.contains(&format!("\"{}\"", node.address));
        assert_eq!((has(&node), has(configured)), (true, is_kept), "{config}");
    }
}

#[test]
fn status_and_doctor_warn_without_pins() {
    let (mesh, statements) = fake::mesh(&[(&identity(1), "aws/a")]);
    let node = FakeNode::honest(&identity(1), &statements);
    let agent = Agent::new(mesh, &[&node]);
    let warns =
        || ["status", "doctor"].map(|command| agent.json(&[command]).1.to_string().contains("keymesh agent config"));
    assert_eq!(warns(), [true; 2]);
    let pins = json!({
        "keymesh_pins": 1, "tenant": fake::tenant(), "written": 1, "roots": [], "lessees": [], "leased_keys": [], "quorum_keys": []
    });
    std::fs::write(agent.path("agent.pins"), pins.to_string()).expect("written");
    assert_eq!(warns(), [false; 2]);
}

#[test]
fn creates_an_identity_once_and_suggests_that_if_it_is_missing() {
    let (mesh, _) = fake::mesh(&[]);
    let agent = Agent::new(mesh, &[]);
    let path = agent.path("new.key");
    let (code, made) = agent.json(&["identity", "new", "--identity", &path]);
    assert_eq!(code, 0, "{made}");
    let (code, shown) = agent.json(&["identity", "show", "--identity", &path]);
    assert_eq!((code, &shown["agent"]), (0, &made["agent"]));
    assert_eq!(agent.json(&["identity", "new", "--identity", &path]).0, 1);
    let missing = agent.run(&["identity", "show", "--identity", &agent.path("none.key")]);
    assert_eq!(status(&missing), 5);
    assert!(stderr(&missing).contains("keymesh-agent identity new"), "{}", stderr(&missing));
    assert_eq!(status(&agent.run(&["identity", "show", "--mesh", "ten_00"])), 2);
    let none = agent.run(&["status"]);
    assert_eq!(status(&none), 2, "{}", stderr(&none));
}

#[test]
fn status_warns_if_the_clock_differs_from_a_nodes() {
    let (mesh, statements) = fake::mesh(&[(&identity(1), "aws/a")]);
    for (ahead, warnings) in [(0, 0), (3600, 1)] {
        let statements = statements.clone();
        let node = FakeNode::start(&identity(1), move |talk, call, body| match call {
            "GET /v1/node" => {
                let (node, time) = (NodeId::from_bytes([1; 32]), crate::system::wall().plus(Millis::seconds(ahead)));
                Reply::ok(&NodeInfo { mesh, node, level: LEVEL, time, version: String::new() })
            }
            _ => talk.honest(call, body, &statements),
        });
        let (code, shown) = Agent::new(mesh, &[&node]).json(&["status"]);
        assert_eq!((code, shown["warnings"].to_string().matches("clock").count()), (0, warnings), "{shown}");
    }
}

use std::sync::{Condvar, Mutex};

use keymesh_client::keyfile::{self, KeyKind};
use keymesh_wire::api::Release as Asked;
use keymesh_wire::error::Code;
use keymesh_wire::ids::MeshId;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::*;
use crate::fake::{self, FakeNode, Reply, identity, tenant};
use crate::prompts::header::tests::token;

/// Creates a configured agent, and requests for keys 1 and 2 of a mesh with these nodes.
fn set_up(mesh: MeshId, nodes: &[&FakeNode]) -> (TempDir, Mesh, Vec<Request>) {
    let folder = tempfile::tempdir().expect("a folder");
    let key = folder.path().join("agent.key");
    keyfile::create(&key, KeyKind::Agent, &identity(5)).expect("a key file");
    let addresses: Vec<String> = nodes.iter().map(|node| node.address.to_string()).collect();
    let text = format!("version = 1\nmesh = \"{mesh}\"\nidentity = \"agent.key\"\nnodes = {addresses:?}\n");
    let config = folder.path().join("agent.toml");
    std::fs::write(&config, text).expect("written");
    let request = |number| {
        let mut token: Value = json!(token(number));
        (token["mesh"], token["tenant"]) = (json!(mesh), json!(tenant()));
        Request::new(serde_json::from_value(token).expect("a token"))
    };
    let mut source = Mesh::new(&config, None);
    if !nodes.is_empty() {
        // A busy machine may need more time than the first attempt gets.
        source.attempt = Duration::from_secs(60);
    }
    (folder, source, vec![request(1), request(2)])
}

#[test]
fn gets_all_keys_of_a_boot_in_one_session() {
    let (mesh, statements) = fake::mesh(&[(&identity(1), "aws/a")]);
    let node = FakeNode::honest(&identity(1), &statements);
    let (_folder, mut source, requests) = set_up(mesh, &[&node]);
    let got = source.get(&requests);
    assert!(got.iter().all(Result::is_ok), "{:?}", got.iter().filter_map(|got| got.as_ref().err()).collect::<Vec<_>>());
    assert_eq!(node.calls(), ["GET /v1/membership", "POST /v1/session", "POST /v1/release", "POST /v1/release"]);
    let ids: Vec<RequestId> = node
        .bodies("POST /v1/release")
        .iter()
        .map(|body| serde_json::from_slice::<Asked>(body).expect("a release").request)
        .collect();
    assert_eq!(ids, [requests[0].id, requests[1].id]);
}

#[test]
fn requests_the_quorum_keys_of_a_boot_at_the_same_time() {
    let (mesh, statements) = fake::mesh(&[(&identity(1), "aws/a")]);
    let (arrived, changed) = (Mutex::new(0), Condvar::new());
    let node = FakeNode::start(&identity(1), move |talk, call, body| {
        if call.starts_with("GET") {
            return talk.honest(call, body, &statements);
        }
        let mut count = arrived.lock().expect("no panic");
        *count += 1;
        changed.notify_all();
        let (_count, wait) =
            changed.wait_timeout_while(count, Duration::from_secs(20), |count| *count < 2).expect("no panic");
        assert!(!wait.timed_out(), "the second request waits for the first");
        Reply::error(Code::Refused)
    });
    let (_folder, mut source, mut requests) = set_up(mesh, &[&node]);
    requests.iter_mut().for_each(|request| request.token.class = Class::Quorum);
    let got = Vec::from_iter(source.get(&requests).into_iter().map(Result::err));
    assert!(matches!(got[..], [Some(Delay::Refused(_)), Some(Delay::Refused(_))]), "{got:?}");
}

#[test]
fn a_refused_key_does_not_delay_another() {
    let (mesh, statements) = fake::mesh(&[(&identity(1), "aws/a")]);
    let node = FakeNode::start(&identity(1), move |talk, call, body| {
        let asked = serde_json::from_slice::<Asked>(body).ok();
        match asked {
            Some(asked) if asked.key == token(1).key => Reply::error(Code::Refused),
            _ => talk.honest(call, body, &statements),
        }
    });
    let (_folder, mut source, requests) = set_up(mesh, &[&node]);
    let got = source.get(&requests);
    assert!(matches!(&got[0], Err(Delay::Refused(why)) if why.contains("the message")));
    assert!(got[1].is_ok());
}

#[test]
fn distinguishes_local_problems_from_unreachable_nodes() {
    let (mesh, statements) = fake::mesh(&[(&identity(1), "aws/a")]);
    let node = FakeNode::honest(&identity(1), &statements);
    let (folder, mut source, requests) = set_up(mesh, &[&node]);
    std::fs::remove_file(folder.path().join("agent.key")).expect("removed");
    assert!(matches!(&source.get(&requests)[0], Err(Delay::Here(why)) if why.contains("agent.key")));
    let (_folder, mut source, requests) = set_up(mesh, &[]);
    assert!(matches!(&source.get(&requests)[1], Err(Delay::Unreachable(_))));
    let (_folder, mut source, _) = set_up(MeshId::from_bytes([4; 32]), &[&node]);
    assert!(matches!(&source.get(&requests)[0], Err(Delay::Here(why)) if why.contains("for mesh")));
    assert!(node.calls().is_empty());
}

#[test]
fn a_clone_sends_its_evidence_before_it_requests_a_key() {
    let (mesh, statements) = fake::mesh(&[(&identity(1), "aws/a")]);
    let node = FakeNode::start(&identity(1), move |talk, call, body| match call {
        "POST /v1/enrol" => Reply::error(Code::AlreadyBound),
        _ => talk.honest(call, body, &statements),
    });
    let (folder, mut source, requests) = set_up(mesh, &[&node]);
    let config = folder.path().join("agent.toml");
    let text = std::fs::read_to_string(&config).expect("read");
    std::fs::write(&config, format!("{text}metadata = \"http://{}\"\n", metadata::tests::service("a")))
        .expect("written");
    let key = folder.path().join("agent.key");
    clone_check::record_instance(&key, "aws:1:i-0aaa").expect("noted");
    let got = source.get(&requests);
    assert!(matches!(&got[1], Err(Delay::Refused(why)) if why.contains("aws:1:i-0aaa")));
    assert!(node.calls().iter().all(|call| call != "POST /v1/release"));

    clone_check::record_instance(&key, "aws:1:i-0bbb").expect("noted");
    assert!(source.get(&requests).iter().all(Result::is_ok), "the original must get its keys");
    assert_eq!(node.bodies("POST /v1/enrol").len(), 1);
}

#[test]
fn a_node_whose_key_was_wrong_is_not_asked_for_it_again() {
    let (mesh, statements) = fake::mesh(&[(&identity(1), "aws/a"), (&identity(2), "aws/b")]);
    let nodes = [1, 2].map(|number| FakeNode::honest(&identity(number), &statements));
    let (_folder, mut source, requests) = set_up(mesh, &[&nodes[0], &nodes[1]]);
    assert!(source.get(&requests[..1])[0].is_ok());
    let first = source.distrust(&requests[0]).expect("a lessee");
    for _ in 0..5 {
        assert!(source.get(&requests[..1])[0].is_ok());
        assert_ne!(source.lessees[&requests[0].volume].1, first);
    }
}

#[test]
fn asks_the_metadata_service_of_the_flag_unless_the_machine_has_no_cloud() {
    let (folder, ..) = set_up(MeshId::from_bytes([1; 32]), &[]);
    let overrides = Overrides { metadata: Some(metadata::tests::service("eu-west-1a")), ..Overrides::default() };
    let instance = |enrolled_as| {
        clone_check::record_instance(&folder.path().join("agent.key"), enrolled_as).expect("noted");
        let mut source = Mesh::with_overrides(&folder.path().join("agent.toml"), overrides.clone());
        // A busy machine can miss the time limit of one query.
        (0..20).find_map(|_| source.instance())
    };
    assert_eq!(instance("aws:1:i-0bbb").as_deref(), Some("i-0bbb"));
    assert_eq!(instance("join:rack-7"), None);
}

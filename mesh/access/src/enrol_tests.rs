use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use keymesh_client::client::Trust;
use keymesh_client::names::Candidate;
use keymesh_wire::body::InstanceFacts;
use keymesh_wire::error::Code;
use keymesh_wire::time::WallTime;

use super::*;
use crate::fake::{self, Conversation, FakeNode, Reply, identity, tenant};
use crate::node_pool::{NodePool, Times};

pub(crate) fn facts() -> InstanceFacts {
    InstanceFacts {
        instance: "aws:1:i-1".into(),
        provider: "aws".into(),
        account: "1".into(),
        region: "r".into(),
        zone: "aws/a".into(),
        image: "ami".into(),
        pending: WallTime(1),
        launched_by: "deploy".into(),
        further: None,
    }
}

fn pool(behave: impl Fn(&mut Conversation, &str) -> Reply + Send + Sync + 'static) -> (FakeNode, NodePool) {
    let (mesh, statements) = fake::mesh(&[(&identity(1), "aws/a")]);
    let node = FakeNode::start(&identity(1), move |talk, call, body| match call {
        "POST /v1/enrol" | "POST /v1/check-evidence" => behave(talk, call),
        _ => talk.honest(call, body, &statements),
    });
    let candidates = vec![Candidate { address: node.address, zone: None }];
    let times = Times { total: Duration::from_secs(60), ..Times::default() };
    (node, NodePool { candidates, trust: Trust::Mesh(mesh), zone: None, times, memory: None, is_open: true })
}

#[test]
fn repeats_the_same_request_until_custodians_can_vote() {
    let asked = AtomicUsize::new(0);
    let (node, pool) = pool(move |_, _| match asked.fetch_add(1, Ordering::Relaxed) {
        0 | 1 => Reply::error(Code::QuorumUnavailable),
        _ => Reply::ok(&Enrolled { facts: facts(), votes: 3, membership: None }),
    });
    let evidence = Evidence::AwsIid { pkcs7: vec![65; 100] };
    let agent = Arc::new(identity(5));
    let done = Agent::new(pool, agent.clone()).enrol(tenant(), &evidence, bare(&[1, 2])).expect("enrolled");
    assert_eq!((done.value.votes, done.value.facts), (3, facts()));
    let bodies = node.bodies("POST /v1/enrol");
    assert!(bodies.len() == 3 && bodies.iter().all(|body| *body == bodies[0]), "a retry must send the same request");
    let sent: Enrol = serde_json::from_slice(&bodies[0]).expect("JSON");
    let request = Verified::<EnrolmentRequest>::from_bytes(&sent.request).expect("signed by the agent");
    assert_eq!(
        (request.agent, &request.ticket, &request.evidence),
        (agent.principal(), &vec![1, 2], &evidence.bytes())
    );
}

#[test]
fn does_not_retry_a_used_ticket() {
    let (node, pool) = pool(|_, _| Reply::error(Code::TicketInvalid));
    let evidence = Evidence::AwsIid { pkcs7: vec![65] };
    let error = Agent::new(pool, Arc::new(identity(5))).enrol(tenant(), &evidence, bare(&[])).expect_err("a refusal");
    assert_eq!(error.code(), Some(Code::TicketInvalid));
    assert_eq!(node.bodies("POST /v1/enrol").len(), 1);
}

#[test]
fn a_check_of_evidence_distinguishes_old_nodes_from_refusals() {
    let check = |reply: fn() -> Reply| {
        let (_node, pool) = pool(move |_, _| reply());
        Agent::new(pool, Arc::new(identity(5))).check_evidence(tenant(), &Evidence::Join { name: "a".into() }).ok()
    };
    let accepted = check(|| Reply::ok(&EvidenceAccepted { instance: "join:a".into() }));
    assert_eq!(accepted, Some(EvidenceCheck::Accepted { instance: "join:a".into() }));
    assert_eq!(check(|| Reply::error(Code::EvidenceInvalid)), Some(EvidenceCheck::Refused { reason: None }));
    assert_eq!(check(|| Reply::error(Code::NotFound)), Some(EvidenceCheck::NodesTooOld));
    assert_eq!(check(|| Reply::error(Code::TooLarge)), None);
    assert_eq!(check(|| Reply::ok(&EvidenceAccepted { instance: "\x1b[2J".into() })), None);
}

/// Returns a ticket file without a one-time key.
fn bare(ticket: &[u8]) -> TicketFile {
    TicketFile { ticket: ticket.to_vec(), bearer: None, sealed: None }
}

#[test]
fn the_one_time_key_signs_a_voucher_for_this_agents_key() {
    let (launcher, bearer, agent) = (identity(1), identity(2), identity(3));
    let ticket = Ticket {
        suite: Suite::V1,
        tenant: tenant(),
        launcher: launcher.principal(),
        nonce: keymesh_wire::ids::Nonce::from_bytes([4; 16]),
        instance: Some("aws:1:i-0".to_owned()),
        agent: Some(bearer.principal()),
        issued: keymesh_wire::time::WallTime(1),
        expires: keymesh_wire::time::WallTime(2),
        tpm: None,
        keyring: None,
    };
    let ticket = Verified::sign(ticket, &launcher);
    let file =
        TicketFile { ticket: ticket.bytes().to_vec(), bearer: Some(bearer.expose_seed().to_vec()), sealed: None };
    let voucher = vouch(&file, tenant(), &agent).expect("a voucher");
    let voucher = Verified::<Voucher>::from_bytes(&voucher).expect("a valid voucher");
    assert_eq!((voucher.bearer, voucher.agent, voucher.ticket), (bearer.principal(), agent.principal(), ticket.nonce));
    assert!(vouch(&bare(ticket.bytes()), tenant(), &agent).is_none());
}

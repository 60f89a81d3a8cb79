//! Messages of an agent that are replayed by others or elsewhere. They open keys only for that agent.

use keymesh_wire::api::{AuditPage, QuorumRelease, QuorumReleased};
use keymesh_wire::audit::{AuditKind, Outcome};
use keymesh_wire::envelope::Verified;
use keymesh_wire::error::Code;
use keymesh_wire::ids::RequestId;
use keymesh_wire::request::{QuorumRequest, Receipt};
use keymesh_wire::sealing::SealingSecret;
use keymesh_wire::sign::Identity;
use keymesh_wire::suite::Suite;
use keymesh_wire::time::WallTime;

use crate::support::raw::{Raw, Response};
use crate::support::{
    Acme, Mesh, Tenant, admin, connect, eventually, identity, mesh_id, rng, submit, three_custodians, wall,
};

/// Returns the number of contributions to one request that the three custodians have recorded.
fn contributions(mesh: &Mesh, acme: &Acme, request: RequestId) -> usize {
    let of = |place| {
        let mut session =
            connect(mesh.door(place), &mesh.trust(place)).open_session(&admin(), acme.tenant.id).expect("a session");
        let page: AuditPage = session.get_json("/v1/audit").expect("the admin may read");
        let made = |record: &&keymesh_wire::audit::AuditRecord| {
            record.request == request && record.kind == AuditKind::QuorumPartial && record.outcome == Outcome::Allowed
        };
        page.records.iter().map(|entry| &entry.record).filter(made).count()
    };
    (0..3).map(of).sum()
}

fn request(acme: &Acme, agent: &Identity, recipient: &SealingSecret, id: RequestId, issued: WallTime) -> QuorumRequest {
    QuorumRequest {
        suite: Suite::V1,
        tenant: acme.tenant.id,
        request: id,
        agent: agent.principal(),
        issued,
        key: acme.blind.key,
        version: None,
        recipient: *recipient.public().as_bytes(),
        receipt: Receipt::default(),
    }
}

fn asked(request: &Verified<QuorumRequest>) -> QuorumRelease {
    QuorumRelease { request: request.bytes().to_vec(), without: Vec::new(), quote: None }
}

fn post(raw: &mut Raw, request: &Verified<QuorumRequest>) -> Response {
    raw.post_json("/v1/quorum-release", &asked(request))
}

/// Sends a request on new connections to one node, until the custodians are not too busy to answer in time.
fn answer(mesh: &Mesh, place: usize, request: &Verified<QuorumRequest>) -> Response {
    eventually("an answer of enough custodians", || {
        let said = post(&mut Raw::connect(mesh.door(place)), request);
        (said.status != Code::QuorumUnavailable.status()).then_some(said)
    })
}

#[test]
fn a_replayed_quorum_request_opens_only_for_its_agent() {
    let (mesh, acme, agent) = three_custodians();
    let recipient = SealingSecret::random(&mut rng());
    let id = RequestId::from_bytes([7; 16]);
    let signed = Verified::sign(request(&acme, &agent, &recipient, id, wall()), &agent);
    let first = answer(&mesh, 0, &signed);
    assert_eq!(first.status, 200, "{first:?}");
    let made = contributions(&mesh, &acme, id);
    assert!((2..=3).contains(&made), "{made}");

    // On another connection without a session, and through another node. The partials are sealed to the agent's
    // one-time key, and a custodian that responds again returns its earlier one. A replay therefore returns nothing
    // that the sender could open.
    for place in 0..3 {
        let again = answer(&mesh, place, &signed);
        assert_eq!(again.status, 200, "{again:?}");
        let released: QuorumReleased = serde_json::from_slice(&again.body).expect("an answer");
        assert!(!released.partials.is_empty());
        let bytes =
            [again.body.clone(), released.partials.iter().flat_map(|part| part.sealed.clone()).collect()].concat();
        assert!(!bytes.windows(32).any(|window| window == acme.blind.data_key));
    }
    assert!(contributions(&mesh, &acme, id) <= 3, "one record at each custodian, however often it is replayed");

    // On another agent's session.
    let thief = identity(150);
    let said = post(&mut mesh.raw_session(0, acme.tenant.id, &thief), &signed);
    assert_eq!((said.status, said.error().code), (401, Code::SessionInvalid));
    // With the thief's own one-time key, the request no longer has the agent's signature.
    let mine = SealingSecret::random(&mut rng());
    let forged = Verified::sign(
        QuorumRequest {
            agent: thief.principal(),
            ..request(&acme, &agent, &mine, RequestId::from_bytes([8; 16]), wall())
        },
        &thief,
    );
    let said = post(&mut Raw::connect(mesh.door(0)), &forged);
    assert_eq!((said.status, said.error().code), (403, Code::Refused));
    let mut altered = signed.bytes().to_vec();
    let at = altered.windows(32).position(|window| window == recipient.public().as_bytes()).expect("the recipient");
    altered[at..at + 32].copy_from_slice(mine.public().as_bytes());
    let said = Raw::connect(mesh.door(0))
        .post_json("/v1/quorum-release", &QuorumRelease { request: altered, without: Vec::new(), quote: None });
    assert_eq!((said.status, said.error().code), (400, Code::Malformed));

    // The same id with other bytes, even by the agent itself.
    let other = Verified::sign(request(&acme, &agent, &mine, id, wall()), &agent);
    let said = answer(&mesh, 0, &other);
    assert_eq!((said.status, said.error().code), (409, Code::Stale), "{said:?}");
    // Too old.
    let old = WallTime(wall().0 - 600_000);
    let aged = Verified::sign(request(&acme, &agent, &recipient, RequestId::from_bytes([9; 16]), old), &agent);
    let said = post(&mut Raw::connect(mesh.door(0)), &aged);
    assert_eq!((said.status, said.error().code), (409, Code::ClockDifference));

    // A new request is served.
    acme.blind(&mesh, 0, &agent);
}

#[test]
fn an_agent_that_disconnects_and_retries_is_recorded_once_at_each_custodian() {
    let (mesh, acme, agent) = three_custodians();
    let recipient = SealingSecret::random(&mut rng());
    for number in 0..8 {
        let id = RequestId::from_bytes([number; 16]);
        let signed = Verified::sign(request(&acme, &agent, &recipient, id, wall()), &agent);
        let body = serde_json::to_vec(&asked(&signed)).expect("JSON");
        for _ in 0..4 {
            // The pause is about as long as a custodian needs for its record, so some requests end before it is
            // written.
            Raw::connect(mesh.door(0)).ask("/v1/quorum-release", &body);
            std::thread::sleep(std::time::Duration::from_millis(u64::from(number) / 2));
        }
        assert_eq!(answer(&mesh, 0, &signed).status, 200);
        let made = contributions(&mesh, &acme, id);
        assert!((2..=3).contains(&made), "{made} records of request {number}");
    }
}

#[test]
fn a_session_proof_is_valid_only_on_its_own_connection_and_node() {
    let mesh = Mesh::of(2);
    let tenant = Tenant::begin(&mesh);
    let agent = identity(100);
    let mut own = Raw::connect(mesh.door(0));
    let proof = own.proof(mesh_id(), mesh.id(0), tenant.id, &agent);
    for place in [0, 1] {
        let mut other = Raw::connect(mesh.door(place));
        let said = other.open(proof.clone(), &agent);
        assert_eq!((said.status, said.error().code), (401, Code::SessionInvalid));
        assert!(said.error().message.contains("connection"), "{said:?}");
        // The connection remains usable.
        let proof = other.proof(mesh_id(), mesh.id(place), tenant.id, &agent);
        assert_eq!(other.open(proof, &agent).status, 200);
    }
    // With the exporter of the thief's connection in it, the agent's signature is no longer valid.
    let mut other = Raw::connect(mesh.door(0));
    let theirs = other.proof(mesh_id(), mesh.id(0), tenant.id, &agent);
    let mut envelope = Verified::sign(proof.clone(), &agent).bytes().to_vec();
    let at = envelope.windows(32).position(|window| window == proof.exporter).expect("the exporter");
    envelope[at..at + 32].copy_from_slice(&theirs.exporter);
    let said = other.post_json("/v1/session", &keymesh_wire::api::SessionOpen { proof: envelope, quote: None });
    assert_eq!((said.status, said.error().code), (401, Code::SessionInvalid));
    assert_eq!(own.open(proof, &agent).status, 200, "its owner still can");
}

#[test]
fn a_statement_that_is_submitted_again_has_no_further_effect() {
    let mesh = Mesh::of(2);
    let mut tenant = Tenant::begin(&mesh);
    let namespace = keymesh_wire::body::NewNamespace { parent: None, name: "payments".into() };
    tenant.say(&keymesh_wire::body::Body::CreateNamespace(namespace), &admin(), vec![]);
    let before = tenant.read();
    let path = format!("/v1/documents/{}", keymesh_wire::ids::DocumentId::from(tenant.id));
    let mut reader = tenant.session(&admin());
    let all: keymesh_wire::api::DocumentStatements = reader.get_json(&path).expect("the document");
    for place in [0, 1] {
        let (door, trust) = (mesh.door(place), mesh.trust(place));
        submit(door, &trust, all.statements.clone(), vec![]);
    }
    assert_eq!(tenant.read().namespaces.len(), before.namespaces.len());
    mesh.until_equal(&[0, 1], 2);
}

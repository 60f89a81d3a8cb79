//! Nodes that misbehave towards other nodes: one that was never admitted, and an admitted one that sends garbage,
//! floods, and statements whose parents it withholds. Operators see its name, it can use only limited resources, and
//! all others are served as before. The individual cases of frames and of gossip are in
//! `node/tests/integration/transport.rs` and `mesh/src/gossip/tests/hostile.rs`.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use keymesh::transport::{Channel, Events, MAX_FRAME, PeerEntry, Transport, TransportConfig, TransportHandle};
use keymesh_mesh::custody::message::{CustodyMessage, Hello};
use keymesh_mesh::gossip::{Message, Misbehaviour};
use keymesh_mesh::record_copies::{CopyOutcome, RecordCopies, RecordCopy};
use keymesh_wire::audit::{AuditKind, AuditRecord, Outcome};
use keymesh_wire::body::{Body, NewNamespace};
use keymesh_wire::envelope::Verified;
use keymesh_wire::ids::{DocumentId, NodeId, RequestId, StatementId, TenantId};
use keymesh_wire::request::{QuorumRequest, Receipt};
use keymesh_wire::sign::Identity;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::suite::{Level, Suite};
use keymesh_wire::time::WallTime;
use zeroize::Zeroizing;

use crate::support::{Acme, Mesh, Tenant, eventually, identity, wall};

/// The admitted node that this test impersonates.
const HOSTILE: usize = 3;

/// Returns three running nodes, and a fourth that is stopped because this test uses its key.
fn three_and_a_hostile_one() -> (Mesh, Acme, Identity) {
    let mut mesh = Mesh::at_rest(4);
    (0..3).for_each(|place| mesh.start(place));
    mesh.admit(&[0, 1, 2]);
    // The key generation needs all four nodes. After that, this test takes over the fourth.
    mesh.start(HOSTILE);
    mesh.admit(&[HOSTILE]);
    let mut acme = Acme::begin(&mesh);
    let agent = acme.bind(100);
    mesh.until_equal(&[0, 1, 2, HOSTILE], 2);
    mesh.stop(HOSTILE);
    (mesh, acme, agent)
}

/// Starts a transport with this key that connects to the first three nodes.
fn speak_as(mesh: &Mesh, who: &Identity) -> (TransportHandle, Events) {
    let listen = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let config = TransportConfig::new(Zeroizing::new(*who.expose_seed()), vec![listen]);
    let (handle, events) = mesh.block_on(async { Transport::start(config) }).expect("a transport");
    let entry = |place: usize| PeerEntry { node: mesh.id(place), addresses: vec![mesh.config(place).listen.mesh] };
    handle.set_peers((0..3).map(entry).collect());
    (handle, events)
}

fn connected(handle: &TransportHandle) -> usize {
    handle.stats().peers.iter().filter(|peer| peer.connected).count()
}

/// Checks that the others are served, and that the three nodes agree.
fn serves_on(mesh: &Mesh, acme: &Acme, agent: &Identity) {
    for place in 0..3 {
        acme.released(mesh, place, agent);
        assert_eq!(mesh.health(place), 200);
    }
    acme.blind(mesh, 0, agent);
    mesh.until_equal(&[0, 1, 2], 2);
}

#[test]
fn a_node_that_was_never_admitted_does_not_connect() {
    let (mesh, acme, agent) = three_and_a_hostile_one();
    let (handle, _events) = speak_as(&mesh, &identity(160));
    let seen = Instant::now();
    while seen.elapsed() < Duration::from_secs(3) {
        assert_eq!(connected(&handle), 0);
        std::thread::sleep(Duration::from_millis(50));
    }
    let stranger = identity(160).principal();
    assert!(mesh.status(0).peers.iter().all(|peer| peer.node != stranger), "no node lists it as a peer");
    serves_on(&mesh, &acme, &agent);
}

#[test]
fn an_admitted_node_that_sends_garbage_floods_and_orphans_is_reported_and_does_not_affect_others() {
    let (mesh, acme, agent) = three_and_a_hostile_one();
    let who = identity(u8::try_from(HOSTILE).expect("small") + 1);
    assert_eq!(who.principal(), mesh.id(HOSTILE));
    let (handle, mut events) = speak_as(&mesh, &who);
    eventually("connections in the node's name", || (connected(&handle) == 3).then_some(()));
    let drain = mesh.beside(async move { while events.recv().await.is_some() {} });
    let target = mesh.id(0);
    let send = |channel, bytes: Vec<u8>| handle.send(target, channel, bytes).is_ok();
    // Waits for a connection and for room in the queue.
    let deliver = |channel, bytes: Vec<u8>| eventually("a sent frame", || send(channel, bytes.clone()).then_some(()));
    let name = who.principal().to_string();

    // Garbage on both channels.
    for bytes in [vec![], vec![0xff; 1000], vec![1], vec![7; MAX_FRAME], b"\x01\x9f\x9f\x9f\x9f".to_vec()] {
        deliver(Channel::Spread, bytes.clone());
        deliver(Channel::Custody, bytes);
    }
    mesh.warning(0, &[&name, "unreadable frame"]);
    mesh.warning(0, &[&name, "custody message"]);

    // Data that is not a statement, for a document that the node may have, and statements whose parents it withholds.
    let document = DocumentId::from(acme.tenant.id);
    let push = |statements: Vec<Vec<u8>>| {
        let statements = statements.into_iter().map(Into::into).collect();
        Message::Push { document, statements, blobs: vec![] }.to_frame()
    };
    deliver(Channel::Spread, push(vec![vec![9; 500]]));
    mesh.warning(0, &[&name, &Misbehaviour::NoStatement(document).to_string()]);
    let orphan = |number: u32| {
        let new = NewNamespace { parent: None, name: format!("x{number}") };
        let parent = StatementId::from_bytes([u8::try_from(number % 251).expect("small"); 32]);
        let made = CheckedStatement::sign(&Body::CreateNamespace(new), Some(document), vec![parent], wall(), &who);
        made.expect("valid").bytes().to_vec()
    };
    for batch in 0..40_u32 {
        deliver(Channel::Spread, push((0..100).map(|number| orphan(batch * 100 + number)).collect()));
    }
    let waiting = || {
        let held = mesh.status(0).documents.into_iter().find(|held| held.document == document);
        held.expect("the tenant's document").waiting
    };
    let deadline = Instant::now() + Duration::from_secs(5);
    while Instant::now() < deadline {
        assert!(waiting() <= 1024, "{} statements wait", waiting());
        std::thread::sleep(Duration::from_millis(200));
    }
    mesh.warning(0, &[&name, &document.to_string(), "ancestor"]);
    serves_on(&mesh, &acme, &agent);

    // A flood of frames on both channels for some seconds, while the others work. A busy machine may need longer.
    let records = mesh.status(0).audit_sequence;
    let started = Instant::now();
    let (mut frames, mut number) = (0_u64, 0_u128);
    while started.elapsed() < Duration::from_secs(4) || frames <= 1000 {
        assert!(started.elapsed() < Duration::from_secs(120), "{frames}");
        for _ in 0..50 {
            number += 1;
            let hello = Hello { level: Level(1), time: WallTime(number as u64), audit: None };
            frames += u64::from(send(Channel::Custody, CustodyMessage::Hello(hello).to_frame()));
            frames += u64::from(send(
                Channel::Custody,
                CustodyMessage::QuorumAsk(strange_request(&acme, number), None, None).to_frame(),
            ));
            frames += u64::from(send(Channel::Spread, push(vec![orphan(number as u32)])));
        }
        std::thread::sleep(Duration::from_millis(1));
    }
    let (grown, took) = (mesh.status(0).audit_sequence - records, started.elapsed());
    println!("{frames} frames in {took:?}, {grown} audit records for them");
    // A peer can cause 32 refusals a second, after a burst.
    let limit = 2000 + 32 * took.as_secs();
    assert!(grown < limit, "an admitted peer fills the audit log: {grown} records in {took:?}");
    serves_on(&mesh, &acme, &agent);
    assert!(mesh.status(0).warnings.len() <= 34, "warnings are bounded");
    drain.abort();
}

/// Returns a quorum request of an unknown agent. It is refused, and each refusal causes an audit record.
fn strange_request(acme: &Acme, number: u128) -> Vec<u8> {
    let agent = identity(170);
    let request = QuorumRequest {
        suite: Suite::V1,
        tenant: acme.tenant.id,
        request: RequestId::from_bytes(number.to_be_bytes()),
        agent: agent.principal(),
        issued: wall(),
        key: acme.blind.key,
        version: None,
        recipient: [9; 32],
        receipt: Receipt::default(),
    };
    Verified::sign(request, &agent).bytes().to_vec()
}

/// Returns four nodes, a tenant that is placed on three of them, and connections from the fourth, whose key this test
/// uses.
fn a_tenant_without_the_fourth() -> (Mesh, TenantId, Identity, TransportHandle, Events) {
    let mut mesh = Mesh::at_rest(4);
    (0..4).for_each(|place| mesh.start(place));
    mesh.admit(&[0, 1, 2, 3]);
    mesh.stop(HOSTILE);
    let mut places = std::mem::take(&mut mesh.places);
    let hostile = places.pop().expect("four places");
    mesh.places = places;
    let tenant = Tenant::begin(&mesh).id;
    mesh.places.push(hostile);
    let who = identity(u8::try_from(HOSTILE).expect("small") + 1);
    let (handle, events) = speak_as(&mesh, &who);
    eventually("connections in the node's name", || (connected(&handle) == 3).then_some(()));
    (mesh, tenant, who, handle, events)
}

#[test]
fn a_node_keeps_only_the_writers_own_records_of_tenants_that_both_serve() {
    let (mesh, tenant, who, handle, mut events) = a_tenant_without_the_fourth();
    let copy = |sequence: u64, writer: NodeId, tenant: Option<TenantId>| {
        let request = RequestId::from_bytes([7; 16]);
        let record = AuditRecord::new(AuditKind::Release, Outcome::Allowed, wall(), writer, request);
        let record = AuditRecord { tenant, ..record }.to_payload();
        RecordCopy { sequence, previous: [0; 32], record }
    };
    let mut records = vec![
        copy(1, who.principal(), None),
        copy(2, who.principal(), Some(tenant)),
        copy(3, mesh.id(1), None),
        copy(4, who.principal(), Some(TenantId::from_bytes([9; 32]))),
    ];
    records.push(RecordCopy { sequence: 5, previous: [0; 32], record: vec![0xff; 100] });
    let mut answer = |batch: u64| {
        let copies = CustodyMessage::Copies(RecordCopies { batch, records: records.clone() });
        handle.send(mesh.id(0), Channel::Custody, copies.to_frame()).ok()?;
        mesh.block_on(async {
            let until = tokio::time::Instant::now() + Duration::from_secs(5);
            while let Ok(Some(event)) = tokio::time::timeout_at(until, events.recv()).await {
                if let keymesh::transport::Event::Frame { bytes, .. } = event
                    && let Ok(CustodyMessage::Kept(kept)) = CustodyMessage::from_frame(&bytes)
                    && kept.batch == batch
                {
                    return Some(kept.outcome);
                }
            }
            None
        })
    };
    // It accepts copies once it has read those that it already has.
    let mut batch = 0;
    let outcome = eventually("stored copies", || {
        batch += 1;
        answer(batch).filter(|outcome| *outcome != CopyOutcome::Unable)
    });
    assert_eq!(outcome, CopyOutcome::Stored(vec![2, 3, 4, 5]));
}

#[test]
fn a_tenants_document_is_not_sent_to_an_admitted_node_without_the_tenant() {
    let (mesh, tenant, who, handle, mut events) = a_tenant_without_the_fourth();
    let document = DocumentId::from(tenant);
    let genesis = StatementId::from_bytes(*tenant.as_bytes());
    let pull = Message::Pull { document, ids: vec![genesis] }.to_frame();
    eventually("a sent frame", || handle.send(mesh.id(0), Channel::Spread, pull.clone()).ok());
    mesh.warning(0, &[&who.principal().to_string(), &Misbehaviour::Foreign(document).to_string()]);
    let heard = mesh.block_on(async {
        let mut heard = Vec::new();
        let until = tokio::time::Instant::now() + Duration::from_secs(2);
        while let Ok(Some(event)) = tokio::time::timeout_at(until, events.recv()).await {
            if let keymesh::transport::Event::Frame { bytes, .. } = event {
                heard.extend(bytes);
            }
            if heard.len() > 1 << 20 {
                break;
            }
        }
        heard
    });
    assert!(!heard.windows(4).any(|window| window == b"acme"), "the tenant's name went to a node that may not hold it");
}

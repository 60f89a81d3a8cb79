use std::collections::BTreeSet;
use std::time::Instant;

use keymesh_snapshots::assert_snapshot;
use keymesh_wire::api::Membership;
use keymesh_wire::membership::{MembershipError, RosterError};
use rustls_pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};

use super::*;
use crate::fake::{self, FakeNode, Reply, identity, tenant};

/// Far longer than anything here takes.
const TIMEOUT: Duration = Duration::from_secs(60);

fn key() -> KeyId {
    KeyId::from_bytes([3; 32])
}

fn pinned(node: &FakeNode) -> Trust {
    Trust::Pinned(node.node)
}

#[test]
fn a_member_releases_keys_in_one_session() {
    let (mesh, statements) = fake::mesh(&[(&identity(1), "aws/a")]);
    let node = FakeNode::honest(&identity(1), &statements);
    let client = Client::connect(node.address, &Trust::Mesh(mesh), TIMEOUT).expect("a member");
    assert_eq!((client.node(), client.members().map(|members| members.mesh())), (node.node, Some(mesh)));
    let mut session = client.open_session(&identity(5), tenant()).expect("a session");
    for _ in 0..3 {
        let (released, answer) = session.release(key(), None).expect("a key");
        assert_eq!((released.expose_secret(), answer.key), (&[7; 32][..], key()));
    }
    assert_eq!(node.calls().len(), 5, "membership, session and three releases, on one connection");
    let release = |body: &Vec<u8>| serde_json::from_slice::<Release>(body).expect("a release");
    let ids: BTreeSet<_> = node.bodies("POST /v1/release").iter().map(|body| release(body).request).collect();
    assert_eq!(ids.len(), 3, "each request must have its own id");
}

#[test]
fn a_key_arrives_together_with_the_session_or_is_refused_alone() {
    let (mesh, statements) = fake::mesh(&[(&identity(1), "aws/a")]);
    let connect = |node: &FakeNode| Client::connect(node.address, &Trust::Mesh(mesh), TIMEOUT).expect("a member");
    let request = request_for(tenant(), key(), None);
    let node = FakeNode::honest(&identity(1), &statements);
    let (mut session, first) = connect(&node).open_session_with(&identity(5), &request).expect("a session");
    assert_eq!(first.expect("a key").0.expose_secret(), &[7; 32][..]);
    session.release(key(), None).expect("the next key of the same session");
    assert_eq!(
        node.calls(),
        ["GET /v1/membership", "POST /v1/session", "POST /v1/release", "POST /v1/release"],
        "the session must be open before the node sees a release"
    );

    let refusing = |refused: &'static str| {
        let statements = statements.clone();
        FakeNode::start(&identity(1), move |talk, call, body| match call == refused {
            true => Reply::error(Code::Refused),
            false => talk.honest(call, body, &statements),
        })
    };
    let node = refusing("POST /v1/release");
    let (session, first) = connect(&node).open_session_with(&identity(5), &request).expect("a session");
    assert_eq!(first.err().and_then(|error| error.code()), Some(Code::Refused));
    assert!(session.client().is_usable());
    let node = refusing("POST /v1/session");
    let error = connect(&node).open_session_with(&identity(5), &request).expect_err("no session");
    assert_eq!(error.code(), Some(Code::Refused));
}

#[test]
fn a_node_outside_the_mesh_receives_only_a_membership_request() {
    let (mesh, statements) = fake::mesh(&[(&identity(1), "aws/a")]);
    let stranger = FakeNode::honest(&identity(2), &statements);
    let error = Client::connect(stranger.address, &Trust::Mesh(mesh), TIMEOUT).expect_err("a refusal");
    assert!(matches!(&error, ClientError::NotAMember { node, .. } if *node == stranger.node), "{error}");
    assert_eq!(stranger.calls(), ["GET /v1/membership"]);
    let members = Arc::new(Members::verify(mesh, &statements).expect("members"));
    let error = Client::connect(stranger.address, &Trust::Members(members), TIMEOUT).expect_err("a refusal");
    assert!(matches!(error, ClientError::NotAMember { .. }));
    assert_eq!(stranger.calls().len(), 1, "it is not queried again if the members are known");
}

#[test]
fn rejects_the_membership_of_another_mesh() {
    let (mesh, statements) = fake::mesh(&[(&identity(1), "aws/a")]);
    let node = FakeNode::start(&identity(1), move |_, _, _| {
        Reply::ok(&Membership { statements: statements[1..].to_vec(), ..Membership::default() })
    });
    let error = Client::connect(node.address, &Trust::Mesh(mesh), TIMEOUT).expect_err("a refusal");
    assert!(matches!(error, ClientError::Membership { source: MembershipError::NoGenesis(_), .. }), "{error}");
}

/// Returns the rule for a client that remembers the mesh in a new directory.
fn remembering(folder: &tempfile::TempDir, mesh: MeshId) -> (RosterFile, Trust) {
    let file = RosterFile::new(folder.path().join("agent.roster"), mesh);
    (file.clone(), Trust::Remembered(file))
}

#[test]
fn a_client_that_saw_the_mesh_refuses_the_false_nodes_of_a_former_founder() {
    let (mesh, statements) = fake::mesh(&[(&identity(1), "aws/a"), (&identity(2), "aws/a"), (&identity(3), "aws/a")]);
    let node = FakeNode::with_rosters(&identity(1), &statements, &[fake::roster(mesh, 4, &[1, 2, 3], &[1, 2, 3])]);
    // The founder's key admits another node, which confirms itself.
    let (same, forged) = fake::mesh(&[(&identity(9), "aws/a")]);
    assert_eq!(same, mesh);
    let stranger = FakeNode::with_rosters(&identity(9), &forged, &[fake::roster(mesh, 99, &[9], &[9])]);

    let folder = tempfile::tempdir().expect("a folder");
    let (file, trust) = remembering(&folder, mesh);
    Client::connect(node.address, &trust, TIMEOUT).expect("a member");
    assert_eq!(file.read().map(|known| known.block), Some(4));
    let error = Client::connect(stranger.address, &trust, TIMEOUT).expect_err("a refusal");
    assert!(matches!(error, ClientError::Roster { source: RosterError::Unconfirmed, .. }), "{error}");
    assert!(error.to_string().contains("agent.roster") && error.is_transient(), "{error}");
    assert_eq!(
        stranger.calls(),
        ["", "&restored=true"].map(|again| format!("GET /v1/membership?since=4&operators=0{again}"))
    );
    Client::connect(node.address, &trust, TIMEOUT).expect("a liar must not affect other nodes");

    // A new client knows only the mesh id.
    let folder = tempfile::tempdir().expect("a folder");
    let (_, trust) = remembering(&folder, mesh);
    Client::connect(stranger.address, &trust, TIMEOUT).expect("the founder's signature is all that is known");
}

#[test]
fn a_client_follows_new_rosters_and_refuses_old_ones() {
    let (mesh, statements) = fake::mesh(&[(&identity(1), "aws/a"), (&identity(2), "aws/a"), (&identity(3), "aws/a")]);
    let before = fake::roster(mesh, 4, &[1, 2, 3], &[1, 2, 3]);
    let after = fake::roster(mesh, 7, &[1, 2, 5], &[1, 2, 3, 5]);
    let folder = tempfile::tempdir().expect("a folder");
    let (file, trust) = remembering(&folder, mesh);
    let removed = FakeNode::with_rosters(&identity(3), &statements, std::slice::from_ref(&before));
    Client::connect(removed.address, &trust, TIMEOUT).expect("still a member");
    let by_one = fake::roster(mesh, 7, &[1, 2, 5], &[1, 5]);
    let node = FakeNode::with_rosters(&identity(5), &statements, &[before, by_one]);
    let error = Client::connect(node.address, &trust, TIMEOUT).expect_err("one of three voters is too few");
    // Restored nodes look the same, so the error names the file.
    assert!(matches!(error, ClientError::Roster { source: RosterError::Unconfirmed, .. }), "{error}");
    let stranger = FakeNode::with_rosters(&identity(9), &statements, std::slice::from_ref(&after));
    let error = Client::connect(stranger.address, &trust, TIMEOUT).expect_err("no roster contains it");
    assert!(matches!(error, ClientError::NotAMember { .. }), "{error}");
    let node = FakeNode::with_rosters(&identity(5), &statements, &[after]);
    let client = Client::connect(node.address, &trust, TIMEOUT).expect("a member that no founder admitted");
    assert_eq!(client.members().map(|members| members.nodes().count()), Some(3));
    assert_eq!(file.read().map(|known| known.block), Some(7));
    let error = Client::connect(removed.address, &trust, TIMEOUT).expect_err("replays its last roster");
    assert!(matches!(error, ClientError::Roster { source: RosterError::Outdated, .. }), "{error}");

    std::fs::write(file.path(), "damaged").expect("written");
    Client::connect(removed.address, &trust, TIMEOUT).expect("as for a new client");
}

#[test]
fn a_client_without_a_file_follows_rosters_that_several_nodes_confirmed() {
    let (mesh, statements) = fake::mesh(&[(&identity(1), "aws/a"), (&identity(2), "aws/a"), (&identity(3), "aws/a")]);
    let rosters = [fake::roster(mesh, 4, &[1, 2, 3], &[1, 2, 3]), fake::roster(mesh, 7, &[1, 2, 5], &[1, 2, 3, 5])];
    let later = FakeNode::with_rosters(&identity(5), &statements, &rosters);
    Client::connect(later.address, &Trust::Mesh(mesh), TIMEOUT).expect("a member that no founder admitted");
    let by_one = [fake::roster(mesh, 98, &[1], &[1]), fake::roster(mesh, 99, &[1, 9], &[1, 9])];
    let accomplice = FakeNode::with_rosters(&identity(9), &statements, &by_one);
    let error =
        Client::connect(accomplice.address, &Trust::Mesh(mesh), TIMEOUT).expect_err("only one node vouches for it");
    assert!(matches!(error, ClientError::NotAMember { .. }), "{error}");
}

#[test]
fn a_single_node_cannot_claim_to_be_the_whole_mesh_if_others_are_known() {
    let (mesh, statements) = fake::mesh(&[(&identity(1), "aws/a"), (&identity(2), "aws/a")]);
    let liar = FakeNode::with_rosters(&identity(1), &statements, &[fake::roster(mesh, 99, &[1], &[1])]);
    let node = FakeNode::with_rosters(&identity(2), &statements, &[fake::roster(mesh, 4, &[1, 2], &[1, 2])]);
    let folder = tempfile::tempdir().expect("a folder");
    let file = RosterFile::new(folder.path().join("agent.roster"), mesh).with_known_nodes(2);
    let trust = Trust::Remembered(file.clone());
    Client::connect(liar.address, &trust, TIMEOUT).expect("a member");
    assert_eq!(file.read(), None);
    Client::connect(node.address, &trust, TIMEOUT).expect("a member");
    assert_eq!(file.read().map(|known| known.block), Some(4));
}

#[test]
fn a_new_client_follows_the_members_from_the_founders_nodes() {
    let (mesh, statements) = fake::mesh(&[(&identity(1), "aws/a"), (&identity(2), "aws/a")]);
    let newest = fake::roster(mesh, 6, &[1, 2, 3, 4], &[1, 2, 3, 4]);
    let all = vec![fake::roster(mesh, 4, &[1, 2], &[1, 2]), newest.clone()];
    let node = FakeNode::start(&identity(3), move |_, call, _| {
        let rosters = if call == "GET /v1/membership?since=0" { all.clone() } else { vec![newest.clone()] };
        Reply::ok(&Membership { statements: statements.clone(), rosters, ..Membership::default() })
    });
    let folder = tempfile::tempdir().expect("a folder");
    let file = RosterFile::new(folder.path().join("agent.roster"), mesh).with_known_nodes(2);
    Client::connect(node.address, &Trust::Remembered(file.clone()), TIMEOUT).expect("a member");
    assert_eq!(file.read().map(|known| known.block), Some(6));
    assert_eq!(node.calls(), ["GET /v1/membership", "GET /v1/membership?since=0"]);
}

#[test]
fn sends_nothing_to_a_node_other_than_the_pinned_one() {
    let node = FakeNode::honest(&identity(1), &[]);
    let trust = Trust::Pinned(identity(2).principal());
    let error = Client::connect(node.address, &trust, TIMEOUT).expect_err("a refusal");
    assert!(matches!(&error, ClientError::OtherNode { found, .. } if *found == node.node), "{error}");
    assert!(node.calls().is_empty());
}

#[test]
fn rejects_a_peer_without_the_key_of_its_certificate() {
    // The certificate is identity 1's, the handshake is signed by another Ed25519 key.
    let other = fake::certificate(&identity(2)).signing_key.serialize_der();
    let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(other));
    let cert = fake::certificate(&identity(1)).cert.der().to_vec();
    let node = FakeNode::start_with(identity(1).principal(), cert, key, |_, _, _| unreachable!("no request is sent"));
    let error = Client::connect(node.address, &pinned(&node), TIMEOUT).expect_err("a refusal");
    let ClientError::Tls { source, .. } = error else { panic!("{error}") };
    assert_eq!(source, rustls::CertificateError::BadSignature.into());
}

#[test]
fn rejects_a_server_whose_key_is_not_ed25519() {
    let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    let cert = rcgen::CertificateParams::default().self_signed(&pair).expect("a certificate").der().to_vec();
    let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(pair.serialize_der()));
    let node = FakeNode::start_with(identity(1).principal(), cert, key, |_, _, _| unreachable!("no request is sent"));
    let error = Client::connect(node.address, &pinned(&node), TIMEOUT).expect_err("a refusal");
    assert!(matches!(error, ClientError::Tls { .. }), "{error}");
}

#[test]
fn a_refusal_keeps_its_code_and_the_connection() {
    let node = FakeNode::start(&identity(1), |_, call, _| {
        if call == "GET /v1/status" { Reply::error(Code::Throttled) } else { Reply::error(Code::Refused) }
    });
    let mut client = Client::connect(node.address, &pinned(&node), TIMEOUT).expect("connected");
    let error = client.get_json::<NodeInfo>("/v1/node").expect_err("a refusal");
    assert_eq!((error.code(), error.retryable(), error.address()), (Some(Code::Refused), false, node.address));
    let error = client.get_json::<NodeInfo>("/v1/status").expect_err("a refusal");
    assert_eq!((error.code(), error.retryable()), (Some(Code::Throttled), true));
}

#[test]
fn shows_unknown_error_codes_without_control_characters() {
    let node = FakeNode::start(&identity(1), |_, _, _| {
        Reply::Json(418, br#"{"code":"teapot","retryable":true,"message":"tea\u001b[2J"}"#.to_vec())
    });
    let mut client = Client::connect(node.address, &pinned(&node), TIMEOUT).expect("connected");
    let error = client.get_json::<NodeInfo>("/v1/node").expect_err("a refusal");
    assert!(matches!(&error, ClientError::UnknownCode { code, retryable: true, .. } if code == "teapot"), "{error}");
    assert!(!error.to_string().contains('\u{1b}'), "an untrusted peer must not control the terminal");
}

#[test]
fn a_silent_node_delays_the_caller_only_until_the_timeout() {
    let node = FakeNode::start(&identity(1), |_, _, _| Reply::Silence(TIMEOUT * 2));
    let mut client = Client::connect(node.address, &pinned(&node), TIMEOUT).expect("connected");
    client.set_timeout(Duration::from_millis(200));
    let started = Instant::now();
    let error = client.get_json::<NodeInfo>("/v1/node").expect_err("a timeout");
    assert!(matches!(error, ClientError::Timeout { .. }), "{error}");
    assert!(started.elapsed() < TIMEOUT);
    let error = client.get_json::<NodeInfo>("/v1/node").expect_err("closed");
    assert!(matches!(error, ClientError::Closed { .. }), "a late response must not answer the next request: {error}");
}

#[test]
fn distinguishes_truncated_oversized_and_foreign_responses() {
    let refusal = |bytes: &'static [u8]| {
        let node = FakeNode::start(&identity(1), move |_, _, _| Reply::Raw(bytes.to_vec()));
        let mut client = Client::connect(node.address, &pinned(&node), TIMEOUT).expect("connected");
        let error = client.get_json::<NodeInfo>("/v1/node").expect_err("a refusal");
        error.to_string().replace(&node.address.to_string(), "NODE")
    };
    assert_snapshot!(
        "responses",
        refusal(b"HTTP/1.1 200 OK\r\ncontent-length: 10\r\n\r\n{"),
        refusal(b"HTTP/1.1 200 OK\r\ncontent-length: 99999999999\r\n\r\n"),
        refusal(b"HTTP/1.1 200 OK\r\ntransfer-encoding: gzip, chunked\r\n\r\n0\r\n\r\n"),
        refusal(b"HTTP/1.1 502 Bad Gateway\r\ncontent-length: 4\r\n\r\noops"),
    );
}

#[test]
fn a_key_sealed_for_another_request_does_not_open() {
    let node = FakeNode::start(&identity(1), |talk, call, body| match call {
        "POST /v1/release" => {
            let mut release: Release = serde_json::from_slice(body).expect("a release");
            release.request = RequestId::from_bytes([0; 16]);
            talk.release(&serde_json::to_vec(&release).expect("JSON"))
        }
        "GET /v1/node" => Reply::ok(&NodeInfo {
            mesh: MeshId::from_bytes([1; 32]),
            node: talk.node,
            level: keymesh_wire::suite::LEVEL,
            time: keymesh_wire::time::WallTime(0),
            version: "0".into(),
        }),
        _ => talk.honest(call, body, &[]),
    });
    let client = Client::connect(node.address, &pinned(&node), TIMEOUT).expect("connected");
    let mut session = client.open_session(&identity(5), tenant()).expect("a session");
    assert!(matches!(session.release(key(), None), Err(ClientError::Sealed { .. })));
    assert!(!session.client().is_usable());
}

#[test]
fn rejects_the_response_for_another_key() {
    let (mesh, statements) = fake::mesh(&[(&identity(1), "aws/a")]);
    let node = FakeNode::start(&identity(1), move |talk, call, body| match call {
        "POST /v1/release" => {
            let mut release: Release = serde_json::from_slice(body).expect("a release");
            release.key = KeyId::from_bytes([4; 32]);
            talk.release(&serde_json::to_vec(&release).expect("JSON"))
        }
        _ => talk.honest(call, body, &statements),
    });
    let client = Client::connect(node.address, &Trust::Mesh(mesh), TIMEOUT).expect("connected");
    let mut session = client.open_session(&identity(5), tenant()).expect("a session");
    let error = session.release(key(), None).expect_err("a refusal");
    assert_snapshot!("response-for-another-key", error.to_string().replace(&node.address.to_string(), "NODE"));
}

#[test]
fn connection_error_names_the_address() {
    let closed = fake::closed_address();
    let error = Client::connect(closed, &Trust::Pinned(identity(1).principal()), TIMEOUT).expect_err("no listener");
    assert!(matches!(error, ClientError::Connect { address, .. } if address == closed), "{error}");
    assert!(error.to_string().contains(&closed.to_string()), "{error}");
}

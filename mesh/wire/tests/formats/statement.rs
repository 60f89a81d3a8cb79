//! Statements that are rejected although their signatures are valid.

use keymesh_wire::body::*;
use keymesh_wire::codec;
use keymesh_wire::envelope::Verified;
use keymesh_wire::ids::*;
use keymesh_wire::limits;
use keymesh_wire::statement::{CheckedStatement, Content, Statement, StatementError};
use keymesh_wire::suite::{LEVEL, Level, Suite};

use super::samples::*;

fn plain() -> Statement {
    Statement {
        suite: Suite::V1,
        level: Level(3),
        author: who(1),
        document: Some(DocumentId::from_bytes([1; 32])),
        parents: vec![StatementId::from_bytes([1; 32])],
        time: TIME,
        body: codec::encode(&Body::RemoveNode(who(2))),
    }
}

fn read(statement: Statement) -> Result<CheckedStatement, StatementError> {
    CheckedStatement::from_bytes(Verified::sign(statement, &identity(1)).bytes())
}

#[test]
fn a_plain_statement_is_accepted() {
    assert!(read(plain()).is_ok());
}

#[test]
fn unsorted_duplicate_or_too_many_parents_are_rejected() {
    let id = |byte| StatementId::from_bytes([byte; 32]);
    let many = (0..=limits::PARENTS as u8).map(id).collect();
    for parents in [vec![id(2), id(1)], vec![id(1), id(1)], many] {
        assert_eq!(read(Statement { parents, ..plain() }), Err(StatementError::Parents));
    }
}

#[test]
fn only_a_genesis_may_omit_document_and_parents() {
    let place = |statement| assert!(matches!(read(statement), Err(StatementError::Place(_))));
    place(Statement { document: None, ..plain() });
    place(Statement { parents: vec![], ..plain() });
    place(Statement { document: None, parents: vec![], ..plain() });
    let body = codec::encode(&bodies()[0]);
    place(Statement { body: body.clone(), ..plain() });
    place(Statement { body: body.clone(), document: None, ..plain() });
    place(Statement { body, parents: vec![], ..plain() });
}

#[test]
fn another_suite_is_refused() {
    assert_eq!(read(Statement { suite: Suite(2), ..plain() }), Err(StatementError::Suite(2)));
}

#[test]
fn an_unknown_body_is_accepted_only_for_a_higher_level() {
    let body = b"\x82\x18\x63\x80".to_vec();
    assert!(matches!(read(Statement { body: body.clone(), ..plain() }), Err(StatementError::Body(_))));
    let above = read(Statement { body, level: Level(LEVEL.0 + 1), ..plain() }).expect("kept");
    assert_eq!(above.content(), &Content::NewerLevel(Level(LEVEL.0 + 1)));
    assert!(above.body().is_none());
}

#[test]
fn a_statement_must_not_hide_from_earlier_versions_behind_a_higher_level() {
    let hidden = Verified::sign(Statement { level: LEVEL, ..plain() }, &identity(1));
    assert!(matches!(CheckedStatement::from_bytes(hidden.bytes()), Err(StatementError::Body(_))));
    assert_eq!(CheckedStatement::from_history(hidden.bytes()).expect("set aside").body(), None);
}

#[test]
fn trust_in_a_newer_kind_of_evidence_is_read_as_the_statements_level_reads_it() {
    let trust = |kind, bytes| Body::TrustEvidence(EvidenceRoot { kind, certificate: vec![1; bytes] });
    let read_at = |level, body: &Body| {
        let statement = read(Statement { level: Level(level), body: codec::encode(body), ..plain() });
        statement.ok().and_then(|statement| statement.body().cloned())
    };
    for kind in [EvidenceKind::TdxQuote, EvidenceKind::SnpReport] {
        let (body, unknown) = (trust(kind, 100), trust(EvidenceKind::Other(kind.number()), 100));
        assert_eq!(read_at(1, &body), None);
        assert_eq!((read_at(2, &body), read_at(3, &body)), (Some(unknown.clone()), Some(unknown)));
        assert_eq!(read_at(4, &body), Some(body));
    }
    let malformed = trust(EvidenceKind::OidcToken, 100);
    assert_eq!((read_at(3, &malformed), read_at(5, &malformed)), (Some(trust(EvidenceKind::Other(9), 100)), None));
    // Only level 4 permits the size of Intel's files.
    let large = trust(EvidenceKind::TdxQuote, 10_000);
    assert_eq!((read_at(3, &large), read_at(4, &large)), (None, Some(large)));
}

#[test]
fn an_unreadable_body_is_accepted_only_from_the_own_store_and_from_history() {
    let garbage = b"\x82\x18\x63\x80".to_vec();
    let newer_kind = codec::encode(&Body::NameVoters(vec![who(2)]));
    let genesis = codec::encode(&bodies()[0]);
    let statements = [
        Statement { body: garbage.clone(), ..plain() },
        Statement { body: newer_kind, level: Level(2), ..plain() },
        Statement { body: genesis, ..plain() },
    ];
    for statement in statements {
        let envelope = Verified::sign(statement, &identity(1));
        assert!(CheckedStatement::from_bytes(envelope.bytes()).is_err());
        for read in [CheckedStatement::from_own_store, CheckedStatement::from_history] {
            let stored = read(envelope.bytes()).expect("set aside");
            assert_eq!((stored.content(), stored.body()), (&Content::Unreadable, None));
            assert_eq!(
                (stored.id(), stored.parents()),
                (StatementId::from_bytes(*envelope.digest()), &plain().parents[..])
            );
        }
    }
    // Everything else about the envelope must still be valid.
    let parents = vec![StatementId::from_bytes([2; 32]), StatementId::from_bytes([1; 32])];
    let envelope = Verified::sign(Statement { body: garbage, parents, ..plain() }, &identity(1));
    assert_eq!(CheckedStatement::from_own_store(envelope.bytes()), Err(StatementError::Parents));
    let mut forged = Verified::sign(plain(), &identity(1)).bytes().to_vec();
    *forged.last_mut().expect("not empty") ^= 1;
    assert!(matches!(CheckedStatement::from_history(&forged), Err(StatementError::Envelope(_))));
}

#[test]
fn a_non_canonical_body_is_rejected() {
    let body = codec::encode(&Body::RemoveNode(who(2)));
    for body in [[&body[..], &[0]].concat(), [&[0x98, 2][..], &body[1..]].concat(), body[..5].to_vec(), vec![]] {
        assert!(matches!(read(Statement { body, ..plain() }), Err(StatementError::Body(_))));
    }
}

#[test]
fn a_body_that_exceeds_a_limit_is_rejected() {
    let person = |name: &str| Person { principal: who(2), name: name.into() };
    let committee = |members: Vec<NodeId>, threshold, faults| {
        Body::ProposeRoot(RootSpec::from(vec![CommitteeSpec { members, threshold, faults }]))
    };
    let three = || vec![who(11), who(12), who(13)];
    let hardware = |terms: &[(&str, u8, usize)]| {
        let term =
            |(name, byte, len): &(&str, u8, usize)| HardwareTerm { name: (*name).into(), key: vec![*byte; *len] };
        let committees = vec![CommitteeSpec { members: three(), threshold: 2, faults: 0 }];
        Body::ProposeRoot(RootSpec { committees, hardware: terms.iter().map(term).collect() })
    };
    let Body::MeshGenesis(genesis) = bodies().remove(0) else { unreachable!("the first one") };
    let Body::CreateKeyring(keyring) = bodies().remove(17) else { unreachable!("the eighteenth one") };
    let CustodyClass::Leased { generation, .. } = &keyring.class else { unreachable!("a leased one") };
    let leased = |generation: Generation, ms| {
        let class = CustodyClass::Leased { generation, lease: keymesh_wire::time::Millis(ms) };
        Body::CreateKeyring(NewKeyring { class, ..keyring.clone() })
    };
    let refused = [
        Body::AddAdmin(person("")),
        Body::AddAdmin(person("Ann")),
        Body::AddAdmin(person("a b")),
        Body::AddAdmin(person("a/b")),
        Body::AddAdmin(person(&"a".repeat(limits::NAME_BYTES + 1))),
        Body::MeshGenesis(MeshGenesis { founders: vec![], ..genesis.clone() }),
        Body::MeshGenesis(MeshGenesis { founders: vec![person("a"), person("b")], endorsements: 1, ..genesis.clone() }),
        Body::MeshGenesis(MeshGenesis { endorsements: 0, ..genesis.clone() }),
        Body::MeshGenesis(MeshGenesis { endorsements: 4, ..genesis }),
        committee(three(), 1, 0),
        committee(three(), 4, 0),
        committee(three(), 2, 2),
        committee(vec![who(11), who(11)], 2, 1),
        committee(vec![], 2, 1),
        Body::ProposeRoot(RootSpec::from(vec![])),
        hardware(&[("hsm", 2, 32)]),
        hardware(&[("", 2, 33)]),
        hardware(&[("hsm", 2, 33), ("hsm", 3, 33)]),
        hardware(&[("hsm", 2, 33), ("other", 2, 33)]),
        hardware(&[("a", 2, 33), ("b", 3, 33), ("c", 4, 33), ("d", 5, 33), ("e", 6, 33)]),
        Body::ServeHardware(HardwareRef { root: RootId::from_bytes([1; 32]), term: 4 }),
        leased(generation.clone(), limits::LEASE_MIN_MS - 1),
        leased(generation.clone(), limits::LEASE_MAX_MS + 1),
        leased(Generation { number: 2, ..generation.clone() }, 1000),
        Body::Witness(vec![]),
        Body::Witness(vec![StatementId::from_bytes([1; 32]); 2]),
        Body::Edit(vec![]),
        Body::Edit(vec![EditOp::Delete { path: vec![] }]),
        Body::SetPolicy(NewPolicy { scope: Scope::Tenant, text: "x".repeat(limits::POLICY_BYTES + 1) }),
    ];
    for body in refused {
        let statement = match body.begins_document() {
            true => Statement { body: codec::encode(&body), document: None, parents: vec![], ..plain() },
            false => Statement { body: codec::encode(&body), ..plain() },
        };
        assert!(matches!(read(statement), Err(StatementError::Body(_))), "{body:?}");
    }
}

#[test]
fn a_client_that_exceeds_a_limit_is_rejected() {
    let found = bodies().into_iter().find_map(|body| match body {
        Body::AddClient(new) => Some(new),
        _ => None,
    });
    let client = found.expect("a client");
    let whos = |count: usize| (0..count).map(|byte| PrincipalId::from_bytes([byte as u8; 32])).collect::<Vec<_>>();
    let keys = |count: usize| (0..count).map(|number| KeyId::from_bytes([(number / 8) as u8; 32])).collect();
    let access = |id: String| vec![Credential::AccessKey { id, secret: KeyId::from_bytes([1; 32]) }];
    let permitted = [
        NewClient { credentials: vec![], keys: vec![], until: None, ..client.clone() },
        NewClient { gateways: whos(limits::CLIENT_GATEWAYS), hourly: limits::CLIENT_HOURLY, ..client.clone() },
    ];
    let refused = [
        NewClient { name: "v center".into(), ..client.clone() },
        NewClient { gateways: vec![], ..client.clone() },
        NewClient { gateways: vec![who(6), who(6)], ..client.clone() },
        NewClient { gateways: whos(limits::CLIENT_GATEWAYS + 1), ..client.clone() },
        NewClient { operations: vec![], ..client.clone() },
        NewClient { operations: vec![ClientOperation::Read; 2], ..client.clone() },
        NewClient { keys: keys(16), ..client.clone() },
        NewClient { credentials: whos(17).into_iter().map(Credential::Secret).collect(), ..client.clone() },
        NewClient { credentials: access("x".repeat(limits::ACCESS_KEY_ID_BYTES + 1)), ..client.clone() },
        NewClient { hourly: 0, ..client.clone() },
        NewClient { hourly: limits::CLIENT_HOURLY + 1, ..client.clone() },
    ];
    let revoked = |name: &str, machine: Option<String>| {
        Body::RevokeClient(ClientRevocation { keyring: client.keyring, name: name.into(), machine })
    };
    let too_long = Some("m".repeat(limits::CLIENT_MACHINE_BYTES + 1));
    let revocations = [revoked("", None), revoked("laptops", Some(String::new())), revoked("laptops", too_long)];
    assert!(permitted.into_iter().map(Body::AddClient).all(|body| body.check().is_ok()));
    for body in refused.into_iter().map(Body::AddClient).chain(revocations) {
        assert!(body.check().is_err(), "{body:?}");
    }
}

#[test]
fn different_statements_have_different_ids() {
    let first = read(plain()).expect("taken");
    let later = Statement { time: keymesh_wire::time::WallTime(TIME.0 + 1), ..plain() };
    let elsewhere = Statement { document: Some(DocumentId::from_bytes([2; 32])), ..plain() };
    for other in [later, elsewhere] {
        assert_ne!(read(other).expect("taken").id(), first.id());
    }
    assert_eq!(read(plain()).expect("taken").id(), first.id());
}

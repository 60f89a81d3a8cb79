//! Leases under a root with a hardware term. A key in memory replaces the token of `n4`.

use keymesh_custody::hardware::SoftwareKey;
use keymesh_snapshots::assert_snapshot;
use keymesh_wire::statement::CheckedStatement;

use super::*;
use crate::custody::message::{Refusal, RefusalCode};
use crate::state::{Document, TenantState};

/// Returns the part of `n4`, whose token has this key.
fn answer(fixture: &TestMesh, token: &SoftwareKey, asked: &Verified<LeaseRequest>) -> Result<PartialReply, Refusal> {
    let view = fixture.node("n4").view().clone();
    let grant = decide_lease(&view, asked, None, NOW).0.expect("given");
    let value = token.answer(grant.question().expect("a hardware term")).map_err(|error| error.to_string());
    let grant = grant.with_value(value);
    let mut parts = grant.contribute(&Recorded::danger_unwritten(1), &view, NOW.wall, &identity("n4"), &mut rng())?;
    assert_eq!(parts.len(), 1, "it has no share");
    Ok(parts.remove(0))
}

#[test]
fn a_lease_needs_the_custodians_and_the_token() {
    let (fixture, token) = TestMesh::with_hardware();
    let (mut asking, asked) = ask(&fixture);
    assert_eq!(asking.custodians(), sorted(&["n1", "n3", "n4", "n5"]));
    for custodian in CUSTODIANS {
        assert_eq!(named(asking.receive(who(custodian), &part(&fixture, custodian, &asked))), []);
    }
    assert_eq!(named(asking.use_known(|_| true)), [], "the token has not answered");
    let value = answer(&fixture, &token, &asked).expect("made");
    assert_eq!(named(asking.receive(who("n4"), &value)), [], "this node does not know enough yet");
    let (lease, culprits) = opened(asking.use_known(|_| true));
    assert!(lease.custodians.contains(&who("n4")) && culprits.is_empty());

    let (mut asking, asked) = ask(&fixture);
    assert_eq!(named(asking.receive(who("n4"), &answer(&fixture, &token, &asked).expect("made"))), []);
    assert_eq!(named(asking.use_known(|_| true)), [], "the token alone opens nothing");
}

#[test]
fn a_missing_or_other_token_is_named_and_ends_the_request() {
    let (fixture, _) = TestMesh::with_hardware();
    let (mut asking, asked) = ask(&fixture);
    let other = SoftwareKey::generate(&mut rng());
    let other_key = answer(&fixture, &other, &asked).expect_err("it has another key");
    assert_eq!(other_key.code, RefusalCode::NotReady);

    let view = fixture.node("n4").view().clone();
    let grant = decide_lease(&view, &asked, None, NOW).0.expect("given").with_value(Err("no token".to_owned()));
    let missing = grant.contribute(&Recorded::danger_unwritten(1), &view, NOW.wall, &identity("n4"), &mut rng());
    assert_snapshot!("hardware-term", other_key.reason, missing.expect_err("no value").reason);
    assert!(matches!(asking.refuse(who("n4")), Progress::Refused), "no other node has the key");
}

#[test]
fn a_node_that_sends_a_false_value_is_reported_with_the_term() {
    let (fixture, token) = TestMesh::with_hardware();
    let (mut asking, asked) = ask(&fixture);
    let honest = answer(&fixture, &token, &asked).expect("made");
    let PartialReply { committee, expires, .. } = honest;
    let mine = PartialBinding { request: asked.request, recipient: asked.recipient, ..binding(&fixture, "n4") };
    let mine = PartialBinding { committee, expires, ..mine };
    let (recipient, head) = (recipient_of(&asking), asking.layers.capsule.head().to_bytes());
    let sealed = Contribution::seal(&recipient, &mine, &head, &[7; 32], &identity("n4"), &mut rng());
    let Progress::Waiting(culprits) = asking.receive(who("n4"), &PartialReply { sealed, ..honest.clone() }) else {
        panic!("it opens nothing");
    };
    assert_eq!(
        culprits,
        [Culprit { custodian: who("n4"), term: Some("hsm".to_owned()), proof: None, is_in_doubt: false }]
    );
    assert_eq!(named(asking.receive(who("n4"), &honest)), [], "it is ignored from now on");
    assert!(asking.waiting.is_empty());
}

#[test]
fn a_root_is_live_once_a_node_has_used_the_key_of_its_term() {
    let (fixture, _) = TestMesh::with_hardware();
    let served = |tenant: &TenantState| {
        let root = &tenant.roots[&fixture.root];
        (root.live, root.hardware[0].nodes.iter().copied().collect::<Vec<_>>())
    };
    assert_eq!(served(&fixture.tenant.tenant_now()), (true, vec![who("n4")]));
    let is_earlier = |statement: &&CheckedStatement| !matches!(statement.body(), Some(Body::ServeHardware(_)));
    let mut earlier = fixture.tenant.statements().iter().take_while(is_earlier).cloned();
    let mut document = Document::begin(earlier.next().expect("the genesis")).expect("begins");
    for statement in earlier {
        document.insert(statement);
    }
    document.refold();
    assert_eq!(served(document.tenant().expect("a tenant")), (false, vec![]));
}

//! Lease requests, the partials that a lessee accepts, and the duration of a lease.

use keymesh_wire::body::{Body, Contribution, NewKeyring, Placement};
use keymesh_wire::ids::StatementId;
use keymesh_wire::label::PartialBinding;
use keymesh_wire::sealing::{self, SealingPublic, SealingSecret, hybrid};
use keymesh_wire::suite::Suite;
use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng;

use super::*;
use crate::accusation::tests::{binding, lie};
use crate::custody::partial::decide_lease;
use crate::custody::test_mesh::{CUSTODIANS, LEASE, NOW, TestMesh};
use crate::release::Recorded;
use crate::state::tests::document_builder::*;

mod hardware;

fn rng() -> ChaCha20Rng {
    ChaCha20Rng::seed_from_u64(7)
}

fn start(fixture: &TestMesh, node: &str, wanted: GenerationRef) -> Option<PendingLeaseRequest> {
    PendingLeaseRequest::start(fixture.node(node).view(), fixture.tenant_id(), wanted, NOW, &mut rng())
}

/// Returns a request of `n2`, which has no share, before and after signing.
fn ask(fixture: &TestMesh) -> (PendingLeaseRequest, Verified<LeaseRequest>) {
    let asking = start(fixture, "n2", fixture.generation()).expect("it may");
    let denials = fixture.node("n2").view().tenant(&fixture.tenant_id()).expect("held").denials();
    let request = asking.sign(denials, &identity("n2"));
    (asking, request)
}

fn recipient_of(asking: &PendingLeaseRequest) -> SealingPublic {
    SealingPublic::from_bytes(asking.keys.recipient()).expect("a valid key")
}

/// Returns the part of an honest custodian.
fn part(fixture: &TestMesh, custodian: &str, asked: &Verified<LeaseRequest>) -> PartialReply {
    let view = fixture.node(custodian).view().clone();
    let grant = decide_lease(&view, asked, None, NOW).0.expect("given");
    let parts = grant
        .contribute(&Recorded::danger_unwritten(1), &view, NOW.wall, &identity(custodian), &mut rng())
        .expect("made");
    parts.into_iter().next().expect("a share")
}

/// Returns a lease that `n2` obtained.
pub(crate) fn lease_of(fixture: &TestMesh) -> Lease {
    let (mut asking, asked) = ask(fixture);
    assert_eq!(named(asking.receive(who("n1"), &part(fixture, "n1", &asked))), []);
    match asking.receive(who("n3"), &part(fixture, "n3", &asked)) {
        // At level 3, custodians name what the lessee must know first.
        Progress::Waiting(_) => opened(asking.use_known(|_| true)).0,
        done => opened(done).0,
    }
}

/// Returns the culprits of an answer that did not complete the lease, each with whether there is a proof.
fn named(progress: Progress) -> Vec<(NodeId, bool)> {
    match progress {
        Progress::Waiting(culprits) => culprits.iter().map(|it| (it.custodian, it.proof.is_some())).collect(),
        other => panic!("{other:?}"),
    }
}

/// Returns the lease and the custodians with invalid partials.
fn opened(progress: Progress) -> (Lease, Vec<NodeId>) {
    match progress {
        Progress::Opened(lease, culprits) => (lease, culprits.iter().map(|it| it.custodian).collect()),
        other => panic!("{other:?}"),
    }
}

fn sorted(names: &[&str]) -> Vec<NodeId> {
    names.iter().map(|name| who(name)).collect::<BTreeSet<_>>().into_iter().collect()
}

#[test]
fn a_node_requests_only_existing_generations_that_it_may_lease() {
    let mut fixture = TestMesh::new();
    let wanted = fixture.generation();
    assert!(start(&fixture, "n2", wanted).is_some());
    let elsewhere = TenantId::from_bytes([9; 32]);
    assert!(PendingLeaseRequest::start(fixture.node("n2").view(), elsewhere, wanted, NOW, &mut rng()).is_none());
    assert!(start(&fixture, "n2", GenerationRef { number: 2, ..wanted }).is_none());
    let namespace = fixture.tenant.tenant_now().keyrings[&fixture.keyring].namespace;
    let quorum = NewKeyring {
        nonce: nonce("blind"),
        namespace,
        name: "blind".into(),
        root: fixture.root,
        class: CustodyClass::Quorum,
    };
    fixture.tenant.sign("ann", &Body::CreateKeyring(quorum));
    let keyring = keymesh_wire::body::keyring_id(&fixture.tenant.document(), &who("ann"), &nonce("blind"));
    assert!(start(&fixture, "n2", GenerationRef { keyring, ..wanted }).is_none());
    fixture.mesh.sign("op", &Body::RemoveNode(who("n4")));
    assert!(start(&fixture, "n4", wanted).is_none(), "the mesh removed it");
    fixture.tenant.sign("ann", &Body::PlaceNode(Placement { lessee: false, ..placement("n2") }));
    assert!(start(&fixture, "n2", wanted).is_none(), "it may not lease any more");
}

#[test]
fn a_request_contains_its_time_and_purpose_and_goes_to_every_custodian_once() {
    let fixture = TestMesh::new();
    let (mut asking, _) = ask(&fixture);
    let request = asking.sign([5; 32], &identity("n2"));
    assert_eq!((request.lessee, request.issued, request.denials), (who("n2"), NOW.wall, [5; 32]));
    assert_eq!((request.tenant, request.wanted()), asking.target());
    assert_eq!(asking.target(), (fixture.tenant_id(), fixture.generation()));
    assert_eq!((request.request, request.recipient), (asking.id(), asking.keys.recipient()));
    asking.sharings.push(asking.sharings[0].clone());
    assert_eq!(asking.custodians(), sorted(&CUSTODIANS));
}

#[test]
fn a_request_times_out() {
    let fixture = TestMesh::new();
    let (asking, _) = ask(&fixture);
    assert_eq!(asking.overdue_at(), NOW.boot.plus(ASK_TIMEOUT));
    assert!(!asking.is_overdue(NOW.boot.plus(Millis(ASK_TIMEOUT.0 - 1))));
    assert!(asking.is_overdue(asking.overdue_at()));
}

#[test]
fn a_lease_opens_with_a_threshold_of_custodians_and_runs_from_the_request_on_both_clocks() {
    let fixture = TestMesh::new();
    let (mut asking, asked) = ask(&fixture);
    for _ in 0..2 {
        assert_eq!(named(asking.receive(who("n1"), &part(&fixture, "n1", &asked))), [], "duplicates count once");
    }
    let (lease, culprits) = opened(asking.receive(who("n5"), &part(&fixture, "n5", &asked)));
    assert_eq!((lease.expires, lease.until), (NOW.boot.plus(LEASE), NOW.wall.plus(LEASE)));
    assert_eq!((lease.custodians, culprits), (sorted(&["n1", "n5"]), vec![]));
    assert_eq!(
        (lease.generation, GenerationSecret::of(&asking.generation, lease.secret.expose_secret()).is_some()),
        (1, true)
    );
    let before = |span: u64| Now { boot: NOW.boot.plus(Millis(span)), wall: NOW.wall.plus(Millis(span)) };
    let lease =
        Lease { secret: GenerationSecret::Classical(SealingSecret::random(&mut rng())), custodians: vec![], ..lease };
    assert!(!lease.is_over(before(LEASE.0 - 1)));
    assert!(lease.is_over(Now { boot: lease.expires, ..NOW }), "by the boot clock alone");
    assert!(lease.is_over(Now { wall: lease.until, ..NOW }), "by the wall clock alone");
}

#[test]
fn parts_of_non_members_other_epochs_and_other_committees_are_ignored() {
    let fixture = TestMesh::new();
    let (mut asking, asked) = ask(&fixture);
    let good = part(&fixture, "n1", &asked);
    assert_eq!(named(asking.receive(who("n2"), &good)), []);
    assert_eq!(named(asking.receive(who("n1"), &PartialReply { epoch: 1, ..good.clone() })), []);
    assert_eq!(named(asking.receive(who("n1"), &PartialReply { committee: 1, ..good.clone() })), []);
    assert_eq!(named(asking.receive(who("n1"), &good)), [], "its valid part is still accepted");
    opened(asking.receive(who("n3"), &part(&fixture, "n3", &asked)));
}

#[test]
fn a_custodian_that_sends_garbage_is_reported_and_then_ignored() {
    let fixture = TestMesh::new();
    let (mut asking, asked) = ask(&fixture);
    let honest = part(&fixture, "n3", &asked);
    let garbled = PartialReply { sealed: vec![1; 100], ..honest.clone() };
    assert_eq!(named(asking.receive(who("n3"), &garbled)), [(who("n3"), false)]);
    let mine = PartialBinding { request: asked.request, recipient: asked.recipient, ..binding(&fixture, "n1") };
    let mine = PartialBinding { expires: honest.expires, ..mine };
    let recipient = recipient_of(&asking);
    let sealed = sealing::seal_to(&recipient, &mine.bytes(), &[], &[7; 70], &mut rng());
    assert_eq!(named(asking.receive(who("n1"), &PartialReply { sealed, ..honest.clone() })), [(who("n1"), false)]);
    for custodian in ["n1", "n3"] {
        assert_eq!(named(asking.receive(who(custodian), &part(&fixture, custodian, &asked))), []);
    }
    assert_eq!(named(asking.receive(who("n5"), &part(&fixture, "n5", &asked))), [], "the only valid part so far");
}

#[test]
fn signed_garbage_is_a_proof() {
    let fixture = TestMesh::new();
    let (mut asking, asked) = ask(&fixture);
    let honest = part(&fixture, "n3", &asked);
    let mine = PartialBinding { request: asked.request, recipient: asked.recipient, ..binding(&fixture, "n3") };
    let mine = PartialBinding { expires: honest.expires, ..mine };
    let (recipient, head) = (recipient_of(&asking), asking.layers.capsule.head().to_bytes());
    let sealed = Contribution::seal(&recipient, &mine, &head, b"garbage", &identity("n3"), &mut rng());
    assert_eq!(named(asking.receive(who("n3"), &PartialReply { sealed, ..honest })), [(who("n3"), true)]);
}

#[test]
fn a_custodian_with_a_false_partial_is_reported_replaced_and_ignored() {
    let fixture = TestMesh::new();
    let (mut asking, asked) = ask(&fixture);
    let honest = part(&fixture, "n3", &asked);
    assert_eq!(named(asking.receive(who("n3"), &lie(&fixture, "n3", &asked, &honest, true))), [], "not verified yet");
    assert_eq!(named(asking.receive(who("n1"), &part(&fixture, "n1", &asked))), [(who("n3"), true)]);
    assert_eq!(named(asking.receive(who("n3"), &honest)), []);
    let (lease, culprits) = opened(asking.receive(who("n5"), &part(&fixture, "n5", &asked)));
    assert_eq!((lease.custodians, culprits), (sorted(&["n1", "n5"]), vec![]));
}

#[test]
fn a_custodian_with_a_false_partial_is_reported_even_if_the_lease_opens() {
    let fixture = TestMesh::new();
    let (mut asking, asked) = ask(&fixture);
    // The first committee's parts are not verified while a second committee has not answered.
    asking.sharings.push(asking.sharings[0].clone());
    let honest = part(&fixture, "n3", &asked);
    assert_eq!(named(asking.receive(who("n3"), &lie(&fixture, "n3", &asked, &honest, true))), []);
    for custodian in ["n1", "n5"] {
        assert_eq!(named(asking.receive(who(custodian), &part(&fixture, custodian, &asked))), []);
    }
    asking.sharings.pop();
    let (lease, culprits) = opened(asking.try_open());
    assert_eq!((lease.custodians, culprits), (sorted(&["n1", "n5"]), vec![who("n3")]));
}

#[test]
fn a_request_is_refused_once_a_committee_cannot_reach_its_threshold() {
    let fixture = TestMesh::new();
    let (mut asking, _) = ask(&fixture);
    for custodian in ["n1", "n1", "n2"] {
        assert_eq!(named(asking.refuse(who(custodian))), [], "{custodian}: two of three are left");
    }
    assert!(matches!(asking.refuse(who("n5")), Progress::Refused));
    // The request is not refused while another epoch of the committee can still provide the lease.
    let (mut asking, _) = ask(&fixture);
    let other = Sharing { epoch: 1, members: vec![who("n2"), who("n4")], public: fixture.public.clone() };
    asking.sharings[0].push(other);
    for custodian in CUSTODIANS {
        assert_eq!(named(asking.refuse(who(custodian))), []);
    }
    assert!(matches!(asking.refuse(who("n2")), Progress::Refused));
}

#[test]
fn a_secret_that_does_not_match_the_published_half_is_rejected() {
    let fixture = TestMesh::new();
    let (mut asking, asked) = ask(&fixture);
    asking.generation.public = *SealingSecret::random(&mut rng()).public().as_bytes();
    asking.receive(who("n1"), &part(&fixture, "n1", &asked));
    assert!(matches!(asking.receive(who("n3"), &part(&fixture, "n3", &asked)), Progress::FalseGeneration));
}

#[test]
fn parts_of_two_epochs_do_not_add_up() {
    let fixture = TestMesh::new();
    let (mut asking, asked) = ask(&fixture);
    let next = Sharing { epoch: 1, ..asking.sharings[0][0].clone() };
    asking.sharings[0].push(next);
    assert_eq!(named(asking.receive(who("n1"), &part(&fixture, "n1", &asked))), []);
    let (_, old) = asking.parts.pop_first().expect("taken");
    asking.parts.insert((0, 1, who("n1")), old);
    assert_eq!(named(asking.receive(who("n3"), &part(&fixture, "n3", &asked))), [], "one of each");
    let (lease, _) = opened(asking.receive(who("n5"), &part(&fixture, "n5", &asked)));
    assert_eq!(lease.custodians, sorted(&["n3", "n5"]), "the older epoch has enough");
}

/// Returns a part whose custodian names this number of pending restrictions.
fn naming(pending: usize, part: PartialReply) -> PartialReply {
    let pending = vec![StatementId::from_bytes([2; 32]); pending];
    PartialReply { prerequisites: Some(Prerequisites { block: StatementId::from_bytes([1; 32]), pending }), ..part }
}

#[test]
fn a_part_waits_until_the_lessee_knows_what_its_custodian_named() {
    let fixture = TestMesh::new();
    let (mut asking, asked) = ask(&fixture);
    assert_eq!(named(asking.receive(who("n1"), &naming(1, part(&fixture, "n1", &asked)))), []);
    assert_eq!(named(asking.receive(who("n3"), &naming(0, part(&fixture, "n3", &asked)))), []);
    assert_eq!(named(asking.use_known(|_| false)), []);
    assert_eq!(named(asking.use_known(|named| named.pending.is_empty())), [], "one of two");
    let (lease, _) = opened(asking.use_known(|_| true));
    assert_eq!(lease.custodians, sorted(&["n1", "n3"]));
}

#[test]
fn a_waiting_part_does_not_delay_others() {
    let fixture = TestMesh::new();
    let (mut asking, asked) = ask(&fixture);
    assert_eq!(named(asking.receive(who("n1"), &naming(1, part(&fixture, "n1", &asked)))), []);
    assert_eq!(named(asking.receive(who("n3"), &part(&fixture, "n3", &asked))), []);
    let (lease, _) = opened(asking.receive(who("n5"), &part(&fixture, "n5", &asked)));
    assert_eq!(lease.custodians, sorted(&["n3", "n5"]));
}

#[test]
fn a_part_with_too_many_prerequisites_is_ignored() {
    let fixture = TestMesh::new();
    let (mut asking, asked) = ask(&fixture);
    assert_eq!(named(asking.receive(who("n1"), &part(&fixture, "n1", &asked))), []);
    let most = Prerequisites::MAX_PENDING;
    assert_eq!(named(asking.receive(who("n3"), &naming(most + 1, part(&fixture, "n3", &asked)))), []);
    assert_eq!(named(asking.use_known(|_| true)), []);
    assert_eq!(named(asking.receive(who("n3"), &naming(most, part(&fixture, "n3", &asked)))), []);
    opened(asking.use_known(|_| true));
}

#[test]
fn a_lessee_has_a_hybrid_key_once_all_nodes_can_read_it() {
    let mut fixture = TestMesh::new();
    let (asking, asked) = ask(&fixture);
    assert_eq!((asked.suite, asking.hybrid_key()), (Suite::V1, None));
    fixture.raise_to_level_4();
    let (mut asking, asked) = ask(&fixture);
    assert_eq!(asked.suite, Suite::HYBRID);
    for custodian in ["n1", "n3"] {
        let view = fixture.node(custodian).view().clone();
        let grant = decide_lease(&view, &asked, asking.hybrid_key(), NOW).0.expect("given");
        let parts = grant.contribute(&Recorded::danger_unwritten(1), &view, NOW.wall, &identity(custodian), &mut rng());
        let part = parts.expect("made").remove(0);
        assert!(part.sealed.len() > hybrid::ENCAPSULATED);
        assert_eq!(named(asking.receive(who(custodian), &part)), []);
    }
    assert_eq!(opened(asking.use_known(|_| true)).1, []);
}

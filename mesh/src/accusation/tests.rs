//! Accusations convict dishonest custodians and no others.

use keymesh_custody::{KeyShare, Ristretto, VerifiedCapsule, open_partial};
use keymesh_wire::body::{
    Body, Contribution, CustodianAccusation, EpochMessage, EpochRef, EpochStatement, KeyState, KeyStateChange,
    PartialClaim,
};
use keymesh_wire::codec;
use keymesh_wire::envelope::Verified;
use keymesh_wire::ids::RequestId;
use keymesh_wire::label::{CapsulePurpose, PartialBinding, PartialPurpose};
use keymesh_wire::sealing::SealingSecret;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::suite::Suite;
use minicbor::bytes::ByteVec;
use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng;

use super::*;
use crate::custody::message::{Answer, CustodyMessage, LeaseRequest, PartialReply, Verdict};
use crate::custody::partial::{decide_lease, generation_purpose, verified_capsule};
use crate::custody::test_mesh::{CUSTODIANS, NOW, TestMesh};
use crate::release::Recorded;
use crate::replica::{Effect, Input, Replica, ReplyTo, Step, Write};
use crate::state::tests::document_builder::*;
use crate::warning::Warning;

fn rng() -> ChaCha20Rng {
    ChaCha20Rng::seed_from_u64(5)
}

fn place(custodian: &str) -> usize {
    CUSTODIANS.iter().position(|name| *name == custodian).expect("a custodian")
}

/// Returns a share of another root for the same index.
fn bent(share: &KeyShare<Ristretto>, place: usize) -> KeyShare<Ristretto> {
    let exposed = share.expose();
    let (suite, _, group, mut secret): (u16, u8, ByteVec, ByteVec) =
        codec::decode(&exposed, exposed.len()).expect("a share");
    secret[0] ^= 1;
    let index = u8::try_from(place + 1).expect("few");
    KeyShare::from_exposed(&codec::encode(&(suite, index, group, secret))).expect("a share")
}

fn purpose(fixture: &TestMesh) -> CapsulePurpose {
    let state = fixture.tenant.tenant_now();
    generation_purpose(&state.keyrings[&fixture.keyring].generation(&fixture.generation()).expect("there").generation)
}

fn capsule(fixture: &TestMesh) -> VerifiedCapsule<Ristretto> {
    let node = fixture.node("n1");
    let tenant = node.view().tenant(&fixture.tenant_id()).expect("held").clone();
    let hash = fixture.blobs[0].0;
    verified_capsule(node.view(), &tenant, fixture.keyring, fixture.root, &hash, purpose(fixture)).expect("sound")
}

pub(crate) fn binding(fixture: &TestMesh, custodian: &str) -> PartialBinding {
    PartialBinding {
        suite: Suite::V1,
        purpose: PartialPurpose::Lease,
        tenant: fixture.tenant_id(),
        request: RequestId::from_bytes([1; 16]),
        capsule: fixture.blobs[0].0,
        recipient: [1; 32],
        root: fixture.root,
        committee: 0,
        epoch: 0,
        custodian: who(custodian),
        expires: NOW.wall,
    }
}

/// Returns an accusation of a custodian that signed these bytes.
fn signed_partial(fixture: &TestMesh, binding: PartialBinding, by: &str, partial: &[u8]) -> CustodianAccusation {
    let mut rng = rng();
    let recipient = SealingSecret::random(&mut rng);
    let binding = PartialBinding { recipient: *recipient.public().as_bytes(), ..binding };
    let head = capsule(fixture).head().to_bytes();
    let sealed = Contribution::seal(&recipient.public(), &binding, &head, partial, &identity(by), &mut rng);
    let given = Contribution::open(&recipient, &binding, &sealed).expect("for us");
    given.accuse(&binding, &head).expect("signed")
}

/// Returns an accusation of a custodian that computed its signed partial from this share.
pub(crate) fn accuse(fixture: &TestMesh, custodian: &str, share: &KeyShare<Ristretto>) -> CustodianAccusation {
    let mut rng = rng();
    let recipient = SealingSecret::random(&mut rng);
    let binding = PartialBinding { recipient: *recipient.public().as_bytes(), ..binding(fixture, custodian) };
    let partial = open_partial(share, &capsule(fixture), &binding.bytes(), &mut rng).expect("made");
    let (head, partial) = (capsule(fixture).head().to_bytes(), partial.to_bytes());
    let sealed = Contribution::seal(&recipient.public(), &binding, &head, &partial, &identity(custodian), &mut rng);
    let given = Contribution::open(&recipient, &binding, &sealed).expect("for us");
    given.accuse(&binding, &head).expect("signed")
}

fn false_one(fixture: &TestMesh, custodian: &str) -> CustodianAccusation {
    accuse(fixture, custodian, &bent(&fixture.shares[place(custodian)], place(custodian)))
}

fn judged(fixture: &TestMesh, accusation: &CustodianAccusation) -> Result<Fault, AccusationRejected> {
    fixture.tenant.tenant_now().verify_accusation(accusation)
}

fn accused(fixture: &TestMesh) -> Vec<(NodeId, Fault, NodeId)> {
    let state = fixture.tenant.tenant_now();
    let all = state.roots[&fixture.root].committees[0].accused.iter();
    all.map(|it| (it.custodian, it.fault, it.by)).collect()
}

#[test]
fn a_partial_of_another_share_convicts_the_custodian_that_signed_it() {
    let mut fixture = TestMesh::new();
    let accusation = false_one(&fixture, "n3");
    assert_eq!(judged(&fixture, &accusation), Ok(Fault::Proof));
    let first = fixture.tenant.sign("n1", &Body::AccuseCustodian(accusation.clone()));
    fixture.tenant.sign("n5", &Body::AccuseCustodian(accusation));
    assert_eq!(accused(&fixture), [(who("n3"), Fault::Proof, who("n1"))], "listed once despite two accusations");
    let state = fixture.tenant.tenant_now();
    assert!(state.is_accused(&who("n3")) && !state.is_accused(&who("n1")));
    assert_eq!(state.roots[&fixture.root].committees[0].accused[0].statement, first);
    assert!(!fixture.tenant.document_now().is_invalid(&first));
}

/// Regression test (simulator seed 173): accusations contained the capsule, which stayed on every disk after its key
/// was destroyed.
#[test]
fn an_accusation_outlives_its_key_and_contains_none_of_the_ciphertext() {
    let mut fixture = TestMesh::new();
    let accusation = false_one(&fixture, "n3");
    let (said, (_, capsule)) = (codec::encode(&accusation), &fixture.blobs[0]);
    let sealed = &capsule[capsule.len() - 48..];
    assert!(!sealed.windows(8).any(|part| said.windows(8).any(|there| there == part)));
    fixture.tenant.sign("n1", &Body::AccuseCustodian(accusation));
    let (key, keyring, state) = (fixture.key, fixture.keyring, KeyState::Destroyed);
    fixture.tenant.sign("ann", &Body::SetKeyState(KeyStateChange { key, keyring, state, is_unused: false }));
    assert_eq!(accused(&fixture), [(who("n3"), Fault::Proof, who("n1"))]);
}

#[test]
fn signing_anything_but_its_own_partial_convicts_a_custodian() {
    let fixture = TestMesh::new();
    let garbage = signed_partial(&fixture, binding(&fixture, "n3"), "n3", b"garbage");
    assert_eq!(judged(&fixture, &garbage), Ok(Fault::NotAPartial));
    let borrowed = accuse(&fixture, "n3", &bent(&fixture.shares[1], 0));
    assert_eq!(judged(&fixture, &borrowed), Ok(Fault::OtherPlace));
}

#[test]
fn no_node_can_convict_an_honest_custodian_of_its_own_partial() {
    let mut fixture = TestMesh::new();
    for custodian in CUSTODIANS {
        let honest = accuse(&fixture, custodian, &fixture.shares[place(custodian)]);
        assert_eq!(judged(&fixture, &honest), Err(AccusationRejected::Holds));
        for by in NODES {
            let statement = fixture.tenant.sign(by, &Body::AccuseCustodian(honest.clone()));
            let document = fixture.tenant.document_now();
            assert!(document.is_invalid(&statement));
            assert_eq!(document.doubt(&statement), Some(&AccusationRejected::Holds));
        }
    }
    assert_eq!(accused(&fixture), []);
}

#[test]
fn a_partial_for_another_purpose_proves_nothing() {
    let fixture = TestMesh::new();
    let headless = Verified::sign(PartialClaim::new(binding(&fixture, "n3"), b"no head", b"garbage"), &identity("n3"));
    let headless = CustodianAccusation { claim: headless.bytes().to_vec(), partial: b"garbage".to_vec() };
    assert!(matches!(judged(&fixture, &headless), Err(AccusationRejected::Unreadable(_))));
    let unknown = PartialBinding { epoch: 7, ..binding(&fixture, "n3") };
    let unknown = signed_partial(&fixture, unknown, "n3", b"garbage");
    assert_eq!(judged(&fixture, &unknown), Err(AccusationRejected::NoSuchSharing { committee: 0, epoch: 7 }));
    let outsider = signed_partial(&fixture, binding(&fixture, "n2"), "n2", b"garbage");
    assert_eq!(judged(&fixture, &outsider), Err(AccusationRejected::NoCustodian(who("n2"))));
    let elsewhere = PartialBinding { tenant: TenantId::from_bytes([8; 32]), ..binding(&fixture, "n3") };
    let elsewhere = signed_partial(&fixture, elsewhere, "n3", b"garbage");
    assert_eq!(judged(&fixture, &elsewhere), Err(AccusationRejected::OtherTenant));
}

#[test]
fn only_placed_nodes_can_accuse_and_their_proofs_outlast_their_placement() {
    let mut fixture = TestMesh::new();
    let body = Body::AccuseCustodian(false_one(&fixture, "n3"));
    for stranger in ["ann", "agent", "n9"] {
        let statement = fixture.tenant.sign(stranger, &body);
        assert!(fixture.tenant.document_now().is_invalid(&statement), "{stranger}");
    }
    assert_eq!(accused(&fixture), []);
    fixture.tenant.sign("n4", &body);
    fixture.tenant.sign("ann", &Body::DisplaceNode(who("n4")));
    fixture.tenant.sign("bob", &Body::DisplaceNode(who("n3")));
    assert_eq!(accused(&fixture), [(who("n3"), Fault::Proof, who("n4"))]);
}

#[test]
fn a_proof_stays_valid_after_its_epoch_has_ended() {
    let mut fixture = TestMesh::new();
    let accusation = false_one(&fixture, "n3");
    let sharing = EpochRef { root: fixture.root, committee: 0, epoch: 1 };
    let change = fixture.tenant.sign("ann", &Body::RefreshShares(sharing));
    let mut say = |by: &str, sharing, act| fixture.tenant.sign(by, &Body::Sharing(EpochStatement { sharing, act }));
    let offer = say("n1", sharing, EpochMessage::OfferKey { change, key: vec![1] });
    let call = say("n1", sharing, EpochMessage::CallDeals { change, offers: vec![offer] });
    let deal = say("n1", sharing, EpochMessage::Deal { call, deal: vec![1] });
    let transcript = keymesh_wire::body::Transcript {
        call,
        deals: vec![deal],
        public: fixture.public.to_bytes(),
        hash: blob("transcript"),
    };
    let id = transcript.id();
    say("n1", sharing, EpochMessage::Propose { ballot: 0, transcript, prepared: None });
    for custodian in CUSTODIANS {
        say(custodian, sharing, EpochMessage::Commit { ballot: 0, transcript: id });
    }
    for custodian in CUSTODIANS {
        say(custodian, EpochRef { epoch: 0, ..sharing }, EpochMessage::Erase);
    }
    let state = fixture.tenant.tenant_now();
    let committee = &state.roots[&fixture.root].committees[0];
    assert_eq!((committee.epoch, committee.past.len()), (1, 0));
    assert!(
        matches!(judged(&fixture, &accusation), Err(AccusationRejected::NoSuchSharing { .. })),
        "rejected without a statement"
    );
    fixture.tenant.sign("n1", &Body::AccuseCustodian(accusation));
    assert_eq!(accused(&fixture), [(who("n3"), Fault::Proof, who("n1"))], "the earlier signed accusation counts");
}

fn carried_out(step: Step) -> (Vec<CheckedStatement>, Vec<Effect>) {
    let mut statements = Vec::new();
    let durable = step.batch.persist(|writes| {
        statements.extend(writes.into_iter().filter_map(|write| match write {
            Write::Statement { bytes, .. } => Some(CheckedStatement::from_bytes(&bytes).expect("well-formed")),
            _ => None,
        }));
        Ok::<_, ()>(())
    });
    (statements, step.effects.release(&durable.expect("written")))
}

/// Lets a node request a lease, with each custodian's part altered by `bend`. Returns its new statements and warnings.
fn leased(
    fixture: &TestMesh,
    node: &mut Replica,
    mut bend: impl FnMut(&str, &LeaseRequest, PartialReply) -> PartialReply,
) -> (Vec<CheckedStatement>, Vec<Warning>) {
    let mut rng = rng();
    let wanted = Input::WantLease { tenant: fixture.tenant_id(), generation: fixture.generation() };
    let (_, effects) = carried_out(node.step(NOW, &mut rng, wanted));
    let asked = effects.into_iter().find_map(|effect| match effect {
        Effect::Send { frame, .. } => match CustodyMessage::from_frame(&frame) {
            Ok(CustodyMessage::LeaseAsk(envelope, _)) => Some(envelope),
            _ => None,
        },
        _ => None,
    });
    let asked = Verified::<LeaseRequest>::from_bytes(&asked.expect("asked")).expect("signed");
    let (mut said, mut warned) = (Vec::new(), Vec::new());
    for custodian in ["n3", "n1", "n5"] {
        let view = fixture.node(custodian).view().clone();
        let grant = decide_lease(&view, &asked, None, NOW).0.expect("given");
        let parts = grant
            .contribute(&Recorded::danger_unwritten(1), &view, NOW.wall, &identity(custodian), &mut rng)
            .expect("made");
        for part in parts {
            let verdict = Verdict::Partial(bend(custodian, &asked, part));
            let message = CustodyMessage::Answer(Answer { request: asked.request, verdict });
            let (statements, effects) =
                carried_out(node.step(NOW, &mut rng, Input::Custody { from: who(custodian), message }));
            said.extend(statements);
            warned.extend(effects.into_iter().filter_map(|effect| match effect {
                Effect::Warn(warning) => Some(warning),
                _ => None,
            }));
        }
    }
    assert_eq!(node.view().leases.len(), 1, "a dishonest custodian does not prevent the lease");
    (said, warned)
}

/// Returns the part that `custodian` would compute from another share, signed by it if `signs` is true.
pub(crate) fn lie(
    fixture: &TestMesh,
    custodian: &str,
    asked: &LeaseRequest,
    part: &PartialReply,
    signs: bool,
) -> PartialReply {
    let mut rng = rng();
    let binding = PartialBinding {
        request: asked.request,
        recipient: asked.recipient,
        expires: part.expires,
        ..binding(fixture, custodian)
    };
    let share = bent(&fixture.shares[place(custodian)], place(custodian));
    let partial = open_partial(&share, &capsule(fixture), &binding.bytes(), &mut rng).expect("made").to_bytes();
    let recipient = keymesh_wire::sealing::SealingPublic::from_bytes(asked.recipient).expect("a key");
    let sealed = match signs {
        true => {
            let head = capsule(fixture).head().to_bytes();
            Contribution::seal(&recipient, &binding, &head, &partial, &identity(custodian), &mut rng)
        }
        false => {
            let unsigned = [&[7; 64][..], &partial].concat();
            keymesh_wire::sealing::seal_to(&recipient, &binding.bytes(), &[], &unsigned, &mut rng)
        }
    };
    PartialReply { sealed, ..part.clone() }
}

#[test]
fn a_lessee_publishes_a_proof_of_a_false_partial() {
    let fixture = TestMesh::new();
    let mut node = fixture.node("n1");
    let (said, _) = leased(&fixture, &mut node, |custodian, asked, part| match custodian {
        "n3" => lie(&fixture, custodian, asked, &part, true),
        _ => part,
    });
    let accusing: Vec<_> =
        said.iter().filter(|statement| matches!(statement.body(), Some(Body::AccuseCustodian(_)))).collect();
    assert_eq!(accusing.len(), 1);
    let mut other = fixture.node("n4");
    let handed = Input::Submit { statements: vec![accusing[0].bytes().to_vec()], blobs: vec![], reply: ReplyTo(1) };
    other.step(NOW, &mut rng(), handed);
    for replica in [&node, &other] {
        let tenant = replica.view().tenant(&fixture.tenant_id()).expect("held").clone();
        let accused = &tenant.tenant().roots[&fixture.root].committees[0].accused;
        let known: Vec<_> = accused.iter().map(|it| (it.custodian, it.by, it.fault)).collect();
        assert_eq!(known, [(who("n3"), who("n1"), Fault::Proof)]);
    }
}

#[test]
fn an_unsigned_false_partial_only_warns_operators() {
    let fixture = TestMesh::new();
    let mut node = fixture.node("n1");
    let (said, warned) = leased(&fixture, &mut node, |custodian, asked, part| match custodian {
        "n3" => lie(&fixture, custodian, asked, &part, false),
        _ => part,
    });
    assert!(!said.iter().any(|statement| matches!(statement.body(), Some(Body::AccuseCustodian(_)))));
    let named = |warning: &Warning| warning.accused.is_none() && warning.text.contains(&who("n3").to_string());
    assert!(warned.iter().any(named), "{warned:?}");
}

#[test]
fn a_node_publishes_an_agents_proof_once_and_rejects_invalid_accusations() {
    let fixture = TestMesh::new();
    let mut node = fixture.node("n1");
    let mut hand_in = |accusation: CustodianAccusation| {
        let input = Input::Accuse { tenant: fixture.tenant_id(), accusation: Box::new(accusation), reply: ReplyTo(1) };
        let (said, effects) = carried_out(node.step(NOW, &mut rng(), input));
        let reply = effects.into_iter().find_map(|effect| match effect {
            Effect::Reply { result, .. } => Some(result),
            _ => None,
        });
        (said.len(), reply.expect("an answer"))
    };
    let honest = accuse(&fixture, "n5", &fixture.shares[2]);
    let (said, refused) = hand_in(honest);
    assert_eq!(said, 0);
    let refused = refused.expect_err("the partial is valid");
    assert_eq!(refused, AccusationRejected::Holds.into());
    let proof = false_one(&fixture, "n3");
    let (said, shown) = hand_in(proof.clone());
    assert_eq!(said, 1);
    assert_eq!(hand_in(proof), (0, shown));
}

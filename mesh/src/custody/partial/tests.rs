//! Which recipients get a custodian's part of a lease or blind release, and the conditions when it is sent.

use std::sync::Arc;

use keymesh_custody::{KeyShare, seal};
use keymesh_wire::body::*;
use keymesh_wire::codec;
use keymesh_wire::error::Code;
use keymesh_wire::ids::{RequestId, StatementId, TenantId};
use keymesh_wire::label::CapsuleLabel;
use keymesh_wire::request::Receipt;
use keymesh_wire::sealing::SealingSecret;
use keymesh_wire::sealing::hybrid;
use keymesh_wire::sealing::recipient::OneTimeKeys;
use minicbor::bytes::ByteVec;
use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng;

use super::*;
use crate::custody::message::CustodyMessage;
use crate::custody::message::PartialReply;
use crate::custody::request::key_to_forward;
use crate::custody::test_mesh::assert_code_fits_text;
use crate::custody::test_mesh::{NOW, TestMesh, copy, hash};
use crate::release::Recorded;
use crate::state::tests::document_builder::*;
use crate::view::HeldShare;

fn rng() -> ChaCha20Rng {
    ChaCha20Rng::seed_from_u64(8)
}

fn recipient() -> [u8; 32] {
    *SealingSecret::random(&mut rng()).public().as_bytes()
}

fn later(span: u64) -> WallTime {
    NOW.wall.plus(Millis(span))
}

/// A lease request of `n2`, which has no share.
fn lease_request(fixture: &TestMesh, view: &View) -> LeaseRequest {
    LeaseRequest {
        suite: Suite::V1,
        tenant: fixture.tenant_id(),
        request: RequestId::from_bytes([1; 16]),
        lessee: who("n2"),
        issued: NOW.wall,
        keyring: fixture.keyring,
        generation: 1,
        recipient: recipient(),
        denials: view.tenant(&fixture.tenant_id()).expect("held").denials(),
        opened: None,
    }
}

type Decision = (Result<PartialGrant, Refusal>, AuditRecord);

fn decide(view: &View, request: LeaseRequest) -> Decision {
    let lessee = ["n1", "n2", "n4", "n9"].into_iter().find(|node| who(node) == request.lessee).expect("known");
    decide_lease(view, &Verified::sign(request, &identity(lessee)), None, NOW)
}

/// Returns the code of a refusal, after checking that the audit record contains the same reason.
fn refusal_code((decision, record): Decision) -> RefusalCode {
    let refusal = decision.expect_err("refused");
    assert_eq!((record.outcome, record.reason.as_deref()), (Outcome::Refused, Some(refusal.reason.as_str())));
    assert_code_fits_text(&record);
    refusal.code
}

fn contribute(granted: PartialGrant, view: &View) -> Result<Vec<PartialReply>, RefusalCode> {
    let parts = granted.contribute(&Recorded::danger_unwritten(7), view, NOW.wall, &identity("n3"), &mut rng());
    parts.map_err(|refusal| refusal.code)
}

#[test]
fn a_lessee_gets_a_part_with_its_epoch_audit_record_and_expiry() {
    let fixture = TestMesh::new();
    let view = fixture.node("n3").view().clone();
    let (granted, record) = decide(&view, lease_request(&fixture, &view));
    assert_eq!((record.kind, record.outcome, record.reason), (AuditKind::LeasePartial, Outcome::Allowed, None));
    assert_eq!((record.asker, record.keyring), (Some(who("n2")), Some(fixture.keyring)));
    let parts = contribute(granted.expect("given"), &view).expect("made");
    let named: Vec<_> = parts.iter().map(|part| (part.committee, part.epoch, part.audit, part.expires)).collect();
    assert_eq!(named, [(0, 0, 7, later(limits::REQUEST_LIFE_MS))]);
}

#[test]
fn a_requests_time_may_differ_by_the_clock_tolerance_and_no_more() {
    let fixture = TestMesh::new();
    let view = fixture.node("n3").view().clone();
    let limit = view.clock_tolerance.0;
    for (issued, may) in [
        (later(limit), true),
        (later(limit + 1), false),
        (WallTime(NOW.wall.0.saturating_sub(limit)), true),
        (WallTime(NOW.wall.0 - 1), true),
    ] {
        let request = LeaseRequest { issued, ..lease_request(&fixture, &view) };
        let (decision, record) = decide(&view, request);
        match may {
            true => assert!(decision.is_ok(), "{issued:?}"),
            false => assert_eq!(refusal_code((decision, record)), RefusalCode::ClockDifference),
        }
    }
}

#[test]
fn only_nodes_that_may_lease_and_know_the_same_denials_get_a_lease() {
    let mut fixture = TestMesh::new();
    let older_denials = fixture.node("n3").view().tenant(&fixture.tenant_id()).expect("held").denials();
    fixture.tenant.sign("ann", &Body::PlaceNode(Placement { lessee: false, ..placement("n1") }));
    fixture.tenant.sign("ann", &Body::DisplaceNode(who("n4")));
    fixture.tenant.sign("ann", &revoke("i-9"));
    let view = fixture.node("n3").view().clone();
    assert!(decide(&view, lease_request(&fixture, &view)).0.is_ok());
    for lessee in ["n1", "n4", "n9"] {
        let request = LeaseRequest { lessee: who(lessee), ..lease_request(&fixture, &view) };
        assert_eq!(refusal_code(decide(&view, request)), RefusalCode::Refused, "{lessee}");
    }
    let request = LeaseRequest { denials: older_denials, ..lease_request(&fixture, &view) };
    assert_eq!(refusal_code(decide(&view, request)), RefusalCode::DenialsDiffer);
    fixture.mesh.sign("op", &Body::RemoveNode(who("n2")));
    let view = fixture.node("n3").view().clone();
    assert_eq!(
        refusal_code(decide(&view, lease_request(&fixture, &view))),
        RefusalCode::Refused,
        "the mesh removed it"
    );
}

#[test]
fn two_machines_with_one_identity_get_no_lease() {
    let mut fixture = TestMesh::new();
    let before = fixture.tenant.heads();
    for agent in ["one", "two"] {
        fixture.tenant.sign_after("n1", &before, &vote(agent, "i-5"));
    }
    let view = fixture.node("n3").view().clone();
    let request = LeaseRequest { lessee: who("n1"), ..lease_request(&fixture, &view) };
    assert_eq!(refusal_code(decide(&view, request)), RefusalCode::Refused);
    assert!(decide(&view, lease_request(&fixture, &view)).0.is_ok());
}

#[test]
fn missing_and_unneeded_generations_cannot_be_leased() {
    let mut fixture = TestMesh::new();
    let open = NewGeneration {
        keyring: fixture.keyring,
        generation: Generation { number: 2, public: recipient(), capsule: fixture.blobs[0].0, hybrid: None },
        root: None,
    };
    let view = fixture.node("n3").view().clone();
    let valid = lease_request(&fixture, &view);
    for (request, code) in [
        (LeaseRequest { tenant: TenantId::from_bytes([9; 32]), ..valid.clone() }, RefusalCode::NotReady),
        (LeaseRequest { keyring: KeyringId::from_bytes([9; 32]), ..valid.clone() }, RefusalCode::NotReady),
        (LeaseRequest { generation: 2, ..valid.clone() }, RefusalCode::NotReady),
        (LeaseRequest { recipient: [0; 32], ..valid.clone() }, RefusalCode::Refused),
    ] {
        assert_eq!(refusal_code(decide(&view, request)), code);
    }
    // Make another generation current, and destroy the only key of the first.
    let opened = fixture.tenant.sign("ann", &Body::OpenGeneration(open));
    let second = GenerationRef { keyring: fixture.keyring, number: 2, opened: Some(opened) };
    fixture.tenant.sign("n2", &Body::AttestGeneration(second));
    fixture.tenant.sign("n4", &Body::AttestGeneration(second));
    let (key, keyring) = (fixture.key, fixture.keyring);
    fixture
        .tenant
        .sign("ann", &Body::SetKeyState(KeyStateChange { key, keyring, state: KeyState::Destroyed, is_unused: false }));
    let view = fixture.node("n3").view().clone();
    assert_eq!(refusal_code(decide(&view, lease_request(&fixture, &view))), RefusalCode::Refused);
}

#[test]
fn a_custodian_without_a_share_or_placement_or_behind_its_fence_gives_nothing() {
    let mut fixture = TestMesh::new();
    let without_a_share = fixture.node("n4").view().clone();
    assert_eq!(
        refusal_code(decide(&without_a_share, lease_request(&fixture, &without_a_share))),
        RefusalCode::NotReady
    );
    let view = fixture.node("n3").view().clone();
    let fenced = View { fenced: [fixture.tenant_id()].into(), ..copy(&view) };
    assert_eq!(refusal_code(decide(&fenced, lease_request(&fixture, &view))), RefusalCode::NotReady);
    let held =
        KeyShare::from_exposed(&view.held(&fixture.tenant_id(), fixture.root, 0)[0].share.expose()).expect("a share");
    let old = [((fixture.root, 0), vec![Arc::new(HeldShare { share: held, epoch: 1 })])];
    let old = [(fixture.tenant_id(), Arc::new(old.into()))];
    let other_epoch = View { shares: old.into_iter().collect(), ..copy(&view) };
    assert_eq!(refusal_code(decide(&other_epoch, lease_request(&fixture, &view))), RefusalCode::NotReady);
    let not_a_member = View { me: who("n4"), ..copy(&view) };
    assert_eq!(refusal_code(decide(&not_a_member, lease_request(&fixture, &view))), RefusalCode::NotReady);
    let no_capsule = View { tenants: fixture.without_blobs("n3"), ..copy(&view) };
    assert_eq!(refusal_code(decide(&no_capsule, lease_request(&fixture, &view))), RefusalCode::NotReady);
    fixture.tenant.sign("ann", &Body::DisplaceNode(who("n3")));
    let displaced = fixture.node("n3").view().clone();
    assert_eq!(refusal_code(decide(&displaced, lease_request(&fixture, &displaced))), RefusalCode::NotReady);
}

#[test]
fn a_part_of_a_lease_is_sent_only_if_it_is_still_permitted() {
    let mut fixture = TestMesh::new();
    let view = fixture.node("n3").view().clone();
    let granted = || decide(&view, lease_request(&fixture, &view)).0.expect("given");
    let [fenced, denied, unplaced, gone] = [granted(), granted(), granted(), granted()];
    let silent = View { fenced: [fixture.tenant_id()].into(), ..copy(&view) };
    assert_eq!(contribute(fenced, &silent), Err(RefusalCode::NotReady));
    let dropped = View { tenants: Default::default(), ..copy(&view) };
    assert_eq!(contribute(gone, &dropped), Err(RefusalCode::NotReady));
    fixture.tenant.sign("ann", &revoke("i-9"));
    assert_eq!(contribute(denied, fixture.node("n3").view()), Err(RefusalCode::DenialsDiffer));
    fixture.tenant.sign("ann", &Body::DisplaceNode(who("n2")));
    assert_eq!(contribute(unplaced, fixture.node("n3").view()), Err(RefusalCode::Refused));
}

/// Returns what `n3` names to a lessee that knows none of its denials.
fn named(fixture: &TestMesh) -> Result<Option<Prerequisites>, RefusalCode> {
    let view = fixture.node("n3").view().clone();
    let request = LeaseRequest { denials: [0; 32], ..lease_request(fixture, &view) };
    let granted = decide(&view, request).0.map_err(|refusal| refusal.code)?;
    Ok(contribute(granted, &view)?.remove(0).prerequisites)
}

#[test]
fn at_level_3_a_custodian_names_its_last_block_and_the_restrictions_in_no_block() {
    let mut fixture = TestMesh::new();
    assert_eq!(named(&fixture), Err(RefusalCode::DenialsDiffer), "earlier versions do not understand the names");
    let block = fixture.agree_on_block(1);
    assert_eq!(named(&fixture), Ok(Some(Prerequisites { block, pending: vec![] })));
    let denial = fixture.tenant.sign("ann", &revoke("i-9"));
    assert_eq!(named(&fixture), Ok(Some(Prerequisites { block, pending: vec![denial] })));
    let block = fixture.agree_on_block(2);
    assert_eq!(named(&fixture), Ok(Some(Prerequisites { block, pending: vec![] })));
}

#[test]
fn a_denial_that_arrives_before_a_part_is_sent_is_named() {
    let mut fixture = TestMesh::new();
    fixture.agree_on_block(1);
    let view = fixture.node("n3").view().clone();
    let granted = decide(&view, lease_request(&fixture, &view)).0.expect("given");
    let denial = fixture.tenant.sign("ann", &revoke("i-9"));
    let parts = contribute(granted, fixture.node("n3").view()).expect("made");
    assert_eq!(parts[0].prerequisites.as_ref().map(|named| &named.pending[..]), Some(&[denial][..]));
}

#[test]
fn only_lessees_with_the_same_denials_get_a_part_if_there_are_too_many_to_name() {
    let mut fixture = TestMesh::new();
    fixture.agree_on_block(1);
    let apart = fixture.tenant.heads();
    for number in 0..=Prerequisites::MAX_PENDING {
        fixture.tenant.sign_after("ann", &apart, &revoke(&format!("i-{}", 100 + number)));
    }
    assert_eq!(named(&fixture), Err(RefusalCode::DenialsDiffer));
    let view = fixture.node("n3").view().clone();
    let granted = decide(&view, lease_request(&fixture, &view)).0.expect("given");
    assert_eq!(contribute(granted, &view).expect("made")[0].prerequisites, None);
}

#[test]
fn a_part_without_prerequisites_is_encoded_as_by_earlier_versions() {
    let (committee, epoch, expires, audit) = (1u8, 3u32, WallTime(5), 7u64);
    let part = PartialReply { committee, epoch, expires, sealed: vec![1, 2], audit, prerequisites: None };
    let earlier = codec::encode(&(committee, epoch, expires, ByteVec::from(vec![1, 2]), audit));
    assert_eq!(codec::encode(&part), earlier);
    assert_eq!(codec::decode(&earlier, 100), Ok(part.clone()));
    let named = Prerequisites { block: StatementId::from_bytes([1; 32]), pending: vec![] };
    let part = PartialReply { prerequisites: Some(named), ..part };
    assert_eq!(codec::decode(&codec::encode(&part), 100), Ok(part));
}

#[test]
fn a_dishonest_custodians_parts_come_from_other_shares() {
    let fixture = TestMesh::new();
    let view = fixture.node("n3").view().clone();
    let granted = decide(&view, lease_request(&fixture, &view)).0.expect("given");
    let honest = granted.shares[0].1.share.expose().to_vec();
    let altered = granted.danger_altered();
    assert_eq!(altered.shares.len(), 1);
    assert_ne!(altered.shares[0].1.share.expose().to_vec(), honest);
}

#[test]
fn a_reason_is_truncated_between_characters_at_the_limit() {
    let long = refusal(RefusalCode::Refused, "ä".repeat(limits::TEXT_BYTES));
    assert_eq!(long.reason, "ä".repeat(limits::TEXT_BYTES / 2));
    assert_eq!(refusal(RefusalCode::Refused, "short").reason, "short");
}

/// A test mesh with a quorum keyring `blind` that has one key.
pub(crate) struct Blind {
    pub(crate) fixture: TestMesh,
    pub(crate) key: keymesh_wire::ids::KeyId,
}

pub(crate) fn blind() -> Blind {
    let mut fixture = TestMesh::new();
    let (document, author) = (fixture.tenant.document(), who("ann"));
    let keyring = keyring_id(&document, &author, &nonce("blind"));
    let key = key_id(&document, &author, &nonce("secret"));
    let version = version("secret");
    let label = CapsuleLabel {
        suite: Suite::V1,
        mesh: fixture.mesh_id(),
        tenant: fixture.tenant_id(),
        root: fixture.root,
        keyring,
        purpose: CapsulePurpose::Version { key, version: version.version },
    };
    let sealed = seal::<Ristretto>(&label.bytes(), &[fixture.public.clone()], &[42; 32], &mut rng()).expect("short");
    let sealed = sealed.to_bytes();
    let namespace = fixture.tenant.tenant_now().keyrings[&fixture.keyring].namespace;
    let (root, class, name) = (fixture.root, CustodyClass::Quorum, "blind".to_owned());
    fixture
        .tenant
        .sign("ann", &Body::CreateKeyring(NewKeyring { nonce: nonce("blind"), namespace, name, root, class }));
    let version = WrappedVersion { ciphertext: hash(&sealed), ..version };
    let new = NewKey { nonce: nonce("secret"), keyring, name: "secret".into(), version, owner: None };
    fixture.tenant.sign("ann", &Body::CreateKey(new));
    fixture.blobs.push((hash(&sealed), sealed));
    Blind { fixture, key }
}

fn blind_request(fixture: &TestMesh, key: KeyId, issued: WallTime) -> QuorumRequest {
    QuorumRequest {
        suite: Suite::V1,
        tenant: fixture.tenant_id(),
        request: RequestId::from_bytes([2; 16]),
        agent: who("agent"),
        issued,
        key,
        version: None,
        recipient: recipient(),
        receipt: Receipt::default(),
    }
}

fn decide_blind(fixture: &TestMesh, key: KeyId, issued: WallTime, view: &View) -> Decision {
    let request = Verified::sign(blind_request(fixture, key, issued), &identity("agent"));
    decide_quorum(view, &request, None, Default::default(), NOW)
}

#[test]
fn a_node_in_between_cannot_withhold_or_replace_a_hybrid_key() {
    let Blind { mut fixture, key } = blind();
    let mut rng = rng();
    let (keys, other) = (OneTimeKeys::hybrid(&mut rng), OneTimeKeys::hybrid(&mut rng));
    let old = blind_request(&fixture, key, NOW.wall);
    let new =
        QuorumRequest { suite: keys.suite(), request: keys.request(), recipient: keys.recipient(), ..old.clone() };
    let is_hybrid = |view: &View, request: &QuorumRequest, key| {
        let request = Verified::sign(request.clone(), &identity("agent"));
        let given = decide_quorum(view, &request, key, Default::default(), NOW).0.map_err(|refusal| refusal.code)?;
        contribute(given, view).map(|parts| parts[0].sealed.len() > hybrid::ENCAPSULATED)
    };
    let before = fixture.node("n3").view().clone();
    assert_eq!(is_hybrid(&before, &new, None), Ok(false), "nodes of earlier versions cannot forward the key");
    fixture.raise_to_level_4();
    let view = fixture.node("n3").view().clone();
    assert_eq!(is_hybrid(&view, &new, keys.hybrid_key()), Ok(true));
    assert_eq!(is_hybrid(&view, &new, None), Err(RefusalCode::NotReady));
    assert_eq!(is_hybrid(&view, &new, other.hybrid_key()), Err(RefusalCode::NotReady));
    assert_eq!(is_hybrid(&view, &old, None), Ok(false), "an agent of an earlier version");
    assert_eq!(is_hybrid(&view, &old, other.hybrid_key()), Ok(false), "only the agent chooses a key");

    let forwarded = |view: &View, key: Option<&HybridPublic>| {
        let tenant = view.tenant(&fixture.tenant_id()).expect("held").tenant();
        key_to_forward(tenant, (new.suite, new.request), key.cloned()).map_err(|error| error.code)
    };
    assert_eq!(forwarded(&before, keys.hybrid_key()), Ok(None));
    assert_eq!(forwarded(&view, keys.hybrid_key()), Ok(keys.hybrid_key().cloned()));
    assert_eq!(forwarded(&view, other.hybrid_key()), Err(Code::Malformed));
    assert_eq!(forwarded(&view, None), Err(Code::Malformed));
}

#[test]
fn requests_without_a_hybrid_key_have_the_bytes_of_earlier_versions() {
    assert_eq!(CustodyMessage::LeaseAsk(vec![7], None).to_frame(), [0x82, 2, 0x81, 0x41, 7]);
    assert_eq!(CustodyMessage::QuorumAsk(vec![7], None, None).to_frame(), [0x82, 3, 0x81, 0x41, 7]);
    assert_eq!(CustodyMessage::GatewayAsk(vec![7], None, None).to_frame(), [0x82, 12, 0x81, 0x41, 7]);
}

#[test]
fn an_agent_gets_a_part_of_a_blind_release_with_an_expiry() {
    let Blind { fixture, key } = blind();
    let view = fixture.node("n3").view().clone();
    let (granted, record) = decide_blind(&fixture, key, NOW.wall, &view);
    assert_eq!((record.kind, record.outcome, record.reason), (AuditKind::QuorumPartial, Outcome::Allowed, None));
    assert_eq!((record.asker, record.key, record.class.as_deref()), (Some(who("agent")), Some(key), Some("quorum")));
    let parts = contribute(granted.expect("given"), &view).expect("made");
    assert_eq!(parts.iter().map(|part| part.expires).collect::<Vec<_>>(), [later(limits::REQUEST_LIFE_MS)]);
}

#[test]
fn a_blind_release_is_refused_when_late_denied_or_of_a_leased_keyring() {
    let Blind { mut fixture, key } = blind();
    let view = fixture.node("n3").view().clone();
    let early = later(view.clock_tolerance.0 + 1);
    let refused = decide_blind(&fixture, key, early, &view);
    assert!(refused.1.instance.is_some() && refused.1.version.is_some(), "the record shows who wants what");
    assert_eq!(refusal_code(refused), RefusalCode::ClockDifference);
    assert_eq!(refusal_code(decide_blind(&fixture, fixture.key, NOW.wall, &view)), RefusalCode::Refused);
    fixture.tenant.sign("ann", &revoke("i-1"));
    let view = fixture.node("n3").view().clone();
    assert_eq!(refusal_code(decide_blind(&fixture, key, NOW.wall, &view)), RefusalCode::Refused);
}

#[test]
fn a_part_of_a_blind_release_is_sent_only_if_it_is_still_permitted() {
    let Blind { mut fixture, key } = blind();
    let view = fixture.node("n3").view().clone();
    let granted = || decide_blind(&fixture, key, NOW.wall, &view).0.expect("given");
    let [unchanged, elsewhere, denied] = [granted(), granted(), granted()];
    fixture.tenant.namespace("ann", None, "unrelated");
    assert!(contribute(elsewhere, fixture.node("n3").view()).is_ok());
    fixture.tenant.sign("ann", &revoke("i-1"));
    assert_eq!(contribute(denied, fixture.node("n3").view()), Err(RefusalCode::Refused));
    assert!(contribute(unchanged, &view).is_ok());
}

#[test]
fn a_part_is_not_sent_after_the_end_of_an_approval() {
    let Blind { mut fixture, key } = blind();
    fixture.tenant.sign("ann", &policy("permit(principal, action, resource) when { context.approvals >= 1 };"));
    let role = RoleGrant { principal: who("lea"), name: "lea".into(), role: Role::Approver, scope: Scope::Tenant };
    fixture.tenant.sign("ann", &Body::Grant(role));
    let keyring = fixture.tenant.tenant_now().keys[&key].keyring;
    let (agent, until) = (who("agent"), later(10));
    let approval = Approval { agent, key, keyring, verdict: Verdict::Approve, until, uses: None, request: None };
    fixture.tenant.sign("lea", &Body::Approve(approval));
    let view = fixture.node("n3").view().clone();
    let sent = |now| {
        let granted = decide_blind(&fixture, key, NOW.wall, &view).0.expect("given");
        let parts = granted.contribute(&Recorded::danger_unwritten(7), &view, now, &identity("n3"), &mut rng());
        parts.map(|parts| parts.len()).map_err(|refusal| refusal.code)
    };
    assert_eq!((sent(NOW.wall), sent(until)), (Ok(1), Err(RefusalCode::Refused)));
}

#[test]
fn a_part_for_a_version_that_lost_its_authority_is_not_sent() {
    let Blind { mut fixture, key } = blind();
    let before = fixture.tenant.heads();
    let keyring = fixture.tenant.tenant_now().keys[&key].keyring;
    let again = version("again");
    let label = CapsuleLabel {
        suite: Suite::V1,
        mesh: fixture.mesh_id(),
        tenant: fixture.tenant_id(),
        root: fixture.root,
        keyring,
        purpose: CapsulePurpose::Version { key, version: again.version },
    };
    let sealed = seal::<Ristretto>(&label.bytes(), &[fixture.public.clone()], &[42; 32], &mut rng()).expect("short");
    let sealed = sealed.to_bytes();
    let again = WrappedVersion { ciphertext: hash(&sealed), ..again };
    fixture.blobs.push((hash(&sealed), sealed));
    fixture.tenant.sign_after("bob", &before, &Body::AddVersion(NewVersion { key, keyring, version: again }));
    let view = fixture.node("n3").view().clone();
    let granted = decide_blind(&fixture, key, NOW.wall, &view).0.expect("given");
    fixture.tenant.sign_after("ann", &before, &Body::SuspendAdmin(who("bob")));
    assert_eq!(contribute(granted, fixture.node("n3").view()), Err(RefusalCode::Refused));
}

#[test]
fn custodians_contribute_nothing_during_a_halt() {
    let Blind { mut fixture, key } = blind();
    fixture.agree_on_block(1);
    let before = fixture.node("n3").view().clone();
    let lease = decide(&before, lease_request(&fixture, &before)).0.expect("given");
    let release = decide_blind(&fixture, key, NOW.wall, &before).0.expect("given");
    fixture.tenant.sign("ann", &halt(Scope::Tenant));
    let view = fixture.node("n3").view().clone();
    assert_eq!(refusal_code(decide(&view, lease_request(&fixture, &view))), RefusalCode::Refused);
    assert_eq!(refusal_code(decide_blind(&fixture, key, NOW.wall, &view)), RefusalCode::Refused);
    assert_eq!(contribute(lease, &view), Err(RefusalCode::Refused), "it came after the decision");
    assert_eq!(contribute(release, &view), Err(RefusalCode::Refused), "it came after the decision");
}

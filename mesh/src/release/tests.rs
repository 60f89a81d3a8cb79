//! Tests of the decisions about leased keyrings, and of the conditions that must still be true when the key is
//! released.

use keymesh_wire::body::{
    Approval, Body, ClientOperation, ClientProtocol, Expiry, FurtherFacts, KeyState, KeyStateChange, NewClient,
    NewVersion, Placement, Role, Scope, Verdict, WrappedVersion, keyring_id,
};
use keymesh_wire::envelope::Verified;
use keymesh_wire::receipt::{Fork, SignedReceipt};
use keymesh_wire::request::Receipt;
use keymesh_wire::right::WhenRevoked;
use keymesh_wire::time::Millis;

use super::*;
use crate::custody::test_mesh::assert_code_fits_text;
use crate::custody::test_mesh::{CUSTODIANS, DATA, LEASE, NOW, TestMesh, copy};
use crate::leases::request::tests::lease_of;
use crate::policy::facts::further_of;
use crate::state::tests::document_builder::*;
use crate::view::ByTenant;

fn request(fixture: &TestMesh) -> ReleaseRequest {
    ReleaseRequest {
        agent: who("agent"),
        tenant: fixture.tenant_id(),
        key: fixture.key,
        version: None,
        request: RequestId::from_bytes([1; 16]),
        trace: Some("trace".to_owned()),
        remembered: Default::default(),
        client: None,
    }
}

/// Returns the view of `n2`, with a lease.
fn leased(fixture: &TestMesh) -> View {
    let lease = Lease { used: false.into(), ..lease_of(fixture) };
    with(fixture.node("n2").view(), fixture, Arc::new(lease))
}

fn with(view: &View, fixture: &TestMesh, lease: Arc<Lease>) -> View {
    View { leases: [((fixture.tenant_id(), fixture.generation()), lease)].into(), ..copy(view) }
}

fn granted(view: &View, request: &ReleaseRequest) -> (Grant, AuditRecord) {
    match decide(view, request, NOW) {
        (Decision::Release(grant), record) => (grant, record),
        other => panic!("{other:?}"),
    }
}

/// Returns the reason why a request is refused, which only the record contains.
fn refused(view: &View, request: &ReleaseRequest) -> String {
    match decide(view, request, NOW) {
        (Decision::Refuse, record) => {
            assert_eq!(record.outcome, Outcome::Refused);
            assert_code_fits_text(&record);
            record.reason.expect("a reason")
        }
        other => panic!("{other:?}"),
    }
}

fn opened(grant: Grant, view: &View) -> Result<SecretBytes, GrantError> {
    grant.open(&Recorded::danger_unwritten(1), view, NOW)
}

#[test]
fn a_release_under_a_lease_is_recorded_with_agent_and_reason() {
    let fixture = TestMesh::new();
    let view = leased(&fixture);
    let lease = view.leases.values().next().expect("one").clone();
    let (grant, record) = granted(&view, &request(&fixture));
    assert_eq!((record.kind, record.outcome, record.reason), (AuditKind::Release, Outcome::Allowed, None));
    assert_eq!((record.asker, record.key, record.node), (Some(who("agent")), Some(fixture.key), who("n2")));
    assert_eq!((record.instance.as_deref(), record.image.as_deref()), (Some("i-1"), Some("ami-1")));
    assert_eq!((record.keyring, record.class.as_deref()), (Some(fixture.keyring), Some("leased")));
    assert_eq!((record.version, record.policies.len()), (Some(grant.version()), 1));
    assert_eq!((record.custodians, record.trace.as_deref()), (lease.custodians.clone(), Some("trace")));
    assert_eq!(grant.version(), version("disk").version);
    assert!(!lease.used.load(Ordering::Relaxed), "a decision alone uses nothing");
    assert_eq!(opened(grant, &view).expect("released").expose_secret(), DATA);
    assert!(lease.used.load(Ordering::Relaxed));
    assert_eq!(Recorded::danger_unwritten(7).sequence(), 7);
}

#[test]
fn only_the_record_that_allows_a_request_opens_its_key() {
    let fixture = TestMesh::new();
    let view = leased(&fixture);
    let opens = |change: fn(&mut AuditRecord)| {
        let (grant, mut record) = granted(&view, &request(&fixture));
        change(&mut record);
        let open = || grant.open(&Recorded::durable(&record, 1), &view, NOW);
        std::panic::catch_unwind(std::panic::AssertUnwindSafe(open)).is_ok_and(|key| key.is_ok())
    };
    assert!(opens(|_| {}));
    assert!(!opens(|record| record.request = RequestId::from_bytes([0xee; 16])));
    assert!(!opens(|record| record.outcome = Outcome::Refused));
}

#[test]
fn a_policy_can_require_a_receipt_for_releases_but_not_for_renewals() {
    let mut fixture = TestMesh::new();
    let text = "permit(principal, action, resource); forbid(principal, action, resource) unless { context.receipt };";
    fixture.tenant.sign("ann", &policy(text));
    let view = leased(&fixture);
    let without = request(&fixture);
    assert!(refused(&view, &without).contains("forbid 2"));
    let remembered = RequestHistory { receipt: true, ..RequestHistory::default() };
    granted(&view, &ReleaseRequest { remembered, ..without.clone() });
    assert!(matches!(access_status(&view, &without, NOW).0, AccessStatus::Holds(_)));
}

#[test]
fn a_cloned_volume_withholds_one_key_and_a_cloned_machine_all_keys() {
    let mut fixture = TestMesh::new();
    let (tenant, key) = (fixture.tenant_id(), fixture.key);
    let seen = fixture.tenant.statements().last().map_or(WallTime(0), |last| last.time());
    let fork = |key: KeyId, boots: [&str; 2]| {
        let receipt = |boot: &&str| {
            let (agent, receipt) = (identity("agent"), Receipt::after(None, "disk", boot, [boot.len() as u8; 16]));
            let signed =
                SignedReceipt { suite: Suite::V1, tenant, agent: agent.principal(), issued: seen, key, receipt };
            Verified::sign(signed, &agent).bytes().to_vec()
        };
        let [known, shown] = [receipt(&boots[0]), receipt(&boots[1])];
        Body::ReportFork(Fork { agent: who("agent"), known, shown })
    };
    let answers = |fixture: &TestMesh| {
        let ask = |is_known_volume| {
            let remembered = RequestHistory { receipt: true, is_known_volume, ..RequestHistory::default() };
            matches!(
                decide(&leased(fixture), &ReleaseRequest { remembered, ..request(fixture) }, NOW).0,
                Decision::Refuse
            )
        };
        [ask(true), ask(false)]
    };
    assert_eq!(answers(&fixture), [false, false]);
    // `Receipt::after` copies the boot id, so a third part makes these receipts differ.
    fixture.tenant.sign("n1", &fork(KeyId::from_bytes([8; 32]), ["one", "one/again"]));
    assert_eq!(answers(&fixture), [false, true], "another volume's key needs a receipt of a known volume");
    let mut alike = TestMesh::new();
    alike.tenant.sign("n1", &fork(key, ["one", "one/again"]));
    assert_eq!(answers(&alike), [true, true], "this volume's key");
    fixture.tenant.sign("n1", &fork(KeyId::from_bytes([8; 32]), ["one", "other"]));
    assert_eq!(answers(&fixture), [true, true], "another machine");
}

#[test]
fn an_expired_lease_releases_nothing_and_must_be_replaced() {
    let fixture = TestMesh::new();
    let view = leased(&fixture);
    let needs = |view: &View, now| match decide(view, &request(&fixture), now).0 {
        Decision::NeedLease { generation } => generation == fixture.generation(),
        _ => false,
    };
    let end = Now { boot: NOW.boot.plus(LEASE), ..NOW };
    assert!(needs(fixture.node("n2").view(), NOW));
    assert!(needs(&view, end) && !needs(&view, NOW));
    let (grant, _) = granted(&view, &request(&fixture));
    let late = grant.open(&Recorded::danger_unwritten(1), &view, end);
    assert_eq!(late.err(), Some(GrantError::LeaseEnded));
}

#[test]
fn a_key_is_released_only_if_it_is_still_permitted() {
    let mut fixture = TestMesh::new();
    let view = leased(&fixture);
    let [elsewhere, displaced, denied, dropped] = [0; 4].map(|_| granted(&view, &request(&fixture)).0);
    let none = View { tenants: ByTenant::default(), ..copy(&view) };
    assert_eq!(opened(dropped, &none).err(), Some(GrantError::NoLongerPermitted));
    fixture.tenant.namespace("ann", None, "unrelated");
    assert!(opened(elsewhere, fixture.node("n2").view()).is_ok());
    fixture.tenant.sign("ann", &revoke("i-1"));
    assert_eq!(opened(denied, fixture.node("n2").view()).err(), Some(GrantError::NoLongerPermitted));
    let mut fixture = TestMesh::new();
    fixture.tenant.sign("ann", &Body::PlaceNode(Placement { lessee: false, ..placement("n2") }));
    assert_eq!(opened(displaced, fixture.node("n2").view()).err(), Some(GrantError::NoLongerPermitted));
}

#[test]
fn an_approval_that_ends_while_the_record_is_written_stops_the_release() {
    let mut fixture = TestMesh::new();
    fixture.tenant.sign("ann", &policy("permit(principal, action, resource) when { context.approvals >= 1 };"));
    fixture.tenant.sign("ann", &grant("lea", Role::Approver, Scope::Tenant));
    let (agent, key, keyring, until) = (who("agent"), fixture.key, fixture.keyring, NOW.wall.plus(Millis(10)));
    let approval = Approval { agent, key, keyring, verdict: Verdict::Approve, until, uses: None, request: None };
    fixture.tenant.sign("lea", &Body::Approve(approval));
    let view = leased(&fixture);
    let [in_time, late] = [0; 2].map(|_| granted(&view, &request(&fixture)));
    assert_eq!(in_time.1.approvers, [who("lea")]);
    assert!(opened(in_time.0, &view).is_ok());
    let late = late.0.open(&Recorded::danger_unwritten(1), &view, Now { wall: until, ..NOW });
    assert_eq!(late.err(), Some(GrantError::NoLongerPermitted));
}

#[test]
fn an_expired_key_is_not_released_but_a_machine_that_has_it_keeps_it() {
    let mut fixture = TestMesh::new();
    let lease = leased(&fixture).leases.values().next().expect("one").clone();
    let (keyring, key, until) = (fixture.keyring, Some(fixture.key), NOW.wall.plus(Millis(10)));
    fixture.agree_on_block(1);
    fixture.tenant.sign("ann", &Body::SetExpiry(Expiry { keyring, key, until }));
    let view = with(fixture.node("n2").view(), &fixture, lease);
    let [in_time, late] = [0; 2].map(|_| granted(&view, &request(&fixture)).0);
    assert!(opened(in_time, &view).is_ok());
    let end = Now { wall: until, ..NOW };
    assert_eq!(late.open(&Recorded::danger_unwritten(1), &view, end).err(), Some(GrantError::NoLongerPermitted));
    let (decision, record) = decide(&view, &request(&fixture), end);
    assert!(matches!(decision, Decision::Refuse));
    assert_eq!(record.reason, Some(RefusalReason::Expired { since: until }.to_string()));
    assert!(matches!(access_status(&view, &request(&fixture), end).0, AccessStatus::Holds(_)));
}

#[test]
fn a_node_that_cannot_serve_a_permitted_request_refers_to_other_nodes() {
    let mut fixture = TestMesh::new();
    let view = leased(&fixture);
    let elsewhere = |view: &View, fixture: &TestMesh| match decide(view, &request(fixture), NOW) {
        (Decision::Elsewhere { .. }, record) => record.reason.is_none(),
        _ => false,
    };
    assert!(!elsewhere(&view, &fixture));
    assert!(elsewhere(&View { tenants: fixture.without_blobs("n2"), ..copy(&view) }, &fixture));
    let removed = View { members: Arc::default(), ..copy(&view) };
    assert!(elsewhere(&removed, &fixture), "the mesh removed it");
    let lease = view.leases.values().next().expect("one").clone();
    fixture.tenant.sign("ann", &Body::PlaceNode(Placement { lessee: false, ..placement("n2") }));
    assert!(elsewhere(&with(fixture.node("n2").view(), &fixture, lease), &fixture));
}

#[test]
fn unknown_denied_and_forbidden_agents_get_no_key() {
    let mut fixture = TestMesh::new();
    let (view, usual) = (leased(&fixture), request(&fixture));
    let tenant = TenantId::from_bytes([9; 32]);
    let expect = |request: ReleaseRequest, reason: RefusalReason| {
        assert_eq!(refused(&view, &request), reason.to_string());
    };
    expect(ReleaseRequest { tenant, ..usual.clone() }, RefusalReason::NotServed);
    expect(ReleaseRequest { agent: who("eve"), ..usual.clone() }, RefusalReason::NotBound);
    let (key, version) = (KeyId::from_bytes([9; 32]), VersionId::from_bytes([9; 16]));
    expect(ReleaseRequest { key, ..usual.clone() }, RefusalReason::NoKey);
    expect(ReleaseRequest { version: Some(version), ..usual.clone() }, RefusalReason::NoVersion);
    let (key, keyring) = (fixture.key, fixture.keyring);
    for state in [KeyState::Suspended, KeyState::Deactivated, KeyState::Compromised, KeyState::Destroyed] {
        let change = KeyStateChange { key, keyring, state, is_unused: false };
        fixture.tenant.sign("ann", &Body::SetKeyState(change));
        let reason = refused(fixture.node("n2").view(), &usual);
        assert_eq!(reason, RefusalReason::State(state).to_string());
    }
    let mut fixture = TestMesh::new();
    fixture.tenant.sign("ann", &policy("permit(principal, action, resource); forbid(principal, action, resource);"));
    assert!(refused(fixture.node("n2").view(), &usual).contains("forbid 2"));
    let revocation = fixture.tenant.sign("ann", &revoke("i-1"));
    assert!(refused(fixture.node("n2").view(), &usual).contains(&revocation.to_string()));
}

#[test]
fn the_newest_version_is_released_unless_another_is_requested() {
    let mut fixture = TestMesh::new();
    let (first, again) = (version("disk").version, version("again").version);
    let new = WrappedVersion {
        version: again,
        generation: 1,
        ciphertext: fixture.blobs[1].0,
        opened: None,
        origin: None,
        envelope: None,
    };
    let added = NewVersion { key: fixture.key, keyring: fixture.keyring, version: new };
    fixture.tenant.sign("ann", &Body::AddVersion(added));
    let view = leased(&fixture);
    assert_eq!(granted(&view, &request(&fixture)).0.version(), again);
    let asked = ReleaseRequest { version: Some(first), ..request(&fixture) };
    let (grant, record) = granted(&view, &asked);
    assert_eq!((grant.version(), record.version), (first, Some(first)));
    // A ciphertext of another version cannot be decrypted as this one.
    let (wrong, _) = granted(&view, &request(&fixture));
    assert!(matches!(opened(wrong, &view), Err(GrantError::Ciphertext(_))));
}

#[test]
fn a_gateway_gets_keys_for_its_clients_if_policies_permit_them() {
    let mut fixture = TestMesh::new();
    let text = r#"permit(principal, action, resource) when {
        context has client && context.client != "web" && context has gateway && context.gateway == "i-1"
    };"#;
    fixture.tenant.sign("ann", &policy(text));
    fixture.agree_on_block(1);
    let ended = Some(WallTime(NOW.wall.0 - 1));
    for (name, gateway, until) in
        [("db", "agent", None), ("web", "agent", None), ("ci", "another", None), ("old", "agent", ended)]
    {
        let client = NewClient {
            keyring: fixture.keyring,
            name: name.into(),
            protocol: ClientProtocol::Vault,
            credentials: Vec::new(),
            gateways: vec![who(gateway)],
            keys: Vec::new(),
            operations: vec![ClientOperation::Read],
            hourly: 100,
            until,
            index: None,
        };
        fixture.tenant.sign("ann", &Body::AddClient(client));
    }
    fixture.agree_on_block(2);
    let view = leased(&fixture);
    let ask = |name: &str| ReleaseRequest { client: Some(name.to_owned()), ..request(&fixture) };
    let (_, record) = granted(&view, &ask("db"));
    assert_eq!(record.client.as_deref(), Some("db"));
    for name in ["ci", "old", "unknown"] {
        assert_eq!(refused(&view, &ask(name)), RefusalReason::NoClient { client: name.to_owned() }.to_string());
    }
    let unregistered = RefusalReason::NoClient { client: "web".to_owned() }.to_string();
    for request in [ask("web"), request(&fixture)] {
        assert_ne!(refused(&view, &request), unregistered, "the policy does not permit it");
    }
}

#[test]
fn a_quorum_keyring_is_not_leased() {
    let mut fixture = TestMesh::new();
    let namespace = fixture.tenant.tenant_now().keyrings[&fixture.keyring].namespace;
    let Body::CreateKeyring(mut ring) = new_keyring(namespace, "blind", "blind") else { unreachable!() };
    ring.root = fixture.root;
    fixture.tenant.sign("ann", &Body::CreateKeyring(ring));
    let keyring = keyring_id(&fixture.tenant.document(), &who("ann"), &nonce("blind"));
    let key = fixture.tenant.key("ann", keyring, "secret");
    let reason = refused(fixture.node("n2").view(), &ReleaseRequest { key, ..request(&fixture) });
    assert!(reason.contains("quorum"), "{reason}");
}

#[test]
fn a_version_whose_author_lost_authority_is_not_released() {
    let mut fixture = TestMesh::new();
    let before = fixture.tenant.heads();
    let new = WrappedVersion {
        version: version("again").version,
        generation: 1,
        ciphertext: fixture.blobs[1].0,
        opened: None,
        origin: None,
        envelope: None,
    };
    let added = NewVersion { key: fixture.key, keyring: fixture.keyring, version: new };
    fixture.tenant.sign_after("bob", &before, &Body::AddVersion(added));
    let view = leased(&fixture);
    let (newest, _) = granted(&view, &request(&fixture));
    fixture.tenant.sign_after("ann", &before, &Body::SuspendAdmin(who("bob")));
    assert_eq!(opened(newest, fixture.node("n2").view()).err(), Some(GrantError::NoLongerPermitted));
}

#[test]
fn a_machine_gets_keys_only_in_the_scope_of_its_launcher() {
    let mut fixture = TestMesh::new();
    let dev = fixture.tenant.tenant_now().keyrings[&fixture.keyring].namespace;
    let inner = fixture.tenant.namespace("ann", Some(dev), "inner");
    let other = fixture.tenant.namespace("ann", None, "other");
    let keyring = Scope::Keyring(fixture.keyring);
    for (number, (scope, permitted)) in [
        (Some(Scope::Namespace(dev)), true),
        (Some(keyring), true),
        (Some(Scope::Namespace(inner)), false),
        (Some(Scope::Namespace(other)), false),
        (Some(Scope::Keyring(KeyringId::from_bytes([9; 32]))), false),
        (None, true),
    ]
    .into_iter()
    .enumerate()
    {
        let agent = format!("agent-{number}");
        let Body::VoteEnrolment(mut new) = vote(&agent, &format!("i-of-{agent}")) else { unreachable!("a vote") };
        new.facts.further = Some(FurtherFacts { launcher_scope: scope, ..further_of(&facts("any")) });
        for custodian in CUSTODIANS {
            fixture.tenant.sign(custodian, &Body::VoteEnrolment(new.clone()));
        }
        let (view, usual) = (leased(&fixture), ReleaseRequest { agent: who(&agent), ..request(&fixture) });
        if permitted {
            granted(&view, &usual);
            continue;
        }
        let launcher_scope = scope.expect("a scope");
        assert_eq!(refused(&view, &usual), RefusalReason::OtherScope { launcher_scope }.to_string());
        assert!(matches!(access_status(&view, &usual, NOW).0, AccessStatus::Ended(_)), "{scope:?}");
        let tenant = view.tenant(&fixture.tenant_id()).expect("held");
        let because = refusal(tenant, &usual, Assume::Nothing, NOW.wall);
        assert!(matches!(because, Some(RefusalReason::OtherScope { .. })), "{scope:?}");
    }
}

#[test]
fn renewals_follow_the_rules_for_releases_but_need_no_lease() {
    let mut fixture = TestMesh::new();
    let usual = request(&fixture);
    let right = |fixture: &TestMesh, request: &ReleaseRequest| access_status(fixture.node("n2").view(), request, NOW);
    assert!(fixture.node("n2").view().leases.is_empty());
    assert_eq!(right(&fixture, &usual).0, AccessStatus::Holds(AccessTerms::default()));
    fixture
        .tenant
        .sign("ann", &policy("@when_revoked(\"close\") @offline_grace(\"12h\") permit(principal, action, resource);"));
    let demand = AccessTerms { when_revoked: WhenRevoked::Close, offline_grace: Some(Millis::seconds(12 * 3600)) };
    assert_eq!(right(&fixture, &usual).0, AccessStatus::Holds(demand));

    for wrong in [
        ReleaseRequest { agent: who("eve"), ..usual.clone() },
        ReleaseRequest { key: KeyId::from_bytes([9; 32]), ..usual.clone() },
        ReleaseRequest { tenant: TenantId::from_bytes([9; 32]), ..usual.clone() },
    ] {
        assert_eq!(right(&fixture, &wrong).0, AccessStatus::Ended(None));
    }
    let revocation = fixture.tenant.sign("ann", &revoke("i-1"));
    let (ended, record) = right(&fixture, &usual);
    assert_eq!(ended, AccessStatus::Ended(Some(demand)), "the agent may not have asked before");
    assert_eq!((record.outcome, record.instance.as_deref()), (Outcome::Refused, Some("i-1")));
    let reason = record.reason.expect("a reason");
    assert!(reason.contains(&revocation.to_string()), "{reason}");
}

#[test]
fn no_key_is_released_during_a_halt_but_access_to_open_keys_stays() {
    let mut fixture = TestMesh::new();
    fixture.agree_on_block(1);
    let (before, usual) = (leased(&fixture), request(&fixture));
    let [tenant, mesh] = [0; 2].map(|_| granted(&before, &usual).0);
    let halt = fixture.tenant.sign("ann", &halt(Scope::Keyring(fixture.keyring)));
    let view = View { leases: before.leases.clone(), ..copy(fixture.node("n2").view()) };
    assert!(refused(&view, &usual).contains(&halt.to_string()));
    assert_eq!(opened(tenant, &view).err(), Some(GrantError::NoLongerPermitted));
    assert_eq!(access_status(&view, &usual, NOW).0, AccessStatus::Holds(AccessTerms::default()));

    let halts = &view.tenant(&fixture.tenant_id()).expect("held").tenant().halts;
    let halted = View { halt: halts.values().next().cloned().map(Arc::new), ..copy(&before) };
    assert!(refused(&halted, &usual).contains(&halt.to_string()), "operators halted all tenants");
    assert_eq!(opened(mesh, &halted).err(), Some(GrantError::NoLongerPermitted));
    assert_eq!(access_status(&halted, &usual, NOW).0, AccessStatus::Holds(AccessTerms::default()));
}

#[test]
fn a_halt_by_one_admin_ends_without_another_statement() {
    let mut fixture = TestMesh::new();
    fixture.agree_on_block(1);
    fixture.tenant.sign("ann", &halt(Scope::Tenant));
    let view = fixture.node("n2").view().clone();
    let tenant = view.tenant(&fixture.tenant_id()).expect("held").tenant();
    let until = tenant.halts[&Scope::Tenant].until.expect("one admin");
    let decide_at = |wall| decide(&view, &request(&fixture), Now { wall, ..NOW }).0;
    assert!(matches!(decide_at(WallTime(until.0 - 1)), Decision::Refuse));
    assert!(matches!(decide_at(until), Decision::NeedLease { .. }));
}

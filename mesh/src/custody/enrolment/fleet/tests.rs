use keymesh_clouds::{KeyType, Purpose, Signer, azure, gcp, oidc};
use keymesh_wire::body::*;
use keymesh_wire::evidence::Piece;
use serde_json::{Value, json};

use super::*;
use crate::custody::collect::{Enrolling, Goal};
use crate::custody::test_fleet::*;
use crate::custody::voting::Vote;
use crate::evidence::fixture;
use crate::release::Assume;
use crate::state::tests::document_builder::*;

/// Returns a fleet whose machine 1 has the agent `a`.
fn with_member() -> (TestFleet, Machine) {
    let mut fleet = TestFleet::new();
    let machine = fleet.launch("a", 1);
    assert_eq!(fleet.enrol(&machine), Ok(3));
    (fleet, machine)
}

fn refusal(fleet: &TestFleet) -> Option<Reason> {
    fleet.refusal("a", fleet.mesh.key)
}

#[test]
fn a_machine_needs_all_votes_of_the_quorum_and_gets_each_once() {
    let mut fleet = TestFleet::new();
    let machine = fleet.launch("a", 1);
    let all = std::mem::replace(&mut fleet.reachable, &["n1", "n3"]);
    assert_eq!((fleet.enrol(&machine), refusal(&fleet)), (Ok(2), Some(Reason::NotEnrolled)));
    fleet.reachable = all;
    assert_eq!((fleet.enrol(&machine), fleet.enrol(&machine), refusal(&fleet)), (Ok(1), Ok(0), None));
    let state = fleet.state();
    let claim = state.claim_of(&who("a")).expect("bound");
    assert_eq!(
        (claim.facts.launched_by.as_str(), claim.until),
        ("fleet:web", Some(fleet.now().plus(fleet.fleet.term)))
    );
}

#[test]
fn a_token_must_be_fresh_and_fit_the_rule_the_agent_and_the_instance() {
    let mut fleet = TestFleet::new();
    let (machine, now) = (fleet.launch("a", 1), fleet.now().0 / 1000);
    let arn = |account: &str, id: &str| json!({ "ec2_source_instance_arn": format!("arn:aws:ec2:eu-west-1:{account}:instance/{id}") });
    let cases: [(&str, Value, Reason); 6] = [
        ("sub", json!("arn:aws:iam::111122223333:role/db"), Reason::TokenClaim),
        ("aud", json!("sts.amazonaws.com"), Reason::TokenAudience),
        ("iat", json!(now - 700), Reason::TokenTime),
        (AWS_CLAIMS, arn(ACCOUNT, "i-00000000000000002"), Reason::EvidenceApart),
        (AWS_CLAIMS, arn("999922223333", "i-00000000000000001"), Reason::EvidenceApart),
        (AWS_CLAIMS, json!({ "request_tags": arn(ACCOUNT, "i-00000000000000001") }), Reason::EvidenceFields),
    ];
    for (claim, value, reason) in cases {
        assert_eq!(fleet.send("a", fleet.request(&machine, |claims| claims[claim] = value)), Err(reason), "{claim}");
    }
    let replayed = EnrolmentRequest { agent: who("node"), ..fleet.request(&machine, |_| ()) };
    assert_eq!(fleet.send("node", replayed), Err(Reason::TokenAudience));
    assert_eq!(
        fleet.send("node", fleet.request_with("node", |_| vec![machine.document()])),
        Err(Reason::FleetEvidence)
    );
    fleet.redefine(|fleet| fleet.account = "999922223333".into());
    assert_eq!(fleet.enrol(&machine), Err(Reason::FleetAccount));
}

#[test]
fn new_machines_must_be_young_and_within_the_hourly_limit() {
    let (mut fleet, first) = with_member();
    let [second, third] = [fleet.launch("b", 2), fleet.launch("c", 3)];
    let concurrent = fleet.decide("n1", "c", fleet.request(&third, |_| ())).expect("within the limit").expect("a vote");
    assert_eq!(fleet.enrol(&second), Ok(3));
    assert_eq!((fleet.cast("n1", concurrent), fleet.enrol(&third)), (Err(Reason::FleetLimit), Err(Reason::FleetLimit)));
    assert_eq!(fleet.enrol(&first), Ok(0));
    let silent = fleet.launch("e", 5);
    fleet.wait(HOUR + 1);
    assert_eq!((fleet.enrol(&silent), fleet.enrol(&fleet.launch("d", 4))), (Err(Reason::FleetTooLate), Ok(3)));
}

#[test]
fn machines_that_asked_in_time_wait_for_hours_and_through_restarts() {
    let mut fleet = TestFleet::new();
    fleet.redefine(|fleet| fleet.hourly = 1);
    let machines = [("a", 1), ("b", 2), ("c", 3), ("d", 4)].map(|(agent, number)| fleet.launch(agent, number));
    for hour in 0..machines.len() {
        assert_eq!(fleet.enrol(&machines[hour]), Ok(3));
        machines[hour + 1..].iter().for_each(|machine| assert_eq!(fleet.enrol(machine), Err(Reason::FleetLimit)));
        fleet.wait(13 * HOUR);
        if hour == 1 {
            fleet.restart();
        }
    }
}

#[test]
fn a_place_is_for_one_key_and_ends_after_a_day_of_silence() {
    let (mut fleet, _) = with_member();
    fleet.redefine(|fleet| fleet.hourly = 1);
    let machine = fleet.launch("b", 2);
    assert_eq!(fleet.enrol(&machine), Err(Reason::FleetLimit));
    fleet.wait(2 * HOUR);
    for _ in 0..2 {
        assert_eq!(fleet.enrol(&Machine { agent: "intruder", ..machine }), Err(Reason::FleetTooLate));
        fleet.restart();
    }
    fleet.wait(22 * HOUR);
    assert_eq!(fleet.enrol(&machine), Err(Reason::FleetTooLate));
    // AWS signs the last start.
    assert_eq!(fleet.enrol(&Machine { launched: fleet.now(), ..machine }), Ok(3));
}

#[test]
fn a_custodian_that_missed_the_first_hour_follows_only_enough_votes() {
    let mut fleet = TestFleet::new();
    let [first, second] = [fleet.launch("a", 1), fleet.launch("b", 2)];
    fleet.reachable = &["n1", "n3"];
    assert_eq!(fleet.enrol(&first), Ok(2));
    fleet.reachable = &["n1"];
    assert_eq!(fleet.enrol(&second), Ok(1));
    fleet.wait(2 * HOUR);
    fleet.reachable = &["n5"];
    assert_eq!(fleet.enrol(&Machine { agent: "intruder", ..first }), Err(Reason::FleetTooLate));
    assert_eq!((fleet.enrol(&first), refusal(&fleet), fleet.enrol(&second)), (Ok(1), None, Err(Reason::FleetTooLate)));
}

#[test]
fn a_renewal_needs_half_the_term_and_keeps_the_first_facts() {
    let (mut fleet, machine) = with_member();
    let is_reached = |fleet: &TestFleet| {
        let (node, goal) = (fleet.mesh.node("n2"), Enrolling { agent: who("a"), issued: fleet.now(), promises: false });
        goal.reached(node.view().tenant(&fleet.mesh.tenant_id()).expect("the tenant")).0.is_some()
    };
    fleet.wait(15 * DAY - 1);
    assert_eq!((fleet.enrol(&machine), is_reached(&fleet)), (Ok(0), true));
    fleet.wait(1);
    assert!(!is_reached(&fleet));
    assert_eq!(
        (fleet.enrol(&Machine { image: "ami-0ffffffffffffffff", ..machine }), is_reached(&fleet)),
        (Ok(3), true)
    );
    assert_eq!(fleet.state().admitted_by(&who("n1"), "web", fleet.now()), 0);
    fleet.wait(30 * DAY - 1);
    assert_eq!(refusal(&fleet), None);
    assert_eq!(fleet.state().claim_of(&who("a")).expect("bound").facts.image, machine.image);
    fleet.wait(1);
    assert_eq!(refusal(&fleet), Some(Reason::MembershipEnded));
}

#[test]
fn a_dishonest_custodian_cannot_renew_a_machine() {
    let (mut fleet, machine) = with_member();
    fleet.wait(31 * DAY);
    let Ok(Some(Vote::Enrolment(vote))) = fleet.decide("n1", "a", fleet.request(&machine, |_| ())) else {
        panic!("no vote")
    };
    fleet.mesh.tenant.sign("n1", &Body::VoteEnrolment(EnrolmentVote { term: None, ..*vote }));
    assert_eq!(refusal(&fleet), Some(Reason::MembershipEnded));
}

#[test]
fn an_ended_machine_leaves_the_state_stays_bound_and_can_return() {
    let (mut fleet, machine) = with_member();
    fleet.wait(31 * DAY);
    fleet.block();
    assert!(!fleet.state().enrolments.contains_key(&machine.instance()));
    assert_eq!(refusal(&fleet), Some(Reason::MembershipEnded));
    assert_eq!(fleet.enrol(&fleet.launch("intruder", 1)), Err(Reason::OtherKey));
    assert_eq!(fleet.enrol(&fleet.launch("a", 2)), Err(Reason::OtherInstance));
    assert_eq!((fleet.enrol(&machine), refusal(&fleet)), (Ok(3), None));
}

#[test]
fn an_ended_membership_hides_no_decision_from_an_open_volume() {
    for has_left in [false, true] {
        let (mut fleet, _) = with_member();
        fleet.wait(31 * DAY);
        if has_left {
            fleet.block();
        }
        let (key, keyring) = (fleet.mesh.key, fleet.mesh.keyring);
        assert_eq!(fleet.refusal_if("a", key, Assume::KeyInUse), Some(Reason::MembershipEnded));
        fleet.mesh.tenant.sign("ann", &policy("forbid(principal, action, resource);"));
        assert_eq!(fleet.refusal_if("a", key, Assume::KeyInUse), Some(Reason::Forbidden));
        fleet.mesh.tenant.sign(
            "ann",
            &Body::SetKeyState(KeyStateChange { key, keyring, state: KeyState::Suspended, is_unused: false }),
        );
        assert_eq!(fleet.refusal_if("a", key, Assume::KeyInUse), Some(Reason::KeySuspended));
    }
}

#[test]
fn a_gateway_that_was_forgotten_or_has_ended_certifies_no_logins() {
    let (mut fleet, _) = with_member();
    let rule = LoginRule { tokens: rule("job"), audience: "keys".into(), max_age: Millis::seconds(HOUR) };
    let accepted = |fleet: &TestFleet| fleet.state().login_terms(&rule, &[who("a"), who("agent")]).gateways.len();
    assert_eq!(accepted(&fleet), 2);
    fleet.revoke(Subject::Instance("i-1".into()));
    fleet.change(&Body::ForgetInstances(Forgetting::Instances(vec!["i-1".into()])));
    assert_eq!(accepted(&fleet), 1);
    fleet.wait(31 * DAY);
    fleet.block();
    assert_eq!(accepted(&fleet), 0);
}

#[test]
fn revoked_machines_do_not_return() {
    let (mut fleet, machine) = with_member();
    fleet.wait(31 * DAY);
    fleet.revoke(Subject::Agent(who("a")));
    assert_eq!((fleet.enrol(&machine), refusal(&fleet)), (Err(Reason::Revoked), Some(Reason::Revoked)));
    assert_eq!(fleet.enrol(&fleet.launch("b", 1)), Err(Reason::NeedsNewTicket));
}

#[test]
fn a_revoked_fleet_stops_its_machines_until_admins_lift_that() {
    let (mut fleet, machine) = with_member();
    let revocation = fleet.revoke(Subject::Fleet("web".into()));
    fleet.redefine(|fleet| fleet.hourly = 3);
    assert_eq!(
        (refusal(&fleet), fleet.enrol(&fleet.launch("b", 2))),
        (Some(Reason::FleetRevoked), Err(Reason::FleetRevoked))
    );
    assert_eq!(fleet.refusal("agent", fleet.mesh.key), None);
    fleet.redefine(|fleet| fleet.name = "other".into());
    assert_eq!(fleet.enrol(&machine), Err(Reason::FleetRevoked));
    fleet.change(&Body::Lift(vec![revocation]));
    assert_eq!((refusal(&fleet), fleet.enrol(&machine)), (None, Err(Reason::OtherLauncher)));
}

#[test]
fn conflicts_narrower_rules_and_lost_issuers_stop_only_enrolments_and_renewals() {
    let (mut fleet, machine) = with_member();
    let heads = fleet.mesh.tenant.heads();
    for (admin, hourly) in [("ann", 5), ("bob", 6)] {
        fleet.mesh.tenant.sign_after(admin, &heads, &Body::SetFleet(NewFleet { hourly, ..fleet.fleet.clone() }));
    }
    fleet.block();
    fleet.wait(20 * DAY);
    assert_eq!(fleet.enrol(&machine), Err(Reason::FleetConflict));
    fleet.redefine(|fleet| fleet.cloud = FleetCloud::Aws(rule("another role")));
    assert_eq!(fleet.enrol(&machine), Err(Reason::TokenClaim));
    fleet.change(&Body::DistrustEvidence(BlobHash::of(&issuer().to_trusted().certificate)));
    assert_eq!(fleet.enrol(&machine), Err(Reason::IssuerUntrusted));
    let keys = IssuerKeys::Published(KeyAddress { url: "https://127.0.0.1/keys".into(), authority: None });
    fleet.change(&Body::TrustEvidence(Issuer { keys, ..issuer() }.to_trusted()));
    assert_eq!((fleet.enrol(&machine), refusal(&fleet)), (Err(Reason::IssuerUnreachable), None));
}

#[test]
fn machines_get_no_keys_outside_the_scope() {
    let mut fleet = TestFleet::new();
    fleet.redefine(|fleet| fleet.scope = Scope::Keyring(fleet.keyring));
    assert_eq!((fleet.enrol(&fleet.launch("a", 1)), refusal(&fleet)), (Ok(3), Some(Reason::OtherScope)));
}

#[test]
fn a_renewers_certificate_counts_only_once_admins_have_endorsed_it() {
    let mut fleet = TestFleet::without_roots();
    let trust =
        |certificate| Body::TrustEvidence(EvidenceRoot { kind: EvidenceKind::AwsInstanceIdentity, certificate });
    fleet.change(&trust(fixture::namesake()));
    fleet.change(&grant("timer", Role::CertificateRenewer, Scope::Tenant));
    fleet.mesh.tenant.sign("timer", &trust(fixture::pinnable()));
    fleet.block();
    fleet.mesh.tenant.propose_and_endorse(&["ann", "bob"], &Body::AddAdmin(person("timer")));
    fleet.block();
    assert!(fleet.state().evidence_roots.contains_key(&BlobHash::of(&fixture::pinnable())));
    assert_eq!(fleet.enrol(&fleet.launch("a", 1)), Err(Reason::EvidenceUntrusted));
    fleet.change(&trust(fixture::pinnable()));
    fleet.mesh.tenant.propose_and_endorse(&["timer", "bob"], &Body::RemoveAdmin(who("ann")));
    fleet.block();
    assert_eq!(fleet.enrol(&fleet.launch("a", 1)), Ok(3));
}

#[test]
fn googles_token_must_name_an_instance_of_the_project() {
    let mut fleet = TestFleet::without_roots();
    fleet.redefine(|fleet| {
        (fleet.cloud, fleet.account) = (FleetCloud::Gcp(rule("113112345678901234567")), "shop".into())
    });
    let now = fleet.now().0 / 1000;
    let mut enrol = |project, alter: fn(&mut Value)| {
        let request = fleet.request_with("a", |challenge| {
            let mut claims = gcp::claims(&challenge.audience(), project, "europe-west1-b", "17", now, now);
            alter(&mut claims);
            vec![Piece::new(EvidenceKind::GcpIdentityToken, [oidc::token(&ISSUER, &claims).into_bytes()])]
        });
        fleet.send("a", request)
    };
    assert_eq!(enrol("other", |_| ()), Err(Reason::FleetAccount));
    assert_eq!(enrol("shop", |claims| claims["google"] = Value::Null), Err(Reason::EvidenceUnreadable));
    assert_eq!(enrol("shop", |_| ()), Ok(3));
}

#[test]
fn azure_needs_a_fresh_document_and_a_single_fleet_in_the_subscription() {
    const ID: &str = "8d10da13-8125-4ba9-a717-bf7490507b3d";
    let (mut fleet, kind) = (TestFleet::without_roots(), EvidenceKind::AzureAttestedDocument);
    let root = Signer::root("root", KeyType::P384);
    let signer =
        root.signer("metadata", KeyType::Rsa, &Purpose { service: &["metadata.azure.com"], ..Purpose::default() });
    fleet.change(&Body::TrustEvidence(EvidenceRoot { kind, certificate: root.der().to_vec() }));
    fleet.redefine(|fleet| (fleet.cloud, fleet.account) = (FleetCloud::Azure, ID.into()));
    let enrol = |fleet: &mut TestFleet, age: u64| {
        let [from, until] = [0, 6 * HOUR]
            .map(|later| azure::time(&rfc3339::format(WallTime(fleet.now().0 + later * 1000 - age * 1000))));
        let request = fleet.request_with("a", |challenge| {
            let document = azure::document(challenge.text(), ID, ID, &from, &until);
            vec![Piece::new(kind, [azure::signed(&signer, &document, azure::Form::default())])]
        });
        fleet.send("a", request)
    };
    assert_eq!(enrol(&mut fleet, 700), Err(Reason::EvidenceNotNow));
    fleet.redefine(|fleet| fleet.name = "second".into());
    assert_eq!(enrol(&mut fleet, 0), Err(Reason::FleetConflict));
    fleet.revoke(Subject::Fleet("web".into()));
    assert_eq!(enrol(&mut fleet, 0), Ok(3));
}

//! Members prove their instances, and custodians record who has to.

use keymesh_clouds::oidc;
use keymesh_wire::body::*;
use keymesh_wire::codec;
use keymesh_wire::envelope::Verified;
use keymesh_wire::evidence::Piece;
use keymesh_wire::ids::RequestId;
use keymesh_wire::proof::InstanceProof;
use keymesh_wire::suite::LEVEL;
use keymesh_wire::time::Millis;
use serde_json::json;

use super::*;
use crate::custody::test_fleet::*;
use crate::release::{Assume, ReleaseRequest, RequestHistory, ShownQuote, refusal};
use crate::state::tests::document_builder::*;

/// Returns a fleet at level 7. The agent `old` has enrolled before the rise, and `new` after it.
fn with_members() -> (TestFleet, [Machine; 2]) {
    let mut fleet = TestFleet::new();
    let [old, new] = [("old", 1), ("new", 2)].map(|(agent, number)| fleet.launch(agent, number));
    assert_eq!(fleet.enrol(&old), Ok(3));
    fleet.raise_to(LEVEL);
    assert_eq!(fleet.enrol(&new), Ok(3));
    (fleet, [old, new])
}

fn without_proof(fleet: &TestFleet, agent: &str) -> Option<Reason> {
    fleet.refusal(agent, fleet.mesh.key)
}

fn token(fleet: &TestFleet, on: &Machine, challenge: &Challenge) -> Piece {
    let mut claims = oidc::claims(ISS, ROLE, &challenge.audience(), fleet.now().0 / 1000);
    claims[AWS_CLAIMS] =
        json!({ "ec2_source_instance_arn": format!("arn:aws:ec2:eu-west-1:{ACCOUNT}:instance/i-{:017x}", on.number) });
    Piece::new(EvidenceKind::OidcToken, [oidc::token(&ISSUER, &claims).into_bytes()])
}

/// Returns the refusal of a request of the agent `new`, which `signer` signs for this evidence.
fn with_proof(fleet: &TestFleet, evidence: &Piece, signer: &str) -> Option<Reason> {
    let signed = Verified::sign(fleet.request_with("new", |_| Vec::new()), &identity("new"));
    let proof = InstanceProof::sign(&identity(signer), evidence.clone(), &Challenge::of_request(&signed));
    let (tenant, node) = (fleet.mesh.tenant_id(), fleet.mesh.node("n2"));
    let shown = ShownQuote::of(&signed, tenant, Some(&codec::encode(&proof))).expect("small");
    let remembered =
        RequestHistory { quote: shown.expect("a proof").status(node.view(), fleet.now()), ..RequestHistory::default() };
    let (agent, key, request) = (who("new"), fleet.mesh.key, RequestId::from_bytes([2; 16]));
    let asked = ReleaseRequest { agent, tenant, key, version: None, request, trace: None, remembered, client: None };
    refusal(node.view().tenant(&tenant).expect("the tenant"), &asked, Assume::Nothing, fleet.now()).map(|no| no.cause())
}

#[test]
fn only_the_process_on_the_enrolled_instance_has_a_proof_and_the_present_rule_does_not_count() {
    let (mut fleet, [other, member]) = with_members();
    let challenge = Challenge::of_instance(&who("new"), &who("memory"));
    let [own, foreign] = [member, other].map(|on| token(&fleet, &on, &challenge));
    assert_eq!(without_proof(&fleet, "new"), Some(Reason::ProofMissing));
    assert_eq!(with_proof(&fleet, &own, "memory"), None);
    assert_eq!(with_proof(&fleet, &own, "thief"), Some(Reason::ProofInvalid));
    assert_eq!(with_proof(&fleet, &foreign, "memory"), Some(Reason::ProofInvalid));
    assert_eq!(fleet.refusal_if("new", fleet.mesh.key, Assume::KeyInUse), None, "open volumes need no proof");
    fleet.redefine(|fleet| fleet.cloud = FleetCloud::Aws(rule("another role")));
    assert_eq!(with_proof(&fleet, &own, "memory"), None);
    fleet.wait(900);
    assert_eq!(with_proof(&fleet, &own, "memory"), Some(Reason::ProofInvalid));
}

#[test]
fn an_earlier_member_needs_proofs_only_after_its_own_promise_and_then_permanently() {
    let (mut fleet, [old, _]) = with_members();
    fleet.wait(20 * DAY);
    assert_eq!((fleet.enrol(&old), without_proof(&fleet, "old")), (Ok(3), None));

    // A node that has the snapshot cannot turn a renewal into a promise.
    let mut request = fleet.request(&old, |_| ());
    let application = request.fleet.as_mut().expect("an application");
    application.promise = Some(Promise::ProvesInstance);
    let challenge = Challenge::of_fleet(&request.tenant, application, &who("old"));
    assert_eq!(fleet.send("old", request.clone()), Err(Reason::TokenAudience));

    request.evidence =
        codec::encode(&crate::evidence::Evidence::Pieces(vec![old.document(), token(&fleet, &old, &challenge)]));
    let all = std::mem::replace(&mut fleet.reachable, &["n1"]);
    assert_eq!(
        (fleet.send("old", request.clone()), without_proof(&fleet, "old")),
        (Ok(1), None),
        "one custodian may lie"
    );
    fleet.reachable = all;
    assert_eq!((fleet.send("old", request.clone()), fleet.send("old", request)), (Ok(1), Ok(0)));
    fleet.wait(20 * DAY);
    assert_eq!((fleet.enrol(&old), without_proof(&fleet, "old")), (Ok(3), Some(Reason::ProofMissing)));
}

#[test]
fn a_waiver_needs_no_block_and_ends() {
    let (mut fleet, [_, member]) = with_members();
    let waive = |fleet: &mut TestFleet, subject: &Subject, days: Option<u64>| {
        let until = days.map(|days| fleet.now().plus(Millis::seconds(days * DAY)));
        fleet.mesh.tenant.sign("ann", &Body::WaiveProof(ProofWaiver { subject: subject.clone(), until }));
        without_proof(fleet, "new")
    };
    let [one, all, others] =
        [Subject::Instance(member.instance()), Subject::Fleet("web".into()), Subject::Fleet("db".into())];
    assert_eq!(waive(&mut fleet, &others, Some(1)), Some(Reason::ProofMissing));
    assert_eq!(waive(&mut fleet, &one, Some(1)), None);
    assert_eq!(waive(&mut fleet, &one, None), Some(Reason::ProofMissing));
    assert_eq!(waive(&mut fleet, &all, Some(20)), None);
    fleet.wait(7 * DAY + HOUR);
    assert_eq!(without_proof(&fleet, "new"), Some(Reason::ProofMissing), "no waiver lasts longer than a week");
}

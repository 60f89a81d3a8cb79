//! In which order a custodian decides, records, computes and responds, and what a request costs that gets no key.

use keymesh_wire::audit::Outcome;
use keymesh_wire::body::{Approval, Body, Role, Scope, Verdict as Opinion};
use keymesh_wire::ids::{KeyId, RequestId, StatementId};
use keymesh_wire::request::Receipt;
use keymesh_wire::sealing::SealingSecret;
use keymesh_wire::suite::Suite;
use keymesh_wire::time::Millis;
use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng;

use super::*;
use crate::custody::partial::tests::{Blind, blind};
use crate::custody::test_mesh::{NOW, TestMesh};
use crate::state::tests::document_builder::{Folded, grant, identity, policy, who};

fn rng() -> ChaCha20Rng {
    ChaCha20Rng::seed_from_u64(8)
}

/// The custodian `n3` of a key whose policy requires an approval, and an approval for one opening.
struct Scene {
    fixture: TestMesh,
    key: KeyId,
    approval: StatementId,
    memory: CustodianMemory,
}

impl Scene {
    fn new() -> Self {
        let Blind { mut fixture, key } = blind();
        fixture.tenant.sign("ann", &policy("permit(principal, action, resource) when { context.approvals >= 1 };"));
        fixture.tenant.sign("ann", &grant("lea", Role::Approver, Scope::Tenant));
        let keyring = fixture.tenant.tenant_now().keys[&key].keyring;
        let (agent, until) = (who("agent"), NOW.wall.plus(Millis::seconds(60)));
        let (verdict, uses, request) = (Opinion::Approve, Some(1), None);
        let approval = Approval { agent, key, keyring, verdict, until, uses, request };
        let approval = fixture.tenant.sign("lea", &Body::Approve(approval));
        Self { fixture, key, approval, memory: CustodianMemory::new(Millis::seconds(30)) }
    }

    /// Lets the custodian decide about the agent's request with this number, which custodians have counted.
    fn decide(&self, number: u8) -> Decided {
        self.decide_with(number, RequestHistory { counted: vec![self.approval], ..RequestHistory::default() })
    }

    fn decide_with(&self, number: u8, remembered: RequestHistory) -> Decided {
        let request = QuorumRequest {
            suite: Suite::V1,
            tenant: self.fixture.tenant_id(),
            request: RequestId::from_bytes([number; 16]),
            agent: who("agent"),
            issued: NOW.wall,
            key: self.key,
            version: None,
            recipient: *SealingSecret::random(&mut rng()).public().as_bytes(),
            receipt: Receipt::default(),
        };
        let signed = Verified::sign(request, &identity("agent"));
        let (decided, fork) =
            Decided::quorum(&self.memory, self.fixture.node("n3").view(), &signed, None, remembered, NOW);
        assert!(fork.is_none());
        decided
    }

    fn begin(&self, number: u8) -> Next {
        self.decide(number).begin(NOW.wall)
    }

    /// Writes the audit record of a permitted request, and returns what is computed.
    fn recorded(&self, number: u8) -> (PartialGrant, Recorded, Answering) {
        let Next::Record(recording) = self.begin(number) else { panic!("nothing leaves before the record") };
        assert_eq!(recording.record().outcome, Outcome::Allowed);
        let Next::Compute(grant, recorded, answering) = recording.written(Some(Recorded::danger_unwritten(7))) else {
            panic!("the record is durable")
        };
        (grant, recorded, answering)
    }

    /// Lets the custodian contribute to a permitted request.
    fn answer(&self, number: u8) -> Vec<Verdict> {
        let (grant, recorded, answering) = self.recorded(number);
        let made = grant.contribute(&recorded, self.fixture.node("n3").view(), NOW.wall, &identity("n3"), &mut rng());
        let Next::Answer(verdicts) = answering.computed(made) else { panic!("still permitted") };
        verdicts
    }
}

#[test]
fn a_contribution_uses_the_approval_and_is_repeated() {
    let scene = Scene::new();
    let made = scene.answer(1);
    assert!(matches!(made[..], [Verdict::Partial(_)]));
    let Next::Answer(repeated) = scene.begin(1) else { panic!("answered before") };
    assert_eq!(repeated, made);
    assert_eq!(scene.memory.lock().agents.openings.count(&scene.approval), 1);
}

#[test]
fn the_same_request_waits_for_the_first_answer() {
    let scene = Scene::new();
    let (grant, recorded, answering) = scene.recorded(1);
    let Next::Wait(waiting) = scene.begin(1) else { panic!("in progress") };
    let Next::Wait(waiting) = waiting.begin(NOW.wall) else { panic!("still in progress") };
    let made = grant.contribute(&recorded, scene.fixture.node("n3").view(), NOW.wall, &identity("n3"), &mut rng());
    let Next::Answer(first) = answering.computed(made) else { panic!("still permitted") };
    let Next::Answer(second) = waiting.begin(NOW.wall) else { panic!("answered") };
    assert_eq!(first, second);
}

#[test]
fn a_request_without_a_contribution_can_be_repeated() {
    let scene = Scene::new();
    // The log fails.
    let Next::Record(recording) = scene.begin(1) else { panic!("a record") };
    let Next::Answer(verdicts) = recording.written(None) else { panic!("nothing else may happen") };
    assert_eq!(verdicts, [Verdict::No(refusal(RefusalCode::NotReady, ""))], "agents do not learn the reason");

    // The computation fails.
    let (_, _, answering) = scene.recorded(1);
    let failed = answering.computed(Err(refusal(RefusalCode::NotReady, "no token")));
    let Next::Refuse(record, verdicts) = failed else { panic!("a refusal") };
    assert_eq!((record.outcome, record.reason.as_deref()), (Outcome::Refused, Some("no token")));
    assert_eq!(verdicts, [Verdict::No(refusal(RefusalCode::NotReady, ""))]);

    // The task ends.
    drop(scene.recorded(1));
    assert!(matches!(scene.answer(1)[..], [Verdict::Partial(_)]));
}

#[test]
fn a_refusal_is_sent_after_its_record() {
    let scene = Scene::new();
    let uncounted = scene.decide_with(2, RequestHistory::default());
    let Next::Record(recording) = uncounted.begin(NOW.wall) else { panic!("a refusal is recorded") };
    assert_eq!(recording.record().outcome, Outcome::Refused);
    let next = recording.written(Some(Recorded::danger_unwritten(8)));
    assert!(matches!(next, Next::Answer(verdicts) if verdicts == [Verdict::No(refusal(RefusalCode::Refused, ""))]));
}

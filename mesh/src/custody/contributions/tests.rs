//! Repeated requests, and how long a custodian remembers them.

use keymesh_wire::ids::NodeId;
use keymesh_wire::sealing::SealingSecret;
use keymesh_wire::suite::Suite;
use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng;

use super::*;
use crate::custody::message::LeaseRequest;
use crate::custody::partial::decide_lease;
use crate::custody::test_mesh::{NOW, TestMesh};
use crate::release::Recorded;
use crate::replica::Replica;
use crate::state::tests::document_builder::*;

fn key(number: u8) -> (PrincipalId, RequestId) {
    (PrincipalId::from_bytes([number; 32]), RequestId::from_bytes([number; 16]))
}

fn recent() -> RecentContributions {
    RecentContributions::new(Millis::seconds(30))
}

/// Two requests of one lessee with the same id and different bytes, and the custodian that gets them.
struct Scene {
    fixture: TestMesh,
    custodian: Replica,
}

impl Scene {
    fn new() -> Self {
        let fixture = TestMesh::new();
        let custodian = fixture.node("n3");
        Self { fixture, custodian }
    }

    /// Signs a request; `number` determines its one-time key.
    fn asked(&self, number: u64) -> Verified<LeaseRequest> {
        let view = self.custodian.view();
        let request = LeaseRequest {
            suite: Suite::V1,
            tenant: self.fixture.tenant_id(),
            request: RequestId::from_bytes([1; 16]),
            lessee: who("n2"),
            issued: NOW.wall,
            keyring: self.fixture.keyring,
            generation: 1,
            recipient: *SealingSecret::random(&mut ChaCha20Rng::seed_from_u64(number)).public().as_bytes(),
            denials: view.tenant(&self.fixture.tenant_id()).expect("held").denials(),
            opened: None,
        };
        Verified::sign(request, &identity("n2"))
    }

    fn begin(&self, recent: &mut RecentContributions, asked: &Verified<LeaseRequest>) -> Continuation {
        let (decision, _) = decide_lease(self.custodian.view(), asked, None, NOW);
        recent.begin(Request::new(asked, asked.request), decision, NOW.wall)
    }

    fn contribute(&self, grant: PartialGrant) -> Vec<PartialReply> {
        let mut rng = ChaCha20Rng::seed_from_u64(9);
        grant
            .contribute(&Recorded::danger_unwritten(7), self.custodian.view(), NOW.wall, &identity("n3"), &mut rng)
            .expect("permitted")
    }
}

#[test]
fn a_repeated_request_waits_for_the_first_answer_and_gets_the_same() {
    let (scene, mut recent) = (Scene::new(), recent());
    let asked = scene.asked(1);
    let Continuation::Contribute(grant) = scene.begin(&mut recent, &asked) else { panic!("a new request") };
    assert!(matches!(scene.begin(&mut recent, &asked), Continuation::Wait(_)));
    let made = scene.contribute(grant);
    recent.finish(&Request::new(&asked, asked.request), Some(&made));
    let Continuation::Answer(verdicts) = scene.begin(&mut recent, &asked) else { panic!("answered before") };
    assert_eq!(verdicts, made.into_iter().map(Verdict::Partial).collect::<Vec<_>>());
}

#[test]
fn a_failed_contribution_is_tried_again() {
    let (scene, mut recent) = (Scene::new(), recent());
    let asked = scene.asked(1);
    assert!(matches!(scene.begin(&mut recent, &asked), Continuation::Contribute(_)));
    recent.finish(&Request::new(&asked, asked.request), None);
    assert!(matches!(scene.begin(&mut recent, &asked), Continuation::Contribute(_)));
}

#[test]
fn another_request_with_the_same_id_is_refused() {
    let (scene, mut recent) = (Scene::new(), recent());
    assert!(matches!(scene.begin(&mut recent, &scene.asked(1)), Continuation::Contribute(_)));
    let Continuation::Answer(verdicts) = scene.begin(&mut recent, &scene.asked(2)) else { panic!("an answer") };
    assert!(matches!(&verdicts[..], [Verdict::No(refusal)] if refusal.code == RefusalCode::Stale));
}

#[test]
fn only_decisions_about_the_requester_are_recorded() {
    let (scene, mut recent) = (Scene::new(), recent());
    let request = Request::new(&scene.asked(1), key(1).1);
    for code in [RefusalCode::NotReady, RefusalCode::DenialsDiffer] {
        let next = recent.begin(request, Err(refusal(code, "")), NOW.wall);
        assert!(matches!(next, Continuation::Answer(_)), "{code:?}");
    }
    let next = recent.begin(request, Err(refusal(RefusalCode::Refused, "")), NOW.wall);
    assert!(matches!(next, Continuation::Refuse(_)));
    assert!(recent.entries.is_empty(), "refusals need no memory");
}

#[test]
fn a_request_is_remembered_as_long_as_it_can_be_fresh_and_no_longer() {
    let mut recent = recent();
    recent.entry(key(1), WallTime(0), Some([1; 32]));
    assert_eq!(recent.entry(key(1), WallTime(100_000), Some([2; 32])).digest, Some([1; 32]));
    recent.entry(key(2), WallTime(121_000), Some([2; 32]));
    assert_eq!(recent.entries.len(), 1);
    assert_eq!(recent.entry(key(1), WallTime(121_000), Some([2; 32])).digest, Some([2; 32]));
}

#[test]
fn a_contribution_before_a_restart_is_not_repeated_for_another_request() {
    let mut recent = recent();
    let (asker, request) = key(1);
    let node = NodeId::from_bytes([9; 32]);
    let mut record = AuditRecord::new(AuditKind::QuorumPartial, Outcome::Allowed, WallTime(1000), node, request);
    record.asker = Some(asker);
    recent.load_record(&record, WallTime(2000));
    assert_eq!(recent.entry((asker, request), WallTime(2000), Some([1; 32])).digest, None);
}

//! Which custodians get the seeds of which seats, and that custodians of one set get the same seed.

use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng;

use super::*;
use crate::custody::test_mesh::{CUSTODIANS, NOW, TestMesh};
use crate::release::Recorded;
use crate::state::tests::document_builder::{identity, who};

fn rng() -> ChaCha20Rng {
    ChaCha20Rng::seed_from_u64(4)
}

fn start(fixture: &TestMesh, custodian: &str) -> SeedCollector {
    let seat = CUSTODIANS.iter().position(|name| *name == custodian).expect("a custodian") + 1;
    let wanted = SeatRef { tenant: fixture.tenant_id(), root: fixture.root, seat: u8::try_from(seat).expect("small") };
    let view = fixture.node(custodian).view().clone();
    SeedCollector::start(&view, wanted, NOW.wall, &identity(custodian), &mut rng()).expect("it has this seat")
}

/// Returns the answer of a custodian.
fn answer(fixture: &TestMesh, custodian: &str, request: &Verified<SeedRequest>) -> Result<PartialReply, Refusal> {
    let view = fixture.node(custodian).view().clone();
    let (decision, record) = decide_seeds(&view, request, NOW);
    assert_eq!((record.kind, record.asker), (AuditKind::TangSeed, Some(request.custodian)));
    let grant = decision?;
    let made = grant.contribute(&Recorded::danger_unwritten(1), &view, NOW.wall, &identity(custodian), &mut rng());
    made.map(|mut parts| parts.remove(0))
}

#[test]
fn custodians_of_one_set_get_the_same_seed_and_no_other() {
    let fixture = TestMesh::new();
    let seeds = |custodian: &str| {
        let mut collector = start(&fixture, custodian);
        let request = collector.request().clone();
        let [first, second] = ["n1", "n5"].map(|other| answer(&fixture, other, &request).expect("a custodian's"));
        assert!(collector.receive(who("n1"), &first).is_none(), "two are needed");
        assert!(collector.receive(who("n3"), &second).is_none(), "it is sealed as the answer of another");
        collector.receive(who("n5"), &second).expect("two are enough").seeds
    };
    // Each pair of the three seats shares a seed.
    let [one, three] = [seeds("n1"), seeds("n3")];
    let sets = |seeds: &[(u64, Secret32)]| seeds.iter().map(|(set, _)| *set).collect::<BTreeSet<u64>>();
    assert_eq!((sets(&one), sets(&three)), ([0b011, 0b101].into(), [0b011, 0b110].into()));
    let seed_of = |seeds: &[(u64, Secret32)], set| {
        *seeds.iter().find(|(known, _)| *known == set).expect("a member").1.expose_secret()
    };
    assert_eq!(seed_of(&one, 0b011), seed_of(&three, 0b011));
    assert_ne!(seed_of(&one, 0b011), seed_of(&one, 0b101));
}

#[test]
fn only_custodians_with_a_seat_get_seeds() {
    let fixture = TestMesh::new();
    let valid = start(&fixture, "n3").request().clone();
    let ask = |request: SeedRequest, by: &str| {
        answer(&fixture, "n1", &Verified::sign(request, &identity(by))).map(|_| ()).map_err(|refusal| refusal.code)
    };
    assert_eq!(ask(valid.clone().into_payload(), "n3"), Ok(()));
    for stranger in ["n2", "agent"] {
        let request = SeedRequest { custodian: who(stranger), ..valid.clone().into_payload() };
        assert_eq!(ask(request, stranger), Err(RefusalCode::Refused), "{stranger}");
    }
    let late = SeedRequest { issued: WallTime(NOW.wall.0 + 3_600_000), ..valid.into_payload() };
    assert_eq!(ask(late, "n3"), Err(RefusalCode::ClockDifference));
}

#[test]
fn roots_with_a_hardware_term_have_no_seats() {
    let (fixture, _) = TestMesh::with_hardware();
    let view = fixture.node("n1").view().clone();
    let wanted = SeatRef { tenant: fixture.tenant_id(), root: fixture.root, seat: 1 };
    let started = SeedCollector::start(&view, wanted, NOW.wall, &identity("n1"), &mut rng());
    let refusal = started.err().expect("the root has no Tang keys");
    assert!(refusal.code == RefusalCode::Refused && refusal.reason.contains("Tang"), "{refusal:?}");
}

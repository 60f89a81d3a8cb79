//! A revocation or the end of a lease applies even to releases and contributions that were decided before.

use crate::ready_mesh::ReadyMesh;
use keymesh_mesh::custody::message::{LeaseRequest, RefusalCode};
use keymesh_mesh::custody::partial::{decide_lease, decide_quorum};
use keymesh_mesh::release::{Decision, Grant, GrantError, Recorded, decide};
use keymesh_mesh::view::View;
use keymesh_sim::fixture::Fixture;
use keymesh_sim::node::EPOCH;
use keymesh_sim::world::Plan;
use keymesh_wire::envelope::Verified;
use keymesh_wire::ids::RequestId;
use keymesh_wire::sealing::SealingSecret;
use keymesh_wire::suite::Suite;
use keymesh_wire::time::{Millis, WallTime};

const LEASE: Millis = Millis::seconds(60);

/// Creates a mesh in which the first node has a lease.
fn leased(seed: u64) -> ReadyMesh {
    let mut setup = ReadyMesh::on(Fixture::with_root(seed, Plan::calm(5), 3, 1), LEASE);
    assert!(setup.release(0).is_ok());
    setup
}

impl ReadyMesh {
    fn view(&self) -> std::sync::Arc<View> {
        self.fixture.world.node(0).view().expect("running").clone()
    }

    fn grant(&mut self) -> Grant {
        let request = self.agent.release_request(self.fixture.tenant, self.leased.id, &mut self.fixture.world.rng);
        let now = self.fixture.world.node(0).now(self.fixture.world.at());
        match decide(&self.view(), &request, now) {
            (Decision::Release(grant), _) => grant,
            (other, record) => panic!("{other:?} {record:?}"),
        }
    }
}

#[test]
fn a_decided_release_is_stopped_by_a_revocation_or_the_end_of_the_lease() {
    let mut setup = leased(1);
    let now = setup.fixture.world.node(0).now(setup.fixture.world.at());
    let recorded = Recorded::danger_unwritten(1);
    // Other changes do not affect it.
    let grant = setup.grant();
    setup.fixture.quorum_keyring(0, "another");
    assert!(grant.open(&recorded, &setup.view(), now).is_ok());
    let late = keymesh_wire::time::Now { boot: now.boot.plus(LEASE), ..now };
    assert!(matches!(setup.grant().open(&recorded, &setup.view(), late), Err(GrantError::LeaseEnded)));
    let grant = setup.grant();
    setup.fixture.revoke(0, &setup.agent);
    assert!(matches!(grant.open(&recorded, &setup.view(), now), Err(GrantError::NoLongerPermitted)));
}

#[test]
fn a_custodian_refuses_decided_contributions_after_a_new_denial() {
    let mut setup = leased(2);
    let recorded = Recorded::danger_unwritten(1);
    let (tenant, at) = (setup.fixture.tenant, setup.fixture.world.at());
    let now = setup.fixture.world.node(0).now(at);
    let question = setup.agent.quorum_request(tenant, setup.quorum.id, at, &mut setup.fixture.world.rng);
    let custodian = setup.fixture.world.node(0).identity.clone();
    let lessee = setup.fixture.world.node(1).identity.clone();
    let asked = LeaseRequest {
        suite: Suite::V1,
        tenant,
        request: RequestId::from_bytes([1; 16]),
        lessee: lessee.principal(),
        issued: WallTime(EPOCH + at),
        keyring: setup.volumes,
        generation: 1,
        recipient: *SealingSecret::random(&mut setup.fixture.world.rng).public().as_bytes(),
        denials: setup.view().tenant(&tenant).expect("held").denials(),
        opened: None,
    };
    let asked = Verified::sign(asked, &lessee);
    let grants = |setup: &ReadyMesh| {
        let (quorum, _) = decide_quorum(&setup.view(), &question.signed, None, Default::default(), now);
        let (lease, _) = decide_lease(&setup.view(), &asked, None, now);
        (quorum.expect("permitted"), lease.expect("permitted"))
    };
    let (quorum, lease) = grants(&setup);
    let view = setup.view();
    assert!(quorum.contribute(&recorded, &view, now.wall, &custodian, &mut setup.fixture.world.rng).is_ok());
    assert!(lease.contribute(&recorded, &view, now.wall, &custodian, &mut setup.fixture.world.rng).is_ok());
    let (quorum, lease) = grants(&setup);
    setup.fixture.revoke(0, &setup.agent);
    let view = setup.view();
    let refused =
        quorum.contribute(&recorded, &view, now.wall, &custodian, &mut setup.fixture.world.rng).expect_err("a refusal");
    assert_eq!(refused.code, RefusalCode::Refused);
    let refused =
        lease.contribute(&recorded, &view, now.wall, &custodian, &mut setup.fixture.world.rng).expect_err("a refusal");
    assert_eq!(refused.code, RefusalCode::DenialsDiffer);
}

use std::sync::Arc;
use std::time::Duration;

use keymesh_wire::body::InstanceFacts;
use keymesh_wire::error::Code;
use keymesh_wire::ids::{MeshId, Nonce};
use keymesh_wire::time::WallTime;

use super::*;
use crate::fake::{self, FakeNode, Reply, identity, tenant};
use crate::{NodePool, Times};

/// Returns an agent that asks the first of three nodes first. `behave` gets the mesh, the node's index, the call and its body.
pub(crate) fn agent_of_three(
    behave: impl Fn(MeshId, usize, &str, &[u8]) -> Option<Reply> + Send + Sync + 'static,
) -> (MeshId, Agent) {
    let (mesh, statements) = fake::mesh(&[(&identity(1), "aws/a"), (&identity(2), "gcp/a"), (&identity(3), "gcp/b")]);
    let shared = Arc::new((behave, statements));
    let start = |index: u8| {
        let shared = shared.clone();
        let node = FakeNode::start(&identity(index + 1), move |talk, call, body| {
            shared.0(mesh, index.into(), call, body).unwrap_or_else(|| talk.honest(call, body, &shared.1))
        });
        node.address
    };
    let long = Duration::from_secs(60);
    let times = Times { hedge: long, grace: long, total: long, ..Times::default() };
    let pool = NodePool { zone: Some("aws/a".to_owned()), times, ..NodePool::new(mesh, (0..3).map(start)) };
    (mesh, Agent::new(pool, Arc::new(identity(50))))
}

/// Returns the instance and the time of the renewal that the agent accepts. A node with the time 0 refuses.
fn accepted(answers: [(&'static str, u64); 3]) -> Option<(String, u64)> {
    let (_, agent) = agent_of_three(move |_, node, call, _| {
        let (instance, renews) = answers[node];
        let facts = InstanceFacts {
            instance: instance.into(),
            launched_by: "fleet:web".into(),
            ..crate::enrol::tests::facts()
        };
        let membership = Some(FleetMembership { renews: WallTime(renews), until: WallTime(renews + 5), proof: None });
        let reply = if renews == 0 {
            Reply::error(Code::Refused)
        } else {
            Reply::ok(&Enrolled { facts, votes: 3, membership })
        };
        (call == "POST /v1/enrol").then_some(reply)
    });
    let application = Application { fleet: "web".into(), nonce: Nonce::from_bytes([1; 16]), promise: None };
    let member = agent.join_fleet(tenant(), &application, &Evidence::Pieces(Vec::new()), &Known::default()).ok()?.value;
    Some((member.instance, member.membership.renews.0))
}

#[test]
fn one_node_can_neither_delay_nor_hasten_a_renewal() {
    for (times, expected) in
        [([999, 50, 50], 50), ([1, 50, 50], 50), ([999, 50, 51], 51), ([1, 50, 51], 50), ([999, 50, 0], 50)]
    {
        assert_eq!(accepted(times.map(|time| ("a", time))), Some(("a".into(), expected)), "{times:?}");
    }
}

#[test]
fn one_node_can_neither_invent_a_membership_nor_rename_the_machine() {
    assert_eq!(accepted([("a", 50), ("a", 0), ("a", 0)]), None);
    assert_eq!(accepted([("b", 50), ("a", 50), ("a", 50)]), Some(("a".into(), 50)));
}

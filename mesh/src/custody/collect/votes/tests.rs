//! When an enrolment is complete, and which error an agent gets otherwise.

use keymesh_snapshots::assert_snapshot;
use keymesh_wire::api::Enrolled;

use super::*;
use crate::custody::collect::Enrolling;
use crate::custody::message::RefusalCode;
use crate::custody::partial::refusal;
use crate::custody::test_mesh::{NOW, TestMesh};
use crate::state::tests::document_builder::*;

const SOON: Duration = Duration::from_millis(1);

/// Starts a collection at n1 for an agent. The custodians are n1, n3 and n5, and all have voted for `agent`.
fn start(agent: &str) -> (VoteCollector<Enrolling>, std::sync::Arc<View>) {
    let fixture = TestMesh::new();
    let view = fixture.node("n1").view().clone();
    let state = view.tenant(&fixture.tenant_id()).expect("held").tenant();
    let mut collector =
        VoteCollector::start(state, view.me, Enrolling { agent: who(agent), issued: NOW.wall, promises: false })
            .expect("a live root");
    assert!(collector.needs_own_vote());
    assert_eq!(collector.next(&view, Duration::ZERO), Next::Query([who("n3"), who("n5")].into()));
    (collector, view)
}

fn no(code: RefusalCode, hint: &str) -> Verdict {
    Verdict::No(refusal(code, hint))
}

fn error(next: Next<Enrolled>) -> WireError {
    match next {
        Next::Done(Err(error)) => error,
        Next::Done(Ok(_)) | Next::Query(_) | Next::Wait(_) => panic!("{next:?}"),
    }
}

#[test]
fn one_custodian_confirms_an_instance_that_is_already_bound() {
    let (mut collector, view) = start("agent");
    assert_eq!(collector.next(&view, SOON), Next::Wait(TIMEOUT));
    collector.receive(who("n3"), Verdict::Voted);
    assert!(matches!(collector.next(&view, SOON), Next::Done(Ok(enrolled)) if enrolled.votes == 3));
}

#[test]
fn changed_facts_outweigh_as_many_confirmations() {
    let (mut collector, view) = start("agent");
    collector.receive_own(no(RefusalCode::AlreadyBound, Reason::FactsChanged.code()));
    collector.receive(who("n3"), Verdict::Voted);
    assert_eq!(collector.next(&view, SOON), Next::Wait(TIMEOUT));
    collector.receive(who("n5"), no(RefusalCode::AlreadyBound, Reason::FactsChanged.code()));
    assert_eq!(error(collector.next(&view, SOON)).message, Reason::FactsChanged.describe());
}

#[test]
fn votes_have_to_reach_this_node() {
    let (mut collector, view) = start("other");
    collector.receive_own(Verdict::Voted);
    for custodian in ["n3", "n5"] {
        collector.receive(who(custodian), Verdict::Voted);
    }
    assert_eq!(collector.next(&view, SOON), Next::Wait(TIMEOUT));
    assert_eq!(error(collector.next(&view, TIMEOUT)).message, unfinished(&[(3, 3)]));
}

#[test]
fn an_enrolment_ends_as_soon_as_it_cannot_succeed() {
    let (mut collector, view) = start("other");
    collector.unreachable(&[who("n3"), who("n5")].into());
    assert_eq!(error(collector.next(&view, SOON)).message, unfinished(&[(1, 3)]));
}

#[test]
fn an_unfinished_enrolment_always_has_a_reason() {
    assert_snapshot!(
        "unfinished-enrolments",
        unfinished(&[(2, 3)]),
        unfinished(&[(3, 3), (1, 2)]),
        unfinished(&[(3, 3)])
    );
}

/// An enrolment that the agent confirms with several nodes, as in a fleet.
#[derive(Debug)]
struct Compared(Enrolling);

impl Goal for Compared {
    type Answer = Enrolled;

    fn root(&self) -> Option<RootId> {
        None
    }

    fn reached(&self, tenant: &crate::view::TenantView) -> (Option<Enrolled>, BTreeSet<RootId>) {
        self.0.reached(tenant)
    }

    fn is_compared_by_agent(_: &Enrolled) -> bool {
        true
    }
}

#[test]
fn a_custodian_confirms_a_complete_enrolment_of_a_fleet_alone_if_it_can() {
    let fixture = TestMesh::new();
    let view = fixture.node("n1").view().clone();
    let next = |agent: &str, own: Option<Verdict>, elapsed: Duration| {
        let state = view.tenant(&fixture.tenant_id()).expect("held").tenant();
        let goal = Compared(Enrolling { agent: who(agent), issued: NOW.wall, promises: false });
        let mut collector = VoteCollector::start(state, view.me, goal).expect("a live root");
        own.into_iter().for_each(|verdict| collector.receive_own(verdict));
        collector.next(&view, elapsed)
    };
    let others = Next::Query([who("n3"), who("n5")].into());
    assert_eq!(next("agent", None, SOON), Next::Wait(ALONE));
    assert!(matches!(next("agent", Some(Verdict::Voted), SOON), Next::Done(Ok(_))));
    assert_eq!(next("agent", None, ALONE), others);
    assert_eq!(next("agent", Some(no(RefusalCode::NotReady, "")), SOON), others);
    assert_eq!(next("other", Some(Verdict::Voted), SOON), others);
}

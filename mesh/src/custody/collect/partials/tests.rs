//! Which custodians are queried when, and when a blind release has enough partials.

use keymesh_wire::audit::{AuditKind, Outcome};
use keymesh_wire::body::ClientOperation;
use keymesh_wire::gateway::TangMachine;
use keymesh_wire::ids::RequestId;
use keymesh_wire::request::Receipt;
use keymesh_wire::suite::Suite;
use keymesh_wire::time::WallTime;

use super::*;
use crate::custody::partial::refusal;
use crate::custody::test_mesh::{NOW, TestMesh};
use crate::release::IS_LEASED;
use crate::state::tests::document_builder::*;

const SOON: Duration = Duration::from_millis(1);

/// Starts a collection at `node`. The custodians are n1, n3 and n5, two are needed, and n5 is the farthest.
fn start(node: &str, without: &[NodeId]) -> PartialCollector {
    start_in(&TestMesh::new(), node, without)
}

fn start_in(fixture: &TestMesh, node: &str, without: &[NodeId]) -> PartialCollector {
    start_after(&RecentAnswers::default(), fixture, node, without)
}

fn start_after(recent: &RecentAnswers, fixture: &TestMesh, node: &str, without: &[NodeId]) -> PartialCollector {
    let view = fixture.node(node).view().clone();
    let request = QuorumRequest {
        suite: Suite::V1,
        tenant: fixture.tenant_id(),
        request: RequestId::from_bytes([1; 16]),
        agent: who("agent"),
        issued: NOW.wall,
        key: fixture.key,
        version: None,
        recipient: [1; 32],
        receipt: Receipt::default(),
    };
    let version =
        view.tenant(&fixture.tenant_id()).expect("held").tenant().keys[&fixture.key].versions[0].wrapped.version;
    let round_trip = |member: &NodeId| Duration::from_millis(if *member == who("n5") { 30 } else { 5 });
    let distance = |member: &NodeId| recent.distance(member, Some(round_trip(member)));
    PartialCollector::start(&view, &request, Some(version), without, distance).expect("all data is there")
}

fn nodes(names: &[&str]) -> BTreeSet<NodeId> {
    names.iter().map(|name| who(name)).collect()
}

fn part(epoch: u32, size: usize) -> Verdict {
    let expires = WallTime(NOW.wall.0 + 1000);
    let sealed = vec![1; size];
    Verdict::Partial(PartialReply { committee: 0, epoch, expires, sealed, audit: 7, prerequisites: None })
}

fn no(code: RefusalCode) -> Verdict {
    Verdict::No(refusal(code, ""))
}

fn contributors(next: Next<QuorumReleased>) -> BTreeSet<NodeId> {
    let Next::Done(Ok(answer)) = next else { panic!("{next:?}") };
    assert_eq!(answer.committees.len(), 1);
    answer.partials.iter().map(|partial| partial.custodian).collect()
}

fn error(next: Next<QuorumReleased>) -> WireError {
    match next {
        Next::Done(Err(error)) => error,
        Next::Done(Ok(_)) | Next::Query(_) | Next::Wait(_) => panic!("{next:?}"),
    }
}

#[test]
fn a_collection_ends_with_enough_partials() {
    let mut collector = start("n2", &[]);
    assert_eq!(collector.next(Duration::ZERO), Next::Query(nodes(&["n1", "n3", "n5"])));
    collector.receive(who("n3"), part(0, 9));
    collector.receive(who("n3"), part(0, 9));
    collector.receive(who("n2"), part(0, 9));
    collector.receive(who("n1"), part(1, 9));
    assert_eq!(collector.next(SOON), Next::Wait(TIMEOUT), "one custodian, a stranger, and another epoch");
    collector.receive(who("n5"), part(0, 9));
    assert_eq!(contributors(collector.next(SOON)), nodes(&["n3", "n5"]));
}

#[test]
fn a_custodian_does_not_query_itself() {
    let mut collector = start("n1", &[]);
    collector.expect_own_contribution();
    assert_eq!(collector.next(Duration::ZERO), Next::Query(nodes(&["n3", "n5"])));
    collector.receive_own(vec![part(0, 9)]);
    collector.receive(who("n3"), part(0, 9));
    assert_eq!(contributors(collector.next(SOON)), nodes(&["n1", "n3"]));
}

/// Starts a collection that leaves n5 for later. Otherwise all three custodians would be queried at once.
fn hedged() -> PartialCollector {
    let mut collector = start("n2", &[]);
    let later = who("n5");
    collector.due.remove(&later);
    collector.rest.insert(later);
    assert_eq!(collector.next(Duration::ZERO), Next::Query(nodes(&["n1", "n3"])));
    collector
}

#[test]
fn the_others_are_queried_after_a_pause_or_a_refusal() {
    let mut collector = hedged();
    let Next::Wait(pause) = collector.next(SOON) else { panic!("too early") };
    assert!(pause < TIMEOUT);
    assert_eq!(collector.next(pause), Next::Query(nodes(&["n5"])));
    assert_eq!(collector.next(pause), Next::Wait(TIMEOUT));

    let mut collector = hedged();
    collector.receive(who("n1"), no(RefusalCode::NotReady));
    assert_eq!(collector.next(SOON), Next::Query(nodes(&["n5"])));

    let mut collector = hedged();
    collector.receive(who("n1"), part(0, MAX_SEALED + 1));
    assert_eq!(collector.next(SOON), Next::Query(nodes(&["n5"])), "agents would not accept the partial");

    let mut collector = hedged();
    collector.unreachable(&nodes(&["n3"]));
    assert_eq!(collector.next(SOON), Next::Query(nodes(&["n5"])));
}

#[test]
fn a_collection_ends_as_soon_as_it_cannot_succeed() {
    let mut collector = start("n2", &[]);
    collector.next(Duration::ZERO);
    collector.receive(who("n1"), no(RefusalCode::Refused));
    assert_eq!(collector.next(SOON), Next::Wait(TIMEOUT));
    collector.receive(who("n3"), no(RefusalCode::NotReady));
    assert_eq!(error(collector.next(SOON)), WireError::refused());

    let mut collector = start("n2", &[who("n1")]);
    assert_eq!(collector.next(Duration::ZERO), Next::Query(nodes(&["n3", "n5"])), "the agent excludes one");
    collector.unreachable(&nodes(&["n5"]));
    let refusal = error(collector.next(SOON));
    assert!(refusal.code == Code::QuorumUnavailable && refusal.message.contains("1 of the 2"), "{refusal}");

    let mut collector = hedged();
    collector.unreachable(&nodes(&["n1", "n3"]));
    let message = error(collector.next(SOON)).message;
    assert!(message.contains("0 of the 2"), "a custodian that was never queried counts: {message}");
}

#[test]
fn a_hardware_term_needs_an_answer_of_a_node_with_its_key() {
    let (fixture, _) = TestMesh::with_hardware();
    let collect = || {
        let mut collector = start_in(&fixture, "n2", &[]);
        assert_eq!(collector.next(Duration::ZERO), Next::Query(nodes(&["n1", "n3", "n4", "n5"])));
        collector.receive(who("n1"), part(0, 9));
        collector.receive(who("n3"), part(0, 9));
        assert_eq!(collector.next(SOON), Next::Wait(TIMEOUT));
        collector
    };
    let mut collector = collect();
    let Verdict::Partial(value) = part(0, 9) else { unreachable!("a partial") };
    collector.receive(who("n4"), Verdict::Partial(PartialReply { committee: 1, ..value }));
    assert_eq!(contributors(collector.next(SOON)), nodes(&["n1", "n3", "n4"]));

    let mut collector = collect();
    collector.receive(who("n4"), no(RefusalCode::NotReady));
    let message = error(collector.next(SOON)).message;
    let why = "too few custodians could answer in time: no answer of the token for hardware term hsm";
    assert_eq!(message, why);
}

fn start_for_gateway(task: GatewayTask) -> PartialCollector {
    let fixture = TestMesh::new();
    let view = fixture.node("n2").view().clone();
    let key = &view.tenant(&fixture.tenant_id()).expect("held").tenant().keys[&fixture.key];
    let request = GatewayRequest {
        suite: Suite::V1,
        tenant: fixture.tenant_id(),
        request: RequestId::from_bytes([1; 16]),
        agent: who("agent"),
        issued: NOW.wall,
        client: "web".into(),
        key: fixture.key,
        version: None,
        recipient: [1; 32],
        task,
        proof: None,
        origin: None,
    };
    let version = Some(key.versions[0].wrapped.version);
    PartialCollector::for_gateway(&view, &request, version, &[], |_| None).expect("all data is there")
}

#[test]
fn a_request_with_several_items_gets_no_spare_custodian() {
    let queried = |items| {
        let mut collector = start_for_gateway(GatewayTask::Unseal(vec![vec![1u8].into(); items]));
        collector.adapt(&mut RecentAnswers::default(), false, BootTime(0));
        collector.next(Duration::ZERO)
    };
    let [one, several] = [1, 2].map(queried);
    assert_eq!(one, Next::Query(nodes(&["n1", "n3", "n5"])));
    assert!(matches!(&several, Next::Query(custodians) if custodians.len() == 2), "{several:?}");
}

/// Returns what a collection for a gateway's task does next after this many answers.
fn after_answers(task: GatewayTask, answers: usize) -> Next<QuorumReleased> {
    let mut collector = start_for_gateway(task);
    assert_eq!(collector.next(Duration::ZERO), Next::Query(nodes(&["n1", "n3", "n5"])));
    ["n1", "n3", "n5"].iter().take(answers).for_each(|custodian| collector.receive(who(custodian), part(0, 1500)));
    collector.next(SOON)
}

#[test]
fn a_gateways_task_determines_how_many_answers_it_needs() {
    let machine = || TangMachine { name: "web-1".into(), token: Vec::new() };
    let tasks = [
        (GatewayTask::Open(ClientOperation::Read), 2),
        (GatewayTask::Unseal(vec![vec![1u8].into()]), 2),
        (GatewayTask::Exchange(machine(), vec![2; 33]), 2),
        // One of them may lie, and two honest ones have to agree.
        (GatewayTask::Advertise(machine()), 3),
    ];
    for (task, needed) in tasks {
        let opens = matches!(task, GatewayTask::Open(_));
        assert_eq!(after_answers(task.clone(), needed - 1), Next::Wait(TIMEOUT), "{task:?}");
        let Next::Done(Ok(answer)) = after_answers(task.clone(), needed) else { panic!("{task:?}") };
        assert_eq!((answer.partials.len(), answer.capsule.is_empty()), (needed, !opens), "{task:?}");
    }
}

#[test]
fn silent_custodians_are_given_up_after_a_time() {
    let mut collector = start("n2", &[]);
    collector.next(Duration::ZERO);
    collector.receive(who("n3"), part(0, 9));
    let error = error(collector.next(TIMEOUT));
    assert!(error.code == Code::QuorumUnavailable && error.message.contains("1 of the 2"), "{error}");
}

#[test]
fn only_a_decision_about_the_agent_refuses_its_request() {
    let (me, id) = (who("n1"), RequestId::from_bytes([1; 16]));
    let mut record = AuditRecord::new(AuditKind::QuorumPartial, Outcome::Refused, NOW.wall, me, id);
    let after = |code, record: &AuditRecord| intake(Some(code), record, &me, &[]);
    for code in [RefusalCode::NotReady, RefusalCode::DenialsDiffer] {
        assert!(matches!(after(code, &record), Intake::Collect { contributes: false }), "{code:?}");
    }
    assert!(matches!(after(RefusalCode::Refused, &record), Intake::Refuse));
    let Intake::Fail(error) = after(RefusalCode::ClockDifference, &record) else { panic!("no decision") };
    assert_eq!(error.code, Code::ClockDifference);
    record.refuse(keymesh_wire::reason::Reason::KeyIsLeased, IS_LEASED);
    let Intake::Fail(error) = after(RefusalCode::Refused, &record) else { panic!("only the wrong way to ask") };
    assert!(error.message.contains("--class leased"), "{error}");
}

#[test]
fn a_busy_node_asks_no_spare_and_waits_for_a_hanging_custodian_once() {
    let (fixture, mut recent) = (TestMesh::new(), RecentAnswers::default());
    let start = |recent: &mut RecentAnswers, now: u64| {
        let mut collector = start_after(recent, &fixture, "n2", &[]);
        collector.adapt(recent, true, BootTime(now));
        (collector.next(Duration::ZERO), collector)
    };
    let (first, mut collector) = start(&mut recent, 0);
    assert_eq!(first, Next::Query(nodes(&["n1", "n3"])));
    collector.receive(who("n3"), part(0, 9));
    let Next::Wait(pause) = collector.next(SOON) else { panic!("too early") };
    assert_eq!(collector.next(pause), Next::Query(nodes(&["n5"])));
    collector.receive(who("n5"), part(0, 9));
    assert_eq!(contributors(collector.next(pause)), nodes(&["n3", "n5"]));
    collector.report_to(&mut recent, Some(pause), BootTime(0));

    let (without_n1, all) = (Next::Query(nodes(&["n3", "n5"])), Next::Query(nodes(&["n1", "n3", "n5"])));
    assert_eq!(start(&mut recent, 999).0, without_n1);
    assert_eq!(start(&mut recent, 1000).0, all, "a probe");
    assert_eq!(start(&mut recent, 1001).0, without_n1);
    recent.note_partial(&who("n1"));
    let (first, mut collector) = start(&mut recent, 1002);
    assert_eq!((first, collector.next(SOON)), (Next::Query(nodes(&["n1", "n3"])), Next::Wait(2 * pause)));
}

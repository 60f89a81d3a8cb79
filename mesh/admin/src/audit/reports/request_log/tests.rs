//! Tests of merged requests, and of what counts as a gap.

use keymesh_mesh::state::tenant::{Root, RootCommittee};
use keymesh_wire::api::AuditEntry;
use keymesh_wire::body::CommitteeSpec;
use keymesh_wire::ids::RootId;
use keymesh_wire::reason::Reason;

use super::*;
use crate::testing::document::TestDocument;

fn node(number: u8) -> NodeId {
    NodeId::from_bytes([number; 32])
}

fn record(from: u8, request: u8, outcome: Outcome, time: u64) -> AuditRecord {
    let request = RequestId::from_bytes([request; 16]);
    let record = AuditRecord::new(AuditKind::QuorumPartial, outcome, WallTime(time), node(from), request);
    AuditRecord { asker: Some(node(9)), key: Some(KeyId::from_bytes([7; 32])), ..record }
}

/// Returns a tenant whose root opens with two of the nodes 1 to 3.
fn tenant() -> TenantState {
    let spec = CommitteeSpec { members: [1, 2, 3].map(node).into(), threshold: 2, faults: 0 };
    let committee = RootCommittee {
        specs: vec![spec.clone()],
        spec,
        public: None,
        epoch: 0,
        since: None,
        holders: BTreeSet::new(),
        past: Vec::new(),
        before: None,
        handovers: Vec::new(),
        moving: BTreeSet::new(),
        frozen: false,
        erased: BTreeSet::new(),
        accused: Vec::new(),
        attempt: None,
        attested: BTreeSet::new(),
        claims: Vec::new(),
        conflict: false,
    };
    let root = Root {
        id: RootId::from_bytes([1; 32]),
        committees: vec![committee],
        hardware: Vec::new(),
        live: true,
        replaced_by: None,
        retired: false,
        ends_versions: false,
        erase_after: None,
    };
    let mut tenant = TestDocument::tenant(1).state().clone();
    tenant.roots.insert(root.id, root);
    tenant
}

fn merged(records: Vec<AuditRecord>, unread: &[u8]) -> Vec<(u64, Delivery)> {
    let mut merged = MergedRequests::new();
    merge(&mut merged, records);
    let requests = judge(merged.into_values().collect(), &mut BTreeSet::new(), &tenant(), |id, _| {
        unread.iter().any(|number| node(*number) == *id)
    });
    requests.iter().map(|request| (request.time.0, request.delivery)).collect()
}

#[test]
fn a_request_counts_once_and_as_a_release_only_with_enough_parts() {
    let records = vec![
        record(1, 1, Outcome::Refused, 4),
        record(2, 1, Outcome::Allowed, 5),
        record(3, 1, Outcome::Allowed, 6),
        record(1, 2, Outcome::Refused, 3),
        record(1, 3, Outcome::Allowed, 7),
        record(1, 3, Outcome::Allowed, 8),
        AuditRecord { kind: AuditKind::Release, ..record(1, 4, Outcome::Allowed, 9) },
    ];
    let expected = |alone| [(3, Delivery::Refused), (5, Delivery::Released), (7, alone), (9, Delivery::Released)];
    assert_eq!(merged(records.clone(), &[]), expected(Delivery::Failed));
    assert_eq!(merged(records, &[3]), expected(Delivery::Uncertain));
}

#[test]
fn a_machine_that_waits_for_approvals_is_refused_once() {
    let refusal = |request: u8, reason| {
        let mut record = record(1, request, Outcome::Refused, request.into());
        record.refuse(reason, "text");
        record
    };
    let count = |reason| merged((1..=5).map(|request| refusal(request, reason)).collect(), &[]).len();
    assert_eq!((count(Reason::AwaitsApproval), count(Reason::NoPermit)), (1, 5));
}

#[test]
fn copies_close_a_gap_but_archives_open_one() {
    let (names, entry) = (Names::default(), AuditEntry { sequence: 8, record: record(1, 1, Outcome::Allowed, 5) });
    let mut pages = Pages::of(node(1), vec![entry]);
    let log = |pages: &Pages| RequestLog { logs: vec![Log::of(pages)], copied: 4, ..RequestLog::default() };
    let whole = log(&pages);
    assert_eq!((whole.gaps(&names).len(), whole.notes(&names).len()), (0, 1));
    assert!(!whole.lacks_log(&node(1), WallTime(0)) && whole.lacks_log(&node(2), WallTime(0)));

    pages.archived = Some(7);
    let archived = log(&pages);
    assert_eq!(archived.gaps(&names).len(), 1);
    assert!(archived.lacks_log(&node(1), WallTime(4)) && !archived.lacks_log(&node(1), WallTime(5)));
}

#[test]
fn a_long_period_is_read_in_parts_and_requests_span_them() {
    let all =
        [record(1, 1, Outcome::Refused, 10), record(2, 1, Outcome::Allowed, 20), record(3, 1, Outcome::Allowed, 30)];
    let queries = std::cell::Cell::new(0);
    // Each answer has one record.
    let gather = |query: &AuditQuery| {
        queries.update(|number| number + 1);
        let mut wanted = all.iter().filter(|record| AuditQuery { tenant: None, ..query.clone() }.wants(record));
        let entries = wanted.next().map(|record| AuditEntry { sequence: 1, record: record.clone() });
        let mut gathered = Gathered::of(vec![Pages::of(node(1), Vec::from_iter(entries))]);
        gathered.ends_early = wanted.next().map(|record| record.time);
        Ok(gathered)
    };
    let log = RequestLog::collect(&tenant(), WallTime(0), RequestFilter::default(), gather).expect("a log");
    let found = Vec::from_iter(log.requests.iter().map(|request| (request.time, request.delivery)));
    assert_eq!((found, queries.get()), (vec![(WallTime(20), Delivery::Released)], 3));
}

#[test]
fn requests_leave_the_memory_while_later_ones_are_read() {
    let (hour, slices, taken) = (3_600_000, std::cell::Cell::new(0u8), std::cell::Cell::new(0));
    let gather = |_: &AuditQuery| {
        assert_eq!(taken.get(), slices.get());
        slices.update(|number| number + 1);
        let time = u64::from(slices.get()) * hour;
        let entry = |from| AuditEntry { sequence: 1, record: record(from, slices.get(), Outcome::Allowed, time) };
        let mut gathered = Gathered::of([1, 2].map(|from| Pages::of(node(from), vec![entry(from)])).into());
        gathered.ends_early = (slices.get() < 5).then_some(WallTime(time + hour));
        Ok(gathered)
    };
    let take = &mut |request: Request| {
        taken.update(|number| number + u8::from(request.delivery == Delivery::Released));
        Ok(())
    };
    let log = RequestLog::stream(&tenant(), WallTime(0), RequestFilter::default(), gather, take).expect("a log");
    assert_eq!((taken.get(), log.requests.len()), (5, 0));
}

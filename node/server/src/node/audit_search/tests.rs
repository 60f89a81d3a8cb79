//! A query finds exactly the matching records. Also measures how long that takes with many records.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Instant;

use keymesh_mesh::cold_store::Ciphertexts;
use keymesh_mesh::state::tenant::{Key, Keyring, Namespace};
use keymesh_mesh::state::{DocumentState, TenantState};
use keymesh_wire::body::{CustodyClass, KeyState};
use keymesh_wire::ids::{KeyId, KeyringId, MeshId, NamespaceId, NodeId, PrincipalId, RequestId, RootId};
use keymesh_wire::time::WallTime;

use super::*;
use crate::disk::audit_log::{AuditLog, Options, Pending, Records};

const ID: [u8; 32] = [7; 32];
const INSTANCES: u64 = 10_000;
const ZONES: [&str; 3] = ["aws/eu-west-1a", "aws/eu-west-1b", "gcp/europe-west4-a"];

fn tenant(n: u8) -> TenantId {
    TenantId::from_bytes([n; 32])
}

/// Returns a record as a node writes it for a release.
fn record(n: u64) -> AuditRecord {
    let (node, mut request) = (NodeId::from_bytes([1; 32]), [0; 16]);
    request[..8].copy_from_slice(&n.to_be_bytes());
    let instance = n.wrapping_mul(7919) % INSTANCES;
    let outcome = if n.is_multiple_of(50) { Outcome::Refused } else { Outcome::Allowed };
    let mut record =
        AuditRecord::new(AuditKind::Release, outcome, WallTime(n * 1000), node, RequestId::from_bytes(request));
    let key = |n: u64| [n.to_be_bytes(); 4].concat().try_into().expect("32 bytes");
    record.tenant = Some(tenant(1 + (n % 2) as u8));
    record.instance = Some(format!("aws:123456789012:i-{instance:017x}"));
    record.zone = Some(ZONES[(instance % 3) as usize].to_owned());
    record.image = Some("ami-0123456789abcdef0".to_owned());
    record.launched_by = Some("deploy".to_owned());
    record.key = Some(KeyId::from_bytes(key(instance % 500)));
    record.reason = (outcome == Outcome::Refused).then(|| "no policy permits it".to_owned());
    record.custodians = vec![node; 3];
    record
}

fn fill(dir: &Path, records: impl Iterator<Item = AuditRecord>) {
    let log = AuditLog::open(dir, &Options { queue: 4096, ..Options::new(ID) }).expect("the log opens");
    let pending: Vec<Pending> = records.map(|record| log.enqueue(record.to_payload())).collect();
    for appended in pending {
        appended.wait().expect("appended");
    }
}

fn found(index: &Index, tenant: TenantId, query: &AuditQuery) -> Vec<u64> {
    let mut seqs = Vec::new();
    let wanted = IndexQuery { terms: terms_of(tenant, query), ..IndexQuery::default() };
    let found = index.find(&wanted, |stored| {
        seqs.push(stored.seq);
        ControlFlow::Continue(())
    });
    found.expect("what is found verifies");
    seqs
}

#[test]
fn the_index_finds_what_the_query_wants() {
    let dir = tempfile::tempdir().expect("a folder");
    fill(dir.path(), (1..=2000).map(record));
    let mut index = Index::new(dir.path(), ID, describe);
    index.update(false).expect("verifies");
    let first = record(1);
    let queries = [
        AuditQuery::default(),
        AuditQuery { instance: first.instance, ..AuditQuery::default() },
        AuditQuery { zone: first.zone.clone(), ..AuditQuery::default() },
        AuditQuery { zone: first.zone, outcome: Some(Outcome::Refused), ..AuditQuery::default() },
        AuditQuery { key: first.key, kind: Some(AuditKind::Release), ..AuditQuery::default() },
        AuditQuery { launcher: Some("somebody".to_owned()), ..AuditQuery::default() },
        AuditQuery { kind: Some(AuditKind::Start), ..AuditQuery::default() },
    ];
    for query in queries {
        for tenant in [tenant(1), tenant(2), tenant(3)] {
            let query = AuditQuery { tenant: Some(tenant), ..query.clone() };
            let expected: Vec<u64> = (1..=2000).filter(|n| query.wants(&record(*n))).collect();
            assert_eq!(found(&index, tenant, &query), expected, "{query:?}");
        }
    }
}

/// Returns a tenant with a keyring in each of two namespaces, and a key in the first keyring.
fn two_teams(namespaces: [NamespaceId; 2], keyrings: [KeyringId; 2], key: KeyId) -> Arc<TenantView> {
    let mut state = TenantState::empty(tenant(1), MeshId::from_bytes([1; 32]), "acme".to_owned(), 1);
    for (namespace, keyring) in namespaces.into_iter().zip(keyrings) {
        state.namespaces.insert(namespace, Namespace { parent: None, names: BTreeSet::new() });
        let ring = Keyring {
            namespace,
            names: BTreeSet::new(),
            root: RootId::from_bytes([1; 32]),
            first_root: None,
            class: CustodyClass::Quorum,
            creator: PrincipalId::from_bytes([1; 32]),
            generations: Vec::new(),
        };
        state.keyrings.insert(keyring, ring);
    }
    let of_first = Key {
        is_reserved: false,
        keyring: keyrings[0],
        names: Box::default(),
        versions: Vec::new(),
        state: KeyState::Active,
        erase_after: None,
        attributes: None,
        earlier_attributes: None,
        tenure: None,
        owner: None,
    };
    state.put_key(key, Some(of_first));
    let state = Arc::new(DocumentState::Tenant(state));
    Arc::new(TenantView::build(&state, None, Ciphertexts::default(), &mut BTreeMap::new()).expect("a tenant"))
}

#[test]
fn a_reader_of_one_namespace_gets_only_its_records_on_full_pages() {
    let namespaces = [1, 2].map(|n| NamespaceId::from_bytes([n; 32]));
    let keyrings = [3, 4].map(|n| KeyringId::from_bytes([n; 32]));
    let (key, unknown) = (KeyId::from_bytes([5; 32]), KeyId::from_bytes([6; 32]));
    let view = two_teams(namespaces, keyrings, key);
    let about = |n: u64| {
        let (kind, outcome, keyring, key) = match n % 100 {
            0 => (AuditKind::Release, Outcome::Allowed, Some(keyrings[0]), Some(key)),
            1 => (AuditKind::Release, Outcome::Refused, None, Some(key)),
            2 => (AuditKind::Release, Outcome::Refused, None, Some(unknown)),
            3 => (AuditKind::Enrolment, Outcome::Allowed, None, None),
            4 => (AuditKind::ShareRepair, Outcome::Allowed, None, None),
            _ => (AuditKind::LeaseOpened, Outcome::Allowed, Some(keyrings[1]), None),
        };
        AuditRecord { kind, outcome, keyring, key, tenant: Some(tenant(1)), ..record(n) }
    };
    // Together, there are more records than fit a page.
    let last = PAGE as u64 + 2000;
    let dir = tempfile::tempdir().expect("a folder");
    fill(dir.path(), (1..=last).map(about));
    let mut index = Index::new(dir.path(), ID, describe);
    let mut read = |scope: Scope, query: AuditQuery| {
        let query = AuditQuery { tenant: Some(tenant(1)), ..query };
        let readable = Readable::new(view.clone(), BTreeSet::from([scope]));
        let page = read_audit(NodeId::from_bytes([1; 32]), &mut index, tenant(1), &query, &readable);
        assert!(page.verified && page.head == last, "{:?}", page.broken);
        page.records.iter().map(|entry| entry.sequence).collect::<Vec<_>>()
    };
    let [dev, prod] = namespaces.map(Scope::Namespace);
    let of_dev: Vec<u64> = (1..=last).filter(|n| n % 100 < 2).collect();
    assert_eq!(read(dev, AuditQuery::default()), of_dev);
    assert_eq!(read(dev, AuditQuery { after: Some(of_dev[9]), ..AuditQuery::default() }), of_dev[10..]);
    assert!(read(dev, AuditQuery { after: of_dev.last().copied(), ..AuditQuery::default() }).is_empty());
    for query in [
        AuditQuery { keyring: Some(keyrings[1]), ..AuditQuery::default() },
        AuditQuery { key: Some(unknown), ..AuditQuery::default() },
        AuditQuery { kind: Some(AuditKind::Enrolment), ..AuditQuery::default() },
        AuditQuery { kind: Some(AuditKind::ShareRepair), ..AuditQuery::default() },
    ] {
        assert!(read(dev, query.clone()).is_empty(), "{query:?}");
        assert!(!read(Scope::Tenant, query).is_empty());
    }
    let mut of_prod = read(prod, AuditQuery::default());
    assert_eq!(of_prod.len(), PAGE);
    of_prod.extend(read(prod, AuditQuery { after: of_prod.last().copied(), ..AuditQuery::default() }));
    assert_eq!(of_prod, (1..=last).filter(|n| n % 100 > 4).collect::<Vec<_>>());
    assert_eq!(read(Scope::Tenant, AuditQuery::default()), (1..=PAGE as u64).collect::<Vec<_>>());
}

#[test]
fn windows_of_the_newest_requests_have_no_gaps() {
    // Concurrent requests reach the log in another order than their times.
    let shuffled = |n: u64| AuditRecord { time: WallTime((n ^ 6) * 10), ..record(n) };
    let dir = tempfile::tempdir().expect("a folder");
    fill(dir.path(), (1..=3500).map(shuffled));
    let mut index = Index::new(dir.path(), ID, describe);
    let state = TenantState::empty(tenant(1), MeshId::from_bytes([1; 32]), "acme".to_owned(), 1);
    let mut filter = newest::RequestFilter { zone: Some("eu-west".to_owned()), ..Default::default() };
    let (mut found, mut windows) = (Vec::new(), 0);
    loop {
        let window = newest::read_newest(&mut index, &state, &filter, &Readable::All);
        assert_eq!(window.broken, None);
        let times = window.requests.iter().flat_map(|(_, times)| times);
        found.extend(times.filter(|(time, _)| Some(*time) > window.complete_after).map(|(_, number)| *number));
        windows += 1;
        let Some(end) = window.complete_after else { break };
        filter.exact.until = Some(WallTime(end.0 + 1));
    }
    found.sort_unstable();
    let is_wanted = |record: AuditRecord| record.tenant == Some(tenant(1)) && record.zone.as_deref() != Some(ZONES[2]);
    assert_eq!(found, (1..=3500).filter(|n| is_wanted(record(*n))).collect::<Vec<_>>());
    assert!(windows > 1);
}

#[test]
fn only_refused_enrolments_are_among_the_newest_requests() {
    let enrolment = |outcome| AuditRecord { kind: AuditKind::Enrolment, outcome, tenant: Some(tenant(1)), ..record(1) };
    let dir = tempfile::tempdir().expect("a folder");
    fill(dir.path(), [Outcome::Allowed, Outcome::Refused].map(enrolment).into_iter());
    let state = TenantState::empty(tenant(1), MeshId::from_bytes([1; 32]), "acme".to_owned(), 1);
    let window =
        newest::read_newest(&mut Index::new(dir.path(), ID, describe), &state, &Default::default(), &Readable::All);
    assert!(matches!(&window.requests[..], [(one, _)] if one.is_enrolment && one.refusal.is_some()), "{window:?}");
}

#[test]
fn a_day_counts_each_request_once_and_forgets_earlier_hours() {
    // Each hour has 100 requests of the tenant, of which 4 are refused.
    let at = |n: u64| AuditRecord { time: WallTime(n * day::HOUR / 200), ..record(n) };
    let dir = tempfile::tempdir().expect("a folder");
    fill(dir.path(), (0..300).map(at));
    let (mut index, counters) = (Index::new(dir.path(), ID, describe), day::DayCounters::default());
    let mut count = |hour: u64| {
        let day = counters.count(&mut index, tenant(1), &Readable::All, WallTime(hour * day::HOUR));
        assert!(!day.is_partial);
        day.hours.iter().map(|(number, hour)| (*number, hour.allowed.total(), hour.refused.total())).collect::<Vec<_>>()
    };
    assert_eq!(count(1), [(0, 96, 4), (1, 48, 2)]);
    fill(dir.path(), (300..400).map(at));
    assert_eq!(count(23), [(0, 96, 4), (1, 96, 4)]);
    assert_eq!(count(24), [(1, 96, 4)]);
}

/// Prints figures for `docs/internals/measurements.md`: run it with `--nocapture` and RECORDS=10000000 in a release
/// build.
#[test]
fn how_long_queries_take() {
    let records: u64 = std::env::var("RECORDS").ok().and_then(|text| text.parse().ok()).unwrap_or(2_000);
    let dir = tempfile::tempdir().expect("a folder");
    fill(dir.path(), (1..=records).map(record));
    let begun = Instant::now();
    Records::open(dir.path(), ID, None).and_then(|mut records| records.verify()).expect("verifies");
    println!("{records} records verified in {:?}", begun.elapsed());
    let mut index = Index::new(dir.path(), ID, describe);
    let begun = Instant::now();
    index.update(false).expect("verifies");
    println!("indexed in {:?}", begun.elapsed());
    let mut index = Index::new(dir.path(), ID, describe);
    let begun = Instant::now();
    index.update(false).expect("verifies");
    println!("index taken up after a restart in {:?}", begun.elapsed());
    let mut times = Vec::new();
    let mut seen = 0;
    for n in 0..1001 {
        let asked = record(n * 31 + 1);
        let query = AuditQuery { instance: asked.instance, ..AuditQuery::default() };
        let begun = Instant::now();
        let page = read_audit(asked.node, &mut index, asked.tenant.expect("a tenant"), &query, &Readable::All);
        times.push(begun.elapsed());
        assert!(page.verified, "{:?}", page.broken);
        seen += page.records.len();
    }
    assert!(seen > 0);
    times.sort_unstable();
    println!("a query by instance: median {:?}, slowest of 1001 {:?}; {seen} records", times[500], times[1000]);
}

//! Tests of the usual zones, of the escaping of untrusted text in HTML, and golden files.

use keymesh_advisor::requests::Delivery;
use keymesh_wire::ids::{KeyId, PrincipalId, StatementId, TenantId};
use keymesh_wire::time::WallTime;

use super::access::{AccessEntries, AccessEntry, FormerAccess};
use super::changes::{Area, ChangeEntries, ChangeEntry, Endorsement};
use super::destroyed::{DestroyedEntries, DestroyedKey};
use super::html::{Event, Mark, Zone, render};
use super::instances::{InstanceEntries, InstanceEntry};
use super::keys::{KeyEntries, UnusedKey};
use super::request_log::Request;
use super::totals::{Total, Totals};
use super::unusual::{RefusedRequests, UnusualEntries, UnusualRelease, UsualZones};
use super::{Entries, Report, Section, TenantReport};
use crate::report::keys::{ErasedBy, ErasureReport};
use crate::testing::golden::assert_matches;

const DAY: u64 = 24 * 3_600_000;

fn request(day: u64, zone: &str) -> Request {
    Request {
        version: None,
        time: WallTime((100 + day) * DAY),
        instance: Some(format!("i-{zone}")),
        zone: Some(zone.to_owned()),
        launcher: None,
        key: Some(KeyId::from_bytes([1; 32])),
        client: None,
        pod: None,
        has_receipt: false,
        delivery: Delivery::Released,
        reason: None,
    }
}

#[test]
fn totals_do_not_grow_with_equal_requests() {
    let (mut totals, first) = (Totals::default(), request(1, "a"));
    let last = WallTime(first.time.0 + 49_999_000);
    for time in (first.time.0..=last.0).step_by(1000) {
        totals.add(Request { time: WallTime(time), ..first.clone() }, WallTime(0)).expect("it fits");
    }
    assert_eq!(
        Vec::from_iter(totals.groups().map(|(_, total)| *total)),
        [Total { count: 50_000, first: first.time, last }]
    );
    assert_eq!(totals.marks().map(|mark| mark.count).sum::<u64>(), 50_000);
    assert!(totals.marks().count() <= 10_000);
}

#[test]
fn a_new_zone_is_unusual_for_a_week() {
    let odd = |earlier: &[Request], requests: &[Request]| {
        let mut zones = UsualZones::default();
        earlier.iter().for_each(|request| zones.add_earlier(request));
        requests.iter().for_each(|request| zones.add(request));
        zones.odd
    };
    let requests = [request(0, "a"), request(1, "b"), request(2, "a"), request(7, "b"), request(9, "b")];
    let found = odd(&[], &requests);
    let (place, odd_one) = found.first_key_value().expect("zone b is new on day 1");
    assert_eq!((found.len(), place.1.as_str(), odd_one.releases), (1, "b", 2));
    assert_eq!(odd_one.usual, ["a"]);
    // The zone is usual if it was used before.
    assert!(odd(&[request(0, "a"), request(0, "b")], &requests).is_empty());
    let refused = Request { delivery: Delivery::Refused, ..request(3, "c") };
    assert_eq!(odd(&[], &[request(0, "a"), refused]).len(), 0);
    let failed = Request { delivery: Delivery::Failed, ..request(3, "c") };
    let releases: Vec<u64> = odd(&[], &[request(0, "a"), failed]).values().map(|odd| odd.releases).collect();
    assert_eq!(releases, [0], "parts of the key went to that zone");
}

#[test]
fn the_keys_of_clients_have_their_own_table() {
    let entry = |client: Option<&str>| {
        let (key, key_path) = key();
        let (instance, zone, client) = (instance(), "aws/a".to_owned(), client.map(str::to_owned));
        InstanceEntry {
            instance,
            zone,
            client,
            pod: None,
            key: Some(key),
            key_path,
            releases: 1,
            refused: 0,
            failed: 0,
            uncertain: 0,
            first: NOW,
            last: NOW,
        }
    };
    assert_eq!(InstanceEntries { instances: vec![entry(None)] }.sections().len(), 1);
    let both = InstanceEntries { instances: vec![entry(None), entry(Some("vcenter"))] }.sections();
    let seconds: Vec<&str> = both.iter().map(|section| section.rows[0][1].as_str()).collect();
    assert_eq!((both[0].rows.len(), seconds), (1, vec!["aws/a", "vcenter"]));

    let uncertain = InstanceEntries { instances: vec![InstanceEntry { uncertain: 7, ..entry(None) }] };
    let Section { columns, rows, .. } = uncertain.sections().remove(0);
    assert_eq!((columns[5], rows[0][5].as_str(), columns.len(), rows[0].len()), ("UNCERTAIN", "7", 8, 8));
    assert_eq!(uncertain.notes().len(), 1);
}

#[test]
fn a_page_loads_nothing_and_escapes_text() {
    let evil = "</td><script>alert(1)</script><img src=x onerror=alert(1)>\u{1b}[2J";
    let section = Section {
        title: "A table".to_owned(),
        columns: vec!["KEY"],
        rows: vec![vec![evil.to_owned()]; 6000],
        empty: "none",
    };
    let marks = vec![
        Mark { time: WallTime(5), event: Event::Released, count: 1 },
        Mark { time: WallTime(u64::MAX), event: Event::Refused, count: 1 },
    ];
    let report = Report { sections: vec![section], notes: vec![evil.to_owned()], marks, ..Report::default() };
    let page = render("Report", evil, &report, &[Zone::default()], (WallTime(0), WallTime(10)));
    for forbidden in ["<script", "<img", "http://", "https://", "url(", "@import", "\u{1b}"] {
        assert!(!page.contains(forbidden), "{forbidden}");
    }
    assert!(page.contains("&lt;script&gt;") && page.contains("default-src 'none'"));
    assert!(page.contains("1000 more"));
}

const NOW: WallTime = WallTime(1_790_000_000_000);

fn key() -> (KeyId, String) {
    (KeyId::from_bytes([7; 32]), "payments/disks/web".to_owned())
}

fn instance() -> String {
    "aws:123456789012:i-0abc".to_owned()
}

fn access() -> Report {
    let (key, key_path) = key();
    let entry = AccessEntry {
        key,
        key_path: key_path.clone(),
        instance: instance(),
        agent: PrincipalId::from_bytes([11; 32]),
        zone: "aws/eu-west-1a".into(),
        image: "ami-0abc".into(),
        launched_by: "deploy".into(),
        last_release: None,
        purpose: "volumes",
        clients: Vec::new(),
        must_renew: false,
    };
    let former = FormerAccess { key, key_path, instance: instance(), last_release: NOW };
    let entries = AccessEntries { access: vec![entry], former_access: vec![former], heirs: Vec::new() };
    let sections = entries.sections(false);
    Report { sections, entries: Entries { access: Some(entries), ..Entries::default() }, ..Report::default() }
}

fn instances() -> Report {
    let entry = InstanceEntry {
        instance: instance(),
        zone: "aws/eu-west-1a".into(),
        client: None,
        pod: None,
        key: None,
        key_path: "-".into(),
        releases: 0,
        refused: 2,
        failed: 0,
        uncertain: 0,
        first: NOW,
        last: NOW,
    };
    let entries = InstanceEntries { instances: vec![entry] };
    let sections = entries.sections();
    Report { sections, entries: Entries { instances: Some(entries), ..Entries::default() }, ..Report::default() }
}

fn keys() -> Report {
    let (key, key_path) = key();
    let unused = vec![UnusedKey { key, key_path, state: "active", made: None }];
    let entries = KeyEntries { unused_keys: unused, keys: 3, new_keys: 1, ending_keys: Vec::new() };
    let sections = entries.sections(NOW);
    Report { sections, entries: Entries { keys: Some(entries), ..Entries::default() }, ..Report::default() }
}

fn unusual() -> Report {
    let (key, key_path) = key();
    let release = UnusualRelease {
        key,
        key_path,
        zone: "gcp/a".into(),
        instance: instance(),
        releases: 1,
        first: NOW,
        last: NOW,
        usual_zones: vec!["aws/a".into(), "aws/b".into()],
    };
    let refused = RefusedRequests { instance: instance(), reason: "no policy permits it".into(), times: 2, last: NOW };
    let entries = UnusualEntries { unusual_releases: vec![release], refused: vec![refused] };
    let sections = entries.sections();
    Report { sections, entries: Entries { unusual: Some(entries), ..Entries::default() }, ..Report::default() }
}

fn changes() -> Report {
    let person = |number| PrincipalId::from_bytes([number; 32]);
    let change = ChangeEntry {
        step_of: None,
        statement: StatementId::from_bytes([5; 32]),
        time: NOW,
        area: Area::Right,
        kind: "add-admin",
        what: "add admin cal".into(),
        proposed_by: person(10),
        proposed_by_name: "ann".into(),
        endorsed_by: vec![Endorsement { person: person(11), name: "bob".into(), time: NOW }],
        state: "in effect".into(),
    };
    let entries = ChangeEntries { changes: vec![change] };
    let sections = entries.sections();
    Report { sections, entries: Entries { changes: Some(entries), ..Entries::default() }, ..Report::default() }
}

fn destroyed() -> Report {
    let (key, key_path) = key();
    let person = |number| PrincipalId::from_bytes([number; 32]);
    let confirmed = vec![ErasedBy { node: "n1".into(), time: NOW }];
    let destroyed = DestroyedKey {
        key,
        key_path,
        statement: StatementId::from_bytes([5; 32]),
        destroyed_by: person(10),
        destroyed_by_name: "ann".into(),
        time: WallTime(NOW.0 - DAY),
        endorsed_by: vec![Endorsement { person: person(11), name: "bob".into(), time: WallTime(NOW.0 - DAY) }],
        erase_after: Some(NOW),
        erasure: Some(ErasureReport { confirmed, missing: vec!["n2".into()] }),
    };
    let former_nodes = vec!["n9".into()];
    let entries = DestroyedEntries {
        destroyed_keys: vec![destroyed],
        ended_versions: Vec::new(),
        former_nodes,
        has_old_shares: false,
    };
    let (sections, notes) = (entries.sections(), entries.notes(NOW));
    Report { sections, notes, entries: Entries { destroyed: Some(entries), ..Entries::default() }, ..Report::default() }
}

#[test]
fn each_report_has_its_own_entries() {
    let of_tenant = |report, html| TenantReport {
        missing_logs: Vec::new(),
        tenant: TenantId::from_bytes([9; 32]),
        tenant_name: "acme".into(),
        since: WallTime(NOW.0 - DAY),
        until: None,
        made: NOW,
        complete: true,
        report,
        html,
        is_broken: false,
    };
    assert_matches("report-access", &of_tenant(access(), None));
    assert_matches("report-instances", &of_tenant(instances(), None));
    assert_matches("report-keys", &of_tenant(keys(), None));
    assert_matches("report-unusual", &of_tenant(unusual(), None));
    assert_matches("report-changes", &of_tenant(changes(), None));
    assert_matches("report-destroyed", &of_tenant(destroyed(), None));
    let mut all = access();
    [instances(), keys(), unusual(), changes()].into_iter().for_each(|part| all.add(part));
    all.notes.push("n3 does not answer".into());
    assert_matches("report-all", &of_tenant(all, Some("report.html".into())));
}

//! Tests of the months, and golden files.

use keymesh_mesh::state::Document;
use keymesh_wire::statement::CheckedStatement;

use super::*;
use crate::testing::document::{TestDocument, key_of};
use crate::testing::golden::assert_matches;

fn time(text: &str) -> WallTime {
    rfc3339::parse(text).expect("a time")
}

#[test]
fn a_report_begins_with_a_whole_month_and_ends_with_the_present_one() {
    let found = months(time("2026-11-30T23:59:59Z"), time("2027-01-01T00:00:00Z"));
    let names: Vec<&str> = found.iter().map(|month| month.name.as_str()).collect();
    assert_eq!(names, ["2026-11", "2026-12", "2027-01"]);
    assert_eq!((found[0].begin, found[0].end), (time("2026-11-01T00:00:00Z"), time("2026-12-01T00:00:00Z")));
    assert_eq!(found[1].end, found[2].begin);
    assert!(months(time("2027-02-01T00:00:00Z"), time("2027-01-31T00:00:00Z")).is_empty());
}

#[test]
fn requests_of_clients_are_counted_separately_and_only_releases_make_a_machine_active() {
    let request = |instance: &str, client: Option<&str>, delivery| Request {
        version: None,
        time: WallTime(0),
        instance: Some(instance.to_owned()),
        zone: None,
        launcher: None,
        key: None,
        client: client.map(str::to_owned),
        pod: None,
        has_receipt: false,
        delivery,
        reason: None,
    };
    let mut counts = RequestCounts::default();
    for request in [
        request("i-1", None, Delivery::Released),
        request("i-1", None, Delivery::Released),
        request("i-2", Some("vcenter"), Delivery::Released),
        request("i-3", None, Delivery::Refused),
        request("i-4", None, Delivery::Failed),
        request("i-5", None, Delivery::Uncertain),
    ] {
        counts.add(&request);
    }
    let RequestCounts { releases, client_requests, refused, uncertain, machines } = counts;
    assert_eq!((releases, client_requests, refused, uncertain, machines.len()), (2, 1, 1, 1, 2));
}

#[test]
fn machines_keys_and_data_are_those_at_the_end_of_a_month() {
    let holdings = Holdings {
        machines: vec![(WallTime(1), None), (WallTime(1), Some(WallTime(5)))],
        keys: vec![(WallTime(4), None)],
        stored: vec![(WallTime(0), 100), (WallTime(6), 10)],
    };
    assert_eq!(holdings.at(WallTime(3)), (2, 0, 100));
    assert_eq!(holdings.at(WallTime(6)), (1, 1, 100));
    assert_eq!(holdings.at(WallTime(7)), (1, 1, 110));
}

#[test]
fn nothing_is_stored_before_the_tenant_exists() {
    let tenant = TestDocument::tenant(1);
    let genesis = tenant.document.graph().entries()[0].statement.body().expect("a genesis");
    let genesis = CheckedStatement::sign(genesis, None, Vec::new(), WallTime(5), &key_of("ann")).expect("valid");
    let document = Document::begin(genesis).expect("a document");
    let of_a_keyring = BTreeMap::from([(BlobHash::of(b"ciphertext"), 100)]);
    let holdings = Holdings::of(&document, document.tenant().expect("a tenant"), &of_a_keyring);
    assert_eq!(holdings.at(WallTime(5)).2, 0);
    assert!(holdings.at(WallTime(6)).2 > 100);
}

#[test]
fn golden_files() {
    let month = |month: &str, releases, bytes| MonthlyUsage {
        month: month.to_owned(),
        releases,
        client_requests: 0,
        refused: 3,
        active_machines: 9,
        machines: 12,
        keys: 40,
        bytes,
    };
    let tenant = |id: u8, name: &str| TenantUsage {
        tenant: TenantId::from_bytes([id; 32]),
        tenant_name: name.to_owned(),
        months: vec![month("2026-08", 1200, 96_000), month("2026-09", 80, 20_000_000)],
    };
    let report = UsageReport {
        since: time("2026-08-01T00:00:00Z"),
        until: None,
        made: WallTime(1_790_000_000_000),
        complete: false,
        tenants: vec![tenant(9, "acme"), tenant(10, "umbrella")],
        notes: BTreeSet::from(["acme: n1 has archived 7 records, which are not included".to_owned()]),
        is_broken: false,
    };
    assert_matches("report-usage", &report);
}

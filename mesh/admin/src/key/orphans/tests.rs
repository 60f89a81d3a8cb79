use keymesh_documents::{NODES, who};
use keymesh_wire::api::{AuditEntry, AuditQuery};
use keymesh_wire::audit::{AuditKind, AuditRecord, Outcome};
use keymesh_wire::body::OwnerChange;
use keymesh_wire::ids::RequestId;

use super::*;
use crate::fleet::test_fleet::{TestFleet, day, member};
use crate::session::audit_log::{Gathered, Pages};

/// Returns the record of one custodian's part for a member.
fn part(key: KeyId, machine: &str, on: u64) -> AuditRecord {
    let request = RequestId::from_bytes([1; 16]);
    let record = AuditRecord::new(AuditKind::QuorumPartial, Outcome::Allowed, day(on), who("n1"), request);
    let facts = member(machine);
    AuditRecord {
        key: Some(key),
        asker: Some(who(machine)),
        instance: Some(facts.instance),
        launched_by: Some(facts.launched_by),
        ..record
    }
}

/// Returns the numbers of orphans and of kept keys, for owners that were gone on this day. All nodes have these records.
fn found(fleet: &TestFleet, records: &[AuditRecord], archived: Option<u64>, cutoff: u64) -> (usize, usize) {
    let (document, tenant) = (fleet.document(), fleet.state());
    let gather = |query: &AuditQuery| {
        let pages = tenant.nodes.keys().map(|node| {
            let wanted = records.iter().filter(|record| query.kind.is_none_or(|kind| kind == record.kind));
            let mut pages =
                Pages::of(*node, wanted.map(|record| AuditEntry { sequence: 1, record: record.clone() }).collect());
            pages.archived = archived;
            pages
        });
        Ok(Gathered::of(pages.collect()))
    };
    let log = RequestLog::collect(&tenant, WallTime(0), RequestFilter::default(), gather).expect("a log");
    let found = Orphans::of(&document, &tenant, &log, None, day(cutoff));
    (found.orphans.len(), found.kept.len())
}

#[test]
fn a_key_is_orphaned_only_after_the_last_vote_for_its_owner_has_ended() {
    let mut fleet = TestFleet::new();
    let own = [part(fleet.join("i-1"), "i-1", 0)];
    fleet.continue_on(100);
    assert_eq!([9, 10].map(|cutoff| found(&fleet, &own, None, cutoff)), [(0, 0), (1, 0)]);
    fleet.vote("i-1", &NODES[..1]);
    assert_eq!(found(&fleet, &own, None, 10), (0, 0));
}

#[test]
fn a_revocation_counts_from_its_confirmation_until_it_is_lifted() {
    for subject in [Subject::Instance(member("i-1").instance), Subject::Agent(who("i-1")), Subject::Fleet("web".into())]
    {
        let mut fleet = TestFleet::new();
        fleet.join("i-1");
        let revocation = fleet.revoke(subject);
        fleet.continue_on(3);
        assert_eq!(found(&fleet, &[], None, 4), (0, 0));
        NODES.iter().for_each(|node| _ = fleet.builder.sign(node, &Body::Witness(vec![revocation])));
        assert_eq!([2, 4].map(|cutoff| found(&fleet, &[], None, cutoff)), [(0, 0), (1, 0)]);
        fleet.decide(&Body::Lift(vec![revocation]));
        assert_eq!(found(&fleet, &[], None, 4), (0, 0));
    }
}

#[test]
fn every_doubt_keeps_the_key() {
    let mut fleet = TestFleet::new();
    let key = fleet.join("i-1");
    let own = part(key, "i-1", 1);
    let doubts = [
        part(key, "i-2", 1),
        AuditRecord { launched_by: Some("ci".into()), ..own.clone() },
        AuditRecord { client: Some("db".into()), ..own.clone() },
        AuditRecord { outcome: Outcome::Refused, time: day(50), ..own.clone() },
        AuditRecord { outcome: Outcome::Refused, ..part(KeyId::from_bytes([9; 32]), "i-1", 50) },
    ];
    for record in doubts {
        assert_eq!(found(&fleet, std::slice::from_ref(&record), None, 20), (0, 1), "{record:?}");
    }
    fleet.continue_on(30);
    fleet.decide(&Body::SetOwner(OwnerChange { key, owner: Some(Owner::of(&member("i-2"))) }));
    assert_eq!(found(&fleet, &[], None, 40), (0, 0), "its owner has not enrolled yet");
    fleet.decide(&Body::SetOwner(OwnerChange { key, owner: None }));
    fleet.decide(&Body::SetOwner(OwnerChange { key, owner: Some(Owner::of(&member("i-1"))) }));
    assert_eq!([20, 40].map(|cutoff| found(&fleet, &[], None, cutoff)), [(0, 1), (1, 0)]);
    assert_eq!(found(&fleet, &[own], Some(7), 40), (0, 1), "archived records");
    fleet.decide(&Body::DisplaceNode(who("n5")));
    assert_eq!(found(&fleet, &[], None, 40), (0, 1), "the log of a former node");
}

#[test]
fn the_document_shows_who_used_a_new_key_after_logs_are_gone() {
    let mut fleet = TestFleet::new();
    let key = fleet.join("i-1");
    fleet.decide(&Body::DisplaceNode(who("n5")));
    assert_eq!(found(&fleet, &[], Some(7), 20), (1, 0));
    fleet.builder.sign("n1", &Body::ReportUse(key));
    assert_eq!(found(&fleet, &[], Some(7), 20), (0, 1));
}

#[test]
fn only_releases_after_a_move_keep_a_key_for_its_former_owner() {
    let mut fleet = TestFleet::new();
    let key = fleet.join("i-1");
    fleet.join("i-2");
    fleet.continue_on(3);
    fleet.decide(&Body::SetOwner(OwnerChange { key, owner: Some(Owner::of(&member("i-2"))) }));
    assert_eq!([1, 5].map(|on| found(&fleet, &[part(key, "i-1", on)], Some(7), 40)), [(2, 0), (1, 1)]);
}

#[test]
fn a_volume_counts_as_open_between_the_daily_records_of_its_ended_owner() {
    let mut fleet = TestFleet::new();
    let refused = [AuditRecord { outcome: Outcome::Refused, ..part(fleet.join("i-1"), "i-1", 20) }];
    assert_eq!([21, 22].map(|cutoff| found(&fleet, &refused, None, cutoff)), [(0, 1), (1, 0)]);
}

#[test]
fn one_change_has_only_the_oldest_orphans() {
    let orphan = |number: usize| Orphan {
        key: KeyId::from_bytes([1; 32]),
        keyring: KeyringId::from_bytes([1; 32]),
        path: String::new(),
        owner: Owner::of(&member("i-1")),
        gone_since: day(number as u64),
        kept_because: None,
    };
    let found = Orphans::limited((0..MAX_KEYS + 3).rev().map(orphan).collect());
    assert_eq!((found.orphans.len(), found.remaining, found.orphans[0].gone_since), (MAX_KEYS, 3, day(0)));
    let kept = Orphans::limited(vec![Orphan { kept_because: Some("it is new".into()), ..orphan(0) }]);
    assert!(kept.describe("").contains("may still be needed"));
}

use std::path::Path;

use keymesh_advisor::news::Event::{Decision, Proposal, Revocation, Void};
use keymesh_wire::body::{Body, ChangeProposal, NewPolicy, Scope, Step};

use super::journal::{Destination, MAX_QUEUED};
use super::*;
use crate::error::ErrorKind;
use crate::testing::document::{TestDocument, key_of};
use crate::testing::reports::{answering, silent};

const TENANT: TenantId = TenantId::from_bytes([1; 32]);

fn start(dir: &Path) -> Watcher {
    let journal = Journal::open(&dir.join("state"), TENANT, vec![Destination::Output, Destination::Webhook]);
    let (place, heads, problems, last_round) = Default::default();
    Watcher { journal: journal.expect("a journal"), tenant: TENANT, place, heads, problems, last_round }
}

fn take(watcher: &mut Watcher, to: Destination) -> Vec<Event> {
    let events = watcher.journal.undelivered(to).expect("saved").to_vec();
    watcher.journal.note_delivered(to, events.len()).expect("saved");
    events
}

/// Starts a watcher, and returns what it prints about a document.
fn look(dir: &Path, document: &Document) -> Vec<Kind> {
    let mut watcher = start(dir);
    watcher.add_news((document, &Names::default()), None, WallTime(0));
    take(&mut watcher, Destination::Output).iter().map(|event| event.event).collect()
}

#[test]
fn each_change_is_told_once_and_waits_for_a_destination_that_is_down() {
    let (dir, mut tenant) = (tempfile::tempdir().expect("a directory"), TestDocument::tenant(2));
    let (dir, cem) = (dir.path(), key_of("cem").principal());
    tenant.make_block();
    let withdrawn = tenant.sign("ann", &Body::SetEndorsements(3));
    assert_eq!(look(dir, &tenant.document), [Kind::Change(Proposal)], "the genesis is history");
    assert_eq!(look(dir, &tenant.document), []);

    tenant.sign("ann", &Body::Withdraw(withdrawn));
    // The time that an author claims hides nothing.
    let removal = tenant.sign_at("ann", 0, &Body::RemoveAdmin(cem));
    assert_eq!(look(dir, &tenant.document), [Void, Proposal].map(Kind::Change));
    let behind = tenant.document.clone();
    tenant.sign("bob", &Body::Endorse(removal));
    assert_eq!(look(dir, &tenant.document), [Kind::Change(Revocation)]);
    assert_eq!([look(dir, &behind), look(dir, &tenant.document)], [[], []]);

    let missed = take(&mut start(dir), Destination::Webhook);
    assert_eq!(Vec::from_iter(missed.iter().map(|event| event.sequence)), [1, 2, 3, 4]);
    let change = missed[3].change.as_ref().expect("a change");
    assert_eq!(
        (&change.subjects[..], &change.endorsed_by[..]),
        (&[cem.to_string()][..], &[key_of("bob").principal()][..])
    );
}

#[test]
fn a_change_with_steps_is_one_event_with_their_kinds() {
    let (dir, mut tenant) = (tempfile::tempdir().expect("a directory"), TestDocument::tenant(2));
    let adoption = tenant.sign("ann", &Body::AdoptLevel(keymesh_wire::suite::LEVEL));
    tenant.sign("bob", &Body::Endorse(adoption));
    tenant.make_block();
    look(dir.path(), &tenant.document);
    let block = tenant.document.blocks().last().expect("a block").proposal;
    let policy = Body::SetPolicy(NewPolicy { scope: Scope::Tenant, text: String::new() });
    let step = tenant.sign_after("ann", &[tenant.heads(), vec![block]].concat(), &Body::Step(Step::new(block, policy)));
    let change = tenant.sign("ann", &Body::ProposeChange(ChangeProposal::new(step, None)));
    assert_eq!(look(dir.path(), &tenant.document), [Kind::Change(Proposal)]);
    tenant.sign("bob", &Body::Endorse(change));
    assert_eq!(look(dir.path(), &tenant.document), [], "it waits for a block");
    tenant.make_block();
    assert_eq!(look(dir.path(), &tenant.document), [Kind::Change(Decision)]);
    let told = take(&mut start(dir.path()), Destination::Webhook).pop().and_then(|event| event.change).expect("told");
    assert_eq!((told.kinds, told.endorsed_by), (["set-policy".to_owned()].into(), vec![key_of("bob").principal()]));
}

#[test]
fn a_full_journal_delays_changes_and_has_one_user() {
    let (dir, mut tenant) = (tempfile::tempdir().expect("a directory"), TestDocument::tenant(2));
    look(dir.path(), &tenant.document);
    let mut watcher = start(dir.path());
    let second = Journal::open(&dir.path().join("state"), TENANT, Vec::new());
    assert_eq!(second.expect_err("in use").kind, ErrorKind::Usage);
    (0..MAX_QUEUED).for_each(|_| watcher.journal.add(Event::new(Kind::Start, "", String::new()), WallTime(0)));
    tenant.sign("ann", &Body::SuspendAdmin(key_of("cem").principal()));
    watcher.add_news((&tenant.document, &Names::default()), None, WallTime(0));
    assert_eq!([Destination::Output, Destination::Webhook].map(|to| take(&mut watcher, to).len()), [MAX_QUEUED; 2]);
    drop(watcher);
    assert_eq!(look(dir.path(), &tenant.document), [Kind::Change(Revocation)]);
}

#[test]
fn a_condition_ends_only_if_it_was_checked() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut watcher = start(dir.path());
    // Runs two rounds, with this condition of n2.
    let mut rounds = |node: Option<_>, what: [Option<&str>; 2]| {
        let mut status = node.map(|node| {
            let (documents, pending_revocations, drills, unread, removed_nodes, notes) = Default::default();
            let (warnings, conditions, machines_get_keys, answer) = Default::default();
            let (mesh, nodes, name) = (keymesh_wire::ids::MeshId::from_bytes([1; 32]), vec![node], Some("demo".into()));
            MeshStatus {
                mesh,
                nodes,
                documents,
                pending_revocations,
                drills,
                unread,
                removed_nodes,
                notes,
                warnings,
                conditions,
                machines_get_keys,
                answer,
                name,
            }
        });
        for what in what {
            if let Some(status) = &mut status {
                let (code, severity, remedy) = Default::default();
                let report = what.map(|what| ConditionReport {
                    code,
                    severity,
                    subject: "n2".into(),
                    what: what.into(),
                    remedy,
                });
                status.conditions = Vec::from_iter(report);
            }
            watcher.add_conditions(status.as_ref(), WallTime(0));
        }
        Vec::from_iter(take(&mut watcher, Destination::Output).iter().map(|event| event.event))
    };
    let up = || Some(answering(2, "aa", vec![]));
    assert_eq!(rounds(up(), [None, None]), []);
    assert_eq!(rounds(up(), [Some("brief"), None]), []);
    assert_eq!(rounds(up(), [Some("n3 lacks 1 key"), Some("n3 lacks 5 keys")]), [Kind::Condition]);
    assert_eq!(rounds(up(), [Some("n4 lacks 5 keys"); 2]), [Kind::Condition]);
    assert_eq!([rounds(None, [None, None]), rounds(Some(silent(2)), [None, None])], [[], []]);
    assert_eq!(rounds(up(), [None, None]), [Kind::ConditionEnded]);
}

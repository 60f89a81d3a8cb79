//! Tests of the rules of level 7 that make the safe set-up the default.

use keymesh_wire::body::*;
use keymesh_wire::ids::{BlobHash, RootId};
use keymesh_wire::receipt::NewUse;
use keymesh_wire::suite::Level;
use keymesh_wire::time::{Millis, WallTime};

use super::approvals::raise_level_to;
use super::blocks::{agree_on_block, now, with_first_block};
use super::document_builder::*;
use super::levels::agree_on_level;
use crate::state::tenant::{BackupDuty, BackupGap, Unrecoverable};

const BOTH: [&str; 2] = ["ann", "bob"];

/// Returns a tenant that needs two endorsements, and whose next block is the third.
fn at_level(level: u16) -> DocumentBuilder {
    let mut builder = with_first_block(2);
    raise_level_to(&mut builder, 2, Level(level));
    builder
}

fn requirement() -> Body {
    let required = serde_json::json!({ "committee": 0, "name": "safe", "recipient": BlobHash::of(b"card") });
    Body::RequireBackup(serde_json::from_value(required).expect("valid"))
}

#[test]
fn keys_wait_from_level_7_on_unless_the_tenant_is_disposable() {
    let waits = |builder: &DocumentBuilder| {
        [Some(NewUse::Slot), Some(NewUse::Service), None].map(|new| now(builder).awaits_backup_for(new, WallTime(0)))
    };
    let mut earlier = at_level(6);
    assert_eq!(waits(&earlier), [false; 3]);
    earlier.propose_and_endorse(&BOTH, &requirement());
    agree_on_block(&mut earlier, 3);
    assert_eq!(waits(&earlier), [true, false, false], "services start as with 0.5.0");

    let mut builder = at_level(7);
    assert_eq!(waits(&builder), [true, true, false]);
    let namespace = builder.namespace("ann", None, "pay");
    let keyring = builder.keyring("ann", namespace, "disks");
    let gap = BackupDuty::Impossible(BackupGap::Holders(Unrecoverable::NoHolders));
    assert_eq!(now(&builder).backup_duty_in(&who("n1"), &keyring, None), gap);
    let proposal = builder.sign("ann", &Body::RequireBackup(None));
    agree_on_block(&mut builder, 3);
    assert_eq!(waits(&builder), [true, true, false], "one admin is too few");
    builder.endorse("bob", proposal);
    agree_on_block(&mut builder, 4);
    assert_eq!(waits(&builder), [false; 3]);
}

#[test]
fn a_waiver_needs_endorsements_but_no_block_and_lasts_at_most_a_day() {
    let mut builder = at_level(7);
    let proposal = builder.sign("ann", &Body::WaiveBackup(Some(WallTime(u64::MAX))));
    let signed = builder.statements().last().expect("a statement").time();
    let waits = |builder: &DocumentBuilder| {
        [0, 24].map(|hours| now(builder).awaits_backups(signed.plus(Millis::seconds(hours * 3600))))
    };
    assert_eq!(waits(&builder), [true; 2]);
    builder.endorse("bob", proposal);
    assert_eq!(waits(&builder), [false, true]);
    builder.sign("cem", &Body::WaiveBackup(None));
    assert_eq!(waits(&builder), [true; 2]);
}

#[test]
fn only_the_founder_chooses_settings_alone_and_none_that_admins_have_decided() {
    let found = |author: &str| {
        let mut builder = DocumentBuilder::tenant(&["ann", "bob", "cem"], 2);
        let adoption = builder.sign("ann", &Body::AdoptLevel(Level(7)));
        for setting in [Body::RequireBackup(None), Body::UseMasks(MaskScope::All), Body::SetEndorsements(1)] {
            builder.sign_after(author, &[adoption], &setting);
        }
        builder.root(&BOTH, 3, 1);
        agree_on_block(&mut builder, 1);
        agree_on_level(&mut builder, 2, Level(7));
        (builder, adoption)
    };
    let settings = |builder: &DocumentBuilder| {
        let state = now(builder);
        (state.is_disposable, state.masks.scope, state.endorsements)
    };
    assert_eq!(settings(&found("bob").0), (false, None, 2));
    let (mut builder, adoption) = found("ann");
    assert_eq!(settings(&builder), (true, Some(MaskScope::All), 2));

    builder.propose_and_endorse(&BOTH, &requirement());
    builder.sign_after("ann", &[adoption], &Body::RequireBackup(None));
    agree_on_block(&mut builder, 3);
    assert!(now(&builder).needs_backups());
}

#[test]
fn holders_and_a_replacement_can_name_a_proposed_root_and_wait_for_it() {
    for level in [6, 7] {
        let mut builder = at_level(level);
        let old = now(&builder).live_root().expect("a root").id;
        let committee = CommitteeSpec { members: NODES.map(who).to_vec(), threshold: 4, faults: 1 };
        let proposal = builder.sign("ann", &Body::ProposeRoot(RootSpec::from(vec![committee])));
        let by = RootId::from(proposal);
        let holder = |name: &str| Holder {
            name: name.into(),
            sealing: *who(name).as_bytes(),
            key: vec![1],
            hybrid: None,
            card: None,
        };
        let holders = HolderSet { root: by, threshold: 2, holders: vec![holder("dan"), holder("eve")] };
        for decision in [Body::NameHolders(holders), Body::ReplaceRoot(RootReplacement { root: old, by })] {
            builder.propose_and_endorse(&BOTH, &decision);
        }
        let effects =
            |builder: &DocumentBuilder| (now(builder).roots[&old].replaced_by, now(builder).recovery_sets.len());
        agree_on_block(&mut builder, 3);
        assert_eq!(effects(&builder), (None, 0));
        builder.endorse("bob", proposal);
        agree_on_block(&mut builder, 4);
        assert_eq!(effects(&builder), if level == 7 { (Some(by), 1) } else { (None, 0) });
    }
}

#[test]
fn a_majority_turns_the_mark_of_an_admin_who_stays_into_a_suspension() {
    for (level, expected) in [(6, KeyState::Compromised), (7, KeyState::Suspended)] {
        let mut builder = at_level(level);
        let namespace = builder.namespace("ann", None, "pay");
        let keyring = builder.keyring("ann", namespace, "disks");
        let key = builder.key("ann", keyring, "db");
        let mark = builder.sign(
            "cem",
            &Body::SetKeyState(KeyStateChange { key, keyring, state: KeyState::Compromised, is_unused: false }),
        );
        let proposal = builder.sign("ann", &Body::UndoDeactivations(Deactivations::new(who("cem"), vec![mark])));
        agree_on_block(&mut builder, 3);
        assert_eq!(now(&builder).keys[&key].state, KeyState::Compromised);
        builder.endorse("bob", proposal);
        agree_on_block(&mut builder, 4);
        assert_eq!(now(&builder).keys[&key].state, expected);
    }
}

//! Tests of I11: lost custodians and restores undo nothing that keys depend on.

use std::collections::BTreeSet;

use keymesh_wire::body::*;
use keymesh_wire::ids::{KeyId, KeyringId, NodeId, RootId, StatementId};
use keymesh_wire::suite::Level;
use keymesh_wire::time::WallTime;

use super::approvals::raise_level_to;
use super::blocks::{agree_on_block, document, now};
use super::document_builder::*;
use super::rosters::agree;
use super::sharing::{Epochs, spec};
use crate::state::TenantState;
use crate::state::document::RestoreRules;
use crate::state::tenant::DESTROY_DELAY;

const ADMINS: [&str; 2] = ["ann", "bob"];
const FIRST_THREE: [&str; 3] = ["n1", "n2", "n3"];

/// A tenant with a root of 3 of 5, and one key.
struct Tenant {
    epochs: Epochs,
    keyring: KeyringId,
    key: KeyId,
}

fn ids(nodes: &[&str]) -> BTreeSet<NodeId> {
    nodes.iter().map(|node| who(node)).collect()
}

impl Tenant {
    fn at(level: u16) -> Self {
        let mut builder = DocumentBuilder::tenant(&["ann", "bob", "cem"], 1);
        let root = builder.root(&ADMINS, 3, 1);
        let namespace = builder.namespace("ann", None, "dev");
        let keyring = keyring_id(&builder.document(), &who("ann"), &nonce("disks"));
        let new =
            NewKeyring { nonce: nonce("disks"), namespace, name: "disks".into(), root, class: CustodyClass::Quorum };
        builder.sign("ann", &Body::CreateKeyring(new));
        let key = builder.key("ann", keyring, "db");
        agree_on_block(&mut builder, 1);
        raise_level_to(&mut builder, 2, Level(level));
        Self { epochs: Epochs { builder, root }, keyring, key }
    }

    fn builder(&mut self) -> &mut DocumentBuilder {
        &mut self.epochs.builder
    }

    fn state(&self) -> TenantState {
        now(&self.epochs.builder)
    }

    fn epoch(&self) -> u32 {
        self.state().roots[&self.epochs.root].committees[0].epoch
    }

    fn has_enrolled(&self, instance: &str) -> bool {
        self.state().enrolments.get(instance).is_some_and(|votes| votes.holder().is_some())
    }

    /// Lets these nodes vote for the next block. Returns true if they were enough.
    fn block(&mut self, voters: &[&str]) -> bool {
        let number = self.state().block + 1;
        agree(self.builder(), number, voters);
        self.state().block == number
    }

    /// Lets two admins agree on a decision, and these nodes confirm it.
    fn decide(&mut self, body: &Body, voters: &[&str]) -> StatementId {
        let (decision, _) = self.builder().propose_and_endorse(&ADMINS, body);
        assert!(self.block(voters), "{voters:?} cannot confirm {}", body.kind());
        decision
    }

    fn lose(&mut self, lost: &[&str], voters: &[&str]) {
        self.decide(&Body::DeclareLost(ids(lost).into_iter().collect()), voters);
    }

    fn enrol(&mut self, instance: &str, voters: &[&str]) {
        for voter in voters {
            self.builder().sign(voter, &vote(instance, instance));
        }
    }

    /// Loses n4 and n5, enrols a machine with the three others, and gives the root to these.
    fn shrink(&mut self) {
        self.decide(&Body::AcceptProvider(placement("n1").provider), &NODES);
        self.lose(&["n4", "n5"], &FIRST_THREE);
        self.enrol("i-1", &FIRST_THREE);
        let change = self.epochs.reshare(&ADMINS, 1, spec(&FIRST_THREE, 2, 1));
        assert!(self.block(&FIRST_THREE));
        let transcript = self.epochs.transcript("n1", 1, change, "shrunk");
        self.epochs.commit(&FIRST_THREE, 1, 0, &transcript);
        assert!(self.block(&FIRST_THREE));
        assert_eq!(self.epoch(), 1);
    }

    /// Continues on `node` with all statements so far.
    fn restore(&mut self, node: &str, rules: RestoreRules) -> StatementId {
        let restore = document(self.builder()).restore_on(&ids(&[node]), rules).expect("its rights are final");
        let block = restore.block;
        self.builder().sign("ann", &Body::PlaceNode(placement(node)));
        self.decide(&Body::Restore(restore), &[node]);
        block
    }

    fn destruction(&self) -> Body {
        Body::SetKeyState(KeyStateChange {
            key: self.key,
            keyring: self.keyring,
            state: KeyState::Destroyed,
            is_unused: false,
        })
    }

    fn key_state(&self) -> (KeyState, bool) {
        let key = &self.state().keys[&self.key];
        (key.state, key.erase_after.is_some())
    }

    /// Replaces the root by one on n1 to n3, and retires it. The key still needs it.
    fn retire(&mut self) {
        self.decide(&Body::AcceptProvider(placement("n1").provider), &NODES);
        let new = RootSpec { committees: vec![spec(&FIRST_THREE, 2, 0)], hardware: Vec::new() };
        let (root, by) = (self.epochs.root, RootId::from(self.decide(&Body::ProposeRoot(new), &NODES)));
        for node in FIRST_THREE {
            self.builder().sign(node, &attest_root(by, "other"));
        }
        self.decide(&Body::ReplaceRoot(RootReplacement { root, by }), &NODES);
        self.decide(&Body::RetireRoot(RootRetirement { root, ends_versions: false }), &NODES);
    }

    fn rules_for_restore(&self) -> RestoreRules {
        let time = self.epochs.builder.statements().last().map_or(WallTime(0), |last| last.time());
        document(&self.epochs.builder).rules_for_restore(time)
    }
}

#[test]
fn a_second_loss_undoes_no_block_epoch_or_enrolment() {
    let mut tenant = Tenant::at(5);
    tenant.shrink();
    tenant.lose(&["n3"], &["n1", "n2"]);
    assert_eq!((tenant.epoch(), tenant.has_enrolled("i-1")), (1, true));
    assert!(tenant.block(&["n1", "n2"]) && !tenant.state().has_undone_decisions);
}

#[test]
fn an_upgrade_repairs_a_tenant_whose_voters_have_no_quorum() {
    let mut tenant = Tenant::at(4);
    tenant.shrink();
    assert!(!tenant.state().has_undone_decisions);
    assert!(document(tenant.builder()).authority().losses_undo_decisions(&ids(&["n3"])));
    tenant.lose(&["n3"], &["n1", "n2"]);
    assert_eq!((tenant.epoch(), tenant.state().has_undone_decisions), (0, true), "as released nodes compute it");
    let adoption = tenant.builder().sign("ann", &Body::AdoptLevel(Level(5)));
    assert_eq!(document(tenant.builder()).voters()[0].members.len(), 5, "one of three admins changes no voters");
    tenant.builder().endorse("bob", adoption);
    assert!(tenant.block(&["n1", "n2"]));
    let number = tenant.state().block + 1;
    let word = |act| Body::Block(BlockStatement { number, act });
    let block = tenant.builder().sign("n1", &word(BlockMessage::Raise { ballot: 0, level: Level(5) }));
    for voter in ["n1", "n2"] {
        tenant.builder().sign(voter, &word(BlockMessage::Commit { ballot: 0, block }));
    }
    assert_eq!((tenant.epoch(), tenant.has_enrolled("i-1")), (1, true));
    assert!(tenant.block(&["n1", "n2"]) && !tenant.state().has_undone_decisions);
}

#[test]
fn a_restore_keeps_an_epoch_of_the_remaining_custodians() {
    for (level, rules, epoch) in
        [(5, RestoreRules::Present, 1), (4, RestoreRules::Newest, 1), (4, RestoreRules::Present, 0)]
    {
        let mut tenant = Tenant::at(level);
        tenant.shrink();
        assert_eq!(tenant.rules_for_restore() == RestoreRules::Newest, level == 4);
        tenant.restore("r1", rules);
        assert_eq!((tenant.epoch(), tenant.has_enrolled("i-1")), (epoch, epoch == 1), "level {level}, {rules:?}");
    }
}

#[test]
fn a_restore_keeps_the_level_if_that_loses_nothing() {
    let mut tenant = Tenant::at(4);
    tenant.enrol("i-1", &NODES);
    assert_eq!(tenant.rules_for_restore(), RestoreRules::Newest, "the votes are in no block");
    assert!(tenant.block(&NODES));
    assert_eq!(tenant.rules_for_restore(), RestoreRules::Present);
    tenant.restore("r1", RestoreRules::Present);
    assert_eq!((tenant.state().level, tenant.has_enrolled("i-1")), (Some(Level(4)), true));
}

#[test]
fn exactly_the_statements_in_the_backup_keep_counting() {
    let mut tenant = Tenant::at(5);
    tenant.enrol("i-1", &NODES);
    let backup = document(tenant.builder());
    let restore = backup.restore_on(&ids(&["r1"]), RestoreRules::Present).expect("its rights are final");
    tenant.enrol("i-2", &NODES);
    tenant.builder().sign("ann", &Body::PlaceNode(placement("r1")));
    tenant.decide(&Body::Restore(restore), &["r1"]);
    assert_eq!((tenant.has_enrolled("i-1"), tenant.has_enrolled("i-2")), (true, false));
    let expected = backup.after_restore(RestoreRules::Present, tenant.state().last_block).expect("a restore");
    assert_eq!(expected.tenant().expect("a tenant").enrolments, tenant.state().enrolments);
}

#[test]
fn thieves_of_replaced_nodes_cannot_certify_an_epoch_again() {
    let mut tenant = Tenant::at(5);
    let change = tenant.epochs.refresh("ann", 1);
    let transcript = tenant.epochs.transcript("n1", 1, change, "fresh");
    tenant.epochs.commit(&NODES, 1, 0, &transcript);
    tenant.restore("r1", RestoreRules::Present);
    let other = tenant.epochs.transcript("n1", 1, change, "other");
    tenant.epochs.commit(&NODES, 1, 1, &other);
    assert_eq!(tenant.epoch(), 1);
}

#[test]
fn a_retired_root_survives_its_custodians_until_an_honest_one_erased_it() {
    for (erased, is_live) in [(&[][..], true), (&["n1"], true), (&["n1", "n2"], false)] {
        let mut tenant = Tenant::at(5);
        tenant.retire();
        let sharing = tenant.epochs.sharing(0);
        for custodian in erased {
            tenant.builder().sign(custodian, &Body::Sharing(EpochStatement { sharing, act: EpochMessage::Erase }));
        }
        tenant.restore("r1", RestoreRules::Present);
        assert_eq!(tenant.state().roots[&sharing.root].live, is_live, "erased by {erased:?}");
    }
}

#[test]
fn a_destruction_that_waited_in_the_backup_only_suspends_the_key() {
    let mut tenant = Tenant::at(5);
    let destruction = tenant.decide(&tenant.destruction(), &NODES);
    assert_eq!(tenant.key_state(), (KeyState::Destroyed, true));
    assert!(tenant.state().revocable_blobs().contains(&version("db").ciphertext));
    tenant.builder().wait(DESTROY_DELAY);
    tenant.restore("r1", RestoreRules::Present);
    assert_eq!(tenant.key_state(), (KeyState::Suspended, false));
    tenant.restore("r2", RestoreRules::Present);
    assert_eq!(tenant.key_state(), (KeyState::Suspended, false), "a later backup has the same state");
    tenant.decide(&Body::Lift(vec![destruction]), &["r2"]);
    assert_eq!(tenant.key_state(), (KeyState::Active, false));
    tenant.decide(&tenant.destruction(), &["r2"]);
    assert_eq!(tenant.key_state(), (KeyState::Destroyed, true));
}

#[test]
fn a_key_that_was_erased_before_the_backup_stays_destroyed() {
    let mut tenant = Tenant::at(5);
    tenant.decide(&tenant.destruction(), &NODES);
    tenant.builder().wait(DESTROY_DELAY);
    assert!(tenant.block(&NODES) && tenant.state().revocable_blobs().is_empty());
    tenant.restore("r1", RestoreRules::Present);
    assert_eq!(tenant.key_state(), (KeyState::Destroyed, true));
}

#[test]
fn at_level_7_only_a_final_erasure_survives_a_restore() {
    for (blocks, expected) in [(1, (KeyState::Suspended, false)), (2, (KeyState::Destroyed, true))] {
        let mut tenant = Tenant::at(7);
        tenant.decide(&tenant.destruction(), &NODES);
        for _ in 0..blocks {
            tenant.builder().wait(DESTROY_DELAY);
            assert!(tenant.block(&NODES));
        }
        tenant.builder().wait(DESTROY_DELAY);
        tenant.restore("r1", RestoreRules::Present);
        assert_eq!(tenant.key_state(), expected, "after {blocks} blocks");
    }
}

#[test]
fn a_restored_tenant_waits_for_admins_who_are_newer_than_the_backup() {
    let mut tenant = Tenant::at(5);
    let block = tenant.restore("r1", RestoreRules::Present);
    tenant.decide(&Body::AddAdmin(person("dan")), &["r1"]);
    for admin in ["ann", "bob", "cem"] {
        tenant.builder().sign(admin, &Body::Resubmitted(block));
    }
    assert_eq!(tenant.state().awaited_denials(), ["dan"]);
    tenant.builder().sign("dan", &Body::Resubmitted(block));
    tenant.builder().propose_and_endorse(&["ann", "bob", "cem"], &Body::AddAdmin(person("eve")));
    tenant.builder().sign("ann", &Body::Resubmitted(block));
    assert!(tenant.block(&["r1"]) && tenant.state().awaited_denials().is_empty(), "eve joined after the restore");
}

#[test]
fn former_recovery_holders_can_be_named_again() {
    for (level, newest) in [(4, "eve"), (5, "dan")] {
        let mut tenant = Tenant::at(level);
        let sharing = tenant.epochs.sharing(0);
        for name in ["dan", "eve", "dan"] {
            let holder = |name: &str| Holder {
                name: name.into(),
                sealing: *who(name).as_bytes(),
                key: name.into(),
                hybrid: None,
                card: None,
            };
            let holders = HolderSet { root: sharing.root, threshold: 2, holders: vec![holder(name), holder("fay")] };
            let set = tenant.decide(&Body::NameHolders(holders), &NODES);
            if tenant.state().recovery_sets.contains_key(&set) {
                tenant.builder().sign("n1", &Body::DealToHolders(HolderDeal { set, sharing, deal: name.into() }));
            }
        }
        let state = tenant.state();
        assert_eq!(state.newest_recovery_set(&sharing.root).expect("holders").1.holders.holders[0].name, newest);
    }
}

#[test]
fn two_admins_can_declare_the_same_loss_at_the_same_time() {
    for (level, is_enough) in [(4, false), (5, true)] {
        let mut tenant = Tenant::at(level);
        let (heads, lost) = (tenant.builder().heads(), Body::DeclareLost(ids(&["n4", "n5"]).into_iter().collect()));
        for admin in ADMINS {
            tenant.builder().sign_after(admin, &heads, &lost);
        }
        assert_eq!(tenant.block(&FIRST_THREE), is_enough, "level {level}");
    }
}

#[test]
fn a_restore_leaves_the_same_nodes_behind_whether_or_not_their_displacement_is_known() {
    let mut tenant = Tenant::at(5);
    tenant.decide(&Body::PlaceNode(placement("n9")), &NODES);
    tenant.builder().sign("ann", &Body::DisplaceNode(who("n9")));
    tenant.restore("r1", RestoreRules::Newest);
    assert!(tenant.state().lost.contains(&who("n9")));
}

//! Tests of when erasures become final at level 7, and of what stops them.

use itertools::Itertools as _;
use keymesh_wire::body::*;
use keymesh_wire::ids::{KeyId, KeyringId, RootId, StatementId};
use keymesh_wire::suite::Level;
use keymesh_wire::time::{Millis, WallTime};

use super::approvals::raise_level_to;
use super::blocks::{agree_on_block, document, now, with_first_block};
use super::document_builder::*;
use crate::state::tenant::{DESTROY_DELAY, ERASURE_NOTICE};
use crate::state::{Document, TenantState};

const BOTH: [&str; 2] = ["ann", "bob"];
const HOUR: u64 = 3_600_000;

/// A tenant that needs two endorsements, with one key in a quorum keyring.
#[derive(Clone)]
struct Tenant {
    builder: DocumentBuilder,
    /// The number of the last block.
    block: u32,
    root: RootId,
    keyring: KeyringId,
    key: KeyId,
}

impl Tenant {
    fn at(level: u16) -> Self {
        let mut builder = with_first_block(2);
        let root = now(&builder).live_root().expect("a root").id;
        let (namespace, class) = (builder.namespace("ann", None, "dev"), CustodyClass::Quorum);
        let keyring = keyring_id(&builder.document(), &who("ann"), &nonce("disks"));
        let new = NewKeyring { nonce: nonce("disks"), namespace, name: "disks".into(), root, class };
        builder.sign("ann", &Body::CreateKeyring(new));
        let key = builder.key("ann", keyring, "db");
        raise_level_to(&mut builder, 2, Level(level));
        Self { builder, block: 2, root, keyring, key }
    }

    fn block(&mut self) {
        self.block += 1;
        agree_on_block(&mut self.builder, self.block);
    }

    fn block_after(&mut self, span: Millis) {
        self.builder.wait(span);
        self.block();
    }

    fn finish_erasures(&mut self) {
        self.block_after(DESTROY_DELAY);
        self.block_after(ERASURE_NOTICE);
    }

    fn rise(&mut self) {
        self.block += 1;
        raise_level_to(&mut self.builder, self.block, Level(7));
    }

    fn decide(&mut self, body: &Body) -> StatementId {
        let (id, _) = self.builder.propose_and_endorse(&BOTH, body);
        self.block();
        id
    }

    fn destruction(&self, is_unused: bool) -> Body {
        Body::SetKeyState(KeyStateChange {
            key: self.key,
            keyring: self.keyring,
            state: KeyState::Destroyed,
            is_unused,
        })
    }

    fn destroy(&mut self, is_unused: bool) -> StatementId {
        self.decide(&self.destruction(is_unused))
    }

    fn assignment(&self) -> Body {
        let owner = Some(Owner { instance: "join:t2".into(), launcher: "ann".into() });
        Body::SetOwner(OwnerChange { key: self.key, owner })
    }

    /// Replaces the root, and rotates the key twice, the second time away from it.
    fn replace_root(&mut self) {
        let committees = self.state().roots[&self.root].specs();
        let by = RootId::from(self.decide(&Body::ProposeRoot(committees.into())));
        for node in NODES {
            self.builder.sign(node, &attest_root(by, "other"));
        }
        let (key, keyring) = (self.key, self.keyring);
        self.builder.sign("ann", &Body::AddVersion(NewVersion { key, keyring, version: version("second") }));
        self.decide(&Body::ReplaceRoot(RootReplacement { root: self.root, by }));
        let version = WrappedVersion { opened: Some(by.into()), ..version("third") };
        self.builder.sign("ann", &Body::AddVersion(NewVersion { key, keyring, version }));
    }

    fn retire(&mut self, ends_versions: bool) {
        self.decide(&Body::RetireRoot(RootRetirement { root: self.root, ends_versions }));
    }

    fn end(&mut self, word: &str, is_unused: bool) -> StatementId {
        self.decide(&Body::EndVersion(VersionEnd { key: self.key, version: version(word).version, is_unused }))
    }

    fn state(&self) -> TenantState {
        now(&self.builder)
    }

    /// Returns which versions have ended, by a clock far ahead, and whether the first root is still needed.
    fn ended(&self) -> (Vec<bool>, bool) {
        let state = self.state();
        let key = &state.keys[&self.key];
        let ended = key.versions.iter().map(|version| state.has_version_ended(key, version, WallTime(u64::MAX)));
        (ended.collect(), !state.may_erase_root(&state.roots[&self.root]))
    }

    fn fate(&self) -> (KeyState, bool) {
        fate(&self.state(), &self.key)
    }
}

/// Returns the state of a key, and whether a node whose clock is far ahead erases it.
fn fate(state: &TenantState, key: &KeyId) -> (KeyState, bool) {
    (state.keys[key].state, state.is_erased(&state.keys[key], WallTime(u64::MAX)))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Event {
    /// A block after this many minutes without one.
    Block(u64),
    Cancel,
    Report,
}

/// The rule for one destruction, without statements. Times are in minutes since its block.
#[derive(Debug, Clone, Copy, Default)]
struct Model {
    time: u64,
    announced: Option<u64>,
    is_final: bool,
    /// Whether there is a cancellation and a report, and whether they have counted.
    said: [bool; 2],
    counted: [bool; 2],
}

impl Model {
    fn apply(&mut self, event: Event, is_unused: bool) {
        match event {
            Event::Cancel => self.said[0] = true,
            Event::Report => self.said[1] = is_unused,
            Event::Block(minutes) => {
                self.time += minutes;
                // A key that a report has saved can be resumed at any time.
                if !self.is_final || self.counted[1] {
                    self.counted = [self.said[0], self.counted[1] || self.said[1]];
                }
                self.is_final = self.announced.is_some_and(|announced| self.time >= announced + 60);
                self.announced = self.announced.or((self.time >= 24 * 60).then_some(self.time));
            }
        }
    }

    fn fate(&self) -> (KeyState, bool) {
        match self.counted {
            [true, _] => (KeyState::Active, false),
            [false, true] => (KeyState::Suspended, false),
            [false, false] => (KeyState::Destroyed, self.is_final),
        }
    }
}

/// Tries every continuation of `path` up to five events. `replica` folds step by step, as a running node does.
fn search(tenant: &Tenant, replica: &Document, (order, is_unused): (StatementId, bool), model: Model, path: &[Event]) {
    let events = [Event::Block(50), Event::Block(24 * 60), Event::Cancel, Event::Report];
    for event in events.into_iter().filter(|event| matches!(event, Event::Block(_)) || !path.contains(event)) {
        let (mut tenant, mut replica, mut model) = (tenant.clone(), replica.clone(), model);
        let known = tenant.builder.statements().len();
        match event {
            Event::Block(minutes) => tenant.block_after(Millis::seconds(60 * minutes)),
            Event::Cancel => _ = tenant.builder.propose_and_endorse(&BOTH, &Body::Lift(vec![order])),
            Event::Report => _ = tenant.builder.sign("n5", &Body::ReportNeed(order)),
        }
        for statement in &tenant.builder.statements()[known..] {
            replica.insert(statement.clone());
        }
        replica.refold();
        model.apply(event, is_unused);
        let (path, state) = ([path, &[event]].concat(), replica.tenant().expect("a tenant"));
        assert_eq!(fate(state, &tenant.key), model.fate(), "{path:?}, unused: {is_unused}");
        if path.len() < 5 {
            search(&tenant, &replica, (order, is_unused), model, &path);
        }
    }
}

#[test]
fn every_short_sequence_of_outages_cancellations_and_reports_follows_the_model() {
    for is_unused in [false, true] {
        let mut tenant = Tenant::at(7);
        let order = tenant.destroy(is_unused);
        search(&tenant, &document(&tenant.builder), (order, is_unused), Model::default(), &[]);
    }
}

#[test]
fn an_erasure_asks_for_its_two_blocks_and_no_more() {
    let mut tenant = Tenant::at(7);
    assert_eq!(tenant.state().next_erasure_block(), None);
    tenant.destroy(false);
    let is_due_after = |tenant: &Tenant, span: Millis| {
        document(&tenant.builder).next_timed_block() == Some(tenant.state().last_block.plus(span))
    };
    assert!(is_due_after(&tenant, DESTROY_DELAY));
    tenant.block_after(Millis(100 * HOUR));
    assert!(is_due_after(&tenant, ERASURE_NOTICE) && !tenant.state().revocable_blobs().is_empty());
    tenant.block_after(ERASURE_NOTICE);
    assert!(tenant.state().next_erasure_block().is_none() && tenant.state().revocable_blobs().is_empty());
}

#[test]
fn a_rise_keeps_due_erasures_final_and_lets_pending_ones_wait_for_blocks() {
    for (hours, saved) in [(25, KeyState::Destroyed), (23, KeyState::Active)] {
        let mut tenant = Tenant::at(6);
        let order = tenant.destroy(false);
        tenant.builder.wait(Millis(hours * HOUR));
        tenant.rise();
        assert_eq!(tenant.fate(), (KeyState::Destroyed, saved == KeyState::Destroyed));
        tenant.builder.wait(DESTROY_DELAY);
        tenant.decide(&Body::Lift(vec![order]));
        assert_eq!(tenant.fate().0, saved, "after {hours} hours");
    }
}

#[test]
fn voters_refuse_a_final_block_without_a_known_objection() {
    type Objection = fn(&mut Tenant, StatementId);
    let report: Objection = |tenant, order| _ = tenant.builder.sign("n5", &Body::ReportNeed(order));
    let cancel: Objection = |tenant, order| _ = tenant.builder.propose_and_endorse(&BOTH, &Body::Lift(vec![order]));
    let propose: Objection = |tenant, order| _ = tenant.builder.sign("ann", &Body::Lift(vec![order]));
    let cases = [(report, true, true), (report, false, false), (cancel, false, true), (propose, false, false)];
    for (case, (object, is_unused, counts)) in cases.into_iter().enumerate() {
        let mut tenant = Tenant::at(7);
        let order = tenant.destroy(is_unused);
        tenant.block_after(DESTROY_DELAY);
        let before = tenant.builder.heads();
        object(&mut tenant, order);
        let act = BlockMessage::Propose { ballot: 0, block: None, prepared: None };
        let proposal = Body::Block(BlockStatement { number: tenant.block + 1, act });
        let complete = tenant.builder.sign("n1", &proposal);
        let without = tenant.builder.sign_after("n2", &before, &proposal);
        // Further reports change nothing, so they must not hold a block up.
        report(&mut tenant, order);
        let (document, announced) = (document(&tenant.builder), tenant.state().last_block);
        let omits = |proposal, after| document.omits_objection(proposal, announced.plus(after));
        let found = [omits(&without, ERASURE_NOTICE), omits(&complete, ERASURE_NOTICE), omits(&without, Millis(1))];
        assert_eq!(found, [counts, false, false], "case {case}");
    }
}

#[test]
fn a_destruction_for_lack_of_use_adds_no_signature_to_one_by_name() {
    let mut tenant = Tenant::at(7);
    let heads = tenant.builder.heads();
    for (author, is_unused) in [("ann", false), ("bob", true)] {
        let body = tenant.destruction(is_unused);
        tenant.builder.sign_after(author, &heads, &body);
    }
    tenant.block();
    assert_eq!(tenant.fate().0, KeyState::Active);
}

#[test]
fn an_assignment_that_waits_or_is_newer_stops_a_destruction_for_lack_of_use() {
    for (is_unused, is_older) in [true, false].into_iter().cartesian_product([true, false]) {
        let mut tenant = Tenant::at(7);
        let assignment = tenant.assignment();
        if is_older {
            tenant.decide(&assignment);
        }
        tenant.destroy(is_unused);
        let mut replica = document(&tenant.builder);
        if !is_older {
            tenant.builder.sign("cem", &assignment);
        }
        tenant.finish_erasures();
        for statement in tenant.builder.statements() {
            replica.insert(statement.clone());
            replica.refold();
        }
        let expected = if is_unused && !is_older { (KeyState::Suspended, false) } else { (KeyState::Destroyed, true) };
        assert_eq!([tenant.fate(), fate(replica.tenant().expect("a tenant"), &tenant.key)], [expected; 2]);
    }
}

#[test]
fn a_request_saves_its_version_until_admins_end_that_by_name() {
    let mut tenant = Tenant::at(7);
    tenant.replace_root();
    tenant.retire(false);
    let [wanted, _] = ["db", "second"].map(|word| tenant.end(word, true));
    let [first, third, other] = ["db", "third", "other"].map(|word| version(word).version);
    let used = [[first], [third], [other]].map(|named| tenant.state().keys[&tenant.key].ending_versions_among(&named));
    assert_eq!((&used[0][..], used[1].len(), used[2].len()), (&[first][..], 0, 2));
    tenant.block_after(DESTROY_DELAY);
    assert_eq!(tenant.ended(), (vec![false; 3], true));
    tenant.builder.sign("n5", &Body::ReportNeed(wanted));
    tenant.block_after(ERASURE_NOTICE);
    assert_eq!(tenant.ended(), (vec![false, true, false], true));
    let by_name = tenant.end("db", false);
    tenant.builder.sign("n5", &Body::ReportNeed(by_name));
    tenant.finish_erasures();
    assert_eq!(tenant.ended(), (vec![true, true, false], false));
}

#[test]
fn a_newer_assignment_saves_the_versions_of_its_key() {
    let mut tenant = Tenant::at(7);
    tenant.replace_root();
    tenant.retire(false);
    tenant.end("db", true);
    tenant.end("second", false);
    tenant.decide(&tenant.assignment());
    tenant.finish_erasures();
    assert_eq!(tenant.ended(), (vec![false, true, false], true));
}

#[test]
fn a_key_that_is_saved_from_destruction_keeps_its_versions_and_its_root() {
    let mut tenant = Tenant::at(7);
    tenant.replace_root();
    let order = tenant.destroy(true);
    tenant.retire(true);
    tenant.builder.sign("n5", &Body::ReportNeed(order));
    tenant.finish_erasures();
    assert_eq!(tenant.ended(), (vec![false; 3], true));
}

#[test]
fn a_rise_keeps_the_end_of_all_versions_only_if_that_was_due() {
    for (hours, ends) in [(25, true), (23, false)] {
        let mut tenant = Tenant::at(6);
        tenant.replace_root();
        tenant.retire(true);
        tenant.builder.wait(Millis(hours * HOUR));
        tenant.rise();
        tenant.finish_erasures();
        assert_eq!(tenant.ended(), (vec![ends, ends, false], !ends), "after {hours} hours");
    }
}

#[test]
fn a_retired_tenant_keeps_its_root_and_its_nodes_until_its_last_key_is_erased() {
    let mut tenant = Tenant::at(7);
    let needs = |tenant: &Tenant| {
        let state = tenant.state();
        (
            !state.has_ended(),
            !state.may_erase_root(&state.roots[&tenant.root]),
            document(&tenant.builder).needed_nodes().len(),
        )
    };
    tenant.builder.sign("ann", &Body::RetireTenant);
    tenant.block();
    assert!(!tenant.state().is_retired, "one admin is too few");
    tenant.decide(&Body::RetireTenant);
    tenant.finish_erasures();
    assert!(tenant.state().is_retired);
    assert_eq!(needs(&tenant), (true, true, NODES.len()));
    tenant.destroy(false);
    assert_eq!(needs(&tenant), (true, true, NODES.len()), "admins can still cancel the destruction");
    tenant.finish_erasures();
    assert_eq!(needs(&tenant), (false, false, 0));
}

#[test]
fn no_tenant_retires_below_level_7() {
    let mut tenant = Tenant::at(6);
    tenant.decide(&Body::RetireTenant);
    assert!(!tenant.state().is_retired);
}

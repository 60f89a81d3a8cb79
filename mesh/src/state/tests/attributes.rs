//! Tests of attributes with a date far in the future, with which the thief of a gateway tries to keep others from changing
//! them.

use std::collections::BTreeSet;

use keymesh_wire::body::{Body, NewAttributes, Role, Scope};
use keymesh_wire::ids::{BlobHash, KeyId, KeyringId, StatementId};
use keymesh_wire::time::Millis;
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;

use super::approvals::raise_level;
use super::blocks::{agree_on_block, now, with_first_block};
use super::document_builder::*;
use crate::state::{Document, TenantState};

/// The latest time that a statement can have.
const NEVER: u64 = u64::MAX;
/// A time that the clocks of these tests reach only if they wait.
const SOON: u64 = 100_000;

/// A key whose attributes the gateways `honest`, `distant` and `stolen` may change.
struct Fixture {
    builder: DocumentBuilder,
    keyring: KeyringId,
    key: KeyId,
    /// The number of the last block.
    block: u32,
}

impl Fixture {
    fn new() -> Self {
        let mut builder = with_first_block(1);
        raise_level(&mut builder, 2);
        let namespace = builder.namespace("ann", None, "payments");
        let keyring = builder.keyring("ann", namespace, "objects");
        let key = builder.key("ann", keyring, "disk");
        for gateway in ["honest", "distant", "stolen"] {
            builder.sign("ann", &grant(gateway, Role::KeyMaker, Scope::Keyring(keyring)));
        }
        let mut fixture = Self { builder, keyring, key, block: 2 };
        fixture.agree_on_block();
        fixture
    }

    fn agree_on_block(&mut self) {
        self.block += 1;
        agree_on_block(&mut self.builder, self.block);
    }

    fn body(&self, record: &str) -> Body {
        Body::SetAttributes(NewAttributes { key: self.key, keyring: self.keyring, record: blob(record) })
    }

    /// Sets the attributes as a gateway that has seen everything and has the right time.
    fn set(&mut self, gateway: &str, record: &str) -> StatementId {
        let heads = self.builder.heads();
        self.set_after(gateway, &heads, record)
    }

    /// Does the same as a gateway that has seen only `parents` and their ancestors.
    fn set_after(&mut self, gateway: &str, parents: &[StatementId], record: &str) -> StatementId {
        let body = self.body(record);
        self.builder.sign_after(gateway, parents, &body)
    }

    /// Does the same with a date of the author's choice.
    fn set_at(&mut self, gateway: &str, parents: &[StatementId], record: &str, date: u64) -> StatementId {
        let (body, document) = (self.body(record), self.builder.document());
        self.builder.add(signed(&identity(gateway), &body, Some(document), parents.to_vec(), date))
    }

    fn state(&self) -> TenantState {
        now(&self.builder)
    }

    fn attributes(&self) -> Option<BlobHash> {
        self.state().keys[&self.key].attributes
    }
}

/// A node that receives statements in the order in which they are signed.
struct Node(Document);

impl Node {
    fn new(builder: &DocumentBuilder) -> Self {
        let mut document = Document::begin(builder.statements()[0].clone()).expect("a genesis");
        document.trust_first_block_of(vec![who("n1")]);
        Self(document)
    }

    /// Receives all statements that are new, and returns the state.
    fn receive(&mut self, builder: &DocumentBuilder) -> &TenantState {
        for statement in &builder.statements()[self.0.graph().len()..] {
            self.0.insert(statement.clone());
        }
        self.0.refold();
        self.0.tenant().expect("a tenant")
    }
}

#[test]
fn a_gateway_replaces_attributes_that_it_has_seen_whatever_their_date() {
    let mut fixture = Fixture::new();
    for (number, date) in [SOON, NEVER - 1, NEVER, NEVER].into_iter().enumerate() {
        let heads = fixture.builder.heads();
        fixture.set_at("stolen", &heads, &format!("false {number}"), date);
        assert_eq!(fixture.attributes(), Some(blob(&format!("false {number}"))));
        let record = format!("right {number}");
        fixture.set("honest", &record);
        assert_eq!(fixture.attributes(), Some(blob(&record)));
        fixture.agree_on_block();
        assert_eq!(fixture.attributes(), Some(blob(&record)));
    }
}

#[test]
fn after_a_block_later_attributes_win_even_if_their_author_has_not_seen_the_false_ones() {
    let mut fixture = Fixture::new();
    let apart = fixture.builder.heads();
    fixture.set_at("stolen", &apart, "false", NEVER);
    fixture.agree_on_block();
    assert_eq!(fixture.attributes(), Some(blob("false")));
    fixture.set_after("distant", &apart, "right");
    assert_eq!(fixture.attributes(), Some(blob("right")));
    fixture.agree_on_block();
    assert_eq!(fixture.attributes(), Some(blob("right")));
}

#[test]
fn attributes_from_the_other_side_of_a_partition_restore_no_false_ones() {
    let mut fixture = Fixture::new();
    let apart = fixture.builder.heads();
    let stolen = fixture.set_at("stolen", &apart, "false", NEVER);
    fixture.set_after("honest", &[stolen], "right");
    fixture.set_after("distant", &apart, "other side");
    assert_eq!(fixture.attributes(), Some(blob("right")));
    fixture.agree_on_block();
    assert_eq!(fixture.attributes(), Some(blob("right")));
    fixture.set("distant", "after the partition");
    assert_eq!(fixture.attributes(), Some(blob("after the partition")));
}

#[test]
fn earlier_attributes_are_listed_starting_with_the_newest() {
    let mut fixture = Fixture::new();
    let records = ["one", "two", "three", "four", "five", "six"];
    for record in records {
        fixture.set("honest", record);
        if record == "three" {
            fixture.agree_on_block();
        }
    }
    let listed: Vec<BlobHash> = now(&fixture.builder).keys[&fixture.key].all_attributes().collect();
    assert_eq!(listed, records.into_iter().rev().map(blob).collect::<Vec<_>>());
}

#[test]
fn replaced_attributes_do_not_count_again_when_their_date_comes() {
    let mut fixture = Fixture::new();
    let heads = fixture.builder.heads();
    fixture.set_at("stolen", &heads, "false", SOON);
    fixture.set("honest", "right");
    fixture.builder.wait(Millis(2 * SOON));
    for _ in 0..2 {
        assert_eq!(fixture.attributes(), Some(blob("right")));
        fixture.agree_on_block();
    }
    let state = fixture.state();
    assert!(state.wants_blob(&blob("right")) && !state.wants_blob(&blob("false")));
}

#[test]
fn in_random_histories_the_last_author_wins_and_erased_attributes_never_count_again() {
    for seed in 0..30 {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let mut fixture = Fixture::new();
        let mut node = Node::new(&fixture.builder);
        // What a gateway on the other side of a partition can have seen.
        let mut seen = vec![fixture.builder.heads()];
        let mut erased = BTreeSet::new();
        for step in 0..10 {
            let (record, has_seen_all) = (format!("record {step}"), below(rng, 2) == 0);
            let parents = if has_seen_all { fixture.builder.heads() } else { seen[below(rng, seen.len())].clone() };
            let set = match below(rng, 4) {
                0 => fixture.set_at("stolen", &parents, &record, NEVER),
                1 => fixture.set_at("stolen", &parents, &record, SOON),
                _ => fixture.set_after("honest", &parents, &record),
            };
            seen.push(vec![set]);
            if has_seen_all {
                let attributes = node.receive(&fixture.builder).keys[&fixture.key].attributes;
                assert_eq!(attributes, Some(blob(&record)), "seed {seed}, step {step}");
            }
            if below(rng, 3) == 0 {
                fixture.agree_on_block();
            }
            let state = node.receive(&fixture.builder);
            erased.extend(state.obsolete_since(None));
            let needed = erased.iter().find(|hash| state.wants_blob(hash));
            assert_eq!(needed, None, "seed {seed}, step {step}");
        }
        assert_eq!(*node.receive(&fixture.builder), fixture.state(), "seed {seed}");
    }
}

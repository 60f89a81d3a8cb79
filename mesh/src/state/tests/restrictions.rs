//! Tests of the restrictions that a lessee must know: the last block, and what is in no block yet.

use keymesh_wire::body::*;
use keymesh_wire::ids::{KeyId, KeyringId, NamespaceId, StatementId};
use keymesh_wire::time::WallTime;

use super::blocks::{agree_on_block, now, with_first_block};
use super::document_builder::*;
use super::histories::fork;
use crate::state::authority::EVERY_DOCUMENT;

/// A tenant at level 3 with a key, and another namespace.
struct Fixture {
    builder: DocumentBuilder,
    keyring: KeyringId,
    key: KeyId,
    elsewhere: NamespaceId,
}

impl Fixture {
    fn new() -> Self {
        let mut builder = with_first_block(1);
        let namespace = builder.namespace("ann", None, "dev");
        let keyring = builder.keyring("ann", namespace, "volumes");
        let key = builder.key("ann", keyring, "disk");
        let elsewhere = builder.namespace("ann", None, "ops");
        let say = |act| Body::Block(BlockStatement { number: 2, act });
        let block = builder.sign("n1", &say(BlockMessage::Raise { ballot: 0, level: EVERY_DOCUMENT }));
        for voter in ["n1", "n2", "n3", "n4"] {
            builder.sign(voter, &say(BlockMessage::Commit { ballot: 0, block }));
        }
        Self { builder, keyring, key, elsewhere }
    }

    /// Returns the last block and the pending restrictions for the keyring.
    fn named(&self) -> (StatementId, Vec<StatementId>) {
        now(&self.builder).restrictions_of(&self.keyring).expect("the tenant is at level 3")
    }
}

fn sorted(mut ids: Vec<StatementId>) -> Vec<StatementId> {
    ids.sort_unstable();
    ids
}

#[test]
fn restrictions_of_a_keyring_are_named_until_they_are_in_a_block() {
    let mut fixture = Fixture::new();
    let (block, none) = fixture.named();
    assert_eq!(none, []);
    let denial = fixture.builder.sign("ann", &revoke("i-1"));
    fixture.builder.sign("ann", &grant("eve", Role::Auditor, Scope::Tenant));
    let (scope, text) = (Scope::Namespace(fixture.elsewhere), "permit(principal, action, resource);".into());
    fixture.builder.sign("ann", &Body::SetPolicy(NewPolicy { scope, text }));
    let suspension =
        KeyStateChange { key: fixture.key, keyring: fixture.keyring, state: KeyState::Suspended, is_unused: false };
    let suspension = fixture.builder.sign("ann", &Body::SetKeyState(suspension));
    assert_eq!(fixture.named(), (block, vec![denial, suspension]));
    agree_on_block(&mut fixture.builder, 3);
    let (next, none) = fixture.named();
    assert!(next != block && none.is_empty());
}

#[test]
fn a_series_of_changes_counts_as_one() {
    let mut fixture = Fixture::new();
    let mut last = fixture.builder.genesis();
    for _ in 0..5 {
        last = fixture.builder.sign("ann", &policy("permit(principal, action, resource);"));
    }
    assert_eq!(fixture.named().1, [last]);
    let concurrent = ["i-1", "i-2", "i-3"].map(|name| fixture.builder.sign_after("ann", &[last], &revoke(name)));
    assert_eq!(fixture.named().1, sorted(concurrent.into()));
}

#[test]
fn a_revocation_by_a_former_admin_is_named_with_the_witnesses_that_make_it_count() {
    let mut fixture = Fixture::new();
    let apart = fixture.builder.heads();
    let (_, removal) = fixture.builder.together_after(&["ann", "cem"], &apart, &Body::RemoveAdmin(who("bob")));
    let denial = fixture.builder.sign_after("bob", &apart, &revoke("i-1"));
    assert_eq!(fixture.named().1, [removal], "it does not count, and there can be any number of them");
    let mut witness = |node: &str| fixture.builder.sign_after(node, &[denial], &Body::Witness(vec![denial]));
    let witnesses = [witness("n1"), witness("n2")];
    assert_eq!(fixture.named().1, sorted(vec![removal, witnesses[0], witnesses[1]]));
}

#[test]
fn one_report_of_a_copied_machine_is_named_until_it_is_in_a_block() {
    let mut fixture = Fixture::new();
    let (tenant, seen) = (now(&fixture.builder).tenant, fixture.builder.statements().last().expect("some").time());
    let heads = fixture.builder.heads();
    let reports = [("n1", seen), ("n2", WallTime(seen.0 + 2))]
        .map(|(node, seen)| fixture.builder.sign_after(node, &heads, &fork(tenant, "agent", seen)));
    assert_eq!(fixture.named().1, [reports[0].min(reports[1])]);
    agree_on_block(&mut fixture.builder, 3);
    assert_eq!(fixture.named().1, []);
}

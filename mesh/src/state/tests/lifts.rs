//! Tests of statements that admins can undo, and of the number of admins needed.

use keymesh_wire::body::*;
use keymesh_wire::ids::{KeyId, KeyringId, StatementId};
use keymesh_wire::time::Millis;

use super::blocks::{agree_on_block, now, with_first_block};
use super::document_builder::*;
use crate::state::tenant::{DESTROY_DELAY, ERASURE_NOTICE};

fn with_key(endorsements: u8) -> (DocumentBuilder, KeyringId, KeyId) {
    let mut builder = with_first_block(endorsements);
    let namespace = builder.namespace("ann", None, "dev");
    let keyring = builder.keyring("ann", namespace, "volumes");
    let key = builder.key("ann", keyring, "boot");
    agree_on_block(&mut builder, 2);
    (builder, keyring, key)
}

fn set(keyring: KeyringId, key: KeyId, state: KeyState) -> Body {
    Body::SetKeyState(KeyStateChange { key, keyring, state, is_unused: false })
}

fn lift(what: StatementId) -> Body {
    Body::Lift(vec![what])
}

#[test]
fn a_revocation_is_lifted_by_a_block_and_can_be_repeated() {
    let mut builder = with_first_block(2);
    let first = builder.sign("ann", &revoke("i-1"));
    let lifted = builder.sign("bob", &lift(first));
    agree_on_block(&mut builder, 2);
    assert_eq!(now(&builder).denials.len(), 1, "one of the two who are needed");
    builder.endorse("cem", lifted);
    assert_eq!(now(&builder).denials.len(), 1, "it waits for a block");
    agree_on_block(&mut builder, 3);
    assert!(now(&builder).denials.is_empty());
    let again = builder.sign("ann", &revoke("i-1"));
    assert!(now(&builder).denials.contains_key(&again));
}

#[test]
fn lifting_a_revocation_does_not_displace_the_next_agent() {
    let mut builder = with_first_block(1);
    let vote_all = |builder: &mut DocumentBuilder, agent: &str, instance: &str| {
        for node in ["n1", "n2", "n3", "n4"] {
            builder.sign(node, &vote(agent, instance));
        }
    };
    let holder =
        |builder: &DocumentBuilder, instance: &str| now(builder).enrolments[instance].holder().map(|claim| claim.agent);
    let refuse =
        |agent: &str| Body::Revoke(Revocation { subject: Subject::Agent(who(agent)), reason: "stolen".into() });
    vote_all(&mut builder, "old", "i-1");
    vote_all(&mut builder, "alone", "i-2");
    let (first, other) = (builder.sign("ann", &refuse("old")), builder.sign("ann", &refuse("alone")));
    vote_all(&mut builder, "new", "i-1");
    assert_eq!(holder(&builder, "i-1"), Some(who("new")));
    builder.sign("ann", &Body::Lift(vec![first, other]));
    agree_on_block(&mut builder, 2);
    assert!(now(&builder).denials.is_empty());
    assert_eq!(holder(&builder, "i-1"), Some(who("new")));
    assert_eq!(holder(&builder, "i-2"), Some(who("alone")), "no other agent was bound after it");
}

#[test]
fn a_suspended_key_can_be_reactivated_but_a_deactivated_one_cannot() {
    let (mut builder, keyring, key) = with_key(1);
    let suspended = builder.sign("ann", &set(keyring, key, KeyState::Suspended));
    assert_eq!(now(&builder).keys[&key].state, KeyState::Suspended);
    builder.sign("ann", &lift(suspended));
    agree_on_block(&mut builder, 3);
    assert_eq!(now(&builder).keys[&key].state, KeyState::Active);
    let retired = builder.sign("ann", &set(keyring, key, KeyState::Deactivated));
    builder.sign("ann", &lift(retired));
    agree_on_block(&mut builder, 4);
    assert_eq!(now(&builder).keys[&key].state, KeyState::Deactivated);
}

#[test]
fn a_destruction_can_be_cancelled_until_nodes_start_to_erase() {
    for (wait, state) in [
        (Millis(0), KeyState::Active),
        (Millis(DESTROY_DELAY.0 - ERASURE_NOTICE.0 - 1_000), KeyState::Active),
        (Millis(DESTROY_DELAY.0 - ERASURE_NOTICE.0), KeyState::Destroyed),
    ] {
        let (mut builder, keyring, key) = with_key(1);
        let destroyed = builder.sign("ann", &set(keyring, key, KeyState::Destroyed));
        agree_on_block(&mut builder, 3);
        assert!(now(&builder).keys[&key].erase_after.is_some());
        builder.sign("ann", &lift(destroyed));
        assert_eq!(now(&builder).keys[&key].state, KeyState::Destroyed, "it waits for a block");
        builder.wait(wait);
        agree_on_block(&mut builder, 4);
        let key = &now(&builder).keys[&key];
        assert_eq!((key.state, key.erase_after.is_none()), (state, state == KeyState::Active), "after {wait}");
    }
}

#[test]
fn changing_the_number_of_endorsements_needs_a_majority() {
    let mut builder = with_first_block(1);
    let said = builder.sign("ann", &Body::SetEndorsements(2));
    agree_on_block(&mut builder, 2);
    assert_eq!(now(&builder).endorsements, 1);
    builder.endorse("bob", said);
    agree_on_block(&mut builder, 3);
    assert_eq!(now(&builder).endorsements, 2);
    let granted = builder.sign("ann", &grant("eve", Role::Launcher, Scope::Tenant));
    agree_on_block(&mut builder, 4);
    assert!(now(&builder).grants.is_empty());
    builder.endorse("cem", granted);
    agree_on_block(&mut builder, 5);
    assert_eq!(now(&builder).grants.len(), 1);
    // Of two concurrent settings, the stricter one wins.
    let apart = builder.heads();
    builder.together_after(&["ann", "bob"], &apart, &Body::SetEndorsements(1));
    builder.together_after(&["bob", "cem"], &apart, &Body::SetEndorsements(3));
    agree_on_block(&mut builder, 6);
    assert_eq!(now(&builder).endorsements, 3);
}

#[test]
fn backdated_signatures_do_not_shorten_the_delay_of_a_destruction() {
    let (mut builder, keyring, key) = with_key(2);
    builder.propose_and_endorse(&["ann", "bob"], &set(keyring, key, KeyState::Destroyed));
    builder.wait(DESTROY_DELAY);
    agree_on_block(&mut builder, 3);
    let today = builder.statements().last().expect("a genesis").time();
    assert!(now(&builder).keys[&key].erase_after.is_some_and(|after| after > today));
}

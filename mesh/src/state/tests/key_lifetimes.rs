//! Tests of the maximum age of keys, of their ends, and of the confirmations that destroyed keys are erased.

use keymesh_wire::body::*;
use keymesh_wire::ids::{KeyId, KeyringId};
use keymesh_wire::time::{Millis, WallTime};

use super::approvals::raise_level;
use super::blocks::{agree_on_block, now, with_first_block};
use super::document_builder::*;

/// The first of three times that are later than those of the statements in these tests.
const SOON: WallTime = WallTime(7_000_000);
const LATER: WallTime = WallTime(8_000_000);
const LAST: WallTime = WallTime(9_000_000);

fn days(days: u64) -> Millis {
    Millis::seconds(days * 86_400)
}

/// Returns a tenant at level 3 with a key.
fn with_key() -> (DocumentBuilder, KeyringId, KeyId) {
    let mut builder = with_first_block(1);
    raise_level(&mut builder, 2);
    let namespace = builder.namespace("ann", None, "dev");
    let keyring = builder.keyring("ann", namespace, "volumes");
    let key = builder.key("ann", keyring, "boot");
    agree_on_block(&mut builder, 3);
    (builder, keyring, key)
}

fn expire(keyring: KeyringId, key: Option<KeyId>, until: WallTime) -> Body {
    Body::SetExpiry(Expiry { keyring, key, until })
}

#[test]
fn the_lowest_maximum_age_of_the_scopes_of_a_key_counts() {
    let (mut builder, keyring, _) = with_key();
    let mut set = |scope, age| builder.sign("ann", &Body::SetMaxAge(MaxAge { scope, age }));
    set(Scope::Tenant, Some(days(100)));
    set(Scope::Keyring(keyring), Some(days(200)));
    assert_eq!(now(&builder).max_age(&keyring), None, "they wait for a block");
    agree_on_block(&mut builder, 4);
    assert_eq!(now(&builder).max_age(&keyring), Some(days(100)));
    builder.sign("ann", &Body::SetMaxAge(MaxAge { scope: Scope::Tenant, age: None }));
    agree_on_block(&mut builder, 5);
    assert_eq!(now(&builder).max_age(&keyring), Some(days(200)));
}

#[test]
fn a_key_is_reported_before_its_newest_version_reaches_the_maximum_age() {
    let (mut builder, keyring, key) = with_key();
    builder.sign("ann", &Body::SetMaxAge(MaxAge { scope: Scope::Tenant, age: Some(days(100)) }));
    agree_on_block(&mut builder, 4);
    let state = now(&builder);
    let created = state.keys[&key].versions[0].time;
    assert!(state.aging(created.plus(days(89))).is_empty());
    assert_eq!(state.aging(created.plus(days(90))), [(key, created.plus(days(100)))]);

    builder.wait(days(50));
    builder.sign("ann", &Body::AddVersion(NewVersion { key, keyring, version: version("second") }));
    assert!(now(&builder).aging(created.plus(days(100))).is_empty());
}

#[test]
fn of_the_ends_of_a_key_and_its_keyring_the_earliest_counts() {
    let (mut builder, keyring, key) = with_key();
    builder.sign("eve", &expire(keyring, Some(key), SOON));
    assert_eq!(now(&builder).expiry_of(&key), None, "its author has no role");
    builder.sign("ann", &expire(keyring, Some(key), LATER));
    builder.sign("bob", &expire(keyring, Some(key), LAST));
    assert_eq!(now(&builder).expiry_of(&key), Some(LATER));
    builder.sign("ann", &expire(keyring, None, SOON));
    let state = now(&builder);
    assert_eq!(state.expired_since(&key, WallTime(SOON.0 - 1)), None);
    assert_eq!(state.expired_since(&key, SOON), Some(SOON));
}

#[test]
fn a_key_also_expires_by_the_time_of_the_last_block() {
    let (mut builder, keyring, key) = with_key();
    builder.sign("ann", &expire(keyring, Some(key), SOON));
    assert_eq!(now(&builder).expired_since(&key, WallTime(0)), None);
    builder.wait(Millis(LATER.0));
    agree_on_block(&mut builder, 4);
    assert_eq!(now(&builder).expired_since(&key, WallTime(0)), Some(SOON), "the clock of this node is behind");
}

#[test]
fn postponing_an_end_waits_for_a_block() {
    let (mut builder, keyring, key) = with_key();
    let first = builder.sign("ann", &expire(keyring, Some(key), SOON));
    builder.sign("ann", &Body::Lift(vec![first]));
    builder.sign("ann", &expire(keyring, Some(key), LAST));
    assert_eq!(now(&builder).expiry_of(&key), Some(SOON));
    agree_on_block(&mut builder, 4);
    assert_eq!(now(&builder).expiry_of(&key), Some(LAST));
}

#[test]
fn ends_have_no_effect_before_level_3() {
    let mut builder = with_first_block(1);
    let namespace = builder.namespace("ann", None, "dev");
    let keyring = builder.keyring("ann", namespace, "volumes");
    builder.sign("ann", &expire(keyring, None, SOON));
    assert!(now(&builder).expiries.is_empty());
}

#[test]
fn only_placed_nodes_confirm_that_they_erased_a_key() {
    let (mut builder, keyring, key) = with_key();
    builder
        .sign("ann", &Body::SetKeyState(KeyStateChange { key, keyring, state: KeyState::Destroyed, is_unused: false }));
    agree_on_block(&mut builder, 4);
    for author in ["n1", "n2", "ann", "stranger"] {
        builder.sign(author, &Body::ConfirmErasure(vec![key]));
    }
    let state = now(&builder);
    let confirmed = NODES.iter().filter(|node| state.is_erased_by(&key, &who(node)));
    assert_eq!(confirmed.collect::<Vec<_>>(), [&"n1", &"n2"]);
    assert_eq!(state.erasures[&key].len(), 2);
}

#[test]
fn only_the_erasure_of_destroyed_keys_is_confirmed() {
    let (mut builder, keyring, key) = with_key();
    let confirmation = Body::ConfirmErasure(vec![key, KeyId::from_bytes([4; 32])]);
    builder.sign("n1", &confirmation);
    builder
        .sign("ann", &Body::SetKeyState(KeyStateChange { key, keyring, state: KeyState::Destroyed, is_unused: false }));
    agree_on_block(&mut builder, 4);
    assert!(now(&builder).erasures.is_empty(), "n1 confirmed it before the key was destroyed");
    builder.sign("n1", &confirmation);
    assert!(now(&builder).erasures.keys().eq([&key]));
}

//! Tests of delegated rights over a namespace: they never exceed the delegator's rights and end with them.

use keymesh_wire::body::*;
use keymesh_wire::ids::{KeyringId, NamespaceId};
use keymesh_wire::time::{Millis, WallTime};

use super::blocks::{agree_on_block, now, with_first_block};
use super::document_builder::*;

const HOUR: Millis = Millis::seconds(3600);

/// Delegates roles in a namespace.
pub fn delegate(name: &str, namespace: NamespaceId, roles: &[Role], until: Option<WallTime>) -> Body {
    Body::Delegate(Delegation { principal: who(name), name: name.into(), namespace, roles: roles.to_vec(), until })
}

/// Returns a tenant with the namespaces `payments` and `other` and a keyring in each.
pub(crate) fn two_namespaces() -> (DocumentBuilder, [NamespaceId; 2], [KeyringId; 2]) {
    let mut builder = with_first_block(2);
    let namespaces = ["payments", "other"].map(|name| builder.namespace("ann", None, name));
    let [payments, other] = namespaces;
    let keyrings = [(payments, "ours"), (other, "theirs")].map(|(place, name)| builder.keyring("ann", place, name));
    (builder, namespaces, keyrings)
}

fn holders(builder: &DocumentBuilder) -> Vec<(String, Role)> {
    now(builder).grants.iter().map(|grant| (grant.name.clone(), grant.role)).collect()
}

fn held(holders: &[(&str, Role)]) -> Vec<(String, Role)> {
    let mut held: Vec<(String, Role)> = holders.iter().map(|(name, role)| ((*name).to_owned(), *role)).collect();
    held.sort_by_key(|(name, role)| (who(name), *role));
    held
}

#[test]
fn a_role_is_limited_to_its_namespace_and_its_actions() {
    let (mut builder, [payments, other], [ours, theirs]) = two_namespaces();
    let (given, _) = builder.propose_and_endorse(&["ann", "bob"], &delegate("eve", payments, &[Role::KeyMaker], None));
    assert!(holders(&builder).is_empty(), "it waits for a block");
    agree_on_block(&mut builder, 2);
    assert_eq!(holders(&builder), held(&[("eve", Role::KeyMaker)]));
    assert!(now(&builder).pending.iter().all(|pending| pending.statement != given));
    let key = builder.key("eve", ours, "disk");
    for act in [
        new_key(theirs, "disk", "theirs"),
        new_keyring(payments, "more", "more"),
        Body::CreateNamespace(NewNamespace { parent: Some(payments), name: "more".into() }),
        new_keyring(other, "more", "other"),
        policy("permit(principal, action, resource);"),
        delegate("mallory", payments, &[Role::KeyMaker], None),
        Body::SetKeyState(KeyStateChange { key, keyring: ours, state: KeyState::Destroyed, is_unused: false }),
    ] {
        builder.sign("eve", &act);
    }
    agree_on_block(&mut builder, 3);
    let state = now(&builder);
    assert_eq!((state.keys.len(), state.keyrings.len(), state.namespaces.len()), (1, 2, 2));
    assert!(state.policies.is_empty() && state.pending.is_empty());
    assert_eq!((state.keys[&key].state, state.grants.len()), (KeyState::Active, 1));
}

#[test]
fn keyring_makers_can_create_namespaces_but_no_keys() {
    let (mut builder, [payments, _], [ours, _]) = two_namespaces();
    builder.propose_and_endorse(&["ann", "bob"], &delegate("eve", payments, &[Role::KeyringMaker], None));
    agree_on_block(&mut builder, 2);
    let inner = builder.namespace("eve", Some(payments), "dev");
    let keyring = builder.keyring("eve", inner, "more");
    builder.key("eve", keyring, "disk");
    builder.key("eve", ours, "disk");
    let state = now(&builder);
    assert_eq!((state.namespaces.len(), state.keyrings.len(), state.keys.len()), (3, 3, 0));
}

#[test]
fn delegators_need_no_endorsement_but_cannot_exceed_their_rights() {
    let (mut builder, [payments, other], [ours, _]) = two_namespaces();
    builder.propose_and_endorse(&["ann", "bob"], &delegate("eve", payments, &[Role::KeyMaker, Role::Delegator], None));
    agree_on_block(&mut builder, 2);
    builder.sign("eve", &delegate("fay", payments, &[Role::KeyMaker], None));
    builder.sign("eve", &delegate("gus", payments, &[Role::KeyringMaker], None));
    builder.sign("eve", &delegate("hal", other, &[Role::KeyMaker], None));
    builder.sign("fay", &delegate("ida", payments, &[Role::KeyMaker], None));
    agree_on_block(&mut builder, 3);
    let expected = [("eve", Role::KeyMaker), ("eve", Role::Delegator), ("fay", Role::KeyMaker)];
    assert_eq!(holders(&builder), held(&expected));
    builder.key("fay", ours, "disk");
    assert_eq!(now(&builder).keys.len(), 1);
}

#[test]
fn a_delegated_role_ends_with_the_delegators_right() {
    let (mut builder, [payments, _], _) = two_namespaces();
    let both = [Role::KeyMaker, Role::Delegator];
    builder.propose_and_endorse(&["ann", "bob"], &delegate("eve", payments, &both, None));
    agree_on_block(&mut builder, 2);
    builder.sign("eve", &delegate("fay", payments, &both, None));
    agree_on_block(&mut builder, 3);
    // They delegate their roles to each other, but this keeps neither role alive.
    builder.sign("fay", &delegate("eve", payments, &both, None));
    builder.sign("fay", &delegate("gus", payments, &[Role::KeyMaker], None));
    agree_on_block(&mut builder, 4);
    assert_eq!(holders(&builder).len(), 5);
    builder.sign("bob", &revoke_grant("eve", Role::Delegator, Scope::Namespace(payments)));
    assert_eq!(holders(&builder), held(&[("eve", Role::KeyMaker)]));
}

#[test]
fn a_temporary_role_ends_with_the_first_block_after_its_expiry() {
    let (mut builder, [payments, _], [ours, _]) = two_namespaces();
    let end = now_of(&builder).plus(HOUR);
    let both = [Role::KeyMaker, Role::Delegator];
    builder.propose_and_endorse(&["ann", "bob"], &delegate("eve", payments, &both, Some(end)));
    agree_on_block(&mut builder, 2);
    builder.sign("eve", &delegate("fay", payments, &[Role::KeyMaker], None));
    agree_on_block(&mut builder, 3);
    let before = builder.heads();
    builder.key("fay", ours, "in-time");
    assert_eq!(holders(&builder).len(), 3);
    builder.wait(HOUR);
    agree_on_block(&mut builder, 4);
    assert!(holders(&builder).is_empty());
    builder.key("fay", ours, "too-late");
    assert_eq!(now(&builder).keys.len(), 1, "a key created after the end of the role is void");
    builder.sign_after("eve", &before, &delegate("gus", payments, &[Role::KeyMaker], None));
    agree_on_block(&mut builder, 5);
    assert!(holders(&builder).is_empty());
}

#[test]
fn policy_makers_can_set_policies_alone_but_only_in_their_namespace() {
    let (mut builder, [payments, _], [ours, theirs]) = two_namespaces();
    builder.propose_and_endorse(&["ann", "bob"], &delegate("eve", payments, &[Role::PolicyMaker], None));
    agree_on_block(&mut builder, 2);
    let text = "permit(principal, action, resource);";
    for scope in [Scope::Namespace(payments), Scope::Keyring(ours), Scope::Keyring(theirs), Scope::Tenant] {
        builder.sign("eve", &Body::SetPolicy(NewPolicy { scope, text: text.into() }));
    }
    agree_on_block(&mut builder, 3);
    let set: Vec<Scope> = now(&builder).policies.keys().copied().collect();
    assert_eq!(set, [Scope::Namespace(payments), Scope::Keyring(ours)]);
}

#[test]
fn delegators_can_revoke_only_the_roles_that_they_delegated() {
    let (mut builder, [payments, _], _) = two_namespaces();
    let both = [Role::KeyMaker, Role::Delegator];
    builder.propose_and_endorse(&["ann", "bob"], &delegate("eve", payments, &both, None));
    builder.propose_and_endorse(&["ann", "bob"], &delegate("fay", payments, &[Role::KeyMaker], None));
    agree_on_block(&mut builder, 2);
    builder.sign("eve", &delegate("gus", payments, &[Role::KeyMaker], None));
    agree_on_block(&mut builder, 3);
    for name in ["fay", "gus"] {
        builder.sign("eve", &revoke_grant(name, Role::KeyMaker, Scope::Namespace(payments)));
    }
    assert_eq!(holders(&builder), held(&[("eve", Role::KeyMaker), ("eve", Role::Delegator), ("fay", Role::KeyMaker)]));
}

/// Returns the time of the last statement.
fn now_of(builder: &DocumentBuilder) -> WallTime {
    builder.statements().last().expect("a genesis").time()
}

#[test]
fn a_quota_counts_all_keys_in_its_scope_and_the_lowest_one_wins() {
    let (mut builder, [payments, _], [ours, theirs]) = two_namespaces();
    let quota = |scope, keys| Body::SetQuota(Quota { scope, keys });
    let apart = builder.heads();
    builder.together_after(&["ann", "bob"], &apart, &quota(Scope::Namespace(payments), Some(2)));
    builder.together_after(&["bob", "ann"], &apart, &quota(Scope::Namespace(payments), Some(3)));
    builder.propose_and_endorse(&["ann", "bob"], &quota(Scope::Tenant, Some(3)));
    assert!(now(&builder).quotas.is_empty(), "they wait for a block");
    agree_on_block(&mut builder, 2);
    assert_eq!(now(&builder).quotas.values().copied().collect::<Vec<_>>(), [3, 2]);
    let destroyed = builder.key("ann", ours, "gone");
    builder.key("ann", ours, "one");
    let state = KeyState::Destroyed;
    builder.propose_and_endorse(
        &["ann", "bob"],
        &Body::SetKeyState(KeyStateChange { key: destroyed, keyring: ours, state, is_unused: false }),
    );
    agree_on_block(&mut builder, 3);
    let state = now(&builder);
    assert_eq!((state.keys_in(&Scope::Namespace(payments)), state.keys_in(&Scope::Tenant)), (1, 1));
    let mut more = |names: &[&str], keyring| {
        let made = names.iter().map(|name| builder.sign("ann", &new_key(keyring, name, name))).collect::<Vec<_>>();
        let said = builder.statements().iter().filter(|said| made.contains(&said.id())).collect::<Vec<_>>();
        state.exceeded(&said, None).map(|exceeded| (exceeded.scope, exceeded.quota, exceeded.keys))
    };
    assert_eq!(more(&["two"], ours), None);
    assert_eq!(more(&["three", "four"], ours), Some((Scope::Namespace(payments), 2, 1)));
    assert_eq!(more(&["five", "six"], theirs), None);
    assert_eq!(more(&["seven", "eight", "nine"], theirs), Some((Scope::Tenant, 3, 1)));
    builder.propose_and_endorse(&["ann", "bob"], &quota(Scope::Tenant, None));
    agree_on_block(&mut builder, 4);
    assert_eq!(now(&builder).quotas.len(), 1);
}

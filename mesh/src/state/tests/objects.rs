//! Tests of namespaces, keyrings, keys, names and policies.

use keymesh_wire::body::*;
use keymesh_wire::ids::{KeyId, KeyringId};

use super::document_builder::*;
use crate::state::tenant::Lookup;

fn move_key(key: KeyId, keyring: KeyringId, state: KeyState) -> Body {
    Body::SetKeyState(KeyStateChange { key, keyring, state, is_unused: false })
}

fn rename(object: Named, name: &str) -> Body {
    Body::Rename(Renaming { object, name: name.into() })
}

#[test]
fn concurrent_policies_stay_until_one_that_has_seen_both_replaces_them() {
    let mut builder = DocumentBuilder::tenant(&["ann", "bob"], 1);
    let genesis = [builder.genesis()];
    builder.sign_after("ann", &genesis, &policy("permit(principal, action, resource);"));
    builder.sign_after("bob", &genesis, &policy("forbid(principal, action, resource);"));
    assert_eq!(builder.tenant_now().policies[&Scope::Tenant].len(), 2);
    let both = builder.sign("ann", &policy("permit(principal, action, resource) when { true };"));
    let heads = &builder.tenant_now().policies[&Scope::Tenant];
    assert_eq!(heads.iter().map(|head| head.statement).collect::<Vec<_>>(), [both]);
}

#[test]
fn a_policy_without_its_endorsements_replaces_nothing() {
    let mut builder = DocumentBuilder::tenant(&["ann", "bob"], 2);
    let (first, _) = builder.propose_and_endorse(&["ann", "bob"], &policy("forbid(principal, action, resource);"));
    let second = builder.sign("ann", &policy("permit(principal, action, resource);"));
    let heads = |builder: &DocumentBuilder| -> Vec<_> {
        builder.tenant_now().policies[&Scope::Tenant].iter().map(|head| head.statement).collect()
    };
    assert_eq!(heads(&builder), [first]);
    builder.endorse("bob", second);
    assert_eq!(heads(&builder), [second]);
}

#[test]
fn policies_of_two_scopes_do_not_replace_each_other() {
    let mut builder = DocumentBuilder::tenant(&["ann", "bob"], 1);
    let namespace = builder.namespace("ann", None, "dev");
    builder.sign("ann", &policy("permit(principal, action, resource);"));
    let (scope, text) = (Scope::Namespace(namespace), "forbid(principal, action, resource);".into());
    builder.sign("ann", &Body::SetPolicy(NewPolicy { scope, text }));
    assert_eq!(builder.tenant_now().policies.len(), 2);
}

#[test]
fn a_name_created_on_both_sides_is_ambiguous_until_one_object_is_renamed() {
    let mut builder = DocumentBuilder::tenant(&["ann", "bob"], 1);
    let namespace = builder.namespace("ann", None, "dev");
    let before = builder.heads();
    builder.sign_after("ann", &before, &new_keyring(namespace, "prod", "side one"));
    builder.sign_after("bob", &before, &new_keyring(namespace, "prod", "side two"));
    let first = keyring_id(&builder.document(), &who("ann"), &nonce("side one"));
    let second = keyring_id(&builder.document(), &who("bob"), &nonce("side two"));
    let Lookup::Ambiguous(found) = builder.tenant_now().find_keyring(namespace, "prod") else { panic!("two live on") };
    assert_eq!(found.len(), 2);
    builder.sign("ann", &rename(Named::Keyring(second), "prod-two"));
    let state = builder.tenant_now();
    assert_eq!(state.find_keyring(namespace, "prod"), Lookup::One(first));
    assert_eq!(state.find_keyring(namespace, "prod-two"), Lookup::One(second));
    assert_eq!(state.find_keyring(namespace, "none"), Lookup::None);
}

#[test]
fn an_object_renamed_on_both_sides_has_both_names_until_it_is_renamed_again() {
    let mut builder = DocumentBuilder::tenant(&["ann", "bob"], 1);
    let namespace = builder.namespace("ann", None, "dev");
    let before = builder.heads();
    builder.sign_after("ann", &before, &rename(Named::Namespace(namespace), "test"));
    builder.sign_after("bob", &before, &rename(Named::Namespace(namespace), "stage"));
    let state = builder.tenant_now();
    assert_eq!(state.namespaces[&namespace].names, names(&["stage", "test"]));
    assert_eq!(state.find_namespace("dev"), Lookup::None);
    assert_eq!(state.find_namespace("stage"), Lookup::One(namespace));
    builder.sign("ann", &rename(Named::Namespace(namespace), "dev"));
    assert_eq!(builder.tenant_now().namespaces[&namespace].names, names(&["dev"]));
}

#[test]
fn a_namespace_is_found_by_its_path() {
    let mut builder = DocumentBuilder::tenant(&["ann", "bob"], 1);
    let outer = builder.namespace("ann", None, "payments");
    let inner = builder.namespace("ann", Some(outer), "dev");
    builder.namespace("ann", None, "dev");
    let state = builder.tenant_now();
    assert_eq!(state.find_namespace("payments/dev"), Lookup::One(inner));
    assert_eq!(state.enclosing(inner), [inner, outer]);
}

#[test]
fn a_namespace_admin_can_act_only_in_the_namespace_and_below() {
    let mut builder = DocumentBuilder::tenant(&["ann", "bob"], 1);
    let own = builder.namespace("ann", None, "payments");
    let below = builder.namespace("ann", Some(own), "dev");
    let other = builder.namespace("ann", None, "hr");
    let others = builder.keyring("ann", other, "salaries");
    let others_key = builder.key("ann", others, "k");
    builder.sign("ann", &grant("eve", Role::NamespaceAdmin, Scope::Namespace(own)));
    let inside = [builder.keyring("eve", own, "a"), builder.keyring("eve", below, "b")];
    let key = builder.key("eve", inside[1], "key");
    let nested = builder.namespace("eve", Some(below), "mine");
    let outside = builder.keyring("eve", other, "c");
    let top = builder.namespace("eve", None, "top");
    let foreign_key = builder.key("eve", others, "mine");
    builder.sign("eve", &move_key(others_key, others, KeyState::Suspended));
    // An author cannot change a key in another keyring by naming a keyring of its own.
    builder.sign("eve", &move_key(others_key, inside[0], KeyState::Suspended));
    let added = Body::AddVersion(NewVersion { key: others_key, keyring: inside[0], version: version("evil") });
    builder.sign("eve", &added);
    builder.sign("eve", &policy("permit(principal, action, resource);"));
    builder.sign("eve", &grant("mallory", Role::NamespaceAdmin, Scope::Namespace(own)));
    builder.sign("eve", &move_key(key, inside[1], KeyState::Destroyed));
    let state = builder.tenant_now();
    assert!(inside.iter().all(|keyring| state.keyrings.contains_key(keyring)));
    assert!(state.namespaces.contains_key(&nested));
    assert!(!state.keyrings.contains_key(&outside) && !state.namespaces.contains_key(&top));
    assert!(!state.keys.contains_key(&foreign_key));
    assert_eq!((state.keys[&others_key].state, state.keys[&others_key].versions.len()), (KeyState::Active, 1));
    assert_eq!(state.keys[&key].state, KeyState::Active, "destruction is for admins together");
    assert!(state.policies.is_empty());
    assert_eq!(state.grants.len(), 1);
}

#[test]
fn a_former_namespace_admin_can_create_nothing() {
    let mut builder = DocumentBuilder::tenant(&["ann", "bob"], 1);
    let namespace = builder.namespace("ann", None, "dev");
    builder.sign("ann", &grant("eve", Role::NamespaceAdmin, Scope::Namespace(namespace)));
    let kept = builder.keyring("eve", namespace, "kept");
    builder.sign("bob", &revoke_grant("eve", Role::NamespaceAdmin, Scope::Namespace(namespace)));
    let late = builder.keyring("eve", namespace, "late");
    let state = builder.tenant_now();
    assert!(state.keyrings.contains_key(&kept) && !state.keyrings.contains_key(&late));
}

#[test]
fn a_former_namespace_admin_can_add_nothing_by_backdating() {
    let mut builder = DocumentBuilder::tenant(&["ann", "bob"], 1);
    let namespace = builder.namespace("ann", None, "dev");
    let scope = Scope::Namespace(namespace);
    builder.sign("ann", &grant("eve", Role::NamespaceAdmin, scope));
    let kept = builder.keyring("eve", namespace, "kept");
    let key = builder.key("eve", kept, "key");
    let before = builder.heads();
    let concurrent = builder.sign_after("eve", &before, &new_keyring(namespace, "late", "late"));
    assert_eq!(builder.tenant_now().keyrings.len(), 2);
    builder.sign_after("bob", &before, &revoke_grant("eve", Role::NamespaceAdmin, scope));
    let added = NewVersion { key, keyring: kept, version: version("hers") };
    builder.sign_after("eve", &before, &Body::AddVersion(added.clone()));
    builder.sign_after("eve", &before, &move_key(key, kept, KeyState::Compromised));
    let state = builder.tenant_now();
    assert_eq!(state.keyrings.keys().collect::<Vec<_>>(), [&kept]);
    assert_eq!((state.keys[&key].versions.len(), state.keys[&key].state), (1, KeyState::Active));
    assert!(state.quarantined.iter().any(|entry| entry.statement == concurrent));
    builder.sign("ann", &grant("eve", Role::NamespaceAdmin, scope));
    builder.sign("eve", &Body::AddVersion(added));
    assert_eq!(builder.tenant_now().keys[&key].versions.len(), 2, "she can continue after a new grant");
}

#[test]
fn a_nonce_used_on_both_sides_creates_one_keyring() {
    for (one, two) in [("x", "y"), ("y", "x"), ("p", "q")] {
        let mut builder = DocumentBuilder::tenant(&["ann", "bob"], 1);
        let first = builder.namespace("ann", None, "first");
        let second = builder.namespace("ann", None, "second");
        let before = builder.heads();
        let a = builder.sign_after("ann", &before, &new_keyring(first, one, "same"));
        let b = builder.sign_after("ann", &before, &new_keyring(second, two, "same"));
        let state = builder.tenant_now();
        let made = &state.keyrings[&keyring_id(&builder.document(), &who("ann"), &nonce("same"))];
        assert_eq!(state.keyrings.len(), 1);
        assert_eq!(made.namespace, if a < b { first } else { second });
    }
}

#[test]
fn creating_a_keyring_again_does_not_change_the_first() {
    // Use several names, so that some of the statements have a lower id than the first one.
    for word in ["a", "b", "c", "d", "e", "f"] {
        let mut builder = DocumentBuilder::tenant(&["ann", "bob"], 1);
        let namespace = builder.namespace("ann", None, "dev");
        let other = builder.namespace("ann", None, "other");
        builder.sign("ann", &grant("eve", Role::NamespaceAdmin, Scope::Tenant));
        let keyring = builder.keyring("eve", namespace, "ring");
        let key = builder.key("ann", keyring, "key");
        builder.sign("eve", &new_keyring(other, word, "ring"));
        builder.sign("ann", &revoke_grant("eve", Role::NamespaceAdmin, Scope::Tenant));
        builder.sign("eve", &new_keyring(other, "again", "ring"));
        let state = builder.tenant_now();
        assert_eq!(state.keyrings[&keyring].namespace, namespace);
        assert!(state.keys.contains_key(&key));
    }
}

#[test]
fn creating_a_key_again_in_another_keyring_does_not_reset_its_state() {
    for word in ["a", "b", "c", "d", "e", "f"] {
        let mut builder = DocumentBuilder::tenant(&["ann", "bob"], 1);
        let namespace = builder.namespace("ann", None, "dev");
        let (ring, other) = (builder.keyring("ann", namespace, "ring"), builder.keyring("ann", namespace, "other"));
        let before = builder.heads();
        let key = builder.key("ann", ring, "key");
        builder.sign("bob", &move_key(key, ring, KeyState::Compromised));
        builder.sign("ann", &new_key(other, word, "key"));
        assert_eq!(builder.tenant_now().keys[&key].keyring, ring);
        builder.sign_after("ann", &before, &new_key(other, word, "key"));
        assert_eq!(builder.tenant_now().keys[&key].state, KeyState::Compromised);
    }
}

#[test]
fn other_authors_cannot_claim_the_id_of_a_keyring_or_key() {
    let mut builder = DocumentBuilder::tenant(&["ann", "bob"], 1);
    let namespace = builder.namespace("ann", None, "dev");
    let ring = builder.keyring("ann", namespace, "ring");
    let key = builder.key("ann", ring, "key");
    let other_ring = builder.keyring("bob", namespace, "ring");
    let other_key = builder.key("bob", other_ring, "key");
    assert!(ring != other_ring && key != other_key);
    let state = builder.tenant_now();
    assert_eq!((state.keyrings.len(), state.keys.len()), (2, 2));
    assert_eq!(state.keyrings[&ring].creator, who("ann"));
}

#[test]
fn the_state_of_a_key_only_moves_forward_and_destruction_needs_endorsements() {
    let mut builder = DocumentBuilder::tenant(&["ann", "bob"], 2);
    let namespace = builder.namespace("ann", None, "dev");
    let ring = builder.keyring("ann", namespace, "ring");
    let key = builder.key("ann", ring, "key");
    let state_of = |builder: &DocumentBuilder| builder.tenant_now().keys[&key].state;
    builder.sign("ann", &move_key(key, ring, KeyState::Deactivated));
    builder.sign("ann", &move_key(key, ring, KeyState::Active));
    assert_eq!(state_of(&builder), KeyState::Deactivated);
    let destruction = builder.sign("ann", &move_key(key, ring, KeyState::Destroyed));
    assert_eq!(state_of(&builder), KeyState::Deactivated);
    assert!(builder.tenant_now().keys[&key].erase_after.is_none());
    builder.endorse("bob", destruction);
    let state = builder.tenant_now();
    assert_eq!(state.keys[&key].state, KeyState::Destroyed);
    assert!(state.keys[&key].erase_after.is_some());
    assert!(!state.wanted_blobs().contains(&blob("key")));
}

#[test]
fn a_key_rotated_on_one_side_and_destroyed_on_the_other_is_destroyed_with_both_versions() {
    let mut builder = DocumentBuilder::tenant(&["ann", "bob"], 2);
    let namespace = builder.namespace("ann", None, "dev");
    let keyring = builder.keyring("ann", namespace, "ring");
    let key = builder.key("ann", keyring, "key");
    let seen = builder.heads();
    builder.sign_after("ann", &seen, &Body::AddVersion(NewVersion { key, keyring, version: version("second") }));
    builder.together_after(&["ann", "bob"], &seen, &move_key(key, keyring, KeyState::Destroyed));
    let state = builder.tenant_now();
    assert_eq!((state.keys[&key].state, state.keys[&key].versions.len()), (KeyState::Destroyed, 2));
    assert!(!state.wants_blob(&blob("key")) && !state.wants_blob(&blob("second")));
}

#[test]
fn distrust_of_evidence_wins_over_concurrent_trust_and_later_trust_works() {
    let mut builder = DocumentBuilder::tenant(&["ann", "bob"], 1);
    let trust = Body::TrustEvidence(EvidenceRoot {
        kind: EvidenceKind::AwsInstanceIdentity,
        certificate: b"certificate".to_vec(),
    });
    let genesis = [builder.genesis()];
    builder.sign_after("ann", &genesis, &trust);
    assert_eq!(builder.tenant_now().evidence_roots.len(), 1);
    builder.sign_after("bob", &genesis, &Body::DistrustEvidence(blob("certificate")));
    assert!(builder.tenant_now().evidence_roots.is_empty());
    builder.sign("ann", &trust);
    assert_eq!(builder.tenant_now().evidence_roots.len(), 1);
}

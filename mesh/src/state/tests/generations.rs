//! Tests of the generations of leased keyrings: their readers, the current generation, and keys due for rotation.

use keymesh_wire::body::*;
use keymesh_wire::ids::*;
use keymesh_wire::time::Millis;

use super::document_builder::*;
use crate::state::TenantState;
use crate::state::tenant::{RotationDue, UnusableGeneration};

fn everybody(_: &NodeId) -> bool {
    true
}

fn half(word: &str, number: u32) -> Generation {
    Generation { number, public: *blob(word).as_bytes(), capsule: blob(word), hybrid: None }
}

/// Creates a leased keyring `volumes` and returns its first generation.
pub fn leased(builder: &mut DocumentBuilder, author: &str, namespace: NamespaceId) -> GenerationRef {
    let class = CustodyClass::Leased { generation: half("first", 1), lease: Millis::seconds(60) };
    let (root, name) = (RootId::from_bytes([1; 32]), "volumes".to_owned());
    builder.sign(author, &Body::CreateKeyring(NewKeyring { nonce: nonce("volumes"), namespace, name, root, class }));
    let keyring = keyring_id(&builder.document(), &who(author), &nonce("volumes"));
    GenerationRef { keyring, number: 1, opened: None }
}

/// Opens another generation. Its author has seen only `parents`.
fn open(
    builder: &mut DocumentBuilder,
    author: &str,
    parents: &[StatementId],
    of: GenerationRef,
    word: &str,
) -> GenerationRef {
    let number = of.number + 1;
    let new = NewGeneration { keyring: of.keyring, generation: half(word, number), root: None };
    let opened = Some(builder.sign_after(author, parents, &Body::OpenGeneration(new)));
    GenerationRef { opened, number, ..of }
}

fn sealed_to(generation: GenerationRef, word: &str) -> WrappedVersion {
    WrappedVersion { generation: generation.number, opened: generation.opened, ..version(word) }
}

/// Creates a key `word` whose first version is sealed to a generation.
pub(crate) fn make_key(generation: GenerationRef, word: &str) -> Body {
    let (nonce, version) = (nonce(word), sealed_to(generation, word));
    Body::CreateKey(NewKey { nonce, keyring: generation.keyring, name: word.to_owned(), version, owner: None })
}

fn current(state: &TenantState, of: GenerationRef) -> Option<GenerationRef> {
    state.keyrings[&of.keyring].current(everybody).map(|generation| generation.id)
}

fn due(state: &TenantState, key: KeyId) -> Option<RotationDue> {
    state.due(&key, everybody)
}

/// A leased keyring with a key. n1 and n2 have opened its generation.
struct Ring {
    builder: DocumentBuilder,
    namespace: NamespaceId,
    first: GenerationRef,
    key: KeyId,
}

fn ring() -> Ring {
    let mut builder = DocumentBuilder::tenant(&["ann", "bob", "cem"], 1);
    let namespace = builder.namespace("ann", None, "dev");
    let first = leased(&mut builder, "bob", namespace);
    for lessee in ["n1", "n2"] {
        builder.sign(lessee, &Body::AttestGeneration(first));
    }
    builder.sign("ann", &make_key(first, "disk"));
    let key = key_id(&builder.document(), &who("ann"), &nonce("disk"));
    Ring { builder, namespace, first, key }
}

#[test]
fn a_generation_needs_the_attestation_of_another_lessee() {
    let mut builder = DocumentBuilder::tenant(&["ann", "n1"], 1);
    let namespace = builder.namespace("ann", None, "dev");
    let first = leased(&mut builder, "n1", namespace);
    let awaited = |builder: &DocumentBuilder| {
        let state = builder.tenant_now();
        state.keyrings[&first.keyring].awaited(everybody).map(|generation| generation.id)
    };
    for attested in [None, Some("n1")] {
        if let Some(node) = attested {
            builder.sign(node, &Body::AttestGeneration(first));
        }
        assert_eq!((current(&builder.tenant_now(), first), awaited(&builder)), (None, Some(first)));
    }
    builder.sign("n2", &Body::AttestGeneration(first));
    assert_eq!((current(&builder.tenant_now(), first), awaited(&builder)), (Some(first), None));
}

/// Returns the reason why a new key of an author who has seen everything would be refused.
fn refused(builder: &DocumentBuilder, author: &str, generation: GenerationRef) -> Option<UnusableGeneration> {
    let document = builder.document_now();
    let key = signed(&identity(author), &make_key(generation, "more"), Some(document.id()), builder.heads(), 9);
    document.unfit_seal(&[&key]).map(|(id, unfit)| {
        assert_eq!(id, key.id());
        unfit
    })
}

#[test]
fn versions_are_not_sealed_to_an_unattested_generation_if_one_is_attested() {
    let Ring { mut builder, first, .. } = ring();
    let heads = builder.heads();
    let second = open(&mut builder, "ann", &heads, first, "second");
    assert_eq!(refused(&builder, "ann", second), Some(UnusableGeneration::Unattested));
    assert_eq!(refused(&builder, "ann", GenerationRef { number: 9, ..first }), Some(UnusableGeneration::Unknown));
    assert_eq!(refused(&builder, "ann", first), None);
    builder.sign("n3", &Body::AttestGeneration(second));
    assert_eq!(refused(&builder, "ann", second), None);
}

#[test]
fn a_partition_without_a_quorum_can_create_keys_in_its_own_new_keyring() {
    let mut builder = DocumentBuilder::tenant(&["ann"], 1);
    let namespace = builder.namespace("ann", None, "dev");
    let before = builder.document_now();
    let first = leased(&mut builder, "ann", namespace);
    assert_eq!(refused(&builder, "ann", first), None);
    builder.sign("ann", &make_key(first, "disk"));
    let new: Vec<_> = builder.statements().iter().rev().take(2).rev().collect();
    assert_eq!(before.unfit_seal(&new), None);
}

#[test]
fn expelling_a_lessee_makes_only_the_keys_due_that_it_could_read() {
    let node = |lessee| Body::PlaceNode(Placement { lessee, ..placement("n1") });
    for expulsion in [Body::DisplaceNode(who("n1")), node(false)] {
        let Ring { mut builder, first, key, .. } = ring();
        assert_eq!(due(&builder.tenant_now(), key), None);
        builder.sign("ann", &Body::DisplaceNode(who("n5")));
        assert_eq!(due(&builder.tenant_now(), key), None, "n5 never opened it");
        builder.sign("ann", &expulsion);
        let why = due(&builder.tenant_now(), key).expect("due");
        assert_eq!((why.generation, why.expelled), (first, [who("n1")].into()));
        assert_eq!(current(&builder.tenant_now(), first), None);
        // Allowing it to lease again does not undo that it has read the keys.
        builder.sign("ann", &node(true));
        assert!(due(&builder.tenant_now(), key).is_some());
        let document = builder.document_now();
        let more = signed(&identity("ann"), &make_key(first, "more"), Some(document.id()), builder.heads(), 9);
        assert_eq!(document.unfit_seal(&[&more]), Some((more.id(), UnusableGeneration::Expelled { who: who("n1") })));
    }
}

#[test]
fn a_lessee_that_reads_concurrently_with_its_expulsion_taints_the_generation() {
    let Ring { mut builder, first, key, .. } = ring();
    let before = builder.heads();
    builder.sign_after("ann", &before, &Body::DisplaceNode(who("n3")));
    builder.sign_after("n3", &before, &Body::AttestGeneration(first));
    assert_eq!(due(&builder.tenant_now(), key).expect("due").expelled, [who("n3")].into());
}

#[test]
fn a_node_that_is_placed_again_before_it_reads_does_not_taint() {
    let Ring { mut builder, first, key, .. } = ring();
    builder.sign("ann", &Body::DisplaceNode(who("n3")));
    builder.sign("ann", &Body::PlaceNode(placement("n3")));
    builder.sign("n3", &Body::AttestGeneration(first));
    assert_eq!(due(&builder.tenant_now(), key), None);
}

#[test]
fn removing_a_generations_creator_makes_keys_due_but_suspending_does_not() {
    let Ring { mut builder, key, .. } = ring();
    builder.sign("ann", &Body::SuspendAdmin(who("bob")));
    assert_eq!(due(&builder.tenant_now(), key), None);
    builder.propose_and_endorse(&["ann", "cem"], &Body::RemoveAdmin(who("bob")));
    assert_eq!(due(&builder.tenant_now(), key).expect("due").expelled, [who("bob")].into());
}

#[test]
fn a_version_is_due_as_long_as_its_author_may_not_create_versions() {
    let Ring { mut builder, namespace, first, key } = ring();
    let scope = Scope::Namespace(namespace);
    let rotate = |builder: &mut DocumentBuilder, author: &str, word: &str| {
        let version = sealed_to(first, word);
        builder.sign(author, &Body::AddVersion(NewVersion { key, keyring: first.keyring, version }));
    };
    builder.sign("ann", &grant("eve", Role::KeyMaker, scope));
    rotate(&mut builder, "eve", "by a role");
    assert_eq!(due(&builder.tenant_now(), key), None);
    builder.sign("ann", &revoke_grant("eve", Role::KeyMaker, scope));
    assert_eq!(due(&builder.tenant_now(), key).expect("due").expelled, [who("eve")].into());
    rotate(&mut builder, "cem", "by an admin");
    builder.sign("ann", &Body::SuspendAdmin(who("cem")));
    assert_eq!(due(&builder.tenant_now(), key), None, "a suspension may end");
    builder.propose_and_endorse(&["ann", "bob"], &Body::RemoveAdmin(who("cem")));
    assert_eq!(due(&builder.tenant_now(), key).expect("due").expelled, [who("cem")].into());
    rotate(&mut builder, "ann", "by someone else");
    assert_eq!(due(&builder.tenant_now(), key), None);
}

#[test]
fn adding_a_removed_creator_again_does_not_remove_the_taint() {
    let Ring { mut builder, first, key, .. } = ring();
    builder.propose_and_endorse(&["ann", "cem"], &Body::RemoveAdmin(who("bob")));
    builder.propose_and_endorse(&["ann", "cem"], &Body::AddAdmin(person("bob")));
    assert_eq!(due(&builder.tenant_now(), key).expect("due").expelled, [who("bob")].into());
    let heads = builder.heads();
    let second = open(&mut builder, "bob", &heads, first, "second");
    builder.sign("n3", &Body::AttestGeneration(second));
    assert_eq!(current(&builder.tenant_now(), first), Some(second), "what it makes since then is good");
}

#[test]
fn revoking_a_creators_role_taints_its_generations() {
    let Ring { mut builder, namespace, first, .. } = ring();
    let scope = Scope::Namespace(namespace);
    builder.sign("ann", &grant("eve", Role::NamespaceAdmin, scope));
    let heads = builder.heads();
    let second = open(&mut builder, "eve", &heads, first, "second");
    builder.sign("n3", &Body::AttestGeneration(second));
    assert_eq!(current(&builder.tenant_now(), first), Some(second));
    builder.sign("ann", &revoke_grant("eve", Role::NamespaceAdmin, scope));
    let state = builder.tenant_now();
    assert_eq!(current(&state, first), Some(first));
    let second = state.keyrings[&first.keyring].generation(&second).expect("stays");
    assert_eq!(second.expelled, [who("eve")].into());
}

#[test]
fn a_version_in_a_new_generation_completes_the_rotation() {
    let Ring { mut builder, first, key, .. } = ring();
    builder.sign("ann", &Body::DisplaceNode(who("n1")));
    let heads = builder.heads();
    let second = open(&mut builder, "ann", &heads, first, "second");
    assert_eq!(current(&builder.tenant_now(), first), None, "not attested yet");
    builder.sign("n3", &Body::AttestGeneration(second));
    assert_eq!(current(&builder.tenant_now(), first), Some(second));
    assert!(due(&builder.tenant_now(), key).is_some());
    let version = sealed_to(second, "disk, again");
    builder.sign("ann", &Body::AddVersion(NewVersion { key, keyring: first.keyring, version }));
    let state = builder.tenant_now();
    assert_eq!(due(&state, key), None);
    assert_eq!(state.keys[&key].versions.len(), 2);
    assert!(state.is_needed(&first), "the old version is sealed to it");
    assert!(state.wanted_blobs().contains(&blob("first")) && state.wanted_blobs().contains(&blob("second")));
}

#[test]
fn generations_from_both_sides_of_a_partition_stay_usable_and_one_is_current() {
    let Ring { mut builder, first, .. } = ring();
    let before = builder.heads();
    let one = open(&mut builder, "ann", &before, first, "one side");
    let other = open(&mut builder, "cem", &before, first, "other side");
    builder.sign_after("n1", &[one.opened.expect("opened")], &Body::AttestGeneration(one));
    builder.sign_after("n2", &[other.opened.expect("opened")], &Body::AttestGeneration(other));
    let state = builder.tenant_now();
    let (low, high) = if one.opened < other.opened { (one, other) } else { (other, one) };
    assert_eq!(current(&state, first), Some(low));
    let keyring = &state.keyrings[&first.keyring];
    assert!(keyring.generation(&high).is_some_and(|generation| generation.is_attested()));
    builder.sign("ann", &make_key(high, "late"));
    assert!(builder.tenant_now().is_needed(&high));
}

#[test]
fn a_false_accusation_only_makes_keys_due() {
    let Ring { mut builder, first, key, .. } = ring();
    builder.sign("n4", &Body::AccuseGeneration(first));
    let state = builder.tenant_now();
    let why = due(&state, key).expect("due");
    assert_eq!((why.expelled.len(), why.accused_by), (0, [who("n4")].into()));
    assert_eq!(current(&state, first), None);
    assert!(state.is_needed(&first) && state.keys[&key].versions.len() == 1);
    // An admin who does not trust the accuser may still seal keys to it.
    let document = builder.document_now();
    let more = signed(&identity("ann"), &make_key(first, "more"), Some(document.id()), builder.heads(), 9);
    assert_eq!(document.unfit_seal(&[&more]), None);
    // The accusation counts only as long as the accuser may lease.
    builder.sign("ann", &Body::PlaceNode(Placement { lessee: false, ..placement("n4") }));
    let state = builder.tenant_now();
    assert_eq!((due(&state, key), current(&state, first)), (None, Some(first)));
    assert_eq!(state.keyrings[&first.keyring].accusers(), [who("n4")].into());
}

#[test]
fn versions_are_not_refused_for_facts_that_the_author_could_not_know() {
    let Ring { mut builder, first, .. } = ring();
    let before = builder.heads();
    builder.sign_after("ann", &before, &Body::DisplaceNode(who("n1")));
    let document = builder.document_now();
    let key = signed(&identity("cem"), &make_key(first, "far"), Some(document.id()), before, 9);
    assert_eq!(document.unfit_seal(&[&key]), None);
    builder.add(key);
    let id = key_id(&builder.document(), &who("cem"), &nonce("far"));
    assert!(due(&builder.tenant_now(), id).is_some());
}

#[test]
fn a_generation_of_a_removed_creator_stays_for_versions_sealed_to_it() {
    let Ring { mut builder, first, .. } = ring();
    let before = builder.heads();
    builder.together_after(&["ann", "cem"], &before, &Body::RemoveAdmin(who("bob")));
    let second = open(&mut builder, "bob", &before, first, "second");
    builder.sign_after("n1", &[second.opened.expect("opened")], &Body::AttestGeneration(second));
    let state = builder.tenant_now();
    let kept = state.keyrings[&first.keyring].generation(&second).expect("kept").clone();
    assert_eq!(kept.expelled, [who("bob")].into());
    assert!(!state.is_needed(&second), "nothing is sealed to it");
    builder.sign("cem", &make_key(second, "good-faith"));
    assert!(builder.tenant_now().is_needed(&second));
}

#[test]
fn reusing_a_public_key_copies_the_taint() {
    let Ring { mut builder, first, .. } = ring();
    builder.sign("ann", &Body::DisplaceNode(who("n1")));
    let heads = builder.heads();
    let again = open(&mut builder, "ann", &heads, first, "first");
    builder.sign("n2", &Body::AttestGeneration(again));
    assert_eq!(current(&builder.tenant_now(), first), None);
}

#[test]
fn a_reader_that_left_the_mesh_counts_as_expelled() {
    let Ring { builder, key, first, .. } = ring();
    let state = builder.tenant_now();
    let without = |node: &NodeId| *node != who("n2");
    assert_eq!(state.due(&key, without).expect("due").expelled, [who("n2")].into());
    assert!(state.keyrings[&first.keyring].current(without).is_none());
}

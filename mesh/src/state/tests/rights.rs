//! Tests of the right to sign each kind of statement, with an author who has it and one who does not.

use keymesh_wire::body::*;
use keymesh_wire::ids::{NamespaceId, StatementId};
use keymesh_wire::suite::Level;

use super::document_builder::*;
use super::generations::leased;
use crate::state::Document;

fn counts(builder: &DocumentBuilder, statement: StatementId) -> bool {
    !builder.document_now().is_invalid(&statement)
}

fn new_namespace(parent: Option<NamespaceId>, name: &str) -> Body {
    Body::CreateNamespace(NewNamespace { parent, name: name.to_owned() })
}

#[test]
fn only_a_founder_can_start_a_document() {
    for (founders, author, may) in
        [(&["ann"][..], "ann", true), (&["ann", "bob"], "bob", true), (&["ann"], "eve", false)]
    {
        for genesis in [mesh_genesis(founders, 1), tenant_genesis(founders, 1)] {
            let body = genesis.body().expect("of our level");
            let begun = Document::begin(signed(&identity(author), body, None, Vec::new(), 1));
            assert_eq!(begun.is_some(), may, "{author} for {founders:?}");
        }
    }
}

#[test]
fn only_mesh_operators_can_admit_and_remove_nodes() {
    let mut mesh = DocumentBuilder::mesh(&["ann", "bob"], 1);
    let mut tenant = DocumentBuilder::tenant(&["ann", "bob"], 1);
    for body in [Body::AdmitNode(crate::custody::test_mesh::card("n9")), Body::RemoveNode(who("n9"))] {
        let stranger = mesh.sign("eve", &body);
        assert!(!counts(&mesh, stranger), "{}", body.kind());
        let operator = mesh.sign("bob", &body);
        assert!(counts(&mesh, operator), "{}", body.kind());
        let admin = tenant.sign("ann", &body);
        assert!(!counts(&tenant, admin), "{}", body.kind());
    }
}

#[test]
fn only_admins_can_rename() {
    let mut builder = DocumentBuilder::tenant(&["ann", "bob"], 1);
    let namespace = builder.namespace("ann", None, "dev");
    builder.sign("ann", &grant("eve", Role::NamespaceAdmin, Scope::Namespace(namespace)));
    let renaming = |name: &str| Body::Rename(Renaming { object: Named::Namespace(namespace), name: name.to_owned() });
    for (author, may) in [("eve", false), ("n1", false), ("bob", true)] {
        let renamed = builder.sign(author, &renaming(author));
        assert_eq!(counts(&builder, renamed), may, "{author}");
    }
    assert_eq!(builder.tenant_now().namespaces[&namespace].names, names(&["bob"]));
}

#[test]
fn only_admins_of_a_keyring_can_open_generations() {
    let mut builder = DocumentBuilder::tenant(&["ann", "bob"], 1);
    let namespace = builder.namespace("ann", None, "dev");
    let first = leased(&mut builder, "ann", namespace);
    builder.sign("ann", &grant("eve", Role::NamespaceAdmin, Scope::Namespace(namespace)));
    for (author, may) in [("mallory", false), ("n1", false), ("eve", true), ("bob", true)] {
        let generation =
            Generation { number: 2, public: *blob(author).as_bytes(), capsule: blob(author), hybrid: None };
        let opened = Body::OpenGeneration(NewGeneration { keyring: first.keyring, generation, root: None });
        let opened = builder.sign(author, &opened);
        assert_eq!(counts(&builder, opened), may, "{author}");
    }
}

#[test]
fn only_lessees_can_attest_and_accuse_generations() {
    let mut builder = DocumentBuilder::tenant(&["ann", "bob"], 1);
    let namespace = builder.namespace("ann", None, "dev");
    let first = leased(&mut builder, "ann", namespace);
    builder.sign("ann", &Body::PlaceNode(Placement { lessee: false, ..placement("n2") }));
    for (author, may) in [("ann", false), ("n2", false), ("n9", false), ("n1", true)] {
        for body in [Body::AttestGeneration(first), Body::AccuseGeneration(first)] {
            let said = builder.sign(author, &body);
            assert_eq!(counts(&builder, said), may, "{author}: {}", body.kind());
        }
    }
}

#[test]
fn a_namespace_needs_a_valid_parent_that_its_author_had_seen() {
    let mut builder = DocumentBuilder::tenant(&["ann", "bob"], 1);
    let genesis = [builder.genesis()];
    let seen = builder.sign_after("ann", &genesis, &new_namespace(None, "seen"));
    let void = builder.sign_after("eve", &genesis, &new_namespace(None, "void"));
    let under = |parent: StatementId| new_namespace(Some(parent.into()), "under");
    for (parents, body, may) in
        [([seen], under(seen), true), ([void], under(void), false), (genesis, under(seen), false)]
    {
        let made = builder.sign_after("ann", &parents, &body);
        assert_eq!(counts(&builder, made), may);
        let keyring = Body::CreateKeyring(NewKeyring {
            nonce: nonce("ring"),
            namespace: made.into(),
            name: "ring".into(),
            root: keymesh_wire::ids::RootId::from_bytes([1; 32]),
            class: CustodyClass::Quorum,
        });
        let keyring = builder.sign_after("ann", &[made], &keyring);
        assert_eq!(counts(&builder, keyring), may, "nor is a keyring in it");
    }
}

#[test]
fn a_keyring_needs_a_namespace_that_its_author_had_seen() {
    let mut builder = DocumentBuilder::tenant(&["ann", "bob"], 1);
    let genesis = [builder.genesis()];
    let namespace = builder.sign_after("ann", &genesis, &new_namespace(None, "dev"));
    let blindly = builder.sign_after("bob", &genesis, &new_keyring(namespace.into(), "ring", "ring"));
    assert!(!counts(&builder, blindly));
}

#[test]
fn a_key_needs_a_valid_keyring_that_its_author_had_seen() {
    let mut builder = DocumentBuilder::tenant(&["ann", "bob"], 1);
    let namespace = builder.namespace("ann", None, "dev");
    let before = builder.heads();
    let void = builder.keyring("eve", namespace, "void");
    let key = builder.sign("ann", &new_key(void, "key", "key"));
    assert!(!counts(&builder, key), "the keyring's author had no right to create it");
    let ring = builder.keyring("ann", namespace, "ring");
    let blindly = builder.sign_after("ann", &before, &new_key(ring, "key", "blindly"));
    assert!(!counts(&builder, blindly));
    let key = builder.sign("ann", &new_key(ring, "key", "seen"));
    assert!(counts(&builder, key));
}

#[test]
fn a_newer_level_needs_a_majority_of_admins_or_nodes() {
    let with = |authors: &[&str]| {
        let mut builder = DocumentBuilder::tenant(&["ann", "bob"], 1);
        builder.sign("ann", &grant("eve", Role::Launcher, Scope::Tenant));
        for author in authors {
            builder.add(unknown(&identity(author), builder.document(), builder.heads(), 8));
        }
        builder.document_now().above()
    };
    assert_eq!(with(&["ann", "bob"]), Some(Level(8)));
    assert_eq!(with(&["n1", "n2", "n3"]), Some(Level(8)));
    assert_eq!(with(&["ann", "n1", "n2", "eve", "mallory"]), None);
}

#[test]
fn a_reshare_changes_only_its_own_committee() {
    let mut builder = DocumentBuilder::tenant(&["ann", "bob"], 1);
    let committee = |members: &[&str]| CommitteeSpec {
        members: members.iter().map(|member| who(member)).collect(),
        threshold: 2,
        faults: 0,
    };
    let committees = vec![committee(&["n1", "n3", "n5"]), committee(&["n1", "n3", "n5"])];
    let (root, _) = builder.propose_and_endorse(&["ann", "bob"], &Body::ProposeRoot(RootSpec::from(committees)));
    let sharing = |committee| EpochRef { root: root.into(), committee, epoch: 1 };
    let reshare = Reshare { sharing: sharing(1), spec: committee(&["n2", "n4", "n5"]), recovery: None };
    let change = builder.sign("ann", &Body::ReshareRoot(reshare));
    assert!(counts(&builder, change));
    for (place, may) in [(0, false), (1, true)] {
        let act = EpochMessage::OfferKey { change, key: vec![1] };
        let word = builder.sign("n2", &Body::Sharing(EpochStatement { sharing: sharing(place), act }));
        assert_eq!(counts(&builder, word), may, "committee {place}");
    }
}

//! Tests of blocks: final statements, statements that wait for a block, and the limits of old keys.

use keymesh_wire::body::*;
use keymesh_wire::ids::*;
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;

use super::document_builder::*;
use crate::state::{Document, Fold, TenantState};

/// The custodians that vote in these tests: four of five, where the committee tolerates one dishonest member.
const VOTERS: [&str; 4] = ["n1", "n2", "n3", "n4"];

/// Returns a tenant with three admins, a root, and a first block with all statements so far.
pub(crate) fn with_first_block(endorsements: u8) -> DocumentBuilder {
    let mut builder = DocumentBuilder::tenant(&["ann", "bob", "cem"], endorsements);
    builder.root(&["ann", "bob"], 3, 1);
    agree_on_block(&mut builder, 1);
    builder
}

/// Lets the custodians agree on a block with all statements so far.
pub fn agree_on_block(builder: &mut DocumentBuilder, number: u32) -> StatementId {
    let heads = builder.heads();
    settle_after(builder, number, &heads)
}

/// Lets the custodians agree on a block with these statements and their ancestors.
pub(crate) fn settle_after(builder: &mut DocumentBuilder, number: u32, parents: &[StatementId]) -> StatementId {
    let word = |act| Body::Block(BlockStatement { number, act });
    let block =
        builder.sign_after(VOTERS[0], parents, &word(BlockMessage::Propose { ballot: 0, block: None, prepared: None }));
    let mut last = block;
    for voter in VOTERS {
        last = builder.sign_after(voter, &[last], &word(BlockMessage::Prepare { ballot: 0, block }));
    }
    for voter in VOTERS {
        last = builder.sign_after(voter, &[last], &word(BlockMessage::Commit { ballot: 0, block }));
    }
    if number == 1 {
        last = builder.sign_after(VOTERS[0], &[last], &word(BlockMessage::Hold { block }));
    }
    last
}

/// Returns the state as the first custodian sees it. Checks that several orders of delivery and kinds of fold give the
/// same result.
pub fn now(builder: &DocumentBuilder) -> TenantState {
    document(builder).tenant().expect("a tenant").clone()
}

/// Like [`now`], but returns the whole document.
pub fn document(builder: &DocumentBuilder) -> Document {
    let folded = |seed: u64, fold: Fold, step: usize| {
        let shuffled = shuffle(builder.statements(), &mut ChaCha8Rng::seed_from_u64(seed));
        let mut document = Document::begin(shuffled[0].clone()).expect("a genesis");
        document.trust_first_block_of(vec![who(VOTERS[0])]);
        document.set_fold(fold);
        for (number, statement) in shuffled[1..].iter().enumerate() {
            document.insert(statement.clone());
            if number % step == 0 {
                document.refold();
            }
        }
        document.refold();
        document
    };
    let told = folded(0, Fold::Full, usize::MAX);
    for seed in 1..6 {
        let other = folded(seed, if seed % 2 == 0 { Fold::Full } else { Fold::Incremental }, seed as usize);
        assert_eq!(told.state(), other.state(), "another order of delivery gave another state");
        assert_eq!((told.digest(), told.shown_digest()), (other.digest(), other.shown_digest()));
    }
    told
}

#[test]
fn statements_in_a_block_are_final() {
    let mut builder = DocumentBuilder::tenant(&["ann", "bob", "cem"], 1);
    assert_eq!(now(&builder).block, 0);
    builder.root(&["ann", "bob"], 3, 1);
    agree_on_block(&mut builder, 1);
    let state = now(&builder);
    assert_eq!(state.block, 1);
    assert_eq!(active(&state.admins), names(&["ann", "bob", "cem"]));
    agree_on_block(&mut builder, 2);
    assert_eq!(now(&builder).block, 2);
}

#[test]
fn three_of_five_votes_are_not_enough_if_one_custodian_may_be_dishonest() {
    let mut builder = with_first_block(1);
    let heads = builder.heads();
    let word = |act| Body::Block(BlockStatement { number: 2, act });
    let block =
        builder.sign_after("n1", &heads, &word(BlockMessage::Propose { ballot: 0, block: None, prepared: None }));
    let mut last = block;
    for voter in ["n1", "n2", "n3"] {
        last = builder.sign_after(voter, &[last], &word(BlockMessage::Commit { ballot: 0, block }));
    }
    assert_eq!(now(&builder).block, 1);
    builder.sign_after("n5", &[last], &word(BlockMessage::Commit { ballot: 0, block }));
    assert_eq!(now(&builder).block, 2);
}

#[test]
fn grants_wait_for_a_block_but_revocations_do_not() {
    let mut builder = with_first_block(2);
    builder.propose_and_endorse(&["ann", "bob"], &grant("eve", Role::Auditor, Scope::Tenant));
    let state = now(&builder);
    assert!(state.grants.is_empty());
    assert_eq!((state.pending.len(), state.pending[0].persons.len(), state.pending[0].required), (1, 2, 2));
    agree_on_block(&mut builder, 2);
    assert_eq!(now(&builder).grants.len(), 1);
    builder.sign("cem", &revoke_grant("eve", Role::Auditor, Scope::Tenant));
    assert!(now(&builder).grants.is_empty());
    builder.propose_and_endorse(&["ann", "bob"], &Body::RemoveAdmin(who("cem")));
    assert_eq!(active(&now(&builder).admins), names(&["ann", "bob"]));
}

#[test]
fn a_removed_founder_gains_nothing_by_building_on_the_first_statement() {
    let mut builder = DocumentBuilder::tenant(&["ann"], 1);
    let genesis = [builder.genesis()];
    for name in ["bob", "cem", "dan"] {
        builder.propose_and_endorse(
            &["ann", "bob", "cem"][..builder.statements().len().min(3)],
            &Body::AddAdmin(person(name)),
        );
    }
    builder.root(&["ann", "bob", "cem"], 3, 1);
    builder.propose_and_endorse(&["bob", "cem", "dan"], &Body::RemoveAdmin(who("ann")));
    let namespace = builder.namespace("bob", None, "dev");
    agree_on_block(&mut builder, 1);
    let before = now(&builder);
    assert_eq!(active(&before.admins), names(&["bob", "cem", "dan"]));
    let acts = [
        Body::RemoveAdmin(who("bob")),
        Body::SuspendAdmin(who("cem")),
        Body::AddAdmin(person("eve")),
        policy("permit(principal, action, resource);"),
        grant("eve", Role::NamespaceAdmin, Scope::Tenant),
        revoke("i-1"),
        Body::DisplaceNode(who("n2")),
    ];
    for act in &acts {
        builder.sign_after("ann", &genesis, act);
    }
    for number in [2, 3] {
        let state = now(&builder);
        assert_eq!(state.admins, before.admins);
        assert_eq!((&state.policies, &state.grants, &state.nodes), (&before.policies, &before.grants, &before.nodes));
        assert!(state.denials.is_empty() && state.namespaces.contains_key(&namespace));
        agree_on_block(&mut builder, number);
    }
}

#[test]
fn a_backdated_suspension_voids_nothing_that_is_final() {
    let mut builder = with_first_block(1);
    let genesis = [builder.genesis()];
    builder.sign("bob", &revoke("i-1"));
    let namespace = builder.namespace("bob", None, "dev");
    agree_on_block(&mut builder, 2);
    builder.sign_after("ann", &genesis, &Body::SuspendAdmin(who("bob")));
    let state = now(&builder);
    assert!(state.admins[&who("bob")].suspended, "it takes effect for later statements");
    assert!(state.denials.len() == 1 && state.namespaces.contains_key(&namespace));
}

#[test]
fn a_backdated_revocation_of_a_role_keeps_the_keys_created_under_it() {
    let mut builder = with_first_block(1);
    let namespace = builder.namespace("ann", None, "dev");
    builder.sign("ann", &grant("eve", Role::NamespaceAdmin, Scope::Tenant));
    agree_on_block(&mut builder, 2);
    let keyring = builder.keyring("eve", namespace, "volumes");
    let key = builder.key("eve", keyring, "boot");
    agree_on_block(&mut builder, 3);
    builder.sign_after("bob", &[builder.genesis()], &revoke_grant("eve", Role::NamespaceAdmin, Scope::Tenant));
    let state = now(&builder);
    assert!(state.grants.is_empty());
    assert_eq!(&*state.keys[&key].names, ["boot".to_owned()]);
}

#[test]
fn the_current_number_of_admins_determines_the_majority() {
    let mut builder = DocumentBuilder::tenant(&["ann"], 1);
    builder.sign("ann", &Body::AddAdmin(person("bob")));
    builder.root(&["ann", "bob"], 3, 1);
    let early = builder.sign("bob", &Body::RemoveAdmin(who("ann")));
    for (name, by) in [("cem", &["ann", "bob"][..]), ("dan", &["ann", "bob"]), ("eve", &["ann", "bob", "cem"])] {
        builder.propose_and_endorse(by, &Body::AddAdmin(person(name)));
    }
    agree_on_block(&mut builder, 1);
    builder.endorse("cem", early);
    assert_eq!(
        now(&builder).admins.len(),
        5,
        "two of five are not enough, though two of two were when it was proposed"
    );
    builder.endorse("dan", early);
    assert_eq!(now(&builder).admins.len(), 4);
}

#[test]
fn an_endorsement_counts_only_while_its_author_is_an_admin() {
    let mut builder = with_first_block(2);
    let proposal = builder.sign("ann", &grant("eve", Role::Launcher, Scope::Tenant));
    builder.endorse("cem", proposal);
    builder.propose_and_endorse(&["ann", "bob"], &Body::RemoveAdmin(who("cem")));
    agree_on_block(&mut builder, 2);
    assert!(now(&builder).grants.is_empty());
}

#[test]
fn an_admin_whose_removal_follows_from_another_one_supports_nothing_in_that_block() {
    let mut builder = DocumentBuilder::tenant(&["ann", "bob", "cem", "dan"], 1);
    builder.root(&["ann", "bob", "cem"], 3, 1);
    agree_on_block(&mut builder, 1);
    builder.propose_and_endorse(&["dan", "ann"], &Body::AddAdmin(person("eve")));
    builder.propose_and_endorse(&["ann", "bob", "dan"], &Body::RemoveAdmin(who("cem")));
    // Two of four are not enough, but two of three are.
    builder.propose_and_endorse(&["dan", "ann"], &Body::RemoveAdmin(who("dan")));
    agree_on_block(&mut builder, 2);
    assert_eq!(active(&now(&builder).admins), names(&["ann", "bob"]));
}

#[test]
fn keys_of_a_concurrently_removed_admin_are_kept_without_a_name() {
    let mut builder = with_first_block(1);
    let namespace = builder.namespace("ann", None, "dev");
    let keyring = builder.keyring("ann", namespace, "volumes");
    let old = builder.key("ann", keyring, "old");
    agree_on_block(&mut builder, 2);
    let apart = builder.heads();
    // On one side of a partition, bob is removed; on the other, he creates a key and a version.
    let (_, removed) = builder.together_after(&["ann", "cem"], &apart, &Body::RemoveAdmin(who("bob")));
    let made = builder.sign_after("bob", &apart, &new_key(keyring, "late", "late"));
    let late = key_id(&builder.document(), &who("bob"), &nonce("late"));
    let more = Body::AddVersion(NewVersion { key: old, keyring, version: version("more") });
    builder.sign_after("bob", &[made], &more);
    for number in [3, 4] {
        let state = now(&builder);
        assert!(state.keys[&late].names.is_empty() && state.keys[&late].versions.len() == 1);
        assert_eq!(state.keys[&old].versions.len(), 2, "a disk may have been encrypted with it");
        assert_eq!(state.keys[&old].newest().map(|newest| &newest.wrapped), Some(&version("old")));
        let heads = if number == 3 { vec![removed] } else { builder.heads() };
        settle_after(&mut builder, number, &heads);
    }
    builder.sign("ann", &Body::Rename(Renaming { object: Named::Key(late), name: "adopted".into() }));
    assert_eq!(&*now(&builder).keys[&late].names, ["adopted".to_owned()]);
    // An author who knows of the removal cannot create anything, whatever parents the statement names.
    builder.sign("bob", &new_key(keyring, "after", "after"));
    assert!(!now(&builder).keys.contains_key(&key_id(&builder.document(), &who("bob"), &nonce("after"))));
}

#[test]
fn a_witnessed_revocation_survives_the_concurrent_removal_of_its_author() {
    let mut builder = with_first_block(1);
    let apart = builder.heads();
    builder.together_after(&["ann", "cem"], &apart, &Body::RemoveAdmin(who("bob")));
    let first = builder.sign_after("bob", &apart, &revoke("i-1"));
    let second = builder.sign_after("bob", &apart, &revoke("i-2"));
    assert!(now(&builder).denials.is_empty());
    builder.sign_after("n2", &[first], &Body::Witness(vec![first]));
    agree_on_block(&mut builder, 2);
    let state = now(&builder);
    assert!(state.denials.contains_key(&first) && !state.denials.contains_key(&second));
}

#[test]
fn a_policy_that_waits_for_a_block_can_only_refuse() {
    let mut builder = with_first_block(1);
    let texts = |state: &TenantState| -> Vec<String> {
        state.policies.get(&Scope::Tenant).into_iter().flatten().map(|head| head.text.clone()).collect()
    };
    builder.sign("ann", &policy("permit(principal, action, resource);"));
    assert_eq!(texts(&now(&builder)), ["", "permit(principal, action, resource);"], "an empty head permits nothing");
    agree_on_block(&mut builder, 2);
    assert_eq!(texts(&now(&builder)), ["permit(principal, action, resource);"]);
    builder.sign("ann", &policy("forbid(principal, action, resource);"));
    assert_eq!(texts(&now(&builder)).len(), 2, "both have to permit");
    agree_on_block(&mut builder, 3);
    assert_eq!(texts(&now(&builder)), ["forbid(principal, action, resource);"]);
}

#[test]
fn policies_from_both_sides_of_a_partition_count_until_one_replaces_them() {
    let mut builder = with_first_block(1);
    let apart = builder.heads();
    builder.sign_after("ann", &apart, &policy("forbid(principal, action, resource) when { false };"));
    builder.sign_after("bob", &apart, &policy("forbid(principal, action, resource) when { true };"));
    agree_on_block(&mut builder, 2);
    assert_eq!(now(&builder).policies[&Scope::Tenant].len(), 2);
    builder.sign("cem", &policy("permit(principal, action, resource);"));
    assert_eq!(now(&builder).policies[&Scope::Tenant].len(), 3);
    agree_on_block(&mut builder, 3);
    assert_eq!(now(&builder).policies[&Scope::Tenant].len(), 1);
}

#[test]
fn a_revoked_role_is_not_restored_by_a_concurrent_grant() {
    let mut builder = with_first_block(1);
    builder.sign("ann", &grant("eve", Role::Launcher, Scope::Tenant));
    agree_on_block(&mut builder, 2);
    let apart = builder.heads();
    builder.sign_after("bob", &apart, &revoke_grant("eve", Role::Launcher, Scope::Tenant));
    agree_on_block(&mut builder, 3);
    builder.sign_after("ann", &apart, &grant("eve", Role::Launcher, Scope::Tenant));
    agree_on_block(&mut builder, 4);
    assert!(now(&builder).grants.is_empty());
    builder.sign("ann", &grant("eve", Role::Launcher, Scope::Tenant));
    agree_on_block(&mut builder, 5);
    assert_eq!(now(&builder).grants.len(), 1);
}

#[test]
fn a_forged_first_block_is_not_trusted() {
    let mut builder = DocumentBuilder::tenant(&["ann"], 1);
    let genesis = [builder.genesis()];
    builder.sign("ann", &Body::AddAdmin(person("bob")));
    builder.propose_and_endorse(&["ann", "bob"], &Body::AddAdmin(person("cem")));
    builder.root(&["ann", "bob"], 3, 1);
    agree_on_block(&mut builder, 1);
    let before = now(&builder);
    // Use the founder's key to create a forged branch: new nodes, a root of these nodes, and a first block without
    // other statements.
    let mut last = genesis[0];
    let strangers = ["x1", "x2", "x3"];
    for node in strangers {
        last = builder.sign_after("ann", &[last], &Body::PlaceNode(placement(node)));
    }
    let members = strangers.iter().map(|node| who(node)).collect();
    let spec = RootSpec::from(vec![CommitteeSpec { members, threshold: 2, faults: 0 }]);
    let root = builder.sign_after("ann", &[last], &Body::ProposeRoot(spec));
    last = root;
    for node in strangers {
        last = builder.sign_after(node, &[last], &attest_root(root.into(), "other"));
    }
    let word = |act| Body::Block(BlockStatement { number: 1, act });
    let block =
        builder.sign_after("x1", &[last], &word(BlockMessage::Propose { ballot: 0, block: None, prepared: None }));
    last = block;
    for node in strangers {
        last = builder.sign_after(node, &[last], &word(BlockMessage::Commit { ballot: 0, block }));
        last = builder.sign_after(node, &[last], &word(BlockMessage::Hold { block }));
    }
    let state = now(&builder);
    assert_eq!((&state.admins, state.block), (&before.admins, 1));
    assert_eq!(
        state.live_roots().count(),
        1,
        "placing nodes and making a root wait for a block of the true custodians"
    );
}

#[test]
fn the_denial_digest_covers_suspended_keys_and_policies() {
    let mut builder = with_first_block(1);
    let namespace = builder.namespace("ann", None, "dev");
    let keyring = builder.keyring("ann", namespace, "volumes");
    let key = builder.key("ann", keyring, "disk");
    agree_on_block(&mut builder, 2);
    let suspension = KeyStateChange { key, keyring, state: KeyState::Suspended, is_unused: false };
    for body in [Body::SetKeyState(suspension), policy("forbid(principal, action, resource);")] {
        let before = now(&builder).denial_digest();
        builder.sign("ann", &body);
        assert_ne!(now(&builder).denial_digest(), before, "{body:?}");
    }
}

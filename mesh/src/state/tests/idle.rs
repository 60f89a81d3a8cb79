//! Tests of statements without effect: nothing builds on them, so they never become final.

use keymesh_wire::body::{BlockMessage, BlockStatement, Body, Role, Scope};
use keymesh_wire::ids::StatementId;

use super::approvals::raise_level;
use super::blocks::{document, now, settle_after, with_first_block};
use super::document_builder::*;
use super::rosters::agree;
use crate::custody::test_mesh::card;
use crate::state::Document;

/// Returns a tenant at level 3 with three admins.
fn at_level_3() -> DocumentBuilder {
    let mut builder = with_first_block(1);
    raise_level(&mut builder, 2);
    builder
}

fn is_idle(document: &Document, id: &StatementId) -> bool {
    document.graph().index(id).is_some_and(|index| document.idle().contains(&index))
}

#[test]
fn nobody_but_its_author_builds_on_a_statement_without_effect() {
    let mut builder = at_level_3();
    let heads = builder.heads();
    let void = builder.sign("eve", &revoke("i-1"));
    let held = document(&builder);
    assert!(is_idle(&held, &void));
    assert_eq!(held.graph().heads().copied().collect::<Vec<_>>(), heads);
    assert_eq!(held.graph().parents_for(&who("bob")), heads);
    assert_eq!(held.graph().parents_for_saying(&who("n1"), &revoke("i-2")), heads);
    assert!(held.graph().parents_for(&who("eve")).contains(&void), "otherwise, its next one looks like a copy's");

    // Nothing waits for a block, and the next one leaves it out.
    assert_eq!(held.open_statements(), 0);
    settle_after(&mut builder, 3, &heads);
    let held = document(&builder);
    assert_eq!(held.blocks().number(), 3);
    assert!(is_idle(&held, &void));
}

#[test]
fn a_statement_counts_as_soon_as_its_author_gets_the_right() {
    let mut builder = at_level_3();
    let heads = builder.heads();
    let early = builder.sign("eve", &revoke("i-1"));
    assert!(now(&builder).denials.is_empty());
    let (_, agreed) = builder.together_after(&["ann", "bob"], &heads, &Body::AddAdmin(person("eve")));
    settle_after(&mut builder, 3, &[agreed]);
    let held = document(&builder);
    assert!(held.idle().is_empty() && held.graph().heads().any(|head| *head == early));
    assert_eq!(now(&builder).denials.len(), 1);
}

#[test]
fn a_statement_without_effect_is_final_if_another_one_builds_on_it() {
    let mut builder = at_level_3();
    let void = builder.sign("eve", &revoke("i-1"));
    let above = builder.sign("ann", &grant("dan", Role::Launcher, Scope::Tenant));
    let held = document(&builder);
    assert!(is_idle(&held, &void) && !is_idle(&held, &above));
    assert_eq!(held.graph().parents_for(&who("bob")), [above]);
    settle_after(&mut builder, 3, &[above]);
    assert!(document(&builder).idle().is_empty());
    assert!(now(&builder).denials.is_empty());
}

#[test]
fn users_see_no_difference_between_nodes_that_differ_only_in_such_statements() {
    let mut builder = at_level_3();
    let before = document(&builder);
    for instance in ["i-1", "i-2"] {
        builder.sign_after("eve", &[builder.genesis()], &revoke(instance));
    }
    let after = document(&builder);
    assert_eq!(after.idle().len(), 2);
    assert_eq!(after.shown_digest(), before.shown_digest());
    assert_eq!(after.counting_statements(), before.counting_statements());
    assert_ne!(after.digest(), before.digest());
    builder.sign("ann", &revoke("i-3"));
    assert_ne!(document(&builder).shown_digest(), before.shown_digest());
}

#[test]
fn a_stranger_who_asks_for_a_seat_among_the_voters_causes_no_block() {
    let mut builder = DocumentBuilder::mesh(&["ann"], 1);
    for node in ["n1", "n2", "n3"] {
        builder.sign("ann", &Body::AdmitNode(card(node)));
    }
    let block = agree(&mut builder, 1, &["n1", "n2", "n3"]);
    let hold = Body::Block(BlockStatement { number: 1, act: BlockMessage::Hold { block } });
    let stranger = builder.sign("x1", &hold);
    let held = document(&builder);
    assert!(is_idle(&held, &stranger), "no block can contain it");
    assert!(!held.blocks().is_awaited(), "voters would propose empty blocks without end");
}

#[test]
fn below_level_3_everything_is_built_on() {
    let mut builder = with_first_block(1);
    let void = builder.sign("eve", &revoke("i-1"));
    let held = document(&builder);
    assert!(held.idle().is_empty());
    assert_eq!(held.graph().parents_for(&who("bob")), [void]);
}

#[test]
fn a_void_vote_becomes_idle_as_soon_as_its_author_is_displaced() {
    let mut builder = super::blocks::with_first_block(1);
    super::approvals::raise_level(&mut builder, 2);
    builder.sign("ann", &Body::PlaceNode(placement("n9")));
    super::blocks::agree_on_block(&mut builder, 3);
    builder.sign("n9", &Body::DeclareLost(vec![who("n1")]));
    let mut document = super::blocks::document(&builder);
    assert!(document.idle().is_empty());
    builder.sign("ann", &Body::DisplaceNode(who("n9")));
    document.insert(builder.statements().last().expect("signed").clone());
    document.refold();
    assert_eq!([document.idle().len(), super::blocks::document(&builder).idle().len()], [1, 1]);
}

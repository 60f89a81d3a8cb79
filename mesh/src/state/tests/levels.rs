//! Tests of how a document gets the rules of a higher level.

use keymesh_wire::body::*;
use keymesh_wire::ids::StatementId;
use keymesh_wire::suite::Level;

use super::blocks::{agree_on_block, now, with_first_block};
use super::document_builder::*;

/// Lets the custodians agree on a block that raises the document to this level, if its admins permit that.
pub(crate) fn agree_on_level(builder: &mut DocumentBuilder, number: u32, level: Level) {
    let word = |act| Body::Block(BlockStatement { number, act });
    let block = builder.sign(NODES[0], &word(BlockMessage::Raise { ballot: 0, level }));
    for act in [BlockMessage::Prepare { ballot: 0, block }, BlockMessage::Commit { ballot: 0, block }] {
        for voter in &NODES[..4] {
            builder.sign(voter, &word(act));
        }
    }
}

/// Adopts level 4 directly after the genesis.
fn adopt_at_the_beginning(builder: &mut DocumentBuilder, author: &str) -> StatementId {
    let genesis = builder.genesis();
    builder.sign_after(author, &[genesis], &Body::AdoptLevel(Level(4)))
}

#[test]
fn custodians_cannot_raise_a_tenant_above_level_3_without_its_admins() {
    let mut builder = with_first_block(1);
    agree_on_level(&mut builder, 2, Level(4));
    assert_eq!(now(&builder).level, Some(Level(3)));
    let adoption = builder.sign("ann", &Body::AdoptLevel(Level(4)));
    agree_on_level(&mut builder, 3, Level(4));
    assert_eq!(now(&builder).level, Some(Level(3)), "one of three admins");
    builder.endorse("bob", adoption);
    agree_on_block(&mut builder, 4);
    assert_eq!(now(&builder).level, Some(Level(3)), "its nodes may not support the level yet");
    agree_on_level(&mut builder, 5, Level(4));
    assert_eq!(now(&builder).level, Some(Level(4)));
}

#[test]
fn the_founder_chooses_the_level_of_a_new_tenant() {
    for (author, level) in [("ann", Level(4)), ("bob", Level(3))] {
        let mut builder = DocumentBuilder::tenant(&["ann", "bob", "cem"], 2);
        adopt_at_the_beginning(&mut builder, author);
        builder.root(&["ann", "bob"], 3, 1);
        agree_on_level(&mut builder, 1, Level(4));
        assert_eq!(now(&builder).level, Some(level), "{author}");
    }
}

#[test]
fn the_founder_cannot_choose_the_level_of_an_older_tenant_by_backdating() {
    let mut builder = with_first_block(1);
    adopt_at_the_beginning(&mut builder, "ann");
    agree_on_level(&mut builder, 2, Level(4));
    assert_eq!(now(&builder).level, Some(Level(3)));
}

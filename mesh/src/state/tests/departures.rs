//! Tests of nodes that left the mesh: until when they have votes, and what they can know about themselves.

use keymesh_wire::body::*;

use super::document_builder::*;
use super::rosters::agree;
use crate::custody::test_mesh::card;
use crate::state::departures::Standing;

fn standing(builder: &DocumentBuilder, node: &str) -> Standing {
    builder.document_now().standing(&who(node))
}

#[test]
fn a_removed_node_votes_until_more_than_half_of_the_operators_removed_it() {
    let mut builder = DocumentBuilder::mesh(&["ann", "bob"], 1);
    for node in ["n1", "n2", "n3"] {
        builder.sign("ann", &Body::AdmitNode(card(node)));
    }
    agree(&mut builder, 1, &["n1", "n2", "n3"]);
    assert_eq!(standing(&builder, "n3"), Standing::Member);
    let removal = builder.sign("ann", &Body::RemoveNode(who("n3")));
    agree(&mut builder, 2, &["n1", "n2", "n3"]);
    assert_eq!(standing(&builder, "n3"), Standing::StillVotes);
    let held = builder.document_now();
    let seated = held.seated_nodes();
    assert_eq!((seated.len(), seated[0].removal), (1, removal));
    assert_eq!(seated[0].removed_by, [who("ann")].into());
    assert!(!held.blocks().is_awaited());

    // The endorsement causes a block, so that the vote ends soon.
    builder.endorse("bob", removal);
    assert!(builder.document_now().blocks().is_awaited());
    agree(&mut builder, 3, &["n1", "n2", "n3"]);
    let held = builder.document_now();
    assert!(!held.blocks().is_awaited(), "voters would propose blocks without end");
    assert_eq!(held.standing(&who("n3")), Standing::Removed);
    assert!(held.seated_nodes().is_empty() && !held.needed_nodes().contains(&who("n3")));
    assert_eq!(held.removed_nodes().into_iter().map(|(card, _)| card.node).collect::<Vec<_>>(), [who("n3")]);

    builder.sign("ann", &Body::AdmitNode(card("n3")));
    agree(&mut builder, 4, &["n1", "n2"]);
    assert_eq!(standing(&builder, "n3"), Standing::Member);
    assert!(builder.document_now().removed_nodes().is_empty());
}

#[test]
fn a_new_node_knows_whether_operators_have_to_agree() {
    let mut builder = DocumentBuilder::mesh(&["ann", "bob"], 2);
    assert_eq!(standing(&builder, "n1"), Standing::Unknown);
    let admission = builder.sign("ann", &Body::AdmitNode(card("n1")));
    assert_eq!(standing(&builder, "n1"), Standing::Proposed);
    builder.endorse("bob", admission);
    assert_eq!(standing(&builder, "n1"), Standing::Member);
}

#[test]
fn a_node_is_removed_although_an_earlier_admission_still_waits() {
    let mut builder = DocumentBuilder::mesh(&["ann", "bob"], 2);
    builder.sign("bob", &Body::AdmitNode(card("n1")));
    for decision in [Body::AdmitNode(card("n1")), Body::RemoveNode(who("n1"))] {
        let proposal = builder.sign("ann", &decision);
        builder.endorse("bob", proposal);
    }
    assert_eq!(standing(&builder, "n1"), Standing::Removed);
    builder.sign("ann", &Body::AdmitNode(card("n1")));
    assert_eq!(standing(&builder, "n1"), Standing::Proposed);
}

#[test]
fn a_removal_that_is_endorsed_after_its_block_causes_another_block() {
    let mut builder = DocumentBuilder::mesh(&["ann", "bob", "cem"], 1);
    for node in ["n1", "n2", "n3"] {
        builder.sign("ann", &Body::AdmitNode(card(node)));
    }
    agree(&mut builder, 1, &["n1", "n2", "n3"]);
    let removal = builder.sign("ann", &Body::RemoveAdmin(who("cem")));
    agree(&mut builder, 2, &["n1", "n2", "n3"]);
    assert!(!builder.document_now().authority().has_late_restriction());
    builder.endorse("bob", removal);
    assert!(builder.document_now().authority().has_late_restriction());
    agree(&mut builder, 3, &["n1", "n2", "n3"]);
    assert!(!builder.document_now().authority().has_late_restriction(), "voters would propose blocks without end");
}

//! Finds the proposals that are left from an attempt to restore a document on other nodes.
//!
//! Those nodes were erased. Once they are admitted, they count as voters that never answer.

use std::collections::BTreeSet;

use keymesh_advisor::proposal::list::Proposal;
use keymesh_mesh::state::Document;
use keymesh_wire::body::Body;
use keymesh_wire::ids::{NodeId, PrincipalId, StatementId};

/// Returns the nodes that only restores before the last one have named. With a single endorsement, a tenant has placed them already.
pub(crate) fn nodes(document: &Document) -> BTreeSet<NodeId> {
    let graph = document.graph();
    let followed = document.followed_restores().last().and_then(|id| graph.get(&id));
    let Some((followed, last)) = followed.zip(document.blocks().restores().last()) else { return BTreeSet::new() };
    let frame = graph.frame().iter().map(|index| &graph.entries()[*index].statement);
    let named = frame.filter_map(|statement| match statement.body() {
        Some(Body::Restore(restore)) if statement.time() < followed.time() => Some(&restore.nodes),
        _ => None,
    });
    named.flatten().filter(|node| !last.nodes.contains(node)).copied().collect()
}

/// Returns the waiting proposals from before the last restore that concern the nodes of another restore.
pub(crate) fn proposals(document: &Document) -> BTreeSet<StatementId> {
    let graph = document.graph();
    let followed = document.followed_restores().last().and_then(|id| graph.get(&id));
    let Some((followed, last)) = followed.zip(document.blocks().restores().last()) else { return BTreeSet::new() };
    let frame = || graph.frame().iter().map(|index| &graph.entries()[*index].statement);
    let earlier = || frame().filter(|statement| statement.time() < followed.time());
    let erased = nodes(document);
    let abandoned = earlier().filter(|statement| match statement.body() {
        Some(Body::Restore(restore)) => restore != last,
        Some(Body::AdmitNode(card)) => erased.contains(&card.node),
        Some(Body::PlaceNode(placement)) => erased.contains(&placement.node),
        _ => false,
    });
    abandoned.map(|statement| statement.id()).filter(|id| Proposal::find(document, id).is_some()).collect()
}

/// Returns those of [`proposals`] that their authors have withdrawn. A restore remains pending until a block has its withdrawal.
pub(crate) fn withdrawn(document: &Document) -> BTreeSet<StatementId> {
    let graph = document.graph();
    let is_withdrawn = |id: &StatementId| {
        let author = graph.get(id).map(|proposal| proposal.author());
        let mut statements = graph.frame().iter().map(|index| &graph.entries()[*index].statement);
        statements.any(|one| one.body() == Some(&Body::Withdraw(*id)) && Some(one.author()) == author)
    };
    proposals(document).into_iter().filter(is_withdrawn).collect()
}

/// Returns those of [`proposals`] that this person has made, and has not withdrawn yet.
pub(crate) fn proposals_of(document: &Document, author: &PrincipalId) -> Vec<StatementId> {
    let is_own = |id: &StatementId| document.graph().get(id).is_some_and(|proposal| proposal.author() == *author);
    proposals(document).difference(&withdrawn(document)).copied().filter(is_own).collect()
}

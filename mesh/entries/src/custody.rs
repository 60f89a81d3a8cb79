//! Selects the statements that prove who the custodians of a tenant's roots are.

use std::collections::BTreeSet;

pub use keymesh_client::committee_proof::{CommitteeProofError, EndorsedCommittees};
use keymesh_client::committee_proof::{STATEMENTS, is_proposal};
use keymesh_mesh::state::Document;
use keymesh_mesh::state::graph::Index;
use keymesh_wire::body::Body;

/// Selects the statements of a document that [`EndorsedCommittees::verify`] needs. Omits those whose authors had no
/// right to make them, because anyone can sign any number of these. A tenant with more than [`STATEMENTS`] is read as a
/// whole.
pub fn custody_proof(document: &Document) -> Vec<Vec<u8>> {
    let (graph, authority) = (document.graph(), document.authority());
    let tells = |index: &Index| {
        let body = graph.entries()[*index].statement.body();
        body.is_some_and(|body| matches!(body, Body::TenantGenesis(_)) || is_proposal(body))
            && authority.is_valid(*index)
    };
    let told = graph.frame().iter().copied().filter(tells);
    let told: BTreeSet<Index> = told.flat_map(|index| authority.endorsements_of(index).chain([index])).collect();
    told.into_iter().take(STATEMENTS + 1).filter_map(|index| graph.envelope(&graph.entries().id(index))).collect()
}

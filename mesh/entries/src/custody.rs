//! Selects the statements that prove who the custodians of a tenant's roots are.

use std::collections::BTreeSet;

pub use keymesh_client::committee_proof::{CommitteeProofError, EndorsedCommittees};
use keymesh_client::committee_proof::{STATEMENTS, is_proposal};
use keymesh_mesh::state::Document;
use keymesh_wire::body::Body;

/// Selects the statements of a document that [`EndorsedCommittees::verify`] needs. Omits those whose authors had no
/// right to make them, because anyone can sign any number of these. A tenant with more than [`STATEMENTS`] is read as a
/// whole.
///
/// A client counts signatures, and sees neither blocks, withdrawals nor expiry. It would go wrong permanently if it counted one
/// change of admins differently from the fold. So the proof has only final ones, in the order in which they took effect.
pub fn custody_proof(document: &Document) -> Vec<Vec<u8>> {
    let (graph, authority) = (document.graph(), document.authority());
    let mut told = BTreeSet::new();
    for index in graph.frame().iter().copied() {
        let Some(body) = graph.entries()[index].statement.body() else { continue };
        let block = authority.block_of_effect(index);
        // A removal acts before its block, but a concurrent addition can still raise the majority that it needs.
        let is_final = block.is_some() || document.blocks().number() == 0;
        let is_told = match body {
            Body::AddAdmin(_) | Body::RemoveAdmin(_) => is_final && authority.is_effective(index),
            _ => (matches!(body, Body::TenantGenesis(_)) || is_proposal(body)) && authority.is_valid(index),
        };
        if !is_told {
            continue;
        }
        let place = |is_endorsement| match block {
            _ if matches!(body, Body::TenantGenesis(_)) => Place::UntilFirstBlock,
            Some(..=1) => Place::UntilFirstBlock,
            Some(number) => Place::InBlock { number, widens: body.waits_for_block(), is_endorsement },
            None => Place::Open,
        };
        told.insert((place(false), index));
        told.extend(authority.endorsements_of(index).map(|endorsement| (place(true), endorsement)));
    }
    told.into_iter().take(STATEMENTS + 1).filter_map(|(_, index)| graph.envelope(&graph.entries().id(index))).collect()
}

/// The place of a signature in a proof. Within one place, signatures keep the order of the document.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    UntilFirstBlock,
    /// A block counts removals first. Its other proposals then need a majority of the same admins, so all of them come before
    /// their endorsements.
    InBlock {
        number: u32,
        widens: bool,
        is_endorsement: bool,
    },
    Open,
}

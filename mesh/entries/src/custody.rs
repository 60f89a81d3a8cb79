//! Selects the statements that prove who the custodians of a tenant's roots are.
//!
//! A client counts signatures, and sees neither blocks, withdrawals nor expiry. It would go wrong permanently if it counted one
//! change of admins differently from the fold. So the proof has only final changes that did what they say, in the rounds in
//! which they took effect. The tests compare both counts for random histories.
//!
//! The proof also has the restores and the replacements of roots, after which clients may return to an earlier state.

use std::collections::{BTreeMap, BTreeSet};

pub use keymesh_client::committee_proof::EndorsedCommittees;
use keymesh_client::committee_proof::{STATEMENTS, count_named_by, is_proposal};
use keymesh_mesh::state::Document;
use keymesh_mesh::state::authority::Rule;
use keymesh_mesh::state::graph::Index;
use keymesh_wire::body::{Body, Restore};
use keymesh_wire::ids::PrincipalId;
use keymesh_wire::quorum::majority;
use keymesh_wire::statement::CheckedStatement;

/// The index of a document's first statement.
const GENESIS: Index = 0;

/// Selects the statements of a document that [`EndorsedCommittees::verify`] needs. Omits those whose authors had no
/// right to make them, because anyone can sign any number of these. A tenant with more than [`STATEMENTS`] is read as a
/// whole.
pub fn custody_proof(document: &Document) -> Vec<Vec<u8>> {
    let (graph, authority) = (document.graph(), document.authority());
    let with_endorsements = |proposals: &[Index]| -> Vec<Index> {
        let endorsements: BTreeSet<Index> = proposals.iter().flat_map(|one| authority.endorsements_of(*one)).collect();
        let signatures: Vec<Index> = proposals.iter().copied().chain(endorsements).collect();
        let named = signatures.iter().filter_map(|one| graph.index(&count_named_by(statement(document, *one))?));
        let counts = named.filter(|one| matches!(statement(document, *one).body(), Some(Body::CountAdditions(_))));
        counts.chain(signatures.iter().copied()).collect()
    };
    let Some(mut admins) = Admins::first(document) else { return Vec::new() };
    let mut proof = vec![GENESIS];
    for (stage, mut proposals) in stages(document) {
        if stage == Stage::UntilFirstBlock {
            admins.change(&proposals);
            proof.extend(BTreeSet::from_iter(with_endorsements(&proposals)));
            continue;
        }
        while !proposals.is_empty() && proof.len() <= STATEMENTS {
            let mut round = admins.take_agreed(&mut proposals);
            admins.change(&round);
            round.retain(|proposal| !admins.contradict(*proposal));
            // Recovery holders take an empty round as a sign of omissions.
            proof.extend(round.first().map(|_| GENESIS));
            proof.extend(with_endorsements(&round));
        }
    }
    proof.into_iter().take(STATEMENTS + 1).filter_map(|index| graph.envelope(&graph.entries().id(index))).collect()
}

/// Returns the statement that has to precede a signature with this content, if it supports the removal of a tenant's admin.
/// See [`count_named_by`].
pub fn count_before(document: &Document, signature: &Body) -> Option<Body> {
    let tenant = document.tenant().filter(|tenant| tenant.has(Rule::REMOVALS_COUNT_ADDITIONS))?;
    let proposal = match signature {
        Body::Endorse(proposal) => document.graph().get(proposal)?.body()?,
        own => own,
    };
    let Body::RemoveAdmin(_) = proposal else { return None };
    let endorsed = EndorsedCommittees::verify(tenant.tenant, &custody_proof(document)).ok()?;
    Some(Body::CountAdditions(endorsed.admins().additions()))
}

/// The time at which a proposal took effect.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    UntilFirstBlock,
    Block(u32, Phase),
    Open,
}

/// The order of the decisions from one block to the next.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Restrictions,
    Others,
    Restores,
}

/// Returns the proposals for the proof.
fn stages(document: &Document) -> BTreeMap<Stage, Vec<Index>> {
    let (authority, has_blocks) = (document.authority(), document.blocks().number() > 0);
    let staged = document.graph().frame().iter().copied().filter_map(|index| {
        let body = statement(document, index).body()?;
        match body {
            Body::Restore(restore) => return Some((stage_of_restore(document, index, restore)?, index)),
            Body::ReplaceRoot(_) if authority.is_effective(index) => {}
            _ if is_proposal(body) => {}
            _ => return None,
        }
        let stage = match authority.block_of_effect(index) {
            Some(number @ 2..) if body.waits_for_block() => Stage::Block(number, Phase::Others),
            Some(number @ 2..) => Stage::Block(number, Phase::Restrictions),
            None if has_blocks => Stage::Open,
            Some(_) | None => Stage::UntilFirstBlock,
        };
        let is_told = match change_of(document, index) {
            // A removal acts before its block, but a concurrent addition can still raise the majority that it needs.
            Some(_) => stage != Stage::Open && authority.is_effective(index),
            None => authority.is_valid(index),
        };
        is_told.then_some((stage, index))
    });
    let mut stages: BTreeMap<Stage, Vec<Index>> = BTreeMap::new();
    staged.for_each(|(stage, index)| stages.entry(stage).or_default().push(index));
    stages
}

/// Returns the stage of a restore, if the document has followed it or an equal one.
fn stage_of_restore(document: &Document, index: Index, restore: &Restore) -> Option<Stage> {
    let body = |id| document.graph().get(&id).and_then(CheckedStatement::body);
    let Body::Block(block) = body(restore.block)? else { return None };
    let is_followed = document.followed_restores().any(|id| body(id) == statement(document, index).body());
    (is_followed && document.authority().is_valid(index)).then_some(Stage::Block(block.number, Phase::Restores))
}

fn statement(document: &Document, index: Index) -> &CheckedStatement {
    &document.graph().entries()[index].statement
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    Addition,
    Removal,
}

fn change_of(document: &Document, proposal: Index) -> Option<(PrincipalId, Change)> {
    match statement(document, proposal).body()? {
        Body::AddAdmin(person) => Some((person.principal, Change::Addition)),
        Body::RemoveAdmin(who) => Some((*who, Change::Removal)),
        _ => None,
    }
}

/// The admins after the changes so far. The fold keeps only those after its last block.
struct Admins<'d> {
    document: &'d Document,
    present: BTreeSet<PrincipalId>,
    changes: BTreeMap<(PrincipalId, Change), Vec<Index>>,
}

impl<'d> Admins<'d> {
    fn first(document: &'d Document) -> Option<Self> {
        let Body::TenantGenesis(genesis) = statement(document, GENESIS).body()? else { return None };
        Some(Self {
            document,
            present: genesis.admins.iter().map(|admin| admin.principal).collect(),
            changes: BTreeMap::new(),
        })
    }

    /// Takes the proposals of the next round. Removals that need fewer admins stay, unless nothing else is left.
    fn take_agreed(&self, proposals: &mut Vec<Index>) -> Vec<Index> {
        let authority = self.document.authority();
        // Equal changes of admins count together, and each root alone.
        let group = |proposal: Index| change_of(self.document, proposal).ok_or(proposal);
        let mut signers: BTreeMap<_, BTreeSet<PrincipalId>> = BTreeMap::new();
        for proposal in proposals.iter().copied() {
            let signatures = authority.endorsements_of(proposal).chain([proposal]);
            let authors = signatures.map(|signature| statement(self.document, signature).author());
            signers.entry(group(proposal)).or_default().extend(authors.filter(|author| self.present.contains(author)));
        }
        let required = majority(self.present.len());
        let agreed: Vec<Index> = proposals.extract_if(.., |one| signers[&group(*one)].len() >= required).collect();
        if agreed.is_empty() { std::mem::take(proposals) } else { agreed }
    }

    /// Applies proposals. An addition counts only if its author had seen all removals of that person (I4).
    fn change(&mut self, proposals: &[Index]) {
        let mut people = BTreeSet::new();
        for proposal in proposals {
            let Some(change @ (who, _)) = change_of(self.document, *proposal) else { continue };
            self.changes.entry(change).or_default().push(*proposal);
            people.insert(who);
        }
        for who in people {
            let all = |change| self.changes.get(&(who, change)).into_iter().flatten();
            let counts = |addition: &Index| {
                all(Change::Removal).all(|removal| self.document.graph().precedes(*removal, *addition))
            };
            match all(Change::Addition).any(counts) {
                true => self.present.insert(who),
                false => self.present.remove(&who),
            };
        }
    }

    /// Returns true if a proposal that was applied did not do what it says.
    fn contradict(&self, proposal: Index) -> bool {
        change_of(self.document, proposal)
            .is_some_and(|(who, change)| self.present.contains(&who) != (change == Change::Addition))
    }
}

#[cfg(test)]
mod tests;

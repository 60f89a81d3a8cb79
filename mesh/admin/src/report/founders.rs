//! Founders' signatures under the admissions of nodes.
//!
//! Agents of earlier versions that do not remember the voters of the mesh, such as those in an initramfs, accept only nodes
//! that enough founders admitted, or whose list of members such nodes confirmed. Founders can sign later.

use std::collections::BTreeSet;

use keymesh_mesh::state::Document;
use keymesh_mesh::state::authority::Authority;
use keymesh_wire::body::{Body, MeshGenesis};
use keymesh_wire::ids::{NodeId, PrincipalId, StatementId};
use keymesh_wire::membership::{self, Members};
use keymesh_wire::quorum::Quorum;
use keymesh_wire::statement::CheckedStatement;

use crate::text::format::list_words;
use crate::text::names::Names;
use crate::text::natural_order::natural_key;

/// An admission that lacks signatures of founders.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnsignedAdmission {
    /// The name of the node.
    pub node: String,
    pub statement: StatementId,
    /// The founders who signed it.
    pub signed: BTreeSet<PrincipalId>,
}

/// Returns the admissions that agents of earlier versions do not accept. Returns none if they accept enough voters, because
/// these confirm the other members.
pub fn unsigned_admissions(mesh: &Document) -> Vec<UnsignedAdmission> {
    let (Some(state), Some(genesis)) = (mesh.mesh(), genesis(mesh)) else { return Vec::new() };
    let is_about_nodes = |statement: &&CheckedStatement| {
        matches!(
            statement.body(),
            Some(Body::MeshGenesis(_) | Body::AdmitNode(_) | Body::RemoveNode(_) | Body::Endorse(_))
        )
    };
    let entries = mesh.graph().entries();
    let statements = entries.iter().map(|entry| &entry.statement).filter(is_about_nodes);
    let statements: Vec<Vec<u8>> = statements.map(|statement| statement.bytes().to_vec()).collect();
    let required = membership::required_from_own_store(state.mesh, &statements, |id| !mesh.is_invalid(id));
    let Ok(accepted) = Members::verify(state.mesh, &required) else { return Vec::new() };
    let voters: Vec<NodeId> = mesh.voters().into_iter().flat_map(|committee| committee.members).collect();
    let known = voters.iter().filter(|voter| accepted.node(voter).is_some()).count();
    if voters.is_empty() || known >= Quorum::of_voters(voters.len()).to_agree() {
        return Vec::new();
    }
    let authority = Authority::made(mesh.graph(), mesh.judgement());
    let unsigned = state.nodes.values().filter(|card| accepted.node(&card.node).is_none()).filter_map(|card| {
        let admits = |(index, entry): &(usize, &keymesh_mesh::state::graph::Entry)| {
            entry.statement.body() == Some(&Body::AdmitNode(card.clone())) && authority.is_effective(*index)
        };
        let (index, entry) = entries.iter().enumerate().rfind(admits)?;
        let signed = authority.support(index).persons;
        let founders = genesis.founders.iter().map(|founder| founder.principal);
        Some(UnsignedAdmission {
            node: card.name.clone(),
            statement: entry.statement.id(),
            signed: founders.filter(|founder| signed.contains(founder)).collect(),
        })
    });
    let mut unsigned: Vec<UnsignedAdmission> = unsigned.collect();
    unsigned.sort_by_cached_key(|admission| natural_key(admission.node.as_str()));
    unsigned
}

/// Returns the founders who are still operators.
pub fn present_founders(mesh: &Document) -> BTreeSet<PrincipalId> {
    let founders = genesis(mesh).into_iter().flat_map(|genesis| &genesis.founders);
    let is_present = |founder: &PrincipalId| {
        mesh.mesh().and_then(|state| state.admins.get(founder)).is_some_and(|admin| !admin.suspended)
    };
    founders.map(|founder| founder.principal).filter(is_present).collect()
}

/// Describes which founders should still sign, if agents of earlier versions need it.
pub fn missing_signatures(mesh: &Document) -> Option<String> {
    let unsigned = unsigned_admissions(mesh);
    let needed = usize::from(genesis(mesh)?.endorsements);
    let first = unsigned.first()?;
    let nodes: Vec<String> = unsigned.iter().map(|admission| admission.node.clone()).collect();
    let what = format!(
        "agents of earlier versions accept {} only with `agent.roster`, which an initramfs does not contain",
        list_words(&nodes)
    );
    let present = present_founders(mesh);
    let missing: BTreeSet<PrincipalId> =
        unsigned.iter().flat_map(|admission| present.difference(&admission.signed).copied()).collect();
    let names = Names::of_admins(&mesh.mesh()?.admins);
    if present.union(&first.signed).count() < needed {
        return Some(format!("{what}. Upgrade these agents, because too few founders are still operators"));
    }
    let who = names.sorted(&missing).join(" or ");
    let lacking = needed.saturating_sub(unsigned.iter().map(|admission| admission.signed.len()).min().unwrap_or(0));
    let signatures = match lacking {
        1 => format!("{who} signs"),
        lacking => format!("{lacking} of the founders {who} sign"),
    };
    Some(format!("{what}, until {signatures} as a founder: keymesh node endorse"))
}

fn genesis(mesh: &Document) -> Option<&MeshGenesis> {
    match mesh.graph().entries().first()?.statement.body()? {
        Body::MeshGenesis(genesis) => Some(genesis),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use keymesh_snapshots::assert_snapshot;

    use super::*;
    use crate::testing::document::{TestDocument, key_of, person};
    use crate::testing::values::node_card;

    #[test]
    fn founders_can_sign_the_admissions_of_later_operators() {
        let mut mesh = TestDocument::mesh();
        let added = mesh.sign("ann", &Body::AddAdmin(person("dan")));
        mesh.sign("bob", &Body::Endorse(added));
        let admission = mesh.sign("dan", &Body::AdmitNode(node_card(1)));
        mesh.sign("ann", &Body::Endorse(admission));
        let unsigned = unsigned_admissions(&mesh.document);
        let expected =
            UnsignedAdmission { node: "n1".into(), statement: admission, signed: [key_of("ann").principal()].into() };
        assert_eq!(unsigned, [expected]);
        assert_snapshot!("missing-founders", missing_signatures(&mesh.document).expect("one is missing"));
        mesh.sign("cem", &Body::Endorse(admission));
        assert_eq!(missing_signatures(&mesh.document), None);
    }
}

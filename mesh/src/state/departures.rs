//! Nodes that left the mesh: what still needs them, and what such a node can know about itself.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::{Body, NodeCard};
use keymesh_wire::ids::{NodeId, PrincipalId, StatementId};
use keymesh_wire::time::WallTime;

use super::TenantState;
use super::document::Document;

/// What the mesh's document says about a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Standing {
    /// It was never admitted.
    #[default]
    Unknown,
    /// Other operators still have to agree to its admission.
    Proposed,
    Member,
    /// It was removed, but it votes on changes of the mesh until more than half of the operators have removed it.
    StillVotes,
    Removed,
    /// A restore replaced it, so it can never return.
    Replaced,
}

/// A removed node that still votes on changes of the mesh.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SeatedNode {
    pub card: NodeCard,
    /// The removal that other operators can endorse.
    pub removal: StatementId,
    /// The operators who removed it.
    pub removed_by: BTreeSet<PrincipalId>,
}

impl Document {
    /// Returns what the mesh's document says about a node.
    pub fn standing(&self, node: &NodeId) -> Standing {
        let Some(mesh) = self.mesh() else { return Standing::Unknown };
        // An admission cannot undo a later removal, even if operators still endorse it.
        let follows_removals =
            |index| self.authority().removals_of(node).into_iter().all(|removal| self.graph().precedes(removal, index));
        let admission = |id: &StatementId| match self.graph().get(id).and_then(|statement| statement.body()) {
            Some(Body::AdmitNode(card)) => card.node == *node && self.graph().index(id).is_some_and(follows_removals),
            _ => false,
        };
        if self.has_replaced(node) {
            Standing::Replaced
        } else if mesh.nodes.contains_key(node) {
            Standing::Member
        } else if mesh.former.contains_key(node) {
            Standing::StillVotes
        } else if mesh.pending.iter().any(|proposal| admission(&proposal.statement)) {
            Standing::Proposed
        } else if !self.authority().removals_of(node).is_empty() {
            Standing::Removed
        } else {
            Standing::Unknown
        }
    }

    /// Returns the removed nodes that still vote on changes of the mesh.
    pub fn seated_nodes(&self) -> Vec<SeatedNode> {
        let (authority, former) = (self.authority(), self.mesh().map(|mesh| &mesh.former));
        let seated = |card: &NodeCard| {
            let removal = *authority.removals_of(&card.node).first()?;
            let removal = self.graph().entries()[removal].statement.id();
            Some(SeatedNode { card: card.clone(), removal, removed_by: authority.removers_of(&card.node) })
        };
        former.into_iter().flat_map(BTreeMap::values).filter_map(seated).collect()
    }

    /// Returns the removed nodes without a vote in the mesh, with the time of their removal. Leaves out those that a restore
    /// replaced.
    pub fn removed_nodes(&self) -> Vec<(NodeCard, WallTime)> {
        let (mut cards, mut removed) = (BTreeMap::new(), BTreeMap::new());
        for entry in self.graph().entries() {
            match entry.statement.body() {
                Some(Body::AdmitNode(card)) => drop(cards.insert(card.node, card)),
                Some(Body::RemoveNode(node)) => drop(removed.insert(*node, entry.statement.time())),
                _ => {}
            }
        }
        removed.retain(|node, _| self.standing(node) == Standing::Removed);
        removed.into_iter().filter_map(|(node, time)| Some(((*cards.get(&node)?).clone(), time))).collect()
    }

    /// Returns the nodes that this document needs: those that vote on its changes, those with shares of a root that has to be
    /// kept, and former custodians with secrets that no present one has taken over.
    pub fn needed_nodes(&self) -> BTreeSet<NodeId> {
        if self.tenant().is_some_and(TenantState::has_ended) {
            return BTreeSet::new();
        }
        let mut needed: BTreeSet<NodeId> = self.voters().into_iter().flat_map(|committee| committee.members).collect();
        let Some(tenant) = self.tenant() else { return needed };
        for root in tenant.kept_roots() {
            needed.extend(root.custodians());
            let with_secrets = tenant.masks.editions(&root.id).iter().flat_map(|edition| edition.held.keys());
            needed.extend(with_secrets.filter(|node| !tenant.lost.contains(node) && tenant.has_last_set_secret(node)));
        }
        needed
    }
}

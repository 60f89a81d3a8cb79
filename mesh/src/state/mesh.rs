//! The state of the mesh's own document: who operates it and which nodes belong to it.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::{Body, MeshGenesis, NodeCard, Person, VerifiedBackup};
use keymesh_wire::ids::{MeshId, NodeId, PrincipalId};
use serde::Serialize;

use super::admins::{Admin, admins};
use super::authority::Authority;
use super::backups::last_verified;
use super::graph::{Graph, Index};
use super::halts::{Halt, halts};
use super::proposals::{Pending, Quarantined, pending, quarantined};
use super::restored::Restored;
use super::tenant::is_default;

/// The operators and nodes of the mesh.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct MeshState {
    pub mesh: MeshId,
    pub name: String,
    /// Number of operators that a guarded change needs.
    pub endorsements: u8,
    /// The operators.
    pub admins: BTreeMap<PrincipalId, Admin>,
    pub nodes: BTreeMap<NodeId, NodeCard>,
    /// Proposals that are not in effect yet.
    pub pending: Vec<Pending>,
    /// Statements that lost their authority.
    pub quarantined: Vec<Quarantined>,
    /// The number of the last block, or 0 if there is none.
    #[serde(skip_serializing_if = "is_default")]
    pub block: u32,
    /// The nodes that agree on its blocks.
    #[serde(skip_serializing_if = "is_default")]
    pub voters: BTreeSet<NodeId>,
    /// The voters that operators declared lost. The others decide without them.
    #[serde(skip)]
    pub lost_voters: BTreeSet<NodeId>,
    /// Removed nodes that still vote, because less than half of the operators removed them. They get the mesh's own
    /// document and nothing else.
    #[serde(skip_serializing_if = "is_default")]
    pub former: BTreeMap<NodeId, NodeCard>,
    /// The emergency stop of all tenants' releases. If it has an end, it waits until then for a second operator and has
    /// no effect.
    #[serde(skip_serializing_if = "is_default")]
    pub halt: Option<Halt>,
    /// The nodes that a restore replaced. They are told that they no longer count.
    #[serde(skip_serializing_if = "is_default")]
    pub replaced: BTreeMap<NodeId, NodeCard>,
    /// The newest backup that an operator opened completely.
    #[serde(skip_serializing_if = "is_default")]
    pub backup: Option<VerifiedBackup>,
    /// The last restore, unless it was below level 4.
    #[serde(skip_serializing_if = "is_default")]
    pub restored: Option<Restored>,
}

impl MeshState {
    pub(super) fn fold(graph: &Graph, authority: &Authority<'_>, genesis: &MeshGenesis) -> Self {
        let nodes = nodes(graph, authority);
        let committees = authority.blocks().voters();
        let voters: BTreeSet<NodeId> = committees.iter().flat_map(|committee| &committee.members).copied().collect();
        let cards_of = |which: &BTreeSet<NodeId>| -> BTreeMap<NodeId, NodeCard> {
            let cards = graph.entries().iter().filter_map(|entry| match entry.statement.body() {
                Some(Body::AdmitNode(card)) if which.contains(&card.node) && !nodes.contains_key(&card.node) => {
                    Some((card.node, card.clone()))
                }
                _ => None,
            });
            cards.collect()
        };
        let (former, replaced) = (cards_of(&voters), cards_of(authority.blocks().restores().left_behind()));
        Self {
            mesh: graph.document().into(),
            name: genesis.name.clone(),
            endorsements: genesis.endorsements,
            admins: admins(graph, authority, &genesis.founders),
            nodes,
            pending: pending(graph, authority),
            quarantined: quarantined(graph, authority),
            block: authority.blocks().number(),
            lost_voters: &voters & authority.blocks().lost(),
            voters,
            former,
            halt: halts(graph, authority, |_, _| true).into_values().next(),
            replaced,
            backup: last_verified(graph, authority),
            restored: Restored::of(graph, authority).filter(|restored| restored.waits_for_all),
        }
    }

    /// Returns the emergency stop of all tenants' releases that is in effect. Releases also stop after a restore until every
    /// operator has confirmed, because the backup may lack a halt.
    pub fn stop(&self) -> Option<Halt> {
        // With an end, a halt waits for a second operator.
        let halt = self.halt.clone().filter(|halt| halt.until.is_none());
        halt.or_else(|| self.restored.as_ref()?.stop())
    }

    /// Returns the mesh with the removed nodes that still vote among its nodes.
    pub fn with_former_nodes(&self) -> Self {
        let mut all = self.clone();
        all.nodes.extend(self.former.clone());
        all
    }

    /// Returns the operator with this key, suspended or not.
    pub fn admin(&self, principal: &PrincipalId) -> Option<&Person> {
        self.admins.get(principal).map(|admin| &admin.person)
    }
}

/// Effective admissions without an effective removal that they had not seen; the latest of them, by causal order and
/// then by id.
fn nodes(graph: &Graph, authority: &Authority<'_>) -> BTreeMap<NodeId, NodeCard> {
    let mut admissions: BTreeMap<NodeId, Vec<(Index, &NodeCard)>> = BTreeMap::new();
    let mut removals: BTreeMap<NodeId, Vec<Index>> = BTreeMap::new();
    for (index, entry) in graph.entries().iter().enumerate().filter(|(index, _)| authority.is_effective(*index)) {
        match entry.statement.body() {
            Some(Body::AdmitNode(card)) => admissions.entry(card.node).or_default().push((index, card)),
            Some(Body::RemoveNode(node)) => removals.entry(*node).or_default().push(index),
            _ => {}
        }
    }
    let left_behind = authority.blocks().restores().left_behind();
    let present = admissions.into_iter().filter(|(node, _)| !left_behind.contains(node));
    let live = present.filter_map(|(node, admissions)| {
        let removals = graph.pivotal_set(removals.remove(&node).unwrap_or_default());
        let latest = graph.newest(admissions, |(index, _)| *index).into_iter();
        let standing = latest.filter(|(index, _)| graph.builds_on_all(*index, &removals));
        let (_, card) = standing.max_by_key(|(index, _)| graph.entries()[*index].statement.id())?;
        Some((node, card.clone()))
    });
    live.collect()
}

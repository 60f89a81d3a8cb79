//! Rosters: the members and voters of the mesh after each block that changed them.
//!
//! Agents do not fold the mesh's document. They remember the voters of the last roster that they verified, and accept a
//! later one if enough of these voters confirmed it ([`keymesh_wire::membership`]). Therefore, the nodes that voted
//! before a change confirm the new roster, too, while they belong to the mesh.
//!
//! If these nodes are lost, operators decide who replaces them. So that agents know the operators, voters also confirm the
//! newest list of them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use keymesh_wire::body::{Body, CommitteeSpec};
use keymesh_wire::ids::{BlobHash, NodeId, PrincipalId, StatementId};
use keymesh_wire::membership::{OperatorList, Roster, restore_hash};
use keymesh_wire::suite::Suite;

use super::{Authority, Viewpoint};
use crate::state::graph::{Graph, Index};

/// Number of the newest rosters that are kept. Their confirmations can still be missing.
const RECENT: usize = 8;
/// Maximum number of rosters that are kept, and of lists of operators. The older rosters are those with new voters. A new
/// agent follows them from the founders' nodes on, and one that was off from those that it remembers.
const MOST: usize = 512;

/// The members and voters of the mesh after a block that changed them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::state) struct RosterChange {
    /// The number of the block.
    pub block: u32,
    /// The hash that voters sign.
    pub hash: BlobHash,
    /// The members, each with its newest admission.
    members: BTreeMap<NodeId, Index>,
    voters: BTreeSet<NodeId>,
    /// The voters before the block.
    previous: BTreeSet<NodeId>,
}

impl RosterChange {
    /// Returns true if a node's confirmation can count for agents.
    fn concerns(&self, node: &NodeId) -> bool {
        self.voters.contains(node) || self.previous.contains(node)
    }

    /// Returns the roster in the form that voters sign.
    pub(crate) fn to_roster(&self, graph: &Graph) -> Roster {
        roster(graph, self.block, &self.members, &self.voters)
    }
}

/// The operators after a block that changed them or the roster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::state) struct OperatorsChange {
    /// The number of the block.
    pub block: u32,
    /// The hash that voters sign.
    pub hash: BlobHash,
    operators: Vec<PrincipalId>,
    restores: Vec<BlobHash>,
    /// The voters before and after the block.
    voters: BTreeSet<NodeId>,
}

impl OperatorsChange {
    /// Returns the list in the form that voters sign.
    pub(crate) fn to_list(&self, graph: &Graph) -> OperatorList {
        operator_list(graph, self.block, self.operators.clone(), self.restores.clone())
    }
}

fn operator_list(graph: &Graph, block: u32, operators: Vec<PrincipalId>, restores: Vec<BlobHash>) -> OperatorList {
    OperatorList { suite: Suite::V1, mesh: graph.document().into(), block, operators, restores }
}

fn roster(graph: &Graph, block: u32, members: &BTreeMap<NodeId, Index>, voters: &BTreeSet<NodeId>) -> Roster {
    let card = |index: &Index| match graph.entries()[*index].statement.body() {
        Some(Body::AdmitNode(card)) => Some(card.clone()),
        _ => None,
    };
    Roster {
        suite: Suite::V1,
        mesh: graph.document().into(),
        block,
        nodes: members.values().filter_map(card).collect(),
        voters: voters.iter().copied().collect(),
    }
}

/// A node's statement that it has a roster or a list of operators.
#[derive(Debug, Clone, Copy)]
struct Confirmation {
    node: NodeId,
    hash: BlobHash,
    statement: StatementId,
}

/// The last rosters of the mesh, and who confirmed them.
#[derive(Debug, Clone, Default)]
pub(in crate::state) struct Rosters {
    /// Oldest first.
    changes: Vec<Arc<RosterChange>>,
    /// Oldest first.
    operators: Vec<Arc<OperatorsChange>>,
    /// By number of the block.
    confirmations: BTreeMap<u32, Vec<Confirmation>>,
}

impl Rosters {
    /// Returns the rosters that are kept, oldest first.
    pub fn all(&self) -> impl Iterator<Item = &RosterChange> {
        self.changes.iter().map(|change| &**change)
    }

    /// Returns the newest roster.
    pub fn last(&self) -> Option<&RosterChange> {
        self.changes.last().map(|change| &**change)
    }

    /// Returns the lists of operators that are kept, oldest first.
    pub fn operators(&self) -> impl Iterator<Item = &OperatorsChange> {
        self.operators.iter().map(|change| &**change)
    }

    /// Returns the statements by which nodes confirmed a roster, at most one for each node.
    pub fn confirmations(&self, change: &RosterChange) -> Vec<StatementId> {
        self.confirmed(change.block, change.hash, |node| change.concerns(node))
    }

    /// Returns the statements by which voters confirmed a list of operators, at most one for each node.
    pub(crate) fn confirmations_of_operators(&self, change: &OperatorsChange) -> Vec<StatementId> {
        self.confirmed(change.block, change.hash, |node| change.voters.contains(node))
    }

    fn confirmed(&self, block: u32, hash: BlobHash, concerns: impl Fn(&NodeId) -> bool) -> Vec<StatementId> {
        let all = self.confirmations.get(&block).into_iter().flatten();
        let right = all.filter(|made| made.hash == hash && concerns(&made.node));
        let by_node: BTreeMap<NodeId, StatementId> = right.map(|made| (made.node, made.statement)).collect();
        by_node.into_values().collect()
    }

    /// Returns what `node` has to confirm and has not confirmed yet, by its hash and the number of its block: the oldest
    /// such roster, and then the newest list of operators.
    pub fn unconfirmed(&self, node: &NodeId) -> Option<(u32, BlobHash)> {
        let last = self.last()?;
        if !last.members.contains_key(node) && !last.voters.contains(node) {
            return None;
        }
        let is_missing = |(block, hash): &(u32, BlobHash)| {
            let mut made = self.confirmations.get(block).into_iter().flatten();
            !made.any(|made| made.node == *node && made.hash == *hash)
        };
        let rosters = self.all().filter(|change| change.concerns(node)).map(|change| (change.block, change.hash));
        let operators = self.operators.last().filter(|change| change.voters.contains(node));
        rosters.chain(operators.map(|change| (change.block, change.hash))).find(is_missing)
    }

    /// Records a confirmation.
    pub(super) fn record(&mut self, block: u32, node: NodeId, hash: BlobHash, statement: StatementId) {
        self.confirmations.entry(block).or_default().push(Confirmation { node, hash, statement });
    }

    /// Adds the roster and the list of operators after a new block, if it changed them.
    pub(super) fn push(&mut self, roster: Option<RosterChange>, operators: Option<OperatorsChange>) {
        let Some(newest) = operators.as_ref().map(|change| change.block) else { return };
        self.changes.extend(roster.map(Arc::new));
        self.operators.extend(operators.map(Arc::new));
        if let Some(old) = self.changes.len().checked_sub(RECENT + 1)
            && self.changes[old].voters == self.changes[old].previous
        {
            self.changes.remove(old);
        }
        if self.changes.len() > MOST {
            self.changes.remove(0);
        }
        if self.operators.len() > MOST {
            self.operators.remove(0);
        }
        let operators = self.operators.iter().map(|change| change.block);
        let kept: BTreeSet<u32> = self.changes.iter().map(|change| change.block).chain(operators).collect();
        self.confirmations.retain(|block, _| *block > newest || kept.contains(block));
    }
}

impl Authority<'_> {
    /// Returns the roster of the mesh after the block that is being settled, if it differs from the last one.
    pub(super) fn new_roster(&self, block: u32, voters: &[CommitteeSpec]) -> Option<RosterChange> {
        if !self.placed.is_empty() {
            return None;
        }
        let nodes = |committees: &[CommitteeSpec]| -> BTreeSet<NodeId> {
            committees.iter().flat_map(|committee| &committee.members).copied().collect()
        };
        let (voters, previous) = (nodes(voters), nodes(self.blocks.voters()));
        let present = self.members(Viewpoint::End);
        let rank = |index: Index| {
            let entry = &self.graph.entries()[index];
            (self.blocks.took_effect_in(index), entry.height(), entry.statement.id())
        };
        let mut members: BTreeMap<NodeId, Index> = BTreeMap::new();
        let admissions = self.index.admit.iter().filter(|(_, node)| present.contains_key(node));
        for (index, node) in admissions.filter(|(index, _)| self.effective(*index, Viewpoint::End)) {
            let newest = members.entry(*node).or_insert(*index);
            *newest = std::cmp::max_by_key(*newest, *index, |index| rank(*index));
        }
        let is_same = |last: &RosterChange| last.members == members && last.voters == voters;
        if members.is_empty() || self.blocks.rosters().last().is_some_and(is_same) {
            return None;
        }
        let hash = roster(self.graph, block, &members, &voters).hash();
        Some(RosterChange { block, hash, members, voters, previous })
    }

    /// Returns the operators of the mesh after the block that is being settled, if they or the roster differ from before.
    pub(super) fn new_operators(&self, block: u32, roster: Option<&RosterChange>) -> Option<OperatorsChange> {
        let rosters = self.blocks.rosters();
        let newest = roster.or_else(|| rosters.last())?;
        let operators: Vec<PrincipalId> = self.blocks.admins().copied().collect();
        let followed = self.blocks.restores().followed().iter();
        let restores = followed.filter_map(|index| match self.graph.entries()[*index].statement.body() {
            Some(Body::Restore(restore)) => Some(restore_hash(restore)),
            _ => None,
        });
        let restores: Vec<BlobHash> = restores.collect();
        let is_same = |last: &OperatorsChange| last.operators == operators && last.restores == restores;
        if operators.is_empty() || (roster.is_none() && rosters.operators().last().is_some_and(is_same)) {
            return None;
        }
        let hash = operator_list(self.graph, block, operators.clone(), restores.clone()).hash();
        let voters = newest.voters.union(&newest.previous).copied().collect();
        Some(OperatorsChange { block, hash, operators, restores, voters })
    }

    /// Returns the statements by which operators replaced nodes, with their endorsements: removals and declarations of
    /// lost nodes that are no members now, and restores.
    pub(in crate::state) fn replacements_of_nodes(&self) -> Vec<Index> {
        let members = self.members(Viewpoint::End);
        let removals = self.index.remove_node.iter().filter(|(_, node)| !members.contains_key(node));
        let lost = self.index.lost.iter().filter(|(_, nodes)| nodes.iter().all(|node| !members.contains_key(node)));
        let gone = removals.map(|(index, _)| *index).chain(lost.map(|(index, _)| *index));
        let gone = gone.filter(|index| self.effective(*index, Viewpoint::End));
        let is_followed =
            |equal: &&Vec<Index>| equal.iter().any(|index| self.blocks.restores().followed().contains(index));
        let restores = self.index.restore.values().filter(is_followed).flatten().copied();
        let decisions = gone.chain(restores);
        decisions.flat_map(|index| std::iter::once(index).chain(self.endorsements_of(index))).collect()
    }
}

//! Which nodes vote on the blocks of a document without a root, from level 3 on.
//!
//! For a tenant, these are the first nodes of its genesis. For the mesh, they are the members that the operators named.
//! Without named ones, voters keep their seats, and members that hold the document get free seats. A node loses its seat
//! only if more than half of the operators remove it or declare it lost.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::{Body, CommitteeSpec};
use keymesh_wire::ids::NodeId;

use super::blocks::Settled;
use super::rights::{Rights, Viewpoint};

/// Maximum number of voters.
const SEATS: usize = 7;

/// Returns the committee of voters who hold no shares. Up to a third of them may be dishonest.
pub(super) fn without_shares(members: Vec<NodeId>) -> CommitteeSpec {
    let faults = (members.len().max(1) - 1) / 3;
    CommitteeSpec { members, threshold: 0, faults: faults as u8 }
}

impl<'s> Rights<'s> {
    /// Returns the members of the mesh, each with the first admission that counts.
    pub(super) fn admissions(&self, from: Viewpoint<'s>) -> BTreeMap<NodeId, usize> {
        let removals: Vec<(usize, NodeId)> = (self.log.of_kind("remove-node"))
            .filter(|removal| self.passed(from, *removal))
            .filter_map(|removal| match self.log.body(removal) {
                Some(Body::RemoveNode(node)) => Some((removal, *node)),
                _ => None,
            })
            .collect();
        let rank = |place: usize| (self.block_of(place).unwrap_or(usize::MAX), self.log.id(place));
        let mut members: BTreeMap<NodeId, usize> = BTreeMap::new();
        for place in self.log.of_kind("admit-node").filter(|admission| self.passed(from, *admission)) {
            let Some(Body::AdmitNode(card)) = self.log.body(place) else { continue };
            let is_gone =
                |(removal, node): &(usize, NodeId)| *node == card.node && !self.log.ancestors(place).has(*removal);
            if removals.iter().any(is_gone) || self.is_left_behind(from, &card.node) {
                continue;
            }
            let first = members.entry(card.node).or_insert(place);
            if rank(place) < rank(*first) {
                *first = place;
            }
        }
        members
    }

    /// Returns the voters for a first block without a root: the first nodes that its author had seen.
    pub(super) fn first_voters(&self, block: usize) -> CommitteeSpec {
        let first: Vec<NodeId> = if self.first_nodes.is_empty() {
            let admitted = self.admissions(self.before(self.now().stage, block));
            let mut admitted: Vec<(NodeId, usize)> = admitted.into_iter().collect();
            admitted.sort_by_key(|(_, place)| (self.log.height(*place), self.log.id(*place)));
            admitted.into_iter().map(|(node, _)| node).collect()
        } else {
            self.first_nodes.iter().map(|placement| placement.node).collect()
        };
        without_shares(first.into_iter().take(SEATS).collect())
    }

    /// Returns the voters for the block after `settled`, if there is no root. If all usual ones are `lost`, others vote.
    pub(super) fn next_voters(&self, settled: &Settled, lost: &BTreeSet<NodeId>) -> CommitteeSpec {
        if self.first_nodes.is_empty() {
            return without_shares(self.seats(settled, lost));
        }
        let first: Vec<NodeId> = match &settled.restored {
            Some(restored) => restored.nodes.clone(),
            None => self.first_nodes.iter().map(|placement| placement.node).take(SEATS).collect(),
        };
        if !first.iter().all(|node| lost.contains(node)) {
            return without_shares(first);
        }
        self.remaining_nodes(lost)
    }

    /// Returns the voters of a tenant whose usual ones are all `lost`.
    pub(super) fn remaining_nodes(&self, lost: &BTreeSet<NodeId>) -> CommitteeSpec {
        without_shares(self.nodes().into_keys().filter(|node| !lost.contains(node)).take(SEATS).collect())
    }

    fn seats(&self, settled: &Settled, lost: &BTreeSet<NodeId>) -> Vec<NodeId> {
        let stays = |node: &NodeId| !lost.contains(node) && !self.is_removed_by_most(node);
        let named: Vec<NodeId> = self.named_voters().into_iter().filter(stays).collect();
        if !named.is_empty() {
            return named;
        }
        let members = self.admissions(self.now());
        let zone = |node: &NodeId| match members.get(node).map(|place| self.log.body(*place)) {
            Some(Some(Body::AdmitNode(card))) => Some(card.zone.as_str()),
            _ => None,
        };
        let joined: BTreeSet<NodeId> = ["hold-block", "join-level"]
            .into_iter()
            .flat_map(|kind| self.log.of_kind(kind))
            .filter(|place| settled.finals.has(*place))
            .map(|place| self.log.author(place))
            .collect();
        let may_vote = |node: &NodeId| stays(node) && (settled.number() <= 1 || joined.contains(node));
        let mut seats: Vec<NodeId> = settled.members().copied().filter(stays).collect();
        let mut free: Vec<NodeId> = members.keys().copied().filter(may_vote).collect();
        while seats.len() < SEATS {
            free.retain(|node| !seats.contains(node));
            // Prefer the zone with the fewest voters, then the node that was admitted first.
            let rank = |node: &&NodeId| {
                let near = seats.iter().filter(|seat| zone(seat) == zone(node)).count();
                (near, self.block_of(members[*node]), self.log.id(members[*node]))
            };
            let Some(next) = free.iter().min_by_key(rank).copied() else { break };
            seats.push(next);
        }
        seats
    }

    /// Returns the voters that the operators named last, or none if they let the mesh choose.
    fn named_voters(&self) -> Vec<NodeId> {
        let named = self.log.of_kind("name-voters").filter(|place| self.passed(self.now(), *place));
        let last = named.max_by_key(|place| (self.took_effect(*place), self.log.id(*place)));
        match last.map(|place| self.log.body(place)) {
            Some(Some(Body::NameVoters(nodes))) => nodes.clone(),
            _ => Vec::new(),
        }
    }

    /// Returns true if more than half of the operators removed a node and it was not admitted again since.
    fn is_removed_by_most(&self, node: &NodeId) -> bool {
        let (now, operators) = (self.now(), self.admins().len());
        let mut removals = self.log.of_kind("remove-node").filter(|removal| {
            matches!(self.log.body(*removal), Some(Body::RemoveNode(gone)) if gone == node)
                && self.passed(now, *removal)
        });
        let is_back = |removal: usize| {
            self.log.of_kind("admit-node").any(|place| {
                matches!(self.log.body(place), Some(Body::AdmitNode(card)) if card.node == *node)
                    && self.log.ancestors(place).has(removal)
                    && self.passed(now, place)
            })
        };
        removals.any(|removal| {
            let behind: BTreeSet<_> =
                self.signatures(now, removal).into_iter().map(|voice| self.log.author(voice)).collect();
            2 * behind.len() > operators && !is_back(removal)
        })
    }
}

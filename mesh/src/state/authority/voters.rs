//! The nodes that agree on the next block of a document.
//!
//! For a tenant, these are the custodians of its first live root that is not retired. Before it has one, they are the first
//! nodes of its genesis, so that no later key can begin a second history. For the mesh, they are the members that more than
//! half of the operators named or, without such a statement, up to seven members from different zones.
//!
//! If all custodians of a committee are lost, only the other committees vote. If there are none, the tenant's other nodes
//! vote until there are new custodians.
//!
//! Below level 5, a second loss can return a root to an earlier committee with too few members left to agree. Once more than
//! half of the admins adopt level 5, the voters according to its rules take over, so that they can raise the tenant.
//!
//! A node keeps its seat if too few operators for a majority remove it. Otherwise, they could stop all further blocks,
//! and with them every way back.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::{Body, CommitteeSpec};
use keymesh_wire::ids::{NodeId, PrincipalId};
use keymesh_wire::limits;
use keymesh_wire::quorum::Quorum;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::suite::Level;

use super::{Authority, Rule, Viewpoint};
use crate::agreement::Committee;
use crate::mutant::{self, Mutant};
use crate::state::TenantState;
use crate::state::graph::Index;
use crate::state::tenant::Root;

/// Returns the committee of voters who hold no shares of a root.
pub(super) fn without_root(members: Vec<NodeId>) -> CommitteeSpec {
    let faults = u8::try_from(Quorum::of_voters(members.len()).faults).unwrap_or(u8::MAX);
    CommitteeSpec { members, threshold: 0, faults }
}

impl Authority<'_> {
    /// Returns the committees that agree on the block after the last one, if the roots follow the rules of this level.
    pub(super) fn next_voters(&self, level: Level) -> Vec<CommitteeSpec> {
        let roots = if self.is_tenant() { self.roots_if(level, self.lost()) } else { Default::default() };
        match self.voting_root(roots.values()) {
            Some(root) => root.committees.iter().map(|committee| committee.spec.clone()).collect(),
            None if !self.has(Rule::VOTERS_WITHOUT_ROOT) => self.blocks.voters().to_vec(),
            None if self.is_tenant() => vec![self.restored_voters().unwrap_or_else(|| self.first_nodes())],
            None => vec![without_root(self.seats(&self.declared_lost()))],
        }
    }

    /// Returns the root whose custodians vote.
    fn voting_root<'r>(&self, roots: impl Iterator<Item = &'r Root>) -> Option<&'r Root> {
        let since = |root: &Root| self.graph.index(&root.id.into()).map(|index| self.blocks.since(index));
        let usable = roots.filter(|root| root.live && !self.is_left_behind(root));
        usable.min_by_key(|root| (root.retired, since(root), root.id))
    }

    /// Returns true if a committee still votes that a reshare has replaced since the last block.
    pub(crate) fn has_former_voters(&self, tenant: &TenantState) -> bool {
        let Some(present) = self.voting_root(tenant.roots.values()).map(Root::specs) else { return false };
        self.blocks.voters().iter().any(|voters| voters.threshold > 0 && !present.contains(voters))
    }

    /// Returns the voters for the first block, if the document has no live root. The voters of the mesh are the nodes that
    /// were admitted at `at`.
    pub(in crate::state) fn first_voters(&self, at: Viewpoint<'_>) -> CommitteeSpec {
        if self.is_tenant() {
            return self.first_nodes();
        }
        let mut members: Vec<Index> = self.members(at).into_values().collect();
        members.sort_by_key(|index| (self.graph.entries()[*index].height(), self.id_of(*index)));
        let cards = members.into_iter().filter_map(|index| self.admitted(index));
        without_root(cards.map(|(node, _)| node).take(limits::VOTERS).collect())
    }

    fn first_nodes(&self) -> CommitteeSpec {
        without_root(self.placed.iter().map(|placement| placement.node).take(limits::VOTERS).collect())
    }

    /// Returns the members of the mesh, each with the statement that admitted it.
    pub(super) fn members(&self, at: Viewpoint<'_>) -> BTreeMap<NodeId, Index> {
        let first = |node: &NodeId| {
            self.admissions(node, at).min_by_key(|index| (self.blocks.since(*index), self.id_of(*index)))
        };
        self.index.memberships.keys().filter_map(|node| Some((*node, first(node)?))).collect()
    }

    pub(super) fn is_member(&self, node: &NodeId, at: Viewpoint<'_>) -> bool {
        self.admissions(node, at).next().is_some()
    }

    /// Returns the statements by which a node is a member of the mesh.
    fn admissions<'a>(&'a self, node: &NodeId, at: Viewpoint<'a>) -> impl Iterator<Item = Index> {
        let history = self.index.memberships.get(node).filter(|_| !self.blocks.restores().left_behind().contains(node));
        history.into_iter().flat_map(move |history| self.undenied(history, at))
    }

    /// Returns the voters of the mesh after the last block, without those in `lost`.
    fn seats(&self, lost: &BTreeSet<NodeId>) -> Vec<NodeId> {
        let named = self.index.name_voters.iter().filter(|(index, _)| self.effective(*index, Viewpoint::End));
        let last = named.max_by_key(|(index, _)| (self.blocks.took_effect_in(*index), self.id_of(*index)));
        let members = self.members(Viewpoint::End);
        let keeps = |node: &NodeId| !lost.contains(node) && !self.is_removed_by_majority(node);
        if let Some((_, named)) = last.filter(|(_, nodes)| !nodes.is_empty()) {
            let left: Vec<NodeId> = named.iter().copied().filter(keeps).collect();
            if !left.is_empty() {
                return left;
            }
        }
        let before = self.blocks.voters().iter().flat_map(|committee| &committee.members);
        let mut seats: Vec<NodeId> = before.copied().filter(keeps).collect();
        let joined = self.blocks.joined();
        let zone = |node: &NodeId| members.get(node).and_then(|index| self.admitted(*index)).map(|(_, zone)| zone);
        let mut free: BTreeSet<NodeId> = members.keys().copied().filter(|node| !seats.contains(node)).collect();
        free.retain(|node| keeps(node) && (joined.contains(node) || self.blocks.number() <= 1));
        while seats.len() < limits::VOTERS {
            // Prefer the zone with the fewest voters, then the node that was admitted first.
            let rank = |node: &&NodeId| {
                let near = seats.iter().filter(|seat| zone(seat) == zone(node)).count();
                let admission = members[*node];
                (near, self.blocks.since(admission), self.id_of(admission))
            };
            let Some(next) = free.iter().min_by_key(rank).copied() else { break };
            free.remove(&next);
            seats.push(next);
        }
        seats
    }

    /// Lets the document continue without committees of which all members are lost. If none is left, others agree on the
    /// next block: in the mesh, other members, and in a tenant, its other nodes until recovery holders have dealt to new
    /// custodians. What the lost voters agreed on still counts, because a node that reads the document again also sees
    /// declarations that came later.
    pub(super) fn replace_lost_voters(&mut self) {
        self.held.to_mut().blocks.set_substitutes(None);
        if let Some(substitutes) = self.without_lost_committees(self.blocks.voters().to_vec()) {
            self.held.to_mut().blocks.set_substitutes(Some(substitutes));
        }
        if self.is_upgrade_stuck() {
            self.held.to_mut().blocks.consider_only_final(true);
            let voters = self.next_voters(Rule::PAST_DECISIONS_STAY.level());
            self.held.to_mut().blocks.consider_only_final(false);
            let substitutes = self.without_lost_committees(voters.clone()).unwrap_or(voters);
            self.held.to_mut().blocks.set_substitutes(Some(substitutes));
        }
    }

    /// Returns true if the admins of a tenant want level 5, but too few of its voters are left to agree on anything.
    fn is_upgrade_stuck(&self) -> bool {
        let lost = self.blocks.lost();
        let is_stuck = |spec: &CommitteeSpec| {
            let left = spec.members.iter().filter(|member| !lost.contains(member)).copied().collect();
            let committee = Committee::new(spec.members.clone(), spec.faults.into(), spec.threshold.into(), lost);
            spec.threshold > 0 && !committee.agrees(&left)
        };
        !self.has(Rule::PAST_DECISIONS_STAY)
            && self.blocks.voters().iter().any(is_stuck)
            && self.is_adopting(Rule::PAST_DECISIONS_STAY.level())
    }

    /// Returns true if more than half of the admins want the rules of this level, even if no block confirms that yet.
    pub fn is_adopting(&self, level: Level) -> bool {
        let proposals = self.index.adopt_level.iter().filter(|(_, adopted)| *adopted >= level);
        self.adopted_level() >= level || self.have_majority(proposals.map(|(index, _)| *index))
    }

    /// Returns who votes instead of these committees, if all members of one of them are lost and others can take over.
    fn without_lost_committees(&mut self, voters: Vec<CommitteeSpec>) -> Option<Vec<CommitteeSpec>> {
        let lost = self.blocks.lost().clone();
        let is_lost = |committee: &CommitteeSpec| {
            let can_replace = committee.threshold == 0 || self.has(Rule::LOST_COMMITTEES_ARE_REPLACED);
            can_replace && !committee.members.is_empty() && committee.members.iter().all(|node| lost.contains(node))
        };
        let mut remaining: Vec<CommitteeSpec> =
            voters.iter().filter(|committee| !is_lost(committee)).cloned().collect();
        if remaining.len() == voters.len() {
            return None;
        }
        if remaining.is_empty() {
            // All nodes choose the same ones, because they have the same final statements.
            self.held.to_mut().blocks.consider_only_final(true);
            let others: Vec<NodeId> = if self.is_tenant() {
                let others = self.placed(Viewpoint::End).into_keys().filter(|node| !lost.contains(node));
                others.take(limits::VOTERS).collect()
            } else {
                self.seats(&lost)
            };
            self.held.to_mut().blocks.consider_only_final(false);
            if others.is_empty() {
                return None;
            }
            remaining.push(without_root(others));
        }
        Some(remaining)
    }

    /// Returns true if more than half of the operators removed a node, together or in several statements.
    pub(super) fn is_removed_by_majority(&self, node: &NodeId) -> bool {
        let persons = self.removers_of(node);
        let is_majority = 2 * persons.len() > self.admins(Viewpoint::End).count();
        is_majority || (mutant::is(Mutant::SeatLostByFew) && !persons.is_empty())
    }

    /// Returns the operators who removed a node.
    pub(in crate::state) fn removers_of(&self, node: &NodeId) -> BTreeSet<PrincipalId> {
        let removals = self.removals_of(node).into_iter();
        removals.flat_map(|index| self.support_at(index, Viewpoint::End).persons).collect()
    }

    /// Returns the removals of a node in effect, unless it was admitted again.
    pub(in crate::state) fn removals_of(&self, node: &NodeId) -> Vec<Index> {
        let Some(history) = self.index.memberships.get(node) else { return Vec::new() };
        let admissions = self.newest_in_effect(&history.given, Viewpoint::End);
        let is_readmitted = |removal: &Index| admissions.iter().any(|index| self.graph.precedes(*removal, *index));
        let mut removals: Vec<Index> =
            self.in_effect(&history.taken, Viewpoint::End).filter(|removal| !is_readmitted(removal)).collect();
        removals.reverse();
        removals
    }

    /// Returns true if a node votes on the next block.
    pub(super) fn is_voter(&self, node: &NodeId) -> bool {
        self.blocks.voters().iter().any(|committee| committee.members.contains(node))
    }

    pub(super) fn is_tenant(&self) -> bool {
        !self.placed.is_empty()
    }

    fn admitted(&self, index: Index) -> Option<(NodeId, &str)> {
        match self.graph.entries()[index].statement.body() {
            Some(Body::AdmitNode(card)) => Some((card.node, card.zone.as_str())),
            _ => None,
        }
    }

    fn id_of(&self, index: Index) -> keymesh_wire::ids::StatementId {
        CheckedStatement::id(&self.graph.entries()[index].statement)
    }
}

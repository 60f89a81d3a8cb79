//! Chooses the custodians that take over from nodes that leave, for `keymesh node replace`.
//!
//! The choice depends only on the tenant's document and the named nodes, so that admins who run the same command endorse the
//! same proposal.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_mesh::state::layout::lone_provider;
use keymesh_wire::body::{CommitteeSpec, Placement, RootSpec};
use keymesh_wire::ids::NodeId;

use super::committee_among;

/// Nodes that leave a tenant, and nodes that take over.
#[derive(Debug, Clone, Copy)]
pub struct Handover<'h> {
    pub leaving: &'h BTreeSet<NodeId>,
    /// The nodes that may get shares. Among equally good ones, earlier ones are preferred.
    pub successors: &'h [NodeId],
    /// The tenant's nodes, including the successors.
    pub placed: &'h BTreeMap<NodeId, Placement>,
    /// The providers that may open a root alone.
    pub accepted: &'h BTreeSet<String>,
}

impl Handover<'_> {
    /// Returns the committee that replaces the one at `place` among a root's committees, or `None` if these nodes allow none.
    ///
    /// Each successor takes the seat of a node that leaves, which keeps the threshold. If that is impossible, the planner
    /// chooses among the successors and the custodians that stay, but only for a root with one committee.
    pub fn committee(&self, committees: &[CommitteeSpec], place: usize) -> Option<CommitteeSpec> {
        let is_allowed = |new: &CommitteeSpec| {
            let mut all = committees.to_vec();
            all[place] = new.clone();
            lone_provider(&RootSpec::from(all), self.placed, self.accepted).is_none()
        };
        self.seat_for_seat(committees, place).filter(is_allowed).or_else(|| match committees {
            [only] => self.planned(only),
            _ => None,
        })
    }

    fn seat_for_seat(&self, committees: &[CommitteeSpec], place: usize) -> Option<CommitteeSpec> {
        let mut new = committees[place].clone();
        for seat in 0..new.members.len() {
            if !self.leaving.contains(&new.members[seat]) {
                continue;
            }
            let provider = self.placed.get(&new.members[seat]).map(|at| &at.provider);
            let staying = new.members.iter().filter(|member| !self.leaving.contains(member));
            let staying: Vec<&Placement> = staying.filter_map(|member| self.placed.get(member)).collect();
            let rank = |at: &&Placement| {
                (
                    committees.iter().any(|other| other.members.contains(&at.node)),
                    provider != Some(&at.provider),
                    staying.iter().filter(|other| other.provider == at.provider).count(),
                    staying.iter().filter(|other| other.zone == at.zone).count(),
                )
            };
            let free = self.successors.iter().filter(|node| !new.members.contains(node));
            let successor = free.filter_map(|node| self.placed.get(node)).min_by_key(rank)?.node;
            new.members[seat] = successor;
        }
        Some(new)
    }

    fn planned(&self, old: &CommitteeSpec) -> Option<CommitteeSpec> {
        let staying = old.members.iter().filter(|member| !self.leaving.contains(member));
        let new = self.successors.iter().filter(|node| !old.members.contains(node));
        let nodes: Vec<&Placement> = staying.chain(new).filter_map(|node| self.placed.get(node)).collect();
        committee_among(&nodes, self.accepted)
    }
}

#[cfg(test)]
mod tests {
    use super::super::comparison::tests::{node, placed, spec};
    use super::*;

    fn committee(old: &[CommitteeSpec], leaving: &[u8], successors: &[u8]) -> Option<CommitteeSpec> {
        let placed = placed("aws/1 gcp/1 azure/1 azure/2 ovh/1 aws/2 gcp/2 aws/3");
        let leaving = leaving.iter().copied().map(node).collect();
        let successors: Vec<NodeId> = successors.iter().copied().map(node).collect();
        let handover =
            Handover { leaving: &leaving, successors: &successors, placed: &placed, accepted: &BTreeSet::new() };
        handover.committee(old, 0)
    }

    #[test]
    fn successors_take_the_seats_of_the_nodes_that_leave() {
        let small = [spec(2, &[1, 2, 3])];
        assert_eq!(committee(&small, &[1], &[5, 6]), Some(spec(2, &[6, 2, 3])), "at the same provider");
        assert_eq!(committee(&small, &[1], &[4, 5]), Some(spec(2, &[5, 2, 3])), "or at one without shares");
        assert_eq!(committee(&small, &[1, 2, 3], &[4, 6, 7]), Some(spec(2, &[6, 7, 4])));
        let two = [spec(2, &[1, 2, 3]), spec(2, &[6, 7, 4])];
        assert_eq!(committee(&two, &[1], &[6, 5]), Some(spec(2, &[5, 2, 3])), "no node gets two shares");
    }

    #[test]
    fn the_planner_chooses_if_seats_cannot_be_exchanged() {
        let small = [spec(2, &[1, 2, 3])];
        assert_eq!(committee(&small, &[1], &[4]), None, "azure could open the root alone");
        assert_eq!(committee(&small, &[1], &[]), None, "no node could fail");
        assert_eq!(committee(&small, &[1], &[4, 7]), Some(spec(3, &[3, 4, 2, 7])));
        assert_eq!(committee(&[spec(3, &[1, 6, 2, 3, 5])], &[1, 6], &[]), Some(spec(2, &[3, 2, 5])));
    }
}

//! Whether enough custodians agree about a fact.
//!
//! Nodes do not sign what they show of a tenant's state. So a client compares the answers of several custodians, which it
//! knows from signed statements ([`crate::committee_proof`]). A root can have several committees, and one of them may
//! belong to an attacker, so every condition applies to each committee. [`keymesh_wire::quorum`] explains the numbers.

use std::collections::BTreeSet;

use keymesh_wire::body::CommitteeSpec;
use keymesh_wire::entries::RootEntry;
use keymesh_wire::ids::NodeId;
use keymesh_wire::quorum::Quorum;

/// Returns the value on which enough nodes agree, whatever others return.
pub fn agreed<N: Copy + Ord, T: PartialEq>(shown: Vec<(N, T)>, is_enough: impl Fn(&BTreeSet<N>) -> bool) -> Option<T> {
    agreed_by(shown, |nodes, _| is_enough(nodes))
}

/// Returns the value on which enough nodes agree. How many are enough depends on the value.
pub fn agreed_by<N: Copy + Ord, T: PartialEq>(
    mut shown: Vec<(N, T)>,
    is_enough: impl Fn(&BTreeSet<N>, &T) -> bool,
) -> Option<T> {
    let place = (0..shown.len()).find(|place| {
        let value = &shown[*place].1;
        let agreeing = shown.iter().filter(|(_, other)| other == value).map(|(node, _)| *node).collect();
        is_enough(&agreeing, value)
    })?;
    Some(shown.swap_remove(place).1)
}

/// Returns the value on which enough nodes agree, if no node returns another one. For callers that can ask again until
/// a statement in flight has arrived everywhere.
pub fn undisputed<N: Copy + Ord, T: PartialEq>(
    shown: Vec<(N, T)>,
    is_enough: impl Fn(&BTreeSet<N>) -> bool,
) -> Option<T> {
    let is_disputed = shown.iter().any(|(_, value)| *value != shown[0].1);
    if is_disputed { None } else { agreed(shown, is_enough) }
}

/// The committees of a root.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RootQuorums(Vec<CommitteeSpec>);

impl RootQuorums {
    /// Returns the quorums of these committees; `None` if there are none, or if one has fewer members than it needs.
    pub fn new(committees: Vec<CommitteeSpec>) -> Option<Self> {
        let is_sound = |committee: &CommitteeSpec| {
            let (members, quorum) = (committee.members.iter().collect::<BTreeSet<_>>(), committee.quorum());
            let least = quorum.to_open().max(quorum.to_vouch());
            members.len() == quorum.members && quorum.threshold > 0 && least <= quorum.members
        };
        (!committees.is_empty() && committees.iter().all(is_sound)).then_some(Self(committees))
    }

    /// Returns the quorums of a root as a node shows it.
    pub fn of(root: &RootEntry) -> Option<Self> {
        Self::new(root.committees.iter().map(|committee| committee.spec.clone()).collect())
    }

    /// Returns the custodians of all committees.
    pub fn members(&self) -> BTreeSet<NodeId> {
        self.0.iter().flat_map(|committee| &committee.members).copied().collect()
    }

    pub fn committees(&self) -> &[CommitteeSpec] {
        &self.0
    }

    /// Returns the first committee.
    pub fn first(&self) -> &CommitteeSpec {
        &self.0[0]
    }

    /// Returns true if at least one of these nodes is an honest custodian, in every committee. With 2 of 3, that is a single
    /// node, so a fact that gives access to a key needs [`RootQuorums::can_open`].
    pub fn can_vouch(&self, nodes: &BTreeSet<NodeId>) -> bool {
        self.has(nodes, Quorum::to_vouch)
    }

    /// Returns true if these nodes can open the root. Trusting what they agree on adds no risk.
    pub fn can_open(&self, nodes: &BTreeSet<NodeId>) -> bool {
        self.has(nodes, Quorum::to_open)
    }

    /// Returns true if a statement that these nodes have stored is neither lost nor missed.
    pub fn can_store(&self, nodes: &BTreeSet<NodeId>) -> bool {
        self.has(nodes, Quorum::to_agree)
    }

    /// Returns true if these nodes know every statement that was stored.
    pub fn can_survey(&self, nodes: &BTreeSet<NodeId>) -> bool {
        self.has(nodes, Quorum::to_survey)
    }

    /// Returns true if these nodes can settle whether a fact is true that only dishonest ones among them report.
    pub fn can_settle(&self, nodes: &BTreeSet<NodeId>) -> bool {
        self.has(nodes, Quorum::to_settle)
    }

    fn has(&self, nodes: &BTreeSet<NodeId>, needed: fn(Quorum) -> usize) -> bool {
        self.0.iter().all(|committee| {
            let present = committee.members.iter().filter(|member| nodes.contains(member)).count();
            present >= needed(committee.quorum())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(from: u8, count: u8) -> BTreeSet<NodeId> {
        (from..from + count).map(|byte| NodeId::from_bytes([byte; 32])).collect()
    }

    fn committee(from: u8, members: u8, threshold: u8, faults: u8) -> CommitteeSpec {
        CommitteeSpec { members: nodes(from, members).into_iter().collect(), threshold, faults }
    }

    /// Returns how many members are needed to vouch, open, store and survey.
    fn needed(members: u8, threshold: u8, faults: u8) -> [u8; 4] {
        let quorums = RootQuorums::new(vec![committee(0, members, threshold, faults)]).expect("sound");
        type Condition = fn(&RootQuorums, &BTreeSet<NodeId>) -> bool;
        let conditions: [Condition; 4] =
            [RootQuorums::can_vouch, RootQuorums::can_open, RootQuorums::can_store, RootQuorums::can_survey];
        conditions.map(|is_enough| (0..=members).find(|count| is_enough(&quorums, &nodes(0, *count))).expect("all are"))
    }

    #[test]
    fn the_numbers_are_those_of_the_table() {
        assert_eq!(needed(5, 3, 1), [2, 3, 4, 3]);
        assert_eq!(needed(3, 2, 0), [1, 2, 2, 2]);
        assert_eq!(needed(7, 3, 2), [3, 3, 5, 5]);
        assert_eq!(needed(4, 3, 1), [2, 3, 3, 3]);
    }

    #[test]
    fn a_survey_meets_an_honest_custodian_of_every_stored_statement() {
        for (members, threshold, faults) in (2..=13).flat_map(|n| (2..=n).map(move |t| (n, t, (n - 1) / 3))) {
            let [_, _, store, survey] = needed(members, threshold, faults);
            assert!(store + survey > members + faults || survey == members, "{threshold} of {members}");
        }
    }

    #[test]
    fn more_custodians_settle_what_only_dishonest_ones_report() {
        for (members, threshold, faults, expected) in [(5, 3, 1, 4), (3, 2, 0, 2), (7, 3, 2, 7), (4, 3, 1, 4)] {
            let quorums = RootQuorums::new(vec![committee(0, members, threshold, faults)]).expect("sound");
            let least = (0..=members).find(|count| quorums.can_settle(&nodes(0, *count)));
            assert_eq!(least, Some(expected), "{threshold} of {members}");
        }
    }

    #[test]
    fn every_committee_counts() {
        let two = RootQuorums::new(vec![committee(0, 3, 2, 0), committee(10, 3, 2, 0)]).expect("sound");
        let (first, second) = (nodes(0, 3), nodes(10, 2));
        assert!(!two.can_open(&first) && !two.can_open(&second));
        assert!(two.can_open(&first.union(&second).copied().collect()));
        assert_eq!(two.members().len(), 6);
    }

    #[test]
    fn a_value_counts_if_enough_nodes_return_it() {
        let node = |byte: u8| NodeId::from_bytes([byte; 32]);
        let shown =
            |values: [u8; 4]| values.into_iter().zip(0u8..).map(|(value, place)| (node(place), value)).collect();
        let two = |nodes: &BTreeSet<NodeId>| nodes.len() >= 2;
        assert_eq!(agreed(shown([1, 2, 2, 3]), two), Some(2));
        assert_eq!(agreed(shown([1, 2, 3, 4]), two), None);
        assert_eq!(agreed(Vec::<(NodeId, u8)>::new(), two), None);
        let three = |nodes: &BTreeSet<NodeId>| nodes.len() >= 3;
        assert_eq!(agreed(shown([1, 1, 2, 2]), three), None);
    }

    #[test]
    fn one_other_value_makes_a_fact_disputed() {
        let two = |nodes: &BTreeSet<usize>| nodes.len() >= 2;
        let fact = |values: &[u8]| undisputed(values.iter().copied().enumerate().collect(), two);
        assert_eq!([fact(&[1, 1]), fact(&[1, 1, 2]), fact(&[1]), fact(&[])], [Some(1), None, None, None]);
    }

    #[test]
    fn impossible_committees_are_rejected() {
        assert_eq!(RootQuorums::new(Vec::new()), None);
        assert_eq!(RootQuorums::new(vec![committee(0, 2, 3, 0)]), None);
        assert_eq!(RootQuorums::new(vec![committee(0, 2, 2, 2)]), None);
        let twice = CommitteeSpec { members: vec![NodeId::from_bytes([1; 32]); 3], threshold: 2, faults: 0 };
        assert_eq!(RootQuorums::new(vec![twice]), None);
    }
}

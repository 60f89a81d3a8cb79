//! Chooses the next step for a committee that lacks custodians, or has to get others.
//!
//! Steps that can be undone come first: nodes return before they are declared lost, and custodians hand over their shares before
//! admins need recovery holders. [`Step::words`] is the advice, and `node replace` and `restore` follow [`Step::action`].

#[cfg(test)]
mod tests;
mod words;

use std::collections::BTreeSet;

use keymesh_wire::ids::{NodeId, RootId, StatementId};

use super::{Committee, Hindrance, Member, Operation, Part, Purpose, RootFacts, Situation};

/// The state that admins want to reach.
#[derive(Debug, Clone, Copy)]
pub enum Goal<'g> {
    /// All custodians on which this operation depends can contribute.
    Repair(Operation),
    /// All members of the committee with this index can contribute, and none of them is `leaving`.
    Replace { root: RootId, place: usize, leaving: &'g BTreeSet<NodeId> },
}

impl Goal<'_> {
    /// Returns the goal that all members of the committee with this index can contribute.
    pub fn complete(root: RootId, place: usize) -> Self {
        Self::Replace { root, place, leaving: const { &BTreeSet::new() } }
    }
}

/// The next step for one committee.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    pub action: Action,
    committee: Committee,
    /// The root, if commands have to name it because the tenant has others.
    root: Option<RootId>,
    /// The number of working nodes of the tenant that could take a seat.
    spare_nodes: usize,
    /// The committee's index, if the root has several.
    place: Option<usize>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// End the hindrances of these custodians. `otherwise` applies if those of them that are absent never return.
    BringBack { nodes: BTreeSet<NodeId>, otherwise: Option<Box<Self>> },
    /// Declare the `lost` custodians lost, and give the seats of the `leaving` ones, which include them, to other nodes.
    Reshare { lost: BTreeSet<NodeId>, leaving: BTreeSet<NodeId> },
    /// Retire a replaced root.
    FinishReplacement,
    /// Move the keys to a new root, because this one is frozen.
    ReplaceRoot,
    /// Let this set of recovery holders give the root to other nodes of the tenant.
    Recover(StatementId),
    /// Restore the mesh on new nodes, because too few other nodes could take over in a recovery.
    Restore,
    /// Nothing can move the root any more.
    GiveUp,
}

impl Situation {
    /// Returns the next step towards a goal, or `None` if it is reached.
    pub fn next(&self, goal: Goal<'_>) -> Option<Step> {
        match goal {
            Goal::Repair(operation) => {
                // The losses of a committee that votes also fence the custodians of other roots, so causes come first.
                let needs = self.needs(operation).into_iter().chain(self.needs(Operation::RightsChange));
                let mut committees = Vec::from_iter(needs.filter_map(|need| match need.part {
                    Part::Committee(root, place) => Some((root, place)),
                    _ => None,
                }));
                committees
                    .sort_by_key(|(root, place)| root.committees[*place].repaired().spare(Operation::ShareChange));
                committees.into_iter().find_map(|(root, place)| self.step(root, place, &BTreeSet::new()))
            }
            Goal::Replace { root, place, leaving } => {
                self.step(self.roots.iter().find(|facts| facts.id == Some(root))?, place, leaving)
            }
        }
    }

    fn step(&self, root: &RootFacts, place: usize, leaving: &BTreeSet<NodeId>) -> Option<Step> {
        let committee = root.committees.get(place)?;
        Some(Step {
            action: self.action(root, committee, leaving)?,
            committee: committee.clone(),
            root: root.id.filter(|_| root.has_others),
            spare_nodes: self.others(committee).filter(|node| node.hindrance.is_none()).count(),
            place: (root.committees.len() > 1).then_some(place),
        })
    }

    fn action(&self, root: &RootFacts, committee: &Committee, leaving: &BTreeSet<NodeId>) -> Option<Action> {
        if committee.is_frozen {
            return Some(if root.is_replaced { Action::FinishReplacement } else { Action::ReplaceRoot });
        }
        let leaving = committee.nodes(|member| member.is_out() || leaving.contains(&member.node));
        let ailing = committee.nodes(|member| member.hindrance.is_some() && !leaving.contains(&member.node));
        // The new committee keeps those that stay, and enough of its members have to take their shares.
        let is_ready = committee.members.len() - ailing.len() >= committee.quorum().to_open_safely();
        let nodes = match committee.can_reshare() {
            true if is_ready && !leaving.is_empty() => {
                return Some(Action::reshare(root, committee, BTreeSet::new(), leaving));
            }
            true => ailing,
            false => committee.worth_bringing_back(),
        };
        let otherwise = self.without_absent(root, committee, leaving);
        if nodes.is_empty() { otherwise } else { Some(Action::BringBack { nodes, otherwise: otherwise.map(Box::new) }) }
    }

    /// Returns the action if no absent custodian returns. Those that run can be repaired, so none of them counts as lost.
    fn without_absent(&self, root: &RootFacts, committee: &Committee, mut leaving: BTreeSet<NodeId>) -> Option<Action> {
        let repaired = committee.repaired();
        leaving.extend(repaired.nodes(|member| member.hindrance.is_some()));
        let lost = repaired.nodes(|member| !repaired.can_reshare() && !member.votes() && !member.is_lost);
        match repaired.declaring(&lost).can_reshare() {
            true => (!leaving.is_empty()).then(|| Action::reshare(root, &repaired, lost, leaving)),
            false => Some(self.recovery(root, committee)),
        }
    }

    /// Returns the tenant's nodes that are not in a committee.
    fn others<'s>(&'s self, committee: &'s Committee) -> impl Iterator<Item = &'s Member> {
        self.nodes().filter(|node| committee.members.iter().all(|member| member.node != node.node))
    }

    fn recovery(&self, root: &RootFacts, committee: &Committee) -> Action {
        // A committee has at least two members, and too few voters may be left to add any.
        match (root.holder_set, self.others(committee).filter(|node| !node.is_out()).count() >= 2) {
            (None, _) => Action::GiveUp,
            (Some(set), true) => Action::Recover(set),
            (Some(_), false) => Action::Restore,
        }
    }
}

impl Action {
    /// Returns a reshare, unless finishing the replacement of the root frees the custodians without one.
    fn reshare(root: &RootFacts, committee: &Committee, lost: BTreeSet<NodeId>, leaving: BTreeSet<NodeId>) -> Self {
        match root.is_replaced && root.purpose == Purpose::Nothing && committee.can_reshare() {
            true => Self::FinishReplacement,
            false => Self::Reshare { lost, leaving },
        }
    }
}

impl Committee {
    /// Returns the committee after the repair of all members that run.
    fn repaired(&self) -> Self {
        let mut repaired = self.clone();
        for member in &mut repaired.members {
            member.hindrance.take_if(|hindrance| !hindrance.is_lasting() && *hindrance != Hindrance::Silent);
        }
        repaired
    }

    /// Returns the custodians whose return would allow a reshare, or at least releases. Those that admins or operators sent away
    /// may have been stolen, so they are included only if the others are too few.
    fn worth_bringing_back(&self) -> BTreeSet<NodeId> {
        let choices: [fn(Hindrance) -> bool; 3] = [
            |hindrance| !hindrance.is_lasting(),
            |hindrance| !matches!(hindrance, Hindrance::Cloned | Hindrance::Displaced),
            |hindrance| hindrance != Hindrance::Cloned,
        ];
        let choices = choices.map(|returns| {
            let nodes = self.nodes(|member| !member.is_lost && member.hindrance.is_some_and(returns));
            let mut after = self.clone();
            after.members.iter_mut().filter(|one| nodes.contains(&one.node)).for_each(|one| one.hindrance = None);
            (nodes, after)
        });
        let resharing = choices.iter().find(|(_, after)| after.can_reshare());
        let opening = || choices.iter().find(|(_, after)| after.spare(Operation::BlindRelease).is_some());
        resharing.or_else(opening).map(|(nodes, _)| nodes.clone()).unwrap_or_default()
    }
}

//! Chooses the next step for a committee that lacks custodians, or has to get others.
//!
//! Steps that can be undone come first: nodes return before they are declared lost, and custodians hand over their shares before
//! admins need recovery holders. [`Step::words`] is the advice, and `keymesh node replace` follows [`Step::action`].

#[cfg(test)]
mod tests;
mod words;

use std::collections::BTreeSet;

use keymesh_wire::ids::{NodeId, RootId, StatementId};

use super::{Committee, Hindrance, Member, Operation, Part, RootFacts, Situation};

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
    /// The root and its recovery holders, if commands have to name them because the tenant has other roots.
    root: Option<RootId>,
    holder_set: Option<StatementId>,
    /// The committee's index, if the root has several.
    place: Option<usize>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// End the hindrances of these custodians. `otherwise` applies if they never return.
    BringBack { nodes: BTreeSet<NodeId>, otherwise: Box<Self> },
    /// Declare the `lost` custodians lost, and give the seats of the `leaving` ones, which include them, to other nodes.
    Reshare { lost: BTreeSet<NodeId>, leaving: BTreeSet<NodeId> },
    /// Move the last keys away from a replaced root, and retire it.
    FinishReplacement,
    /// Move the keys to a new root, because this one is frozen.
    ReplaceRoot,
    /// Let the recovery holders give the root to other nodes of the tenant.
    Recover,
    /// Restore the mesh on new nodes, because no other node could take over in a recovery.
    Restore,
    /// Nothing can move the root any more.
    GiveUp,
}

impl Situation {
    /// Returns the next step towards a goal, or `None` if it is reached.
    pub fn next(&self, goal: Goal<'_>) -> Option<Step> {
        match goal {
            Goal::Repair(operation) => {
                let mut needs = self.needs(operation);
                needs.sort_by_key(super::Need::spare);
                needs.iter().find_map(|need| match need.part {
                    Part::Committee(root, place) => self.step(root, place, &BTreeSet::new()),
                    _ => None,
                })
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
            holder_set: root.holder_set.filter(|_| root.has_others),
            place: (root.committees.len() > 1).then_some(place),
        })
    }

    fn action(&self, root: &RootFacts, committee: &Committee, leaving: &BTreeSet<NodeId>) -> Option<Action> {
        if committee.is_frozen {
            return Some(if root.is_replaced { Action::FinishReplacement } else { Action::ReplaceRoot });
        }
        let leaving = committee.nodes(|member| member.is_out() || leaving.contains(&member.node));
        let ailing = committee.nodes(|member| member.hindrance.is_some() && !leaving.contains(&member.node));
        let reshare = |lost, leaving| match root.is_replaced && committee.can_reshare() {
            true => Action::FinishReplacement,
            false => Action::Reshare { lost, leaving },
        };
        let (returning, otherwise) = if committee.can_reshare() {
            // The new committee keeps those that stay, and enough of its members have to take their shares.
            let is_ready = committee.members.len() - ailing.len() >= committee.quorum().to_open_safely();
            if is_ready && !leaving.is_empty() {
                return Some(reshare(BTreeSet::new(), leaving));
            }
            if ailing.is_empty() {
                return None;
            }
            (ailing.clone(), reshare(BTreeSet::new(), &leaving | &ailing))
        } else {
            let lost = committee.nodes(|member| !member.votes() && !member.is_lost);
            let otherwise = match committee.declaring(&lost).can_reshare() {
                true => reshare(lost, &leaving | &ailing),
                false => self.recovery(root, committee),
            };
            (committee.worth_bringing_back(), otherwise)
        };
        Some(match returning.is_empty() {
            true => otherwise,
            false => Action::BringBack { nodes: returning, otherwise: Box::new(otherwise) },
        })
    }

    fn recovery(&self, root: &RootFacts, committee: &Committee) -> Action {
        let is_custodian = |node: &Member| committee.members.iter().any(|member| member.node == node.node);
        match (root.holders, self.nodes().any(|node| !node.is_out() && !is_custodian(node))) {
            (None, _) => Action::GiveUp,
            (Some(_), true) => Action::Recover,
            (Some(_), false) => Action::Restore,
        }
    }
}

impl Committee {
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

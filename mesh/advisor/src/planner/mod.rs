//! Plans a mesh: its nodes, committees and thresholds, from what its operators want.
//!
//! [`Plan::of`] returns the smallest mesh that fulfils the [`Answers`], or the nearest wishes that are possible. All numbers
//! follow from the rules that nodes apply to a real mesh: no provider may open the root alone ([`keymesh_mesh::state::layout`])
//! unless it is the only one, and each [`Operation`](crate::situation::Operation) needs its quorum. Equal answers always give the same plan.
//!
//! The commands that build the mesh are in the command line, and `keymesh-testnet up --plan` starts it.

mod answers;
mod comparison;
mod existing;
mod failures;
mod layout;
mod progress;
mod requirements;
mod successors;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;

use keymesh_mesh::state::layout::lone_provider;
use keymesh_wire::body::{CommitteeSpec, Placement, RootSpec};
use keymesh_wire::ids::NodeId;
use keymesh_wire::quorum::Quorum;
use serde::Serialize;

pub(crate) use answers::FailureDomain;
pub use answers::{AnswerError, Answers, Hardware};
pub use comparison::LayoutChange;
pub use existing::committee_among;
pub use failures::{BreakingPoint, Failure};
use layout::{Choice, Power, Zone};
pub use progress::{Milestone, SetUpStep, Stage};
pub use requirements::{Distance, NodeSize, RoundTrip};
pub use successors::Handover;

/// A mesh that fulfils the wishes of its operators.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Plan {
    pub answers: Answers,
    /// The nodes, ordered by zone. Every zone has at least one.
    pub nodes: Vec<PlannedNode>,
    /// The committees of the root. All of them are needed to open it.
    pub committees: Vec<PlannedCommittee>,
    /// The provider that has all nodes, so that the admins have to accept that it could open the root alone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accepted_provider: Option<String>,
}

/// A node to start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PlannedNode {
    pub name: String,
    /// Its zone, as `provider/zone`.
    pub zone: String,
    pub provider: String,
    /// True if the hardware belongs to the tenant.
    pub own: bool,
    /// True if it holds a share of the root. Other nodes only serve the machines near them.
    pub custodian: bool,
}

/// A committee of the root.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PlannedCommittee {
    /// The custodians, in the order of their shares.
    pub nodes: Vec<String>,
    /// The number of custodians that have to act.
    pub threshold: u8,
    /// The number of custodians that may be dishonest.
    pub faults: u32,
}

/// The reason why there is no plan.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    #[error(transparent)]
    Answer(#[from] AnswerError),
    /// No mesh in these zones survives the wanted failures.
    #[error("`{field}`: {problem}; the nearest possible plan has {}", differences(.wanted, .nearest))]
    Impossible {
        /// The field of [`Answers`] with the wish.
        field: &'static str,
        problem: String,
        wanted: Box<Answers>,
        /// The same answers with wishes that are possible.
        nearest: Box<Answers>,
    },
}

impl Plan {
    /// Plans the smallest mesh that fulfils the answers.
    ///
    /// # Errors
    /// [`PlanError::Answer`] for invalid answers, and [`PlanError::Impossible`] with the nearest wishes that are possible.
    pub fn of(answers: &Answers) -> Result<Self, PlanError> {
        answers.check()?;
        Self::fulfil(answers).ok_or_else(|| PlanError::impossible(answers))
    }

    /// Returns the name of a node's machine in the DNS.
    pub fn host(&self, node: &PlannedNode) -> String {
        format!("{}.{}", node.name, self.answers.domain)
    }

    /// Returns the plan for valid answers, or `None` if their wishes are impossible.
    fn fulfil(answers: &Answers) -> Option<Self> {
        let committees = answers.committees();
        let power = if committees.len() == 1 { Power::Alone } else { Power::WithOthers };
        let accepted_provider = answers.only_provider().map(str::to_owned);
        let mut plan = Self { answers: answers.clone(), nodes: Vec::new(), committees: Vec::new(), accepted_provider };
        for zones in committees {
            let choice = layout::choose(&zones, power, answers)?;
            plan.add_committee(&zones, &choice);
        }
        let (root, placed) = plan.root();
        let accepted = plan.accepted_provider.iter().cloned().collect();
        assert!(lone_provider(&root, &placed, &accepted).is_none(), "nodes would refuse this plan: {plan:?}");
        Some(plan)
    }

    /// Adds the nodes of these zones, and a committee of those that are chosen.
    fn add_committee(&mut self, zones: &[Zone], choice: &Choice) {
        let mut numbers: BTreeMap<&str, usize> = BTreeMap::new();
        let mut custodians = Vec::new();
        for (zone, count) in zones.iter().zip(&choice.custodians) {
            for place in 0..(*count).max(1) {
                let number = numbers.entry(&zone.provider).or_default();
                *number += 1;
                let node = PlannedNode {
                    name: format!("{}-{number}", zone.provider),
                    zone: zone.name.clone(),
                    provider: zone.provider.clone(),
                    own: zone.own,
                    custodian: place < *count,
                };
                custodians.extend(node.custodian.then(|| node.name.clone()));
                self.nodes.push(node);
            }
        }
        self.committees.push(PlannedCommittee {
            nodes: custodians,
            threshold: choice.threshold,
            faults: self.answers.dishonest_nodes,
        });
    }

    /// Returns the root as admins will propose it, and the places of the nodes.
    fn root(&self) -> (RootSpec, BTreeMap<NodeId, Placement>) {
        let ids: BTreeMap<&str, NodeId> = (0..)
            .zip(&self.nodes)
            .map(|(number, node)| (node.name.as_str(), NodeId::from_bytes([number; 32])))
            .collect();
        let committee = |committee: &PlannedCommittee| CommitteeSpec {
            members: committee.nodes.iter().map(|name| ids[name.as_str()]).collect(),
            threshold: committee.threshold,
            faults: u8::try_from(committee.faults).unwrap_or(u8::MAX),
        };
        let placement = |node: &PlannedNode| Placement {
            node: ids[node.name.as_str()],
            sealing: [0; 32],
            zone: node.zone.clone(),
            provider: node.provider.clone(),
            lessee: true,
            own: node.own,
        };
        let placed = self.nodes.iter().map(placement).map(|placed| (placed.node, placed)).collect();
        (RootSpec::from(self.committees.iter().map(committee).collect::<Vec<_>>()), placed)
    }
}

impl PlannedCommittee {
    /// Returns how many of its custodians are enough for each purpose.
    pub fn quorum(&self) -> Quorum {
        layout::quorum(self.nodes.len(), self.threshold, self.faults)
    }
}

impl fmt::Display for PlannedCommittee {
    /// Writes the committee as `keymesh root create --committee` reads it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}, faults {}", self.threshold, self.nodes.join(" "), self.faults)
    }
}

impl PlanError {
    fn impossible(answers: &Answers) -> Self {
        let least = || Answers {
            releases_survive: FailureDomain::Node,
            changes_survive: FailureDomain::Node,
            dishonest_nodes: 0,
            ..answers.clone()
        };
        let nearest = nearest(answers, &[]).unwrap_or_else(least);
        let (field, problem) = if nearest.changes_survive < answers.changes_survive {
            let lost = answers.changes_survive;
            ("changes_survive", format!("in these zones, changes cannot survive the loss of any one {lost}"))
        } else if nearest.releases_survive < answers.releases_survive {
            let lost = answers.releases_survive;
            ("releases_survive", format!("in these zones, key releases cannot survive the loss of any one {lost}"))
        } else {
            let number = answers.dishonest_nodes;
            (
                "dishonest_nodes",
                format!("in these zones, no mesh with this many ({number}) survives the wanted failures"),
            )
        };
        Self::Impossible { field, problem, wanted: Box::new(answers.clone()), nearest: Box::new(nearest) }
    }
}

impl Answers {
    /// Lowers the suggested answers as far as those in the `given` fields require it. If that does not help, the wishes stay
    /// as they are.
    pub fn adapted(mut self, given: &[&str]) -> Self {
        if !given.contains(&"approvals") {
            self.approvals = self.approvals.min(self.admins).max(1);
        }
        self.check().ok().and_then(|()| nearest(&self, given)).unwrap_or(self)
    }
}

/// Returns the answers with the fewest changes of their wishes that make a plan possible. The `fixed` fields do not change.
fn nearest(answers: &Answers, fixed: &[&str]) -> Option<Answers> {
    let domains = |most: FailureDomain| FailureDomain::ALL.into_iter().rev().filter(move |domain| *domain <= most);
    let steps = |wanted: FailureDomain, other: FailureDomain| wanted as usize - other as usize;
    let mut others = Vec::new();
    for releases_survive in domains(answers.releases_survive) {
        for changes_survive in domains(answers.changes_survive) {
            for dishonest_nodes in (0..=answers.dishonest_nodes).rev() {
                let releases = steps(answers.releases_survive, releases_survive);
                let changes = steps(answers.changes_survive, changes_survive);
                let dishonest = answers.dishonest_nodes - dishonest_nodes;
                let changed = [
                    ("releases_survive", releases),
                    ("changes_survive", changes),
                    ("dishonest_nodes", dishonest as usize),
                ];
                if changed.iter().any(|(field, steps)| *steps > 0 && fixed.contains(field)) {
                    continue;
                }
                let distance = releases + changes + dishonest as usize;
                let other = Answers { releases_survive, changes_survive, dishonest_nodes, ..answers.clone() };
                // Of equally distant wishes, prefer to keep those about releases.
                others.push(((distance, releases, dishonest), other));
            }
        }
    }
    others.sort_by_key(|(distance, _)| *distance);
    others.into_iter().map(|(_, other)| other).find(|other| Plan::fulfil(other).is_some())
}

/// Describes the wishes that differ, as lines in a file of answers.
fn differences(wanted: &Answers, nearest: &Answers) -> String {
    let differs = [
        (wanted.releases_survive != nearest.releases_survive)
            .then(|| format!("`releases_survive = \"{}\"`", nearest.releases_survive)),
        (wanted.changes_survive != nearest.changes_survive)
            .then(|| format!("`changes_survive = \"{}\"`", nearest.changes_survive)),
        (wanted.dishonest_nodes != nearest.dishonest_nodes)
            .then(|| format!("`dishonest_nodes = {}`", nearest.dishonest_nodes)),
    ];
    differs.into_iter().flatten().collect::<Vec<_>>().join(" and ")
}

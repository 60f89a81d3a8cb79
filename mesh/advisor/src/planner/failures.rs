//! Which failures a planned mesh survives, by the rules that its nodes will apply.

use std::collections::BTreeSet;

use keymesh_wire::quorum::Quorum;
use serde::Serialize;

use super::{Plan, PlannedCommittee, PlannedNode};

/// Something that needs custodians.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Operation {
    /// A node without a lease releases a key of a leased keyring. Nodes with a lease need no custodians until it ends.
    LeasedRelease,
    /// A key of a quorum keyring is released, which no node can read.
    BlindRelease,
    /// A new machine enrols.
    Enrolment,
    /// A right is granted, which takes effect in a block.
    RightsChange,
    /// The shares of the root move to other nodes.
    ShareChange,
    /// A revocation takes effect everywhere.
    Revocation,
}

impl Operation {
    pub const ALL: [Self; 6] = [
        Self::LeasedRelease,
        Self::BlindRelease,
        Self::Enrolment,
        Self::RightsChange,
        Self::ShareChange,
        Self::Revocation,
    ];
}

/// The failures that an operation survives.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Tolerance {
    pub operation: Operation,
    /// The number of nodes that can fail together, whichever they are.
    pub nodes: usize,
    /// The zones whose loss stops the operation.
    pub stopped_by_zones: Vec<String>,
    /// The providers whose loss stops the operation.
    pub stopped_by_providers: Vec<String>,
}

/// Nodes that fail together.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Failure {
    /// The failed part of the mesh, such as `zone aws/eu-west-1a`.
    pub what: String,
    pub nodes: Vec<String>,
}

/// The smallest failure that stops key releases.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct BreakingPoint {
    /// Nodes without which keys are still released.
    pub survived: Vec<String>,
    /// The node whose loss in addition to these stops releases.
    pub one_more: String,
}

/// Returns the number of a committee's members that an operation needs.
pub(super) fn needed(operation: Operation, quorum: Quorum) -> usize {
    match operation {
        Operation::LeasedRelease | Operation::BlindRelease => quorum.to_open(),
        Operation::Enrolment => quorum.to_enrol(),
        Operation::RightsChange | Operation::ShareChange => quorum.to_agree(),
        Operation::Revocation => quorum.to_deny(),
    }
}

impl PlannedCommittee {
    /// Returns the number of members without which an operation still works.
    fn spare(&self, operation: Operation) -> usize {
        self.nodes.len().saturating_sub(needed(operation, self.quorum()))
    }
}

impl Plan {
    /// Returns true if an operation works while the nodes with these names are down.
    pub fn works(&self, operation: Operation, down: &BTreeSet<&str>) -> bool {
        let has_enough = |committee: &PlannedCommittee| {
            committee.nodes.iter().filter(|node| down.contains(node.as_str())).count() <= committee.spare(operation)
        };
        match operation {
            // One committee that knows of it is enough, because nothing opens without it.
            Operation::Revocation => self.committees.iter().any(has_enough),
            Operation::LeasedRelease
            | Operation::BlindRelease
            | Operation::Enrolment
            | Operation::RightsChange
            | Operation::ShareChange => self.committees.iter().all(has_enough),
        }
    }

    /// Returns the failures that each operation survives.
    pub fn tolerances(&self) -> Vec<Tolerance> {
        Operation::ALL.into_iter().map(|operation| self.tolerance(operation)).collect()
    }

    pub(super) fn tolerance(&self, operation: Operation) -> Tolerance {
        let spare = self.committees.iter().map(|committee| committee.spare(operation));
        let nodes = match operation {
            // Each committee has to lose one more than it can spare.
            Operation::Revocation => spare.map(|spare| spare + 1).sum::<usize>().saturating_sub(1),
            Operation::LeasedRelease
            | Operation::BlindRelease
            | Operation::Enrolment
            | Operation::RightsChange
            | Operation::ShareChange => spare.min().unwrap_or_default(),
        };
        let stopped_by = |part: fn(&PlannedNode) -> &str| -> Vec<String> {
            let stops = |name: &&str| !self.works(operation, &self.names_in(part, name));
            self.parts(part).into_iter().filter(stops).map(str::to_owned).collect()
        };
        Tolerance {
            operation,
            nodes,
            stopped_by_zones: stopped_by(|node| &node.zone),
            stopped_by_providers: stopped_by(|node| &node.provider),
        }
    }

    /// Returns all failures of zones and providers that key releases survive, and last the nodes of the breaking point.
    pub fn survived_failures(&self) -> Vec<Failure> {
        type Part = fn(&PlannedNode) -> &str;
        let parts: [(&str, Part); 2] = [("zone", |node| &node.zone), ("provider", |node| &node.provider)];
        let mut survived = Vec::new();
        for (kind, part) in parts {
            for name in self.parts(part) {
                let nodes = self.names_in(part, name);
                if self.works(Operation::BlindRelease, &nodes) {
                    let nodes = nodes.into_iter().map(str::to_owned).collect();
                    survived.push(Failure { what: format!("{kind} {name}"), nodes });
                }
            }
        }
        let nodes = self.breaking_point().survived;
        survived.push(Failure { what: "as many nodes as can fail".to_owned(), nodes });
        survived
    }

    /// Returns the smallest failure that stops key releases: in the committee that can spare the fewest custodians.
    pub fn breaking_point(&self) -> BreakingPoint {
        let weakest = self.committees.iter().min_by_key(|committee| committee.spare(Operation::BlindRelease));
        let weakest = weakest.expect("a plan has a committee");
        let (survived, others) = weakest.nodes.split_at(weakest.spare(Operation::BlindRelease));
        BreakingPoint { survived: survived.to_vec(), one_more: others[0].clone() }
    }

    /// Returns the names of all zones or providers, in the order of the nodes.
    fn parts(&self, part: fn(&PlannedNode) -> &str) -> Vec<&str> {
        let mut names: Vec<&str> = Vec::new();
        for name in self.nodes.iter().map(part) {
            if !names.contains(&name) {
                names.push(name);
            }
        }
        names
    }

    fn names_in(&self, part: fn(&PlannedNode) -> &str, name: &str) -> BTreeSet<&str> {
        self.nodes.iter().filter(|node| part(node) == name).map(|node| node.name.as_str()).collect()
    }
}

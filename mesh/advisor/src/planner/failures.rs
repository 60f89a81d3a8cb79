//! Which failures a planned mesh survives, by the rules that its nodes will apply.

use std::collections::BTreeSet;

use keymesh_wire::ids::NodeId;
use serde::Serialize;

use super::{Plan, PlannedNode};
use crate::situation::{Committee, Member, Operation, Situation, Tolerance};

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

impl Plan {
    /// Returns the situation of the planned mesh, while all nodes run.
    pub fn situation(&self) -> Situation {
        let (root, placed) = self.root();
        let member = |node: &NodeId| {
            Member::new(*node, self.nodes[usize::from(node.as_bytes()[0])].name.clone(), placed.get(node))
        };
        Situation::of_layout(&Vec::from_iter(root.committees.iter().map(|spec| Committee::of(spec, member))))
    }

    /// Returns the failures that each operation survives.
    pub fn tolerances(&self) -> Vec<Tolerance> {
        let situation = self.situation();
        Operation::OF_LAYOUT.map(|operation| situation.tolerance(operation)).into()
    }

    /// Returns all failures of zones and providers that key releases survive, and last the nodes of the breaking point.
    pub fn survived_failures(&self) -> Vec<Failure> {
        type Part = fn(&PlannedNode) -> &str;
        let parts: [(&str, Part); 2] = [("zone", |node| &node.zone), ("provider", |node| &node.provider)];
        let (situation, mut survived) = (self.situation(), Vec::new());
        for (kind, part) in parts {
            for name in self.parts(part) {
                let nodes = self.names_in(part, name);
                if situation.without(|node| nodes.contains(&*node.name)).shortfall(Operation::BlindRelease).is_none() {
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
        let situation = self.situation();
        let spare = |committee: &Committee| committee.margins().releases;
        let weakest = situation.committees().min_by_key(|committee| spare(committee)).expect("a plan has a committee");
        let mut survived = weakest.names();
        let one_more = survived.split_off(spare(weakest)).swap_remove(0);
        BreakingPoint { survived, one_more }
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

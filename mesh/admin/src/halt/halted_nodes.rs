//! The nodes that have a halt. The command asks each of them, because a node that lacks the halt may release keys.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use keymesh_client::error::ClientError;
use keymesh_wire::api::{HaltStatus, Status};
use keymesh_wire::body::Scope;
use keymesh_wire::ids::{DocumentId, NodeId, StatementId};

use crate::error::{AdminError, without_address};
use crate::session::connect;
use crate::session::env::{Door, Env};
use crate::session::vouching::nodes_to_vouch;
use crate::text::format::list_words;
use crate::text::names::Names;

/// Time in which all connected nodes should have a halt.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Time between two queries.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The answer of a node.
pub type Answer = (Door, Result<Status, ClientError>);

/// A halt to look for.
#[derive(Debug, Clone, Copy)]
pub struct Halted {
    pub document: DocumentId,
    pub scope: Scope,
    pub statement: StatementId,
}

impl Halted {
    /// Returns the halt as a node has it: this one, or one of the same scope without an end.
    fn at(&self, status: &Status) -> Option<HaltStatus> {
        let held = status.documents.iter().find(|held| held.document == self.document)?;
        let is_it =
            |halt: &&HaltStatus| halt.scope == self.scope && (halt.statement == self.statement || halt.until.is_none());
        held.halts.iter().find(is_it).copied()
    }
}

/// The nodes that have a halt, and those that lack it.
#[derive(Debug, Default)]
pub(crate) struct HaltedNodes {
    pub reached: BTreeSet<NodeId>,
    /// The other nodes, and why.
    pub missing: BTreeMap<NodeId, String>,
    /// True if f + 1 nodes report that the halt has no end.
    pub is_lasting: bool,
    /// The nodes that report this.
    without_end: BTreeSet<NodeId>,
    /// The missing nodes that answer.
    lacking: BTreeSet<NodeId>,
}

impl HaltedNodes {
    /// Queries the nodes until all that answer have the halt and its term is clear, for at most [`TIMEOUT`].
    pub fn wait(env: &Env, doors: &[Door], nodes: &BTreeSet<NodeId>, halt: Halted) -> Result<Self, AdminError> {
        let (mesh, until) = (env.mesh()?, env.platform.instant() + TIMEOUT);
        loop {
            let found = Self::new(nodes, halt, &connect::statuses(env, doors, mesh));
            let is_clear = found.is_lasting || found.without_end.is_empty() || found.without_end == found.reached;
            if (found.lacking.is_empty() && is_clear) || env.platform.instant() >= until {
                return Ok(found);
            }
            env.platform.sleep(POLL_INTERVAL);
        }
    }

    /// Determines which of the `nodes` have a halt, from their answers.
    pub fn new(nodes: &BTreeSet<NodeId>, halt: Halted, answers: &[Answer]) -> Self {
        let mut found = Self::default();
        let answered = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok());
        for status in answered.filter(|status| nodes.contains(&status.node)) {
            if let Some(known) = halt.at(status) {
                found.reached.insert(status.node);
                found.without_end.extend(known.until.is_none().then_some(status.node));
            } else {
                found.lacking.insert(status.node);
                found.missing.insert(status.node, "it does not have the halt yet".to_owned());
            }
        }
        found.is_lasting = found.without_end.len() >= nodes_to_vouch(nodes.len());
        for node in nodes.iter().filter(|node| !found.reached.contains(*node)) {
            let error = answers.iter().find_map(|(door, answer)| match answer {
                Err(error) if door.node == Some(*node) => Some(without_address(error)),
                _ => None,
            });
            let why = error.unwrap_or_else(|| "its address is unknown".to_owned());
            found.missing.entry(*node).or_insert(why);
        }
        found
    }

    /// Adds custodians that do not answer this command, but have told other nodes that they stored the halt.
    pub(crate) fn add_witnesses(&mut self, witnesses: &BTreeSet<NodeId>) {
        for node in witnesses.difference(&self.lacking) {
            if self.missing.remove(node).is_some() {
                self.reached.insert(*node);
            }
        }
    }

    /// Returns a line for the report if some nodes say that the halt has no end, but too few to rely on it.
    pub(crate) fn unconfirmed_term(&self, names: &Names) -> Option<String> {
        let nodes = list_words(&names.sorted(&self.without_end));
        (!self.is_lasting && !self.without_end.is_empty()).then(|| {
            format!("  NOTE: according to {nodes}, it already stays until it is lifted, but too few nodes confirm that")
        })
    }

    /// Returns the names of the nodes that lack the halt, and why.
    pub(crate) fn missing_by_name(&self, names: &Names) -> BTreeMap<String, String> {
        self.missing.iter().map(|(node, why)| (names.name(node), why.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use keymesh_snapshots::assert_snapshot;
    use keymesh_wire::time::WallTime;

    use super::*;
    use crate::testing::reports::answering;

    const SCOPE: Scope = Scope::Tenant;

    fn statement(number: u8) -> StatementId {
        StatementId::from_bytes([number; 32])
    }

    /// Returns the answer of a node with this halt.
    fn answer(number: u8, halt: Option<(StatementId, Option<WallTime>)>) -> Answer {
        let mut status = answering(number, "aa", vec![]).status().expect("it answers").clone();
        status.documents[0].halts =
            halt.into_iter().map(|(statement, until)| HaltStatus { scope: SCOPE, statement, until }).collect();
        let address = ([127, 0, 0, number], 7401).into();
        (Door { address, node: Some(status.node), name: format!("n{number}") }, Ok(status))
    }

    #[test]
    fn a_node_has_a_halt_if_it_has_this_one_or_one_without_an_end() {
        let end = Some(WallTime(5));
        let mut answers = vec![answer(1, Some((statement(5), end))), answer(2, Some((statement(6), end)))];
        let nodes = (1..=3).map(|number| NodeId::from_bytes([number; 32])).collect();
        let document = answers[0].1.as_ref().expect("a status").documents[0].document;
        let halt = Halted { document, scope: SCOPE, statement: statement(5) };
        let found = HaltedNodes::new(&nodes, halt, &answers);
        assert_eq!((found.reached.len(), found.is_lasting, found.lacking.len()), (1, false, 1));
        let why: Vec<&str> = found.missing.values().map(String::as_str).collect();
        assert_snapshot!("nodes-without-a-halt", why.join("\n"));

        answers[1] = answer(2, Some((statement(6), None)));
        let found = HaltedNodes::new(&nodes, halt, &answers);
        assert_eq!((found.reached.len(), found.lacking.len()), (2, 0));
    }

    #[test]
    fn one_node_cannot_call_a_halt_permanent_unless_there_is_no_other() {
        let (ending, lasting) = (Some((statement(5), Some(WallTime(5)))), Some((statement(5), None)));
        let term = |nodes: u8, answers: &[Answer]| {
            let document = answers[0].1.as_ref().expect("a status").documents[0].document;
            let nodes = (1..=nodes).map(|number| NodeId::from_bytes([number; 32])).collect();
            let found = HaltedNodes::new(&nodes, Halted { document, scope: SCOPE, statement: statement(5) }, answers);
            assert!(found.reached.contains(&NodeId::from_bytes([1; 32])));
            (found.is_lasting, found.unconfirmed_term(&Names::default()).is_some())
        };
        assert_eq!(term(3, &[answer(1, lasting), answer(2, ending)]), (false, true));
        assert_eq!(term(3, &[answer(1, lasting), answer(1, lasting)]), (false, true), "two doors of one node");
        assert_eq!(term(3, &[answer(1, ending)]), (false, false));
        assert_eq!(term(3, &[answer(1, lasting), answer(2, lasting)]), (true, false));
        assert_eq!(term(1, &[answer(1, lasting)]), (true, false));
    }

    #[test]
    fn a_witness_that_does_not_answer_has_the_halt() {
        let answers = [answer(1, Some((statement(5), None))), answer(2, None)];
        let nodes: BTreeSet<NodeId> = (1..=4).map(|number| NodeId::from_bytes([number; 32])).collect();
        let document = answers[0].1.as_ref().expect("a status").documents[0].document;
        let mut found = HaltedNodes::new(&nodes, Halted { document, scope: SCOPE, statement: statement(5) }, &answers);
        assert_eq!((found.reached.len(), found.missing.len()), (1, 3));
        found.add_witnesses(&(2..=3).map(|number| NodeId::from_bytes([number; 32])).collect());
        let missing: Vec<NodeId> = found.missing.into_keys().collect();
        assert_eq!(
            missing,
            [NodeId::from_bytes([2; 32]), NodeId::from_bytes([4; 32])],
            "the second one answers without it"
        );
        assert_eq!(found.reached.len(), 2);
    }
}

//! Waits until a change has reached the nodes, so that the next command can use it, whichever node it asks.
//!
//! Gossip delivers the change; this module only asks. It waits for nodes that are connected to one with the change, so
//! neither a partition nor a stopped node delays a command.

use std::collections::BTreeSet;
use std::time::Duration;

use keymesh_client::error::ClientError;
use keymesh_wire::entries::{Stage, StatementProgress};
use keymesh_wire::ids::{DocumentId, MeshId, NodeId, StatementId};

use super::connect;
use super::env::{Door, Env};

/// The time after which a command no longer waits for a node that answers but is behind.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The time for one node's answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The statements of a change, each with the stage that it has to reach.
#[derive(Debug)]
pub(crate) struct AwaitedChange {
    pub document: DocumentId,
    pub statements: Vec<(StatementId, Stage)>,
}

/// One node's answer about a whole change.
#[derive(Debug, Clone)]
struct Answer {
    has_change: bool,
    connected: Vec<NodeId>,
}

impl AwaitedChange {
    /// Waits for the nodes that `accepted` the change and for the `others`. Returns those that are still behind.
    pub fn wait(&self, env: &Env, accepted: Vec<Door>, others: Vec<Door>) -> Vec<Door> {
        let Some(mesh) = env.mesh().ok().filter(|_| !self.statements.is_empty()) else { return Vec::new() };
        let until = env.platform.instant() + TIMEOUT;
        let ask = |doors: &[Door]| {
            let answers = connect::query_all(env, doors, |door| self.ask(env, mesh, door));
            answers.into_iter().filter_map(|(door, answer)| Some((door, answer.ok()?))).collect()
        };
        let mut pause = Duration::from_millis(5);
        let is_patient = || {
            env.platform.sleep(pause);
            pause = (pause * 2).min(Duration::from_millis(200));
            env.platform.instant() < until
        };
        follow(accepted, others, ask, is_patient)
    }

    fn ask(&self, env: &Env, mesh: MeshId, door: &Door) -> Result<Answer, ClientError> {
        let mut client = connect::open_within(env, door, mesh, ANSWER_TIMEOUT)?;
        let mut answer = Answer { has_change: true, connected: Vec::new() };
        for (statement, stage) in &self.statements {
            let path = format!("/v1/documents/{}/statements/{statement}", self.document);
            let progress: StatementProgress = client.get_json(&path)?;
            answer = Answer { has_change: progress.stage >= *stage, connected: progress.connected };
            if !answer.has_change {
                break;
            }
        }
        Ok(answer)
    }
}

/// Asks in rounds until every node that the change can reach has it. `ask` leaves out nodes that do not answer.
fn follow(
    mut asked: Vec<Door>,
    mut others: Vec<Door>,
    mut ask: impl FnMut(&[Door]) -> Vec<(Door, Answer)>,
    mut is_patient: impl FnMut() -> bool,
) -> Vec<Door> {
    // The peers of nodes that have the change, once there is such a node.
    let mut reached: Option<BTreeSet<NodeId>> = None;
    loop {
        let (mut behind, mut near) = (Vec::new(), BTreeSet::new());
        for (door, Answer { has_change, connected }) in ask(&asked) {
            if has_change {
                reached.get_or_insert_default().extend(connected);
            } else {
                near.extend(connected.into_iter().chain(door.node));
                behind.push(door);
            }
        }
        let is_reached = |door: &Door| door.node.is_some_and(|node| reached.as_ref().unwrap_or(&near).contains(&node));
        let awaited: Vec<Door> = behind.iter().filter(|door| is_reached(door)).cloned().collect();
        (asked, others) = behind.into_iter().chain(others).partition(is_reached);
        if asked.is_empty() || (!awaited.is_empty() && !is_patient()) {
            return awaited;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: u8) -> NodeId {
        NodeId::from_bytes([number; 32])
    }

    /// Follows a change that node 0 accepted. Each node has it from the given round on, and is connected to its `side`.
    /// Returns the number of rounds, and the nodes that are still behind after at most ten pauses.
    fn followed(nodes: &[(u32, char)]) -> (u32, Vec<String>) {
        let door = |number: u8| Door {
            address: ([127, 0, 0, 1], number.into()).into(),
            node: Some(node(number)),
            name: number.to_string(),
        };
        let (mut round, mut pauses) = (0, 0..10);
        let ask = |doors: &[Door]| {
            round += 1;
            let answer = |door: &Door| {
                let (since, side) = nodes[usize::from(door.address.port())];
                let connected = (0..).zip(nodes).filter(|(_, (_, other))| *other == side).map(|(at, _)| node(at));
                (door.clone(), Answer { has_change: round >= since, connected: connected.collect() })
            };
            doors.iter().map(answer).collect()
        };
        let others = (1..).zip(&nodes[1..]).map(|(number, _)| door(number)).collect();
        let behind = follow(vec![door(0)], others, ask, || pauses.next().is_some());
        (round, behind.into_iter().map(|door| door.name).collect())
    }

    #[test]
    fn a_command_waits_for_the_slowest_connected_node() {
        assert_eq!(followed(&[(1, 'a'), (1, 'a'), (1, 'a')]), (2, vec![]));
        assert_eq!(followed(&[(1, 'a'), (2, 'a'), (6, 'a')]), (6, vec![]));
        assert_eq!(followed(&[(4, 'a'), (1, 'a'), (1, 'a')]), (4, vec![]), "the first node gets the block last");
    }

    #[test]
    fn the_other_side_of_a_partition_is_not_awaited() {
        assert_eq!(followed(&[(1, 'a'), (1, 'a'), (u32::MAX, 'b')]), (2, vec![]));
    }

    #[test]
    fn a_node_that_stays_behind_is_named() {
        assert_eq!(followed(&[(1, 'a'), (1, 'a'), (u32::MAX, 'a')]).1, ["2"]);
    }
}

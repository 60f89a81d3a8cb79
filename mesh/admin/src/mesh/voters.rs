//! The nodes that vote on changes of the mesh.
//!
//! Operators, nodes and the list of voters change only once enough voters confirm it. Which tenants exist and who may do
//! what there is decided by the nodes of each tenant.

use std::collections::BTreeSet;

use keymesh_mesh::state::{Document, MeshState};
use keymesh_wire::body::{Body, NodeCard};
use keymesh_wire::ids::{MeshId, NodeId};
use keymesh_wire::limits;
use serde::Serialize;

use crate::error::AdminError;
use crate::plan::{Draft, Plan};
use crate::session::change_set::ChangeSet;
use crate::session::connect::{self, FetchedDocument};
use crate::session::env::{Door, Env};
use crate::session::{names, presence};
use crate::text::Render;
use crate::text::format::{count, list_words};
use crate::text::names::Names;
use crate::text::table::Table;
use crate::text::view::View;

const MIN_VOTERS_TO_SPARE_ONE: usize = 3;

/// Shows the voters, and which of them answer.
pub fn list(env: &Env) -> Result<VoterList, AdminError> {
    let held = env.mesh_document()?;
    Ok(VoterList::of(held, &answering(env, held)?))
}

/// Proposes that only these nodes vote. Without any, proposes that the mesh chooses them.
pub fn propose(env: &Env, nodes: &[String]) -> Result<Plan, AdminError> {
    let mut changes = ChangeSet::on_mesh(env)?;
    let cards: Vec<NodeCard> = names::nodes(changes.held.mesh(), nodes)?.into_iter().cloned().collect();
    if cards.len() > limits::VOTERS {
        return Err(AdminError::usage(format!("at most {} nodes can vote; you named {}", limits::VOTERS, cards.len())));
    }
    let there = answering(env, &changes.held)?;
    let silent: Vec<String> =
        cards.iter().filter(|card| !there.contains(&card.node)).map(|card| card.name.clone()).collect();
    if !silent.is_empty() {
        return Err(AdminError::usage(format!(
            "{} {} not answer; only running nodes can vote",
            list_words(&silent),
            if silent.len() == 1 { "does" } else { "do" }
        )));
    }
    // In a fixed order, so that equal proposals of several operators are equal.
    let voters: BTreeSet<NodeId> = cards.iter().map(|card| card.node).collect();
    let voters: Vec<NodeId> = voters.into_iter().collect();
    changes.add(env, &Body::NameVoters(voters.clone()))?;
    Ok(Draft::of(env, changes).then(move |env, changes| {
        let sent = changes.send_everything(env)?;
        let verb = if sent.is_effective() { "now" } else { "proposed:" };
        let names: Vec<String> = cards.iter().map(|card| card.name.clone()).collect();
        let what = match names.len() {
            0 => format!("{verb} the mesh chooses who votes on its changes"),
            1 => format!("{verb} only {} votes on changes of the mesh", names[0]),
            _ => format!("{verb} {} vote on changes of the mesh", list_words(&names)),
        };
        let warning = (1..MIN_VOTERS_TO_SPARE_ONE)
            .contains(&names.len())
            .then_some("WARNING: if one of fewer than three voters fails, the mesh cannot be changed until it is back");
        Ok(sent.outcome(what).notes(warning).facts(NamedVoters { voters }))
    }))
}

/// What `keymesh mesh voters` adds to the JSON of its statements.
#[derive(Debug, Serialize)]
struct NamedVoters {
    /// Empty if the mesh chooses them.
    voters: Vec<NodeId>,
}

/// Proposes to declare voters permanently lost.
pub fn declare_lost(env: &Env, nodes: &[String]) -> Result<Plan, AdminError> {
    let mut changes = ChangeSet::on_mesh(env)?;
    let mesh = changes.held.mesh().with_former_nodes();
    let cards: Vec<NodeCard> = names::nodes(&mesh, nodes)?.into_iter().cloned().collect();
    let lost: BTreeSet<NodeId> = cards.iter().map(|card| card.node).collect();
    let running = presence::running(env, &changes.held, &lost)?;
    for card in &cards {
        let name = &card.name;
        if !mesh.voters.contains(&card.node) {
            let others = if cards.len() > 1 { "nothing was declared; repeat the command without it. To" } else { "to" };
            return Err(AdminError::usage(format!("{name} does not vote, so no change waits for it"))
                .hint(format!("{others} remove it, run: keymesh node remove {name}")));
        }
        if let Some(reason) = running.get(&card.node) {
            return Err(AdminError::usage(format!(
                "{reason}, so it is not lost. To let other nodes vote, run `keymesh mesh voters`"
            )));
        }
    }
    let names: Vec<String> = cards.iter().map(|card| card.name.clone()).collect();
    let warning = "This must be true: if one of them still runs somewhere, two groups of nodes can make different \
                   decisions, and one group has to be set up again.";
    let impact = vec![format!("declare {} permanently lost", list_words(&names)), warning.to_owned()];
    let lost: Vec<NodeId> = lost.into_iter().collect();
    changes.add(env, &Body::DeclareLost(lost.clone()))?;
    Ok(Draft::of(env, changes).warn(impact).then(move |env, changes| {
        let sent = changes.send_everything(env)?;
        let verb = if sent.is_effective() { "declared" } else { "proposed to declare" };
        let what = format!(
            "{verb} {} lost. {warning}\nThen remove them from the mesh: keymesh node remove",
            list_words(&names)
        );
        Ok(sent.outcome(what).facts(LostVoters { lost }))
    }))
}

/// What `keymesh mesh lost` adds to the JSON of its statements.
#[derive(Debug, Serialize)]
struct LostVoters {
    lost: Vec<NodeId>,
}

/// Returns the nodes that answer at any of their addresses.
fn answering(env: &Env, held: &FetchedDocument) -> Result<BTreeSet<NodeId>, AdminError> {
    let mesh = env.mesh()?;
    let former = held.mesh().former.values().flat_map(connect::doors_of);
    let doors: Vec<Door> = connect::every_door(env, &held.document).into_iter().chain(former).collect();
    let answers = connect::query_all(env, &doors, |door| connect::open(env, door, mesh).map(|client| client.node()));
    Ok(answers.into_iter().filter_map(|(_, node)| node.ok()).collect())
}

/// The result of `keymesh mesh voters`.
#[derive(Debug, Serialize)]
pub struct VoterList {
    mesh: MeshId,
    /// The number of the last block, or 0 if there is none.
    block: u32,
    voters: Vec<Voter>,
    /// The number of votes that a change needs.
    needed: usize,
    /// The number of voters that may be dishonest.
    faults: usize,
    /// The name of the mesh.
    #[serde(skip)]
    name: String,
}

/// A node that votes.
#[derive(Debug, Serialize)]
struct Voter {
    node: NodeId,
    name: String,
    zone: String,
    answers: bool,
    /// True if it was removed from the mesh by too few operators to take its vote away.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    removed: bool,
}

impl VoterList {
    fn of(held: &FetchedDocument, answering: &BTreeSet<NodeId>) -> Self {
        Self::new(&held.document, held.mesh(), answering)
    }

    fn new(document: &Document, mesh: &MeshState, answering: &BTreeSet<NodeId>) -> Self {
        let voters = document.voters();
        let all = mesh.with_former_nodes();
        let names = Names::of_mesh(&all);
        let voter = |node: &NodeId| Voter {
            node: *node,
            name: names.name(node),
            zone: all.nodes.get(node).map(|card| card.zone.clone()).unwrap_or_default(),
            answers: answering.contains(node),
            removed: mesh.former.contains_key(node),
        };
        Self {
            mesh: mesh.mesh,
            block: document.blocks().number(),
            needed: document.blocks().agreement(&voters).map_or(0, |agreement| agreement.quorum()),
            faults: voters.iter().map(|committee| usize::from(committee.faults)).min().unwrap_or(0),
            voters: voters.iter().flat_map(|committee| &committee.members).map(voter).collect(),
            name: mesh.name.clone(),
        }
    }
}

impl Render for VoterList {
    fn text(&self, view: &View) -> String {
        if self.voters.is_empty() {
            return format!("mesh {} has no nodes yet, so its operators change it alone", self.name);
        }
        let mut table = Table::new(["VOTER", "ZONE", "STATE"]);
        for voter in &self.voters {
            let answers = if voter.answers { "answers" } else { "DOES NOT ANSWER" };
            let removed = if voter.removed { ", removed by less than half of the operators" } else { "" };
            table.row([voter.name.clone(), voter.zone.clone(), format!("{answers}{removed}")]);
        }
        let there = self.voters.iter().filter(|voter| voter.answers).count();
        let mut lines = vec![
            format!("mesh {}: {}", self.name, count(self.voters.len(), "voter")),
            table.text(view, ""),
            format!(
                "a change needs {}, so {} may be away; {} may be dishonest",
                count(self.needed, "vote"),
                count(self.voters.len().saturating_sub(self.needed), "voter"),
                self.faults
            ),
        ];
        lines.push(match self.block {
            0 => "the voters have confirmed nothing yet; until then, operators change the mesh alone".to_owned(),
            block => format!("last block: {block}"),
        });
        if self.block > 0 && there < self.needed {
            lines.push(
                "WARNING: too few voters answer, so the mesh cannot be changed. Start them, or if they are destroyed, run \
                 `keymesh mesh lost`"
                    .to_owned(),
            );
        }
        lines.join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden::{assert_json_matches, assert_matches};
    use crate::text::view::Detail;

    fn list(answering: usize) -> VoterList {
        let voter = |number: u8| Voter {
            node: NodeId::from_bytes([number; 32]),
            name: format!("n{number}"),
            zone: format!("aws/{number}"),
            answers: usize::from(number) <= answering,
            removed: number == 3,
        };
        VoterList {
            mesh: MeshId::from_bytes([1; 32]),
            block: 12,
            voters: (1..=3).map(voter).collect(),
            needed: 2,
            faults: 0,
            name: "demo".into(),
        }
    }

    #[test]
    fn voters() {
        assert_matches("mesh-voters", &list(2));
        let text = list(1).text(&View { width: Some(80), detail: Detail::Summary });
        assert!(text.contains("WARNING"), "{text}");
        let nodes = vec![NodeId::from_bytes([2; 32])];
        assert_json_matches("mesh-voters-named", &NamedVoters { voters: nodes.clone() });
        assert_json_matches("mesh-lost", &LostVoters { lost: nodes });
    }
}

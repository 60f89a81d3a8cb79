//! What the nodes report about themselves and their documents, and what follows from comparing these reports.
//!
//! Each node's report is passed on unchanged. All functions are pure and work on the collected reports.

pub mod conditions;
mod connections;
mod nodes;
mod text;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use keymesh_advisor::conditions::BackupProgress;
use keymesh_wire::api::{DocumentStatus, PeerStatus, Status};
use keymesh_wire::body::{NodeCard, Subject, VerifiedBackup};
use keymesh_wire::ids::{DocumentId, MeshId, NodeId, StatementId, TenantId};
use keymesh_wire::time::WallTime;
use serde::Serialize;

use self::conditions::ConditionReport;
use super::recovery_sets::LastDrill;
use super::removed_nodes::RemovedNode;
use crate::text::natural_order::{NaturalKey, natural_key};

/// Above this number of nodes, tables show zones instead of nodes, and nodes with equal data share a row.
const MANY: usize = 12;

/// The result of `keymesh status`.
#[derive(Debug, Serialize)]
pub struct MeshStatus {
    pub mesh: MeshId,
    pub nodes: Vec<NodeReport>,
    pub documents: Vec<DocumentReport>,
    pub pending_revocations: Vec<PendingRevocation>,
    /// The last drill of the recovery holders of each root.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub drills: Vec<LastDrill>,
    /// Tenants that could not be read, with the reason.
    pub unread: BTreeMap<String, String>,
    /// The nodes that were removed lately or that something still needs.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub removed_nodes: Vec<RemovedNode>,
    /// The warnings that the user has just accepted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// Everything that needs attention, as text.
    pub warnings: Vec<String>,
    /// Everything that needs attention, the most urgent first.
    pub conditions: Vec<ConditionReport>,
    /// Whether machines get their keys, by tenant: `yes`, `partly`, `until-leases-end`, `no`, `no-root` or `unknown`.
    pub machines_get_keys: BTreeMap<String, &'static str>,
    /// The same in words.
    #[serde(skip)]
    pub answer: String,
    /// The mesh's name, if a node showed its document.
    #[serde(skip)]
    pub name: Option<String>,
}

/// A node, and what it answered.
#[derive(Debug, Serialize)]
pub struct NodeReport {
    /// Its name, unique in this report.
    pub name: String,
    /// Absent for a node that accepts no connections.
    pub door: Option<SocketAddr>,
    /// True if it answered.
    pub reachable: bool,
    #[serde(flatten)]
    pub answer: NodeAnswer,
    /// Its continuous backup at each destination.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub continuous_backups: Vec<BackupProgress>,
    /// The tenants whose keys need ciphertexts that it lacks now, if it answered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missing_ciphertexts: Option<Vec<TenantId>>,
    /// Its zone, if the mesh or the node itself knows it.
    #[serde(skip)]
    pub zone: Option<String>,
}

/// The answer of a node.
#[derive(Debug, Serialize)]
#[serde(untagged)]
pub enum NodeAnswer {
    Status {
        #[serde(flatten)]
        status: Status,
        /// The difference between its clock and this machine's; positive if its clock is ahead.
        clock_difference_ms: i64,
    },
    Error {
        node: Option<NodeId>,
        error: String,
    },
    /// The node accepts no connections, so it was not asked.
    Inside {
        node: NodeId,
        /// The nodes that answered and are connected to it.
        connected_to: Vec<String>,
    },
}

impl NodeReport {
    pub(crate) fn lacks_ciphertexts(&self) -> bool {
        self.missing_ciphertexts.as_ref().is_some_and(|tenants| !tenants.is_empty())
    }

    /// Returns the time up to which one of its continuous backups has everything.
    pub(crate) fn backup_reach(&self) -> Option<WallTime> {
        self.continuous_backups.iter().filter_map(|backup| backup.reach).max()
    }

    /// Returns the node's status, if it answered.
    pub fn status(&self) -> Option<&Status> {
        match &self.answer {
            NodeAnswer::Status { status, .. } => Some(status),
            NodeAnswer::Error { .. } | NodeAnswer::Inside { .. } => None,
        }
    }

    pub fn node(&self) -> Option<NodeId> {
        match &self.answer {
            NodeAnswer::Status { status, .. } => Some(status.node),
            NodeAnswer::Error { node, .. } => *node,
            NodeAnswer::Inside { node, .. } => Some(*node),
        }
    }

    /// Returns true if the node answered, or if another one is connected to it that did.
    pub fn is_up(&self) -> bool {
        match &self.answer {
            NodeAnswer::Status { .. } => true,
            NodeAnswer::Error { .. } => false,
            NodeAnswer::Inside { connected_to, .. } => !connected_to.is_empty(),
        }
    }
}

/// A revocation that too few custodians have stored.
#[derive(Debug, Serialize)]
pub struct PendingRevocation {
    pub tenant: TenantId,
    /// The tenant's name.
    pub name: String,
    pub statement: StatementId,
    pub subject: Subject,
    /// The custodians that have to store it.
    pub missing: Vec<String>,
    pub time: WallTime,
}

impl PendingRevocation {
    pub fn describe(&self) -> String {
        let what = self.subject.to_string();
        format!("{what} is pending; missing: {}", self.missing.join(", "))
    }
}

/// The result of `keymesh digest`.
#[derive(Debug, Serialize)]
pub struct DigestReport {
    /// True if all nodes that answer have the same documents.
    pub equal: bool,
    pub unreachable: Vec<String>,
    pub documents: Vec<DocumentReport>,
    /// True if a difference is a problem.
    #[serde(skip)]
    pub check: bool,
}

/// One document as several nodes hold it.
#[derive(Debug, Serialize)]
pub struct DocumentReport {
    pub document: DocumentId,
    pub name: String,
    /// True if all nodes that hold it have the same digest.
    pub equal: bool,
    pub nodes: BTreeMap<NaturalKey, HeldDocument>,
    /// Nodes that should hold the document but do not.
    pub missing: Vec<String>,
    /// The newest backup that an admin opened completely.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<VerifiedBackup>,
}

/// A document at one node.
#[derive(Debug, Clone, Serialize)]
pub struct HeldDocument {
    pub digest: String,
    pub statements: usize,
    /// Number of statements that wait for their parents.
    pub waiting: usize,
    /// Number of statements that another node has in addition.
    pub behind: usize,
    pub heads: Vec<StatementId>,
    /// The number of the last block.
    pub block: u32,
}

impl DocumentReport {
    fn of(document: DocumentId, held: &[(&NodeReport, &DocumentStatus)]) -> Self {
        let most = held.iter().map(|(_, held)| held.statements).max().unwrap_or(0);
        let nodes = held.iter().map(|(node, held)| {
            let entry = HeldDocument {
                digest: held.digest.clone(),
                statements: held.statements,
                waiting: held.waiting,
                behind: most.saturating_sub(held.statements),
                heads: held.heads.clone(),
                block: held.block,
            };
            (natural_key(node.name.as_str()), entry)
        });
        Self {
            document,
            name: held.first().map(|(_, held)| held.name.clone()).unwrap_or_default(),
            equal: held.iter().map(|(_, held)| &held.digest).collect::<BTreeSet<_>>().len() <= 1,
            nodes: nodes.collect(),
            missing: Vec::new(),
            backup: held.iter().filter_map(|(_, held)| held.backup).max(),
        }
    }
}

/// Compares the documents of all nodes.
pub fn compare(nodes: &[NodeReport]) -> Vec<DocumentReport> {
    let mut documents: BTreeMap<DocumentId, Vec<(&NodeReport, &DocumentStatus)>> = BTreeMap::new();
    for node in nodes {
        for held in node.status().into_iter().flat_map(|status| &status.documents) {
            documents.entry(held.document).or_default().push((node, held));
        }
    }
    let mut documents: Vec<DocumentReport> =
        documents.into_iter().map(|(document, held)| DocumentReport::of(document, &held)).collect();
    documents.sort_by_cached_key(|held| (natural_key(held.name.as_str()), held.document));
    documents
}

/// Returns true if a node reaches a peer neither directly nor through others.
pub fn is_lost(peer: &PeerStatus) -> bool {
    !peer.reachable && !peer.relayed
}

/// Returns the missing connections, as pairs of names, according to the nodes' reports on their peers.
pub(crate) fn missing_connections(nodes: &[NodeReport]) -> Vec<(String, String)> {
    let answers = nodes.iter().filter_map(|node| Some((node, node.status()?)));
    let lost = answers.flat_map(|(node, status)| {
        status.peers.iter().filter(|peer| is_lost(peer)).map(|peer| (node.name.clone(), peer.name.clone()))
    });
    lost.collect()
}

/// Returns the command that reconnects nodes that answer here but cannot find each other, because their addresses
/// changed.
fn how_to_reconnect(nodes: &[NodeReport]) -> Option<String> {
    let up: Vec<(&NodeReport, &Status)> = nodes.iter().filter_map(|node| Some((node, node.status()?))).collect();
    let is_up = |node: &NodeId| up.iter().any(|(_, status)| status.node == *node);
    let has_moved = |(node, status): &(&NodeReport, &Status)| {
        let card = status.card.as_ref();
        let is_at = |card: &NodeCard| node.door.is_some_and(|door| card.door.contains(&door.to_string()));
        card.is_some_and(|card| card.is_reachable() && !is_at(card))
    };
    let is_apart =
        |(_, status): &(&NodeReport, &Status)| status.peers.iter().any(|peer| is_lost(peer) && is_up(&peer.node));
    if !up.iter().any(has_moved) || !up.iter().any(is_apart) {
        return None;
    }
    let doors: Vec<String> = up.iter().filter_map(|(node, _)| Some(format!("--node {}", node.door?))).collect();
    Some(format!("keymesh {} node reconnect", doors.join(" ")))
}

#[cfg(test)]
pub mod tests {
    use keymesh_wire::api::LeaseStatus;
    use keymesh_wire::ids::KeyringId;
    use keymesh_wire::time::Millis;

    use super::*;
    use crate::testing::reports::{answering, door};

    pub fn peer(number: u8, reachable: bool) -> PeerStatus {
        PeerStatus {
            node: NodeId::from_bytes([number; 32]),
            name: format!("n{number}"),
            zone: "z".into(),
            reachable,
            relayed: false,
            round_trip_us: Some(1250),
            clock_difference_ms: Some(0),
            lagging: 0,
        }
    }

    pub fn card(number: u8) -> NodeCard {
        NodeCard {
            node: NodeId::from_bytes([number; 32]),
            sealing: [number; 32],
            name: format!("n{number}"),
            zone: format!("aws/eu-west-{number}"),
            provider: "aws".into(),
            mesh: vec![format!("127.0.0.1:74{number:02}")],
            door: vec![door(number).to_string()],
        }
    }

    /// Returns admitted nodes that all reach each other, with a lease each.
    pub fn healthy(number: u8) -> Vec<NodeReport> {
        let node = |me: u8| {
            let peers = (1..=number).filter(|other| *other != me).map(|other| peer(other, true)).collect();
            let mut report = answering(me, "5f0a", peers);
            report.zone = Some(format!("aws/eu-west-{me}"));
            if let NodeAnswer::Status { status, .. } = &mut report.answer {
                status.uptime = Millis::seconds(7300);
                status.leases.push(LeaseStatus {
                    tenant: TenantId::from_bytes([9; 32]),
                    keyring: KeyringId::from_bytes([3; 32]),
                    name: "volumes".into(),
                    generation: 1,
                    remaining: Millis(6338),
                });
                status.card = Some(card(me));
            }
            report
        };
        (1..=number).map(node).collect()
    }

    #[test]
    fn a_node_that_accepts_no_connections_is_a_problem_only_without_any() {
        let inside = |connected_to: &[&str]| NodeReport {
            continuous_backups: Vec::new(),
            missing_ciphertexts: None,
            name: "c1".into(),
            door: None,
            reachable: false,
            answer: NodeAnswer::Inside {
                node: NodeId::from_bytes([9; 32]),
                connected_to: connected_to.iter().map(|name| (*name).to_owned()).collect(),
            },
            zone: None,
        };
        let up = |node: NodeReport| conditions::surroundings(&[node], BTreeMap::new(), WallTime(1)).up.len();
        assert_eq!((up(inside(&["n1"])), up(inside(&[]))), (1, 0));
        let relayed = PeerStatus { relayed: true, ..peer(3, false) };
        assert_eq!(missing_connections(&[answering(1, "aa", vec![relayed])]), []);
    }
}

//! Selects the parents of a new statement from the lists that custodians name.
//!
//! Nodes refuse a statement whose parents they lack. So one custodian could block every write with a parent that does not
//! exist, or make a refused write take effect later, with a parent that it withholds. With old parents, it could make a write
//! concurrent with those that it should replace.
//!
//! Usually f + 1 custodians name the same list, which costs no further request. While others write, the lists differ. The
//! gateway then joins the lists whose statements f + 1 custodians store, until one of the lists is an honest custodian's.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use keymesh_client::client::Session;
use keymesh_client::custodian_answers::{RootQuorums, agreed};
use keymesh_client::error::ClientError;
use keymesh_wire::entries::{Parents, Stage, StatementProgress};
use keymesh_wire::error::Code;
use keymesh_wire::ids::{DocumentId, NodeId, StatementId};
use keymesh_wire::limits::PARENTS;

use super::connections::Connections;
use super::objects::TIMEOUT;

/// Time in which a node must receive the statements that a new one builds on.
pub(crate) const PARENTS_DELAY: Duration = Duration::from_millis(1500);

type Ids = BTreeSet<StatementId>;

/// Returns the parents that one node names.
pub fn read(session: &mut Session, document: DocumentId) -> Result<Vec<StatementId>, ClientError> {
    session.get_json(&format!("/v1/documents/{document}/parents")).map(|Parents { parents }| parents)
}

/// Returns parents that an honest custodian stores; `None` if the custodians confirm none of the lists.
pub async fn confirmed(
    connections: &Connections,
    document: DocumentId,
    quorums: &RootQuorums,
    mut shown: BTreeMap<NodeId, Vec<StatementId>>,
) -> Option<Vec<StatementId>> {
    shown.retain(|_, list| (1..=PARENTS).contains(&list.len()));
    let nearest = connections.nearest(shown.keys().copied());
    let lists: Vec<(NodeId, Ids)> =
        nearest.into_iter().map(|node| (node, shown[&node].iter().copied().collect())).collect();
    if let Some(parents) = agreed(lists.clone(), |nodes| quorums.can_vouch(nodes)) {
        return Some(parents.into_iter().collect());
    }
    let mut claims = Claims { stored: lists.iter().cloned().collect(), lists };
    let (started, mut pause) = (Instant::now(), Duration::from_millis(20));
    loop {
        let known = Arc::new(claims.clone());
        let ask = move |session: &mut Session| known.ask(session, document);
        let answers = connections.gather(quorums.members(), TIMEOUT, |nodes| quorums.can_survey(nodes), ask).await;
        claims.stored.extend(answers.shown);
        let (parents, authors) = claims.joined(quorums);
        if quorums.can_vouch(&authors) || started.elapsed() >= PARENTS_DELAY {
            return (!parents.is_empty()).then(|| parents.into_iter().collect());
        }
        tokio::time::sleep(pause).await;
        pause *= 2;
    }
}

/// The lists of the custodians, and which of their statements each custodian claims to store.
#[derive(Debug, Clone)]
struct Claims {
    /// Nearest first.
    lists: Vec<(NodeId, Ids)>,
    stored: BTreeMap<NodeId, Ids>,
}

impl Claims {
    /// Returns the statements that a node stores. It reads each list only up to the first one that the node lacks.
    fn ask(&self, session: &mut Session, document: DocumentId) -> Result<Ids, ClientError> {
        let mut stored = self.stored.get(&session.client().node()).cloned().unwrap_or_default();
        for (_, list) in &self.lists {
            for parent in list {
                if !stored.contains(parent) && !stores(session, document, parent)? {
                    break;
                }
                stored.insert(*parent);
            }
        }
        Ok(stored)
    }

    /// Joins as many confirmed lists as fit into a statement. Also returns the custodians whose lists are confirmed.
    fn joined(&self, quorums: &RootQuorums) -> (Ids, BTreeSet<NodeId>) {
        let (mut parents, mut authors) = (Ids::new(), BTreeSet::new());
        for (author, list) in &self.lists {
            let storing: BTreeSet<NodeId> =
                self.stored.iter().filter(|(_, stored)| list.is_subset(stored)).map(|(node, _)| *node).collect();
            if quorums.can_vouch(&storing) {
                authors.insert(*author);
                if parents.union(list).count() <= PARENTS {
                    parents.extend(list.iter().copied());
                }
            }
        }
        (parents, authors)
    }
}

/// Returns true if a node says that it has a statement, or if it cannot tell, like releases of level 3. A dishonest node gains
/// nothing by posing as one of these, because it could also claim to have it.
fn stores(session: &mut Session, document: DocumentId, statement: &StatementId) -> Result<bool, ClientError> {
    match session.get_json::<StatementProgress>(&format!("/v1/documents/{document}/statements/{statement}")) {
        Err(error) if error.code() == Some(Code::NotFound) => Ok(true),
        progress => progress.map(|progress| progress.stage >= Stage::Stored),
    }
}

//! Finds out whether a backup lacks changes that the mesh had when the backup was created.

use std::collections::BTreeSet;

use keymesh_advisor::conditions::is_cut_off;
use keymesh_advisor::conditions::list::BEHIND;
use keymesh_mesh::state::Document;
use keymesh_wire::api::{PeerStatus, Status};
use keymesh_wire::body::Body;
use keymesh_wire::ids::{NodeId, StatementId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::{Millis, WallTime};

use crate::report::backup::Outdated;
use crate::report::status::is_lost;
use crate::session::denial_journal::is_denial;

/// Time that a statement may need to reach every node, including the difference between clocks.
const IN_FLIGHT: Millis = Millis::seconds(300);

/// Returns why the node with this name may lack changes of a document that the `serving` nodes store.
pub fn of_node(name: &str, status: &Status, serving: &BTreeSet<NodeId>) -> Option<Outdated> {
    if !serving.contains(&status.node) {
        return Some(Outdated::Left { node: name.to_owned() });
    }
    let others: Vec<&PeerStatus> = status.peers.iter().filter(|peer| serving.contains(&peer.node)).collect();
    let mut unreached: Vec<String> = others.iter().filter(|peer| is_lost(peer)).map(|peer| peer.name.clone()).collect();
    unreached.sort();
    if is_cut_off(others.len() + 1, unreached.len()) {
        return Some(Outdated::CutOff { node: name.to_owned(), unreached });
    }
    let is_behind = status.conditions.iter().any(|condition| condition.code == BEHIND);
    is_behind.then(|| Outdated::Behind { node: name.to_owned() })
}

/// Compares the statements in a backup with the document that the nodes have now. Backups of earlier versions do not record
/// whether their node was cut off.
pub(crate) fn of_backup(contained: &BTreeSet<StatementId>, created: WallTime, now: &Document) -> Option<Outdated> {
    lacks(now, |statement| statement.time().plus(IN_FLIGHT) < created && !contained.contains(&statement.id()))
}

/// Compares one node's copy of a document with what `all` nodes had before. Also returns the number of statements that it lacks.
pub(crate) fn of_copy(copy: &Document, all: &Document) -> (usize, Option<Outdated>) {
    let is_missing = |id: &StatementId| copy.graph().get(id).is_none() && !all.is_invalid(id);
    (all.graph().ids().filter(is_missing).count(), lacks(all, |statement| is_missing(&statement.id())))
}

pub(crate) fn adds_version(body: &Body) -> bool {
    matches!(body, Body::CreateKey(_) | Body::AddVersion(_) | Body::VoteKey(_))
}

/// Counts the missing statements of a document that add keys or take access away.
fn lacks(document: &Document, is_missing: impl Fn(&CheckedStatement) -> bool) -> Option<Outdated> {
    let matters = |body: &Body| adds_version(body) || is_denial(body);
    let counts = |statement: &&CheckedStatement| {
        is_missing(statement) && statement.body().is_some_and(matters) && !document.is_invalid(&statement.id())
    };
    let changes = document.graph().entries().iter().map(|entry| &entry.statement).filter(counts).count();
    (changes > 0).then_some(Outdated::Lacks { changes })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::document::{TestDocument, new_key};
    use crate::testing::reports::answering;

    fn node(number: u8) -> NodeId {
        NodeId::from_bytes([number; 32])
    }

    #[test]
    fn a_node_is_outdated_if_it_reaches_at_most_half_of_the_nodes_with_the_document() {
        let is_outdated = |serving: &[u8], reached: &[u8]| {
            let peer = |number: u8| PeerStatus {
                node: node(number),
                name: format!("n{number}"),
                zone: "aws/a".into(),
                reachable: reached.contains(&number),
                relayed: false,
                round_trip_us: None,
                clock_difference_ms: None,
                lagging: 0,
            };
            let report = answering(1, "aa", (2..=5).map(peer).collect());
            of_node("n1", report.status().expect("it answers"), &serving.iter().copied().map(node).collect()).is_some()
        };
        assert!(is_outdated(&[1, 2, 3], &[]));
        assert!(is_outdated(&[1, 2, 3], &[4, 5]), "these do not store the document");
        assert!(!is_outdated(&[1, 2, 3], &[2]));
        assert!(!is_outdated(&[1], &[]));
        assert!(is_outdated(&[2, 3], &[2, 3]), "it was displaced");
    }

    #[test]
    fn a_copy_is_outdated_if_another_node_showed_a_key_that_it_lacks() {
        let mut tenant = TestDocument::tenant(1);
        let keyring = tenant.keyring();
        let old = tenant.document.clone();
        tenant.sign("ann", &new_key(keyring, "db"));
        assert_eq!(of_copy(&old, &tenant.document), (1, Some(Outdated::Lacks { changes: 1 })));
        assert_eq!(of_copy(&tenant.document, &old), (0, None));
    }

    #[test]
    fn a_backup_is_outdated_if_it_lacks_a_key_from_before_its_time() {
        let mut tenant = TestDocument::tenant(1);
        let keyring = tenant.keyring();
        let contained = tenant.document.graph().ids().collect();
        tenant.sign_at("ann", 1000, &new_key(keyring, "db"));
        let at = |created: WallTime| of_backup(&contained, created, &tenant.document);
        assert_eq!(at(WallTime(1000).plus(IN_FLIGHT)), None);
        assert_eq!(at(WallTime(1001).plus(IN_FLIGHT)), Some(Outdated::Lacks { changes: 1 }));
    }
}

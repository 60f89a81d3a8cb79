//! Checks that the nodes from before a restore are lost, because activating a backup excludes them permanently.
//!
//! Only enough voters to decide prevent it. Otherwise, one stolen node could block the recovery. The mesh may have replaced
//! nodes since the backup, so nodes that answer are asked for newer voters, too.
//!
//! Nodes do not check this themselves, because statements cannot show that a node still answers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use std::{iter, slice};

use keymesh_client::error::ClientError;
use keymesh_mesh::agreement::Committee;
use keymesh_mesh::state::tenant::KeyVersion;
use keymesh_mesh::state::{Document, MeshState, TenantState};
use keymesh_wire::api::Status;
use keymesh_wire::body::{Body, CommitteeSpec, KeyState, NodeCard};
use keymesh_wire::ids::{DocumentId, NodeId, TenantId};

use crate::error::AdminError;
use crate::session::change_set::name_of;
use crate::session::connect::{self, FetchedDocument, Reader};
use crate::session::env::{Door, Env};
use crate::text::format::{abridged, count, list_words, printable};
use crate::text::names::{Names, key_path};
use crate::warning::WarningKind;

/// Number of nodes that have to report a connection to a node that accepts none itself. One of them may be stolen.
const WITNESSES: usize = 2;
/// Time limit for the answer of a replaced node. Most of them never answer again.
const REPLACED_TIMEOUT: Duration = Duration::from_secs(1);

/// Checks that the previous nodes cannot decide any more, neither for the mesh nor for the `irreplaceable` tenants, whose keys
/// only they can open. `restored` is the mesh's document on the `new` nodes.
///
/// # Errors
/// If enough voters answer.
pub(crate) fn ensure_lost(
    env: &Env,
    restored: &FetchedDocument,
    irreplaceable: &[FetchedDocument],
    new: &[NodeCard],
) -> Result<(), AdminError> {
    let restored = &restored.document;
    let is_previous = |door: &Door| door.node.is_some_and(|node| new.iter().all(|card| card.node != node));
    let doors = connect::every_door(env, restored).into_iter().filter(is_previous).collect::<Vec<_>>();
    let newer = newer_documents(env, restored, &doors)?;
    let known: Vec<&Document> = iter::once(restored).chain(&newer).collect();
    let mut all = doors;
    for door in known.iter().flat_map(|document| connect::every_door(env, document)).filter(is_previous) {
        if !all.contains(&door) {
            all.push(door);
        }
    }
    let cards = known.iter().filter_map(|document| document.mesh()).flat_map(|mesh| mesh.nodes.values());
    let inside: BTreeSet<NodeId> = cards.filter(|card| !card.is_reachable()).map(|card| card.node).collect();
    let working = working_nodes(&connect::statuses(env, &all, env.mesh()?), restored, &inside);
    let names = known.iter().filter_map(|document| document.mesh()).fold(Names::default(), Names::with_mesh);
    for document in known.into_iter().chain(irreplaceable.iter().map(|held| &held.document)) {
        let voters = document.voters();
        if document.blocks().number() > 0 && can_decide(&voters, &working) {
            let members: BTreeSet<&NodeId> = voters.iter().flat_map(|committee| &committee.members).collect();
            let answering = names.sorted(members.into_iter().filter(|node| working.contains(*node)));
            return Err(still_works(&name_of(document), &answering));
        }
    }
    Ok(())
}

/// Checks that no previous node that answers has keys that the new ones lack. These have the `tenants`, and the
/// `restored` ones still have to continue there. A stolen node cannot invent keys, because
/// the fold checks the rights of their authors.
///
/// # Errors
/// If a node has such keys.
pub(crate) fn ensure_no_newer_keys(
    env: &Env,
    mesh: &Document,
    (tenants, restored): (&BTreeMap<TenantId, String>, &[Document]),
    new: &[NodeCard],
) -> Result<(), AdminError> {
    let replaced = mesh.mesh().into_iter().flat_map(|mesh| mesh.replaced.values()).flat_map(connect::doors_of);
    let mut doors: Vec<Door> = connect::every_door(env, mesh).into_iter().chain(replaced).collect();
    doors.retain(|door| door.node.is_some_and(|node| new.iter().all(|card| card.node != node)));
    let reader = Reader::signed_in(env)?;
    for (door, status) in connect::statuses(env, &doors, env.mesh()?) {
        for held in status.iter().flat_map(|status| &status.documents).filter(|held| held.document != mesh.id()) {
            let ours = restored.iter().find(|document| document.id() == held.document).and_then(Document::tenant);
            if ours.is_none() && tenants.contains_key(&held.document.into()) {
                continue;
            }
            match (reader.all(slice::from_ref(&door), held.document, "the tenant"), ours) {
                (Ok(theirs), _) => ensure_none(&door, theirs.tenant(), &newer_keys(theirs.tenant(), ours))?,
                (Err(_), Some(_)) => {}
                (Err(_), None) => env.warn(
                    WarningKind::LossOfKeys,
                    printable(&format!(
                        "{} still runs, and says that it has tenant {}, which the new nodes lack",
                        door.name, held.name
                    )),
                ),
            }
        }
    }
    Ok(())
}

fn ensure_none(door: &Door, tenant: &TenantState, newer: &[String]) -> Result<(), AdminError> {
    if newer.is_empty() {
        return Ok(());
    }
    Err(AdminError::usage(printable(&format!(
        "{} still runs, and has {} of tenant {} that the new nodes lack: {}. Their data would be lost, so nothing was changed",
        door.name,
        count(newer.len(), "newer key"),
        tenant.name,
        abridged(newer)
    )))
    .hint("include them with `keymesh backup merge BACKUP --holder HOLDER-KEY --out FILE`, and set up the new nodes again from that file")
    .hint(format!("to give up these keys, stop {}", door.name)))
}

/// Returns the paths of the usable keys that have a version which only `theirs` knows.
fn newer_keys(theirs: &TenantState, ours: Option<&TenantState>) -> Vec<String> {
    let is_known = |id, version: &KeyVersion| {
        ours.and_then(|ours| ours.keys.get(id))
            .is_some_and(|key| key.versions.iter().any(|known| known.wrapped == version.wrapped))
    };
    let usable = theirs.keys.iter().filter(|(_, key)| key.state < KeyState::Deactivated);
    let newer = usable.filter(|(id, key)| !key.versions.iter().all(|version| is_known(*id, version)));
    newer.map(|(id, _)| key_path(theirs, id)).collect()
}

/// Returns a warning if the `mesh` in a backup knows none of the context's nodes, and these are not the `new` ones. Such a backup is
/// usually older than the last restore. It is no error, because an abandoned attempt also leaves its nodes in the context.
pub(super) fn unknown_to(env: &Env, mesh: &Document, new: &[NodeCard]) -> Option<String> {
    let admitted = mesh.graph().entries().iter().filter_map(|entry| match entry.statement.body() {
        Some(Body::AdmitNode(card)) => Some(card),
        _ => None,
    });
    let known: BTreeSet<NodeId> = admitted.chain(new).map(|card| card.node).collect();
    let own = &env.context.nodes;
    if own.is_empty() || own.iter().any(|one| known.contains(&one.node)) {
        return None;
    }
    let names: BTreeSet<String> = own.iter().map(|one| printable(&one.name)).collect();
    Some(format!(
        "the backup knows none of the nodes in your context: {}. If the mesh has run on them, as after an earlier restore, the \
         backup lacks all keys and changes since then; merge their backups, too",
        list_words(&Vec::from_iter(names))
    ))
}

/// Returns the names of the nodes that a restore replaced, and that still act as members.
pub(crate) fn still_serving(env: &Env, mesh: &MeshState) -> Vec<String> {
    let doors: Vec<Door> = mesh.replaced.values().flat_map(connect::doors_of).collect();
    let status =
        |door: &Door| connect::open_within(env, door, mesh.mesh, REPLACED_TIMEOUT)?.get_json::<Status>("/v1/status");
    let answers = connect::query_all(env, &doors, status).into_iter();
    let serving = answers.filter(|(_, status)| status.as_ref().is_ok_and(|status| status.card.is_some()));
    serving.map(|(door, _)| door.name).collect::<BTreeSet<_>>().into_iter().collect()
}

/// Returns true if these nodes are enough to make changes.
fn can_decide(voters: &[CommitteeSpec], working: &BTreeSet<NodeId>) -> bool {
    voters.iter().all(|spec| {
        let present = spec.members.iter().filter(|node| working.contains(*node)).copied().collect();
        let (faults, least) = (usize::from(spec.faults), usize::from(spec.threshold));
        Committee::new(spec.members.clone(), faults, least, &BTreeSet::new()).agrees(&present)
    })
}

fn still_works(place: &str, nodes: &[String]) -> AdminError {
    let (who, answer) = (list_words(nodes), if nodes.len() == 1 { "answers and is" } else { "answer and are" });
    AdminError::usage(format!(
        "{place} still works: {who} {answer} enough to make decisions. This command would exclude all previous nodes \
         permanently, so nothing was changed"
    ))
    .hint("to test a backup, use `keymesh backup test`")
    .hint("if only some nodes are lost, replace them; see `keymesh mesh lost --help`")
    .hint("if the previous nodes are in the wrong hands, block their addresses on this machine and on the new nodes first")
}

/// Returns the mesh's document as each of these nodes has it, if it continues the restored one.
fn newer_documents(env: &Env, restored: &Document, doors: &[Door]) -> Result<Vec<Document>, AdminError> {
    let (reader, mesh) = (Reader::anonymous(env)?, DocumentId::from(env.mesh()?));
    let read = |door: &Door| Ok(reader.all(slice::from_ref(door), mesh, "the mesh's document"));
    let answers = connect::query_all(env, doors, read).into_iter().filter_map(|(_, answer)| answer.ok()?.ok());
    let last = restored.blocks().last().map(|block| block.proposal);
    let is_newer = |document: &Document| last.is_some_and(|last| document.graph().contains(&last));
    // Most nodes have the same voters.
    let mut found: BTreeMap<_, Document> = BTreeMap::new();
    for held in answers.filter(|held| is_newer(&held.document)) {
        let voters: BTreeSet<NodeId> = held.document.voters().into_iter().flat_map(|spec| spec.members).collect();
        found.entry(voters).or_insert(held.document);
    }
    Ok(found.into_values().collect())
}

/// Returns the nodes that answer and have the mesh's data, and those among the nodes `inside` a firewall that are connected
/// to them.
fn working_nodes(
    answers: &[(Door, Result<Status, ClientError>)],
    restored: &Document,
    inside: &BTreeSet<NodeId>,
) -> BTreeSet<NodeId> {
    let has_data = |status: &Status| {
        // A node that waits for disk space may not report its documents.
        let mut documents = status.documents.iter();
        status.documents.is_empty()
            || documents.any(|held| held.document == restored.id() && held.block >= restored.blocks().number())
    };
    let works = |answer: &Result<Status, ClientError>| match answer {
        Ok(status) => has_data(status),
        // A refusal is also an answer.
        Err(error) => error.code().is_some(),
    };
    let mut working: BTreeSet<NodeId> =
        answers.iter().filter(|(_, answer)| works(answer)).filter_map(|(door, _)| door.node).collect();
    let mut connected: BTreeMap<NodeId, BTreeSet<NodeId>> = BTreeMap::new();
    for status in answers.iter().filter_map(|(_, answer)| answer.as_ref().ok()).filter(|status| has_data(status)) {
        for peer in status.peers.iter().filter(|peer| peer.reachable && inside.contains(&peer.node)) {
            connected.entry(peer.node).or_default().insert(status.node);
        }
    }
    working.extend(connected.into_iter().filter(|(_, by)| by.len() >= WITNESSES).map(|(node, _)| node));
    working
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_minority_of_the_previous_voters_cannot_prevent_a_restore() {
        let node = |number: u8| NodeId::from_bytes([number; 32]);
        let can_decide = |voters: u8, faults, working: &[u8]| {
            let spec = CommitteeSpec { members: (1..=voters).map(node).collect(), threshold: 0, faults };
            super::can_decide(&[spec], &working.iter().copied().map(node).collect())
        };
        for (voters, faults, working, expected) in [
            (1, 0, &[][..], false),
            (1, 0, &[1], true),
            (3, 0, &[1], false),
            (3, 0, &[1, 2], true),
            (3, 0, &[1, 8, 9], false),
            (4, 1, &[1, 2], false),
            (4, 1, &[1, 2, 3], true),
        ] {
            assert_eq!(can_decide(voters, faults, working), expected, "{working:?} of {voters}");
        }
    }
}

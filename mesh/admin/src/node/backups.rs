//! Passes the duty to back up on to new nodes. Otherwise, continuous backups would end with the last replacement.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::conditions::BackupProgress;
use keymesh_entries::status::{BackupSettings, NodeStatus};
use keymesh_wire::api::Status;
use keymesh_wire::body::NodeCard;
use keymesh_wire::ids::{DocumentId, NodeId};
use keymesh_wire::printable::shell_word;

use crate::error::AdminError;
use crate::report::status::NodeReport;
use crate::session::connect;
use crate::session::env::{Door, Env};
use crate::session::holder_exchange::{read, write};
use crate::text::format::{list_words, printable};
use crate::warning::WarningKind;

/// The extension of the file next to the context with the nodes that were seen to back up.
const NOTE: &str = "writers";
const MAX_NOTE_BYTES: usize = 4 * 1024 * 1024;
/// The maximum length of one node's options.
const MAX_OPTIONS_BYTES: usize = 8 * 1024;

/// The nodes that back up each document, or once did.
type Writers = BTreeMap<DocumentId, BTreeSet<NodeId>>;

/// Notes nodes that back up, and returns them with all earlier ones. No statement records that a tenant had continuous backups.
pub(crate) fn remember_writers<'s>(env: &Env, present: impl Iterator<Item = &'s Status>) -> Writers {
    let path = env.context_path().ok().map(|context| context.with_extension(NOTE));
    let mut writers: Writers =
        path.as_ref().and_then(|path| read(path, MAX_NOTE_BYTES, "a note").ok()).unwrap_or_default();
    let mut has_news = false;
    for status in present {
        status
            .documents
            .iter()
            .for_each(|held| has_news |= writers.entry(held.document).or_default().insert(status.node));
    }
    if let Some(path) = path.filter(|_| has_news) {
        // A context may be read-only.
        let _ = write(&path, &writers, true);
    }
    writers
}

/// Forgets the earlier writers of a document that have left it, or that report no destination. A node that is down, or whose
/// backup fails, stays a writer.
pub(crate) fn forget_former_writers(
    env: &Env,
    document: DocumentId,
    placed: &BTreeSet<NodeId>,
    nodes: &[NodeReport],
) -> Result<(), AdminError> {
    let path = env.context_path()?.with_extension(NOTE);
    let mut writers: Writers = read(&path, MAX_NOTE_BYTES, "a note").unwrap_or_default();
    let Some(known) = writers.get_mut(&document) else { return Ok(()) };
    known.retain(|node| placed.contains(node));
    for status in nodes.iter().filter(|node| node.continuous_backups.is_empty()).filter_map(NodeReport::status) {
        known.remove(&status.node);
    }
    write(&path, &writers, true)
}

/// Returns the options of `keymesh node join` with which the mesh's nodes back up, each with the names of its nodes. One node can
/// claim any options, so the user has to see who uses them. Only operators get answers.
pub fn options(env: &Env) -> BTreeMap<String, Vec<String>> {
    let mut found: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let (Ok(mesh), Ok(signer), Ok(held)) = (env.mesh(), env.signer(), env.mesh_document()) else { return found };
    let answers = connect::query_all(env, &connect::all_doors(env, &held.document), |door| {
        let mut session = connect::open_session(env, door, mesh, &*signer, DocumentId::from(mesh).into())?;
        Ok((session.client_mut().node(), session.get_json::<BackupSettings>(BackupSettings::PATH)?))
    });
    for (node, settings) in BTreeMap::from_iter(answers.into_iter().filter_map(|(_, answer)| answer.ok())) {
        let destinations = settings.destinations.iter().map(|place| format!("--backup {}", shell_word(place)));
        let cards = settings.to.iter().map(|card| format!("--backup-to {}", shell_word(card)));
        let options = printable(&Vec::from_iter(destinations.chain(cards)).join(" "));
        if let Some(card) = held.mesh().nodes.get(&node).filter(|_| (1..MAX_OPTIONS_BYTES).contains(&options.len())) {
            found.entry(options).or_default().push(printable(&card.name));
        }
    }
    found.values_mut().for_each(|names| names.sort());
    found
}

/// Warns if other nodes back up continuously, and a new one does not, or lacks one of their destinations or recipients.
pub(super) fn warn_of_missing(env: &Env, doors: &[Door], cards: &[NodeCard]) -> Result<(), AdminError> {
    let answers = connect::timed_statuses(env, doors, env.mesh()?).into_iter();
    let answers = answers.filter_map(|(door, answer)| Some((door, answer.ok()?.0)));
    let is_new = |shown: &NodeStatus| cards.iter().any(|card| card.node == shown.status.node);
    let mut answers = Vec::from_iter(answers);
    answers.sort_by_key(|(_, shown)| is_new(shown));
    let writers = answers.iter().filter(|(_, shown)| !shown.continuous_backups.is_empty());
    let Some((example, model)) = writers.clone().next() else { return Ok(()) };
    remember_writers(env, writers.map(|(_, shown)| &shown.status));
    for card in cards {
        let own = answers.iter().find(|(_, shown)| shown.status.node == card.node);
        let Some(lack) = own.and_then(|(_, own)| lack(&own.continuous_backups, &model.continuous_backups)) else {
            continue;
        };
        let (name, other) = (&card.name, &example.name);
        let used =
            options(env).into_iter().map(|(options, nodes)| format!(". Options of {}: {options}", list_words(&nodes)));
        let warning = format!(
            "{name} {lack}, although {other} does; copy the section `[backup]` from the `node.toml` of \
             {other}, with the files that it names, and restart {name}{}",
            String::from_iter(used)
        );
        env.warn(WarningKind::LossOfKeys, printable(&warning));
    }
    Ok(())
}

/// Describes the destinations or recipients that are in `model`, but missing in `own`.
fn lack(own: &[BackupProgress], model: &[BackupProgress]) -> Option<String> {
    let Some(first) = own.first() else { return Some("writes no continuous backup".to_owned()) };
    if own.len() < model.len() {
        return Some(format!("does not back up to {} destinations", model.len()));
    }
    let missing = model.first()?.recipients.as_ref()?.difference(first.recipients.as_ref()?).count();
    (missing > 0).then(|| format!("does not encrypt its backups to {missing} of the recipients"))
}

#[cfg(test)]
mod tests {
    use keymesh_documents::blob;
    use keymesh_wire::time::Millis;

    use super::*;

    #[test]
    fn a_new_node_needs_all_destinations_and_recipients() {
        let backups = |destinations, recipients: &[&str]| {
            let mut backup = BackupProgress::new(None, Millis(0), false);
            backup.recipients = Some(recipients.iter().map(|name| blob(name)).collect());
            vec![backup; destinations]
        };
        let nodes = [backups(0, &[]), backups(1, &["safe"]), backups(2, &["fay"]), backups(2, &["safe", "fay"])];
        assert_eq!(nodes.map(|own| lack(&own, &backups(2, &["safe"])).is_some()), [true, true, true, false]);
    }
}

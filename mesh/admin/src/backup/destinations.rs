//! Finds the destinations that nodes have listed in their backups, and that no source contains.
//!
//! A source can be a copy under any name, so each list says which destination it was written to. One node can list any place, so
//! commands only name these places, and never contact them.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::backup::segment::{Entry, RunId, Series};
use keymesh_wire::ids::NodeId;

use super::history::History;
use crate::session::env::Env;
use crate::session::holder_exchange::{read, write};
use crate::text::format::{list_words, printable};

/// The maximum number of places in one list.
const MAX_PLACES: usize = 16;
/// The maximum length of a place.
const MAX_CHARACTERS: usize = 512;

/// The extension of the file next to the context that has the last merge's unread destinations.
const NOTE: &str = "unread";
/// The maximum size of that file.
const MAX_NOTE_BYTES: usize = 4 * 1024 * 1024;

/// Notes the destinations that a merge has not read, so that a restore from this computer asks about them. The format of a backup
/// has no place for that.
pub(super) fn note_unread(env: &Env, unread: &[String]) {
    let Ok(path) = env.context_path().map(|context| context.with_extension(NOTE)) else { return };
    // The merge has printed them already.
    if unread.is_empty() || write(&path, &unread, true).is_err() {
        let _ = std::fs::remove_file(path);
    }
}

/// Returns the warnings from [`note_unread`].
pub(super) fn noted_unread(env: &Env) -> Vec<String> {
    env.context_path()
        .and_then(|context| read(&context.with_extension(NOTE), MAX_NOTE_BYTES, "a note"))
        .unwrap_or_default()
}

#[derive(Debug, Default)]
pub(super) struct Destinations {
    /// The newest list of each node.
    lists: BTreeMap<NodeId, (RunId, Vec<String>)>,
    /// The places whose copy of a node's list was read.
    read: BTreeSet<(NodeId, String)>,
}

impl Destinations {
    pub(super) fn add(&mut self, run: RunId, entries: Vec<Entry>) {
        let places = entries.into_iter().take(MAX_PLACES).filter_map(|entry| match entry {
            Entry::Destination(place) => Some(place.chars().take(MAX_CHARACTERS).collect()),
            _ => None,
        });
        let places: Vec<String> = places.collect();
        let Some(own) = places.first().filter(|_| run.series == Series::Destinations) else { return };
        self.read.insert((run.node, own.clone()));
        if self.lists.get(&run.node).is_none_or(|(newest, _)| *newest < run) {
            self.lists.insert(run.node, (run, places));
        }
    }

    pub(super) fn has_lists(&self) -> bool {
        !self.lists.is_empty()
    }

    /// Describes each place that a member of the mesh has listed, and that was not read. A file has no lists, so without any
    /// list the result of the last merge still applies.
    pub(super) fn unread(&self, env: &Env, history: &History) -> Vec<String> {
        if self.lists.is_empty() {
            return noted_unread(env);
        }
        let mesh = history.documents.iter().find_map(|folded| folded.document.mesh());
        let mut listed_by: BTreeMap<&String, BTreeSet<NodeId>> = BTreeMap::new();
        for (node, (_, places)) in
            self.lists.iter().filter(|(node, _)| mesh.is_some_and(|mesh| mesh.nodes.contains_key(*node)))
        {
            for place in places.iter().filter(|place| !self.read.contains(&(*node, (*place).clone()))) {
                listed_by.entry(place).or_default().insert(*node);
            }
        }
        let describe = |(place, nodes): (&String, BTreeSet<NodeId>)| {
            let nodes = list_words(&history.names.sorted(&nodes));
            printable(&format!(
                "no source is known to have the backups of {nodes} at {place}. That destination may have newer keys, and they \
                 cannot be added after a restore; merge it, too, unless it is lost"
            ))
        };
        listed_by.into_iter().map(describe).collect()
    }
}

//! Finds the destinations that nodes have listed in their backups, and that no source contains.
//!
//! A source can be a copy under any name, so each list says which destination it was written to. One node can list any place, so
//! commands only name these places, and never contact them.
//!
//! Keys cannot be added after a restore. So a merged file names what it lacks, and sets up no node until that is declared lost.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_mesh::state::Document;
use keymesh_wire::backup::segment::{Entry, RunId, Series};
use keymesh_wire::ids::NodeId;
use keymesh_wire::printable::shell_word;

use super::history::History;
use crate::error::{AdminError, ErrorKind};
use crate::text::format::printable;

/// The maximum number of places in one list.
const MAX_PLACES: usize = 16;
/// The maximum number of places that a file names.
const MAX_UNREAD: usize = 24;
/// The maximum length of a place.
const MAX_CHARACTERS: usize = 512;

/// The name that stands for every destination, also for those that no list names.
pub const ALL: &str = "all";

/// The name that stands for the destinations of nodes that a later restore has set up.
pub(super) const LATER: &str = "later";

/// Returns an error if a backup may lack keys that a destination has, unless the user has declared that one `lost`. `unread` is from the
/// file's beginning.
pub fn ensure_read(unread: Option<&[String]>, is_backup_required: bool, lost: &[String]) -> Result<(), AdminError> {
    let unknown = [ALL.to_owned()];
    let unread = unread.unwrap_or(if is_backup_required { &unknown } else { &[] });
    let left = Vec::from_iter(unread.iter().filter(|place| !is_among(place, lost)).map(|place| describe(place)));
    if left.is_empty() {
        return Ok(());
    }
    Err(AdminError::new(
        ErrorKind::Refused,
        format!("keys cannot be added after a restore, and {}", left.join(". Also, ")),
    ))
}

/// Says that a place was not read, and what to do.
pub(super) fn describe(place: &str) -> String {
    let lacking = match place {
        ALL => "no list of destinations was read, although keys wait for a continuous backup".to_owned(),
        LATER => "no source knows the nodes in the context, so the backup of a later restore may be missing".to_owned(),
        place => format!("no source has all backups that nodes wrote to {place}"),
    };
    printable(&format!(
        "{lacking}. It may have newer keys, so give it to `keymesh backup merge`, too. If it is lost, add --lost {}",
        shell_word(place)
    ))
}

fn is_among(place: &str, lost: &[String]) -> bool {
    lost.iter().any(|named| named == ALL || named.trim_end_matches('/') == place.trim_end_matches('/'))
}

#[derive(Debug, Default)]
pub(super) struct Destinations {
    /// The newest list of each node.
    lists: BTreeMap<NodeId, (RunId, Vec<String>)>,
    /// The places whose copy of a node's list was read.
    read: BTreeSet<(NodeId, String)>,
    /// The places that merged files lack; `None` without such a file.
    lacking_in_files: Option<BTreeSet<String>>,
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

    /// Adds what the beginning of a backup file says.
    pub(super) fn add_file(&mut self, unread: Option<Vec<String>>) {
        if let Some(unread) = unread {
            self.lacking_in_files.get_or_insert_default().extend(unread);
        }
    }

    /// Returns the places that members of the mesh have listed, or that a file lacks, unless they were read or are `lost`.
    /// `is_outdated` is true if the history knows none of the nodes that the user knows.
    pub(super) fn unread(&self, history: &History, is_outdated: bool, lost: &[String]) -> Vec<String> {
        let documents = || history.documents.iter().map(|folded| &folded.document);
        let mesh = documents().find_map(Document::mesh);
        let lists = self.lists.iter().filter(|(node, _)| mesh.is_some_and(|mesh| mesh.nodes.contains_key(*node)));
        let listed = lists.flat_map(|(node, (_, places))| places.iter().map(|place| (*node, place.clone())));
        let mut unread: BTreeSet<String> =
            listed.filter(|one| !self.read.contains(one)).map(|(_, place)| place).collect();
        if self.lists.is_empty() {
            let is_required = documents().filter_map(Document::tenant).any(|tenant| tenant.required_backup.is_some());
            unread = self
                .lacking_in_files
                .clone()
                .unwrap_or_else(|| is_required.then(|| ALL.to_owned()).into_iter().collect());
        } else {
            let is_read = |place: &&String| {
                [ALL, LATER].contains(&place.as_str()) || self.read.iter().any(|(_, read)| read == *place)
            };
            unread.extend(self.lacking_in_files.iter().flatten().filter(|place| !is_read(place)).cloned());
        }
        unread.extend(is_outdated.then(|| LATER.to_owned()));
        unread.into_iter().filter(|place| !is_among(place, lost)).take(MAX_UNREAD).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_unread_place_has_to_be_declared_lost() {
        let unread = ["s3://one/".to_owned(), LATER.to_owned()];
        let check = |lost: &[&str]| {
            ensure_read(Some(&unread), true, &Vec::from_iter(lost.iter().map(|&place| place.to_owned())))
        };
        assert!(check(&["s3://one"]).is_err_and(|error| error.to_string().contains("--lost later")));
        assert!(check(&[LATER]).is_err_and(|error| error.to_string().contains("s3://one")));
        assert!(check(&["s3://one", LATER]).is_ok() && check(&[ALL]).is_ok());
        assert!(ensure_read(None, true, &[]).is_err() && ensure_read(None, false, &[]).is_ok());
    }
}

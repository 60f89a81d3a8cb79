//! Report on keys that have not been used since a given time, and on those that expire or are too old. Keys that are too
//! new to have been used are omitted, because they may still be needed.

use std::collections::BTreeSet;

use keymesh_advisor::history::document_at;
use keymesh_mesh::state::Document;
use keymesh_wire::body::KeyState;
use keymesh_wire::ids::KeyId;
use keymesh_wire::time::WallTime;
use serde::Serialize;

use super::{Entries, Report, Section, Sources};
use crate::report::lifetimes::{self, EndingKey};
use crate::text::format::count;
use crate::text::names::key_path;
use crate::text::table::cell;
use crate::text::time::moment;
use crate::text::words::state_word;

/// The keys that have not been used.
#[derive(Debug, Serialize)]
pub(crate) struct KeyEntries {
    pub unused_keys: Vec<UnusedKey>,
    /// Number of all keys.
    pub keys: usize,
    /// Number of keys that are too new to be listed.
    pub new_keys: usize,
    /// Keys and keyrings that expire soon, and keys that are too old or will be soon.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ending_keys: Vec<EndingKey>,
}

/// A key that has not been used.
#[derive(Debug, Serialize)]
pub(crate) struct UnusedKey {
    pub key: KeyId,
    pub key_path: String,
    pub state: &'static str,
    /// The time of its first version.
    pub made: Option<WallTime>,
}

impl KeyEntries {
    pub fn sections(&self, since: WallTime) -> Vec<Section> {
        let row = |key: &UnusedKey| vec![key.key_path.clone(), key.state.to_owned(), cell(key.made.map(moment))];
        let mut rows: Vec<Vec<String>> = self.unused_keys.iter().map(row).collect();
        rows.sort();
        let unused = Section {
            title: format!("Keys that were not released since {}, {} of {}", moment(since), rows.len(), self.keys),
            columns: vec!["KEY", "STATE", "MADE"],
            rows,
            empty: "none",
        };
        let ending = |key: &EndingKey| vec![key.path.clone(), key.event.describe().to_owned(), moment(key.time)];
        let ending = (!self.ending_keys.is_empty()).then(|| Section {
            title: "Keys that expire or reach their maximum age".to_owned(),
            columns: vec!["KEY", "EVENT", "TIME"],
            rows: self.ending_keys.iter().map(ending).collect(),
            empty: "none",
        });
        [unused].into_iter().chain(ending).collect()
    }
}

pub fn report(sources: &Sources) -> Report {
    let past = sources.until.and_then(|until| document_at(&sources.held.document, until));
    let tenant = past.as_ref().and_then(Document::tenant).unwrap_or_else(|| sources.held.tenant());
    // A machine needs a key even if its request failed.
    let used: BTreeSet<KeyId> =
        sources.totals.groups().filter_map(|(request, _)| request.key.filter(|_| request.is_allowed())).collect();
    let ending_keys = lifetimes::ending(tenant, sources.until.unwrap_or(sources.now));
    let mut entries = KeyEntries { unused_keys: Vec::new(), keys: tenant.keys.len(), new_keys: 0, ending_keys };
    for (id, key) in tenant.keys.iter().filter(|(id, key)| key.state != KeyState::Destroyed && !used.contains(id)) {
        let made = key.versions.first().map(|version| version.time);
        if made.is_some_and(|made| made >= sources.since) {
            entries.new_keys += 1;
            continue;
        }
        entries.unused_keys.push(UnusedKey {
            key: *id,
            key_path: key_path(tenant, id),
            state: state_word(key.state),
            made,
        });
    }
    let young = (entries.new_keys > 0).then(|| {
        format!(
            "not listed: {} created since {} and not used yet",
            count(entries.new_keys, "key"),
            moment(sources.since)
        )
    });
    Report {
        sections: entries.sections(sources.since),
        notes: young.into_iter().collect(),
        entries: Entries { keys: Some(entries), ..Entries::default() },
        ..Report::default()
    }
}

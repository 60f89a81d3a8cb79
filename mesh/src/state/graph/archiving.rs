//! Moves statements of a graph to the archive, and reads a graph from its checkpoint.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

use keymesh_wire::ids::{PrincipalId, StatementId};

use super::aside::Aside;
use super::entries::{Entries, Entry, Place};
use super::{Graph, Index, is_in_frame, narrow};
use crate::archive::{Changes, DocumentArchive, Table, record};
use crate::buckets;

/// What a graph keeps in memory, without the statements.
#[derive(Debug)]
pub(in crate::state) struct GraphCheckpoint {
    len: usize,
    residents: Vec<(Index, Place)>,
    heads: BTreeSet<StatementId>,
    aside: Aside,
    tips: BTreeMap<PrincipalId, BTreeSet<Index>>,
    custodian_tips: BTreeMap<PrincipalId, BTreeSet<Index>>,
    forked: BTreeSet<PrincipalId>,
    cloned: BTreeSet<PrincipalId>,
    columns: u32,
    archived_frame: usize,
}

record!(GraphCheckpoint {
    len,
    residents,
    heads,
    aside,
    tips,
    custodian_tips,
    forked,
    cloned,
    columns,
    archived_frame
});

impl GraphCheckpoint {
    /// Returns the ids of the statements that are not archived.
    pub(in crate::state) fn resident_ids(&self) -> impl Iterator<Item = StatementId> {
        self.residents.iter().map(|(_, place)| place.id())
    }
}

impl Graph {
    /// Returns the archive, if it has statements of this graph.
    pub(in crate::state) fn archive(&self) -> Option<&DocumentArchive> {
        self.entries.archive()
    }

    /// Returns the statements that are not archived, in order.
    pub(in crate::state) fn residents(&self) -> impl Iterator<Item = (Index, &Entry)> {
        self.entries.residents()
    }

    /// Returns a statement if it is not archived.
    pub fn resident(&self, id: &StatementId) -> Option<&Entry> {
        self.entries.resident(*self.by_id.get(id)? as Index)
    }

    /// Returns the number of archived statements that were in [`Graph::frame`].
    pub(crate) fn archived_frame(&self) -> usize {
        self.archived_frame
    }

    /// Moves these final statements to the archive. All statements must be in the store. Nothing may read the graph
    /// until `changes` are written.
    pub(in crate::state) fn move_to(
        &mut self,
        archive: &DocumentArchive,
        moved: &BTreeSet<Index>,
        changes: &mut Changes,
    ) {
        let len = self.len();
        let kept = std::mem::take(&mut self.entries).into_residents().filter_map(|(index, mut entry)| {
            if !moved.contains(&index) {
                entry.statement.forget_envelope();
                return Some((index, entry));
            }
            changes.put(Table::Places.at(&index), &Place::of(&entry));
            changes.put(Table::Ids.at(&entry.statement.id()), &(index, entry.height));
            None
        });
        self.entries = Entries::archived(archive.clone(), len, kept);
        // Collecting builds full nodes, which `retain` would leave half empty.
        self.by_id = std::mem::take(&mut self.by_id)
            .into_iter()
            .filter(|(_, index)| !moved.contains(&(*index as Index)))
            .collect();
        self.archived_frame += self.frame.extract_if(.., |index| moved.contains(index)).count();
        self.frame.shrink_to_fit();
        self.pasts.clear();
    }

    /// Reads all archived statements into memory.
    pub(in crate::state) fn recall_all(&mut self) {
        let archived = std::mem::take(&mut self.entries);
        self.former_archive = archived.archive().cloned();
        self.entries.reserve(archived.len());
        for index in 0..archived.len() {
            let entry = archived.resident(index).cloned().unwrap_or_else(|| archived.load(index));
            self.by_id.insert(entry.statement.id(), narrow(index));
            self.entries.push(entry);
        }
        (self.frame, self.archived_frame) = (frame_of(&self.entries), 0);
    }

    /// Frees the archived statements that were read.
    pub(in crate::state) fn forget_read(&mut self) {
        self.entries.forget_read();
    }

    pub(in crate::state) fn checkpoint(&self) -> GraphCheckpoint {
        let Self { entries, heads, aside, .. } = self;
        GraphCheckpoint {
            len: entries.len(),
            residents: entries.residents().map(|(index, entry)| (index, Place::of(entry))).collect(),
            heads: heads.clone(),
            aside: aside.clone(),
            tips: self.tips.clone(),
            custodian_tips: self.custodian_tips.clone(),
            forked: self.forked.clone(),
            cloned: self.cloned.clone(),
            columns: self.columns,
            archived_frame: self.archived_frame,
        }
    }

    /// Reads a graph from its checkpoint. The store must have all of its statements.
    pub(in crate::state) fn from_checkpoint(checkpoint: GraphCheckpoint, archive: &DocumentArchive) -> Self {
        let GraphCheckpoint {
            len,
            residents,
            heads,
            aside,
            tips,
            custodian_tips,
            forked,
            cloned,
            columns,
            archived_frame,
        } = checkpoint;
        let residents = residents.into_iter().map(|(index, place)| (index, place.into_entry(archive)));
        let entries = Entries::archived(archive.clone(), len, residents);
        Self {
            document: archive.document(),
            by_id: entries.residents().map(|(index, entry)| (entry.statement.id(), narrow(index))).collect(),
            frame: frame_of(&entries),
            buckets: vec![OnceLock::new(); buckets::bucket_count(len)],
            pasts: BTreeMap::new(),
            entries,
            heads,
            aside,
            tips,
            custodian_tips,
            forked,
            cloned,
            columns,
            archived_frame,
            former_archive: None,
        }
    }
}

/// Returns the statements in memory that belong to [`Graph::frame`].
fn frame_of(entries: &Entries) -> Vec<Index> {
    entries.residents().filter(|(_, entry)| is_in_frame(&entry.statement)).map(|(index, _)| index).collect()
}

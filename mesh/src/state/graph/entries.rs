//! The statements of a graph, by index. Archived ones are read when they are needed.

use std::fmt;
use std::ops::Range;

use elsa::sync::FrozenBTreeMap;
use keymesh_wire::ids::StatementId;
use keymesh_wire::statement::CheckedStatement;
use smallvec::SmallVec;

use super::{Index, PivotalAncestors, narrow};
use crate::archive::{DocumentArchive, Table, push_sparingly, record};

/// One statement in the graph.
#[derive(Debug, Clone)]
pub struct Entry {
    pub statement: CheckedStatement,
    /// The indexes of its parents.
    pub parents: SmallVec<Index, 2>,
    pub(super) height: u32,
    pub(super) past: PivotalAncestors,
    pub(super) marks: Marks,
}

/// A statement's column and whether it covers the earlier ones. Both share four bytes, because statements about rights stay in memory.
#[derive(Debug, Clone, Copy)]
pub(super) struct Marks(u32);

impl Marks {
    pub(super) fn new(column: Option<u32>, covers: bool) -> Self {
        let number = column.map_or(Some(0), |column| column.checked_add(1)?.checked_mul(2));
        Self(number.expect("no document has 2 billion pivotal statements") | u32::from(covers))
    }
}

impl Entry {
    /// Returns the number of statements on the longest way from this one back to the document's beginning.
    pub fn height(&self) -> u64 {
        self.height.into()
    }

    /// Returns the number of a pivotal statement among these.
    pub(super) fn column(&self) -> Option<u32> {
        (self.marks.0 / 2).checked_sub(1)
    }

    /// Returns true if all earlier statements are ancestors of this one, except those that were set aside. Searches for
    /// ancestors end here.
    pub(super) fn covers(&self) -> bool {
        self.marks.0 % 2 == 1
    }
}

/// An [`Entry`] without the statement itself, which is in the store.
#[derive(Debug)]
pub(super) struct Place {
    id: StatementId,
    parents: Vec<Index>,
    height: u32,
    past: PivotalAncestors,
    column: Option<u32>,
    covers: bool,
}

record!(Place { id, parents, height, past, column, covers });

impl Place {
    pub(super) fn of(entry: &Entry) -> Self {
        let Entry { statement, parents, height, past, .. } = entry;
        let (id, parents, past) = (statement.id(), parents.to_vec(), past.clone());
        Self { id, parents, height: *height, past, column: entry.column(), covers: entry.covers() }
    }

    pub(super) fn id(&self) -> StatementId {
        self.id
    }

    /// Reads the statement from the store.
    pub(super) fn into_entry(self, archive: &DocumentArchive) -> Entry {
        let Self { id, parents, height, past, column, covers } = self;
        let mut statement = archive.statement(&id);
        statement.forget_envelope();
        Entry { statement, parents: parents.into_iter().collect(), height, past, marks: Marks::new(column, covers) }
    }
}

/// The part of an [`Entry`] that searches for ancestors need.
pub(super) struct Links {
    pub(super) parents: SmallVec<Index, 2>,
    pub(super) height: u32,
    pub(super) covers: bool,
}

/// The statements of a graph, parents before children.
///
/// An archived statement that was read stays in memory until the node's next step. So code that runs on nodes must not
/// iterate over all statements; it uses [`super::Graph::frame`] or [`Entries::visit`].
#[derive(Default)]
pub struct Entries {
    /// The index of the first statement that was added since the last archiving.
    first_recent: Index,
    recent: Vec<Entry>,
    /// The indexes of the earlier statements that stay in memory, in order.
    kept_at: Vec<u32>,
    kept: Vec<Entry>,
    archive: Option<DocumentArchive>,
    read: FrozenBTreeMap<Index, Box<Entry>>,
}

impl Entries {
    pub fn len(&self) -> usize {
        self.first_recent + self.recent.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the statement that begins the document.
    pub fn first(&self) -> Option<&Entry> {
        self.iter().next()
    }

    /// Returns all statements, parents before children.
    pub fn iter(&self) -> Iter<'_> {
        Iter { entries: self, rest: 0..self.len() }
    }

    /// Calls `look` with a statement, and does not keep an archived one in memory.
    pub fn visit<T>(&self, index: Index, look: impl FnOnce(&Entry) -> T) -> T {
        match self.in_memory(index) {
            Some(entry) => look(entry),
            None => look(&self.load(index)),
        }
    }

    /// Returns the id of a statement, without reading the statement.
    pub fn id(&self, index: Index) -> StatementId {
        self.in_memory(index).map_or_else(|| self.place(index).id, |entry| entry.statement.id())
    }

    pub(super) fn links(&self, index: Index) -> Links {
        #[cfg(test)]
        LINKS_READ.set(LINKS_READ.get() + 1);
        match self.in_memory(index) {
            Some(entry) => Links { parents: entry.parents.clone(), height: entry.height, covers: entry.covers() },
            None => {
                let Place { parents, height, covers, .. } = self.place(index);
                Links { parents: parents.into(), height, covers }
            }
        }
    }

    pub(super) fn push(&mut self, entry: Entry) {
        push_sparingly(&mut self.recent, entry);
    }

    pub(super) fn reserve(&mut self, statements: usize) {
        self.recent.reserve_exact(statements);
    }

    /// Returns a statement that is not archived.
    pub(super) fn resident(&self, index: Index) -> Option<&Entry> {
        match index.checked_sub(self.first_recent) {
            Some(offset) => Some(&self.recent[offset]),
            None => self.kept_at.binary_search(&narrow(index)).ok().map(|found| &self.kept[found]),
        }
    }

    pub(super) fn resident_mut(&mut self, index: Index) -> Option<&mut Entry> {
        match index.checked_sub(self.first_recent) {
            Some(offset) => Some(&mut self.recent[offset]),
            None => self.kept_at.binary_search(&narrow(index)).ok().map(|found| &mut self.kept[found]),
        }
    }

    /// Returns the statements that are not archived, in order.
    pub(super) fn residents(&self) -> impl Iterator<Item = (Index, &Entry)> {
        self.kept_at.iter().map(|index| *index as Index).zip(&self.kept).chain((self.first_recent..).zip(&self.recent))
    }

    /// Removes and returns the statements that are not archived, in order.
    pub(super) fn into_residents(self) -> impl Iterator<Item = (Index, Entry)> {
        self.kept_at
            .into_iter()
            .map(|index| index as Index)
            .zip(self.kept)
            .chain((self.first_recent..).zip(self.recent))
    }

    /// Creates a list of `len` statements, which are in the archive unless they are among the `residents`.
    pub(super) fn archived(
        archive: DocumentArchive,
        len: usize,
        residents: impl Iterator<Item = (Index, Entry)>,
    ) -> Self {
        let (mut kept_at, mut kept): (Vec<u32>, Vec<Entry>) =
            residents.map(|(index, entry)| (narrow(index), entry)).unzip();
        kept_at.shrink_to_fit();
        kept.shrink_to_fit();
        Self { first_recent: len, kept_at, kept, archive: Some(archive), ..Self::default() }
    }

    pub(super) fn archive(&self) -> Option<&DocumentArchive> {
        self.archive.as_ref()
    }

    /// Frees the archived statements that were read.
    pub(super) fn forget_read(&mut self) {
        if !self.read.is_empty() {
            self.read = FrozenBTreeMap::default();
        }
    }

    fn in_memory(&self, index: Index) -> Option<&Entry> {
        self.resident(index).or_else(|| self.read.get(&index))
    }

    fn required_archive(&self) -> &DocumentArchive {
        self.archive.as_ref().expect("a statement that is not in memory was archived")
    }

    fn place(&self, index: Index) -> Place {
        self.required_archive().require(Table::Places.at(&index))
    }

    pub(super) fn load(&self, index: Index) -> Entry {
        self.place(index).into_entry(self.required_archive())
    }
}

impl std::ops::Index<Index> for Entries {
    type Output = Entry;

    fn index(&self, index: Index) -> &Entry {
        self.in_memory(index).unwrap_or_else(|| self.read.insert(index, Box::new(self.load(index))))
    }
}

impl Clone for Entries {
    fn clone(&self) -> Self {
        Self {
            first_recent: self.first_recent,
            recent: self.recent.clone(),
            kept_at: self.kept_at.clone(),
            kept: self.kept.clone(),
            archive: self.archive.clone(),
            read: FrozenBTreeMap::default(),
        }
    }
}

impl fmt::Debug for Entries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.residents()).finish()
    }
}

/// An iterator over [`Entries`].
#[derive(Debug, Clone)]
pub struct Iter<'e> {
    entries: &'e Entries,
    rest: Range<Index>,
}

impl<'e> Iterator for Iter<'e> {
    type Item = &'e Entry;

    fn next(&mut self) -> Option<&'e Entry> {
        self.rest.next().map(|index| &self.entries[index])
    }

    fn nth(&mut self, skipped: usize) -> Option<&'e Entry> {
        self.rest.nth(skipped).map(|index| &self.entries[index])
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.rest.size_hint()
    }
}

impl DoubleEndedIterator for Iter<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.rest.next_back().map(|index| &self.entries[index])
    }
}

impl ExactSizeIterator for Iter<'_> {}

impl<'e> IntoIterator for &'e Entries {
    type Item = &'e Entry;
    type IntoIter = Iter<'e>;

    fn into_iter(self) -> Iter<'e> {
        self.iter()
    }
}

#[cfg(test)]
thread_local! {
    /// The number of calls of [`Entries::links`], for tests of the cost of searches.
    pub(super) static LINKS_READ: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

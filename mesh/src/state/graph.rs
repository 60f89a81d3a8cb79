//! The statements of one document and their causal order.
//!
//! A statement is inserted only after its parents, so the order of insertion is a topological one. No result depends on
//! which of these orders it is. For each statement, the graph stores its *pivotal* ancestors. These are of the kinds on
//! which the authority or precedence of others can depend. The many small statements (votes, witnesses, keys) are not
//! pivotal, so the sets stay small.

mod ancestor_set;
mod archiving;
mod aside;
mod entries;
mod ids;
mod machines;
mod newest;
mod parents;
mod pivotal_ancestors;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

use keymesh_wire::body::Body;
use keymesh_wire::ids::{DocumentId, PrincipalId, StatementId};
use keymesh_wire::kinds::Order;
use keymesh_wire::statement::CheckedStatement;
use smallvec::SmallVec;

use crate::archive::DocumentArchive;
use crate::buckets::{self, BucketHash};
pub(crate) use ancestor_set::AncestorSet;
pub(in crate::state) use archiving::GraphCheckpoint;
use aside::Aside;
use entries::Marks;
pub use entries::{Entries, Entry};
pub(crate) use pivotal_ancestors::PivotalAncestors;

/// A statement's position in the order of insertion.
pub type Index = usize;

/// Returns an index in half the memory, for lists that grow with a document's age.
pub(in crate::state) fn narrow(index: Index) -> u32 {
    u32::try_from(index).expect("no node stores 4 billion statements of a document")
}

/// The result of inserting a statement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Insertion {
    /// It was inserted at this index.
    New(Index),
    /// It was in the graph before.
    Known,
    /// These parents must be inserted first.
    Missing(Vec<StatementId>),
    /// It belongs to another document.
    Foreign,
}

/// The maximum number of newest statements that are remembered of one author. Honest authors have one, because each of
/// their statements builds on the previous one.
const TIPS: usize = 256;

/// The statements of one document.
#[derive(Debug, Clone)]
pub struct Graph {
    document: DocumentId,
    entries: Entries,
    /// The indexes of the statements that are not archived.
    by_id: BTreeMap<StatementId, u32>,
    /// The newest statements, except those that were set aside.
    heads: BTreeSet<StatementId>,
    /// See [`Graph::set_aside`].
    aside: Aside,
    /// For each author, the statements on which no later statement of the same author builds.
    tips: BTreeMap<PrincipalId, BTreeSet<Index>>,
    /// The same for each custodian, among the statements that only custodians sign.
    custodian_tips: BTreeMap<PrincipalId, BTreeSet<Index>>,
    /// See [`Graph::forked`].
    forked: BTreeSet<PrincipalId>,
    /// See [`Graph::cloned`].
    cloned: BTreeSet<PrincipalId>,
    /// The number of pivotal statements.
    columns: u32,
    /// For pivotal statements, the last set of ancestors in which each is the latest. New statements with an equal set
    /// share it.
    pasts: BTreeMap<usize, PivotalAncestors>,
    /// See [`Graph::frame`].
    frame: Vec<Index>,
    archived_frame: usize,
    /// The archive from which all statements were read back. Their envelopes are still only in its store.
    former_archive: Option<DocumentArchive>,
    /// Hashes of the ids by bucket, computed on demand.
    buckets: Vec<OnceLock<BucketHash>>,
}

impl Graph {
    /// Creates a graph from the first statement of a document.
    pub fn begin(genesis: CheckedStatement) -> Self {
        let mut graph = Self {
            document: genesis.document(),
            entries: Entries::default(),
            by_id: BTreeMap::new(),
            heads: BTreeSet::new(),
            aside: Aside::default(),
            tips: BTreeMap::new(),
            custodian_tips: BTreeMap::new(),
            forked: BTreeSet::new(),
            cloned: BTreeSet::new(),
            columns: 0,
            pasts: BTreeMap::new(),
            frame: Vec::new(),
            archived_frame: 0,
            former_archive: None,
            buckets: Vec::new(),
        };
        graph.insert(genesis);
        graph
    }

    /// Reserves memory for this number of further statements.
    pub fn reserve(&mut self, statements: usize) {
        self.entries.reserve(statements);
    }

    pub fn document(&self) -> DocumentId {
        self.document
    }

    /// Adds a statement if its parents are in the graph.
    pub fn insert(&mut self, statement: CheckedStatement) -> Insertion {
        if statement.document() != self.document {
            return Insertion::Foreign;
        }
        let id = statement.id();
        if self.contains(&id) {
            return Insertion::Known;
        }
        let mut parents: SmallVec<Index, 2> = SmallVec::with_capacity(statement.parents().len());
        let mut missing = Vec::new();
        for parent in statement.parents() {
            match self.index(parent) {
                Some(index) => parents.push(index),
                None => missing.push(*parent),
            }
        }
        if !missing.is_empty() {
            return Insertion::Missing(missing);
        }
        let mut past = PivotalAncestors::default();
        let mut height = 0;
        for parent in &parents {
            let parent = &self.entries[*parent];
            height = height.max(parent.height + 1);
            past.unite(&parent.past);
            if let Some(column) = parent.column() {
                past.insert(column as usize);
            }
        }
        self.share(&mut past);
        let column = statement.signed_body().is_some_and(pivotal).then_some(self.columns);
        self.columns += u32::from(column.is_some());
        for parent in statement.parents() {
            self.heads.remove(parent);
        }
        let covers = self.heads.is_empty();
        self.heads.insert(id);
        let index = self.entries.len();
        self.aside.take_back(&parents, index, &self.entries);
        self.by_id.insert(id, narrow(index));
        let buckets = buckets::bucket_count(index + 1);
        if self.buckets.len() == buckets {
            self.buckets[buckets::bucket(&id, buckets)] = OnceLock::new();
        } else {
            self.buckets = vec![OnceLock::new(); buckets];
        }
        if is_in_frame(&statement) {
            self.frame.push(index);
        }
        let author = statement.author();
        self.entries.push(Entry { statement, parents, height, past, marks: Marks::new(column, covers) });
        self.advance_tips(author, index);
        Insertion::New(index)
    }

    /// Replaces a new statement's ancestors by an equal set that is in memory already.
    fn share(&mut self, past: &mut PivotalAncestors) {
        let Some(latest) = past.latest() else { return };
        match self.pasts.get(&latest) {
            Some(known) if known == past => past.clone_from(known),
            _ => drop(self.pasts.insert(latest, past.clone())),
        }
    }

    /// Replaces those of an author's tips that are ancestors of the newest statement.
    fn advance_tips(&mut self, author: PrincipalId, newest: Index) {
        let known = self.tips.remove(&author).unwrap_or_default();
        let mut tips = self.tips_apart(&known, newest);
        tips.insert(newest);
        if tips.len() > TIPS {
            tips.pop_first();
        }
        self.tips.insert(author, tips);
        if self.entries[newest].statement.body().is_some_and(is_custodian_statement) {
            self.advance_custodian_tips(author, newest);
        }
    }

    /// Returns those of an author's tips that are not ancestors of the newest statement.
    fn tips_apart(&self, tips: &BTreeSet<Index>, newest: Index) -> BTreeSet<Index> {
        // No tip is an ancestor of another. Without this, each statement of a long branch would search the whole branch.
        tips.iter().copied().filter(|tip| !self.is_ancestor(*tip, newest, tips)).collect()
    }

    /// Returns true if `earlier` is an ancestor of `later`. Unlike [`Graph::precedes`], this works for all kinds. The search
    /// skips the ancestors of those in `unrelated`.
    fn is_ancestor(&self, earlier: Index, later: Index, unrelated: &BTreeSet<Index>) -> bool {
        if self.entries[later].covers() {
            return earlier < later && !self.aside.is_left_out(earlier, later);
        }
        let floor = self.entries.links(earlier).height;
        let mut seen = BTreeSet::new();
        let mut open = self.entries[later].parents.clone();
        while let Some(next) = open.pop() {
            if next == earlier {
                return true;
            }
            if unrelated.contains(&next) {
                continue;
            }
            let entry = self.entries.links(next);
            if entry.covers {
                if earlier < next && !self.aside.is_left_out(earlier, next) {
                    return true;
                }
            } else if entry.height > floor && seen.insert(next) {
                open.extend(&entry.parents);
            }
        }
        false
    }

    /// Returns the `candidates` that build on `earlier`.
    pub(super) fn descendants_among(&self, earlier: Index, candidates: &BTreeSet<Index>) -> BTreeSet<Index> {
        self.descendants_of_any(&BTreeSet::from([earlier]), candidates)
    }

    /// Returns the `candidates` that build on at least one of the `earlier` statements. Visits each statement in
    /// between only once, so the time does not grow with the square of their number.
    pub(super) fn descendants_of_any(
        &self,
        earlier: &BTreeSet<Index>,
        candidates: &BTreeSet<Index>,
    ) -> BTreeSet<Index> {
        let floor = earlier.iter().map(|index| self.entries[*index].height).min().unwrap_or(u32::MAX);
        let mut visited: BTreeSet<Index> = BTreeSet::new();
        let mut open: Vec<Index> = candidates.iter().copied().collect();
        while let Some(next) = open.pop() {
            let entry = self.entries.links(next);
            if entry.height > floor && visited.insert(next) && !entry.covers {
                open.extend(&entry.parents);
            }
        }
        let mut descendants: BTreeSet<Index> = BTreeSet::new();
        // In this order, parents come before their children.
        for index in visited {
            let entry = self.entries.links(index);
            let is_descendant = if entry.covers {
                earlier.range(..index).any(|earlier| !self.aside.is_left_out(*earlier, index))
            } else {
                entry.parents.iter().any(|parent| earlier.contains(parent) || descendants.contains(parent))
            };
            if is_descendant {
                descendants.insert(index);
            }
        }
        descendants.retain(|index| candidates.contains(index));
        descendants
    }

    /// Frees the envelope of a statement that is on disk, if it is of a kind of which there can be millions.
    pub(crate) fn forget_envelope(&mut self, id: &StatementId) {
        if let Some(entry) = self.by_id.get(id).and_then(|index| self.entries.resident_mut(*index as Index))
            && entry.statement.signed_body().is_some_and(Body::is_about_one_object)
        {
            entry.statement.forget_envelope();
        }
    }

    pub fn get(&self, id: &StatementId) -> Option<&CheckedStatement> {
        self.index(id).map(|index| &self.entries[index].statement)
    }

    /// Returns the envelope of a statement. Reads it from the store if the graph has or had an archive.
    pub fn envelope(&self, id: &StatementId) -> Option<Vec<u8>> {
        let archive = self.archive().or(self.former_archive.as_ref());
        match (self.resident(id).map(|entry| entry.statement.bytes()), archive) {
            (Some(bytes @ [_, ..]), _) => Some(bytes.to_vec()),
            (_, Some(archive)) if self.contains(id) => Some(archive.statement(id).bytes().to_vec()),
            _ => None,
        }
    }

    /// Returns all statements, parents before children.
    pub fn entries(&self) -> &Entries {
        &self.entries
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns false, because a graph always contains the first statement.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the newest statements, on which no other builds. Leaves out those that were set aside.
    pub fn heads(&self) -> impl Iterator<Item = &StatementId> {
        self.heads.iter()
    }

    /// Returns true if the pivotal statement `earlier` is an ancestor of `later`.
    pub fn precedes(&self, earlier: Index, later: Index) -> bool {
        self.entries[later].past.contains(self.column(earlier))
    }

    /// Returns the position of a pivotal statement in [`PivotalAncestors`].
    pub(super) fn column(&self, index: Index) -> usize {
        let Some(column) = self.entries[index].column() else {
            unreachable!("precedence is only asked of pivotal kinds")
        };
        column as usize
    }

    /// Like [`Graph::column`], for a statement that need not be pivotal.
    pub(super) fn pivotal_column(&self, index: Index) -> Option<usize> {
        self.entries[index].column().map(|column| column as usize)
    }

    /// Returns the pivotal ancestors of a statement.
    pub(super) fn past(&self, index: Index) -> &PivotalAncestors {
        &self.entries[index].past
    }

    /// Returns true if a statement is pivotal and in this set.
    pub(super) fn is_in(&self, index: Index, past: &PivotalAncestors) -> bool {
        self.entries[index].column().is_some_and(|column| past.contains(column as usize))
    }

    /// Returns the pivotal ancestors of a new statement with these parents. If a parent is not in the graph either, it
    /// is left out, and `coming` contains its pivotal ancestors. Returns `None` if a parent is unknown.
    pub(super) fn past_with(
        &self,
        parents: &[StatementId],
        coming: &BTreeMap<StatementId, PivotalAncestors>,
    ) -> Option<PivotalAncestors> {
        let mut past = PivotalAncestors::default();
        for parent in parents {
            match self.index(parent) {
                Some(index) => past.unite(&self.pivotal_up_to(index)),
                None => past.unite(coming.get(parent)?),
            }
        }
        Some(past)
    }

    /// Returns the pivotal ancestors of a statement, including the statement itself if it is pivotal.
    fn pivotal_up_to(&self, index: Index) -> PivotalAncestors {
        let entry = &self.entries[index];
        let mut past = entry.past.clone();
        if let Some(column) = entry.column() {
            past.insert(column as usize);
        }
        past
    }

    /// Returns all ancestors of a statement, pivotal or not.
    pub fn ancestors(&self, index: Index) -> AncestorSet {
        let mut seen = AncestorSet::default();
        self.add_past(index, &mut seen);
        seen
    }

    /// Adds a statement and its ancestors to `known`, which contains the ancestors of all its statements. Returns those
    /// that were new, in order.
    pub(super) fn add_with_ancestors(&self, index: Index, known: &mut AncestorSet) -> Vec<Index> {
        let (mut new, mut open) = (Vec::new(), vec![index]);
        while let Some(next) = open.pop() {
            if known.insert(next) {
                new.push(next);
                open.extend_from_slice(&self.entries[next].parents);
            }
        }
        new.sort_unstable();
        new
    }

    /// Adds all ancestors of a statement to `seen`.
    pub(crate) fn add_past(&self, index: Index, seen: &mut AncestorSet) {
        let entry = self.entries.links(index);
        if entry.covers {
            return self.aside.fill(index, seen);
        }
        let mut open = entry.parents;
        while let Some(next) = open.pop() {
            if !seen.insert(next) {
                continue;
            }
            let entry = self.entries.links(next);
            if entry.covers {
                self.aside.fill(next, seen);
            } else {
                open.extend(&entry.parents);
            }
        }
    }

    /// Returns the memory for the pivotal ancestors of a new statement, in bytes, if its author chooses parents to waste it.
    pub(crate) fn ancestry_bytes(&self) -> usize {
        self.columns as usize / 8
    }

    /// Returns the indexes of the statements about the tenant as a whole: admins, nodes, roots, namespaces, keyrings,
    /// policies and proposals. Leaves out those about single keys, instances and revocations, of which there can be
    /// millions. A node also leaves out archived endorsements and destructions, which have taken effect.
    pub fn frame(&self) -> &[Index] {
        &self.frame
    }
}

fn is_in_frame(statement: &CheckedStatement) -> bool {
    !statement.signed_body().is_some_and(Body::is_about_one_object)
}

/// Returns true for kinds that only custodians sign, and that their nodes sign automatically.
fn is_custodian_statement(body: &Body) -> bool {
    body.properties().order == Order::Chained
}

/// Returns true if the authority or precedence of other statements can depend on this kind.
fn pivotal(body: &Body) -> bool {
    body.properties().order == Order::Pivotal
}

//! The statements of one document and their causal order.
//!
//! A statement is inserted only after its parents, so the order of insertion is a topological one. No result depends on
//! which of these orders it is. For each statement, the graph stores its *pivotal* ancestors. These are of the kinds on
//! which the authority or precedence of others can depend. The many small statements (votes, witnesses, keys) are not
//! pivotal, so the sets stay small.

mod aside;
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

use crate::buckets::{self, BucketHash};
use aside::Aside;
pub use pivotal_ancestors::PivotalAncestors;

/// A statement's position in the order of insertion.
pub type Index = usize;

/// A set of statements, by index; usually all ancestors of one or more statements.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AncestorSet(Vec<u64>);

impl AncestorSet {
    /// Returns true if the set contains the statement at this index.
    pub fn contains(&self, index: &Index) -> bool {
        self.0.get(index / 64).is_some_and(|word| word & (1 << (index % 64)) != 0)
    }

    /// Adds all statements of another set.
    pub(super) fn add(&mut self, other: &Self) {
        if self.0.len() < other.0.len() {
            self.0.resize(other.0.len(), 0);
        }
        self.0.iter_mut().zip(&other.0).for_each(|(word, more)| *word |= more);
    }

    /// Returns the indexes in this set that are not in `other`, in order.
    pub(super) fn beyond(&self, other: &Self) -> Vec<Index> {
        let others = other.0.iter().copied().chain(std::iter::repeat(0));
        let words = self.0.iter().zip(others).map(|(word, other)| word & !other);
        places(words)
    }

    /// Returns the indexes below `end` that are not in this set, in order.
    pub(super) fn missing(&self, end: Index) -> Vec<Index> {
        let mut all = Self::default();
        all.fill(end);
        all.beyond(self)
    }

    /// Adds an index. Returns true if it was new.
    pub(super) fn insert(&mut self, index: Index) -> bool {
        if self.0.len() <= index / 64 {
            self.0.resize(index / 64 + 1, 0);
        }
        let (word, bit) = (&mut self.0[index / 64], 1 << (index % 64));
        let is_new = *word & bit == 0;
        *word |= bit;
        is_new
    }

    fn remove(&mut self, index: Index) {
        if let Some(word) = self.0.get_mut(index / 64) {
            *word &= !(1 << (index % 64));
        }
    }

    /// Adds every index below `end`.
    fn fill(&mut self, end: Index) {
        if self.0.len() < end.div_ceil(64) {
            self.0.resize(end.div_ceil(64), 0);
        }
        self.0[..end / 64].fill(u64::MAX);
        if !end.is_multiple_of(64) {
            self.0[end / 64] |= (1 << (end % 64)) - 1;
        }
    }
}

/// Returns the positions of all bits that are set in `words`, in order.
fn places(words: impl Iterator<Item = u64>) -> Vec<Index> {
    let mut places = Vec::new();
    for (place, mut word) in words.enumerate() {
        while word != 0 {
            places.push(place * 64 + word.trailing_zeros() as usize);
            word &= word - 1;
        }
    }
    places
}

/// One statement in the graph.
#[derive(Debug, Clone)]
pub struct Entry {
    pub statement: CheckedStatement,
    /// The indexes of its parents.
    pub parents: SmallVec<[Index; 2]>,
    height: u64,
    past: PivotalAncestors,
    column: Option<usize>,
    /// True if all earlier statements are ancestors of this one, except those that were set aside. Searches for
    /// ancestors end here.
    covers: bool,
}

impl Entry {
    /// Returns the number of statements on the longest way from this one back to the document's beginning.
    pub fn height(&self) -> u64 {
        self.height
    }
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
    entries: Vec<Entry>,
    by_id: BTreeMap<StatementId, Index>,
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
    /// For each pivotal statement, the last set of ancestors in which it is the latest. New statements with an equal set
    /// share it.
    pasts: Vec<Option<PivotalAncestors>>,
    /// See [`Graph::frame`].
    frame: Vec<Index>,
    /// Hashes of the ids by bucket, computed on demand.
    buckets: Vec<OnceLock<BucketHash>>,
}

impl Graph {
    /// Creates a graph from the first statement of a document.
    pub fn begin(genesis: CheckedStatement) -> Self {
        let mut graph = Self {
            document: genesis.document(),
            entries: Vec::new(),
            by_id: BTreeMap::new(),
            heads: BTreeSet::new(),
            aside: Aside::default(),
            tips: BTreeMap::new(),
            custodian_tips: BTreeMap::new(),
            forked: BTreeSet::new(),
            cloned: BTreeSet::new(),
            pasts: Vec::new(),
            frame: Vec::new(),
            buckets: Vec::new(),
        };
        graph.insert(genesis);
        graph
    }

    /// Reserves memory for this number of further statements.
    pub fn reserve(&mut self, statements: usize) {
        self.entries.reserve_exact(statements);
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
        if self.by_id.contains_key(&id) {
            return Insertion::Known;
        }
        let mut parents: SmallVec<[Index; 2]> = SmallVec::with_capacity(statement.parents().len());
        let mut missing = Vec::new();
        for parent in statement.parents() {
            match self.by_id.get(parent) {
                Some(index) => parents.push(*index),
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
            if let Some(column) = parent.column {
                past.insert(column);
            }
        }
        self.share(&mut past);
        let column = statement.body().is_some_and(pivotal).then(|| {
            self.pasts.push(None);
            self.pasts.len() - 1
        });
        for parent in statement.parents() {
            self.heads.remove(parent);
        }
        let covers = self.heads.is_empty();
        self.heads.insert(id);
        let index = self.entries.len();
        self.aside.take_back(&parents, index, &self.entries);
        self.by_id.insert(id, index);
        let buckets = buckets::bucket_count(self.by_id.len());
        if self.buckets.len() == buckets {
            self.buckets[buckets::bucket(&id, buckets)] = OnceLock::new();
        } else {
            self.buckets = vec![OnceLock::new(); buckets];
        }
        if !statement.body().is_some_and(Body::is_about_one_object) {
            self.frame.push(index);
        }
        let author = statement.author();
        self.entries.push(Entry { statement, parents, height, past, column, covers });
        self.advance_tips(author, index);
        Insertion::New(index)
    }

    /// Replaces a new statement's ancestors by an equal set that is in memory already.
    fn share(&mut self, past: &mut PivotalAncestors) {
        let Some(latest) = past.latest() else { return };
        match &mut self.pasts[latest] {
            Some(known) if known == past => past.clone_from(known),
            known => *known = Some(past.clone()),
        }
    }

    /// Replaces those of an author's tips that are ancestors of the newest statement.
    fn advance_tips(&mut self, author: PrincipalId, newest: Index) {
        let mut tips = self.tips.remove(&author).unwrap_or_default();
        tips.retain(|tip| !self.is_ancestor(*tip, newest));
        tips.insert(newest);
        if tips.len() > TIPS {
            tips.pop_first();
        }
        self.tips.insert(author, tips);
        if self.entries[newest].statement.body().is_some_and(is_custodian_statement) {
            self.advance_custodian_tips(author, newest);
        }
    }

    /// Returns true if `earlier` is an ancestor of `later`. Unlike [`Graph::precedes`], this works for all kinds.
    fn is_ancestor(&self, earlier: Index, later: Index) -> bool {
        if self.entries[later].covers {
            return earlier < later && !self.aside.is_left_out(earlier, later);
        }
        let floor = self.entries[earlier].height;
        let mut seen = BTreeSet::new();
        let mut open = self.entries[later].parents.clone();
        while let Some(next) = open.pop() {
            if next == earlier {
                return true;
            }
            let entry = &self.entries[next];
            if entry.covers {
                if earlier < next && !self.aside.is_left_out(earlier, next) {
                    return true;
                }
            } else if entry.height > floor && seen.insert(next) {
                open.extend_from_slice(&entry.parents);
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
        let floor = earlier.iter().map(|index| self.entries[*index].height).min().unwrap_or(u64::MAX);
        let mut visited: BTreeSet<Index> = BTreeSet::new();
        let mut open: Vec<Index> = candidates.iter().copied().collect();
        while let Some(next) = open.pop() {
            let entry = &self.entries[next];
            if entry.height > floor && visited.insert(next) && !entry.covers {
                open.extend_from_slice(&entry.parents);
            }
        }
        let mut descendants: BTreeSet<Index> = BTreeSet::new();
        // In this order, parents come before their children.
        for index in visited {
            let entry = &self.entries[index];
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

    pub fn contains(&self, id: &StatementId) -> bool {
        self.by_id.contains_key(id)
    }

    /// Frees the envelope of a statement that is on disk, if it is of a kind of which there can be millions.
    pub fn forget_envelope(&mut self, id: &StatementId) {
        if let Some(entry) = self.by_id.get(id).map(|index| &mut self.entries[*index])
            && entry.statement.body().is_some_and(Body::is_about_one_object)
        {
            entry.statement.forget_envelope();
        }
    }

    pub fn get(&self, id: &StatementId) -> Option<&CheckedStatement> {
        self.by_id.get(id).map(|index| &self.entries[*index].statement)
    }

    /// Returns the number of statements on the longest way from a statement back to the document's beginning.
    pub fn height(&self, id: &StatementId) -> Option<u64> {
        self.by_id.get(id).map(|index| self.entries[*index].height)
    }

    pub fn index(&self, id: &StatementId) -> Option<Index> {
        self.by_id.get(id).copied()
    }

    /// Returns all statements, parents before children.
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// Returns the statements alone, parents before children.
    pub fn into_statements(self) -> impl Iterator<Item = CheckedStatement> {
        self.entries.into_iter().map(|entry| entry.statement)
    }

    /// Returns all ids in ascending order.
    pub fn ids(&self) -> impl Iterator<Item = &StatementId> {
        self.by_id.keys()
    }

    /// Returns a hash over the ids in each of `buckets` buckets.
    pub fn bucket_hashes(&self, buckets: usize) -> Vec<BucketHash> {
        let hash = |bucket: usize| {
            let (first, last) = buckets::bounds(bucket, buckets);
            buckets::hash(self.by_id.range(first..=last).map(|(id, _)| id))
        };
        if buckets != self.buckets.len() {
            return (0..buckets).map(hash).collect();
        }
        let known = self.buckets.iter().enumerate();
        known.map(|(bucket, known)| *known.get_or_init(|| hash(bucket))).collect()
    }

    /// Returns a digest over all ids. Only buckets that have changed are hashed again.
    pub fn bucket_root(&self) -> [u8; 32] {
        buckets::root(self.bucket_hashes(self.buckets.len()).into_iter())
    }

    /// Returns the ids in one of `buckets` buckets, in ascending order.
    pub fn ids_in(&self, bucket: usize, buckets: usize) -> impl Iterator<Item = &StatementId> {
        let (first, last) = buckets::bounds(bucket, buckets);
        self.by_id.range(first..=last).map(|(id, _)| id)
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
        let Some(column) = self.entries[index].column else {
            unreachable!("precedence is only asked of pivotal kinds")
        };
        column
    }

    /// Like [`Graph::column`], for a statement that need not be pivotal.
    pub(super) fn pivotal_column(&self, index: Index) -> Option<usize> {
        self.entries[index].column
    }

    /// Returns the pivotal ancestors of a statement.
    pub(super) fn past(&self, index: Index) -> &PivotalAncestors {
        &self.entries[index].past
    }

    /// Returns true if a statement is pivotal and in this set.
    pub(super) fn is_in(&self, index: Index, past: &PivotalAncestors) -> bool {
        self.entries[index].column.is_some_and(|column| past.contains(column))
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
            match self.by_id.get(parent) {
                Some(index) => past.unite(&self.pivotal_up_to(*index)),
                None => past.unite(coming.get(parent)?),
            }
        }
        Some(past)
    }

    /// Returns the pivotal ancestors of a statement, including the statement itself if it is pivotal.
    fn pivotal_up_to(&self, index: Index) -> PivotalAncestors {
        let entry = &self.entries[index];
        let mut past = entry.past.clone();
        if let Some(column) = entry.column {
            past.insert(column);
        }
        past
    }

    /// Returns all ancestors of a statement, pivotal or not.
    pub fn ancestors(&self, index: Index) -> AncestorSet {
        let mut seen = AncestorSet::default();
        self.add_past(index, &mut seen);
        seen
    }

    /// Does the same, where `known` contains the statement `last` and all of its ancestors. The search ends there.
    pub(super) fn ancestors_beyond(&self, index: Index, last: Option<Index>, known: &AncestorSet) -> AncestorSet {
        let mut seen = AncestorSet::default();
        let mut open = self.entries[index].parents.to_vec();
        while let Some(next) = open.pop() {
            if Some(next) == last {
                seen.add(known);
            } else if seen.insert(next) {
                open.extend_from_slice(&self.entries[next].parents);
            }
        }
        seen
    }

    /// Adds all ancestors of a statement to `seen`.
    pub fn add_past(&self, index: Index, seen: &mut AncestorSet) {
        if self.entries[index].covers {
            return self.aside.fill(index, seen);
        }
        let mut open = self.entries[index].parents.clone();
        while let Some(next) = open.pop() {
            if !seen.insert(next) {
                continue;
            }
            let entry = &self.entries[next];
            if entry.covers {
                self.aside.fill(next, seen);
            } else {
                open.extend_from_slice(&entry.parents);
            }
        }
    }

    /// Returns the memory for the pivotal ancestors of a new statement, in bytes, if its author chooses parents to waste it.
    pub fn ancestry_bytes(&self) -> usize {
        self.pasts.len() / 8
    }

    /// Returns the indexes of the statements about the tenant as a whole: admins, nodes, roots, namespaces, keyrings,
    /// policies and proposals. Leaves out those about single keys, instances and revocations, of which there can be
    /// millions.
    pub fn frame(&self) -> &[Index] {
        &self.frame
    }
}

/// Returns true for kinds that only custodians sign, and that their nodes sign automatically.
fn is_custodian_statement(body: &Body) -> bool {
    body.properties().order == Order::Chained
}

/// Returns true if the authority or precedence of other statements can depend on this kind.
fn pivotal(body: &Body) -> bool {
    body.properties().order == Order::Pivotal
}

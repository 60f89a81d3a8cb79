//! Denials in force, and the statements that are concurrent with them.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use keymesh_wire::ids::PrincipalId;

use super::series::Series;
use super::{Authority, Viewpoint};
use crate::state::graph::{Graph, Index};

/// Denials that are being evaluated and are in effect, by what they deny. They apply to statements outside their ancestors.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct InForce<K> {
    against: BTreeMap<K, Series>,
    all: Series,
    /// For statements that are being evaluated, the denials that are neither their ancestors nor their descendants.
    concurrent: BTreeMap<Index, Arc<Series>>,
    /// The number of statements when `concurrent` was computed. No denial builds on a later one.
    end: Index,
}

impl<K> Default for InForce<K> {
    fn default() -> Self {
        Self { against: BTreeMap::new(), all: Series::default(), concurrent: BTreeMap::new(), end: 0 }
    }
}

impl<K: Ord> InForce<K> {
    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(super) fn contains(&self, graph: &Graph, denial: Index) -> bool {
        self.all.contains(graph.column(denial))
    }

    pub(super) fn against(&self, denied: &K) -> Option<&Series> {
        self.against.get(denied)
    }

    /// Adds denials. `open` are the statements that are being evaluated, in order. Only those can be asked about whose
    /// authors `is_affected` selects.
    pub(super) fn add(
        &mut self,
        graph: &Graph,
        denials: Vec<(Index, K)>,
        open: &[Index],
        is_affected: impl Fn(&Self, &PrincipalId) -> bool,
    ) {
        for (denial, denied) in denials {
            self.against.entry(denied).or_default().insert(graph.column(denial));
            self.all.insert(graph.column(denial));
        }
        let is_asked = |index: &Index| is_affected(self, &graph.entries()[*index].statement.author());
        let asked: BTreeSet<Index> = open.iter().copied().filter(is_asked).collect();
        (self.concurrent, self.end) = (concurrent(graph, &self.all, open, &asked), graph.len());
    }
}

/// Returns for each of the statements in `asked` the denials that are concurrent with it, if there are any.
///
/// Each statement passes the denials that build on it to its parents. Only `open` statements are visited, because earlier
/// blocks contain no descendant of them.
fn concurrent(
    graph: &Graph,
    denials: &Series,
    open: &[Index],
    asked: &BTreeSet<Index>,
) -> BTreeMap<Index, Arc<Series>> {
    let Some(first) = asked.first().copied() else { return BTreeMap::new() };
    let mut descendants: BTreeMap<Index, Rc<Series>> = BTreeMap::new();
    let (mut found, mut distinct) = (BTreeMap::new(), BTreeSet::<Arc<Series>>::new());
    for index in open.iter().rev().copied().take_while(|index| *index >= first) {
        let mut later = descendants.remove(&index).unwrap_or_default();
        if asked.contains(&index) {
            let past = graph.past(index);
            let apart = Arc::new(denials.part(|place| !(past.word(place) | later.word(place))));
            if !apart.is_empty() {
                distinct.insert(apart.clone());
                found.extend(distinct.get(&apart).map(|shared| (index, shared.clone())));
            }
        }
        if let Some(column) = graph.pivotal_column(index).filter(|column| denials.contains(*column)) {
            Rc::make_mut(&mut later).insert(column);
        }
        for parent in graph.entries()[index].parents.iter().filter(|parent| **parent >= first && !later.is_empty()) {
            let known = descendants.entry(*parent).or_insert_with(|| later.clone());
            if !Rc::ptr_eq(known, &later) {
                let is_smaller = known.word_count() < later.word_count();
                let other = if is_smaller { std::mem::replace(known, later.clone()) } else { later.clone() };
                Rc::make_mut(known).unite(&other);
            }
        }
    }
    found
}

impl Authority<'_> {
    /// Returns, for each place, the bits of the denials that are concurrent with the statement at `at`.
    pub(super) fn concurrent_with<'a, K>(
        &'a self,
        denials: &'a InForce<K>,
        at: Viewpoint<'a>,
    ) -> impl Fn(usize) -> u64 {
        let known = match at {
            Viewpoint::Before(index) if index < denials.end => Some(denials.concurrent.get(&index)),
            Viewpoint::Before(_) | Viewpoint::With(_) | Viewpoint::New(..) | Viewpoint::End => None,
        };
        let past = self.past_at(at);
        move |place| match known {
            Some(known) => known.map_or(0, |known| known.word(place)),
            None => past.map_or(0, |past| !past.word(place)),
        }
    }
}

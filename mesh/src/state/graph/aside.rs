//! Statements without effect that are set aside, so that they cost nothing.
//!
//! New statements do not name them as parents. Otherwise, the next block would make them final, and every node would keep
//! them permanently. If another statement builds on one after all, it is an ancestor like any other.
//!
//! A statement can *cover* all earlier ones ([`super::Entry`]), so that searches for ancestors end there. It still does if
//! it omits only statements that were set aside. For each of these, [`Aside`] knows from which index on it is an
//! ancestor of those that cover it.

use std::collections::{BTreeMap, BTreeSet};

use super::entries::Marks;
use super::{AncestorSet, Entries, Graph, Index};
use crate::archive::record;

/// The index from which on nothing builds on a statement.
const NEVER: Index = Index::MAX;

/// The statements that are or were set aside. The value is the index of the first statement that can build on it.
#[derive(Debug, Clone, Default)]
pub(super) struct Aside {
    since: BTreeMap<Index, Index>,
}

record!(Aside { since });

impl Aside {
    /// Returns true if a statement is set aside now.
    pub(super) fn contains(&self, index: Index) -> bool {
        self.since.get(&index) == Some(&NEVER)
    }

    /// Records that the new statement `by` builds on `parents`.
    pub(super) fn take_back(&mut self, parents: &[Index], by: Index, entries: &Entries) {
        if self.since.is_empty() {
            return;
        }
        let mut open = parents.to_vec();
        while let Some(next) = open.pop() {
            if let Some(since) = self.since.get_mut(&next).filter(|since| **since == NEVER) {
                *since = by;
                open.extend_from_slice(&entries[next].parents);
            }
        }
    }

    /// Returns true if `later`, which covers all earlier statements, does not build on `earlier`.
    pub(super) fn is_left_out(&self, earlier: Index, later: Index) -> bool {
        self.since.get(&earlier).is_some_and(|since| *since > later)
    }

    /// Adds all ancestors of a statement that covers all earlier ones.
    pub(super) fn fill(&self, index: Index, seen: &mut AncestorSet) {
        let left_out = self.since.range(..index).filter(|(_, since)| **since > index).map(|(earlier, _)| *earlier);
        let left_out: Vec<Index> = left_out.filter(|earlier| !seen.contains(earlier)).collect();
        seen.fill(index);
        left_out.into_iter().for_each(|earlier| seen.remove(earlier));
    }
}

impl Graph {
    /// Returns true if a statement is set aside.
    pub fn is_aside(&self, index: Index) -> bool {
        self.aside.contains(index)
    }

    /// Sets those of the `idle` statements aside on which only others of them build, and no longer any others. `open`
    /// are all statements in no block, and the proposal of the last block, in order.
    pub(in crate::state) fn set_aside(&mut self, open: &[Index], idle: &BTreeSet<Index>) {
        let (mut heads, mut named, mut aside) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        for index in open.iter().rev().copied() {
            let is_named = named.contains(&index);
            if !is_named && idle.contains(&index) {
                aside.insert(index);
                continue;
            }
            let entry = &self.entries[index];
            if !is_named {
                heads.insert(entry.statement.id());
            }
            named.extend(entry.parents.iter().copied());
        }
        let next = self.entries.len();
        for (index, since) in &mut self.aside.since {
            if *since == NEVER && !aside.contains(index) {
                *since = next;
            }
        }
        for index in aside {
            // Statements on which it builds can be set aside, too, and it does not omit those.
            if let Some(entry) = self.entries.resident_mut(index) {
                entry.marks = Marks::new(entry.column(), false);
            }
            self.aside.since.insert(index, NEVER);
        }
        self.heads = heads;
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::{Body, EditOp};
    use keymesh_wire::limits;
    use rand_chacha::ChaCha8Rng;
    use rand_core::{Rng, SeedableRng};

    use super::super::entries::LINKS_READ;
    use super::*;
    use crate::state::tests::document_builder::*;

    /// Adds a note on top of these statements.
    fn add(graph: &mut Graph, parents: &BTreeSet<Index>) -> Index {
        let parents =
            parents.iter().take(limits::PARENTS).map(|index| graph.entries()[*index].statement.id()).collect();
        let note = Body::Edit(vec![EditOp::Put { path: vec!["note".into()], value: graph.len().to_string() }]);
        let author = ["ann", "bob", "eve"][graph.len() % 3];
        let statement = signed(&identity(author), &note, Some(graph.document()), parents, 1);
        graph.insert(statement);
        graph.len() - 1
    }

    /// Returns the ancestors of a statement, found without any shortcut.
    fn walk(graph: &Graph, index: Index) -> BTreeSet<Index> {
        let mut seen = BTreeSet::new();
        let mut open = graph.entries()[index].parents.to_vec();
        while let Some(next) = open.pop() {
            if seen.insert(next) {
                open.extend_from_slice(&graph.entries()[next].parents);
            }
        }
        seen
    }

    fn heads(graph: &Graph) -> BTreeSet<Index> {
        graph.heads().filter_map(|head| graph.index(head)).collect()
    }

    #[test]
    fn a_long_branch_next_to_another_tip_of_its_author_is_not_searched_again() {
        let mut graph = Graph::begin(tenant_genesis(&["ann", "bob"], 1));
        let (apart, mut last) = (add(&mut graph, &[0].into()), 0);
        let before = LINKS_READ.get();
        for _ in 0..300 {
            last = add(&mut graph, &[last].into());
        }
        assert!(LINKS_READ.get() - before < 3000, "{} entries were read", LINKS_READ.get() - before);
        assert!(graph.tips.values().any(|tips| *tips == BTreeSet::from([apart, last])));
    }

    #[test]
    fn searches_find_the_same_ancestors_whatever_is_set_aside() {
        for seed in 0..20 {
            let mut rng = ChaCha8Rng::seed_from_u64(seed);
            let mut graph = Graph::begin(tenant_genesis(&["ann", "bob"], 1));
            let mut idle = BTreeSet::new();
            for _ in 0..60 {
                // Most statements build on all heads, some on any statements, and a few on those that are set aside.
                let mut parents = heads(&graph);
                if rng.next_u32() % 3 == 0 {
                    parents = (0..1 + below(&mut rng, 2)).map(|_| below(&mut rng, graph.len())).collect();
                }
                let index = add(&mut graph, &parents);
                if rng.next_u32() % 4 == 0 {
                    idle.insert(index);
                }
                // Some lose or get their effect later.
                if rng.next_u32() % 8 == 0 {
                    let changed = 1 + below(&mut rng, index);
                    if !idle.remove(&changed) {
                        idle.insert(changed);
                    }
                }
                if rng.next_u32() % 2 == 0 {
                    let open: Vec<Index> = (0..graph.len()).collect();
                    graph.set_aside(&open, &idle);
                    let stay: BTreeSet<Index> = (0..graph.len()).filter(|index| !graph.is_aside(*index)).collect();
                    let named = stay.iter().flat_map(|index| walk(&graph, *index)).collect::<BTreeSet<_>>();
                    assert!(named.is_subset(&stay), "what others build on stays");
                    assert_eq!(heads(&graph), stay.difference(&named).copied().collect::<BTreeSet<_>>());
                }
                for later in 0..graph.len() {
                    let (ancestors, found) = (walk(&graph, later), graph.ancestors(later));
                    let found: BTreeSet<Index> = (0..graph.len()).filter(|index| found.contains(index)).collect();
                    assert_eq!(found, ancestors, "seed {seed}, ancestors of {later}");
                    for earlier in (0..graph.len()).filter(|earlier| *earlier != later) {
                        assert_eq!(graph.is_ancestor(earlier, later, &BTreeSet::new()), ancestors.contains(&earlier));
                    }
                }
                let earlier = below(&mut rng, graph.len());
                let some: BTreeSet<Index> = (0..graph.len()).filter(|_| rng.next_u32() % 2 == 0).collect();
                let builds_on = |later: &Index| walk(&graph, *later).contains(&earlier);
                let descendants: BTreeSet<Index> = some.iter().copied().filter(builds_on).collect();
                assert_eq!(graph.descendants_among(earlier, &some), descendants, "seed {seed}, above {earlier}");
            }
        }
    }

    #[test]
    fn later_statements_cover_the_earlier_ones_although_one_is_set_aside() {
        let mut graph = Graph::begin(tenant_genesis(&["ann", "bob"], 1));
        let first = add(&mut graph, &BTreeSet::from([0]));
        let idle = add(&mut graph, &BTreeSet::from([0]));
        graph.set_aside(&[0, first, idle], &BTreeSet::from([idle]));
        assert_eq!(heads(&graph), BTreeSet::from([first]));
        let next = heads(&graph);
        let last = add(&mut graph, &next);
        assert!(graph.entries()[last].covers(), "otherwise, every search would visit all statements");
        assert!(!graph.ancestors(last).contains(&idle));
        let late = add(&mut graph, &BTreeSet::from([idle]));
        assert!(!graph.is_aside(idle) && graph.ancestors(late).contains(&idle));
    }

    /// Nodes keep one entry for each change of rights, and each is as large as the largest body.
    #[test]
    fn an_entry_does_not_grow() {
        assert!(size_of::<super::super::Entry>() <= 656, "box the new field, and run `just decade`");
    }
}

//! Finds the newest of several pivotal statements without comparing each of them with every other.
//!
//! Of the statements that set one thing, those count on which no other one builds. One author can sign tens of
//! thousands of them concurrently. Comparing them in pairs would take every node seconds for each fold.

use super::{Graph, Index, PivotalAncestors};

/// A set of pivotal statements, to compare all of them at once with the ancestors of another statement. Contains only
/// the words of [`PivotalAncestors`] that are not zero, so a small set is fast in a large document, too.
#[derive(Debug, Clone, Default)]
pub(crate) struct PivotalSet(Vec<(usize, u64)>);

impl PivotalSet {
    fn contains(&self, column: usize) -> bool {
        let found = self.0.binary_search_by_key(&(column / 64), |(place, _)| *place);
        found.is_ok_and(|found| self.0[found].1 & (1 << (column % 64)) != 0)
    }

    /// Removes all statements in `past`.
    fn remove(&mut self, past: &PivotalAncestors) {
        let mut has_zeros = false;
        for (place, word) in self.0.iter_mut().take_while(|(place, _)| *place < past.word_count()) {
            *word &= !past.word(*place);
            has_zeros |= *word == 0;
        }
        if has_zeros {
            self.0.retain(|(_, word)| *word != 0);
        }
    }
}

impl Graph {
    /// Returns these pivotal statements as a set.
    pub(crate) fn pivotal_set(&self, statements: impl IntoIterator<Item = Index>) -> PivotalSet {
        let mut columns: Vec<usize> = statements.into_iter().map(|index| self.column(index)).collect();
        columns.sort_unstable();
        let mut words: Vec<(usize, u64)> = Vec::new();
        for column in columns {
            let (place, bit) = (column / 64, 1 << (column % 64));
            match words.last_mut() {
                Some((last, word)) if *last == place => *word |= bit,
                _ => words.push((place, bit)),
            }
        }
        PivotalSet(words)
    }

    /// Returns the `candidates` on which no other one builds, in the same order. `index` returns the statement of a
    /// candidate, which must be pivotal.
    pub fn newest<T>(&self, candidates: impl IntoIterator<Item = T>, index: impl Fn(&T) -> Index) -> Vec<T> {
        let mut candidates: Vec<T> = candidates.into_iter().collect();
        if candidates.len() < 2 {
            return candidates;
        }
        let mut order: Vec<Index> = candidates.iter().map(&index).collect();
        order.sort_unstable();
        let mut newest = self.pivotal_set(order.iter().copied());
        // Begin with the latest. Skip those that are removed already, because all their ancestors are, too.
        for later in order.into_iter().rev() {
            if newest.contains(self.column(later)) {
                newest.remove(&self.entries[later].past);
            }
        }
        candidates.retain(|candidate| newest.contains(self.column(index(candidate))));
        candidates
    }

    /// Returns true if a statement builds on all of these.
    pub(crate) fn builds_on_all(&self, index: Index, earlier: &PivotalSet) -> bool {
        let past = &self.entries[index].past;
        earlier.0.iter().all(|(place, word)| past.word(*place) & word == *word)
    }

    /// Returns true if a statement builds on at least one of these.
    pub(crate) fn builds_on_any(&self, index: Index, earlier: &PivotalSet) -> bool {
        let past = &self.entries[index].past;
        earlier
            .0
            .iter()
            .take_while(|(place, _)| *place < past.word_count())
            .any(|(place, word)| past.word(*place) & word != 0)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use keymesh_wire::body::{Body, EditOp};
    use keymesh_wire::ids::StatementId;
    use rand_chacha::ChaCha8Rng;
    use rand_core::{Rng, SeedableRng};

    use super::*;
    use crate::state::tests::document_builder::*;

    /// Returns a random graph and its pivotal statements. It has long chains, many concurrent statements, and merges.
    fn random_graph(rng: &mut ChaCha8Rng) -> (Graph, Vec<Index>) {
        let (author, mut graph) = (identity("ann"), Graph::begin(tenant_genesis(&["ann", "bob"], 1)));
        let mut pivotal = vec![0];
        while graph.len() < 200 {
            let next = graph.len();
            let parents: BTreeSet<Index> = match below(rng, 8) {
                0 => (0..3).map(|_| below(rng, next)).collect(),
                1 | 2 => BTreeSet::from([below(rng, next)]),
                3 => BTreeSet::from([next / 2]),
                _ => BTreeSet::from([next - 1]),
            };
            let parents: Vec<StatementId> =
                parents.iter().map(|index| graph.entries()[*index].statement.id()).collect();
            let body = if below(rng, 3) == 0 {
                revoke(&next.to_string())
            } else {
                pivotal.push(next);
                Body::Edit(vec![EditOp::Put { path: vec!["note".into()], value: next.to_string() }])
            };
            graph.insert(signed(&author, &body, Some(graph.document()), parents, 1));
        }
        (graph, pivotal)
    }

    #[test]
    fn the_newest_statements_are_those_of_a_comparison_in_pairs() {
        for seed in 0..20 {
            let mut rng = ChaCha8Rng::seed_from_u64(seed);
            let (graph, pivotal) = random_graph(&mut rng);
            for share in [2, 3, 10, 60] {
                let mut some: Vec<Index> = pivotal.iter().copied().filter(|_| below(&mut rng, share) == 0).collect();
                some.sort_by_cached_key(|_| rng.next_u32());
                let is_newest = |one: &Index| !some.iter().any(|other| graph.precedes(*one, *other));
                let newest: Vec<Index> = some.iter().copied().filter(is_newest).collect();
                assert_eq!(graph.newest(some.clone(), |index| *index), newest, "seed {seed}, among {some:?}");
                let set = graph.pivotal_set(some.iter().copied());
                for later in 0..graph.len() {
                    let mut seen = some.iter().map(|earlier| graph.precedes(*earlier, later));
                    assert_eq!(graph.builds_on_any(later, &set), seen.clone().any(|seen| seen), "seed {seed}, {later}");
                    assert_eq!(graph.builds_on_all(later, &set), seen.all(|seen| seen), "seed {seed}, {later}");
                }
            }
        }
    }

    #[test]
    fn pivotal_ancestors_are_the_ancestors_of_pivotal_kinds() {
        for seed in 0..20 {
            let (graph, pivotal) = random_graph(&mut ChaCha8Rng::seed_from_u64(seed));
            for later in 0..graph.len() {
                let past = graph.ancestors(later);
                for earlier in &pivotal {
                    assert_eq!(
                        graph.precedes(*earlier, later),
                        past.contains(earlier),
                        "seed {seed}, {earlier}, {later}"
                    );
                }
            }
        }
    }

    #[test]
    fn statements_with_the_same_parents_share_one_set_of_ancestors() {
        let (author, mut graph) = (identity("ann"), Graph::begin(tenant_genesis(&["ann"], 1)));
        let document = graph.document();
        let genesis = graph.entries()[0].statement.id();
        let edits = ["one", "other"].map(|value| {
            let edit = Body::Edit(vec![EditOp::Put { path: vec!["note".into()], value: value.into() }]);
            let edit = signed(&author, &edit, Some(document), vec![genesis], 1);
            graph.insert(edit.clone());
            edit.id()
        });
        for parents in [&edits[..1], &edits[..]] {
            let children = graph.len()..graph.len() + 100;
            for number in children.clone() {
                graph.insert(signed(&author, &revoke(&number.to_string()), Some(document), parents.to_vec(), 1));
            }
            let shared = &graph.entries[children.start].past;
            assert!(children.clone().all(|child| graph.entries[child].past.is_shared_with(shared)));
        }
    }

    #[test]
    fn descendants_of_several_statements_are_found_in_one_search() {
        for seed in 0..20 {
            let mut rng = ChaCha8Rng::seed_from_u64(seed);
            let (graph, _) = random_graph(&mut rng);
            for share in [2, 10, 60] {
                let some: BTreeSet<Index> = (0..graph.len()).filter(|_| below(&mut rng, share) == 0).collect();
                let builds_on_any = |later: &Index| {
                    let past = graph.ancestors(*later);
                    some.iter().any(|earlier| past.contains(earlier))
                };
                let descendants: BTreeSet<Index> = some.iter().copied().filter(builds_on_any).collect();
                assert_eq!(graph.descendants_of_any(&some, &some), descendants, "seed {seed}, among {some:?}");
            }
        }
    }
}

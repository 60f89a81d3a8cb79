//! A set of statements, by index.
//!
//! Most such sets are the ancestors of a statement, which are all earlier statements except a few. A set therefore stores
//! only where it differs from that, and its size does not grow with the document.

use std::collections::BTreeMap;

use super::Index;
use crate::archive::record;

/// A set of statements, by index; usually all ancestors of one or more statements.
#[derive(Debug, Clone, Default)]
pub struct AncestorSet {
    /// The number of words of 64 statements at the beginning that are full, unless they are listed.
    full: usize,
    /// The other words before `full`, and the later ones that are not empty.
    words: BTreeMap<usize, u64>,
}

record!(AncestorSet { full, words });

impl PartialEq for AncestorSet {
    fn eq(&self, other: &Self) -> bool {
        self.places_that_may_differ(other).all(|place| self.word(place) == other.word(place))
    }
}

impl AncestorSet {
    /// Returns true if the set contains the statement at this index.
    pub fn contains(&self, index: &Index) -> bool {
        self.word(index / 64) & (1 << (index % 64)) != 0
    }

    /// Returns the number of statements in the set.
    pub(in crate::state) fn count(&self) -> usize {
        let listed: usize = self.words.values().map(|word| word.count_ones() as usize).sum();
        listed + 64 * (self.full - self.words.range(..self.full).count())
    }

    /// Returns the indexes below `end` that are not in this set, in order.
    pub(in crate::state) fn missing(&self, end: Index) -> Vec<Index> {
        let places = self.words.range(..self.full).map(|(place, _)| *place).chain(self.full..end.div_ceil(64));
        let mut missing = Vec::new();
        for place in places {
            let mut word = !self.word(place);
            while word != 0 {
                missing.push(place * 64 + word.trailing_zeros() as usize);
                word &= word - 1;
            }
        }
        missing.truncate(missing.partition_point(|index| *index < end));
        missing
    }

    /// Adds an index. Returns true if it was new.
    pub(in crate::state) fn insert(&mut self, index: Index) -> bool {
        let (word, bit) = (self.word(index / 64), 1 << (index % 64));
        self.set_word(index / 64, word | bit);
        word & bit == 0
    }

    pub(super) fn remove(&mut self, index: Index) {
        self.set_word(index / 64, self.word(index / 64) & !(1 << (index % 64)));
    }

    /// Adds every index below `end`.
    pub(super) fn fill(&mut self, end: Index) {
        self.words = self.words.split_off(&(end / 64));
        self.full = self.full.max(end / 64);
        self.set_word(end / 64, self.word(end / 64) | ((1 << (end % 64)) - 1));
    }

    /// Frees the full words of a set that grew by single insertions.
    pub(in crate::state) fn shrink(&mut self) {
        while let Some(word) = self.words.get(&self.full).copied() {
            self.full += 1;
            self.set_word(self.full - 1, word);
        }
        // Continue behind words that stay empty, such as those of statements without effect.
        if let Some(next) = self.words.range(self.full..).next().map(|(place, _)| *place) {
            self.words.extend((self.full..next).map(|place| (place, 0)));
            self.full = next;
        }
    }

    fn word(&self, place: usize) -> u64 {
        self.words.get(&place).copied().unwrap_or_else(|| self.unlisted(place))
    }

    fn unlisted(&self, place: usize) -> u64 {
        if place < self.full { u64::MAX } else { 0 }
    }

    fn set_word(&mut self, place: usize, word: u64) {
        if word == self.unlisted(place) {
            self.words.remove(&place);
        } else {
            self.words.insert(place, word);
        }
    }

    fn places_that_may_differ<'s>(&'s self, other: &'s Self) -> impl Iterator<Item = usize> {
        let between = self.full.min(other.full)..self.full.max(other.full);
        self.words.keys().chain(other.words.keys()).copied().chain(between)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand_chacha::ChaCha8Rng;
    use rand_core::SeedableRng;

    use super::*;
    use crate::state::tests::document_builder::below;

    #[test]
    fn sets_behave_like_plain_ones() {
        const END: usize = 500;
        let rng = &mut ChaCha8Rng::seed_from_u64(1);
        for _ in 0..100 {
            let (mut set, mut plain) = (AncestorSet::default(), BTreeSet::new());
            for _ in 0..30 {
                let (index, before, plain_before) = (below(rng, END), set.clone(), plain.clone());
                match below(rng, 8) {
                    0 => {
                        set.fill(index);
                        plain.extend(0..index);
                    }
                    1 | 2 => {
                        set.remove(index);
                        plain.remove(&index);
                    }
                    3 | 4 => set.shrink(),
                    _ => assert_eq!(set.insert(index), plain.insert(index)),
                }
                assert_eq!((0..END + 64).filter(|index| set.contains(index)).collect::<BTreeSet<_>>(), plain);
                assert_eq!(set.missing(index), (0..index).filter(|index| !plain.contains(index)).collect::<Vec<_>>());
                assert_eq!((set.count(), set == before), (plain.len(), plain == plain_before));
            }
        }
    }

    #[test]
    fn the_size_of_a_set_depends_only_on_what_it_lacks() {
        let mut set = AncestorSet::default();
        for index in (0..64_000).filter(|index| *index != 5 && !(640..768).contains(index)) {
            set.insert(index);
            set.shrink();
        }
        assert_eq!(set.words.len(), 3);
    }
}

//! The pivotal ancestors of a statement.
//!
//! Each pivotal statement has a *column*, its number in the order of insertion. A statement usually builds on all earlier
//! ones except a few. So a set stores where it ends and what it lacks, and its size does not grow with the document.

use std::sync::Arc;

use minicbor::{Decode, Decoder, Encode, Encoder, decode, encode};
use smallvec::SmallVec;

use crate::archive::record;

/// A set of pivotal statements. Statements with the same pivotal ancestors share it, because a document has few pivotal
/// statements and can have millions of others.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) struct PivotalAncestors(Arc<Words>);

/// One bit for each column, in words of 64. Each set has only one such form.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
struct Words {
    /// The number of words up to the last one that is not zero.
    len: usize,
    /// The words before `len` that lack a column, ordered by place. All others are full.
    partial: SmallVec<(usize, u64), 1>,
}

/// [`Words`] in the archive.
struct StoredWords {
    len: usize,
    partial: Vec<(usize, u64)>,
}

record!(StoredWords { len, partial });

impl<C> Encode<C> for PivotalAncestors {
    fn encode<W: encode::Write>(&self, to: &mut Encoder<W>, context: &mut C) -> Result<(), encode::Error<W::Error>> {
        StoredWords { len: self.0.len, partial: self.0.partial.to_vec() }.encode(to, context)
    }
}

impl<'b, C> Decode<'b, C> for PivotalAncestors {
    fn decode(from: &mut Decoder<'b>, context: &mut C) -> Result<Self, decode::Error> {
        let StoredWords { len, partial } = StoredWords::decode(from, context)?;
        Ok(Self(Arc::new(Words { len, partial: SmallVec::from(&partial[..]) })))
    }
}

impl FromIterator<usize> for PivotalAncestors {
    fn from_iter<C: IntoIterator<Item = usize>>(columns: C) -> Self {
        let mut set = Self::default();
        columns.into_iter().for_each(|column| set.insert(column));
        set
    }
}

impl PivotalAncestors {
    /// Returns the bits of the 64 columns from `place * 64` on.
    pub(in crate::state) fn word(&self, place: usize) -> u64 {
        match self.0.find(place) {
            Ok(found) => self.0.partial[found].1,
            Err(_) if place < self.0.len => u64::MAX,
            Err(_) => 0,
        }
    }

    /// Returns the number of words. All further ones are zero.
    pub(in crate::state) fn word_count(&self) -> usize {
        self.0.len
    }

    pub(super) fn insert(&mut self, column: usize) {
        if self.contains(column) {
            return;
        }
        let (place, words) = (column / 64, Arc::make_mut(&mut self.0));
        words.partial.reserve_exact((place + 1).saturating_sub(words.len));
        words.partial.extend((words.len..=place).map(|place| (place, 0)));
        words.len = words.len.max(place + 1);
        let Ok(found) = words.find(place) else { unreachable!("a word that lacks a column is listed") };
        words.partial[found].1 |= 1 << (column % 64);
        if words.partial[found].1 == u64::MAX {
            words.partial.remove(found);
        }
    }

    pub(in crate::state) fn contains(&self, column: usize) -> bool {
        self.word(column / 64) & (1 << (column % 64)) != 0
    }

    /// Returns the column of the latest statement in this set.
    pub(super) fn latest(&self) -> Option<usize> {
        let last = self.0.len.checked_sub(1)?;
        Some(last * 64 + self.word(last).checked_ilog2()? as usize)
    }

    /// Returns true if the two sets are one in memory.
    #[cfg(test)]
    pub(in crate::state) fn is_shared_with(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    pub(super) fn unite(&mut self, other: &Self) {
        if Arc::ptr_eq(&self.0, &other.0) || other.0.len == 0 {
            return;
        }
        let (longer, shorter) = if self.0.len < other.0.len { (other, &*self) } else { (&*self, other) };
        let partial = longer.0.partial.iter().map(|(place, word)| (*place, word | shorter.word(*place)));
        let mut united = Words { len: longer.0.len, partial: partial.filter(|(_, word)| *word != u64::MAX).collect() };
        if united == *other.0 {
            self.clone_from(other);
        } else if united != *self.0 {
            united.partial.shrink_to_fit();
            self.0 = Arc::new(united);
        }
    }

    /// Returns the number of statements in this set that are not in `other`.
    pub(super) fn beyond(&self, other: &Self) -> u32 {
        let gaps = other.0.partial.iter().map(|(place, word)| self.word(*place) & !word);
        let later = (other.0.len..self.0.len).map(|place| self.word(place));
        gaps.chain(later).map(u64::count_ones).sum()
    }
}

impl Words {
    fn find(&self, place: usize) -> Result<usize, usize> {
        self.partial.binary_search_by_key(&place, |(place, _)| *place)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand_chacha::ChaCha8Rng;
    use rand_core::{Rng, SeedableRng};

    use super::*;

    #[test]
    fn sets_behave_like_plain_ones() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut draw = || -> BTreeSet<usize> {
            // Full, nearly full and sparse sets, which often end with a word.
            let (end, gaps) = (32 * (rng.next_u32() as usize % 12), [u32::MAX, 100, 2, 1][rng.next_u32() as usize % 4]);
            (0..end).filter(|_| !rng.next_u32().is_multiple_of(gaps) || rng.next_u32().is_multiple_of(50)).collect()
        };
        for _ in 0..500 {
            let (one, other) = (draw(), draw());
            let [mut set, second]: [PivotalAncestors; 2] =
                [one.iter().copied().collect(), other.iter().rev().copied().collect()];
            assert_eq!(set.beyond(&second) as usize, one.difference(&other).count());
            set.unite(&second);
            let united: BTreeSet<usize> = &one | &other;
            assert_eq!((0..450).filter(|column| set.contains(*column)).collect::<BTreeSet<_>>(), united);
            assert_eq!(set.latest(), united.last().copied());
            assert_eq!(set, united.into_iter().collect(), "equal sets must have the same form");
        }
    }

    #[test]
    fn the_size_of_a_set_depends_only_on_what_it_lacks() {
        let set: PivotalAncestors = (0..730_000).filter(|column| ![5, 400_000].contains(column)).collect();
        assert_eq!(set.0.partial.len(), 3);
    }
}

//! Sets of pivotal statements, and how to find those that count without looking at the others.
//!
//! An insider can sign tens of thousands of statements about one admin, node or role. A question about rights therefore
//! first leaves out, 64 at a time, those that its viewpoint cannot see and those that were never close to taking effect.
//! It evaluates the rest one by one, the latest first, until it has its answer.

use keymesh_wire::body::Body;
use keymesh_wire::kinds::EndorsementRule;
use minicbor::{Decode, Decoder, Encode, Encoder, decode, encode};
use smallvec::SmallVec;

use super::{Authority, Viewpoint};
use crate::archive::record;
use crate::state::graph::{Index, PivotalAncestors};

/// A set of pivotal statements, by their columns. Contains the words of 64 bits that are not zero, ordered by place.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Series(SmallVec<(usize, u64), 1>);

/// The statements that give one right, and those that take it away.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct History {
    pub(super) given: Series,
    pub(super) taken: Series,
}

record!(History { given, taken });

impl<C> Encode<C> for Series {
    fn encode<W: encode::Write>(&self, to: &mut Encoder<W>, context: &mut C) -> Result<(), encode::Error<W::Error>> {
        self.0[..].encode(to, context)
    }
}

impl<'b, C> Decode<'b, C> for Series {
    fn decode(from: &mut Decoder<'b>, context: &mut C) -> Result<Self, decode::Error> {
        Ok(Self(SmallVec::from(&Vec::decode(from, context)?[..])))
    }
}

impl Series {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn insert(&mut self, column: usize) {
        self.add_word(column / 64, 1 << (column % 64));
    }

    pub(super) fn contains(&self, column: usize) -> bool {
        self.word(column / 64) & (1 << (column % 64)) != 0
    }

    /// Returns the bits of the 64 columns from `place * 64` on.
    pub(super) fn word(&self, place: usize) -> u64 {
        self.find(place).map_or(0, |found| self.0[found].1)
    }

    /// Returns the number of words that are not zero.
    pub(super) fn word_count(&self) -> usize {
        self.0.len()
    }

    pub(super) fn unite(&mut self, other: &Self) {
        other.0.iter().for_each(|(place, word)| self.add_word(*place, *word));
    }

    /// Returns the part of which `keep` returns the bits, for each place.
    pub(super) fn part(&self, keep: impl Fn(usize) -> u64) -> Self {
        let words = self.0.iter().map(|(place, word)| (*place, word & keep(*place)));
        Self(words.filter(|(_, word)| *word != 0).collect())
    }

    /// Returns the columns in the words before `end` of which `keep` returns the bits, the highest first.
    pub(super) fn columns(&self, end: usize, keep: impl Fn(usize) -> u64) -> impl Iterator<Item = usize> {
        let mut words = self.0[..self.0.partition_point(|(place, _)| *place < end)].iter();
        let (mut place, mut left) = (0, 0_u64);
        std::iter::from_fn(move || {
            while left == 0 {
                let (next, word) = words.next_back()?;
                (place, left) = (*next, word & keep(*next));
            }
            let bit = left.ilog2() as usize;
            left ^= 1 << bit;
            Some(place * 64 + bit)
        })
    }

    fn add_word(&mut self, place: usize, word: u64) {
        match self.find(place) {
            Ok(found) => self.0[found].1 |= word,
            Err(next) => self.0.insert(next, (place, word)),
        }
    }

    fn find(&self, place: usize) -> Result<usize, usize> {
        self.0.binary_search_by_key(&place, |(place, _)| *place)
    }
}

impl Authority<'_> {
    /// Returns the statements of a series that are in effect at `at`, the latest first.
    pub(super) fn in_effect<'a>(&'a self, series: &'a Series, at: Viewpoint<'a>) -> impl Iterator<Item = Index> {
        self.in_effect_among(series, at, |_| u64::MAX)
    }

    /// Does the same for the part of which `keep` returns the bits.
    pub(super) fn in_effect_among<'a>(
        &'a self,
        series: &'a Series,
        at: Viewpoint<'a>,
        keep: impl Fn(usize) -> u64,
    ) -> impl Iterator<Item = Index> {
        let possible = if self.is_one_admin_enough(series) { &self.index.once_valid } else { &self.index.backed };
        self.visible(series, at, possible, keep).filter(move |index| self.effective(*index, at))
    }

    /// Returns the statements of a series that are valid and that `at` sees, the latest first.
    pub(super) fn valid_among<'a>(
        &'a self,
        series: &'a Series,
        at: Viewpoint<'a>,
        keep: impl Fn(usize) -> u64,
    ) -> impl Iterator<Item = Index> {
        let visible = self.visible(series, at, &self.index.once_valid, keep);
        visible.filter(move |index| self.sees(at, *index) && self.valid[*index])
    }

    /// Returns the statements in effect of a series on which no other one of them builds.
    pub(super) fn newest_in_effect(&self, series: &Series, at: Viewpoint<'_>) -> Vec<Index> {
        let Some(last) = self.in_effect(series, at).next() else { return Vec::new() };
        self.graph.newest(self.in_effect_among(series, at, self.unseen_by(Some(last))), |index| *index)
    }

    /// Returns true if one of `denials` is in effect at `at`, and the author of `gave`, which granted the right, had
    /// not seen it.
    pub(super) fn denied(&self, gave: Option<Index>, denials: &Series, at: Viewpoint<'_>) -> bool {
        !denials.is_empty() && self.in_effect_among(denials, at, self.unseen_by(gave)).next().is_some()
    }

    /// Returns the statements in effect that give a right and whose authors had seen all its denials, the latest first.
    pub(super) fn undenied<'a>(&'a self, history: &'a History, at: Viewpoint<'a>) -> impl Iterator<Item = Index> {
        let last = self.in_effect(&history.taken, at).next();
        let later = self.in_effect(&history.given, at).take_while(move |gave| Some(*gave) > last);
        later.filter(move |gave| last.is_none() || !self.denied(Some(*gave), &history.taken, at))
    }

    /// Returns, for each place, the bits of the statements that are no ancestors of this one.
    pub(super) fn unseen_by(&self, statement: Option<Index>) -> impl Fn(usize) -> u64 {
        let past = statement.map(|index| self.graph.past(index));
        move |place| !past.map_or(0, |past| past.word(place))
    }

    /// Returns the pivotal ancestors at a viewpoint, or `None` at the end.
    pub(super) fn past_at<'a>(&'a self, at: Viewpoint<'a>) -> Option<&'a PivotalAncestors> {
        match at {
            Viewpoint::Before(index) => Some(self.graph.past(index)),
            Viewpoint::With(past) | Viewpoint::New(past, _) => Some(past),
            Viewpoint::End => None,
        }
    }

    /// Returns the statements in both `series` and `possible` that `at` sees, and a few others, the latest first.
    fn visible<'a>(
        &'a self,
        series: &'a Series,
        at: Viewpoint<'a>,
        possible: &'a Series,
        keep: impl Fn(usize) -> u64,
    ) -> impl Iterator<Item = Index> {
        // The words with statements of earlier blocks count as a whole.
        let of_blocks = match at {
            _ if self.as_claimed || series.is_empty() => 0,
            Viewpoint::Before(index) => self.index.words_before(self.blocks.since(index)),
            Viewpoint::With(_) | Viewpoint::New(..) | Viewpoint::End => self.index.words_before(u32::MAX),
        };
        let past = self.past_at(at);
        let end = past.map_or(usize::MAX, |past| past.word_count().max(of_blocks));
        let bits = move |place| match (keep(place), past) {
            (0, _) => 0,
            (kept, Some(past)) if place >= of_blocks => kept & past.word(place) & possible.word(place),
            (kept, _) => kept & possible.word(place),
        };
        series.columns(end, bits).map(|column| self.index.in_column(column))
    }

    /// Returns true if a series has restrictions that need only one of today's admins, even if they needed more when they
    /// were proposed.
    fn is_one_admin_enough(&self, series: &Series) -> bool {
        let any = series.columns(usize::MAX, |_| u64::MAX).next();
        let body = any.and_then(|column| self.graph.entries()[self.index.in_column(column)].statement.body());
        let is_restriction =
            |body: &&Body| body.endorsement_rule() != EndorsementRule::Single && !body.waits_for_block();
        body.filter(is_restriction).is_some_and(|body| self.required_now(body) <= 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_series_returns_the_selected_columns_from_the_highest() {
        let mut series = Series::default();
        [200, 3, 64, 63, 700, 3].into_iter().for_each(|column| series.insert(column));
        let all = |series: &Series| series.columns(usize::MAX, |_| u64::MAX).collect::<Vec<_>>();
        assert_eq!(all(&series), [700, 200, 64, 63, 3]);
        assert_eq!(series.columns(4, |place| if place == 1 { 0 } else { !8 }).collect::<Vec<_>>(), [200, 63]);
        let mut part = series.part(|place| if place == 3 { u64::MAX } else { 1 });
        assert_eq!((all(&part), part.word_count()), (vec![200, 64], 2));
        part.unite(&series);
        assert!(part == series && series.contains(63) && !series.contains(62));
    }
}

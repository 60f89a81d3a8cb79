//! Compares pages that several nodes returned, entry by entry, and merges them.
//!
//! Statements reach every node within milliseconds but not at once, so in a busy tenant one is always in flight. Only
//! the entries on which nodes differ are therefore requested again; the others stay as agreed, even if entries were
//! added since. A node that lacks an entry may not have received it yet, so that alone is no contradiction.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use keymesh_client::custodian_answers::undisputed;
use keymesh_wire::entries::{Entry, Page};

/// The entries in one range of ids, as far as the queried nodes agree.
#[derive(Debug)]
pub(crate) struct MergedPage<E: Entry> {
    entries: BTreeMap<E::Id, E>,
    open: BTreeSet<E::Id>,
    next: Option<E::Id>,
}

impl<E: Entry> MergedPage<E> {
    /// Compares pages that nodes returned for the same query. The page that ends first sets the end of the range. An
    /// entry is agreed if all nodes that return it return the same one, and these nodes are enough.
    pub fn of(pages: &[Page<E, E::Id>], is_enough: impl Fn(&BTreeSet<usize>) -> bool) -> Self {
        let next = pages.iter().filter_map(|page| page.next.clone()).min();
        let mut returned: BTreeMap<E::Id, Vec<(usize, &E)>> = BTreeMap::new();
        for (place, page) in pages.iter().enumerate() {
            for entry in page.entries.iter().filter(|entry| next.as_ref().is_none_or(|end| entry.id() <= end)) {
                returned.entry(entry.id().clone()).or_default().push((place, entry));
            }
        }
        let (mut entries, mut open) = (BTreeMap::new(), BTreeSet::new());
        for (id, returned) in returned {
            match undisputed(returned, &is_enough) {
                Some(entry) => drop(entries.insert(id, entry.clone())),
                None => drop(open.insert(id)),
            }
        }
        Self { entries, open, next }
    }

    /// Resolves open entries on which later responses to the same query agree.
    pub fn settle(&mut self, mut later: Self) {
        let is_within = |id: &E::Id| later.next.as_ref().is_none_or(|end| id <= end);
        let (entries, differing) = (&mut later.entries, &later.open);
        self.open.retain(|id| {
            if let Some(entry) = entries.remove(id) {
                self.entries.insert(id.clone(), entry);
                return false;
            }
            // An entry that no node returns any more is gone.
            differing.contains(id) || !is_within(id)
        });
    }

    /// Resolves the remaining entries by majority among the nodes that return them. Use it only where no agreement is
    /// possible.
    pub(crate) fn resolve_by_majority(&mut self, pages: &[Page<E, E::Id>]) {
        for id in std::mem::take(&mut self.open) {
            let returned: Vec<&E> =
                pages.iter().filter_map(|page| page.entries.iter().find(|entry| *entry.id() == id)).collect();
            let differing = dissenters(&returned);
            let majority = returned.iter().enumerate().find(|(place, _)| !differing.contains(place));
            self.entries.extend(majority.map(|(_, entry)| (id, (*entry).clone())));
        }
    }

    /// Returns the ids of entries that are not agreed yet.
    pub fn open(&self) -> &BTreeSet<E::Id> {
        &self.open
    }

    /// Returns the entries, and the id after which the next page starts.
    pub(crate) fn into_page(self) -> Page<E, E::Id> {
        Page { entries: self.entries.into_values().collect(), next: self.next }
    }
}

/// Keeps one node from making a list endless, which it could because the page that ends first sets the range.
#[derive(Debug)]
pub(crate) struct Pace {
    /// Time left for pages that a node ends much earlier than others.
    spare: Duration,
}

impl Pace {
    pub fn new(spare: Duration) -> Self {
        Self { spare }
    }

    /// Returns the position of a node that stalls the list. `pages` answer one query, which `took` this long.
    pub(crate) fn stalling<E: Entry>(
        &mut self,
        pages: &[Page<E, E::Id>],
        after: Option<&E::Id>,
        took: Duration,
    ) -> Option<usize> {
        if let Some(place) = pages.iter().position(|page| !page.advances(after)) {
            return Some(place);
        }
        let (end, place) =
            pages.iter().enumerate().filter_map(|(place, page)| Some((page.next.as_ref()?, place))).min()?;
        let is_cut_short = |page: &Page<E, E::Id>| {
            let used = page.entries.iter().filter(|entry| entry.id() <= end).count();
            page.next.as_ref() != Some(end) && 2 * used <= page.entries.len()
        };
        if pages.iter().any(is_cut_short) {
            self.spare = self.spare.saturating_sub(took);
        }
        self.spare.is_zero().then_some(place)
    }
}

/// Returns the answer that occurs most often. Of several such answers, returns the first.
pub(crate) fn most_common<T: PartialEq>(answers: &[T]) -> Option<&T> {
    answers.iter().rev().max_by_key(|one| answers.iter().filter(|other| other == one).count())
}

/// Returns the positions of answers that differ from the [`most_common`] one.
pub(crate) fn dissenters<T: PartialEq>(answers: &[T]) -> Vec<usize> {
    let majority = most_common(answers);
    (0..answers.len()).filter(|place| Some(&answers[*place]) != majority).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Clone, PartialEq)]
    struct Numbered(u8, &'static str);

    impl Entry for Numbered {
        type Id = u8;

        fn id(&self) -> &u8 {
            &self.0
        }
    }

    fn page(entries: &[Numbered], next: Option<u8>) -> Page<Numbered, u8> {
        Page { entries: entries.to_vec(), next }
    }

    fn both_of(places: &BTreeSet<usize>) -> bool {
        places.len() == 2
    }

    #[test]
    fn an_entry_that_one_node_lacks_is_agreed_if_the_others_are_enough() {
        let with = page(&[Numbered(1, "a")], None);
        let pages = [with.clone(), page(&[], None), with];
        assert!(MergedPage::of(&pages, both_of).open().is_empty());
        let mut agreed = MergedPage::of(&pages[..2], both_of);
        assert_eq!(agreed.open().len(), 1);
        agreed.resolve_by_majority(&pages[..2]);
        assert_eq!(agreed.into_page(), pages[0]);
    }

    #[test]
    fn an_entry_in_flight_is_agreed_when_it_arrives_despite_newer_ones() {
        let (one, two, three) = (Numbered(1, "a"), Numbered(2, "b"), Numbered(3, "c"));
        let mut agreed =
            MergedPage::of(&[page(&[one.clone(), two.clone()], None), page(std::slice::from_ref(&one), None)], both_of);
        assert_eq!(agreed.open().iter().copied().collect::<Vec<_>>(), [2]);
        let both = [one.clone(), two.clone()];
        agreed.settle(MergedPage::of(&[page(&[one.clone(), two.clone(), three], None), page(&both, None)], both_of));
        assert!(agreed.open().is_empty());
        assert_eq!(agreed.into_page(), page(&both, None));
    }

    #[test]
    fn one_node_cannot_make_a_list_endless() {
        let (second, entries) = (Duration::from_secs(1), [10, 20, 30].map(|id| Numbered(id, "a")));
        let honest = page(&entries, Some(30));
        let mut pace = Pace::new(2 * second);
        for _ in 0..9 {
            assert_eq!(pace.stalling(&[honest.clone(), page(&entries[..2], Some(20))], Some(&5), second), None);
        }
        assert_eq!(pace.stalling(&[honest.clone(), page(&[], Some(5))], Some(&5), second), Some(1));
        let mut creep = |after: u8| pace.stalling(&[honest.clone(), page(&[], Some(after + 1))], Some(&after), second);
        assert_eq!([creep(5), creep(6)], [None, Some(1)]);
    }

    #[test]
    fn the_page_that_ends_first_sets_the_end_of_the_range() {
        let entries = [1, 2, 3].map(|id| Numbered(id, "a"));
        let agreed = MergedPage::of(&[page(&entries, None), page(&entries[..2], Some(2))], both_of);
        assert!(agreed.open().is_empty());
        assert_eq!(agreed.into_page(), page(&entries[..2], Some(2)));
    }

    #[test]
    fn an_entry_that_differs_between_nodes_stays_open() {
        let pages = [page(&[Numbered(1, "a")], None), page(&[Numbered(1, "b")], None)];
        let mut agreed = MergedPage::of(&pages, both_of);
        agreed.settle(MergedPage::of(&pages, both_of));
        assert_eq!(agreed.open().len(), 1);
        agreed.settle(MergedPage::of(&[page(&[], None), page(&[], None)], both_of));
        assert!(agreed.open().is_empty(), "an entry that no node returns any more is gone");
    }

    #[test]
    fn dissenters_are_those_that_differ_from_the_majority() {
        assert_eq!(dissenters(&["a", "b", "a"]), [1]);
        assert_eq!(dissenters(&["a", "a"]), [0; 0]);
        assert_eq!(dissenters(&["a", "b"]).len(), 1);
    }
}

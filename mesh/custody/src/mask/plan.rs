//! Which custodian has the secrets of which sets, at first and after each change of the committee.
//!
//! Guarantees: the results depend only on the committees, so all nodes agree on them. Any t members of the present committee
//! have all secrets together. A secret is never taken from a custodian, because it may have kept a copy.

use std::collections::BTreeMap;

/// Maximum number of sets of a root, so that an envelope fits into one ciphertext of the store.
pub const MAX_SETS: usize = 56;
/// Maximum number of groups of custodians for which a change looks for a missing secret.
const MAX_GROUPS: u64 = 4096;
/// Maximum number of steps in the search of [`custodians_needed`].
const MAX_STEPS: usize = 20_000;

/// Some sets, as one bit for each number.
pub type Sets = u64;

/// The sets of all present and former members of one committee.
pub type Known<M> = BTreeMap<M, Sets>;

/// Some members of a committee, as one bit for each place.
type Group = u64;

/// Returns the numbers of these sets, in ascending order.
pub fn each(sets: Sets) -> impl Iterator<Item = u8> + Clone {
    (0..64).filter(move |set| sets >> set & 1 == 1)
}

/// Returns all sets that one of these has.
pub fn union<'s>(sets: impl IntoIterator<Item = &'s Sets>) -> Sets {
    sets.into_iter().fold(0, |all, sets| all | sets)
}

/// Returns q: the highest number up to the threshold for which a committee of `members` has at most `max_sets` sets.
pub(crate) fn quantum_threshold(threshold: usize, members: usize, max_sets: usize) -> usize {
    (1..=threshold).rev().find(|q| binomial(members, q - 1) <= max_sets as u64).unwrap_or(1)
}

/// Assigns new sets to the committees of a root, which are given with their thresholds. Each has 2 to 63 members.
pub fn assign<M: Ord + Copy>(committees: &[(&[M], usize)]) -> Vec<Known<M>> {
    let mut next = 0;
    let assign = |(members, threshold): &(&[M], usize)| {
        let q = quantum_threshold(*threshold, members.len(), MAX_SETS / committees.len());
        let mut known: Known<M> = members.iter().map(|member| (*member, 0)).collect();
        for outside in groups(members.len(), q - 1) {
            for (_, member) in members.iter().enumerate().filter(|(place, _)| outside >> place & 1 == 0) {
                *known.entry(*member).or_default() |= 1 << next;
            }
            next += 1;
        }
        known
    };
    committees.iter().map(assign).collect()
}

/// Chooses for each set one of the custodians that have it, so that all get about the same number.
pub fn spread<M: Ord + Copy>(known: &Known<M>) -> Known<M> {
    let mut chosen: Known<M> = BTreeMap::new();
    for set in each(union(known.values())) {
        let members = known.iter().filter(|(_, sets)| *sets >> set & 1 == 1).map(|(member, _)| *member);
        if let Some(member) = members.min_by_key(|member| chosen.get(member).map_or(0, |sets| sets.count_ones())) {
            *chosen.entry(member).or_default() |= 1 << set;
        }
    }
    chosen
}

/// Updates a committee's secrets when its members change from `old` to `new`, and its threshold to `threshold`.
///
/// A new member takes over the secrets of one that leaves, so that both together know no more than each alone. A member
/// that returns has its earlier secrets again. Each secret then gets as many further members as it needs.
pub fn hand_over<M: Ord + Copy>(known: &mut Known<M>, old: &[M], new: &[M], threshold: usize) {
    let leaving = old.iter().filter(|member| !new.contains(member));
    let mut free: Vec<Sets> = leaving.filter_map(|member| known.get(member).copied()).collect();
    for own in new.iter().filter(|member| !old.contains(member)).filter_map(|member| known.get(member)) {
        if let Some(place) = free.iter().position(|sets| sets & !own == 0) {
            free.remove(place);
        }
    }
    let (all, mut free) = (union(known.values()), free.into_iter());
    let own = |member: &M| known.get(member).copied().or_else(|| free.next()).unwrap_or(0);
    let mut held: Vec<Sets> = new.iter().map(own).collect();
    fill(&mut held, all, threshold);
    known.extend(new.iter().copied().zip(held));
}

/// Adds secrets until any `threshold` members have all. If possible, smaller groups still lack one.
fn fill(held: &mut [Sets], all: Sets, threshold: usize) {
    let wanted = (held.len() + 1).saturating_sub(threshold);
    let holders = |held: &[Sets], set: u8| -> Group {
        (0..held.len()).filter(|place| held[*place] >> set & 1 == 1).fold(0, |group, place| group | 1 << place)
    };
    let is_short = |(_, group): &(u8, Group)| (group.count_ones() as usize) < wanted;
    let (short, full): (Vec<_>, Vec<_>) = each(all).map(|set| (set, holders(held, set))).partition(is_short);
    if short.is_empty() {
        return;
    }
    let sizes = (1..threshold).rev().filter(|size| binomial(held.len(), *size) <= MAX_GROUPS);
    let mut attempts = sizes.map(|size| {
        let mut open = groups(held.len(), size);
        open.retain(|group| full.iter().all(|(_, holders)| holders & group != 0));
        withhold(&open, &short)
    });
    let withheld = attempts.find_map(|attempt| attempt).unwrap_or_else(|| vec![None; short.len()]);
    for ((set, holders), outside) in short.into_iter().zip(withheld) {
        let mut others: Vec<usize> = each(!(holders | outside.unwrap_or(0))).map(usize::from).collect();
        others.retain(|place| *place < held.len());
        others.sort_by_key(|place| held[*place].count_ones());
        others.into_iter().take(wanted - holders.count_ones() as usize).for_each(|place| held[place] |= 1 << set);
    }
}

/// Finds for each group another set that none of its members has (bipartite matching). Returns the group of each set.
fn withhold(groups: &[Group], sets: &[(u8, Group)]) -> Option<Vec<Option<Group>>> {
    fn place(group: Group, sets: &[(u8, Group)], matched: &mut [Option<Group>], seen: &mut [bool]) -> bool {
        for set in 0..sets.len() {
            if sets[set].1 & group == 0
                && !std::mem::replace(&mut seen[set], true)
                && matched[set].is_none_or(|other| place(other, sets, matched, seen))
            {
                matched[set] = Some(group);
                return true;
            }
        }
        false
    }
    let mut matched = vec![None; sets.len()];
    groups.iter().all(|group| place(*group, sets, &mut matched, &mut vec![false; sets.len()])).then_some(matched)
}

/// Returns the lowest number of custodians that have all secrets together. For very large committees, it may be too low.
pub fn custodians_needed(known: impl IntoIterator<Item = Sets>) -> usize {
    /// Returns true if `left` custodians can have the `missing` sets, or if the steps are used up.
    fn suffice(known: &[Sets], missing: Sets, left: usize, steps: &mut usize) -> bool {
        *steps += 1;
        if missing == 0 || *steps > MAX_STEPS {
            return true;
        }
        let most = known.iter().map(|sets| (sets & missing).count_ones() as usize).max().unwrap_or(0);
        let mut with_first = known.iter().filter(|sets| *sets >> missing.trailing_zeros() & 1 == 1);
        most * left >= missing.count_ones() as usize
            && with_first.any(|sets| suffice(known, missing & !sets, left - 1, steps))
    }
    let mut known: Vec<Sets> = known.into_iter().collect();
    known.sort_unstable();
    known.dedup();
    let (all, mut steps) = (union(&known), 0);
    (0..known.len()).find(|count| suffice(&known, all, *count, &mut steps)).unwrap_or(known.len())
}

/// Returns all groups of `size` among `members`, in ascending order.
fn groups(members: usize, size: usize) -> Vec<Group> {
    let Some(smaller) = size.checked_sub(1) else { return vec![0] };
    let with_last = |last: usize| groups(last, smaller).into_iter().map(move |group| group | 1 << last);
    (smaller..members).flat_map(with_last).collect()
}

/// Returns the number of groups of `size` among `members`, which are at most 63.
fn binomial(members: usize, size: usize) -> u64 {
    let factor = |count: u128, chosen: usize| count * members.saturating_sub(chosen) as u128 / (chosen as u128 + 1);
    u64::try_from((0..size).fold(1, factor)).unwrap_or(u64::MAX)
}

//! Selects the custodians to query for a blind release, and when to query more.
//!
//! The nearest custodians that suffice, and one spare, are queried at once. If all of them are honest and up, the
//! response takes one round trip to the farthest one needed, and the other custodians have no work with it. The others
//! are queried after a pause, or as soon as one of the first cannot contribute.
//!
//! A busy node leaves out the spare, whose work would delay its other requests. It relies on [`RecentAnswers`] instead.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use keymesh_wire::ids::NodeId;
use keymesh_wire::time::{BootTime, Millis};

/// Number of custodians that are queried in addition to those needed.
const SPARES: usize = 1;
/// Minimum pause: enough for a durable audit record and two sealings on a busy machine.
const MIN_PAUSE: Duration = Duration::from_millis(20);
/// Maximum pause, and the pause for custodians at an unknown distance.
const MAX_PAUSE: Duration = Duration::from_millis(200);

/// Distance of a custodian that is to be queried last.
pub(super) const LAST: Duration = Duration::from_secs(3600);

/// Maximum pause of a busy node. All custodians are queried after two pauses, and then still have time to answer.
const MAX_BUSY_PAUSE: Duration = Duration::from_millis(400);
/// Time between two queries that show whether an overdue custodian answers again.
const PROBE_PAUSE: Millis = Millis::seconds(1);

/// The results of a node's recent collections of partials.
#[derive(Debug, Default)]
pub struct RecentAnswers {
    /// The usual time of a collection, by the binary logarithm of its number of items.
    usual: BTreeMap<u32, Duration>,
    /// The custodians that have sent no partial since they were late, each with the time of its next probe.
    overdue: BTreeMap<NodeId, BootTime>,
}

impl RecentAnswers {
    /// Returns the distance that ranks a custodian. Overdue ones come after all others, except accused ones.
    pub fn distance(&self, custodian: &NodeId, round_trip: Option<Duration>) -> Option<Duration> {
        if self.overdue.contains_key(custodian) { Some(LAST / 2) } else { round_trip }
    }

    /// Notes that a custodian has sent a partial, even if no collection waits for it any more.
    pub fn note_partial(&mut self, custodian: &NodeId) {
        self.overdue.remove(custodian);
    }

    pub(super) fn note_overdue(&mut self, custodian: NodeId, now: BootTime) {
        self.overdue.entry(custodian).or_insert(now.plus(PROBE_PAUSE));
    }

    /// Notes the time of a successful collection. A single slow one changes little.
    pub(super) fn note_time(&mut self, items: usize, took: Duration) {
        let usual = self.usual.entry(items.max(1).ilog2()).or_insert(took);
        *usual = (*usual * 7 + took) / 8;
    }

    /// Returns the pause of a busy node: twice the usual time, and at least `least`.
    pub(super) fn pause(&self, items: usize, least: Duration) -> Duration {
        self.usual.get(&items.max(1).ilog2()).map_or(least, |usual| (*usual * 2).min(MAX_BUSY_PAUSE).max(least))
    }

    /// Returns true if a collection should query this custodian in addition now.
    pub(super) fn take_probe(&mut self, custodian: &NodeId, now: BootTime) -> bool {
        self.overdue.get_mut(custodian).filter(|due| **due <= now).map(|due| *due = now.plus(PROBE_PAUSE)).is_some()
    }
}

/// The order in which custodians are queried.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Plan {
    /// Queried at once.
    pub(super) first: BTreeSet<NodeId>,
    /// The members of `first` that no sharing needs.
    pub(super) spares: BTreeSet<NodeId>,
    /// Queried after the pause.
    pub(super) rest: BTreeSet<NodeId>,
    /// Time that the first ones get.
    pub(super) pause: Duration,
}

/// Plans the queries to the members of several sharings, each with its threshold. `distance` returns the round trip to
/// a member. An unknown one counts as long.
pub(super) fn plan<'s>(
    sharings: impl Iterator<Item = (&'s BTreeSet<NodeId>, usize)>,
    distance: impl Fn(&NodeId) -> Option<Duration>,
) -> Plan {
    let far = |member: &NodeId| distance(member).unwrap_or(MAX_PAUSE);
    let (mut needed, mut first, mut all) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    for (members, threshold) in sharings {
        let mut nearest: Vec<NodeId> = members.iter().copied().collect();
        nearest.sort_by_key(far);
        needed.extend(nearest.iter().copied().take(threshold));
        first.extend(nearest.into_iter().take(threshold + SPARES));
        all.extend(members.iter().copied());
    }
    let pause = first.iter().map(|member| 2 * far(member) + MIN_PAUSE).max().unwrap_or(MIN_PAUSE).min(MAX_PAUSE);
    let rest = all.difference(&first).copied().collect();
    Plan { spares: first.difference(&needed).copied().collect(), first, rest, pause }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: u8) -> NodeId {
        NodeId::from_bytes([number; 32])
    }

    fn nodes(numbers: impl IntoIterator<Item = u8>) -> BTreeSet<NodeId> {
        numbers.into_iter().map(node).collect()
    }

    fn ms(of: &NodeId) -> Option<Duration> {
        match of.as_bytes()[0] {
            9 => None,
            number => Some(Duration::from_millis(u64::from(number) * 10)),
        }
    }

    #[test]
    fn the_nearest_sufficient_custodians_and_one_spare_are_queried_first() {
        let members = nodes([9, 5, 1, 3, 2]);
        let plan = plan([(&members, 2)].into_iter(), ms);
        assert_eq!((plan.first, plan.rest), (nodes([1, 2, 3]), nodes([5, 9])));
        assert_eq!(plan.pause, Duration::from_millis(80));
    }

    #[test]
    fn a_custodian_that_should_be_last_is_queried_first_only_if_all_are_needed() {
        let far = |of: &NodeId| if *of == node(1) { Some(LAST) } else { ms(of) };
        let members = nodes([1, 2, 3, 9]);
        let few = plan([(&members, 2)].into_iter(), far);
        assert_eq!((few.first, few.rest), (nodes([2, 3, 9]), nodes([1])));
        let all = plan([(&members, 4)].into_iter(), far);
        assert_eq!((all.first, all.pause), (members, MAX_PAUSE));
    }

    #[test]
    fn every_sharing_gets_enough_queries_and_no_custodian_gets_two() {
        let (old, new) = (nodes([1, 2, 3, 4]), nodes([3, 4, 5, 6, 9]));
        let plan = plan([(&old, 2), (&new, 3)].into_iter(), ms);
        assert_eq!((plan.first, plan.rest), (nodes([1, 2, 3, 4, 5, 6]), nodes([9])));
    }

    #[test]
    fn the_pause_for_a_member_at_an_unknown_distance_is_limited() {
        let members = nodes([1, 9]);
        let plan = plan([(&members, 2)].into_iter(), ms);
        assert_eq!((plan.first, plan.rest, plan.pause), (members, nodes([]), MAX_PAUSE));
    }
}

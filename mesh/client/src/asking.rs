//! Decides which node to ask next, and when a node counts as failed. A node that hangs must cost no more than one that is down.
//!
//! This module is pure: callers pass the time, send the requests and report the results.
//!
//! Agents and gateways need only a few answers, so they ask the next node when one is late. Commands report on every
//! node, and must not show a slow one as failed, so they wait for its timeout once and then skip it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

/// Time that an answer may take if no earlier one is known.
const FIRST_PATIENCE: Duration = Duration::from_millis(150);
/// Time that every answer may take, because busy machines vary by this much.
const LEAST_PATIENCE: Duration = Duration::from_millis(25);
/// Time after which every answer is late, however slow the earlier ones were.
const MOST_PATIENCE: Duration = Duration::from_secs(1);

/// The usual time of an answer, for each kind `K` of request and node.
#[derive(Debug)]
pub struct AnswerTimes<K>(BTreeMap<K, Duration>);

impl<K> Default for AnswerTimes<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord> AnswerTimes<K> {
    /// Notes the time of an answer. A single slow one changes little.
    pub fn note(&mut self, kind: K, took: Duration) {
        let usual = self.0.entry(kind).or_insert(took.min(MOST_PATIENCE));
        *usual = (*usual * 7 + took.min(MOST_PATIENCE)) / 8;
    }

    /// Returns the time after which an answer is late: twice the usual time.
    pub fn patience(&self, kind: &K) -> Duration {
        self.0.get(kind).map_or(FIRST_PATIENCE, |usual| (*usual * 2).clamp(LEAST_PATIENCE, MOST_PATIENCE))
    }
}

/// The nodes that were late or failed. They stay so until they answer a probe, for which no caller waits.
#[derive(Debug)]
pub struct SilentNodes<N> {
    /// The time of each node's next probe.
    probes: BTreeMap<N, Instant>,
    pause: Duration,
}

impl<N: Ord> SilentNodes<N> {
    /// Creates an empty set, in which each node gets at most one probe for each `pause`.
    pub fn new(pause: Duration) -> Self {
        Self { probes: BTreeMap::new(), pause }
    }

    /// Notes that a node was late or failed.
    pub fn note(&mut self, node: N, now: Instant) {
        self.probes.entry(node).or_insert(now + self.pause);
    }

    /// Notes that a node answered.
    pub fn forget(&mut self, node: &N) {
        self.probes.remove(node);
    }

    pub fn contains(&self, node: &N) -> bool {
        self.probes.contains_key(node)
    }

    pub fn is_empty(&self) -> bool {
        self.probes.is_empty()
    }

    pub fn clear(&mut self) {
        self.probes.clear();
    }

    /// Returns true if the caller has to send a probe to a node now.
    pub fn take_probe(&mut self, node: &N, now: Instant) -> bool {
        self.probes.get_mut(node).filter(|due| **due <= now).map(|due| *due = now + self.pause).is_some()
    }
}

/// One request to nodes, which ends when enough of them have answered.
#[derive(Debug)]
pub struct Round<N> {
    waiting: VecDeque<N>,
    /// The nodes that were asked, with the time from which on they are late. Late ones have none.
    pending: BTreeMap<N, Option<Instant>>,
    answered: BTreeSet<N>,
    deadline: Instant,
}

/// The next thing that the driver of a [`Round`] does.
#[derive(Debug, PartialEq, Eq)]
pub enum Next<N> {
    /// Send the request to this node.
    Ask(N),
    /// Note that this node is late. Its answer still counts.
    Late(N),
    /// Wait for a result until this time.
    Wait(Instant),
    /// No further answer can come.
    Over,
}

impl<N: Ord + Copy> Round<N> {
    /// Begins a round with these nodes, the best first.
    pub fn new(nodes: impl IntoIterator<Item = N>, deadline: Instant) -> Self {
        Self { waiting: nodes.into_iter().collect(), pending: BTreeMap::new(), answered: BTreeSet::new(), deadline }
    }

    /// Returns the next step. Nodes are asked until those that answered or are on time would be `enough`.
    pub fn next(
        &mut self,
        now: Instant,
        enough: impl Fn(&BTreeSet<N>) -> bool,
        patience: impl Fn(&N) -> Duration,
    ) -> Next<N> {
        if now >= self.deadline {
            return Next::Over;
        }
        if let Some((node, due)) = self.pending.iter_mut().find(|(_, due)| due.is_some_and(|due| due <= now)) {
            *due = None;
            return Next::Late(*node);
        }
        if !enough(&self.on_time().chain(&self.answered).copied().collect())
            && let Some(node) = self.waiting.pop_front()
        {
            self.ask(node, now + patience(&node));
            return Next::Ask(node);
        }
        match self.pending.is_empty() {
            true => Next::Over,
            false => Next::Wait(self.pending.values().flatten().copied().fold(self.deadline, Instant::min)),
        }
    }

    /// Notes that a node has answered or failed. The second also withdraws an earlier answer.
    pub fn end(&mut self, node: N, has_answered: bool) {
        self.pending.remove(&node);
        if has_answered {
            self.answered.insert(node)
        } else {
            self.answered.remove(&node)
        };
    }

    /// Adds a node after all others.
    pub fn add(&mut self, node: N) {
        self.waiting.push_back(node);
    }

    /// Notes a request to a node that the driver chose itself. It is late from `due` on.
    pub fn ask(&mut self, node: N, due: Instant) {
        self.pending.insert(node, Some(due));
    }

    /// Returns the nodes that were asked, and are not late yet.
    pub fn on_time(&self) -> impl Iterator<Item = &N> {
        self.pending.iter().filter(|(_, due)| due.is_some()).map(|(node, _)| node)
    }

    /// Gives all nodes that are on time more of it, because the delay is the caller's own.
    pub fn postpone(&mut self, now: Instant) {
        self.pending.values_mut().flatten().for_each(|due| *due = now + FIRST_PATIENCE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_millis(30);

    /// Runs a round that needs two of four nodes. Each answers or fails after some milliseconds. Returns the nodes that were asked,
    /// and the milliseconds until two have answered.
    fn run(nodes: [(u64, bool); 4]) -> (Vec<usize>, Option<u128>) {
        let start = Instant::now();
        let (mut round, mut now) = (Round::new(0..4, start + Duration::from_secs(1)), start);
        let (mut asked, mut results) = (Vec::new(), BTreeSet::new());
        while round.answered.len() < 2 {
            match round.next(now, |nodes| nodes.len() >= 2, |_| PATIENCE) {
                Next::Ask(node) => {
                    asked.push(node);
                    results.insert((now + Duration::from_millis(nodes[node].0), node));
                }
                Next::Late(_) => {}
                Next::Wait(until) => match results.first().copied().filter(|(time, _)| *time <= until) {
                    Some((time, node)) => {
                        results.pop_first();
                        round.end(node, nodes[node].1);
                        now = time;
                    }
                    None => now = until,
                },
                Next::Over => return (asked, None),
            }
        }
        (asked, Some((now - start).as_millis()))
    }

    #[test]
    fn a_further_node_is_asked_only_for_one_that_fails_or_is_late() {
        let (fast, down, hung) = ((10, true), (1, false), (60_000, true));
        assert_eq!(run([fast; 4]), (vec![0, 1], Some(10)));
        assert_eq!(run([down, fast, fast, fast]), (vec![0, 1, 2], Some(11)));
        assert_eq!(run([hung, fast, fast, fast]), (vec![0, 1, 2], Some(40)));
        assert_eq!(run([hung, hung, fast, fast]), (vec![0, 1, 2, 3], Some(40)));
        assert_eq!(run([(500, true), fast, down, down]), (vec![0, 1, 2, 3], Some(500)), "a late answer counts");
        assert_eq!(run([hung, fast, down, down]).1, None);
    }

    #[test]
    fn an_answer_is_late_after_twice_the_usual_time() {
        let mut times = AnswerTimes::default();
        [("near", 1), ("far", 100), ("stalled", 9000)]
            .into_iter()
            .for_each(|(node, took)| times.note(node, Duration::from_millis(took)));
        assert_eq!(
            ["near", "far", "stalled", "new"].map(|node| times.patience(&node).as_millis()),
            [25, 200, 1000, 150]
        );
    }

    #[test]
    fn a_node_stays_silent_until_it_answers_and_gets_one_probe_for_each_pause() {
        let (mut silent, start) = (SilentNodes::new(PATIENCE), Instant::now());
        silent.note(1, start);
        assert_eq!(
            [0, 1, 1, 2].map(|pauses| silent.take_probe(&1, start + PATIENCE * pauses)),
            [false, true, false, true]
        );
        assert!(silent.contains(&1) && !silent.take_probe(&2, start + PATIENCE));
        silent.forget(&1);
        assert!(silent.is_empty());
    }
}

//! Decides how long a run waits for nodes and for the runs of other persons.

use std::time::{Duration, Instant};

use keymesh_wire::body::Body;
use keymesh_wire::ids::DocumentId;
use keymesh_wire::time::Millis;

use crate::report::handover::{Step, StepState};

/// Time between two rounds while nodes are at work.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Time between two rounds once nothing has happened for [`QUIET`].
const SLOW_INTERVAL: Duration = Duration::from_secs(3);
const QUIET: Duration = Duration::from_secs(60);
/// Time for which a step may only seem blocked, because another run changed a document during the round.
const SETTLING: Duration = Duration::from_secs(3);
/// Time that each other run gets to make a proposal first.
const HEAD_START: Duration = Duration::from_secs(3);

/// The time limits of a run, and the progress that it has seen.
pub(super) struct Waiting {
    for_nodes: Duration,
    /// `None` for a run that ends when others have to sign.
    for_others: Option<Millis>,
    last_change: Instant,
    /// The end of the last round.
    now: Instant,
    seen: Vec<Step>,
    /// True if this run proposes the next step at once, because it has just started or endorsed one.
    pub leads: bool,
    /// True once a step has involved other persons.
    pub has_company: bool,
    /// The changes that this run leaves to others, and since when.
    deferred: Vec<(Vec<(DocumentId, Body)>, Instant)>,
}

impl Waiting {
    pub fn new(now: Instant, for_nodes: Millis, for_others: Option<Millis>) -> Self {
        let (for_nodes, (seen, deferred)) = (Duration::from_millis(for_nodes.0), Default::default());
        Self { for_nodes, for_others, last_change: now, now, seen, leads: true, has_company: false, deferred }
    }

    pub(crate) fn is_patient(&self) -> bool {
        self.for_others.is_some()
    }

    /// Describes the waiting for the user who has to confirm it.
    pub fn describe(&self) -> Option<String> {
        self.for_others.map(|limit| {
            format!(
                "The command signs each of these steps, and waits up to {limit} whenever others have to run it, too. You can \
                 interrupt and repeat it."
            )
        })
    }

    /// Returns true if the run stays for the signatures that a step lacks.
    pub(crate) fn expects_others(&self, steps: &[Step]) -> bool {
        self.is_patient() && steps.iter().any(|step| matches!(step.state, StepState::Signatures { .. }))
    }

    /// Lets the time limits begin again.
    pub fn restart(&mut self, now: Instant) {
        self.last_change = now;
    }

    /// Waits no longer.
    pub fn give_up(&mut self) {
        (self.for_nodes, self.for_others) = (Duration::ZERO, None);
    }

    /// Records the end of a round, and returns the steps to show. Each state of a step restarts the limits only once, so
    /// that the run ends.
    pub(crate) fn news<'s>(&mut self, steps: &'s [Step], now: Instant) -> Vec<&'s Step> {
        if !self.is_patient() {
            return Vec::new();
        }
        self.now = now;
        self.has_company |= self.expects_others(steps);
        let is_new = |step: &&Step| {
            matches!(step.state, StepState::Done | StepState::Signatures { .. }) && !self.seen.contains(step)
        };
        let mut news: Vec<&Step> = steps.iter().filter(is_new).collect();
        // The nodes get their whole time after the last signature, however late that comes.
        let was_signed = |step: &Step| matches!(step.state, StepState::Nodes { .. }) && !self.has_seen_nodes(step);
        news.extend(steps.iter().filter(|step| was_signed(step)));
        for step in &news {
            self.seen.push((*step).clone());
            self.restart(now);
        }
        news.retain(|step| matches!(step.state, StepState::Signatures { .. }));
        news
    }

    /// Returns true if the nodes were seen working on a step since it last lacked signatures.
    fn has_seen_nodes(&self, step: &Step) -> bool {
        let last = self.seen.iter().rfind(|seen| seen.document == step.document && seen.what == step.what);
        last.is_some_and(|seen| matches!(seen.state, StepState::Nodes { .. }))
    }

    /// Returns true if an earlier round found this step done.
    pub(crate) fn was_done(&self, document: &str, what: &str) -> bool {
        self.seen.iter().any(|step| step.state == StepState::Done && step.document == document && step.what == what)
    }

    /// Returns true while the run with this rank leaves a change to the others. Otherwise, all would propose it at once.
    pub(crate) fn lets_others_begin(&mut self, bodies: &[(DocumentId, Body)], rank: u32) -> bool {
        if self.leads || !self.has_company || !self.is_patient() {
            return false;
        }
        let known = self.deferred.iter().position(|(known, _)| known == bodies);
        let since = known.map_or(self.now, |place| self.deferred.remove(place).1);
        let waits = self.now.duration_since(since) < (HEAD_START * (rank + 1)).min(self.for_nodes / 2);
        self.deferred.extend(waits.then(|| (bodies.to_vec(), since)));
        waits
    }

    /// Returns the time until the next round, or `None` if the run ends.
    pub fn pause(&self, steps: &[Step], now: Instant) -> Option<Duration> {
        let limit = |step: &Step| match step.state {
            StepState::Done => None,
            StepState::Nodes { .. } => Some(self.for_nodes),
            StepState::Signatures { .. } => self.for_others.map(|limit| Duration::from_millis(limit.0)),
            StepState::Blocked { .. } => self.for_others.map(|_| SETTLING),
        };
        let waited = now.duration_since(self.last_change);
        (waited < steps.iter().filter_map(limit).max()?).then_some(if waited < QUIET {
            POLL_INTERVAL
        } else {
            SLOW_INTERVAL
        })
    }
}

#[cfg(test)]
mod tests {
    use keymesh_client::platform::System;

    use super::super::turn::confirming;
    use super::*;

    fn signatures() -> StepState {
        StepState::Signatures { of: vec!["bob".into()], missing: 1 }
    }

    fn waiting(for_others: Option<Millis>) -> (Waiting, Instant) {
        let start = System::shared().instant();
        (Waiting::new(start, Millis::seconds(60), for_others), start)
    }

    /// Ends a round at this second. Returns true if another one follows.
    fn continues((waiting, start): &mut (Waiting, Instant), second: u64, state: StepState) -> bool {
        let steps = [Step { document: "mesh".into(), what: "admit".into(), state }];
        let now = *start + Duration::from_secs(second);
        waiting.news(&steps, now);
        waiting.pause(&steps, now).is_some()
    }

    #[test]
    fn a_script_waits_only_for_nodes() {
        let run = &mut waiting(None);
        assert!(!continues(run, 0, signatures()));
        assert_eq!([59, 60].map(|second| continues(run, second, confirming())), [true, false]);
    }

    #[test]
    fn nodes_get_their_time_after_a_late_signature_and_repeated_states_extend_nothing() {
        let run = &mut waiting(Some(Millis::seconds(600)));
        assert!(continues(run, 0, confirming()) && continues(run, 1, signatures()));
        assert_eq!([500, 559, 560].map(|second| continues(run, second, confirming())), [true, true, false]);
        assert_eq!([1099, 1100].map(|second| continues(run, second, signatures())), [true, false]);
        assert!(!run.0.was_done("mesh", "admit"));
        assert!(!continues(run, 1101, StepState::Done) && run.0.was_done("mesh", "admit"));
    }

    #[test]
    fn a_run_proposes_a_step_itself_if_the_others_have_left() {
        let run = &mut waiting(Some(Millis::seconds(600)));
        run.0.leads = false;
        assert!(!run.0.lets_others_begin(&[], 1), "a single admin");
        let defers = [0, 5, 6].map(|second| continues(run, second, signatures()) && run.0.lets_others_begin(&[], 1));
        assert_eq!(defers, [true, true, false]);
    }
}

//! Explains what a change of a root waits for: which custodians are missing, how many are needed, and how to continue.
//!
//! Everything that custodians do for a change is a statement, so missing statements show which custodians have to come
//! back. A successful change also passes these steps, within a second; the reader has to judge whether one is stuck.

use keymesh_advisor::situation::{Goal, Situation, Step};
use keymesh_wire::body::HolderSet;
use serde::Serialize;

use crate::text::format::list_words;
use crate::text::words::holder_names;

/// A step of a change at which custodians still have to act.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WaitingFor {
    pub at: ResharingStep,
    /// Custodians that have acted.
    pub have: Vec<String>,
    /// Custodians that have not.
    pub missing: Vec<String>,
    /// The number of custodians that have to act.
    pub needed: usize,
}

/// A step of a change at which custodians still have to act, with an explanation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct MissingCustodians {
    #[serde(rename = "for")]
    pub step: &'static str,
    pub missing: Vec<String>,
    pub have: Vec<String>,
    pub needed: usize,
    pub words: String,
}

impl MissingCustodians {
    /// Reports that the new custodians wait for the shares of recovery holders.
    pub(crate) fn recovery_holders(set: &HolderSet) -> Self {
        let (missing, needed) = (holder_names(set), usize::from(set.threshold));
        let words = format!(
            "waits for the shares of {needed} of the recovery holders {}; continue with `keymesh root recover`",
            list_words(&missing)
        );
        Self { step: "recovery-holders", missing, have: Vec::new(), needed, words }
    }
}

/// The next step of the custodians.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ResharingStep {
    /// All custodians offer keys for a refresh.
    RefreshKeys,
    /// New custodians offer keys for a reshare.
    NewKeys,
    /// The present custodians deal new shares.
    Deals,
    /// The present custodians vote.
    Votes,
}

impl WaitingFor {
    /// Compares the custodians that have to act with those that did. Returns `None` if these are enough.
    pub fn at(at: ResharingStep, all: &[String], did: impl Fn(&String) -> bool, needed: usize) -> Option<Self> {
        let (have, missing): (Vec<String>, Vec<String>) = all.iter().cloned().partition(did);
        (have.len() < needed).then_some(Self { at, have, missing, needed })
    }

    /// Explains it as text. `next` is the step for the present committee while the missing custodians are silent.
    fn describe(&self, next: Option<Step>) -> String {
        let Self { at, have, missing, needed } = self;
        let (who, all) = (list_words(missing), have.len() + missing.len());
        let so_far = match have.as_slice() {
            [] => "none did so far".to_owned(),
            some => format!("so far {} did", list_words(some)),
        };
        let why = match at {
            ResharingStep::RefreshKeys => "a refresh needs every custodian".to_owned(),
            ResharingStep::NewKeys => format!("{needed} of the {all} new custodians have to take part; {so_far}"),
            ResharingStep::Deals => {
                format!("{needed} of the {all} present custodians have to pass on their shares; {so_far}")
            }
            ResharingStep::Votes => format!("{needed} of the {all} custodians have to agree; {so_far}"),
        };
        // Before the first custodian has acted, nothing shows which ones are away.
        let advice = match next.filter(|_| *at != ResharingStep::NewKeys && !have.is_empty()) {
            Some(next) => next.words(""),
            None => format!("check that {who} can work, or repeat the command with other nodes"),
        };
        format!("waits for {who}: {why}. If this lasts, {advice}")
    }

    /// Reports the step. The `goal` is about the committee that has the shares, unless that is lost.
    pub fn report(&self, situation: &Situation, goal: Option<Goal<'_>>) -> MissingCustodians {
        let next = goal.and_then(|goal| situation.without(|member| self.missing.contains(&member.name)).next(goal));
        let step = match self.at {
            ResharingStep::RefreshKeys | ResharingStep::NewKeys => "keys",
            ResharingStep::Deals => "deals",
            ResharingStep::Votes => "votes",
        };
        let Self { have, missing, needed, .. } = self.clone();
        MissingCustodians { step, missing, have, needed, words: self.describe(next) }
    }
}

#[cfg(test)]
mod tests {
    use keymesh_advisor::situation::{Hindrance, Operation};
    use keymesh_snapshots::assert_snapshot;

    use super::*;
    use crate::testing::reports::committee;

    /// Explains a step at which a committee of three waits, whose third member has this hindrance.
    fn words(at: ResharingStep, have: &[&str], faults: usize, hindrance: Option<Hindrance>) -> String {
        let mut present = committee(&["aws/a", "gcp/a", "azure/a"], 2, faults);
        present.members[2].hindrance = hindrance;
        let waits = WaitingFor::at(at, &present.names(), |name| have.contains(&&**name), 3).expect("one is missing");
        waits.report(&Situation::of_layout(&[present]), Some(Goal::Repair(Operation::ShareChange))).words
    }

    #[test]
    fn a_stuck_change_names_the_missing_custodians_and_the_next_step() {
        assert_snapshot!(
            "stuck-changes",
            words(ResharingStep::RefreshKeys, &["n1", "n2"], 0, None),
            words(ResharingStep::Votes, &["n2", "n3"], 1, None),
            words(ResharingStep::NewKeys, &["n1"], 0, None),
            words(ResharingStep::Votes, &["n1", "n2"], 1, Some(Hindrance::Cloned)),
            words(ResharingStep::Votes, &["n1", "n2"], 1, Some(Hindrance::Removed))
        );
        assert_eq!(WaitingFor::at(ResharingStep::RefreshKeys, &["n1".to_owned()], |_| true, 1), None);
    }
}

//! Explains what a change of a root waits for: which custodians are missing, how many are needed, and how to continue.
//!
//! Everything that custodians do for a change is a statement, so missing statements show which custodians have to come
//! back. A successful change also passes these steps, within a second; the reader has to judge whether one is stuck.

use keymesh_wire::body::HolderSet;
use serde::Serialize;

use super::fault_tolerance::faults_clause;
use super::layout::with_obstacles;
use crate::text::format::list_words;
use crate::text::words::holder_names;
use keymesh_advisor::situation::{Committee, Member, Operation};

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

    /// Explains it as text. `present` is the committee whose shares are in use.
    pub fn describe(&self, present: &Committee) -> String {
        let Self { at, have, missing, needed } = self;
        let (who, all) = (list_words(missing), have.len() + missing.len());
        let (it, is) = if missing.len() == 1 { ("it", "is") } else { ("they", "are") };
        let so_far = match have.as_slice() {
            [] => "none did so far".to_owned(),
            some => format!("so far {} did", list_words(some)),
        };
        let is_unable = |member: &&Member| member.is_out() && missing.contains(&member.name);
        let unable: Vec<&Member> = present.members.iter().filter(is_unable).collect();
        let mut others = missing.clone();
        others.retain(|name| unable.iter().all(|member| member.name != *name));
        let start = match (list_words(&others), with_obstacles(unable.iter().copied())) {
            (others, _) if unable.is_empty() => format!("start {others}"),
            (_, unable) if others.is_empty() => format!("replace {unable}"),
            (others, unable) => format!("start {others}, and replace {unable}"),
        };
        match at {
            ResharingStep::RefreshKeys => format!(
                "waits for {who}: a refresh needs every custodian. If this lasts, {start}. If {it} {is} \
                 lost for good, give the place to another node: keymesh root reshare --to \"{}\"",
                replaced(present, missing)
            ),
            ResharingStep::NewKeys => format!(
                "waits for {who}: {needed} of the {all} new custodians have to take part; {so_far}. If this lasts, \
                 {start}, or choose other nodes with another `keymesh root reshare`"
            ),
            ResharingStep::Deals => format!(
                "waits for {who}: {needed} of the {all} present custodians have to pass on their shares; {so_far}. If \
                 this lasts, {start}. {}",
                without(present, *needed, missing)
            ),
            ResharingStep::Votes => format!(
                "waits for {who}: {needed} of the {all} present custodians have to agree (faults {}); {so_far}. If \
                 this lasts, {start}. {}",
                present.faults,
                without(present, *needed, missing)
            ),
        }
    }

    /// Reports the step. `present` is the committee whose shares are in use.
    pub fn report(&self, present: &Committee) -> MissingCustodians {
        let step = match self.at {
            ResharingStep::RefreshKeys | ResharingStep::NewKeys => "keys",
            ResharingStep::Deals => "deals",
            ResharingStep::Votes => "votes",
        };
        let Self { have, missing, needed, .. } = self.clone();
        MissingCustodians { step, missing, have, needed, words: self.describe(present) }
    }
}

/// Formats the committee for a command, with `NODE` in place of the members that are `lost` or cannot contribute.
pub fn replaced(committee: &Committee, lost: &[String]) -> String {
    let stays = |member: &Member| !member.is_out() && !lost.contains(&member.name);
    let names: Vec<&str> =
        committee.members.iter().map(|member| if stays(member) { &member.name } else { "NODE" }).collect();
    format!("{} of {}{}", committee.threshold, names.join(" "), faults_clause(names.len(), committee.faults))
}

/// Says how to repair a committee whose `removed` members have left the mesh. `options` select it in commands.
pub(crate) fn after_removal(committee: &Committee, removed: &[String], options: &str) -> String {
    let to = format!("--to \"{}\"{options}", replaced(committee, &[]));
    if committee.spare(Operation::ShareChange).is_some() {
        return format!("Move the root while the other custodians are running: keymesh root reshare {to}");
    }
    let last_resort = match committee.spare(Operation::BlindRelease).is_some() {
        true => format!("keymesh root reshare --lost {} {to}", removed.join(" ")),
        false => "keymesh root recover --help".to_owned(),
    };
    format!(
        "The others are too few to move the root, so {}. If the disks are destroyed: {last_resort}",
        admit_again(removed)
    )
}

/// Advises bringing back nodes that have left the mesh.
pub(crate) fn admit_again(removed: &[String]) -> String {
    let unless = if removed.len() == 1 { "it was" } else { "they were" };
    format!(
        "let operators admit {} again with `keymesh node admit INVITE`, unless {unless} stolen",
        list_words(removed)
    )
}

/// Explains how to continue if the missing custodians never return.
fn without(present: &Committee, needed: usize, missing: &[String]) -> String {
    let lost = match (missing.len(), present.members.len().saturating_sub(needed)) {
        (1, _) => "it is".to_owned(),
        (_, 0) => "one of them is".to_owned(),
        (_, spare) => format!("more than {spare} of them are"),
    };
    format!(
        "If {lost} destroyed, continue without: keymesh root reshare --lost {} --to \"{}\"",
        missing.join(" "),
        replaced(present, missing)
    )
}

#[cfg(test)]
mod tests {
    use keymesh_advisor::situation::Hindrance;
    use keymesh_snapshots::assert_snapshot;

    use super::*;
    use crate::testing::reports::committee;

    fn names(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn a_refresh_names_missing_custodians_and_the_reshare_that_replaces_them() {
        let present = committee(&["aws/a", "gcp/a", "azure/a"], 2, 0);
        let all = present.names();
        let stuck = WaitingFor::at(ResharingStep::RefreshKeys, &all, |name| name != "n3", 3).expect("one is missing");
        assert_snapshot!("stuck-refresh", stuck.describe(&present));
        assert_eq!(WaitingFor::at(ResharingStep::RefreshKeys, &all, |_| true, 3), None);
    }

    #[test]
    fn a_missing_vote_is_explained_with_the_number_needed_and_a_remedy() {
        let present = committee(&["aws/a", "gcp/a", "azure/a"], 2, 1);
        let stuck =
            WaitingFor::at(ResharingStep::Votes, &present.names(), |name| name != "n1", 3).expect("one is missing");
        let words = stuck.describe(&present);
        assert_snapshot!("missing-votes", words);
        assert_eq!(stuck.report(&present).missing, ["n1"]);
    }

    #[test]
    fn a_custodian_that_cannot_contribute_is_to_be_replaced_and_not_started() {
        let mut present = committee(&["aws/a", "gcp/a", "azure/a"], 2, 0);
        present.members[2].hindrance = Some(Hindrance::Cloned);
        let words = |have: &[&str]| {
            let stuck = WaitingFor::at(ResharingStep::NewKeys, &present.names(), |name| have.contains(&&**name), 3);
            stuck.expect("one is missing").describe(&present)
        };
        assert!(words(&["n1", "n2"]).contains("lasts, replace n3 (permanently fenced)"));
        assert!(words(&["n2"]).contains("lasts, start n1, and replace n3"));
        assert_eq!(replaced(&present, &names(&["n1"])), "2 of NODE n2 NODE");
        present.members[1].hindrance = Some(Hindrance::Displaced);
        let stuck = WaitingFor::at(ResharingStep::Votes, &present.names(), |_| false, 2).expect("all are missing");
        let advice = "start n1, and replace n2 (displaced or removed) and n3 (permanently fenced)";
        assert!(stuck.describe(&present).contains(advice));
    }

    #[test]
    fn an_advised_committee_keeps_its_faults() {
        let five = |faults| committee(&["aws/a", "aws/b", "gcp/a", "gcp/b", "azure/a"], 3, faults);
        assert_eq!(replaced(&five(2), &names(&["n1"])), "3 of NODE n2 n3 n4 n5, faults 2");
        assert_eq!(replaced(&five(1), &names(&["n1"])), "3 of NODE n2 n3 n4 n5");
    }

    #[test]
    fn missing_new_custodians_can_be_replaced() {
        let present = committee(&["aws/a", "gcp/a", "azure/a"], 2, 0);
        let stuck = WaitingFor::at(ResharingStep::NewKeys, &names(&["n1", "n4", "n5"]), |name| name == "n1", 2)
            .expect("missing");
        assert_snapshot!("missing-new-custodians", stuck.describe(&present));
    }
}

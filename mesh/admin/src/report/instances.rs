//! Instances with the agents that claim to run on them.

use std::collections::BTreeSet;

use keymesh_wire::body::InstanceFacts;
use keymesh_wire::entries::{ClaimEntry, DenialStatus, InstanceEntry};
use keymesh_wire::ids::{NodeId, PrincipalId, RootId};
use keymesh_wire::receipt::DetectedFork;
use keymesh_wire::time::WallTime;
use serde::Serialize;

use crate::text::Render;
use crate::text::format::list_words;
use crate::text::ids::short;
use crate::text::page::NextPage;
use crate::text::table::Table;
use crate::text::view::View;

/// The result of `keymesh instance list`.
#[derive(Debug, Serialize)]
pub struct InstanceList {
    /// An entry for each claim of an agent.
    pub instances: Vec<InstanceReport>,
    #[serde(flatten)]
    pub page: NextPage,
    /// True if the signer's roles may hide instances.
    #[serde(skip)]
    pub is_partial: bool,
}

/// An agent's claim to run on an instance.
#[derive(Debug, Clone, Serialize)]
pub struct InstanceReport {
    pub instance: String,
    /// The agent's key.
    pub agent: PrincipalId,
    /// The facts that custodians verified.
    pub facts: InstanceFacts,
    pub votes: BTreeSet<NodeId>,
    /// True if the instance is bound to this agent for at least one root.
    pub bound: bool,
    pub revoked: bool,
    /// What follows from the votes and revocations, in words.
    pub state: String,
    /// The roots whose keys the claim is valid for.
    pub roots: BTreeSet<RootId>,
    /// Conflicting receipts that no admin has decided about.
    pub forks: Vec<DetectedFork>,
    /// The end of its membership in a fleet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<WallTime>,
}

impl InstanceReport {
    /// Returns an entry for each claim. `live` are the tenant's live roots.
    pub fn of(entry: &InstanceEntry, live: &[RootId]) -> Vec<Self> {
        let report = |claim: &ClaimEntry| Self {
            instance: entry.instance.clone(),
            agent: claim.agent,
            facts: claim.facts.clone(),
            votes: claim.votes.clone(),
            bound: !claim.roots.is_empty(),
            revoked: claim.denial.is_some(),
            state: state(claim, entry, live),
            roots: claim.roots.clone(),
            forks: claim.forks.clone(),
            until: claim.until,
        };
        entry.claims.iter().map(report).collect()
    }
}

/// Describes the state of one of an instance's claims.
fn state(claim: &ClaimEntry, instance: &InstanceEntry, live: &[RootId]) -> String {
    let has_rival = instance.claims.iter().any(|other| other.agent != claim.agent && other.denial.is_none());
    let others: Vec<&RootId> = live.iter().filter(|root| !claim.roots.contains(root)).collect();
    match (claim.denial, !claim.roots.is_empty()) {
        (Some(DenialStatus::Effective), _) => "revoked".to_owned(),
        (Some(DenialStatus::Pending), _) => "revoked (pending)".to_owned(),
        (None, true) if !claim.forks.is_empty() => "held: two machines use its key".to_owned(),
        (None, true) if others.is_empty() => "bound".to_owned(),
        (None, true) => {
            let others: Vec<String> = others.iter().map(short).collect();
            format!("bound, not for keys of {}: enrol it again", list_words(&others))
        }
        (None, false) if instance.bound => "refused: bound to another".to_owned(),
        // Both agents may have enough votes, which an entry does not show.
        (None, false) if has_rival => "not bound: another agent claims it, too".to_owned(),
        (None, false) => "too few votes".to_owned(),
    }
}

impl Render for InstanceList {
    fn text(&self, view: &View) -> String {
        let agents = view.ids(self.instances.iter().map(|one| one.agent));
        let mut table = Table::new(["INSTANCE", "STATE", "ZONE", "IMAGE", "LAUNCHED BY", "AGENT", "VOTES"]);
        for one in &self.instances {
            table.row([
                one.instance.clone(),
                one.state.clone(),
                one.facts.zone.clone(),
                one.facts.image.clone(),
                one.facts.launched_by.clone(),
                agents.show(&one.agent),
                one.votes.len().to_string(),
            ]);
        }
        let none = match self.is_partial {
            true => "no instance that your roles show has enrolled",
            false => "no instance has enrolled",
        };
        self.page.below(table.text(view, self.page.or(none)))
    }
}

#[cfg(test)]
mod tests {
    use keymesh_snapshots::assert_snapshot;

    use super::*;
    use crate::testing::golden::assert_matches;
    use crate::testing::values::facts;
    use crate::text::view::Detail;

    fn claim(agent: u8, denial: Option<DenialStatus>) -> ClaimEntry {
        ClaimEntry {
            until: None,
            agent: PrincipalId::from_bytes([agent; 32]),
            facts: facts("i-0abc"),
            votes: (1..=4).map(|node| NodeId::from_bytes([node; 32])).collect(),
            roots: BTreeSet::from([RootId::from_bytes([2; 32])]),
            denial,
            forks: Vec::new(),
        }
    }

    #[test]
    fn rival_agents_have_their_own_state() {
        let state = |denial| {
            let claims = [claim(11, None), claim(12, denial)].map(|one| ClaimEntry { roots: BTreeSet::new(), ..one });
            let entry = InstanceEntry { instance: facts("i-0abc").instance, bound: false, claims: claims.into() };
            InstanceReport::of(&entry, &[]).swap_remove(0).state
        };
        assert_snapshot!("unbound-instances", state(None), state(Some(DenialStatus::Effective)));
    }

    #[test]
    fn instances() {
        let claims = vec![claim(11, None), claim(12, Some(DenialStatus::Effective))];
        let entry = InstanceEntry { instance: facts("i-0abc").instance, bound: true, claims };
        let instances = InstanceReport::of(&entry, &[RootId::from_bytes([2; 32])]);
        let page = NextPage::default();
        assert_matches("instance-list", &InstanceList { instances, page, is_partial: false });
    }

    #[test]
    fn an_empty_list_of_instances_does_not_claim_more_than_roles_show() {
        let text = |is_partial| {
            let page = NextPage::default();
            InstanceList { instances: Vec::new(), page, is_partial }.text(&View { width: None, detail: Detail::All })
        };
        assert_snapshot!("no-instances", text(false), text(true));
    }
}

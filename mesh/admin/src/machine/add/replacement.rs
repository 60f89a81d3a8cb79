//! Replaces the agent of a machine that was reinstalled, and so has lost its key.
//!
//! This adds no right. It signs the statements of `keymesh agent revoke` and `keymesh agent replace`, and a ticket for the
//! instance. Owners and permits name a launcher, so the ticket of another launcher needs new ones. Nodes keep receipts for each
//! agent, so the old headers of the disks raise no alarm.
//!
//! The revocation does not wait for endorsements, because the ticket has to be newer than it. A second admin's
//! revocation does not count as consent, because admins also revoke stolen machines together.

use std::collections::BTreeSet;

use keymesh_entries::excerpts::machines::Holder;
use keymesh_wire::body::InstanceFacts;
use keymesh_wire::entries::InstanceEntry;
use keymesh_wire::ids::PrincipalId;

use crate::error::{AdminError, ErrorKind};
use crate::session::names;
use crate::text::format::list_words;
use crate::text::ids::short;

/// The agent to revoke.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OldAgent {
    /// The one that is enrolled now. A repetition would revoke its successor, so a person should confirm this.
    Present,
    /// The one with this id, or start of an id. The operation fails if another one is enrolled.
    Named(String),
}

/// The enrolment that a new agent replaces.
#[derive(Debug, Clone)]
pub struct Replacement {
    /// The agents that are not revoked yet.
    pub agents: BTreeSet<PrincipalId>,
    /// The facts with which the machine got its keys.
    pub facts: InstanceFacts,
}

impl Replacement {
    /// Finds the enrolment among the `holders` of an instance.
    pub fn of(instance: &str, holders: &[Holder], old: &OldAgent) -> Result<Self, AdminError> {
        let Some(last) = holders.iter().min_by_key(|holder| holder.revocation.is_some()) else {
            return Err(AdminError::new(ErrorKind::NotFound, format!("{instance} has no agent to replace"))
                .hint("check the name with `keymesh machine list`; for a new machine, leave out --replace"));
        };
        let agents = enrolled_agents(holders);
        if let OldAgent::Named(text) = old
            && let Some(other) = agents.iter().find(|agent| !names::is_id_prefix(&agent.to_string(), "who_", text))
        {
            let what = format!("the agent of {instance} is {}, not {text}; nothing was changed", short(other));
            return Err(AdminError::new(ErrorKind::Refused, what).hint("it may have been replaced already"));
        }
        Ok(Self { agents, facts: last.facts.clone() })
    }
}

/// Returns the error for a machine whose agents have too few votes. One custodian could have invented their facts, so these must not
/// decide which keys the next agent gets.
pub fn unfinished(instance: &str, seen: &[InstanceEntry]) -> AdminError {
    let error = AdminError::new(ErrorKind::NotFound, format!("no agent has finished enrolling as {instance}"));
    let claims = seen.iter().flat_map(|entry| &entry.claims).filter(|claim| claim.denial.is_none());
    let agents: BTreeSet<String> = claims.map(|claim| short(&claim.agent)).collect();
    if agents.is_empty() {
        return error.hint("leave out --replace");
    }
    error.hint(format!(
        "{} tried. Revoke each agent that has lost its key with `keymesh agent revoke`, then repeat this without --replace",
        list_words(&Vec::from_iter(agents))
    ))
}

/// Returns the hint for a replacement that failed before it sent anything.
pub(crate) fn still_bound(agent: &PrincipalId) -> String {
    format!(
        "the old agent stays bound and keeps its access; to end that now: keymesh agent revoke {} --reason REASON",
        short(agent)
    )
}

/// Returns the agents that are bound to a machine and not revoked.
pub(crate) fn enrolled_agents(holders: &[Holder]) -> BTreeSet<PrincipalId> {
    holders.iter().filter(|holder| holder.revocation.is_none()).map(|holder| holder.agent).collect()
}

#[cfg(test)]
mod tests {
    use keymesh_advisor::policy::review::other_facts;
    use keymesh_entries::excerpts::machines::RevocationExcerpt;
    use keymesh_wire::entries::ClaimEntry;
    use keymesh_wire::ids::{RootId, StatementId};
    use keymesh_wire::time::WallTime;

    use super::*;

    #[test]
    fn an_unfinished_enrolment_names_the_agent_to_revoke() {
        let (agent, (votes, roots, forks)) = (PrincipalId::from_bytes([1; 32]), Default::default());
        let claim = ClaimEntry { agent, facts: other_facts(), votes, roots, denial: None, forks, until: None };
        let entry = InstanceEntry { instance: "join:db-1".into(), bound: false, claims: vec![claim] };
        let said = unfinished("join:db-1", &[entry]).to_string();
        assert!(said.contains(&short(&agent)) && said.contains("keymesh agent revoke"), "{said}");
        assert!(!unfinished("join:db-1", &[]).to_string().contains("revoke"));
    }

    #[test]
    fn a_repetition_that_names_the_old_agent_never_revokes_the_new_one() {
        let [old, new] = [1, 2].map(|byte| PrincipalId::from_bytes([byte; 32]));
        let holder = |agent, revocation| Holder {
            root: RootId::from_bytes([3; 32]),
            agent,
            facts: other_facts(),
            revocation,
            until: None,
        };
        let revoked = |holders: &[Holder]| {
            let found = Replacement::of("join:db-1", holders, &OldAgent::Named(short(&old)));
            found.map(|found| found.agents).map_err(|error| error.kind)
        };
        let statement = StatementId::from_bytes([4; 32]);
        let revocation =
            RevocationExcerpt { statement, reason: String::new(), author: new, time: WallTime(0), fleet: None };
        assert_eq!(revoked(&[]), Err(ErrorKind::NotFound));
        assert_eq!(revoked(&[holder(old, None)]), Ok(BTreeSet::from([old])));
        assert_eq!(revoked(&[holder(old, Some(revocation))]), Ok(BTreeSet::new()));
        assert_eq!(revoked(&[holder(new, None)]), Err(ErrorKind::Refused));
    }
}

//! How a new agent takes the instance of an earlier one.
//!
//! Owners and permits name instances, so the new agent gets all keys of the old one. One admin can revoke an agent and sign a
//! ticket, so custodians vote for the new one only with the endorsements that an assignment of these keys would need.
//!
//! A fleet has no tickets, so the admins' decision or the custodians' transfer names the new agent. The votes for the old one then
//! bind the instance to the new one, but have ended. So it gets keys only once custodians have verified its own evidence.
//!
//! From level 7 on, admins can also name the next agent of a machine with a ticket. Its votes never end, so that agent gets keys at
//! once, and the machine can change to a sealed key without a moment in which neither key works.

use std::borrow::Cow;
use std::collections::BTreeSet;

use keymesh_wire::body::{Body, EnrolmentVote, ReplacedAgents, VoteTerm};
use keymesh_wire::ids::{NodeId, PrincipalId};
use keymesh_wire::time::WallTime;

use super::enrolments::RevocationStatus;
use super::{Claim, TenantState};
use crate::mutant::{self, Mutant};
use crate::state::authority::{Authority, Rule};
use crate::state::graph::{Graph, Index};

/// The end of the votes for an agent that was replaced.
const INHERITED: WallTime = WallTime(0);

impl TenantState {
    /// Returns the revoked agents of an instance to whose replacement the admins have yet to agree.
    pub fn agents_to_replace(&self, instance: &str) -> BTreeSet<PrincipalId> {
        let enrolment =
            self.enrolment(instance).filter(|_| self.needs_endorsements_under(Rule::NEW_AGENTS_NEED_ENDORSEMENTS));
        let waits = |agent: &PrincipalId| {
            self.revocation_status(*agent) == RevocationStatus::Revoked
                && !self.replaced_agents.contains(&(instance.to_owned(), *agent))
        };
        enrolment.iter().flat_map(|known| &known.claims).map(|claim| claim.agent).filter(waits).collect()
    }

    pub(super) fn fold_replaced_agents(&mut self, graph: &Graph, valid: &[Index]) {
        self.replaced_agents.clear();
        for index in valid {
            if let Some(Body::ReplaceAgents(old)) = graph.entries()[*index].statement.body()
                && old.successor.is_none()
            {
                self.replaced_agents.extend(old.agents.iter().map(|agent| (old.instance.clone(), *agent)));
            }
        }
    }
}

impl Claim {
    /// Returns true if this agent has replaced another one, and has not enrolled since. The facts are still those of the other.
    pub fn is_inherited(&self) -> bool {
        self.until == Some(INHERITED)
    }
}

/// Returns the votes among the statements in effect about an instance, with the agent that they now bind.
pub(super) fn votes_after_replacements<'g>(
    graph: &'g Graph,
    authority: &Authority<'_>,
    statements: &[Index],
) -> Vec<(Index, NodeId, Cow<'g, EnrolmentVote>)> {
    let (mut votes, mut replacements) = (Vec::new(), Vec::new());
    for index in statements.iter().copied() {
        let statement = &graph.entries()[index].statement;
        let (is_transfer, old, new) = match statement.body() {
            Some(Body::VoteEnrolment(vote)) => {
                votes.push((index, statement.author(), Cow::Borrowed(vote)));
                continue;
            }
            Some(Body::ReplaceAgents(ReplacedAgents { agents, successor: Some(new), .. })) => {
                (false, &agents[..], *new)
            }
            Some(Body::VoteTransfer(vote)) => (true, std::slice::from_ref(&vote.from.agent), vote.to.agent),
            _ => continue,
        };
        replacements
            .extend(authority.block_of_effect(index).map(|block| ((block, is_transfer, statement.id()), old, new)));
    }
    replacements.sort_unstable();
    let (mut former, mut present) = (BTreeSet::<PrincipalId>::new(), None);
    for (_, old, new) in replacements {
        // Of two successors for one agent, the first one wins.
        if present.is_none_or(|present| old.contains(&present)) || mutant::is(Mutant::RivalSuccessorsWin) {
            former.extend(old);
            present = Some(new);
        }
    }
    for (.., vote) in votes.iter_mut().filter(|(.., vote)| former.contains(&vote.agent)) {
        let is_moved = vote.term.is_some() || authority.has(Rule::AGENTS_HAVE_NAMED_SUCCESSORS);
        if let Some(agent) = present.filter(|present| is_moved && *present != vote.agent) {
            let term = vote.term.map(|term| VoteTerm { until: INHERITED, ..term });
            *vote = Cow::Owned(EnrolmentVote { agent, term, ..EnrolmentVote::clone(vote) });
        }
    }
    votes
}

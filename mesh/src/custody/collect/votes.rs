//! Collects votes for an enrolment, or for a version that a machine generated.
//!
//! The custodians of each live root bind instances for that root's keys, so the custodians of all roots are queried.
//! The agent gets its response once the instance is bound for every root whose custodians can still reach enough votes,
//! and for at least one root.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::{NodeId, RootId, TenantId};
use keymesh_wire::reason::Reason;

use super::Next;
use super::goals::Goal;
use super::refusals::{describe_shortfall, most_common_refusal_with_hint};
use crate::custody::message::{Refusal, Verdict};
use crate::state::TenantState;
use crate::state::tenant::Root;
use crate::view::View;

/// Time limit for votes. They are statements and have to be gossiped first.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Time for which a custodian tries to confirm a complete enrolment alone. Its disk may hang.
const ALONE: Duration = Duration::from_millis(500);

/// The custodians of one live root: the members of each committee, and the number of votes that it needs.
#[derive(Debug)]
struct RootVoters {
    root: RootId,
    committees: Vec<(BTreeSet<NodeId>, usize)>,
}

impl RootVoters {
    fn new(root: &Root, lost: &BTreeSet<NodeId>) -> Self {
        let committees = root.committees.iter().map(|committee| committee.electors(lost));
        Self { root: root.id, committees: committees.collect() }
    }

    /// Returns for each committee how many of its members `counts` accepts, and how many it needs.
    fn count(&self, counts: impl Fn(&NodeId) -> bool) -> Vec<(usize, usize)> {
        let count = |members: &BTreeSet<NodeId>| members.iter().filter(|member| counts(member)).count();
        self.committees.iter().map(|(members, quorum)| (count(members), *quorum)).collect()
    }
}

/// Returns the number of missing votes.
fn missing(committees: &[(usize, usize)]) -> usize {
    committees.iter().map(|(have, needed)| needed.saturating_sub(*have)).sum()
}

/// A request that collects votes.
#[derive(Debug)]
pub struct VoteCollector<G> {
    me: NodeId,
    tenant: TenantId,
    goal: G,
    electors: Vec<RootVoters>,
    /// The custodians to query now.
    due: BTreeSet<NodeId>,
    queried: BTreeSet<NodeId>,
    /// The custodians that may still vote.
    pending: BTreeSet<NodeId>,
    voted: BTreeSet<NodeId>,
    refusals: BTreeMap<NodeId, Refusal>,
}

impl<G: Goal> VoteCollector<G> {
    /// Prepares the collection of votes. If this node is a custodian, it has to vote itself.
    ///
    /// # Errors
    /// [`Code::QuorumUnavailable`] if the tenant has no live root.
    pub fn start(state: &TenantState, me: NodeId, goal: G) -> Result<Self, WireError> {
        // If the named root is not live, the custodians of the others say why.
        let only = goal.root().filter(|named| state.live_roots().any(|root| root.id == *named));
        let is_asked = |root: &&Root| only.is_none_or(|only| only == root.id);
        let electors: Vec<RootVoters> =
            state.live_roots().filter(is_asked).map(|root| RootVoters::new(root, &state.lost)).collect();
        if electors.is_empty() {
            let what =
                "the tenant has no root yet, so it has no custodians that could enrol an instance; try again later";
            return Err(WireError::new(Code::QuorumUnavailable, what));
        }
        // Votes for a root that is still being created count once it is live. The agent does not wait for them.
        let committees = state.roots.values().filter(is_asked).flat_map(|root| &root.committees);
        let mut due: BTreeSet<NodeId> =
            committees.flat_map(|committee| committee.spec.members.iter().copied()).collect();
        let pending = due.take(&me).into_iter().collect();
        Ok(Self {
            me,
            tenant: state.tenant,
            goal,
            electors,
            due,
            queried: BTreeSet::new(),
            pending,
            voted: BTreeSet::new(),
            refusals: BTreeMap::new(),
        })
    }

    /// Returns true if this node is a custodian whose vote is missing: see [`VoteCollector::receive_own`].
    pub fn needs_own_vote(&self) -> bool {
        self.pending.contains(&self.me)
    }

    /// Returns what to do at this time. Call it again when there is a new view.
    pub fn next(&mut self, view: &View, elapsed: Duration) -> Next<G::Answer> {
        if !self.due.is_empty() {
            match self.complete_answer(view) {
                Some(answer) if self.is_confirmed() => return Next::Done(Ok(answer)),
                Some(_) if self.needs_own_vote() && elapsed < ALONE => return Next::Wait(ALONE),
                Some(_) | None => {}
            }
            let due = std::mem::take(&mut self.due);
            self.queried.extend(&due);
            self.pending.extend(&due);
            return Next::Query(due);
        }
        let (enrolled, bound) = view.tenant(&self.tenant).map(|tenant| self.goal.reached(tenant)).unwrap_or_default();
        // For each root's committees: how many members have voted or still may, and how many votes are needed.
        let may_vote = |member: &NodeId| self.voted.contains(member) || self.pending.contains(member);
        let hopeful: Vec<_> = self.electors.iter().map(|root| root.count(may_vote)).collect();
        let is_open =
            self.electors.iter().zip(&hopeful).any(|(root, votes)| !bound.contains(&root.root) && missing(votes) == 0);
        let is_over = elapsed >= TIMEOUT;
        match enrolled {
            // If the votes exist already, as after a reboot, one custodian's response is enough.
            Some(enrolled) if self.is_confirmed() && (is_over || !is_open) => Next::Done(Ok(enrolled)),
            Some(_) if !is_over && !self.pending.is_empty() && !self.is_confirmed() => Next::Wait(TIMEOUT),
            _ if is_over || !is_open => Next::Done(Err(self.failure(hopeful))),
            _ => Next::Wait(TIMEOUT),
        }
    }

    /// Returns the answer if the agent only asks for its confirmation: the custodians of all roots have cast enough votes.
    fn complete_answer(&self, view: &View) -> Option<G::Answer> {
        let tenant = view.tenant(&self.tenant)?;
        let (answer, bound) = self.goal.reached(tenant);
        answer.filter(|answer| {
            G::is_compared_by_agent(answer) && tenant.tenant().roots.keys().all(|root| bound.contains(root))
        })
    }

    /// Stops waiting for custodians that cannot be reached.
    pub fn unreachable(&mut self, custodians: &BTreeSet<NodeId>) {
        self.pending.retain(|custodian| !custodians.contains(custodian));
    }

    /// Records the vote or refusal of this node itself.
    pub fn receive_own(&mut self, verdict: Verdict) {
        self.record(self.me, verdict);
    }

    /// Records a response, unless its node was not queried.
    pub fn receive(&mut self, from: NodeId, verdict: Verdict) {
        if self.queried.contains(&from) {
            self.record(from, verdict);
        }
    }

    fn record(&mut self, from: NodeId, verdict: Verdict) {
        self.pending.remove(&from);
        match verdict {
            Verdict::Voted => drop(self.voted.insert(from)),
            Verdict::No(refusal) => drop(self.refusals.insert(from, refusal)),
            Verdict::Partial(_) | Verdict::Counted(_) => {}
        }
    }

    /// Returns true if the custodians confirm that the instance is bound with its current facts. Custodians of earlier
    /// versions do not compare them, so those that report a change count against the others.
    fn is_confirmed(&self) -> bool {
        let changed = self.refusals.values().filter(|refusal| refusal.hint() == Some(Reason::FactsChanged));
        self.voted.len() > changed.count()
    }

    fn failure(&self, hopeful: Vec<Vec<(usize, usize)>>) -> WireError {
        let refusals: Vec<Refusal> = self.refusals.values().cloned().collect();
        let error = most_common_refusal_with_hint(&refusals);
        if error.code != Code::QuorumUnavailable || error.cause().is_some() {
            return error;
        }
        // If one root can no longer reach enough votes, the collection ended without waiting for the others.
        let mut nearest = hopeful.into_iter().min_by_key(|votes| missing(votes)).unwrap_or_default();
        if missing(&nearest) == 0 {
            let cast = self.electors.iter().map(|root| root.count(|member| self.voted.contains(member)));
            nearest = cast.min_by_key(|votes| missing(votes)).unwrap_or_default();
        }
        WireError::new(error.code, unfinished(&nearest))
    }
}

/// Returns the message for an agent whose instance is not bound yet although no custodian refused. `votes` has, for
/// each committee, the number of votes cast and needed.
fn unfinished(votes: &[(usize, usize)]) -> String {
    let short = describe_shortfall("votes needed", votes);
    if short.is_empty() {
        return "enough custodians voted, but their votes have not reached this node yet; try again".to_owned();
    }
    format!(
        "too few custodians could answer in time: {short}; try again, and if this continues, look for unreachable \
         nodes with `keymesh status`"
    )
}

#[cfg(test)]
mod tests;

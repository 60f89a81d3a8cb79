//! Lets custodians count an opening for the approvals that permit it ([`crate::custody::openings`]).
//!
//! The node first learns which numbers the custodians gave, unless the approval permits only one opening. Then it proposes the
//! lowest number that enough of them can still give. So custodians that were unreachable for some openings waste no numbers.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::{NodeId, RequestId, StatementId};

use super::Next;
use super::refusals::describe_shortfall;
use crate::custody::message::{CountRequest, CustodyMessage, Verdict, WantedNumber};
use crate::release::{CountedApprovals, ReleaseRequest};
use crate::state::tenant::ApprovalDecision;
use crate::view::View;

/// Time that custodians have to count.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Custodians, and how many of them have to agree.
type Group = (BTreeSet<NodeId>, usize);

/// What the custodians counted for one approval.
#[derive(Debug)]
struct Tally {
    /// The number of permitted openings.
    most: u32,
    /// The custodians that gave the opening each number. They never take one back.
    given: BTreeMap<u32, BTreeSet<NodeId>>,
    /// The numbers of other openings at each custodian that has answered.
    taken: BTreeMap<NodeId, BTreeSet<u32>>,
}

impl Tally {
    fn is_counted(&self, groups: &[Group]) -> bool {
        let is_enough = |who: &BTreeSet<NodeId>| {
            groups.iter().all(|(members, needed)| members.intersection(who).count() >= *needed)
        };
        self.given.range(..self.most).any(|(_, who)| is_enough(who))
    }

    /// Returns true if enough custodians can still give the opening a number. `others` says whether those can that have
    /// not answered.
    fn is_possible(&self, number: u32, groups: &[Group], others: bool) -> bool {
        let can_give = |member: &&NodeId| self.taken.get(*member).map_or(others, |taken| !taken.contains(&number));
        groups.iter().all(|(members, needed)| members.iter().filter(can_give).count() >= *needed)
    }

    fn is_used_up(&self, groups: &[Group]) -> bool {
        !(0..self.most).any(|number| self.is_possible(number, groups, true))
    }

    /// Returns the number to propose: the one that most custodians gave already, or the lowest.
    fn best(&self, groups: &[Group]) -> Option<u32> {
        let possible = (0..self.most).filter(|number| self.is_possible(*number, groups, false));
        possible.max_by_key(|number| (self.given.get(number).map_or(0, BTreeSet::len), Reverse(*number)))
    }
}

/// An opening that custodians are counting.
#[derive(Debug)]
pub struct OpeningCollector {
    request: CountRequest,
    groups: Vec<Group>,
    /// In the order of the approvals in the request.
    tallies: Vec<Tally>,
    /// The custodians to query now.
    due: BTreeSet<NodeId>,
    pending: BTreeSet<NodeId>,
    /// The custodians that got the current request.
    asked: BTreeSet<NodeId>,
}

impl OpeningCollector {
    /// Prepares to count an agent's request for these approvals. `id` is new and random, and `can_count` says whether a
    /// custodian is connected.
    ///
    /// # Errors
    /// [`Code::QuorumUnavailable`] if too few custodians can count. So none counts in vain.
    pub fn start(
        view: &View,
        asked: &ReleaseRequest,
        approvals: &[StatementId],
        id: RequestId,
        can_count: impl Fn(&NodeId) -> bool,
    ) -> Result<Self, WireError> {
        let tenant = view.tenant(&asked.tenant).map(|tenant| tenant.tenant());
        let root = tenant.and_then(|tenant| tenant.counting_root(&asked.key));
        let decisions = tenant.and_then(|tenant| tenant.approvals.get(&(asked.agent, asked.key)));
        let used = decisions.into_iter().flat_map(|decisions| decisions.values());
        let used = used.filter(|used| approvals.contains(&used.statement)).take(CountRequest::MAX_APPROVALS);
        let used: Vec<&ApprovalDecision> = used.collect();
        let (Some(root), Some(first)) = (root, used.iter().map(|used| used.time).min()) else {
            return Err(too_few(&[]));
        };
        let limits = used.iter().map(|used| (used.statement, used.uses.unwrap_or(0))).collect();
        let request = CountRequest {
            request: id,
            tenant: asked.tenant,
            agent: asked.agent,
            key: asked.key,
            opening: asked.opening_id(),
            epochs: root.committees.iter().map(|committee| committee.epoch).collect(),
            approvals: Vec::new(),
        };
        Self::new(root.counters(first), request, limits, can_count)
    }

    /// Prepares to count an opening for approvals with these numbers of openings.
    fn new(
        groups: Vec<Group>,
        request: CountRequest,
        limits: Vec<(StatementId, u32)>,
        can_count: impl Fn(&NodeId) -> bool,
    ) -> Result<Self, WireError> {
        let able = |(members, needed): &Group| (members.iter().filter(|member| can_count(member)).count(), *needed);
        let able: Vec<(usize, usize)> = groups.iter().map(able).collect();
        if able.iter().any(|(able, needed)| able < needed) {
            return Err(too_few(&able));
        }
        let due = groups.iter().flat_map(|(members, _)| members).filter(|member| can_count(member)).copied().collect();
        let wanted = |(approval, most): &(StatementId, u32)| {
            let number = (*most == 1).then_some(0);
            WantedNumber { approval: *approval, number }
        };
        let tally =
            |(_, most): &(StatementId, u32)| Tally { most: *most, given: BTreeMap::new(), taken: BTreeMap::new() };
        Ok(Self {
            request: CountRequest { approvals: limits.iter().map(wanted).collect(), ..request },
            tallies: limits.iter().map(tally).collect(),
            groups,
            due,
            pending: BTreeSet::new(),
            asked: BTreeSet::new(),
        })
    }

    /// Returns the current request to the custodians.
    pub fn message(&self) -> CustodyMessage {
        CustodyMessage::CountAsk(self.request.clone())
    }

    /// Returns what to do at this time. The custodians to query can include this node.
    pub fn next(&mut self, elapsed: Duration) -> Next<CountedApprovals> {
        if !self.due.is_empty() {
            return self.query();
        }
        let is_decided = |tally: &Tally| tally.is_counted(&self.groups) || tally.is_used_up(&self.groups);
        if self.tallies.iter().all(is_decided) {
            return Next::Done(Ok(self.finish()));
        }
        if elapsed < TIMEOUT {
            self.due = self.propose();
            if !self.due.is_empty() {
                return self.query();
            }
        }
        if self.pending.is_empty() || elapsed >= TIMEOUT {
            let answered = |member: &&NodeId| self.tallies.iter().all(|tally| tally.taken.contains_key(*member));
            let counts = self.groups.iter().map(|(members, needed)| (members.iter().filter(answered).count(), *needed));
            return Next::Done(Err(too_few(&counts.collect::<Vec<_>>())));
        }
        Next::Wait(TIMEOUT)
    }

    fn query(&mut self) -> Next<CountedApprovals> {
        let due = std::mem::take(&mut self.due);
        self.pending.extend(&due);
        self.asked.extend(&due);
        Next::Query(due)
    }

    /// Chooses the number for each approval, and returns the custodians that can give one but were not asked for it yet.
    fn propose(&mut self) -> BTreeSet<NodeId> {
        let mut able = BTreeSet::new();
        for (tally, wanted) in self.tallies.iter().zip(&mut self.request.approvals) {
            let best = tally.best(&self.groups).filter(|_| !tally.is_counted(&self.groups));
            let Some(best) = best else { continue };
            if wanted.number.replace(best) != Some(best) {
                self.asked.clear();
            }
            let gave = |member: &NodeId| tally.given.get(&best).is_some_and(|who| who.contains(member));
            let can_give = tally.taken.iter().filter(|(member, taken)| !taken.contains(&best) && !gave(member));
            able.extend(can_give.map(|(member, _)| *member));
        }
        able.difference(&self.asked).copied().collect()
    }

    /// Stops waiting for custodians that cannot be reached.
    pub fn unreachable(&mut self, custodians: &BTreeSet<NodeId>) {
        self.pending.retain(|custodian| !custodians.contains(custodian));
    }

    /// Records a custodian's answer.
    pub fn receive(&mut self, from: NodeId, verdict: Verdict) {
        if !self.groups.iter().any(|(members, _)| members.contains(&from)) {
            return;
        }
        self.pending.remove(&from);
        let Verdict::Counted(numbers) = verdict else { return };
        if numbers.len() != self.tallies.len() {
            return;
        }
        for (tally, numbers) in self.tallies.iter_mut().zip(numbers) {
            for number in numbers.own {
                tally.given.entry(number).or_default().insert(from);
            }
            tally.taken.insert(from, numbers.others.into_iter().collect());
        }
    }

    fn finish(&self) -> CountedApprovals {
        let all = || self.request.approvals.iter().map(|wanted| wanted.approval).zip(&self.tallies);
        let (counted, used_up): (Vec<_>, Vec<_>) = all().partition(|(_, tally)| tally.is_counted(&self.groups));
        let ids = |of: Vec<(StatementId, &Tally)>| of.into_iter().map(|(approval, _)| approval).collect();
        CountedApprovals { counted: ids(counted), used_up: ids(used_up) }
    }
}

/// Returns the error if too few custodians can count now.
fn too_few(able: &[(usize, usize)]) -> WireError {
    let short = describe_shortfall("custodians needed", able);
    let short = if short.is_empty() { "too few of them agree now".to_owned() } else { format!("it has only {short}") };
    let what = format!(
        "approved for a limited number of openings, so this node needs custodians that count them, but {short}; the key \
         follows once they are connected and run this release (`keymesh status`)"
    );
    WireError::new(Code::QuorumUnavailable, what)
}

#[cfg(test)]
mod tests;

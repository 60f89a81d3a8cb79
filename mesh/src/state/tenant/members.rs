//! The machines of fleets: how many are new, and which ones have ended.
//!
//! A machine gets no keys once too few of its votes last ([`Claim::has_ended`]). When the last block is past all of them, it
//! leaves [`TenantState::enrolments`], and memory with the next archiving. Its instance stays bound to its agent's key,
//! because another program on it could otherwise enrol and own its keys.
//!
//! Only the votes of such a machine are kept, and they are folded when read. So a change of custodians costs nothing here.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use keymesh_wire::body::{EnrolmentVote, NewFleet};
use keymesh_wire::ids::{NodeId, PrincipalId};
use keymesh_wire::time::{Millis, WallTime};

use super::enrolments::{CastVote, EnrolmentVoters};
use super::{Claim, Enrolment, TenantState};
use crate::archive::{Changes, DocumentArchive, Table};
use crate::mutant::{self, Mutant};
use crate::state::graph::Index;

/// The time for which a new machine counts towards the limit of its fleet.
const HOUR: Millis = Millis::seconds(3600);

type Votes = Vec<(Index, NodeId, EnrolmentVote)>;

/// The machines that have left [`TenantState::enrolments`] because their votes ended.
#[derive(Debug, Clone, Default)]
pub(super) struct FormerMembers {
    /// The changes since the last archiving. No votes mean that the instance's row is outdated.
    recent: OrdMap<String, Arc<Votes>>,
    /// The agents in `recent`, with their instances.
    agents: OrdSet<(PrincipalId, String)>,
    pub(super) voters: Arc<Vec<EnrolmentVoters>>,
    pub(super) archive: Option<DocumentArchive>,
}

/// States are compared without this part, because it has positions in one node's graph.
impl PartialEq for FormerMembers {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl FormerMembers {
    /// Replaces the votes on an instance. Pass none if it is not a former member.
    pub(super) fn put(&mut self, instance: &str, votes: &[CastVote<'_>]) {
        if votes.is_empty() && self.votes(instance).is_empty() || mutant::is(Mutant::FormerMemberUnbound) {
            return;
        }
        self.agents.extend(votes.iter().map(|(.., vote)| (vote.agent, instance.to_owned())));
        let votes = votes.iter().map(|(index, author, vote)| (*index, *author, (*vote).clone()));
        self.recent.insert(instance.to_owned(), Arc::new(votes.collect()));
    }

    /// Returns the names of all former members, and perhaps of others. Reads all rows.
    pub(super) fn instances(&self) -> impl Iterator<Item = String> {
        let rows = self.archive.iter().flat_map(|archive| archive.list(Table::FormerMembers.all(), None));
        rows.map(|(instance, _): (String, Votes)| instance).chain(self.recent.keys().cloned())
    }

    /// Returns the number of instances that the next archiving moves.
    pub(super) fn in_memory(&self) -> usize {
        self.recent.len()
    }

    pub(super) fn move_to(&mut self, archive: &DocumentArchive, changes: &mut Changes) {
        for (instance, votes) in std::mem::take(&mut self.recent) {
            let row = Table::FormerMembers.at(&instance);
            if votes.is_empty() { changes.delete(row) } else { changes.put(row, &*votes) }
        }
        for (agent, instance) in std::mem::take(&mut self.agents) {
            changes.put(Table::FormerAgents.at(&agent).and(&instance), &());
        }
        self.archive = Some(archive.clone());
    }

    fn votes(&self, instance: &str) -> Arc<Votes> {
        let archived = || self.archive.as_ref()?.get(Table::FormerMembers.at(&instance)).map(Arc::new);
        self.recent.get(instance).cloned().or_else(archived).unwrap_or_default()
    }

    /// Returns candidates for the instances on which an agent was a member.
    fn instances_of(&self, agent: &PrincipalId) -> BTreeSet<String> {
        let recent = self.agents.range((*agent, String::new())..).take_while(|(of, _)| of == agent);
        let archived = self.archive.iter().flat_map(|archive| archive.keys(Table::FormerAgents.at(agent)));
        recent.map(|(_, instance)| instance.clone()).chain(archived).collect()
    }
}

/// Finds the machines of fleets in [`TenantState::enrolments`] by their times.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct MemberIndex {
    /// The instances by the time at which they leave.
    leaving: OrdSet<(WallTime, String)>,
    /// The instances by their fleet and the last time at which a custodian counted them as new.
    admitted: OrdSet<(String, WallTime, String)>,
}

impl MemberIndex {
    pub(super) fn replace(&mut self, instance: &str, before: Option<&Enrolment>, after: Option<&Enrolment>) {
        let leaving = |enrolment: &Enrolment| Some((enrolment.leaves()?, instance.to_owned()));
        let admitted = |claim: &Arc<Claim>| {
            let last = claim.terms.values().filter_map(|term| term.admitted).max()?;
            Some((claim.facts.fleet()?.to_owned(), last, instance.to_owned()))
        };
        if let Some(before) = before {
            leaving(before).iter().for_each(|entry| drop(self.leaving.remove(entry)));
            before.claims.iter().filter_map(admitted).for_each(|entry| drop(self.admitted.remove(&entry)));
        }
        if let Some(after) = after {
            self.leaving.extend(leaving(after));
            self.admitted.extend(after.claims.iter().filter_map(admitted));
        }
    }

    /// Returns the instances that leave with a block of this time.
    pub(super) fn leaving_by(&self, time: WallTime) -> impl Iterator<Item = String> {
        self.leaving.iter().take_while(move |(leaves, _)| *leaves <= time).map(|(_, instance)| instance.clone())
    }
}

impl Claim {
    /// Returns true if this is a membership that is over at `now`.
    pub fn has_ended(&self, now: WallTime) -> bool {
        self.until.is_some_and(|until| until <= now)
    }
}

impl Enrolment {
    /// Returns the time at which all votes have ended and count towards no limit, unless one never ends.
    pub(super) fn leaves(&self) -> Option<WallTime> {
        let terms = self.claims.iter().flat_map(|claim| claim.votes.iter().map(|voter| claim.terms.get(voter)));
        let mut ends = terms.map(|term| Some(term?.until.max(term?.admitted.map_or(WallTime(0), |at| at.plus(HOUR)))));
        ends.try_fold(WallTime(0), |last, end| Some(last.max(end?)))
    }
}

impl TenantState {
    /// Returns the votes on an instance, even if it is a former member of a fleet.
    pub fn enrolment(&self, instance: &str) -> Option<Arc<Enrolment>> {
        self.enrolments.get(instance).cloned().or_else(|| self.former_enrolment(instance))
    }

    /// Returns the claim by which an agent's key was a member of a fleet, if it has left [`TenantState::enrolments`].
    pub fn former_claim_of(&self, agent: &PrincipalId) -> Option<Arc<Claim>> {
        let instances = (!self.fleets.is_empty()).then(|| self.former_members.instances_of(agent))?;
        let mut enrolments = instances.iter().filter_map(|instance| self.former_enrolment(instance));
        enrolments.find_map(|enrolment| enrolment.holders.values().find(|claim| claim.agent == *agent).cloned())
    }

    /// Returns the number of new machines of a fleet for which a custodian has voted in the hour before `now`.
    pub(crate) fn admitted_by(&self, custodian: &NodeId, fleet: &str, now: WallTime) -> usize {
        let is_counted = |claim: &Arc<Claim>| {
            let admitted = claim.terms.get(custodian).and_then(|term| term.admitted);
            claim.facts.fleet() == Some(fleet) && admitted.is_some_and(|at| now < at.plus(HOUR))
        };
        let instances: BTreeSet<&String> = self.recently_admitted(fleet, now).collect();
        let enrolments = instances.into_iter().filter_map(|instance| self.enrolments.get(instance));
        enrolments.filter(|enrolment| enrolment.claims.iter().any(is_counted)).count()
    }

    /// Returns true if a custodian may vote for no further machine of a fleet at `now`.
    pub fn has_reached_limit(&self, custodian: &NodeId, fleet: &NewFleet, now: WallTime) -> bool {
        let limit = fleet.hourly as usize;
        // The first count is never lower, and far cheaper.
        self.recently_admitted(&fleet.name, now).count() >= limit
            && self.admitted_by(custodian, &fleet.name, now) >= limit
    }

    fn recently_admitted(&self, fleet: &str, now: WallTime) -> impl Iterator<Item = &String> {
        let first = (fleet.to_owned(), WallTime(now.0.saturating_sub(HOUR.0)), String::new());
        let later = self.indexes.members.admitted.range(first..);
        later.take_while(move |(of, ..)| of == fleet).map(|(.., instance)| instance)
    }

    fn former_enrolment(&self, instance: &str) -> Option<Arc<Enrolment>> {
        let votes = (!self.fleets.is_empty()).then(|| self.former_members.votes(instance))?;
        let votes: Vec<CastVote<'_>> = votes.iter().map(|(index, author, vote)| (*index, *author, vote)).collect();
        Enrolment::fold(&votes, &self.former_members.voters, |agent| self.revocation_status(agent)).map(Arc::new)
    }
}

//! When a node last heard of each member of a fleet, and which machines wait for a decision about a disk.
//!
//! This is only in memory, so a restart begins every wait again. Whatever the node forgets counts as news.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::{InstanceFacts, Transfer, fleet_of_launcher};
use keymesh_wire::disks::{DiskReport, DiskRequests, FormatNotice, SeenApplicant, SeenClaim, Sighting};
use keymesh_wire::envelope::Verified;
use keymesh_wire::ids::{KeyId, PrincipalId, TenantId};
use keymesh_wire::limits;
use keymesh_wire::time::{BootTime, Millis, Now, WallTime};

use super::copies::Copies;
use super::unformatted::Unformatted;
use crate::mutant::{self, Mutant};
use crate::state::tenant::{Claim, DESTROY_DELAY, TenantState};

/// The maximum number of members of all tenants whose last contact is remembered.
const MAX_CONTACTS: usize = 1 << 18;
/// The maximum number of claims of one tenant, and that of its applicants and notices.
pub(super) const MAX_REQUESTS: usize = 2048;
/// The maximum number of applicants on one machine, and that of its claims and notices.
pub(super) const MAX_OF_MACHINE: usize = limits::OWN_KEYS as usize;
/// A request that was not repeated for this long has ended.
const ABANDONED: Millis = Millis::seconds(3600);
/// A wait begins again after this time without a claim, because the custodian itself may have been cut off.
pub const MAX_GAP: Millis = Millis::seconds(120);

/// See the [module](self).
#[derive(Debug, Default)]
pub struct Sightings {
    /// The time since which `contacts` is complete.
    since: Option<BootTime>,
    contacts: BTreeMap<(TenantId, PrincipalId), Now>,
    requests: BTreeMap<TenantId, Requests>,
}

#[derive(Debug, Default)]
struct Requests {
    claims: BTreeMap<(PrincipalId, KeyId), Claimed>,
    /// Each with the time of its last request.
    applicants: BTreeMap<PrincipalId, (SeenApplicant, BootTime)>,
    copies: Copies,
    unformatted: Unformatted,
    /// The last request for each key that is about to be erased.
    doomed: BTreeMap<KeyId, (String, BootTime)>,
}

#[derive(Debug)]
struct Claimed {
    report: Verified<DiskReport>,
    instance: String,
    since: WallTime,
    last: BootTime,
    /// Absent if the rule cannot grant the claim.
    wait: Option<Wait>,
}

/// The time since which a claim has been valid without interruption.
#[derive(Debug)]
struct Wait {
    transfer: Transfer,
    since: BootTime,
}

impl Sightings {
    /// Notes that a member has proved its key.
    pub fn note_contact(&mut self, tenant: TenantId, agent: PrincipalId, now: Now) {
        self.since.get_or_insert(now.boot);
        self.contacts.insert((tenant, agent), now);
        if self.contacts.len() > MAX_CONTACTS {
            let mut times: Vec<BootTime> = self.contacts.values().map(|time| time.boot).collect();
            let (_, middle, _) = times.select_nth_unstable(MAX_CONTACTS / 2);
            self.contacts.retain(|_, time| time.boot > *middle);
            self.since = Some(*middle);
        }
    }

    /// Returns the news of a member.
    pub fn of(&self, tenant: TenantId, agent: PrincipalId, now: BootTime) -> Sighting {
        let last = self.contacts.get(&(tenant, agent));
        let since = last.map(|last| last.boot).or(self.since).unwrap_or(now);
        Sighting::new(last.map(|last| last.wall), now.since(since))
    }

    /// Notes that a new agent has shown the evidence of an enrolled machine.
    pub(in crate::custody) fn note_applicant(
        &mut self,
        tenant: TenantId,
        agent: PrincipalId,
        facts: InstanceFacts,
        now: Now,
    ) {
        let applicants = &mut self.current(tenant, now.boot).applicants;
        let since = applicants.remove(&agent).map_or(now.wall, |(known, _)| known.since);
        let of_machine = applicants.iter().filter(|(_, (other, _))| other.facts.instance == facts.instance);
        if let Some(oldest) = oldest_of_too_many(of_machine.map(|(agent, (_, last))| (*last, *agent))) {
            applicants.remove(&oldest);
        }
        if applicants.len() < MAX_REQUESTS {
            let mut seen = SeenApplicant::new(agent, facts, now.wall);
            seen.since = since;
            applicants.insert(agent, (seen, now.boot));
        }
    }

    /// Ends the requests of an agent that has become a member, so that they do not return when it is replaced in turn.
    pub(in crate::custody) fn end_application(&mut self, tenant: TenantId, agent: PrincipalId) {
        let Some(requests) = self.requests.get_mut(&tenant) else { return };
        if requests.applicants.remove(&agent).is_some() {
            requests.claims.retain(|(claimant, _), _| *claimant != agent);
        }
    }

    /// Returns the facts that a new agent has just shown.
    pub(super) fn applicant(&self, tenant: TenantId, agent: &PrincipalId, now: BootTime) -> Option<&InstanceFacts> {
        let (seen, last) = self.requests.get(&tenant)?.applicants.get(agent)?;
        (now.since(*last) <= MAX_GAP).then_some(&seen.facts)
    }

    /// Notes a claim from an instance, with the transfer that the rule could make of it.
    pub(super) fn note_claim(
        &mut self,
        report: &Verified<DiskReport>,
        instance: &str,
        transfer: Option<&Transfer>,
        now: Now,
    ) {
        let Some(of) = report.claim().map(|claim| (report.agent, claim.key)) else { return };
        let claims = &mut self.current(report.tenant, now.boot).claims;
        let known = claims.remove(&of);
        let is_unbroken =
            |known: &&Claimed| now.boot.since(known.last) <= MAX_GAP || mutant::is(Mutant::OutageCountsAsSilence);
        let wait = transfer.map(|transfer| {
            let is_same = |Wait { transfer: old, .. }: &&Wait| {
                (old.from.agent, old.tenure) == (transfer.from.agent, transfer.tenure)
                    || mutant::is(Mutant::WaitSurvivesTenure)
            };
            let earlier = known.as_ref().filter(is_unbroken).and_then(|known| known.wait.as_ref()).filter(is_same);
            Wait { transfer: transfer.clone(), since: earlier.map_or(now.boot, |earlier| earlier.since) }
        });
        let of_machine = claims.iter().filter(|(_, claimed)| claimed.instance == instance);
        if let Some(oldest) = oldest_of_too_many(of_machine.map(|(of, claimed)| (claimed.last, *of))) {
            claims.remove(&oldest);
        }
        if claims.len() < MAX_REQUESTS {
            let since = known.map_or(now.wall, |known| known.since);
            claims.insert(
                of,
                Claimed { report: report.clone(), instance: instance.to_owned(), since, last: now.boot, wait },
            );
        }
    }

    /// Ends a claim that was granted, so that it does not return when the machine loses the key.
    pub(super) fn end_claim(&mut self, tenant: TenantId, agent: PrincipalId, key: KeyId) {
        self.requests.entry(tenant).or_default().claims.remove(&(agent, key));
    }

    pub(super) fn copies(&mut self, tenant: TenantId) -> &mut Copies {
        &mut self.requests.entry(tenant).or_default().copies
    }

    pub(super) fn note_format_notice(&mut self, report: &DiskReport, notice: FormatNotice, now: BootTime) {
        self.requests.entry(report.tenant).or_default().unformatted.note(report, notice, now);
    }

    /// Returns the instances that refuse to format a disk.
    pub fn unformatted(&self, state: &TenantState, now: BootTime) -> BTreeSet<String> {
        self.requests.get(&state.tenant).map(|requests| requests.unformatted.instances(state, now)).unwrap_or_default()
    }

    /// Notes that an instance asks for a key that is about to be erased.
    pub(super) fn note_doomed(&mut self, tenant: TenantId, key: KeyId, instance: &str, now: BootTime) {
        let doomed = &mut self.current(tenant, now).doomed;
        if doomed.remove(&key).is_some() || doomed.len() < MAX_REQUESTS {
            doomed.insert(key, (instance.to_owned(), now));
        }
    }

    /// Returns the time until this node votes for a claim if the owner stays silent, or `None` if only admins can grant it.
    pub(super) fn inherits_in(
        &self,
        state: &TenantState,
        agent: PrincipalId,
        key: KeyId,
        now: BootTime,
    ) -> Option<Millis> {
        let transfer = &self.requests.get(&state.tenant)?.wait_of(agent, key, now)?.transfer;
        let heir = &transfer.to.machine;
        let period = state.inheritance.get(fleet_of_launcher(&heir.launcher)?)?;
        // A new agent gets all keys of its machine, so it has to have all disks.
        let keys: Vec<KeyId> = match transfer.replaces_agent() {
            true => state.owned_keys().filter(|(_, owner)| *owner == heir).map(|(key, _)| key).collect(),
            false => vec![key],
        };
        let silence = keys.into_iter().map(|key| self.silence(state.tenant, agent, key, now)).min()??;
        Some(Millis(period.0.saturating_sub(silence.0)))
    }

    /// Returns for how long an agent has claimed a key without any news of its owner, if the rule can grant that claim and no other.
    fn silence(&self, tenant: TenantId, agent: PrincipalId, key: KeyId, now: BootTime) -> Option<Millis> {
        let requests = self.requests.get(&tenant)?;
        let wait = requests.wait_of(agent, key, now)?;
        let rivals = requests.claims.iter().filter(|((other, of), claimed)| {
            let is_same_disk = |rival: &Wait| rival.transfer.tenure == wait.transfer.tenure;
            *of == key
                && *other != agent
                && claimed.wait.as_ref().is_some_and(is_same_disk)
                && !requests.copies.contains(key, *other)
        });
        // The wait begins again after a rival's last claim, because the real disk may be on its way to the next machine.
        let alone_for = rivals.map(|(_, claimed)| now.since(claimed.last)).min();
        if alone_for.is_some_and(|time| time <= MAX_GAP) {
            return None;
        }
        let news =
            (!mutant::is(Mutant::NewsIgnored)).then(|| self.of(tenant, wait.transfer.from.agent, now).silent_for);
        news.into_iter().chain(alone_for).chain([now.since(wait.since)]).min()
    }

    /// Returns the requests that may still need a decision.
    pub fn requests(&self, state: &TenantState, now: BootTime) -> DiskRequests {
        let needed = state.keys_needed_again().take(MAX_REQUESTS).collect();
        let mut all = DiskRequests { needed, unformatted: self.unformatted(state, now), ..DiskRequests::default() };
        let Some(requests) = self.requests.get(&state.tenant) else { return all };
        let is_doomed = |key: &KeyId| state.keys.get(key).is_some_and(|key| key.erase_after.is_some());
        let doomed =
            requests.doomed.iter().filter(|(key, (_, last))| now.since(*last) < DESTROY_DELAY && is_doomed(key));
        all.doomed = doomed.map(|(key, (instance, _))| (*key, instance.clone())).collect();
        let mut instances = Vec::new();
        let waits = |seen: &SeenApplicant| {
            super::member(state, &seen.agent).is_none() && state.denial_of(&seen.agent, &seen.facts.instance).is_none()
        };
        for (seen, _) in requests.applicants.values().filter(|(seen, last)| lasts(*last, now) && waits(seen)) {
            instances.push(seen.facts.instance.clone());
            all.applicants.push(seen.clone());
        }
        for ((agent, id), claimed) in requests.claims.iter().filter(|(_, claimed)| lasts(claimed.last, now)) {
            let Some(key) = state.keys.get(id) else { continue };
            let is_settled = |machine: &Claim| {
                key.is_held_by(&machine.facts, claimed.report.issued)
                    || state.denial_of(agent, &machine.facts.instance).is_some()
            };
            if !state.claim_of(agent).is_some_and(is_settled) {
                instances.extend(key.owner.iter().map(|owner| owner.instance.clone()));
                let mut seen = SeenClaim::new(&claimed.report, claimed.since);
                seen.is_copy = requests.copies.contains(*id, *agent);
                seen.inherits_in = self.inherits_in(state, *agent, *id, now);
                all.claims.push(seen);
            }
        }
        let owners = instances.iter().filter_map(|instance| Some(state.enrolment(instance)?.holder()?.agent));
        all.owners = owners.map(|agent| (agent, self.of(state.tenant, agent, now))).collect();
        all
    }

    /// Returns the number of agents that still repeat a request.
    pub fn count(&self, now: BootTime) -> usize {
        let agents = self.requests.values().flat_map(|requests| {
            let claims = requests.claims.iter().map(|((agent, _), claimed)| (agent, claimed.last));
            claims.chain(requests.applicants.iter().map(|(agent, (_, last))| (agent, *last)))
        });
        agents.filter(|(_, last)| now.since(*last) <= MAX_GAP).map(|(agent, _)| agent).collect::<BTreeSet<_>>().len()
    }

    /// Returns a tenant's requests, after removing those that have ended.
    fn current(&mut self, tenant: TenantId, now: BootTime) -> &mut Requests {
        self.since.get_or_insert(now);
        let requests = self.requests.entry(tenant).or_default();
        requests.claims.retain(|_, claimed| lasts(claimed.last, now));
        requests.applicants.retain(|_, (_, last)| lasts(*last, now));
        requests.doomed.retain(|_, (_, last)| now.since(*last) < DESTROY_DELAY);
        requests
    }
}

impl Requests {
    /// Returns the wait of an agent that still asks to own a key, and that has proved a disk which is not known to be a copy.
    fn wait_of(&self, agent: PrincipalId, key: KeyId, now: BootTime) -> Option<&Wait> {
        let claimed = self.claims.get(&(agent, key)).filter(|claimed| now.since(claimed.last) <= MAX_GAP)?;
        claimed.wait.as_ref().filter(|_| !self.copies.contains(key, agent))
    }
}

fn lasts(last: BootTime, now: BootTime) -> bool {
    now.since(last) < ABANDONED
}

/// Returns the request of one machine that has to make room for a new one.
fn oldest_of_too_many<K: Ord>(requests: impl Iterator<Item = (BootTime, K)>) -> Option<K> {
    let requests: Vec<_> = requests.collect();
    (requests.len() >= MAX_OF_MACHINE).then(|| requests.into_iter().min().map(|(_, of)| of))?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forgotten_contact_does_not_count_as_silence() {
        let (tenant, mut sightings) = (TenantId::from_bytes([1; 32]), Sightings::default());
        let agent = |number: usize| {
            PrincipalId::from_bytes(std::array::from_fn(|place| number.to_be_bytes().get(place).copied().unwrap_or(0)))
        };
        for number in 0..=MAX_CONTACTS {
            sightings.note_contact(tenant, agent(number), Now { wall: WallTime(1), boot: BootTime(number as u64) });
        }
        assert_eq!(sightings.contacts.len(), MAX_CONTACTS / 2);
        for number in [0, MAX_CONTACTS / 2, MAX_CONTACTS] {
            let silence = sightings.of(tenant, agent(number), BootTime(MAX_CONTACTS as u64)).silent_for;
            assert!(silence.0 <= (MAX_CONTACTS - number) as u64, "{number}");
        }
    }
}

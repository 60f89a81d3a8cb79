//! Chooses the custodians of a committee: the fewest with which key releases and changes survive the wanted failures.
//!
//! The custodians at one provider are distributed evenly over its zones, which is best for every wish. So the search only
//! has to try how many there are at each provider, and which threshold they have. Providers with equal zones are
//! interchangeable, and the first of them gets at least as many custodians as the next.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use keymesh_wire::quorum::Quorum;

use super::answers::{Answers, FailureDomain};
use crate::situation::Operation;

/// The maximum number of custodians in a committee. More never make another wish possible.
const MAX_CUSTODIANS: u8 = 12;

/// A zone, and the owner of the hardware there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Zone {
    pub name: String,
    pub provider: String,
    /// True if the hardware belongs to the tenant.
    pub own: bool,
    /// True if the admins accept that the provider could open the root alone.
    pub is_accepted: bool,
    /// The number of nodes there, if they exist already.
    pub nodes: Option<usize>,
}

/// What a committee can open: the root, or only together with other committees.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Power {
    Alone,
    WithOthers,
}

/// The custodians of a committee.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Choice {
    /// The number of custodians in each zone.
    pub custodians: Vec<usize>,
    /// The number of custodians that have to act.
    pub threshold: u8,
}

/// The zones of a provider.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Provider<'z> {
    name: &'z str,
    /// The maximum number of custodians in each zone.
    zones: Vec<usize>,
    own: bool,
    is_accepted: bool,
}

impl Provider<'_> {
    /// Distributes custodians over the zones, as evenly as their nodes permit.
    fn spread(&self, share: usize) -> Vec<usize> {
        let mut held = vec![0; self.zones.len()];
        let rounds = (0..share).flat_map(|round| (0..self.zones.len()).filter(move |zone| round < self.zones[*zone]));
        rounds.take(share).for_each(|zone| held[zone] += 1);
        held
    }

    /// Returns the number of custodians in its fullest zone.
    fn most_in_a_zone(&self, share: usize) -> usize {
        let is_enough = |most: &usize| self.zones.iter().map(|nodes| nodes.min(most)).sum::<usize>() >= share;
        (0..share).find(is_enough).unwrap_or(share)
    }
}

/// A possible committee.
struct Candidate<'c> {
    providers: &'c [Provider<'c>],
    /// The number of custodians at each provider.
    shares: &'c [usize],
    quorum: Quorum,
}

/// Returns the smallest committee in these zones that fulfils the wishes, or `None` if there is none.
pub(super) fn choose(zones: &[Zone], power: Power, answers: &Answers) -> Option<Choice> {
    let providers = providers_of(zones);
    (3..=MAX_CUSTODIANS).find_map(|count| {
        let distributions = distributions(count.into(), &providers);
        let candidates = distributions.iter().flat_map(|shares| {
            let providers = &providers;
            let quorums = (2..=count).map(|threshold| quorum(count.into(), threshold, answers.dishonest_nodes));
            quorums.map(move |quorum| Candidate { providers, shares, quorum })
        });
        let sound = candidates.filter(|candidate| candidate.fulfils(power, answers));
        let best = sound.max_by_key(Candidate::rank)?;
        Some(best.choice(zones))
    })
}

pub(super) fn quorum(members: usize, threshold: u8, faults: u32) -> Quorum {
    Quorum { members, threshold: threshold.into(), faults: usize::try_from(faults).unwrap_or(members) }
}

fn providers_of(zones: &[Zone]) -> Vec<Provider<'_>> {
    let mut providers: Vec<Provider<'_>> = Vec::new();
    for Zone { provider: name, own, is_accepted, nodes, .. } in zones {
        let nodes = nodes.unwrap_or(usize::MAX).min(MAX_CUSTODIANS.into());
        match providers.iter_mut().find(|provider| provider.name == name) {
            Some(provider) => {
                provider.zones.push(nodes);
                provider.own &= own;
            }
            None => providers.push(Provider { name, zones: vec![nodes], own: *own, is_accepted: *is_accepted }),
        }
    }
    providers
}

/// Returns the ways to distribute custodians over providers.
fn distributions(count: usize, providers: &[Provider<'_>]) -> Vec<Vec<usize>> {
    let mut all: Vec<Vec<usize>> = vec![Vec::new()];
    for (place, provider) in providers.iter().enumerate() {
        let is_like = |other: &Provider<'_>| {
            (&other.zones, other.own, other.is_accepted) == (&provider.zones, provider.own, provider.is_accepted)
        };
        let like = providers[..place].iter().rposition(is_like);
        let mut extended = Vec::new();
        for shares in all {
            let left = count - shares.iter().sum::<usize>();
            let most = like.map_or(left, |like| left.min(shares[like])).min(provider.zones.iter().sum());
            extended.extend((0..=most).map(|share| [shares.as_slice(), &[share]].concat()));
        }
        all = extended;
    }
    all.retain(|shares| shares.iter().sum::<usize>() == count);
    all
}

impl Candidate<'_> {
    /// Returns the maximum number of custodians that fail together.
    fn lost(&self, with: FailureDomain) -> usize {
        let shares = self.providers.iter().zip(self.shares);
        let lost = shares.map(|(provider, share)| match with {
            FailureDomain::Node => (*share).min(1),
            FailureDomain::Zone => provider.most_in_a_zone(*share),
            FailureDomain::Provider => *share,
        });
        lost.max().unwrap_or_default()
    }

    fn survives(&self, operation: Operation, with: FailureDomain) -> bool {
        self.quorum.members - self.lost(with) >= operation.needs(self.quorum)
    }

    fn fulfils(&self, power: Power, answers: &Answers) -> bool {
        let opens_alone = |(provider, share): (&Provider<'_>, &usize)| {
            !provider.own && !provider.is_accepted && *share >= self.quorum.to_open()
        };
        let changes = [Operation::Enrolment, Operation::RightsChange, Operation::ShareChange, Operation::Revocation];
        (power == Power::WithOthers || !self.providers.iter().zip(self.shares).any(opens_alone))
            && self.survives(Operation::BlindRelease, answers.releases_survive)
            && changes.into_iter().all(|change| self.survives(change, answers.changes_survive))
    }

    /// Returns how good a committee is among those with equally many custodians: first how much it survives, then how few
    /// shares others can read.
    fn rank(&self) -> (bool, bool, usize, Reverse<usize>, Reverse<usize>, Vec<usize>) {
        let foreign = self.providers.iter().zip(self.shares).filter(|(provider, _)| !provider.own);
        (
            self.survives(Operation::BlindRelease, FailureDomain::Provider),
            self.survives(Operation::RightsChange, FailureDomain::Zone),
            self.quorum.members - self.quorum.to_open(),
            Reverse(foreign.map(|(_, share)| share).sum()),
            Reverse(self.lost(FailureDomain::Provider)),
            self.shares.to_vec(),
        )
    }

    /// Distributes the custodians at each provider over its zones.
    fn choice(&self, zones: &[Zone]) -> Choice {
        let spread = self.providers.iter().zip(self.shares).map(|(at, share)| (at.name, at.spread(*share).into_iter()));
        let mut spread: BTreeMap<&str, _> = spread.collect();
        let custodians = zones.iter().map(|zone| spread.get_mut(&*zone.provider).and_then(Iterator::next).unwrap_or(0));
        let threshold = u8::try_from(self.quorum.to_open()).expect("at most MAX_CUSTODIANS");
        Choice { custodians: custodians.collect(), threshold }
    }
}

//! Fleets and their issuers, the machines that have left them, and the versions that machines generated.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::{Body, CustodyClass, EnrolmentVote, Issuer, KeyVote, NewFleet, Subject};
use keymesh_wire::ids::{BlobHash, KeyId, NodeId, RootId};
use keymesh_wire::time::{Millis, WallTime};

use super::machines::have_quorum;
use super::{Facts, Reading};
use crate::model::succession;

/// The time for which a machine counts as new.
pub(crate) const HOUR: Millis = Millis::seconds(3600);

/// A version that has enough votes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnVersion {
    pub vote: KeyVote,
    /// True if it needs the votes of custodians that had lost their seats, or whose root was replaced.
    pub is_late: bool,
}

impl Facts {
    /// Returns the definition of a fleet, unless it is revoked or has several that differ.
    pub(crate) fn open_fleet(&self, name: &str) -> Option<&NewFleet> {
        let (first, others) = self.fleets.get(name)?.split_first()?;
        let is_revoked = self.is_revoked(&Subject::Fleet(name.to_owned()));
        (!is_revoked && others.iter().all(|other| other == first)).then_some(first)
    }

    /// Returns the trusted issuer with this name, unless there are several.
    pub(crate) fn issuer(&self, name: &str) -> Option<&Issuer> {
        let mut named = self.issuers.values().filter(|issuer| issuer.name == name);
        named.next().filter(|_| named.next().is_none())
    }

    /// Returns true if a node's clock or the last block leaves an instance too few votes for the keys of a root.
    pub(crate) fn has_ended(&self, root: RootId, instance: &str, now: WallTime) -> bool {
        self.ends.get(&(root, instance.to_owned())).is_some_and(|end| *end <= now.max(self.clock))
    }

    /// Returns the instances whose votes have all ended before the last block, and count towards no hourly limit.
    pub(crate) fn former_members(&self) -> BTreeSet<&String> {
        let is_over = |vote: &EnrolmentVote| {
            let admitted = vote.term.and_then(|term| term.admitted);
            end_of(vote) <= self.clock && admitted.is_none_or(|at| at.plus(HOUR) <= self.clock)
        };
        let former = self.votes.iter().filter(|(_, votes)| votes.iter().all(|(_, vote)| is_over(vote)));
        former.map(|(instance, _)| instance).collect()
    }
}

/// Returns the end of a vote. Only those for the machines of fleets have one.
pub(super) fn end_of(vote: &EnrolmentVote) -> WallTime {
    vote.term.filter(|_| vote.facts.launched_by.starts_with("fleet:")).map_or(WallTime(u64::MAX), |term| term.until)
}

impl Reading<'_, '_> {
    /// Returns the definitions that no later one of the same fleet had seen.
    pub(super) fn fleets(&self) -> BTreeMap<String, Vec<NewFleet>> {
        let defined = |place: usize| match self.log.body(place) {
            Some(Body::SetFleet(new)) => Some((place, new)),
            _ => None,
        };
        let all: Vec<(usize, &NewFleet)> = self.counting("set-fleet").into_iter().filter_map(defined).collect();
        let mut fleets: BTreeMap<String, Vec<NewFleet>> = BTreeMap::new();
        for (place, new) in &all {
            if !all.iter().any(|(later, other)| other.name == new.name && self.saw(*later, *place)) {
                fleets.entry(new.name.clone()).or_default().push((*new).clone());
            }
        }
        fleets
    }

    /// Returns the issuers among the trusted files.
    pub(super) fn issuers(&self, trusted: &BTreeSet<BlobHash>) -> BTreeMap<BlobHash, Issuer> {
        let all = self.counting("trust-evidence").into_iter().filter_map(|place| self.issuer_in(place));
        all.filter(|(fingerprint, _)| trusted.contains(fingerprint)).collect()
    }

    /// Returns true if a statement trusts an issuer, and a later one trusts one with the same name.
    pub(super) fn is_replaced_issuer(&self, place: usize) -> bool {
        let name = |place: usize| self.issuer_in(place).map(|(_, issuer)| issuer.name);
        let replaces = |later: usize| self.saw(later, place) && name(later) == name(place);
        name(place).is_some() && self.counting("trust-evidence").into_iter().any(replaces)
    }

    fn issuer_in(&self, place: usize) -> Option<(BlobHash, Issuer)> {
        let Some(Body::TrustEvidence(root)) = self.log.body(place) else { return None };
        Issuer::from_trusted(root.kind, &root.certificate).map(|issuer| (BlobHash::of(&root.certificate), issuer))
    }

    /// Returns the valid votes on each instance.
    pub(super) fn votes(&self) -> BTreeMap<String, Vec<(NodeId, EnrolmentVote)>> {
        let mut votes: BTreeMap<String, Vec<_>> = BTreeMap::new();
        for place in self.counting("vote-enrolment") {
            if let Some(Body::VoteEnrolment(vote)) = self.log.body(place) {
                votes.entry(vote.facts.instance.clone()).or_default().push((self.log.author(place), vote.clone()));
            }
        }
        votes
    }

    /// Returns the versions with as many equal votes as bind an instance. The voters are the custodians of the root that the
    /// version is sealed to, which must protect its quorum keyring or have protected it.
    pub(super) fn own_versions(&self, facts: &Facts) -> BTreeMap<KeyId, Vec<OwnVersion>> {
        let mut ballots: Vec<(&KeyVote, Vec<usize>)> = Vec::new();
        for place in self.counting("vote-key") {
            let Some(Body::VoteKey(vote)) = self.log.body(place) else { continue };
            match ballots.iter_mut().find(|(known, _)| **known == **vote) {
                Some((_, places)) => places.push(place),
                None => ballots.push((vote, vec![place])),
            }
        }
        let (tenant, losses) = (self.log.id(0).into(), self.rights.losses());
        let decided = ballots.into_iter().filter_map(|(vote, places)| {
            let keyring = facts.keyrings.get(&vote.keyring).filter(|keyring| keyring.class == CustodyClass::Quorum)?;
            let sealed_to = vote.version.opened.map_or(keyring.first_root, RootId::from);
            let roots_before = |block: Option<usize>| {
                let decided = succession::before(self.log, self.rights, block.unwrap_or(usize::MAX));
                std::iter::successors(Some(keyring.first_root), move |root| decided.get(root)?.replaced_by)
            };
            let changes = self.rights.known_of("replace-root").map(|place| self.rights.in_effect_since(place));
            let ever = changes.chain([None]).flat_map(roots_before).any(|root| root == sealed_to);
            let root = facts.roots.get(&sealed_to).filter(|root| ever && root.is_made)?;
            let is_in_time = |place: usize| {
                !self.rights.is_late(place) && roots_before(self.rights.block_of(place)).last() == Some(sealed_to)
            };
            let suffice = |with_late: bool| {
                let counted = places.iter().filter(|place| with_late || is_in_time(**place));
                have_quorum(root, &counted.map(|place| self.log.author(*place)).collect(), &losses)
            };
            let has_its_id = vote.own.as_ref().is_none_or(|own| own.id(&tenant, &vote.keyring) == vote.key);
            (has_its_id && suffice(true)).then(|| OwnVersion { vote: vote.clone(), is_late: !suffice(false) })
        });
        let mut versions: BTreeMap<KeyId, Vec<OwnVersion>> = BTreeMap::new();
        decided.for_each(|version| versions.entry(version.vote.key).or_default().push(version));
        versions
    }
}

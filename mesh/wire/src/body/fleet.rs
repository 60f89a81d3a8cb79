//! Fleets, whose machines enrol by a rule instead of tickets, and the keys that machines create for themselves.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::{InstanceFacts, Owner, Scope, Subject, TokenRule, WrappedVersion};
use crate::ids::{BlobHash, KeyId, KeyringId, PrincipalId, TenantId};
use crate::proof::Promise;
use crate::time::{Millis, WallTime};
use crate::{codec, limits, name};

/// The start of a fleet's name as a launcher. The names of other launchers have no colon.
const LAUNCHER_PREFIX: &str = "fleet:";

/// The definition of a fleet. A later one with the same name replaces it.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct NewFleet {
    #[n(0)]
    pub name: String,
    #[n(1)]
    pub cloud: FleetCloud,
    /// The account, project or subscription, as [`InstanceFacts::account`] has it.
    #[n(2)]
    pub account: String,
    /// The quorum keyring in which its machines create their own keys.
    #[n(3)]
    pub keyring: KeyringId,
    /// Its machines get no keys outside of this scope.
    #[n(4)]
    pub scope: Scope,
    /// The maximum number of new machines for which each custodian votes within an hour.
    #[n(5)]
    pub hourly: u32,
    /// The time for which a vote makes a machine a member.
    #[n(6)]
    pub term: Millis,
}

/// The cloud of a fleet, with the rule for the tokens of its machines.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FleetCloud {
    #[n(0)]
    Aws(#[n(0)] TokenRule),
    #[n(1)]
    Gcp(#[n(0)] TokenRule),
    /// Azure signs nothing that distinguishes the machines of a subscription, so all of them can enrol.
    #[n(2)]
    Azure,
}

impl FleetCloud {
    /// Returns its name in [`InstanceFacts::provider`].
    pub fn provider(&self) -> &'static str {
        match self {
            Self::Aws(_) => "aws",
            Self::Gcp(_) => "gcp",
            Self::Azure => "azure",
        }
    }

    pub fn rule(&self) -> Option<&TokenRule> {
        match self {
            Self::Aws(rule) | Self::Gcp(rule) => Some(rule),
            Self::Azure => None,
        }
    }
}

impl NewFleet {
    /// Returns the time from which custodians renew a membership that lasts `until` then.
    pub fn renewal_from(&self, until: WallTime) -> WallTime {
        WallTime(until.0.saturating_sub(self.term.0 / 2))
    }
}

/// Returns the [`InstanceFacts::launched_by`] of a fleet's machines.
pub fn launcher_of_fleet(fleet: &str) -> String {
    format!("{LAUNCHER_PREFIX}{fleet}")
}

/// Returns the fleet that the name of a launcher stands for.
pub fn fleet_of_launcher(launcher: &str) -> Option<&str> {
    launcher.strip_prefix(LAUNCHER_PREFIX)
}

impl InstanceFacts {
    /// Returns the fleet in which the machine enrolled.
    pub fn fleet(&self) -> Option<&str> {
        fleet_of_launcher(&self.launched_by)
    }

    /// Returns the keyring in which the machine may create keys.
    pub fn own_keyring(&self) -> Option<KeyringId> {
        self.further.as_ref()?.own_keyring
    }
}

/// The times of a vote for a fleet's machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct VoteTerm {
    /// The end of the vote.
    #[n(0)]
    pub until: WallTime,
    /// The time at which the custodian counted the machine as a new one; absent for a renewal.
    #[n(1)]
    pub admitted: Option<WallTime>,
    /// Present if the machine has to prove its instance with each request ([`crate::proof`]).
    #[n(2)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promise: Option<Promise>,
}

impl VoteTerm {
    /// Returns the times of a renewal without a promise.
    pub fn until(until: WallTime) -> Self {
        Self { until, admitted: None, promise: None }
    }
}

/// Lets a machine, or all members of a fleet, get keys without proving their instances.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct ProofWaiver {
    #[n(0)]
    pub subject: Subject,
    /// Absent to end the waivers for this subject.
    #[n(1)]
    pub until: Option<WallTime>,
}

impl ProofWaiver {
    /// The longest time for which a waiver counts, from the date of its proposal.
    pub const LONGEST: Millis = Millis::seconds(7 * 24 * 3600);
}

/// One of the keys that a machine can create. Its id and name follow from the owner, so no other machine can claim them.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct OwnKey {
    #[n(0)]
    pub owner: Owner,
    /// From 1 to [`limits::OWN_KEYS`].
    #[n(1)]
    pub number: u8,
}

impl OwnKey {
    /// Returns all keys that this owner can create.
    pub fn all(owner: &Owner) -> impl Iterator<Item = Self> {
        (1..=limits::OWN_KEYS).map(|number| Self { owner: owner.clone(), number })
    }

    pub fn needs_level_7(&self) -> bool {
        self.number > limits::OWN_KEYS_AT_LEVEL_6
    }

    pub fn id(&self, tenant: &TenantId, keyring: &KeyringId) -> KeyId {
        let parts = [&b"keymesh own key id v1"[..], tenant.as_bytes(), keyring.as_bytes(), &codec::encode(self)];
        KeyId::from_bytes(*BlobHash::of(&parts.concat()).as_bytes())
    }

    /// Returns its name in the keyring: `i-0abc.data`, `i-0abc.data-2` and so on. A hash replaces a machine's name that
    /// does not fit.
    pub fn name(&self) -> String {
        let instance = &self.owner.instance;
        let named = |machine: &str| match self.number {
            1 => format!("{machine}.data"),
            number => format!("{machine}.data-{number}"),
        };
        let hashed = || named(&data_encoding::HEXLOWER.encode(&BlobHash::of(instance.as_bytes()).as_bytes()[..16]));
        instance.rsplit(':').next().map(named).filter(|plain| name::is_valid(plain)).unwrap_or_else(hashed)
    }
}

/// A custodian's vote for a version that the key's owner generated. Only equal votes add up.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct KeyVote {
    #[n(0)]
    pub key: KeyId,
    #[n(1)]
    pub keyring: KeyringId,
    /// What the key's id follows from; absent for a key that another party created.
    #[n(2)]
    pub own: Option<OwnKey>,
    /// The agent that generated the version, and so knows it.
    #[n(3)]
    pub agent: PrincipalId,
    /// The time at which it did.
    #[n(4)]
    pub time: WallTime,
    #[n(5)]
    pub version: WrappedVersion,
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn owner(instance: &str, launcher: &str) -> Owner {
        Owner { instance: instance.to_owned(), launcher: launcher.to_owned() }
    }

    #[test]
    fn owners_share_no_ids() {
        let owners = [owner("aws:1:i-1", "fleet:web"), owner("aws:2:i-1", "fleet:web"), owner("aws:1:i-1", "web")];
        let id = |key: OwnKey| key.id(&TenantId::from_bytes([1; 32]), &KeyringId::from_bytes([2; 32]));
        assert_eq!(owners.iter().flat_map(OwnKey::all).map(id).collect::<BTreeSet<_>>().len(), 3 * 64);
    }

    #[test]
    fn every_machine_has_valid_names_for_its_keys() {
        let names = |instance: &str| OwnKey::all(&owner(instance, "ci")).map(|key| key.name()).collect::<Vec<_>>();
        assert_eq!(names("aws:1:i-0abc")[..2], ["i-0abc.data", "i-0abc.data-2"]);
        for instance in [&format!("join:{}", "a".repeat(limits::NAME_BYTES)), "join:A/B"] {
            assert!(names(instance).iter().all(|text| name::is_valid(text)), "{instance}");
        }
    }
}

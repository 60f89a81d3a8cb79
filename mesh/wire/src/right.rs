//! The terms that policies set for the end of an agent's access to a key that is in use.
//!
//! Authors of Cedar policies write them as annotations on permits. Nodes send them when agents renew their access, and
//! agents enforce them. If several permits apply, the strictest action and the shortest grace period are used.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::time::Millis;

/// The annotation for the action on a volume when access to its key ends.
pub const WHEN_REVOKED: &str = "when_revoked";

/// The annotation for the time that an agent may continue without reaching the mesh.
pub const OFFLINE_GRACE: &str = "offline_grace";

/// The shortest grace period: five renewals. An agent extends shorter ones to this value, so that no node can have
/// volumes closed between two renewals.
pub const MIN_GRACE: Millis = Millis::seconds(5 * 60);

/// The action on a volume when access to its key ends, from the mildest to the strictest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum WhenRevoked {
    /// Power the machine off.
    PowerOff = 3,
    /// Unmount the volume and close it.
    Close = 2,
    /// Remove the key from the kernel. Programs that use the volume are blocked until it is resumed.
    Suspend = 1,
    /// Only write a log entry. Also used for unknown actions of later versions.
    #[default]
    #[serde(other)]
    Nothing = 0,
}

impl WhenRevoked {
    /// All actions, from the mildest to the strictest.
    pub const ALL: [Self; 4] = [Self::Nothing, Self::Suspend, Self::Close, Self::PowerOff];

    /// Returns the name used in policies.
    pub fn name(self) -> &'static str {
        match self {
            Self::Nothing => "nothing",
            Self::Suspend => "suspend",
            Self::Close => "close",
            Self::PowerOff => "poweroff",
        }
    }
}

impl fmt::Display for WhenRevoked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// An error for a text that is not an action.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("write nothing, suspend, close or poweroff")]
pub struct WhenRevokedError;

impl FromStr for WhenRevoked {
    type Err = WhenRevokedError;

    fn from_str(text: &str) -> Result<Self, WhenRevokedError> {
        Self::ALL.into_iter().find(|action| action.name() == text).ok_or(WhenRevokedError)
    }
}

/// The terms of the permits that apply to an agent and a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct AccessTerms {
    /// The action when access ends.
    #[serde(default)]
    pub when_revoked: WhenRevoked,
    /// Access also ends when the mesh has been unreachable for this long. Absent for no limit.
    #[serde(default, skip_serializing_if = "Option::is_none", rename = "offline_grace_ms")]
    pub offline_grace: Option<Millis>,
}

impl AccessTerms {
    /// Combines the terms of two permits that both apply: the stricter action and the shorter grace period.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        let graces = self.offline_grace.into_iter().chain(other.offline_grace);
        Self { when_revoked: self.when_revoked.max(other.when_revoked), offline_grace: graces.min() }
    }

    /// Combines the terms of two alternatives: the milder action and the longer grace period.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        let offline_grace = self.offline_grace.zip(other.offline_grace).map(|(one, other)| one.max(other));
        Self { when_revoked: self.when_revoked.min(other.when_revoked), offline_grace }
    }
}

/// An agent's access to a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccessStatus {
    /// The agent has access, with these terms for its end.
    Holds(AccessTerms),
    /// The agent has no access. If the policies would permit it without a revocation, this contains their terms,
    /// because the agent may not have received them before.
    Ended(Option<AccessTerms>),
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Renewed;

    #[test]
    fn the_strictest_action_and_the_shortest_grace_period_are_used() {
        let demand = |when_revoked, hours: Option<u64>| AccessTerms {
            when_revoked,
            offline_grace: hours.map(|hours| Millis::seconds(hours * 3600)),
        };
        let both = demand(WhenRevoked::Suspend, Some(12)).and(demand(WhenRevoked::Close, None));
        assert_eq!(both, demand(WhenRevoked::Close, Some(12)));
        assert_eq!(both.and(demand(WhenRevoked::Nothing, Some(1))), demand(WhenRevoked::Close, Some(1)));
        assert_eq!(both.and(AccessTerms::default()), both);
        assert_eq!(both.or(demand(WhenRevoked::PowerOff, Some(24))), demand(WhenRevoked::Close, Some(24)));
        assert_eq!(both.or(AccessTerms::default()), AccessTerms::default());
        assert!(WhenRevoked::ALL.is_sorted());
    }

    #[test]
    fn actions_can_be_parsed_again_and_unknown_ones_do_nothing() {
        for action in WhenRevoked::ALL {
            assert_eq!(action.to_string().parse(), Ok(action));
            assert_eq!(serde_json::to_value(action).expect("JSON"), action.name());
            assert_eq!(serde_json::from_value::<WhenRevoked>(action.name().into()).expect("an action"), action);
        }
        assert!("Close".parse::<WhenRevoked>().is_err());
        let later: AccessTerms = serde_json::from_str(r#"{"when_revoked":"freeze","new":1}"#).expect("a demand");
        assert_eq!(later, AccessTerms::default());
    }

    #[test]
    fn an_agent_reads_full_and_shortened_renewal_responses() {
        let close = AccessTerms { when_revoked: WhenRevoked::Close, offline_grace: None };
        let statuses = vec![AccessStatus::Holds(close), AccessStatus::Ended(Some(close)), AccessStatus::Ended(None)];
        let answer = serde_json::to_string(&Renewed::from(statuses.clone())).expect("JSON");
        let read =
            |answer: &str| Vec::<AccessStatus>::from(serde_json::from_str::<Renewed>(answer).expect("an answer"));
        assert_eq!(read(&answer), statuses);
        assert_eq!(
            read(r#"{"rights":[null,{"when_revoked":"close"}]}"#),
            [AccessStatus::Ended(None), AccessStatus::Holds(close)]
        );
        let unknown = serde_json::to_string(&Renewed::from(vec![AccessStatus::Ended(None)])).expect("JSON");
        assert_eq!(unknown, r#"{"rights":[null]}"#);
    }
}

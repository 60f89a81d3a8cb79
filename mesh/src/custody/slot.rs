//! Storage slots for a custodian's secrets: one named slot each, outside the database, so that they can be erased.

use std::fmt;
use std::str::FromStr;

use keymesh_wire::ids::{RootId, StatementId};

use crate::state::tenant::RootCommittee;

/// The name of a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Slot {
    /// A share from one attempt at key generation. Shares of failed attempts stay until the root is live.
    Made {
        root: RootId,
        /// The committee's index in the root.
        committee: u8,
        attempt: u32,
    },
    Epoch {
        root: RootId,
        /// The committee's index in the root.
        committee: u8,
        /// The epoch, from 1.
        epoch: u32,
    },
    /// A recipient's one-time key for a new epoch, named by the proposal of the change.
    Key(StatementId),
    /// The set secrets whose public keys are in this offer.
    Sets(StatementId),
}

impl Slot {
    /// Returns the slot with the share of a root's committee, given the committee's index in the root. There is none
    /// for epoch 0 until an attempt at key generation has succeeded.
    pub(crate) fn of_share(root: RootId, index: u8, committee: &RootCommittee, epoch: u32) -> Option<Self> {
        Some(match epoch {
            0 => Self::Made { root, committee: index, attempt: committee.attempt? },
            epoch => Self::Epoch { root, committee: index, epoch },
        })
    }

    /// Returns the root and committee of the share in this slot, or None for other secrets.
    pub fn share(&self) -> Option<(RootId, u8)> {
        match self {
            Self::Made { root, committee, .. } | Self::Epoch { root, committee, .. } => Some((*root, *committee)),
            Self::Key(_) | Self::Sets(_) => None,
        }
    }

    /// Returns the epoch of the share in this slot.
    pub fn epoch(&self) -> u32 {
        match self {
            Self::Epoch { epoch, .. } => *epoch,
            Self::Made { .. } | Self::Key(_) | Self::Sets(_) => 0,
        }
    }
}

impl fmt::Display for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Made { root, committee, attempt } => write!(f, "{root}-{committee}-{attempt}"),
            Self::Epoch { root, committee, epoch } => write!(f, "{root}-{committee}-e{epoch}"),
            Self::Key(change) => write!(f, "{change}-key"),
            Self::Sets(offer) => write!(f, "{offer}-sets"),
        }
    }
}

/// An invalid slot name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a valid slot name")]
pub struct NoSlot(String);

impl FromStr for Slot {
    type Err = NoSlot;

    fn from_str(name: &str) -> Result<Self, NoSlot> {
        let parse = || {
            let mut parts = name.rsplitn(3, '-');
            let last = parts.next()?;
            let before = parts.next()?;
            let Some(root) = parts.next() else {
                return before.parse().ok().map(if last == "sets" { Self::Sets } else { Self::Key });
            };
            let (root, committee) = (root.parse().ok()?, before.parse().ok()?);
            Some(match last.strip_prefix('e') {
                Some(epoch) => Self::Epoch { root, committee, epoch: epoch.parse().ok()? },
                None => Self::Made { root, committee, attempt: last.parse().ok()? },
            })
        };
        // Each slot has exactly one valid name, so that no secret is in two files.
        let slot: Option<Self> = parse();
        slot.filter(|slot| slot.to_string() == name).ok_or_else(|| NoSlot(name.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_slot_has_exactly_one_valid_name() {
        let root = RootId::from_bytes([7; 32]);
        let slots = [
            Slot::Made { root, committee: 0, attempt: 12 },
            Slot::Epoch { root, committee: 3, epoch: 4 },
            Slot::Key(StatementId::from_bytes([9; 32])),
            Slot::Sets(StatementId::from_bytes([9; 32])),
        ];
        for slot in slots {
            assert_eq!(slot.to_string().parse(), Ok(slot));
        }
        let made = slots[0].to_string();
        for wrong in ["", "key", "-key", "x-0-1", &made[1..], &format!("{made}0x"), &format!("{root}-00-1"), &made[5..]]
        {
            assert!(wrong.parse::<Slot>().is_err(), "{wrong}");
        }
    }
}

//! Tracks this machine's access to the keys of one tenant: when to renew it, and when it has ended.
//!
//! Access ends when the mesh refuses it ([`super::round`] defines when a refusal counts), or when it could not be
//! renewed for longer than policies allow. Times are those of the boot clock, which cannot be set and continues while
//! the machine is suspended. Until nodes have sent the policies' terms, access does not end on its own.
//!
//! This module is pure: time, randomness and findings are arguments.

use std::collections::BTreeMap;

use keymesh_wire::ids::KeyId;
use keymesh_wire::right::{AccessTerms, MIN_GRACE, WhenRevoked};
use keymesh_wire::time::{BootTime, Millis};

use super::round::Finding;

/// Interval between renewals, plus or minus a quarter.
pub const INTERVAL: Millis = Millis::seconds(60);

/// Maximum time until the first renewal. It is random, so that machines that boot together do not renew together.
const MAX_FIRST_DELAY: Millis = Millis::seconds(20);

/// Delay after the first failure. It doubles with each further one, up to [`INTERVAL`].
const FIRST_RETRY_DELAY: Millis = Millis::seconds(5);

/// Access to one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct KeyAccess {
    /// When it was last confirmed, or when the key was first seen in use.
    pub confirmed: BootTime,
    /// The policies' terms, once nodes have sent them.
    pub demand: Option<AccessTerms>,
    /// The time of the first refusal, if the mesh refuses access.
    pub refused: Option<BootTime>,
}

/// The reason why access has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// The mesh refuses it.
    Refused,
    /// It was not renewed for longer than policies allow.
    Offline,
}

impl KeyAccess {
    fn new(now: BootTime) -> Self {
        Self { confirmed: now, demand: None, refused: None }
    }

    /// Returns the time when access ends unless it is renewed.
    pub fn lasts_until(&self) -> Option<BootTime> {
        let grace = self.demand?.offline_grace?;
        Some(self.confirmed.plus(grace.max(MIN_GRACE)))
    }

    /// Returns the reason if access has ended.
    pub fn end(&self, now: BootTime) -> Option<End> {
        match self.refused {
            Some(_) => Some(End::Refused),
            None => self.lasts_until().filter(|end| *end <= now).map(|_| End::Offline),
        }
    }

    /// Returns the action for the end of access.
    pub(crate) fn action(&self) -> WhenRevoked {
        self.demand.unwrap_or_default().when_revoked
    }

    fn apply(&mut self, now: BootTime, finding: Finding) {
        match finding {
            Finding::Holds(demand) => {
                *self = Self { confirmed: now, demand: demand.or(self.demand), refused: None };
            }
            Finding::Refused(demand) => {
                self.refused.get_or_insert(now);
                // The machine may have been revoked before it ever received the terms.
                self.demand = demand.or(self.demand);
            }
            // The nodes cannot renew access, but the machine is not offline.
            Finding::Open => {}
        }
    }
}

/// Access to the keys of one tenant.
#[derive(Debug, Clone)]
pub(crate) struct AccessTracker {
    rights: BTreeMap<KeyId, KeyAccess>,
    next: BootTime,
    failures: u32,
}

impl AccessTracker {
    /// Creates a tracker without keys. `luck` is a random number from 0 to 1, here and below.
    pub fn new(now: BootTime, luck: f64) -> Self {
        Self { rights: BTreeMap::new(), next: now.plus(part(MAX_FIRST_DELAY, luck)), failures: 0 }
    }

    /// Restores the state that an earlier process had for a key.
    pub fn restore(&mut self, key: KeyId, access: KeyAccess) {
        self.rights.insert(key, access);
    }

    /// Updates the set of keys in use. Access to a new key is renewed soon, and keys that are no longer in use are
    /// dropped.
    pub fn in_use(&mut self, now: BootTime, keys: impl IntoIterator<Item = KeyId>, luck: f64) {
        let mut before = std::mem::take(&mut self.rights);
        for key in keys {
            let access = before.remove(&key).unwrap_or_else(|| {
                self.next = self.next.min(now.plus(part(MAX_FIRST_DELAY, luck)));
                KeyAccess::new(now)
            });
            self.rights.insert(key, access);
        }
    }

    /// Returns the access to each key.
    pub fn rights(&self) -> &BTreeMap<KeyId, KeyAccess> {
        &self.rights
    }

    /// Returns the time of the next renewal.
    pub fn due(&self) -> BootTime {
        self.next
    }

    /// Returns the time of the next change: a renewal, or an end of access.
    pub fn next_change(&self, now: BootTime) -> BootTime {
        let ends = self.rights.values().filter_map(KeyAccess::lasts_until).filter(|end| *end > now);
        ends.chain([self.next]).min().unwrap_or(self.next)
    }

    /// Records the findings of a renewal. `wait` is the shortest delay that a node asked for. It never postpones the
    /// next renewal beyond the usual interval.
    pub(crate) fn conclude(
        &mut self,
        now: BootTime,
        findings: impl IntoIterator<Item = (KeyId, Finding)>,
        wait: Option<Millis>,
        luck: f64,
    ) {
        let mut is_open = false;
        for (key, finding) in findings {
            is_open |= finding == Finding::Open;
            if let Some(access) = self.rights.get_mut(&key) {
                access.apply(now, finding);
            }
        }
        let usual = Millis(INTERVAL.0 * 3 / 4 + part(Millis(INTERVAL.0 / 2), luck).0);
        let pause = if is_open {
            let pause = Millis((FIRST_RETRY_DELAY.0 << self.failures.min(8)).min(INTERVAL.0));
            self.failures += 1;
            let pause = Millis(pause.0 / 2 + part(pause, luck).0);
            let wait = wait.map(|wait| wait.min(INTERVAL));
            wait.map_or(pause, |wait| pause.max(Millis(wait.0 + part(wait, luck).0 / 2)).min(usual))
        } else {
            self.failures = 0;
            usual
        };
        self.next = now.plus(pause);
    }
}

fn part(of: Millis, luck: f64) -> Millis {
    // The input is at most some minutes, so the float is exact and never negative.
    Millis((of.0 as f64 * luck.clamp(0.0, 1.0)) as u64)
}

#[cfg(test)]
#[path = "heartbeat_tests.rs"]
mod tests;

//! Counts how much of its hourly limit each client has used through this gateway, and warns before custodians refuse it.
//!
//! Custodians enforce the limit. This count is an estimate: it starts at zero with the process, and lacks the requests through
//! other gateways. Also, each custodian counts only the requests that it answers.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use keymesh_wire::ids::KeyringId;

use crate::service::{RegisteredClient, ServiceError};

/// The share of the limit from which the gateway warns.
const WARNING_PERCENT: u64 = 80;
/// The minutes between two equal warnings about a client.
const WARNING_MINUTES: u64 = 10;
/// The minutes for which a client counts as throttled after a refusal.
const THROTTLED_MINUTES: u64 = 5;

/// The use of all registered clients.
#[derive(Debug, Clone)]
pub(crate) struct HourlyUse {
    started: Instant,
    clients: Arc<Mutex<BTreeMap<(KeyringId, String), Hour>>>,
}

/// The use of one client.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Used {
    /// The items that custodians computed in the last hour.
    pub items: u64,
    /// True if custodians throttled the client in the last minutes.
    pub is_throttled: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Warning {
    Near,
    Throttled,
}

#[derive(Debug, Default)]
struct Hour {
    /// Minutes with their items, oldest first.
    minutes: VecDeque<(u64, u64)>,
    /// The minute of the last refusal.
    throttled: Option<u64>,
    /// The minute in which each warning was last logged.
    warned: BTreeMap<Warning, u64>,
}

impl Default for HourlyUse {
    fn default() -> Self {
        Self { started: Instant::now(), clients: Arc::default() }
    }
}

impl HourlyUse {
    /// Notes the result of a request with this many items.
    pub fn note<T>(&self, client: &RegisteredClient, items: usize, result: &Result<T, ServiceError>) {
        let (name, keyring, limit) = (client.name.as_str(), client.keyring, client.hourly);
        let warning = {
            let mut clients = self.lock();
            let hour = clients.entry((keyring, name.to_owned())).or_default();
            match result {
                Ok(_) => hour.add(self.minute(), items as u64, limit),
                Err(ServiceError::Throttled) => hour.throttle(self.minute()),
                Err(_) => None,
            }
        };
        let remedy = "check who uses it, or raise the limit with `keymesh client add --hourly`";
        match warning {
            Some(Warning::Near) => {
                tracing::warn!(client = name, %keyring, limit, "a client has used {WARNING_PERCENT} % of its hourly limit; {remedy}");
            }
            Some(Warning::Throttled) => {
                tracing::warn!(client = name, %keyring, limit, "nodes throttle a client, probably at its hourly limit; {remedy}");
            }
            None => {}
        }
    }

    pub fn of(&self, client: &RegisteredClient) -> Used {
        self.lock().get(&(client.keyring, client.name.clone())).map(|hour| hour.used(self.minute())).unwrap_or_default()
    }

    /// Forgets the clients that are no longer registered.
    pub fn retain(&self, is_registered: impl Fn(&KeyringId, &str) -> bool) {
        self.lock().retain(|(keyring, name), _| is_registered(keyring, name));
    }

    fn minute(&self) -> u64 {
        self.started.elapsed().as_secs() / 60
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<(KeyringId, String), Hour>> {
        self.clients.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Hour {
    fn add(&mut self, now: u64, items: u64, limit: u32) -> Option<Warning> {
        self.minutes.retain(|(minute, _)| counts(*minute, now));
        match self.minutes.back_mut() {
            Some((minute, sum)) if *minute == now => *sum += items,
            _ => self.minutes.push_back((now, items)),
        }
        let is_near = self.used(now).items * 100 >= u64::from(limit) * WARNING_PERCENT;
        if is_near { self.if_due(Warning::Near, now) } else { None }
    }

    fn throttle(&mut self, now: u64) -> Option<Warning> {
        self.throttled = Some(now);
        self.if_due(Warning::Throttled, now)
    }

    fn if_due(&mut self, warning: Warning, now: u64) -> Option<Warning> {
        if self.warned.get(&warning).is_some_and(|last| now < last + WARNING_MINUTES) {
            return None;
        }
        self.warned.insert(warning, now);
        Some(warning)
    }

    fn used(&self, now: u64) -> Used {
        let items = self.minutes.iter().filter(|(minute, _)| counts(*minute, now)).map(|(_, items)| items).sum();
        Used { items, is_throttled: self.throttled.is_some_and(|last| now <= last + THROTTLED_MINUTES) }
    }
}

/// Returns true if a minute still counts. Like custodians, it counts a whole hour and the minute that has begun.
fn counts(minute: u64, now: u64) -> bool {
    now <= minute + 60
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_begin_at_four_fifths_and_are_rare() {
        let mut hour = Hour::default();
        assert_eq!(hour.add(0, 79, 100), None);
        assert_eq!(hour.add(1, 1, 100), Some(Warning::Near));
        assert_eq!(hour.add(10, 1, 100), None);
        assert_eq!(hour.throttle(10), Some(Warning::Throttled));
        assert_eq!(hour.throttle(11), None);
        assert_eq!(hour.add(11, 1, 100), Some(Warning::Near));
        assert_eq!(hour.used(16), Used { items: 82, is_throttled: true });
        assert_eq!(hour.used(61), Used { items: 3, is_throttled: false });
        assert_eq!(hour.add(200, 1, 100), None);
        assert_eq!(hour.minutes.len(), 1);
    }
}

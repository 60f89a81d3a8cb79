//! Counts what a custodian computes for each client of a gateway, and enforces the clients' hourly limits.
//!
//! Each custodian counts only its own answers. So if t of n custodians answer together and f are dishonest, a limit of L
//! permits at least L and at most L·(n − f)/(t − f) uses. No hour contains more than L at one custodian.
//!
//! Items count from the moment at which the custodian begins to answer, so that simultaneous requests cannot exceed the
//! limit together. They are given back if the custodian does not answer. After a restart, the audit log shows what
//! counts.

use std::collections::BTreeMap;

use keymesh_wire::audit::{AuditKind, AuditRecord, Outcome};
use keymesh_wire::ids::{KeyringId, TenantId};
use keymesh_wire::time::{Millis, WallTime};

use super::message::{Refusal, RefusalCode};
use super::partial::refusal;

const MINUTE: Millis = Millis::seconds(60);
/// The minutes that count: a whole hour, and the minute that has begun.
const MINUTES: usize = 61;
/// The maximum number of clients that a custodian serves within an hour.
const MAX_CLIENTS: usize = 65_536;

/// A registered client of a gateway.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ClientId {
    pub tenant: TenantId,
    pub keyring: KeyringId,
    pub name: String,
}

/// Items of a request that count for a client's limit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ClientItems {
    pub client: ClientId,
    pub items: u32,
    /// The client's limit.
    pub hourly: u32,
}

/// Items that count for a client, until they are given back.
#[derive(Debug)]
#[must_use]
pub(crate) struct CountedItems {
    client: ClientId,
    items: u32,
    minute: u64,
}

/// The items of one client in the last hour.
#[derive(Debug)]
struct Hour {
    /// The latest minute, counted from 1970.
    latest: u64,
    /// The items of each minute, starting with the latest.
    minutes: [u32; MINUTES],
}

impl Hour {
    fn new(minute: u64) -> Self {
        Self { latest: minute, minutes: [0; MINUTES] }
    }

    /// Continues at this minute. If the clock was set back, all items count for another hour.
    fn advance(&mut self, minute: u64) {
        let passed = usize::try_from(minute.saturating_sub(self.latest)).unwrap_or(MINUTES).min(MINUTES);
        self.minutes.rotate_right(passed);
        self.minutes[..passed].fill(0);
        self.latest = minute;
    }

    fn total(&self) -> u64 {
        self.minutes.iter().copied().map(u64::from).sum()
    }
}

/// The items of all clients in the last hour.
#[derive(Debug, Default)]
pub(crate) struct ClientRates(BTreeMap<ClientId, Hour>);

impl ClientRates {
    /// Reads a record of this node's audit log at the start.
    pub fn load_record(&mut self, record: &AuditRecord, now: WallTime) {
        let is_recent = record.time.plus(Millis(MINUTE.0 * MINUTES as u64)) > now;
        let counts = record.kind == AuditKind::QuorumPartial && record.outcome == Outcome::Allowed;
        let (Some(tenant), Some(keyring), Some(name)) = (record.tenant, record.keyring, &record.client) else { return };
        if is_recent && counts && self.0.len() < MAX_CLIENTS {
            let client = ClientId { tenant, keyring, name: name.clone() };
            self.add(client, record.items.unwrap_or(1), minute_of(record.time));
        }
    }

    /// Counts the items of a request, before the custodian answers it.
    ///
    /// # Errors
    /// [`RefusalCode::Throttled`] if they exceed the client's limit.
    pub fn count(&mut self, wanted: &ClientItems, now: WallTime) -> Result<CountedItems, Refusal> {
        let minute = minute_of(now);
        let known = self.0.get_mut(&wanted.client);
        let used = known.map_or(0, |hour| {
            hour.advance(minute);
            hour.total()
        });
        if used + u64::from(wanted.items) > u64::from(wanted.hourly) {
            let reason = format!("the client has used {used} of its {} items in the last hour", wanted.hourly);
            return Err(refusal(RefusalCode::Throttled, reason));
        }
        if self.0.len() >= MAX_CLIENTS && !self.0.contains_key(&wanted.client) {
            self.0.retain(|_, hour| {
                hour.advance(minute);
                hour.total() > 0
            });
            if self.0.len() >= MAX_CLIENTS {
                return Err(refusal(RefusalCode::Throttled, "this custodian serves too many clients"));
            }
        }
        self.add(wanted.client.clone(), wanted.items, minute);
        Ok(CountedItems { client: wanted.client.clone(), items: wanted.items, minute })
    }

    /// Gives back the items of a request that the custodian did not answer.
    pub fn give_back(&mut self, counted: &CountedItems) {
        let Some(hour) = self.0.get_mut(&counted.client) else { return };
        let age = usize::try_from(hour.latest.saturating_sub(counted.minute)).unwrap_or(MINUTES);
        if let Some(items) = hour.minutes.get_mut(age) {
            *items = items.saturating_sub(counted.items);
        }
    }

    fn add(&mut self, client: ClientId, items: u32, minute: u64) {
        let hour = self.0.entry(client).or_insert_with(|| Hour::new(minute));
        hour.advance(minute);
        hour.minutes[0] = hour.minutes[0].saturating_add(items);
    }
}

fn minute_of(time: WallTime) -> u64 {
    time.0 / MINUTE.0
}

#[cfg(test)]
mod tests {
    use keymesh_wire::ids::{NodeId, RequestId};

    use super::*;

    fn items(name: &str, items: u32) -> ClientItems {
        let client = ClientId {
            tenant: TenantId::from_bytes([1; 32]),
            keyring: KeyringId::from_bytes([2; 32]),
            name: name.to_owned(),
        };
        ClientItems { client, items, hourly: 10 }
    }

    fn at(minute: u64) -> WallTime {
        WallTime((1_000_000 + minute) * MINUTE.0)
    }

    fn is_counted(rates: &mut ClientRates, wanted: &ClientItems, minute: u64) -> bool {
        match rates.count(wanted, at(minute)) {
            Ok(_) => true,
            Err(refusal) => {
                assert_eq!(refusal.code, RefusalCode::Throttled);
                false
            }
        }
    }

    #[test]
    fn no_hour_contains_more_items_than_the_limit() {
        let mut rates = ClientRates::default();
        assert!(is_counted(&mut rates, &items("web", 6), 0));
        assert!(is_counted(&mut rates, &items("web", 4), 30));
        assert!(!is_counted(&mut rates, &items("web", 1), 60), "the first minute may have ended less than an hour ago");
        assert!(is_counted(&mut rates, &items("db", 10), 60), "each client has its own limit");
        assert!(is_counted(&mut rates, &items("web", 6), 61));
        assert!(!is_counted(&mut rates, &items("web", 1), 61));
        assert!(!is_counted(&mut rates, &items("web", 11), 10_000), "more than the limit at once");
    }

    #[test]
    fn items_without_an_answer_are_given_back() {
        let mut rates = ClientRates::default();
        let counted = rates.count(&items("web", 10), at(0)).expect("within the limit");
        assert!(!is_counted(&mut rates, &items("web", 1), 1), "simultaneous requests share the limit");
        rates.give_back(&counted);
        assert!(is_counted(&mut rates, &items("web", 10), 1));
    }

    #[test]
    fn a_clock_that_was_set_back_frees_no_items_and_blocks_no_client_for_long() {
        let mut rates = ClientRates::default();
        assert!(is_counted(&mut rates, &items("web", 10), 500_000));
        assert!(!is_counted(&mut rates, &items("web", 1), 0));
        assert!(is_counted(&mut rates, &items("web", 10), 61));
    }

    #[test]
    fn a_restart_restores_the_items_of_the_last_hour() {
        let wanted = items("web", 4);
        let record = |minute, outcome| {
            let (node, request) = (NodeId::from_bytes([9; 32]), RequestId::from_bytes([9; 16]));
            let mut record = AuditRecord::new(AuditKind::QuorumPartial, outcome, at(minute), node, request);
            record.tenant = Some(wanted.client.tenant);
            record.keyring = Some(wanted.client.keyring);
            record.client = Some(wanted.client.name.clone());
            record.items = Some(wanted.items);
            record
        };
        let mut rates = ClientRates::default();
        for record in [record(0, Outcome::Allowed), record(70, Outcome::Allowed), record(71, Outcome::Refused)] {
            rates.load_record(&record, at(72));
        }
        assert!(is_counted(&mut rates, &wanted, 72));
        assert!(!is_counted(&mut rates, &wanted, 72));
    }
}

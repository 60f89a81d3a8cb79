//! Counts the requests for a tenant's keys in each hour of the last day.
//!
//! A count continues where the previous one for the same readers ended, so a page that reloads itself reads each record
//! once. The counts of several nodes can be added, although each custodian records the same request,
//! and an agent repeats its request at several nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use keymesh_advisor::requests::wait_of;
use keymesh_wire::api::AuditQuery;
use keymesh_wire::audit::{AuditKind, AuditRecord, Outcome};
use keymesh_wire::body::Scope;
use keymesh_wire::codec;
use keymesh_wire::ids::TenantId;
use keymesh_wire::time::WallTime;
use serde::{Deserialize, Serialize};

use super::Readable;
use super::newest::{KINDS, MAX_LINES, MAX_TIME, is_request, number_of, requests_query};
use crate::disk::audit_log::index::Index;

/// The length of an hour in milliseconds.
pub(crate) const HOUR: u64 = 3_600_000;
/// The number of hours that are counted, including the current one.
pub(crate) const HOURS: u64 = 24;
/// Number of requests that a tally tells apart. It estimates larger numbers, usually within 10 %.
const SAMPLES: usize = 256;
/// An odd factor that spreads consecutive numbers evenly.
const SPREAD: u64 = 0x9e37_79b9_7f4a_7c15;
/// Maximum number of counts that are kept.
const MAX_COUNTERS: usize = 256;

/// A number of requests.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tally {
    /// The records of lessees of earlier versions, which send no samples of them.
    alone: u64,
    /// The other records, of which several can belong to one request.
    shared: u64,
    /// The smallest numbers of these requests. The numbers are random, so the largest one here shows how many there are.
    samples: BTreeSet<u32>,
}

impl Tally {
    /// Adds the requests of another tally. Those that are in both count once.
    pub fn add(&mut self, other: &Self) {
        self.alone = self.alone.saturating_add(other.alone);
        self.shared = self.shared.saturating_add(other.shared);
        other.samples.iter().take(SAMPLES).for_each(|sample| self.sample(*sample));
    }

    /// Returns the number of requests.
    pub(crate) fn total(&self) -> u64 {
        let shared = match self.samples.last().filter(|_| self.is_estimate()) {
            Some(largest) => ((SAMPLES as u64 - 1) << 32) / u64::from(*largest).max(1),
            None => self.samples.len() as u64,
        };
        // Agents choose the numbers of their requests.
        self.alone.saturating_add(shared.min(self.shared))
    }

    pub(crate) fn is_estimate(&self) -> bool {
        self.samples.len() >= SAMPLES
    }

    fn count(&mut self, record: &AuditRecord) {
        // A client of lessees may count its ids up. Other samples have to equal those of earlier versions, or of custodians.
        let may_count_up = record.kind == AuditKind::Release && wait_of(record).is_none();
        let number = number_of(record).wrapping_mul(if may_count_up { SPREAD } else { 1 });
        self.shared += 1;
        self.sample((number >> 32) as u32);
    }

    fn sample(&mut self, sample: u32) {
        if self.samples.insert(sample) && self.samples.len() > SAMPLES {
            self.samples.pop_last();
        }
    }
}

/// The requests of one hour.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hour {
    pub allowed: Tally,
    pub refused: Tally,
}

/// The requests of the last day.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Day {
    /// The hours with requests, by their number since 1970.
    pub hours: BTreeMap<u64, Hour>,
    /// True if records are missing, because the count has not reached the end of the log, or the log is damaged.
    pub is_partial: bool,
}

impl Day {
    /// Returns the number of the first hour of the day that ends now.
    pub(crate) fn first_hour(now: WallTime) -> u64 {
        (now.0 / HOUR + 1).saturating_sub(HOURS)
    }

    /// Adds the counts of another node.
    pub fn add(&mut self, other: &Self) {
        self.is_partial |= other.is_partial;
        for (number, hour) in &other.hours {
            let sum = self.hours.entry(*number).or_default();
            sum.allowed.add(&hour.allowed);
            sum.refused.add(&hour.refused);
        }
    }
}

#[derive(Debug, Default)]
struct Counter {
    day: Day,
    /// The last record that was examined.
    after: u64,
    used: WallTime,
}

/// The counts so far, by tenant and by the scopes that their readers see.
#[derive(Debug, Default)]
pub(crate) struct DayCounters(Mutex<BTreeMap<(TenantId, BTreeSet<Scope>), Counter>>);

impl DayCounters {
    /// Counts the requests that were recorded since the last call, for a limited time, and returns the whole day.
    pub fn count(&self, index: &mut Index, tenant: TenantId, readable: &Readable, now: WallTime) -> Day {
        let mut counters = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if counters.len() > MAX_COUNTERS {
            let oldest = counters.values().map(|counter| counter.used).min();
            counters.retain(|_, counter| Some(counter.used) != oldest);
        }
        let Counter { day, after, used } = counters.entry((tenant, readable.scopes())).or_default();
        let (updated, first) = (index.update(false), Day::first_hour(now));
        let query = AuditQuery { after: Some(*after), since: Some(WallTime(first * HOUR)), ..AuditQuery::default() };
        let (started, mut examined, mut is_late) = (Instant::now(), 0, false);
        let found = index.find(&requests_query(tenant, &KINDS, &query, readable), |stored| {
            if let Ok(record) = codec::decode::<AuditRecord>(&stored.payload, AuditRecord::LIMIT)
                && (first..=first + HOURS).contains(&(record.time.0 / HOUR))
                && is_request(&record, tenant, readable)
            {
                let Hour { allowed, refused } = day.hours.entry(record.time.0 / HOUR).or_default();
                if record.outcome == Outcome::Allowed { allowed } else { refused }.count(&record);
            }
            (*after, examined) = (stored.seq, examined + 1);
            is_late = examined > MAX_LINES && started.elapsed() > MAX_TIME;
            if is_late { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        if found.is_err() {
            index.require_full_read();
        }
        day.hours.retain(|hour, _| *hour >= first);
        (day.is_partial, *used) = (is_late || updated.and(found).is_err(), now);
        day.clone()
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::ids::{KeyId, NodeId, RequestId};
    use keymesh_wire::reason::Reason;
    use sha2::{Digest as _, Sha256};

    use super::*;

    fn tally(kind: AuditKind, requests: std::ops::Range<u32>) -> Tally {
        let mut tally = Tally::default();
        for number in requests {
            let id = RequestId::from_bytes(*Sha256::digest(number.to_be_bytes()).first_chunk().expect("16 bytes"));
            tally.count(&AuditRecord::new(kind, Outcome::Allowed, WallTime(0), NodeId::from_bytes([1; 32]), id));
        }
        tally
    }

    #[test]
    fn a_request_that_several_nodes_recorded_counts_once() {
        let mut sum = tally(AuditKind::QuorumPartial, 0..100);
        sum.add(&tally(AuditKind::QuorumPartial, 50..150));
        sum.add(&tally(AuditKind::Release, 200..210));
        sum.add(&tally(AuditKind::Release, 200..210));
        sum.add(&Tally { alone: 1000, ..Tally::default() });
        assert_eq!((sum.total(), sum.is_estimate()), (1160, false));
        let mut many = tally(AuditKind::QuorumPartial, 0..8000);
        many.add(&tally(AuditKind::QuorumPartial, 2000..10_000));
        assert!(many.is_estimate() && (8000..12_000).contains(&many.total()), "{}", many.total());
    }

    #[test]
    fn a_machine_that_waits_for_an_approval_counts_once() {
        let (mut tally, node) = (Tally::default(), NodeId::from_bytes([1; 32]));
        for number in 0..100_u8 {
            let (time, mut id) = (WallTime(u64::from(number) * 1000), [0; 16]);
            id[0] = number;
            let mut record =
                AuditRecord::new(AuditKind::Release, Outcome::Refused, time, node, RequestId::from_bytes(id));
            (record.asker, record.key) = (Some(node), Some(KeyId::from_bytes([2; 32])));
            record.refuse(Reason::AwaitsApproval, "0 of 1 approvals");
            tally.count(&record);
        }
        assert_eq!(tally.total(), 1);
    }
}

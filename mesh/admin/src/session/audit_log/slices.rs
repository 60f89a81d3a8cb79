//! Reads a long period in slices of time, so that its records need not fit into memory together.
//!
//! Clocks can jump, so a log is not sorted by time. Each slice is therefore a separate query for all records in its period.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use keymesh_wire::api::AuditQuery;
use keymesh_wire::ids::MeshId;
use keymesh_wire::sign::Signer;
use keymesh_wire::time::{Millis, WallTime};

use super::{Gathered, MAX_RECORDS, gather_up_to, too_many};
use crate::error::AdminError;
use crate::session::env::{Door, Env};
use crate::text::time::moment;

/// Maximum number of records of one node in a slice. It is less than a page, so that a slice needs one request.
const SLICE_RECORDS: usize = 4_000;
/// A slice is at most this many times as long as the previous one.
const MAX_GROWTH: u64 = 4;
/// Number of consecutive slices without an answer after which a node is no longer asked. Each of them can cost a time-out.
const MAX_FAILURES: usize = 2;
/// Time between two lines about the progress.
const PROGRESS_INTERVAL: Millis = Millis::seconds(3);

/// A reader of consecutive slices.
pub(crate) struct Slices<'s> {
    env: &'s Env,
    reader: (MeshId, &'s dyn Signer),
    doors: &'s [Door],
    /// The length with which the next slice will probably fit.
    length: Cell<Option<Millis>>,
    shown: Cell<WallTime>,
    failures: RefCell<Failures>,
}

/// The nodes that did not answer for the last slice, by name, with the number of such slices and their last error.
#[derive(Default)]
struct Failures(BTreeMap<String, (usize, String)>);

impl Failures {
    fn has_given_up(&self, name: &str) -> bool {
        self.0.get(name).is_some_and(|(slices, _)| *slices >= MAX_FAILURES)
    }

    /// Counts the nodes that were silent for a slice. Returns them, and those that were not asked.
    fn count(&mut self, silent: BTreeMap<String, String>) -> BTreeMap<String, String> {
        self.0.retain(|name, (slices, _)| *slices >= MAX_FAILURES || silent.contains_key(name));
        for (name, error) in silent {
            let known = self.0.entry(name).or_default();
            *known = (known.0 + 1, error);
        }
        self.0.iter().map(|(name, (_, error))| (name.clone(), error.clone())).collect()
    }
}

impl<'s> Slices<'s> {
    pub fn new(env: &'s Env, reader: (MeshId, &'s dyn Signer), doors: &'s [Door]) -> Self {
        Self { env, reader, doors, length: Cell::new(None), shown: Cell::new(env.now()), failures: RefCell::default() }
    }

    /// Like [`gather`](super::gather), but reads only the start of a period with many records, up to [`Gathered::ends_early`].
    ///
    /// # Errors
    /// As `gather`; for too many records only if they have the same time.
    pub fn first(&self, asked: &AuditQuery) -> Result<Gathered, AdminError> {
        let (since, now) = (asked.since.unwrap_or_default(), self.env.now());
        let guess = self.length.get().map(|length| since.plus(length)).filter(|end| *end < asked.until.unwrap_or(now));
        let mut part = AuditQuery { until: guess.or(asked.until), ..asked.clone() };
        let (mut most, limit) = (SLICE_RECORDS, MAX_RECORDS / self.doors.len().max(1));
        let mut failures = self.failures.borrow_mut();
        let doors = Vec::from_iter(self.doors.iter().filter(|door| !failures.has_given_up(&door.name)).cloned());
        let gathered = loop {
            match gather_up_to(self.env, self.reader, &doors, &part, most)? {
                Ok(gathered) => break gathered,
                Err(cut) if cut > since => part.until = Some(cut),
                // A log whose clock went back can have its earliest records here.
                Err(_) if most < limit => most = limit,
                Err(_) => return Err(too_many(most)),
            }
        };
        let ends_early = part.until.filter(|_| part.until != asked.until);
        self.length.set(ends_early.map(|end| next_length(since, end, &gathered)));
        if let Some(end) = ends_early.filter(|_| now.distance(self.shown.get()) >= PROGRESS_INTERVAL) {
            self.env.waiting(&format!("read the audit logs up to {}", moment(end)));
            self.shown.set(now);
        }
        Ok(Gathered { ends_early, silent: failures.count(gathered.silent), ..gathered })
    }
}

/// Returns the length of a slice that is four fifths full if records continue at the rate of this one.
fn next_length(since: WallTime, end: WallTime, gathered: &Gathered) -> Millis {
    let first = gathered.nodes.iter().flat_map(|pages| &pages.records).map(|entry| entry.record.time).min();
    // A period can start long before its first record.
    let length = end.distance(first.filter(|_| gathered.longest > SLICE_RECORDS / 2).unwrap_or(since)).0.max(1);
    let fitting = length.saturating_mul(SLICE_RECORDS as u64 * 4 / 5) / gathered.longest.max(1) as u64;
    Millis(fitting.clamp(1, length.saturating_mul(MAX_GROWTH)))
}

#[cfg(test)]
mod tests {
    use keymesh_wire::api::AuditEntry;
    use keymesh_wire::audit::{AuditKind, AuditRecord, Outcome};
    use keymesh_wire::ids::{NodeId, RequestId};

    use super::super::Pages;
    use super::*;

    #[test]
    fn a_node_that_keeps_failing_is_reported_but_no_longer_asked() {
        let mut failures = Failures::default();
        let mut slice = |silent: &[&str]| {
            let reported = failures.count(silent.iter().map(|name| ((*name).to_owned(), String::new())).collect());
            (reported.into_keys().collect::<String>(), ["a", "b"].map(|name| failures.has_given_up(name)))
        };
        assert_eq!(slice(&["a", "b"]), ("ab".to_owned(), [false, false]));
        assert_eq!(slice(&["a"]), ("a".to_owned(), [true, false]));
        assert_eq!(slice(&["b"]), ("ab".to_owned(), [true, false]));
    }

    #[test]
    fn the_next_slice_fits_the_rate_of_the_last_one() {
        let (node, request) = (NodeId::from_bytes([1; 32]), RequestId::from_bytes([1; 16]));
        let record = AuditRecord::new(AuditKind::Release, Outcome::Allowed, WallTime(9_000), node, request);
        let pages = || vec![Pages::of(node, vec![AuditEntry { sequence: 1, record: record.clone() }])];
        let next =
            |longest| next_length(WallTime(0), WallTime(10_000), &Gathered { longest, ..Gathered::of(pages()) }).0;
        assert_eq!([0, SLICE_RECORDS * 2 / 5, SLICE_RECORDS].map(next), [40_000, 20_000, 800]);
    }
}

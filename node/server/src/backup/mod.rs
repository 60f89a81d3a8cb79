//! Continuous backups: the node appends everything that it stores to directories and buckets.
//!
//! The core puts the ids of new statements and ciphertexts into a queue for each destination. A task for each destination reads
//! them from disk, seals them into segments (`run`), and stores these (`writer`, [`bucket`]).
//!
//! Guarantees: only new key slots can wait for a destination, and each needs a bounded amount of memory. A run claims a time as its reach
//! only if it has everything from before. So a restart or a full queue begins a new run, which repeats all data.

pub mod bucket;
mod confirmations;
mod credentials;
mod directory_listing;
mod error;
mod http;
pub mod location;
mod queue;
mod run;
mod sharing;
mod writer;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use keymesh_advisor::conditions::BackupProgress;
use keymesh_entries::status::BackupSettings;
use keymesh_wire::ids::{BlobHash, KeyId, VersionId};
use keymesh_wire::time::{Millis, WallTime};

use self::confirmations::Confirmations;
use self::error::BucketError;
use self::location::Location;
pub(crate) use self::queue::Item;
use self::queue::Queue;
pub(crate) use self::run::NodeData;
pub(crate) use self::writer::{AuditLog, Writer};
use crate::clock;
use crate::config::Backup;

/// Time for which writes may fail without a report.
const SHORT_OUTAGE: Duration = Duration::from_secs(20);

/// The state that a node shares with the writers of its backups.
#[derive(Debug, Default)]
pub struct Backups {
    destinations: Vec<Arc<Destination>>,
    pub(crate) settings: BackupSettings,
}

impl Backups {
    pub fn new(destinations: usize) -> Self {
        Self { destinations: (0..destinations).map(|_| Arc::default()).collect(), settings: BackupSettings::default() }
    }

    pub(crate) fn of(section: &Backup) -> Self {
        let mut backups = Self::new(section.destinations.len());
        let text =
            |place: &Location| if place.bucket.is_some() { place.to_string() } else { place.describe(&section.folder) };
        backups.settings.destinations = section.destinations.iter().map(text).collect();
        backups.settings.to =
            section.to.iter().filter_map(|card| Some(card.file_name()?.display().to_string())).collect();
        backups
    }

    /// Queues objects that are durable. Call this before any client learns of them.
    pub(crate) fn note(&self, items: &[Item]) {
        self.destinations.iter().for_each(|destination| destination.queue.extend(items));
    }

    /// Returns the progress at each destination. `uptime` is the time since the node's start.
    pub fn progress(&self, uptime: Millis) -> Vec<BackupProgress> {
        let of = |destination: &Arc<Destination>| {
            let Outcome { reach, failing_since, error, credentials_end, .. } = destination.outcome().clone();
            let lag = reach.map_or(uptime, |reach| Millis(clock::wall().0.saturating_sub(reach.0)));
            let is_failing = failing_since.is_some_and(|since| since.elapsed() > SHORT_OUTAGE);
            let mut progress = BackupProgress::new(reach, lag, is_failing);
            progress.failure = error.filter(|_| is_failing).map(|error| error.failure);
            progress.credentials_end = credentials_end;
            progress.recipients.clone_from(&destination.confirmations().recipients);
            progress
        };
        self.destinations.iter().map(of).collect()
    }

    /// Returns true if a destination has this recipient, or may have it: a writer first has to read its cards.
    pub(crate) fn writes_to(&self, recipient: &BlobHash) -> bool {
        self.destinations.iter().any(|destination| destination.confirmations().may_have(recipient))
    }

    /// Returns true if a destination with this recipient has everything that the node had stored at the first call for a version.
    /// `opens_without` returns true if the version can be recovered without the ciphertexts that a destination has skipped.
    pub(crate) fn confirms(
        &self,
        recipient: &BlobHash,
        version: (KeyId, VersionId),
        opens_without: impl Fn(&BTreeSet<BlobHash>) -> bool,
    ) -> bool {
        let confirming = self.destinations.iter().filter(|destination| {
            let position = destination.queue.position();
            let Outcome { reach, stored, skipped, .. } = destination.outcome().clone();
            let needed = destination.confirmations().needed_position(recipient, version, position);
            needed.is_some_and(|needed| reach.is_some() && stored >= needed) && opens_without(&skipped)
        });
        // Each destination has to note the call.
        confirming.count() > 0
    }

    /// Returns the time up to which at least one destination has everything.
    pub(crate) fn reach(&self) -> Option<WallTime> {
        self.destinations.iter().filter_map(|destination| destination.outcome().reach).max()
    }
}

#[derive(Debug, Default)]
struct Destination {
    queue: Queue,
    outcome: Mutex<Outcome>,
    confirmations: Mutex<Confirmations>,
}

impl Destination {
    fn confirmations(&self) -> MutexGuard<'_, Confirmations> {
        self.confirmations.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn outcome(&self) -> MutexGuard<'_, Outcome> {
        self.outcome.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The result of the writes so far.
#[derive(Debug, Clone, Default)]
struct Outcome {
    /// The reach of the last segment that had one and was acknowledged.
    reach: Option<WallTime>,
    /// The position of the queue up to which that segment completes the run.
    stored: u64,
    /// The ciphertexts that the run lacks up to that segment.
    skipped: Arc<BTreeSet<BlobHash>>,
    failing_since: Option<Instant>,
    /// The last error, even if later writes have succeeded.
    error: Option<BucketError>,
    /// The end of the credentials, if it is near.
    credentials_end: Option<WallTime>,
}

#[cfg(test)]
mod tests;

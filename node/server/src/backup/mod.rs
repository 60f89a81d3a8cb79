//! Continuous backups: the node appends everything that it stores to directories and buckets.
//!
//! The core puts the ids of new statements and ciphertexts into a queue for each destination. A task for each destination reads
//! them from disk, seals them into segments (`run`), and stores these (`writer`, [`bucket`]).
//!
//! Guarantees: only new uses of keys can wait for a destination, and each needs a bounded amount of memory. A run claims a time as its reach
//! only if it has everything from before. So a restart or a full queue begins a new run, which repeats all data.

pub mod bucket;
mod confirmed;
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
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use keymesh_advisor::conditions::BackupProgress;
use keymesh_entries::status::BackupSettings;
use keymesh_wire::ids::BlobHash;
use keymesh_wire::time::{Millis, WallTime};
use tokio::sync::{Notify, watch};

pub(crate) use self::confirmed::ConfirmedVersions;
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
    pub(crate) confirmed: ConfirmedVersions,
    /// Wakes the task that confirms versions.
    pub(crate) is_awaited: Notify,
    /// Changes with the outcome of any destination.
    outcomes: watch::Sender<()>,
}

/// The position of each destination's queue at some time.
#[derive(Debug)]
pub(crate) struct Positions(Vec<u64>);

/// The state of a node's best destination for one recipient.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Readiness {
    /// No destination has the recipient.
    Lacking,
    Failing,
    /// The base is not complete yet.
    Starting,
    Working,
}

impl Backups {
    pub fn new(destinations: usize) -> Self {
        let outcomes = watch::Sender::default();
        let destination = |_| Arc::new(Destination { outcomes: outcomes.clone(), ..Destination::default() });
        Self { destinations: (0..destinations).map(destination).collect(), outcomes, ..Self::default() }
    }

    pub(crate) fn of(section: &Backup, data: &Path) -> Self {
        let mut backups = Self { confirmed: ConfirmedVersions::open(data), ..Self::new(section.destinations.len()) };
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
            let Outcome { reach, failing_since, error, credentials_end, recipients, .. } =
                destination.outcome().clone();
            let lag = reach.map_or(uptime, |reach| Millis(clock::wall().0.saturating_sub(reach.0)));
            let is_failing = failing_since.is_some_and(|since| since.elapsed() > SHORT_OUTAGE);
            let mut progress = BackupProgress::new(reach, lag, is_failing);
            progress.failure = error.filter(|_| is_failing).map(|error| error.failure);
            progress.credentials_end = credentials_end;
            progress.recipients = recipients;
            progress
        };
        self.destinations.iter().map(of).collect()
    }

    pub(crate) fn readiness(&self, recipient: &BlobHash) -> Readiness {
        let of = |destination: &Arc<Destination>| match &*destination.outcome() {
            Outcome { recipients: Some(all), .. } if !all.contains(recipient) => Readiness::Lacking,
            Outcome { failing_since: Some(_), .. } => Readiness::Failing,
            Outcome { reach: None, .. } => Readiness::Starting,
            Outcome { .. } => Readiness::Working,
        };
        self.destinations.iter().map(of).max().unwrap_or(Readiness::Lacking)
    }

    /// Returns the positions that cover every view which was published before this call.
    pub(crate) fn positions(&self) -> Positions {
        Positions(self.destinations.iter().map(|destination| destination.queue.position()).collect())
    }

    /// Lets the writers store everything up to now without their usual pause.
    pub(crate) fn hurry(&self) {
        for destination in &self.destinations {
            destination.awaited.fetch_max(destination.queue.position(), Ordering::SeqCst);
            destination.wake.notify_one();
        }
        self.is_awaited.notify_one();
    }

    /// Returns a receiver that notices each acknowledged segment and each failure.
    pub(crate) fn outcomes(&self) -> watch::Receiver<()> {
        self.outcomes.subscribe()
    }

    /// Returns the ciphertexts that it has skipped, for each destination with this recipient that has reached its position.
    pub(crate) fn reached(&self, positions: &Positions, recipient: &BlobHash) -> Vec<Arc<BTreeSet<BlobHash>>> {
        let skipped = |(destination, needed): (&Arc<Destination>, &u64)| {
            let Outcome { recipients, reach, stored, skipped, .. } = &*destination.outcome();
            (recipients.as_ref()?.contains(recipient) && reach.is_some() && stored >= needed).then(|| skipped.clone())
        };
        self.destinations.iter().zip(&positions.0).filter_map(skipped).collect()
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
    outcomes: watch::Sender<()>,
    /// The position of the queue that a client waits for.
    awaited: AtomicU64,
    wake: Notify,
}

impl Destination {
    fn outcome(&self) -> MutexGuard<'_, Outcome> {
        self.outcome.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The result of the writes so far.
#[derive(Debug, Clone, Default)]
struct Outcome {
    /// The recipients of the present run; `None` until the writer has tried to read their cards.
    recipients: Option<BTreeSet<BlobHash>>,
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

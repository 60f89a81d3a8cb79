//! The task that writes to one destination.

use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use keymesh_advisor::conditions::FailureCause;
use keymesh_client::holder::HolderCard;
use keymesh_client::system::randomness;
use keymesh_wire::backup::PART_BYTES;
use keymesh_wire::backup::segment::{Entry, RunWriter, SealedSegment, Series};
use keymesh_wire::body::BackupRequirement;
use keymesh_wire::carried::CarriedText;
use keymesh_wire::ids::{BlobHash, MeshId};
use keymesh_wire::sealing::SealingPublic;
use keymesh_wire::sealing::hybrid::HybridPublic;
use keymesh_wire::sign::Identity;
use tokio::time::{Instant, sleep, timeout};

use super::bucket::{Bucket, BucketError, Retries};
use super::location::Location;
use super::run::{Base, Content, Interruption, NodeData};
use super::{Backups, Destination};
use crate::clock;
use crate::config::{Backup, Config};
use crate::forward::progress::Progress;

/// Minimum time between two segments with changes, unless a client waits, because providers charge for each object.
const CHANGES_INTERVAL: Duration = Duration::from_secs(2);
/// Time after which an idle node writes an empty segment, which shows that nothing is missing.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
/// Time between two segments with audit records, so that each record arrives within a minute.
const AUDIT_INTERVAL: Duration = Duration::from_secs(55);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Number of segments after which a new run begins, so that the old one can be pruned.
const RUN_SEGMENTS: u64 = 10_000;
/// Number of audit records that are read at once.
const AUDIT_PAGE: usize = 1024;
/// Pause after the first failure. It doubles with each further one, up to [`MAX_RETRY_DELAY`].
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(500);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(15);
/// Pause after the store could not be listed, because each attempt writes a part of a base again.
const DISK_RETRY_DELAY: Duration = Duration::from_secs(300);
/// Maximum size of a holder's card.
const CARD_BYTES: usize = 64 * 1024;

/// The source of audit records.
pub trait AuditLog: Sync {
    /// Returns the number of the newest durable record.
    fn head(&self) -> u64;

    /// Returns at most `most` records after a number, with their numbers, oldest first.
    fn entries(&self, after: u64, most: usize) -> impl Future<Output = Vec<(u64, Entry)>> + Send;
}

/// Writes a node's data to one destination.
#[derive(Debug)]
pub struct Writer {
    target: Arc<Target>,
    /// Absent after a failure and near the end of the credentials, so that the next attempt reads them again.
    bucket: Option<Bucket>,
    /// The names of the first and the last object since the present run began.
    ends: Option<[String; 2]>,
    retry_delay: Duration,
}

/// The parts of a writer that blocking tasks need.
#[derive(Debug)]
struct Target {
    location: Location,
    settings: Backup,
    destination: Arc<Destination>,
    data: NodeData,
    mesh: MeshId,
    identity: Arc<Identity>,
    /// The file with the number of the last audit record that the destination has.
    audit_progress: PathBuf,
}

/// A run of statements and ciphertexts.
#[derive(Debug)]
struct StateRun {
    segments: RunWriter,
    base: Base,
    /// The list of the node's destinations, until it is stored.
    destinations: Option<SealedSegment>,
}

impl Writer {
    /// Returns a writer for each destination in the configuration.
    pub fn all(config: &Config, backups: &Backups, data: &NodeData, identity: &Arc<Identity>) -> Vec<Self> {
        let writer = |(location, destination): (&Location, &Arc<Destination>)| {
            let name = format!("backup-{}.sent", BlobHash::of(location.key().as_bytes()).short());
            let target = Target {
                location: location.clone(),
                settings: config.backup.clone(),
                destination: destination.clone(),
                data: data.clone(),
                mesh: config.mesh,
                identity: identity.clone(),
                audit_progress: config.data_dir.join(name),
            };
            Self { target: Arc::new(target), bucket: None, ends: None, retry_delay: FIRST_RETRY_DELAY }
        };
        config.backup.destinations.iter().zip(&backups.destinations).map(writer).collect()
    }

    /// Writes until the node ends.
    pub async fn run(mut self, log: impl AuditLog) {
        let head = log.head();
        let mut audit = self.blocking(move |target| Progress::open_from(target.audit_progress.clone(), head, 0)).await;
        loop {
            self.ends = None;
            match self.blocking(Target::begin).await {
                Ok((state, audit_run)) => match self.write_run(state, audit_run, (&log, &mut audit)).await {
                    Ok(()) => {}
                    Err(why @ Interruption::Overflow) => {
                        tracing::warn!(to = self.target.location.place(), "the backup begins again, because {why}");
                    }
                    Err(why @ Interruption::Vanished) => {
                        tracing::warn!(to = self.target.location.place(), "the backup begins again, because {why}");
                        (self.bucket, self.target.destination.outcome().reach, audit.1) = (None, None, 0);
                    }
                    Err(error @ Interruption::Disk(_)) => {
                        self.wait_after_failure(BucketError::new(FailureCause::Other, error)).await;
                        sleep(DISK_RETRY_DELAY).await;
                    }
                },
                Err(error) => self.wait_after_failure(error).await,
            }
        }
    }

    /// Writes one run of each series.
    async fn write_run(
        &mut self,
        mut state: StateRun,
        mut audit_run: RunWriter,
        (log, (progress, sent)): (&impl AuditLog, &mut (Progress, u64)),
    ) -> Result<(), Interruption> {
        // The time of the last segment that left nothing waiting.
        let (mut caught_up, mut audit_caught_up) = (None::<Instant>, None::<Instant>);
        let is_due = |last: Option<Instant>, interval| last.is_none_or(|last| last.elapsed() >= interval);
        // A base can have more segments than a usual run.
        let mut limit = u64::MAX;
        // The queue's position before the last segment.
        let (mut sealed, mut checked) = (0, None);
        while state.segments.count() < limit {
            let position = self.target.destination.queue.position();
            let interval = if position == sealed && self.target.destination.queue.is_idle() {
                IDLE_INTERVAL
            } else {
                CHANGES_INTERVAL
            };
            let is_awaited = self.target.destination.awaited.load(Ordering::SeqCst) > sealed;
            if is_awaited || is_due(caught_up, interval) {
                let started = Instant::now();
                let (segment, content);
                (state, segment, content) = self.blocking(move |target| target.next_segment(state)).await?;
                self.store(&segment).await?;
                if let Some(list) = state.destinations.take() {
                    self.store(&list).await?;
                }
                (caught_up, sealed) = (content.is_all.then_some(started), position);
                if content.is_all {
                    limit = limit.min(state.segments.count() + RUN_SEGMENTS);
                }
                if content.reach.is_some() {
                    let mut outcome = self.target.destination.outcome();
                    (outcome.reach, outcome.stored) = (content.reach, position);
                    outcome.skipped = state.base.skipped.clone();
                }
                self.target.destination.outcomes.send_replace(());
            }
            let has_base = limit < u64::MAX;
            if has_base && log.head() > *sent && is_due(audit_caught_up, AUDIT_INTERVAL) {
                let started = Instant::now();
                let (entries, last, is_all) = audit_entries(log, *sent).await;
                if !entries.is_empty() {
                    self.store(&audit_run.seal(&entries, None, &self.target.identity, &mut randomness())).await?;
                    *sent = last;
                    progress.save(last).await;
                }
                audit_caught_up = is_all.then_some(started);
            } else if is_due(checked, CHANGES_INTERVAL) {
                // An idle node also confirms versions.
                self.ensure_intact().await?;
                checked = Some(Instant::now());
            } else if caught_up.is_some() {
                let _ = timeout(POLL_INTERVAL, self.target.destination.wake.notified()).await;
            }
        }
        Ok(())
    }

    /// Returns an error if a directory was deleted, unmounted or rolled back. Later segments would be useless there.
    async fn ensure_intact(&self) -> Result<(), Interruption> {
        let Some(ends) = self.ends.clone() else { return Ok(()) };
        match self.blocking(move |target| ends.iter().any(|name| target.has_lost(name))).await {
            true => Err(Interruption::Vanished),
            false => Ok(()),
        }
    }

    /// Stores a segment, and retries without a time limit.
    async fn store(&mut self, segment: &SealedSegment) -> Result<(), Interruption> {
        loop {
            self.ensure_intact().await?;
            match self.try_to_store(segment).await {
                Ok(()) => break,
                Err(error) => self.wait_after_failure(error).await,
            }
        }
        self.retry_delay = FIRST_RETRY_DELAY;
        if self.target.destination.outcome().failing_since.take().is_some() {
            tracing::info!(to = self.target.location.place(), "the backup is written again");
        }
        Ok(())
    }

    async fn try_to_store(&mut self, segment: &SealedSegment) -> Result<(), BucketError> {
        let open = |target: &Target| Bucket::open(&target.location, &target.settings.folder, Retries::None);
        let bucket = match self.bucket.take() {
            Some(bucket) => bucket,
            None => self.blocking(open).await?,
        };
        let end = bucket.near_end();
        self.target.destination.outcome().credentials_end = end;
        let name = segment.new_name(&mut randomness());
        bucket.create(&name, segment.bytes().to_vec()).await?;
        self.bucket = end.is_none().then_some(bucket);
        self.ends = Some([self.ends.take().map_or_else(|| name.clone(), |[first, _]| first), name]);
        Ok(())
    }

    async fn wait_after_failure(&mut self, error: BucketError) {
        let earlier = self.target.destination.outcome().error.replace(error.clone());
        if self.retry_delay == FIRST_RETRY_DELAY || earlier.is_none_or(|earlier| !error.repeats(&earlier)) {
            let to = self.target.location.place();
            tracing::warn!(to, %error, "cannot write the backup; retrying, and releases continue");
        }
        self.target.destination.outcome().failing_since.get_or_insert_with(std::time::Instant::now);
        self.target.destination.outcomes.send_replace(());
        sleep(self.retry_delay).await;
        self.retry_delay = (self.retry_delay * 2).min(MAX_RETRY_DELAY);
    }

    async fn blocking<T: Send + 'static>(&self, work: impl FnOnce(&Target) -> T + Send + 'static) -> T {
        let target = self.target.clone();
        match tokio::task::spawn_blocking(move || work(&target)).await.map_err(|error| error.try_into_panic()) {
            Ok(result) => result,
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            // The runtime is shutting down.
            Err(Err(_)) => std::future::pending().await,
        }
    }
}

impl Target {
    /// Begins a run of each series, for the recipients whose cards are on disk now.
    fn begin(&self) -> Result<(StateRun, RunWriter), BucketError> {
        let cards = self.settings.to.iter().map(|card| recipient(&self.settings.folder.join(card)));
        let recipients: Result<Vec<_>, _> = cards.collect();
        let hashes =
            recipients.iter().flatten().map(|(_, sealing, hybrid)| BackupRequirement::recipient((sealing, hybrid)));
        let hashes = Some(hashes.collect());
        let mut outcome = self.destination.outcome();
        if outcome.recipients != hashes {
            // The earlier runs were for others.
            (outcome.reach, outcome.recipients) = (None, hashes);
        }
        drop(outcome);
        let recipients = recipients.map_err(|why| BucketError::new(FailureCause::UnreadableFile, why))?;
        let run = |series| {
            RunWriter::new(
                (self.mesh, self.identity.principal()),
                series,
                recipients.clone(),
                clock::wall(),
                &mut randomness(),
            )
        };
        let base = Base::begin(&self.data, &self.destination.queue)
            .map_err(|error| BucketError::new(FailureCause::Other, error))?;
        let others = self.settings.destinations.iter().filter(|other| **other != self.location);
        let places = [&self.location]
            .into_iter()
            .chain(others)
            .map(|one| Entry::Destination(one.describe(&self.settings.folder)));
        let list = run(Series::Destinations).seal(&Vec::from_iter(places), None, &self.identity, &mut randomness());
        Ok((StateRun { segments: run(Series::State), base, destinations: Some(list) }, run(Series::Audit)))
    }

    /// Returns true if the destination is a directory without this object. A node may not read a bucket.
    fn has_lost(&self, name: &str) -> bool {
        let is_absent =
            |error: io::Error| matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory);
        self.location.bucket.is_none()
            && self.settings.folder.join(self.location.place()).join(name).metadata().is_err_and(is_absent)
    }

    /// Seals the next segment, and returns it with its content.
    fn next_segment(&self, mut run: StateRun) -> Result<(StateRun, SealedSegment, Content), Interruption> {
        let content = run.base.next_content(&self.data, &self.destination.queue, clock::wall())?;
        let segment = run.segments.seal(&content.entries, content.reach, &self.identity, &mut randomness());
        Ok((run, segment, content))
    }
}

/// Reads a holder's card.
fn recipient(path: &Path) -> Result<(String, SealingPublic, HybridPublic), String> {
    let wrong = |why: &dyn Display| format!("{} is not a holder's card (NAME.holder): {why}", path.display());
    let text = CarriedText::read(path, CARD_BYTES).map_err(|error| error.to_string())?;
    let card: HolderCard = text.json().map_err(|damage| wrong(&damage))?;
    let hybrid = card.hybrid.ok_or_else(|| {
        format!("{} is the card of an earlier version; its holder runs `keymesh holder upgrade`", path.display())
    })?;
    Ok((card.name, SealingPublic::from_bytes(card.sealing).map_err(|error| wrong(&error))?, hybrid))
}

/// Returns the audit records after a number that fit into a segment, the number of the last one, and whether these are all.
async fn audit_entries(log: &impl AuditLog, mut after: u64) -> (Vec<Entry>, u64, bool) {
    let (mut entries, mut size, head) = (Vec::new(), 0, log.head());
    while after < head {
        let page = log.entries(after, AUDIT_PAGE).await;
        if page.is_empty() {
            // The log cannot be read, which its own checks report.
            break;
        }
        for (sequence, entry) in page {
            if size >= PART_BYTES {
                return (entries, after, false);
            }
            (after, size) = (sequence, size + entry.size());
            entries.push(entry);
        }
    }
    (entries, after, true)
}

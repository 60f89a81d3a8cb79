//! Forwards copies of audit records to collectors: a syslog server (`syslog`) or an OpenTelemetry collector
//! (`otlp`).
//!
//! Guarantees: a release never waits for a collector, and no collector waits for another. Records are read from the audit log, so
//! a collector gets those that it missed, even after a restart (`progress`). Records that it rejects or that have left the log are
//! counted, and it gets a notice of them.
//!
//! The audit log remains the authoritative record. Events contain the numbers of their records, so that gaps are
//! visible. Collectors also get the proposals, decisions and revocations in the node's documents (`changes`).

pub(crate) mod changes;
mod otlp;
mod outage;
pub(crate) mod progress;
mod sent;
mod syslog;

use std::io;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use keymesh_wire::audit::AuditRecord;
use keymesh_wire::ids::MeshId;
use tokio::sync::watch;
use tokio::time::{sleep, sleep_until, timeout};

use self::changes::{Batch, Changes, Position};
use self::outage::Outage;
use self::progress::Progress;
pub use self::syslog::send_notices;
use crate::config::Forward;
use crate::node::metrics::Metrics;
use crate::ocsf::Notice;

/// Maximum number of records that are read from the log at once.
const READ_RECORDS: usize = 1024;
/// Pause after the newest record, so that a busy node reads many at once.
const READ_PAUSE: Duration = Duration::from_millis(20);
/// Interval at which the documents are examined for changes.
const CHANGES_INTERVAL: Duration = Duration::from_secs(1);
/// Time limit for connecting, and for sending one message or request.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Pause after the first failure. It doubles with each further one, up to [`MAX_RETRY_DELAY`].
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(500);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);
/// Longest pause that a collector can request.
const MAX_REQUESTED_DELAY: Duration = Duration::from_secs(600);

/// Months as syslog and HTTP write them.
const MONTHS: [&str; 12] = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

/// Records that the collector does not have.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Dropped {
    records: u64,
    /// Further records that it may not have read.
    unsure: u64,
    first: u64,
    last: u64,
}

impl Dropped {
    /// Returns the notice for operators and the collector.
    fn describe(&self, node: &str) -> String {
        let Self { records, unsure, first, last } = self;
        let unsure = match unsure {
            0 => String::new(),
            _ => format!("; {unsure} more may be missing, because it had stopped reading"),
        };
        format!(
            "{records} audit records between number {first} and {last} were not forwarded, because the collector did \
             not accept them{unsure}; they are in the audit log of {node}"
        )
    }
}

/// Counts the records that a collector lacks, until it is notified.
#[derive(Debug)]
struct DropCounter {
    dropped: Mutex<Option<Dropped>>,
    metrics: Arc<Metrics>,
}

impl DropCounter {
    /// Adds `records` that are between the numbers `first` and `last`.
    fn add(&self, records: u64, first: u64, last: u64) {
        self.metrics.forward_dropped.fetch_add(records, Ordering::Relaxed);
        self.merge(Dropped { records, unsure: 0, first, last });
    }

    /// Adds records that were sent but possibly not read.
    fn doubt(&self, unsure: u64, first: u64, last: u64) {
        self.merge(Dropped { records: 0, unsure, first, last });
    }

    fn merge(&self, more: Dropped) {
        if more.records + more.unsure == 0 {
            return;
        }
        let mut dropped = self.dropped.lock().unwrap_or_else(PoisonError::into_inner);
        let known = dropped.get_or_insert(Dropped { records: 0, unsure: 0, ..more });
        *known = Dropped {
            records: known.records + more.records,
            unsure: known.unsure + more.unsure,
            first: known.first.min(more.first),
            last: known.last.max(more.last),
        };
    }

    fn take(&self) -> Option<Dropped> {
        self.dropped.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// The source of the records.
pub trait Log: Sync {
    /// Returns at most `most` durable records after a number, with their numbers, oldest first.
    fn read(&self, after: u64, most: usize) -> impl Future<Output = Vec<(u64, AuditRecord)>> + Send;

    /// Returns the mesh, and the changes after a position. Returns `None` while the documents cannot be read.
    fn changes(&self, after: Position) -> impl Future<Output = Option<(MeshId, Batch)>> + Send;
}

/// Wakes the forwarding to all collectors, and shows whether it works. Never waits.
#[derive(Debug)]
pub struct Forwarders {
    /// The number of the newest durable record.
    head: watch::Sender<u64>,
    outages: Vec<Arc<Outage>>,
}

impl Forwarders {
    /// Announces that a record is durable.
    pub(crate) fn announce(&self, sequence: u64) {
        if !self.outages.is_empty() {
            self.head.send_modify(|head| *head = sequence.max(*head));
        }
    }

    /// Returns true if a collector has been unavailable for longer than a restart takes.
    pub(crate) fn has_outage(&self) -> bool {
        self.outages.iter().any(|outage| outage.is_lasting(Instant::now()))
    }
}

/// An item to send.
#[derive(Debug)]
enum ForwardItem {
    /// A record with its number.
    Record(u64, AuditRecord),
    /// A notice about missing records.
    Dropped(Dropped),
    Notice(Notice),
}

impl ForwardItem {
    /// Returns the number of the record, if this is one.
    fn number(&self) -> Option<u64> {
        match self {
            Self::Record(sequence, _) => Some(*sequence),
            Self::Dropped(_) | Self::Notice(_) => None,
        }
    }
}

/// The reason why items were not accepted.
#[derive(Debug)]
enum Failure {
    /// They may be accepted later, perhaps only after this time.
    Later(io::Error, Option<Duration>),
    /// The collector rejects all of them, or this many, permanently.
    Refused(Option<u64>, String),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::Later(error, None)
    }
}

/// A connection to a collector.
#[derive(Debug)]
enum Destination {
    Syslog(syslog::Sender),
    Otlp(otlp::Sender),
}

impl Destination {
    /// Returns the maximum number of items in one message.
    fn at_once(&self) -> usize {
        match self {
            Self::Syslog(_) => 1,
            Self::Otlp(_) => otlp::MAX_RECORDS,
        }
    }

    fn server(&self) -> String {
        match self {
            Self::Syslog(sender) => sender.to.to_string(),
            Self::Otlp(sender) => sender.to.to_string(),
        }
    }

    /// Returns the name of the file with its [`Progress`].
    fn file_name(&self) -> &'static str {
        match self {
            Self::Syslog(_) => "syslog.forwarded",
            Self::Otlp(_) => "otlp.forwarded",
        }
    }

    /// Returns the number of the oldest record that was sent, but has to be sent again.
    fn oldest_lost(&self) -> Option<u64> {
        match self {
            Self::Syslog(sender) => sender.oldest_lost(),
            Self::Otlp(_) => None,
        }
    }

    /// Returns true if the last messages may not have arrived, and will be sent again.
    fn has_lost(&mut self) -> bool {
        match self {
            Self::Syslog(sender) => sender.has_lost(),
            Self::Otlp(_) => false,
        }
    }

    async fn send(&mut self, parcels: &[ForwardItem]) -> Result<(), Failure> {
        match self {
            Self::Syslog(sender) => Ok(sender.send(parcels).await?),
            Self::Otlp(sender) => within(sender.send(parcels)).await,
        }
    }

    /// Returns when something has to be sent again because a connection ended. Can be cancelled.
    async fn interrupted(&mut self) {
        match self {
            Self::Syslog(sender) => sender.interrupted().await,
            // The collector's responses show which records arrived.
            Self::Otlp(_) => std::future::pending().await,
        }
    }
}

/// Fails after [`TIMEOUT`].
async fn within<T, E: From<io::Error>>(work: impl Future<Output = Result<T, E>>) -> Result<T, E> {
    timeout(TIMEOUT, work).await.unwrap_or_else(|_| Err(io::Error::from(io::ErrorKind::TimedOut).into()))
}

/// Sends the records to one collector.
#[derive(Debug)]
pub struct Forwarding {
    way: Destination,
    node: String,
    head: watch::Receiver<u64>,
    /// The number of the last record that was sent.
    sent: u64,
    progress: Progress,
    changes: Changes,
    outage: Arc<Outage>,
    losses: Arc<DropCounter>,
    metrics: Arc<Metrics>,
}

/// Prepares the forwarding to each configured collector. `node` is this node's name, and `dir` its data directory. A new collector
/// gets the records after `head`.
pub fn begin(to: &Forward, node: &str, metrics: &Arc<Metrics>, dir: &Path, head: u64) -> (Forwarders, Vec<Forwarding>) {
    let losses = || Arc::new(DropCounter { dropped: Mutex::default(), metrics: metrics.clone() });
    let syslog = to.syslog.clone().map(|to| {
        let losses = losses();
        (Destination::Syslog(syslog::Sender::new(to, node.to_owned(), losses.clone())), losses)
    });
    let otlp = to.otlp.clone().map(|to| (Destination::Otlp(otlp::Sender::new(to, node.to_owned())), losses()));
    let announced = watch::Sender::new(head);
    let forwarding = |(way, losses): (Destination, Arc<DropCounter>)| {
        let (progress, sent) = Progress::open(dir.join(way.file_name()), head);
        let (node, head, outage, metrics) = (node.to_owned(), announced.subscribe(), Arc::default(), metrics.clone());
        let changes = Changes::open(dir.join(way.file_name()).with_extension("changes"));
        Forwarding { way, node, head, sent, progress, changes, outage, losses, metrics }
    };
    let all: Vec<Forwarding> = [syslog, otlp].into_iter().flatten().map(forwarding).collect();
    (Forwarders { head: announced, outages: all.iter().map(|one| one.outage.clone()).collect() }, all)
}

impl Forwarding {
    /// Sends records until the node ends.
    pub async fn run(mut self, log: impl Log) {
        let mut changes_due = tokio::time::Instant::now();
        loop {
            if changes_due <= tokio::time::Instant::now() {
                let pause = self.send_changes(&log).await;
                changes_due = tokio::time::Instant::now() + pause;
            }
            if *self.head.borrow() > self.sent {
                self.send_new(&log).await;
            }
            if let Some(dropped) = self.losses.take() {
                tracing::warn!(to = self.way.server(), "{}", dropped.describe(&self.node));
                self.deliver(&[ForwardItem::Dropped(dropped)]).await;
            }
            let sent = self.sent;
            tokio::select! {
                biased;
                // Without a new record, only send again what may be lost. A collector may need some time to come back.
                () = self.way.interrupted() => {
                    self.wait_after_failure(FIRST_RETRY_DELAY).await;
                    self.deliver(&[]).await;
                }
                () = self.progress.due(sent) => self.save_progress().await,
                true = async { self.head.wait_for(|head| *head > sent).await.is_ok() } => {}
                () = sleep_until(changes_due) => {}
            }
        }
    }

    /// Sends the next changes, and returns the pause before the following ones.
    async fn send_changes(&mut self, log: &impl Log) -> Duration {
        // Only now does a syslog connection show whether the previous ones have arrived.
        if !self.way.has_lost() {
            self.changes.save().await;
        }
        let Some((mesh, mut batch)) = log.changes(self.changes.position.clone()).await else { return CHANGES_INTERVAL };
        let pause = if batch.has_more && batch.news.is_empty() { READ_PAUSE } else { CHANGES_INTERVAL };
        let items = Vec::from_iter(batch.news.drain(..).map(|(event, change)| {
            let tenant = (change.document != mesh.into()).then(|| change.document.into());
            ForwardItem::Notice(Notice::of_change(event, change, tenant, crate::clock::wall()))
        }));
        let is_first = self.changes.position.is_new();
        for parcels in items.chunks(self.way.at_once()) {
            self.deliver(parcels).await;
        }
        self.changes.pass(batch);
        if is_first {
            self.changes.save().await;
        }
        pause
    }

    async fn send_new(&mut self, log: &impl Log) {
        let records = log.read(self.sent, READ_RECORDS).await;
        if records.is_empty() {
            // The log cannot be read, which its own checks report.
            return self.wait_after_failure(TIMEOUT).await;
        }
        let (mut items, mut previous) = (Vec::new(), self.sent);
        for (sequence, record) in records {
            self.losses.add(sequence - previous - 1, previous + 1, sequence - 1);
            items.push(ForwardItem::Record(sequence, record));
            previous = sequence;
        }
        for parcels in items.chunks(self.way.at_once()) {
            self.deliver(parcels).await;
            self.sent = parcels.last().and_then(ForwardItem::number).unwrap_or(self.sent);
        }
        if items.len() < READ_RECORDS {
            sleep(READ_PAUSE).await;
        }
    }

    async fn save_progress(&mut self) {
        self.progress.save(self.way.oldest_lost().map_or(self.sent, |lost| lost.saturating_sub(1))).await;
    }

    async fn wait_after_failure(&mut self, pause: Duration) {
        self.outage.note_failure(Instant::now(), pause);
        self.save_progress().await;
        sleep(pause).await;
    }

    /// Sends items until the collector accepts or rejects them, however long that takes.
    async fn deliver(&mut self, parcels: &[ForwardItem]) {
        let numbers: Vec<u64> = parcels.iter().filter_map(ForwardItem::number).collect();
        let mut pause = FIRST_RETRY_DELAY;
        loop {
            let (error, wait) = match self.way.send(parcels).await {
                Ok(()) => {
                    if pause > FIRST_RETRY_DELAY {
                        tracing::info!(to = self.way.server(), "audit records are forwarded again");
                    }
                    self.metrics.forwarded.fetch_add(numbers.len() as u64, Ordering::Relaxed);
                    return;
                }
                Err(Failure::Refused(rejected, why)) => {
                    tracing::warn!(to = self.way.server(), why, "the collector rejects audit records");
                    // The notice about missing records has no number, so that its own rejection is not reported again.
                    let all = numbers.len() as u64;
                    let rejected = rejected.map_or(all, |rejected| rejected.min(all));
                    self.metrics.forwarded.fetch_add(all - rejected, Ordering::Relaxed);
                    if let (Some(first), Some(last)) = (numbers.iter().min(), numbers.iter().max()) {
                        self.losses.add(rejected, *first, *last);
                    }
                    return;
                }
                Err(Failure::Later(error, wait)) => (error, wait),
            };
            if pause == FIRST_RETRY_DELAY {
                let to = self.way.server();
                tracing::warn!(to, %error, "cannot forward audit records; retrying, and releases continue");
            }
            self.wait_after_failure(wait.map_or(pause, |wait| wait.clamp(FIRST_RETRY_DELAY, MAX_REQUESTED_DELAY)))
                .await;
            pause = (pause * 2).min(MAX_RETRY_DELAY);
        }
    }
}

#[cfg(test)]
mod tests;

//! The only way to a durable audit record, and therefore to the proof that a key may leave (I7).

use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use keymesh_mesh::release::Recorded;
use keymesh_mesh::view::View;
use keymesh_wire::audit::AuditRecord;
use keymesh_wire::error::{Code, WireError};

use super::lockouts::Lockouts;
use super::metrics::Metrics;
use crate::disk::audit_log::{Appended, AuditLog, Head, Records};
use crate::disk::error::DiskError;
use crate::disk::stopwatch::Stopwatch;
use crate::forward::Forwarders;

/// Age from which on an unfinished write means that the disk hangs. Agents wait no longer for an answer.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

fn lock(reason: &Mutex<Option<String>>) -> MutexGuard<'_, Option<String>> {
    reason.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Appends records, and knows whether that currently works.
#[derive(Debug)]
pub struct Auditor {
    log: AuditLog,
    dir: PathBuf,
    log_id: [u8; 32],
    failing: Mutex<Option<String>>,
    /// The reason why nothing may leave although records can be written.
    held: Mutex<Option<String>>,
    /// Shows the levels of the tenants. Only the record of the node's start is written without one.
    view: ArcSwapOption<View>,
    /// Measures the core's writes.
    pub store_writes: Stopwatch,
    pub forwarders: Forwarders,
    pub lockouts: Lockouts,
    metrics: Arc<Metrics>,
}

impl Auditor {
    /// Creates an auditor that writes records to `log` and tells `forwarders` of them. The log is in `dir`, and its chain starts
    /// with `log_id`.
    pub fn new(log: AuditLog, dir: PathBuf, log_id: [u8; 32], forwarders: Forwarders, metrics: Arc<Metrics>) -> Self {
        let (failing, held, view, store_writes, lockouts) = Default::default();
        Self { log, dir, log_id, failing, held, view, store_writes, forwarders, lockouts, metrics }
    }

    /// Sets the view that determines the format of each tenant's records.
    pub(crate) fn set_view(&self, view: Arc<View>) {
        self.view.store(Some(view));
    }

    fn payload(&self, record: &AuditRecord) -> Vec<u8> {
        self.view.load().as_ref().map_or_else(|| record.to_payload(), |view| view.audit_payload(record))
    }

    /// Appends `record` and waits until it is durable. Concurrent requests share the sync.
    ///
    /// # Errors
    /// [`Code::Unavailable`]. Nothing may leave in that case.
    pub async fn record(&self, record: &AuditRecord) -> Result<Recorded, WireError> {
        let written = async { Ok((self.log.append(self.payload(record)).await?, ())) };
        self.finish(record, written).await.map(|(recorded, ())| recorded)
    }

    /// Like [`Auditor::record`], for a single record. Runs `work` while another thread writes it, or after this thread
    /// has written it, and returns the result.
    ///
    /// # Errors
    /// As [`Auditor::record`].
    pub(crate) async fn record_during<T>(
        &self,
        record: &AuditRecord,
        work: impl FnOnce() -> T,
    ) -> Result<(Recorded, T), WireError> {
        let written = async {
            let pending = self.log.begin_here(self.payload(record)).await?;
            let result = work();
            Ok((pending.durable().await?, result))
        };
        self.finish(record, written).await
    }

    /// Waits for `written`, unless no record may be written now, and returns the proof for `record`.
    async fn finish<T>(
        &self,
        record: &AuditRecord,
        written: impl Future<Output = Result<(Appended, T), DiskError>>,
    ) -> Result<(Recorded, T), WireError> {
        if lock(&self.held).is_some() || self.hanging_write().is_some() {
            return Err(WireError::new(
                Code::Unavailable,
                "this node cannot write its store and audit log at the moment; ask another",
            ));
        }
        self.outcome(record, written.await).map_err(|error| {
            tracing::warn!(%error, "cannot write an audit record, so no key is released");
            WireError::new(Code::Unavailable, "this node cannot write its audit log at the moment; ask another")
        })
    }

    /// Like [`Auditor::record`], for threads outside the asynchronous runtime.
    ///
    /// # Errors
    /// [`DiskError`].
    pub(crate) fn record_blocking(&self, record: &AuditRecord) -> Result<Recorded, DiskError> {
        let appended = self.log.append_blocking(self.payload(record));
        self.outcome(record, appended.map(|appended| (appended, ()))).map(|(recorded, ())| recorded)
    }

    #[expect(clippy::disallowed_methods, reason = "the log has reported that the record is durable")]
    fn outcome<T>(
        &self,
        record: &AuditRecord,
        appended: Result<(Appended, T), DiskError>,
    ) -> Result<(Recorded, T), DiskError> {
        if let Ok((appended, _)) = &appended {
            self.forwarders.announce(appended.seq);
            self.lockouts.note(record, || self.view.load_full());
        }
        let mut failing = lock(&self.failing);
        match appended {
            Ok((appended, result)) => {
                *failing = None;
                self.metrics.audit_appends.fetch_add(1, Ordering::Relaxed);
                Ok((Recorded::durable(record, appended.seq), result))
            }
            Err(error) => {
                *failing = Some(error.to_string());
                Err(error)
            }
        }
    }

    /// Returns the newest record.
    pub fn head(&self) -> Head {
        self.log.head()
    }

    /// Returns how often the log was synced.
    pub(crate) fn syncs(&self) -> u64 {
        self.log.syncs()
    }

    /// Prevents releases and contributions for this reason, until called with `None`.
    pub(crate) fn hold(&self, why: Option<String>) {
        *lock(&self.held) = why;
    }

    /// Returns why nothing may currently leave this node, if so.
    pub(crate) fn blocking_reason(&self) -> Option<String> {
        let changed =
            self.log.changed().map(|what| DiskError::AuditChanged { path: self.dir.clone(), what }.to_string());
        let stopped = changed.or_else(|| self.log.stopped());
        let hangs = || {
            Some(format!(
                "a write to its disk has not finished for {} s; check the disk",
                self.hanging_write()?.as_secs()
            ))
        };
        stopped.or_else(|| lock(&self.held).clone()).or_else(hangs).or_else(|| lock(&self.failing).clone())
    }

    /// Returns true if the core cannot reply, because it waits for disk space or for a write that hangs.
    pub(crate) fn blocks_core(&self) -> bool {
        self.is_held() || self.store_writes.elapsed() > WRITE_TIMEOUT
    }

    /// Returns the age of the oldest unfinished write, if it is too old.
    fn hanging_write(&self) -> Option<Duration> {
        Some(self.log.writing_for().max(self.store_writes.elapsed())).filter(|age| *age > WRITE_TIMEOUT)
    }

    /// Returns true while the core waits for disk space, or for a disk that hangs.
    pub(crate) fn is_held(&self) -> bool {
        lock(&self.held).is_some() || self.store_writes.elapsed() > WRITE_TIMEOUT
    }

    /// Returns what other programs changed in the log's files since this node opened them, if anything. The log then
    /// accepts no more records.
    pub(crate) fn changed(&self) -> Option<String> {
        self.log.changed()
    }

    /// Verifies the whole log. If a record was altered, the log accepts no more records.
    pub fn verify(&self) {
        let read = Records::open(&self.dir, self.log_id, None).and_then(|mut records| records.verify());
        if let Err(error) = read
            && error.is_damage()
        {
            self.log.stop_accepting(error.to_string());
        }
    }

    /// Checks that the log's files are as this node wrote them.
    pub async fn check(&self) {
        // `changed` returns the result. The caller also has to report a disk that hangs.
        if self.hanging_write().is_none() {
            let _ = tokio::time::timeout(WRITE_TIMEOUT, self.log.check()).await;
        }
    }

    /// Returns why the log accepts no more records in this process, if it has stopped.
    pub fn stopped(&self) -> Option<String> {
        self.log.stopped()
    }

    /// Returns the directory of the log.
    pub fn dir(&self) -> &std::path::Path {
        &self.dir
    }

    /// Returns the id that starts its chain.
    pub fn log_id(&self) -> [u8; 32] {
        self.log_id
    }
}

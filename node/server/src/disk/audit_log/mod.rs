//! The audit log: append-only, preallocated, hash-chained, in its own files (I7).
//!
//! Guarantees: an append that returned is on stable storage and in the chain under its number. Overlapping appends
//! share one sync. Nothing is acknowledged on a full filesystem or after a failed write. Opening the log verifies every
//! record from the first, cuts off the unfinished write of a crash, and fails with the location of anything altered,
//! removed or reordered. [`frame`] defines the bytes, and [`reader`] how a crash is distinguished from tampering.
//!
//! Not done here: interpreting records, signing the head, and having peers witness it. Only a witnessed head exposes an
//! attacker who rewrites the whole log with a new chain; pass it as [`Options::expected`].

pub mod archived;
pub mod frame;
pub mod index;
mod medium;
pub mod reader;
mod writer;

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use keymesh_wire::ids::{MeshId, NodeId};
use sha2::{Digest, Sha256};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{mpsc, oneshot};

use self::frame::MAX_PAYLOAD;
use self::medium::Opener;
pub(crate) use self::reader::TornTail;
pub use self::reader::{Record, Records};
use self::writer::{QUIET_BATCHES, Request, Tail, Writer, WriterStatus};
use super::error::DiskError;
use super::files;
use super::lock::DirLock;
use super::presence::Present;
use super::stopwatch::Stopwatch;

/// Returns the id that starts the chain of a node's audit log. Readers of the log need it.
pub fn log_id(mesh: &MeshId, node: &NodeId) -> [u8; 32] {
    let mut hash = Sha256::new();
    hash.update(b"keymesh audit log v1");
    hash.update(mesh.as_bytes());
    hash.update(node.as_bytes());
    hash.finalize().into()
}

/// The state of the chain after a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Head {
    /// The number of the last record, zero before the first.
    pub seq: u64,
    /// The chain hash over all records up to this one.
    pub chain_hash: [u8; 32],
}

/// A record that is on stable storage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Appended {
    /// Its number, counted from one.
    pub seq: u64,
    /// The chain hash over all records up to this one.
    pub chain_hash: [u8; 32],
}

/// Options for opening a log.
#[derive(Debug, Clone)]
pub struct Options {
    /// Identifies the log's owner: 32 bytes that start the chain, such as a hash over mesh id and node id. The log of
    /// another node does not open with them.
    pub log_id: [u8; 32],
    /// Number of appends that may wait for the writer. Further callers wait for a place.
    pub queue: usize,
    /// Size in bytes at which the next file is started.
    pub file_limit: u64,
    /// Bytes reserved on the filesystem at a time, so that the file rarely has to grow.
    pub reserve: u64,
    /// A head witnessed by peers, which the log must contain.
    pub expected: Option<Head>,
}

impl Options {
    /// Returns the defaults: a queue of 1024, files of 64 MiB that grow by 4 MiB, no witnessed head.
    pub fn new(log_id: [u8; 32]) -> Self {
        Self { log_id, queue: 1024, file_limit: 64 << 20, reserve: 4 << 20, expected: None }
    }
}

/// A log that this process appends to.
#[derive(Debug)]
pub struct AuditLog {
    requests: Option<mpsc::Sender<Request>>,
    writer: Arc<Mutex<Writer>>,
    status: Arc<Mutex<WriterStatus>>,
    stopwatch: Stopwatch,
    torn: Option<TornTail>,
    thread: Option<JoinHandle<()>>,
    dir: PathBuf,
    /// Excludes a second writer, also within this process, because it would destroy the log.
    _lock: DirLock,
}

/// An append in progress.
#[derive(Debug)]
pub struct Pending {
    answer: oneshot::Receiver<Result<Appended, DiskError>>,
    dir: PathBuf,
}

impl Pending {
    /// Waits until the record is on stable storage.
    pub(crate) async fn durable(self) -> Result<Appended, DiskError> {
        self.answer.await.unwrap_or_else(|_| Err(writer_ended(self.dir)))
    }

    /// Like [`Pending::durable`], for threads. Panics inside an asynchronous runtime.
    pub fn wait(self) -> Result<Appended, DiskError> {
        self.answer.blocking_recv().unwrap_or_else(|_| Err(writer_ended(self.dir)))
    }
}

impl AuditLog {
    /// Opens the log in `dir`, creating the directory and the log if necessary, and verifies every record.
    ///
    /// Errors: [`DiskError::AuditTampered`] and [`DiskError::AuditTruncated`] leave the files untouched.
    pub fn open(dir: &Path, options: &Options) -> Result<Self, DiskError> {
        Self::open_reading(dir, options, &mut |_| {})
    }

    /// Like [`AuditLog::open`], and passes the payload of each verified record to `read`.
    pub(crate) fn open_reading(dir: &Path, options: &Options, read: &mut dyn FnMut(&[u8])) -> Result<Self, DiskError> {
        Self::open_with(dir, options, medium::real(), read)
    }

    fn open_with(
        dir: &Path,
        options: &Options,
        opener: Opener,
        read: &mut dyn FnMut(&[u8]),
    ) -> Result<Self, DiskError> {
        files::make_dir(dir)?;
        let lock = DirLock::take(dir)?;
        let (writer, torn) = prepare(dir, options, opener, read)?;
        let (status, stopwatch) = (writer.status.clone(), writer.stopwatch.clone());
        let writer = Arc::new(Mutex::new(writer));
        let (requests, queue) = mpsc::channel(options.queue.max(1));
        let shared = writer.clone();
        let thread = std::thread::Builder::new()
            .name("audit log".to_owned())
            .spawn(move || writer::run(&shared, queue))
            .map_err(DiskError::io(dir, "starting the writer's thread"))?;
        let (requests, thread, dir) = (Some(requests), Some(thread), dir.to_path_buf());
        Ok(Self { requests, writer, status, stopwatch, torn, thread, dir, _lock: lock })
    }

    /// Appends a record and waits until it is on stable storage. Also waits while the queue is full.
    pub async fn append(&self, payload: Vec<u8>) -> Result<Appended, DiskError> {
        self.begin(payload).await?.durable().await
    }

    /// Queues a record, waiting while the queue is full. Does not wait for the device.
    pub async fn begin(&self, payload: Vec<u8>) -> Result<Pending, DiskError> {
        let (request, pending) = self.request(payload)?;
        self.requests()?.send(request).await.map_err(|_| writer_ended(self.dir.clone()))?;
        Ok(pending)
    }

    /// Like [`AuditLog::begin`], but if records come one at a time, this thread writes the record before it returns.
    /// That saves two switches between threads, which take as long as the write.
    ///
    /// Do not use it for several records at once, because each could get its own sync.
    pub(crate) async fn begin_here(&self, payload: Vec<u8>) -> Result<Pending, DiskError> {
        let (request, pending) = self.request(payload)?;
        if let Some(request) = self.write_here(request)? {
            self.requests()?.send(request).await.map_err(|_| writer_ended(self.dir.clone()))?;
        }
        Ok(pending)
    }

    /// Writes a record on this thread, or returns it if it should share a write with others.
    fn write_here(&self, request: Request) -> Result<Option<Request>, DiskError> {
        let requests = self.requests()?;
        // Other runtimes have no thread that could continue with their other tasks.
        let may_block = Handle::try_current().is_ok_and(|now| now.runtime_flavor() == RuntimeFlavor::MultiThread);
        if may_block
            && requests.capacity() == requests.max_capacity()
            && let Ok(mut writer) = self.writer.try_lock()
            && writer.is_quiet()
        {
            tokio::task::block_in_place(|| writer.serve(vec![request]));
            return Ok(None);
        }
        Ok(Some(request))
    }

    /// Like [`AuditLog::append`], for threads. Panics inside an asynchronous runtime.
    pub fn append_blocking(&self, payload: Vec<u8>) -> Result<Appended, DiskError> {
        let (request, pending) = self.request(payload)?;
        self.requests()?.blocking_send(request).map_err(|_| writer_ended(self.dir.clone()))?;
        pending.wait()
    }

    /// Queues a record without waiting for its write.
    #[cfg(test)]
    pub(crate) fn enqueue(&self, payload: Vec<u8>) -> Pending {
        let (request, pending) = self.request(payload).expect("a record within the limit");
        assert!(self.requests().expect("an open log").blocking_send(request).is_ok(), "the writer runs");
        pending
    }

    /// Returns the last record on stable storage.
    pub fn head(&self) -> Head {
        self.status().head
    }

    /// Returns the number of syncs since the log was opened. Appends divided by syncs is the average batch size.
    pub(crate) fn syncs(&self) -> u64 {
        self.status().syncs
    }

    /// Returns the age of the unfinished write, or zero.
    pub(crate) fn writing_for(&self) -> Duration {
        self.stopwatch.elapsed()
    }

    /// Returns the reason if the log has stopped accepting records.
    pub fn stopped(&self) -> Option<String> {
        let is_gone = self.writer.is_poisoned() || self.requests.as_ref().is_none_or(mpsc::Sender::is_closed);
        self.status().stopped.clone().or_else(|| is_gone.then(|| "its writer has ended".to_owned()))
    }

    /// Returns what other programs changed in the log's files, if anything. The log then accepts no more records.
    pub(crate) fn changed(&self) -> Option<String> {
        self.status().changed.clone()
    }

    /// Stops accepting records, because another program changed the files.
    pub(crate) fn stop_accepting(&self, what: String) {
        self.status().changed.get_or_insert(what);
    }

    /// Checks that all files are as they were written.
    ///
    /// # Errors
    /// [`DiskError::AuditChanged`].
    pub async fn check(&self) -> Result<(), DiskError> {
        let (answer, receiver) = oneshot::channel();
        let request = Request { payload: None, answer };
        self.requests()?.send(request).await.map_err(|_| writer_ended(self.dir.clone()))?;
        Pending { answer: receiver, dir: self.dir.clone() }.durable().await.map(drop)
    }

    /// Returns the unfinished write that was cut off when the log was opened.
    pub fn torn_tail(&self) -> Option<&TornTail> {
        self.torn.as_ref()
    }

    fn request(&self, payload: Vec<u8>) -> Result<(Request, Pending), DiskError> {
        if payload.len() > MAX_PAYLOAD {
            return Err(DiskError::AuditTooLarge { size: payload.len(), limit: MAX_PAYLOAD });
        }
        let (answer, receiver) = oneshot::channel();
        let request = Request { payload: Some(payload), answer };
        Ok((request, Pending { answer: receiver, dir: self.dir.clone() }))
    }

    fn requests(&self) -> Result<&mpsc::Sender<Request>, DiskError> {
        self.requests.as_ref().ok_or_else(|| writer_ended(self.dir.clone()))
    }

    fn status(&self) -> std::sync::MutexGuard<'_, WriterStatus> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for AuditLog {
    /// Writes the queued records and ends the thread.
    fn drop(&mut self) {
        self.requests = None;
        if let Some(thread) = self.thread.take() {
            // If the writer panicked, waiting appends get their error from the closed channels.
            let _ = thread.join();
        }
    }
}

/// Verifies the existing files, creates the first one if there is none, and opens the last one for appending.
fn prepare(
    dir: &Path,
    options: &Options,
    mut opener: Opener,
    read: &mut dyn FnMut(&[u8]),
) -> Result<(Writer, Option<TornTail>), DiskError> {
    let mut records = Records::open(dir, options.log_id, options.expected)?;
    records.by_ref().try_for_each(|record| record.map(|record| read(&record.payload)))?;
    let head = records.verify()?;
    let (number, end, mark) = match records.position() {
        Some(position) => position,
        None => {
            writer::create_file(dir, &options.log_id, 1, head)?;
            (1, frame::HEADER, None)
        }
    };
    let file = Tail::open(dir, number, end, head, mark, &mut opener)?;
    let first = records.archived().map_or(1, |archived| archived.files + 1);
    let closed = (first..number).map(|number| {
        let path = dir.join(file_name(number));
        Present::of(&path).map(|present| (number, present)).map_err(DiskError::io(&path, "looking at it"))
    });
    let writer = Writer {
        dir: dir.to_path_buf(),
        log_id: options.log_id,
        file_limit: options.file_limit,
        reserve: options.reserve,
        single_batches: QUIET_BATCHES,
        opener,
        status: Arc::new(Mutex::new(WriterStatus { head, stopped: None, changed: None, syncs: 0 })),
        stopwatch: Stopwatch::default(),
        file,
        closed: closed.collect::<Result<_, _>>()?,
        head,
    };
    Ok((writer, records.torn_tail().cloned()))
}

fn writer_ended(dir: PathBuf) -> DiskError {
    DiskError::AuditStopped { path: dir, what: "its writer has ended".to_owned() }
}

fn file_name(number: u32) -> String {
    format!("{number:04}.log")
}

#[cfg(test)]
mod tests;

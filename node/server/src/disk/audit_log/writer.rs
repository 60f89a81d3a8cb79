//! Writes the audit log.
//!
//! A thread takes all waiting records, writes them together, syncs once and then replies to every caller. The next
//! batch gathers during the sync, so overlapping requests share syncs without a timer. The thread of a caller can write
//! a record that comes alone ([`super::AuditLog::begin_here`]); the next batch then gathers during that sync.
//!
//! A full filesystem rejects a batch before any byte is written, because space is reserved first; the log continues
//! when there is space again. Any other failed write, and every failed sync, stops the writer permanently. Afterwards
//! the kernel may report pages as clean that never reached the device, so only a new process that reads the file can
//! know its contents.
//!
//! Reserving space does not write it. Most filesystems note the first write to each reserved block in their journal,
//! and a sync then waits for the journal, too. Therefore one write in many also fills the following blocks with zeros,
//! and the others only overwrite.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::{mpsc, oneshot};

use super::archived::Archived;
use super::frame::{self, FileHeader, HEADER, MARKS, Mark};
use super::medium::{Medium, Opener};
use super::{Appended, Head, file_name};
use crate::disk::error::{DiskError, is_disk_full};
use crate::disk::files;
use crate::disk::presence::Present;
use crate::disk::stopwatch::Stopwatch;

/// Bytes reserved at a time when there is not enough space for more.
const SMALL_STEP: u64 = 64 << 10;
/// Bytes filled with zeros at a time. More would delay the records that are written together with them.
const FILL_STEP: u64 = 128 << 10;
/// A batch of this size takes no further records.
const BATCH_BYTES: usize = 1 << 20;
/// After this many batches with a single request each, the next request probably comes alone, too. With eight busy
/// connections, a few such batches in a row are common, and a shared write is faster then.
pub(super) const QUIET_BATCHES: u32 = 16;

/// A waiting append.
#[derive(Debug)]
pub(super) struct Request {
    /// `None` only checks that the files are as they were written.
    pub(super) payload: Option<Vec<u8>>,
    pub(super) answer: oneshot::Sender<Result<Appended, DiskError>>,
}

impl Request {
    fn len(&self) -> usize {
        self.payload.as_ref().map_or(0, Vec::len)
    }
}

/// The writer's state as other threads see it.
#[derive(Debug)]
pub(super) struct WriterStatus {
    pub(super) head: Head,
    pub(super) stopped: Option<String>,
    /// The change that another program made to the files, if any.
    pub(super) changed: Option<String>,
    pub(super) syncs: u64,
}

pub(super) struct Writer {
    pub(super) dir: PathBuf,
    pub(super) log_id: [u8; 32],
    pub(super) file_limit: u64,
    pub(super) reserve: u64,
    /// Number of batches with a single request since the last one with several.
    pub(super) single_batches: u32,
    pub(super) opener: Opener,
    pub(super) status: Arc<Mutex<WriterStatus>>,
    pub(super) stopwatch: Stopwatch,
    pub(super) file: Tail,
    /// The completed files, by number.
    pub(super) closed: BTreeMap<u32, Present>,
    pub(super) head: Head,
}

/// The file to which records are appended.
pub(super) struct Tail {
    path: PathBuf,
    number: u32,
    medium: Box<dyn Medium>,
    end: u64,
    allocated: u64,
    /// End of the blocks that were written, not only reserved.
    filled: u64,
    marks: usize,
}

impl Tail {
    /// Opens a file whose records end at `end`, truncates it there, and marks the existing records as acknowledged.
    pub(super) fn open(
        dir: &Path,
        number: u32,
        end: u64,
        head: Head,
        old: Option<Mark>,
        opener: &mut Opener,
    ) -> Result<Self, DiskError> {
        let path = dir.join(file_name(number));
        let mut medium = opener(&path).map_err(DiskError::io(&path, "opening"))?;
        // Otherwise the rest of an unfinished write could later continue a chain that has grown up to it.
        medium.truncate(end).map_err(DiskError::io(&path, "removing an unfinished record"))?;
        // The records must be durable before a mark covers them.
        medium.sync().map_err(DiskError::io(&path, "syncing"))?;
        let mut tail = Self { path, number, medium, end, allocated: end, filled: end, marks: 0 };
        if head.seq > 0 && old != Some(Mark { seq: head.seq, closed: false }) {
            tail.mark(head.seq, false).map_err(DiskError::io(&tail.path, "marking"))?;
            tail.medium.sync().map_err(DiskError::io(&tail.path, "syncing"))?;
        }
        Ok(tail)
    }

    /// Returns the state in which the file must be found under its name; `None` if changes by other programs are not
    /// detected.
    fn present(&self) -> Option<Present> {
        self.medium.inode().map(|inode| Present { path: self.path.clone(), inode, len: self.allocated })
    }

    fn mark(&mut self, seq: u64, closed: bool) -> std::io::Result<()> {
        self.marks += 1;
        self.medium.write_at(&Mark { seq, closed }.encode(), MARKS[self.marks % 2])
    }

    /// Reserves space for `len` more bytes, in steps of `step` bytes if that much is free.
    fn reserve(&mut self, len: u64, step: u64) -> std::io::Result<()> {
        let needed = self.end + len;
        if needed <= self.allocated {
            return Ok(());
        }
        let mut last = Ok(());
        for step in [step.max(SMALL_STEP), SMALL_STEP] {
            let end = needed.next_multiple_of(step);
            last = self.medium.allocate(self.allocated, end);
            match &last {
                Ok(()) => {
                    self.allocated = end;
                    break;
                }
                Err(error) if is_disk_full(error) => {}
                Err(_) => break,
            }
        }
        last
    }

    /// Appends zeros to `records`, the next write, if it reaches blocks that were only reserved.
    fn fill(&mut self, records: &mut Vec<u8>) {
        let end = self.end + records.len() as u64;
        if end > self.filled {
            self.filled = end.next_multiple_of(FILL_STEP).min(self.allocated);
            records.resize((self.filled - self.end) as usize, 0);
        }
    }
}

/// Creates an empty log file under its final name, durably.
pub(super) fn create_file(dir: &Path, log_id: &[u8; 32], number: u32, head: Head) -> Result<(), DiskError> {
    let path = dir.join(file_name(number));
    let header = FileHeader { number, first_seq: head.seq + 1, previous: head.chain_hash };
    let unfinished = path.with_extension("tmp");
    files::write_new(&unfinished, &header.encode(log_id))?;
    files::rename(&unfinished, &path)?;
    files::sync_dir(dir)
}

/// The reason why a batch was not written.
enum Refusal {
    /// There is no space. Nothing was written and the log is intact.
    Full(&'static str),
    /// The log can no longer be trusted.
    Stop(String),
    /// Another program changed the files.
    Changed(String),
}

/// Writes all queued records until the log is closed.
pub(super) fn run(writer: &Mutex<Writer>, mut requests: mpsc::Receiver<Request>) {
    while let Some(first) = requests.blocking_recv() {
        // After a panic during a write, it is unknown what reached the disk.
        let Ok(mut writer) = writer.lock() else { return };
        let mut bytes = first.len();
        let mut batch = vec![first];
        while bytes < BATCH_BYTES
            && let Ok(request) = requests.try_recv()
        {
            bytes += request.len();
            batch.push(request);
        }
        writer.serve(batch);
    }
    if let Ok(mut writer) = writer.lock() {
        // This makes the last mark durable, which covers all records.
        let _ = writer.file.medium.sync();
    }
}

impl fmt::Debug for Writer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Writer").field("head", &self.head).finish_non_exhaustive()
    }
}

impl Writer {
    /// Returns true if the next request probably comes alone.
    pub(super) fn is_quiet(&self) -> bool {
        self.single_batches >= QUIET_BATCHES
    }

    /// Writes a batch, syncs once, and replies to every caller in it.
    pub(super) fn serve(&mut self, batch: Vec<Request>) {
        self.single_batches = if batch.len() == 1 { self.single_batches.saturating_add(1) } else { 0 };
        let (stopped, changed) = {
            let status = self.status();
            (status.stopped.clone(), status.changed.clone())
        };
        let result = match (changed, stopped) {
            (Some(what), _) => Err(Refusal::Changed(what)),
            (None, Some(what)) => Err(Refusal::Stop(what)),
            (None, None) => self.stopwatch.clone().measure(|| self.write(&batch)),
        };
        match &result {
            Ok(_) | Err(Refusal::Full(_)) => {}
            Err(Refusal::Stop(what)) => drop(self.status().stopped.get_or_insert_with(|| what.clone())),
            Err(Refusal::Changed(what)) => drop(self.status().changed.get_or_insert_with(|| what.clone())),
        }
        match result {
            Ok(appended) => {
                for (request, appended) in batch.into_iter().zip(appended) {
                    // A caller that no longer waits loses nothing, because the record is stored.
                    let _ = request.answer.send(Ok(appended));
                }
            }
            Err(refusal) => {
                for request in batch {
                    let error = match &refusal {
                        Refusal::Full(doing) => DiskError::Full { path: self.file.path.clone(), doing },
                        Refusal::Stop(what) => DiskError::AuditStopped { path: self.dir.clone(), what: what.clone() },
                        Refusal::Changed(what) => {
                            DiskError::AuditChanged { path: self.dir.clone(), what: what.clone() }
                        }
                    };
                    let _ = request.answer.send(Err(error));
                }
            }
        }
    }

    /// Fails if the last file is not as it was written. With `all`, checks the completed files, too.
    fn check_files(&mut self, all: bool) -> Result<(), Refusal> {
        let failed = |error: std::io::Error| Refusal::Stop(format!("checking the files: {error}"));
        let Some(present) = self.file.present() else { return Ok(()) };
        if let Some(what) = present.changed().map_err(failed)? {
            return Err(Refusal::Changed(what));
        }
        if all {
            let archived = match Archived::read(&self.dir) {
                Ok(archived) => archived,
                Err(error) if error.is_damage() => return Err(Refusal::Changed(error.to_string())),
                // A lack of descriptors passes, and says nothing about the files.
                Err(error) => {
                    tracing::warn!(%error, "cannot check the completed files of the audit log now");
                    return Ok(());
                }
            };
            self.closed.retain(|number, _| archived.as_ref().is_none_or(|archived| *number > archived.files));
            for present in self.closed.values() {
                if let Some(what) = present.changed().map_err(failed)? {
                    return Err(Refusal::Changed(what));
                }
            }
        }
        Ok(())
    }

    fn write(&mut self, batch: &[Request]) -> Result<Vec<Appended>, Refusal> {
        self.check_files(batch.iter().any(|request| request.payload.is_none()))?;
        let mut bytes = Vec::new();
        let mut head = self.head;
        let mut appended = Vec::with_capacity(batch.len());
        for request in batch {
            if let Some(payload) = &request.payload {
                let seq = head.seq + 1;
                head = Head { seq, chain_hash: frame::encode_record(&mut bytes, &head.chain_hash, seq, payload) };
            }
            appended.push(Appended { seq: head.seq, chain_hash: head.chain_hash });
        }
        if bytes.is_empty() {
            return Ok(appended);
        }
        let len = bytes.len() as u64;
        if self.file.end > HEADER && self.file.end + len > self.file_limit {
            self.rotate()?;
        }
        let file = &mut self.file;
        file.reserve(len, self.reserve).map_err(|error| match is_disk_full(&error) {
            true => Refusal::Full("reserving space for audit records"),
            false => Refusal::Stop(format!("reserving space: {error}")),
        })?;
        file.fill(&mut bytes);
        if let Err(error) = file.medium.write_at(&bytes, file.end) {
            // This happens only where space cannot be reserved. The log may continue if the partial write is provably
            // gone from the disk.
            let undone = file.medium.truncate(file.end).and_then(|()| file.medium.sync());
            (file.allocated, file.filled) = (file.end, file.end);
            return Err(match (is_disk_full(&error), undone) {
                (true, Ok(())) => Refusal::Full("writing audit records"),
                _ => Refusal::Stop(format!("writing: {error}")),
            });
        }
        file.medium.sync().map_err(|error| Refusal::Stop(format!("syncing: {error}")))?;
        file.end += len;
        if let Err(error) = file.mark(head.seq, false) {
            tracing::warn!(%error, "cannot mark the end of the audit log; the records themselves are safe");
        }
        self.head = head;
        let mut status = self.status();
        status.head = head;
        status.syncs += 1;
        drop(status);
        // Records in a file that was emptied during the write are lost.
        self.check_files(false)?;
        Ok(appended)
    }

    /// Switches to the next file. It exists before this one is closed, so an interruption leaves both intact.
    fn rotate(&mut self) -> Result<(), Refusal> {
        let refusal = |error: DiskError| match error {
            DiskError::Full { .. } => Refusal::Full("starting the next audit file"),
            error => Refusal::Stop(error.to_string()),
        };
        let number = self.file.number + 1;
        create_file(&self.dir, &self.log_id, number, self.head).map_err(refusal)?;
        let path = self.dir.join(file_name(number));
        let medium = (self.opener)(&path).map_err(|error| Refusal::Stop(format!("opening {number}: {error}")))?;
        let next = Tail { path, number, medium, end: HEADER, allocated: HEADER, filled: HEADER, marks: 0 };
        let mut last = std::mem::replace(&mut self.file, next);
        let closed = last.medium.truncate(last.end).and_then(|()| last.mark(self.head.seq, true));
        closed.and_then(|()| last.medium.sync()).map_err(|error| Refusal::Stop(format!("closing: {error}")))?;
        last.allocated = last.end;
        self.closed.extend(last.present().map(|present| (last.number, present)));
        Ok(())
    }

    fn status(&self) -> std::sync::MutexGuard<'_, WriterStatus> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

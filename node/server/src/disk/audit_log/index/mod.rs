//! Finds records of the audit log without reading the whole log.
//!
//! Each completed file has an index next to it (`NNNN.index`); the index of the last file is in memory. Indexes are
//! derived from the log and can be deleted at any time.
//!
//! Guarantees: every record was read and verified by this process or, for a file with an index, by an earlier one, and
//! the file has not changed since. Each found record is verified again, against the chain hash of the previous record.
//! The last file changes constantly, so it is read again in full every minute.
//!
//! Not decided here: what a record means, and by which terms it is found ([`Describe`]). Different terms can have the
//! same number, so callers compare each result with what they searched for.

mod file;
#[cfg(test)]
mod tests;

use std::fs::{self, File};
use std::ops::ControlFlow;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use self::file::{Growing, Lookup, SPAN, Stamp, Stored, Summary};
use super::archived::Archived;
use super::frame::{self, Begin, FRAME};
use super::{Head, Record, Records, file_name};
use crate::disk::error::DiskError;
use crate::disk::files;

/// Maximum distance between records that one read from the disk covers.
const NEAR: u32 = 8;
/// Time after which the last file is read again in full.
const TRUSTED: Duration = Duration::from_secs(60);

/// The search keys of a record.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SearchKeys {
    pub time: u64,
    /// The subjects of the record, as numbers.
    pub terms: Vec<u64>,
}

/// Returns the search keys of a record's payload.
pub type Describe = fn(&[u8]) -> SearchKeys;

/// A search for records.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct IndexQuery {
    /// Records that have all of these terms; all records if empty.
    pub terms: Vec<u64>,
    /// Records that also have at least one of these terms; ignored if empty.
    pub any_of: Vec<u64>,
    /// Records with a higher number than this.
    pub after: u64,
    /// Skips spans without a record at or after this time.
    pub since: u64,
    /// Skips spans without a record before this time.
    pub until: Option<u64>,
}

/// A completed file.
#[derive(Debug)]
struct Closed {
    number: u32,
    stamp: Stamp,
    summary: Summary,
}

/// An index over a whole log.
#[derive(Debug)]
pub(crate) struct Index {
    dir: PathBuf,
    log_id: [u8; 32],
    describe: Describe,
    archived: Option<Archived>,
    closed: Vec<Closed>,
    /// The last file; `None` before the first update.
    last: Option<Last>,
    /// True if the last update ended at data that does not verify.
    is_doubtful: bool,
}

#[derive(Debug)]
struct Last {
    number: u32,
    records: Records,
    index: Growing,
    /// The time at which reading it started.
    begun: Instant,
}

impl Last {
    fn open(dir: &Path, log_id: [u8; 32], number: u32, before: Head) -> Result<Self, DiskError> {
        let records = Records::open_at(dir, log_id, number, before)?;
        Ok(Self { number, records, index: Growing::new(before), begun: Instant::now() })
    }
}

impl Index {
    /// Creates an index over the log in `dir`. Reads nothing yet.
    pub fn new(dir: &Path, log_id: [u8; 32], describe: Describe) -> Self {
        let (archived, closed, last, is_doubtful) = (None, Vec::new(), None, false);
        Self { dir: dir.to_path_buf(), log_id, describe, archived, closed, last, is_doubtful }
    }

    /// Returns the last archived record; 0 if nothing was archived.
    pub fn archived(&self) -> u64 {
        self.archived.as_ref().map_or(0, |archived| archived.head.seq)
    }

    /// Returns the last record that was read and verified.
    pub fn head(&self) -> Head {
        let closed = self.closed.last().map(|closed| closed.summary.after);
        let none = Head { seq: 0, chain_hash: frame::genesis(&self.log_id) };
        self.last.as_ref().map(|last| last.index.summary.after).or(closed).unwrap_or(none)
    }

    /// Makes the next update read the last file in full, because something in the log was altered.
    pub(crate) fn require_full_read(&mut self) {
        self.is_doubtful = true;
    }

    /// Reads appended records and changed files. With `anew`, reads the whole last file again.
    ///
    /// # Errors
    /// As [`Records`]: the log does not verify. Records before the error can still be found.
    pub fn update(&mut self, anew: bool) -> Result<(), DiskError> {
        let anew = anew || self.is_doubtful;
        let updated = self.catch_up(anew);
        self.is_doubtful = updated.is_err();
        updated
    }

    fn catch_up(&mut self, anew: bool) -> Result<(), DiskError> {
        let archived = Archived::read(&self.dir)?;
        if archived != self.archived {
            (self.archived, self.last) = (archived, None);
            self.closed.clear();
        }
        let intact = |closed: &Closed| {
            Stamp::of(&self.dir.join(file_name(closed.number))).is_ok_and(|stamp| stamp == closed.stamp)
                && index_path(&self.dir, closed.number).exists()
        };
        if let Some(changed) = self.closed.iter().position(|closed| !intact(closed)) {
            self.closed.truncate(changed);
            self.last = None;
        }
        if self.last.as_ref().is_some_and(|last| anew || last.begun.elapsed() > TRUSTED) {
            self.last = None;
        }
        let mut last = match self.last.take() {
            Some(mut last) => {
                last.records.resume()?;
                last
            }
            None => self.first_to_read()?,
        };
        let mut read = Ok(());
        while let Some(record) = last.records.next() {
            let record = match record {
                Ok(record) => record,
                Err(error) => {
                    read = Err(error);
                    break;
                }
            };
            let number = last.records.position().map_or(last.number, |(number, ..)| number);
            if number != last.number {
                let before = last.index.summary.after;
                let complete = std::mem::replace(&mut last.index, Growing::new(before));
                self.close(last.number, &complete)?;
                (last.number, last.begun) = (number, Instant::now());
            }
            let head = Head { seq: record.seq, chain_hash: record.chain_hash };
            let end = record.offset + (FRAME + record.payload.len()) as u64;
            last.index.push(head, record.offset, end, &(self.describe)(&record.payload));
        }
        // A log without files may get its first file later.
        self.last = last.records.position().is_some().then_some(last);
        read
    }

    /// Accepts the existing indexes and starts reading after them.
    fn first_to_read(&mut self) -> Result<Last, DiskError> {
        let start = || match &self.archived {
            Some(archived) => (archived.files + 1, archived.head),
            None => (1, Head { seq: 0, chain_hash: frame::genesis(&self.log_id) }),
        };
        let (mut number, mut head) =
            self.closed.last().map_or_else(start, |last| (last.number + 1, last.summary.after));
        // A file is complete once the next one exists.
        while self.dir.join(file_name(number + 1)).exists()
            && let Ok(stamp) = Stamp::of(&self.dir.join(file_name(number)))
            && let Some(summary) = Stored::check(&index_path(&self.dir, number), stamp)
            && summary.before == head
        {
            self.closed.push(Closed { number, stamp, summary });
            (number, head) = (number + 1, summary.after);
        }
        Last::open(&self.dir, self.log_id, number, head)
    }

    /// Writes the index of a completed file.
    fn close(&mut self, number: u32, complete: &Growing) -> Result<(), DiskError> {
        let log = self.dir.join(file_name(number));
        let stamp = Stamp::of(&log).map_err(DiskError::io(&log, "reading"))?;
        let (path, unfinished) = (index_path(&self.dir, number), index_path(&self.dir, number).with_extension("tmp"));
        files::write_new(&unfinished, &complete.encode(stamp))?;
        files::rename(&unfinished, &path)?;
        self.closed.push(Closed { number, stamp, summary: complete.summary });
        Ok(())
    }

    /// Passes the matching records to `take` in order, as of the last [`Index::update`], until `take` breaks.
    ///
    /// # Errors
    /// [`DiskError::AuditTampered`] for a record that was altered since the update.
    pub fn find(&self, wanted: &IndexQuery, mut take: impl FnMut(Record) -> ControlFlow<()>) -> Result<(), DiskError> {
        for closed in self.closed.iter().filter(|closed| may_have(&closed.summary, wanted)) {
            let path = index_path(&self.dir, closed.number);
            let index = Stored::open(&path).map_err(DiskError::io(&path, "opening"))?;
            if self.find_in(closed.number, &closed.summary, &index, (wanted, None), &mut take)?.is_break() {
                return Ok(());
            }
        }
        if let Some(last) = self.last.as_ref().filter(|last| may_have(&last.index.summary, wanted)) {
            // The search ends here, whether or not `take` breaks.
            let _ = self.find_in(last.number, &last.index.summary, &last.index, (wanted, None), &mut take)?;
        }
        Ok(())
    }

    /// Like [`Index::find`], but passes on the newest records first, and only those with a lower number than `before`.
    ///
    /// # Errors
    /// As [`Index::find`].
    pub(crate) fn find_newest(
        &self,
        wanted: &IndexQuery,
        before: u64,
        mut take: impl FnMut(Record) -> ControlFlow<()>,
    ) -> Result<(), DiskError> {
        let has_any = |summary: &Summary| may_have(summary, wanted) && summary.before.seq + 1 < before;
        if let Some(last) = self.last.as_ref().filter(|last| has_any(&last.index.summary))
            && self
                .find_in(last.number, &last.index.summary, &last.index, (wanted, Some(before)), &mut take)?
                .is_break()
        {
            return Ok(());
        }
        for closed in self.closed.iter().rev().filter(|closed| has_any(&closed.summary)) {
            let path = index_path(&self.dir, closed.number);
            let index = Stored::open(&path).map_err(DiskError::io(&path, "opening"))?;
            if self.find_in(closed.number, &closed.summary, &index, (wanted, Some(before)), &mut take)?.is_break() {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Searches one file, from its first record on. With `newest_before`, searches backwards from the last record with
    /// a lower number than that.
    fn find_in(
        &self,
        number: u32,
        summary: &Summary,
        index: &impl Lookup,
        (wanted, newest_before): (&IndexQuery, Option<u64>),
        take: &mut impl FnMut(Record) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, DiskError> {
        let path = self.dir.join(file_name(number));
        let reading = |error| DiskError::io(&path, "finding records")(error);
        let seen = wanted.after.saturating_sub(summary.before.seq);
        let mut having = wanted.terms.iter().map(|term| index.having(*term));
        let mut found = match having.next() {
            Some(found) => found.map_err(reading)?,
            // Audit files end far below four billion records.
            None => (seen as u32..(summary.after.seq - summary.before.seq) as u32).collect(),
        };
        for other in having {
            if found.is_empty() {
                break;
            }
            found = common(&found, &other.map_err(reading)?);
        }
        if !wanted.any_of.is_empty() && !found.is_empty() {
            let mut any = Vec::new();
            for term in &wanted.any_of {
                any.append(&mut index.having(*term).map_err(reading)?);
            }
            any.sort_unstable();
            any.dedup();
            found = common(&found, &any);
        }
        found.drain(..found.partition_point(|record| u64::from(*record) < seen));
        if !found.is_empty() && (wanted.since > 0 || wanted.until.is_some()) {
            let spans = index.spans().map_err(reading)?;
            found.retain(|record| spans.get((record / SPAN) as usize).is_none_or(|times| overlaps(*times, wanted)));
        }
        if let Some(before) = newest_before {
            found.truncate(found.partition_point(|record| summary.before.seq + u64::from(*record) + 1 < before));
            found.reverse();
        }
        if found.is_empty() {
            return Ok(ControlFlow::Continue(()));
        }
        let file = File::open(&path).map_err(reading)?;
        for near in found.chunk_by(|one, next| one.abs_diff(*next) <= NEAR && one / SPAN == next / SPAN) {
            let (one, other) = (near[0], near[near.len() - 1]);
            // The frame of the previous record has the chain hash.
            let first = one.min(other).saturating_sub(1);
            let offsets = index.offsets(first..one.max(other) + 1).map_err(reading)?;
            let mut bytes = vec![0; offsets[offsets.len() - 1].saturating_sub(offsets[0]) as usize];
            file.read_exact_at(&mut bytes, offsets[0].into()).map_err(reading)?;
            let offset = |record: u32| offsets[(record - first) as usize];
            let place = |record: u32| Some(offset(record).checked_sub(offsets[0])? as usize);
            let frame = |record: u32| bytes.get(place(record)?..place(record + 1)?);
            for record in near {
                let previous = match record.checked_sub(1) {
                    None => Some(&summary.before.chain_hash),
                    Some(before) => frame(before).and_then(|frame| frame.get(12..)?.first_chunk()),
                };
                let (seq, file) = (summary.before.seq + u64::from(*record) + 1, path.clone());
                let (offset, parts) = (offset(*record).into(), previous.zip(frame(*record)));
                let Some((previous, (chain_hash, payload))) =
                    parts.and_then(|(previous, frame)| Some((*previous, verified(frame, previous, seq)?)))
                else {
                    return Err(DiskError::AuditTampered {
                        file,
                        seq,
                        offset,
                        what: "the record was altered".to_owned(),
                    });
                };
                if take(Record { seq, previous, chain_hash, payload, file, offset }).is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }
        }
        Ok(ControlFlow::Continue(()))
    }
}

fn may_have(summary: &Summary, wanted: &IndexQuery) -> bool {
    summary.after.seq > wanted.after && overlaps(summary.times, wanted)
}

fn overlaps((earliest, latest): (u64, u64), wanted: &IndexQuery) -> bool {
    latest >= wanted.since && wanted.until.is_none_or(|until| earliest < until)
}

/// Returns the chain hash and payload of a record if its bytes match the chain.
fn verified(bytes: &[u8], previous: &[u8; 32], seq: u64) -> Option<([u8; 32], Vec<u8>)> {
    let (begin, payload) = bytes.split_first_chunk::<FRAME>()?;
    match frame::decode_begin(begin) {
        Begin::Record { len, seq: found, hash }
            if found == seq && len == payload.len() && frame::chain(previous, seq, payload) == hash =>
        {
            Some((hash, payload.to_vec()))
        }
        Begin::Record { .. } | Begin::End | Begin::Impossible => None,
    }
}

/// Returns the elements that two ordered lists have in common.
fn common(one: &[u32], other: &[u32]) -> Vec<u32> {
    let mut rest = other;
    let is_there = |record: &&u32| {
        rest = &rest[rest.partition_point(|other| other < *record)..];
        rest.first() == Some(*record)
    };
    one.iter().filter(is_there).copied().collect()
}

fn index_path(dir: &Path, number: u32) -> PathBuf {
    dir.join(file_name(number)).with_extension("index")
}

/// Removes the index of a file that has left the log.
pub(super) fn forget(dir: &Path, number: u32) {
    // An index without its file is never read.
    let _ = fs::remove_file(index_path(dir, number));
}

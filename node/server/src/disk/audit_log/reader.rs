//! Reads the audit log: every record from the first, each verified against the chain.
//!
//! Data that does not verify has one of two causes. After the last acknowledged record of the last file, it is the
//! unfinished write of a crash, which was never acknowledged: the records end before it ([`TornTail`]). Anywhere else
//! the log was changed, and the error names the file, the record and the offset. A log that was cleanly truncated after
//! its last durable mark, or rolled back as a whole to an older copy, is only detected with a head that is kept
//! elsewhere: pass it as `expected`.
//!
//! The first files of a log may be in an archive ([`super::archived`]). Without the archive, reading starts after them,
//! because the note in their place contains the chain hash.

use std::fs::{self, File};
use std::io::{BufReader, ErrorKind, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use super::archived::Archived;
use super::frame::{self, Begin, FRAME, FileHeader, HEADER, Mark};
use super::{Head, file_name};
use crate::disk::error::DiskError;

/// A verified record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// Its number, counted from one over the whole log.
    pub seq: u64,
    /// The chain hash before it.
    pub previous: [u8; 32],
    /// The chain hash over all records up to this one.
    pub chain_hash: [u8; 32],
    /// The appended bytes.
    pub payload: Vec<u8>,
    /// The file that contains it.
    pub file: PathBuf,
    /// Its offset in the file, in bytes.
    pub offset: u64,
}

/// An unfinished write after the last record. Nothing in it was acknowledged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TornTail {
    pub file: PathBuf,
    /// Its offset in the file, in bytes.
    pub offset: u64,
    /// Describes the bytes found there.
    pub what: String,
}

/// All records of a log in order. Ends at the first error.
///
/// Can read a log that is being written. It then ends at a record that was complete when it was read.
#[derive(Debug)]
pub struct Records {
    dir: PathBuf,
    log_id: [u8; 32],
    /// The archived part of the log, and the archive's directory if that part is read, too.
    archived: Option<Archived>,
    archive: Option<PathBuf>,
    expected: Option<Head>,
    file: Option<Open>,
    head: Head,
    torn: Option<TornTail>,
    /// True if the reader follows a running writer. It reaches the end often, so it does not search the reserved space there.
    follows: bool,
    ended: bool,
}

/// The file being read.
#[derive(Debug)]
struct Open {
    path: PathBuf,
    number: u32,
    reader: BufReader<File>,
    offset: u64,
    mark: Option<Mark>,
    /// True if the file was read again after the next one had been started: nothing more is appended to it.
    settled: bool,
}

impl Records {
    /// Starts at the first record of the log in `dir`.
    ///
    /// `log_id` is the id with which the log was created. If the log does not contain `expected`, the last item is
    /// [`DiskError::AuditTruncated`] or [`DiskError::AuditTampered`].
    pub fn open(dir: &Path, log_id: [u8; 32], expected: Option<Head>) -> Result<Self, DiskError> {
        Self::begin(dir, log_id, expected, None)
    }

    /// Starts at the first record of the whole history, including the files that were moved to `archive`.
    pub fn open_with_archive(dir: &Path, log_id: [u8; 32], archive: &Path) -> Result<Self, DiskError> {
        Self::begin(dir, log_id, None, Some(archive))
    }

    fn begin(dir: &Path, log_id: [u8; 32], expected: Option<Head>, archive: Option<&Path>) -> Result<Self, DiskError> {
        let archived = Archived::read(dir)?;
        let (number, head) = match &archived {
            Some(archived) if archive.is_none() => (archived.files + 1, archived.head),
            _ => (1, Head { seq: 0, chain_hash: frame::genesis(&log_id) }),
        };
        let archive = archive.map(Path::to_path_buf);
        let mut records = Self { archived, archive, expected, ..Self::new(dir, log_id, head) };
        records.check_names()?;
        records.file = records.open_file(number)?;
        if records.file.is_none() && number > 1 {
            let file = records.path_of(number);
            return Err(records.tampered(&file, 0, "the file is missing although those before it were archived"));
        }
        Ok(records)
    }

    /// Starts at file `number`, to follow a running writer. `head` is the log's state before it.
    pub(super) fn open_at(dir: &Path, log_id: [u8; 32], number: u32, head: Head) -> Result<Self, DiskError> {
        let mut records = Self { follows: true, ..Self::new(dir, log_id, head) };
        records.file = records.open_file(number)?;
        Ok(records)
    }

    fn new(dir: &Path, log_id: [u8; 32], head: Head) -> Self {
        let (dir, archived, archive, expected) = (dir.to_path_buf(), None, None, None);
        Self { dir, log_id, archived, archive, expected, file: None, head, torn: None, follows: false, ended: false }
    }

    /// Continues after the end was reached, with the records appended since.
    pub(super) fn resume(&mut self) -> Result<(), DiskError> {
        (self.ended, self.torn) = (false, None);
        match &mut self.file {
            Some(file) => file.refresh().map_err(DiskError::io(&file.path, "reading")),
            None => Ok(()),
        }
    }

    /// Returns the archived part of the log.
    pub fn archived(&self) -> Option<&Archived> {
        self.archived.as_ref()
    }

    /// Returns the last record read, or the state before the first.
    pub fn head(&self) -> Head {
        self.head
    }

    /// Returns the unfinished write after the last record, if there is one.
    pub fn torn_tail(&self) -> Option<&TornTail> {
        self.torn.as_ref()
    }

    /// Reads to the end and returns the head.
    pub fn verify(&mut self) -> Result<Head, DiskError> {
        self.by_ref().try_for_each(|record| record.map(drop))?;
        Ok(self.head)
    }

    /// Returns the number of the last file, the end of its records and its mark; `None` if there is no file.
    pub(super) fn position(&self) -> Option<(u32, u64, Option<Mark>)> {
        self.file.as_ref().map(|file| (file.number, file.offset, file.mark))
    }

    /// Reports a file that is missing at the front or in the middle before anything is read.
    fn check_names(&self) -> Result<(), DiskError> {
        let mut numbers: Vec<u32> = Vec::new();
        for entry in fs::read_dir(&self.dir).map_err(DiskError::io(&self.dir, "listing"))? {
            let name = entry.map_err(DiskError::io(&self.dir, "listing"))?.file_name();
            let number = name.to_str().and_then(|name| name.strip_suffix(".log")).and_then(|name| name.parse().ok());
            numbers.extend(number.filter(|number| self.dir.join(file_name(*number)).file_name() == Some(&*name)));
        }
        // An interrupted archiving leaves files that are in the archive, too.
        let archived = self.archived.as_ref().map_or(0, |archived| archived.files);
        numbers.retain(|number| *number > archived);
        numbers.sort_unstable();
        for (expected, found) in (archived + 1..).zip(numbers) {
            if expected != found {
                let file = self.dir.join(file_name(expected));
                return Err(self.tampered(&file, 0, "the file is missing, but later files exist"));
            }
        }
        Ok(())
    }

    fn path_of(&self, number: u32) -> PathBuf {
        let is_archived = self.archived.as_ref().is_some_and(|archived| number <= archived.files);
        let dir = self.archive.as_ref().filter(|_| is_archived).unwrap_or(&self.dir);
        dir.join(file_name(number))
    }

    fn open_file(&self, number: u32) -> Result<Option<Open>, DiskError> {
        let path = self.path_of(number);
        let file = match File::open(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(DiskError::io(&path, "opening")(error)),
        };
        let mut reader = BufReader::with_capacity(64 * 1024, file);
        let mut bytes = Vec::new();
        reader.by_ref().take(HEADER).read_to_end(&mut bytes).map_err(DiskError::io(&path, "reading"))?;
        let header = (bytes.len() as u64 == HEADER).then(|| FileHeader::decode(&bytes, &self.log_id)).flatten();
        let Some(header) = header else {
            return Err(self.tampered(&path, 0, "the file's header was altered or belongs to another log"));
        };
        if header.number != number {
            let what = format!("this is file {} under another name", header.number);
            return Err(self.tampered(&path, 0, &what));
        }
        if header.first_seq != self.head.seq + 1 || header.previous != self.head.chain_hash {
            let what = format!("the file continues record {}, not record {}", header.first_seq - 1, self.head.seq);
            return Err(self.tampered(&path, 0, &what));
        }
        Ok(Some(Open { path, number, reader, offset: HEADER, mark: Mark::newest(&bytes), settled: false }))
    }

    fn tampered(&self, file: &Path, offset: u64, what: &str) -> DiskError {
        let (file, what) = (file.to_path_buf(), what.to_owned());
        DiskError::AuditTampered { file, seq: self.head.seq + 1, offset, what }
    }

    fn step(&mut self) -> Result<Option<Record>, DiskError> {
        loop {
            let Some(file) = &mut self.file else {
                return self.end(self.dir.clone());
            };
            let found = file.next(&self.head).map_err(DiskError::io(&file.path, "reading"))?;
            let acknowledged = file.mark.map_or(0, |mark| mark.seq);
            let (path, offset) = (file.path.clone(), file.offset);
            let what = match found {
                Found::Record(hash, payload) => {
                    file.offset += (FRAME + payload.len()) as u64;
                    let previous = self.head.chain_hash;
                    self.head = Head { seq: self.head.seq + 1, chain_hash: hash };
                    if let Some(expected) = self.expected
                        && expected.seq == self.head.seq
                        && expected != self.head
                    {
                        let what = "the chain differs from the one witnessed before".to_owned();
                        return Err(DiskError::AuditTampered { file: path, seq: expected.seq, offset, what });
                    }
                    let seq = self.head.seq;
                    return Ok(Some(Record { seq, previous, chain_hash: hash, payload, file: path, offset }));
                }
                Found::End => None,
                Found::Bad(what) => Some(what),
            };
            if self.head.seq < acknowledged {
                return Err(match what {
                    Some(what) => self.tampered(&path, offset, &what),
                    None if rest_is_empty(&path, offset)? => {
                        DiskError::AuditTruncated { path, found: self.head.seq, expected: acknowledged }
                    }
                    None => self.tampered(&path, offset, "the record was removed"),
                });
            }
            let (number, settled, closed) = (file.number, file.settled, file.mark.is_some_and(|mark| mark.closed));
            let next_path = self.path_of(number + 1);
            if !settled && next_path.try_exists().map_err(DiskError::io(&next_path, "checking for the next file"))? {
                // A live writer may have appended here after the end was read, and then started the next file.
                self.file.as_mut().map_or(Ok(()), Open::finish).map_err(DiskError::io(&path, "reading"))?;
                continue;
            }
            // The writer may create the next file at any time. It counts only after this one was read again.
            let next = if settled { self.open_file(number + 1)? } else { None };
            match next {
                Some(_) if what.is_some() => {
                    return Err(self.tampered(&path, offset, &what.unwrap_or_default()));
                }
                Some(next) => self.file = Some(next),
                None if closed => {
                    return Err(self.tampered(&next_path, 0, "the file is missing, but the previous file was closed"));
                }
                None => {
                    let what = match what {
                        None if !self.follows && !rest_is_empty(&path, offset)? => {
                            Some("only a later part of the write reached the disk".to_owned())
                        }
                        what => what,
                    };
                    self.torn = what.map(|what| TornTail { file: path.clone(), offset, what });
                    return self.end(path);
                }
            }
        }
    }

    fn end(&mut self, path: PathBuf) -> Result<Option<Record>, DiskError> {
        self.ended = true;
        match self.expected {
            Some(expected) if expected.seq > self.head.seq => {
                Err(DiskError::AuditTruncated { path, found: self.head.seq, expected: expected.seq })
            }
            // The state before the first record has no record to compare.
            Some(expected) if expected.seq == 0 && expected.chain_hash != frame::genesis(&self.log_id) => {
                Err(self.tampered(&path, 0, "the log starts differently from the one witnessed before"))
            }
            _ => Ok(None),
        }
    }
}

impl Iterator for Records {
    type Item = Result<Record, DiskError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.ended {
            return None;
        }
        let step = self.step();
        self.ended |= step.is_err();
        step.transpose()
    }
}

/// The data at a file's current offset.
enum Found {
    Record([u8; 32], Vec<u8>),
    End,
    Bad(String),
}

impl Open {
    /// Reads the file again after the next one was started. Its contents are final then.
    fn finish(&mut self) -> std::io::Result<()> {
        self.refresh()?;
        self.settled = true;
        Ok(())
    }

    /// Reads the mark again, and discards buffered records after the current position.
    fn refresh(&mut self) -> std::io::Result<()> {
        let file = self.reader.get_mut();
        let mut header = vec![0; HEADER as usize];
        file.seek(SeekFrom::Start(0))?;
        file.read_exact(&mut header)?;
        self.mark = Mark::newest(&header);
        // Seeking through the buffer empties it.
        self.reader.seek(SeekFrom::Start(self.offset))?;
        Ok(())
    }

    fn next(&mut self, head: &Head) -> std::io::Result<Found> {
        let mut begin = Vec::with_capacity(FRAME);
        self.reader.by_ref().take(FRAME as u64).read_to_end(&mut begin)?;
        let Ok(begin) = <[u8; FRAME]>::try_from(&*begin) else {
            let empty = begin.iter().all(|byte| *byte == 0);
            return Ok(if empty { Found::End } else { Found::Bad("the file ends inside the record".to_owned()) });
        };
        let (len, seq, hash) = match frame::decode_begin(&begin) {
            Begin::End => return Ok(Found::End),
            Begin::Impossible => return Ok(Found::Bad("its first bytes are not those of a record".to_owned())),
            Begin::Record { len, seq, hash } => (len, seq, hash),
        };
        if seq != head.seq + 1 {
            let what = format!("found record {seq} here; records were removed, repeated or reordered");
            return Ok(Found::Bad(what));
        }
        let mut payload = Vec::with_capacity(len);
        self.reader.by_ref().take(len as u64).read_to_end(&mut payload)?;
        if payload.len() < len {
            return Ok(Found::Bad("the file ends inside the record".to_owned()));
        }
        if frame::chain(&head.chain_hash, seq, &payload) != hash {
            return Ok(Found::Bad("its content or its chain hash was altered".to_owned()));
        }
        Ok(Found::Record(hash, payload))
    }
}

/// Returns true if only zeros follow `offset`.
fn rest_is_empty(path: &Path, offset: u64) -> Result<bool, DiskError> {
    let empty = || {
        let mut file = File::open(path)?;
        file.seek(SeekFrom::Start(offset))?;
        let (mut block, zeros) = (vec![0; 64 * 1024], vec![0; 64 * 1024]);
        loop {
            match file.read(&mut block)? {
                0 => return Ok(true),
                n if block[..n] != zeros[..n] => return Ok(false),
                _ => {}
            }
        }
    };
    empty().map_err(DiskError::io(path, "reading"))
}

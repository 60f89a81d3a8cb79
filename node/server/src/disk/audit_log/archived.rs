//! Moves the first files of a log to an archive and leaves a note in their place.
//!
//! Guarantees: the chain continues from the note, so the rest of the log verifies without the archive, and the whole
//! log verifies with it. The note is on disk before a file is removed, and a file is removed only when its copy is on
//! disk. An interruption can leave a file in both places, but never in neither; running the command again completes the
//! move.
//!
//! The note needs no protection of its own: the header of the next file repeats the chain hash, and a forged note does
//! not match it.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};

use super::{Head, Records, file_name, index};
use crate::disk::error::DiskError;
use crate::disk::files;
use crate::disk::lock::DirLock;

/// File name of the note.
pub(super) const NOTE: &str = "archived.json";
/// Maximum size of the note.
const MAX_BYTES: usize = 4096;

/// The part of a log that is in an archive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Archived {
    /// Number of archived files, from the first.
    pub files: u32,
    /// The log's state after their last record.
    pub head: Head,
}

/// The note as stored.
#[derive(Serialize, Deserialize)]
struct Note {
    files: u32,
    records: u64,
    chain: String,
}

impl Archived {
    /// Reads the note of the log in `dir`. Returns `None` if nothing was archived.
    pub(super) fn read(dir: &Path) -> Result<Option<Self>, DiskError> {
        let path = dir.join(NOTE);
        let bytes = match fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(DiskError::io(&path, "reading")(error)),
        };
        let archived = || {
            let Note { files, records, chain } =
                serde_json::from_slice(bytes.get(..bytes.len().min(MAX_BYTES))?).ok()?;
            let chain_hash = HEXLOWER.decode(chain.as_bytes()).ok()?.try_into().ok()?;
            (files > 0).then_some(Self { files, head: Head { seq: records, chain_hash } })
        };
        archived().map(Some).ok_or_else(|| {
            let what =
                "this note about archived files is damaged; copy the archived files back and remove it".to_owned();
            DiskError::AuditTampered { file: path, seq: 1, offset: 0, what }
        })
    }

    fn write(&self, dir: &Path) -> Result<(), DiskError> {
        let (path, unfinished) = (dir.join(NOTE), dir.join(NOTE).with_extension("tmp"));
        let note = Note { files: self.files, records: self.head.seq, chain: HEXLOWER.encode(&self.head.chain_hash) };
        let bytes = serde_json::to_vec_pretty(&note).map_err(|error| DiskError::io(&path, "writing")(error.into()))?;
        files::write_new(&unfinished, &bytes)?;
        files::rename(&unfinished, &path)?;
        files::sync_dir(dir)
    }
}

/// The result of archiving.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Moved {
    /// Number of files moved.
    pub files: u32,
    /// Their total size.
    pub bytes: u64,
    /// The last record that is now in the archive.
    pub upto: u64,
}

/// Moves files of the log in `dir` to the directory `archive`, from the first up to the first one with a record that is
/// not old. The last file always stays. The log may be in use.
///
/// # Errors
/// The errors of reading the log, which is verified first; [`DiskError::Io`] if the archive has a different file of the
/// same name.
pub fn archive(
    dir: &Path,
    log_id: [u8; 32],
    archive: &Path,
    is_old: impl Fn(&[u8]) -> bool,
) -> Result<Moved, DiskError> {
    files::make_dir(archive)?;
    let _only_one = DirLock::take(archive)?;
    let before = Archived::read(dir)?;
    let mut archived = before.clone().unwrap_or(Archived { files: 0, head: Head { seq: 0, chain_hash: [0; 32] } });
    let mut records = Records::open(dir, log_id, None)?;
    let mut head = records.head();
    while let Some(record) = records.next() {
        let record = record?;
        let number = records.position().map_or(0, |(number, ..)| number);
        if number > archived.files + 1 {
            // The first record of a file: the previous file is complete, and all its records are old.
            archived = Archived { files: number - 1, head };
        }
        if !is_old(&record.payload) {
            break;
        }
        head = records.head();
    }
    let mut moved = Moved { upto: archived.head.seq, ..Moved::default() };
    // Files of an interrupted archiving are still here, too.
    let here: Vec<u32> = (1..=archived.files).filter(|number| dir.join(file_name(*number)).exists()).collect();
    for number in &here {
        moved.bytes += copy(&dir.join(file_name(*number)), &archive.join(file_name(*number)))?;
        moved.files += 1;
    }
    files::sync_dir(archive)?;
    if before.as_ref() != Some(&archived) && archived.files > 0 {
        archived.write(dir)?;
    }
    for number in here {
        let file = dir.join(file_name(number));
        fs::remove_file(&file).map_err(DiskError::io(&file, "removing"))?;
        index::forget(dir, number);
    }
    files::sync_dir(dir)?;
    Ok(moved)
}

/// Copies a file unless the target exists, compares both, and returns the length.
fn copy(from: &Path, to: &Path) -> Result<u64, DiskError> {
    if !to.exists() {
        let unfinished = to.with_extension("tmp");
        let copied = File::open(from).and_then(|mut source| {
            let mut target = File::create(&unfinished)?;
            io::copy(&mut source, &mut target)?;
            target.sync_all()
        });
        copied.map_err(|error| {
            let _ = fs::remove_file(&unfinished);
            DiskError::io(to, "copying an audit file")(error)
        })?;
        files::rename(&unfinished, to)?;
    }
    match is_same(from, to) {
        Ok(Some(length)) => Ok(length),
        Ok(None) => Err(DiskError::io(to, "archiving")(io::Error::new(
            io::ErrorKind::AlreadyExists,
            "a different file of this name exists; use a separate archive directory for each node",
        ))),
        Err(error) => Err(DiskError::io(to, "comparing the copy")(error)),
    }
}

/// Returns the length of two files if they are equal.
fn is_same(one: &Path, other: &Path) -> io::Result<Option<u64>> {
    let (mut one, mut other) = (File::open(one)?, File::open(other)?);
    let length = one.metadata()?.len();
    if other.metadata()?.len() != length {
        return Ok(None);
    }
    let (mut left, mut right) = (vec![0; 1 << 20], vec![0; 1 << 20]);
    loop {
        let read = one.read(&mut left)?;
        other.read_exact(&mut right[..read])?;
        match read {
            0 => return Ok(Some(length)),
            _ if left[..read] != right[..read] => return Ok(None),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests;

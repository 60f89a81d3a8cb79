//! `keymesh audit verify` and `keymesh audit archive`: work on the files of a node's log, without the node.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use keymesh_admin::error::AdminError;
use keymesh_admin::text::view::Detail;
use keymesh_server::config::Config;
use keymesh_server::disk::DiskError;
use keymesh_server::disk::audit_log::archived::{Moved, archive as move_files};
use keymesh_server::disk::audit_log::{Records, log_id};
use keymesh_server::disk::record_copies::{self, StoredCopy, Writers};
use keymesh_server::node_key;
use keymesh_wire::audit::AuditRecord;
use keymesh_wire::codec;
use keymesh_wire::ids::NodeId;
use keymesh_wire::time::{Millis, WallTime};

use crate::commands::audit::stored_log::{ArchivedFiles, Contradiction, LogDamage, StoredCopies, StoredLog};
use crate::node_error::failed;
use crate::output::Output;

/// Returns a node's data directory and configuration. `dir` is the node's directory or its data directory.
fn locate(dir: &Path, config: Option<&Path>) -> Result<(PathBuf, Config), AdminError> {
    let beside = || [dir.join("node.toml"), dir.join("../node.toml")].into_iter().find(|path| path.is_file());
    let path = config.map(Path::to_owned).or_else(beside).ok_or_else(|| {
        let what =
            format!("neither {0}/node.toml nor {0}/../node.toml exists; name it with --config FILE", dir.display());
        AdminError::usage(what)
    })?;
    let config = Config::load(&path).map_err(failed)?;
    if dir.join(LOG).is_dir() {
        return Ok((dir.to_owned(), config));
    }
    // The configuration may refer to another directory than the requested one, for example if that is a copy without
    // its log.
    let is_inside = |path: &Path| fs::canonicalize(path).ok()?.starts_with(fs::canonicalize(dir).ok()?).then_some(());
    if is_inside(&path).or_else(|| is_inside(&config.data_dir)).is_none() {
        return Err(AdminError::usage(format!(
            "{} has no audit log; the node's data is in {}",
            dir.display(),
            config.data_dir.display()
        )));
    }
    Ok((config.data_dir.clone(), config))
}

/// The directory of the audit log in a node's data directory.
const LOG: &str = "audit";

/// Opens a log with its archived files. If `archive` does not contain exactly those, opens the log without them and
/// returns the reason.
fn open_log(log: &Path, id: [u8; 32], archive: Option<&Path>) -> Result<(Records, Option<String>), AdminError> {
    let records = Records::open(log, id, None).map_err(failed)?;
    let Some(archive) = archive else { return Ok((records, None)) };
    let archived = records.archived().map_or(0, |archived| archived.files);
    match wrong_archive(archive, archived)? {
        Some(what) => Ok((records, Some(what))),
        None => Ok((Records::open_with_archive(log, id, archive).map_err(failed)?, None)),
    }
}

/// Returns the reason why a directory is not the archive of a log whose first `archived` files were moved.
fn wrong_archive(folder: &Path, archived: u32) -> Result<Option<String>, AdminError> {
    let failed = |source| AdminError::file(folder, "list the archive", source);
    let (mut found, mut is_archive) = (BTreeSet::new(), false);
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Ok(Some(format!("{} does not exist", folder.display())));
        }
        entries => entries.map_err(failed)?,
    };
    for entry in entries {
        let name = entry.map_err(failed)?.file_name().to_string_lossy().into_owned();
        is_archive |= name == LOCK;
        found.extend(name.strip_suffix(".log").and_then(|number| number.parse::<u32>().ok()));
    }
    let folder = folder.display();
    if let Some(missing) = (1..=archived).find(|number| !found.contains(number)) {
        return Ok(Some(format!(
            "{folder} has no file {missing:04}.log, but files 1 to {archived} of this log were archived; name the \
             directory to which `keymesh audit archive` moved them"
        )));
    }
    if let Some(other) = found.into_iter().find(|number| *number > archived) {
        return Ok(Some(format!(
            "{other:04}.log in {folder} is not in this log's history; it belongs to another log, or `keymesh audit \
             archive` was interrupted and has to be run again"
        )));
    }
    // Until the first file is old enough, `keymesh audit archive` only creates its lock file.
    let is_unused = archived == 0 && !is_archive;
    Ok(is_unused.then(|| format!("no files of this log were archived to {folder}; omit --archive")))
}

/// The lock file of `keymesh audit archive`.
const LOCK: &str = "node.lock";

/// Verifies the copies in the data directory `data`. Returns `None` if there are none.
fn verify_copies(
    data: &Path,
    config: &Config,
    keeper: &NodeId,
    archive: Option<&Path>,
) -> Result<Option<StoredCopies>, AdminError> {
    let log = data.join(record_copies::FOLDER);
    if !log.is_dir() {
        return Ok(None);
    }
    let (mut writers, mut unreadable, mut damage) = (Writers::default(), 0u64, None);
    // The archive contains this directory only after copies were moved there.
    let id = record_copies::log_id(&config.mesh, keeper);
    let archived = Records::open(&log, id, None).map_err(failed)?.archived().map(|archived| archived.head.seq);
    let archive = archive.filter(|_| archived.is_some()).map(|archive| archive.join(record_copies::FOLDER));
    let (records, wrong) = open_log(&log, id, archive.as_deref())?;
    for record in records {
        match record.map(|record| StoredCopy::from_payload(&record.payload)) {
            Ok(Ok(copy)) => writers.add(&copy),
            Ok(Err(_)) => unreadable += 1,
            Err(error) => {
                damage = Some(error.to_string());
                break;
            }
        }
    }
    let contradictions = writers.contradictions.iter();
    Ok(Some(StoredCopies {
        log: log.display().to_string(),
        records: writers.records,
        nodes: writers.nodes().copied().collect(),
        replaced: contradictions.map(|(node, sequence)| Contradiction { node: *node, sequence: *sequence }).collect(),
        damage: damage.clone().or(wrong.clone()),
        unreadable,
        archived: archived.filter(|_| archive.is_none()),
        chain_error: damage,
        archive_error: wrong,
    }))
}

/// Verifies a log, including the files that were moved to `archive`.
///
/// The result is successful only if there are records and every requested file was read.
pub fn verify(dir: &Path, config: Option<&Path>, archive: Option<&Path>) -> Result<Output, AdminError> {
    let (data, config) = locate(dir, config)?;
    let log = data.join(LOG);
    let node = node_key::inspect(&config.key_file).map_err(failed)?.0;
    let id = log_id(&config.mesh, &node);
    // Read this before the log, which may grow in the meantime.
    let copied = record_copies::read_note(&log).map_or(0, |saved| saved.taken);
    let (mut records, wrong) = open_log(&log, id, archive)?;
    let copies = verify_copies(&data, &config, &node, archive)?;
    let archived = records.archived().filter(|_| archive.is_none() || wrong.is_some());
    let archived = archived.map(|archived| archived.head.seq);
    let (mut read, mut unreadable, mut damage) = (0u64, 0u64, None);
    for record in records.by_ref() {
        match record {
            Ok(record) => {
                read += 1;
                unreadable += u64::from(codec::decode::<AuditRecord>(&record.payload, AuditRecord::LIMIT).is_err());
            }
            Err(error) => {
                damage = Some(error);
                break;
            }
        }
    }
    let head = records.head();
    if damage.is_none() && copied > head.seq {
        damage = Some(DiskError::AuditTruncated { path: log.clone(), found: head.seq, expected: copied });
    }
    let torn = records.torn_tail().map(|torn| format!("{} at {}: {}", torn.file.display(), torn.offset, torn.what));
    let unverified = wrong.or_else(|| (read == 0).then(|| format!("{} has no records", log.display())));
    let report = StoredLog {
        log: log.display().to_string(),
        node,
        records: read,
        head: head.seq,
        chain: hex(&head.chain_hash),
        unreadable,
        torn_tail: torn,
        verified: damage.is_none() && unverified.is_none(),
        archived,
        copies,
        chain_error: damage.as_ref().map(ToString::to_string),
        damage: damage.map(LogDamage::of).or(unverified.map(|what| LogDamage::Other { what })),
    };
    Ok(Output::of(&report, Detail::Summary))
}

fn hex(bytes: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(bytes)
}

/// Minimum age of archived records. A node that starts reads the latest records.
const MIN_AGE: Millis = Millis::seconds(24 * 3600);

/// Moves the oldest files of a log, and of the copies of other nodes' records, to another directory.
pub fn archive(
    now: WallTime,
    dir: &Path,
    config: Option<&Path>,
    to: &Path,
    older_than: Millis,
) -> Result<Output, AdminError> {
    if older_than < MIN_AGE {
        return Err(AdminError::usage("--older-than has to be at least 1d: a node needs its latest records"));
    }
    let (data, config) = locate(dir, config)?;
    let log = data.join(LOG);
    let node = node_key::inspect(&config.key_file).map_err(failed)?.0;
    let limit = WallTime(now.0.saturating_sub(older_than.0));
    // Records of newer versions cannot be read, so their time is unknown.
    let is_old = |payload: &[u8]| {
        codec::decode::<AuditRecord>(payload, AuditRecord::LIMIT).is_ok_and(|record| record.time < limit)
    };
    let Moved { files, bytes, upto } = move_files(&log, log_id(&config.mesh, &node), to, is_old).map_err(failed)?;
    let kept = data.join(record_copies::FOLDER);
    let copies = if kept.is_dir() {
        let is_old = |payload: &[u8]| {
            let record = StoredCopy::from_payload(payload).ok().and_then(|copy| copy.record());
            record.is_some_and(|record| record.time < limit)
        };
        move_files(&kept, record_copies::log_id(&config.mesh, &node), &to.join(record_copies::FOLDER), is_old)
            .map_err(failed)?
            .files
    } else {
        0
    };
    let report = ArchivedFiles {
        log: log.display().to_string(),
        archive: to.display().to_string(),
        files,
        bytes,
        upto,
        files_of_copies: copies,
        older_than,
    };
    Ok(Output::of(&report, Detail::Summary))
}

#[cfg(test)]
mod tests {
    use keymesh_server::disk::audit_log::{AuditLog, Options};

    use super::*;

    const ID: [u8; 32] = [7; 32];

    /// Creates a log with at least two archived files.
    fn archived(dir: &Path, archive: &Path) {
        let log = AuditLog::open(dir, &Options { file_limit: 16 * 1024, ..Options::new(ID) }).expect("the log opens");
        for _ in 0..400 {
            log.append_blocking(vec![1; 100]).expect("appended");
        }
        assert!(move_files(dir, ID, archive, |_| true).expect("archived").files >= 2);
    }

    /// Returns the reason why a log is not verified with this archive.
    fn refusal(dir: &Path, archive: &Path) -> String {
        let (mut records, wrong) = open_log(dir, ID, Some(archive)).expect("the log opens");
        records.verify().expect("the remaining files are valid");
        wrong.expect("a reason")
    }

    #[test]
    fn a_log_is_verified_only_with_its_own_complete_archive() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = |name: &str| folder.path().join(name);
        archived(&path("log"), &path("archive"));
        let (mut records, wrong) = open_log(&path("log"), ID, Some(&path("archive"))).expect("the log opens");
        assert_eq!((wrong, records.verify().expect("verifies").seq), (None, 400));

        assert!(refusal(&path("log"), &path("missing")).contains("missing"));
        fs::create_dir(path("empty")).expect("a folder");
        assert!(refusal(&path("log"), &path("empty")).contains("0001.log"));
        fs::copy(path("archive/0001.log"), path("archive/0099.log")).expect("a copy");
        assert!(refusal(&path("log"), &path("archive")).contains("0099.log"));
        fs::remove_file(path("archive/0099.log")).expect("removed");
        fs::remove_file(path("archive/0002.log")).expect("removed");
        assert!(refusal(&path("log"), &path("archive")).contains("0002.log"));
    }

    #[test]
    fn an_archive_without_files_is_accepted_only_if_the_archiver_made_it() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = |name: &str| folder.path().join(name);
        drop(AuditLog::open(&path("log"), &Options::new(ID)).expect("the log opens"));
        fs::create_dir(path("empty")).expect("a folder");
        assert!(refusal(&path("log"), &path("empty")).contains("--archive"));
        assert_eq!(move_files(&path("log"), ID, &path("archive"), |_| true).expect("nothing to do").files, 0);
        assert_eq!(open_log(&path("log"), ID, Some(&path("archive"))).expect("the log opens").1, None);
    }
}

//! The version of each key that encrypts new data, on disk.
//!
//! Guarantee: it only advances. A gateway that reads from nodes that are behind does not return to an earlier version, even
//! after a restart. Kubernetes would otherwise encrypt everything again. [`super::checks`] decides whether the version may be used.
//!
//! There are three exceptions. One is a version whose author lost the right to create it: a thief could have dated it far ahead,
//! and no later version would then replace it. Another is a version that no custodian has any more, as after a restore. The third is
//! a *provisional* one, which needed no backup at first, and lacks one now.
//!
//! A quorum without the version proves nothing, because a node that was rolled back and one that is behind could form
//! one.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};

use keymesh_client::atomic_file::AtomicFile;
use keymesh_wire::ids::{KeyId, VersionId};
use keymesh_wire::time::WallTime;

use super::survey::SurveyedVersion;

const HEADER: &str =
    "# The versions that encrypt new data. Written by keymesh-gateway. Without this file, they could revert.";
/// The start of a line that names a key with a provisional version.
const PROVISIONAL: &str = "# provisional ";
/// Maximum size of the file.
const MAX_BYTES: u64 = 64 * 1024 * 1024;

/// The position of a version among the versions of its key: time, height and id.
type Position = (WallTime, u64, VersionId);

/// The position of each present version, and whether it is provisional.
type Known = BTreeMap<KeyId, (Position, bool)>;

/// The present versions.
#[derive(Debug)]
pub(crate) struct CurrentVersions {
    path: PathBuf,
    known: Mutex<Known>,
}

impl CurrentVersions {
    /// Reads the file at `path`, which need not exist.
    ///
    /// # Errors
    /// If the file exists and cannot be read, or is damaged.
    pub fn open(path: PathBuf) -> io::Result<Self> {
        let text = match fs::metadata(&path) {
            Ok(facts) if facts.len() > MAX_BYTES => return Err(damaged()),
            Ok(_) => fs::read_to_string(&path)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            Err(error) => return Err(error),
        };
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        let provisional = text.lines().filter_map(|line| KeyId::from_text(line.strip_prefix(PROVISIONAL)?).ok());
        let provisional: BTreeSet<KeyId> = provisional.collect();
        let marked = |(key, position)| (key, (position, provisional.contains(&key)));
        let known: Option<_> = lines.map(|line| parse(line).map(marked)).collect();
        Ok(Self { path, known: Mutex::new(known.ok_or_else(damaged)?) })
    }

    fn lock(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the version of a key that encrypts new data.
    pub fn get(&self, key: &KeyId) -> Option<VersionId> {
        self.lock().get(key).map(|((.., version), _)| *version)
    }

    /// Returns true if no backup is known to have the present version of a key.
    pub(crate) fn is_provisional(&self, key: &KeyId) -> bool {
        self.lock().get(key).is_some_and(|(_, is_provisional)| *is_provisional)
    }

    /// Returns true if a version is newer than the present one.
    pub(crate) fn is_newer(&self, key: &KeyId, version: &SurveyedVersion) -> bool {
        self.lock().get(key).is_none_or(|(known, _)| *known < position(version))
    }

    /// Forgets the present version of a key if it is one of these.
    pub(crate) fn leave(&self, key: &KeyId, ended: &BTreeSet<VersionId>) {
        let mut known = self.lock();
        if known.get(key).is_some_and(|((.., version), _)| ended.contains(version)) {
            known.remove(key);
        }
    }

    /// Makes a newer version the present one, once that is on disk. Blocks.
    ///
    /// # Errors
    /// If the file cannot be written. The present version then stays.
    pub(crate) fn advance(&self, key: KeyId, version: &SurveyedVersion) -> io::Result<()> {
        self.advance_as(key, version, false)
    }

    /// Like [`CurrentVersions::advance`]. It also confirms a provisional version.
    pub(crate) fn advance_as(&self, key: KeyId, version: &SurveyedVersion, is_provisional: bool) -> io::Result<()> {
        let mut known = self.lock();
        let next = position(version);
        if known
            .get(&key)
            .is_some_and(|(present, was_provisional)| (*present, !was_provisional) >= (next, !is_provisional))
        {
            return Ok(());
        }
        let mut changed = known.clone();
        changed.insert(key, (next, is_provisional));
        let lines = changed.iter().map(|(key, ((time, height, version), _))| match *height {
            0 => format!("{key} {version} {}\n", time.0),
            height => format!("{key} {version} {} {height}\n", time.0),
        });
        let provisional = changed.iter().filter(|(_, (_, is_provisional))| *is_provisional);
        let marks = provisional.map(|(key, _)| format!("{PROVISIONAL}{key}\n"));
        let text: String = std::iter::once(format!("{HEADER}\n")).chain(lines).chain(marks).collect();
        let (draft, mut file) = AtomicFile::create(&self.path)?;
        file.write_all(text.as_bytes())?;
        draft.replace()?;
        *known = changed;
        Ok(())
    }
}

fn damaged() -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        "the file is damaged; restore it from a copy, or remove it to start again",
    )
}

fn position(version: &SurveyedVersion) -> Position {
    (version.time, version.height, version.version)
}

fn parse(line: &str) -> Option<(KeyId, Position)> {
    let mut words = line.split(' ');
    let (key, version) = (KeyId::from_text(words.next()?).ok()?, VersionId::from_text(words.next()?).ok()?);
    let time = words.next()?.parse().ok()?;
    let height = words.next().map_or(Ok(0), str::parse).ok()?;
    words.next().is_none().then_some((key, (WallTime(time), height, version)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: KeyId = KeyId::from_bytes([1; 32]);

    fn version(time: u64, byte: u8) -> SurveyedVersion {
        SurveyedVersion {
            time: WallTime(time),
            height: 0,
            version: VersionId::from_bytes([byte; 16]),
            root: None,
            capsule: keymesh_wire::ids::BlobHash::from_bytes([0; 32]),
            is_generated: true,
        }
    }

    #[test]
    fn a_version_stays_provisional_until_it_is_confirmed() {
        let folder = tempfile::tempdir().expect("a folder");
        let open = || CurrentVersions::open(folder.path().join("versions")).expect("readable");
        for (given, kept) in [(true, true), (false, false), (true, false)] {
            open().advance_as(KEY, &version(5, 1), given).expect("written");
            assert_eq!(open().is_provisional(&KEY), kept);
        }
    }

    #[test]
    fn the_version_never_reverts_even_after_a_restart() {
        let folder = tempfile::tempdir().expect("a folder");
        let open = || CurrentVersions::open(folder.path().join("versions")).expect("readable");
        let versions = open();
        assert_eq!(versions.get(&KEY), None);
        versions.advance(KEY, &version(5, 1)).expect("written");
        versions.advance(KEY, &version(4, 2)).expect("ignored");
        assert_eq!(versions.get(&KEY), Some(version(5, 1).version));
        let versions = open();
        assert!(!versions.is_newer(&KEY, &version(4, 2)) && versions.is_newer(&KEY, &version(6, 2)));
        versions.advance(KEY, &version(6, 2)).expect("written");
        assert_eq!(open().get(&KEY), Some(version(6, 2).version));
    }

    #[test]
    fn a_version_of_a_thief_does_not_stay_whatever_its_date() {
        let folder = tempfile::tempdir().expect("a folder");
        let open = || CurrentVersions::open(folder.path().join("versions")).expect("readable");
        let (stolen, next) = (version(u64::MAX - 1, 2), version(6, 3));
        open().advance(KEY, &stolen).expect("written");
        let versions = open();
        versions.leave(&KEY, &BTreeSet::from([version(5, 1).version]));
        assert!(!versions.is_newer(&KEY, &next), "another version is late");
        versions.leave(&KEY, &BTreeSet::from([stolen.version]));
        assert!(versions.is_newer(&KEY, &next));
        versions.advance(KEY, &next).expect("written");
        assert_eq!(open().get(&KEY), Some(next.version));
    }

    #[test]
    fn a_version_with_the_latest_possible_time_can_be_replaced() {
        let folder = tempfile::tempdir().expect("a folder");
        let open = || CurrentVersions::open(folder.path().join("versions")).expect("readable");
        let [first, second] =
            [(7, 2), (8, 1)].map(|(height, byte)| SurveyedVersion { height, ..version(u64::MAX, byte) });
        open().advance(KEY, &first).expect("written");
        assert!(open().is_newer(&KEY, &second));
        open().advance(KEY, &second).expect("written");
        assert_eq!(open().get(&KEY), Some(second.version));
        assert!(!open().is_newer(&KEY, &first));
    }

    #[test]
    fn a_damaged_file_is_not_ignored() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("versions");
        fs::write(&path, format!("{HEADER}\n{KEY} ver_00 5\n")).expect("written");
        assert_eq!(CurrentVersions::open(path).expect_err("damaged").kind(), io::ErrorKind::InvalidData);
    }

    #[test]
    fn a_version_that_cannot_be_stored_is_not_used() {
        let folder = tempfile::tempdir().expect("a folder");
        let versions = CurrentVersions::open(folder.path().join("none/versions")).expect("nothing there");
        assert!(versions.advance(KEY, &version(5, 1)).is_err());
        assert_eq!(versions.get(&KEY), None);
    }
}

//! The core's [`Archive`] in `archive.redb`, with one table for each document.
//!
//! The file is a cache of what follows from the store. So a damaged one is deleted, and the next start computes it again.
//! redb verifies its pages when the file is opened, and each row has a checksum that detects later damage.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use keymesh_mesh::archive::{Archive, Changes, Row};
use keymesh_wire::ids::DocumentId;
use redb::{Database, ReadOnlyTable, ReadableDatabase, ReadableTable as _, StorageBackend, TableDefinition};

use super::error::DiskError;
use super::redb_store::{open_database, open_file, store_file, verified_value, with_checksum};
use super::space::Space;

/// The name of the file in the data directory.
pub const FILE: &str = "archive.redb";
/// The name of the rows in their checksums.
const ROWS: &str = "archive";
/// Each write waits for the device, so it should be worth that.
const BATCH_SIZE: usize = 256;

type Table = ReadOnlyTable<&'static [u8], &'static [u8]>;

/// See the [module](self).
#[derive(Debug)]
pub struct DiskArchive {
    path: PathBuf,
    db: Database,
    failure: OnceLock<String>,
}

impl DiskArchive {
    /// Opens the archive of a data directory. Starts a new one if it is missing or damaged.
    pub(super) fn open(dir: &Path) -> Result<Self, DiskError> {
        let path = dir.join(FILE);
        let open = || Self::open_on(&path, store_file(&path, open_file(&path, true)?)?);
        match open() {
            Err(DiskError::StoreDamaged { what, .. }) => {
                tracing::warn!(
                    "{}: the archive was damaged ({what}); computing it again from the store",
                    path.display()
                );
                std::fs::remove_file(&path).map_err(DiskError::io(&path, "deleting the damaged archive"))?;
                open()
            }
            opened => opened,
        }
    }

    fn open_on(path: &Path, backend: impl StorageBackend) -> Result<Self, DiskError> {
        Ok(Self { path: path.to_path_buf(), db: open_database(path, backend)?, failure: OnceLock::new() })
    }

    /// Returns an error if a read or write has failed, on any thread. The node must end then.
    pub fn check(&self) -> Result<(), DiskError> {
        self.failure
            .get()
            .map_or(Ok(()), |what| Err(DiskError::Archive { path: self.path.clone(), what: what.clone() }))
    }

    /// Runs code that uses the archive, and returns a failure of the archive as an error instead of a panic.
    pub(crate) fn guard<T>(&self, work: impl FnOnce() -> T) -> Result<T, DiskError> {
        let outcome = catch_unwind(AssertUnwindSafe(work));
        self.check()?;
        Ok(outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    }

    /// Reads from the table of a document. A document without one has no rows.
    fn read<T: Default>(&self, document: &DocumentId, read: impl FnOnce(&Table) -> Result<T, redb::Error>) -> T {
        let outcome = || match self.db.begin_read()?.open_table(TableDefinition::new(&document.to_string())) {
            Ok(table) => read(&table),
            Err(redb::TableError::TableDoesNotExist(_)) => Ok(T::default()),
            Err(error) => Err(error.into()),
        };
        outcome().unwrap_or_else(|error: redb::Error| self.fail(&format!("reading failed: {error}")))
    }

    fn value(&self, key: &[u8], stored: &[u8]) -> Vec<u8> {
        let value = verified_value(&self.path, ROWS, key, stored);
        value.unwrap_or_else(|_| self.fail("the checksum of a row does not match")).to_vec()
    }

    fn try_write(&self, document: &DocumentId, mut changes: Changes) -> Result<(), redb::Error> {
        let name = document.to_string();
        let definition = TableDefinition::<&[u8], &[u8]>::new(&name);
        let txn = self.db.begin_write()?;
        if changes.replaces_all {
            txn.delete_table(definition)?;
        }
        // In this order, each page is read once. The sort keeps the order of changes to one row.
        changes.rows.sort_by(|(one, _), (other, _)| one.cmp(other));
        let mut table = txn.open_table(definition)?;
        for (key, value) in &changes.rows {
            match value {
                Some(value) => table.insert(&**key, &*with_checksum(ROWS, key, value))?,
                None => table.remove(&**key)?,
            };
        }
        drop(table);
        Ok(txn.commit()?)
    }
}

impl Archive for DiskArchive {
    fn get(&self, document: &DocumentId, key: &[u8]) -> Option<Vec<u8>> {
        self.read(document, |table| Ok(table.get(key)?.map(|stored| self.value(key, stored.value()))))
    }

    fn list(&self, document: &DocumentId, prefix: &[u8], from: &[u8], limit: usize) -> Vec<Row> {
        self.read(document, |table| {
            let mut rows = Vec::new();
            for row in table.range(from..)?.take(limit) {
                let (key, stored) = row?;
                if !key.value().starts_with(prefix) {
                    break;
                }
                rows.push((key.value().to_vec(), self.value(key.value(), stored.value())));
            }
            Ok(rows)
        })
    }

    fn write(&self, document: &DocumentId, changes: Changes) {
        self.try_write(document, changes).unwrap_or_else(|error| self.fail(&format!("writing failed: {error}")));
    }

    fn has_space(&self) -> bool {
        self.path.parent().and_then(|dir| Space::of(dir).ok()).is_some_and(|space| space.is_plenty())
    }

    fn batch_size(&self) -> usize {
        BATCH_SIZE
    }

    fn fail(&self, what: &str) -> ! {
        if self.failure.set(what.to_owned()).is_ok()
            && let Err(error) = std::fs::remove_file(&self.path)
        {
            tracing::warn!(%error, "cannot delete {}; delete it before the next start", self.path.display());
        }
        // This unwinds like a panic, but is not logged as a bug.
        std::panic::resume_unwind(Box::new(what.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use rand_chacha::ChaCha20Rng;
    use rand_core::SeedableRng;

    use super::super::powercut::CutFile;
    use super::*;

    const ONE: DocumentId = DocumentId::from_bytes([1; 32]);
    const OTHER: DocumentId = DocumentId::from_bytes([2; 32]);

    /// Returns changes after which a document has the rows 0 to 39, all with this value.
    fn round(value: u8) -> Changes {
        let rows = (0..40).map(|key| (vec![key / 10, key], Some(vec![value; 200]))).collect();
        Changes { replaces_all: value.is_multiple_of(2), rows }
    }

    #[test]
    fn rows_are_listed_by_prefix_and_belong_to_one_document() {
        let dir = tempfile::tempdir().unwrap();
        let archive = DiskArchive::open(dir.path()).unwrap();
        archive.write(&ONE, round(1));
        let rows = vec![(vec![1, 12], None), (vec![1, 13], None), (vec![1, 13], Some(vec![7]))];
        archive.write(&ONE, Changes { replaces_all: false, rows });
        let keys: Vec<u8> = archive.list(&ONE, &[1], &[1, 11], 100).iter().map(|(key, _)| key[1]).collect();
        assert_eq!(keys, [11, 13, 14, 15, 16, 17, 18, 19]);
        assert_eq!((archive.get(&ONE, &[1, 13]), archive.get(&OTHER, &[1, 13])), (Some(vec![7]), None));
        archive.write(&OTHER, Changes { replaces_all: true, rows: Vec::new() });
        assert_eq!(archive.list(&ONE, &[], &[], 5).len(), 5);
    }

    #[test]
    fn a_power_cut_at_any_write_leaves_all_changes_or_none() {
        let (path, mut rng) = (Path::new(FILE), ChaCha20Rng::seed_from_u64(1));
        let file = CutFile::new(Vec::new(), None);
        DiskArchive::open_on(path, file.clone()).unwrap().write(&ONE, round(1));
        let before = file.cut(&mut rng);
        for operations in 0.. {
            let file = CutFile::new(before.clone(), Some(operations));
            let written = DiskArchive::open_on(path, file.clone()).map_or(0, |archive| {
                (2..=4).take_while(|value| archive.try_write(&ONE, round(*value)).is_ok()).count()
            });
            let archive = DiskArchive::open_on(path, CutFile::new(file.cut(&mut rng), None)).unwrap();
            let values: Vec<usize> = archive.list(&ONE, &[], &[], 100).iter().map(|row| row.1[0].into()).collect();
            assert!(values == [written + 1; 40] || values == [written + 2; 40], "after {operations}: {values:?}");
            if written == 3 {
                assert!(operations > 6, "each round needs a write and a sync");
                break;
            }
        }
    }

    #[test]
    fn a_damaged_archive_is_replaced_and_a_failed_read_deletes_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(FILE);
        DiskArchive::open(dir.path()).unwrap().write(&ONE, round(0xab));
        let whole = std::fs::read(&path).unwrap();
        let mut flipped = whole.clone();
        flipped[whole.windows(200).position(|window| window == [0xab; 200]).unwrap()] = 0;
        for damaged in [flipped, whole[..whole.len() / 2].to_vec(), b"text".to_vec()] {
            std::fs::write(&path, damaged).unwrap();
            assert_eq!(DiskArchive::open(dir.path()).unwrap().list(&ONE, &[], &[], 1), []);
        }
        let archive = DiskArchive::open(dir.path()).unwrap();
        let failed = archive.guard(|| archive.value(b"key", b"a value without its checksum"));
        assert!(matches!(failed, Err(DiskError::Archive { .. })) && archive.check().is_err() && !path.exists());
    }
}

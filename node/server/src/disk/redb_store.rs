//! [`Store`] over redb.
//!
//! Three checks detect altered data, because each misses some cases that another one detects:
//! - redb verifies all its page checksums when the store is opened. This detects a flipped byte in the tree, even one
//!   that would only make a record unfindable.
//! - Eight bytes of SHA-256 precede every value and are verified on every read. This detects damage that happens later,
//!   and a value under a key that is not its own.
//! - `store.commits`, next to the store, has the number of the last acknowledged commit ([`RedbStore::rolled_back`]).
//!   redb falls back to the previous commit when the last one does not verify, which would be a silent loss. The file
//!   is written after each commit without a sync, so it is never ahead of the store. After a power cut it may be
//!   behind, and then detects less.
//!
//! A copy of the file has all statements, even if this process writes during the copying (`super::pinned`).
//!
//! The store records the mesh and level for which it was created, and does not open for others.
//! [`super::lock::DirLock`] keeps a second process away with a clear message; redb's own lock is the last resort.

use std::fs::{File, OpenOptions};
use std::ops::Bound;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError, RwLock};

use keymesh_wire::ids::{DocumentId, MeshId, StatementId};
use redb::{
    Database, Durability, ReadTransaction, ReadableDatabase, ReadableTable, StorageBackend, TableDefinition,
    WriteTransaction,
};
use sha2::{Digest, Sha256};

use super::error::{DiskError, is_disk_full};
use super::files;
use super::pinned::Pinned;
use super::presence::Present;
use super::store::{Batch, Family, Record, Store, Verified, statement_key, statement_of_key};
use super::store_file::StoreFile;

type Table = TableDefinition<'static, &'static [u8], &'static [u8]>;

const OWN: Table = TableDefinition::new("keymesh");
const OWN_NAME: &str = "keymesh";
const HEADER: &[u8] = b"header";
const COMMITS: &[u8] = b"commits";
const CHECKSUM_BYTES: usize = 8;
const WITNESS_BYTES: usize = 32;

/// Memory for redb's page cache. Its default of 1 GiB is more than a whole node should use.
const CACHE_BYTES: usize = 32 << 20;

fn table(family: Family) -> Table {
    TableDefinition::new(family.name())
}

/// An upgrade from one schema to the next, in one transaction with the new schema number.
pub(crate) type Migration = fn(&mut Migrating<'_>) -> Result<(), DiskError>;

/// The upgrades that this program knows: element `i` leads from schema `i + 1` to `i + 2`.
pub(crate) const MIGRATIONS: &[Migration] = &[];

/// The schema that this program writes.
pub const SCHEMA: u64 = MIGRATIONS.len() as u64 + 1;

/// The properties that a store must match to be opened.
#[derive(Debug, Clone, Copy)]
pub struct StoreOptions<'a> {
    /// The mesh to which this node belongs.
    pub mesh: MeshId,
    /// The level of this program. An older store is upgraded to it, and a newer one is refused.
    pub level: u32,
    /// The schema upgrades that this program knows; [`MIGRATIONS`] outside tests.
    pub migrations: &'a [Migration],
}

impl StoreOptions<'_> {
    fn schema(&self) -> u32 {
        u32::try_from(self.migrations.len()).map_or(u32::MAX, |steps| steps.saturating_add(1))
    }
}

#[derive(minicbor::Encode, minicbor::Decode)]
struct Header {
    #[n(0)]
    schema: u32,
    #[n(1)]
    level: u32,
    #[n(2)]
    mesh: MeshId,
    /// Random, so that the commit number of a store that was moved away is not applied to the next one.
    #[cbor(n(3), with = "minicbor::bytes")]
    instance: [u8; 16],
}

/// Receives each verified record: its family, key and value.
pub type Reading<'t> = dyn FnMut(Family, &[u8], &[u8]) + 't;

/// A redb file in a data directory.
#[derive(Debug)]
pub struct RedbStore {
    path: PathBuf,
    /// Declared before the database, which cannot close cleanly while pages are pinned.
    commits: Mutex<Commits>,
    /// `None` if it could not be opened again after a failed write.
    db: RwLock<Option<Database>>,
    rolled_back: Option<RolledBack>,
    /// The file as it was opened; `None` for other backends.
    present: Option<Present>,
}

/// A store that is older than its last acknowledged commit. It was restored from a copy, or the commit did not reach
/// the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RolledBack {
    /// The last commit in the store.
    pub found: u64,
    /// The last commit that was acknowledged.
    pub acknowledged: u64,
}

#[derive(Debug)]
struct Commits {
    last: u64,
    instance: [u8; 16],
    witness: Option<File>,
    stopped: Option<Stopped>,
    pinned: Pinned,
}

/// A failed write, after which the store has to be reopened before it accepts more.
#[derive(Debug)]
struct Stopped {
    what: String,
    /// Only disk space was missing, so this process may reopen the store.
    is_full: bool,
}

impl RedbStore {
    /// Opens `dir/store.redb`, creating it if there is none, and verifies every byte in use.
    pub fn open(dir: &Path, options: &StoreOptions<'_>) -> Result<Self, DiskError> {
        Self::open_reading(dir, options, &mut |_, _, _| ())
    }

    /// Like [`RedbStore::open`], but passes every record to `take` as it is verified: family, key and value, in key
    /// order. A start therefore reads the records only once after redb has verified its pages.
    pub(crate) fn open_reading(
        dir: &Path,
        options: &StoreOptions<'_>,
        take: &mut Reading<'_>,
    ) -> Result<Self, DiskError> {
        let path = path(dir);
        if !path.try_exists().map_err(DiskError::io(&path, "checking for the store"))? {
            // Created under another name until it is complete, because an empty or partial store always counts as
            // damaged.
            files::rename(&create(dir, options)?, &path)?;
            files::sync_dir(dir)?;
        }
        let witness = open_file(&dir.join("store.commits"), true)?;
        Self::open_file(&path, Some(witness), options, take)
    }

    /// Opens the store in a file.
    pub(super) fn open_file(
        path: &Path,
        witness: Option<File>,
        options: &StoreOptions<'_>,
        take: &mut Reading<'_>,
    ) -> Result<Self, DiskError> {
        let mut store = Self::open_on(path, store_file(path, open_file(path, false)?)?, witness, options, take)?;
        // The file grows and shrinks, so its length is not compared.
        let present = Present::of(path).map_err(DiskError::io(path, "checking the store"))?;
        store.present = Some(Present { len: 0, ..present });
        Ok(store)
    }

    /// Returns what other programs did to the open file, if anything. Its contents are then lost when this process
    /// ends.
    pub(crate) fn changed(&self) -> Option<String> {
        self.present.as_ref()?.changed().ok()?
    }

    /// Returns how far the store was behind its last acknowledged commit when it was opened.
    pub(crate) fn rolled_back(&self) -> Option<RolledBack> {
        self.rolled_back
    }

    /// Returns the documents and ids of up to `limit` statements in a range. Does not read the statements.
    pub(crate) fn statement_ids(
        &self,
        range: [Bound<(DocumentId, StatementId)>; 2],
        limit: usize,
    ) -> Result<Vec<(DocumentId, StatementId)>, DiskError> {
        let keys = range.map(|bound| bound.map(|(document, id)| statement_key(document, id)));
        let [from, to] = keys.each_ref().map(|bound| bound.as_ref().map(|key| &key[..]));
        let ids = || -> Result<Vec<_>, redb::Error> {
            let table = self.begin_read()?.open_table(table(Family::Statements))?;
            let records = table.range((from, to))?.take(limit);
            let ids = records.map(|record| record.map(|(key, _)| statement_of_key(key.value())));
            Ok(ids.filter_map(Result::transpose).collect::<Result<_, _>>()?)
        };
        ids().map_err(|error| failure(&self.path, "listing statements", error))
    }

    /// Creates a new store on an empty backend and closes it.
    pub(crate) fn create_on(
        path: &Path,
        backend: impl StorageBackend,
        options: &StoreOptions<'_>,
    ) -> Result<(), DiskError> {
        let failed = |error: redb::Error| failure(path, "creating the store", error);
        let mut instance = [0; 16];
        getrandom::fill(&mut instance)
            .map_err(|error| DiskError::io(path, "generating an instance id")(std::io::Error::other(error)))?;
        let header = Header { schema: options.schema(), level: options.level, mesh: options.mesh, instance };
        let db = Database::builder()
            .set_cache_size(CACHE_BYTES)
            .create_with_backend(backend)
            .map_err(|e| failed(e.into()))?;
        let mut txn = db.begin_write().map_err(|e| failed(e.into()))?;
        txn.set_durability(Durability::Immediate).map_err(|e| failed(e.into()))?;
        for family in Family::ALL {
            txn.open_table(table(family)).map_err(|e| failed(e.into()))?;
        }
        put_own(&txn, HEADER, &encode(&header)).map_err(failed)?;
        put_own(&txn, COMMITS, &0u64.to_be_bytes()).map_err(failed)?;
        txn.commit().map_err(|e| failed(e.into()))?;
        db.close().map_err(|e| failed(e.into()))
    }

    /// Opens an existing store on a backend.
    pub(crate) fn open_on(
        path: &Path,
        backend: impl StorageBackend,
        witness: Option<File>,
        options: &StoreOptions<'_>,
        take: &mut Reading<'_>,
    ) -> Result<Self, DiskError> {
        let damaged = |what: &str| DiskError::StoreDamaged { path: path.to_path_buf(), what: what.to_owned() };
        if backend.len().map_err(|error| failure(path, "reading the length", redb::StorageError::from(error).into()))?
            == 0
        {
            return Err(damaged("the file is empty"));
        }
        let db = open_database(path, backend)?;
        let (header, last) = read_own(path, &db)?;
        if header.schema > options.schema() {
            let (found, supported) = (header.schema, options.schema());
            return Err(DiskError::NewerSchema { path: path.to_path_buf(), found, supported });
        }
        if header.mesh != options.mesh {
            let (found, expected) = (header.mesh, options.mesh);
            return Err(DiskError::OtherMesh { path: path.to_path_buf(), found, expected });
        }
        if header.level > options.level {
            let (found, supported) = (header.level, options.level);
            return Err(DiskError::NewerLevel { path: path.to_path_buf(), found, supported });
        }
        let acknowledged = witness.as_ref().and_then(|file| read_witness(file, header.instance));
        let rolled_back =
            acknowledged.filter(|at| *at > last).map(|acknowledged| RolledBack { found: last, acknowledged });
        let pinned = Pinned::new(db.begin_read().ok());
        let commits = Mutex::new(Commits { last, instance: header.instance, witness, stopped: None, pinned });
        let store = Self { path: path.to_path_buf(), commits, db: RwLock::new(Some(db)), rolled_back, present: None };
        if header.schema < options.schema() {
            // Verified before the upgrades change anything, and read after them.
            store.verify()?;
            store.upgrade(header, options)?;
            store.read_all(take)?;
        } else {
            store.read_all(take)?;
            store.upgrade(header, options)?;
        }
        Ok(store)
    }

    fn begin_read(&self) -> Result<ReadTransaction, redb::Error> {
        let db = self.db.read().unwrap_or_else(PoisonError::into_inner);
        Ok(db.as_ref().ok_or(redb::Error::PreviousIo)?.begin_read()?)
    }

    fn begin_write(&self) -> Result<WriteTransaction, redb::Error> {
        let db = self.db.read().unwrap_or_else(PoisonError::into_inner);
        Ok(db.as_ref().ok_or(redb::Error::PreviousIo)?.begin_write()?)
    }

    /// Reopens the file after a commit for which there was no space. Only this shows whether the commit was stored.
    fn reopen(&self, commits: &mut Commits) -> Result<(), DiskError> {
        commits.pinned = Pinned::new(None);
        let mut db = self.db.write().unwrap_or_else(PoisonError::into_inner);
        // The old database locks the file while it is open.
        drop(db.take());
        let opened = open_file(&self.path, false)
            .and_then(|file| open_database(&self.path, store_file(&self.path, file)?))
            .and_then(|opened| Ok((read_own(&self.path, &opened)?, opened)));
        let ((_, last), opened) = opened.map_err(|error| match error {
            // A reader still uses the old database.
            DiskError::Locked { path, .. } => DiskError::Full { path, doing: "reopening the store" },
            error => error,
        })?;
        if last < commits.last {
            let what = format!("it ends at commit {last}, but commit {} was acknowledged", commits.last);
            return Err(DiskError::StoreDamaged { path: self.path.clone(), what });
        }
        (commits.last, commits.stopped) = (last, None);
        *db = Some(opened);
        Ok(())
    }

    /// Verifies every record and passes it to `take`.
    fn read_all(&self, take: &mut Reading<'_>) -> Result<(), DiskError> {
        let failed = |error: redb::Error| failure(&self.path, "checking records", error);
        let txn = self.begin_read().map_err(failed)?;
        for family in Family::ALL {
            let table = match txn.open_table(table(family)) {
                Ok(table) => table,
                // A newer schema introduced this family.
                Err(redb::TableError::TableDoesNotExist(_)) => continue,
                Err(error) => return Err(failed(error.into())),
            };
            for item in table.iter().map_err(|e| failed(e.into()))? {
                let (key, stored) = item.map_err(|e| failed(e.into()))?;
                let (key, stored) = (key.value(), stored.value());
                let value = verified_value(&self.path, family.name(), key, stored)?;
                if family == Family::Statements && statement_of_key(key).is_none() {
                    return Err(damaged_record(&self.path, family.name(), key, "its key is not a statement's"));
                }
                take(family, key, value);
            }
        }
        Ok(())
    }

    /// Upgrades an older store to this program's schema and level in one transaction.
    fn upgrade(&self, mut header: Header, options: &StoreOptions<'_>) -> Result<(), DiskError> {
        if header.schema == options.schema() && header.level == options.level {
            return Ok(());
        }
        let failed = |error: redb::Error| failure(&self.path, "upgrading the schema", error);
        let txn = self.begin_write().map_err(failed)?;
        for (from, step) in (1u32..).zip(options.migrations).skip(header.schema.saturating_sub(1) as usize) {
            step(&mut Migrating { txn: &txn, path: &self.path }).map_err(|error| DiskError::Migration {
                path: self.path.clone(),
                from,
                what: error.to_string(),
            })?;
        }
        header.schema = options.schema();
        header.level = options.level;
        put_own(&txn, HEADER, &encode(&header)).map_err(failed)?;
        txn.commit().map_err(|e| failed(e.into()))
    }

    fn write(&self, number: u64, batch: &Batch) -> Result<(), redb::Error> {
        let mut txn = self.begin_write()?;
        txn.set_durability(Durability::Immediate)?;
        for family in Family::ALL {
            let mut changes = batch.changes().iter().filter(|change| change.family == family).peekable();
            if changes.peek().is_none() {
                continue;
            }
            let mut table = txn.open_table(table(family))?;
            for change in changes {
                match &change.value {
                    Some(value) => {
                        table.insert(&*change.key, &*with_checksum(family.name(), &change.key, value))?;
                    }
                    None => {
                        table.remove(&*change.key)?;
                    }
                }
            }
        }
        put_own(&txn, COMMITS, &number.to_be_bytes())?;
        txn.commit()?;
        Ok(())
    }
}

impl Store for RedbStore {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        let stored = || -> Result<Option<Vec<u8>>, redb::Error> {
            let table = self.begin_read()?.open_table(table(family))?;
            Ok(table.get(key)?.map(|guard| guard.value().to_vec()))
        };
        let stored = stored().map_err(|error| failure(&self.path, "reading a record", error))?;
        stored.map(|stored| verified_value(&self.path, family.name(), key, &stored).map(<[u8]>::to_vec)).transpose()
    }

    fn range(
        &self,
        family: Family,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Record>, DiskError> {
        let failed = |error: redb::Error| failure(&self.path, "reading records", error);
        let txn = self.begin_read().map_err(failed)?;
        let table = txn.open_table(table(family)).map_err(|e| failed(e.into()))?;
        let from = after.map_or(prefix, |after| after.max(prefix));
        let mut records = Vec::new();
        for item in table.range(from..).map_err(|e| failed(e.into()))? {
            let (key, stored) = item.map_err(|e| failed(e.into()))?;
            let (key, stored) = (key.value(), stored.value());
            if records.len() == limit || !key.starts_with(prefix) {
                break;
            }
            if after == Some(key) {
                continue;
            }
            let value = verified_value(&self.path, family.name(), key, stored)?.to_vec();
            records.push(Record { key: key.to_vec(), value });
        }
        Ok(records)
    }

    fn commit(&self, batch: &Batch) -> Result<u64, DiskError> {
        let mut commits = self.commits.lock().expect("no commit panics while it holds the lock");
        match &commits.stopped {
            None => {}
            Some(Stopped { is_full: true, .. }) => self.reopen(&mut commits)?,
            Some(Stopped { what, .. }) => {
                return Err(DiskError::StoreStopped { path: self.path.clone(), what: what.clone() });
            }
        }
        if batch.is_empty() {
            return Ok(commits.last);
        }
        let number = commits.last + 1;
        if let Err(error) = self.write(number, batch) {
            let error = failure(&self.path, "committing", error);
            commits.stopped = Some(Stopped { what: error.to_string(), is_full: error.is_full() });
            return Err(error);
        }
        commits.last = number;
        commits.pinned.count(&self.path, batch.changes().len(), || self.begin_read().ok());
        if let Some(file) = &commits.witness
            && let Err(error) = file.write_all_at(&witness(commits.instance, number), 0)
        {
            // The commit is durable. Until the next one, a rollback to the previous commit would not be detected.
            tracing::warn!(%error, "cannot update store.commits, which exposes a rolled-back store");
        }
        Ok(number)
    }

    fn verify(&self) -> Result<Verified, DiskError> {
        let mut verified = Verified::default();
        self.read_all(&mut |_, key, value| {
            verified.records += 1;
            verified.bytes += (key.len() + value.len()) as u64;
        })?;
        Ok(verified)
    }
}

/// A store during a schema upgrade. All changes become durable together with the new schema number, or not at all.
pub struct Migrating<'t> {
    txn: &'t WriteTransaction,
    path: &'t Path,
}

impl Migrating<'_> {
    /// Returns every record of a family in key order.
    pub fn records(&self, family: Family) -> Result<Vec<Record>, DiskError> {
        let failed = |error: redb::Error| failure(self.path, "reading records", error);
        let table = self.txn.open_table(table(family)).map_err(|e| failed(e.into()))?;
        let mut records = Vec::new();
        for item in table.iter().map_err(|e| failed(e.into()))? {
            let (key, stored) = item.map_err(|e| failed(e.into()))?;
            let value = verified_value(self.path, family.name(), key.value(), stored.value())?.to_vec();
            records.push(Record { key: key.value().to_vec(), value });
        }
        Ok(records)
    }

    pub fn put(&mut self, family: Family, key: &[u8], value: &[u8]) -> Result<(), DiskError> {
        let failed = |error: redb::Error| failure(self.path, "writing a record", error);
        let mut table = self.txn.open_table(table(family)).map_err(|e| failed(e.into()))?;
        table.insert(key, &*with_checksum(family.name(), key, value)).map_err(|e| failed(e.into()))?;
        Ok(())
    }

    pub fn delete(&mut self, family: Family, key: &[u8]) -> Result<(), DiskError> {
        let failed = |error: redb::Error| failure(self.path, "removing a record", error);
        let mut table = self.txn.open_table(table(family)).map_err(|e| failed(e.into()))?;
        table.remove(key).map_err(|e| failed(e.into()))?;
        Ok(())
    }
}

/// Returns the path of the store in a data directory.
pub(super) fn path(dir: &Path) -> PathBuf {
    dir.join("store.redb")
}

/// Creates a new store next to its final path, and returns its temporary path.
pub(super) fn create(dir: &Path, options: &StoreOptions<'_>) -> Result<PathBuf, DiskError> {
    let unfinished = dir.join("store.redb.new");
    let file = open_file(&unfinished, true)?;
    file.set_len(0).map_err(DiskError::io(&unfinished, "emptying"))?;
    RedbStore::create_on(&unfinished, store_file(&unfinished, file)?, options)?;
    Ok(unfinished)
}

pub(super) fn open_file(path: &Path, create: bool) -> Result<File, DiskError> {
    OpenOptions::new()
        .read(true)
        .write(true)
        .create(create)
        .mode(0o600)
        .open(path)
        .map_err(DiskError::io(path, "opening"))
}

/// Opens a database. redb returns an error for a damaged file, but test builds include its debug assertions, and a
/// panic on bytes from a disk must not end the node without naming the file.
pub(super) fn open_database(path: &Path, backend: impl StorageBackend) -> Result<Database, DiskError> {
    let opened = catch_unwind(AssertUnwindSafe(|| {
        Database::builder().set_cache_size(CACHE_BYTES).set_check_integrity_on_open(true).create_with_backend(backend)
    }));
    match opened {
        Ok(Ok(db)) => Ok(db),
        Ok(Err(error)) => Err(failure(path, "opening the store", error.into())),
        Err(_) => {
            let what = "its pages contradict each other".to_owned();
            Err(DiskError::StoreDamaged { path: path.to_path_buf(), what })
        }
    }
}

pub(super) fn store_file(path: &Path, file: File) -> Result<StoreFile, DiskError> {
    StoreFile::new(file).map_err(|error| failure(path, "opening the store", error))
}

fn encode(header: &Header) -> Vec<u8> {
    minicbor::to_vec(header).expect("encoding into memory cannot fail")
}

fn put_own(txn: &WriteTransaction, key: &[u8], value: &[u8]) -> Result<(), redb::Error> {
    txn.open_table(OWN)?.insert(key, &*with_checksum(OWN_NAME, key, value))?;
    Ok(())
}

fn read_own(path: &Path, db: &Database) -> Result<(Header, u64), DiskError> {
    let failed = |error: redb::Error| failure(path, "reading the header", error);
    let damaged = |what: &str| DiskError::StoreDamaged { path: path.to_path_buf(), what: what.to_owned() };
    let txn = db.begin_read().map_err(|e| failed(e.into()))?;
    let own = txn.open_table(OWN).map_err(|e| failed(e.into()))?;
    let read = |key: &[u8]| -> Result<Vec<u8>, DiskError> {
        let guard = own.get(key).map_err(|e| failed(e.into()))?.ok_or_else(|| damaged("its header is missing"))?;
        Ok(verified_value(path, OWN_NAME, key, guard.value())?.to_vec())
    };
    let header = minicbor::decode(&read(HEADER)?).map_err(|_| damaged("its header is unreadable"))?;
    let commits = read(COMMITS)?.try_into().map_err(|_| damaged("its commit number is unreadable"))?;
    Ok((header, u64::from_be_bytes(commits)))
}

fn checksum(family: &str, key: &[u8], value: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let mut hash = Sha256::new();
    hash.update(family);
    hash.update([0]);
    hash.update((key.len() as u64).to_be_bytes());
    hash.update(key);
    hash.update(value);
    let digest: [u8; 32] = hash.finalize().into();
    let (check, _) = digest.split_first_chunk().expect("a digest is longer than a checksum");
    *check
}

pub(super) fn with_checksum(family: &str, key: &[u8], value: &[u8]) -> Vec<u8> {
    let mut stored = Vec::with_capacity(CHECKSUM_BYTES + value.len());
    stored.extend_from_slice(&checksum(family, key, value));
    stored.extend_from_slice(value);
    stored
}

/// Returns the value of a stored record if its checksum matches.
pub(super) fn intact_value<'a>(family: Family, key: &[u8], stored: &'a [u8]) -> Option<&'a [u8]> {
    verified_value(Path::new(""), family.name(), key, stored).ok()
}

pub(super) fn verified_value<'a>(
    path: &Path,
    family: &str,
    key: &[u8],
    stored: &'a [u8],
) -> Result<&'a [u8], DiskError> {
    match stored.split_first_chunk::<CHECKSUM_BYTES>() {
        Some((found, value)) if *found == checksum(family, key, value) => Ok(value),
        Some(_) => Err(damaged_record(path, family, key, "its checksum does not match")),
        None => Err(damaged_record(path, family, key, "it is too short")),
    }
}

fn damaged_record(path: &Path, family: &str, key: &[u8], what: &str) -> DiskError {
    let key = &key[..key.len().min(64)];
    let what = format!("record {} of {family}: {what}", data_encoding::HEXLOWER.encode(key));
    DiskError::StoreDamaged { path: path.to_path_buf(), what }
}

fn witness(instance: [u8; 16], number: u64) -> [u8; WITNESS_BYTES] {
    let mut bytes = [0; WITNESS_BYTES];
    bytes[..16].copy_from_slice(&instance);
    bytes[16..24].copy_from_slice(&number.to_be_bytes());
    let check = checksum("witness", &instance, &bytes[16..24]);
    bytes[24..].copy_from_slice(&check);
    bytes
}

/// Returns the commit number in the witness file if the file is intact and belongs to this store.
fn read_witness(file: &File, instance: [u8; 16]) -> Option<u64> {
    let mut bytes = [0; WITNESS_BYTES];
    file.read_exact_at(&mut bytes, 0).ok()?;
    let number = u64::from_be_bytes(bytes[16..24].try_into().ok()?);
    (bytes == witness(instance, number)).then_some(number)
}

fn failure(path: &Path, doing: &'static str, error: redb::Error) -> DiskError {
    use std::io::ErrorKind::{InvalidData, UnexpectedEof};
    let path_buf = path.to_path_buf();
    match error {
        redb::Error::Io(error) if matches!(error.kind(), UnexpectedEof | InvalidData) => {
            DiskError::StoreDamaged { path: path_buf, what: format!("{doing}: {error}") }
        }
        redb::Error::Io(error) if is_disk_full(&error) => DiskError::Full { path: path_buf, doing },
        redb::Error::Io(error) => DiskError::io(path, doing)(error),
        redb::Error::DatabaseAlreadyOpen => DiskError::Locked { path: path_buf, pid: "unknown".to_owned() },
        redb::Error::PreviousIo => DiskError::StoreStopped { path: path_buf, what: "an earlier I/O error".to_owned() },
        error @ (redb::Error::Corrupted(_)
        | redb::Error::TableDoesNotExist(_)
        | redb::Error::TableTypeMismatch { .. }
        | redb::Error::TypeDefinitionChanged { .. }
        | redb::Error::TableIsMultimap(_)
        | redb::Error::UpgradeRequired(_)) => {
            DiskError::StoreDamaged { path: path_buf, what: format!("{doing}: {error}") }
        }
        error => DiskError::StoreStopped { path: path_buf, what: format!("{doing}: {error}") },
    }
}

#[cfg(test)]
#[path = "redb_store_tests.rs"]
mod tests;

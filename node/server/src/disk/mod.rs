//! A node's data directory.
//!
//! ```text
//! DIR/node.lock        one process at a time                               [`lock`]
//! DIR/store.redb       statements and the node's own state                 [`redb_store`], used through [`store::Store`]
//! DIR/store.commits    the last acknowledged commit of the store
//! DIR/store.damaged-N  a store that could not be opened, kept              [`salvage`]
//! DIR/archive.redb     the past of tenants, computed from the store        [`archive`]
//! DIR/mesh.copy        the mesh's members, for a node that lost its store  [`mesh_copy`]
//! DIR/addresses.copy   the nodes' current addresses                        [`mesh_copy`]
//! DIR/issuer-keys.json the last fetched keys of issuers                    [`issuer_keys`]
//! DIR/slots/           shares, sealed, rewritable, erasable                [`slots`]
//! DIR/cells/DOC        small ciphertexts, one file per document            [`cells`]
//! DIR/blobs/DOC/       larger ones by hash, one directory per document     [`blobs`]
//! DIR/audit/NNNN.log   the hash-chained audit log                          [`audit_log`]
//! DIR/copies/          audit records of other nodes, in a similar log      [`copies`]
//! ```
//!
//! Guarantees:
//! - Acknowledged data survives `kill -9` and power loss (I8).
//! - A release's audit record is on stable storage before its append returns (I7).
//! - Shares and ciphertexts can be destroyed (I10), which is why they are outside the copy-on-write store.
//! - Altered data is detected and reported with a remedy, never served.
//! - A copy of the directory can be opened, even one that was made file by file while the node ran.
//!
//! Not decided here: the meaning of the bytes, who may read them, and the permissions of key files. All functions
//! block, so the runtime calls them from threads that may wait. The guarantees assume a device that keeps what it has
//! reported as synced.

pub mod archive;
pub mod audit_log;
pub mod blobs;
pub mod cells;
pub mod ciphertexts;
pub mod cold_store;
pub mod error;
mod files;
pub(crate) mod issuer_keys;
pub mod lock;
pub(crate) mod mesh_copy;
mod pinned;
#[cfg(test)]
mod powercut;
mod presence;
pub mod record_copies;
pub mod redb_store;
pub mod remains;
mod salvage;
pub mod slots;
pub mod space;
pub(crate) mod stopwatch;
pub mod store;
mod store_file;

use std::path::{Path, PathBuf};

pub(crate) use archive::DiskArchive;
pub use audit_log::AuditLog;
pub use blobs::Blobs;
pub use ciphertexts::{Ciphertexts, OpenedCiphertexts};
pub(crate) use cold_store::DiskColdStore;
pub use error::DiskError;
use keymesh_wire::ids::MeshId;
use keymesh_wire::secret::Secret32;
pub(crate) use mesh_copy::MeshCopy;
pub use redb_store::RedbStore;
pub(crate) use slots::Slots;
pub(crate) use space::Space;
pub use store::{Batch, Family, Record, Store};

/// A data directory that this process has locked.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    _lock: lock::DirLock,
}

impl DataDir {
    /// Locks a data directory, creating it (0700) if its parent exists. Fails while another process holds the lock.
    pub fn take(path: &Path) -> Result<Self, DiskError> {
        files::make_dir(path)?;
        let lock = lock::DirLock::take(path)?;
        Ok(Self { path: path.to_path_buf(), _lock: lock })
    }

    /// Opens the store and verifies all of it, creating it if there is none.
    pub fn store(&self, mesh: MeshId, level: u32) -> Result<RedbStore, DiskError> {
        self.store_reading(mesh, level, &mut |_, _, _| ())
    }

    /// Like [`DataDir::store`], but passes every record to `take` as it is verified.
    pub(crate) fn store_reading(
        &self,
        mesh: MeshId,
        level: u32,
        take: &mut redb_store::Reading<'_>,
    ) -> Result<RedbStore, DiskError> {
        RedbStore::open_reading(&self.path, &Self::options(mesh, level), take)
    }

    fn options(mesh: MeshId, level: u32) -> redb_store::StoreOptions<'static> {
        redb_store::StoreOptions { mesh, level, migrations: redb_store::MIGRATIONS }
    }

    /// Opens the archive. Starts a new one if it is missing or damaged.
    pub fn archive(&self) -> Result<DiskArchive, DiskError> {
        DiskArchive::open(&self.path)
    }

    /// Returns the damaged stores that were replaced.
    pub(crate) fn kept_stores(&self) -> Result<Vec<PathBuf>, DiskError> {
        salvage::old_files(&self.path)
    }

    /// Reads every intact statement in the store's file, whatever state the file is in.
    pub(crate) fn salvage(&self) -> Result<Vec<Record>, DiskError> {
        salvage::read(&self.path)
    }

    /// Replaces a damaged store with a new one that has these statements. Returns the path at which the damaged one is
    /// kept.
    pub(crate) fn replace_store(
        &self,
        mesh: MeshId,
        level: u32,
        statements: Vec<Record>,
    ) -> Result<PathBuf, DiskError> {
        salvage::replace(&self.path, &Self::options(mesh, level), statements)
    }

    /// Returns the copy of the mesh's document.
    pub(crate) fn mesh_copy(&self) -> MeshCopy {
        MeshCopy::new(&self.path)
    }

    /// Returns the nodes' address records.
    pub fn addresses(&self) -> MeshCopy {
        MeshCopy::addresses(&self.path)
    }

    /// Opens the shares with the node's sealing key.
    pub fn slots(&self, sealing_key: Secret32) -> Result<Slots, DiskError> {
        Slots::open(&self.path.join("slots"), sealing_key)
    }

    /// Opens the ciphertexts and verifies all of them.
    pub fn ciphertexts(&self) -> Result<OpenedCiphertexts, DiskError> {
        Ciphertexts::open(&self.path)
    }

    /// Opens the ciphertexts that are stored as separate files.
    pub fn blobs(&self) -> Result<Blobs, DiskError> {
        Blobs::open(&self.path.join("blobs"))
    }

    /// Opens the audit log and verifies all records. See [`AuditLog::open`].
    pub fn audit_log(&self, options: &audit_log::Options) -> Result<AuditLog, DiskError> {
        AuditLog::open(&self.audit_dir(), options)
    }

    /// Returns the directory of the audit log, for [`audit_log::Records`].
    pub fn audit_dir(&self) -> PathBuf {
        self.path.join("audit")
    }

    /// Returns the directory of the log of copies.
    pub(crate) fn copies_dir(&self) -> PathBuf {
        self.path.join(record_copies::FOLDER)
    }

    /// Returns the path of the data directory.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

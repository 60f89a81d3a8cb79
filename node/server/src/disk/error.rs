//! Errors of a data directory. Each names the path and what an operator can do about it.

use std::io;
use std::path::{Path, PathBuf};

use keymesh_wire::ids::{BlobHash, MeshId};

/// The error type for everything in a node's data directory.
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    /// The operating system returned an error.
    #[error("{path}: {doing} failed: {source}; check the device, and that the path belongs to the node's user", path = path.display())]
    Io {
        path: PathBuf,
        /// The operation, as in "writing".
        doing: &'static str,
        source: io::Error,
    },
    /// The filesystem is full. Nothing half-written was acknowledged.
    #[error("{path}: no space left while {doing}; free space on this filesystem, nothing acknowledged is lost", path = path.display())]
    Full {
        /// The file that could not grow.
        path: PathBuf,
        /// The operation, as in "writing".
        doing: &'static str,
    },
    /// Another process uses this data directory.
    #[error("{path}: the data directory is in use by process {pid}; stop that process or give this node its own directory", path = path.display())]
    Locked {
        path: PathBuf,
        /// The process id found in the lock file, or "unknown".
        pid: String,
    },
    /// The directory belongs to a node of another mesh.
    #[error("{path}: this data directory belongs to {found}, but the node is configured for {expected}; point the node at the right directory or mesh", path = path.display())]
    OtherMesh {
        path: PathBuf,
        /// The mesh for which the directory was created.
        found: MeshId,
        /// The mesh for which this node is configured.
        expected: MeshId,
    },
    /// The directory was last used at a level that this program does not know.
    #[error("{path}: this data directory is at level {found}, this program knows levels up to {supported}; start the newer program again", path = path.display())]
    NewerLevel {
        path: PathBuf,
        /// The level on disk.
        found: u32,
        /// The highest level of this program.
        supported: u32,
    },
    /// The store was written by a program with a newer schema.
    #[error("{path}: this store has schema {found}, this program knows schemas up to {supported}; start the newer program again", path = path.display())]
    NewerSchema {
        path: PathBuf,
        /// The schema on disk.
        found: u32,
        /// The newest schema of this program.
        supported: u32,
    },
    /// A schema upgrade failed. The store is unchanged.
    #[error("{path}: upgrading the store from schema {from} failed and was undone: {what}; the older program can still open it", path = path.display())]
    Migration {
        path: PathBuf,
        /// The schema before the step.
        from: u32,
        /// The error of the upgrade step.
        what: String,
    },
    /// The store does not contain what was written to it.
    #[error("{path}: the store is damaged: {what}; start the node again: it keeps this file, reads the intact records, and gets the rest from other nodes", path = path.display())]
    StoreDamaged { path: PathBuf, what: String },
    /// A write to the store failed earlier. It accepts nothing more until it has been opened and checked again.
    #[error("{path}: the store stopped after a failed write ({what}); free space or repair the device, then restart the node", path = path.display())]
    StoreStopped {
        path: PathBuf,
        /// The failure that stopped it.
        what: String,
    },
    /// A read or write of the archive failed, so the node has deleted it.
    #[error("{path}: {what}; check the device and start the node again: it computes this file again from its store", path = path.display())]
    Archive { path: PathBuf, what: String },
    /// An invalid slot name.
    #[error("`{name}` is not a slot name; use 1 to 100 of a-z, 0-9, `_` and `-`")]
    SlotName {
        /// The given name, at most 120 characters of it.
        name: String,
    },
    /// A secret larger than a slot.
    #[error("slot {name}: {size} bytes do not fit, a slot holds {limit}")]
    SlotTooLarge {
        name: String,
        /// Size of the secret in bytes.
        size: usize,
        /// Capacity of a slot in bytes.
        limit: usize,
    },
    /// The slot is intact but was not sealed for this name with this key.
    #[error("{path}: the share was encrypted with another key; start this node with the key file that it used last", path = path.display())]
    SlotKey { path: PathBuf },
    /// Neither half of the slot is intact.
    #[error("{path}: a share of a root key is damaged: {what}; the other custodians repair it when they are connected", path = path.display())]
    SlotDamaged { path: PathBuf, what: &'static str },
    /// The ciphertext does not match the hash in its name.
    #[error("{path}: this ciphertext is damaged: its hash is {found}, not {expected}; other nodes have it", path = path.display())]
    BlobDamaged {
        /// The ciphertext's file, or where it would have been written.
        path: PathBuf,
        /// The requested hash.
        expected: BlobHash,
        /// The hash of the bytes.
        found: BlobHash,
    },
    /// A ciphertext above the limit.
    #[error("{path}: a ciphertext of {size} bytes is over the limit of {limit}", path = path.display())]
    BlobTooLarge {
        /// The ciphertext's file, or where it would have been written.
        path: PathBuf,
        /// Size in bytes.
        size: u64,
        limit: u64,
    },
    /// A record of the audit log was altered, removed or reordered.
    #[error("{file}: the audit log was tampered with at record {seq}, offset {offset}: {what}; keep the files as evidence and compare them with the copies on other nodes (`keymesh audit`); to start a new log, rename the directory {dir}", dir = file.parent().unwrap_or(file).display(), file = file.display())]
    AuditTampered {
        file: PathBuf,
        /// The expected sequence number at this position.
        seq: u64,
        /// Byte offset in the file.
        offset: u64,
        what: String,
    },
    /// The audit log ends before a record that was acknowledged.
    #[error("{path}: the audit log ends at record {found} although record {expected} was acknowledged; keep the files as evidence and compare them with the copies on other nodes (`keymesh audit`); to start a new log, rename the directory `audit`", path = path.display())]
    AuditTruncated {
        /// The log file, or the log's directory.
        path: PathBuf,
        /// The last record found.
        found: u64,
        /// The last acknowledged record.
        expected: u64,
    },
    /// Another program changed the log's files while this process wrote to them.
    #[error("{path}: another program changed the audit log while this node was running: {what}; no key is released until this is repaired: stop the node, rename the directory to keep the files as evidence, exclude it from log rotation, and start the node with a new log", path = path.display())]
    AuditChanged { path: PathBuf, what: String },
    /// This process can no longer write to the log reliably.
    #[error("{path}: the audit log stopped after a failed write ({what}); no key is released until the node is restarted on a working device", path = path.display())]
    AuditStopped {
        path: PathBuf,
        /// The failure that stopped it.
        what: String,
    },
    /// An audit record above the limit.
    #[error("an audit record of {size} bytes is over the limit of {limit}")]
    AuditTooLarge {
        /// Size of the record in bytes.
        size: usize,
        limit: usize,
    },
}

impl DiskError {
    /// Converts an I/O error. A full filesystem or quota gets its own variant.
    pub(crate) fn io(path: &Path, doing: &'static str) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_path_buf();
        move |source| {
            if is_disk_full(&source) { DiskError::Full { path, doing } } else { DiskError::Io { path, doing, source } }
        }
    }

    /// Returns true if freeing space solves the problem.
    pub fn is_full(&self) -> bool {
        matches!(self, DiskError::Full { .. })
    }

    /// Returns true if the data on disk is not what was written, as opposed to a refusal or a wrong configuration.
    pub(crate) fn is_damage(&self) -> bool {
        matches!(
            self,
            DiskError::StoreDamaged { .. }
                | DiskError::SlotDamaged { .. }
                | DiskError::BlobDamaged { .. }
                | DiskError::AuditTampered { .. }
                | DiskError::AuditTruncated { .. }
        )
    }
}

/// Returns true for the two errors that report a full filesystem.
pub(crate) fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

//! The store's file. Disk space is reserved for its full length, so that the node's frequent small writes still succeed
//! after other programs have filled the disk.

use std::fs::File;
use std::ops::Bound;

use redb::backends::FileBackend;
use redb::{BackendError, StorageBackend};

use super::files;

/// redb's own file backend, which also reserves disk space when the file grows.
#[derive(Debug)]
pub(super) struct StoreFile {
    file: File,
    redb: FileBackend,
}

impl StoreFile {
    pub(super) fn new(file: File) -> Result<Self, redb::Error> {
        Ok(Self { redb: FileBackend::new(file.try_clone()?), file })
    }
}

impl StorageBackend for StoreFile {
    fn len(&self) -> Result<u64, BackendError> {
        self.redb.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.redb.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let now = self.len()?;
        // redb doubles the file. If there is not enough space to reserve that much, the remaining space may still
        // suffice.
        if len > now && files::reserve(&self.file, now, len).is_ok() {
            return Ok(());
        }
        self.redb.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.redb.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.redb.write(offset, data)
    }

    fn close(&self) -> Result<(), BackendError> {
        self.redb.close()
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.redb.try_lock_range(start, end)
    }

    fn try_lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.redb.try_lock_shared_range(start, end)
    }

    fn lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.redb.lock_range(start, end)
    }

    fn lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.redb.lock_shared_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.redb.unlock_range(start, end)
    }

    fn query_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.redb.query_lock_range(start, end)
    }
}

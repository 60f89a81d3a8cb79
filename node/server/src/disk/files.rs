//! File operations whose order determines what survives a power cut.
//!
//! A file's bytes are durable after an fsync of the file, and its name after an fsync of the directory. Callers do both
//! before they acknowledge anything.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::Path;

use super::error::DiskError;

/// Makes the file names in a directory durable.
pub(crate) fn sync_dir(dir: &Path) -> Result<(), DiskError> {
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(DiskError::io(dir, "syncing the directory"))
}

/// Creates a directory that only its owner can enter, durably. An existing one is left as it is.
pub(crate) fn make_dir(dir: &Path) -> Result<(), DiskError> {
    match fs::DirBuilder::new().mode(0o700).create(dir) {
        Ok(()) => dir.parent().filter(|parent| !parent.as_os_str().is_empty()).map_or(Ok(()), sync_dir),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && dir.is_dir() => Ok(()),
        Err(error) => Err(DiskError::io(dir, "creating the directory")(error)),
    }
}

/// Writes a new file with these bytes and syncs it. The name is not durable yet. After an error, the unfinished file is
/// removed.
pub(crate) fn write_new(path: &Path, bytes: &[u8]) -> Result<(), DiskError> {
    let written = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)
        .and_then(|mut file| file.write_all(bytes).and_then(|()| file.sync_all()));
    written.map_err(|error| {
        let _ = fs::remove_file(path);
        DiskError::io(path, "writing")(error)
    })
}

/// Renames a file within one directory. The new name is durable once the directory is synced.
pub(crate) fn rename(from: &Path, to: &Path) -> Result<(), DiskError> {
    fs::rename(from, to).map_err(DiskError::io(to, "renaming into place"))
}

/// Overwrites a file with zeros, syncs it and removes it. Returns false if it did not exist. The caller syncs the
/// directory.
///
/// This destroys the bytes if the filesystem writes in place. Copy-on-write filesystems and flash translation layers
/// may keep older copies, which is why only ciphertexts are stored here.
pub(crate) fn overwrite_and_remove(path: &Path) -> Result<bool, DiskError> {
    let file = match OpenOptions::new().write(true).open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        Err(error) => return Err(DiskError::io(path, "opening")(error)),
    };
    let overwrite = || {
        let len = file.metadata()?.len();
        let zeros = vec![0; 64 * 1024];
        let mut at = 0;
        while at < len {
            let n = (len - at).min(zeros.len() as u64);
            file.write_all_at(&zeros[..n as usize], at)?;
            at += n;
        }
        file.sync_all()
    };
    overwrite().map_err(DiskError::io(path, "overwriting"))?;
    fs::remove_file(path).map_err(DiskError::io(path, "removing"))?;
    Ok(true)
}

/// Extends a file and reserves disk space for all of it. Bytes not written read as zeros.
#[cfg(target_os = "linux")]
pub(crate) fn reserve(file: &File, from: u64, end: u64) -> io::Result<()> {
    use nix::fcntl::{FallocateFlags, fallocate};

    let too_far = |_| io::Error::from(io::ErrorKind::FileTooLarge);
    let (offset, len) = (i64::try_from(from).map_err(too_far)?, i64::try_from(end - from).map_err(too_far)?);
    match fallocate(file, FallocateFlags::empty(), offset, len) {
        // Some filesystems cannot reserve space. On those, a full disk only shows when data is written.
        Err(nix::errno::Errno::EOPNOTSUPP) => file.set_len(end),
        result => result.map_err(io::Error::from),
    }
}

/// Only extends the file. Elsewhere than on Linux, no node runs, and only tests of backups write a data directory.
#[cfg(not(target_os = "linux"))]
pub(crate) fn reserve(file: &File, _from: u64, end: u64) -> io::Result<()> {
    file.set_len(end)
}

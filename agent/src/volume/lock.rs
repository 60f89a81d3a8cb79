//! Locks, so that only one process changes a volume's key slots, or its receipts, at a time.

use std::fs;
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::os::unix::net::{SocketAddr, UnixListener};
use std::path::Path;
use std::thread;
use std::time::Duration;

use super::error::VolumeError;

/// Number of attempts to get a lock that another agent has, and the delay between them.
const ATTEMPTS: (u32, Duration) = (40, Duration::from_millis(50));

/// A lock on a part of a volume. It ends with the process, however that ends.
///
/// The lock is the name of a socket that no program connects to. A file lock would not work, because `cryptsetup` locks
/// the file or device itself and would wait for ours indefinitely. Another user of the machine could take the name,
/// which only delays a change.
#[derive(Debug)]
pub(super) struct Lock {
    _name: UnixListener,
}

impl Lock {
    /// Locks the key slots of the volume at this path. Returns `None` if another process has the lock.
    pub(super) fn take(volume: &Path) -> io::Result<Option<Self>> {
        let facts = fs::metadata(volume)?;
        let device = if facts.file_type().is_block_device() { (facts.rdev(), 0) } else { (facts.dev(), facts.ino()) };
        Self::named(&format!("keymesh-volume-{}-{}", device.0, device.1))
    }

    /// Locks the key slots like [`Lock::take`], and fails if another process keeps the lock.
    pub(super) fn of_key_slots(volume: &Path) -> Result<Self, VolumeError> {
        let lock = patiently(|| Self::take(volume));
        let lock = lock.map_err(|source| VolumeError::Io { volume: volume.to_owned(), doing: "lock", source })?;
        lock.ok_or_else(|| VolumeError::Busy { volume: volume.to_owned() })
    }

    /// Locks the receipts of a volume and all its copies. Returns `None` if another process has the lock.
    pub(super) fn of_receipts(uuid: &str) -> io::Result<Option<Self>> {
        Self::named(&format!("keymesh-receipts-{uuid}"))
    }

    fn named(name: &str) -> io::Result<Option<Self>> {
        match UnixListener::bind_addr(&SocketAddr::from_abstract_name(name)?) {
            Ok(name) => Ok(Some(Self { _name: name })),
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// Tries for a short time to get a lock, because another agent may only be writing a receipt.
pub(super) fn patiently(take: impl Fn() -> io::Result<Option<Lock>>) -> io::Result<Option<Lock>> {
    for _ in 1..ATTEMPTS.0 {
        if let Some(lock) = take()? {
            return Ok(Some(lock));
        }
        thread::sleep(ATTEMPTS.1);
    }
    take()
}

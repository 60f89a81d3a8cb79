//! Detects files that other programs, such as log rotation, delete, replace or shorten while the node writes to them.
//!
//! A deleted or emptied file still accepts writes, but its contents are lost after the next start. Writers therefore
//! compare the file under their path with the one they have open.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, statat};

/// Identifies a file independently of its name: device and inode number.
pub(crate) type Inode = (u64, u64);

/// Returns the identity and the length of the file at `path`, or of the open file `at` if the path is empty.
///
/// It does not ask for the file's times. Once these were read, Linux gives the next write a new time, and some
/// filesystems then have to store the inode in each sync.
#[cfg(target_os = "linux")]
fn identify(at: BorrowedFd<'_>, path: &Path) -> io::Result<(Inode, u64)> {
    use rustix::fs::{StatxFlags, makedev, statx};
    use rustix::io::Errno;

    match statx(at, path, AtFlags::EMPTY_PATH, StatxFlags::INO | StatxFlags::SIZE) {
        Ok(file) => Ok(((makedev(file.stx_dev_major, file.stx_dev_minor), file.stx_ino), file.stx_size)),
        Err(Errno::NOSYS) => {
            let file = statat(at, path, AtFlags::EMPTY_PATH)?;
            Ok(((file.st_dev, file.st_ino), file.st_size.cast_unsigned()))
        }
        Err(error) => Err(error.into()),
    }
}

#[cfg(target_os = "macos")]
fn identify(at: BorrowedFd<'_>, path: &Path) -> io::Result<(Inode, u64)> {
    let file = if path.as_os_str().is_empty() { rustix::fs::fstat(at)? } else { statat(at, path, AtFlags::empty())? };
    Ok(((file.st_dev.cast_unsigned().into(), file.st_ino), file.st_size.cast_unsigned()))
}

/// Returns the identity of an open file.
pub(crate) fn inode_of(file: &File) -> io::Result<Inode> {
    identify(file.as_fd(), Path::new("")).map(|(inode, _)| inode)
}

/// The state in which a writer left a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Present {
    pub(crate) path: PathBuf,
    pub(crate) inode: Inode,
    pub(crate) len: u64,
}

impl Present {
    /// Reads the current state of a file.
    pub(crate) fn of(path: &Path) -> io::Result<Self> {
        identify(CWD, path).map(|(inode, len)| Self { path: path.to_path_buf(), inode, len })
    }

    /// Returns a description of the change, if the file has changed.
    pub(crate) fn changed(&self) -> io::Result<Option<String>> {
        let name = self.path.display();
        let now = match Self::of(&self.path) {
            Ok(now) => now,
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return Ok(Some(format!("{name} was deleted or renamed")));
            }
            Err(error) => return Err(error),
        };
        Ok(if now.inode != self.inode {
            Some(format!("{name} was replaced by another file"))
        } else if now.len < self.len {
            Some(format!("{name} was shortened to {} of {} bytes", now.len, self.len))
        } else {
            None
        })
    }
}

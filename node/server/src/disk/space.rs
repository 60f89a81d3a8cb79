//! Free space on the filesystem of a data directory.

use std::path::Path;

use nix::sys::statvfs::statvfs;

use super::error::DiskError;

/// On a large disk, copies of other nodes' audit records leave at least this many bytes free.
const FREE_ON_LARGE_DISKS: u64 = 1 << 30;

/// Space on a filesystem, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Space {
    /// The space that this process may still use.
    pub free: u64,
    /// The size of the filesystem.
    pub total: u64,
}

impl Space {
    /// Reads the free space on the filesystem of `dir`.
    ///
    /// # Errors
    /// [`DiskError::Io`].
    pub fn of(dir: &Path) -> Result<Self, DiskError> {
        let disk = statvfs(dir).map_err(|error| DiskError::io(dir, "reading the free space")(error.into()))?;
        #[allow(clippy::useless_conversion, reason = "the count has 32 bits on macOS")]
        let bytes = |blocks: libc::fsblkcnt_t| u64::from(blocks).saturating_mul(disk.fragment_size());
        Ok(Self { free: bytes(disk.blocks_available()), total: bytes(disk.blocks()) })
    }

    /// Returns true if there is more space than the node itself needs: over 1 GiB, or a tenth of a small disk.
    pub(crate) fn is_plenty(&self) -> bool {
        self.free > FREE_ON_LARGE_DISKS.min(self.total / 10)
    }

    /// Returns true if the node may soon run out of space: less than half of that is free.
    pub(crate) fn is_short(&self) -> bool {
        self.free < FREE_ON_LARGE_DISKS.min(self.total / 10) / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_stop_long_before_the_node_runs_short() {
        let space = |free: u64, total: u64| Space { free: free << 20, total: total << 20 };
        assert!(space(2000, 100_000).is_plenty() && !space(900, 100_000).is_plenty());
        assert!(!space(900, 100_000).is_short() && space(400, 100_000).is_short());
        assert!(space(7, 48).is_plenty() && space(2, 48).is_short(), "a small disk");
        assert!(Space::of(Path::new("/")).is_ok_and(|space| space.total > 0));
    }
}

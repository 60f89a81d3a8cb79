//! Checks the free space of the file system that contains a volume's file or an image, and whether it is in memory.
//!
//! Files of volumes are sparse: they take space only when they are written to. If there is none then, the file system
//! inside the volume gets I/O errors and loses data.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// Returns the free bytes for this user on the file system of `file`, or `None` if it is not a regular file or the
/// system does not tell.
pub fn free(file: &Path) -> Option<u64> {
    fs::metadata(file).ok().filter(fs::Metadata::is_file)?;
    calls::free(file)
}

/// Returns the problem and its remedy, to follow a file's name, if fewer than `needed` bytes are free next to `file`.
pub fn lacking(file: &Path, needed: u64) -> Option<String> {
    let free = free(file).filter(|free| *free < needed)?;
    Some(format!(
        "needs at least {} MiB of space, but its disk has only {} MiB free; free some space, or use another disk",
        needed.div_ceil(1 << 20),
        free >> 20
    ))
}

/// Returns a warning if the volume in `file` cannot be filled, because its disk would be full first.
pub fn warning(file: &Path) -> Option<String> {
    let facts = fs::metadata(file).ok()?;
    let unwritten = facts.len().saturating_sub(facts.blocks() * 512);
    let free = free(file).filter(|free| *free < unwritten)?;
    Some(format!(
        "{} is a sparse file that needs {} MiB more as the volume fills, but its disk has only {} MiB free; free some \
         space, because data that is written to the volume is lost when the disk is full",
        file.display(),
        unwritten.div_ceil(1 << 20),
        free >> 20
    ))
}

/// Returns true if the file system of `path` is in memory.
pub fn is_in_memory(path: &Path) -> bool {
    const TMPFS: u32 = 0x0102_1994;
    const RAMFS: u32 = 0x8584_58f6;
    matches!(calls::file_system(path), Some(TMPFS | RAMFS))
}

/// Returns true if the kernel may write memory to a disk.
pub fn has_swap() -> bool {
    // The first line has the names of the columns.
    fs::read_to_string("/proc/swaps").is_ok_and(|swaps| swaps.lines().count() > 1)
}

#[allow(unsafe_code)] // The standard library does not describe file systems.
mod calls {
    use std::ffi::CString;
    use std::mem::MaybeUninit;
    use std::os::unix::ffi::OsStrExt as _;
    use std::path::Path;

    /// Returns the magic number of a file system.
    pub(super) fn file_system(path: &Path) -> Option<u32> {
        let path = CString::new(path.as_os_str().as_bytes()).ok()?;
        let mut facts = MaybeUninit::<libc::statfs>::uninit();
        // SAFETY: the name ends in zero, and the call fills `facts` if it returns 0.
        unsafe { (libc::statfs(path.as_ptr(), facts.as_mut_ptr()) == 0).then(|| facts.assume_init().f_type as u32) }
    }

    #[allow(clippy::useless_conversion)] // The fields have 32 bits on some processors.
    pub(super) fn free(path: &Path) -> Option<u64> {
        let path = CString::new(path.as_os_str().as_bytes()).ok()?;
        let mut facts = MaybeUninit::<libc::statvfs>::uninit();
        // SAFETY: the name ends in zero, and the call fills `facts` if it returns 0.
        let facts = unsafe { (libc::statvfs(path.as_ptr(), facts.as_mut_ptr()) == 0).then(|| facts.assume_init()) }?;
        // SAFETY: takes nothing, touches no memory of ours.
        let blocks = if unsafe { libc::geteuid() } == 0 { facts.f_bfree } else { facts.f_bavail };
        // File systems without a limit report no blocks at all.
        (facts.f_blocks > 0).then(|| u64::from(blocks).saturating_mul(u64::from(facts.f_frsize)))
    }
}

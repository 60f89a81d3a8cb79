//! Shrinks the file system on a partition, in an initramfs, so that a power failure does no harm.
//!
//! `resize2fs` can leave a damaged file system if it is interrupted. It therefore works on a snapshot whose changes go
//! to a file in `/boot`. Only when it is done does the kernel merge them into the partition. An interrupted merge is
//! continued.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use super::partition::{LoopDevice, run, run_accepting};
use super::snapshot::{Changes, Mapping};

/// Space for the changes: up to 32 MiB of data move, and all references to them are rewritten.
pub(crate) const CHANGES: u64 = 96 << 20;

/// The temporary mount point of `/boot`.
const BOOT: &str = "/run/keymesh/boot";

/// The file with the changes, in `/boot`.
const FILE: &str = "keymesh-shrink";

/// The file that marks the changes as complete.
const COMPLETE: &str = "keymesh-shrink.complete";

/// Shrinks the file system on `device`, which has `size` bytes, to `bytes`. `boot` is the id and the type of the file
/// system at `/boot`.
///
/// # Errors
/// The error, as text. The file system is then unchanged, or the next call completes the change.
pub fn shrink(device: &Path, size: u64, bytes: u64, boot: &(String, String)) -> Result<(), String> {
    let folder = Path::new(BOOT);
    fs::create_dir_all(folder).map_err(|error| format!("cannot create {BOOT}: {error}"))?;
    run("mount", &["-t", &boot.1, &format!("/dev/disk/by-uuid/{}", boot.0), BOOT], "")?;
    let done = with_changes_in(folder, device, size, bytes);
    let unmounted = run("umount", &[BOOT], "");
    done.and(unmounted.map(drop))
}

/// Removes files that an interruption may have left in `/boot`.
pub fn clean_up(boot: &Path) {
    for name in [COMPLETE, FILE] {
        // Ignore errors, because usually the file does not exist.
        let _ = fs::remove_file(boot.join(name));
    }
}

fn with_changes_in(boot: &Path, device: &Path, size: u64, bytes: u64) -> Result<(), String> {
    let (file, complete) = (boot.join(FILE), boot.join(COMPLETE));
    let io = |error: io::Error| format!("cannot write {} on the partition of /boot: {error}", FILE);
    if !complete.exists() {
        reserve(&file).map_err(io)?;
        let store = LoopDevice::attach(&[], &file)?;
        let snapshot = Changes { device, size, store: &store.path }.snapshot()?;
        check(&snapshot.path())?;
        resize(&snapshot, bytes)?;
        snapshot.end()?;
        File::create(&complete).and_then(|file| file.sync_all()).map_err(io)?;
        File::open(boot).and_then(|folder| folder.sync_all()).map_err(io)?;
    }
    Changes { device, size, store: &LoopDevice::attach(&[], &file)?.path }.merge()?;
    clean_up(boot);
    Ok(())
}

/// Checks a file system, as `resize2fs` demands.
pub(super) fn check(device: &str) -> Result<(), String> {
    // Status 1 means that errors were corrected.
    run_accepting(&[0, 1], "e2fsck", &["-f", "-p", device], "").map(drop)
}

pub(super) fn resize(mapping: &Mapping, bytes: u64) -> Result<(), String> {
    run("resize2fs", &[&mapping.path(), &format!("{}K", bytes / 1024)], "").map(drop)
}

/// Creates a file with allocated space, because a snapshot that runs out of space is lost.
fn reserve(path: &Path) -> io::Result<()> {
    let mut file = File::create(path)?;
    let piece = vec![0; 1 << 20];
    for _ in 0..CHANGES >> 20 {
        file.write_all(&piece)?;
    }
    file.sync_all()
}

//! Writes a LUKS header in front of a file system, so that `cryptsetup` can encrypt the data behind it.
//!
//! The last 32 MiB of the partition are free. The header replaces the first 16 MiB, so these are first copied to the
//! last 16 MiB, where the header expects them. Then a mark is written in front of that copy, which means that the
//! header may be incomplete. When the header is complete, the mark is removed.
//!
//! Power may fail between any two sectors. Without the mark, the start of the partition is intact: either the file
//! system or the header. With the mark, writing the header again completes it.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

/// Space that `cryptsetup` needs behind the file system while it moves the data. The header permanently takes the first
/// half.
pub const ROOM: u64 = 32 << 20;

/// Size of the header in front of the data.
pub const HEADER: u64 = ROOM / 2;

/// The start of the mark. The volume's id follows.
const MARK: &[u8] = b"keymesh: a LUKS header is being written at the start of this partition ";

/// Size of the pieces in which the start is copied.
const PIECE: u64 = 1 << 20;

/// The operations on a partition that writing a header needs.
pub trait Disk {
    /// Fills `bytes` from this offset.
    ///
    /// # Errors
    /// I/O errors of reading.
    fn read(&self, bytes: &mut [u8], at: u64) -> io::Result<()>;
    /// Writes `bytes` at this offset.
    ///
    /// # Errors
    /// I/O errors of writing.
    fn write(&self, bytes: &[u8], at: u64) -> io::Result<()>;
    /// Waits until all writes are on stable storage.
    ///
    /// # Errors
    /// I/O errors of writing.
    fn sync(&self) -> io::Result<()>;
}

impl Disk for File {
    fn read(&self, bytes: &mut [u8], at: u64) -> io::Result<()> {
        self.read_exact_at(bytes, at)
    }

    fn write(&self, bytes: &[u8], at: u64) -> io::Result<()> {
        self.write_all_at(bytes, at)
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_all()
    }
}

/// Returns true if writing the header of volume `uuid` was interrupted. Only [`install_header`] can then repair the
/// start of the partition.
///
/// # Errors
/// I/O errors of reading.
pub fn is_interrupted(disk: &impl Disk, size: u64, uuid: &str) -> io::Result<bool> {
    let expected = [MARK, uuid.as_bytes()].concat();
    let mut found = vec![0; expected.len()];
    disk.read(&mut found, size - ROOM)?;
    Ok(found == expected)
}

/// Writes `header`, that of volume `uuid`, in front of the file system on a partition of `size` bytes, or completes
/// that. The rest of the header's area is filled with zeros, because it may contain parts of files.
///
/// # Errors
/// I/O errors of reading and writing. It is safe to try again.
pub(crate) fn install_header(disk: &impl Disk, size: u64, uuid: &str, header: &[u8]) -> io::Result<()> {
    if !is_interrupted(disk, size, uuid)? {
        let mut piece = vec![0; PIECE as usize];
        for at in (0..HEADER).step_by(PIECE as usize) {
            disk.read(&mut piece, at)?;
            disk.write(&piece, size - HEADER + at)?;
        }
        disk.sync()?;
        disk.write(&[MARK, uuid.as_bytes()].concat(), size - ROOM)?;
        disk.sync()?;
    }
    let mut whole = header.to_vec();
    whole.resize(HEADER as usize, 0);
    disk.write(&whole, 0)?;
    disk.sync()?;
    disk.write(&[0; 512], size - ROOM)?;
    disk.sync()
}

#[cfg(test)]
#[path = "install_header_tests.rs"]
mod tests;

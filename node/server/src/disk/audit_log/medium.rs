//! The file that the writer uses, as a trait so that tests can fail its syncs and simulate power cuts.

use std::fmt::Debug;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::super::files;
use super::super::presence::{self, Inode};

/// The file operations that the writer needs. Nothing is durable before `sync`.
pub(super) trait Medium: Debug + Send {
    /// Reserves space up to `end`; bytes not written read as zeros.
    fn allocate(&mut self, from: u64, end: u64) -> io::Result<()>;
    /// Truncates the file to `len` bytes.
    fn truncate(&mut self, len: u64) -> io::Result<()>;
    /// Writes all the bytes at an offset.
    fn write_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()>;
    /// Waits until all previous changes are on stable storage.
    fn sync(&mut self) -> io::Result<()>;
    /// Returns the file's inode; `None` if changes by other programs are not detected.
    fn inode(&self) -> Option<Inode> {
        None
    }
}

/// Opens an existing log file for writing.
pub(super) type Opener = Box<dyn FnMut(&Path) -> io::Result<Box<dyn Medium>> + Send>;

pub(super) fn real() -> Opener {
    Box::new(|path| {
        let file = OpenOptions::new().read(true).write(true).open(path)?;
        let inode = presence::inode_of(&file)?;
        Ok(Box::new(RealFile(file, inode)) as Box<dyn Medium>)
    })
}

#[derive(Debug)]
struct RealFile(File, Inode);

impl Medium for RealFile {
    fn allocate(&mut self, from: u64, end: u64) -> io::Result<()> {
        files::reserve(&self.0, from, end)
    }

    fn truncate(&mut self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn write_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_all_at(bytes, offset)
    }

    fn sync(&mut self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn inode(&self) -> Option<Inode> {
        Some(self.1)
    }
}

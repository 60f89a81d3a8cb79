//! The versions that have once been in a backup which recovery holders can open, by their ciphertexts.
//!
//! The file only grows, and is never synchronised. A version that it loses waits for the next backup.

use std::collections::HashSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{PoisonError, RwLock};

use keymesh_wire::ids::BlobHash;

const FILE: &str = "backup.confirmed";

/// The start of a ciphertext's hash.
type Mark = [u8; 16];

#[derive(Debug, Default)]
pub(crate) struct ConfirmedVersions {
    path: PathBuf,
    marks: RwLock<HashSet<Mark>>,
}

impl ConfirmedVersions {
    /// Reads the file in a data directory. One that cannot be read confirms nothing.
    pub fn open(dir: &Path) -> Self {
        let path = dir.join(FILE);
        let marks = fs::read(&path).unwrap_or_default().as_chunks().0.iter().copied().collect();
        Self { path, marks: RwLock::new(marks) }
    }

    pub fn contains(&self, ciphertext: &BlobHash) -> bool {
        self.marks.read().unwrap_or_else(PoisonError::into_inner).contains(&mark(ciphertext))
    }

    /// Adds ciphertexts. They count until the node ends even if the file cannot be written.
    pub fn add(&self, ciphertexts: &[BlobHash]) -> io::Result<()> {
        let marks: Vec<Mark> = ciphertexts.iter().map(mark).collect();
        self.marks.write().unwrap_or_else(PoisonError::into_inner).extend(&marks);
        self.file_for_appending()?.write_all(marks.as_flattened())
    }

    /// Opens the file, without the rest of a write that was cut off.
    fn file_for_appending(&self) -> io::Result<File> {
        let file = OpenOptions::new().create(true).append(true).mode(0o600).open(&self.path)?;
        let length = file.metadata()?.len();
        file.set_len(length - length % size_of::<Mark>() as u64).map(|()| file)
    }
}

fn mark(ciphertext: &BlobHash) -> Mark {
    *ciphertext.as_bytes().first_chunk().expect("a hash has 32 bytes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_stay_confirmed_after_a_restart_and_a_write_that_was_cut_off() {
        let folder = tempfile::tempdir().expect("a directory");
        let [first, cut_off, later] = [b"1", b"2", b"3"].map(|bytes| BlobHash::of(bytes));
        ConfirmedVersions::open(folder.path()).add(&[first, cut_off]).expect("written");
        File::options().write(true).open(folder.path().join(FILE)).and_then(|file| file.set_len(20)).expect("cut");
        ConfirmedVersions::open(folder.path()).add(&[later]).expect("written");
        let read = ConfirmedVersions::open(folder.path());
        assert_eq!([first, cut_off, later].map(|hash| read.contains(&hash)), [true, false, true]);
    }
}

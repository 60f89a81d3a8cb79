//! Reads the statements and ciphertexts in the directory of a node, for a restore. It changes nothing, needs no key, and skips
//! damaged objects and unreadable pages.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use keymesh_wire::backup::segment::Entry;

use super::blobs::MAX_BLOB;
use super::error::DiskError;
use super::salvage::PAGE;
use super::{cells, redb_store, salvage};

/// Returns the data directory, given itself or the directory of its node. Returns `None` for other directories.
pub fn data_directory(path: &Path) -> Option<PathBuf> {
    [path.to_owned(), path.join("data")]
        .into_iter()
        .find(|dir| redb_store::path(dir).is_file() || dir.join("cells").is_dir())
}

/// Passes every intact statement and ciphertext in a data directory to `take`.
///
/// # Errors
/// The first file that cannot be read completely. `take` still gets all other objects.
pub fn read(dir: &Path, take: impl FnMut(Entry)) -> Result<(), DiskError> {
    read_with(dir, salvage::read_at, take)
}

/// A function that reads from a file, given an offset and a length.
type ReadAt = fn(&File, u64, usize) -> io::Result<Vec<u8>>;

/// Like [`read`], with a function that lets tests simulate bad sectors.
pub(crate) fn read_with(dir: &Path, read_at: ReadAt, mut take: impl FnMut(Entry)) -> Result<(), DiskError> {
    let mut errors = Vec::new();
    let scan = |file: &mut DamagedFile| salvage::scan(file.len, |offset, len| Ok(file.read(offset, len)));
    let statements = DamagedFile::examine(&redb_store::path(dir), read_at, &mut errors, scan).unwrap_or_default();
    statements.into_values().map(Entry::Statement).for_each(&mut take);
    let mut list = |dir: &Path| entries(dir).map_err(|error| errors.push(error)).unwrap_or_default();
    let (cells, documents) = (list(&dir.join("cells")), list(&dir.join("blobs")));
    let blobs: Vec<PathBuf> = documents.iter().filter(|path| path.is_dir()).flat_map(|path| list(path)).collect();
    let mut read =
        |path: &PathBuf| DamagedFile::examine(path, read_at, &mut errors, |file| Ok(file.read(0, usize::MAX)));
    for file in cells.iter().filter_map(&mut read) {
        cells::intact(&file).for_each(|bytes| take(Entry::Ciphertext(bytes.to_vec())));
    }
    let blobs = blobs.iter().filter(|path| path.metadata().is_ok_and(|file| file.len() <= MAX_BLOB as u64));
    blobs.filter_map(read).map(Entry::Ciphertext).for_each(take);
    errors.into_iter().next().map_or(Ok(()), Err)
}

/// A file whose unreadable pages read as zeros. Checksums and hashes exclude the objects in such pages.
struct DamagedFile {
    file: File,
    len: u64,
    read_at: ReadAt,
    first_error: Option<io::Error>,
}

impl DamagedFile {
    /// Passes a file to `work`, and adds its first error to `errors`.
    fn examine<T>(
        path: &Path,
        read_at: ReadAt,
        errors: &mut Vec<DiskError>,
        work: impl FnOnce(&mut Self) -> io::Result<T>,
    ) -> Option<T> {
        let mut note = |error| errors.push(DiskError::io(path, "reading")(error));
        let opened = File::open(path)
            .and_then(|file| Ok(Self { len: file.metadata()?.len(), file, read_at, first_error: None }));
        let mut file = opened.map_err(&mut note).ok()?;
        let found = work(&mut file).map_err(&mut note).ok();
        file.first_error.into_iter().for_each(note);
        found
    }

    /// Reads the pages that contain `len` bytes from `offset`, up to the end of the file.
    fn read(&mut self, offset: u64, len: usize) -> Vec<u8> {
        let mut bytes = Vec::new();
        for start in (offset..self.len.min(offset.saturating_add(len as u64))).step_by(PAGE) {
            bytes.extend((self.read_at)(&self.file, start, PAGE).unwrap_or_else(|error| {
                self.first_error.get_or_insert(error);
                vec![0; PAGE]
            }));
        }
        bytes
    }
}

fn entries(dir: &Path) -> Result<Vec<PathBuf>, DiskError> {
    match fs::read_dir(dir).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed.map_err(DiskError::io(dir, "listing")),
    }
}

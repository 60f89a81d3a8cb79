//! Reads the statements and ciphertexts in the directory of a node, for a restore. It changes nothing, needs no key, and skips
//! damaged objects and unreadable files.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use keymesh_wire::backup::segment::Entry;

use super::blobs::MAX_BLOB;
use super::error::DiskError;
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
/// The first file that cannot be read. `take` still gets the objects in all others.
pub fn read(dir: &Path, mut take: impl FnMut(Entry)) -> Result<(), DiskError> {
    let mut errors = Vec::new();
    let statements = salvage::read(dir).map_err(|error| errors.push(error)).unwrap_or_default();
    statements.into_iter().for_each(|record| take(Entry::Statement(record.value)));
    let mut list = |dir: &Path| entries(dir).map_err(|error| errors.push(error)).unwrap_or_default();
    let (cells, documents) = (list(&dir.join("cells")), list(&dir.join("blobs")));
    let blobs: Vec<PathBuf> = documents.iter().filter(|path| path.is_dir()).flat_map(|path| list(path)).collect();
    let mut read =
        |path: &PathBuf| fs::read(path).map_err(|error| errors.push(DiskError::io(path, "reading")(error))).ok();
    for file in cells.iter().filter_map(&mut read) {
        cells::intact(&file).for_each(|bytes| take(Entry::Ciphertext(bytes.to_vec())));
    }
    let blobs = blobs.iter().filter(|path| path.metadata().is_ok_and(|file| file.len() <= MAX_BLOB as u64));
    blobs.filter_map(read).map(Entry::Ciphertext).for_each(take);
    errors.into_iter().next().map_or(Ok(()), Err)
}

fn entries(dir: &Path) -> Result<Vec<PathBuf>, DiskError> {
    match fs::read_dir(dir).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed.map_err(DiskError::io(dir, "listing")),
    }
}

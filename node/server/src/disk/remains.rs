//! Reads the statements and ciphertexts in the directory of a node, for a restore. It changes nothing, needs no key, and skips
//! whatever is damaged.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use keymesh_wire::backup::segment::Entry;

use super::blobs::MAX_BLOB;
use super::error::DiskError;
use super::{cells, redb_store, salvage};

/// Returns the data directory, given itself or the directory of its node. Returns `None` for other directories.
pub fn data_directory(path: &Path) -> Option<PathBuf> {
    [path.to_owned(), path.join("data")].into_iter().find(|dir| redb_store::path(dir).is_file())
}

/// Passes every intact statement and ciphertext in a data directory to `take`.
///
/// # Errors
/// If a file cannot be read. `take` has got the objects before it.
pub fn read(dir: &Path, mut take: impl FnMut(Entry)) -> Result<(), DiskError> {
    salvage::read(dir)?.into_iter().for_each(|record| take(Entry::Statement(record.value)));
    for path in entries(&dir.join("cells"))? {
        let file = fs::read(&path).map_err(DiskError::io(&path, "reading"))?;
        cells::intact(&file).for_each(|bytes| take(Entry::Ciphertext(bytes.to_vec())));
    }
    for document in entries(&dir.join("blobs"))?.iter().filter(|path| path.is_dir()) {
        for path in entries(document)? {
            if path.metadata().is_ok_and(|file| file.len() <= MAX_BLOB as u64) {
                take(Entry::Ciphertext(fs::read(&path).map_err(DiskError::io(&path, "reading"))?));
            }
        }
    }
    Ok(())
}

fn entries(dir: &Path) -> Result<Vec<PathBuf>, DiskError> {
    match fs::read_dir(dir).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed.map_err(DiskError::io(dir, "listing")),
    }
}

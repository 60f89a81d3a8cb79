//! Small ciphertexts, many to a file, each erasable (I10).
//!
//! A version of a key is a ciphertext of a few hundred bytes, and a tenant may have a million. Separate files
//! ([`super::blobs`]) would be slow to write, list and read. Each document therefore has one file, `cells/<document>`,
//! with a cell for each ciphertext of up to [`LARGEST`] bytes. The ciphertexts are not in the store because it is
//! copy-on-write and keeps freed bytes.
//!
//! Guarantees:
//! - Ciphertexts are durable when [`Cells::put_all`] returns. It syncs once for any number of cells.
//! - Ciphertexts are overwritten with zeros when [`Cells::erase_all`] returns. Their space is reused only after that.
//! - Opening finds exactly the whole cells, by their hashes, without an index that could be out of date. Anything else
//!   that is not zeros is overwritten: the rest of an interrupted write or erasure, or damage.
//!
//! Like the store, this relies on the device to leave the other bytes of a sector unchanged when a part of it is
//! written.

mod layout;
mod medium;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use keymesh_wire::ids::{BlobHash, DocumentId};

use super::error::DiskError;
use super::files;
use layout::{MAX_CELL, Place, Places, Scanned, UNIT, decode, encode, scan};
use medium::{Medium, Opener, RealFiles};

pub(crate) use layout::LARGEST;

/// Zeros written at a time.
const BLANK: usize = 64 * 1024;

/// Returns the ciphertexts of all whole cells in the bytes of a file.
pub(super) fn intact(file: &[u8]) -> impl Iterator<Item = &[u8]> {
    (0..file.len()).step_by(UNIT).filter_map(|start| Some(decode(&file[start..])?.1))
}

/// A directory of files with cells.
#[derive(Debug)]
pub(crate) struct Cells {
    dir: PathBuf,
    opener: Box<dyn Opener>,
    /// Admits one writer at a time. Readers do not wait for it.
    writing: Mutex<()>,
    places: RwLock<BTreeMap<DocumentId, Places>>,
}

/// An opened directory of cells, with the problems found in it.
#[derive(Debug)]
pub(crate) struct OpenedCells {
    pub cells: Cells,
    /// Warnings for the operator.
    pub warnings: Vec<String>,
}

impl Cells {
    /// Opens a directory of cells, creating it if necessary, and reads all of them.
    pub fn open(dir: &Path) -> Result<OpenedCells, DiskError> {
        Self::open_with(dir, Box::new(RealFiles))
    }

    fn open_with(dir: &Path, opener: Box<dyn Opener>) -> Result<OpenedCells, DiskError> {
        files::make_dir(dir)?;
        let mut places = BTreeMap::new();
        let mut warnings = Vec::new();
        for entry in fs::read_dir(dir).map_err(DiskError::io(dir, "listing"))? {
            let path = entry.map_err(DiskError::io(dir, "listing"))?.path();
            let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            // Files whose names are not document ids belong to other programs.
            let Some(document) = name.parse().ok().filter(|id: &DocumentId| id.to_string() == name) else { continue };
            let file = opener.open(&path).map_err(DiskError::io(&path, "opening"))?;
            let (found, overwritten) = recover(&*file).map_err(DiskError::io(&path, "reading the cells"))?;
            if overwritten > 0 {
                warnings.push(format!(
                    "{}: overwrote {overwritten} damaged or unfinished bytes, as after a power cut; missing \
                     ciphertexts are fetched from other nodes",
                    path.display()
                ));
            }
            places.insert(document, found);
        }
        // A killed process may have left a file name that is not durable yet.
        files::sync_dir(dir)?;
        let (dir, writing, places) = (dir.to_path_buf(), Mutex::new(()), RwLock::new(places));
        Ok(OpenedCells { cells: Self { dir, opener, writing, places }, warnings })
    }

    /// Writes ciphertexts of one document with a single sync. All are verified before the first is written; after an
    /// error, some may have been written.
    ///
    /// An existing ciphertext is written again to the same place, which repairs it if it was damaged.
    pub fn put_all(&self, document: DocumentId, ciphertexts: &[(BlobHash, &[u8])]) -> Result<(), DiskError> {
        let path = self.path(document);
        for (hash, bytes) in ciphertexts {
            if bytes.len() > LARGEST {
                let (size, limit) = (bytes.len() as u64, LARGEST as u64);
                return Err(DiskError::BlobTooLarge { path, size, limit });
            }
            expect_hash(&path, *hash, bytes)?;
        }
        if ciphertexts.is_empty() {
            return Ok(());
        }
        let _writing = self.lock();
        let file = self.file(&path)?;
        if !self.read().contains_key(&document) {
            files::sync_dir(&self.dir)?;
        }
        for (hash, bytes) in ciphertexts {
            let place = self.place_for(&path, document, *hash, bytes.len())?;
            file.write_at(&encode(hash, bytes), place.offset()).map_err(DiskError::io(&path, "writing"))?;
        }
        file.sync().map_err(DiskError::io(&path, "syncing"))
    }

    /// Returns the place of a ciphertext, or reserves one. The reservation remains if the write fails, so that no
    /// second copy is made that an erasure would miss.
    fn place_for(&self, path: &Path, document: DocumentId, hash: BlobHash, len: usize) -> Result<Place, DiskError> {
        let mut places = self.write();
        let places = places.entry(document).or_default();
        if let Some(place) = places.get(&hash) {
            return Ok(place);
        }
        let full = || DiskError::Full { path: path.to_path_buf(), doing: "numbering the cells" };
        let place = places.take(len).ok_or_else(full)?;
        places.insert(hash, place);
        Ok(place)
    }

    /// Returns a ciphertext, or `None` if it is not here. Damage is an error.
    pub fn get(&self, document: DocumentId, hash: BlobHash) -> Result<Option<Vec<u8>>, DiskError> {
        // Held while reading, so that the place cannot be erased and reused during the read.
        let places = self.read();
        let Some(place) = places.get(&document).and_then(|places| places.get(&hash)) else { return Ok(None) };
        let path = self.path(document);
        let file = self.file(&path)?;
        let mut cell = [0; MAX_CELL];
        let cell = &mut cell[..place.len()];
        let read = file.read_at(cell, place.offset()).map_err(DiskError::io(&path, "reading"))?;
        match decode(&cell[..read]) {
            Some((found, ciphertext)) if found == hash => Ok(Some(ciphertext.to_vec())),
            Some((found, _)) => Err(DiskError::BlobDamaged { path, expected: hash, found }),
            None => Err(DiskError::BlobDamaged { path, expected: hash, found: BlobHash::of(&cell[..read]) }),
        }
    }

    /// Destroys ciphertexts of one document: overwrites them with zeros and syncs once. Returns how many were here.
    pub(crate) fn erase_all(&self, document: DocumentId, hashes: &[BlobHash]) -> Result<usize, DiskError> {
        let _writing = self.lock();
        let doomed: Vec<(BlobHash, Place)> = match self.write().get_mut(&document) {
            Some(places) => hashes.iter().filter_map(|hash| Some((*hash, places.remove(hash)?))).collect(),
            None => return Ok(0),
        };
        if doomed.is_empty() {
            return Ok(0);
        }
        let overwritten = self.overwrite(&self.path(document), &doomed);
        let mut places = self.write();
        let places = places.entry(document).or_default();
        for (hash, place) in &doomed {
            match overwritten {
                Ok(()) => places.free(*place),
                Err(_) => places.insert(*hash, *place),
            }
        }
        overwritten.map(|()| doomed.len())
    }

    fn overwrite(&self, path: &Path, doomed: &[(BlobHash, Place)]) -> Result<(), DiskError> {
        let file = self.file(path)?;
        for (_, place) in doomed {
            file.write_at(&[0; MAX_CELL][..place.len()], place.offset()).map_err(DiskError::io(path, "overwriting"))?;
        }
        file.sync().map_err(DiskError::io(path, "syncing"))
    }

    /// Returns the documents that have a file here, sorted.
    pub fn documents(&self) -> Vec<DocumentId> {
        self.read().keys().copied().collect()
    }

    /// Returns the hashes of a document's ciphertexts, sorted.
    pub fn hashes(&self, document: DocumentId) -> Vec<BlobHash> {
        self.read().get(&document).map(|places| places.hashes().collect()).unwrap_or_default()
    }

    fn file(&self, path: &Path) -> Result<Box<dyn Medium>, DiskError> {
        self.opener.open(path).map_err(DiskError::io(path, "opening"))
    }

    fn path(&self, document: DocumentId) -> PathBuf {
        self.dir.join(document.to_string())
    }

    /// Ignores a poisoned lock, because the lock guards no data.
    fn lock(&self) -> MutexGuard<'_, ()> {
        self.writing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ignores a poisoned lock, because nothing panics between two changes that belong together.
    fn read(&self) -> RwLockReadGuard<'_, BTreeMap<DocumentId, Places>> {
        self.places.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, BTreeMap<DocumentId, Places>> {
        self.places.write().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Finds the cells of a file and overwrites everything else. Also returns the number of bytes overwritten.
fn recover(file: &dyn Medium) -> io::Result<(Places, u64)> {
    let Scanned { mut places, rubbish } = scan(file)?;
    let mut overwritten = 0;
    for units in &rubbish {
        let (mut at, end) = (u64::from(units.start) * UNIT as u64, u64::from(units.end) * UNIT as u64);
        overwritten += end - at;
        while at < end {
            let len = BLANK.min((end - at) as usize);
            file.write_at(&[0; BLANK][..len], at)?;
            at += len as u64;
        }
    }
    // A killed process may have written whole cells without syncing them.
    file.sync()?;
    rubbish.into_iter().for_each(|units| places.give_back(units));
    Ok((places, overwritten))
}

fn expect_hash(path: &Path, expected: BlobHash, bytes: &[u8]) -> Result<(), DiskError> {
    let found = BlobHash::of(bytes);
    if found == expected {
        return Ok(());
    }
    Err(DiskError::BlobDamaged { path: path.to_path_buf(), expected, found })
}

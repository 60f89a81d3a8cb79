//! A node's ciphertexts: small ones in [`super::cells`], larger ones as files ([`super::blobs`]).
//!
//! Directories that the first release wrote also have small ciphertexts as files, so reads and erasures cover both places.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use keymesh_mesh::cold_store::SMALL_CIPHERTEXT;
use keymesh_wire::ids::{BlobHash, DocumentId};

use super::blobs::Blobs;
use super::cells::{self, Cells, OpenedCells};
use super::error::DiskError;

/// Maximum number of damaged ciphertexts remembered until [`Ciphertexts::take_damaged`]. A node with more damage is
/// better restored.
const MAX_DAMAGED: usize = 100_000;

/// The ciphertexts of a data directory.
#[derive(Debug)]
pub struct Ciphertexts {
    cells: Cells,
    files: Blobs,
    /// See [`Ciphertexts::take_damaged`].
    damaged: Mutex<Vec<(DocumentId, BlobHash)>>,
}

/// The opened ciphertexts, with the problems found in them.
#[derive(Debug)]
pub struct OpenedCiphertexts {
    pub ciphertexts: Ciphertexts,
    /// Describes what was damaged or unfinished and has been erased.
    pub warnings: Vec<String>,
}

impl Ciphertexts {
    /// Opens the ciphertexts in a data directory and reads all of them. Damaged ones are erased, so that the node
    /// fetches them from other nodes.
    pub fn open(dir: &Path) -> Result<OpenedCiphertexts, DiskError> {
        let OpenedCells { cells, mut warnings } = Cells::open(&dir.join("cells"))?;
        let files = Blobs::open(&dir.join("blobs"))?;
        for document in files.documents()? {
            for hash in files.hashes(document)? {
                match files.get(document, hash) {
                    Ok(_) => {}
                    Err(error @ (DiskError::BlobDamaged { .. } | DiskError::BlobTooLarge { .. })) => {
                        warnings.push(format!("{error}; it was erased and will be fetched from other nodes"));
                        files.erase(document, hash)?;
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(OpenedCiphertexts { ciphertexts: Self { cells, files, damaged: Mutex::default() }, warnings })
    }

    /// Writes ciphertexts of one document. All are durable when this returns.
    pub fn put_all(&self, document: DocumentId, ciphertexts: &[(BlobHash, &[u8])]) -> Result<(), DiskError> {
        let (small, large): (Vec<_>, Vec<_>) =
            ciphertexts.iter().copied().partition(|(_, bytes)| bytes.len() <= cells::LARGEST);
        self.cells.put_all(document, &small)?;
        self.files.put_all(document, &large)
    }

    /// Returns a ciphertext, or `None` if it is missing or damaged. See [`Ciphertexts::take_damaged`].
    pub fn get(&self, document: DocumentId, hash: BlobHash) -> Option<Vec<u8>> {
        let found = self.cells.get(document, hash).and_then(|cell| match cell {
            Some(bytes) => Ok(Some(bytes)),
            None => self.files.get(document, hash),
        });
        found.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read a ciphertext; fetching it from other nodes");
            let mut damaged = self.damaged.lock().unwrap_or_else(PoisonError::into_inner);
            if damaged.len() < MAX_DAMAGED {
                damaged.push((document, hash));
            }
            None
        })
    }

    /// Returns the ciphertexts that could not be read since the last call. The caller fetches them from other nodes.
    pub(crate) fn take_damaged(&self) -> Vec<(DocumentId, BlobHash)> {
        std::mem::take(&mut *self.damaged.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Destroys ciphertexts of one document.
    pub(crate) fn erase_all(&self, document: DocumentId, hashes: &[BlobHash]) -> Result<(), DiskError> {
        self.cells.erase_all(document, hashes)?;
        hashes.iter().try_for_each(|hash| self.files.erase(document, *hash).map(drop))
    }

    /// Returns the hashes of all ciphertexts by document.
    pub fn hashes(&self) -> Result<BTreeMap<DocumentId, Vec<BlobHash>>, DiskError> {
        let mut all: BTreeMap<DocumentId, Vec<BlobHash>> = BTreeMap::new();
        for document in self.cells.documents() {
            all.insert(document, self.cells.hashes(document));
        }
        for document in self.files.documents()? {
            let hashes = all.entry(document).or_default();
            hashes.extend(self.files.hashes(document)?);
            hashes.sort_unstable();
            hashes.dedup();
        }
        Ok(all)
    }

    /// Returns the sizes of a document's ciphertexts that are too large for cells.
    pub fn large(&self, document: DocumentId) -> Result<Vec<(BlobHash, usize)>, DiskError> {
        const { assert!(cells::LARGEST <= SMALL_CIPHERTEXT) };
        Ok(self.files.sizes(document)?.into_iter().filter(|(_, bytes)| *bytes > SMALL_CIPHERTEXT).collect())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const DOC: DocumentId = DocumentId::from_bytes([1; 32]);

    fn open(dir: &Path) -> Ciphertexts {
        let OpenedCiphertexts { ciphertexts, warnings } = Ciphertexts::open(dir).unwrap();
        assert!(warnings.is_empty(), "{warnings:?}");
        ciphertexts
    }

    fn put(ciphertexts: &Ciphertexts, all: &[&[u8]]) {
        let named: Vec<(BlobHash, &[u8])> = all.iter().map(|bytes| (BlobHash::of(bytes), *bytes)).collect();
        ciphertexts.put_all(DOC, &named).unwrap();
    }

    #[test]
    fn small_ciphertexts_are_cells() {
        let dir = tempfile::tempdir().unwrap();
        let (small, large) = ([1; 512], [2; 513]);
        let ciphertexts = open(dir.path());
        put(&ciphertexts, &[&small, &large, b"a"]);
        let files = Blobs::open(&dir.path().join("blobs")).unwrap();
        assert_eq!(files.hashes(DOC).unwrap(), [BlobHash::of(&large)]);
        let ciphertexts = open(dir.path());
        let all = ciphertexts.hashes().unwrap();
        assert_eq!(all[&DOC].len(), 3);
        assert_eq!(ciphertexts.large(DOC).unwrap(), [(BlobHash::of(&large), 513)]);
        assert_eq!(ciphertexts.get(DOC, BlobHash::of(&small)).as_deref(), Some(&small[..]));
    }

    #[test]
    fn a_file_that_an_earlier_version_wrote_is_erased_with_its_cell() {
        let dir = tempfile::tempdir().unwrap();
        let hash = BlobHash::of(b"twice");
        put(&open(dir.path()), &[b"twice"]);
        Blobs::open(&dir.path().join("blobs")).unwrap().put(DOC, hash, b"twice").unwrap();
        let ciphertexts = open(dir.path());
        assert_eq!(ciphertexts.hashes().unwrap()[&DOC], [hash]);
        ciphertexts.erase_all(DOC, &[hash]).unwrap();
        assert_eq!(ciphertexts.get(DOC, hash), None);
        assert!(open(dir.path()).hashes().unwrap().values().all(Vec::is_empty));
    }

    #[test]
    fn an_unreadable_ciphertext_is_reported_once_so_that_it_is_fetched_again() {
        let dir = tempfile::tempdir().unwrap();
        let ciphertexts = open(dir.path());
        put(&ciphertexts, &[b"cell"]);
        let file = dir.path().join("cells").join(DOC.to_string());
        let mut bytes = fs::read(&file).unwrap();
        bytes[37] ^= 1;
        fs::write(&file, &bytes).unwrap();
        let hash = BlobHash::of(b"cell");
        assert_eq!(ciphertexts.get(DOC, hash), None);
        assert_eq!(ciphertexts.take_damaged(), [(DOC, hash)]);
        assert!(ciphertexts.take_damaged().is_empty());
        put(&ciphertexts, &[b"cell"]);
        assert_eq!(ciphertexts.get(DOC, hash).as_deref(), Some(&b"cell"[..]));
    }
}

//! Erasable ciphertexts (I10).
//!
//! Each ciphertext is one file, named by the SHA-256 of its bytes, which is verified on every write and read. Each
//! document has its own directory, so that one tenant's bytes are in one place only. A file appears whole or not at all
//! and is durable when `put` returns.
//!
//! This store does not remember what it erased. The replicated state ensures that a destroyed hash is never admitted
//! again.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::{Mutex, MutexGuard, PoisonError};

use data_encoding::HEXLOWER;
use keymesh_wire::ids::{BlobHash, DocumentId};
use keymesh_wire::limits;

use super::error::DiskError;
use super::files;

/// The largest ciphertext in bytes.
pub(crate) const MAX_BLOB: usize = limits::BLOB_BYTES;

/// A directory of ciphertexts.
#[derive(Debug)]
pub struct Blobs {
    dir: PathBuf,
    /// Admits one writer at a time, because two writers of one ciphertext would share an unfinished file.
    writing: Mutex<()>,
}

impl Blobs {
    /// Opens a directory of ciphertexts, creating it if necessary, and removes the remains of interrupted writes and
    /// erasures.
    pub fn open(dir: &Path) -> Result<Self, DiskError> {
        files::make_dir(dir)?;
        let blobs = Self { dir: dir.to_path_buf(), writing: Mutex::new(()) };
        for document in blobs.documents()? {
            let folder = blobs.folder(document);
            let mut removed = false;
            for path in paths(&folder)? {
                if path.extension().is_some_and(|extension| extension == "tmp") {
                    removed |= files::overwrite_and_remove(&path)?;
                }
            }
            if removed {
                files::sync_dir(&folder)?;
            }
        }
        Ok(blobs)
    }

    /// Writes one ciphertext. An existing one is left unchanged.
    pub fn put(&self, document: DocumentId, hash: BlobHash, bytes: &[u8]) -> Result<(), DiskError> {
        self.put_all(document, &[(hash, bytes)])
    }

    /// Writes several ciphertexts of one document with a single sync of its directory. All are verified before the
    /// first is written; after an error, some may have been written.
    pub fn put_all(&self, document: DocumentId, blobs: &[(BlobHash, &[u8])]) -> Result<(), DiskError> {
        let folder = self.folder(document);
        for (hash, bytes) in blobs {
            check(&file(&folder, *hash), *hash, bytes)?;
        }
        if blobs.is_empty() {
            return Ok(());
        }
        let _writing = self.lock();
        files::make_dir(&folder)?;
        for (hash, bytes) in blobs {
            let path = file(&folder, *hash);
            // Read the file instead of only checking that it exists, so that the valid bytes replace a damaged file.
            if matches!(read(&path, *hash), Ok(Some(_))) {
                continue;
            }
            let unfinished = path.with_extension("tmp");
            files::write_new(&unfinished, bytes)?;
            files::rename(&unfinished, &path)?;
        }
        files::sync_dir(&folder)
    }

    /// Returns a ciphertext, or `None` if it is not here. Damage is an error.
    pub fn get(&self, document: DocumentId, hash: BlobHash) -> Result<Option<Vec<u8>>, DiskError> {
        read(&file(&self.folder(document), hash), hash)
    }

    /// Destroys a ciphertext: overwrites, syncs and removes it, and syncs the directory. Returns false if it was not
    /// here.
    pub(crate) fn erase(&self, document: DocumentId, hash: BlobHash) -> Result<bool, DiskError> {
        let _writing = self.lock();
        let folder = self.folder(document);
        let path = file(&folder, hash);
        let doomed = path.with_extension("tmp");
        match fs::rename(&path, &doomed) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            Err(error) => return Err(DiskError::io(&path, "renaming")(error)),
        }
        files::sync_dir(&folder)?;
        files::overwrite_and_remove(&doomed)?;
        files::sync_dir(&folder)?;
        Ok(true)
    }

    /// Returns the documents that have a directory here, sorted.
    pub fn documents(&self) -> Result<Vec<DocumentId>, DiskError> {
        names(&self.dir, "")
    }

    /// Returns the hashes of a document's ciphertexts, sorted. Does not verify the files.
    pub fn hashes(&self, document: DocumentId) -> Result<Vec<BlobHash>, DiskError> {
        let folder = self.folder(document);
        if folder.is_dir() { names(&folder, ".blob") } else { Ok(Vec::new()) }
    }

    /// Returns the sizes of a document's ciphertexts, without those that were erased meanwhile.
    pub(crate) fn sizes(&self, document: DocumentId) -> Result<Vec<(BlobHash, usize)>, DiskError> {
        let size =
            |hash| Some((hash, usize::try_from(fs::metadata(file(&self.folder(document), hash)).ok()?.len()).ok()?));
        Ok(self.hashes(document)?.into_iter().filter_map(size).collect())
    }

    /// Ignores a poisoned lock, because the lock guards no data.
    fn lock(&self) -> MutexGuard<'_, ()> {
        self.writing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn folder(&self, document: DocumentId) -> PathBuf {
        self.dir.join(document.to_string())
    }
}

fn file(folder: &Path, hash: BlobHash) -> PathBuf {
    folder.join(format!("{}.blob", HEXLOWER.encode(hash.as_bytes())))
}

fn check(path: &Path, expected: BlobHash, bytes: &[u8]) -> Result<(), DiskError> {
    if bytes.len() > MAX_BLOB {
        let (size, limit) = (bytes.len() as u64, MAX_BLOB as u64);
        return Err(DiskError::BlobTooLarge { path: path.to_path_buf(), size, limit });
    }
    let found = BlobHash::of(bytes);
    if found != expected {
        return Err(DiskError::BlobDamaged { path: path.to_path_buf(), expected, found });
    }
    Ok(())
}

fn read(path: &Path, hash: BlobHash) -> Result<Option<Vec<u8>>, DiskError> {
    let file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(DiskError::io(path, "opening")(error)),
    };
    let mut bytes = Vec::new();
    file.take(MAX_BLOB as u64 + 1).read_to_end(&mut bytes).map_err(DiskError::io(path, "reading"))?;
    check(path, hash, &bytes)?;
    Ok(Some(bytes))
}

fn paths(dir: &Path) -> Result<Vec<PathBuf>, DiskError> {
    let entries = fs::read_dir(dir).map_err(DiskError::io(dir, "listing"))?;
    let listed: io::Result<_> = entries.map(|entry| entry.map(|entry| entry.path())).collect();
    listed.map_err(DiskError::io(dir, "listing"))
}

/// Returns the ids among the names in a directory. Other names, and ids spelt differently, belong to other programs.
fn names<I: FromStr + Ord + ToString>(dir: &Path, suffix: &str) -> Result<Vec<I>, DiskError> {
    let prefix = if suffix.is_empty() { "" } else { "blob_" };
    let mut ids: Vec<I> = paths(dir)?
        .iter()
        .filter_map(|path| path.file_name()?.to_str()?.strip_suffix(suffix))
        .filter_map(|name| {
            let name = format!("{prefix}{name}");
            name.parse().ok().filter(|id: &I| id.to_string() == name)
        })
        .collect();
    ids.sort();
    Ok(ids)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DOC: DocumentId = DocumentId::from_bytes([1; 32]);
    const OTHER: DocumentId = DocumentId::from_bytes([2; 32]);

    fn open() -> (tempfile::TempDir, Blobs) {
        let dir = tempfile::tempdir().unwrap();
        let blobs = Blobs::open(&dir.path().join("blobs")).unwrap();
        (dir, blobs)
    }

    #[test]
    fn a_ciphertext_is_stored_only_in_its_documents_directory() {
        let (_dir, blobs) = open();
        let (a, b) = (BlobHash::of(b"a"), BlobHash::of(b"b"));
        blobs.put_all(DOC, &[(a, b"a"), (b, b"b")]).unwrap();
        blobs.put(DOC, a, b"a").unwrap();
        assert_eq!(blobs.get(DOC, a).unwrap().as_deref(), Some(&b"a"[..]));
        assert_eq!(blobs.get(OTHER, a).unwrap(), None);
        assert_eq!(blobs.documents().unwrap(), [DOC]);
        let mut both = [a, b];
        both.sort();
        assert_eq!(blobs.hashes(DOC).unwrap(), both);
        assert_eq!(blobs.hashes(OTHER).unwrap(), []);
    }

    #[test]
    fn bytes_that_do_not_match_their_hash_are_refused_on_write_and_read() {
        let (_dir, blobs) = open();
        let hash = BlobHash::of(b"right");
        assert!(matches!(blobs.put(DOC, hash, b"wrong"), Err(DiskError::BlobDamaged { .. })));
        assert!(blobs.documents().unwrap().is_empty());
        blobs.put(DOC, hash, b"right").unwrap();
        let path = file(&blobs.folder(DOC), hash);
        fs::write(&path, b"rIght").unwrap();
        assert!(matches!(blobs.get(DOC, hash), Err(DiskError::BlobDamaged { expected, .. }) if expected == hash));
        blobs.put(DOC, hash, b"right").unwrap();
        assert_eq!(blobs.get(DOC, hash).unwrap().as_deref(), Some(&b"right"[..]));
        let large = vec![0; MAX_BLOB + 1];
        assert!(matches!(blobs.put(DOC, BlobHash::of(&large), &large), Err(DiskError::BlobTooLarge { .. })));
        blobs.put(DOC, BlobHash::of(&large[1..]), &large[1..]).unwrap();
    }

    #[test]
    fn an_erased_ciphertext_is_gone_even_if_the_erasure_was_interrupted() {
        let (_dir, blobs) = open();
        let (a, b) = (BlobHash::of(b"a"), BlobHash::of(b"b"));
        blobs.put_all(DOC, &[(a, b"a"), (b, b"b")]).unwrap();
        assert!(blobs.erase(DOC, a).unwrap());
        assert!(!blobs.erase(DOC, a).unwrap());
        let path = file(&blobs.folder(DOC), b);
        fs::rename(&path, path.with_extension("tmp")).unwrap();
        let again = Blobs::open(&blobs.dir).unwrap();
        assert_eq!(again.get(DOC, b).unwrap(), None);
        assert_eq!(fs::read_dir(blobs.folder(DOC)).unwrap().count(), 0);
    }
}

//! Writes the data directory of a new node from a backup, before the node's first start.

use std::path::Path;

use keymesh_mesh::state::Document;
use keymesh_wire::ids::{BlobHash, DocumentId, MeshId};

use super::open::{FIRST_BLOCK, RESTORED};
use super::recover::open_store;
use crate::backup::ConfirmedVersions;
use crate::disk::cold_store::put_link;
use crate::disk::error::DiskError;
use crate::disk::{Batch, Ciphertexts, DataDir, RedbStore, Store as _};

/// Number of statements that are written together.
const BATCH_STATEMENTS: usize = 4096;
/// Size of the ciphertexts that are written together.
const BATCH_BYTES: usize = 8 * 1024 * 1024;

/// The data of a node that has never run.
pub struct NewData {
    mesh: MeshId,
    store: RedbStore,
    ciphertexts: Ciphertexts,
    /// Ciphertexts that are not written yet, with their size and document.
    waiting: Vec<(BlobHash, Vec<u8>)>,
    size: usize,
    document: DocumentId,
    /// Everything here comes from a backup.
    confirmed: ConfirmedVersions,
    data: DataDir,
}

impl NewData {
    /// Creates a data directory. Its parent must exist.
    ///
    /// # Errors
    /// [`DiskError`].
    pub fn create(dir: &Path, mesh: MeshId) -> Result<Self, DiskError> {
        let data = DataDir::take(dir)?;
        let store = open_store(mesh, &data, &mut Vec::new())?.store;
        let ciphertexts = data.ciphertexts()?.ciphertexts;
        let confirmed = ConfirmedVersions::open(data.path());
        Ok(Self { mesh, store, ciphertexts, waiting: Vec::new(), size: 0, document: mesh.into(), confirmed, data })
    }

    /// Writes a document. The node will follow the same blocks and restores, and accept no other first block of the mesh.
    ///
    /// # Errors
    /// [`DiskError`].
    pub fn add_document(&self, document: &Document) -> Result<(), DiskError> {
        let entries = document.graph().entries();
        for first in (0..entries.len()).step_by(BATCH_STATEMENTS) {
            let mut batch = Batch::new();
            for entry in entries.iter().skip(first).take(BATCH_STATEMENTS) {
                batch.put_statement(document.id(), entry.statement.id(), entry.statement.bytes());
            }
            self.store.commit(&batch)?;
        }
        let mut batch = Batch::new();
        document.chain().iter().for_each(|link| put_link(&mut batch, document.id(), link));
        if document.id() == DocumentId::from(self.mesh) {
            batch.put_meta(RESTORED, Vec::new());
            if let Some(first) = document.blocks().first() {
                batch.put_meta(FIRST_BLOCK, *first.proposal.as_bytes());
            }
        }
        self.store.commit(&batch).map(drop)
    }

    /// Adds a ciphertext of a document. It is written at the latest by [`NewData::complete`].
    ///
    /// # Errors
    /// [`DiskError`].
    pub fn add_ciphertext(&mut self, document: DocumentId, hash: BlobHash, bytes: Vec<u8>) -> Result<(), DiskError> {
        if document != self.document || self.size >= BATCH_BYTES {
            self.write_ciphertexts()?;
            self.document = document;
        }
        self.size += bytes.len();
        self.waiting.push((hash, bytes));
        Ok(())
    }

    /// Writes the rest.
    ///
    /// # Errors
    /// [`DiskError`].
    pub fn complete(mut self) -> Result<(), DiskError> {
        self.write_ciphertexts()
    }

    /// Reads the data back, as a node does when it starts. Returns the number of statements.
    ///
    /// # Errors
    /// [`DiskError`].
    pub fn read_back(dir: &Path, mesh: MeshId) -> Result<usize, DiskError> {
        let data = DataDir::take(dir)?;
        Ok(open_store(mesh, &data, &mut Vec::new())?.statements)
    }

    fn write_ciphertexts(&mut self) -> Result<(), DiskError> {
        let waiting = std::mem::take(&mut self.waiting);
        self.size = 0;
        let named: Vec<(BlobHash, &[u8])> = waiting.iter().map(|(hash, bytes)| (*hash, &**bytes)).collect();
        if named.is_empty() {
            return Ok(());
        }
        self.ciphertexts.put_all(self.document, &named)?;
        let hashes = Vec::from_iter(named.iter().map(|(hash, _)| *hash));
        self.confirmed.add(&hashes).map_err(DiskError::io(self.data.path(), "write to"))
    }
}

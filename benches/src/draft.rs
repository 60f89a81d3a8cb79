//! A document that the admins of a benchmark write: signed statements, ready to be submitted to a node.
//!
//! Each statement names all previous heads as its parents, so the history is linear unless the document was read from
//! nodes. The draft contains the same document as a node and folds it with the same code.

use std::collections::BTreeSet;

use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::api::Submit;
use keymesh_wire::body::Body;
use keymesh_wire::ids::{BlobHash, DocumentId, StatementId};
use keymesh_wire::sign::Identity;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::WallTime;
use sha2::{Digest as _, Sha256};

use crate::error::BenchError;

/// A document with unsubmitted statements.
#[derive(Debug)]
pub struct DocumentDraft {
    document: Document,
    /// SHA-256 of the envelopes that were inserted, so that reading them again causes no signature checks.
    seen: BTreeSet<[u8; 32]>,
    fresh: Submit,
}

impl DocumentDraft {
    /// Creates a document.
    ///
    /// # Errors
    /// [`BenchError::Statement`] if `body` exceeds a limit; [`BenchError::Unexpected`] if it cannot start a document.
    pub fn begin(body: &Body, by: &Identity, time: WallTime) -> Result<Self, BenchError> {
        let genesis = CheckedStatement::sign(body, None, Vec::new(), time, by)?;
        let fresh = Submit { statements: vec![genesis.bytes().to_vec()], blobs: Vec::new() };
        let document = Document::begin(genesis).ok_or(BenchError::Unexpected("this body cannot start a document"))?;
        Ok(Self { document, seen: BTreeSet::new(), fresh })
    }

    /// Signs a statement after all others in this document. [`DocumentDraft::fold`] updates the state.
    ///
    /// # Errors
    /// [`BenchError::Statement`] if `body` exceeds a limit.
    pub fn sign(&mut self, body: &Body, by: &Identity, time: WallTime) -> Result<StatementId, BenchError> {
        let parents = self.document.graph().parents_for_new();
        let statement = CheckedStatement::sign(body, Some(self.document.id()), parents, time, by)?;
        let id = statement.id();
        self.fresh.statements.push(statement.bytes().to_vec());
        self.document.insert(statement);
        Ok(id)
    }

    /// Adds a ciphertext to the next submission.
    pub(crate) fn attach(&mut self, ciphertext: Vec<u8>) -> BlobHash {
        let hash = BlobHash::from_bytes(Sha256::digest(&ciphertext).into());
        self.fresh.blobs.push(ciphertext);
        hash
    }

    /// Returns the statements and ciphertexts that were added since the last call.
    pub(crate) fn take(&mut self) -> Submit {
        std::mem::take(&mut self.fresh)
    }

    /// Inserts a node's statements, which must be sorted with parents before children.
    ///
    /// # Errors
    /// [`BenchError::Statement`].
    pub(crate) fn catch_up(&mut self, statements: &[Vec<u8>]) -> Result<(), BenchError> {
        for bytes in statements {
            let digest = Sha256::digest(bytes).into();
            if !self.seen.contains(&digest) {
                self.document.insert(CheckedStatement::from_bytes(bytes)?);
                self.seen.insert(digest);
            }
        }
        self.fold();
        Ok(())
    }

    /// Updates the state.
    pub fn fold(&mut self) {
        self.document.refold();
    }

    pub fn document(&self) -> &Document {
        &self.document
    }

    pub fn id(&self) -> DocumentId {
        self.document.id()
    }

    /// The number of statements.
    pub fn statement_count(&self) -> usize {
        self.document.graph().len()
    }

    /// Returns the tenant's state as of the last fold.
    ///
    /// # Errors
    /// [`BenchError::Unexpected`] for the mesh's document.
    pub fn tenant(&self) -> Result<&TenantState, BenchError> {
        self.document.tenant().ok_or(BenchError::Unexpected("the mesh's document does not belong to a tenant"))
    }
}

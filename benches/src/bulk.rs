//! Creates many keys of one tenant, as fast as one processor can sign them.
//!
//! It stores only the newest statement and not the document, so a million keys need no memory here. The keys form a
//! linear history after the last statement in the tenant's draft.

use std::thread;
use std::time::{Duration, Instant};

use keymesh_client::system::{random_bytes, randomness, wall};
use keymesh_wire::api::Submit;
use keymesh_wire::body::{Body, NewKey, WrappedVersion, key_id};
use keymesh_wire::ids::{BlobHash, DocumentId, KeyId, KeyringId, MeshId, Nonce, StatementId, TenantId, VersionId};
use keymesh_wire::label::VersionLabel;
use keymesh_wire::sealing::{SealingPublic, seal_to};
use keymesh_wire::secret::Secret32;
use keymesh_wire::sign::Identity;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::suite::Suite;
use sha2::{Digest as _, Sha256};

use crate::error::BenchError;
use crate::live::Mesh;
use crate::people::{Keys, People, Tenant};

/// Maximum size of statements and ciphertexts in one request, in bytes. In base64, they stay below a node's limit for a
/// body.
const REQUEST_BYTES: usize = 170_000;
/// Maximum number of statements in one request.
const REQUEST_STATEMENTS: usize = 1024;
/// Maximum time for which a node may postpone a request because there are too many.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Delay between two attempts.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Signs keys sequentially in a tenant's leased keyring.
#[derive(Debug)]
pub(crate) struct KeyMaker<'p> {
    by: &'p Identity,
    mesh: MeshId,
    tenant: TenantId,
    document: DocumentId,
    keyring: KeyringId,
    public: SealingPublic,
    heads: Vec<StatementId>,
    made: usize,
}

/// A key that is ready to be submitted.
#[derive(Debug)]
pub(crate) struct PreparedKey {
    pub key: KeyId,
    pub statement: CheckedStatement,
    /// The key's ciphertext.
    pub ciphertext: Vec<u8>,
}

impl PreparedKey {
    /// Returns a request with only this key.
    pub(crate) fn into_submit(self) -> Submit {
        Submit { statements: vec![self.statement.bytes().to_vec()], blobs: vec![self.ciphertext] }
    }
}

impl<'p> KeyMaker<'p> {
    /// Continues after the last statement in `tenant`'s draft.
    pub fn new(people: &'p People, tenant: &Tenant, keys: &Keys) -> Self {
        Self {
            by: &people.ann,
            mesh: tenant.mesh,
            tenant: tenant.id,
            document: tenant.draft.id(),
            keyring: keys.leased_ring,
            public: keys.generation.public(),
            heads: tenant.draft.document().graph().parents_for_new(),
            made: 0,
        }
    }

    /// Continues after the statements that a node has, as a command would.
    ///
    /// # Errors
    /// If the node does not answer.
    pub(crate) fn follow(&mut self, mesh: &Mesh, node: usize) -> Result<(), BenchError> {
        let shown = mesh.net.status(node)?.documents.into_iter().filter(|shown| shown.document == self.document);
        self.heads = shown.flat_map(|shown| shown.heads).collect();
        Ok(())
    }

    /// Creates the next key, with a unique name.
    ///
    /// # Errors
    /// [`BenchError::Statement`].
    pub(crate) fn make(&mut self) -> Result<PreparedKey, BenchError> {
        let nonce = Nonce::from_bytes(random_bytes());
        let key = key_id(&self.document, &self.by.principal(), &nonce);
        let version = VersionId::from_bytes(random_bytes());
        let label = VersionLabel {
            suite: Suite::V1,
            mesh: self.mesh,
            tenant: self.tenant,
            keyring: self.keyring,
            generation: 1,
            key,
            version,
        };
        let secret = Secret32::random(&mut randomness());
        let ciphertext = seal_to(&self.public, &label.bytes(), &[], secret.expose_secret(), &mut randomness());
        let hash = BlobHash::from_bytes(Sha256::digest(&ciphertext).into());
        let version =
            WrappedVersion { version, generation: 1, ciphertext: hash, opened: None, origin: None, envelope: None };
        self.made += 1;
        let name = format!("volume-{}", self.made);
        let body = Body::CreateKey(NewKey { nonce, keyring: self.keyring, name, version, owner: None });
        let heads = std::mem::take(&mut self.heads);
        let statement = CheckedStatement::sign(&body, Some(self.document), heads, wall(), self.by)?;
        self.heads = vec![statement.id()];
        Ok(PreparedKey { key, statement, ciphertext })
    }

    /// Creates `many` keys and submits them to a node, with as many in each request as it accepts. Returns their ids.
    ///
    /// # Errors
    /// [`BenchError`].
    pub(crate) fn create_keys(&mut self, mesh: &Mesh, node: usize, many: usize) -> Result<Vec<KeyId>, BenchError> {
        let mut ids = Vec::with_capacity(many);
        let mut client = mesh.client(node)?;
        while ids.len() < many {
            let (mut request, mut bytes) = (Submit { statements: Vec::new(), blobs: Vec::new() }, 0);
            while ids.len() < many && bytes < REQUEST_BYTES && request.statements.len() < REQUEST_STATEMENTS {
                let made = self.make()?;
                bytes += made.statement.bytes().len() + made.ciphertext.len();
                ids.push(made.key);
                request.statements.push(made.statement.bytes().to_vec());
                request.blobs.push(made.ciphertext);
            }
            let until = Instant::now() + TIMEOUT;
            while let Err(error) = client.post_json::<_, keymesh_wire::api::Submitted>("/v1/statements", &request) {
                if !error.retryable() || Instant::now() > until {
                    return Err(error.into());
                }
                // Both each connection and the node as a whole are limited. A new connection has its own allowance.
                thread::sleep(RETRY_DELAY);
                client = mesh.client(node)?;
            }
        }
        Ok(ids)
    }
}

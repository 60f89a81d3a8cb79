//! Creates many keys at once, because single commands would take hours.

use std::collections::BTreeSet;

use keymesh_client::system::{random_bytes, randomness, wall};
use keymesh_opening::Authors;
use keymesh_wire::api::{Submit, Submitted};
use keymesh_wire::body::{Body, CustodyClass, Generation, NewKey, NewKeyring, WrappedVersion, key_id, keyring_id};
use keymesh_wire::ids::{BlobHash, DocumentId, KeyId, KeyringId, Nonce, StatementId, TenantId, VersionId};
use keymesh_wire::label::VersionLabel;
use keymesh_wire::limits;
use keymesh_wire::secret::Secret32;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::suite::Suite;

use crate::error::TestnetError;
use crate::setup::Tenant;
use crate::testnet::{TIMEOUT, Testnet, parsed};

/// Number of keys in one request, which stays below a node's limit for a body.
const BATCH_SIZE: usize = 200;

impl Testnet {
    /// Creates `count` keys in a leased keyring that still has its first generation, as the tenant's first admin. Returns
    /// their ids.
    ///
    /// # Errors
    /// [`TestnetError::Waited`] if no request is accepted within [`TIMEOUT`].
    pub fn create_keys(&self, tenant: &Tenant, keyring: &str, count: usize) -> Result<Vec<KeyId>, TestnetError> {
        let (admin, authors) = (self.identity_of(tenant.admins[0])?, Authors::default());
        let (keyring, tenant_id): (KeyringId, TenantId) = (parsed(keyring)?, parsed(&tenant.id)?);
        let (mesh, document) = (self.status(0)?.mesh, DocumentId::from(tenant_id));
        let statements = self.statements(tenant)?;
        let first = first_generation(document, keyring, &statements)
            .ok_or_else(|| TestnetError::Unexpected(format!("{keyring} is not a leased keyring")))?;
        let mut heads = heads(&statements);
        let (mut keys, mut made) = (Vec::new(), 0);
        while made < count {
            let mut request = Submit { statements: Vec::new(), blobs: Vec::new() };
            while made < count && request.statements.len() < BATCH_SIZE {
                let nonce = Nonce::from_bytes(random_bytes());
                let key = key_id(&document, &admin.principal(), &nonce);
                let version = VersionId::from_bytes(random_bytes());
                let (suite, tenant, generation) = (Suite::V1, tenant_id, 1);
                let label = VersionLabel { suite, mesh, tenant, keyring, generation, key, version };
                let secret = Secret32::random(&mut randomness());
                let sealed = authors.version(&first, &label.bytes(), secret.expose_secret(), wall(), &mut randomness());
                let sealed = sealed.map_err(|error| TestnetError::Unexpected(format!("cannot seal a key: {error}")))?;
                let (ciphertext, envelope) = (BlobHash::of(&sealed.ciphertext), sealed.named_envelope());
                let version = WrappedVersion { version, generation, ciphertext, opened: None, origin: None, envelope };
                let body =
                    Body::CreateKey(NewKey { nonce, keyring, name: format!("volume-{made}"), version, owner: None });
                let statement = CheckedStatement::sign(&body, Some(document), heads, wall(), &admin)
                    .map_err(|error| TestnetError::Unexpected(format!("cannot create a key: {error}")))?;
                heads = vec![statement.id()];
                request.statements.push(statement.bytes().to_vec());
                // One envelope serves all of them.
                request.blobs.extend(sealed.into_blobs().take(if request.blobs.is_empty() { 2 } else { 1 }));
                keys.push(key);
                made += 1;
            }
            self.wait("the acceptance of new keys", TIMEOUT, || {
                // Each connection has its own allowance.
                let accepted = self.nodes[0].client()?.post_json::<_, Submitted>("/v1/statements", &request);
                Ok(accepted.map(drop).map_err(|error| error.to_string()))
            })?;
        }
        Ok(keys)
    }
}

/// Returns a leased keyring's first generation.
fn first_generation(document: DocumentId, keyring: KeyringId, statements: &[CheckedStatement]) -> Option<Generation> {
    statements.iter().find_map(|statement| match statement.body()? {
        Body::CreateKeyring(NewKeyring { nonce, class: CustodyClass::Leased { generation, .. }, .. })
            if keyring_id(&document, &statement.author(), nonce) == keyring =>
        {
            Some(generation.clone())
        }
        _ => None,
    })
}

/// Returns statements that no other one follows, as parents for the next one.
fn heads(statements: &[CheckedStatement]) -> Vec<StatementId> {
    let followed: BTreeSet<StatementId> = statements.iter().flat_map(|known| known.parents().iter().copied()).collect();
    let ids = statements.iter().map(CheckedStatement::id).filter(|id| !followed.contains(id));
    ids.take(limits::PARENTS).collect()
}

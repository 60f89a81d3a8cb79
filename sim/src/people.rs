//! Users: they read a node's replica and sign with their own keys outside of any node, like the command line does.

use keymesh_mesh::masks::{Authors, Recipient};
use keymesh_mesh::state::tenant::GenerationState;
use keymesh_mesh::view::View;
use keymesh_wire::body::{
    Body, CustodyClass, Generation, MaskScope, NewGeneration, NewKey, NewKeyring, NewVersion, Person, WrappedVersion,
    key_id, keyring_id,
};
use keymesh_wire::ids::{
    BlobHash, DocumentId, KeyId, KeyringId, MeshId, NamespaceId, NodeId, Nonce, RootId, StatementId, TenantId,
    VersionId,
};
use keymesh_wire::label::{CapsuleLabel, CapsulePurpose, VersionLabel};
use keymesh_wire::secret::Secret32;
use keymesh_wire::sign::Identity;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::suite::Suite;
use keymesh_wire::time::{Millis, WallTime};
use rand_core::{CryptoRng, Rng};
use sha2::{Digest, Sha256};

use crate::draw;
use crate::node::EPOCH;
use crate::world::World;

/// A user with a signing key.
#[derive(Debug)]
pub struct Signer {
    pub name: &'static str,
    pub identity: Identity,
}

impl Signer {
    /// Creates a user with a new key.
    pub fn new(name: &'static str, rng: &mut impl CryptoRng) -> Self {
        Self { name, identity: Identity::from_seed(Secret32::random(rng)) }
    }

    /// Returns the user as statements name them.
    pub fn person(&self) -> Person {
        Person { principal: self.identity.principal(), name: self.name.to_owned() }
    }

    /// Signs a statement that follows `parents`.
    pub fn sign(
        &self,
        document: Option<DocumentId>,
        parents: Vec<StatementId>,
        at: u64,
        body: &Body,
    ) -> CheckedStatement {
        self.sign_at(document, parents, WallTime(EPOCH + at), body)
    }

    /// Like [`Signer::sign`], with the time on the signer's clock.
    pub(crate) fn sign_at(
        &self,
        document: Option<DocumentId>,
        parents: Vec<StatementId>,
        time: WallTime,
        body: &Body,
    ) -> CheckedStatement {
        CheckedStatement::sign(body, document, parents, time, &self.identity).expect("a body within its limits")
    }
}

impl World {
    /// Returns the parents for a new statement by a user who reads the document at a node.
    pub fn heads(&self, node: usize, document: DocumentId) -> Vec<StatementId> {
        let held = self.node(node).replica().and_then(|replica| replica.document(&document));
        held.map(|document| document.graph().parents_for_new()).unwrap_or_default()
    }

    /// Signs `body` with all `signers`: the first one proposes it, the others endorse it.
    pub fn sign_together(
        &self,
        node: usize,
        document: DocumentId,
        signers: &[&Signer],
        body: &Body,
    ) -> Vec<CheckedStatement> {
        self.together_at(node, document, signers, WallTime(EPOCH + self.at()), body)
    }

    /// Signs `body` with each of the `signers`, who do not know of each other.
    pub(crate) fn sign_apart(
        &self,
        node: usize,
        document: DocumentId,
        signers: &[&Signer],
        body: &Body,
    ) -> Vec<CheckedStatement> {
        signers.iter().flat_map(|signer| self.sign_together(node, document, &[*signer], body)).collect()
    }

    /// Like [`World::sign_together`], with the time on the signers' clocks.
    pub(crate) fn together_at(
        &self,
        node: usize,
        document: DocumentId,
        signers: &[&Signer],
        time: WallTime,
        body: &Body,
    ) -> Vec<CheckedStatement> {
        let Some((first, others)) = signers.split_first() else { return Vec::new() };
        let held = self.node(node).replica().and_then(|replica| replica.document(&document));
        let author = first.identity.principal();
        let parents = held.map(|document| document.graph().parents_for_saying(&author, body)).unwrap_or_default();
        let proposal = first.sign_at(Some(document), parents, time, body);
        let endorsement = Body::Endorse(proposal.id());
        let parents = vec![proposal.id()];
        let mut statements = vec![proposal];
        for other in others {
            statements.push(other.sign_at(Some(document), parents.clone(), time, &endorsement));
        }
        statements
    }

    /// Like [`World::sign_together`], but also submits the statements to `node` and waits for the reply. Returns the
    /// proposal's id.
    ///
    /// # Panics
    /// Panics if the node does not acknowledge them, because the caller's scenario is wrong then.
    pub fn submit_signed(
        &mut self,
        node: usize,
        document: DocumentId,
        signers: &[&Signer],
        body: &Body,
    ) -> StatementId {
        self.submit_signed_with(node, document, signers, body, Vec::new())
    }

    /// Like [`World::submit_signed`], with ciphertexts.
    ///
    /// # Panics
    /// Panics like [`World::submit_signed`].
    pub(crate) fn submit_signed_with(
        &mut self,
        node: usize,
        document: DocumentId,
        signers: &[&Signer],
        body: &Body,
        blobs: Vec<Vec<u8>>,
    ) -> StatementId {
        let statements = self.sign_together(node, document, signers, body);
        let id = statements[0].id();
        match self.submit_now(node, &statements, blobs) {
            Some(Ok(_)) => id,
            Some(Err(error)) => panic!("n{} rejects {}: {error:?}", node + 1, body.kind()),
            None => panic!("n{} does not reply to {}", node + 1, body.kind()),
        }
    }

    /// Copies a whole document from one node to another, like an operator who carries it over.
    pub fn copy_document(&mut self, document: DocumentId, from: usize, to: usize) {
        let envelopes = self.node(from).replica().and_then(|replica| replica.statements(&document)).unwrap_or_default();
        let statements: Vec<CheckedStatement> =
            envelopes.iter().filter_map(|bytes| CheckedStatement::from_bytes(bytes).ok()).collect();
        let mut done = None;
        for part in statements.chunks(PART) {
            done = self.submit_now(to, part, Vec::new());
        }
        // Statements may wait for parents in later parts, so submit the last part again after everything has arrived.
        if let Some(last) = statements.chunks(PART).skip(1).last().filter(|_| !matches!(done, Some(Ok(_)))) {
            done = self.submit_now(to, last, Vec::new());
        }
        if !matches!(done, Some(Ok(_))) {
            self.trace.note(self.at(), format!("n{} does not take {document}: {done:?}", to + 1));
        }
    }
}

/// Number of statements that are copied at once.
const PART: usize = 400;

/// Draws a nonce.
pub fn nonce(rng: &mut impl Rng) -> Nonce {
    let mut bytes = [0; 16];
    rng.fill_bytes(&mut bytes);
    Nonce::from_bytes(bytes)
}

fn hash(bytes: &[u8]) -> BlobHash {
    BlobHash::from_bytes(Sha256::digest(bytes).into())
}

/// An object to create: the statement's body, its ciphertexts, and the object's future id.
#[derive(Debug)]
pub struct Creation<I> {
    pub body: Body,
    /// The ciphertexts to submit with it.
    pub blobs: Vec<Vec<u8>>,
    pub id: I,
    /// The secret half of a keyring's generation, which must not appear anywhere.
    pub secret: Option<Secret32>,
}

/// The creator of an object, and where it is created.
#[derive(Debug, Clone, Copy)]
pub struct Creator<'a> {
    pub signer: &'a Signer,
    pub mesh: MeshId,
    pub tenant: TenantId,
    pub root: RootId,
}

impl Creator<'_> {
    fn label(&self, keyring: KeyringId, purpose: CapsulePurpose) -> Vec<u8> {
        let Self { mesh, tenant, root, .. } = *self;
        CapsuleLabel { suite: Suite::V1, mesh, tenant, root, keyring, purpose }.bytes()
    }

    fn recipient<'v>(&self, view: &'v View, scope: MaskScope) -> Recipient<'v> {
        let tenant = view.tenant(&self.tenant).expect("a tenant held there");
        let committees = tenant.roots.get(&self.root).expect("the root is live there");
        Recipient { committees, terms: &[], sets: tenant.tenant().masks.keys_for(&self.root, scope) }
    }

    /// Generates a generation with its ciphertexts and its secret. `published` replaces the true public half.
    fn generate(
        &self,
        view: &View,
        (keyring, number): (KeyringId, u32),
        published: Option<[u8; 32]>,
        rng: &mut impl CryptoRng,
    ) -> (Generation, Vec<Vec<u8>>, Secret32) {
        let label =
            |public| self.label(keyring, CapsulePurpose::Generation { number, public: published.unwrap_or(public) });
        let made =
            Authors::default().generation(self.recipient(view, MaskScope::Leased), number, label, WallTime(0), rng);
        let (mut generation, sealed, secret) = made.expect("a small payload to a live root");
        generation.public = published.unwrap_or(generation.public);
        (generation, sealed.into_blobs().collect(), secret)
    }

    /// Creates a leased keyring. Dishonest creators can replace the true public half with `published`.
    pub fn leased(
        &self,
        view: &View,
        namespace: NamespaceId,
        name: &str,
        lease: Millis,
        published: Option<[u8; 32]>,
        rng: &mut impl CryptoRng,
    ) -> Creation<KeyringId> {
        let nonce = nonce(rng);
        let id = keyring_id(&self.tenant.into(), &self.signer.identity.principal(), &nonce);
        let (generation, blobs, secret) = self.generate(view, (id, 1), published, rng);
        let class = CustodyClass::Leased { generation, lease };
        let body = Body::CreateKeyring(NewKeyring { nonce, namespace, name: name.to_owned(), root: self.root, class });
        Creation { body, blobs, id, secret: Some(secret) }
    }

    /// Creates another generation of a leased keyring.
    pub fn generation(&self, view: &View, keyring: KeyringId, rng: &mut impl CryptoRng) -> Creation<KeyringId> {
        let known = &view.tenant(&self.tenant).expect("a tenant held there").tenant().keyrings[&keyring];
        let (generation, blobs, secret) = self.generate(view, (keyring, known.next_number()), None, rng);
        let body = Body::OpenGeneration(NewGeneration { keyring, generation, root: known.named_root() });
        Creation { body, blobs, id: keyring, secret: Some(secret) }
    }

    /// Creates a quorum keyring.
    pub fn quorum(&self, namespace: NamespaceId, name: &str, rng: &mut impl Rng) -> Creation<KeyringId> {
        let nonce = nonce(rng);
        let id = keyring_id(&self.tenant.into(), &self.signer.identity.principal(), &nonce);
        let class = CustodyClass::Quorum;
        let body = Body::CreateKeyring(NewKeyring { nonce, namespace, name: name.to_owned(), root: self.root, class });
        Creation { body, blobs: Vec::new(), id, secret: None }
    }

    /// Creates a key that contains `data`, sealed as the keyring's class requires.
    pub fn key(
        &self,
        view: &View,
        keyring: KeyringId,
        name: &str,
        data: &[u8; 32],
        rng: &mut impl CryptoRng,
    ) -> Creation<KeyId> {
        let nonce = nonce(rng);
        let id = key_id(&self.tenant.into(), &self.signer.identity.principal(), &nonce);
        let (version, blobs) = self.wrap(view, keyring, id, data, rng);
        let body = Body::CreateKey(NewKey { nonce, keyring, name: name.to_owned(), version, owner: None });
        Creation { body, blobs, id, secret: None }
    }

    /// Creates a new version of a key, with its ciphertext.
    pub fn version(
        &self,
        view: &View,
        keyring: KeyringId,
        key: KeyId,
        data: &[u8; 32],
        rng: &mut impl CryptoRng,
    ) -> (Body, Vec<Vec<u8>>) {
        let (version, blobs) = self.wrap(view, keyring, key, data, rng);
        (Body::AddVersion(NewVersion { key, keyring, version }), blobs)
    }

    /// Seals `data` as a version of a key, as the keyring's class requires.
    fn wrap(
        &self,
        view: &View,
        keyring: KeyringId,
        key: KeyId,
        data: &[u8; 32],
        rng: &mut impl CryptoRng,
    ) -> (WrappedVersion, Vec<Vec<u8>>) {
        let mut version = [0; 16];
        rng.fill_bytes(&mut version);
        let version = VersionId::from_bytes(version);
        let known = &view.tenant(&self.tenant).expect("a tenant held there").tenant().keyrings[&keyring];
        let (generation, opened, sealed) = match known.class {
            CustodyClass::Leased { .. } => {
                let everybody = |_: &NodeId| true;
                // Some users seal to a generation that is not the current one.
                let drawn = draw::place(rng, 8 * known.generations.len());
                let current = known.current(everybody).or_else(|| known.awaited(everybody));
                let drawn = known.generations.get(drawn).filter(|drawn| drawn.root.is_none() && !drawn.is_copy);
                let chosen = drawn.or(current).unwrap_or(&known.generations[0]);
                let GenerationState { id, generation, .. } = chosen;
                let label = VersionLabel {
                    suite: Suite::V1,
                    mesh: self.mesh,
                    tenant: self.tenant,
                    keyring,
                    generation: generation.number,
                    key,
                    version,
                };
                (id.number, id.opened, Authors::default().version(generation, &label.bytes(), data, WallTime(0), rng))
            }
            CustodyClass::Quorum => {
                let state = view.tenant(&self.tenant).expect("a tenant held there").tenant();
                let [usual, secret] = CapsulePurpose::of_version(key, version);
                // Gateways store some values as secrets.
                let is_secret = state.level >= Some(CapsulePurpose::SECRET_LEVEL) && version.as_bytes()[0] < 64;
                let label = self.label(keyring, if is_secret { secret } else { usual });
                let to = self.recipient(view, MaskScope::All);
                (0, known.named_root().map(Into::into), Authors::default().capsule(to, &label, data, WallTime(0), rng))
            }
        };
        let sealed = sealed.expect("a small payload and valid keys");
        let (ciphertext, envelope) = (hash(&sealed.ciphertext), sealed.named_envelope());
        (
            WrappedVersion { version, generation, ciphertext, opened, origin: None, envelope },
            sealed.into_blobs().collect(),
        )
    }
}

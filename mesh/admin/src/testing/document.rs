//! Documents for tests, signed by people and nodes whose keys follow from their names.

use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{
    BlockMessage, BlockStatement, Body, CustodyClass, MeshGenesis, NewKey, NewKeyring, NewNamespace, Person, Placement,
    TenantGenesis, WrappedVersion, key_id, keyring_id,
};
use keymesh_wire::ids::{BlobHash, KeyId, KeyringId, MeshId, Nonce, RootId, StatementId, VersionId};
use keymesh_wire::secret::Secret32;
use keymesh_wire::sign::Identity;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::suite::LEVEL;
use keymesh_wire::time::WallTime;

/// The operators or admins of each document.
const ADMINS: [&str; 3] = ["ann", "bob", "cem"];

/// Returns the key of a person or node. Names need different first letters.
pub fn key_of(name: &str) -> Identity {
    let letter = name.bytes().next().unwrap_or_default();
    Identity::from_seed(Secret32::build(|out| out.fill(letter)))
}

/// Returns a person.
pub fn person(name: &str) -> Person {
    Person { principal: key_of(name).principal(), name: name.to_owned() }
}

/// Returns a version of a key.
pub fn version(number: u8) -> WrappedVersion {
    let (version, ciphertext) = (VersionId::from_bytes([number; 16]), BlobHash::from_bytes([number; 32]));
    WrappedVersion { version, generation: 0, ciphertext, opened: None, origin: None, envelope: None }
}

/// Creates a key, whose id follows from the first letter of its name.
pub(crate) fn new_key(keyring: KeyringId, name: &str) -> Body {
    let letter = name.bytes().next().unwrap_or_default();
    let nonce = Nonce::from_bytes([letter; 16]);
    Body::CreateKey(NewKey { nonce, keyring, name: name.to_owned(), version: version(letter), owner: None })
}

/// A document of [`ADMINS`].
pub struct TestDocument {
    pub document: Document,
}

impl TestDocument {
    /// Begins a mesh in which guarded changes need two operators.
    pub fn mesh() -> Self {
        Self::begin(&Body::MeshGenesis(MeshGenesis {
            name: "demo".into(),
            founders: ADMINS.map(person).into(),
            endorsements: 2,
            salt: Nonce::from_bytes([0; 16]),
        }))
    }

    /// Begins a tenant on the node `n1`.
    pub fn tenant(endorsements: u8) -> Self {
        Self::tenant_in(MeshId::from_bytes([1; 32]), endorsements)
    }

    /// Like [`TestDocument::tenant`], in this mesh.
    pub(crate) fn tenant_in(mesh: MeshId, endorsements: u8) -> Self {
        let node = key_of("n1").principal();
        let (zone, provider) = ("aws/a".into(), "aws".into());
        Self::begin(&Body::TenantGenesis(TenantGenesis {
            mesh,
            name: "acme".into(),
            admins: ADMINS.map(person).into(),
            endorsements,
            nodes: vec![Placement { node, sealing: [1; 32], zone, provider, lessee: true, own: false }],
            salt: Nonce::from_bytes([0; 16]),
        }))
    }

    fn begin(genesis: &Body) -> Self {
        let genesis = CheckedStatement::sign(genesis, None, Vec::new(), WallTime(0), &key_of(ADMINS[0]));
        Self { document: Document::begin(genesis.expect("valid")).expect("a document") }
    }

    /// Returns the statements on which no other builds.
    pub fn heads(&self) -> Vec<StatementId> {
        self.document.graph().parents_for_new()
    }

    /// Signs a statement whose author has seen all others.
    pub fn sign(&mut self, name: &str, body: &Body) -> StatementId {
        self.sign_after(name, &self.heads(), body)
    }

    /// Signs a statement with this time.
    pub fn sign_at(&mut self, name: &str, time: u64, body: &Body) -> StatementId {
        self.sign_with(name, &self.heads(), WallTime(time), body)
    }

    /// Signs a statement whose author has seen only these and their ancestors.
    pub(crate) fn sign_after(&mut self, name: &str, parents: &[StatementId], body: &Body) -> StatementId {
        self.sign_with(name, parents, WallTime(1), body)
    }

    fn sign_with(&mut self, name: &str, parents: &[StatementId], time: WallTime, body: &Body) -> StatementId {
        let document = Some(self.document.id());
        let statement = CheckedStatement::sign(body, document, parents.to_vec(), time, &key_of(name));
        let statement = statement.expect("valid");
        let id = statement.id();
        self.document.insert(statement);
        self.document.refold();
        id
    }

    /// Lets the tenant's node make a block with all statements. The first one raises the level.
    pub(crate) fn make_block(&mut self) {
        self.make_block_at(1);
    }

    pub(crate) fn make_block_at(&mut self, time: u64) {
        let number = self.document.blocks().number() + 1;
        let act = match number {
            1 => BlockMessage::Raise { ballot: 0, level: LEVEL },
            _ => BlockMessage::Propose { ballot: 0, block: None, prepared: None },
        };
        let block = self.sign_at("n1", time, &Body::Block(BlockStatement { number, act }));
        self.sign_at(
            "n1",
            time,
            &Body::Block(BlockStatement { number, act: BlockMessage::Commit { ballot: 0, block } }),
        );
        assert_eq!(self.document.blocks().number(), number);
    }

    /// Creates the keyring `dev/disks`.
    pub fn keyring(&mut self) -> KeyringId {
        let namespace = self.sign("ann", &Body::CreateNamespace(NewNamespace { parent: None, name: "dev".into() }));
        let (nonce, root) = (Nonce::from_bytes([1; 16]), RootId::from_bytes([1; 32]));
        let (namespace, name) = (namespace.into(), "disks".to_owned());
        let keyring = NewKeyring { nonce, namespace, name, root, class: CustodyClass::Quorum };
        self.sign("ann", &Body::CreateKeyring(keyring));
        keyring_id(&self.document.id(), &key_of("ann").principal(), &nonce)
    }

    /// Creates a key.
    pub fn key(&mut self, author: &str, keyring: KeyringId, name: &str) -> KeyId {
        self.sign(author, &new_key(keyring, name));
        self.id_of_key(author, name)
    }

    /// Returns the id of a key that was created with [`new_key`].
    pub(crate) fn id_of_key(&self, author: &str, name: &str) -> KeyId {
        let nonce = Nonce::from_bytes([name.bytes().next().unwrap_or_default(); 16]);
        key_id(&self.document.id(), &key_of(author).principal(), &nonce)
    }

    /// Returns the state of the tenant.
    pub fn state(&self) -> &TenantState {
        self.document.tenant().expect("a tenant")
    }
}

//! Signed documents for tests: a test states who signs which statement, and which statements the author had seen.
//!
//! The crate does not depend on the core, so that tests inside the core can use it, too.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use keymesh_wire::body::*;
use keymesh_wire::envelope::Verified;
use keymesh_wire::ids::*;
use keymesh_wire::secret::Secret32;
use keymesh_wire::sign::Identity;
use keymesh_wire::statement::{CheckedStatement, Statement};
use keymesh_wire::suite::{Level, Suite};
use keymesh_wire::time::{Millis, WallTime};
use rand_chacha::ChaCha8Rng;
use rand_core::Rng;
use sha2::{Digest, Sha256};

/// The nodes on which every tenant of these tests is placed.
pub const NODES: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];

/// A document under construction, with statements of several authors.
#[derive(Clone)]
pub struct DocumentBuilder {
    document: DocumentId,
    genesis: StatementId,
    people: BTreeMap<String, Arc<Identity>>,
    statements: Vec<CheckedStatement>,
    time: u64,
}

/// Returns the id of a person or node, by name.
pub fn who(name: &str) -> PrincipalId {
    identity(name).principal()
}

/// Returns the key pair of a person or node, by name.
pub fn identity(name: &str) -> Identity {
    let mut seed: [u8; 32] = Sha256::digest(name.as_bytes()).into();
    Identity::from_seed(Secret32::from_array(&mut seed))
}

/// Returns a person, by name.
pub fn person(name: &str) -> Person {
    Person { principal: who(name), name: name.to_owned() }
}

/// Returns a nonce that is derived from a word.
pub fn nonce(word: &str) -> Nonce {
    let hash = Sha256::digest(word.as_bytes());
    let mut bytes = [0; 16];
    bytes.copy_from_slice(&hash[..16]);
    Nonce::from_bytes(bytes)
}

/// Returns a hash that is derived from a word.
pub fn blob(word: &str) -> BlobHash {
    BlobHash::from_bytes(Sha256::digest(word.as_bytes()).into())
}

/// Returns the placement of a node by a tenant.
pub fn placement(node: &str) -> Placement {
    let provider = match node {
        "n1" | "n2" => "aws",
        "n3" | "n4" => "gcp",
        _ => "azure",
    };
    Placement {
        node: who(node),
        sealing: *who(node).as_bytes(),
        zone: format!("{provider}/z-{node}"),
        provider: provider.to_owned(),
        lessee: true,
        own: false,
    }
}

/// Returns a key version that is derived from a word.
pub fn version(word: &str) -> WrappedVersion {
    let version = VersionId::from_bytes(*nonce(word).as_bytes());
    WrappedVersion { version, generation: 0, ciphertext: blob(word), opened: None, origin: None, envelope: None }
}

/// Returns facts about an instance.
pub fn facts(instance: &str) -> InstanceFacts {
    InstanceFacts {
        instance: instance.to_owned(),
        provider: "aws".into(),
        account: "123456789012".into(),
        region: "eu-west-1".into(),
        zone: "aws/eu-west-1a".into(),
        image: "ami-1".into(),
        pending: WallTime(1),
        launched_by: "deploy".into(),
        further: None,
    }
}

/// Grants a role.
pub fn grant(name: &str, role: Role, scope: Scope) -> Body {
    Body::Grant(RoleGrant { principal: who(name), name: name.to_owned(), role, scope })
}

/// Revokes a role.
pub fn revoke_grant(name: &str, role: Role, scope: Scope) -> Body {
    Body::RevokeGrant(RoleRevocation { principal: who(name), role, scope })
}

/// Sets a policy for the whole tenant.
pub fn policy(text: &str) -> Body {
    Body::SetPolicy(NewPolicy { scope: Scope::Tenant, text: text.to_owned() })
}

/// Revokes an instance.
pub fn revoke(instance: &str) -> Body {
    Body::Revoke(Revocation { subject: Subject::Instance(instance.to_owned()), reason: "stolen".into() })
}

/// Returns a halt of all releases in a scope.
pub fn halt(scope: Scope) -> Body {
    Body::Halt(NewHalt { scope, reason: "key stolen".into() })
}

/// Votes to bind an agent's key to an instance.
pub fn vote(agent: &str, instance: &str) -> Body {
    Body::VoteEnrolment(EnrolmentVote {
        agent: who(agent),
        facts: facts(instance),
        evidence: blob(instance),
        ticket: nonce(agent),
        launcher: who("deploy"),
        term: None,
    })
}

/// Returns the first statement of a mesh. The first founder is its author.
pub fn mesh_genesis(founders: &[&str], endorsements: u8) -> CheckedStatement {
    let body = Body::MeshGenesis(MeshGenesis {
        name: "mesh".into(),
        founders: founders.iter().map(|name| person(name)).collect(),
        endorsements,
        salt: nonce("mesh"),
    });
    signed(&identity(founders[0]), &body, None, Vec::new(), 1)
}

/// Returns the first statement of a tenant. The first admin is its author.
pub fn tenant_genesis(admins: &[&str], endorsements: u8) -> CheckedStatement {
    tenant_genesis_in(MeshId::from_bytes([7; 32]), admins, endorsements)
}

/// Like [`tenant_genesis`], in this mesh.
pub fn tenant_genesis_in(mesh: MeshId, admins: &[&str], endorsements: u8) -> CheckedStatement {
    let body = Body::TenantGenesis(TenantGenesis {
        mesh,
        name: "acme".into(),
        admins: admins.iter().map(|name| person(name)).collect(),
        endorsements,
        nodes: NODES.iter().map(|node| placement(node)).collect(),
        salt: nonce("acme"),
    });
    signed(&identity(admins[0]), &body, None, Vec::new(), 1)
}

/// Signs a statement.
pub fn signed(
    author: &Identity,
    body: &Body,
    document: Option<DocumentId>,
    parents: Vec<StatementId>,
    time: u64,
) -> CheckedStatement {
    CheckedStatement::sign(body, document, parents, WallTime(time), author).expect("a body within its limits")
}

/// Returns a signed statement of a kind that this version does not know.
pub fn unknown(author: &Identity, document: DocumentId, parents: Vec<StatementId>, level: u16) -> CheckedStatement {
    let statement = Statement {
        suite: Suite::V1,
        level: Level(level),
        author: author.principal(),
        document: Some(document),
        parents,
        time: WallTime(9),
        body: b"\x82\x18\x63\x80".to_vec(),
    };
    let signed = Verified::sign(statement, author);
    CheckedStatement::from_bytes(signed.bytes()).expect("well-formed above our level")
}

impl DocumentBuilder {
    /// Starts a tenant on five nodes.
    pub fn tenant(admins: &[&str], endorsements: u8) -> Self {
        Self::begin(tenant_genesis(admins, endorsements))
    }

    /// Starts a mesh.
    pub fn mesh(founders: &[&str], endorsements: u8) -> Self {
        Self::begin(mesh_genesis(founders, endorsements))
    }

    /// Starts the document of a first statement.
    pub fn begin(genesis: CheckedStatement) -> Self {
        let (document, id) = (genesis.document(), genesis.id());
        Self { document, genesis: id, people: BTreeMap::new(), statements: vec![genesis], time: 1000 }
    }

    /// Advances the authors' clocks.
    pub fn wait(&mut self, span: Millis) {
        self.time += span.0;
    }

    pub fn document(&self) -> DocumentId {
        self.document
    }

    /// Returns the first statement.
    pub fn genesis(&self) -> StatementId {
        self.genesis
    }

    /// Returns all statements in the order of signing.
    pub fn statements(&self) -> &[CheckedStatement] {
        &self.statements
    }

    /// Returns the statements that no other one builds on.
    pub fn heads(&self) -> Vec<StatementId> {
        let parents: BTreeSet<_> = self.statements.iter().flat_map(CheckedStatement::parents).collect();
        self.statements.iter().map(CheckedStatement::id).filter(|id| !parents.contains(id)).collect()
    }

    /// Signs a statement whose author has seen all previous ones.
    pub fn sign(&mut self, author: &str, body: &Body) -> StatementId {
        self.sign_after(author, &self.heads(), body)
    }

    /// Signs a statement whose author has seen only `parents` and their ancestors.
    pub fn sign_after(&mut self, author: &str, parents: &[StatementId], body: &Body) -> StatementId {
        self.time += 1;
        let identity = self.people.entry(author.to_owned()).or_insert_with(|| Arc::new(identity(author)));
        let statement = signed(identity, body, Some(self.document), parents.to_vec(), self.time);
        self.add(statement)
    }

    /// Adds a statement that was signed elsewhere.
    pub fn add(&mut self, statement: CheckedStatement) -> StatementId {
        let id = statement.id();
        self.statements.push(statement);
        id
    }

    /// Signs an endorsement whose author has seen all previous statements.
    pub fn endorse(&mut self, author: &str, target: StatementId) -> StatementId {
        self.sign(author, &Body::Endorse(target))
    }

    /// Lets the first author propose and the others endorse. Returns the proposal and the last endorsement.
    pub fn propose_and_endorse(&mut self, authors: &[&str], body: &Body) -> (StatementId, StatementId) {
        self.together_after(authors, &self.heads(), body)
    }

    /// Like [`DocumentBuilder::propose_and_endorse`], but the authors have seen only `parents` and each other's statements here.
    pub fn together_after(
        &mut self,
        authors: &[&str],
        parents: &[StatementId],
        body: &Body,
    ) -> (StatementId, StatementId) {
        let proposal = self.sign_after(authors[0], parents, body);
        let mut last = proposal;
        for author in &authors[1..] {
            last = self.sign_after(author, &[last], &Body::Endorse(proposal));
        }
        (proposal, last)
    }

    /// Signs a change on a block. Its author has also `seen` these statements. Returns its proposal.
    pub fn change_after(
        &mut self,
        author: &str,
        block: StatementId,
        seen: &[StatementId],
        bodies: &[Body],
    ) -> StatementId {
        let (mut bodies, mut last, mut parents) = (bodies.to_vec(), block, [seen, &[block]].concat());
        bodies.sort_by_key(Body::step_target);
        for body in bodies {
            last = self.sign_after(author, &parents, &Body::Step(Step::new(last, body)));
            parents = vec![last];
        }
        self.sign_after(author, &parents, &Body::ProposeChange(ChangeProposal::new(last, Some(Scope::Tenant))))
    }

    /// Creates a root with a committee of all five nodes and lets all of them attest it.
    pub fn root(&mut self, admins: &[&str], threshold: u8, faults: u8) -> RootId {
        let members = NODES.iter().map(|node| who(node)).collect();
        let spec = RootSpec::from(vec![CommitteeSpec { members, threshold, faults }]);
        let (root, _) = self.propose_and_endorse(admins, &Body::ProposeRoot(spec));
        for node in NODES {
            self.sign(node, &attest_root(root.into(), "transcript"));
        }
        root.into()
    }

    /// Creates a namespace.
    pub fn namespace(&mut self, author: &str, parent: Option<NamespaceId>, name: &str) -> NamespaceId {
        self.sign(author, &Body::CreateNamespace(NewNamespace { parent, name: name.to_owned() })).into()
    }

    /// Creates a quorum keyring. Its nonce is derived from its name.
    pub fn keyring(&mut self, author: &str, namespace: NamespaceId, name: &str) -> KeyringId {
        self.sign(author, &new_keyring(namespace, name, name));
        keyring_id(&self.document, &who(author), &nonce(name))
    }

    /// Creates a key. Its nonce is derived from its name.
    pub fn key(&mut self, author: &str, keyring: KeyringId, name: &str) -> KeyId {
        self.sign(author, &new_key(keyring, name, name));
        key_id(&self.document, &who(author), &nonce(name))
    }
}

/// Attests the outcome of key generation for a root's first committee.
pub fn attest_root(root: RootId, transcript: &str) -> Body {
    Body::AttestRoot(RootAttestation {
        root,
        committee: 0,
        attempt: 0,
        epoch: 0,
        transcript: blob(transcript),
        public: transcript.as_bytes().to_vec(),
    })
}

/// Creates a quorum keyring.
pub fn new_keyring(namespace: NamespaceId, name: &str, word: &str) -> Body {
    let (root, class) = (RootId::from_bytes([1; 32]), CustodyClass::Quorum);
    Body::CreateKeyring(NewKeyring { nonce: nonce(word), namespace, name: name.to_owned(), root, class })
}

/// Creates a key.
pub fn new_key(keyring: KeyringId, name: &str, word: &str) -> Body {
    Body::CreateKey(NewKey { nonce: nonce(word), keyring, name: name.to_owned(), version: version(word), owner: None })
}

/// Returns a set of names.
pub fn names(names: &[&str]) -> BTreeSet<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

/// Returns the statements in a random order in which parents still come before children.
pub fn shuffle(statements: &[CheckedStatement], rng: &mut ChaCha8Rng) -> Vec<CheckedStatement> {
    let mut waiting: Vec<&CheckedStatement> = statements[1..].iter().collect();
    let mut there = BTreeSet::from([statements[0].id()]);
    let mut out = vec![statements[0].clone()];
    while !waiting.is_empty() {
        let ready: Vec<usize> = (0..waiting.len())
            .filter(|index| waiting[*index].parents().iter().all(|parent| there.contains(parent)))
            .collect();
        let chosen = waiting.swap_remove(ready[below(rng, ready.len())]);
        there.insert(chosen.id());
        out.push(chosen.clone());
    }
    out
}

/// Returns a random number below `limit`.
pub fn below(rng: &mut ChaCha8Rng, limit: usize) -> usize {
    (rng.next_u32() as usize) % limit
}

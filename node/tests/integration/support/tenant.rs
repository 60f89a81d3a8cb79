//! Tenants with their keys and agents.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use keymesh_access::node_pool::CachedRequest;
use keymesh_access::quorum::{BlindReleaseRequest, KeyRequest};
use keymesh_client::client::{Client, Session, Trust};
use keymesh_custody::{Ristretto, RootPublic};
use keymesh_mesh::state::Document;
use keymesh_mesh::state::tenant::TenantState;
use keymesh_wire::api::{DocumentStatements, Enrol, Enrolled};
use keymesh_wire::body::*;
use keymesh_wire::ids::*;
use keymesh_wire::label::{CapsuleLabel, CapsulePurpose, VersionLabel};
use keymesh_wire::limits::REQUEST_LIFE_MS;
use keymesh_wire::request::Receipt;
use keymesh_wire::sealing::{SealingPublic, SealingSecret, seal_to};
use keymesh_wire::sign::Identity;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::suite::LEVEL;
use keymesh_wire::suite::Suite;
use keymesh_wire::time::{Millis, WallTime};

use super::{Mesh, POLICY, TIMEOUT, admin, connect, eventually, hash, identity, machines, mesh_id, rng, submit, wall};

/// A tenant as its admin sees it, through the first node.
pub struct Tenant {
    pub id: TenantId,
    pub door: SocketAddr,
    pub node: NodeId,
    heads: Vec<StatementId>,
    number: u8,
}

/// A key, and the data key that releases must return.
pub struct Made {
    pub key: KeyId,
    pub data_key: [u8; 32],
}

impl Tenant {
    /// Creates a tenant on all nodes of the mesh.
    pub fn begin(mesh: &Mesh) -> Self {
        let (door, node) = (mesh.door(0), mesh.id(0));
        let nodes = mesh.places.iter().map(|place| Placement {
            node: place.identity.principal(),
            sealing: *place.identity.sealing().public().as_bytes(),
            zone: "aws/a".into(),
            provider: format!("p{}", place.config.name),
            lessee: true,
            own: false,
        });
        let body = TenantGenesis {
            mesh: mesh_id(),
            name: "acme".into(),
            admins: vec![Person { principal: admin().principal(), name: "bob".into() }],
            endorsements: 1,
            nodes: nodes.collect(),
            salt: Nonce::from_bytes([3; 16]),
        };
        let genesis =
            CheckedStatement::sign(&Body::TenantGenesis(body), None, vec![], WallTime(3), &admin()).expect("valid");
        submit(door, &Trust::Pinned(node), vec![genesis.bytes().to_vec()], vec![]);
        Self { id: TenantId::from(genesis.id()), door, node, heads: vec![genesis.id()], number: 0 }
    }

    /// Raises the tenant to the newest level, which the command line needs for most changes.
    pub fn raise(&mut self, mesh: &Mesh) {
        self.say(&Body::AdoptLevel(LEVEL), &admin(), vec![]);
        for place in 0..mesh.places.len() {
            eventually("the level", || {
                (mesh.node(place).view().tenant(&self.id)?.tenant().level == Some(LEVEL)).then_some(())
            });
        }
    }

    pub fn trust(&self) -> Trust {
        Trust::Pinned(self.node)
    }

    pub fn session(&self, who: &Identity) -> Session {
        connect(self.door, &self.trust()).open_session(who, self.id).expect("a session")
    }

    /// Signs and submits a statement that builds on everything that the first node has.
    pub fn say(&mut self, body: &Body, who: &Identity, blobs: Vec<Vec<u8>>) -> StatementId {
        self.read();
        let said = CheckedStatement::sign(body, Some(self.id.into()), self.heads.clone(), wall(), who).expect("valid");
        submit(self.door, &self.trust(), vec![said.bytes().to_vec()], blobs);
        self.heads = vec![said.id()];
        said.id()
    }

    /// Reads the document from the first node.
    pub fn read(&mut self) -> TenantState {
        let path = format!("/v1/documents/{}", DocumentId::from(self.id));
        let read: DocumentStatements = self.session(&admin()).get_json(&path).expect("the admin may read");
        let mut open: Vec<CheckedStatement> =
            read.statements.iter().map(|bytes| CheckedStatement::from_bytes(bytes).expect("valid")).collect();
        let mut document = Document::begin(open.remove(0)).expect("a genesis");
        for statement in open {
            document.insert(statement);
        }
        document.refold();
        self.heads = document.graph().heads().copied().collect();
        document.tenant().expect("a tenant").clone()
    }

    /// Returns the newest statements as of the last time the document was read.
    pub fn heads(&self) -> Vec<StatementId> {
        self.heads.clone()
    }

    fn nonce(&mut self) -> [u8; 16] {
        self.number += 1;
        [self.number; 16]
    }

    /// Creates a root on all nodes of the mesh, and waits until it is live.
    pub fn root(&mut self, mesh: &Mesh, threshold: u8) -> RootId {
        let members = mesh.places.iter().map(|place| place.identity.principal()).collect();
        let spec = RootSpec::from(vec![CommitteeSpec { members, threshold, faults: 0 }]);
        let root = RootId::from(self.say(&Body::ProposeRoot(spec), &admin(), vec![]));
        eventually("a live root", || self.read().roots.get(&root).is_some_and(|root| root.live).then_some(root))
    }

    pub fn publics(&mut self, root: RootId) -> Vec<RootPublic<Ristretto>> {
        let state = self.read();
        let committees = &state.roots[&root].committees;
        let public = |c: &keymesh_mesh::state::tenant::RootCommittee| c.public.clone().expect("public");
        committees.iter().map(|c| RootPublic::from_bytes(&public(c)).expect("sound")).collect()
    }

    pub fn namespace(&mut self) -> NamespaceId {
        let new = NewNamespace { parent: None, name: "payments".into() };
        NamespaceId::from(self.say(&Body::CreateNamespace(new), &admin(), vec![]))
    }

    pub fn policy(&mut self, text: &str) {
        self.say(&Body::SetPolicy(NewPolicy { scope: Scope::Tenant, text: text.into() }), &admin(), vec![]);
    }

    /// Creates a leased keyring with one key.
    pub fn leased(&mut self, namespace: NamespaceId, root: RootId, lease: Millis) -> Made {
        let publics = self.publics(root);
        let nonce = Nonce::from_bytes(self.nonce());
        let keyring = keyring_id(&self.id.into(), &admin().principal(), &nonce);
        let secret = SealingSecret::random(&mut rng());
        let public = *secret.public().as_bytes();
        let label = CapsuleLabel {
            suite: Suite::V1,
            mesh: mesh_id(),
            tenant: self.id,
            root,
            keyring,
            purpose: CapsulePurpose::Generation { number: 1, public },
        };
        let exposed = secret.expose_secret().expose_secret();
        let capsule = keymesh_custody::seal(&label.bytes(), &publics, exposed, &mut rng()).expect("sealed").to_bytes();
        let generation = Generation { number: 1, public, capsule: hash(&capsule), hybrid: None };
        let class = CustodyClass::Leased { generation, lease };
        let new = NewKeyring { nonce, namespace, name: format!("ring{}", self.number), root, class };
        self.say(&Body::CreateKeyring(new), &admin(), vec![capsule]);
        eventually("an attested generation", || {
            self.read().keyrings.get(&keyring).is_some_and(|ring| ring.current(|_| true).is_some()).then_some(())
        });
        let (nonce, version) = (Nonce::from_bytes(self.nonce()), VersionId::from_bytes(self.nonce()));
        let key = key_id(&self.id.into(), &admin().principal(), &nonce);
        let data_key = [self.number; 32];
        let label =
            VersionLabel { suite: Suite::V1, mesh: mesh_id(), tenant: self.id, keyring, generation: 1, key, version };
        let to = SealingPublic::from_bytes(public).expect("a key");
        let sealed = seal_to(&to, &label.bytes(), &[], &data_key, &mut rng());
        let version = WrappedVersion {
            version,
            generation: 1,
            ciphertext: hash(&sealed),
            opened: None,
            origin: None,
            envelope: None,
        };
        let new = NewKey { nonce, keyring, name: "volume".into(), version, owner: None };
        self.say(&Body::CreateKey(new), &admin(), vec![sealed]);
        Made { key, data_key }
    }

    /// Creates a quorum keyring with one key.
    pub fn quorum(&mut self, namespace: NamespaceId, root: RootId) -> Made {
        let publics = self.publics(root);
        let nonce = Nonce::from_bytes(self.nonce());
        let keyring = keyring_id(&self.id.into(), &admin().principal(), &nonce);
        let new = NewKeyring { nonce, namespace, name: "blind".into(), root, class: CustodyClass::Quorum };
        self.say(&Body::CreateKeyring(new), &admin(), vec![]);
        let (nonce, version) = (Nonce::from_bytes(self.nonce()), VersionId::from_bytes(self.nonce()));
        let key = key_id(&self.id.into(), &admin().principal(), &nonce);
        let data_key = [self.number; 32];
        let label = CapsuleLabel {
            suite: Suite::V1,
            mesh: mesh_id(),
            tenant: self.id,
            root,
            keyring,
            purpose: CapsulePurpose::Version { key, version },
        };
        let capsule =
            keymesh_custody::seal(&label.bytes(), &publics, &data_key, &mut rng()).expect("sealed").to_bytes();
        let version = WrappedVersion {
            version,
            generation: 0,
            ciphertext: hash(&capsule),
            opened: None,
            origin: None,
            envelope: None,
        };
        let new = NewKey { nonce, keyring, name: "volume".into(), version, owner: None };
        self.say(&Body::CreateKey(new), &admin(), vec![capsule]);
        Made { key, data_key }
    }

    /// Enrols an instance in the zone `aws/ZONE` through the first node.
    pub fn bind(&mut self, agent: &Identity, id: &str, zone: &str) {
        self.bind_by(&machines::launcher(), agent, id, zone);
    }

    /// Like [`Tenant::bind`], with another launcher's ticket.
    pub fn bind_by(&mut self, launcher: &Identity, agent: &Identity, id: &str, zone: &str) {
        let document = machines::signed(&machines::instance(id, zone));
        let ticket = machines::ticket(self.id, id, agent, launcher);
        let request = machines::enrolment(self.id, &document, &ticket, launcher, agent).bytes().to_vec();
        eventually("an enrolment", || {
            connect(self.door, &self.trust())
                .post_json::<_, Enrolled>("/v1/enrol", &Enrol { request: request.clone() })
                .ok()
        });
    }

    /// Trusts the signer of the identity documents, and registers a launcher for the whole tenant. Waits until the
    /// custodians have made both final, because they refuse enrolments until then.
    pub fn accept_machines(&mut self) {
        let certificate = machines::aws().certificate().der().to_vec();
        let root = EvidenceRoot { kind: EvidenceKind::AwsInstanceIdentity, certificate };
        self.say(&Body::TrustEvidence(root), &admin(), vec![]);
        self.register_launcher(&machines::launcher(), "deploy", Scope::Tenant);
        eventually("a trusted signer and a launcher", || {
            let state = self.read();
            let has_launcher = state.grants.iter().any(|grant| grant.principal == machines::launcher().principal());
            (has_launcher && !state.evidence_roots.is_empty()).then_some(())
        });
    }

    pub fn register_launcher(&mut self, launcher: &Identity, name: &str, scope: Scope) {
        let grant = RoleGrant { principal: launcher.principal(), name: name.into(), role: Role::Launcher, scope };
        self.say(&Body::Grant(grant), &admin(), vec![]);
    }
}

/// A tenant on all nodes with a root that any 2 of them open, a policy for zone `aws/a`, and a key of each class.
pub struct Acme {
    pub tenant: Tenant,
    pub root: RootId,
    pub leased: Made,
    pub blind: Made,
}

impl Acme {
    pub fn begin(mesh: &Mesh) -> Self {
        let mut tenant = Tenant::begin(mesh);
        let root = tenant.root(mesh, 2);
        let namespace = tenant.namespace();
        tenant.policy(POLICY);
        tenant.accept_machines();
        let leased = tenant.leased(namespace, root, Millis::seconds(60));
        let blind = tenant.quorum(namespace, root);
        Self { tenant, root, leased, blind }
    }

    /// Enrols the instance `i-NUMBER` in `aws/a`, and returns its agent.
    pub fn bind(&mut self, number: u8) -> Identity {
        let agent = identity(number);
        self.tenant.bind(&agent, &format!("i-{number}"), "a");
        agent
    }

    /// Waits until one node releases the leased key.
    pub fn released(&self, mesh: &Mesh, place: usize, agent: &Identity) {
        let mut last = None;
        let deadline = Instant::now() + TIMEOUT;
        loop {
            match self.release(mesh, place, agent) {
                Ok(key) => return assert_eq!(key, self.leased.data_key),
                Err(error) => last.replace(error),
            };
            assert!(Instant::now() < deadline, "no release by node {place}: {last:?}");
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// Waits for a blind release of the quorum key through one node. Like an agent, it repeats the same request, because
    /// custodians would record a new one as another release.
    pub fn blind(&self, mesh: &Mesh, place: usize, agent: &Identity) {
        let request = CachedRequest::new(Duration::from_millis(REQUEST_LIFE_MS / 2));
        eventually("a blind release", || {
            let question = request.get(|| self.question(agent));
            let answer = question.send(&mut connect(mesh.door(place), &mesh.trust(place))).ok()?;
            let opened = question.open(&answer, None, wall()).expect("it opens");
            assert_eq!(opened.key.expose_secret(), self.blind.data_key);
            Some(())
        });
    }

    /// Returns a request for the quorum key.
    pub fn question(&self, agent: &Identity) -> BlindReleaseRequest {
        let wanted = KeyRequest {
            mesh: mesh_id(),
            tenant: self.tenant.id,
            key: self.blind.key,
            version: None,
            root: None,
            receipt: Receipt::default(),
        };
        BlindReleaseRequest::new(&wanted, agent, wall(), &mut rng())
    }

    /// Requests the leased key from one node, once.
    pub fn release(&self, mesh: &Mesh, place: usize, agent: &Identity) -> Result<Vec<u8>, String> {
        let client = Client::connect(mesh.door(place), &mesh.trust(place), Duration::from_secs(10));
        let session = client.and_then(|client| client.open_session(agent, self.tenant.id));
        let released = session.and_then(|mut session| session.release(self.leased.key, None));
        released.map(|(key, _)| key.expose_secret().to_vec()).map_err(|error| error.to_string())
    }
}

/// Returns three custodians, and an agent that all of them know.
pub fn three_custodians() -> (Mesh, Acme, Identity) {
    let mesh = Mesh::of(3);
    let mut acme = Acme::begin(&mesh);
    let agent = acme.bind(100);
    mesh.until_equal(&[0, 1, 2], 2);
    (mesh, acme, agent)
}

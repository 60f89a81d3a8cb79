//! The identities of a benchmark and their statements, for a mesh of processes as well as for one in memory.
//!
//! There is a founder, two admins (one of them is the founder) and a launcher. Everything except changes of a root
//! needs only one admin.

use keymesh_client::system::{random_bytes, randomness, wall};
use keymesh_custody::{Ristretto, RootPublic};
use keymesh_wire::body::{
    Body, CommitteeSpec, CustodyClass, EvidenceKind, EvidenceRoot, Generation, MeshGenesis, NewKey, NewKeyring,
    NewNamespace, NewPolicy, NodeCard, Person, Placement, Role, RoleGrant, RootSpec, Scope, TenantGenesis,
    WrappedVersion, key_id, keyring_id,
};
use keymesh_wire::ids::{KeyId, KeyringId, MeshId, NamespaceId, Nonce, RootId, StatementId, TenantId, VersionId};
use keymesh_wire::label::{CapsuleLabel, CapsulePurpose, VersionLabel};
use keymesh_wire::quorum::Quorum;
use keymesh_wire::sealing::{SealingSecret, seal_to};
use keymesh_wire::secret::Secret32;
use keymesh_wire::sign::Identity;
use keymesh_wire::suite::Suite;
use keymesh_wire::ticket::Ticket;
use keymesh_wire::time::{Millis, WallTime};

use crate::draft::DocumentDraft;
use crate::error::BenchError;

/// Lifetime of leases, as in the demo. It is short enough that a run of a minute renews them.
const LEASE: Millis = Millis::seconds(60);
/// Lifetime of a launch ticket.
const TICKET: Millis = Millis::seconds(600);
const POLICY: &str = "permit(principal is Instance, action == Action::\"release\", resource) \
                      when { context.zone == \"aws/eu-west-1a\" && context.launched_by == \"deploy\" };";

/// The identities that sign statements.
#[derive(Debug)]
pub struct People {
    /// The founder of the mesh, who is also an admin of every tenant.
    pub ann: Identity,
    /// The second admin.
    pub bob: Identity,
    /// The launcher of instances.
    pub deploy: Identity,
    /// Lifetime of leases in new keyrings.
    pub lease: Millis,
}

/// A tenant with two admins. One of them is enough for everything except changes of a root.
#[derive(Debug)]
pub struct Tenant {
    pub mesh: MeshId,
    pub id: TenantId,
    /// The tenant's document, as written here.
    pub draft: DocumentDraft,
}

/// The custodians of a root: the first `members` nodes, of which `threshold` are needed and `faults` may be faulty.
#[derive(Debug, Clone, Copy)]
pub struct Committee {
    /// The number of custodians.
    pub members: usize,
    /// The number that can open the root.
    pub threshold: u8,
    /// The number that may be faulty.
    pub faults: u8,
}

impl Committee {
    /// All of five nodes.
    pub const FIVE: Self = Self { members: 5, threshold: 3, faults: 1 };

    /// Returns the committee as it is written in statements.
    pub(crate) fn spec(&self, cards: &[NodeCard]) -> CommitteeSpec {
        let members = cards.iter().take(self.members).map(|card| card.node).collect();
        CommitteeSpec { members, threshold: self.threshold, faults: self.faults }
    }

    /// Returns how many members must vote for their successors.
    pub fn quorum(&self) -> usize {
        let (members, threshold, faults) = (self.members, self.threshold.into(), self.faults.into());
        Quorum { members, threshold, faults }.to_agree()
    }
}

/// Keys that an agent may get.
#[derive(Debug)]
pub struct Keys {
    /// A key in the leased keyring.
    pub leased: KeyId,
    /// A key in the quorum keyring.
    pub quorum: KeyId,
    /// The leased keyring.
    pub leased_ring: KeyringId,
    /// The secret half of the leased keyring's first generation, which a lessee opens.
    pub generation: SealingSecret,
}

impl People {
    /// Generates new identities.
    pub fn new() -> Self {
        let [ann, bob, deploy] = [(); 3].map(|()| Identity::generate(&mut randomness()));
        Self { ann, bob, deploy, lease: LEASE }
    }

    /// Creates a mesh with ann as its founder.
    ///
    /// # Errors
    /// [`BenchError`].
    pub fn mesh(&self) -> Result<DocumentDraft, BenchError> {
        let genesis = MeshGenesis {
            name: "benches".to_owned(),
            founders: vec![person(&self.ann, "ann")],
            endorsements: 1,
            salt: nonce(),
        };
        DocumentDraft::begin(&Body::MeshGenesis(genesis), &self.ann, wall())
    }

    /// Creates a tenant on all of these nodes.
    ///
    /// # Errors
    /// [`BenchError`].
    pub fn tenant(&self, mesh: MeshId, name: &str, cards: &[NodeCard]) -> Result<Tenant, BenchError> {
        let genesis = TenantGenesis {
            mesh,
            name: name.to_owned(),
            admins: vec![person(&self.ann, "ann"), person(&self.bob, "bob")],
            endorsements: 1,
            nodes: cards.iter().map(placement).collect(),
            salt: nonce(),
        };
        let draft = DocumentDraft::begin(&Body::TenantGenesis(genesis), &self.ann, wall())?;
        Ok(Tenant { mesh, id: TenantId::from(draft.id()), draft })
    }

    /// Signs a statement as the admin ann.
    ///
    /// # Errors
    /// [`BenchError::Statement`].
    pub fn sign(&self, tenant: &mut Tenant, body: &Body) -> Result<StatementId, BenchError> {
        tenant.draft.sign(body, &self.ann, wall())
    }

    /// Proposes a root of one committee.
    ///
    /// # Errors
    /// [`BenchError::Statement`].
    pub(crate) fn propose_root(
        &self,
        tenant: &mut Tenant,
        cards: &[NodeCard],
        committee: Committee,
    ) -> Result<RootId, BenchError> {
        let committees = vec![committee.spec(cards)];
        Ok(RootId::from(self.sign(tenant, &Body::ProposeRoot(RootSpec::from(committees)))?))
    }

    /// Signs the second endorsement, which puts a change of custody into effect.
    ///
    /// # Errors
    /// [`BenchError::Statement`].
    pub(crate) fn endorse(&self, tenant: &mut Tenant, proposal: StatementId) -> Result<StatementId, BenchError> {
        tenant.draft.sign(&Body::Endorse(proposal), &self.bob, wall())
    }

    /// Creates a leased and a quorum keyring with a key in each, and a policy that permits them to instances that
    /// `deploy` launched in `aws/eu-west-1a`. The tenant must have a root. `certificate` (DER) signs evidence.
    /// `attested` waits until a lessee has opened the leased keyring, because nodes accept no keys in it before.
    ///
    /// # Errors
    /// [`BenchError`].
    pub fn keys(
        &self,
        tenant: &mut Tenant,
        certificate: Vec<u8>,
        attested: impl FnOnce(&mut Tenant, KeyringId) -> Result<(), BenchError>,
    ) -> Result<Keys, BenchError> {
        let trusted = EvidenceRoot { kind: EvidenceKind::AwsInstanceIdentity, certificate };
        self.sign(tenant, &Body::TrustEvidence(trusted))?;
        let (principal, name) = (self.deploy.principal(), "deploy".to_owned());
        self.sign(tenant, &Body::Grant(RoleGrant { principal, name, role: Role::Launcher, scope: Scope::Tenant }))?;
        let namespace = NewNamespace { parent: None, name: "payments".to_owned() };
        let namespace = NamespaceId::from(self.sign(tenant, &Body::CreateNamespace(namespace))?);
        let scope = Scope::Namespace(namespace);
        self.sign(tenant, &Body::SetPolicy(NewPolicy { scope, text: POLICY.to_owned() }))?;
        let (leased_ring, leased, generation) = self.leased_key(tenant, namespace, attested)?;
        let quorum = self.quorum_key(tenant, namespace)?;
        tenant.draft.fold();
        Ok(Keys { leased, quorum, leased_ring, generation })
    }

    fn leased_key(
        &self,
        tenant: &mut Tenant,
        namespace: NamespaceId,
        attested: impl FnOnce(&mut Tenant, KeyringId) -> Result<(), BenchError>,
    ) -> Result<(KeyringId, KeyId, SealingSecret), BenchError> {
        let nonce = nonce();
        let keyring = keyring_id(&tenant.draft.id(), &self.ann.principal(), &nonce);
        let pair = SealingSecret::random(&mut randomness());
        let public = *pair.public().as_bytes();
        let purpose = CapsulePurpose::Generation { number: 1, public };
        let (root, capsule) = capsule(tenant, keyring, purpose, pair.expose_secret().expose_secret())?;
        let generation = Generation { number: 1, public, capsule: tenant.draft.attach(capsule), hybrid: None };
        let class = CustodyClass::Leased { generation, lease: self.lease };
        let name = "volumes".to_owned();
        self.sign(tenant, &Body::CreateKeyring(NewKeyring { nonce, namespace, name, root, class }))?;
        attested(tenant, keyring)?;
        let key = self.key(tenant, keyring, 1, |tenant, key, version, secret| {
            let (mesh, tenant) = (tenant.mesh, tenant.id);
            let label = VersionLabel { suite: Suite::V1, mesh, tenant, keyring, generation: 1, key, version };
            Ok(seal_to(&pair.public(), &label.bytes(), &[], secret.expose_secret(), &mut randomness()))
        })?;
        Ok((keyring, key, pair))
    }

    fn quorum_key(&self, tenant: &mut Tenant, namespace: NamespaceId) -> Result<KeyId, BenchError> {
        let nonce = nonce();
        let keyring = keyring_id(&tenant.draft.id(), &self.ann.principal(), &nonce);
        let root = live_root(tenant)?.0;
        let (name, class) = ("vault".to_owned(), CustodyClass::Quorum);
        self.sign(tenant, &Body::CreateKeyring(NewKeyring { nonce, namespace, name, root, class }))?;
        self.key(tenant, keyring, 0, |tenant, key, version, secret| {
            let purpose = CapsulePurpose::Version { key, version };
            Ok(capsule(tenant, keyring, purpose, secret.expose_secret())?.1)
        })
    }

    fn key(
        &self,
        tenant: &mut Tenant,
        keyring: KeyringId,
        generation: u32,
        seal: impl FnOnce(&Tenant, KeyId, VersionId, &Secret32) -> Result<Vec<u8>, BenchError>,
    ) -> Result<KeyId, BenchError> {
        let nonce = nonce();
        let key = key_id(&tenant.draft.id(), &self.ann.principal(), &nonce);
        let version = VersionId::from_bytes(random_bytes());
        let sealed = seal(tenant, key, version, &Secret32::random(&mut randomness()))?;
        let version = WrappedVersion {
            version,
            generation,
            ciphertext: tenant.draft.attach(sealed),
            opened: None,
            origin: None,
            envelope: None,
        };
        self.sign(tenant, &Body::CreateKey(NewKey { nonce, keyring, name: "web-1".to_owned(), version, owner: None }))?;
        Ok(key)
    }
}

/// Returns the ticket that `deploy` signs for an instance that it launches now.
pub(crate) fn ticket(deploy: &Identity, tenant: TenantId, instance: &str, agent: &Identity) -> Ticket {
    let issued = wall();
    Ticket {
        suite: Suite::V1,
        tenant,
        launcher: deploy.principal(),
        nonce: nonce(),
        instance: Some(instance.to_owned()),
        agent: Some(agent.principal()),
        issued,
        expires: WallTime(issued.0 + TICKET.0),
        tpm: None,
        keyring: None,
    }
}

impl Default for People {
    fn default() -> Self {
        Self::new()
    }
}

/// Returns the placement of a node that may hold leases.
pub(crate) fn placement(card: &NodeCard) -> Placement {
    let NodeCard { node, sealing, zone, provider, .. } = card.clone();
    Placement { node, sealing, zone, provider, lessee: true, own: false }
}

fn person(who: &Identity, name: &str) -> Person {
    Person { principal: who.principal(), name: name.to_owned() }
}

fn nonce() -> Nonce {
    Nonce::from_bytes(random_bytes())
}

fn capsule(
    tenant: &Tenant,
    keyring: KeyringId,
    purpose: CapsulePurpose,
    payload: &[u8],
) -> Result<(RootId, Vec<u8>), BenchError> {
    let (root, publics) = live_root(tenant)?;
    let label = CapsuleLabel { suite: Suite::V1, mesh: tenant.mesh, tenant: tenant.id, root, keyring, purpose };
    Ok((root, keymesh_custody::seal(&label.bytes(), &publics, payload, &mut randomness())?.to_bytes()))
}

fn live_root(tenant: &Tenant) -> Result<(RootId, Vec<RootPublic<Ristretto>>), BenchError> {
    let none = BenchError::Unexpected("the tenant has no live root");
    let root = tenant.draft.tenant()?.live_root().ok_or(none)?;
    let publics = root.committees.iter().filter_map(|committee| committee.public.as_deref());
    let publics = publics.map(RootPublic::from_bytes).collect::<Result<_, _>>()?;
    Ok((root.id, publics))
}

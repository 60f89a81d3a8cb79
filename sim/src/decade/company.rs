//! A company with one tenant on three nodes, and what its admins and machines do.

use std::collections::VecDeque;

use keymesh_mesh::custody::voting::Vote;
use keymesh_mesh::replica::{Input, Replica, ReplyTo};
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{
    Body, CommitteeSpec, CustodyClass, EnrolmentVote, EpochRef, Forgetting, InstanceFacts, KeyState, KeyStateChange,
    MeshGenesis, NewKey, NewKeyring, NewNamespace, NodeCard, Placement, Reshare, Revocation, Role, RoleGrant,
    RoleRevocation, RootSpec, Scope, Subject, TenantGenesis, WrappedVersion, key_id, keyring_id,
};
use keymesh_wire::ids::{BlobHash, DocumentId, KeyId, KeyringId, NodeId, PrincipalId, RootId, StatementId, VersionId};
use keymesh_wire::kinds::EndorsementRule;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::{Millis, WallTime};
use rand_chacha::ChaCha20Rng;
use rand_core::{Rng, SeedableRng};

use super::cluster::{Cluster, Failure};
use crate::node::EPOCH;
use crate::people::{Signer, nonce};

pub(super) const DAY: u64 = 24 * 3600 * 1000;
/// The time after which a revoked machine is forgotten.
pub(super) const FORGOTTEN_AFTER: u64 = 30 * DAY;
/// The number of people with a role.
const STAFF: usize = 100;

/// See the [module](self).
pub(super) struct Company {
    pub(super) cluster: Cluster,
    /// The nodes, from the oldest to the newest.
    pub(super) nodes: VecDeque<NodeCard>,
    /// The machines that run, from the oldest to the newest.
    pub(super) machines: VecDeque<EnrolmentVote>,
    /// The first machine that was revoked.
    pub(super) first_retired: Option<EnrolmentVote>,
    pub(super) retired: usize,
    pub(super) changes_of_rights: usize,
    staff: VecDeque<PrincipalId>,
    /// The admins, who also operate the mesh.
    admins: [Signer; 2],
    mesh: DocumentId,
    pub(super) tenant: DocumentId,
    root: RootId,
}

impl Company {
    /// Creates the mesh, the tenant and its root.
    pub(super) fn found(seed: u64) -> Result<Self, Failure> {
        let mut rng = ChaCha20Rng::seed_from_u64(seed);
        let admins = [Signer::new("ann", &mut rng), Signer::new("bob", &mut rng)];
        let people = || admins.iter().map(Signer::person).collect();
        let genesis = MeshGenesis { name: "mesh".into(), founders: people(), endorsements: 2, salt: nonce(&mut rng) };
        let genesis = admins[0].sign(None, Vec::new(), 0, &Body::MeshGenesis(genesis));
        let (mesh, salt) = (genesis.document(), nonce(&mut rng));
        let mut cluster = Cluster::new(genesis, rng);
        let nodes = ["aws", "gcp", "azure"].map(|provider| cluster.add(provider));
        let nodes: VecDeque<NodeCard> = nodes.into_iter().collect::<Result<_, _>>()?;
        let placed = nodes.iter().map(placement).collect();
        let tenant = TenantGenesis {
            mesh: mesh.into(),
            name: "acme".into(),
            admins: people(),
            endorsements: 2,
            nodes: placed,
            salt,
        };
        let genesis = admins[0].sign(None, Vec::new(), 0, &Body::TenantGenesis(tenant));
        let (tenant, root) = (genesis.document(), RootId::from(genesis.id()));
        let (machines, staff) = (VecDeque::new(), VecDeque::new());
        let mut company = Self {
            cluster,
            nodes,
            machines,
            first_retired: None,
            retired: 0,
            changes_of_rights: 0,
            staff,
            admins,
            mesh,
            tenant,
            root,
        };
        let first = company.nodes[0].node;
        company.sign(first, mesh, company.nodes.iter().cloned().map(Body::AdmitNode).collect(), Vec::new())?;
        company.settle()?;
        company.cluster.submit(first, &[genesis], Vec::new())?;
        company.settle()?;
        company.root = company.change(vec![Body::ProposeRoot(RootSpec::from(vec![company.committee()]))])?[0].into();
        company.wait_for("a root at level 3", |tenant| tenant.live_root().is_some() && tenant.is_at_level_3())?;
        company.change(vec![Body::ForgetInstances(Forgetting::After(Some(Millis(FORGOTTEN_AFTER))))])?;
        Ok(company)
    }

    /// Returns the tenant's document on a running node.
    pub(super) fn document(&self, node: NodeId) -> &Document {
        self.cluster.replica(node).document(&self.tenant).expect("the node holds the tenant")
    }

    /// Lets days pass.
    pub(super) fn wait(&mut self, days: u64) -> Result<(), Failure> {
        self.cluster.at += days * DAY;
        self.settle()
    }

    /// Lets a day pass until a block announces the erasures, and another until one makes them final.
    pub(super) fn wait_for_erasures(&mut self) -> Result<(), Failure> {
        self.wait(2)?;
        let now = self.now();
        self.wait_for("the announcement of erasures", |tenant| {
            tenant.next_erasure_block().is_none_or(|due| due > now)
        })?;
        self.wait(1)
    }

    /// Enrols new machines.
    pub(super) fn enrol(&mut self, count: usize) -> Result<(), Failure> {
        let new: Vec<EnrolmentVote> = (0..count).map(|_| self.new_machine()).collect();
        self.machines.extend(new.clone());
        self.vote(new.into_iter().map(Vote::from).collect())
    }

    /// Lets all custodians that reach each other cast these votes.
    pub(super) fn vote(&mut self, votes: Vec<Vote>) -> Result<(), Failure> {
        for node in self.cluster.connected().map(|(id, _)| id).collect::<Vec<_>>() {
            let tenant = self.tenant.into();
            let input = |vote: &Vote| Input::Vote { tenant, vote: vote.clone(), reply: ReplyTo(0) };
            self.cluster.pass(node, votes.iter().map(input).collect())?;
        }
        self.settle()
    }

    /// Revokes the oldest machines at a node.
    pub(super) fn retire(&mut self, node: NodeId, count: usize) -> Result<(), Failure> {
        let old: Vec<EnrolmentVote> = self.machines.drain(..count).collect();
        let revoke = |machine: &EnrolmentVote| {
            Body::Revoke(Revocation {
                subject: Subject::Instance(machine.facts.instance.clone()),
                reason: "retired".into(),
            })
        };
        self.sign(node, self.tenant, old.iter().map(revoke).collect(), Vec::new())?;
        self.retired += count;
        self.first_retired = self.first_retired.take().or(old.into_iter().next());
        self.settle()
    }

    /// Grants roles to new colleagues, and revokes those of colleagues who leave.
    pub(super) fn change_rights(&mut self, count: usize) -> Result<(), Failure> {
        let (role, scope) = (Role::KeyMaker, Scope::Tenant);
        let next = |company: &mut Self| {
            company.changes_of_rights += 1;
            if company.staff.len() > STAFF
                && let Some(principal) = company.staff.pop_front()
            {
                return Body::RevokeGrant(RoleRevocation { principal, role, scope });
            }
            let principal = PrincipalId::from_bytes(company.random());
            company.staff.push_back(principal);
            Body::Grant(RoleGrant { principal, name: format!("colleague-{}", company.changes_of_rights), role, scope })
        };
        let changes = (0..count).map(|_| next(self)).collect();
        self.change(changes).map(drop)
    }

    /// Replaces the oldest node with a new one, which gets the whole tenant from the others.
    pub(super) fn replace_node(&mut self) -> Result<(), Failure> {
        let old = self.nodes.pop_front().ok_or("no node")?;
        let (new, at) = (self.cluster.add(&old.provider)?, self.nodes[0].node);
        self.sign(at, self.mesh, vec![Body::AdmitNode(new.clone())], Vec::new())?;
        self.change(vec![Body::PlaceNode(placement(&new))])?;
        self.nodes.push_back(new);
        let epoch_of = |tenant: &TenantState| tenant.live_root().map_or(0, |root| root.committees[0].epoch);
        let epoch = self.document(at).tenant().map_or(0, epoch_of);
        let sharing = EpochRef { root: self.root, committee: 0, epoch: epoch + 1 };
        self.change(vec![Body::ReshareRoot(Reshare { sharing, spec: self.committee(), recovery: None })])?;
        self.wait_for("a new epoch", |tenant| epoch_of(tenant) > epoch)?;
        let new = self.nodes[self.nodes.len() - 1].node;
        self.wait_for("witnesses of the new custodian", |tenant| tenant.is_witnessed_by(&new))?;
        // A displaced node no longer gets the tenant's statements, so the others could not agree with it.
        self.cluster.remove(old.node);
        self.change(vec![Body::DisplaceNode(old.node)])?;
        self.sign(at, self.mesh, vec![Body::RemoveNode(old.node)], Vec::new())?;
        self.settle()
    }

    /// Creates a keyring.
    pub(super) fn create_keyring(&mut self) -> Result<KeyringId, Failure> {
        let namespace = Body::CreateNamespace(NewNamespace { parent: None, name: "payments".into() });
        let (namespace, nonce) = (self.change(vec![namespace])?[0].into(), nonce(&mut self.cluster.rng));
        let keyring =
            NewKeyring { nonce, namespace, name: "disks".into(), root: self.root, class: CustodyClass::Quorum };
        self.change(vec![Body::CreateKeyring(keyring)])?;
        Ok(keyring_id(&self.tenant, &self.admins[0].identity.principal(), &nonce))
    }

    pub(super) fn create_keys(&mut self, keyring: KeyringId, count: usize) -> Result<Vec<KeyId>, Failure> {
        let (mut keys, mut bodies, mut blobs) = (Vec::new(), Vec::new(), Vec::new());
        for _ in 0..count {
            let (nonce, (version, blob)) = (nonce(&mut self.cluster.rng), self.new_version());
            keys.push(key_id(&self.tenant, &self.admins[0].identity.principal(), &nonce));
            bodies.push(Body::CreateKey(NewKey {
                nonce,
                keyring,
                name: format!("disk-{}", self.hex()),
                version,
                owner: None,
            }));
            blobs.push(blob);
        }
        self.sign(self.reachable(), self.tenant, bodies, blobs)?;
        self.settle().map(|()| keys)
    }

    /// Destroys keys, and returns the ids of the proposals.
    pub(super) fn destroy_keys(&mut self, keyring: KeyringId, keys: &[KeyId]) -> Result<Vec<StatementId>, Failure> {
        let destroy = |key: &KeyId| {
            Body::SetKeyState(KeyStateChange { key: *key, keyring, state: KeyState::Destroyed, is_unused: false })
        };
        self.change(keys.iter().map(destroy).collect())
    }

    /// Returns a node on the larger side of any partition.
    pub(super) fn reachable(&self) -> NodeId {
        let is_connected = |node: &NodeId| self.cluster.connected().any(|(id, _)| id == *node);
        self.nodes.iter().map(|card| card.node).find(is_connected).expect("most nodes run")
    }

    /// Runs until the nodes that reach each other have the same statements and state, and every change is in a block.
    pub(super) fn settle(&mut self) -> Result<(), Failure> {
        let documents = [self.mesh, self.tenant];
        self.cluster.run_until("agreement of all nodes", |cluster| {
            let is_ready = |replica: &Replica| {
                replica.view().fenced.is_empty() && replica.held().all(|document| !document.blocks().is_awaited())
            };
            let all = || cluster.connected().map(|(_, replica)| replica);
            let agree = |of: &dyn Fn(&Document) -> [u8; 32]| {
                let digests = |replica: &Replica| documents.map(|id| replica.document(&id).map(of));
                all().zip(all().skip(1)).all(|(one, other)| digests(one) == digests(other))
            };
            let counts = |replica: &Replica| documents.map(|id| replica.document(&id).map(|held| held.graph().len()));
            all().all(is_ready)
                && all().zip(all().skip(1)).all(|(one, other)| counts(one) == counts(other))
                && agree(&|document| document.graph().bucket_root())
                && agree(&Document::fingerprint)
        })
    }

    /// Runs until something is true of the tenant on all nodes that reach each other.
    pub(super) fn wait_for(&mut self, what: &str, is_true: impl Fn(&TenantState) -> bool) -> Result<(), Failure> {
        let tenant = self.tenant;
        let is_true_on = |replica: &Replica| replica.document(&tenant).and_then(Document::tenant).is_some_and(&is_true);
        self.cluster.run_until(what, |cluster| cluster.connected().all(|(_, replica)| is_true_on(replica)))?;
        self.settle()
    }

    /// Signs changes of the tenant, and waits until all nodes have them.
    pub(super) fn change(&mut self, bodies: Vec<Body>) -> Result<Vec<StatementId>, Failure> {
        let ids = self.sign(self.reachable(), self.tenant, bodies, Vec::new())?;
        self.settle().map(|()| ids)
    }

    /// Submits statements to a node, with the endorsements that they need. Returns the ids of the proposals.
    fn sign(
        &mut self,
        node: NodeId,
        document: DocumentId,
        bodies: Vec<Body>,
        blobs: Vec<Vec<u8>>,
    ) -> Result<Vec<StatementId>, Failure> {
        let held = self.cluster.replica(node).document(&document).ok_or("a node lacks a document")?;
        let mut parents = held.graph().parents_for(&self.admins[0].identity.principal());
        let mut signed: Vec<CheckedStatement> = Vec::new();
        let mut sign = |signer: &Signer, body: &Body| {
            let statement = signer.sign(Some(document), std::mem::take(&mut parents), self.cluster.at, body);
            parents.push(statement.id());
            signed.push(statement);
            parents[0]
        };
        let mut ids = Vec::new();
        for body in &bodies {
            let id = sign(&self.admins[0], body);
            if body.endorsement_rule() != EndorsementRule::Single {
                sign(&self.admins[1], &Body::Endorse(id));
            }
            ids.push(id);
        }
        if !signed.is_empty() {
            self.cluster.submit(node, &signed, blobs)?;
        }
        Ok(ids)
    }

    fn committee(&self) -> CommitteeSpec {
        CommitteeSpec { members: self.nodes.iter().map(|card| card.node).collect(), threshold: 2, faults: 0 }
    }

    pub(super) fn now(&self) -> WallTime {
        WallTime(EPOCH + self.cluster.at)
    }

    /// Returns a version with a random ciphertext, which a node's core cannot distinguish from a real one.
    pub(super) fn new_version(&mut self) -> (WrappedVersion, Vec<u8>) {
        let blob = self.random::<128>().to_vec();
        let (version, ciphertext) = (VersionId::from_bytes(self.random()), BlobHash::of(&blob));
        (WrappedVersion { version, generation: 0, ciphertext, opened: None, origin: None, envelope: None }, blob)
    }

    pub(super) fn new_machine(&mut self) -> EnrolmentVote {
        let facts = InstanceFacts {
            instance: format!("aws:123456789012:i-0{}", self.hex()),
            provider: "aws".into(),
            account: "123456789012".into(),
            region: "eu-west-1".into(),
            zone: "aws/eu-west-1a".into(),
            image: "ami-0123456789abcdef0".into(),
            pending: self.now(),
            launched_by: "deploy".into(),
            further: None,
        };
        let (agent, evidence) = (PrincipalId::from_bytes(self.random()), BlobHash::from_bytes(self.random()));
        let (ticket, launcher) = (nonce(&mut self.cluster.rng), self.admins[0].identity.principal());
        EnrolmentVote { agent, facts, evidence, ticket, launcher, term: None }
    }

    fn random<const N: usize>(&mut self) -> [u8; N] {
        let mut bytes = [0; N];
        self.cluster.rng.fill_bytes(&mut bytes);
        bytes
    }

    fn hex(&mut self) -> String {
        format!("{:016x}", self.cluster.rng.next_u64())
    }
}

fn placement(card: &NodeCard) -> Placement {
    let NodeCard { node, sealing, zone, provider, .. } = card.clone();
    Placement { node, sealing, zone, provider, lessee: true, own: false }
}

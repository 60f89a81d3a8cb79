//! The fixture for scenarios: a mesh with its nodes, and a tenant with two admins, a root, a policy and a launcher.

use keymesh_mesh::replica::Rises;
use keymesh_mesh::state::TenantState;
use keymesh_wire::body::{
    Body, CommitteeSpec, CustodyClass, MeshGenesis, NewNamespace, NewPolicy, Revocation, Role, RoleGrant, RootSpec,
    Scope, Subject, TenantGenesis,
};
use keymesh_wire::ids::{DocumentId, KeyId, KeyringId, MeshId, NamespaceId, RootId, StatementId, TenantId};
use keymesh_wire::suite::LEVEL;
use keymesh_wire::time::Millis;
use rand_core::Rng;

use crate::agents::{Agent, evidence_root};
use crate::model::{Match, Rule};
use crate::people::{Creation, Creator, Signer, nonce};
use crate::world::{Plan, World};

/// A policy that releases keys only to instances that `deploy` launched in one zone.
pub const POLICY: &str = r#"permit(principal, action, resource)
when { context.zone == "aws/eu-west-1a" && context.launched_by == "deploy" };"#;

/// A world with a mesh and a tenant in it.
#[derive(Debug)]
pub struct Fixture {
    pub world: World,
    pub mesh: MeshId,
    pub tenant: TenantId,
    /// The operators of the mesh.
    pub founders: [Signer; 2],
    pub admins: [Signer; 2],
    pub launcher: Signer,
    /// The tenant's namespace `payments`.
    pub namespace: Option<NamespaceId>,
    pub root: Option<RootId>,
}

impl Fixture {
    /// Creates a mesh, admits every node, and creates a tenant that is placed on all of them, without a root.
    ///
    /// # Panics
    /// Panics if that fails, because no test can continue without it.
    pub fn new(seed: u64, plan: Plan) -> Self {
        Self::found(World::new(seed, plan))
    }

    /// Like [`Fixture::new`], in an existing world.
    ///
    /// # Panics
    /// Panics like [`Fixture::new`].
    pub fn found(mut world: World) -> Self {
        explain_policies(&mut world);
        let mut person = |name| Signer::new(name, &mut world.rng);
        let founders = [person("fay"), person("gus")];
        let admins = [person("ann"), person("bob")];
        let launcher = person("deploy");
        for person in founders.iter().chain(&admins).chain([&launcher]) {
            world.plant_identity(&format!("{}'s", person.name), &person.identity);
        }
        let genesis = Body::MeshGenesis(MeshGenesis {
            name: "mesh".into(),
            founders: founders.iter().map(Signer::person).collect(),
            endorsements: 2,
            salt: nonce(&mut world.rng),
        });
        let genesis = founders[0].sign(None, Vec::new(), 0, &genesis);
        let mesh = MeshId::from(genesis.id());
        world.start_all(&genesis);
        let together = [&founders[0], &founders[1]];
        for node in 0..world.size() {
            let card = world.node(node).card.clone();
            world.submit_signed(0, mesh.into(), &together, &Body::AdmitNode(card));
        }
        for node in 1..world.size() {
            world.copy_document(mesh.into(), 0, node);
        }
        world.trace.note(world.at(), format!("{} nodes admitted", world.size()));
        let tenant = Body::TenantGenesis(TenantGenesis {
            mesh,
            name: "acme".into(),
            admins: admins.iter().map(Signer::person).collect(),
            endorsements: 2,
            nodes: (0..world.size()).map(|node| world.node(node).placement()).collect(),
            salt: nonce(&mut world.rng),
        });
        let tenant = admins[0].sign(None, Vec::new(), world.at(), &tenant);
        let done = world.submit_now(0, std::slice::from_ref(&tenant), Vec::new());
        assert!(matches!(done, Some(Ok(_))), "the tenant was rejected: {done:?}");
        let tenant = TenantId::from(tenant.id());
        let mut fixture = Self { world, mesh, tenant, founders, admins, launcher, namespace: None, root: None };
        let here = fixture.world.run_until(60_000, |world| {
            (0..world.size()).all(|node| world.tenant(node, tenant).is_some()) && world.is_converged()
        });
        assert!(here, "the mesh and the tenant did not reach every node");
        fixture.world.trace.note(fixture.world.at(), "tenant acme is everywhere");
        fixture
    }

    /// Like [`Fixture::new`], with a root that `threshold` of all nodes open, a policy, trusted evidence, a launcher
    /// and a namespace.
    ///
    /// # Panics
    /// Panics if that fails.
    pub fn with_root(seed: u64, plan: Plan, threshold: u8, faults: u8) -> Self {
        Self::new(seed, plan).rooted(threshold, faults)
    }

    /// Like [`Fixture::with_root`], where the mesh and the tenant are at level 3 and everything so far is in a block.
    ///
    /// # Panics
    /// Panics if that fails.
    pub fn at_level_3(seed: u64, plan: Plan, threshold: u8, faults: u8) -> Self {
        let mut world = World::new(seed, plan);
        world.rises = Rises::Alone;
        let mut fixture = Self::found(world).rooted(threshold, faults);
        fixture.await_level_3();
        fixture
    }

    /// Waits until the tenant is at level 3 and everything so far is in a block.
    ///
    /// # Panics
    /// Panics if that takes longer than a minute.
    pub fn await_level_3(&mut self) {
        let tenant = self.tenant;
        let is_settled = |world: &World| {
            let mut states = (0..world.size()).map(|node| world.tenant(node, tenant));
            states.all(|state| state.is_some_and(|state| state.is_at_level_3() && state.pending.is_empty()))
        };
        assert!(self.world.run_until(60_000, is_settled), "the tenant is not at level 3 everywhere");
        assert!(self.converge());
    }

    /// Lets the admins adopt the newest level, and waits until all nodes apply it.
    ///
    /// # Panics
    /// Panics if that takes longer than a minute.
    pub(crate) fn raise(&mut self) {
        self.admins_submit(0, &Body::AdoptLevel(LEVEL));
        let tenant = self.tenant;
        let is_raised = |world: &World| {
            (0..world.size()).all(|node| world.tenant(node, tenant).is_some_and(|state| state.level == Some(LEVEL)))
        };
        assert!(self.world.run_until(60_000, is_raised), "the tenant keeps its level");
    }

    fn rooted(mut self, threshold: u8, faults: u8) -> Self {
        let members = (0..self.world.size()).collect::<Vec<_>>();
        let root = self.propose_root(&members, threshold, faults);
        self.await_root(root);
        self.set_up();
        self
    }

    /// Waits until a root is live on all nodes, and uses it for keyrings created afterwards.
    ///
    /// # Panics
    /// Panics if the root is not live after two minutes.
    pub fn await_root(&mut self, root: RootId) {
        let tenant = self.tenant;
        assert!(self.world.run_until(120_000, |world| is_live(world, tenant, root)), "no root");
        self.world.trace.note(self.world.at(), "the root is live everywhere");
        self.root = Some(root);
    }

    /// Returns the id of the tenant's document.
    pub fn document(&self) -> DocumentId {
        self.tenant.into()
    }

    /// Signs a body with both admins and submits it to a node.
    pub fn admins_submit(&mut self, node: usize, body: &Body) -> StatementId {
        let document = self.document();
        self.world.submit_signed(node, document, &[&self.admins[0], &self.admins[1]], body)
    }

    /// Signs a body with one admin and submits it to a node.
    pub fn admin_submits(&mut self, node: usize, body: &Body) -> StatementId {
        let document = self.document();
        self.world.submit_signed(node, document, &[&self.admins[0]], body)
    }

    /// Proposes a root with one committee of these nodes, signed by both admins.
    pub fn propose_root(&mut self, members: &[usize], threshold: u8, faults: u8) -> RootId {
        self.propose_committees(&[(members, threshold, faults)])
    }

    /// Proposes a root that needs all of these committees, each given as members, threshold and faults. Both admins
    /// sign it.
    pub fn propose_committees(&mut self, committees: &[(&[usize], u8, u8)]) -> RootId {
        let committee = |(members, threshold, faults): &(&[usize], u8, u8)| CommitteeSpec {
            members: members.iter().map(|node| self.world.node(*node).id()).collect(),
            threshold: *threshold,
            faults: *faults,
        };
        let spec = RootSpec::from(committees.iter().map(committee).collect::<Vec<_>>());
        self.admins_submit(0, &Body::ProposeRoot(spec)).into()
    }

    /// Submits a policy, an evidence root, a launcher and a namespace to the first node, and waits until all nodes have
    /// them.
    ///
    /// # Panics
    /// Panics if they do not reach all nodes.
    pub fn set_up(&mut self) {
        self.admins_submit(0, &Body::SetPolicy(NewPolicy { scope: Scope::Tenant, text: POLICY.into() }));
        self.admins_submit(0, &Body::TrustEvidence(evidence_root()));
        let launcher = self.launcher.identity.principal();
        let grant =
            RoleGrant { principal: launcher, name: "deploy".into(), role: Role::Launcher, scope: Scope::Tenant };
        self.admins_submit(0, &Body::Grant(grant));
        let namespace = Body::CreateNamespace(NewNamespace { parent: None, name: "payments".into() });
        self.namespace = Some(self.admin_submits(0, &namespace).into());
        assert!(self.converge(), "the policy and the launcher did not reach every node");
    }

    /// Waits up to a minute until all nodes have the same data. Returns false on timeout.
    pub fn converge(&mut self) -> bool {
        self.world.run_until(60_000, World::is_converged)
    }

    fn maker(&self) -> Creator<'_> {
        let root = self.root.expect("a root");
        Creator { signer: &self.admins[0], mesh: self.mesh, tenant: self.tenant, root }
    }

    fn create<I>(&mut self, node: usize, creation: Creation<I>) -> I {
        self.world.plant_creation(&creation);
        let document = self.document();
        self.world.submit_signed_with(node, document, &[&self.admins[0]], &creation.body, creation.blobs);
        creation.id
    }

    /// Creates a leased keyring at a node. `published` replaces the true public half.
    ///
    /// # Panics
    /// Panics if the node rejects it.
    pub fn leased_keyring(&mut self, node: usize, name: &str, lease: Millis, published: Option<[u8; 32]>) -> KeyringId {
        let namespace = self.namespace.expect("a namespace");
        let view = self.world.node(node).view().expect("a running node").clone();
        let mut rng = self.world.rng.clone();
        let creation = self.maker().leased(&view, namespace, name, lease, published, &mut rng);
        self.world.rng = rng;
        self.create(node, creation)
    }

    /// Creates a quorum keyring at a node.
    ///
    /// # Panics
    /// Panics if the node rejects it.
    pub fn quorum_keyring(&mut self, node: usize, name: &str) -> KeyringId {
        let namespace = self.namespace.expect("a namespace");
        let mut rng = self.world.rng.clone();
        let creation = self.maker().quorum(namespace, name, &mut rng);
        self.world.rng = rng;
        self.create(node, creation)
    }

    /// Waits up to half a minute until a node knows a generation of a keyring to which keys can be sealed. Returns
    /// false on timeout.
    pub fn await_generation(&mut self, node: usize, keyring: KeyringId) -> bool {
        let tenant = self.tenant;
        let fit = |world: &World| {
            let known = world.tenant(node, tenant).and_then(|state| state.keyrings.get(&keyring));
            known.is_some_and(|known| known.class == CustodyClass::Quorum || known.current(|_| true).is_some())
        };
        self.world.run_until(30_000, fit)
    }

    /// Creates a key with random data at a node once keys can be sealed there. Returns the key's id and its planted
    /// data.
    ///
    /// # Panics
    /// Panics if the node rejects it.
    pub fn key(&mut self, node: usize, keyring: KeyringId, name: &str) -> (KeyId, [u8; 32]) {
        let mut data = [0; 32];
        self.world.rng.fill_bytes(&mut data);
        if !self.await_generation(node, keyring) {
            self.world.trace.note(self.world.at(), "no node attests the generation; sealed to it nevertheless");
        }
        let view = self.world.node(node).view().expect("a running node").clone();
        let mut rng = self.world.rng.clone();
        let creation = self.maker().key(&view, keyring, name, &data, &mut rng);
        self.world.rng = rng;
        self.world.plant_key(&creation, &data);
        (self.create(node, creation), data)
    }

    /// Revokes an agent's instance at a node, signed by one admin.
    pub fn revoke(&mut self, node: usize, agent: &Agent) -> StatementId {
        let subject = Subject::Instance(agent.instance.name());
        let id = self.admin_submits(node, &Body::Revoke(Revocation { subject, reason: "stolen".into() }));
        self.world.trace.note(self.world.at(), format!("{:?} revoked at n{}", agent.instance, node + 1));
        id
    }

    /// Returns the tenant as a node sees it.
    ///
    /// # Panics
    /// Panics if the node is down or does not host the tenant.
    pub fn state(&self, node: usize) -> &TenantState {
        self.world.tenant(node, self.tenant).expect("a running node with the tenant")
    }

    /// Runs the checks that apply at the end of any run.
    pub fn finish(&mut self) {
        self.world.check_secrets();
        self.world.check_shares();
        self.world.check_fields();
        let lost: Vec<StatementId> = (self.world.acknowledged())
            .filter(|(_, (at, _))| !self.world.is_byzantine(*at))
            .filter(|(id, _)| self.world.honest().any(|node| !self.world.node(node).disk.has(id)))
            .map(|(id, _)| *id)
            .collect();
        for id in lost {
            self.world.violation(format!("I8: {id} was acknowledged and has not reached all nodes"));
        }
    }
}

/// Returns true if a root is live on every running honest node, and those that are members hold a share.
pub fn is_live(world: &World, tenant: TenantId, root: RootId) -> bool {
    world.honest().filter(|node| world.node(*node).running.is_some()).all(|node| {
        let live = world.tenant(node, tenant).and_then(|state| state.roots.get(&root)).is_some_and(|root| root.live);
        let id = world.node(node).id();
        let committees =
            world.tenant(node, tenant).and_then(|state| state.roots.get(&root)).map(|root| &root.committees);
        let shares = (0u8..).zip(committees.into_iter().flatten()).all(|(number, committee)| {
            let share = world.node(node).view().is_some_and(|view| !view.held(&tenant, root, number).is_empty());
            share == committee.spec.members.contains(&id)
        });
        live && shares
    })
}

/// Tells the model of the world what [`POLICY`] and the empty policy mean.
pub(crate) fn explain_policies(world: &mut World) {
    let permitted =
        Match { zone: Some("aws/eu-west-1a".into()), launched_by: Some("deploy".into()), approvals: 0, owns: false };
    world.monitor.model.policy(POLICY, Rule { permits: vec![permitted], forbids: Vec::new() });
    // The empty text applies to a scope whose first policy still waits for a block.
    world.monitor.model.policy("", Rule::default());
}

//! A test mesh with a tenant on five nodes, three of them custodians of its root, as stored by those nodes.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;

use keymesh_custody::hardware::{SoftwareKey, StoredCapsule};
use keymesh_custody::{Capsule, Committee, Dkg, DkgMessage, KeyShare, Output, Ristretto, RootPublic, seal};
use keymesh_wire::audit::AuditRecord;
use keymesh_wire::body::*;
use keymesh_wire::ids::{BlobHash, DocumentId, KeyId, KeyringId, MeshId, RootId, StatementId, TenantId};
use keymesh_wire::label::{CapsuleLabel, CapsulePurpose, VersionLabel};
use keymesh_wire::sealing::{self, SealingSecret};
use keymesh_wire::secret::SecretBytes;
use keymesh_wire::suite::Level;
use keymesh_wire::suite::Suite;
use keymesh_wire::time::{BootTime, Millis, Now, WallTime};
use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng;

use crate::cold_store::Ciphertexts;
use crate::custody::message::CustodyMessage;
use crate::custody::slot::Slot;
use crate::replica::{Channel, Effect, Input, Replica, ReplicaConfig, Step, Stored, TenantCreators};
use crate::state::authority::{ChainLink, EVERY_DOCUMENT};
use crate::state::tests::document_builder::*;
use crate::view::{ByTenant, TenantView, View};

/// The members of the root's committee. Its threshold is two.
pub(crate) const CUSTODIANS: [&str; 3] = ["n1", "n3", "n5"];
/// Duration of a lease.
pub(crate) const LEASE: Millis = Millis::seconds(60);
/// The plaintext of the data key.
pub(crate) const DATA: [u8; 32] = [42; 32];
/// A time shortly after the last statement.
pub(crate) const NOW: Now = Now { wall: WallTime(10_000), boot: BootTime(10_000) };

/// The documents, root and ciphertexts of the test mesh.
pub(crate) struct TestMesh {
    pub(crate) mesh: DocumentBuilder,
    pub(crate) tenant: DocumentBuilder,
    pub(crate) root: RootId,
    pub(crate) public: RootPublic<Ristretto>,
    pub(crate) shares: Vec<KeyShare<Ristretto>>,
    pub(crate) keyring: KeyringId,
    pub(crate) key: KeyId,
    /// The generation's capsule first.
    pub(crate) blobs: Vec<(BlobHash, Vec<u8>)>,
    /// The time at which nodes start.
    pub(crate) now: Now,
}

/// Returns a node's description for its admission.
pub(crate) fn card(node: &str) -> NodeCard {
    NodeCard {
        node: who(node),
        sealing: *who(node).as_bytes(),
        name: node.to_owned(),
        zone: "aws/a".into(),
        provider: "aws".into(),
        mesh: vec!["10.0.0.1:1".into()],
        door: vec!["10.0.0.1:2".into()],
    }
}

/// Returns the hash that names a ciphertext.
pub(crate) fn hash(bytes: &[u8]) -> BlobHash {
    BlobHash::of(bytes)
}

/// Returns a copy of a view, for tests that change parts of it.
pub(crate) fn copy(view: &View) -> View {
    View {
        me: view.me,
        mesh: view.mesh,
        mesh_level: view.mesh_level,
        members: view.members.clone(),
        halt: view.halt.clone(),
        tenants: view.tenants.clone(),
        leases: view.leases.clone(),
        shares: view.shares.clone(),
        fenced: view.fenced.clone(),
        issuer_keys: view.issuer_keys.clone(),
        clock_tolerance: view.clock_tolerance,
    }
}

/// Runs a key generation without a network.
pub(crate) fn deal(rng: &mut ChaCha20Rng) -> (RootPublic<Ristretto>, Vec<KeyShare<Ristretto>>) {
    let members: Vec<[u8; 32]> = CUSTODIANS.iter().map(|node| *who(node).as_bytes()).collect();
    let committee = Committee::new(members.clone(), 2).expect("sound");
    let indexes: Vec<_> = members.iter().filter_map(|member| committee.index_of(member)).collect();
    let (mut runs, mut queue) = (Vec::new(), Vec::new());
    for index in &indexes {
        let (run, outputs) = Dkg::<Ristretto>::start(committee.clone(), *index, b"test", rng).expect("a member");
        runs.push(run);
        queue.extend(outputs.into_iter().map(|output| (*index, output)));
    }
    let (mut public, mut shares) = (None, Vec::new());
    while !queue.is_empty() {
        let (from, output) = queue.remove(0);
        let mut deliver = |to: usize, message: DkgMessage<Ristretto>| {
            let outputs = runs[to].handle(from, message).expect("of this run");
            queue.extend(outputs.into_iter().map(|output| (indexes[to], output)));
        };
        match output {
            Output::ToAll(broadcast) => {
                let others = (0..indexes.len()).filter(|to| indexes[*to] != from);
                others.for_each(|to| deliver(to, DkgMessage::Broadcast(broadcast.clone())));
            }
            Output::ToOne { to, sub_share } => deliver(usize::from(to.get()) - 1, DkgMessage::SubShare(sub_share)),
            Output::Done(done) => {
                public = Some(done.public);
                shares.push((from, done.share));
            }
            Output::Aborted(abort) => panic!("{abort}"),
        }
    }
    shares.sort_by_key(|(index, _)| index.get());
    (public.expect("done"), shares.into_iter().map(|(_, share)| share).collect())
}

impl TestMesh {
    /// Creates a leased keyring with a key, a policy that permits everything, and an agent bound to `i-1`.
    pub(crate) fn new() -> Self {
        let mut rng = ChaCha20Rng::seed_from_u64(1);
        let mut mesh = DocumentBuilder::mesh(&["op"], 1);
        for node in NODES {
            mesh.sign("op", &Body::AdmitNode(card(node)));
        }
        let mut tenant = DocumentBuilder::begin(tenant_genesis_in(mesh.document().into(), &["ann", "bob"], 1));
        let (public, shares) = deal(&mut rng);
        let members = CUSTODIANS.iter().map(|node| who(node)).collect();
        let spec = RootSpec::from(vec![CommitteeSpec { members, threshold: 2, faults: 1 }]);
        let (root, _) = tenant.propose_and_endorse(&["ann", "bob"], &Body::ProposeRoot(spec));
        for node in CUSTODIANS {
            let attestation = RootAttestation {
                root: root.into(),
                committee: 0,
                attempt: 0,
                epoch: 0,
                transcript: blob("transcript"),
                public: public.to_bytes(),
            };
            tenant.sign(node, &Body::AttestRoot(attestation));
            tenant.sign(node, &vote("agent", "i-1"));
        }
        tenant.sign("ann", &policy("permit(principal, action, resource);"));
        let namespace = tenant.namespace("ann", None, "dev");

        let (mesh_id, tenant_id) = (MeshId::from(mesh.document()), TenantId::from(tenant.document()));
        let keyring = keyring_id(&tenant.document(), &who("ann"), &nonce("volumes"));
        let secret = SealingSecret::random(&mut rng);
        let generation = *secret.public().as_bytes();
        let label = CapsuleLabel {
            suite: Suite::V1,
            mesh: mesh_id,
            tenant: tenant_id,
            root: root.into(),
            keyring,
            purpose: CapsulePurpose::Generation { number: 1, public: generation },
        };
        let publics = [public.clone()];
        let exposed = *secret.expose_secret().expose_secret();
        let capsule: Capsule<Ristretto> = seal(&label.bytes(), &publics, &exposed, &mut rng).expect("within limits");
        let capsule = capsule.to_bytes();
        tenant.sign(
            "ann",
            &Body::CreateKeyring(NewKeyring {
                nonce: nonce("volumes"),
                namespace,
                name: "volumes".into(),
                root: root.into(),
                class: CustodyClass::Leased {
                    generation: Generation { number: 1, public: generation, capsule: hash(&capsule), hybrid: None },
                    lease: LEASE,
                },
            }),
        );
        let key = key_id(&tenant.document(), &who("ann"), &nonce("disk"));
        let id = version("disk").version;
        let label = VersionLabel {
            suite: Suite::V1,
            mesh: mesh_id,
            tenant: tenant_id,
            keyring,
            generation: 1,
            key,
            version: id,
        };
        let sealed = sealing::seal_to(&secret.public(), &label.bytes(), &[], &DATA, &mut rng);
        tenant.sign(
            "ann",
            &Body::CreateKey(NewKey {
                nonce: nonce("disk"),
                keyring,
                name: "disk".into(),
                version: WrappedVersion {
                    version: id,
                    generation: 1,
                    ciphertext: hash(&sealed),
                    opened: None,
                    origin: None,
                    envelope: None,
                },
                owner: None,
            }),
        );
        let blobs = vec![(hash(&capsule), capsule), (hash(&sealed), sealed)];
        Self { mesh, tenant, root: root.into(), public, shares, keyring, key, blobs, now: NOW }
    }

    /// Like [`TestMesh::new`], at level 3 and with another keyring and key, whose root has the hardware term `hsm`. Returns
    /// the key of the term, which `n4` can use.
    pub(crate) fn with_hardware() -> (Self, SoftwareKey) {
        let mut fixture = Self::new();
        let mut rng = ChaCha20Rng::seed_from_u64(3);
        fixture.agree_on_block(1);
        let token = SoftwareKey::generate(&mut rng);
        let hardware = vec![HardwareTerm { name: "hsm".into(), key: token.public().to_bytes().to_vec() }];
        let members = CUSTODIANS.iter().map(|node| who(node)).collect();
        let committees = vec![CommitteeSpec { members, threshold: 2, faults: 1 }];
        let spec = RootSpec { committees, hardware };
        let (root, _) = fixture.tenant.propose_and_endorse(&["ann", "bob"], &Body::ProposeRoot(spec));
        fixture.agree_on_block(2);
        let (root, public) = (RootId::from(root), fixture.public.to_bytes());
        for node in CUSTODIANS {
            let (transcript, public) = (blob("transcript"), public.clone());
            let attestation = RootAttestation { root, committee: 0, attempt: 0, epoch: 0, transcript, public };
            fixture.tenant.sign(node, &Body::AttestRoot(attestation));
        }
        fixture.tenant.sign("n4", &Body::ServeHardware(HardwareRef { root, term: 0 }));

        let keyring = keyring_id(&fixture.tenant.document(), &who("ann"), &nonce("safe"));
        let secret = SealingSecret::random(&mut rng);
        let public = *secret.public().as_bytes();
        let label = CapsuleLabel {
            suite: Suite::V1,
            mesh: fixture.mesh_id(),
            tenant: fixture.tenant_id(),
            root,
            keyring,
            purpose: CapsulePurpose::Generation { number: 1, public },
        };
        let (publics, terms) = ([fixture.public.clone()], [token.public()]);
        let exposed = secret.expose_secret().expose_secret();
        let capsule = StoredCapsule::seal(&label.bytes(), &publics, &terms, exposed, &mut rng).expect("within limits");
        let capsule = capsule.to_bytes();
        let generation = Generation { number: 1, public, capsule: hash(&capsule), hybrid: None };
        let namespace = fixture.tenant.tenant_now().keyrings[&fixture.keyring].namespace;
        let class = CustodyClass::Leased { generation, lease: LEASE };
        let new = NewKeyring { nonce: nonce("safe"), namespace, name: "safe".into(), root, class };
        fixture.tenant.sign("ann", &Body::CreateKeyring(new));
        let version = WrappedVersion { generation: 1, ciphertext: hash(&capsule), ..version("vault") };
        let new = NewKey { nonce: nonce("vault"), keyring, name: "vault".into(), version, owner: None };
        fixture.tenant.sign("ann", &Body::CreateKey(new));
        fixture.blobs.insert(0, (hash(&capsule), capsule));
        let key = key_id(&fixture.tenant.document(), &who("ann"), &nonce("vault"));
        (Self { root, keyring, key, ..fixture }, token)
    }

    pub(crate) fn tenant_id(&self) -> TenantId {
        self.tenant.document().into()
    }

    /// Returns the keyring's only generation.
    pub(crate) fn generation(&self) -> GenerationRef {
        GenerationRef { keyring: self.keyring, number: 1, opened: None }
    }

    pub(crate) fn mesh_id(&self) -> MeshId {
        self.mesh.document().into()
    }

    /// Lets the custodians agree on the tenant's next block, with all statements so far. The first one raises the tenant to
    /// level 3. Returns the proposal.
    pub(crate) fn agree_on_block(&mut self, number: u32) -> StatementId {
        let new = match number {
            1 => BlockMessage::Raise { ballot: 0, level: EVERY_DOCUMENT },
            _ => BlockMessage::Propose { ballot: 0, block: None, prepared: None },
        };
        self.agree_on(number, new)
    }

    /// Raises a tenant without blocks to level 4.
    pub(crate) fn raise_to_level_4(&mut self) {
        self.agree_on_block(1);
        self.tenant.propose_and_endorse(&["ann", "bob"], &Body::AdoptLevel(Level(4)));
        self.agree_on_block(2);
        self.agree_on(3, BlockMessage::Raise { ballot: 0, level: Level(4) });
    }

    /// Lets the custodians agree on this proposal of a block.
    pub(crate) fn agree_on(&mut self, number: u32, new: BlockMessage) -> StatementId {
        let say = |act| Body::Block(BlockStatement { number, act });
        let block = self.tenant.sign(CUSTODIANS[0], &say(new));
        for custodian in CUSTODIANS {
            self.tenant.sign(custodian, &say(BlockMessage::Commit { ballot: 0, block }));
        }
        block
    }

    /// Returns the tenants of a node that has the statements but lacks the ciphertexts.
    pub(crate) fn without_blobs(&self, name: &str) -> ByTenant<TenantView> {
        let node = self.node(name);
        let held = node.view().tenant(&self.tenant_id()).expect("held").clone();
        let bare =
            TenantView::build(&held.state, None, Ciphertexts::default(), &mut BTreeMap::new()).expect("a tenant's");
        [(self.tenant_id(), Arc::new(bare))].into_iter().collect()
    }

    /// Starts a node with the whole test mesh on its disk, and returns its first step.
    pub(crate) fn start(&self, name: &str) -> (Replica, Step) {
        self.start_again(name, Vec::new())
    }

    /// Does the same for a node that remembers these blocks and restores.
    pub(crate) fn start_again(&self, name: &str, chain: Vec<(DocumentId, ChainLink)>) -> (Replica, Step) {
        let document: DocumentId = self.tenant.document();
        let said = self.mesh.statements().iter().chain(self.tenant.statements());
        let place = CUSTODIANS.iter().position(|custodian| *custodian == name);
        let share = place.map(|place| {
            let slot = Slot::Made { root: self.root, committee: 0, attempt: 0 }.to_string();
            (slot, SecretBytes::from_vec(self.shares[place].expose().to_vec()))
        });
        let stored = Stored {
            statements: said.map(|statement| statement.bytes().to_vec()).collect(),
            blobs: self.blobs.iter().map(|(hash, bytes)| (document, *hash, bytes.clone())).collect(),
            shares: share.into_iter().collect(),
            first_block: None,
            chain,
        };
        let config = ReplicaConfig {
            identity: Arc::new(identity(name)),
            mesh: self.mesh_id(),
            clock_tolerance: Millis::seconds(30),
            refresh_after: None,
            rises: crate::replica::Rises::Never,
            tenant_keys: None,
            tenant_creators: TenantCreators::Anyone,
        };
        Replica::restore(config, stored, self.now, &mut ChaCha20Rng::seed_from_u64(2)).expect("all is there")
    }

    /// Starts a node with the whole test mesh on its disk.
    pub(crate) fn node(&self, name: &str) -> Replica {
        let mut rng = ChaCha20Rng::seed_from_u64(2);
        let mut replica = self.start(name).0;
        // Open the fence: the other custodians report no statement of this node that it lacks.
        let asked = replica.step(self.now, &mut rng, Input::Tick);
        let asked = asked.batch.persist(|_| Ok::<_, Infallible>(())).map(|durable| asked.effects.release(&durable));
        for effect in asked.into_iter().flatten() {
            if let Effect::Send { to, channel: Channel::Custody, frame } = effect
                && let Ok(CustodyMessage::TipsAsk(tenant, nonce)) = CustodyMessage::from_frame(&frame)
            {
                let message = CustodyMessage::Tips(tenant, nonce, Vec::new());
                replica.step(self.now, &mut rng, Input::Custody { from: to, message });
            }
        }
        replica
    }
}

/// Checks that the record of a refusal has a code, and the same reason if it is stored without it.
pub(crate) fn assert_code_fits_text(record: &AuditRecord) {
    let without = AuditRecord { reason_code: None, ..record.clone() };
    assert!(record.reason_code.is_some() && without.cause() == record.cause(), "{record:?}");
}

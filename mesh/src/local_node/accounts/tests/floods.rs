//! Floods by each role against the limits of a tenant, on a node with low limits.

use keymesh_snapshots::assert_snapshot;
use keymesh_wire::api::Submitted;
use keymesh_wire::body::*;
use keymesh_wire::header_copy::{HeaderChange, SealedHeader, SignedHeaderChange, StoreHeaderCopy, volume_identity};
use keymesh_wire::ids::{KeyId, VersionId};
use keymesh_wire::secret::SecretBytes;
use keymesh_wire::suite::Level;
use keymesh_wire::time::Now;
use minicbor::bytes::ByteVec;
use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng;

use super::super::limits::Users;
use super::super::totals::Used;
use super::super::*;
use crate::custody::test_mesh::{NOW, TestMesh};
use crate::gossip::Message;
use crate::replica::{Input, Replica, ReplyTo};
use crate::state::tests::document_builder::*;

const LOW: TenantLimits =
    TenantLimits { rights: 200, rights_mib: 4, objects: 40, objects_mib: 4, daily_mib: 16, full_tenants: 4 };

/// The custodian n1 of a tenant at level 4. Dan is a key maker and a delegator, and eve and fay have their roles from him.
struct Scene {
    mesh: TestMesh,
    node: Replica,
    now: Now,
    made: usize,
}

impl Scene {
    fn new(limits: TenantLimits) -> Self {
        let mut mesh = TestMesh::new();
        let roles = [
            ("dan", Role::KeyMaker),
            ("dan", Role::Delegator),
            ("gus", Role::KeyMaker),
            ("kim", Role::KeyringMaker),
            ("lea", Role::Approver),
            ("pat", Role::PolicyMaker),
            ("deploy", Role::Launcher),
        ];
        for (name, role) in roles {
            mesh.tenant.propose_and_endorse(&["ann", "bob"], &grant(name, role, Scope::Tenant));
        }
        mesh.agree_on_block(1);
        mesh.tenant.propose_and_endorse(&["ann", "bob"], &Body::AdoptLevel(Level(4)));
        for name in ["eve", "fay"] {
            mesh.tenant.sign("dan", &assign(name));
        }
        mesh.agree_on(2, BlockMessage::Raise { ballot: 0, level: Level(4) });
        let mut node = mesh.node("n1");
        node.set_limits(limits);
        Self { mesh, node, now: NOW, made: 0 }
    }

    fn ask(&mut self, input: Input) -> Result<Submitted, WireError> {
        let step = self.node.step(self.now, &mut ChaCha20Rng::seed_from_u64(3), input);
        let durable = step.batch.persist(|_| Ok::<_, ()>(())).expect("written");
        let mut replies = step.effects.release(&durable).into_iter().filter_map(|effect| match effect {
            Effect::Reply { result, .. } => Some(result),
            _ => None,
        });
        replies.next().expect("a reply")
    }

    fn document(&self) -> &Document {
        self.node.document(&self.mesh.tenant.document()).expect("held")
    }

    fn sign(&mut self, author: &str, body: &Body) -> CheckedStatement {
        self.made += 1;
        let parents = self.document().graph().parents_for_saying(&who(author), body);
        signed(&identity(author), body, Some(self.document().id()), parents, self.now.wall.0 + self.made as u64)
    }

    /// Submits a statement with its ciphertexts.
    fn submit(&mut self, author: &str, body: &Body, blobs: Vec<Vec<u8>>) -> Result<Submitted, WireError> {
        let statement = self.sign(author, body);
        self.mesh.blobs.extend(blobs.iter().map(|blob| (BlobHash::of(blob), blob.clone())));
        self.ask(Input::Submit { statements: vec![statement.bytes().to_vec()], blobs, reply: ReplyTo(1) })
    }

    /// Lets the custodians agree on a block with all that the node has. Returns their votes, which the node lacks.
    fn agree_on_block(&mut self) -> Vec<Vec<u8>> {
        let known: BTreeSet<_> = self.mesh.tenant.statements().iter().map(CheckedStatement::id).collect();
        for bytes in self.node.statements(&self.mesh.tenant.document()).expect("held") {
            let statement = CheckedStatement::from_bytes(&bytes).expect("valid");
            if !known.contains(&statement.id()) {
                self.mesh.tenant.add(statement);
            }
        }
        let before = self.mesh.tenant.statements().len();
        self.mesh.agree_on_block(self.document().blocks().number() + 1);
        self.mesh.tenant.statements()[before..].iter().map(|vote| vote.bytes().to_vec()).collect()
    }

    fn restart_after_block(&mut self, limits: TenantLimits) {
        self.agree_on_block();
        self.node = self.mesh.node("n1");
        self.node.set_limits(limits);
    }

    /// Creates a key whose ciphertext has this size.
    fn create_key(&mut self, author: &str, bytes: usize) -> Result<Submitted, WireError> {
        let word = format!("k{}", self.made);
        let ciphertext = word.bytes().cycle().take(bytes - 1).chain([word.len() as u8]).collect::<Vec<u8>>();
        let version = WrappedVersion { generation: 1, ciphertext: BlobHash::of(&ciphertext), ..version(&word) };
        let new = NewKey { nonce: nonce(&word), keyring: self.mesh.keyring, name: word, version, owner: None };
        self.submit(author, &Body::CreateKey(new), vec![ciphertext])
    }

    /// Repeats a request until it is refused. Returns how often it succeeded, and the message.
    fn flood(&mut self, mut act: impl FnMut(&mut Self) -> Result<Submitted, WireError>) -> (usize, String) {
        let (accepted, error) = (0..400).find_map(|count| Some((count, act(self).err()?))).expect("there is a limit");
        assert!(error.code == Code::NotAuthorised && error.message.contains("`limits."), "{error}");
        (accepted, error.message)
    }

    fn warnings(&self) -> Vec<Limit> {
        self.node.limit_status(self.now.wall).tenants.into_iter().map(|(_, limit)| limit).collect()
    }
}

fn assign(name: &str) -> Body {
    let (principal, roles) = (who(name), vec![Role::KeyMaker]);
    Body::AssignRoles(NewRoles { principal, name: name.to_owned(), scope: Scope::Tenant, roles, until: None })
}

fn namespace(scene: &Scene) -> Body {
    Body::CreateNamespace(NewNamespace { parent: None, name: format!("n{}", scene.made) })
}

#[test]
fn a_key_maker_and_its_delegates_share_a_quarter_also_after_a_restart_and_a_revocation() {
    let mut scene = Scene::new(LOW);
    for author in ["dan", "eve", "fay", "eve", "eve", "eve", "eve"] {
        scene.create_key(author, 80).expect("within the share");
    }
    assert_eq!(scene.warnings(), []);
    let (accepted, message) = scene.flood(|scene| scene.create_key("fay", 80));
    assert_eq!((accepted, scene.warnings()), (3, vec![Limit::Objects]));
    assert_snapshot!("share-of-a-person", message);
    scene.submit("dan", &revoke_grant("eve", Role::KeyMaker, Scope::Tenant), Vec::new()).expect("a denial");
    scene.restart_after_block(LOW);
    assert_eq!(scene.flood(|scene| scene.create_key("dan", 80)).0, 0);
    scene.create_key("gus", 80).expect("others are not affected");
}

#[test]
fn large_ciphertexts_count_until_their_key_is_destroyed() {
    let limits = TenantLimits { objects: 4000, objects_mib: 1, ..LOW };
    let mut scene = Scene::new(limits);
    assert_eq!(scene.flood(|scene| scene.create_key("gus", 60_000)).0, 4);
    scene.restart_after_block(limits);
    assert_eq!(scene.flood(|scene| scene.create_key("gus", 60_000)).0, 0);
    let key: KeyId = key_id(&scene.document().id(), &who("gus"), &nonce("k0"));
    let destroy = Body::SetKeyState(KeyStateChange {
        key,
        keyring: scene.mesh.keyring,
        state: KeyState::Destroyed,
        is_unused: false,
    });
    let proposal = scene.submit("ann", &destroy, Vec::new()).expect("proposed").statements[0];
    scene.submit("bob", &Body::Endorse(proposal), Vec::new()).expect("endorsed");
    let statements = scene.agree_on_block();
    scene.ask(Input::Submit { statements, blobs: Vec::new(), reply: ReplyTo(1) }).expect("votes");
    assert_eq!(scene.flood(|scene| scene.create_key("gus", 60_000)).0, 1);
}

#[test]
fn each_role_fills_only_its_own_share() {
    type Act = fn(&Scene) -> Body;
    let floods: [(&str, Limit, Act); 5] = [
        ("ann", Limit::Rights, |_| Body::Edit(vec![EditOp::Put { path: vec!["note".into()], value: "x".into() }])),
        ("kim", Limit::Rights, namespace),
        ("dan", Limit::Rights, |scene| assign(&format!("p{}", scene.made))),
        ("pat", Limit::Rights, |scene| {
            let text = "permit(principal, action, resource);".to_owned();
            Body::SetPolicy(NewPolicy { scope: Scope::Keyring(scene.mesh.keyring), text })
        }),
        ("lea", Limit::Objects, |scene| {
            let (agent, key, keyring) = (who(&scene.made.to_string()), scene.mesh.key, scene.mesh.keyring);
            let until = NOW.wall.plus(Millis::seconds(60));
            Body::Approve(Approval { agent, key, keyring, verdict: Verdict::Approve, until, uses: None, request: None })
        }),
    ];
    let limits = TenantLimits { rights: 300, ..LOW };
    for (author, limit, act) in floods {
        let mut scene = Scene::new(limits);
        let (accepted, message) = scene.flood(|scene| scene.submit(author, &act(scene), Vec::new()));
        let share = limits.allowed(limit, Users::Person).statements;
        let reserve = if author == "pat" { limits.reserve_of_one(limit).statements } else { 0 };
        assert!(accepted > share / 2 && accepted <= share + reserve, "{author}: {accepted}");
        assert!(message.starts_with(author) && scene.warnings() == [limit], "{message}");
        scene.submit("bob", &namespace(&scene), Vec::new()).expect("another person has room");
        scene.create_key("gus", 80).expect("another person has room");
    }
}

#[test]
fn a_full_tenant_accepts_the_denials_of_each_admin() {
    let mut scene = Scene::new(LOW);
    for author in ["dan", "gus", "ann"] {
        scene.flood(|scene| scene.create_key(author, 80));
    }
    assert_snapshot!("full-tenant", scene.flood(|scene| scene.create_key("bob", 80)).1);
    scene.flood(|scene| scene.submit("kim", &namespace(scene), Vec::new()));
    scene.flood(|scene| scene.submit("ann", &namespace(scene), Vec::new()));
    let (accepted, message) = scene.flood(|scene| scene.submit("ann", &revoke(&scene.made.to_string()), Vec::new()));
    assert_eq!(accepted, LOW.reserve_of_one(Limit::Objects).statements);
    assert_snapshot!("no-reserve-left", message);

    scene.submit("bob", &revoke("i-stolen"), Vec::new()).expect("bob has his own reserve");
    scene.submit("bob", &halt(Scope::Tenant), Vec::new()).expect("a denial");
    let removal = scene.submit("bob", &Body::DisplaceNode(who("n5")), Vec::new()).expect("a denial").statements[0];
    scene.submit("ann", &Body::Endorse(removal), Vec::new()).expect("it counts like its proposal");
    let state = scene.document().tenant().expect("a tenant");
    assert!(state.denial_of(&who("x"), "i-stolen").is_some() && !state.nodes.contains_key(&who("n5")));
}

#[test]
fn a_delegate_cannot_use_up_the_reserve_of_its_sponsor() {
    let mut scene = Scene::new(LOW);
    let end = |scene: &Scene| {
        let key = Some(KeyId::from_bytes(*blob(&scene.made.to_string()).as_bytes()));
        Body::SetExpiry(Expiry { keyring: scene.mesh.keyring, key, until: WallTime(99_000) })
    };
    scene.flood(|scene| scene.submit("eve", &end(scene), Vec::new()));
    assert_eq!(scene.flood(|scene| scene.submit("fay", &end(scene), Vec::new())).0, 0);
    scene.submit("dan", &end(&scene), Vec::new()).expect("a denial");
}

#[test]
fn the_limit_for_a_day_ends_at_midnight() {
    let mut scene = Scene::new(TenantLimits { objects: 4000, objects_mib: 100, daily_mib: 1, ..LOW });
    let (accepted, message) = scene.flood(|scene| scene.create_key("gus", 60_000));
    assert_eq!((accepted, scene.warnings()), (4, vec![Limit::Daily]));
    assert_snapshot!("limit-for-a-day", message);
    scene.now.wall = scene.now.wall.plus(Millis::seconds(24 * 3600));
    assert_eq!(scene.warnings(), []);
    scene.create_key("gus", 60_000).expect("a new day");
}

#[test]
fn a_launcher_and_a_machine_have_shares() {
    let mut scene = Scene::new(LOW);
    let tenant = scene.mesh.tenant_id();
    let (enrolled, message) = scene.flood(|scene| {
        let body = vote(&format!("agent-{}", scene.made), &format!("i-new-{}", scene.made));
        let Body::VoteEnrolment(vote) = body.clone() else { unreachable!("a vote") };
        let voted = scene.ask(Input::Vote { tenant, vote: vote.into(), reply: ReplyTo(1) })?;
        scene.submit("n3", &body, Vec::new()).and(Ok(voted))
    });
    // The launcher had one machine before.
    assert!(enrolled == 9 && message.starts_with("deploy"), "{enrolled}: {message}");

    let copy = |scene: &mut Scene, volume: usize, time: u64| {
        let (key, version) = (scene.mesh.key, VersionId::from_bytes([0; VersionId::LEN]));
        let (identity, mut rng) = (volume_identity(&key, &volume.to_be_bytes()), ChaCha20Rng::seed_from_u64(time));
        let (volume, content) = (identity.principal(), SecretBytes::copy_of(b"header"));
        let ciphertext = SealedHeader::seal((&key, &version), b"key", &volume, &content, &mut rng);
        let (agent, time, hash) = (who("agent"), WallTime(time), Some(BlobHash::of(&ciphertext)));
        let signed = SignedHeaderChange::sign(HeaderChange { key, volume, agent, time, ciphertext: hash }, &identity);
        scene.ask(Input::CopyHeader {
            asked: Box::new(StoreHeaderCopy { tenant, signed, ciphertext }),
            reply: ReplyTo(1),
        })
    };
    let mut volumes = 0..;
    assert_eq!(scene.flood(|scene| copy(scene, volumes.next().expect("no end"), 1)).0, 10);
    copy(&mut scene, 0, 2).expect("a replacement needs no room");
}

#[test]
fn namespaces_cannot_be_nested_and_keyrings_cannot_be_repeated_without_end() {
    let mut scene = Scene::new(TenantLimits::default());
    let (mut parent, mut depth) = (None, 0);
    let refused = loop {
        match scene.submit("kim", &Body::CreateNamespace(NewNamespace { parent, name: "a".into() }), Vec::new()) {
            Ok(submitted) if depth < 100 => (parent, depth) = (Some(submitted.statements[0].into()), depth + 1),
            other => break other.expect_err("too deep"),
        }
    };
    assert_eq!((depth, refused.code), (64, Code::TooLarge));
    let keyring = |number: &u8| new_keyring(parent.expect("a namespace"), &format!("name-{number}"), "again");
    assert_eq!((0..20).filter(|number| scene.submit("kim", &keyring(number), Vec::new()).is_ok()).count(), 16);
}

#[test]
fn a_full_node_accepts_no_new_tenant() {
    let mut scene = Scene::new(TenantLimits { rights: 10, full_tenants: 1, ..LOW });
    assert_eq!(scene.node.limit_status(NOW.wall).all_tenants, [Limit::Rights]);
    let statements = vec![tenant_genesis_in(scene.mesh.mesh_id(), &["zoe"], 1).bytes().to_vec()];
    let submit = |scene: &mut Scene| {
        scene.ask(Input::Submit { statements: statements.clone(), blobs: Vec::new(), reply: ReplyTo(1) })
    };
    assert_snapshot!("full-node", scene.flood(submit).1);
    scene.node.set_limits(LOW);
    submit(&mut scene).expect("there is room");
}

#[test]
fn a_node_with_low_limits_stores_what_its_peers_accepted() {
    let mut scene = Scene::new(TenantLimits { rights: 10, ..LOW });
    let statement = scene.sign("kim", &namespace(&scene));
    let (document, statements) = (statement.document(), vec![ByteVec::from(statement.bytes().to_vec())]);
    let frame = Message::Push { document, statements, blobs: Vec::new() }.to_frame();
    for input in [Input::PeerUp(who("n3")), Input::Spread { from: who("n3"), frame }] {
        scene.node.step(NOW, &mut ChaCha20Rng::seed_from_u64(3), input);
    }
    assert!(scene.document().graph().contains(&statement.id()));
    assert_eq!(scene.flood(|scene| scene.submit("kim", &namespace(scene), Vec::new())).0, 0);
}

#[test]
fn peers_bring_only_a_little_each_day_of_an_author_far_beyond_its_share() {
    let limits = TenantLimits::default();
    let accepts = |users, limit, mib: usize, today: usize| {
        let mut used = Used::default();
        (used[limit].bytes, used[Limit::Daily].bytes) = (mib << 20, today << 20);
        limits.accepts_from_peer(users, used, 500)
    };
    assert!(accepts(Users::Node, Limit::Rights, 2048, 1000) && !accepts(Users::Node, Limit::Rights, 0, 1024));
    assert!(accepts(Users::Person, Limit::Objects, 2048, 500) && !accepts(Users::Person, Limit::Objects, 0, 512));
    assert!(accepts(Users::Person, Limit::Objects, 2049, 20) && !accepts(Users::Person, Limit::Objects, 2049, 21));
}

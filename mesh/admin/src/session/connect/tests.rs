//! Tests that dishonest nodes cannot choose what a command reads.

use std::fs;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use keymesh_client::committee_proof::count_named_by;
use keymesh_client::keyfile::{self, KeyKind};
use keymesh_client::platform::System;
use keymesh_entries::custody::custody_proof;
use keymesh_entries::overview;
use keymesh_wire::api::{AuditQuery, NodeInfo};
use keymesh_wire::body::{CommitteeSpec, Placement, RootAttestation, RootSpec, TenantGenesis};
use keymesh_wire::entries::CustodyProof;
use keymesh_wire::ids::{BlobHash, Nonce, RootId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::suite::LEVEL;
use serde_json::json;
use tempfile::TempDir;

use self::fake::{Conversation, FakeNode, Reply, identity};
use super::*;
use crate::key::rotate::Which;
use crate::session::audit_log;
use crate::session::change_set::BaseState as _;
use crate::session::context::{Context, ContextNode};
use crate::session::custodian_quorum::CustodianQuorum;
use crate::session::env::{Options, Unattended};
use crate::session::node_levels::node_levels;
use crate::testing::document::{TestDocument, key_of, person};
use crate::testing::reports::answering;
use crate::{key, keyring, root};

#[allow(dead_code)] // Other crates use the rest.
#[allow(clippy::disallowed_methods)] // It uses real sockets.
#[path = "../../../../client/src/fake.rs"]
mod fake;

const NODES: [&str; 5] = ["1", "2", "3", "4", "5"];

/// What a node shows of a tenant.
#[derive(Clone)]
enum Shows {
    Document(Arc<Document>),
    Damage,
    Error(Code),
}

const NOTHING: Shows = Shows::Error(Code::Unavailable);

fn showing(tenant: &TestDocument) -> Shows {
    Shows::Document(Arc::new(tenant.document.clone()))
}

/// What each node shows of each tenant.
type Shown = Arc<Mutex<BTreeMap<(usize, TenantId), Shows>>>;

/// Five nodes in a context.
struct Scene {
    mesh: MeshId,
    nodes: Vec<FakeNode>,
    shown: Shown,
    folder: TempDir,
}

impl Scene {
    fn new() -> Self {
        let keys = NODES.map(key_of);
        let (mesh, of_mesh) = fake::mesh(&keys.iter().map(|key| (key, "aws/a")).collect::<Vec<_>>());
        let (shown, folder) = (Shown::default(), tempfile::tempdir().expect("a folder"));
        let start = |(place, key)| {
            let (shown, of_mesh) = (shown.clone(), of_mesh.clone());
            FakeNode::start(key, move |talk, call, body| {
                let shown = shown.lock().expect("a lock").clone();
                let own = shown.into_iter().filter(|((node, _), _)| *node == place);
                reply(talk, (call, body), (mesh, &of_mesh), own.map(|((_, tenant), shows)| (tenant, shows)).collect())
            })
        };
        let nodes = keys.iter().enumerate().map(start).collect();
        keyfile::create(&folder.path().join("bob.key"), KeyKind::Person, &key_of("bob")).expect("a key file");
        Self { mesh, nodes, shown, folder }
    }

    /// Begins a tenant `acme` on all nodes.
    fn tenant(&self, admins: &[&str]) -> TestDocument {
        let placement = |(place, node): (usize, &FakeNode)| {
            let (zone, provider) = (format!("cloud{place}/a"), format!("cloud{place}"));
            Placement { node: node.node, sealing: [1; 32], zone, provider, lessee: true, own: false }
        };
        let genesis = Body::TenantGenesis(TenantGenesis {
            mesh: self.mesh,
            name: "acme".into(),
            admins: admins.iter().map(|name| person(name)).collect(),
            endorsements: 1,
            nodes: self.nodes.iter().enumerate().map(placement).collect(),
            salt: Nonce::from_bytes([0; 16]),
        });
        let genesis = CheckedStatement::sign(&genesis, None, Vec::new(), WallTime(0), &key_of(admins[0]));
        TestDocument { document: Document::begin(genesis.expect("valid")).expect("a document") }
    }

    fn show(&self, tenant: &TestDocument, shows: [Shows; 5]) {
        let id = tenant.document.id().into();
        self.shown
            .lock()
            .expect("a lock")
            .extend(shows.into_iter().enumerate().map(|(place, shows)| ((place, id), shows)));
    }

    /// Returns the environment of a new command, whose context knows this tenant by its name.
    fn command(&self, tenant: Option<&TestDocument>) -> Env {
        let (context, key) = (self.folder.path().join("context.toml"), self.folder.path().join("bob.key"));
        let options =
            Options { context: Some(context), key: Some(key), timeout: Millis::seconds(60), ..Options::default() };
        let mut env = Env::open(options, Arc::new(Unattended)).expect("no context yet");
        env.context.mesh = Some(self.mesh);
        env.context.tenants.extend(tenant.map(|tenant| ("acme".to_owned(), tenant.document.id().into())));
        for (place, node) in self.nodes.iter().enumerate() {
            env.context.remember(ContextNode { name: format!("n{place}"), node: node.node, door: node.address });
        }
        env
    }

    /// Returns the number of keyrings that a command sees, and whether it may seal keys.
    fn read(&self, tenant: &TestDocument) -> (usize, Result<(), AdminError>) {
        let env = self.command(Some(tenant));
        let held = tenant_document(&env, Some("acme"), NodeSelection::First).expect("a node shows it").held;
        (held.tenant().keyrings.len(), held.ensure_confirmed(&env))
    }

    /// Lets an admin create a root that opens with two of these nodes.
    fn root(&self, tenant: &mut TestDocument, admin: &str, nodes: &[usize]) -> RootId {
        let members: BTreeSet<NodeId> = nodes.iter().map(|place| self.nodes[*place].node).collect();
        let spec = CommitteeSpec { members: members.into_iter().collect(), threshold: 2, faults: 0 };
        let root = tenant.sign(admin, &Body::ProposeRoot(RootSpec::from(vec![spec]))).into();
        let (transcript, public) = (BlobHash::from_bytes([1; 32]), vec![1]);
        let attestation =
            Body::AttestRoot(RootAttestation { root, committee: 0, attempt: 0, epoch: 0, transcript, public });
        nodes.iter().for_each(|place| _ = tenant.sign(NODES[*place], &attestation));
        root
    }

    fn admins_file(&self) -> std::path::PathBuf {
        self.folder.path().join("context.known-admins")
    }
}

fn reply(
    talk: &mut Conversation,
    (call, body): (&str, &[u8]),
    (mesh, of_mesh): (MeshId, &[Vec<u8>]),
    tenants: BTreeMap<TenantId, Shows>,
) -> Reply {
    let page = |statements| Reply::ok(&StatementPage { statements, next: None });
    let is_about = |document: DocumentId| call.starts_with(&format!("GET /v1/documents/{document}"));
    let shows = tenants.iter().find_map(|(tenant, shows)| is_about((*tenant).into()).then_some(shows));
    match (call, shows) {
        ("GET /v1/node", _) => {
            Reply::ok(&NodeInfo { mesh, node: talk.node, level: LEVEL, time: WallTime(0), version: String::new() })
        }
        ("POST /v1/statements", _) => match tenants.values().next() {
            Some(Shows::Document(_)) => Reply::ok(&Submitted { statements: Vec::new() }),
            _ => Reply::error(Code::Unavailable),
        },
        ("GET /v1/status", _) => {
            let held = |tenant: &TenantId| {
                let document = DocumentId::from(*tenant);
                json!({ "document": document, "name": "acme", "statements": 1, "digest": "", "heads": [], "waiting": 0 })
            };
            let documents: Vec<_> = tenants.keys().map(held).collect();
            Reply::ok(&json!({
                "card": null, "node": talk.node, "mesh": mesh, "level": LEVEL, "version": "", "time": 0, "uptime": 0, "peers": [],
                "documents": documents, "leases": [], "audit_sequence": 0, "warnings": [], "conditions": [],
            }))
        }
        _ if is_about(mesh.into()) => page(of_mesh.to_vec()),
        (_, Some(Shows::Document(document))) if call.ends_with("/frame") => {
            Reply::ok(&overview::of(document.tenant().expect("a tenant")))
        }
        (_, Some(Shows::Document(document))) if call.ends_with("/custody") => {
            Reply::ok(&CustodyProof { statements: custody_proof(document) })
        }
        (_, Some(Shows::Document(document))) => {
            page(document.graph().entries().iter().map(|entry| entry.statement.bytes().to_vec()).collect())
        }
        (_, Some(Shows::Damage)) => page(vec![vec![1, 2, 3]]),
        (_, Some(Shows::Error(code))) => Reply::error(*code),
        (_, None) => talk.honest(call, body, of_mesh),
    }
}

/// Lets Bob take the place of Ann, who was the only admin.
fn hand_over(tenant: &mut TestDocument) {
    tenant.sign("ann", &Body::AddAdmin(person("bob")));
    let removal = tenant.sign("bob", &Body::RemoveAdmin(key_of("ann").principal()));
    tenant.sign("ann", &Body::Endorse(removal));
}

#[test]
fn an_old_or_damaged_document_from_one_node_misleads_no_command() {
    let scene = Scene::new();
    let mut tenant = scene.tenant(&["ann"]);
    let old = showing(&tenant);
    tenant.keyring();
    let read = |[first, second, third]: [&Shows; 3]| {
        scene.show(&tenant, [first, second, third, &NOTHING, &NOTHING].map(Shows::clone));
        let (keyrings, may_seal) = scene.read(&tenant);
        (keyrings, may_seal.is_ok())
    };
    let all = showing(&tenant);
    for first in [&old, &Shows::Damage, &NOTHING] {
        assert_eq!(read([first, &all, &all]), (1, true));
    }
    assert_eq!(read([&old, &NOTHING, &all]), (1, true));
    assert_eq!(read([&old, &NOTHING, &NOTHING]), (0, false));
}

#[test]
fn one_node_cannot_claim_that_nothing_is_due_or_needed() {
    let scene = Scene::new();
    let tenant = scene.tenant(&["bob"]);
    let refusals = |second: Shows| {
        scene.show(&tenant, [showing(&tenant), second, NOTHING, NOTHING, NOTHING]);
        let (mut env, age) = (scene.command(Some(&tenant)), Millis::seconds(1));
        env.context.tenant = Some(tenant.document.id().into());
        [
            key::rotate::dry_run(&env, &Which::default()).err(),
            key::rotate::several(&env, Which::default(), None).err(),
            keyring::rotate::dry_run(&env, age, None).err(),
            keyring::rotate::older_than(&env, age, None).err(),
            root::replace::retire(&env, None, false).err(),
        ]
        .map(|error| error.is_some_and(|error| error.kind == ErrorKind::Disagree))
    };
    assert_eq!(refusals(NOTHING), [true; 5]);
    assert_eq!(refusals(showing(&tenant)), [false; 5]);
}

#[test]
fn a_node_cannot_offer_its_own_tenant_under_the_name_of_another() {
    let scene = Scene::new();
    let (real, own) = (scene.tenant(&["ann", "bob"]), scene.tenant(&["eve", "bob"]));
    let elsewhere = Shows::Error(Code::NotServedHere);
    scene.show(&own, [showing(&own), elsewhere.clone(), elsewhere.clone(), elsewhere.clone(), elsewhere]);
    let selected = |known| tenant_lookup::tenant_id(&scene.command(known), Some("acme")).map_err(|error| error.kind);
    let refusal = Shows::Error(Code::Refused);
    for (first, others) in
        [(Shows::Damage, showing(&real)), (refusal, NOTHING), (Shows::Damage, NOTHING), (NOTHING, NOTHING)]
    {
        scene.show(&real, [first, others.clone(), others.clone(), others.clone(), others]);
        assert_eq!(selected(None), Err(ErrorKind::Ambiguous));
        assert_eq!(selected(Some(&real)), Ok(real.document.id().into()));
    }
}

#[test]
fn a_removed_admin_with_two_nodes_cannot_show_a_false_root() {
    let scene = Scene::new();
    let (mut real, mut forged) = (scene.tenant(&["ann"]), scene.tenant(&["ann"]));
    let (root, false_root) = (scene.root(&mut real, "ann", &[2, 3, 4]), scene.root(&mut forged, "ann", &[0, 1]));
    let before = showing(&real);
    hand_over(&mut real);
    let shown_root = |near: &Shows, far: &Shows| {
        scene.show(&real, [near, near, far, far, far].map(Shows::clone));
        let quorum = CustodianQuorum::connect(&scene.command(Some(&real)), real.document.id().into());
        quorum.map(|quorum| quorum.overview().roots[0].root)
    };
    // The first nodes hide the removal. The root still counts after it, although only Ann signed it.
    assert_eq!(shown_root(&before, &showing(&real)), Some(root));
    assert_eq!(shown_root(&showing(&forged), &showing(&real)), Some(root));
    assert_eq!(shown_root(&showing(&forged), &NOTHING), None);
    // Commands then read the whole document.
    let doubt = scene.read(&real).1.expect_err("a false root");
    assert!(doubt.message.contains("custodians that its admins did not choose"), "{doubt:?}");
    fs::remove_file(scene.admins_file()).expect("removed");
    assert_eq!(shown_root(&showing(&forged), &NOTHING), Some(false_root), "a new context cannot know");
}

#[test]
fn nothing_is_sealed_in_a_history_without_the_known_admins() {
    let scene = Scene::new();
    let (mut real, mut forged) = (scene.tenant(&["ann"]), scene.tenant(&["ann"]));
    hand_over(&mut real);
    // Even a history that ends with the right admins can contain what Ann made after her removal.
    forged.keyring();
    hand_over(&mut forged);
    let read = |near: &Shows, far: &Shows| {
        scene.show(&real, [near, near, far, far, far].map(Shows::clone));
        scene.read(&real)
    };
    let (real, forged) = (showing(&real), showing(&forged));
    assert_eq!(read(&real, &real), (0, Ok(())));
    assert_eq!(read(&forged, &real).1, Ok(()), "the other nodes are asked");

    let path = scene.admins_file().display().to_string();
    let doubt = read(&forged, &NOTHING).1.expect_err("another history");
    assert!(doubt.kind == ErrorKind::FalseDocument && doubt.hints[0].contains("keymesh tenant confirm"), "{doubt:?}");
    // A restore from an older backup can look like the forged history.
    let env = scene.command(Some(&scene.tenant(&["ann"])));
    let confirm = |fingerprint: Option<&str>| {
        let fingerprint = fingerprint.map(|text| text.parse().expect("a fingerprint"));
        crate::tenant::confirm::confirm(&env, Some("acme"), fingerprint)?.apply(&env).map(|report| json!(report))
    };
    let shown = confirm(None).expect("a history");
    assert_eq!(shown["follows_memory"], false);
    assert!(confirm(shown["fingerprints"]["admins"].as_str()).is_err() && read(&forged, &NOTHING).1.is_err());
    confirm(shown["fingerprints"]["history"].as_str()).expect("the right fingerprint");
    assert_eq!(read(&forged, &NOTHING), (1, Ok(())));
    fs::write(&path, "{").expect("written");
    assert!(read(&real, &real).1.expect_err("a damaged file").message.contains(&path));
}

#[test]
fn a_context_that_cannot_be_written_works() {
    let scene = Scene::new();
    let tenant = scene.tenant(&["ann"]);
    scene.show(&tenant, [(); 5].map(|()| showing(&tenant)));
    let env = scene.command(Some(&tenant));
    // Permissions would not stop root.
    env.signer().expect("Bob's key");
    fs::remove_dir_all(scene.folder.path()).expect("removed");
    let held = tenant_document(&env, Some("acme"), NodeSelection::First).expect("a node shows it").held;
    assert_eq!(held.ensure_confirmed(&env), Ok(()));
}

#[test]
fn a_node_cannot_answer_in_the_name_of_another() {
    let node = identity(1);
    let (mesh, of_mesh) = fake::mesh(&[(&node, "aws/a")]);
    let of_another = answering(2, "aa", vec![]).status().expect("it answers").clone();
    let other = of_another.node;
    let started = FakeNode::start(&node, move |talk, call, body| match call {
        "GET /v1/status" => Reply::ok(&of_another),
        "GET /v1/node" => {
            Reply::ok(&NodeInfo { mesh, node: other, level: LEVEL, time: WallTime(0), version: String::new() })
        }
        _ if call.starts_with("GET /v1/audit/copies") => {
            Reply::ok(&json!({"node": other, "records": [], "broken": "at 1"}))
        }
        _ if call.starts_with("GET /v1/audit") => {
            Reply::ok(&json!({"node": other, "records": [], "head": 0, "chain": "", "verified": true}))
        }
        _ => talk.honest(call, body, &of_mesh),
    });
    let options = Options { timeout: Millis::seconds(60), ..Options::default() };
    let nodes = vec![ContextNode { name: "n1".into(), node: started.node, door: started.address }];
    let context = Context { mesh: Some(mesh), nodes, ..Context::default() };
    let env = Env::in_memory(System::shared(), context, options, Arc::new(key_of("ann")));
    let (_, status) = statuses(&env, &env.doors(), mesh).remove(0);
    assert_eq!(status.expect("it answers").node, started.node);
    assert_eq!(Vec::from_iter(node_levels(&env).into_keys()), [started.node]);
    let asked = AuditQuery { tenant: Some(TenantId::from_bytes([9; 32])), ..AuditQuery::default() };
    let logs = audit_log::gather(&env, &env.doors(), &asked).expect("it answers");
    assert_eq!(logs.nodes[0].node, started.node);
    assert_eq!(Vec::from_iter(logs.damaged.into_keys()), [started.node]);
}

#[test]
fn one_acknowledgement_confirms_no_change() {
    let scene = Scene::new();
    let tenant = scene.tenant(&["bob"]);
    let all = showing(&tenant);
    let create = |last: &Shows| {
        scene.show(&tenant, [&all, &NOTHING, &NOTHING, &NOTHING, last].map(Shows::clone));
        let mut env = scene.command(Some(&tenant));
        env.context.tenant = Some(tenant.document.id().into());
        let mut changes = crate::session::change_set::ChangeSet::on_tenant(&env).expect("a node shows it");
        changes.add(&env, &keymesh_documents::revoke("i-1")).expect("signed");
        let outcome = changes.raced().send(&env, NodeSelection::First).expect("sent").outcome("revoked");
        (outcome.is_confirmed(), outcome.sent.accepted_by)
    };
    assert_eq!(create(&NOTHING), (false, vec!["n0".to_owned()]));
    assert_eq!(create(&all), (true, vec!["n0".to_owned(), "n4".to_owned()]));
}

#[test]
fn a_command_waits_only_once_for_a_node_that_accepts_requests_and_hangs() {
    let (mesh, statements) = fake::mesh(&[]);
    let is_hung = Arc::new(AtomicBool::new(true));
    let hangs = is_hung.clone();
    let node = FakeNode::start(&key_of("1"), move |talk, call, body| match hangs.load(Ordering::Relaxed) {
        true => Reply::Silence(Duration::from_secs(120)),
        false => talk.honest(call, body, &statements),
    });
    let env = Env::in_memory(System::shared(), Context::default(), Options::default(), Arc::new(key_of("bob")));
    let door = Door { address: node.address, node: Some(node.node), name: "n1".into() };
    let ask = || open(&env, &door, mesh)?.get_text("/v1/membership");
    assert!([ask(), ask()].iter().all(|answer| matches!(answer, Err(ClientError::Timeout { .. }))));
    assert_eq!(node.calls().len(), 1);

    is_hung.store(false, Ordering::Relaxed);
    let has_returned = |_| {
        env.platform.sleep(Duration::from_millis(100));
        ask().is_ok()
    };
    assert!((0..600).any(has_returned), "a probe finds it");
}

#[test]
fn a_signature_under_a_removal_names_the_count_of_additions() {
    let mut tenant = TestDocument::tenant(2);
    tenant.sign("ann", &Body::AdoptLevel(LEVEL));
    tenant.make_block();
    let addition = tenant.sign("ann", &Body::AddAdmin(person("dan")));
    tenant.sign("bob", &Body::Endorse(addition));
    tenant.make_block();
    let mut held = FetchedDocument::unread(tenant.document);
    let removal = held.sign(&key_of("ann"), WallTime(9), &Body::RemoveAdmin(person("cem").principal)).expect("valid");
    let endorsement = held.sign(&key_of("bob"), WallTime(9), &Body::Endorse(removal.id())).expect("valid");
    for signature in [removal, endorsement] {
        let count = count_named_by(&signature).and_then(|id| held.find(&id)).expect("a count");
        assert_eq!((count.author(), count.body()), (signature.author(), Some(&Body::CountAdditions(1))));
    }
}

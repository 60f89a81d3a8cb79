//! Tests that dishonest nodes give a gateway neither a false root nor a false capsule, and do not keep it busy.

mod slow;
mod versions;
mod writes;

use std::collections::BTreeSet;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Instant;

use keymesh_access::node_pool::Times;
use keymesh_client::client::{Client, Trust};
use keymesh_client::names::Candidate;
use keymesh_client::system::randomness;
use keymesh_custody::{Committee, Dkg, DkgMessage, MemberIndex, Output, Ristretto};
use keymesh_wire::api::QuorumReleased;
use keymesh_wire::body::{
    Body, CommitteeSpec, CustodyClass, NodeCard, Person, Placement, Role, RootSpec, Scope, TenantGenesis,
};
use keymesh_wire::entries::{CommitteeEntry, CustodyProof, KeyEntry, KeyQuery, Page};
use keymesh_wire::error::Code;
use keymesh_wire::gateway::GatewayTask;
use keymesh_wire::ids::{BlobHash, NamespaceId, Nonce, RootId, StatementId};
use keymesh_wire::statement::CheckedStatement;
use serde_json::{Value, json};

use self::fake::{FakeNode, Reply, identity};
use super::requests::WantedVersion;
use super::*;

#[allow(dead_code)] // Other crates use the rest.
#[path = "../../../../mesh/client/src/fake.rs"]
mod fake;

const KEYRING: KeyringId = KeyringId::from_bytes([0; 32]);
const KEY: KeyId = KeyId::from_bytes([3; 32]);
const VERSION: VersionId = VersionId::from_bytes([4; 16]);
const CAPSULE: &[u8] = b"the capsule that the custodians list";
/// Long enough for a busy machine.
const WITHIN: Duration = Duration::from_secs(60);

const ANN: u8 = 101;
const BOB: u8 = 102;

fn person(number: u8) -> Person {
    Person { principal: identity(number).principal(), name: format!("admin-{number}") }
}

/// Generates the public key of a root that opens with `threshold` of `members`.
fn public_key(members: u8, threshold: u8) -> Vec<u8> {
    let committee = Committee::new((1..=members).map(|byte| [byte; 32]).collect(), threshold).expect("a committee");
    let members: Vec<MemberIndex> = committee.threshold().indexes().collect();
    let (mut runs, mut outputs) = (Vec::new(), Vec::new());
    for me in &members {
        let (run, first) = Dkg::<Ristretto>::start(committee.clone(), *me, b"test", &mut randomness()).expect("a run");
        runs.push(run);
        outputs.extend(first.into_iter().map(|output| (*me, output)));
    }
    loop {
        let (from, output) = outputs.remove(0);
        let messages = match output {
            Output::ToAll(broadcast) => {
                let others = members.iter().filter(|to| **to != from);
                others.map(|to| (*to, DkgMessage::Broadcast(broadcast.clone()))).collect()
            }
            Output::ToOne { to, sub_share } => vec![(to, DkgMessage::SubShare(sub_share))],
            Output::Done(outcome) => return outcome.public.to_bytes(),
            Output::Aborted(abort) => panic!("{abort}"),
        };
        for (to, message) in messages {
            let next = runs[usize::from(to.get()) - 1].handle(from, message).expect("accepted");
            outputs.extend(next.into_iter().map(|output| (to, output)));
        }
    }
}

/// What a node shows of the tenant.
#[derive(Clone)]
struct History {
    statements: Vec<CheckedStatement>,
    admin: u8,
    root: Option<(RootId, CommitteeSpec, Vec<u8>)>,
    /// The root that `root` has replaced.
    former: Option<(RootId, CommitteeSpec, Vec<u8>)>,
    capsule: &'static [u8],
}

impl History {
    /// Begins a tenant whose only admin is Ann.
    fn begin(mesh: MeshId) -> Self {
        let (node, zone, provider) = (identity(1).principal(), "aws/a".into(), "aws".into());
        let nodes = vec![Placement { node, sealing: [1; 32], zone, provider, lessee: true, own: false }];
        let (name, admins, salt) = ("acme".into(), vec![person(ANN)], Nonce::from_bytes([0; 16]));
        let genesis = Body::TenantGenesis(TenantGenesis { mesh, name, admins, endorsements: 1, nodes, salt });
        let genesis = CheckedStatement::sign(&genesis, None, Vec::new(), WallTime(0), &identity(ANN)).expect("valid");
        Self { statements: vec![genesis], admin: ANN, root: None, former: None, capsule: CAPSULE }
    }

    fn tenant(&self) -> TenantId {
        self.statements[0].id().into()
    }

    fn sign(&mut self, author: u8, body: &Body) -> StatementId {
        let parents = self.statements.last().map(CheckedStatement::id).into_iter().collect();
        let signed = CheckedStatement::sign(body, Some(self.tenant().into()), parents, WallTime(0), &identity(author));
        self.statements.push(signed.expect("valid"));
        self.statements[self.statements.len() - 1].id()
    }

    /// Lets the admin create a root on these nodes, for the keyring.
    fn with_root(self, nodes: &[u8]) -> Self {
        self.with_committee(nodes, 2, 0)
    }

    fn with_committee(mut self, nodes: &[u8], threshold: u8, faults: u8) -> Self {
        let members: BTreeSet<_> = nodes.iter().map(|number| identity(*number).principal()).collect();
        let spec = CommitteeSpec { members: members.into_iter().collect(), threshold, faults };
        let root = self.sign(self.admin, &Body::ProposeRoot(RootSpec::from(vec![spec.clone()])));
        Self { root: Some((root.into(), spec, public_key(nodes.len() as u8, threshold))), ..self }
    }

    /// Lets Bob take Ann's place.
    fn with_bob(mut self) -> Self {
        self.sign(ANN, &Body::AddAdmin(person(BOB)));
        let removal = self.sign(BOB, &Body::RemoveAdmin(person(ANN).principal));
        self.sign(ANN, &Body::Endorse(removal));
        Self { admin: BOB, ..self }
    }

    fn root(&self) -> RootId {
        self.root.as_ref().expect("a root").0
    }

    fn reply(&self, mesh: MeshId, call: &str) -> Reply {
        let (root, spec, public) = self.root.clone().expect("a root");
        match call.rsplit('/').next() {
            Some("custody") => {
                let statements = self.statements.iter().map(|statement| statement.bytes().to_vec()).collect();
                Reply::ok(&CustodyProof { statements })
            }
            Some("frame") => {
                let entry = |(id, spec, public)| {
                    let (committee, by) = (CommitteeEntry { spec, epoch: 1, public }, (id != root).then_some(root));
                    json!({ "root": id, "live": true, "committees": [committee], "replaced_by": by })
                };
                let roots: Vec<Value> =
                    self.former.clone().into_iter().chain([(root, spec, public)]).map(entry).collect();
                let none: [Value; 0] = [];
                Reply::ok(&json!({
                    "tenant": self.tenant(), "mesh": mesh, "name": "acme", "endorsements": 1,
                    "admins": [{ "person": person(self.admin), "suspended": false }],
                    "roots": roots,
                    "keyrings": [{
                        "keyring": KEYRING, "namespace": NamespaceId::from_bytes([1; 32]), "names": ["app"], "root": root,
                        "class": CustodyClass::Quorum, "creator": person(ANN).principal, "generations": none,
                    }],
                    "grants": [{ "principal": identity(50).principal(), "role": Role::KeyMaker, "scope": Scope::Tenant, "name": "gw" }],
                    "nodes": none, "namespaces": none, "policies": none, "evidence": none, "pending": none,
                }))
            }
            Some("gateway") => Reply::ok(&QuorumReleased {
                key: KEY,
                version: VERSION,
                keyring: KEYRING,
                root,
                capsule: self.capsule.to_vec(),
                committees: vec![public],
                hardware: Vec::new(),
                envelope: None,
                partials: Vec::new(),
            }),
            _ => Reply::error(Code::NotFound),
        }
    }
}

/// Five nodes, of which the last two are nearest to the gateway.
struct Scene {
    mesh: MeshId,
    nodes: Vec<FakeNode>,
    /// The history of the first three nodes and that of the others; `None` if they do not answer.
    shown: Arc<Mutex<[Option<History>; 2]>>,
    /// A history with a root on the first three nodes.
    real: History,
}

impl Scene {
    fn new() -> Self {
        Self::with_replies(|_, _, _| None)
    }

    /// Starts nodes that send what `reply` returns for their number, the call and its body, if it returns something.
    fn with_replies(reply: impl Fn(u8, &str, &[u8]) -> Option<Reply> + Clone + Send + Sync + 'static) -> Self {
        let (mesh, mut statements) = fake::mesh(&[]);
        let (membership, shown) = (Arc::new(OnceLock::<Vec<Vec<u8>>>::new()), Arc::new(Mutex::new([None, None])));
        let mut nodes = Vec::new();
        for number in 1..=5 {
            let (membership, shown, key, is_near) = (membership.clone(), shown.clone(), identity(number), number > 3);
            let reply = reply.clone();
            let node = FakeNode::start(&key, move |talk, call, body| {
                if let Some(reply) = reply(number, call, body) {
                    return reply;
                }
                if !call.contains("/documents/") && !call.ends_with("/gateway") {
                    return talk.honest(call, body, membership.get().expect("set before any request"));
                }
                let history: Option<History> = shown.lock().expect("a lock")[usize::from(is_near)].clone();
                history.map_or_else(|| Reply::error(Code::Unavailable), |history| history.reply(mesh, call))
            });
            let card = Body::AdmitNode(NodeCard {
                node: node.node,
                sealing: *key.sealing().public().as_bytes(),
                name: format!("n{number}"),
                zone: if is_near { "aws/near" } else { "aws/far" }.into(),
                provider: "aws".into(),
                mesh: vec![node.address.to_string()],
                door: vec![node.address.to_string()],
            });
            let admission =
                CheckedStatement::sign(&card, Some(mesh.into()), vec![mesh.into()], WallTime(0), &identity(200));
            statements.push(admission.expect("valid").bytes().to_vec());
            nodes.push(node);
        }
        membership.set(statements).expect("set once");
        Self { mesh, nodes, shown, real: History::begin(mesh).with_root(&[1, 2, 3]) }
    }

    fn show(&self, far: Option<&History>, near: Option<&History>) {
        *self.shown.lock().expect("a lock") = [far.cloned(), near.cloned()];
    }

    fn start_gateway(&self, state: &Path) -> MeshService {
        let (mesh, tenant, identity) = (self.mesh, self.real.tenant(), Arc::new(identity(50)));
        let pool = NodePool {
            candidates: vec![Candidate { address: self.nodes[0].address, zone: None }],
            trust: Trust::Mesh(mesh),
            zone: Some("aws/near".into()),
            times: Times { total: WITHIN, ..Times::default() },
            memory: None,
            is_open: false,
        };
        MeshService::new(MeshSettings { mesh, tenant, identity, pool, root: None, state }).expect("a service")
    }

    /// Returns the root to which a gateway seals after its start.
    async fn root_after_start(&self, state: &Path) -> Result<RootId, ServiceError> {
        Ok(self.start_gateway(state).custodians.keyring(&KEYRING).await?.root.id)
    }
}

#[tokio::test]
async fn a_removed_admin_with_two_nodes_cannot_show_a_false_root() {
    let (scene, state) = (Scene::new(), tempfile::tempdir().expect("a folder"));
    let (real, forged) = (scene.real.clone().with_bob(), History::begin(scene.mesh).with_root(&[4, 5]));
    // The nearest nodes hide the removal. The root still counts after it, although only Ann signed it.
    scene.show(Some(&real), Some(&scene.real));
    assert_eq!(scene.root_after_start(state.path()).await, Ok(real.root()));
    scene.show(Some(&real), Some(&forged));
    assert_eq!(scene.root_after_start(state.path()).await, Ok(real.root()));

    scene.show(None, Some(&forged));
    let (refused, file) = (scene.root_after_start(state.path()).await, admins_file(state.path()));
    let way_out = "keymesh-gateway confirm";
    assert!(matches!(&refused, Err(ServiceError::Unavailable(reason)) if reason.contains(way_out)), "{refused:?}");
    // A new gateway cannot know.
    std::fs::remove_file(file.path()).expect("removed");
    assert_eq!(scene.root_after_start(state.path()).await, Ok(forged.root()));
}

#[tokio::test]
async fn old_copies_of_custodians_open_keys_but_get_no_new_ones() {
    let (scene, state) = (Scene::new(), tempfile::tempdir().expect("a folder"));
    let old = History::begin(scene.mesh).with_root(&[4, 5]);
    let new = History { former: old.root.clone(), ..old.clone().with_root(&[1, 2, 3]) };
    let used = async |far, near| {
        scene.show(far, Some(near));
        let keyring = scene.start_gateway(state.path()).custodians.keyring(&KEYRING).await.ok()?;
        Some((keyring.root.id, keyring.root.ensure_present().is_ok()))
    };
    assert_eq!(used(Some(&old), &old).await, Some((old.root(), true)));
    assert_eq!(used(Some(&new), &new).await, Some((new.root(), true)));
    assert_eq!(used(Some(&new), &old).await, Some((new.root(), true)), "other nodes are asked");
    assert_eq!(used(None, &old).await, Some((old.root(), false)));
    let with_other_key = History::begin(scene.mesh).with_root(&[4, 5]);
    assert_eq!(used(None, &with_other_key).await, None);
}

#[tokio::test]
async fn a_gateway_follows_later_admins_even_if_it_cannot_write() {
    let (scene, state) = (Scene::new(), tempfile::tempdir().expect("a folder"));
    let later = scene.real.clone().with_bob().with_root(&[1, 2]);
    for history in [&scene.real, &later] {
        scene.show(Some(history), Some(history));
        assert_eq!(scene.root_after_start(state.path()).await, Ok(history.root()));
    }
    let gateway = scene.start_gateway(state.path());
    let forgetful = AdminsPin::open(later.tenant(), &state.path().join("missing")).expect("no file");
    let forgetful = Custodians::new(gateway.objects.connections.clone(), later.tenant(), None, forgetful);
    assert_eq!(forgetful.keyring(&KEYRING).await.map(|keyring| keyring.root.id), Ok(later.root()));
}

#[tokio::test]
async fn only_the_capsule_that_the_custodians_list_is_opened() {
    let (scene, state) = (Scene::new(), tempfile::tempdir().expect("a folder"));
    scene.show(Some(&scene.real), Some(&scene.real));
    let gateway = scene.start_gateway(state.path());
    let root = gateway.custodians.root(&scene.real.root()).await.expect("the root");
    let wanted =
        WantedVersion { keyring: KEYRING, key: KEY, version: VERSION, root, capsule: Some(BlobHash::of(CAPSULE)) };
    let client = Arc::new(crate::memory::client("web", ClientProtocol::Vault));
    let caller = Caller { client, session: None, origin: None, shares_from: None };
    let opened = async || {
        let task = GatewayTask::Open(ClientOperation::KNOWN[0]);
        let capsule = |reply: &keymesh_opening::Reply| Ok(reply.capsule.clone());
        gateway.objects.requests.ask(&caller, &wanted, task, WITHIN, capsule).await.ok()
    };
    assert_eq!(opened().await.as_deref(), Some(CAPSULE));
    let invented = History { capsule: b"a capsule of the node's own", ..scene.real.clone() };
    scene.show(Some(&invented), Some(&invented));
    assert_eq!(opened().await, None);
}

#[test]
fn a_list_that_does_not_end_is_given_up() {
    // Returns the number of pages that the gateway read, unless it read all 50.
    let pages = |step: u8, within: Duration| {
        let (sent, (mesh, statements)) = (AtomicU8::new(0), fake::mesh(&[(&identity(1), "aws/a")]));
        let node = FakeNode::start(&identity(1), move |talk, call, body| {
            if !call.contains("/keys") {
                return talk.honest(call, body, &statements);
            }
            let number = sent.fetch_add(1, Ordering::Relaxed) + 1;
            let next = (number < 50).then(|| KeyId::from_bytes([number * step; 32]));
            Reply::ok(&Page::<KeyEntry, KeyId> { entries: Vec::new(), next })
        });
        let client = Client::connect(node.address, &Trust::Mesh(mesh), WITHIN).expect("a connection");
        let mut session = client.open_session(&identity(50), fake::tenant()).expect("a session");
        let read = objects::read_pages(&mut session, "/v1/keys", &KeyQuery::default(), Instant::now() + within);
        read.is_err().then(|| node.calls().iter().filter(|call| call.contains("/keys")).count())
    };
    assert_eq!(pages(1, WITHIN), None, "a long list");
    assert_eq!(pages(0, WITHIN), Some(2), "a cursor that does not rise");
    assert_eq!(pages(1, Duration::ZERO), Some(1), "a cursor that rises until the time is over");
}

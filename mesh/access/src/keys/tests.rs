//! Tests that no single node can make an agent use a leased key of its choice.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use keymesh_client::client::Trust;
use keymesh_client::names::Candidate;
use keymesh_client::pins::{self, Pins};
use keymesh_wire::api::Membership;
use keymesh_wire::error::WireError;
use keymesh_wire::ids::{KeyId, MeshId};
use keymesh_wire::reason::Reason;
use keymesh_wire::request::Receipt;
use keymesh_wire::time::WallTime;
use tempfile::TempDir;

use super::*;
use crate::address_cache::AddressCache;
use crate::fake::{self, FakeNode, Reply, identity, tenant};
use crate::node_pool::{NodePool, Times};

const KEY: KeyId = KeyId::from_bytes([3; 32]);

/// The behaviour of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Does {
    /// Releases a key of this byte, under a version of that byte.
    Release(u8, u8),
    Fail(Code),
}

const REAL: Does = Does::Release(7, 5);
const FALSE: Does = Does::Release(66, 5);
const DOWN: Does = Does::Fail(Code::Unavailable);
const NO_LESSEE: Does = Does::Fail(Code::NotServedHere);
const REFUSE: Does = Does::Fail(Code::Refused);

/// Nodes without routes of later versions, and an agent that is nearest to the first one.
struct Scene {
    mesh: MeshId,
    nodes: Vec<FakeNode>,
    behaviour: Arc<Mutex<Vec<Does>>>,
    folder: TempDir,
    pins: Option<Pins>,
}

impl Scene {
    fn new(zones: &[&str]) -> Self {
        let identities: Vec<Identity> = (1..).take(zones.len()).map(identity).collect();
        let (mesh, statements) = fake::mesh(&identities.iter().zip(zones.iter().copied()).collect::<Vec<_>>());
        let behaviour = Arc::new(Mutex::new(Vec::new()));
        let start = |(place, node): (usize, &Identity)| {
            let (statements, behaviour) = (statements.clone(), behaviour.clone());
            FakeNode::start(node, move |talk, call, body| {
                let does = behaviour.lock().expect("a lock")[place];
                match (call, does) {
                    ("POST /v1/quorum-release" | "POST /v1/release", Does::Fail(code)) => Reply::error(code),
                    ("POST /v1/quorum-release", Does::Release(..)) => Reply::error(Code::Refused),
                    ("POST /v1/release", Does::Release(key, version)) => {
                        talk.release_version(body, version, |_| [key; 32])
                    }
                    _ => talk.honest(call, body, &statements),
                }
            })
        };
        let nodes = identities.iter().enumerate().map(start).collect();
        Self { mesh, nodes, behaviour, folder: tempfile::tempdir().expect("a folder"), pins: None }
    }

    fn pin(&mut self, lessees: &[usize], leased_keys: &[KeyId], quorum_keys: &[KeyId]) {
        self.pins = Some(Pins {
            keymesh_pins: pins::VERSION,
            tenant: tenant(),
            written: WallTime(1),
            roots: Vec::new(),
            lessees: lessees.iter().map(|place| self.nodes[*place].node).collect(),
            leased_keys: leased_keys.iter().copied().collect(),
            quorum_keys: quorum_keys.iter().copied().collect(),
        });
    }

    fn ask<P: Purpose>(
        &self,
        behaviour: &[Does],
        class: Option<Class>,
        purpose: P,
    ) -> Result<CheckedKey<P::Mark>, NodePoolError> {
        *self.behaviour.lock().expect("a lock") = behaviour.to_vec();
        let candidates = self.nodes.iter().map(|node| Candidate { address: node.address, zone: None }).collect();
        // On a busy machine, the order must not depend on which node is slow. A request without a result takes all its time.
        let may_wait = behaviour.contains(&DOWN) || (behaviour.contains(&FALSE) && behaviour.contains(&NO_LESSEE));
        let (long, total) = (Duration::from_secs(60), Duration::from_secs(if may_wait { 3 } else { 60 }));
        let times = Times { hedge: long, grace: long, total, ..Times::default() };
        let (mesh, zone) = (self.mesh, Some("aws/near".to_owned()));
        let pool = NodePool { candidates, trust: Trust::Mesh(mesh), zone, times, memory: None, is_open: false };
        let wanted =
            KeyRequest { mesh, tenant: tenant(), key: KEY, version: None, root: None, receipt: Receipt::default() };
        let known = Known::read(&self.folder.path().join("agent.key"), tenant(), self.pins.clone());
        Agent::new(pool, Arc::new(identity(50))).key(&wanted, class, purpose, &known)
    }

    /// Returns the first byte of the leased key that the agent accepts, if any.
    fn accepted(&self, behaviour: &[Does], purpose: impl Purpose) -> Option<u8> {
        self.ask(behaviour, Some(Class::Leased), purpose).ok().map(|checked| checked.key().expose_secret()[0])
    }

    fn releases(&self) -> Vec<usize> {
        self.nodes.iter().map(|node| node.bodies("POST /v1/release").len()).collect()
    }
}

#[test]
fn the_nearest_node_cannot_choose_the_key_of_a_new_slot_and_is_reported() {
    let scene = Scene::new(&["aws/near", "gcp/a", "azure/a"]);
    let got = scene.ask(&[FALSE, REAL, REAL], None, NewSlot).expect("a key");
    assert_eq!(got.key().expose_secret(), [7; 32]);
    let liar = scene.nodes[0].address.to_string();
    assert!(matches!(got.warnings(), [only] if only.starts_with(&liar) && only.contains("FALSE")), "{got:?}");
}

#[test]
fn errors_of_other_nodes_do_not_make_one_node_enough() {
    let scene = Scene::new(&["aws/near", "gcp/a", "azure/a"]);
    for others in [[DOWN, DOWN], [REAL, DOWN], [NO_LESSEE, DOWN], [REFUSE, NO_LESSEE], [REAL, NO_LESSEE]] {
        assert_eq!(scene.accepted(&[FALSE, others[0], others[1]], Reading), None, "{others:?}");
    }
}

#[test]
fn the_second_node_is_one_of_another_provider() {
    let scene = Scene::new(&["aws/near", "aws/b", "gcp/a"]);
    assert_eq!(scene.accepted(&[REAL, REAL, REAL], NewSlot), Some(7));
    assert_eq!(scene.releases(), [1, 0, 1]);
    assert_eq!(scene.accepted(&[FALSE, FALSE, REAL], NewSlot), None);
    assert_eq!(scene.accepted(&[FALSE, FALSE, REFUSE], NewSlot), None);
    assert_eq!(scene.accepted(&[REAL, REAL, DOWN], NewSlot), Some(7), "one side of a partition");
}

#[test]
fn the_only_lessee_is_enough_if_all_others_or_the_pins_say_so() {
    let mut scene = Scene::new(&["aws/near", "gcp/a", "azure/a"]);
    assert_eq!(scene.accepted(&[REAL, NO_LESSEE, NO_LESSEE], NewSlot), Some(7));
    scene.pin(&[0], &[], &[]);
    assert_eq!(scene.accepted(&[REAL, DOWN, DOWN], NewSlot), Some(7));
    assert_eq!(scene.accepted(&[DOWN, FALSE, NO_LESSEE], NewSlot), None);
}

#[test]
fn other_members_cannot_confirm_a_key_while_a_pinned_lessee_could() {
    let mut scene = Scene::new(&["aws/near", "gcp/a", "azure/a"]);
    scene.pin(&[2], &[], &[]);
    let error = scene.ask(&[FALSE, FALSE, DOWN], Some(Class::Leased), NewSlot).expect_err("no key");
    assert!(matches!(error, NodePoolError::Unconfirmed { .. }) && error.to_string().contains("no pinned"), "{error}");
    assert!(scene.ask(&[FALSE, FALSE, REFUSE], None, Reading).is_err(), "it may be a quorum key");
    assert_eq!(scene.accepted(&[REAL, NO_LESSEE, REAL], NewSlot), Some(7), "with a later lessee");
    assert_eq!(scene.accepted(&[REAL, REAL, NO_LESSEE], NewSlot), Some(7), "it is no lessee any more");
    scene.pins.as_mut().expect("pins").lessees = [identity(9).principal()].into();
    assert_eq!(scene.accepted(&[REAL, REAL, DOWN], NewSlot), Some(7), "it has left the mesh");
}

#[test]
fn a_removed_node_cannot_choose_a_key_for_an_agent_that_remembers_no_members() {
    let nodes = [1, 2, 3].map(identity);
    let (mesh, statements) = fake::mesh(&[(&nodes[0], "aws/a"), (&nodes[1], "aws/a"), (&nodes[2], "aws/a")]);
    let rosters = [fake::roster(mesh, 4, &[1, 2, 3], &[1, 2, 3]), fake::roster(mesh, 6, &[2, 3], &[2, 3])];
    let shown = Membership { statements: statements.clone(), rosters: rosters[..1].to_vec(), ..Membership::default() };
    let removed = FakeNode::start(&nodes[0], move |talk, call, body| match call {
        "POST /v1/release" => talk.release_version(body, 5, |_| [66; 32]),
        _ if call.starts_with("GET /v1/membership") => Reply::ok(&shown),
        _ => talk.honest(call, body, &[]),
    });
    let members = [1, 2].map(|place| FakeNode::with_rosters(&nodes[place], &statements, &rosters));
    let ask = |addresses: &[SocketAddr], seconds: u64| {
        let times = Times { total: Duration::from_secs(seconds), ..Times::default() };
        let folder = tempfile::tempdir().expect("a folder");
        let memory = Some(AddressCache::beside(&folder.path().join("agent.key"), mesh));
        let pool = NodePool { times, memory, is_open: false, ..NodePool::new(mesh, addresses.iter().copied()) };
        let wanted =
            KeyRequest { mesh, tenant: tenant(), key: KEY, version: None, root: None, receipt: Receipt::default() };
        Agent::new(pool, Arc::new(identity(50))).key(&wanted, Some(Class::Leased), NewSlot, &Known::default())
    };
    // Its old list of members passes, but no other node answers.
    let alone = ask(&[removed.address, fake::closed_address()], 3);
    assert!(matches!(alone, Err(NodePoolError::Unconfirmed { .. })), "{alone:?}");
    let got = ask(&[removed.address, members[0].address, members[1].address], 60).expect("a key");
    assert_eq!(got.key().expose_secret(), [7; 32]);
}

#[test]
fn a_lessee_cannot_answer_for_a_quorum_key() {
    let mut scene = Scene::new(&["aws/near", "gcp/a"]);
    scene.pin(&[0], &[], &[]);
    assert!(scene.ask(&[FALSE, REFUSE], None, Reading).is_err());
    scene.pin(&[0], &[], &[KEY]);
    assert!(scene.ask(&[FALSE, NO_LESSEE], None, Reading).is_err());
}

#[test]
fn after_an_agreement_one_lessee_is_enough_to_read_but_cannot_change_the_key() {
    let scene = Scene::new(&["aws/near", "gcp/a", "azure/a"]);
    assert_eq!(scene.accepted(&[REAL, REAL, NO_LESSEE], Reading), Some(7));
    let before: usize = scene.releases().iter().sum();
    assert_eq!(scene.ask(&[REAL; 3], None, Reading).expect("a key").basis(), &Basis::Memory);
    assert_eq!(scene.releases().iter().sum::<usize>(), before + 1);
    assert_eq!(scene.accepted(&[FALSE, DOWN, DOWN], Reading), None);

    let rotated = Does::Release(8, 6);
    let alone = scene.ask(&[rotated, DOWN, DOWN], None, Reading).expect("a key");
    assert_eq!(alone.basis(), &Basis::OneLessee);
    assert!(alone.warnings().iter().any(|warning| warning.contains("no second node")), "{alone:?}");
    assert_eq!(scene.accepted(&[DOWN, DOWN, rotated], Reading), None, "it is not known as a lessee");
    assert_eq!(scene.accepted(&[REAL, DOWN, DOWN], NewSlot), None);
}

#[test]
fn a_volume_needs_one_node_and_another_after_a_wrong_key() {
    let scene = Scene::new(&["aws/near", "gcp/a", "azure/a"]);
    let purpose = Opening(|key: &DataKey| key.expose_secret() == [7; 32]);
    assert_eq!(scene.accepted(&[REAL; 3], purpose), Some(7));
    assert_eq!(scene.releases(), [1, 0, 0]);
    let got = scene.ask(&[FALSE, REAL, NO_LESSEE], Some(Class::Leased), purpose).expect("a key");
    assert_eq!(got.address(), scene.nodes[1].address);
    assert!(got.warnings().iter().any(|warning| warning.contains("FALSE")), "{got:?}");
}

/// Queries two nodes for at most `total`. The first refuses the quorum release of a key, but releases it as a
/// leased key.
fn find_class(second: Code, total: Duration) -> (Result<ReleasedKey, NodePoolError>, usize) {
    let (mesh, statements) = fake::mesh(&[(&identity(1), "aws/a"), (&identity(2), "aws/a")]);
    let nodes = [(1, Code::Refused), (2, second)].map(|(number, code)| {
        let statements = statements.clone();
        FakeNode::start(&identity(number), move |talk, call, body| match call {
            "POST /v1/quorum-release" => Reply::error(code),
            _ => talk.honest(call, body, &statements),
        })
    });
    let candidates = nodes.iter().map(|node| Candidate { address: node.address, zone: None }).collect();
    // On a busy machine, the second node must not get a request because the first one is slow.
    let times = Times { total, hedge: Duration::from_secs(60), ..Times::default() };
    let pool = NodePool { candidates, trust: Trust::Mesh(mesh), zone: None, times, memory: None, is_open: false };
    let (tenant, key) = (tenant(), KeyId::from_bytes([3; 32]));
    let wanted = KeyRequest { mesh, tenant, key, version: None, root: None, receipt: Receipt::default() };
    let got = find(pool, &wanted);
    (got, nodes.iter().map(|node| node.bodies("POST /v1/release").len()).sum())
}

#[test]
fn tries_a_leased_release_only_after_two_nodes_refused_the_quorum_release() {
    let (got, releases) = find_class(Code::Refused, Duration::from_secs(60));
    assert_eq!((got.expect("a key").class(), releases), (Class::Leased, 2));
    let (got, releases) = find_class(Code::QuorumUnavailable, Duration::from_secs(2));
    assert_eq!((got.is_err(), releases), (true, 0));
}

#[test]
fn after_its_approval_an_agent_finds_the_class_of_the_key() {
    let nodes: Vec<_> = [1, 2, 3].map(|number| (identity(number), format!("aws/{number}"))).into();
    let cards: Vec<(&Identity, &str)> = nodes.iter().map(|(node, zone)| (node, zone.as_str())).collect();
    let (mesh, statements) = fake::mesh(&cards);
    // The third node learns of the approval later than the others.
    let fakes = [1, 1, 2].into_iter().zip(&nodes).map(|(rounds, (node, _))| {
        let (asked, statements) = (AtomicUsize::new(0), statements.clone());
        FakeNode::start(node, move |talk, call, body| match call {
            "POST /v1/quorum-release" if asked.fetch_add(1, Ordering::Relaxed) < rounds => {
                let error = WireError::because(Code::Unavailable, Reason::AwaitsApproval);
                Reply::Json(error.code.status(), serde_json::to_vec(&error).expect("JSON"))
            }
            "POST /v1/quorum-release" => Reply::error(Code::Refused),
            _ => talk.honest(call, body, &statements),
        })
    });
    let fakes: Vec<FakeNode> = fakes.collect();
    let candidates = fakes.iter().map(|node| Candidate { address: node.address, zone: None }).collect();
    let times = Times { hedge: Duration::from_secs(60), total: Duration::from_secs(120), ..Times::default() };
    let pool = NodePool { candidates, trust: Trust::Mesh(mesh), zone: None, times, memory: None, is_open: false };
    let (tenant, key) = (tenant(), KeyId::from_bytes([3; 32]));
    let wanted = KeyRequest { mesh, tenant, key, version: None, root: None, receipt: Receipt::default() };
    let got = find(pool, &wanted).expect("a key");
    assert_eq!(got.class(), Class::Leased);
}

#[test]
fn a_fallback_may_be_silent_but_its_invalid_answer_is_reported() {
    let address = SocketAddr::from(([127, 0, 0, 1], 7401));
    let failures = [
        ClientError::Connect { address, source: std::io::ErrorKind::ConnectionRefused.into() },
        ClientError::Timeout { address, doing: "connecting", within: Duration::from_secs(1) },
        ClientError::Sealed { address },
        ClientError::Malformed { address, what: "no key".to_owned() },
    ];
    let all = failures.each_ref().map(ToString::to_string);
    assert_eq!(warnings_about(&failures, &[]), all);
    assert_eq!(warnings_about(&failures, &[address]), all[2..]);
}

/// Gets a key of an unknown class for a new key slot.
fn find(pool: NodePool, wanted: &KeyRequest) -> Result<ReleasedKey, NodePoolError> {
    let agent = Agent::new(pool, Arc::new(identity(5)));
    let request = CheckedRequest { agent: &agent, wanted, check: Check::NewSlot, known: &Known::default() };
    request.find(Class::Quorum).map(|(got, _)| got)
}

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use keymesh_wire::api::{Membership, Release};
use keymesh_wire::ids::{KeyId, RequestId};
use keymesh_wire::request::Receipt;

use super::*;
use crate::fake::{self, FakeNode, Reply, identity, tenant};

/// Far longer than anything here takes.
const LONG: Duration = Duration::from_secs(60);
/// Longer than a correct answer takes, and shorter than every timeout that a mistake would cause.
const SOON: Duration = Duration::from_secs(20);

/// Returns times that have no effect on a busy machine either. Tests shorten those that they are about.
fn patient() -> Times {
    Times { connect: LONG, request: LONG, hedge: LONG, grace: LONG, total: LONG * 2 }
}

fn at(node: &FakeNode) -> Candidate {
    Candidate { address: node.address, zone: None }
}

fn nobody() -> Candidate {
    Candidate { address: fake::closed_address(), zone: None }
}

fn pool(mesh: MeshId, candidates: Vec<Candidate>) -> NodePool {
    NodePool { candidates, trust: Trust::Mesh(mesh), zone: None, times: patient(), memory: None, is_open: true }
}

/// Creates a mesh with two members, in zones a and b.
fn two() -> (MeshId, Vec<Vec<u8>>) {
    fake::mesh(&[(&identity(1), "aws/a"), (&identity(2), "aws/b")])
}

fn release(pool: &NodePool) -> Result<Answered<()>, NodePoolError> {
    let request = Release {
        tenant: tenant(),
        key: KeyId::from_bytes([3; 32]),
        version: None,
        request: RequestId::from_bytes([8; 16]),
        receipt: Receipt::default(),
        trace: None,
    };
    pool.ask(move |client| client.open_session(&identity(5), tenant())?.release_as(&request).map(|_| ()))
}

/// Returns the error after the pool's time is over. On a busy machine, repeats this with more time until the error is
/// complete.
fn exhausted(pool: &mut NodePool, is_complete: impl Fn(&NodePoolError) -> bool) -> NodePoolError {
    pool.times.total = Duration::from_millis(600);
    loop {
        let error = release(pool).expect_err("no answer");
        if is_complete(&error) || pool.times.total > LONG {
            return error;
        }
        pool.times.total *= 5;
    }
}

#[test]
fn a_dead_address_causes_no_delay_and_is_reported() {
    let (mesh, statements) = two();
    let (dead, node) = (nobody(), FakeNode::honest(&identity(1), &statements));
    let started = Instant::now();
    let answered = release(&pool(mesh, vec![dead.clone(), at(&node)])).expect("an answer");
    assert_eq!(answered.address, node.address);
    assert!(started.elapsed() < SOON, "{:?}", started.elapsed());
    assert!(answered.failures.iter().all(|failure| failure.address() == dead.address));
}

#[test]
fn prefers_the_own_zone_according_to_the_signed_node_card() {
    let (mesh, statements) = two();
    for (zone, own) in [("aws/a", 0), ("aws/b", 1)] {
        let nodes = [FakeNode::honest(&identity(1), &statements), FakeNode::honest(&identity(2), &statements)];
        let mut pool = pool(mesh, nodes.iter().map(at).collect());
        pool.zone = Some(zone.into());
        let answered = release(&pool).expect("an answer");
        assert_eq!(answered.address, nodes[own].address, "{zone}");
        assert!(!nodes[1 - own].calls().contains(&"POST /v1/session".to_owned()));
    }
}

#[test]
fn sends_the_same_request_to_another_node_if_one_is_silent() {
    let (mesh, statements) = two();
    let shown = statements.clone();
    let silent = FakeNode::start(&identity(1), move |talk, call, body| match call {
        "POST /v1/release" => Reply::Silence(LONG * 2),
        _ => talk.honest(call, body, &shown),
    });
    let node = FakeNode::honest(&identity(2), &statements);
    let mut pool = pool(mesh, vec![at(&silent), at(&node)]);
    pool.zone = Some("aws/a".into());
    pool.times.hedge = Duration::from_millis(300);
    let started = Instant::now();
    let answered = release(&pool).expect("an answer");
    assert_eq!(answered.address, node.address);
    assert!(started.elapsed() < SOON, "{:?}", started.elapsed());
    // On a busy machine, the request reaches the silent node only after the other one has answered.
    while silent.bodies("POST /v1/release").is_empty() {
        assert!(started.elapsed() < LONG, "the silent node gets no request");
        thread::sleep(Duration::from_millis(10));
    }
    let first: Release = serde_json::from_slice(&silent.bodies("POST /v1/release")[0]).expect("a release");
    let second: Release = serde_json::from_slice(&node.bodies("POST /v1/release")[0]).expect("a release");
    assert_eq!(first, second, "a retry must send the same request");
}

#[test]
fn one_node_alone_cannot_turn_an_instance_away() {
    let (mesh, statements) = two();
    let shown = statements.clone();
    for code in [Code::Malformed, Code::SessionInvalid, Code::AlreadyBound] {
        let shown = statements.clone();
        let hostile = FakeNode::start(&identity(1), move |talk, call, body| match call {
            "POST /v1/release" => Reply::error(code),
            _ => talk.honest(call, body, &shown),
        });
        let node = FakeNode::honest(&identity(2), &statements);
        let mut pool = pool(mesh, vec![at(&hostile), at(&node)]);
        pool.zone = Some("aws/a".into());
        assert_eq!(release(&pool).expect("an answer").address, node.address, "{code:?}");
    }
    let refuse = move |talk: &mut fake::Conversation, call: &str, body: &[u8]| match call {
        "POST /v1/release" => Reply::error(Code::Refused),
        _ => talk.honest(call, body, &shown),
    };
    let hostile = FakeNode::start(&identity(1), refuse.clone());
    let node = FakeNode::honest(&identity(2), &statements);
    let mut one = pool(mesh, vec![at(&hostile), at(&node)]);
    one.zone = Some("aws/a".into());
    assert_eq!(release(&one).expect("an answer").address, node.address);

    let second = FakeNode::start(&identity(2), refuse);
    let error = release(&pool(mesh, vec![at(&hostile), at(&second)])).expect_err("a refusal");
    assert_eq!(error.code(), Some(Code::Refused));
    let alone = release(&pool(mesh, vec![at(&hostile)])).expect_err("a refusal");
    assert_eq!(alone.code(), Some(Code::Refused), "if there is no second node, one refusal must be enough");
}

#[test]
fn a_node_with_two_addresses_refuses_only_once() {
    let (mesh, statements) = two();
    let node = FakeNode::honest(&identity(2), &statements);
    let refuse = move |talk: &mut fake::Conversation, call: &str, body: &[u8]| match call {
        "POST /v1/release" => Reply::error(Code::Refused),
        _ => talk.honest(call, body, &statements),
    };
    let doors = [FakeNode::start(&identity(1), refuse.clone()), FakeNode::start(&identity(1), refuse)];
    let places = [(&doors[0], "aws/a"), (&doors[1], "aws/a"), (&node, "aws/b")];
    let mut pool = pool(mesh, places.map(|(node, zone)| Candidate { zone: Some(zone.into()), ..at(node) }).into());
    pool.zone = Some("aws/a".into());
    assert_eq!(release(&pool).expect("an answer").address, node.address);
    assert_eq!(doors.iter().flat_map(|door| door.bodies("POST /v1/release")).count(), 1);
}

#[test]
fn retries_a_node_that_is_not_ready_yet() {
    let (mesh, statements) = two();
    let asked = AtomicUsize::new(0);
    let node = FakeNode::start(&identity(1), move |talk, call, body| match call {
        "POST /v1/release" if asked.fetch_add(1, Ordering::Relaxed) < 2 => Reply::error(Code::Unavailable),
        _ => talk.honest(call, body, &statements),
    });
    let answered = release(&pool(mesh, vec![at(&node)])).expect("an answer");
    assert!(answered.failures.is_empty(), "failures of the node that answered must not be reported");
    assert_eq!(node.bodies("POST /v1/release").len(), 3);
}

#[test]
fn respects_retry_after_and_uses_other_nodes_meanwhile() {
    let (mesh, statements) = two();
    // Returns a node that is busy for some requests, and the times of its requests.
    let busy = |seconds: u64, requests: usize| {
        let (shown, times) = (statements.clone(), Arc::new(Mutex::new(Vec::new())));
        let asked = times.clone();
        let node = FakeNode::start(&identity(1), move |talk, call, body| {
            if call == "POST /v1/release" {
                let mut asked = asked.lock().expect("times");
                asked.push(Instant::now());
                if asked.len() <= requests {
                    return Reply::Busy(seconds);
                }
            }
            talk.honest(call, body, &shown)
        });
        (node, times)
    };
    let alone = |node: &FakeNode| NodePool { is_open: false, ..pool(mesh, vec![at(node)]) };
    let (node, times) = busy(1, 1);
    release(&alone(&node)).expect("an answer");
    let times = times.lock().expect("times");
    assert!(times.len() == 2 && times[1] - times[0] >= Duration::from_secs(1), "{times:?}");
    let (node, _) = busy(1, usize::MAX);
    let error = exhausted(&mut alone(&node), |error| error.code().is_some());
    assert_eq!(error.code(), Some(Code::Throttled));

    // A hostile node cannot postpone the next request for long, and does not keep the agent from other nodes.
    let (hostile, _) = busy(u64::MAX, 1);
    let mut short = alone(&hostile);
    short.times.total = Duration::from_secs(9);
    release(&short).expect("an answer before the time is over");
    let (hostile, _) = busy(u64::MAX, usize::MAX);
    let honest = FakeNode::honest(&identity(2), &statements);
    let started = Instant::now();
    assert_eq!(release(&pool(mesh, vec![at(&hostile), at(&honest)])).expect("an answer").address, honest.address);
    assert!(started.elapsed() < SOON, "{:?}", started.elapsed());
}

#[test]
fn reports_the_failure_of_each_address_without_useless_waiting() {
    let (mesh, _) = two();
    let stranger = FakeNode::start(&identity(3), |_, _, _| Reply::ok(&Membership::default()));
    let started = Instant::now();
    let error = release(&pool(mesh, vec![at(&stranger)])).expect_err("no member");
    assert!(started.elapsed() < SOON, "waiting cannot turn another mesh into this one");
    assert!(error.to_string().contains(&format!("\n  {}: its list of members", stranger.address)), "{error}");

    let dead = nobody();
    let unreachable = format!("{}: cannot connect", dead.address);
    let started = Instant::now();
    let error = exhausted(&mut pool(mesh, vec![dead, at(&stranger)]), |error| error.to_string().contains(&unreachable));
    assert!(started.elapsed() >= Duration::from_millis(100), "it must try more than once: {:?}", started.elapsed());
    assert!(!error.reached());
    assert!(error.to_string().contains(&unreachable), "{error}");
}

#[test]
fn reports_the_code_of_a_node_that_stays_unavailable() {
    let (mesh, statements) = two();
    let node = FakeNode::start(&identity(1), move |talk, call, body| match call {
        "POST /v1/release" => Reply::error(Code::QuorumUnavailable),
        _ => talk.honest(call, body, &statements),
    });
    let error = exhausted(&mut pool(mesh, vec![at(&node)]), NodePoolError::reached);
    assert!(matches!(error, NodePoolError::Exhausted { .. }) && error.reached());
    assert_eq!(error.code(), Some(Code::QuorumUnavailable));
}

#[test]
fn an_agent_that_saw_the_mesh_avoids_the_false_nodes_of_a_former_founder() {
    let (mesh, statements) = two();
    let node = FakeNode::with_rosters(&identity(1), &statements, &[fake::roster(mesh, 4, &[1, 2], &[1, 2])]);
    // The founder's key admits another node, which confirms itself.
    let (_, forged) = fake::mesh(&[(&identity(9), "aws/a")]);
    let stranger = FakeNode::with_rosters(&identity(9), &forged, &[fake::roster(mesh, 99, &[9], &[9])]);
    let folder = tempfile::tempdir().expect("a folder");
    let memory = || Some(AddressCache::beside(&folder.path().join("agent.key"), mesh));
    let pool = |candidates| NodePool { memory: memory(), zone: Some("aws/a".into()), ..pool(mesh, candidates) };
    release(&pool(vec![at(&node)])).expect("an answer");
    for _ in 0..3 {
        assert_eq!(release(&pool(vec![at(&stranger), at(&node)])).expect("an answer").address, node.address);
    }
    assert!(stranger.calls().iter().all(|call| call.starts_with("GET /v1/membership")), "{:?}", stranger.calls());
    let mut alone = pool(vec![at(&stranger)]);
    alone.is_open = false;
    let reason = "have not confirmed its list of members";
    let error = exhausted(&mut alone, |error| error.to_string().contains(reason));
    assert!(error.to_string().contains(reason), "{error}");
}

#[test]
fn a_new_agent_avoids_a_node_that_the_newer_of_two_lists_omits() {
    let nodes = [1, 2, 3].map(identity);
    let (mesh, statements) = fake::mesh(&[(&nodes[0], "aws/a"), (&nodes[1], "aws/b"), (&nodes[2], "aws/c")]);
    let old = fake::roster(mesh, 4, &[1, 2, 3], &[1, 2, 3]);
    let stolen = FakeNode::with_rosters(&nodes[0], &statements, std::slice::from_ref(&old));
    let node = FakeNode::with_rosters(&nodes[1], &statements, &[old, fake::roster(mesh, 6, &[2, 3], &[2, 3])]);
    for _ in 0..3 {
        let folder = tempfile::tempdir().expect("a folder");
        let memory = Some(AddressCache::beside(&folder.path().join("agent.key"), mesh));
        let new = NodePool { memory, is_open: false, ..pool(mesh, vec![at(&stolen), at(&node)]) };
        assert_eq!(release(&new).expect("an answer").address, node.address);
    }
    assert!(stolen.calls().iter().all(|call| call.starts_with("GET /v1/membership")), "{:?}", stolen.calls());
}

#[test]
fn the_reserve_is_used_only_if_the_configured_nodes_fail_or_hang() {
    let (mesh, statements) = two();
    let [first, added] = [1, 2].map(|number| FakeNode::honest(&identity(number), &statements));
    let hanging = FakeNode::start(&identity(1), |_, _, _| Reply::Silence(LONG));
    for (configured, hedge, used) in
        [(at(&first), LONG, &first), (nobody(), LONG, &added), (at(&hanging), Duration::from_millis(100), &added)]
    {
        let (folder, started) = (tempfile::tempdir().expect("a folder"), Instant::now());
        let cached = format!("{mesh}\nreserve {} aws/b {}\n", identity(2).principal(), added.address);
        std::fs::write(folder.path().join("agent.nodes"), cached).expect("written");
        let memory = Some(AddressCache::beside(&folder.path().join("agent.key"), mesh));
        let pool = NodePool { memory, times: Times { hedge, ..patient() }, ..pool(mesh, vec![configured]) };
        assert_eq!(release(&pool).expect("an answer").address, used.address);
        assert!(started.elapsed() < SOON);
    }
}

#[test]
fn reports_missing_addresses() {
    let (mesh, _) = two();
    assert!(matches!(release(&pool(mesh, vec![])), Err(NodePoolError::NoAddresses)));
}

#[test]
fn signs_a_request_again_when_it_is_old() {
    let made = AtomicUsize::new(0);
    let make = || made.fetch_add(1, Ordering::Relaxed);
    let renewed = CachedRequest::new(Duration::from_secs(60));
    assert_eq!((*renewed.get(make), *renewed.get(make)), (0, 0));
    let renewed = CachedRequest::new(Duration::ZERO);
    assert_eq!((*renewed.get(make), *renewed.get(make)), (1, 2));
}

#[test]
fn resolves_names_again_when_no_address_responds() {
    let (mesh, statements) = two();
    let node = FakeNode::honest(&identity(1), &statements);
    let folder = tempfile::tempdir().expect("a folder");
    let named = |host: String, candidates| {
        let names = vec![NodeName { host, zone: None }];
        let memory = AddressCache::beside(&folder.path().join("agent.key"), mesh).with_names(names);
        NodePool { memory: Some(memory), is_open: false, ..pool(mesh, candidates) }
    };
    let local = format!("localhost:{}", node.address.port());
    assert_eq!(release(&named(local.clone(), vec![nobody()])).expect("an answer").address, node.address);
    assert_eq!(release(&named(local, Vec::new())).expect("an answer").address, node.address);
    let mut missing = named("missing.invalid:1".to_owned(), Vec::new());
    missing.times.total = Duration::from_millis(500);
    let error = release(&missing).expect_err("no address");
    assert!(matches!(&error, NodePoolError::Unresolved(why) if why.contains("missing.invalid:1")), "{error}");
}

#[test]
fn reaches_nodes_that_are_slower_than_the_usual_limits() {
    let (mesh, statements) = two();
    let late = Duration::from_millis(200);
    let slow = |number| {
        let statements = statements.clone();
        FakeNode::start(&identity(number), move |talk, call, body| {
            thread::sleep(late);
            talk.honest(call, body, &statements)
        })
    };
    let nodes = [slow(1), slow(2)];
    let mut pool = pool(mesh, nodes.iter().map(at).collect());
    pool.times.connect = late / 2;
    pool.times.request = late / 2;
    release(&pool).expect("an answer from a node whose first limits were too short");

    // A late node must not delay another one that answers only in the second round.
    let asked = AtomicUsize::new(0);
    let shown = statements.clone();
    let ready_soon = FakeNode::start(&identity(1), move |talk, call, body| match call {
        "POST /v1/release" if asked.fetch_add(1, Ordering::Relaxed) < 1 => Reply::error(Code::Unavailable),
        _ => talk.honest(call, body, &shown),
    });
    let silent = FakeNode::start(&identity(2), |_, _, _| Reply::Silence(LONG * 2));
    let mut pool = NodePool { candidates: vec![at(&silent), at(&ready_soon)], ..pool };
    pool.times.connect = Duration::from_millis(500);
    pool.times.request = LONG;
    let started = Instant::now();
    assert_eq!(release(&pool).expect("an answer").address, ready_soon.address);
    assert!(started.elapsed() < SOON, "{:?}", started.elapsed());
}

/// Returns an agent in a mesh of four nodes, and these nodes. Each answers `POST /ask` as `behave` says for its number.
fn agent_of_four(times: Times, behave: fn(u8) -> Reply) -> (crate::Agent, Vec<FakeNode>) {
    let identities = [1, 2, 3, 4].map(identity);
    let (mesh, statements) =
        fake::mesh(&identities.iter().zip(["aws/a", "aws/b", "aws/c", "aws/d"]).collect::<Vec<_>>());
    let start = |(number, identity)| {
        let statements = statements.clone();
        FakeNode::start(identity, move |talk, call, body| match call {
            "POST /ask" => behave(number),
            _ => talk.honest(call, body, &statements),
        })
    };
    let nodes: Vec<FakeNode> = (1..).zip(&identities).map(start).collect();
    let pool = NodePool { times, ..pool(mesh, nodes.iter().map(at).collect()) };
    (crate::Agent::new(pool, Arc::new(identity(5))), nodes)
}

/// Sends a request whose connection is kept.
fn ask_and_keep(agent: &crate::Agent) -> Answered<()> {
    let contacts = agent.contacts.clone();
    let ask = move |mut client: Client| client.post_json("/ask", &()).inspect(|()| contacts.keep(client));
    agent.ask(ask).expect("an answer")
}

#[test]
fn further_requests_of_an_agent_need_hardly_any_connections() {
    let (agent, nodes) = agent_of_four(patient(), |_| Reply::ok(&()));
    (0..10).for_each(|_| drop(ask_and_keep(&agent)));
    let connections: usize = nodes.iter().map(|node| node.bodies("GET /v1/membership").len()).sum();
    // Four for the first request. A spare is opened again if the last one is not ready yet.
    assert!(connections <= 4 + 9, "{connections} connections");
}

#[test]
fn a_new_process_connects_to_two_nodes_and_replaces_a_nearest_one_that_is_gone() {
    let (agent, nodes) = agent_of_four(patient(), |_| Reply::ok(&()));
    let folder = tempfile::tempdir().expect("a folder");
    let Trust::Mesh(mesh) = agent.pool.trust else { panic!("the agent trusts a mesh") };
    let cache = AddressCache::beside(&folder.path().join("agent.key"), mesh);
    let mut pool = NodePool { memory: Some(cache.clone()), ..agent.pool };
    let ask = |pool: &NodePool| pool.ask(|mut client| client.post_json::<_, ()>("/ask", &())).expect("an answer");
    (0..10).for_each(|_| drop(ask(&pool)));
    let calls = nodes.iter().flat_map(FakeNode::calls);
    let connections = calls.filter(|call| call.starts_with("GET /v1/membership")).count();
    assert!(connections <= 4 + 9 * SPARE, "{connections} connections");

    let gone = nobody();
    cache.set_nearest(gone.address);
    pool.candidates.push(gone);
    ask(&pool);
    assert!(nodes.iter().any(|node| cache.nearest() == Some(node.address)), "{:?}", cache.nearest());
}

#[test]
fn an_agent_waits_for_a_hanging_node_only_once() {
    let times = Times { hedge: Duration::from_secs(2), ..patient() };
    let (mut agent, nodes) =
        agent_of_four(times, |node| if node == 1 { Reply::Silence(LONG * 2) } else { Reply::ok(&()) });
    agent.pool.zone = Some("aws/a".into());
    (0..4).for_each(|_| assert_ne!(ask_and_keep(&agent).address, nodes[0].address));
    assert_eq!(nodes[0].bodies("POST /ask").len(), 1);
}

#[test]
fn a_kept_connection_that_the_node_closed_is_replaced_without_a_failure() {
    static ASKED: AtomicUsize = AtomicUsize::new(0);
    let behave =
        |_| if ASKED.fetch_add(1, Ordering::SeqCst) == 1 { Reply::Silence(Duration::ZERO) } else { Reply::ok(&()) };
    let (mut agent, _nodes) = agent_of_four(patient(), behave);
    agent.pool.candidates.truncate(1);
    agent.pool.is_open = false;
    (0..2).for_each(|_| assert!(ask_and_keep(&agent).failures.is_empty()));
    assert_eq!(ASKED.load(Ordering::SeqCst), 3);
}

//! A former operator floods a node with statements, as a dishonest peer and as a client. They have no effect, so they cost
//! the node neither memory nor disk.

use std::collections::BTreeMap;
use std::env;
use std::fs;
use std::process::{Command, Stdio};
use std::sync::Arc;

use keymesh_mesh::gossip::{Message, greeting};
use keymesh_mesh::replica::Rises;
use keymesh_mesh::replica::{Effect, Input, Replica, ReplicaConfig, ReplyTo, Step, Stored, TenantCreators, Write};
use keymesh_wire::body::{Body, EditOp, MeshGenesis, NodeCard, Person};
use keymesh_wire::ids::{DocumentId, MeshId, NodeId, Nonce, StatementId};
use keymesh_wire::secret::Secret32;
use keymesh_wire::sign::Identity;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::{BootTime, Millis, Now, WallTime};
use minicbor::bytes::ByteVec;
use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng;

/// Set for the process whose memory is measured.
const FLOODED: &str = "KEYMESH_TEST_FLOODED";
/// The statements in the flood.
const STATEMENTS: usize = 300_000;
/// The number of them with a valid signature, more than a node accepts.
const SIGNED: usize = 6_000;
/// The statements in one frame of the peer.
const PER_FRAME: usize = 1_000;
/// The text in each statement that is replaced, so that they differ.
const NUMBER: &[u8] = b"number 000000";

fn identity(seed: u8) -> Identity {
    Identity::from_seed(Secret32::build(|out| out.fill(seed)))
}

/// A node with the mesh's document, and what it has written.
struct Node {
    replica: Replica,
    rng: ChaCha20Rng,
    now: u64,
    disk: BTreeMap<StatementId, usize>,
    warnings: Vec<String>,
}

impl Node {
    fn now(&self) -> Now {
        Now { wall: WallTime(1_000_000 + self.now), boot: BootTime(self.now) }
    }

    /// Writes a step's batch and returns the errors for clients.
    fn finish(&mut self, step: Step) -> Vec<String> {
        let disk = &mut self.disk;
        let durable = step.batch.persist(|writes| {
            for write in writes {
                if let Write::Statement { id, bytes, .. } = write {
                    disk.insert(id, bytes.len());
                }
            }
            Ok::<_, ()>(())
        });
        let mut refused = Vec::new();
        for effect in step.effects.release(&durable.expect("written")) {
            match effect {
                Effect::Warn(warning) => self.warnings.push(warning.text),
                Effect::Reply { result: Err(error), .. } => refused.push(error.message),
                _ => {}
            }
        }
        refused
    }

    fn step(&mut self, after: u64, input: Input) -> Vec<String> {
        self.now += after;
        let now = self.now();
        let step = self.replica.step(now, &mut self.rng, input);
        self.finish(step)
    }

    fn submit(&mut self, statements: &[&CheckedStatement]) -> Vec<String> {
        let statements = statements.iter().map(|statement| statement.bytes().to_vec()).collect();
        self.step(1, Input::Submit { statements, blobs: Vec::new(), reply: ReplyTo(1) })
    }

    /// Signs a statement on top of everything that counts, and submits it.
    fn say(&mut self, document: DocumentId, author: &Identity, body: &Body) -> CheckedStatement {
        let graph = self.replica.document(&document).expect("held").graph();
        let parents = graph.parents_for_saying(&author.principal(), body);
        let statement = CheckedStatement::sign(body, Some(document), parents, self.now().wall, author).expect("valid");
        assert_eq!(self.submit(&[&statement]), [] as [String; 0]);
        statement
    }

    /// Lets this time pass.
    fn run(&mut self, millis: u64) {
        (0..millis / 100).for_each(|_| drop(self.step(100, Input::Tick)));
    }
}

/// Starts the only node of a mesh with three operators.
fn start(operators: &[Identity; 3], me: Identity) -> (Node, DocumentId) {
    let name = |seed: usize| ["ann", "bob", "eve"][seed].to_owned();
    let founders = operators.iter().enumerate();
    let founders = founders.map(|(seed, who)| Person { principal: who.principal(), name: name(seed) }).collect();
    let genesis = MeshGenesis { name: "m".into(), founders, endorsements: 1, salt: Nonce::from_bytes([0; 16]) };
    let sign = |body, document, parents| {
        CheckedStatement::sign(&body, document, parents, WallTime(1), &operators[0]).expect("valid")
    };
    let genesis = sign(Body::MeshGenesis(genesis), None, Vec::new());
    let document = genesis.document();
    let card = NodeCard {
        node: me.principal(),
        sealing: *me.sealing().public().as_bytes(),
        name: "n1".into(),
        zone: "aws/a".into(),
        provider: "aws".into(),
        mesh: vec!["10.0.0.1:1".into()],
        door: vec!["10.0.0.1:2".into()],
    };
    let admitted = sign(Body::AdmitNode(card), Some(document), vec![genesis.id()]);
    let config = ReplicaConfig {
        identity: Arc::new(me),
        mesh: MeshId::from(genesis.id()),
        clock_tolerance: Millis::seconds(30),
        refresh_after: None,
        rises: Rises::Alone,
        tenant_keys: None,
        tenant_creators: TenantCreators::Anyone,
    };
    let statements = [genesis, admitted].map(|statement| statement.bytes().to_vec()).into();
    let mut rng = ChaCha20Rng::seed_from_u64(1);
    let now = Now { wall: WallTime(1_000_000), boot: BootTime(0) };
    let stored = Stored { statements, ..Stored::default() };
    let (replica, step) = Replica::restore(config, stored, now, &mut rng).expect("a mesh");
    let mut node = Node { replica, rng, now: 0, disk: BTreeMap::new(), warnings: Vec::new() };
    node.finish(step);
    node.run(5_000);
    (node, document)
}

/// Returns statements without effect. All after the first [`SIGNED`] ones have false signatures.
fn flood(document: DocumentId, parents: &[StatementId], author: &Identity) -> impl Iterator<Item = Vec<u8>> {
    let sign = |time: usize| {
        let value = String::from_utf8(NUMBER.to_vec()).expect("text");
        let note = Body::Edit(vec![EditOp::Put { path: vec!["note".into()], value }]);
        let time = WallTime(2_000_000 + time as u64);
        let statement = CheckedStatement::sign(&note, Some(document), parents.to_vec(), time, author);
        statement.expect("valid").bytes().to_vec()
    };
    let signed: Vec<Vec<u8>> = (0..SIGNED).map(sign).collect();
    let template = signed[0].clone();
    let place = template.windows(NUMBER.len()).position(|part| part == NUMBER).expect("the text is not encrypted");
    let forged = (SIGNED..STATEMENTS).map(move |number| {
        let mut bytes = template.clone();
        bytes[place..place + NUMBER.len()].copy_from_slice(format!("number {number:06}").as_bytes());
        bytes
    });
    signed.into_iter().chain(forged)
}

/// Floods a node, and checks that it stores little and still serves others.
fn flood_a_node() {
    let operators = [1, 2, 3].map(identity);
    let [ann, bob, eve] = &operators;
    let (mut node, document) = start(&operators, identity(4));
    let removal = node.say(document, ann, &Body::RemoveAdmin(eve.principal()));
    node.say(document, bob, &Body::Endorse(removal.id()));
    node.run(5_000);
    let held = node.replica.document(&document).expect("held");
    assert!(held.blocks().level().0 >= 3 && held.mesh().expect("the mesh's").admins.len() == 2);
    let heads: Vec<StatementId> = held.graph().heads().copied().collect();
    let (before, size) = (node.disk.len(), node.disk.values().sum::<usize>());

    let peer: NodeId = identity(5).principal();
    node.step(1, Input::PeerUp(peer));
    node.step(1, Input::Spread { from: peer, frame: greeting() });
    let mut statements = flood(document, &heads, eve).map(ByteVec::from).peekable();
    while statements.peek().is_some() {
        let statements: Vec<ByteVec> = statements.by_ref().take(PER_FRAME).collect();
        let frame = Message::Push { document, statements, blobs: Vec::new() }.to_frame();
        node.step(100, Input::Spread { from: peer, frame });
    }
    node.run(1_000);
    let stored = (node.disk.len() - before, node.disk.values().sum::<usize>() - size);
    assert!(stored.0 < 2 * PER_FRAME + 100 && stored.1 < 2 << 20, "{stored:?} statements and bytes of {STATEMENTS}");
    let about_eve = node.warnings.iter().filter(|text| text.contains(&eve.principal().to_string()));
    assert_eq!(about_eve.count(), 1, "{:?}", node.warnings);

    // Others are not affected, and nothing of the flood becomes final.
    let note = Body::Edit(vec![EditOp::Put { path: vec!["note".into()], value: "honest".into() }]);
    let honest = node.say(document, ann, &note);
    let held = node.replica.document(&document).expect("held");
    let is_idle = |id: &StatementId| held.graph().index(id).is_some_and(|index| held.idle().contains(&index));
    assert!(!honest.parents().iter().any(is_idle));
    let refused = CheckedStatement::sign(&note, Some(document), heads.clone(), node.now().wall, eve).expect("valid");
    assert!(node.submit(&[&refused])[0].contains("no effect"));
    let held = node.replica.document(&document).expect("held");
    assert!(held.idle().len() > 1_000 && held.open_statements() < 10);
}

#[test]
fn a_flood_of_a_former_operator_costs_neither_memory_nor_disk() {
    if env::var_os(FLOODED).is_some() {
        flood_a_node();
        let status = fs::read_to_string("/proc/self/status").expect("Linux");
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("the largest size");
        let kilobytes: u64 = peak.trim().trim_end_matches("kB").trim().parse().expect("a number");
        assert!(kilobytes < 512 << 10, "the node used {kilobytes} kB");
        return;
    }
    let flooded = Command::new(env::current_exe().expect("this program"))
        .args(["--exact", "flood::a_flood_of_a_former_operator_costs_neither_memory_nor_disk", "--nocapture"])
        .env(FLOODED, "1")
        .stdin(Stdio::null())
        .output()
        .expect("started");
    let text = String::from_utf8_lossy(&flooded.stderr).into_owned() + &String::from_utf8_lossy(&flooded.stdout);
    assert!(flooded.status.success() && text.contains("1 passed"), "{text}");
}

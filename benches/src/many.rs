//! Measures the start of a node with very many keys, its memory, and one more key.
//!
//! The node's directory is written here, as a node in a mesh of five would have it after admins created that many keys.
//! The statements are signed, and the ciphertexts are random bytes of the right length. A single node then starts on this
//! directory twice, because the first start computes the archive. Then more keys are submitted one by one.

use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use keymesh_client::client::{Client, Trust};
use keymesh_client::system::{random_bytes, randomness, wall};
use keymesh_mesh::state::authority::{ChainLink, EVERY_DOCUMENT};
use keymesh_server::config::{Addresses, Config, TenantCreators};
use keymesh_server::disk::cold_store::put_link;
use keymesh_server::disk::{Batch, DataDir, OpenedCiphertexts, Store};
use keymesh_server::keyfile::{self, KeyKind};
use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::metadata::make_signer;
use keymesh_testnet::topology::local_addresses;
use keymesh_wire::body::{BlockMessage, BlockStatement, Body, GenerationRef, NewKey, NodeCard, WrappedVersion};
use keymesh_wire::ids::{BlobHash, DocumentId, MeshId, NodeId, Nonce, VersionId};
use keymesh_wire::sign::Identity;
use rand_core::Rng as _;
use serde::Serialize;
use sha2::{Digest as _, Sha256};

use crate::bulk::KeyMaker;
use crate::draft::DocumentDraft;
use crate::error::BenchError;
use crate::figures::{Figures, Row, Samples};
use crate::fixture::create_root;
use crate::live::submit;
use crate::people::{Keys, People, Tenant};
use crate::start::resident;

/// Size of a 32-byte key that is sealed to a generation, in bytes.
const SEALED: usize = 80;
/// Number of single keys that are created once the node serves.
const SINGLE: usize = 25;
/// Number of keys in one block and commit.
const BATCH_SIZE: usize = 2_000;
const TIMEOUT: Duration = Duration::from_secs(3600);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The results for a number of keys.
#[derive(Debug, Clone, Serialize)]
pub struct ManyFigures {
    /// The number of keys on the node.
    pub keys: usize,
    /// Time from the start of the process until its HTTPS door responds, in seconds.
    pub start_s: f64,
    /// The same for a node without an archive, as after an upgrade.
    pub first_start_s: f64,
    /// Resident memory for each key in bytes, without that of a node without keys.
    pub bytes_per_key: u64,
    /// Peak resident memory for each key, in bytes.
    pub peak_per_key: u64,
    /// Median time from submitting one more key until it was acknowledged.
    pub one_more_ms: f64,
}

/// Starts a node with `keys` keys, and measures.
///
/// # Errors
/// [`BenchError`].
pub fn measure(programs: Option<&Path>, keys: usize) -> Result<ManyFigures, BenchError> {
    let binaries = programs.map_or_else(Binaries::build, Binaries::in_folder)?;
    let (empty, ..) = start(&binaries, 0)?;
    let (resident, peak, took, one_more) = start(&binaries, keys)?;
    let each = |bytes: u64| bytes.saturating_sub(empty) / keys.max(1) as u64;
    let [first_start_s, start_s] = took.map(|took| (took.as_secs_f64() * 100.0).round() / 100.0);
    Ok(ManyFigures {
        keys,
        start_s,
        first_start_s,
        bytes_per_key: each(resident),
        peak_per_key: each(peak),
        one_more_ms: one_more.millis(50),
    })
}

/// Returns resident memory, its peak, the times of two starts, and the times that single keys take afterwards.
fn start(binaries: &Binaries, keys: usize) -> Result<(u64, u64, [Duration; 2], Samples), BenchError> {
    let folder = tempfile::tempdir().map_err(BenchError::io("create a directory in", std::env::temp_dir()))?;
    let Written { node, people, tenant, keys } = write_folder(folder.path(), keys)?;
    let (config, trust) = (Config::load(&folder.path().join("node.toml"))?, Trust::Pinned(node));
    let answers = || Client::connect(config.listen.door, &trust, Duration::from_secs(10)).is_ok();
    let (first_run, first) = run(binaries, folder.path(), answers)?;
    // It archives the rest in its next step.
    thread::sleep(Duration::from_secs(3));
    drop(first_run);
    let (process, took) = run(binaries, folder.path(), answers)?;
    // Wait until the memory that only the start needed is released.
    thread::sleep(Duration::from_secs(5));
    let pid = process.0.id();
    let (now, peak) = (resident(pid, "VmRSS:")?, resident(pid, "VmHWM:")?);
    let mut client = Client::connect(config.listen.door, &trust, TIMEOUT)?;
    let (mut maker, mut one_more) = (KeyMaker::new(&people, &tenant, &keys), Samples::default());
    for _ in 0..SINGLE {
        let one = maker.make()?.into_submit();
        let started = Instant::now();
        submit(&mut client, &one)?;
        one_more.add(started.elapsed());
    }
    Ok((now, peak, [first, took], one_more))
}

/// Starts the node in a directory, and returns it with the time until it `answers`.
fn run(binaries: &Binaries, folder: &Path, answers: impl Fn() -> bool) -> Result<(Stopped, Duration), BenchError> {
    let started = Instant::now();
    let mut process = Command::new(&binaries.keymesh);
    process.args(["run", "--config"]).arg(folder.join("node.toml")).stdin(Stdio::null());
    process.stderr(fs::File::create(folder.join("log")).map_err(BenchError::io("make", folder))?);
    let mut process = Stopped(process.spawn().map_err(BenchError::io("start", &binaries.keymesh))?);
    while !answers() {
        if started.elapsed() > TIMEOUT || !matches!(process.0.try_wait(), Ok(None)) {
            eprintln!("{}", fs::read_to_string(folder.join("log")).unwrap_or_default());
            return Err(BenchError::Waited { what: "an open door".to_owned(), seconds: started.elapsed().as_secs() });
        }
        thread::sleep(POLL_INTERVAL);
    }
    Ok((process, started.elapsed()))
}

/// The identities and keys with which a directory was written.
struct Written {
    node: NodeId,
    people: People,
    tenant: Tenant,
    keys: Keys,
}

/// A process that is killed when this is dropped.
struct Stopped(Child);

impl Drop for Stopped {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Writes the directory of the first of five nodes. Its tenant has `many` keys in addition to the usual two.
///
/// # Errors
/// [`BenchError`].
fn write_folder(folder: &Path, many: usize) -> Result<Written, BenchError> {
    let people = People::new();
    let nodes: Vec<Identity> = (0..5).map(|_| Identity::generate(&mut randomness())).collect();
    let cards: Vec<NodeCard> = nodes.iter().zip(1..).map(|(node, number)| card(node, number)).collect();
    let mut mesh = people.mesh()?;
    for card in &cards {
        mesh.sign(&Body::AdmitNode(card.clone()), &people.ann, wall())?;
    }
    let id = MeshId::from(mesh.id());
    let [mesh_address, door] = local_addresses()?;
    let listen = Addresses { mesh: mesh_address, door };
    let zone = "aws/eu-west-1a".parse().map_err(|_| BenchError::Unexpected("this is a zone"))?;
    let mut config = Config::new(folder, id, "n1".to_owned(), zone, listen);
    config.new_tenants = TenantCreators::Anyone;
    config.write_new(&folder.join("node.toml"))?;
    keyfile::create(&config.key_file, KeyKind::Node, &nodes[0])?;
    let data = DataDir::take(&config.data_dir)?;
    let store = data.store(id, 1)?;
    let OpenedCiphertexts { ciphertexts, .. } = data.ciphertexts()?;
    let keep = |draft: &mut DocumentDraft| -> Result<(), BenchError> {
        let document: DocumentId = draft.id();
        let fresh = draft.take();
        let named: Vec<(BlobHash, &[u8])> = fresh.blobs.iter().map(|bytes| (hash(bytes), &**bytes)).collect();
        ciphertexts.put_all(document, &named)?;
        let mut batch = Batch::new();
        for bytes in fresh.statements {
            let id = keymesh_wire::statement::CheckedStatement::from_own_store(&bytes)?.id();
            batch.put_statement(document, id, bytes);
        }
        store.commit(&batch)?;
        Ok(())
    };
    keep(&mut mesh)?;

    let mut tenant = people.tenant(id, "acme", &cards)?;
    create_root(&people, &mut tenant, &cards, &nodes)?;
    let certificate = make_signer(folder)?.certificate().der().to_vec();
    let keys = people.keys(&mut tenant, certificate, |tenant, keyring| {
        let first = GenerationRef { keyring, number: 1, opened: None };
        tenant.draft.sign(&Body::AttestGeneration(first), &nodes[0], wall()).map(drop)
    })?;
    // The node follows the blocks that it remembers without counting their votes again, so they need none.
    let (mut blocks, mut last) = (0, None);
    let mut add_block = |draft: &mut DocumentDraft| -> Result<(), BenchError> {
        blocks += 1;
        let act = match last {
            None => BlockMessage::Raise { ballot: 0, level: EVERY_DOCUMENT },
            Some(_) => BlockMessage::Propose { ballot: 0, block: None, prepared: None },
        };
        let next = draft.sign(&Body::Block(BlockStatement { number: blocks, act }), &nodes[0], wall())?;
        let mut batch = Batch::new();
        put_link(&mut batch, draft.id(), &ChainLink { after: last.replace(next), next });
        store.commit(&batch)?;
        keep(draft)
    };
    add_block(&mut tenant.draft)?;
    for number in 0..many {
        let mut sealed = vec![0; SEALED];
        randomness().fill_bytes(&mut sealed);
        let ciphertext = tenant.draft.attach(sealed);
        let version = VersionId::from_bytes(random_bytes());
        let version = WrappedVersion { version, generation: 1, ciphertext, opened: None, origin: None, envelope: None };
        let name = format!("volume-{number:07}");
        let nonce = Nonce::from_bytes(random_bytes());
        people.sign(
            &mut tenant,
            &Body::CreateKey(NewKey { nonce, keyring: keys.leased_ring, name, version, owner: None }),
        )?;
        if number % BATCH_SIZE == BATCH_SIZE - 1 {
            add_block(&mut tenant.draft)?;
        }
    }
    add_block(&mut tenant.draft)?;
    Ok(Written { node: nodes[0].principal(), people, tenant, keys })
}

fn hash(bytes: &[u8]) -> BlobHash {
    BlobHash::from_bytes(Sha256::digest(bytes).into())
}

fn card(node: &Identity, number: u8) -> NodeCard {
    // Use three providers, because a root is invalid if one provider has enough shares to open it.
    let provider = ["aws", "gcp", "azure"][usize::from(number - 1) % 3];
    NodeCard {
        node: node.principal(),
        sealing: *node.sealing().public().as_bytes(),
        name: format!("n{number}"),
        zone: format!("{provider}/a"),
        provider: provider.to_owned(),
        // Nothing listens at these addresses, and port 9 discards everything.
        mesh: vec![format!("127.0.0.{}:9", 100 + number)],
        door: vec![format!("127.0.0.{}:9", 100 + number)],
    }
}

impl Figures for ManyFigures {
    fn rows(&self) -> Vec<Row> {
        vec![
            Row::new("keys", self.keys.to_string()),
            Row::new("node start until it responds", format!("{} s", self.start_s)),
            Row::new("the same without an archive", format!("{} s", self.first_start_s)),
            Row::new("memory for each key", format!("{} B", self.bytes_per_key)),
            Row::new("one more key, acknowledged", format!("{} ms", self.one_more_ms)),
            Row::new("peak memory for each key during the start", format!("{} B", self.peak_per_key)),
        ]
    }
}

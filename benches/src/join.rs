//! Measures how a new node joins a tenant that has retired very many machines.
//!
//! Enrolling them through nodes would take hours. So their statements are signed here, with the keys of five stopped
//! custodians, and written to the store of one of them. That node starts again, and a sixth one gets the tenant from it.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use keymesh_client::system::{random_bytes, wall};
use keymesh_mesh::state::authority::{ChainLink, EVERY_DOCUMENT};
use keymesh_server::config::Config;
use keymesh_server::disk::cold_store::put_link;
use keymesh_server::disk::{Batch, DataDir, RedbStore, Store as _};
use keymesh_server::keyfile::{self, KeyKind};
use keymesh_testnet::error::TestnetError;
use keymesh_testnet::topology::FOUR_CLOUDS;
use keymesh_wire::api::DocumentStatus;
use keymesh_wire::body::{
    BlockMessage, BlockStatement, Body, EnrolmentVote, Forgetting, InstanceFacts, Revocation, Subject,
};
use keymesh_wire::ids::{BlobHash, DocumentId, Nonce, PrincipalId, StatementId};
use keymesh_wire::sign::Identity;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::Millis;
use serde::Serialize;

use crate::error::BenchError;
use crate::figures::{Figures, Row};
use crate::fixture::{create_root, facts};
use crate::live::Mesh;
use crate::people::{Committee, placement};
use crate::start::resident;

/// The node that has the tenant, and the one that joins.
const OLD: usize = 0;
const NEW: usize = Committee::FIVE.members;
/// Number of machines in one block and commit.
const BATCH_SIZE: usize = 500;
const TIMEOUT: Duration = Duration::from_secs(7200);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The results for a number of retired machines.
#[derive(Debug, Clone, Serialize)]
pub struct JoinFigures {
    pub machines: usize,
    /// The number of the tenant's statements.
    pub statements: usize,
    /// Time from the start of the new node until it has the same state as the old one, in seconds.
    pub join_s: u64,
    /// Peak resident memory of the new node, in MB (10^6 bytes).
    pub peak_mb: u64,
    /// Its resident memory at the end.
    pub end_mb: u64,
}

/// Lets a node join a tenant with this many retired machines, and measures.
///
/// # Errors
/// [`BenchError`].
pub fn measure(programs: Option<&Path>, machines: usize) -> Result<JoinFigures, BenchError> {
    let mesh = Mesh::begin(programs, &FOUR_CLOUDS[..=NEW])?;
    mesh.net.wait_equal(&mesh.net.all(), TIMEOUT)?;
    mesh.net.kill(&mesh.net.all());
    let tenant = write_tenant(&mesh, machines)?;
    let held = |node: usize| -> Option<DocumentStatus> {
        mesh.net.status(node).ok()?.documents.into_iter().find(|held| held.document == tenant)
    };
    start(&mesh, OLD, || held(OLD).is_some())?;
    let started = Instant::now();
    start(&mesh, NEW, || held(NEW).zip(held(OLD)).is_some_and(|(new, old)| new.digest == old.digest))?;
    let join_s = started.elapsed().as_secs();
    let pid = mesh.net.nodes[NEW].pid().ok_or(BenchError::Unexpected("the new node has ended"))?;
    let (peak_mb, end_mb) = (resident(pid, "VmHWM:")? / 1_000_000, resident(pid, "VmRSS:")? / 1_000_000);
    let statements = held(NEW).ok_or(BenchError::Unexpected("the new node does not respond"))?.statements;
    Ok(JoinFigures { machines, statements, join_s, peak_mb, end_mb })
}

/// Starts a node, and waits until it `is_ready`.
fn start(mesh: &Mesh, node: usize, is_ready: impl Fn() -> bool) -> Result<(), BenchError> {
    let until = Instant::now() + TIMEOUT;
    match mesh.net.start(&[node]) {
        // Computing the archive takes longer than the test network waits.
        Ok(_) | Err(TestnetError::Waited { .. }) => {}
        Err(error) => return Err(error.into()),
    }
    loop {
        let asked = Instant::now();
        if is_ready() {
            return Ok(());
        }
        let mut running = Ok(());
        mesh.net.with_processes(&[node], |process| running = process.expect_running());
        running?;
        if Instant::now() > until {
            let what = format!("the tenant at {}", mesh.cards[node].name);
            return Err(BenchError::Waited { what, seconds: TIMEOUT.as_secs() });
        }
        // For its status, a joining node hashes most of its ids again, which would slow it down.
        thread::sleep(POLL_INTERVAL.max(asked.elapsed() * 20));
    }
}

/// Writes a tenant to the old node's store. Its last block places the new node.
fn write_tenant(mesh: &Mesh, machines: usize) -> Result<DocumentId, BenchError> {
    let (people, cards) = (&mesh.people, &mesh.cards[..NEW]);
    let config = |node: usize| Config::load(&mesh.net.nodes[node].dir.join("node.toml"));
    let load = |node: usize| Ok(keyfile::load(&config(node)?.key_file, KeyKind::Node)?);
    let custodians: Vec<Identity> = (0..NEW).map(load).collect::<Result<_, BenchError>>()?;
    let mut tenant = people.tenant(mesh.mesh, "acme", cards)?;
    create_root(people, &mut tenant, cards, &custodians)?;

    let data = DataDir::take(&config(OLD)?.data_dir)?;
    let voters = &custodians[..Committee::FIVE.quorum()];
    let (store, document) = (data.store(mesh.mesh, 1)?, tenant.draft.id());
    let mut history = History { store, document, voters, batch: Batch::new(), last: None, blocks: 0, last_block: None };
    for bytes in tenant.draft.take().statements {
        history.add(&CheckedStatement::from_own_store(&bytes)?);
    }
    history.agree_on_block()?;
    history.sign(&Body::ForgetInstances(Forgetting::After(Some(Millis(0)))), &people.ann)?;
    history.agree_on_block()?;
    for number in 0..machines {
        let instance = format!("aws:123456789012:i-{number:017x}");
        let vote = Body::VoteEnrolment(EnrolmentVote {
            agent: PrincipalId::from_bytes(random_bytes()),
            facts: InstanceFacts { instance: instance.clone(), ..facts() },
            evidence: BlobHash::from_bytes(random_bytes()),
            ticket: Nonce::from_bytes(random_bytes()),
            launcher: people.deploy.principal(),
            term: None,
        });
        for voter in voters {
            history.sign(&vote, voter)?;
        }
        let revocation = Revocation { subject: Subject::Instance(instance), reason: "retired".to_owned() };
        history.sign(&Body::Revoke(revocation), &people.ann)?;
        if number % BATCH_SIZE == BATCH_SIZE - 1 {
            history.agree_on_block()?;
        }
    }
    let proposal = history.sign(&Body::PlaceNode(placement(&mesh.cards[NEW])), &people.ann)?;
    history.sign(&Body::Endorse(proposal), &people.bob)?;
    history.agree_on_block()?;
    Ok(document)
}

/// A document that is written to a store, one statement after the other. Unlike a
/// [`DocumentDraft`](crate::draft::DocumentDraft), it keeps nothing in memory.
struct History<'a> {
    store: RedbStore,
    document: DocumentId,
    /// Enough custodians to enrol a machine and to agree on a block.
    voters: &'a [Identity],
    /// The changes since the last block.
    batch: Batch,
    last: Option<StatementId>,
    blocks: u32,
    last_block: Option<StatementId>,
}

impl History<'_> {
    fn add(&mut self, statement: &CheckedStatement) {
        self.batch.put_statement(self.document, statement.id(), statement.bytes().to_vec());
        self.last = Some(statement.id());
    }

    fn sign(&mut self, body: &Body, by: &Identity) -> Result<StatementId, BenchError> {
        let statement = CheckedStatement::sign(body, Some(self.document), Vec::from_iter(self.last), wall(), by)?;
        self.add(&statement);
        Ok(statement.id())
    }

    /// Makes all statements final, and stores them.
    fn agree_on_block(&mut self) -> Result<(), BenchError> {
        self.blocks += 1;
        let (number, voters) = (self.blocks, self.voters);
        let message = |act| Body::Block(BlockStatement { number, act });
        let proposal = match self.last_block {
            None => BlockMessage::Raise { ballot: 0, level: EVERY_DOCUMENT },
            Some(_) => BlockMessage::Propose { ballot: 0, block: None, prepared: None },
        };
        let block = self.sign(&message(proposal), &voters[0])?;
        for voter in voters {
            self.sign(&message(BlockMessage::Commit { ballot: 0, block }), voter)?;
        }
        put_link(&mut self.batch, self.document, &ChainLink { after: self.last_block.replace(block), next: block });
        self.store.commit(&std::mem::replace(&mut self.batch, Batch::new()))?;
        Ok(())
    }
}

impl Figures for JoinFigures {
    fn rows(&self) -> Vec<Row> {
        vec![
            Row::new("retired machines", self.machines.to_string()),
            Row::new("statements", self.statements.to_string()),
            Row::new("a new node has the tenant after", format!("{} s", self.join_s)),
            Row::new("its peak memory", format!("{} MB", self.peak_mb)),
            Row::new("its memory at the end", format!("{} MB", self.end_mb)),
        ]
    }
}

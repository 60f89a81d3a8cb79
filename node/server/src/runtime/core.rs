//! The thread that steps the core.
//!
//! It steps all waiting inputs together and writes the result in one commit. Only then does it carry out the effects
//! (I7, I8; the types of [`keymesh_mesh::replica`] enforce this order). Queries to the core wait for the commit, too,
//! so that no client learns of a statement that a power cut could undo.
//!
//! On a full disk, a batch waits for free space (`when_there_is_space`). Any other failed write ends the node before
//! it has replied to anyone. The supervisor starts the node again, which then reports what is wrong with the disk.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use keymesh_advisor::names;
use keymesh_advisor::proposal::list::Tally;
use keymesh_client::system::randomness;
use keymesh_entries::members::MemberProof;
use keymesh_mesh::archive::Archive;
use keymesh_mesh::cold_store::ColdStore;
use keymesh_mesh::custody::message::AuditHead;
use keymesh_mesh::replica::{Channel, Effect, Input, Replica, Step, Write};
use keymesh_mesh::state::Document;
use keymesh_wire::body::NodeCard;
use keymesh_wire::codec;
use keymesh_wire::ids::{BlobHash, DocumentId, NodeId};
use keymesh_wire::time::{Millis, WallTime};
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::open::FIRST_BLOCK;
use super::{dispatch, priority};
use crate::backup::Item;
use crate::clock;
use crate::disk::cold_store::put_link;
use crate::disk::error::DiskError;
use crate::disk::{Batch, Ciphertexts, DiskArchive, DiskColdStore, MeshCopy, RedbStore, Slots, Store};
use crate::node::crash::Side;
use crate::node::{Command, Node};

/// Maximum number of inputs in one commit.
const MAX_INPUTS: usize = 256;
/// Longest pause between two ticks.
const LONGEST_WAIT: Duration = Duration::from_secs(1);

/// Shortest pause between two ticks. A timer may stay due while it waits for something, and must not keep a processor
/// busy.
const SHORTEST_WAIT: Duration = Duration::from_millis(5);

/// Pause between two attempts to write to a full disk.
const FULL_DISK_RETRY_DELAY: Duration = Duration::from_millis(500);

/// Time after its removal in which a node is informed of it.
const INFORMED_FOR: Millis = Millis::seconds(7 * 24 * 3600);

/// While many epochs are being created, peers' statements are collected and processed together once in this interval.
const BEAT: Millis = Millis(100);

/// Returns the time until the next beat after a step at `stepped`. Beats are when the wall clock is a multiple of
/// [`BEAT`]. Nodes with synchronised clocks therefore step at the same time, and each processes the statements of the
/// others in one step.
fn until_beat(stepped: WallTime, now: WallTime) -> Duration {
    let next = stepped.0 / BEAT.0 * BEAT.0 + BEAT.0;
    Duration::from_millis(next.saturating_sub(now.0).min(BEAT.0))
}

/// The storage for the core's batches.
#[derive(Debug)]
pub struct Disk {
    /// Statements.
    pub store: Arc<RedbStore>,
    /// What the core computed from them, and does not keep in memory.
    pub archive: Arc<DiskArchive>,
    /// Shares.
    pub slots: Slots,
    /// Ciphertexts.
    pub ciphertexts: Arc<Ciphertexts>,
    /// The members of the mesh, stored next to the store.
    pub mesh: MeshCopy,
}

impl Disk {
    /// Returns the storage from which the core reads while it runs.
    pub fn cold_store(&self) -> (Arc<dyn ColdStore>, Arc<dyn Archive>) {
        let (store, ciphertexts, archive) = (self.store.clone(), self.ciphertexts.clone(), self.archive.clone());
        (Arc::new(DiskColdStore { store, ciphertexts, archive }), self.archive.clone())
    }
}

/// The core, with everything that it needs to run.
pub struct Core {
    pub replica: Replica,
    pub disk: Disk,
    /// The state that it shares with the doors.
    pub node: Arc<Node>,
    pub commands: mpsc::Receiver<Command>,
    /// The runtime on which it waits.
    pub runtime: Handle,
}

impl Core {
    /// Carries out `first`, the step that restored the replica, and then executes commands until it is stopped.
    ///
    /// # Errors
    /// [`DiskError`] if a batch could not be written, or the archive failed.
    pub fn run(self, first: Step) -> Result<(), DiskError> {
        self.disk.archive.clone().guard(|| self.execute(first))?
    }

    fn execute(mut self, first: Step) -> Result<(), DiskError> {
        if let Err(error) = priority::lower_priority() {
            tracing::warn!(%error, "cannot lower the priority of the core: releases may wait while many statements \
                                    arrive");
        }
        self.finish(first, Vec::new())?;
        let mut stepped = clock::wall();
        loop {
            self.disk.archive.check()?;
            let mut hurries = !self.replica.is_batching();
            let now = clock::now();
            let wait = self.replica.next_wake().map_or(LONGEST_WAIT, |at| Duration::from_millis(at.since(now.boot).0));
            let wait = wait.clamp(SHORTEST_WAIT, LONGEST_WAIT);
            let mut next = self.receive(if hurries { wait } else { wait.max(until_beat(stepped, now.wall)) });
            let mut inputs = Vec::new();
            let mut queries = Vec::new();
            let mut taken = 0;
            let mut stop = false;
            while let Some(command) = next {
                taken += 1;
                hurries |= !matches!(command, Command::Input(Input::Spread { .. }));
                match command {
                    Command::Input(input) => inputs.push(input),
                    Command::Stop => stop = true,
                    query => queries.push(query),
                }
                let rest = until_beat(stepped, clock::wall());
                next = if stop || taken >= MAX_INPUTS {
                    None
                } else if hurries || rest.is_zero() {
                    self.commands.try_recv().ok()
                } else {
                    self.receive(rest)
                };
            }
            let damaged = self.disk.ciphertexts.take_damaged();
            inputs.extend(damaged.into_iter().map(|(document, hash)| Input::CiphertextLost { document, hash }));
            stepped = clock::wall();
            if self.replica.next_wake().is_some_and(|at| at <= clock::now().boot) || taken == 0 {
                inputs.push(Input::Tick);
            }
            let step = self.step(inputs);
            self.finish(step, queries)?;
            if stop {
                return Ok(());
            }
        }
    }

    /// Returns the next command that arrives within `wait`.
    fn receive(&mut self, wait: Duration) -> Option<Command> {
        let received = self.runtime.block_on(async { tokio::time::timeout(wait, self.commands.recv()).await });
        // The channel closes when no sender is left that could send another command.
        received.ok().map(|command| command.unwrap_or(Command::Stop))
    }

    fn step(&mut self, inputs: Vec<Input>) -> Step {
        if inputs.is_empty() {
            return Step::default();
        }
        self.node.metrics.steps.fetch_add(inputs.len() as u64, Ordering::Relaxed);
        self.replica.step_all(clock::now(), &mut randomness(), inputs)
    }

    /// Writes the batch, then carries out the effects and answers the queries.
    fn finish(&mut self, step: Step, queries: Vec<Command>) -> Result<(), DiskError> {
        let mesh = DocumentId::from(self.node.mesh);
        let mut members = false;
        let Self { disk, node, .. } = self;
        let durable = step.batch.persist(|writes| {
            members = writes.iter().any(|write| match write {
                Write::Statement { document, .. } => *document == mesh,
                Write::FirstBlock(_) => true,
                _ => false,
            });
            let started = Instant::now();
            let count = writes.len() as u64;
            let written = node.audit.store_writes.measure(|| write(disk, node, writes));
            node.metrics.batches.fetch_add(1, Ordering::Relaxed);
            node.metrics.batch_writes.fetch_add(count, Ordering::Relaxed);
            node.metrics.times.batch.observe(started.elapsed().as_secs_f64());
            written
        })?;
        if members {
            self.refresh_membership();
        }
        for effect in step.effects.release(&durable) {
            self.carry_out(effect);
        }
        for query in queries {
            self.answer(query);
        }
        Ok(())
    }

    fn carry_out(&self, effect: Effect) {
        match effect {
            Effect::Send { to, channel, frame } => {
                // A contribution to a repair needs an audit record, too.
                if channel == Channel::Repair && self.node.audit.changed().is_some() {
                    return;
                }
                if to == self.node.me {
                    dispatch::to_myself(&self.node, &self.runtime, channel, &frame);
                } else {
                    self.node.send(to, channel, frame);
                }
            }
            Effect::Reply { to, result } => self.node.replies.answer(to, result),
            Effect::Publish(view) => self.node.publish(view),
            Effect::Peers(cards) => self.peers(&cards),
            Effect::Warn(warning) => self.node.warn(warning.text),
            Effect::WarnWhile(cause, what) => self.node.warn_while(what, move |node| cause.lasts(&node.view())),
        }
    }

    fn peers(&self, cards: &[NodeCard]) {
        let others: Vec<NodeCard> = cards.iter().filter(|card| card.node != self.node.me).cloned().collect();
        let store = &self.disk.store;
        self.node.peers.admit(&others, |node| {
            let stored = store.meta(&witness_key(node)).ok().flatten()?;
            codec::decode::<AuditHead>(&stored, 128).ok()
        });
        self.node.list_peers();
    }

    fn answer(&self, query: Command) {
        // Sending fails only if the caller no longer waits.
        match query {
            Command::Documents(to) => drop(to.send(self.replica.documents())),
            Command::Statements(document, to) => drop(to.send(self.replica.statements(&document))),
            Command::Departed(to) => drop(to.send(self.departed_nodes())),
            Command::Query(document, query) => query.answer(&self.replica, &document),
            Command::Changes(after, to) => drop(to.send(after.next(self.replica.held()))),
            Command::Blob(document, hash, to) => {
                drop(to.send(self.replica.blob(&document, &hash).map(|bytes| bytes.to_vec())));
            }
            Command::Lag(peers, to) => drop(to.send(peers.iter().map(|peer| self.replica.lag(peer)).collect())),
            Command::Behind(peers, to) => drop(to.send(self.replica.behind(&peers))),
            Command::Limits(to) => drop(to.send(self.replica.limit_status(clock::wall()))),
            Command::Input(_) | Command::Stop => {}
        }
    }

    /// Returns the nodes that a restore replaced, and those that were removed lately. They may not know it.
    fn departed_nodes(&self) -> Vec<NodeCard> {
        let Some(document) = self.replica.document(&self.node.mesh.into()) else { return Vec::new() };
        let replaced = document.mesh().into_iter().flat_map(|mesh| mesh.replaced.values().cloned());
        let now = clock::wall();
        let removed = document.removed_nodes().into_iter().filter(|(_, removed)| now < removed.plus(INFORMED_FOR));
        replaced.chain(removed.map(|(card, _)| card)).collect()
    }

    /// Publishes the members of the mesh to clients. Call this before a door opens, because clients leave a node that
    /// cannot prove its membership.
    pub(crate) fn refresh_membership(&self) {
        let mesh = DocumentId::from(self.node.mesh);
        let statements = self.replica.statements(&mesh).unwrap_or_default();
        if let Err(error) = self.disk.mesh.write(&statements) {
            // Only a node that loses its store needs this file. The store itself is intact.
            tracing::warn!(%error, "cannot update mesh.copy, the backup of the list of nodes");
        }
        let document = self.replica.document(&mesh);
        self.node.membership.store(Arc::new(MemberProof::of(&self.replica, self.node.mesh, &statements)));
        self.node.mesh_state.store(document.map(|document| document.state().clone()));
        self.node.node_names.store(Arc::new(document.map(names::of_all_nodes).unwrap_or_default()));
        let standing = document.map(|document| document.standing(&self.node.me)).unwrap_or_default();
        self.node.health.standing.store(Arc::new(standing));
        let backup = document.and_then(|document| document.state().backup()).map_or(0, |backup| backup.created.0);
        self.node.metrics.backup_verified.store(backup / 1000, Ordering::Relaxed);
        let mesh = document.and_then(Document::mesh);
        let proposals = mesh.map_or(0, |mesh| Tally::of_mesh(mesh).with_right().count());
        self.node.metrics.operators_proposals.store(proposals as u64, Ordering::Relaxed);
    }
}

/// Returns the key under which the audit head of a peer is stored.
pub(super) fn witness_key(node: &NodeId) -> String {
    format!("witness/{node}")
}

/// Ciphertexts with their hashes.
type Named = Vec<(BlobHash, Arc<[u8]>)>;

/// Writes shares and ciphertexts first, because statements refer to them, then all statements in one commit. Erases
/// ciphertexts once the reason for that is on disk. Audit records come last.
fn write(disk: &Disk, node: &Node, writes: Vec<Write>) -> Result<(), DiskError> {
    when_there_is_space(node, || write_slots(disk, node, &writes))?;
    let mut statements = Batch::new();
    let (mut count, mut deleted) = (0, 0);
    let mut blobs: BTreeMap<DocumentId, Named> = BTreeMap::new();
    let mut erased: BTreeMap<DocumentId, Vec<BlobHash>> = BTreeMap::new();
    let mut records = Vec::new();
    let kinds = node.crash.kinds(&node.me, writes.iter().filter(|write| matches!(write, Write::Statement { .. })));
    let stored: Vec<Item> = writes.iter().filter_map(Item::of).collect();
    for write in writes {
        match write {
            Write::Statement { document, id, bytes } => {
                statements.put_statement(document, id, bytes);
                count += 1;
            }
            Write::EraseStatement { document, id } => {
                statements.delete_statement(document, id);
                deleted += 1;
            }
            Write::Blob { document, hash, bytes } => blobs.entry(document).or_default().push((hash, bytes)),
            Write::EraseBlob { document, hash } => erased.entry(document).or_default().push(hash),
            Write::Audit(record) => records.push(record),
            Write::FirstBlock(block) => {
                statements.put_meta(FIRST_BLOCK, *block.as_bytes());
            }
            Write::ChainLink { document, link } => put_link(&mut statements, document, &link),
            Write::Share { .. } | Write::EraseShare { .. } => {}
        }
    }
    for (document, blobs) in &blobs {
        let blobs: Vec<(BlobHash, &[u8])> = blobs.iter().map(|(hash, bytes)| (*hash, &**bytes)).collect();
        when_there_is_space(node, || disk.ciphertexts.put_all(*document, &blobs))?;
    }
    node.crash.pass(Side::Before, &kinds);
    when_there_is_space(node, || disk.store.commit(&statements))?;
    node.crash.pass(Side::After, &kinds);
    node.backups.note(&stored);
    node.metrics.statements.fetch_add(count, Ordering::Relaxed);
    node.metrics.statements.fetch_sub(deleted, Ordering::Relaxed);
    for (document, hashes) in erased {
        when_there_is_space(node, || disk.ciphertexts.erase_all(document, &hashes))?;
    }
    for record in records {
        match when_there_is_space(node, || node.audit.record_blocking(&record)) {
            // Nothing may leave this node any more (`Auditor::blocking_reason`), so it can continue without this
            // record.
            Ok(_) | Err(DiskError::AuditChanged { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Repeats a write until there is space for it. The node learns of no denials in the meantime, so it releases and
/// contributes nothing ([`Auditor::hold`](crate::node::auditor::Auditor::hold)). `/healthz` reports the reason.
fn when_there_is_space<T>(node: &Node, mut write: impl FnMut() -> Result<T, DiskError>) -> Result<T, DiskError> {
    let mut waits = false;
    loop {
        match write() {
            Err(error) if error.is_full() => {
                if !waits {
                    tracing::error!(%error, "the disk is full; this node releases no keys until there is free space");
                }
                waits = true;
                node.audit.hold(Some(error.to_string()));
                node.health.record_core_alive();
                thread::sleep(FULL_DISK_RETRY_DELAY);
            }
            outcome => {
                if waits {
                    tracing::info!("the disk has free space again");
                    node.audit.hold(None);
                }
                return outcome;
            }
        }
    }
}

/// Writes new slots before it erases old ones, because a batch may erase a one-time key and contain the share that this
/// key opened.
fn write_slots(disk: &Disk, node: &Node, writes: &[Write]) -> Result<(), DiskError> {
    let is_kept = |write: &&Write| matches!(write, Write::Share { .. });
    let is_erased = |write: &&Write| matches!(write, Write::EraseShare { .. });
    let kept = node.crash.kinds(&node.me, writes.iter().filter(is_kept));
    node.crash.pass(Side::Before, &kept);
    let shares = writes.iter().filter_map(|write| match write {
        Write::Share { slot, share } => Some((slot.as_str(), share)),
        _ => None,
    });
    disk.slots.put_all(shares, &mut randomness())?;
    node.crash.pass(Side::After, &kept);
    let erased = node.crash.kinds(&node.me, writes.iter().filter(is_erased));
    node.crash.pass(Side::Before, &erased);
    let slots = writes.iter().filter_map(|write| match write {
        Write::EraseShare { slot } => Some(slot.as_str()),
        _ => None,
    });
    disk.slots.erase_all(slots)?;
    node.crash.pass(Side::After, &erased);
    Ok(())
}

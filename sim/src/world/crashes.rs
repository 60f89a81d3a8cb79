//! How nodes start, stop and crash.

use keymesh_mesh::custody::collect::RecentAnswers;
use keymesh_mesh::custody::memory::CustodianMemory;
use keymesh_mesh::relay::Relays;
use keymesh_mesh::replica::TenantCreators;
use keymesh_mesh::state::Fold;

use super::*;
use crate::checks::restarts::Memory;

impl World {
    /// Writes the mesh's genesis to every disk and starts all nodes.
    pub(crate) fn start_all(&mut self, genesis: &CheckedStatement) {
        self.mesh = Some(MeshId::from(genesis.id()));
        for node in 0..self.nodes.len() {
            self.nodes[node].disk = Disk::with(genesis.document(), [(genesis.id(), genesis.bytes().to_vec())]);
            self.observe(Observation::Stored { node, id: genesis.id(), bytes: genesis.bytes() });
            self.start(node);
        }
    }

    /// Stops a node as a power failure does: everything that is not on its disk is lost.
    pub fn crash(&mut self, node: usize) {
        self.crash_at(node, Boundary::Idle);
    }

    pub(super) fn crash_at(&mut self, node: usize, boundary: Boundary) {
        let Some(gone) = self.nodes[node].running.take() else { return };
        self.nodes[node].held = None;
        // A batch that is being written may be lost.
        self.nodes[node].last_run = gone.writing.is_none().then(|| Memory::of(&gone.replica));
        self.trace.note(self.at, format!("n{} crashed", node + 1));
        self.observe(Observation::Crashed { node, boundary });
        let id = self.nodes[node].id();
        for peer in gone.linked {
            let Some(place) = self.route(node, &peer) else { continue };
            if self.route(place, &id) == Some(node)
                && let Some(running) = &mut self.nodes[place].running
                && running.linked.remove(&id)
            {
                self.pass_input(place, Input::PeerDown(id));
            }
        }
    }

    /// Stops a node as a power failure does, and restarts it after `span` milliseconds.
    pub(crate) fn leave(&mut self, node: usize, span: u64) {
        self.trace.note(self.at, format!("n{} goes away for {span} ms", node + 1));
        self.crash(node);
        self.schedule(span, Event::Restart { node });
    }

    /// Stops a node as a power failure does; its supervisor restarts it half a second later.
    pub(crate) fn crash_and_restart(&mut self, node: usize, boundary: Boundary) {
        self.crash_at(node, boundary);
        self.schedule(500, Event::Restart { node });
    }

    /// Starts a node from its disk, as on a machine that has just booted. A node with a damaged disk stays down until
    /// [`World::repair_disk`]; one with a full disk is retried.
    pub fn start(&mut self, node: usize) {
        let Some(mesh) = self.mesh.filter(|_| self.nodes[node].running.is_none()) else { return };
        if self.is_destroyed(node) {
            return;
        }
        let at = self.at;
        let Found { stored, warnings } = match self.nodes[node].disk.open() {
            Ok(found) => found,
            Err(fault) => {
                self.disk_seen(node, "starts refused", format!("n{} does not start: {fault}", node + 1));
                if fault == DiskFault::Full {
                    self.schedule(5_000, Event::Restart { node });
                }
                return;
            }
        };
        for what in warnings {
            self.observe(Observation::Warned { node, what: &what });
            self.nodes[node].warnings.push(what);
        }
        self.nodes[node].life += 1;
        self.nodes[node].clocks.start(at);
        let now = self.nodes[node].now(at);
        let config = ReplicaConfig {
            identity: self.nodes[node].identity.clone(),
            mesh,
            clock_tolerance: CLOCK_TOLERANCE,
            refresh_after: self.refresh_after,
            rises: self.rises,
            tenant_keys: None,
            tenant_creators: TenantCreators::Anyone,
        };
        let found: BTreeSet<StatementId> = self.nodes[node].disk.ids().collect();
        self.monitor.model.first_block(node, self.nodes[node].disk.first_block());
        self.observe(Observation::Started { node, statements: &found });
        // Full folds, and incremental ones with an archive, must agree. Each node changes between them after every
        // second start, so that it continues from checkpoints, too. Sometimes it has lost its archive.
        let turn = u32::from(self.nodes[node].id().as_bytes()[0]) + self.nodes[node].life;
        if turn.is_multiple_of(5) {
            self.nodes[node].disk.delete_archive();
        }
        let disk = self.nodes[node].disk.cold_store(1);
        match Replica::restore_from(
            config,
            Stored { blobs: Vec::new(), ..stored },
            disk,
            now,
            &mut self.nodes[node].rng,
        ) {
            Ok((mut replica, step)) => {
                self.check_restart(node, &replica);
                let anew = turn % 4 < 2;
                replica.set_fold(if anew { Fold::Full } else { Fold::Incremental });
                self.trace.event(at, "start", node, &[]);
                let memory = CustodianMemory::new(CLOCK_TOLERANCE);
                self.nodes[node].disk.audit().iter().for_each(|record| memory.load_record(record, now.wall));
                self.nodes[node].running = Some(Running {
                    replica,
                    view: None,
                    inbox: VecDeque::new(),
                    recent_answers: RecentAnswers::default(),
                    writing: None,
                    wake: None,
                    peers: BTreeSet::new(),
                    linked: BTreeSet::new(),
                    waiting: BTreeMap::new(),
                    forwarded: BTreeMap::new(),
                    collections: BTreeMap::new(),
                    votes: BTreeMap::new(),
                    memory,
                    awaited: Default::default(),
                    seeds: BTreeMap::new(),
                    seed_requests: BTreeMap::new(),
                    retries: Vec::new(),
                    relays: Relays::new(self.nodes[node].identity.clone()),
                });
                self.stepped(node, step);
                self.fetch_keys(node);
                self.check_shares();
            }
            Err(error) => self.violation(format!("n{} does not start from its disk: {error}", node + 1)),
        }
    }

    /// Checks that a node has loaded what it had in memory before it stopped.
    fn check_restart(&mut self, node: usize, replica: &Replica) {
        let Some(before) = self.nodes[node].last_run.take().filter(|_| self.monitor.checks.trusts(node)) else {
            return;
        };
        for (document, differences) in before.compare_with(replica) {
            let from = if self.nodes[node].disk.has_archive_of(&document) { "with" } else { "without" };
            self.monitor.coverage.count(format!("documents compared after a start {from} an archive"));
            for field in differences {
                self.violation(format!("I8: after its start, n{} has other {field} of {document}", node + 1));
            }
        }
    }

    /// Stops all nodes at once and restarts them.
    pub fn restart_all(&mut self) {
        self.trace.note(self.at, "every node restarts");
        (0..self.identities).for_each(|node| self.crash(node));
        (0..self.identities).for_each(|node| self.start(node));
    }

    /// Crashes a node at its `batch`-th write after this call, counted from 1; it restarts half a second later.
    pub fn crash_at_batch(&mut self, node: usize, batch: u64, reach: Reach) {
        self.nodes[node].doom = Some(CrashPoint::Batch(self.nodes[node].persists + batch, reach));
    }

    /// Like [`World::crash_at_batch`], at the next write that contains a root share.
    pub fn crash_at_share(&mut self, node: usize, reach: Reach) {
        self.nodes[node].doom = Some(CrashPoint::Share(reach));
    }

    /// Like [`World::crash_at_batch`], at the next write that erases a share.
    pub(crate) fn crash_at_erasure(&mut self, node: usize, reach: Reach) {
        self.nodes[node].doom = Some(CrashPoint::Erasure(reach));
    }

    /// Like [`World::crash_at_batch`], at the next write that contains the node's own message about an epoch.
    pub fn crash_at_epoch_message(&mut self, node: usize, reach: Reach) {
        self.nodes[node].doom = Some(CrashPoint::Word(reach));
    }

    /// Ends all faults as operators would, and cancels planned ones: machines resume, disks have space and are fast,
    /// damaged disks are repaired, clones are switched off, and clocks stop drifting. Wall clocks that jumped keep
    /// their error.
    pub(crate) fn end_all_faults(&mut self) {
        (self.identities..self.nodes.len()).for_each(|twin| self.retire_clone(twin));
        for node in 0..self.identities {
            self.cancel_crash(node);
            self.resume(node);
            self.nodes[node].clocks.drift(self.at, 0);
            self.nodes[node].disk.set_pace(Disk::QUICK);
            if self.nodes[node].disk.fault().is_some() {
                self.repair_disk(node);
            }
        }
    }

    /// Crashes a node after it has carried out `effects` more effects, of any step.
    pub fn crash_after_effects(&mut self, node: usize, effects: u64) {
        self.nodes[node].doom = Some(CrashPoint::Effect(self.nodes[node].effects + effects));
    }

    /// Crashes a node while it writes its next audit record, which is then either durable or torn.
    pub fn crash_at_record(&mut self, node: usize, durable: bool) {
        self.nodes[node].doom = Some(CrashPoint::Record { durable });
    }

    /// Cancels a planned crash.
    pub(crate) fn cancel_crash(&mut self, node: usize) {
        self.nodes[node].doom = None;
    }
}

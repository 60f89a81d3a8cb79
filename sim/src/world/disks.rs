//! Disk faults, and what operators do about them.

use super::*;
use crate::disk::Rot;

impl World {
    pub(super) fn disk_seen(&mut self, node: usize, kind: &str, what: String) {
        self.monitor.coverage.count(kind);
        self.observe(Observation::Disk { node, what: &what });
        self.trace.note(self.at, what);
    }

    /// Fills a node's disk, or frees space on it.
    pub fn fill_disk(&mut self, node: usize, full: bool) {
        self.nodes[node].disk.set_full(full);
        let what = if full { "is full" } else { "has room again" };
        self.disk_seen(
            node,
            if full { "full disks" } else { "freed disks" },
            format!("the disk of n{} {what}", node + 1),
        );
    }

    /// Sets the minimum and maximum duration of a node's writes, in milliseconds.
    pub fn set_write_latency(&mut self, node: usize, pace: (u64, u64)) {
        self.nodes[node].disk.set_pace(pace);
        let kind = if pace == Disk::QUICK { "quick disks" } else { "slow disks" };
        self.disk_seen(node, kind, format!("writes of n{} take {}-{} ms", node + 1, pace.0, pace.1));
    }

    /// Flips a bit on a node's disk. Nodes notice this when they start, so the node crashes first. Returns false if the
    /// disk contains nothing of this kind.
    ///
    /// A node that loses a share this way breaks no promise, so its shares are no longer checked.
    pub fn rot(&mut self, node: usize, what: Rot) -> bool {
        self.crash(node);
        let Node { disk, rng, .. } = &mut self.nodes[node];
        let Some(done) = disk.rot(what, rng) else { return false };
        let kind = match what {
            Rot::Statement => "rotten stores",
            Rot::Blob => "rotten ciphertexts",
            Rot::Share | Rot::Slot(_) => {
                self.lost_shares.insert(node);
                "rotten shares"
            }
            Rot::Audit => "rotten audit logs",
        };
        self.disk_seen(node, kind, format!("n{}: {done} flips", node + 1));
        true
    }

    /// Makes a ciphertext unreadable; the running node notices when it reads it.
    pub fn lose_ciphertext(&mut self, node: usize) {
        if self.nodes[node].running.is_none() {
            return;
        }
        let Node { disk, rng, .. } = &mut self.nodes[node];
        let Some((document, hash)) = disk.lose_ciphertext(rng) else { return };
        self.disk_seen(node, "unreadable ciphertexts", format!("n{} cannot read {hash}", node + 1));
        self.pass_input(node, Input::CiphertextLost { document, hash });
    }

    /// Does what the error of a node that refuses to start tells its operator: moves a damaged store or audit log away
    /// and frees space. The node then starts and gets the missing data from its peers.
    pub fn repair_disk(&mut self, node: usize) {
        let Some(mesh) = self.mesh else { return };
        self.nodes[node].disk.set_full(false);
        while let Some(fault) = self.nodes[node].disk.fault() {
            self.crash(node);
            match fault {
                DiskFault::Store => {
                    self.nodes[node].disk.new_store(mesh.into());
                    self.rolled_back(node, "new stores", "begins a new store");
                }
                DiskFault::Audit => {
                    self.nodes[node].disk.new_audit();
                    self.disk_seen(node, "new audit logs", format!("n{} begins a new audit log", node + 1));
                }
                DiskFault::Full => return,
            }
        }
        self.start(node);
    }

    /// Replaces a node's disk by an empty one that contains only the mesh's genesis. The audit log and the shares are
    /// lost; statements come back from peers.
    ///
    /// From the genesis alone, the node would not know its peers. The new disk therefore gets the mesh document from
    /// the disk of node `from`, as if the operator had copied it.
    pub fn replace_disk(&mut self, node: usize, from: usize) {
        let Some(mesh) = self.mesh else { return };
        self.crash(node);
        let mut disk = self.nodes[from].disk.clone();
        disk.forget_own();
        disk.new_store(mesh.into());
        self.nodes[node].disk = disk;
        self.lost_shares.insert(node);
        self.rolled_back(node, "new disks", "has a new disk");
        self.start(node);
    }

    /// Copies a node's whole disk, for [`World::restore_backup`].
    pub fn back_up(&mut self, node: usize) {
        self.nodes[node].backup = Some(self.nodes[node].disk.clone());
        self.trace.note(self.at, format!("the disk of n{} is copied", node + 1));
    }

    /// Restores the copy of a node's disk while the other nodes have moved on, and starts the node. Returns false if
    /// there is no copy.
    ///
    /// Nothing on such a disk shows that it is old. Statements that only this node had acknowledged since the copy are
    /// lost, and so are its newer shares. The node may vote and attest a second time in matters that it had already
    /// decided.
    pub fn restore_backup(&mut self, node: usize) -> bool {
        let Some(backup) = self.nodes[node].backup.clone() else { return false };
        self.crash(node);
        self.nodes[node].disk = backup;
        self.lost_shares.insert(node);
        self.rolled_back(node, "stale backups", "is put back to an old copy of its disk");
        self.start(node);
        true
    }

    pub(super) fn rolled_back(&mut self, node: usize, kind: &str, what: &str) {
        self.epochs.retain(|(of, ..), _| *of != node);
        self.observe(Observation::RolledBack { node });
        self.disk_seen(node, kind, format!("n{} {what}", node + 1));
        self.stop_expecting(node);
    }

    /// Stops expecting acknowledged statements that this node lost, unless another node has them.
    pub(super) fn stop_expecting(&mut self, node: usize) {
        let gone: Vec<StatementId> =
            self.acknowledged.keys().filter(|id| !self.nodes[node].disk.has(id)).copied().collect();
        for id in gone {
            if !self.nodes[..self.identities].iter().any(|other| other.disk.has(&id)) {
                self.acknowledged.remove(&id);
            }
        }
    }
}

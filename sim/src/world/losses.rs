//! Nodes that are destroyed, the nodes that replace them, and the part of I11 that every step of a node can break.

use keymesh_mesh::replica::Write;
use keymesh_mesh::state::Document;
use keymesh_mesh::view::View;

use super::*;
use crate::checks::Checks;

impl World {
    /// Returns a document as a running node has it.
    pub fn document(&self, node: usize, document: DocumentId) -> Option<&Document> {
        self.nodes[node].replica()?.document(&document)
    }

    /// Destroys a node with its disk, so that it never starts again.
    pub(crate) fn destroy(&mut self, node: usize) {
        if self.is_destroyed(node) {
            return;
        }
        self.crash(node);
        self.nodes[node].disk = Disk::default();
        self.nodes[node].backup = None;
        self.lost_shares.insert(node);
        self.monitor.model.started(node, []);
        self.monitor.model.first_block(node, None);
        self.rolled_back(node, "nodes destroyed", "is destroyed");
    }

    /// Destroys all nodes. The checks start again, because new nodes know only what is in their backup.
    pub(crate) fn destroy_all(&mut self) {
        self.acknowledged.clear();
        (0..self.nodes.len()).for_each(|node| self.destroy(node));
        self.monitor.checks = Checks::default();
        crate::agents::genuine().for_each(|evidence| self.monitor.checks.genuine(evidence));
    }

    /// Returns true if a machine was destroyed, or was a clone that is switched off.
    pub(crate) fn is_destroyed(&self, node: usize) -> bool {
        self.nodes[node].disk.is_empty()
    }

    /// Returns a disk with the statements and ciphertexts that a running node has of these documents, and nothing of its own.
    pub(crate) fn export(&self, node: usize, documents: &[DocumentId]) -> Option<Disk> {
        let (replica, mut writes) = (self.nodes[node].replica()?, Vec::new());
        for &document in documents {
            let held = replica.document(&document)?;
            for id in held.graph().ids() {
                // A statement that the node is still writing is in no answer to a client.
                let bytes = self.monitor.model.statement(&id)?.bytes().to_vec();
                writes.push(Write::Statement { document, id, bytes });
            }
            let needed = |tenant: &TenantState| tenant.wanted_blobs().into_iter().chain(tenant.revocable_blobs());
            for hash in held.tenant().into_iter().flat_map(needed) {
                let bytes = replica.blob(&document, &hash);
                writes.extend(bytes.map(|bytes| Write::Blob { document, hash, bytes }));
            }
            let first = held.blocks().first().filter(|_| held.mesh().is_some());
            writes.extend(first.map(|first| Write::FirstBlock(first.proposal)));
        }
        let mut disk = Disk::default();
        disk.write(writes, Reach::Everything).ok()?;
        Some(disk)
    }

    /// Starts a node with a new identity from a disk, at a provider of its own. Clones must be switched off.
    pub(crate) fn add_node(&mut self, disk: Disk) -> usize {
        let node = self.nodes.len();
        let provider = format!("host{}", node + 1);
        let location = Location { zone: format!("{provider}/z1"), provider };
        let identity = Identity::from_seed(Secret32::random(&mut self.rng));
        self.plant_identity(&format!("n{}'s", node + 1), &identity);
        let mut own = self.nodes[0].rng.clone();
        own.set_stream(NODE_STREAMS + node as u64);
        self.nodes.push(Node::new(identity, node + 1, &location, disk, 0, own));
        self.identities = self.nodes.len();
        self.network.join(node % 3);
        self.places.insert(self.nodes[node].id(), node);
        self.monitor.model.node(node, self.nodes[node].id());
        self.trace.note(self.at, format!("n{} is set up", node + 1));
        self.start(node);
        node
    }

    /// I11: a node never shows an earlier epoch of a committee than before, unless its disk was rolled back or an epoch has
    /// two certificates. Without blocks, a root itself can lose its authority.
    pub(super) fn check_epochs(&mut self, node: usize, view: &View) {
        if self.is_byzantine(node) {
            return;
        }
        let tenants = view.tenants.values().map(|held| held.tenant()).filter(|tenant| tenant.is_at_level_3());
        for root in tenants.flat_map(|tenant| tenant.roots.values()) {
            for (number, committee) in (0u8..).zip(&root.committees) {
                let before = self.epochs.insert((node, root.id, number), committee.epoch).unwrap_or_default();
                if committee.epoch < before && !committee.frozen {
                    let (n, root, epoch) = (node + 1, root.id, committee.epoch);
                    self.violation(format!("I11: n{n} goes back from epoch {before} of {root} to epoch {epoch}"));
                }
            }
        }
    }
}

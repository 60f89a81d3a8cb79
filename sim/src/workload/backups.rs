//! Backups, and the restore of one of them on new nodes after the loss of all others.

use std::collections::BTreeSet;

use keymesh_mesh::state::authority::Rule;
use keymesh_mesh::state::document::RestoreRules;
use keymesh_mesh::state::{DocumentState, Restored};
use keymesh_wire::body::{Body, DenialWaiver};
use keymesh_wire::ids::{DocumentId, NodeId, PrincipalId};
use keymesh_wire::suite::LEVEL;
use keymesh_wire::time::WallTime;

use super::disasters::{Step, TENANT, is_recoverable};
use super::promises::Promise;
use super::{Run, restored_state};
use crate::disk::Disk;
use crate::draw;
use crate::node::EPOCH;

/// Number of nodes that restore a backup.
const NODES: usize = 3;

/// A backup of the mesh and the tenant that disasters hit.
#[derive(Debug)]
pub(crate) struct Backup {
    /// The virtual time at which it was taken.
    taken: u64,
    /// The disk of a node that is set up from it.
    disk: Disk,
    promises: Vec<Promise>,
}

impl Run {
    /// Takes a backup through a node. Keeps it if it has all ciphertexts, holders for every needed root, and enough admins.
    pub(super) fn back_up(&mut self, node: usize) {
        let documents = [self.mesh.into(), self.document()];
        let is_usable = documents.iter().all(|document| self.has_majority(node, *document))
            && self.state(node, TENANT).is_some_and(|state| state.level == Some(LEVEL) && is_recoverable(state));
        let Some(disk) = is_usable.then(|| self.world.export(node, &documents)).flatten() else { return };
        let promises = self.promises(node);
        if !promises.is_empty() {
            self.world.trace.note(self.world.at(), format!("a backup is taken through n{}", node + 1));
            self.backups.push(Backup { taken: self.world.at(), disk, promises });
            self.count("backups");
        }
    }

    /// Destroys all nodes, restores the newest backup or any other one, recovers its roots, and checks that its keys open.
    pub(super) fn lose_everything(&mut self) -> Step {
        if !self.backups.is_empty() && draw::chance(&mut self.world.rng, 500) {
            let chosen = self.place(self.backups.len());
            self.backups.truncate(chosen + 1);
        }
        let Some(Backup { taken, disk, promises }) = self.backups.pop() else {
            self.count("restores left out, because there is no backup");
            return Ok(());
        };
        self.waiting.clear();
        self.world.destroy_all();
        self.world.trace.note(self.world.at(), format!("new nodes restore the backup from {taken} ms"));
        let nodes: Vec<usize> = (0..NODES).map(|_| self.world.add_node(disk.clone())).collect();
        self.pass(500);
        let documents = [self.mesh.into(), self.document()];
        // What only waits for a block takes effect on the new nodes, and the oracle checks that.
        let settled = self.world.document(nodes[0], self.document()).filter(|held| held.awaited().is_empty());
        // The node may archive objects in the meantime, so both states include those in the archive.
        let before = settled.and_then(|held| Some(held.tenant()?.whole()));
        documents.iter().try_for_each(|document| self.activate(&nodes, *document))?;
        documents.iter().try_for_each(|document| self.resubmit(nodes[0], *document))?;
        if let Some(before) = before {
            let now = WallTime(EPOCH + self.world.at());
            restored_state::compare(&before, &self.tenant_at(nodes[0])?.whole(), now)?;
            self.count("restored states compared");
        }
        self.replace_lost(nodes[0])?;
        self.check_promises(nodes[0], &promises)?;
        self.world.check_states();
        self.count("backups restored");
        Ok(())
    }

    /// Lets a document continue on restored nodes, like `keymesh backup activate`.
    fn activate(&mut self, nodes: &[usize], document: DocumentId) -> Step {
        let first = nodes[0];
        let ids: BTreeSet<NodeId> = nodes.iter().map(|node| self.world.node(*node).id()).collect();
        let restore =
            self.world.document(first, document).and_then(|held| held.restore_on(&ids, RestoreRules::Present));
        let restore = Body::Restore(restore.ok_or_else(|| format!("I11: restored nodes cannot continue {document}"))?);
        let added = nodes.iter().map(|node| match document == self.document() {
            true => Body::PlaceNode(self.world.node(*node).placement()),
            false => Body::AdmitNode(self.world.node(*node).card.clone()),
        });
        let signers = self.signers(first, document);
        let sign = |body: Body| self.world.sign_together(first, document, &signers, &body);
        let statements: Vec<_> = added.chain([restore]).flat_map(sign).collect();
        nodes.iter().try_for_each(|node| self.submit_all(*node, &statements))?;
        self.wait_for(&format!("{document} continues on the new nodes"), |run| {
            run.hosts(document).len() == ids.len() && run.agree(&run.survivors())
        })
    }

    /// Lets the admins confirm that no newer denial is missing, and waive those who cannot.
    fn resubmit(&mut self, node: usize, document: DocumentId) -> Step {
        let restored = |run: &Self| -> Option<Restored> {
            let held = run.world.document(node, document)?;
            let restored = match &**held.state() {
                DocumentState::Mesh(mesh) => &mesh.restored,
                DocumentState::Tenant(tenant) => &tenant.restored,
            };
            restored.clone().filter(|_| held.blocks().has(Rule::RESTORES_MAY_LACK_DENIALS))
        };
        let Some(block) = restored(self).map(|restored| restored.block) else { return Ok(()) };
        let is_one_late = self.scenario.rare_acts && draw::chance(&mut self.world.rng, 500);
        let mut signers = self.signers(node, document);
        if is_one_late && signers.len() > 1 {
            signers.pop();
        }
        let statements = self.world.sign_apart(node, document, &signers, &Body::Resubmitted(block));
        self.submit_all(node, &statements)?;
        let absent: Vec<PrincipalId> =
            restored(self).iter().flat_map(|restored| restored.unconfirmed().map(|(admin, _)| *admin)).collect();
        for admin in absent {
            self.decide(node, document, &Body::WaiveDenials(DenialWaiver { block, admin }))?;
        }
        Ok(())
    }
}

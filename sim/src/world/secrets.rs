//! Plants the secrets of a run and searches for them (I1, I10).

use keymesh_custody::mask::SetValues;
use keymesh_mesh::replica::Write;

use keymesh_mesh::custody::slot::Slot;

use super::*;
use crate::people::Creation;

/// The name of all planted set secrets, each of which several custodians have.
const SET_SECRET: &str = "a set secret";

impl World {
    /// Plants a data key, which must then appear only at agents to which it is released.
    pub(crate) fn plant(&mut self, secret: &[u8]) {
        self.plant_as("a data key", secret);
    }

    /// Like [`World::plant`], for any secret, with a description.
    pub(crate) fn plant_as(&mut self, what: &str, secret: &[u8]) {
        self.canaries.plant(what, secret);
    }

    /// Plants the secret parts of an identity. `whose` is a possessive such as `ann's`.
    pub(crate) fn plant_identity(&mut self, whose: &str, identity: &Identity) {
        if !self.canaries.knows(identity.expose_seed()) {
            self.canaries.plant(format!("{whose} seed"), identity.expose_seed());
            self.canaries.plant(format!("{whose} sealing secret"), identity.sealing().expose_secret().expose_secret());
        }
    }

    /// Plants the secrets of a created object.
    pub(crate) fn plant_creation<I>(&mut self, creation: &Creation<I>) {
        if let Some(secret) = &creation.secret {
            self.canaries.plant("a generation's secret", secret.expose_secret());
        }
    }

    pub(super) fn plant_nodes(&mut self) {
        for node in 0..self.nodes.len() {
            let identity = self.nodes[node].identity.clone();
            self.plant_identity(&format!("n{}'s", node + 1), &identity);
        }
    }

    /// Reports a violation if `bytes` contain a planted secret.
    pub(crate) fn search(&mut self, node: usize, does: &str, bytes: &[u8]) {
        if let Some(found) = self.canaries.find(bytes) {
            self.violation(format!("I1: n{} {does} {found}", node + 1));
        }
    }

    /// Searches a pending write for secrets and plants the share in it, which may then appear only in this slot of this
    /// node.
    pub(super) fn search_write(&mut self, node: usize, write: &Write) {
        match write {
            Write::Statement { bytes, .. } => self.search(node, "writes", bytes),
            Write::Blob { bytes, .. } => self.search(node, "writes", bytes),
            Write::Audit(record) => self.search(node, "records", &record.to_payload()),
            Write::Share { slot, share } if matches!(slot.parse(), Ok(Slot::Sets(_))) => {
                let Some((secrets, _)) = SetValues::split(share.expose_secret()) else {
                    return self.violation(format!("n{} writes malformed set secrets", node + 1));
                };
                secrets.iter().for_each(|(_, secret)| self.canaries.plant(SET_SECRET, secret));
            }
            Write::Share { slot, share } => {
                let share = share.expose_secret();
                let Some(scalar) = secret_in(slot, share) else {
                    return self.violation(format!("n{} writes a share of {} bytes", node + 1, share.len()));
                };
                // A machine and its copy have the same shares.
                let place = self.index_of(&self.nodes[node].id()).unwrap_or(node);
                let name = format!("n{}'s share in {slot}", place + 1);
                self.canaries.plant(name.as_str(), scalar);
                if let Some(found) = self.canaries.find(share)
                    && found.what != name
                {
                    self.violation(format!("I1: n{} writes into {slot} {found}", node + 1));
                }
            }
            Write::EraseStatement { .. }
            | Write::EraseBlob { .. }
            | Write::EraseShare { .. }
            | Write::FirstBlock(_)
            | Write::ChainLink { .. } => {}
        }
    }

    /// Returns the ciphertexts and the secrets in slots that a node is about to erase.
    pub(super) fn to_erase(&self, node: usize, writes: &[Write]) -> Vec<Vec<u8>> {
        let gone: BTreeSet<_> = writes
            .iter()
            .filter_map(|write| match write {
                Write::EraseBlob { document, hash } => Some((*document, *hash)),
                _ => None,
            })
            .collect();
        let slots: BTreeSet<&str> = writes
            .iter()
            .filter_map(|write| match write {
                Write::EraseShare { slot } => Some(slot.as_str()),
                _ => None,
            })
            .collect();
        if gone.is_empty() && slots.is_empty() {
            return Vec::new();
        }
        let stored = self.nodes[node].disk.stored();
        let blobs = stored.blobs.into_iter().filter(|(document, hash, _)| gone.contains(&(*document, *hash)));
        let shares = stored.shares.iter().filter(|(slot, _)| slots.contains(slot.as_str()));
        let scalars = shares.filter_map(|(slot, share)| secret_in(slot, share.expose_secret()).map(|s| s.to_vec()));
        blobs.map(|(.., bytes)| bytes).chain(scalars).collect()
    }

    /// I10: a node does not accept destroyed ciphertexts from a peer or client again, unless the destruction has become
    /// void because its authors had lost their rights: then the key is live again. A node whose clock was ahead may also
    /// fetch what it erased too early.
    pub(super) fn check_readmitted(&mut self, node: usize, writes: &[Write]) {
        for write in writes {
            match write {
                Write::EraseBlob { hash, .. } => {
                    self.nodes[node].erased.insert(*hash);
                }
                Write::Blob { document, hash, .. } if self.nodes[node].erased.contains(hash) => {
                    let held = self.nodes[node].replica().and_then(|replica| replica.document(document));
                    let lives = held.and_then(|held| held.tenant()).is_some_and(|t| t.wanted_blobs().contains(hash));
                    if lives {
                        self.monitor.coverage.count("destructions that lost their authority");
                        continue;
                    }
                    let now = self.nodes[node].now(self.at).wall;
                    let tenant = held.and_then(|held| held.tenant());
                    if tenant.is_some_and(|tenant| tenant.blobs_revocable_at(now).contains(hash)) {
                        continue;
                    }
                    self.violation(format!("I10: n{} accepts {hash} again, which it had destroyed", node + 1));
                }
                _ => {}
            }
        }
    }

    /// I10: erased bytes are nowhere on the disk, including freed pages.
    pub(super) fn check_erased(&mut self, node: usize, erased: &[Vec<u8>]) {
        for bytes in erased {
            if self.nodes[node].disk.contains(bytes) {
                self.violation(format!("I10: n{} still has bytes on its disk that it erased", node + 1));
            }
        }
    }

    /// I10: a node that confirms the erasure of a key has none of its ciphertexts.
    pub(super) fn check_confirmed(&mut self, node: usize, id: &StatementId) {
        let Some(statement) = self.monitor.model.statement(id) else { return };
        let Some(Body::ConfirmErasure(keys)) = statement.body() else { return };
        let document = statement.document();
        let held = self.nodes[node].replica().and_then(|replica| replica.document(&document));
        let Some(tenant) = held.and_then(|held| held.tenant()) else { return };
        let erased = keys.iter().filter_map(|key| tenant.keys.get(key)).flat_map(|key| key.ciphertexts());
        let erased: BTreeSet<_> = erased.collect();
        let left = self.nodes[node].disk.stored().blobs.into_iter().any(|(_, hash, _)| erased.contains(&hash));
        if left {
            self.violation(format!("I10: n{} confirms the erasure of a key that is still on its disk", node + 1));
        }
    }

    /// Searches everything that remains after a run for planted secrets: the timeline, warnings, and all disks.
    pub(crate) fn check_secrets(&mut self) {
        let mut wrong = Vec::new();
        for (at, line) in self.trace.timeline() {
            if let Some(found) = self.canaries.find(line.as_bytes()) {
                wrong.push(format!("I1: the timeline shows {found} at {at} ms"));
            }
        }
        for (machine, node) in self.nodes.iter().enumerate() {
            let place = self.index_of(&node.id()).unwrap_or(machine);
            let stored = node.disk.stored();
            let files = stored.statements.iter().chain(stored.blobs.iter().map(|(.., bytes)| bytes));
            let records: Vec<Vec<u8>> = node.disk.audit().iter().map(|record| record.to_payload()).collect();
            for bytes in files.chain(&records) {
                if let Some(found) = self.canaries.find(bytes) {
                    wrong.push(format!("I1: n{}'s disk contains {found}", place + 1));
                }
            }
            for (slot, share) in &stored.shares {
                let found = self.canaries.find(share.expose_secret());
                let own = match slot.parse() {
                    Ok(Slot::Sets(_)) => SET_SECRET.to_owned(),
                    _ => format!("n{}'s share in {slot}", place + 1),
                };
                if found.as_ref().is_none_or(|found| found.what != own) {
                    wrong.push(format!("I1: n{}'s slot {slot} contains {found:?}", place + 1));
                }
            }
        }
        wrong.into_iter().for_each(|wrong| self.violation(wrong));
    }

    /// I10: the debug output of a node's core and view contains no planted secret.
    pub fn check_printed(&mut self, node: usize) {
        let printed = self.nodes[node].running.as_ref().map(|running| format!("{running:?}")).unwrap_or_default();
        if let Some(found) = self.canaries.find(printed.as_bytes()) {
            self.violation(format!("I10: the debug output of n{} contains {found}", node + 1));
        }
    }
}

/// Returns the scalar in the contents of a slot. A share ends with it. In a one-time key, it precedes the proof, which
/// consists of two scalars with a prefix of two bytes each.
fn secret_in<'a>(slot: &str, exposed: &'a [u8]) -> Option<&'a [u8; 32]> {
    match slot.parse().ok()? {
        Slot::Key(_) => exposed.get(..exposed.len().checked_sub(2 * 34)?)?.last_chunk(),
        Slot::Made { .. } | Slot::Epoch { .. } => exposed.last_chunk(),
        // The first secret follows the numbers of the sets.
        Slot::Sets(_) => exposed.get(8..)?.first_chunk(),
    }
}

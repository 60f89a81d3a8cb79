//! The current addresses of nodes, as learned during one command.
//!
//! Nodes whose addresses changed sign records of the new ones, and every node returns the records that it knows. These
//! override the addresses in the context and on the nodes' cards, unless the saved address answered: users also reach
//! nodes through tunnels, which no record contains.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};

use keymesh_wire::addresses::{self, AddressRecord};
use keymesh_wire::body::NodeCard;
use keymesh_wire::ids::{MeshId, NodeId};

use super::context::Context;

/// The addresses learned so far.
#[derive(Debug, Default)]
pub struct AddressCache(Mutex<CachedAddresses>);

#[derive(Debug, Default)]
struct CachedAddresses {
    /// The doors that were tried, and whether they answered.
    tried: BTreeMap<SocketAddr, bool>,
    records: BTreeMap<NodeId, AddressRecord>,
    /// Nodes whose addresses differ from their cards.
    moved: BTreeSet<NodeId>,
}

impl AddressCache {
    fn learnt(&self) -> MutexGuard<'_, CachedAddresses> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records whether a door answered.
    pub fn note(&self, door: SocketAddr, has_answered: bool) {
        self.learnt().tried.insert(door, has_answered);
    }

    /// Returns true if a door was tried and did not answer.
    pub(crate) fn has_failed(&self, door: SocketAddr) -> bool {
        self.learnt().tried.get(&door) == Some(&false)
    }

    /// Adds the records that a node returned.
    pub(crate) fn learn(&self, mesh: MeshId, envelopes: &[Vec<u8>]) {
        let mut learnt = self.learnt();
        for (node, record) in addresses::newest(mesh, envelopes) {
            if learnt.records.get(&node).is_none_or(|known| known.counter < record.counter) {
                learnt.records.insert(node, record);
            }
        }
    }

    /// Compares the records with the cards of the mesh's nodes.
    pub fn compare<'c>(&self, cards: impl Iterator<Item = &'c NodeCard>) {
        let learnt = &mut *self.learnt();
        for card in cards.filter(|card| card.is_reachable()) {
            // A second address alone is no move.
            let stays =
                |record: &AddressRecord| record.peers.starts_with(&card.mesh) && record.door.starts_with(&card.door);
            if !learnt.records.get(&card.node).is_none_or(stays) {
                learnt.moved.insert(card.node);
            }
        }
    }

    /// Returns the doors of a node: from its newest record, or else from its card.
    pub fn doors(&self, card: &NodeCard) -> Vec<SocketAddr> {
        // A node that accepts no connections may have older records.
        match self.learnt().records.get(&card.node).filter(|_| card.is_reachable()) {
            Some(record) => record.door_addresses(),
            None => card.door.iter().filter_map(|door| door.parse().ok()).collect(),
        }
    }

    /// Returns the current door of a node whose saved door is `remembered`.
    pub fn door(&self, node: &NodeId, remembered: SocketAddr) -> SocketAddr {
        let learnt = self.learnt();
        let is_outdated = match learnt.tried.get(&remembered) {
            Some(has_answered) => !has_answered,
            None => learnt.moved.contains(node),
        };
        let newest = learnt.records.get(node).filter(|_| is_outdated);
        newest.and_then(|record| record.door_addresses().first().copied()).unwrap_or(remembered)
    }

    /// Updates the doors in a context. Returns true if any changed.
    pub(crate) fn correct(&self, context: &mut Context) -> bool {
        let mut is_corrected = false;
        for node in &mut context.nodes {
            let door = self.door(&node.node, node.door);
            is_corrected |= door != node.door;
            node.door = door;
        }
        is_corrected
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::envelope::Verified;
    use keymesh_wire::secret::Secret32;
    use keymesh_wire::sign::Identity;
    use keymesh_wire::suite::Suite;

    use super::*;

    #[test]
    fn a_newer_door_replaces_the_saved_one_unless_that_answered() {
        let (mesh, node) = (MeshId::from_bytes([1; 32]), Identity::from_seed(Secret32::build(|out| out.fill(1))));
        let id = node.principal();
        let at = |text: &str| text.parse::<SocketAddr>().expect("an address");
        let record = AddressRecord {
            suite: Suite::V1,
            mesh,
            node: id,
            counter: 2,
            peers: vec!["10.0.0.2:1".into()],
            door: vec!["10.0.0.2:2".into()],
        };
        let card = NodeCard {
            node: id,
            sealing: [0; 32],
            name: "n1".into(),
            zone: "aws/a".into(),
            provider: "aws".into(),
            mesh: vec!["10.0.0.1:1".into()],
            door: vec!["10.0.0.1:2".into()],
        };
        let (old, new) = (at("10.0.0.1:2"), at("10.0.0.2:2"));
        let known = AddressCache::default();
        assert_eq!(known.door(&id, old), old);
        known.learn(mesh, &[Verified::sign(record, &node).bytes().to_vec()]);
        assert_eq!(known.door(&id, old), old, "it may be a tunnel");
        known.compare([&card].into_iter());
        assert_eq!((known.door(&id, old), known.doors(&card)), (new, vec![new]));
        known.note(old, true);
        assert_eq!(known.door(&id, old), old);
        known.note(old, false);
        assert_eq!(known.door(&id, old), new);
    }
}

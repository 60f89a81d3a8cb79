//! A node's current addresses, signed by the node itself.
//!
//! A node's card, signed by the operators who admitted it, contains addresses, but these can change. A node therefore
//! signs a record of its current addresses, and members forward it. The record with the highest counter is valid.
//!
//! A record grants no right and proves no identity: a client that connects to an address checks that the peer has the
//! node's key. A false record can only make others try the few addresses in it. The addresses in the card remain the
//! fallback.
//!
//! So one correct address is enough to find all nodes again. New invites would need endorsements, which need
//! connections, and a directory would be another service to which others can write.
//!
//! A node's second address is only in this record, and not on its card. Private addresses repeat between networks, and
//! commands need every address on a card to work.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use minicbor::{Decode, Encode};

use crate::body::NodeCard;
use crate::envelope::{ENVELOPE_OVERHEAD, Signable, Verified};
use crate::ids::{MeshId, NodeId, PrincipalId};
use crate::suite::Suite;

/// The maximum number of addresses of one kind in a record. A node has one per address family.
pub const RECORD_ADDRESSES: usize = 2;

/// The maximum size of a record in bytes, including the envelope.
pub const RECORD_BYTES: usize = AddressRecord::LIMIT + ENVELOPE_OVERHEAD;

/// A node's current addresses, as it signs them.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct AddressRecord {
    #[n(0)]
    pub suite: Suite,
    #[n(1)]
    pub mesh: MeshId,
    #[n(2)]
    pub node: NodeId,
    /// Increases with every record of the node. It is not a time, so a wrong clock does no harm.
    #[n(3)]
    pub counter: u64,
    /// Addresses for other nodes, as `ip:port`.
    #[n(4)]
    pub peers: Vec<String>,
    /// Addresses of the HTTPS door, for agents and users, as `ip:port`.
    #[n(5)]
    pub door: Vec<String>,
}

impl Signable for AddressRecord {
    const DOMAIN: &'static str = "keymesh node addresses v1";
    const LIMIT: usize = 512;

    fn signer(&self) -> PrincipalId {
        self.node
    }
}

impl AddressRecord {
    /// Returns the addresses for other nodes.
    pub fn peer_addresses(&self) -> Vec<SocketAddr> {
        literal(&self.peers)
    }

    /// Returns the addresses for agents and users.
    pub fn door_addresses(&self) -> Vec<SocketAddr> {
        literal(&self.door)
    }

    /// Returns true if the card contains the same addresses.
    pub fn agrees_with(&self, card: &NodeCard) -> bool {
        self.peers == card.mesh && self.door == card.door
    }

    /// Returns true if the record has a valid number of addresses and a client could connect to each of them.
    fn is_sound(&self) -> bool {
        [&self.peers, &self.door].into_iter().all(|written| {
            let literal = literal(written);
            let is_usable = |address: &SocketAddr| address.port() != 0 && !address.ip().is_unspecified();
            (1..=RECORD_ADDRESSES).contains(&written.len())
                && literal.len() == written.len()
                && literal.iter().all(is_usable)
        })
    }
}

fn literal(addresses: &[String]) -> Vec<SocketAddr> {
    addresses.iter().filter_map(|address| address.parse().ok()).collect()
}

/// Opens a record of a node of `mesh`; `None` if it is invalid or belongs to another mesh.
pub fn open(mesh: MeshId, envelope: &[u8]) -> Option<Verified<AddressRecord>> {
    let record = Verified::<AddressRecord>::from_bytes(envelope).ok()?;
    (record.suite == Suite::V1 && record.mesh == mesh && record.is_sound()).then_some(record)
}

/// Returns the newest record of each node in `envelopes`, ignoring invalid records and those of other meshes.
pub fn newest(mesh: MeshId, envelopes: &[Vec<u8>]) -> BTreeMap<NodeId, AddressRecord> {
    let mut newest: BTreeMap<NodeId, AddressRecord> = BTreeMap::new();
    for record in envelopes.iter().filter_map(|envelope| open(mesh, envelope)) {
        let record = record.into_payload();
        if newest.get(&record.node).is_none_or(|known| known.counter < record.counter) {
            newest.insert(record.node, record);
        }
    }
    newest
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::secret::Secret32;
    use crate::sign::Identity;

    const MESH: MeshId = MeshId::from_bytes([1; 32]);

    fn record(seed: u8, counter: u64, door: &[&str]) -> Vec<u8> {
        let node = Identity::from_seed(Secret32::build(|out| out.fill(seed)));
        let record = AddressRecord {
            suite: Suite::V1,
            mesh: MESH,
            node: node.principal(),
            counter,
            peers: vec!["[2001:db8::1]:7400".into()],
            door: door.iter().map(|address| (*address).to_owned()).collect(),
        };
        Verified::sign(record, &node).bytes().to_vec()
    }

    #[test]
    fn the_record_with_the_highest_counter_is_used() {
        let records = [record(1, 2, &["10.0.0.2:1"]), record(1, 3, &["10.0.0.3:1"]), record(1, 1, &["10.0.0.1:1"])];
        let newest = newest(MESH, &records);
        assert_eq!(newest.len(), 1);
        assert_eq!(newest.values().next().expect("a record").door, ["10.0.0.3:1"]);
    }

    #[test]
    fn altered_records_and_those_of_another_mesh_are_rejected() {
        let good = record(1, 1, &["10.0.0.1:7401"]);
        assert!(open(MESH, &good).is_some());
        assert!(open(MeshId::from_bytes([2; 32]), &good).is_none());
        let at = good.windows(4).position(|bytes| bytes == b"7401").expect("the port");
        let mut forged = good;
        forged[at] = b'8';
        assert!(open(MESH, &forged).is_none());
    }

    #[test]
    fn a_record_with_host_names_too_many_or_no_addresses_is_rejected() {
        for door in
            [&[][..], &["node.example:1"], &["0.0.0.0:1"], &["10.0.0.1:0"], &["1.1.1.1:1", "1.1.1.2:1", "1.1.1.3:1"]]
        {
            assert!(open(MESH, &record(1, 1, door)).is_none(), "{door:?}");
        }
    }
}

//! The nodes of each test network: their zones, and their addresses on this machine.
//!
//! Every node has its own loopback address with free ports, as it would have its own address on a real network.

use std::net::{Ipv4Addr, SocketAddr};

use serde::{Deserialize, Serialize};

use crate::error::TestnetError;
use crate::ports;

/// The name and location of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place {
    pub name: &'static str,
    /// Its zone, as `provider/zone`.
    pub zone: &'static str,
}

/// Two, two and one node in three clouds. With a threshold of 3 of 5, no provider holds three shares, and any one zone
/// can fail.
pub const THREE_CLOUDS: [Place; 5] = [
    Place { name: "aws-1", zone: "aws/eu-west-1a" },
    Place { name: "aws-2", zone: "aws/eu-west-1a" },
    Place { name: "gcp-1", zone: "gcp/europe-west4-b" },
    Place { name: "gcp-2", zone: "gcp/europe-west4-b" },
    Place { name: "azure-1", zone: "azure/westeurope-1" },
];

/// One node in each of three clouds, as in the quickstart. The root has a threshold of 2 of 3.
pub const THREE_NODES: [Place; 3] = [
    Place { name: "n1", zone: "aws/eu-west-1a" },
    Place { name: "n2", zone: "gcp/europe-west4-b" },
    Place { name: "n3", zone: "azure/westeurope-1" },
];

/// `THREE_NODES` and a fourth node that initially holds no share.
pub const THREE_NODES_AND_ONE: [Place; 4] =
    [THREE_NODES[0], THREE_NODES[1], THREE_NODES[2], Place { name: "n4", zone: "own/hall-1" }];

/// `THREE_CLOUDS` with a second node in the third cloud and one node in a fourth, to which shares can move.
pub const FOUR_CLOUDS: [Place; 7] = [
    THREE_CLOUDS[0],
    THREE_CLOUDS[1],
    THREE_CLOUDS[2],
    THREE_CLOUDS[3],
    THREE_CLOUDS[4],
    Place { name: "azure-2", zone: "azure/westeurope-2" },
    Place { name: "own-1", zone: "own/hall-1" },
];

/// Five nodes at a provider and three at its customer, each in a separate zone.
pub(crate) const PROVIDER_AND_CUSTOMER: [Place; 8] = [
    Place { name: "p1", zone: "provider/zone-a" },
    Place { name: "p2", zone: "provider/zone-b" },
    Place { name: "p3", zone: "provider/zone-c" },
    Place { name: "p4", zone: "provider/zone-d" },
    Place { name: "p5", zone: "provider/zone-e" },
    Place { name: "c1", zone: "customer/hall-1" },
    Place { name: "c2", zone: "customer/hall-2" },
    Place { name: "c3", zone: "customer/hall-3" },
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Addresses {
    /// For other nodes.
    pub mesh: SocketAddr,
    /// For agents and users: the HTTPS API.
    pub door: SocketAddr,
}

impl Place {
    /// Returns a place whose names stay in memory until the program ends.
    pub fn named(name: &str, zone: &str) -> Self {
        Self { name: name.to_owned().leak(), zone: zone.to_owned().leak() }
    }

    /// Returns the owner of the hardware there.
    pub fn provider(&self) -> &'static str {
        self.zone.split('/').next().unwrap_or(self.zone)
    }
}

/// Returns free addresses for `count` nodes, each on its own loopback address.
///
/// # Errors
/// [`TestnetError::Io`] if no port is free.
pub fn addresses(count: usize) -> Result<Vec<Addresses>, TestnetError> {
    (0..count).map(addresses_of).collect()
}

/// Returns free addresses for the node with this index.
pub(crate) fn addresses_of(index: usize) -> Result<Addresses, TestnetError> {
    let ip = Ipv4Addr::new(127, 0, 0, u8::try_from(index % 200).unwrap_or_default() + 11);
    Ok(Addresses { mesh: ports::address(ip)?, door: ports::address(ip)? })
}

/// Returns free addresses on 127.0.0.1, for servers whose certificates are valid for it.
///
/// # Errors
/// As [`addresses`].
pub fn local_addresses<const N: usize>() -> Result<[SocketAddr; N], TestnetError> {
    let mut found = [SocketAddr::from((Ipv4Addr::LOCALHOST, 0)); N];
    for address in &mut found {
        *address = ports::address(Ipv4Addr::LOCALHOST)?;
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn no_provider_reaches_the_threshold_and_any_zone_can_fail() {
        let zones: BTreeSet<_> = THREE_CLOUDS.map(|place| place.zone).into();
        for zone in zones {
            let there = THREE_CLOUDS.iter().filter(|place| place.zone == zone).count();
            assert!(there < 3 && THREE_CLOUDS.len() - there >= 3, "{zone}");
        }
    }

    #[test]
    fn every_node_has_its_own_addresses() {
        let all = addresses(5).expect("addresses");
        let ips: BTreeSet<_> = all.iter().map(|node| node.door.ip()).collect();
        assert_eq!(ips.len(), 5);
        assert!(all.iter().all(|node| node.mesh.ip() == node.door.ip()));
        let ports: BTreeSet<_> = all.iter().flat_map(|node| [node.mesh.port(), node.door.port()]).collect();
        assert_eq!(ports.len(), 10);
    }
}

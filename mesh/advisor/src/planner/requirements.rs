//! What a planned mesh needs: machines, and round trips between zones.

use serde::Serialize;

use super::{Plan, PlannedNode};

/// The memory of a node without keys, in MB, as in `docs/internals/measurements.md`.
const NODE_MB: u64 = 80;
/// The memory for each key, in bytes.
const KEY_BYTES: u64 = 2_400;
/// The number of quorum keys that a node with two processors releases per second on new connections, as in
/// `docs/internals/measurements.md`.
const SERVED_PER_S: u32 = 570;

/// The machine that a node needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct NodeSize {
    pub processors: u32,
    /// The memory of the machine in GB, with room for the system and for twice as many keys.
    pub memory_gb: u64,
    /// The memory that the node itself uses, in MB.
    pub used_mb: u64,
    /// The time in seconds until one node has served all machines after they started at once.
    pub restart_s: u32,
}

/// The distance between two nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Distance {
    SameZone,
    SameProvider,
    OtherProvider,
}

/// The custodians that releases wait for, as seen from one zone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RoundTrip {
    pub zone: String,
    /// The distance to the last custodian that is needed. A release of a leased key needs none while the nearest node has a
    /// lease.
    pub custodians: Distance,
}

impl Plan {
    /// Estimates the machine of each node from measured figures.
    pub fn node_size(&self) -> NodeSize {
        let used_mb = NODE_MB + u64::from(self.answers.keys) * KEY_BYTES / 1_000_000;
        NodeSize {
            processors: 2,
            memory_gb: (2 * used_mb).div_ceil(1_000).next_power_of_two(),
            used_mb,
            restart_s: self.answers.machines.div_ceil(SERVED_PER_S),
        }
    }

    /// Returns how far the custodians are from each zone. The node there sends one request to all of them at once, so a
    /// release takes one round trip to the last one that is needed.
    pub fn round_trips(&self) -> Vec<RoundTrip> {
        let mut zones: Vec<&PlannedNode> = self.nodes.iter().collect();
        zones.dedup_by(|node, before| node.zone == before.zone);
        let trip = |here: &PlannedNode| RoundTrip { zone: here.zone.clone(), custodians: self.last_needed(here) };
        zones.into_iter().map(trip).collect()
    }

    fn last_needed(&self, here: &PlannedNode) -> Distance {
        let last = self.committees.iter().filter_map(|committee| {
            let members = self.nodes.iter().filter(|node| committee.nodes.contains(&node.name));
            let mut distances: Vec<Distance> = members.map(|node| here.distance(node)).collect();
            distances.sort_unstable();
            distances.get(usize::from(committee.threshold) - 1).copied()
        });
        last.max().unwrap_or(Distance::SameZone)
    }
}

impl PlannedNode {
    fn distance(&self, other: &Self) -> Distance {
        if self.zone == other.zone {
            Distance::SameZone
        } else if self.provider == other.provider {
            Distance::SameProvider
        } else {
            Distance::OtherProvider
        }
    }
}

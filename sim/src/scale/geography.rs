//! The geography of a large mesh: the locations of its nodes, and the latency between them.
//!
//! There are six zones on a plane with one millisecond of one-way latency as its unit: three on one continent, and
//! three far away from it and from each other. Nodes are assigned to zones in turn. The latency of a frame is the
//! distance plus half a millisecond, and up to a twentieth more.

use rand_core::Rng;

use crate::draw;

/// The position of each zone, in milliseconds.
const ZONES: [(f64, f64); 6] = [(0.0, 0.0), (44.0, -4.0), (3.0, 2.0), (70.0, 9.0), (-9.0, 8.0), (-62.0, 25.0)];
/// Minimum latency of a frame, in microseconds.
const MIN_LATENCY: u64 = 500;
/// Maximum additional latency, as the divisor of the minimum.
const LATE: u64 = 20;

/// Returns the zone of a node.
pub fn zone(place: usize) -> usize {
    place % ZONES.len()
}

/// Returns true if a node is overseas, which applies to every other zone. Partitions separate these from the rest.
pub(crate) fn is_far(place: usize) -> bool {
    zone(place) % 2 == 1
}

/// Returns the minimum latency between two nodes, in microseconds.
fn distance(from: usize, to: usize) -> u64 {
    let ((ax, ay), (bx, by)) = (ZONES[zone(from)], ZONES[zone(to)]);
    MIN_LATENCY + ((ax - bx).hypot(ay - by) * 1000.0).round() as u64
}

/// Draws the latency of one frame, in microseconds.
pub fn latency(from: usize, to: usize, rng: &mut impl Rng) -> u64 {
    let least = distance(from, to);
    least + draw::between(rng, 0, least / LATE)
}

/// Returns the one-way diameter of the mesh: the maximum latency between any two of `nodes`, in microseconds.
pub(crate) fn diameter(nodes: usize) -> u64 {
    let zones = nodes.min(ZONES.len());
    let pairs = (0..zones).flat_map(|a| (0..zones).map(move |b| distance(a, b)));
    pairs.max().map_or(0, |least| least + least / LATE)
}

#[cfg(test)]
mod tests {
    use rand_chacha::ChaCha20Rng;
    use rand_core::SeedableRng;

    use super::*;

    #[test]
    fn no_frame_takes_longer_than_the_diameter() {
        let mut rng = ChaCha20Rng::seed_from_u64(1);
        let longest = (0..12).flat_map(|a| (0..12).map(move |b| (a, b))).map(|(a, b)| latency(a, b, &mut rng)).max();
        assert!(longest.is_some_and(|longest| longest <= diameter(12) && longest > diameter(12) * 9 / 10));
    }
}

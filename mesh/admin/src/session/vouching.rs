//! The number of nodes that have to report a fact which no signature proves, such as the time.

use keymesh_wire::quorum::Quorum;

/// Returns f + 1 for this number of nodes. One node is enough only if there is no other.
pub(crate) fn nodes_to_vouch(nodes: usize) -> usize {
    Quorum::of_voters(nodes).to_acknowledge()
}

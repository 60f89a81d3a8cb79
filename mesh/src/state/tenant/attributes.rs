//! The encrypted attributes of a key, which gateways store for their clients.
//!
//! Attributes replace those that their author had seen. Of concurrent ones, those with the latest date count.
//!
//! The thief of a gateway can date attributes far ahead. This does not help against authors who have seen them. Against
//! others, it helps only until the next block, whose time then limits the date.
//!
//! Nodes erase replaced attributes once the newer ones are final. Until then, a denial of their author can void these, and
//! the earlier ones count again. A node that lacks the ciphertext of the newest attributes shows the earlier ones.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use keymesh_wire::ids::BlobHash;

use crate::archive::record;
use crate::state::authority::Authority;
use crate::state::graph::{Graph, Index};

/// The ciphertexts of a key's earlier attributes. Each list starts with the newest.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EarlierAttributes {
    /// Those that can count again.
    pub(super) kept: Vec<BlobHash>,
    /// Those that nodes erase.
    pub(super) obsolete: Vec<BlobHash>,
}

record!(EarlierAttributes { kept, obsolete });

/// Returns the attributes that count among those `set` by these statements, and the earlier ones if there are any.
pub(super) fn fold_attributes(
    graph: &Graph,
    authority: &Authority<'_>,
    set: &[(Index, BlobHash)],
) -> (Option<BlobHash>, Option<Box<EarlierAttributes>>) {
    let Some(newest) = last(graph, authority, set) else { return (None, None) };
    let is_final = |(index, _): &(Index, BlobHash)| authority.blocks().is_final(*index);
    let (finals, open): (Vec<_>, Vec<_>) = set.iter().copied().partition(is_final);
    // The order of final statements never changes, so of these, only the last one can count again.
    let last_final = last(graph, authority, &finals);
    let mut kept: BTreeSet<BlobHash> = open.iter().map(|(_, hash)| *hash).chain(last_final).collect();
    let finals: BTreeSet<BlobHash> = finals.iter().map(|(_, hash)| *hash).collect();
    let obsolete: BTreeSet<BlobHash> = finals.difference(&kept).copied().collect();
    kept.remove(&newest);
    let mut order = set.to_vec();
    order.sort_by_key(|(index, hash)| (authority.is_late(*index), Reverse(graph.entries()[*index].height()), *hash));
    let in_order = |mut hashes: BTreeSet<BlobHash>| {
        order.iter().map(|(_, hash)| *hash).filter(|hash| hashes.remove(hash)).collect()
    };
    let earlier = EarlierAttributes { kept: in_order(kept), obsolete: in_order(obsolete) };
    (Some(newest), (earlier != EarlierAttributes::default()).then(|| Box::new(earlier)))
}

/// Returns the attributes that count among these.
///
/// This is the last element of a total order in which each statement follows its ancestors: by the latest date of the
/// statement and its ancestors among these, then by height.
fn last(graph: &Graph, authority: &Authority<'_>, set: &[(Index, BlobHash)]) -> Option<BlobHash> {
    let mut candidates = set.to_vec();
    // Attributes whose author had lost the right to them count only if there are no others.
    if set.iter().any(|(index, _)| !authority.is_late(*index)) {
        candidates.retain(|(index, _)| !authority.is_late(*index));
    }
    let place = |index: Index| (graph.entries()[index].height(), graph.entries()[index].statement.id());
    let date = |index: Index| (authority.signed_at(index), graph.entries()[index].statement.time(), place(index));
    let (latest, _) = candidates.iter().copied().max_by_key(|(index, _)| date(*index))?;
    let indexes: BTreeSet<Index> = candidates.iter().map(|(index, _)| *index).collect();
    let later = graph.descendants_among(latest, &indexes);
    candidates.retain(|(index, _)| *index == latest || later.contains(index));
    candidates.into_iter().max_by_key(|(index, _)| place(*index)).map(|(_, hash)| hash)
}

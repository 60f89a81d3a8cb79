//! Which generations of a keyring were opened after which others.
//!
//! Each generation lists all that its author had seen, and nodes compare a digest of these lists. Their length grows with the
//! square of the number of generations. A large keyring therefore lists only what decides which generation is current.

use std::collections::BTreeSet;

use keymesh_wire::body::GenerationRef;

use super::GenerationState;
use crate::state::authority::{Authority, Rule};
use crate::state::graph::{Graph, Index};

/// The number of generations up to which the lists of a keyring are complete.
const LISTED: usize = 64;
/// The same in tenants that nodes of released versions serve. They always compute complete lists.
const LISTED_WITH_RELEASED_NODES: usize = 256;

/// Fills [`GenerationState::after`]. `made` are the statements of the generations, in the same order.
pub(super) fn list_earlier(graph: &Graph, authority: &Authority<'_>, made: &[Index], all: &mut [GenerationState]) {
    // Only openings precede each other; nothing depends on the position of a copy.
    let opened: Vec<usize> = (0..all.len()).filter(|place| !all[*place].is_copy).collect();
    let listed = if authority.has(Rule::FEW_GENERATIONS_ARE_LISTED) { LISTED } else { LISTED_WITH_RELEASED_NODES };
    if opened.len() <= listed {
        for later in &opened {
            let seen = opened.iter().filter(|earlier| graph.precedes(made[**earlier], made[*later]));
            all[*later].after = seen.map(|earlier| all[*earlier].id).collect();
        }
        return;
    }
    let sound: Vec<usize> = opened.into_iter().filter(|place| all[*place].is_sound(&|_| true)).collect();
    let attested = sound.iter().copied().filter(|place| all[*place].is_attested()).collect();
    for rivals in [sound, attested] {
        list_once(graph, made, all, rivals);
    }
}

/// Lists each of the `rivals` that is not among the newest ones once, at the first of these whose author had seen it.
fn list_once(graph: &Graph, made: &[Index], all: &mut [GenerationState], rivals: Vec<usize>) {
    let mut newest = graph.newest(rivals.iter().copied(), |place| made[*place]);
    newest.sort_by_key(|place| all[*place].id.opened);
    let set_of = |places: &[usize]| graph.pivotal_set(places.iter().map(|place| made[*place]));
    let is_newest: BTreeSet<usize> = newest.iter().copied().collect();
    let older: Vec<usize> = rivals.into_iter().filter(|place| !is_newest.contains(place)).collect();
    let mut left: Vec<_> = older.chunks(64).map(|places| (set_of(places), places.to_vec())).collect();
    for later in newest {
        for (set, places) in left.iter_mut().filter(|(set, _)| graph.builds_on_any(made[later], set)) {
            let seen = places.extract_if(.., |earlier| graph.precedes(made[*earlier], made[later]));
            let seen: Vec<GenerationRef> = seen.map(|earlier| all[earlier].id).collect();
            all[later].after.extend(seen);
            *set = set_of(places);
        }
    }
}

/// Returns the generation that no other one of these was opened after, or the one with the lowest id if there are several.
pub(super) fn newest<'k>(rivals: &[&'k GenerationState]) -> Option<&'k GenerationState> {
    let mut left: BTreeSet<GenerationRef> = rivals.iter().map(|generation| generation.id).collect();
    for later in rivals.iter().rev() {
        if later.after.len() < left.len() {
            for earlier in &later.after {
                left.remove(earlier);
            }
        } else {
            left.retain(|earlier| !later.after.contains(earlier));
        }
    }
    rivals.iter().copied().filter(|generation| left.contains(&generation.id)).min_by_key(|newest| newest.id.opened)
}

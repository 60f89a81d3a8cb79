//! The owner of a key: the machine that its creation names, until admins assign another one, or a successor inherits it.
//!
//! An assignment takes the key from its owner as soon as enough admins support it, and gives it to the next one only in
//! its block (I4). If statements disagree, no machine owns the key until an assignment replaces them.

use itertools::Itertools;
use keymesh_wire::body::{Body, InstanceFacts, KeyState, NewKey, Owner, OwnerChange, Transfer};
use keymesh_wire::ids::KeyId;

use super::{Key, TenantState};
use crate::state::authority::{Authority, Rule};
use crate::state::graph::{Graph, Index};

impl Key {
    /// Returns true if the machine with these facts owns the key.
    pub fn is_owned_by(&self, facts: &InstanceFacts) -> bool {
        self.owner.as_ref().is_some_and(|owner| owner.is(facts))
    }
}

impl TenantState {
    /// Returns true if a key goes only to its owner and borrowers, unless a permit is marked as sharing.
    pub fn is_reserved(&self, key: &Key) -> bool {
        key.is_reserved && self.has(Rule::OWNED_KEYS_ARE_RESERVED)
    }

    /// Returns the keys that have an owner and are not destroyed. This reads all keys in memory.
    pub fn owned_keys(&self) -> impl Iterator<Item = (KeyId, &Owner)> {
        let live = self.keys.iter().filter(|(_, key)| key.state != KeyState::Destroyed);
        live.filter_map(|(id, key)| Some((*id, key.owner.as_deref()?)))
    }
}

/// Returns the owner that the creation of a key names. A late key keeps it, because a disk may depend on that (I11).
///
/// An author can use a nonce again, with any parents. That must not hand over the versions that others have added, so all
/// `creations` of the same seniority have to agree.
pub(super) fn named_at_creation(creations: &[(Index, &NewKey)]) -> Option<Box<Owner>> {
    creations.iter().map(|(_, new)| &new.owner).all_equal_value().ok()?.clone()
}

/// Returns the owner of a key that was created for `first`. `transfer` is one that no assignment has followed.
/// `statements` are all those about the key, in effect or not.
pub(super) fn after_assignments(
    graph: &Graph,
    authority: &Authority<'_>,
    (first, transfer): (Option<Box<Owner>>, Option<&Transfer>),
    statements: &[Index],
) -> Option<Box<Owner>> {
    let all = || statements.iter().filter_map(|index| Some((*index, assignment(graph, *index)?.owner.as_ref())));
    let newest = graph.newest(all().filter(|(index, _)| authority.is_effective(*index)), |(index, _)| *index);
    let owner = match transfer {
        Some(transfer) => Box::new(transfer.to.machine.clone()),
        None if newest.is_empty() => first?,
        None => Box::new(newest.iter().map(|(_, owner)| *owner).all_equal_value().ok()??.clone()),
    };
    let is_replaced = |index: Index| newest.iter().any(|(later, _)| graph.precedes(index, *later));
    let mut waiting = all().filter(|(index, _)| authority.is_agreed(*index) && !is_replaced(*index));
    waiting.all(|(_, next)| next == Some(&*owner)).then_some(owner)
}

/// Returns true if a key lacks an owner only because assignments conflict, or wait for their block.
pub(super) fn is_between_owners(
    graph: &Graph,
    authority: &Authority<'_>,
    was_owned: bool,
    statements: &[Index],
) -> bool {
    let all = statements.iter().filter_map(|index| Some((*index, assignment(graph, *index)?.owner.is_some())));
    let newest = graph.newest(all.clone().filter(|(index, _)| authority.is_effective(*index)), |(index, _)| *index);
    let is_replaced = |index: Index| newest.iter().any(|(later, _)| graph.precedes(index, *later));
    let waiting = all.filter(|(index, _)| authority.is_agreed(*index) && !is_replaced(*index));
    was_owned && newest.is_empty() || newest.iter().copied().chain(waiting).any(|(_, has_owner)| has_owner)
}

/// Returns the keys with an assignment that is not in effect. Its support can change without a statement about the key.
pub(super) fn being_assigned(graph: &Graph, authority: &Authority<'_>) -> Vec<KeyId> {
    let open = authority.proposals().filter(|index| !authority.is_effective(*index));
    open.filter_map(|index| Some(assignment(graph, index)?.key)).collect()
}

fn assignment(graph: &Graph, index: Index) -> Option<&OwnerChange> {
    match graph.entries()[index].statement.body() {
        Some(Body::SetOwner(change)) => Some(change),
        _ => None,
    }
}

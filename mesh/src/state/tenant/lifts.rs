//! Refusals that admins undid: revocations of instances and agents, suspensions and ends of keys, and erasures that are not
//! final.
//!
//! A lift names the statement that it undoes. A later refusal therefore stays in effect. A deactivation takes two steps: more
//! than half of the admins turn it into a suspension, and a later lift ends that.

use keymesh_wire::body::{Body, KeyState};

use super::statement_index::StatementIndex;
use super::unused::has_stopped;
use crate::state::authority::Authority;
use crate::state::graph::{Graph, Index};

/// Returns true if a statement was undone.
pub(super) fn is_lifted(
    graph: &Graph,
    authority: &Authority<'_>,
    statement_index: &StatementIndex,
    index: Index,
) -> bool {
    let statement = &graph.entries()[index].statement;
    // Most statements cannot be lifted, so the index is read only for the others.
    let is_lift = |lift: &Index| matches!(graph.entries()[*lift].statement.body(), Some(Body::Lift(_)));
    let lifts = || {
        statement_index
            .lifts_of(&statement.id())
            .into_iter()
            .filter(|lift| authority.is_effective(*lift) && is_lift(lift))
    };
    match statement.body() {
        Some(Body::Revoke(_) | Body::SetExpiry(_)) => lifts().next().is_some(),
        Some(Body::SetKeyState(change)) if change.state == KeyState::Suspended => lifts().next().is_some(),
        Some(order) if order.erased_key().is_some() => lifts().any(|lift| {
            let is_in_time = |block| authority.blocks().is_before_erasure(block, authority.erasure_time(index));
            authority.block_of_effect(lift).is_some_and(is_in_time)
                || only_suspends(graph, authority, statement_index, index, KeyState::Destroyed)
        }),
        Some(Body::SetKeyState(_)) => {
            let undone = undoings(graph, authority, statement_index, index);
            undone.into_iter().any(|undoing| lifts().any(|lift| graph.precedes(undoing, lift)))
        }
        _ => false,
    }
}

/// Returns true if a change of a key to this state only suspends it: admins undid the deactivation, or a restore or a machine has
/// interrupted the destruction.
pub(super) fn only_suspends(
    graph: &Graph,
    authority: &Authority<'_>,
    statement_index: &StatementIndex,
    change: Index,
    state: KeyState,
) -> bool {
    match state {
        KeyState::Destroyed => {
            authority.is_interrupted(change) || has_stopped(graph, authority, statement_index, change)
        }
        KeyState::Deactivated | KeyState::Compromised => {
            !undoings(graph, authority, statement_index, change).is_empty()
        }
        KeyState::Active | KeyState::Suspended => false,
    }
}

/// Returns the statements in effect that turn a deactivation into a suspension.
fn undoings(
    graph: &Graph,
    authority: &Authority<'_>,
    statement_index: &StatementIndex,
    deactivation: Index,
) -> Vec<Index> {
    let statement = &graph.entries()[deactivation].statement;
    let undoes = |index: &Index| match graph.entries()[*index].statement.body() {
        Some(Body::UndoDeactivations(undone)) => undone.author == statement.author() && authority.is_effective(*index),
        _ => false,
    };
    statement_index.lifts_of(&statement.id()).into_iter().filter(undoes).collect()
}

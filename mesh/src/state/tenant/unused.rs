//! Destructions for lack of use. Such a destruction only suspends its key if a node reports in time that the key is needed (I11).
//!
//! One node's report is enough, because the owner may reach only that one. A false report opens nothing, and admins can still
//! destroy the key by its name.

use keymesh_wire::body::{Body, KeyState};
use keymesh_wire::ids::{KeyId, StatementId};
use serde::Serialize;

use super::keys::erased_after;
use super::statement_index::StatementIndex;
use super::{CANCEL_BEFORE, Key, TenantState};
use crate::archive::record;
use crate::state::authority::Authority;
use crate::state::graph::{Graph, Index};

/// A key's destructions for lack of use that admins have not cancelled.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(super) struct Destructions {
    /// Those that no node has contradicted yet, whether they are in effect or only proposed.
    unopposed: Vec<StatementId>,
    /// True if one is in effect, and has stopped.
    has_stopped: bool,
}

record!(Destructions { unopposed, has_stopped });

impl Destructions {
    /// Folds the statements about a key that are not lifted.
    pub(super) fn fold(
        graph: &Graph,
        authority: &Authority<'_>,
        statement_index: &StatementIndex,
        statements: impl Iterator<Item = Index>,
    ) -> Self {
        let mut all = Self::default();
        for index in statements {
            let statement = &graph.entries()[index].statement;
            if !matches!(statement.body(), Some(Body::SetKeyState(change)) if change.state == KeyState::Destroyed) {
                continue;
            }
            let (is_declared, is_needed) = said_about(graph, authority, statement_index, index, |_| true);
            all.unopposed.extend((is_declared && !is_needed).then(|| statement.id()));
            all.has_stopped |= authority.is_effective(index) && has_stopped(graph, authority, statement_index, index);
        }
        all.unopposed.sort_unstable();
        all
    }
}

/// Returns true if a destruction in effect has stopped. Nodes erase ciphertexts by their own clocks, so a block has to have the report
/// well before that.
pub(super) fn has_stopped(
    graph: &Graph,
    authority: &Authority<'_>,
    statement_index: &StatementIndex,
    destruction: Index,
) -> bool {
    let is_in_time = |index: Index| {
        let time = authority.blocks().time_of(index);
        time.is_some_and(|time| time.plus(CANCEL_BEFORE) <= erased_after(graph, authority, destruction))
    };
    said_about(graph, authority, statement_index, destruction, is_in_time) == (true, true)
}

/// Returns whether statements that count declare a destruction to be for lack of use, and whether they report a need.
fn said_about(
    graph: &Graph,
    authority: &Authority<'_>,
    statement_index: &StatementIndex,
    destruction: Index,
    counts: impl Fn(Index) -> bool,
) -> (bool, bool) {
    let destroying = &graph.entries()[destruction].statement;
    let all = statement_index.lifts_of(&destroying.id()).into_iter();
    let said = all
        .filter(|index| authority.is_effective(*index) && counts(*index))
        .map(|index| &graph.entries()[index].statement);
    said.fold((false, false), |(is_declared, is_needed), statement| match statement.body() {
        // Otherwise, one admin could stop every destruction.
        Some(Body::DeclareUnused(_)) => (is_declared || statement.author() == destroying.author(), is_needed),
        Some(Body::ReportNeed(_)) => (is_declared, true),
        _ => (is_declared, is_needed),
    })
}

impl Key {
    /// Returns the destructions that a report of need would stop.
    pub fn unopposed_destructions(&self) -> &[StatementId] {
        self.tenure.as_deref().map_or(&[], |tenure| &tenure.destructions.unopposed)
    }

    /// Returns true if the key is suspended because its destruction has stopped.
    pub fn is_needed_again(&self) -> bool {
        self.state == KeyState::Suspended
            && self.tenure.as_deref().is_some_and(|tenure| tenure.destructions.has_stopped)
    }
}

impl TenantState {
    /// Returns the destructions that any sign of this instance stops, because it owns their keys.
    pub(crate) fn unopposed_destructions_of<'s>(&'s self, instance: &'s str) -> impl Iterator<Item = &'s StatementId> {
        let keys = self.indexes.unused_keys_of(instance).filter_map(|id| self.keys.get(id));
        keys.flat_map(|key| key.unopposed_destructions())
    }

    /// Returns the keys that wait for admins to resume them, or to destroy them after all.
    pub fn keys_needed_again(&self) -> impl Iterator<Item = KeyId> {
        let suspended = self.indexes.withheld().filter(|(_, state)| *state == KeyState::Suspended).map(|(id, _)| *id);
        suspended.filter(|id| self.keys.get(id).is_some_and(|key| key.is_needed_again()))
    }
}

//! Erasures for lack of use. If a sign of need comes in time, such a destruction only suspends its key, and such a version stays (I11).
//!
//! One node's report is enough, because the owner may reach only that one. A false report opens nothing, and admins can still
//! destroy the key, or end the version, by its name.

use keymesh_wire::body::{Body, Ending, KeyState};
use keymesh_wire::ids::{KeyId, StatementId, VersionId};
use serde::Serialize;

use super::statement_index::StatementIndex;
use super::{Key, TenantState};
use crate::archive::record;
use crate::state::authority::Authority;
use crate::state::graph::{Graph, Index};

/// A key's erasures for lack of use that admins have not cancelled.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(super) struct Destructions {
    /// The destructions that nothing has contradicted yet, whether they are in effect or only proposed.
    unopposed: Vec<StatementId>,
    /// True if one is in effect, and has stopped.
    has_stopped: bool,
    /// The ends of versions that nothing has contradicted yet.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unopposed_ends: Vec<(VersionId, StatementId)>,
}

record!(Destructions { unopposed, has_stopped, unopposed_ends });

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
            let Some(order) = statement.body().filter(|body| body.erased_key().is_some()) else { continue };
            let signs = signs_of_need(graph, authority, statement_index, index, |_| true);
            let unopposed = signs.is_some_and(|signs| signs.is_empty()).then(|| statement.id());
            if let Body::EndVersion(end) = order {
                all.unopposed_ends.extend(unopposed.map(|id| (end.version, id)));
            } else {
                all.unopposed.extend(unopposed);
                all.has_stopped |=
                    authority.is_effective(index) && has_stopped(graph, authority, statement_index, index);
            }
        }
        all.unopposed.sort_unstable();
        all.unopposed_ends.sort_unstable();
        all
    }
}

/// Notes the progress of its end in each version of a key. `statements` are those in effect that are not lifted.
pub(super) fn fold_endings(
    graph: &Graph,
    authority: &Authority<'_>,
    statement_index: &StatementIndex,
    statements: &[Index],
    key: &mut Key,
) {
    for index in statements.iter().copied() {
        let Some(Body::EndVersion(end)) = graph.entries()[index].statement.body() else { continue };
        let ending = match authority.erasure_time(index).after() {
            _ if has_stopped(graph, authority, statement_index, index) => Ending::Stopped,
            _ if authority.is_interrupted(index) => continue,
            after if after > authority.now() => Ending::After(after),
            _ => Ending::Final,
        };
        for version in key.versions.iter_mut().filter(|version| version.wrapped.version == end.version) {
            version.ending = match (version.ending, ending) {
                (Some(Ending::After(one)), Ending::After(other)) => Some(Ending::After(one.min(other))),
                (known, _) => known.max(Some(ending)),
            };
        }
    }
}

/// Returns true if a sign of need came in time to stop an erasure.
pub(super) fn has_stopped(
    graph: &Graph,
    authority: &Authority<'_>,
    statement_index: &StatementIndex,
    order: Index,
) -> bool {
    let blocks = authority.blocks();
    let is_in_time = |index: Index| blocks.is_before_erasure(blocks.since(index), authority.erasure_time(order));
    signs_of_need(graph, authority, statement_index, order, is_in_time).is_some_and(|signs| !signs.is_empty())
}

/// Returns the statements that contradict an erasure, or `None` if it is not for lack of use. Only those that `counts` selects matter.
///
/// They are the nodes' reports, and the assignments and loans of its key that were not in effect before the order. A proposal is
/// enough, even a withdrawn one, because an erasure that has stopped must not continue after its deadline.
pub(super) fn signs_of_need(
    graph: &Graph,
    authority: &Authority<'_>,
    statement_index: &StatementIndex,
    order: Index,
    counts: impl Fn(Index) -> bool,
) -> Option<Vec<Index>> {
    let statement = |index: Index| &graph.entries()[index].statement;
    let body = statement(order).body()?;
    let mut said = statement_index.lifts_of(&statement(order).id());
    said.retain(|index| authority.is_effective(*index) && counts(*index));
    // Otherwise, one admin could stop every destruction.
    let declares = |index: &Index| {
        matches!(statement(*index).body(), Some(Body::DeclareUnused(_)))
            && statement(*index).author() == statement(order).author()
    };
    let is_destruction = matches!(body, Body::SetKeyState(_));
    if !body.is_for_lack_of_use() && !(is_destruction && said.iter().any(declares)) {
        return None;
    }
    let mut signs: Vec<Index> = said.into_iter().collect();
    signs.retain(|index| matches!(statement(*index).body(), Some(Body::ReportNeed(_))));
    if let Some(key) = body.erased_key().filter(|_| body.is_for_lack_of_use()) {
        let is_newer = |index: Index| {
            !graph.precedes(index, order)
                || authority.block_of_effect(index).is_some_and(|block| {
                    block >= authority.blocks().since(order)
                        && authority.blocks().is_before_erasure(block, authority.erasure_time(order))
                })
        };
        let gives = |index: &Index| {
            statement(*index).body().is_some_and(Body::gives_key) && authority.is_valid(*index) && counts(*index)
        };
        signs.extend(statement_index.of_key(&key).into_iter().filter(gives).filter(|index| is_newer(*index)));
    }
    Some(signs)
}

impl Key {
    /// Returns the destructions that a report of need would stop.
    pub fn unopposed_destructions(&self) -> &[StatementId] {
        self.tenure.as_deref().map_or(&[], |tenure| &tenure.destructions.unopposed)
    }

    /// Returns the ends of versions that a report of need would stop.
    pub fn unopposed_ends(&self) -> &[(VersionId, StatementId)] {
        self.tenure.as_deref().map_or(&[], |tenure| &tenure.destructions.unopposed_ends)
    }

    /// Returns the versions that could end although a machine uses them, if it says that it uses `named`. If it names none of this
    /// key, it may use any.
    pub fn ending_versions_among(&self, named: &[VersionId]) -> Vec<VersionId> {
        let names_one = || self.versions.iter().any(|version| named.contains(&version.wrapped.version));
        let ending = self.unopposed_ends().iter().map(|(version, _)| *version);
        ending.filter(|version| named.contains(version) || !names_one()).collect()
    }

    /// Returns true if a report of need would stop this destruction or end of a version.
    pub fn is_unopposed(&self, order: &StatementId) -> bool {
        self.unopposed_destructions().contains(order) || self.unopposed_ends().iter().any(|(_, end)| end == order)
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

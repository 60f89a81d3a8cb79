//! Halts: emergency stops of all key releases in a scope.
//!
//! One admin halts a scope for [`ALONE`]. If two admins halt the same scope within that time, the halt stays until more
//! than half of the admins lift it. A document that had only one admin at that time needs no second one.
//!
//! Nodes end a halt by their own clocks. The time of its block limits it, so that a later date does not prolong it. An
//! earlier date does not let one admin support a halt that has ended: the block with the second halt must be in time, too.
//!
//! The second halt is a statement of its own and no endorsement, so that it counts at once on both sides of a
//! partition.
//!
//! A lasting halt needs a second admin, because the thief of one admin's key can halt releases, too. One admin can
//! repeat the short halt until the others suspend that admin.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::{Body, Scope};
use keymesh_wire::ids::{NodeId, PrincipalId, StatementId};
use keymesh_wire::time::{Millis, WallTime};
use serde::Serialize;

use super::authority::Authority;
use super::graph::{Graph, Index};

/// The duration of a halt by a single admin.
pub const ALONE: Millis = Millis::seconds(3600);

/// An emergency stop of all key releases in a scope.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Halt {
    /// The statement that determines how long it lasts.
    pub statement: StatementId,
    /// The reason in that statement.
    pub reason: String,
    /// The admins who halted the scope together, or the one who did it last.
    pub by: BTreeSet<PrincipalId>,
    pub since: WallTime,
    /// The end, if only one admin halted the scope.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<WallTime>,
    /// Custodians that have stored it durably. Empty in the mesh's document, which has no custodians.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub witnesses: BTreeSet<NodeId>,
}

impl Halt {
    /// Returns true if the halt has not ended at `now`.
    pub fn is_active(&self, now: WallTime) -> bool {
        self.until.is_none_or(|until| now < until)
    }

    /// Returns the reason of a refusal, for the audit log.
    pub fn refusal(&self) -> String {
        format!("halted by {}: {}", self.statement, self.reason)
    }
}

/// Returns the halts of a document that were not lifted. `covers` returns true if the first scope contains the second
/// one.
pub(super) fn halts(
    graph: &Graph,
    authority: &Authority<'_>,
    covers: impl Fn(&Scope, &Scope) -> bool,
) -> BTreeMap<Scope, Halt> {
    let mut made: BTreeMap<Scope, Vec<Index>> = BTreeMap::new();
    let mut lifts: Vec<(Scope, Index)> = Vec::new();
    for index in graph.frame().iter().copied() {
        match graph.entries()[index].statement.body() {
            Some(Body::Halt(halt)) if authority.is_effective(index) => made.entry(halt.scope).or_default().push(index),
            Some(Body::Resume(scope)) if authority.is_effective(index) => lifts.push((*scope, index)),
            _ => {}
        }
    }
    // A lift concerns only halts that its author had seen.
    let is_lifted = |scope: &Scope, halt: Index| {
        lifts.iter().any(|(lifted, lift)| covers(lifted, scope) && graph.precedes(halt, *lift))
    };
    let halts = made.into_iter().filter_map(|(scope, mut made)| {
        made.retain(|halt| !is_lifted(&scope, *halt));
        Some((scope, halt(graph, authority, made)?))
    });
    halts.collect()
}

/// Returns the halt that follows from the statements about one scope.
fn halt(graph: &Graph, authority: &Authority<'_>, mut made: Vec<Index>) -> Option<Halt> {
    let statement = |index: Index| &graph.entries()[index].statement;
    let author = |index: Index| statement(index).author();
    let since = |index: Index| {
        let signed = statement(index).time();
        authority.blocks().time_of(index).map_or(signed, |block| block.min(signed))
    };
    let new = |index: Index, before: Option<Index>, until: Option<WallTime>| {
        let Some(Body::Halt(halt)) = statement(index).body() else { return None };
        Some(Halt {
            statement: statement(index).id(),
            reason: halt.reason.clone(),
            by: before.into_iter().chain([index]).map(author).collect(),
            since: since(before.unwrap_or(index)),
            until,
            witnesses: BTreeSet::new(),
        })
    };
    let end = |index: Index| since(index).plus(ALONE);
    let order = |index: Index| (since(index), statement(index).id());
    // The time of a halt's block. Halts in no block come after all others, and are not older than the last block.
    let block = |index: Index| match authority.blocks().time_of(index) {
        Some(block) => (false, block),
        None => (true, authority.now()),
    };
    // Authors choose the dates of their statements, but not the times of blocks.
    let is_in_time = |one: Index, other: Index| {
        let (first, last) = if block(one) <= block(other) { (one, other) } else { (other, one) };
        block(first) == block(last) || block(last).1 < end(first)
    };
    made.sort_by_key(|index| order(*index));
    // The last halt so far of each admin in each block. It supports every later halt that an earlier one would support.
    let mut known: BTreeMap<(PrincipalId, (bool, WallTime)), Index> = BTreeMap::new();
    for index in made.iter().copied() {
        let others = known.iter().filter(|((who, _), _)| *who != author(index)).map(|(_, other)| *other);
        let supported = others.filter(|other| since(index) < end(*other) && is_in_time(index, *other));
        let second = supported.max_by_key(|other| order(*other));
        if second.is_some() || authority.admins_before(index) <= 1 {
            return new(index, second, None);
        }
        known.insert((author(index), block(index)), index);
    }
    let last = made.last().copied()?;
    // Nodes have ended it by their own clocks before, but a block ends it for all of them alike.
    if end(last) > authority.now() { new(last, None, Some(end(last))) } else { None }
}

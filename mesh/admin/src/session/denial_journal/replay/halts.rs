//! How halts return. A journal does not show whether another admin made its halt last, so each first returns with its own time.
//!
//! One admin's halt then ends as it did. The halts of two admins count together only if both are recent, so each of them signs a
//! new one after seeing the other's. Until that halt lasts, they do not confirm their denials, and no keys are released.

use keymesh_mesh::state::Document;
use keymesh_mesh::state::halts::{ALONE, Halt};
use keymesh_wire::body::{Body, Scope};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::{Millis, WallTime};

use super::{Journal, Step, concerns, frame, is_agreed, twin_body, twins};

/// The age up to which a halt can be supported, which leaves five minutes to reach a block.
const RECENT: Millis = Millis(ALONE.0 - 300_000);

impl Journal {
    /// Returns true if this person and another admin had halted releases, and that halt does not last again yet.
    pub(crate) fn awaits_second_halt(&self, document: &Document, now: WallTime) -> bool {
        self.in_document(document.id()).any(|decision| self.must_be_renewed(document, &decision.proposal, now))
    }

    /// Returns what a document lacks of a halt.
    pub(super) fn halt_again(&self, document: &Document, halt: &CheckedStatement, now: WallTime) -> Vec<Step> {
        let Some(twin) = twin_body(halt).filter(|_| !self.was_lifted(document, halt)) else { return Vec::new() };
        let last = twins(document, halt).filter_map(|id| Some(document.graph().get(&id)?.time())).max();
        let is_missing = last.is_none() && !document.graph().contains(&halt.id());
        let is_due = last.is_none_or(|last| last.plus(RECENT) <= now) && self.must_be_renewed(document, halt, now);
        let dated = is_missing.then(|| Step::SignAt(halt.time(), twin.clone()));
        dated.into_iter().chain(is_due.then_some(Step::Sign(twin))).collect()
    }

    fn must_be_renewed(&self, document: &Document, halt: &CheckedStatement, now: WallTime) -> bool {
        let (Some(Body::Halt(own)), graph) = (halt.body(), document.graph()) else { return false };
        let restored =
            document.mesh().map_or_else(|| document.tenant()?.restored.as_ref(), |mesh| mesh.restored.as_ref());
        // The halt in a backup needs a twin only while the second admin waits for it.
        if graph.contains(&halt.id()) && restored.is_none_or(|restored| restored.unconfirmed().next().is_none()) {
            return false;
        }
        let has_ended = |one: &CheckedStatement| {
            let saw = |lift: &CheckedStatement| {
                graph.index(&one.id()).zip(graph.index(&lift.id())).is_some_and(|(one, lift)| graph.precedes(one, lift))
            };
            self.was_lifted(document, one)
                || frame(document).any(|lift| concerns(document, lift, one) && saw(lift) && is_agreed(document, lift))
        };
        let supports = |other: &CheckedStatement| {
            matches!(other.body(), Some(Body::Halt(new)) if new.scope == own.scope)
                && other.author() != halt.author()
                && other.time().distance(halt.time()) < ALONE
                && other.time().min(halt.time()).plus(RECENT) <= now
                && document.is_in_effect(&other.id())
                && !has_ended(other)
        };
        frame(document).any(supports) && !has_ended(halt) && !lasts(document, &own.scope, now)
    }
}

/// Returns true if a scope stays halted. An old halt that is in no block yet can seem to last, and end with its block.
fn lasts(document: &Document, scope: &Scope, now: WallTime) -> bool {
    let halt = document.tenant().map_or_else(|| document.mesh()?.halt.as_ref(), |tenant| tenant.halts.get(scope));
    let is_final = |one: &CheckedStatement| {
        document.graph().index(&one.id()).is_some_and(|index| document.blocks().time_of(index).is_some())
    };
    let is_certain = |halt: &Halt| {
        let mut all = frame(document).filter(|one| matches!(one.body(), Some(Body::Halt(new)) if new.scope == *scope));
        now < halt.since.plus(RECENT) || all.all(is_final)
    };
    halt.is_some_and(|halt| halt.until.is_none() && is_certain(halt))
}

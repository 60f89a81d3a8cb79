//! What voters check before a block makes an erasure final.

use std::collections::BTreeMap;

use keymesh_wire::body::Body;
use keymesh_wire::ids::{PrincipalId, StatementId};
use keymesh_wire::time::WallTime;

use super::Document;
use crate::state::authority::Rule;
use crate::state::graph::Index;

impl Document {
    /// Returns true if a destruction is in effect, and nothing has cancelled or interrupted it.
    pub fn is_active_destruction(&self, id: &StatementId) -> bool {
        let is_lift = |index: Index| matches!(self.graph.entries()[index].statement.body(), Some(Body::Lift(_)));
        let mut lifts = self.fold_cache.lifts_of(id).filter(|index| is_lift(*index));
        self.is_in_effect(id)
            && !self.is_interrupted_destruction(id)
            && !lifts.any(|lift| self.authority().is_effective(lift))
    }

    /// Returns the time from which on a block is needed although no statement waits: a right ends, or an erasure advances.
    pub(crate) fn next_timed_block(&self) -> Option<WallTime> {
        let erasure = self.tenant().and_then(|tenant| tenant.next_erasure_block());
        self.blocks().next_end().into_iter().chain(erasure).min()
    }

    /// Returns true if a block with this proposal and time could make an erasure final that known statements would stop.
    ///
    /// It has to contain one sign of need, and one signature of each admin under an agreed cancellation. If it had to contain all,
    /// a stream of new ones would prevent every block.
    pub(crate) fn omits_objection(&self, proposal: &StatementId, time: WallTime) -> bool {
        let tenant = self.tenant().filter(|tenant| tenant.has(Rule::BLOCKS_DECIDE_ERASURES));
        let Some((tenant, proposal)) = tenant.zip(self.graph.index(proposal)) else { return false };
        let due = tenant.erasures_after(tenant.last_block).take_while(|(after, _)| *after <= time);
        let statements = due.flat_map(|(_, key)| self.fold_cache.statements_of_key(key));
        let mut objections = statements.flat_map(|order| self.objections_to(order)).peekable();
        if objections.peek().is_none() {
            return false;
        }
        let past = self.graph.ancestors(proposal);
        objections.any(|alternatives| !alternatives.iter().any(|index| past.contains(index)))
    }

    /// Returns what would stop an erasure in the next block, as lists of equivalent statements.
    fn objections_to(&self, order: Index) -> Vec<Vec<Index>> {
        let (authority, statement) = (self.authority(), |index: Index| &self.graph.entries()[index].statement);
        if statement(order).body().and_then(Body::erased_key).is_none() || !authority.is_effective(order) {
            return Vec::new();
        }
        let lifts = self.fold_cache.lifts_of(&statement(order).id());
        let agreed =
            lifts.filter(|lift| matches!(statement(*lift).body(), Some(Body::Lift(_))) && authority.is_agreed(*lift));
        let mut signatures: BTreeMap<PrincipalId, Vec<Index>> = BTreeMap::new();
        for signature in agreed.flat_map(|lift| authority.endorsements_of(lift).chain([lift])) {
            signatures.entry(statement(signature).author()).or_default().push(signature);
        }
        let signs = self.fold_cache.open_signs_of_need(&self.graph, &authority, order);
        signatures.into_values().chain((!signs.is_empty()).then_some(signs)).collect()
    }
}

//! The statements that a node deletes when it starts.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::ids::{NodeId, PrincipalId, StatementId};
use keymesh_wire::kinds::Object;
use keymesh_wire::statement::{CheckedStatement, Content};
use keymesh_wire::time::Millis;

use super::Document;
use crate::state::graph::Index;

/// Age from which on a start forgets statements without effect.
const FORGOTTEN: Millis = Millis::seconds(24 * 3600);

impl Document {
    /// Returns the statements that a node forgets: they have no effect, are in no block, and are older than a day by the
    /// time of the last block, and nothing else builds on them. The node `me` keeps its own, because its next statement must build
    /// on its last one.
    pub fn forgettable(&self, me: Option<NodeId>) -> BTreeMap<StatementId, PrincipalId> {
        let mut outdated = BTreeMap::new();
        let Some(last) = self.blocks().last().filter(|_| !self.idle().is_empty()) else { return outdated };
        let is_outdated = |statement: &CheckedStatement| {
            let is_useless = match statement.content() {
                // The agreements on blocks and epochs also count votes of those who have lost their seats.
                Content::Known(body) => !matches!(body.properties().object, Object::Root | Object::Block),
                Content::NewerLevel(_) => false,
                Content::Unreadable => true,
            };
            // Their statements count again when their suspension is lifted.
            let is_suspended = self.state().admins().get(&statement.author()).is_some_and(|admin| admin.suspended);
            is_useless
                && !is_suspended
                && Some(statement.author()) != me
                && statement.time().plus(FORGOTTEN) < last.time
        };
        let mut named: BTreeSet<Index> = BTreeSet::new();
        for index in self.open().into_iter().rev() {
            let entry = &self.graph().entries()[index];
            if self.idle().contains(&index) && !named.contains(&index) && is_outdated(&entry.statement) {
                outdated.insert(entry.statement.id(), entry.statement.author());
            } else {
                named.extend(entry.parents.iter().copied());
            }
        }
        outdated
    }
}

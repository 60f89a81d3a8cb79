//! A tenant as its nodes saw it in the past, for questions such as "who could open this key in November?".
//!
//! A statement counts from the time that its author signed, but no later than the block that made it final, because several
//! nodes agreed on that time. So one wrong clock cannot hide the changes that follow it.

use std::collections::VecDeque;
use std::sync::Arc;

use keymesh_mesh::state::authority::FirstBlockTrust;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_mesh::view::TenantView;
use keymesh_wire::ids::KeyId;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::WallTime;

use crate::views::Views;

/// A document that gets its statements again, in the order of their times.
#[derive(Debug)]
pub struct History {
    document: Document,
    /// The statements that follow, with the times from which they count.
    following: VecDeque<(WallTime, CheckedStatement)>,
    views: Views,
}

impl History {
    /// Returns the history of a tenant before its first change.
    pub fn of(document: &Document) -> Option<Self> {
        let entries = document.graph().entries();
        let mut times: Vec<WallTime> = Vec::with_capacity(entries.len());
        for (index, entry) in entries.iter().enumerate() {
            let parents = entry.statement.parents().iter().filter_map(|parent| document.graph().index(parent));
            let parents = parents.filter_map(|parent| times.get(parent).copied()).max().unwrap_or_default();
            let final_since = document.blocks().time_of(index).unwrap_or(WallTime(u64::MAX));
            times.push(entry.statement.time().min(final_since).max(parents));
        }
        let mut statements: Vec<(WallTime, CheckedStatement)> =
            times.into_iter().zip(entries.iter().map(|entry| entry.statement.clone())).collect();
        // Statements of the same time stay in the order of the document, in which parents are first.
        statements.sort_by_key(|(time, _)| *time);
        let mut following = VecDeque::from(statements);
        let (_, genesis) = following.pop_front()?;
        let mut begin = Document::begin(genesis)?;
        let pinned = document.blocks().first().map(|first| first.proposal);
        begin.trust_first_block(FirstBlockTrust { pinned, ..FirstBlockTrust::default() });
        Some(Self { document: begin, following, views: Views::default() })
    }

    /// Adds all changes before this time, and returns the document as it was then.
    pub fn advance_to(&mut self, time: WallTime) -> &Document {
        while self.next_change().is_some_and(|next| next < time) {
            if let Some((_, statement)) = self.following.pop_front() {
                self.document.insert(statement);
            }
        }
        self.document.refold();
        &self.document
    }

    /// Returns the time of the next change, if there is one.
    pub fn next_change(&self) -> Option<WallTime> {
        self.following.front().map(|(time, _)| *time)
    }

    /// Returns the tenant as nodes saw it.
    pub fn view(&mut self) -> Option<Arc<TenantView>> {
        self.views.of(self.document.state())
    }
}

/// Returns a tenant's document as it was at this time.
pub fn document_at(document: &Document, time: WallTime) -> Option<Document> {
    let mut history = History::of(document)?;
    history.advance_to(time);
    Some(history.document)
}

/// Returns true if the nodes follow the same rules in both states, so that they decide equally about these keys and the same
/// machine.
pub fn have_same_rules(before: &TenantState, after: &TenantState, keys: &[KeyId]) -> bool {
    let state = |tenant: &TenantState, key: &KeyId| {
        tenant.keys.get(key).map(|key| {
            (key.state, key.owner.clone(), key.tenure.as_ref().map(|tenure| tenure.loans.clone()).unwrap_or_default())
        })
    };
    before.policies == after.policies
        && before.denials == after.denials
        && before.clients == after.clients
        && before.fleets == after.fleets
        && before.grants == after.grants
        && before.approvals == after.approvals
        && before.histories == after.histories
        && before.expiries == after.expiries
        && before.nodes == after.nodes
        && before.roots == after.roots
        && before.keyrings == after.keyrings
        && keys.iter().all(|key| state(before, key) == state(after, key))
}

#[cfg(test)]
mod tests {
    use keymesh_documents::{grant, policy, revoke, vote, who};
    use keymesh_wire::body::{Owner, Role, Scope};

    use super::*;
    use crate::outlook::{ApprovalLogs, may_have};
    use crate::test_tenant::{TestTenant, folded};

    #[test]
    fn the_past_has_only_the_changes_that_were_signed_by_then() {
        let mut fixture = TestTenant::new();
        let time = |fixture: &TestTenant| fixture.tenant.statements().last().expect("statements").time();
        let permitted = time(&fixture);
        fixture.tenant.sign("ann", &revoke("i-1"));
        let revoked = time(&fixture);
        fixture.tenant.sign("ann", &grant("lea", Role::Auditor, Scope::Tenant));
        let document = folded(&fixture.tenant);

        let mut history = History::of(&document).expect("a tenant");
        let mut before: Option<Arc<TenantView>> = None;
        let mut seen = Vec::new();
        for time in [WallTime(0), WallTime(permitted.0 + 1), WallTime(revoked.0 + 1), WallTime(u64::MAX)] {
            history.advance_to(time);
            let view = history.view().expect("a tenant");
            let has_key = may_have(&view, who("agent"), fixture.key, time, &ApprovalLogs::default());
            let is_same = before.is_some_and(|before| have_same_rules(before.tenant(), view.tenant(), &[fixture.key]));
            seen.push((has_key, is_same));
            before = Some(view);
        }
        assert_eq!(seen, [(false, false), (true, false), (false, false), (false, false)]);
        assert_eq!(history.next_change(), None);
        assert_eq!(history.document.digest(), document.digest());
    }

    #[test]
    fn another_owner_changes_the_rules() {
        let fixture = TestTenant::new();
        let before = fixture.view().tenant().clone();
        let (mut after, mut key) = (before.clone(), (*before.keys[&fixture.key]).clone());
        key.owner = Some(Box::new(Owner::of(&keymesh_documents::facts("i-2"))));
        after.put_key(fixture.key, Some(key));
        assert!(!have_same_rules(&before, &after, &[fixture.key]));
    }

    #[test]
    fn a_new_machine_changes_no_rule() {
        let mut fixture = TestTenant::new();
        fixture.tenant.sign("ann", &policy("permit(principal, action, resource);"));
        let before = fixture.view();
        for node in keymesh_documents::NODES {
            fixture.tenant.sign(node, &vote("other", "i-2"));
        }
        let after = fixture.view();
        assert!(after.agents.len() > before.agents.len());
        assert!(have_same_rules(before.tenant(), after.tenant(), &[fixture.key]));
    }
}

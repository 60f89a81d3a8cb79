//! Lists for people: proposals that wait, and statements that lost their authority.

use std::collections::BTreeMap;

use keymesh_wire::body::ChangeProposal;
use keymesh_wire::ids::{PrincipalId, StatementId};
use serde::Serialize;

use super::admins::Admin;
use super::authority::{Authority, Viewpoint};
use super::graph::{Graph, Index};

/// A proposal that is not in effect yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Pending {
    pub statement: StatementId,
    pub kind: &'static str,
    pub author: PrincipalId,
    /// The admins who support it, including its author.
    pub persons: Vec<PrincipalId>,
    /// The number of admins that it needs.
    pub required: usize,
}

/// Why the author of a proposal could not make it any more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum LostRight {
    /// The author is a suspended admin.
    Suspended,
    /// The author is not an admin, and has no role that permits the proposal.
    Ended,
}

impl Pending {
    /// Returns true if it proposes a change with steps.
    pub fn is_change(&self) -> bool {
        self.kind == ChangeProposal::KIND
    }

    /// Returns why the author could not make this proposal any more. Such a proposal can come from a thief or a dismissed
    /// person, so others should not endorse it with the rest. `admins` are those of its document.
    pub fn lost_right(&self, admins: &BTreeMap<PrincipalId, Admin>) -> Option<LostRight> {
        // A proposal by a role needs only its author, who supports it as long as the role lasts.
        let is_by_role = self.required <= 1 && self.persons.contains(&self.author);
        // A change closes when its author loses the right to it.
        let is_by_role = is_by_role || self.is_change();
        match admins.get(&self.author) {
            Some(admin) => admin.suspended.then_some(LostRight::Suspended),
            None => (!is_by_role).then_some(LostRight::Ended),
        }
    }
}

/// A statement that lost its authority through a removal. Users see it, because something may depend on it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Quarantined {
    pub statement: StatementId,
    pub kind: &'static str,
    pub author: PrincipalId,
}

/// Returns the valid proposals that are not in effect yet. Of equal changes, the first one stands for all.
pub(super) fn pending(graph: &Graph, authority: &Authority<'_>) -> Vec<Pending> {
    let waits = |index: &Index| {
        authority.is_valid(*index)
            && !graph.entries()[*index].statement.is_step()
            && !authority.is_effective(*index)
            && !authority.is_withdrawn(*index, Viewpoint::End)
            && !authority.is_abandoned(*index)
            && authority.equal_changes(*index).first().is_none_or(|first| first == index)
    };
    let mut pending: Vec<_> = authority
        .proposals()
        .filter(waits)
        .filter_map(|index| {
            let entry = &graph.entries()[index];
            let support = authority.support(index);
            Some(Pending {
                statement: entry.statement.id(),
                kind: entry.statement.body()?.kind(),
                author: entry.statement.author(),
                persons: support.persons.into_iter().collect(),
                required: support.required,
            })
        })
        .collect();
    pending.sort_by_key(|proposal| proposal.statement);
    pending
}

/// Returns the statements that lost their authority through a removal.
pub(super) fn quarantined(graph: &Graph, authority: &Authority<'_>) -> Vec<Quarantined> {
    let mut quarantined: Vec<_> = authority
        .all_quarantined()
        .filter_map(|index| {
            let entry = &graph.entries()[index];
            Some(Quarantined {
                statement: entry.statement.id(),
                kind: entry.statement.body()?.kind(),
                author: entry.statement.author(),
            })
        })
        .collect();
    quarantined.sort_by_key(|entry| entry.statement);
    quarantined
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::Person;

    use super::*;

    #[test]
    fn a_proposal_is_marked_if_its_author_could_not_make_it_any_more() {
        let [ann, eve] = [1, 2].map(|byte| PrincipalId::from_bytes([byte; 32]));
        let admin =
            |principal, suspended| (principal, Admin { person: Person { principal, name: String::new() }, suspended });
        let proposal = |persons: &[PrincipalId], required| {
            let statement = StatementId::from_bytes([5; 32]);
            Pending { statement, kind: "grant", author: eve, persons: persons.to_vec(), required }
        };
        let admins = |suspended| BTreeMap::from([admin(ann, false), admin(eve, suspended)]);
        assert_eq!(proposal(&[eve], 2).lost_right(&admins(false)), None);
        assert_eq!(proposal(&[eve], 2).lost_right(&admins(true)), Some(LostRight::Suspended));
        let without = BTreeMap::from([admin(ann, false)]);
        assert_eq!(proposal(&[ann], 2).lost_right(&without), Some(LostRight::Ended));
        assert_eq!(proposal(&[eve], 1).lost_right(&without), None, "by a role");
        assert_eq!(proposal(&[], 1).lost_right(&without), Some(LostRight::Ended), "by a role that has ended");
    }
}

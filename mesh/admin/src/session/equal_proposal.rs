//! Proposals with the content that a command is about to propose. The command endorses such a proposal instead, because two
//! equal proposals could both wait for the last signature. If enough others have agreed already, the command only says so.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use keymesh_advisor::proposal::fate::{Fate, Fates, Outdated, holds};
use keymesh_advisor::proposal::list::Proposal;
use keymesh_mesh::state::Document;
use keymesh_mesh::state::authority::Authority;
use keymesh_mesh::state::document::Pending;
use keymesh_wire::body::Body;
use keymesh_wire::ids::{PrincipalId, StatementId};
use keymesh_wire::kinds::EndorsementRule;
use keymesh_wire::statement::CheckedStatement;

use super::author::with_former;
use crate::change::{Change, is_operation};
use crate::report::outcome::SupportedProposal;
use crate::text::names::Names;

/// A proposal with the content of a new one. It is pending or in effect.
#[derive(Debug, Clone)]
pub struct EqualProposal {
    pub statement: CheckedStatement,
    /// The name of its author.
    pub by: String,
    /// The admins who support it, including its author.
    pub persons: BTreeSet<PrincipalId>,
    /// The number of admins that it needs.
    pub required: usize,
    /// True if it is in effect, so that nothing is left to sign.
    pub is_done: bool,
}

impl EqualProposal {
    /// Describes it for the report of `who`, with the endorsement that `who` added since it was found.
    pub(super) fn as_supported(&self, who: &PrincipalId, endorsement: Option<StatementId>) -> SupportedProposal {
        SupportedProposal {
            proposed_by: self.by.clone(),
            endorsement,
            is_own: self.statement.author() == *who,
            support: (self.persons.len() + usize::from(endorsement.is_some()), self.required),
        }
    }
}

/// Returns the proposal that `who` can support instead of proposing `body`, or that already had this effect.
pub fn find(document: &Document, who: &PrincipalId, body: &Body) -> Option<EqualProposal> {
    if body.endorsement_rule() == EndorsementRule::Single {
        return None;
    }
    done(document, body).or_else(|| pending(document, who, body))
}

/// Returns an equal proposal whose effect lasts, so that another one would change nothing.
pub fn done(document: &Document, body: &Body) -> Option<EqualProposal> {
    let (graph, authority) = (document.graph(), Authority::made(document.graph(), document.judgement()));
    let is_done = |index: &&usize| {
        let statement = &graph.entries()[**index].statement;
        statement.body() == Some(body) && authority.is_effective(**index) && holds(document, statement)
    };
    let index = *graph.frame().iter().rev().find(is_done)?;
    let (statement, support) = (graph.entries()[index].statement.clone(), authority.support(index));
    let names = with_former(Names::default(), document);
    Some(EqualProposal {
        by: names.name(&statement.author()),
        statement,
        persons: support.persons,
        required: support.required,
        is_done: true,
    })
}

/// Returns the pending proposal that `who` can support instead of proposing `body`. If there are several, returns the
/// one that would have the most support, and of these the earliest.
fn pending(document: &Document, who: &PrincipalId, body: &Body) -> Option<EqualProposal> {
    let admins = document.mesh().map(|mesh| &mesh.admins).or(document.tenant().map(|tenant| &tenant.admins))?;
    let fates = Fates::of(document);
    admins.get(who).filter(|admin| !admin.suspended || body.is_open_to_suspended())?;
    let is_equal = |proposal: &&Pending| {
        // A proposal cannot take effect if its author's signature is too old. If the author is not an admin, it follows
        // from the author's role and ends with it.
        admins.contains_key(&proposal.author)
            && proposal.persons.contains(&proposal.author)
            && document
                .graph()
                .get(&proposal.statement)
                .is_some_and(|statement| statement.body() == Some(body) && fates.builds_on_all(&statement.id()))
            && !matches!(fates.fate(&proposal.statement), Fate::Outdated(why) if why != Outdated::Overtaken)
    };
    let best = Proposal::all(document).map(|proposal| proposal.support).filter(is_equal).max_by_key(|proposal| {
        // Each proposal creates a root of its own, so authors who endorsed each other's would create two.
        if matches!(body, Body::ProposeRoot(_)) {
            return (proposal.persons.len(), false, Reverse((None, proposal.statement)));
        }
        let is_supported = proposal.persons.contains(who);
        let time = document.graph().get(&proposal.statement).map(CheckedStatement::time);
        (proposal.persons.len() + usize::from(!is_supported), is_supported, Reverse((time, proposal.statement)))
    })?;
    Some(EqualProposal {
        statement: document.graph().get(&best.statement)?.clone(),
        by: Names::of_admins(admins).name(&best.author),
        persons: best.persons.iter().copied().collect(),
        required: best.required,
        is_done: false,
    })
}

/// Returns an admin's pending proposal with the operations of a change. A second one would divide the admins' signatures.
pub(crate) fn waiting(document: &Document, change: &Change) -> Option<EqualProposal> {
    Proposal::all(document).find_map(|one| {
        let body = one.statement.body().filter(|body| is_operation(body))?;
        (Change::new(document, [body.clone()]) == *change).then(|| pending(document, &one.support.author, body))?
    })
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::{NewPolicy, Scope};
    use keymesh_wire::ids::NodeId;

    use super::*;
    use crate::testing::document::{TestDocument, key_of, person};
    use crate::testing::values::node_card;

    /// Returns the equal proposal that a person can support, with the number of its supporters.
    fn equal(test: &TestDocument, name: &str, body: &Body) -> Option<(StatementId, usize)> {
        let found = find(&test.document, &key_of(name).principal(), body)?;
        Some((found.statement.id(), found.persons.len()))
    }

    fn admission(number: u8) -> Body {
        Body::AdmitNode(node_card(number))
    }

    fn policy(text: &str) -> Body {
        Body::SetPolicy(NewPolicy { scope: Scope::Tenant, text: text.to_owned() })
    }

    #[test]
    fn an_equal_proposal_is_found_by_everyone_who_can_endorse_it() {
        let mut mesh = TestDocument::mesh();
        let proposed = mesh.sign("ann", &admission(1));
        for name in ["ann", "bob", "cem"] {
            assert_eq!(equal(&mesh, name, &admission(1)), Some((proposed, 1)), "{name}");
        }
        assert_eq!(equal(&mesh, "bob", &admission(2)), None, "another content");
        assert_eq!(equal(&mesh, "eve", &admission(1)), None, "eve is no operator");
    }

    #[test]
    fn a_declared_loss_is_not_proposed_again_before_its_block() {
        let (mut tenant, loss) = (TestDocument::tenant(1), Body::DeclareLost(vec![key_of("n1").principal()]));
        tenant.make_block();
        let proposed = tenant.sign("ann", &loss);
        tenant.sign("bob", &Body::Endorse(proposed));
        assert!(tenant.state().lost.is_empty());
        assert_eq!(done(&tenant.document, &loss).map(|done| done.statement.id()), Some(proposed));
    }

    #[test]
    fn a_proposal_in_effect_is_found_as_long_as_its_effect_lasts() {
        let mut mesh = TestDocument::mesh();
        let done = |document: &TestDocument, name: &str, body: &Body| {
            let found = find(&document.document, &key_of(name).principal(), body);
            found.filter(|found| found.is_done).map(|found| (found.statement.id(), found.by))
        };
        let proposed = mesh.sign("ann", &admission(1));
        assert_eq!(done(&mesh, "cem", &admission(1)), None);
        mesh.sign("bob", &Body::Endorse(proposed));
        assert_eq!(done(&mesh, "cem", &admission(1)), Some((proposed, "ann".to_owned())));
        let removal = Body::RemoveNode(NodeId::from_bytes([1; 32]));
        let removed = mesh.sign("cem", &removal);
        mesh.sign("bob", &Body::Endorse(removed));
        assert_eq!(done(&mesh, "cem", &admission(1)), None, "the node was removed since");
        assert_eq!(done(&mesh, "ann", &removal), Some((removed, "cem".to_owned())));

        let mut tenant = TestDocument::tenant(2);
        let [permit, forbid] =
            ["permit", "forbid"].map(|word| policy(&format!("{word} (principal, action, resource);")));
        for (author, endorser, body) in [("ann", "bob", &permit), ("bob", "cem", &forbid)] {
            let set = tenant.sign(author, body);
            tenant.sign(endorser, &Body::Endorse(set));
            assert_eq!(done(&tenant, "cem", body), Some((set, author.to_owned())));
        }
        assert_eq!(done(&tenant, "cem", &permit), None, "another policy is in force");
    }

    #[test]
    fn of_several_equal_proposals_the_one_with_the_most_support_counts() {
        let mut mesh = TestDocument::mesh();
        let addition = Body::AddAdmin(person("dan"));
        let first = mesh.sign("ann", &addition);
        let second = mesh.sign("bob", &addition);
        let found = |name: &str| equal(&mesh, name, &addition).map(|(id, _)| id);
        assert_eq!(found("ann"), Some(second), "her own has one signature, and the other would have two");
        assert_eq!(found("bob"), Some(first));
    }

    #[test]
    fn a_proposal_that_a_later_change_made_obsolete_is_not_endorsed() {
        let mut mesh = TestDocument::mesh();
        mesh.sign("ann", &admission(1));
        let removal = mesh.sign("bob", &Body::RemoveNode(NodeId::from_bytes([1; 32])));
        assert!(equal(&mesh, "cem", &admission(1)).is_some(), "the removal is not in effect");
        mesh.sign("cem", &Body::Endorse(removal));
        assert_eq!(equal(&mesh, "cem", &admission(1)), None, "the node would stay removed");

        let mut tenant = TestDocument::tenant(2);
        tenant.sign("ann", &policy("permit (principal, action, resource);"));
        let other = tenant.sign("bob", &policy("forbid (principal, action, resource);"));
        tenant.sign("cem", &Body::Endorse(other));
        assert_eq!(equal(&tenant, "cem", &policy("permit (principal, action, resource);")), None);
    }

    #[test]
    fn a_withdrawn_proposal_is_not_endorsed() {
        let mut tenant = TestDocument::tenant(2);
        tenant.make_block();
        let proposed = tenant.sign("ann", &Body::AddAdmin(person("dan")));
        assert!(equal(&tenant, "bob", &Body::AddAdmin(person("dan"))).is_some());
        tenant.sign("ann", &Body::Withdraw(proposed));
        assert_eq!(equal(&tenant, "bob", &Body::AddAdmin(person("dan"))), None);
    }

    #[test]
    fn suspended_operators_endorse_only_removals_of_operators() {
        let mut mesh = TestDocument::mesh();
        let removal = Body::RemoveAdmin(key_of("ann").principal());
        mesh.sign("bob", &removal);
        mesh.sign("bob", &admission(1));
        mesh.sign("ann", &Body::SuspendAdmin(key_of("cem").principal()));
        assert!(equal(&mesh, "cem", &removal).is_some());
        assert_eq!(equal(&mesh, "cem", &admission(1)), None);
    }
}

//! A change as a value: the decisions that admins endorse as one, and the block on which their author based them.
//!
//! [`ChangeSet::add_change`](crate::session::change_set::ChangeSet::add_change) signs one. The rules for its effect are in
//! `mesh/src/state/authority/changes.rs`.

use std::collections::BTreeMap;

use keymesh_advisor::effects::{Effects, Preview};
use keymesh_mesh::state::authority::Rule;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{Body, NewRoles, Role, Scope};
use keymesh_wire::ids::{PrincipalId, StatementId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::WallTime;

/// See the [module](self).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Change {
    /// The proposal of the last block that the author had read, or else the tenant's first statement.
    pub block: StatementId,
    /// One step for each object, in the order that nodes require.
    pub steps: Vec<Body>,
}

impl Change {
    /// Creates a change of a tenant as it was just read. Of several decisions about one object, the last one counts.
    pub fn new(document: &Document, decisions: impl IntoIterator<Item = Body>) -> Self {
        let steps: BTreeMap<_, _> =
            decisions.into_iter().flat_map(as_steps).map(|step| (step.step_target(), step)).collect();
        let block = document.blocks().last().map_or_else(|| document.id().into(), |block| block.proposal);
        Self { block, steps: steps.into_values().collect() }
    }

    pub fn effects(&self, document: &Document, now: WallTime) -> Option<Effects> {
        Preview::of(document, self.steps.clone())?.effects(now)
    }

    /// Returns true if a statement proposes exactly these steps.
    pub fn is_proposed_by(&self, document: &Document, proposal: &StatementId) -> bool {
        let steps = document.steps_of(proposal);
        !steps.is_empty() && steps.into_iter().filter_map(CheckedStatement::body).eq(&self.steps)
    }

    /// Returns true if the change includes all that a single statement decides.
    pub fn includes(&self, decision: &Body) -> bool {
        let has = |step: Body| {
            let found = self.steps.binary_search_by_key(&step.step_target(), Body::step_target);
            found.is_ok_and(|found| self.steps[found] == step)
        };
        as_steps(decision.clone()).into_iter().all(has)
    }
}

/// Splits an assignment of several roles, because a step has one object.
fn as_steps(decision: Body) -> Vec<Body> {
    match decision {
        Body::AssignRoles(new) => {
            new.roles.iter().map(|role| Body::AssignRoles(NewRoles { roles: vec![*role], ..new.clone() })).collect()
        }
        other => vec![other],
    }
}

/// Returns true if `who` can propose changes in a tenant.
pub(crate) fn may_propose(tenant: &TenantState, who: &PrincipalId) -> bool {
    tenant.has(Rule::CHANGES_APPLY_TOGETHER) && tenant.may(who, Role::Proposer, Scope::Tenant)
}

/// Returns the signatures of `who` under an open change and the equal ones.
pub(crate) fn signatures_of(document: &Document, proposal: &StatementId, who: &PrincipalId) -> Vec<StatementId> {
    let (graph, authority) = (document.graph(), document.authority());
    let signatures = graph.index(proposal).into_iter().flat_map(|index| authority.signatures_under_change(index, who));
    signatures.map(|index| graph.entries().id(index)).collect()
}

/// Returns true if a statement withdraws a signature under a change, and is in no block. Blocks count only final ones.
pub(crate) fn is_open_withdrawal(document: &Document, statement: &CheckedStatement) -> bool {
    let body = |id: &StatementId| document.graph().get(id).and_then(CheckedStatement::body);
    let Some(Body::Withdraw(signature)) = statement.body() else { return false };
    let proposal = if let Some(Body::Endorse(proposal)) = body(signature) { proposal } else { signature };
    matches!(body(proposal), Some(Body::ProposeChange(_)))
        && document.graph().index(&statement.id()).is_none_or(|index| !document.blocks().is_final(index))
}

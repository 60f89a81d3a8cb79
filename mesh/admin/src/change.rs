//! A change as a value: the decisions that admins endorse as one, and the block on which their author based them.
//!
//! Commands and files build the same values. [`ChangeSet::add_change`](crate::session::change_set::ChangeSet::add_change) signs
//! one as a chain of steps. The rules for its effect are in `mesh/src/state/authority/changes.rs`.
//!
//! A command signs a chain only for a proposer, and endorses one only if it is equal. A chain needs the last block and
//! the whole document, while most commands read only excerpts. Scripts also read the kinds of a command's statements.

mod operation;

use std::collections::BTreeMap;

use keymesh_advisor::partial_state::PartialState;
use keymesh_advisor::proposal::list::as_steps;
pub(crate) use keymesh_advisor::proposal::list::comparable;
use keymesh_mesh::state::Document;
use keymesh_mesh::state::authority::Rule;
use keymesh_wire::body::{Body, Role, Scope};
use keymesh_wire::codec;
use keymesh_wire::ids::{ChangeId, DocumentId, PrincipalId, StatementId};
use keymesh_wire::statement::CheckedStatement;
use serde::ser::SerializeStruct as _;
use serde::{Serialize, Serializer};
use sha2::{Digest as _, Sha256};

pub use self::operation::Operation;

/// Decisions about the policies, quotas, roles, evidence, fleets, clients and owners of a tenant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    tenant: DocumentId,
    block: Option<StatementId>,
    /// One step for each object, in the order that nodes require.
    pub(crate) steps: Vec<Body>,
}

impl Change {
    /// Returns the id. Changes of one tenant have the same one if they have the same operations.
    pub fn id(&self) -> ChangeId {
        let start = Sha256::new().chain_update(b"keymesh change v1").chain_update(self.tenant.as_bytes());
        let hash = self.steps.iter().fold(start, |hash, step| hash.chain_update(Sha256::digest(codec::encode(step))));
        ChangeId::from_bytes(hash.finalize().into())
    }

    /// Returns the last block that the author had read. It is unknown if the author read only a part of the tenant.
    pub fn block(&self) -> Option<StatementId> {
        self.block
    }

    /// Returns one operation for each object.
    pub fn operations(&self) -> Vec<Operation> {
        self.steps.iter().filter_map(Operation::of).collect()
    }
}

impl Serialize for Change {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serializer.serialize_struct("Change", 3)?;
        fields.serialize_field("id", &self.id())?;
        fields.serialize_field("block", &self.block)?;
        fields.serialize_field("operations", &self.operations())?;
        fields.end()
    }
}

impl Change {
    /// Creates a change of a tenant as it was just read. Of several decisions about one object, the last one counts.
    pub(crate) fn new(document: &Document, decisions: impl IntoIterator<Item = Body>) -> Self {
        Self {
            block: document.blocks().last().map(|block| block.proposal),
            ..Self::without_block(document.id(), decisions)
        }
    }

    /// Like [`Change::new`], for a tenant that was read in part.
    pub(crate) fn without_block(tenant: DocumentId, decisions: impl IntoIterator<Item = Body>) -> Self {
        let steps: BTreeMap<_, _> =
            decisions.into_iter().flat_map(as_steps).map(|step| (step.step_target(), step)).collect();
        Self { tenant, block: None, steps: steps.into_values().collect() }
    }

    /// Returns true if a statement proposes exactly these steps.
    pub(crate) fn is_proposed_by(&self, document: &Document, proposal: &StatementId) -> bool {
        let steps = document.steps_of(proposal);
        !steps.is_empty() && steps.into_iter().filter_map(CheckedStatement::body).eq(&self.steps)
    }

    /// Returns true if the change includes all that a single statement decides.
    pub(crate) fn includes(&self, decision: &Body) -> bool {
        let has = |step: Body| {
            let found = self.steps.binary_search_by_key(&step.step_target(), Body::step_target);
            found.is_ok_and(|found| self.steps[found] == step)
        };
        as_steps(decision.clone()).into_iter().all(has)
    }
}

/// Returns true if a decision can be a part of a change.
pub(crate) fn is_operation(decision: &Body) -> bool {
    Operation::of(decision).is_some()
}

/// Returns true if `who` can propose changes in a tenant.
pub(crate) fn may_propose(tenant: &PartialState, who: &PrincipalId) -> bool {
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

#[cfg(test)]
mod tests {
    use keymesh_wire::body::{NewPolicy, NewRoles, Quota};
    use serde_json::json;

    use super::*;
    use crate::testing::document::{TestDocument, key_of};

    fn quota(keys: u64) -> Body {
        Body::SetQuota(Quota { scope: Scope::Tenant, keys: Some(keys) })
    }

    fn assignment(roles: &[Role]) -> Body {
        let (principal, name) = (key_of("eve").principal(), "eve".to_owned());
        Body::AssignRoles(NewRoles { principal, name, scope: Scope::Tenant, roles: roles.to_vec(), until: None })
    }

    #[test]
    fn the_id_depends_only_on_the_tenant_and_the_operations() {
        let mut tenant = TestDocument::tenant(1);
        let change = Change::new(&tenant.document, [quota(1), assignment(&[Role::Auditor, Role::Launcher])]);
        tenant.make_block();
        let same =
            Change::new(&tenant.document, [assignment(&[Role::Launcher]), assignment(&[Role::Auditor]), quota(1)]);
        assert!(change.id() == same.id() && change.block() != same.block());
        assert_ne!(change.id(), Change::new(&tenant.document, [quota(1)]).id());
        assert_ne!(change.id(), Change::without_block(DocumentId::from_bytes([1; 32]), change.steps.clone()).id());
    }

    #[test]
    fn operations_are_named_like_their_statements() {
        let change = Change::without_block(DocumentId::from_bytes([1; 32]), [quota(7)]);
        let operations = json!([{ quota(7).kind(): { "scope": Scope::Tenant, "keys": 7 } }]);
        assert_eq!(json!(change), json!({ "id": change.id(), "block": null, "operations": operations }));
    }

    #[test]
    fn line_ends_do_not_make_another_policy() {
        let change = |text: &str| {
            let policy = Body::SetPolicy(NewPolicy { scope: Scope::Tenant, text: text.to_owned() });
            Change::without_block(DocumentId::from_bytes([1; 32]), [policy])
        };
        assert_eq!(change("// a\r\n// b\r\n").id(), change("// a\n// b").id());
    }
}

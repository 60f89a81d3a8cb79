//! Roles that only admins may assign in tenants below level 3.
//!
//! There, a delegator who could delegate `approver` could approve a release twice, with a second key. One who could
//! delegate `launcher` could register another launcher under a name that policies trust. So nodes refuse such statements
//! from clients. They accept them from peers, because nodes must not differ in what they hold, and existing assignments
//! stay in force.
//!
//! From level 3 on, delegators may assign both roles: both keys count as one approver, a launcher's name is unique, and
//! its machines get keys only in the scope of its role.

use std::collections::BTreeSet;

use keymesh_wire::body::{Body, Role};
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::StatementId;
use keymesh_wire::statement::CheckedStatement;

use super::LocalNode;
use crate::state::authority::Rule;
use crate::state::{Document, TenantState};

impl LocalNode {
    /// Refuses new assignments of `approver` and `launcher` by authors other than admins, in tenants below level 3.
    pub(crate) fn check_assignments(&self, statements: &[CheckedStatement]) -> Result<(), WireError> {
        let refused = self.document_store.all().find_map(|document| refused(document, document.tenant()?, statements));
        refused.map_or(Ok(()), |role| {
            let what = format!("only admins of the tenant assign the role {role}; ask one of them");
            Err(WireError::new(Code::NotAuthorised, what))
        })
    }
}

fn refused(document: &Document, tenant: &TenantState, statements: &[CheckedStatement]) -> Option<Role> {
    if tenant.has(Rule::DELEGATORS_ASSIGN_ALL_ROLES) {
        return None;
    }
    // Statements that a node or an admin has built on are already part of the document. The client only brings them to
    // a node that lacks them.
    let mut accepted: BTreeSet<StatementId> = BTreeSet::new();
    let here = statements.iter().rev().filter(|statement| statement.document() == document.id());
    for statement in here {
        let author = statement.author();
        let is_trusted = tenant.nodes.contains_key(&author) || tenant.admins.contains_key(&author);
        if is_trusted || accepted.contains(&statement.id()) || document.graph().contains(&statement.id()) {
            accepted.extend(statement.parents());
            continue;
        }
        if let Some(Body::Delegate(new)) = statement.body()
            && let Some(role) = new.roles.iter().find(|role| matches!(role, Role::Approver | Role::Launcher))
        {
            return Some(*role);
        }
    }
    None
}

#[cfg(test)]
pub(super) mod tests {
    use std::convert::Infallible;

    use keymesh_wire::body::{Delegation, NewRoles, Scope};
    use keymesh_wire::suite::Level;
    use rand_chacha::ChaCha20Rng;
    use rand_core::SeedableRng;

    use super::*;
    use crate::custody::test_mesh::TestMesh;
    use crate::replica::{Effect, Input, ReplyTo};
    use crate::state::tests::document_builder::{Folded, grant, who};

    /// Starts a node with the statements so far, and submits those that `add_statements` adds.
    pub(in crate::local_node) fn submitted(
        fixture: &mut TestMesh,
        add_statements: impl FnOnce(&mut TestMesh),
    ) -> Result<(), WireError> {
        let mut node = fixture.node("n2");
        let (of_tenant, of_mesh) = (fixture.tenant.statements().len(), fixture.mesh.statements().len());
        add_statements(fixture);
        let new = fixture.tenant.statements()[of_tenant..].iter().chain(&fixture.mesh.statements()[of_mesh..]);
        let statements = new.map(|statement| statement.bytes().to_vec());
        let input = Input::Submit { statements: statements.collect(), blobs: Vec::new(), reply: ReplyTo(1) };
        let step = node.step(fixture.now, &mut ChaCha20Rng::seed_from_u64(1), input);
        let durable = step.batch.persist(|_| Ok::<_, Infallible>(())).unwrap_or_else(|never| match never {});
        let mut effects = step.effects.release(&durable).into_iter();
        let answer = effects.find_map(|effect| match effect {
            Effect::Reply { result, .. } => Some(result),
            _ => None,
        });
        answer.expect("an answer").map(drop)
    }

    #[test]
    fn only_admins_assign_approvers_and_launchers() {
        let mut fixture = TestMesh::new();
        let namespace = fixture.tenant.namespace("ann", None, "payments");
        for role in [Role::Delegator, Role::Approver, Role::Launcher, Role::KeyMaker] {
            fixture.tenant.sign("ann", &grant("lea", role, Scope::Namespace(namespace)));
        }
        let assign = |author: &'static str, role| {
            move |fixture: &mut TestMesh| {
                let (principal, name, roles) = (who("second"), "lea".to_owned(), vec![role]);
                let new = Delegation { principal, name, namespace, roles, until: None };
                fixture.tenant.sign(author, &Body::Delegate(new));
            }
        };
        for role in [Role::Approver, Role::Launcher] {
            let refused = submitted(&mut fixture, assign("lea", role)).expect_err("a second key");
            assert_eq!(refused.code, Code::NotAuthorised);
            assert!(refused.message.contains(&role.to_string()), "{refused}");
        }
        submitted(&mut fixture, assign("lea", Role::KeyMaker)).expect("she may hand that on");
        submitted(&mut fixture, assign("ann", Role::Approver)).expect("an admin may");
        // Statements that other nodes have already accepted can still be brought to a node that lacks them.
        let old = |fixture: &mut TestMesh| {
            assign("lea", Role::Approver)(fixture);
            fixture.tenant.sign("ann", &grant("carol", Role::Auditor, Scope::Tenant));
        };
        submitted(&mut fixture, old).expect("an admin has built on it");
    }

    #[test]
    fn delegators_assign_both_roles_from_level_3_on() {
        let mut fixture = TestMesh::new();
        let namespace = fixture.tenant.namespace("ann", None, "payments");
        let document = fixture.tenant.document_now();
        let mut tenant = document.tenant().expect("a tenant").clone();
        let (principal, name) = (who("second"), "second".to_owned());
        for role in [Role::Approver, Role::Launcher] {
            let (name, roles, until) = (name.clone(), vec![role], None);
            let old = Delegation { principal, name: name.clone(), namespace, roles: roles.clone(), until };
            let new = NewRoles { principal, name, scope: Scope::Namespace(namespace), roles, until };
            for (body, is_refused) in [(Body::Delegate(old), true), (Body::AssignRoles(new), false)] {
                fixture.tenant.sign("lea", &body);
                let statements = &fixture.tenant.statements()[fixture.tenant.statements().len() - 1..];
                tenant.level = None;
                assert_eq!(refused(&document, &tenant, statements), is_refused.then_some(role), "{body:?}");
                tenant.level = Some(Level(3));
                assert_eq!(refused(&document, &tenant, statements), None, "{body:?}");
            }
        }
    }
}

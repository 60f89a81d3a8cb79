//! A role that a statement grants.

use keymesh_wire::body::{Body, Role, Scope};
use keymesh_wire::ids::PrincipalId;
use keymesh_wire::time::WallTime;

use crate::archive::record;
use crate::state::graph::{Graph, Index};

/// The holder, role and scope, by which a revocation names a role.
pub(super) type What = (PrincipalId, Role, Scope);

/// A role that a statement grants.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoleAssignment {
    /// The statement that grants it.
    pub index: Index,
    /// The principal that gets it.
    pub who: PrincipalId,
    pub role: Role,
    pub scope: Scope,
    /// The time at which it ends.
    pub until: Option<WallTime>,
}

record!(RoleAssignment { index, who, role, scope, until });

impl RoleAssignment {
    /// Returns the roles that a statement grants.
    pub(super) fn by(index: Index, body: &Body) -> Vec<Self> {
        match body {
            Body::Grant(grant) => {
                vec![Self { index, who: grant.principal, role: grant.role, scope: grant.scope, until: None }]
            }
            Body::Delegate(new) => {
                let (who, scope) = (new.principal, Scope::Namespace(new.namespace));
                new.roles.iter().map(|role| Self { index, who, role: *role, scope, until: new.until }).collect()
            }
            Body::AssignRoles(new) => {
                let of =
                    |role: &Role| Self { index, who: new.principal, role: *role, scope: new.scope, until: new.until };
                new.roles.iter().map(of).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Returns the name under which its holder got it.
    pub(in crate::state) fn name<'g>(&self, graph: &'g Graph) -> Option<&'g str> {
        match graph.entries()[self.index].statement.body()? {
            Body::Grant(new) => Some(&new.name),
            Body::Delegate(new) => Some(&new.name),
            Body::AssignRoles(new) => Some(&new.name),
            _ => None,
        }
    }

    pub(super) fn what(&self) -> What {
        (self.who, self.role, self.scope)
    }
}

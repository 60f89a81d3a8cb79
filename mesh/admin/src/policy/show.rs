//! The policies in force.

use keymesh_advisor::partial_state::PartialState;
use keymesh_mesh::state::tenant::PolicyHead;
use keymesh_wire::body::Scope;
use keymesh_wire::ids::StatementId;
use serde::Serialize;

use super::history::advice;
use crate::error::AdminError;
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::names;
use crate::session::partial_tenant;
use crate::text::Render;
use crate::text::ids::short;
use crate::text::names::scope_path;
use crate::text::view::View;

/// The policies in force.
#[derive(Debug, Serialize)]
pub struct PolicyList {
    /// Sorted by scope.
    policies: Vec<PolicyReport>,
    /// Scopes with different policies.
    conflicts: Vec<Scope>,
    /// True if policies that are not listed can apply, too: those around the selected scope, or hidden ones.
    #[serde(skip)]
    is_partial: bool,
}

/// A policy in force.
#[derive(Debug, Serialize)]
struct PolicyReport {
    scope: Scope,
    path: String,
    statement: StatementId,
    text: String,
    /// True if admins have agreed to it, but it is not final.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    waits: bool,
}

/// Shows the policies of a tenant, or of one scope.
pub fn in_force(env: &Env, scope: Option<&str>) -> Result<PolicyList, AdminError> {
    partial_tenant::with(env, NodeSelection::All, |mut part| {
        if part.shows_everything() && part.tenant().policies().values().any(|heads| heads.len() > 1) {
            part.policies()?;
        }
        let list = list(part.tenant(), scope)?;
        part.warn_hidden(env, "policies that also apply here");
        Ok(PolicyList { is_partial: list.is_partial || !part.shows_everything(), ..list })
    })
}

fn list(tenant: &PartialState, scope: Option<&str>) -> Result<PolicyList, AdminError> {
    let only = scope.map(|text| names::scope(tenant, text)).transpose()?;
    let mut list = PolicyList { policies: Vec::new(), conflicts: Vec::new(), is_partial: only.is_some() };
    for (scope, heads) in tenant.policies().iter().filter(|(scope, _)| only.is_none_or(|only| only == **scope)) {
        if PolicyHead::are_in_conflict(heads) {
            list.conflicts.push(*scope);
        }
        // An empty one stands for the lack of a policy until the first is final.
        list.policies.extend(heads.iter().filter(|head| !head.waits || !head.text.is_empty()).map(|head| {
            PolicyReport {
                scope: *scope,
                path: scope_path(tenant, scope),
                statement: head.statement,
                text: head.text.clone(),
                waits: head.waits,
            }
        }));
    }
    Ok(list)
}

impl Render for PolicyList {
    fn text(&self, _: &View) -> String {
        let mut parts = Vec::new();
        for heads in self.policies.chunk_by(|one, other| one.scope == other.scope) {
            if self.conflicts.contains(&heads[0].scope) {
                parts.push(advice(&heads[0].path, heads.iter().filter(|head| !head.waits).count()));
            }
            parts.extend(heads.iter().map(|head| {
                let note = if head.waits { "  agreed; it permits nothing until enough nodes confirm it" } else { "" };
                format!("{}  {}{note}\n{}", head.path, short(&head.statement), head.text.trim_end())
            }));
        }
        match parts.is_empty() {
            true if self.is_partial => {
                "no policy is set here, but those of other scopes may permit releases".to_owned()
            }
            true => "no policy is in force here, so nothing is released".to_owned(),
            false => parts.join("\n\n"),
        }
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::{Body, NewPolicy};

    use super::*;
    use crate::testing::document::TestDocument;
    use crate::testing::golden::assert_matches;

    #[test]
    fn a_successor_that_is_not_final_is_no_conflict() {
        let mut tenant = TestDocument::tenant(1);
        for text in ["", "permit (principal, action, resource);"] {
            tenant.make_block();
            tenant.sign("ann", &Body::SetPolicy(NewPolicy { scope: Scope::Tenant, text: text.into() }));
        }
        let shown = list(tenant.state(), None).expect("a list");
        assert_eq!(shown.policies.iter().map(|policy| policy.waits).collect::<Vec<_>>(), [false, true]);
        assert_eq!(shown.conflicts, []);
    }

    #[test]
    fn policies_in_force() {
        let policy = |number: u8| PolicyReport {
            scope: Scope::Tenant,
            path: "/".into(),
            statement: StatementId::from_bytes([number; 32]),
            text: "permit (principal, action, resource);\n".into(),
            waits: false,
        };
        assert_matches(
            "policy-show",
            &PolicyList { policies: vec![policy(1), policy(2)], conflicts: vec![Scope::Tenant], is_partial: false },
        );
    }
}

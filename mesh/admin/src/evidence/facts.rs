//! The facts of an instance, as policies read them.

use std::collections::BTreeMap;

use keymesh_mesh::policy::facts::{self, age, facts_of};
use keymesh_wire::ids::PrincipalId;
use serde::Serialize;

use crate::error::AdminError;
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::partial_tenant;
use crate::session::partial_tenant::PartialTenant;
use crate::session::subject;
use crate::text::Render;
use crate::text::format::to_json;
use crate::text::table::Table;
use crate::text::view::View;

/// The facts of an instance.
#[derive(Debug, Serialize)]
pub struct FactList {
    /// The facts by their names in policies.
    facts: BTreeMap<&'static str, facts::Value>,
    agent: PrincipalId,
    /// True if the agent is bound to the instance.
    #[serde(skip)]
    is_bound: bool,
}

/// Shows the facts of the agent that is bound to the instance, or else of one that claims it.
pub fn of_instance(env: &Env, instance: &str) -> Result<FactList, AdminError> {
    partial_tenant::with(env, NodeSelection::All, |mut part| find(env, &mut part, instance))
}

fn find(env: &Env, part: &mut PartialTenant, instance: &str) -> Result<FactList, AdminError> {
    let named = subject::instance(part, instance)?;
    named.ensure_not_hidden(part)?;
    let entry = named.seen.first();
    let claim =
        entry.and_then(|entry| entry.claims.iter().find(|claim| !claim.roots.is_empty()).or(entry.claims.first()));
    let Some(claim) = claim else {
        return Err(AdminError::not_found("instance", instance, format!("tenant {}", part.tenant().name()))
            .hint("it never enrolled; `keymesh instance list` shows those that did"));
    };
    let age = age(&claim.facts, env.now()).map(|age| ("age", facts::Value::Number(age)));
    let facts = facts_of(&claim.facts).into_iter().chain(age).collect();
    Ok(FactList { facts, agent: claim.agent, is_bound: !claim.roots.is_empty() })
}

impl Render for FactList {
    fn text(&self, view: &View) -> String {
        let mut table = Table::new(["FACT", "VALUE"]);
        for (name, value) in &self.facts {
            table.row([format!("context.{name}"), to_json(value).to_string()]);
        }
        let note = if self.is_bound { "" } else { "\nNo agent is bound to it yet, so it gets no key" };
        format!("{}{note}", table.text(view, ""))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden::assert_matches;

    #[test]
    fn facts_of_an_instance() {
        let facts = BTreeMap::from([
            ("zone", facts::Value::Text("aws/eu-west-1a".into())),
            ("age", facts::Value::Number(3600)),
            ("attested_by", facts::Value::Texts(vec!["aws-instance-identity".into()])),
        ]);
        let list = FactList { facts, agent: PrincipalId::from_bytes([11; 32]), is_bound: false };
        assert_matches("evidence-facts", &list);
    }
}

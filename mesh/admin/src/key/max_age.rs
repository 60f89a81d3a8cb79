//! Limits the age of the keys in a scope. Nodes cannot rotate keys, so they only report old ones.

use keymesh_wire::body::{Body, MaxAge, Scope};
use keymesh_wire::time::Millis;
use serde::Serialize;

use crate::error::AdminError;
use crate::plan::{Draft, Plan};
use crate::session::change_set::ChangeSet;
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::names;
use crate::session::partial_tenant::{self};
use crate::text::time::exact_span;

/// The fields that `keymesh key max-age` adds to the JSON of its statement.
#[derive(Debug, Serialize)]
struct ChangedLimit {
    scope: Scope,
    /// `None` removes the limit.
    #[serde(rename = "max_age_ms")]
    age: Option<Millis>,
}

/// Sets or removes the maximum age of the keys in a scope.
pub fn set(env: &Env, path: &str, age: Option<Millis>) -> Result<Plan, AdminError> {
    partial_tenant::with(env, NodeSelection::First, |part| {
        let mut changes = ChangeSet::on_part(env, part)?;
        let (scope, path) = (names::scope(changes.held.tenant(), path)?, path.to_owned());
        changes.add(env, &Body::SetMaxAge(MaxAge { scope, age }))?;
        Ok(Draft::of(env, changes).send(NodeSelection::All, move |_, sent| {
            let limit =
                age.map_or_else(|| "no maximum age".to_owned(), |age| format!("a maximum age of {}", exact_span(age)));
            let verb = if sent.is_effective() { "have" } else { "are proposed to have" };
            sent.outcome(format!("keys in {path} {verb} {limit}")).facts(ChangedLimit { scope, age })
        }))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden::assert_json_matches;

    #[test]
    fn changes_of_maximum_ages() {
        let age = Some(Millis::seconds(90 * 86_400));
        assert_json_matches("key-max-age", &ChangedLimit { scope: Scope::Tenant, age });
    }
}

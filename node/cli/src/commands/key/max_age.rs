//! `keymesh key max-age`: limits the age of the keys in a scope. Nodes cannot rotate keys, so they only report old ones.

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::session::change_set::ChangeSet;
use keymesh_admin::session::connect::NodeSelection;
use keymesh_admin::session::env::Env;
use keymesh_admin::session::final_rights::ensure_newest_rules;
use keymesh_admin::session::names;
use keymesh_admin::session::partial_tenant::{self, PartialTenant};
use keymesh_admin::text::time::{exact_span, parse_age};
use keymesh_wire::body::{Body, MaxAge, Scope};
use keymesh_wire::time::Millis;
use serde::Serialize;

use crate::output::Output;

/// The maximum age of the keys in a scope.
#[derive(Debug, Args)]
pub struct Limit {
    /// The age at which a key needs a new version, such as 90d, or `none`
    #[arg(value_name = "TIME|none", value_parser = age)]
    age: Age,
    /// Select the scope: `/` for the whole tenant, or a namespace or keyring by path or id
    #[arg(long, value_name = "SCOPE-PATH", default_value = "/")]
    scope: String,
}

/// A maximum age, or no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Age(Option<Millis>);

fn age(text: &str) -> Result<Age, String> {
    if text.trim() == "none" { Ok(Age(None)) } else { parse_age(text).map(|age| Age(Some(age))) }
}

/// The fields that `keymesh key max-age` adds to the JSON of its statement.
#[derive(Debug, Serialize)]
struct ChangedLimit {
    scope: Scope,
    /// `None` removes the limit.
    #[serde(rename = "max_age_ms")]
    age: Option<Millis>,
}

/// Runs the command.
pub fn run(env: &Env, limit: &Limit) -> Result<Output, AdminError> {
    partial_tenant::with(env, NodeSelection::First, |part| set(env, part, limit))
}

fn set(env: &Env, part: PartialTenant, Limit { age: Age(age), scope: path }: &Limit) -> Result<Output, AdminError> {
    let mut changes = ChangeSet::on_part(env, part)?;
    let (scope, age) = (names::scope(changes.held.tenant(), path)?, *age);
    ensure_newest_rules(env, changes.held.tenant())?;
    changes.add(env, &Body::SetMaxAge(MaxAge { scope, age }))?;
    let sent = changes.send(env, NodeSelection::All)?;
    let limit = age.map_or_else(|| "no maximum age".to_owned(), |age| format!("a maximum age of {}", exact_span(age)));
    let verb = if sent.is_effective() { "have" } else { "are proposed to have" };
    Ok(sent.outcome(format!("keys in {path} {verb} {limit}")).facts(ChangedLimit { scope, age }).into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden::assert_json_matches;

    #[test]
    fn a_maximum_age_is_a_duration_or_none() {
        assert_eq!(age("90d"), Ok(Age(Some(Millis::seconds(90 * 86_400)))));
        assert_eq!(age("none"), Ok(Age(None)));
        assert!(age("old").is_err() && age("90").is_err());
    }

    #[test]
    fn changes_of_maximum_ages() {
        let age = Some(Millis::seconds(90 * 86_400));
        assert_json_matches("key-max-age", &ChangedLimit { scope: Scope::Tenant, age });
    }
}

//! `keymesh key max-age`: limits the age of the keys in a scope. Nodes cannot rotate keys, so they only report old ones.

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::key::max_age;
use keymesh_admin::session::env::Env;
use keymesh_admin::text::time::parse_age;
use keymesh_wire::time::Millis;

use crate::input::confirm::apply;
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

/// Runs the command.
pub fn run(env: &Env, limit: &Limit) -> Result<Output, AdminError> {
    apply(env, max_age::set(env, &limit.scope, limit.age.0)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_maximum_age_is_a_duration_or_none() {
        assert_eq!(age("90d"), Ok(Age(Some(Millis::seconds(90 * 86_400)))));
        assert_eq!(age("none"), Ok(Age(None)));
        assert!(age("old").is_err() && age("90").is_err());
    }
}

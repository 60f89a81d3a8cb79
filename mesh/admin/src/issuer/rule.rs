//! Reads the options `--issuer` and `--claim`, for fleets and clients.

use std::collections::BTreeMap;

use keymesh_advisor::partial_state::PartialState;
pub use keymesh_advisor::token_rules::warnings;
use keymesh_wire::body::TokenRule;
use keymesh_wire::printable::printable;
use keymesh_wire::volumes;

use crate::error::AdminError;
use crate::session::partial_tenant::PartialTenant;

/// Returns the rule with these claims, each written as `NAME=VALUE`. The trust in its issuer may still wait for endorsements.
pub fn parse(part: &PartialTenant, issuer: &str, claims: &[String]) -> Result<TokenRule, AdminError> {
    if part.tenant().issuer(issuer).is_none() && !part.has_pending("trust-evidence") {
        return Err(unknown_issuer(part.tenant(), issuer));
    }
    read_login(issuer, claims)
}

pub(super) fn unknown_issuer(tenant: &PartialState, name: &str) -> AdminError {
    AdminError::not_found("issuer", name, format!("the trusted issuers of tenant {}", tenant.name()))
        .hint("see `keymesh issuer list`")
}

/// Reads the rule of a fleet.
pub(crate) fn read(issuer: &str, claims: &[String]) -> Result<TokenRule, AdminError> {
    read_with(issuer, claims, |_| false)
}

/// Reads the rule of a client, which can also admit all service accounts of a Kubernetes namespace.
pub(crate) fn read_login(issuer: &str, claims: &[String]) -> Result<TokenRule, AdminError> {
    read_with(issuer, claims, |subject| matches!(volumes::account(subject), Some((_, "*"))))
}

fn read_with(issuer: &str, claims: &[String], is_namespace: fn(&str) -> bool) -> Result<TokenRule, AdminError> {
    let mut rule = TokenRule { issuer: issuer.to_owned(), claims: BTreeMap::new() };
    for text in claims {
        let invalid = |problem: &str| AdminError::usage(format!("--claim {}: {problem}", printable(text)));
        let (name, value) = text.split_once('=').ok_or_else(|| invalid("write it as NAME=VALUE"))?;
        let (name, value) = (name.trim(), value.trim());
        if value.contains('*') && !(name == "sub" && is_namespace(value)) {
            return Err(invalid("rules have no wildcards; write the exact value"));
        }
        if name.starts_with('/') {
            return Err(invalid("rules cannot use nested claims; use `sub`"));
        }
        if ["iss", "aud", "iat", "nbf", "exp"].contains(&name) {
            return Err(invalid("this claim is always checked; omit it"));
        }
        if rule.claims.insert(name.to_owned(), value.to_owned()).is_some_and(|earlier| earlier != value) {
            return Err(invalid(
                "a rule has one value for each claim; register another client for the other one, and use their keyring's path as the role",
            ));
        }
    }
    rule.check().map_err(|error| AdminError::usage(format!("--issuer and --claim: {error}")))?;
    Ok(rule)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_has_exact_values_and_identifies_a_workload() {
        let read = |claims: &str| read("ci", &claims.split_whitespace().map(str::to_owned).collect::<Vec<_>>());
        assert_eq!(
            read("sub=a=b sub=a=b ref=main").expect("a rule").to_string(),
            "tokens of ci with ref=main and sub=a=b"
        );
        let long = format!("sub={}", "a".repeat(513));
        let many = (0..16).fold("sub=a".to_owned(), |all, number| format!("{all} c{number}=a"));
        for claims in [
            "",
            "sub",
            "sub=",
            "sub=a =b",
            "repository=a/b",
            "sub=a:*",
            "sub=a sub=b",
            "sub=a aud=b",
            "sub=a /b/c=d",
            &long,
            &many,
        ] {
            assert!(read(claims).is_err(), "{claims}");
        }
        assert!(read("sub=system:serviceaccount:shop:*").is_err(), "fleets expand nothing");
        for (end, is_accepted) in [("shop:*", true), ("*:*", false), ("*:web", false), ("shop:w*", false), ("*", false)]
        {
            assert_eq!(read_login("ci", &[format!("sub=system:serviceaccount:{end}")]).is_ok(), is_accepted, "{end}");
        }
    }
}

//! Warnings about rules for tokens that admit more than their authors may expect. Authors and endorsers see the same ones.

use keymesh_wire::body::{LoginRule, TokenRule};

use crate::partial_state::PartialState;

/// Claims of GitHub and GitLab that restrict a rule to some branches or environments.
const OF_BRANCHES: [&str; 5] = ["ref", "ref_path", "workflow_ref", "environment", "sha"];
/// Audiences of tokens that Kubernetes gives to pods for other services.
const COMMON_AUDIENCES: [&str; 5] = ["api", "k3s", "rke2", "sts.amazonaws.com", "api://AzureADTokenExchange"];

/// Returns the warnings about a rule.
pub fn warnings(tenant: &PartialState, rule: &TokenRule) -> Vec<String> {
    let untrusted = tenant.issuer(&rule.issuer).is_none();
    let untrusted = untrusted.then(|| format!("issuer {} is not trusted yet, so its tokens are refused", rule.issuer));
    untrusted.into_iter().chain(breadth(rule).map(str::to_owned)).collect()
}

/// Returns the warnings about a client's rule and audience.
pub fn login_warnings(tenant: &PartialState, login: &LoginRule) -> Vec<String> {
    let audience = login.audience.as_str();
    // By default, the audience of a cluster is its `iss`.
    let is_shared = tenant.issuer(&login.tokens.issuer).is_some_and(|issuer| issuer.iss == audience)
        || ["kubernetes.default", "kubernetes.svc", "https://github.com/"].iter().any(|part| audience.contains(part))
        || COMMON_AUDIENCES.contains(&audience);
    let shared = "other services also get tokens with this audience, and every recipient of one can log in; if the client \
                  can, give it a token only for the gateway";
    warnings(tenant, &login.tokens).into_iter().chain(is_shared.then(|| shared.to_owned())).collect()
}

fn breadth(rule: &TokenRule) -> Option<&'static str> {
    let value = |claim: &str| rule.claims.get(claim).map_or("", String::as_str);
    let subject = value("sub");
    if subject.ends_with(":pull_request")
        || value("event_name").starts_with("pull_request")
        || value("pipeline_source") == "merge_request_event"
    {
        return Some(
            "the rule admits every pull request, whose author decides what runs; name a branch or an environment instead",
        );
    }
    let is_repository = subject.is_empty() || subject.starts_with("repo:") || subject.starts_with("project_path:");
    let has_branch =
        OF_BRANCHES.iter().any(|claim| !value(claim).is_empty() || subject.contains(&format!(":{claim}:")));
    (is_repository && !has_branch && value("ref_protected") != "true")
        .then_some("the rule admits every branch and pull request; add the claim `ref` or `environment`")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_for_all_branches_or_pull_requests_are_broad() {
        for (claims, is_broad) in [
            ("repository_id=1", true),
            ("project_id=1 ref_protected=false", true),
            ("sub=repo:a/b", true),
            ("sub=repo:a/b:pull_request", true),
            ("repository_id=1 ref=refs/heads/main event_name=pull_request_target", true),
            ("repository_id=1 ref=refs/heads/main", false),
            ("project_id=1 ref_protected=true", false),
            ("sub=repo:a/b:environment:prod", false),
            ("sub=project_path:a/b:ref_type:branch:ref:main", false),
            ("sub=system:serviceaccount:shop:web", false),
        ] {
            let pairs = claims.split(' ').filter_map(|claim| claim.split_once('='));
            let rule = TokenRule {
                issuer: "ci".into(),
                claims: pairs.map(|(name, value)| (name.into(), value.into())).collect(),
            };
            assert_eq!(breadth(&rule).is_some(), is_broad, "{claims}");
        }
    }
}

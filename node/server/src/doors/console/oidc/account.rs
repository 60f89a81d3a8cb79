//! The name and the groups of a person, wherever the identity provider keeps them.
//!
//! Most providers put them into the ID token. Okta often has them only at the userinfo endpoint, and Entra ID replaces
//! more than 200 groups by a link. The access token is sent only to the host of the userinfo endpoint.

use serde::Deserialize;
use serde_json::Value;

use super::id_token::{Claims, texts};
use super::provider::{Metadata, Provider};
use crate::config::HttpsUrl;
use crate::node::console::MAX_ACCOUNT_CHARACTERS;

/// An account that the identity provider authenticated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Account {
    /// The name of the account, to show it.
    pub(super) name: String,
    /// The values of the claim that determines what the person sees.
    pub(super) values: Vec<String>,
}

/// The reason why an account cannot be read.
#[derive(Debug)]
pub(super) enum AccountError {
    /// People may enter any address that they have not confirmed.
    UnverifiedAddress,
    /// The link for too many groups gave none, for this reason.
    Link(String),
    /// The userinfo endpoint failed, for this reason.
    Userinfo(String),
}

/// The answer of Microsoft Graph.
#[derive(Deserialize)]
struct MemberObjects {
    value: Vec<String>,
}

impl Account {
    /// Reads an account from the claims of a verified ID token, and asks the provider if they lack `claim`.
    pub(super) async fn read(
        (provider, metadata): (&Provider, &Metadata),
        mut claims: Claims,
        claim: &str,
        access_token: Option<&str>,
    ) -> Result<Self, AccountError> {
        let userinfo = metadata.userinfo_endpoint.as_ref().zip(access_token);
        if !claims.contains_key(claim) && claims.get("_claim_names").is_some_and(|names| names.get(claim).is_some()) {
            let missing =
                || AccountError::Link("the provider has no userinfo endpoint, or sent no access token".to_owned());
            let (userinfo, token) = userinfo.ok_or_else(missing)?;
            let url = groups_url(&claims, claim, userinfo).map_err(AccountError::Link)?;
            let body = r#"{"securityEnabledOnly":false}"#;
            let groups: MemberObjects = provider.ask_for(token, &url, Some(body)).await.map_err(AccountError::Link)?;
            claims.insert(claim.to_owned(), groups.value.into());
        } else if let Some((url, token)) = userinfo.filter(|_| !is_complete(&claims, claim)) {
            let more: Claims = provider.ask_for(token, url, None).await.map_err(AccountError::Userinfo)?;
            if more.get("sub") != claims.get("sub") {
                return Err(AccountError::Userinfo(format!("{url} describes another person than the ID token")));
            }
            // An address and its confirmation have to come from the same source.
            claims.retain(|name, _| !name.starts_with("email") || claim != "email");
            claims.extend(more);
        }
        if claim == "email" && claims.contains_key(claim) && claims.get("email_verified") != Some(&Value::Bool(true)) {
            return Err(AccountError::UnverifiedAddress);
        }
        let name = ["preferred_username", "email", "name", "sub"].iter().find_map(|name| claims.get(*name)?.as_str());
        let name = name.unwrap_or_default().chars().take(MAX_ACCOUNT_CHARACTERS).collect();
        Ok(Self { name, values: texts(claims.get(claim)) })
    }

    /// Returns true if the account has this value. Keycloak writes groups as paths, with a leading slash.
    pub(super) fn has(&self, value: &str) -> bool {
        self.values.iter().any(|own| own == value || own.strip_prefix('/') == Some(value))
    }
}

fn is_complete(claims: &Claims, claim: &str) -> bool {
    claims.contains_key(claim) && (claim != "email" || claims.contains_key("email_verified"))
}

/// Returns the address at which Entra ID lists a person's groups. Its link can name Azure AD Graph, which no longer
/// exists; the successor has the host of the userinfo endpoint.
fn groups_url(claims: &Claims, claim: &str, userinfo: &HttpsUrl) -> Result<HttpsUrl, String> {
    let link = || {
        let source = claims.get("_claim_names")?.get(claim)?.as_str()?;
        claims.get("_claim_sources")?.get(source)?.get("endpoint")?.as_str()?.parse::<HttpsUrl>().ok()
    };
    match link().filter(|link| link.path().contains("/getMemberObjects")) {
        Some(link) if link.authority() == userinfo.authority() => Ok(link),
        Some(_) => {
            let url = format!("https://{}/v1.0/me/getMemberObjects", userinfo.authority());
            url.parse().map_err(|error| format!("{url} is {error}"))
        }
        None => Err("the link in the ID token is not one of Entra ID".to_owned()),
    }
}

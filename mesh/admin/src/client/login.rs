//! Clients that log in with an issuer's tokens instead of a secret.

use keymesh_wire::body::{ClientProtocol, LoginRule, NewClient};
use keymesh_wire::time::Millis;

use super::add::Registration;
use super::configuration::Configuration;
use crate::error::AdminError;
use crate::issuer::rule;
use crate::session::partial_tenant::PartialTenant;
use crate::volumes::can_write;

/// Kubernetes replaces a pod's token within an hour, although it can be valid for a year.
pub(crate) const DEFAULT_MAX_AGE: Millis = Millis::seconds(2 * 3600);

/// The options of `keymesh client add` for logins. Empty ones keep their values.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct LoginOptions {
    pub issuer: Option<String>,
    /// Each is `NAME=VALUE`. They replace all earlier claims.
    pub claims: Vec<String>,
    pub audience: Option<String>,
    pub max_age: Option<Millis>,
}

/// Returns the rule that a client has after the command, if any. `client` has its present credentials.
pub(super) fn rule_after(
    add: &Registration,
    part: &PartialTenant,
    client: &NewClient,
) -> Result<Option<LoginRule>, AdminError> {
    let (has_options, wants_secret) = (add.login != LoginOptions::default(), add.new_secret || add.token);
    let known = client.login();
    let has_secrets = known.is_none() && !client.credentials.is_empty();
    let either = || AdminError::usage("a client has either secrets or a rule for tokens");
    if has_options && client.protocol != ClientProtocol::Vault {
        return Err(AdminError::usage("logins with tokens are for Vault's API")
            .hint("omit --issuer, --claim, --audience and --max-age"));
    }
    if has_options && wants_secret {
        return Err(either().hint("omit --new-secret and --token"));
    }
    if (has_options && has_secrets || wants_secret && known.is_some()) && !add.drop_old {
        return Err(
            either().hint("add --drop-old to end its present logins, or register a second client for the keyring")
        );
    }
    if has_options { add.login.applied_to(known, part).map(Some) } else { Ok(known.filter(|_| !wants_secret).cloned()) }
}

impl LoginOptions {
    fn applied_to(&self, known: Option<&LoginRule>, part: &PartialTenant) -> Result<LoginRule, AdminError> {
        let missing = |flag| AdminError::usage(format!("logins with tokens need {flag}"));
        let issuer = self.issuer.as_ref().or(known.map(|known| &known.tokens.issuer));
        let audience = self.audience.as_ref().or(known.map(|known| &known.audience));
        let claims = match known.filter(|_| self.claims.is_empty()) {
            Some(known) => known.tokens.claims.iter().map(|(claim, value)| format!("{claim}={value}")).collect(),
            None => self.claims.clone(),
        };
        let tokens = rule::parse(part, issuer.ok_or_else(|| missing("--issuer NAME"))?, &claims)?;
        let audience = audience.map(|audience| audience.trim());
        let login = LoginRule {
            tokens,
            audience: audience.ok_or_else(|| missing("--audience TEXT, such as the gateway's name"))?.to_owned(),
            max_age: self.max_age.or(known.map(|known| known.max_age)).unwrap_or(DEFAULT_MAX_AGE),
        };
        login.check().map_err(|error| AdminError::usage(format!("the tokens' {error}")))?;
        Ok(login)
    }
}

/// Returns the configuration of the client with this role, and what to do with it.
pub(super) fn configuration(role: &str, host: &str) -> (Option<Configuration>, String) {
    let text = format!("VAULT_ADDR=https://{host}:8200\nVAULT_CACERT=ca.pem\nVAULT_ROLE={role}\n");
    let instructions = format!(
        "The client has no secret. It logs in with the role {role} and its token, at auth/kubernetes or auth/jwt; ca.pem is \
         the gateway's certificate authority"
    );
    (Some(Configuration::Public(text)), instructions)
}

/// Describes the rights of a client for volumes.
pub(super) fn for_volumes(rule: &LoginRule, client: &NewClient, keyring: &str) -> String {
    let namespace = rule.whole_namespace().unwrap_or_default();
    let (what, needs) = match can_write(client) {
        true => ("create and read", "give this keyring for the namespace"),
        false => ("read", "fit this keyring"),
    };
    format!(
        "All pods of the Kubernetes namespace {namespace} can {what} the keys of volumes in {keyring}. The setting `keyring` of \
         keymesh-csi has to {needs}; `keymesh-csi check --namespace {namespace}` tries its login"
    )
}

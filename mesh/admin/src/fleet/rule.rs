//! The accounts and rules that each cloud can prove.

use std::str::FromStr;

use keymesh_mesh::evidence::GOOGLE_ISSUERS;
use keymesh_mesh::evidence::forms::providers;
use keymesh_wire::body::{FleetCloud, Issuer, NewFleet, TokenRule};
use keymesh_wire::text::trim_copied;

use crate::error::AdminError;
use crate::text::format::printable;

/// The claims of Google's tokens that name the service account.
const GOOGLE_CLAIMS: [&str; 3] = ["sub", "azp", "email"];

/// An account, project or subscription.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Account {
    pub(super) cloud: Cloud,
    pub(crate) id: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cloud {
    Aws,
    Gcp,
    Azure,
}

impl Account {
    pub(super) fn of(fleet: &NewFleet) -> Self {
        let cloud = match fleet.cloud {
            FleetCloud::Aws(_) => Cloud::Aws,
            FleetCloud::Gcp(_) => Cloud::Gcp,
            FleetCloud::Azure => Cloud::Azure,
        };
        Self { cloud, id: fleet.account.clone() }
    }
}

impl FromStr for Account {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = trim_copied(text).to_lowercase();
        let (name, id) = text.split_once(':').unwrap_or_default();
        let (cloud, form) = match name {
            "aws" => (Cloud::Aws, "an AWS account has twelve digits, as in aws:123456789012"),
            "gcp" => (Cloud::Gcp, "write the id of the project, not its name or number, as in gcp:my-project"),
            "azure" => (Cloud::Azure, "write the id of the subscription, which is a UUID"),
            _ => return Err("write aws:ACCOUNT, gcp:PROJECT or azure:SUBSCRIPTION"),
        };
        let is_valid = providers().any(|provider| provider.name == name && (provider.is_account)(id));
        is_valid.then(|| Self { cloud, id: id.to_owned() }).ok_or(form)
    }
}

/// Accepts a rule that names a role of the account, and nothing else.
pub(super) fn for_aws(account: &str, rule: TokenRule) -> Result<FleetCloud, AdminError> {
    let hint = format!("name only the instances' IAM role: --claim sub=arn:aws:iam::{account}:role/NAME");
    if let Some(other) = rule.claims.keys().find(|claim| *claim != "sub") {
        let what = format!(
            "an AWS fleet cannot require `{}`, because callers can set tags and other claims",
            printable(other)
        );
        return Err(AdminError::usage(what).hint(hint));
    }
    let subject = rule.claims.get("sub").map_or("", String::as_str);
    let is_role = |resource: &str| {
        resource.strip_prefix("role/").is_some_and(|name| !name.is_empty() && !name.contains(['*', '?']))
    };
    match subject.splitn(6, ':').collect::<Vec<_>>()[..] {
        ["arn", _, "iam", "", owner, resource] if owner == account && is_role(resource) => Ok(FleetCloud::Aws(rule)),
        _ => {
            Err(AdminError::usage(format!("`{}` is not one role of account {account}", printable(subject))).hint(hint))
        }
    }
}

/// Accepts a rule that names a service account.
pub(super) fn for_google(rule: TokenRule) -> Result<FleetCloud, AdminError> {
    let is_number = rule.claims.get("sub").is_some_and(|subject| subject.bytes().all(|byte| byte.is_ascii_digit()));
    let what = match rule.claims.keys().find(|claim| !GOOGLE_CLAIMS.contains(&claim.as_str())) {
        Some(other) => format!("a Google fleet cannot require `{}`", printable(other)),
        None if is_number => return Ok(FleetCloud::Gcp(rule)),
        None => "a Google fleet needs the numeric id of a service account".to_owned(),
    };
    Err(AdminError::usage(what)
        .hint("pass --claim sub=NUMBER, with the uniqueId from `gcloud iam service-accounts describe`"))
}

/// Returns an error if the issuer of a Google fleet is not Google, because its token alone names the machine.
pub(super) fn ensure_fitting_issuer(cloud: &FleetCloud, issuer: &Issuer) -> Result<(), AdminError> {
    if !matches!(cloud, FleetCloud::Gcp(_)) || GOOGLE_ISSUERS.contains(&issuer.iss.as_str()) {
        return Ok(());
    }
    let what =
        format!("issuer {} is {} and not Google, so it could invent machines", issuer.name, printable(&issuer.iss));
    Err(AdminError::usage(what).hint(format!("name one whose --iss is {}", GOOGLE_ISSUERS[0])))
}

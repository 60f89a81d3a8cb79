//! The filter flags of `keymesh audit`, and their conversion to a query.

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::session::names;
use keymesh_admin::session::partial_tenant::PartialTenant;
use keymesh_admin::session::subject::{self, Named};
use keymesh_advisor::policy::review::completed;
use keymesh_wire::api::AuditQuery;
use keymesh_wire::audit::{AuditKind, Outcome};
use keymesh_wire::ids::KeyId;
use keymesh_wire::text::trim_copied;
use keymesh_wire::time::WallTime;

use crate::input::period::Period;

/// Flags that filter records. A record has to match all of them.
#[derive(Debug, Clone, Default, Args)]
pub struct Filter {
    /// Show only records about this instance: its full id, or after enrolment also its id in the cloud's console
    #[arg(long, visible_alias = "machine", value_name = "ID")]
    pub instance: Option<String>,
    #[command(flatten)]
    pub period: Period,
    /// Show only records about instances in this zone, such as aws/eu-west-1a
    #[arg(long, value_name = "ZONE")]
    pub zone: Option<String>,
    /// Show only records about instances that this launcher started
    #[arg(long, alias = "launched-by", value_name = "NAME")]
    pub launcher: Option<String>,
    /// Show only records about instances with this image
    #[arg(long, value_name = "IMAGE")]
    pub image: Option<String>,
    /// Show only records about this key
    #[arg(long, value_name = "PATH|ID")]
    pub key: Option<String>,
    /// Show only records about the keys in this keyring
    #[arg(long, value_name = "PATH|ID")]
    pub keyring: Option<String>,
    /// Show only records about requests for this client of gateways
    #[arg(long, value_name = "NAME")]
    pub client: Option<String>,
    /// Show only records with this decision
    #[arg(long, value_name = "allowed|refused", value_parser = decision)]
    pub decision: Option<Outcome>,
    /// Show only this kind: release, quorum-partial, lease-partial, enrolment, lease-opened, share-repair, tang-seed,
    /// approval-use or console-query
    #[arg(long, value_name = "KIND", value_parser = record_kind)]
    pub kind: Option<AuditKind>,
}

fn decision(text: &str) -> Result<Outcome, String> {
    match trim_copied(text).to_lowercase().as_str() {
        "allowed" => Ok(Outcome::Allowed),
        "refused" => Ok(Outcome::Refused),
        _ => Err("write allowed or refused".to_owned()),
    }
}

fn record_kind(text: &str) -> Result<AuditKind, String> {
    let found: Result<AuditKind, _> = serde_json::from_value(trim_copied(text).to_lowercase().into());
    found.map_err(|_| {
        "the kinds are release, quorum-partial, lease-partial, enrolment, lease-opened, share-repair, tang-seed, \
         approval-use and console-query"
            .to_owned()
    })
}

/// The flags, resolved for a tenant.
#[derive(Debug, Clone)]
pub struct Resolved {
    /// The query for nodes.
    pub query: AuditQuery,
    /// The instance in the flags.
    pub instance: Option<Named<String>>,
}

impl Filter {
    /// Resolves the names in the flags for a tenant.
    ///
    /// # Errors
    /// [`AdminError`] for names that the tenant does not have, and for an empty period.
    pub fn resolve(&self, part: &mut PartialTenant, now: WallTime) -> Result<Resolved, AdminError> {
        let (since, until) = self.period.bounds(now)?;
        // An instance that never enrolled may have been refused, so it can have records.
        let instance = self.instance.as_deref().map(|text| subject::instance(part, text)).transpose()?;
        let key = self.key.as_deref().map(|text| key(part, text)).transpose()?;
        let keyring = self.keyring.as_deref().map(|text| names::keyring(part.tenant(), text)).transpose()?;
        let text = |value: &Option<String>| value.as_deref().map(|value| trim_copied(value).to_owned());
        let fact = |name: &str, value: &Option<String>| {
            let value = trim_copied(value.as_deref()?);
            Some(completed(name, value).unwrap_or_else(|| value.to_owned()))
        };
        let query = AuditQuery {
            tenant: Some(part.tenant().tenant),
            instance: instance.as_ref().map(|found| found.id.clone()),
            after: None,
            since,
            until,
            zone: fact("zone", &self.zone),
            launcher: text(&self.launcher),
            image: fact("image", &self.image),
            key,
            keyring,
            outcome: self.decision,
            kind: self.kind,
            client: text(&self.client),
        };
        Ok(Resolved { query, instance })
    }
}

/// Finds a key by path or id. A key that is no longer in the tenant can still have records, so its full id is accepted.
fn key(part: &mut PartialTenant, text: &str) -> Result<KeyId, AdminError> {
    match trim_copied(text).parse() {
        Ok(id) => Ok(id),
        Err(_) => part.find_key(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_and_decisions_are_those_in_records() {
        assert_eq!(record_kind("Lease-Opened"), Ok(AuditKind::LeaseOpened));
        assert_eq!(decision("refused"), Ok(Outcome::Refused));
        assert!(record_kind("unlock").is_err() && decision("denied").is_err());
    }
}

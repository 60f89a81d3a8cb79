//! Filters for audit records, and their conversion to a query.

use keymesh_advisor::policy::review::completed;
use keymesh_wire::api::AuditQuery;
use keymesh_wire::audit::{AuditKind, Outcome};
use keymesh_wire::ids::KeyId;
use keymesh_wire::text::trim_copied;
use keymesh_wire::time::WallTime;

use crate::error::AdminError;
use crate::session::names;
use crate::session::partial_tenant::PartialTenant;
use crate::session::subject::{self, Named};
use crate::text::period::Period;

/// Conditions on records. A record has to match all of them.
#[derive(Debug, Clone, Default)]
pub struct Filter {
    pub instance: Option<String>,
    pub period: Period,
    pub zone: Option<String>,
    pub launcher: Option<String>,
    pub image: Option<String>,
    pub key: Option<String>,
    pub keyring: Option<String>,
    pub client: Option<String>,
    pub decision: Option<Outcome>,
    pub kind: Option<AuditKind>,
}

/// A filter, resolved for a tenant.
#[derive(Debug, Clone)]
pub struct Resolved {
    /// The query for nodes.
    pub query: AuditQuery,
    /// The instance in the filter.
    pub instance: Option<Named<String>>,
}

impl Filter {
    /// Resolves the names in the filter for a tenant.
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
            tenant: Some(part.tenant().id()),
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

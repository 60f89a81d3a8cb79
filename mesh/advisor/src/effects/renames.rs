//! Renames. A forbid can read the names of a key, its keyring and its namespaces, so a new name acts like a new policy.

use keymesh_wire::body::{Named, Scope};

use super::{Affected, Warning};
use crate::partial_state::PartialState;
use crate::paths::scope_path;
use crate::policy::NamedValues;

/// Returns the scopes whose policies read names, and apply to a key in or under this object.
pub(crate) fn policies_that_read(tenant: &PartialState, object: Named) -> impl Iterator<Item = &Scope> {
    let renamed = scope_of(tenant, object).unwrap_or(Scope::Tenant);
    let reading = tenant.policies().iter().filter(move |(scope, heads)| {
        (tenant.covers(scope, &renamed) || tenant.covers(&renamed, scope))
            && heads.iter().any(|head| NamedValues::of(&head.text).reads_claims())
    });
    reading.map(|(scope, _)| scope)
}

/// Returns the smallest scope that contains an object.
pub(super) fn scope_of(tenant: &PartialState, object: Named) -> Option<Scope> {
    match object {
        Named::Namespace(id) => Some(Scope::Namespace(id)),
        Named::Keyring(id) => Some(Scope::Keyring(id)),
        Named::Key(id) => tenant.key(&id).map(|key| Scope::Keyring(key.keyring)),
    }
}

/// Returns the warnings about a rename. Its gains are among them, because no text shows the forbid that ends.
pub(super) fn warnings(tenant: &PartialState, object: Named, gains: &[Affected]) -> Vec<Warning> {
    let reading =
        policies_that_read(tenant, object).map(|scope| Warning::PolicyReadsNames { scope: scope_path(tenant, scope) });
    reading.chain(gains.iter().cloned().map(Warning::EscapesForbid)).collect()
}

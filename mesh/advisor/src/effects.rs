//! The effects of a change: which machines and clients gain or lose keys, and what stops working.
//!
//! They follow from two states of the tenant, before and [after](Document::after) the change. Authors, approvers and the console
//! each compute them from their own copy, so an author cannot hide anything.

mod comparison;
mod renames;
mod warning;
mod words;

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use keymesh_mesh::state::{Document, DocumentState, TenantState};
use keymesh_wire::body::{Body, Named, Role, Scope};
use keymesh_wire::ids::{KeyId, PrincipalId};
use keymesh_wire::time::WallTime;
use serde::Serialize;

pub(crate) use self::comparison::without_preview;
pub(crate) use self::renames::policies_that_read;
pub(crate) use self::warning::Harm;
pub use self::warning::Warning;
pub use self::words::{warning_lines, with_messages};
use crate::access_changes::{AccessChange, AccessChanges};
use crate::outlook::ApprovalLogs;
use crate::paths::key_path;
use crate::views::Views;

/// The number of keys that are named for each machine.
const NAMED_KEYS: usize = 3;

/// The effects of a change on a tenant as it is now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Effects {
    pub loses: Vec<Affected>,
    pub gains: Vec<Affected>,
    /// Losses only of requests without a receipt. This concerns services, not volumes.
    pub loses_without_receipt: Vec<Affected>,
    /// The members of fleets that lose their keys when their terms end.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub cannot_renew: Vec<String>,
    #[serde(serialize_with = "words::with_messages")]
    pub warnings: Vec<Warning>,
    /// True if every machine was tried with every key that the change can affect. Owners are always tried with their own keys.
    pub complete: bool,
}

impl Effects {
    /// Returns the warnings, and one for each loser.
    pub(crate) fn all_warnings(&self) -> impl Iterator<Item = Warning> {
        let later = self.cannot_renew.iter().map(|instance| Warning::CannotRenew { instance: instance.clone() });
        self.warnings.iter().cloned().chain(self.loses.iter().cloned().map(Warning::LosesKeys)).chain(later)
    }
}

/// A machine, or a client of it, with the keys that it gains or loses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Affected {
    pub instance: String,
    pub agent: PrincipalId,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<String>,
    pub keys: Vec<KeyId>,
    /// The paths of the first keys.
    pub paths: Vec<String>,
}

impl Affected {
    pub(crate) fn of(tenant: &TenantState, AccessChange { instance, agent, client, keys }: AccessChange) -> Self {
        let paths = keys.iter().take(NAMED_KEYS).map(|key| key_path(tenant, key)).collect();
        Self { instance, agent, client, keys, paths }
    }
}

/// The two states of a change. Comparing them can take seconds, and needs no document.
#[derive(Debug)]
pub struct Preview {
    before: Arc<DocumentState>,
    after: Arc<DocumentState>,
    steps: Vec<Body>,
}

impl Preview {
    /// Folds a tenant with these steps. Returns `None` if one of them is no rename, and cannot be a step.
    pub fn of(document: &Document, steps: Vec<Body>) -> Option<Self> {
        Some(Self { before: document.state().clone(), after: document.after(&steps).ok()?, steps })
    }

    /// Compares the states at the time `now`. Returns `None` for the document of a mesh.
    pub fn effects(&self, now: WallTime, views: &mut Views) -> Option<Effects> {
        let (before, after) = (views.of(&self.before)?, views.of(&self.after)?);
        let scopes: BTreeSet<Scope> =
            self.steps.iter().filter_map(|step| affected_scope(before.tenant(), step)).collect();
        let renamed = match &self.steps[..] {
            [Body::Rename(new) | Body::SetName(new)] => Some(new.object),
            _ => None,
        };
        let logs = ApprovalLogs::default();
        let AccessChanges { loses, gains, loses_without_receipt, complete, .. } = match renamed {
            Some(Named::Key(key)) => AccessChanges::of_keys(&before, &after, vec![key], now, &logs),
            _ => AccessChanges::between(&before, &after, &scopes, now, &logs),
        };
        let affected = |change| Affected::of(before.tenant(), change);
        let [loses, gains, loses_without_receipt]: [Vec<Affected>; 3] =
            [loses, gains, loses_without_receipt].map(|all| all.into_iter().map(affected).collect());
        let mut warnings = comparison::between(before.tenant(), &after, &self.steps);
        warnings.extend(renamed.into_iter().flat_map(|object| renames::warnings(before.tenant(), object, &gains)));
        let cannot_renew = crate::access::cannot_renew(before.tenant(), after.tenant());
        Some(Effects { loses, gains, loses_without_receipt, cannot_renew, warnings, complete })
    }
}

/// Returns the scope in which a step can change decisions about keys.
fn affected_scope(tenant: &TenantState, step: &Body) -> Option<Scope> {
    match step {
        Body::SetPolicy(policy) => Some(policy.scope),
        Body::AddClient(new) => Some(Scope::Keyring(new.keyring)),
        Body::RevokeClient(gone) => Some(Scope::Keyring(gone.keyring)),
        Body::SetOwner(change) => tenant.keys.get(&change.key).map(|key| Scope::Keyring(key.keyring)),
        // Approvals count only while their authors have the role, which can depend on a delegator's.
        Body::AssignRoles(new) => new.roles.contains(&Role::Approver).then_some(new.scope),
        Body::RevokeGrant(gone) => matches!(gone.role, Role::Approver | Role::Delegator).then_some(gone.scope),
        Body::Rename(new) | Body::SetName(new) => renames::scope_of(tenant, new.object),
        // Members keep the scope of their first enrolment.
        Body::Revoke(_) => Some(Scope::Tenant),
        _ => None,
    }
}

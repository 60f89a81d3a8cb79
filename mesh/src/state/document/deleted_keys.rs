//! Finds the keys that clients of gateways have deleted. Only admins can have them erased (I11).
//!
//! The record that hides such a key from clients is encrypted. But gateways deactivate a key for no other reason, so the author
//! of the deactivation distinguishes it from a key that a person ended on purpose.

use keymesh_wire::body::{Body, KeyState};
use keymesh_wire::ids::{KeyId, KeyringId, PrincipalId, StatementId};
use keymesh_wire::time::WallTime;

use super::Document;
use crate::state::TenantState;

/// A key that a client deleted, and that is not destroyed yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeletedKey {
    pub key: KeyId,
    pub keyring: KeyringId,
    /// The time of the deletion, by the gateway's clock.
    pub time: WallTime,
    /// True if the gateway was revoked since, so that a thief may have deleted the key.
    pub is_doubtful: bool,
}

impl Document {
    /// Returns the keys that clients deleted, ordered by id. Leaves out every key whose state a person changed, too, except by a
    /// destruction that a restore interrupted.
    pub fn deleted_keys(&self) -> impl Iterator<Item = DeletedKey> {
        self.tenant().into_iter().flat_map(TenantState::deactivated_keys).filter_map(|id| self.deleted_key(id))
    }

    /// Returns a key if it is among [`Document::deleted_keys`].
    pub fn deleted_key(&self, id: KeyId) -> Option<DeletedKey> {
        let tenant = self.tenant()?;
        let key = tenant.keys.get(&id).filter(|key| key.state == KeyState::Deactivated && key.attributes.is_some())?;
        let keyring = key.keyring;
        let authority = self.authority();
        let counts = |index: &usize| self.judgement.is_valid(*index) && authority.is_effective(*index);
        let change = |index| {
            self.graph.entries().visit(index, |entry| {
                let statement = &entry.statement;
                matches!(statement.body(), Some(Body::SetKeyState(_)))
                    .then(|| (statement.id(), (statement.author(), statement.time())))
            })
        };
        let is_lift =
            |index| self.graph.entries().visit(index, |entry| matches!(entry.statement.body(), Some(Body::Lift(_))));
        let is_moot = |id: &StatementId| {
            self.is_interrupted_destruction(id)
                && !self.fold_cache.lifts_of(id).any(|lift| counts(&lift) && is_lift(lift))
        };
        let changes = self.fold_cache.statements_of_key(&id).filter(counts).filter_map(change);
        let changes: Vec<_> = changes.filter(|(id, _)| !is_moot(id)).map(|(_, change)| change).collect();
        if !changes.iter().all(|(author, _)| tenant.is_gateway_of(&keyring, author)) {
            return None;
        }
        let time = changes.iter().map(|(_, time)| *time).max()?;
        let is_doubtful = !changes.iter().all(|(gateway, _)| is_in_service(tenant, gateway));
        Some(DeletedKey { key: id, keyring, time, is_doubtful })
    }
}

/// Returns true if a machine is enrolled and not revoked. A revoked one loses its enrolment after some time.
fn is_in_service(tenant: &TenantState, agent: &PrincipalId) -> bool {
    tenant.enrolments_of(agent).any(|(instance, _)| tenant.denial_of(agent, instance).is_none())
}

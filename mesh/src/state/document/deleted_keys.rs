//! Finds the keys that clients of gateways have deleted. Only admins can have them erased (I11).
//!
//! The record that hides such a key from clients is encrypted. But gateways deactivate a key for no other reason, so the author
//! of the deactivation distinguishes it from a key that a person ended on purpose.

use keymesh_wire::body::Body;
use keymesh_wire::ids::{KeyId, KeyringId, PrincipalId};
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
    /// Returns the keys that clients deleted, ordered by id. Leaves out every key whose state a person changed, too.
    pub fn deleted_keys(&self) -> impl Iterator<Item = DeletedKey> {
        let deleted_in =
            move |tenant| TenantState::deactivated_keys(tenant).filter_map(move |id| self.deletion_of(tenant, id));
        self.tenant().into_iter().flat_map(deleted_in)
    }

    fn deletion_of(&self, tenant: &TenantState, id: KeyId) -> Option<DeletedKey> {
        let keyring = tenant.keys.get(&id).filter(|key| key.attributes.is_some())?.keyring;
        let authority = self.authority();
        let counts = |index: &usize| self.judgement.is_valid(*index) && authority.is_effective(*index);
        let change = |index| {
            self.graph.entries().visit(index, |entry| {
                let statement = &entry.statement;
                matches!(statement.body(), Some(Body::SetKeyState(_))).then(|| (statement.author(), statement.time()))
            })
        };
        let changes: Vec<_> = self.fold_cache.statements_of_key(&id).filter(counts).filter_map(change).collect();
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

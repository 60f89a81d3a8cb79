//! Retires a tenant whose keys are all erased.
//!
//! The retirement itself loses nothing. Keys end through their own destructions, which admins can cancel for a day, and which a
//! machine stops by asking for its key.

use keymesh_advisor::partial_state::PartialState;
use keymesh_advisor::proposal::permanent_effect;
use keymesh_mesh::state::authority::Rule;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{Body, KeyState};
use keymesh_wire::ids::{KeyId, KeyringId};
use keymesh_wire::printable::shell_word;

use crate::error::AdminError;
use crate::plan::{Draft, Plan};
use crate::session::change_set::ChangeSet;
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::level_gate::ensure_rule;
use crate::text::format::count;
use crate::text::time::moment;

/// Proposes to retire a tenant, or endorses that.
pub fn propose(env: &Env, name: &str) -> Result<Plan, AdminError> {
    let mut changes = ChangeSet::on_named_tenant(env, Some(name))?;
    // A single node could hide a key.
    changes.held.ensure_confirmed(env)?;
    let tenant = changes.held.tenant();
    ensure_rule(tenant, Rule::TENANTS_RETIRE)?;
    ensure_empty(tenant)?;
    let (name, effect) = (tenant.name.clone(), permanent_effect(&Body::RetireTenant).filter(|_| !tenant.is_retired));
    changes.add(env, &Body::RetireTenant)?;
    let impact = effect.map(|effect| format!("retire tenant {name}. {effect}"));
    Ok(Draft::of(env, changes).warn(Vec::from_iter(impact)).send(NodeSelection::All, move |_, sent| {
        sent.outcome(format!("tenant {name} {} retired", sent.report().verb()))
    }))
}

/// Returns an error if a proposal retires a tenant that has got a key since.
pub(crate) fn ensure_endorsable(document: &Document, proposal: &Body) -> Result<(), AdminError> {
    document.tenant().filter(|_| *proposal == Body::RetireTenant).map_or(Ok(()), ensure_empty)
}

fn ensure_empty(tenant: &TenantState) -> Result<(), AdminError> {
    let (name, command) = (&tenant.name, command(tenant));
    if let keys @ 1.. = undestroyed(tenant).count() {
        return Err(AdminError::usage(format!("tenant {name} still has {}", count(keys, "key")))
            .hint(format!("if no data under its keys is needed, destroy them first: {command} --destroy-keys")));
    }
    let waiting = tenant.destroyed().filter(|(_, key)| !tenant.is_erased(key, tenant.last_block));
    match waiting.filter_map(|(_, key)| key.erase_after).max() {
        Some(last) => {
            Err(AdminError::usage(format!("tenant {name} has destroyed keys that admins can still bring back"))
                .hint(format!("their erasure is final at {} at the earliest; then run: {command}", moment(last))))
        }
        None => Ok(()),
    }
}

pub(crate) fn undestroyed(tenant: &TenantState) -> impl Iterator<Item = (KeyId, KeyringId)> {
    tenant.keys.iter().filter(|(_, key)| key.state != KeyState::Destroyed).map(|(id, key)| (*id, key.keyring))
}

/// Returns the command that retires this tenant.
pub(crate) fn command(tenant: &PartialState) -> String {
    format!("keymesh tenant retire {}", shell_word(tenant.name()))
}

//! Proposes to destroy all keys of a tenant, so that it can retire.

use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::authority::Rule;
use keymesh_wire::ids::{KeyId, KeyringId};
use serde::Serialize;

use super::destroy_many::{self, Doomed, MAX_KEYS};
use crate::error::AdminError;
use crate::plan::Plan;
use crate::session::connect::{self, NodeSelection};
use crate::session::env::Env;
use crate::session::level_gate::ensure_rule;
use crate::tenant::retire::{command, undestroyed};
use crate::text::format::{count, printable};
use crate::text::names::key_path;

/// Proposes to destroy the keys of a tenant, or endorses that.
pub fn destroy(env: &Env, name: &str) -> Result<Plan, AdminError> {
    let fetched = connect::tenant_document(env, Some(name), NodeSelection::All)?;
    fetched.held.ensure_confirmed(env)?;
    ensure_rule(fetched.held.tenant(), Rule::TENANTS_RETIRE)?;
    let keys = LastKeys::of(fetched.held.tenant());
    destroy_many::propose(env, fetched, keys)
}

/// The keys that keep a tenant from retiring.
#[derive(Debug, Serialize)]
struct LastKeys {
    /// The first ones by id, so that the same command of another admin agrees to the same ones.
    keys: Vec<Entry>,
    /// The number of further ones, for a later change.
    remaining: usize,
    #[serde(skip)]
    command: String,
}

#[derive(Debug, Serialize)]
struct Entry {
    key: KeyId,
    keyring: KeyringId,
    path: String,
}

impl LastKeys {
    fn of(tenant: &TenantState) -> Self {
        let mut all = undestroyed(tenant);
        let entry = |(key, keyring)| Entry { key, keyring, path: key_path(tenant, &key) };
        Self {
            keys: all.by_ref().take(MAX_KEYS).map(entry).collect(),
            remaining: all.count(),
            command: command(tenant),
        }
    }
}

impl Doomed for LastKeys {
    const LOST: &str = "All disks, secrets and backups that they encrypt";
    const CAN_BE_NEEDED: bool = true;

    fn keys(&self) -> Vec<(KeyId, KeyringId)> {
        self.keys.iter().map(|one| (one.key, one.keyring)).collect()
    }

    fn describe(&self, verb: &str) -> String {
        let mut lines = vec![match self.keys.len() {
            0 => "no key is left to destroy".to_owned(),
            keys => format!("{verb} {}:", count(keys, "key")),
        }];
        lines.extend(self.keys.iter().map(|one| format!("  {}", one.path)));
        let last = || format!("once all keys are erased, run: {}", self.command);
        lines.push(destroy_many::remaining(self.remaining).unwrap_or_else(last));
        lines.iter().map(|line| printable(line)).collect::<Vec<_>>().join("\n")
    }
}

//! Proposes to destroy a list of keys as one change.

use std::collections::BTreeSet;

use keymesh_mesh::state::authority::Rule;
use keymesh_wire::body::{Body, KeyState, KeyStateChange};
use keymesh_wire::ids::{KeyId, KeyringId, StatementId};
use keymesh_wire::limits;
use serde::Serialize;

use crate::error::AdminError;
use crate::plan::{Draft, Plan};
use crate::report::outcome::{ChangeOutcome, SentReport};
use crate::session::change_set::ChangeSet;
use crate::session::connect::{FetchedTenant, NodeSelection};
use crate::session::env::Env;

/// Maximum number of keys in one change, so that admins can still read it.
pub(super) const MAX_KEYS: usize = 200;

/// Keys that are no longer needed.
pub(super) trait Doomed: Serialize + Send + 'static {
    /// The data that is lost with them.
    const LOST: &str;

    /// True if a machine that needs one of them stops its destruction.
    const CAN_BE_NEEDED: bool = false;

    fn keys(&self) -> Vec<(KeyId, KeyringId)>;

    /// Lists them, after a line that starts with `verb`.
    fn describe(&self, verb: &str) -> String;
}

pub(super) fn propose<D: Doomed>(env: &Env, tenant: FetchedTenant, found: D) -> Result<Plan, AdminError> {
    let keys = found.keys();
    if keys.is_empty() {
        return Ok(Plan::done(ChangeOutcome::new(SentReport::default(), found.describe("")).facts(found)));
    }
    let mut changes = ChangeSet::on(tenant.held, tenant.doors, env.signer()?);
    let destroy = |(key, keyring)| Body::SetKeyState(KeyStateChange { key, keyring, state: KeyState::Destroyed });
    let destructions = keys.into_iter().map(|key| changes.add(env, &destroy(key))).collect::<Result<Vec<_>, _>>()?;
    // A single proposal needs no order, because the signatures under equal ones add up.
    let is_raced = changes.unsent().count() > 1;
    let can_stop = D::CAN_BE_NEEDED && changes.held.tenant().has(Rule::DISKS_HAVE_SUCCESSORS);
    let keys = &changes.held.tenant().keys;
    let declared: BTreeSet<&StatementId> = keys.values().flat_map(|key| key.unopposed_destructions()).collect();
    let undeclared: Vec<StatementId> =
        destructions.into_iter().filter(|id| can_stop && !declared.contains(id)).collect();
    for part in undeclared.chunks(limits::LIFT_TARGETS) {
        changes.add(env, &Body::DeclareUnused(part.to_vec()))?;
    }
    let mut loss = format!(
        "A day after enough admins have agreed, nodes erase these keys. {} are then lost. Until an hour before: keymesh key \
         destroy KEY --cancel",
        D::LOST
    );
    if can_stop {
        loss += "\nUntil then, a key is only suspended if its unrevoked owner runs, or if a member or a permitted machine asks for it.";
    }
    let changes = if is_raced { changes.raced() } else { changes };
    let draft = Draft::of(env, changes).warn(vec![found.describe("destroy"), loss.clone()]);
    Ok(draft.send(NodeSelection::All, move |_, sent| {
        let verb = if sent.is_effective() { "destroyed" } else { "proposed to destroy" };
        sent.outcome(found.describe(verb)).notes([loss]).facts(found)
    }))
}

/// Returns the line about the keys that exceed [`MAX_KEYS`].
pub(super) fn remaining(keys: usize) -> Option<String> {
    (keys > 0).then(|| format!("for {keys} more, repeat this once these are destroyed"))
}

//! Proposes to destroy a list of keys as one change.

use keymesh_wire::body::{Body, KeyState, KeyStateChange};
use keymesh_wire::ids::{KeyId, KeyringId};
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
    let destroy = |(key, keyring)| {
        Body::SetKeyState(KeyStateChange { key, keyring, state: KeyState::Destroyed, is_unused: D::CAN_BE_NEEDED })
    };
    keys.into_iter().try_for_each(|key| changes.add(env, &destroy(key)).map(drop))?;
    // A single proposal needs no order, because the signatures under equal ones add up.
    let is_raced = changes.unsent().count() > 1;
    let mut loss = format!(
        "A day after enough admins have agreed, nodes erase these keys. {} are then lost. To keep one: keymesh key destroy \
         KEY --cancel",
        D::LOST
    );
    if D::CAN_BE_NEEDED {
        loss += "\nUntil then, a key is only suspended if its unrevoked owner runs, if a member or a permitted machine asks for it, or if \
                 an admin proposes to assign or lend it.";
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

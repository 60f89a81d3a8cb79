//! Shows the protection against later quantum computers, or proposes it.

use std::time::Duration;

use keymesh_mesh::state::TenantState;
use keymesh_wire::body::{Body, MaskScope};
use serde_json::json;

use crate::error::AdminError;
use crate::impact;
use crate::plan::{Draft, Plan};
use crate::report::outcome::ChangeOutcome;
use crate::report::post_quantum::{NEW_CARDS, QuantumReport, RootProtection};
use crate::session::change_set::ChangeSet;
use crate::session::connect::{self, NodeSelection};
use crate::session::env::Env;
use crate::session::generation;
use crate::session::names::principal_names;

/// Time that the command waits for the custodians' secrets.
const SECRETS_TIMEOUT: Duration = Duration::from_secs(20);

/// Proposes to protect the new keys in these keyrings.
pub fn protect(env: &Env, scope: MaskScope) -> Result<Plan, AdminError> {
    let mut changes = ChangeSet::on_tenant(env)?;
    let (tenant, body) = (changes.held.tenant(), Body::UseMasks(scope));
    if tenant.masks.scope > Some(scope) {
        return Err(AdminError::usage("new keys in all keyrings are protected already, and this cannot be undone"));
    }
    ensure_hybrid_holders(tenant)?;
    let impact = if tenant.masks.covers(scope) { Vec::new() } else { impact::of_permanent(env, &changes, &body) };
    changes.add(env, &body)?;
    Ok(Draft::of(env, changes).warn(impact).then(move |env, changes| turn_on(env, changes, scope)))
}

/// Sends the proposal. If it takes effect, waits for the secrets, and opens protected generations.
fn turn_on(env: &Env, changes: ChangeSet, scope: MaskScope) -> Result<ChangeOutcome, AdminError> {
    let sent = changes.send(env, NodeSelection::All)?;
    let outcome = sent.outcome(format!("the protection against quantum computers {} turned on", sent.report().verb()));
    if !sent.held.tenant().masks.covers(scope) {
        return Ok(outcome.facts(json!({"protects": null})));
    }
    let until = env.platform.instant() + SECRETS_TIMEOUT;
    loop {
        let report = report(env)?;
        let is_ready = report.roots.iter().all(RootProtection::is_ready);
        if is_ready {
            generation::open_missing(env, ChangeSet::on_tenant(env)?, None)?;
        }
        if is_ready || env.platform.instant() >= until {
            return Ok(outcome.lines(report.lines()).facts(&report).bad_if(!is_ready));
        }
        env.platform.sleep(Duration::from_millis(200));
    }
}

/// Shows how keys are protected.
pub fn report(env: &Env) -> Result<QuantumReport, AdminError> {
    let read = connect::tenant_document(env, None, NodeSelection::All)?;
    let tenant = read.held.tenant();
    Ok(QuantumReport::of(&read.held.document, tenant, &principal_names(env, tenant)))
}

/// Returns an error if recovery holders could not restore protected keys.
pub(crate) fn ensure_hybrid_holders(tenant: &TenantState) -> Result<(), AdminError> {
    match tenant.newest_recovery_sets().find(|set| set.holders.hybrid_keys().is_none()) {
        None => Ok(()),
        Some(set) => {
            let root = set.holders.root;
            let what = format!(
                "the recovery holders of {root} could not restore protected keys, because they were named with older cards"
            );
            Err(AdminError::usage(what).hint(NEW_CARDS))
        }
    }
}

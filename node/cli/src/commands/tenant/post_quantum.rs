//! `keymesh tenant post-quantum`: shows the protection against later quantum computers, or proposes it.

use std::thread;
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use keymesh_admin::error::AdminError;
use keymesh_admin::impact;
use keymesh_admin::report::post_quantum::{NEW_CARDS, QuantumReport, RootProtection};
use keymesh_admin::session::change_set::ChangeSet;
use keymesh_admin::session::connect::{self, NodeSelection};
use keymesh_admin::session::env::Env;
use keymesh_admin::session::generation;
use keymesh_admin::session::names::principal_names;
use keymesh_admin::text::view::Detail;
use keymesh_mesh::state::TenantState;
use keymesh_wire::body::{Body, MaskScope};
use serde_json::json;

use crate::input::confirm::Consent;
use crate::output::Output;

/// Time that the command waits for the custodians' secrets.
const SECRETS_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, Args)]
pub struct PostQuantum {
    /// Propose to protect the new keys in these keyrings
    #[arg(long, value_name = "KEYRINGS")]
    protect: Option<Keyrings>,
    #[command(flatten)]
    consent: Consent,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Keyrings {
    /// Leased keyrings; agents need no update
    Leased,
    /// Quorum keyrings, too; update all agents and gateways first
    All,
}

pub fn run(env: &Env, command: &PostQuantum) -> Result<Output, AdminError> {
    let scope = match command.protect {
        None => return Ok(Output::of(&report(env)?, Detail::Summary)),
        Some(Keyrings::Leased) => MaskScope::Leased,
        Some(Keyrings::All) => MaskScope::All,
    };
    let mut changes = ChangeSet::on_tenant(env)?;
    let (tenant, body) = (changes.held.tenant(), Body::UseMasks(scope));
    if !tenant.is_in_use(&body) {
        return Err(AdminError::usage(format!("tenant {} uses the rules of an earlier version", tenant.name))
            .hint(format!("first run: keymesh tenant upgrade {}", tenant.name)));
    }
    if tenant.masks.scope > Some(scope) {
        return Err(AdminError::usage("new keys in all keyrings are protected already, and this cannot be undone"));
    }
    ensure_hybrid_holders(tenant)?;
    if !tenant.masks.covers(scope) {
        command.consent.ask(env, || impact::of_permanent(env, &changes, &body))?;
    }
    changes.add(env, &body)?;
    let sent = changes.send(env, NodeSelection::All)?;
    let outcome = sent.outcome(format!("the protection against quantum computers {} turned on", sent.report().verb()));
    if !sent.held.tenant().masks.covers(scope) {
        return Ok(outcome.facts(json!({"protects": null})).into());
    }
    let until = Instant::now() + SECRETS_TIMEOUT;
    loop {
        let report = report(env)?;
        let is_ready = report.roots.iter().all(RootProtection::is_ready);
        if is_ready {
            generation::open_missing(env, ChangeSet::on_tenant(env)?, None)?;
        }
        if is_ready || Instant::now() >= until {
            return Ok(outcome.lines(report.summary()).facts(&report).bad_if(!is_ready).into());
        }
        thread::sleep(Duration::from_millis(200));
    }
}

fn report(env: &Env) -> Result<QuantumReport, AdminError> {
    let read = connect::tenant_document(env, None, NodeSelection::All)?;
    let tenant = read.held.tenant();
    Ok(QuantumReport::of(&read.held.document, tenant, &principal_names(env, tenant)))
}

/// Returns an error if recovery holders could not restore protected keys.
fn ensure_hybrid_holders(tenant: &TenantState) -> Result<(), AdminError> {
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

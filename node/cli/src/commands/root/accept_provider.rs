//! `keymesh root accept-provider`: the only exception to I1, for a company with a single cloud.

use std::collections::BTreeSet;

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::impact;
use keymesh_admin::report::layout::provider_power;
use keymesh_admin::session::change_set::ChangeSet;
use keymesh_admin::session::connect::NodeSelection;
use keymesh_admin::session::env::Env;
use keymesh_admin::session::final_rights::needs_upgrade;
use keymesh_wire::body::Body;
use keymesh_wire::text::trim_copied;
use serde_json::json;

use crate::input::confirm::Consent;
use crate::output::Output;

/// A provider to accept.
#[derive(Debug, Args)]
pub struct Acceptance {
    /// The provider, as in the zones of its nodes, such as aws
    provider: String,
    #[command(flatten)]
    consent: Consent,
}

/// Proposes to accept the provider, or endorses that.
pub fn run(env: &Env, acceptance: &Acceptance) -> Result<Output, AdminError> {
    let provider = trim_copied(&acceptance.provider).to_lowercase();
    let mut changes = ChangeSet::on_tenant(env)?;
    let tenant = changes.held.tenant();
    let known: BTreeSet<&str> = tenant.nodes.values().filter(|at| !at.own).map(|at| at.provider.as_str()).collect();
    if !known.contains(provider.as_str()) {
        let hint = match Vec::from_iter(known).join(", ") {
            known if known.is_empty() => "all nodes are on its own hardware, which needs no acceptance".to_owned(),
            known => format!("providers of its nodes: {known}"),
        };
        return Err(AdminError::not_found("provider", provider, format!("tenant {}", tenant.name)).hint(hint));
    }
    let body = Body::AcceptProvider(provider.clone());
    if !tenant.is_in_use(&body) {
        return Err(needs_upgrade(tenant));
    }
    if !tenant.accepted_providers.contains(&provider) {
        acceptance.consent.ask(env, || impact::of_permanent(env, &changes, &body))?;
    }
    changes.add(env, &body)?;
    let sent = changes.send(env, NodeSelection::All)?;
    let what =
        format!("provider {provider} {} accepted: it may get enough shares to open a root", sent.report().verb());
    let warning = format!("WARNING: with these shares, {}", provider_power(&provider));
    Ok(sent.outcome(what).facts(json!({"provider": provider})).line(warning).into())
}

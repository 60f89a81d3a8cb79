//! Accepts a provider: the only exception to I1, for a company with a single cloud.

use std::collections::BTreeSet;

use keymesh_wire::body::Body;
use keymesh_wire::text::trim_copied;
use serde_json::json;

use crate::error::AdminError;
use crate::impact;
use crate::plan::{Draft, Plan};
use crate::rules::layout::provider_power;
use crate::session::change_set::ChangeSet;
use crate::session::connect::NodeSelection;
use crate::session::env::Env;

/// Proposes to accept the provider, or endorses that.
pub fn propose(env: &Env, provider: &str) -> Result<Plan, AdminError> {
    let provider = trim_copied(provider).to_lowercase();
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
    let is_new = !tenant.accepted_providers.contains(&provider);
    let impact = if is_new { impact::of_permanent(env, &changes, &body) } else { Vec::new() };
    changes.add(env, &body)?;
    Ok(Draft::of(env, changes).warn(impact).send(NodeSelection::All, move |_, sent| {
        let what =
            format!("provider {provider} {} accepted: it may get enough shares to open a root", sent.report().verb());
        let warning = format!("with these shares, {}", provider_power(&provider));
        sent.outcome(what).facts(json!({"provider": provider})).warnings(&[warning])
    }))
}

//! Lets new key slots wait until continuous backups have their keys.

use std::path::Path;

use keymesh_advisor::words::required_backup;
use keymesh_mesh::state::TenantState;
use keymesh_wire::body::{BackupRequirement, Body};
use serde_json::json;

use super::create::recipients;
use crate::error::AdminError;
use crate::plan::{Draft, Plan};
use crate::report::recovery_sets::unrecoverable_roots;
use crate::session::change_set::ChangeSet;
use crate::session::connect::NodeSelection;
use crate::session::env::Env;

/// Proposes to require backups to the recipient with this `card`, or none. Committees are counted from 1.
pub fn require(env: &Env, card: Option<&Path>, committee: Option<u8>) -> Result<Plan, AdminError> {
    let mut changes = ChangeSet::on_tenant(env)?;
    let tenant = changes.held.tenant();
    let required = card.map(|card| requirement(tenant, card, committee)).transpose()?;
    changes.add(env, &Body::RequireBackup(required.clone()))?;
    Ok(Draft::of(env, changes).send(NodeSelection::All, move |_, sent| {
        let verb = if sent.is_effective() { "wait" } else { "are proposed to wait" };
        let backup = required.as_ref().map_or_else(|| "no backup".to_owned(), required_backup);
        let next = "Next: check `keymesh status`. New disks wait as long as too few nodes back up to this recipient";
        let outcome = sent.outcome(format!("new key slots {verb} for {backup}")).lines(required.as_ref().map(|_| next));
        outcome.facts(json!({ "required_backup": required }))
    }))
}

/// Returns the requirement, if machines could meet it.
fn requirement(tenant: &TenantState, card: &Path, committee: Option<u8>) -> Result<BackupRequirement, AdminError> {
    let root = tenant
        .live_root()
        .ok_or_else(|| AdminError::usage("the tenant has no root yet").hint("create one with `keymesh root create`"))?;
    let place = match (committee, root.committees.len()) {
        (Some(number), all) if (1..=all).contains(&number.into()) => number - 1,
        (None, 1) => 0,
        (_, all) => {
            return Err(AdminError::usage(format!("name a committee from 1 to {all} with --committee"))
                .hint("choose the one on your own nodes; `keymesh root status` shows them"));
        }
    };
    if root.committees[usize::from(place)].spec.quorum().to_open() < 2 {
        return Err(AdminError::usage("one custodian of this committee would confirm alone")
            .hint("give it a threshold of at least 2"));
    }
    if let Some(root) = unrecoverable_roots(tenant).first() {
        return Err(AdminError::usage(format!(
            "new disks would wait, because no backup helps yet: {}",
            root.warning()
        )));
    }
    let recipient = recipients(&[card.to_owned()])?.remove(0);
    let hybrid = recipient.hybrid.ok_or_else(|| {
        AdminError::usage(format!("{} is the card of an earlier version", card.display()))
            .hint("its holder runs `keymesh holder upgrade`")
    })?;
    Ok(BackupRequirement::new(place, &recipient.name, (&recipient.key, &hybrid)))
}

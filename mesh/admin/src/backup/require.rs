//! Names the continuous backup that new keys wait for, or lets them wait for none.

use std::path::Path;

use keymesh_advisor::proposal::list::Proposal;
use keymesh_advisor::words::{PRICE_OF_NO_BACKUP, required_backup};
use keymesh_mesh::state::Document;
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::authority::Rule;
use keymesh_wire::body::{BackupRequirement, Body};
use keymesh_wire::time::Millis;
use keymesh_wire::time::WallTime;
use serde_json::json;

use crate::error::AdminError;
use crate::plan::{Draft, Plan};
use crate::report::recovery_sets::unrecoverable_roots;
use crate::session::change_set::ChangeSet;
use crate::session::connect::{self, NodeSelection};
use crate::session::env::Env;
use crate::session::holder_exchange::backup_requirement;
use crate::session::partial_tenant::{PartialTenant, excerpts};
use crate::session::{clock, level_gate};
use crate::text::time::moment;

/// Proposes to require backups to the recipient with this `card`. Without one, declares the tenant disposable. Committees are counted
/// from 1.
pub fn require(env: &Env, card: Option<&Path>, committee: Option<u8>) -> Result<Plan, AdminError> {
    let mut changes = ChangeSet::on_tenant(env)?;
    let tenant = changes.held.tenant();
    let required = card.map(|card| requirement(tenant, card, committee)).transpose()?;
    changes.add(env, &Body::RequireBackup(required.clone()))?;
    Ok(Draft::of(env, changes).send(NodeSelection::All, move |_, sent| {
        let verb = if sent.is_effective() { "wait" } else { "are proposed to wait" };
        let (backup, next) = match &required {
            Some(required) => (
                required_backup(required),
                "Next: check `keymesh status`. New disks wait as long as too few nodes back up to this recipient"
                    .to_owned(),
            ),
            None => ("no backup".to_owned(), format!("This makes the tenant disposable; {PRICE_OF_NO_BACKUP}")),
        };
        sent.outcome(format!("new keys {verb} for {backup}")).line(next).facts(json!({ "required_backup": required }))
    }))
}

/// Proposes that keys wait for no backup for as long as this `lasts`. Without a time, ends that, which one admin can do.
pub fn waive(env: &Env, lasts: Option<Millis>) -> Result<Plan, AdminError> {
    let longest = BackupRequirement::LONGEST_WAIVER;
    if lasts.is_some_and(|lasts| lasts == Millis(0) || lasts > longest) {
        return Err(AdminError::usage(format!("a waiver lasts from a second to {longest}"))
            .hint("pass another time with --for"));
    }
    // The statement has to build on all earlier waivers.
    let fetched = connect::tenant_document(env, None, NodeSelection::All)?;
    let end = |lasts, now| proposed_end(&fetched.held.document, lasts, now).unwrap_or(now.plus(lasts));
    let until = lasts.map(|lasts| clock::now(env).map(|now| end(lasts, now))).transpose()?;
    let part = PartialTenant::of_document(fetched);
    level_gate::ensure_rule(part.tenant(), Rule::KEYS_WAIT_FOR_BACKUPS)
        .map_err(|error| error.hint("until then, `keymesh backup require --off` ends the wait"))?;
    if lasts.is_some() && excerpts::whole(part.tenant())?.is_disposable {
        return Err(AdminError::usage("the tenant is disposable, so its keys wait for no backup"));
    }
    let mut changes = ChangeSet::on_part(env, part)?;
    changes.add(env, &Body::WaiveBackup(until))?;
    let impact =
        until.map(|until| format!("WARNING: until {}, keys wait for no backup; {PRICE_OF_NO_BACKUP}.", moment(until)));
    Ok(Draft::of(env, changes).warn(Vec::from_iter(impact)).send(NodeSelection::All, move |_, sent| {
        let verb = sent.report().verb();
        let what = match until {
            Some(until) => format!("the backup of new keys {verb} waived until {}", moment(until)),
            None => format!("the waiver of the backup {verb} ended"),
        };
        sent.outcome(what).facts(json!({ "until": until }))
    }))
}

/// Returns the end of a waiting waiver of this length, so that a colleague's equal command endorses it.
fn proposed_end(document: &Document, lasts: Millis, now: WallTime) -> Option<WallTime> {
    Proposal::all(document).find_map(|one| match one.statement.body()? {
        Body::WaiveBackup(Some(until)) if one.lasts(*until, lasts) => (now < *until).then_some(*until),
        _ => None,
    })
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
    backup_requirement(card, place)
}

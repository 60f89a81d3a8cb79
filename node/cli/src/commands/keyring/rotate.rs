//! `keymesh keyring rotate`: opens a new generation in every leased keyring whose newest one is too old.
//!
//! The tenant's document alone determines which those are, so the command can be interrupted and repeated at any point.

use std::collections::BTreeMap;

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::report::outcome::StatementStatus;
use keymesh_admin::session::change_set::{ChangeSet, status_of};
use keymesh_admin::session::connect::NodeSelection;
use keymesh_admin::session::env::Env;
use keymesh_admin::session::{generation, names};
use keymesh_admin::text::Render;
use keymesh_admin::text::format::count;
use keymesh_admin::text::names::keyring_path;
use keymesh_admin::text::time::{moment, parse_age};
use keymesh_admin::text::view::{Detail, View};
use keymesh_mesh::state::Document;
use keymesh_wire::body::{Body, CustodyClass, NewKeyring, Role, Scope, keyring_id};
use keymesh_wire::ids::KeyringId;
use keymesh_wire::time::{Millis, WallTime};
use serde::Serialize;

use crate::output::Output;

/// Number of generations in one submission.
const BATCH_SIZE: usize = 64;

/// The keyrings to rotate.
#[derive(Debug, Args)]
pub struct Rotate {
    /// Rotate keyrings whose newest generation is older than this, such as 365d
    #[arg(long, value_name = "TIME", value_parser = parse_age)]
    older_than: Millis,
    /// Rotate only keyrings in or below this namespace, by path or id
    #[arg(long, value_name = "PATH|ID")]
    namespace: Option<String>,
    /// Show what would be done, without doing it
    #[arg(long)]
    dry_run: bool,
}

/// The result of `keymesh keyring rotate`.
#[derive(Debug, Serialize)]
struct RotationReport {
    dry_run: bool,
    keyrings: Vec<OldKeyring>,
    /// The number of old keyrings that the signer may not change.
    due_for_others: usize,
}

/// A keyring whose newest generation was too old.
#[derive(Debug, Serialize)]
struct OldKeyring {
    keyring: KeyringId,
    path: String,
    /// The time at which that generation was opened.
    since: WallTime,
    /// The number of the new generation, once it is open.
    #[serde(skip_serializing_if = "Option::is_none")]
    generation: Option<u32>,
}

impl Render for RotationReport {
    fn text(&self, _: &View) -> String {
        let keyrings = count(self.keyrings.len(), "keyring");
        let mut lines = vec![match (self.keyrings.is_empty(), self.dry_run) {
            (true, _) => "no keyring is that old".to_owned(),
            (false, true) => format!("{keyrings} would get a new generation:"),
            (false, false) => format!(
                "{keyrings} got a new generation; lessees attest it automatically, and new versions of keys are then \
                 sealed to it:"
            ),
        }];
        let line = |old: &OldKeyring| format!("  {}: the last one is from {}", old.path, moment(old.since));
        lines.extend(self.keyrings.iter().map(line));
        if self.due_for_others > 0 {
            lines.push(format!("{}, which this key may not change", count(self.due_for_others, "more keyring")));
        }
        lines.join("\n")
    }
}

/// Runs the command.
pub fn run(env: &Env, rotate: &Rotate) -> Result<Output, AdminError> {
    let now = env.now();
    let mut changes = ChangeSet::on_tenant(env)?;
    let (tenant, who) = (changes.held.tenant(), changes.signer.principal());
    let namespace = rotate.namespace.as_deref().map(|text| names::namespace(tenant, text)).transpose()?;
    let scope = namespace.map_or(Scope::Tenant, Scope::Namespace);
    let old = newest_generations(&changes.held.document).into_iter().filter(|(id, since)| {
        since.plus(rotate.older_than) < now
            && tenant.keyrings.contains_key(id)
            && tenant.covers(&scope, &Scope::Keyring(*id))
    });
    let (mine, others): (Vec<_>, Vec<_>) =
        old.partition(|(id, _)| tenant.may(&who, Role::KeyringMaker, Scope::Keyring(*id)));
    let entry =
        |(keyring, since)| OldKeyring { keyring, path: keyring_path(tenant, &keyring), since, generation: None };
    let mut keyrings: Vec<OldKeyring> = mine.into_iter().map(entry).collect();
    if !rotate.dry_run {
        let (total, mut done) = (count(keyrings.len(), "keyring"), 0);
        for batch in keyrings.chunks_mut(BATCH_SIZE) {
            for old in batch.iter_mut() {
                old.generation = Some(generation::open(env, &mut changes, old.keyring)?.number);
            }
            let (doors, signer) = (changes.doors().to_vec(), changes.signer.clone());
            let sent = changes.send(env, NodeSelection::First)?;
            changes = ChangeSet::on(sent.held, doors, signer);
            done += batch.len();
            env.progress(format!("rotated {done} of {total}"));
        }
    }
    let report = RotationReport { dry_run: rotate.dry_run, keyrings, due_for_others: others.len() };
    Ok(Output::of(&report, Detail::Summary))
}

/// Returns the time at which the newest generation of each leased keyring was opened.
fn newest_generations(document: &Document) -> BTreeMap<KeyringId, WallTime> {
    let mut newest: BTreeMap<KeyringId, WallTime> = BTreeMap::new();
    for statement in document.graph().entries().iter().map(|entry| &entry.statement) {
        let keyring = match statement.body() {
            Some(Body::CreateKeyring(NewKeyring { nonce, class: CustodyClass::Leased { .. }, .. })) => {
                keyring_id(&document.id(), &statement.author(), nonce)
            }
            Some(Body::OpenGeneration(new)) => new.keyring,
            _ => continue,
        };
        if status_of(document, &statement.id()) != StatementStatus::Void {
            let last = newest.entry(keyring).or_insert(statement.time());
            *last = statement.time().max(*last);
        }
    }
    newest
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden::assert_matches;

    #[test]
    fn a_rotation_of_keyrings() {
        let report = |dry_run, generation| RotationReport {
            dry_run,
            keyrings: vec![OldKeyring {
                keyring: KeyringId::from_bytes([3; 32]),
                path: "payments/disks".into(),
                since: WallTime(1_750_000_000_000),
                generation,
            }],
            due_for_others: 1,
        };
        assert_matches("keyring-rotate-plan", &report(true, None));
        assert_matches("keyring-rotate", &report(false, Some(2)));
    }
}

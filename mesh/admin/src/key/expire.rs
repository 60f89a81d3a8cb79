//! Stops the releases of a key or keyring from a given time on.
//!
//! An earlier end applies at once. A later one, or none, widens access: the command lifts the statements that set earlier
//! ends, which needs endorsements and the next block, and reads the whole document to find them.

use std::collections::BTreeSet;

use keymesh_mesh::state::Document;
use keymesh_wire::body::{Body, Expiry};
use keymesh_wire::ids::{KeyId, KeyringId, StatementId};
use keymesh_wire::time::WallTime;
use serde_json::json;

use crate::error::AdminError;
use crate::lift;
use crate::plan::{Draft, Plan};
use crate::report::outcome::{ChangeOutcome, SentReport, StatementStatus};
use crate::session::change_set::{ChangeSet, status_of};
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::names;
use crate::session::partial_tenant::{self, PartialTenant};
use crate::text::time::moment;

/// A key, or all keys of a keyring.
type Target = (KeyringId, Option<KeyId>);

/// Returns the outcome of `keymesh key expire` and `keymesh keyring expire`: it is not released after `expires`.
fn outcome(sent: SentReport, (keyring, key): Target, path: &str, expires: Option<WallTime>) -> ChangeOutcome {
    let what = format!("{} {path}", if key.is_some() { "key" } else { "keyring" });
    let change = match (expires.map(moment), sent.is_effective()) {
        (Some(end), true) => format!("{what} expires at {end}; machines keep what they have received"),
        (Some(end), false) => format!("{what} is proposed to expire at {end}; until then, the earlier end applies"),
        (None, true) => format!("{what} has no end"),
        (None, false) => format!("{what} is proposed to have no end; until then, the present one applies"),
    };
    let key = key.map(|key| json!({ "key": key }));
    ChangeOutcome::new(sent, change)
        .facts(json!({ "keyring": keyring }))
        .facts(key)
        .facts(json!({ "expires": expires }))
}

/// Sets or removes the end of a key.
pub fn key(env: &Env, path: &str, expires: Option<WallTime>) -> Result<Plan, AdminError> {
    run(env, path, expires, |part| {
        let id = part.find_key(path)?;
        let Some(key) = part.tenant().loaded_keys().get(&id) else { unreachable!("a key that was found is there") };
        Ok((key.keyring, Some(id)))
    })
}

/// Sets or removes the end of a keyring.
pub fn keyring(env: &Env, path: &str, expires: Option<WallTime>) -> Result<Plan, AdminError> {
    run(env, path, expires, |part| Ok((names::keyring(part.tenant(), path)?, None)))
}

fn run(
    env: &Env,
    path: &str,
    expires: Option<WallTime>,
    find: impl Fn(&mut PartialTenant) -> Result<Target, AdminError>,
) -> Result<Plan, AdminError> {
    let (target, changes) = partial_tenant::with(env, NodeSelection::First, |part| {
        let mut changes = ChangeSet::on_part(env, part)?;
        let target = find(&mut changes.held)?;
        let now = changes.held.tenant().expiry(&target);
        let Some(until) = expires.filter(|until| now.is_none_or(|now| *until < now)) else { return Ok((target, None)) };
        changes.add(env, &set(target, until))?;
        Ok((target, Some(changes)))
    })?;
    let plan = match changes {
        Some(changes) => Draft::of(env, changes).send(NodeSelection::All, |_, sent| sent.report()),
        None => postpone(env, target, expires)?,
    };
    let path = path.to_owned();
    Ok(plan.map(move |sent| outcome(sent, target, &path, expires)))
}

fn set((keyring, key): Target, until: WallTime) -> Body {
    Body::SetExpiry(Expiry { keyring, key, until })
}

/// Lifts the ends before `expires`, or all of them, and sets this one.
fn postpone(env: &Env, target: Target, expires: Option<WallTime>) -> Result<Plan<SentReport>, AdminError> {
    let mut changes = ChangeSet::on_tenant(env)?;
    let ends = ends(&changes.held.document, target);
    let new = expires.filter(|until| !ends.iter().any(|(_, end)| end == until));
    let earlier = ends.iter().filter(|(_, end)| expires.is_none_or(|until| *end < until));
    let earlier: Vec<StatementId> = earlier.map(|(id, _)| *id).collect();
    if new.is_none() && earlier.is_empty() {
        return Ok(Plan::done(SentReport::default()));
    }
    if let Some(until) = new {
        changes.add(env, &set(target, until))?;
    }
    lift::statements(env, changes, &earlier)
}

/// Returns the statements that set an end and were not lifted, with their times.
fn ends(document: &Document, target: Target) -> Vec<(StatementId, WallTime)> {
    let statements = || document.graph().entries().iter().map(|entry| &entry.statement);
    let is_effective = |id: &StatementId| status_of(document, id) == StatementStatus::Effective;
    let lifted: BTreeSet<StatementId> = statements()
        .filter_map(|statement| match statement.body() {
            Some(Body::Lift(targets)) if is_effective(&statement.id()) => Some(targets),
            _ => None,
        })
        .flatten()
        .copied()
        .collect();
    let ends = statements().filter_map(|statement| match statement.body() {
        Some(Body::SetExpiry(expiry)) if (expiry.keyring, expiry.key) == target => Some((statement.id(), expiry.until)),
        _ => None,
    });
    ends.filter(|(id, _)| !lifted.contains(id) && is_effective(id)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::document::TestDocument;
    use crate::testing::golden::assert_matches;
    use crate::testing::reports::sent;

    const KEYRING: KeyringId = KeyringId::from_bytes([3; 32]);
    const KEY: KeyId = KeyId::from_bytes([7; 32]);

    #[test]
    fn changes_of_ends() {
        let report =
            |status, key, expires| outcome(sent("set-expiry", status), (KEYRING, key), "payments/disks/web", expires);
        let expires = Some(WallTime(1_790_000_000_000));
        let waits = StatementStatus::Waits { have: 1, required: 2 };
        assert_matches("key-expire", &report(StatementStatus::Effective, Some(KEY), expires));
        assert_matches("key-expire-later", &report(waits.clone(), Some(KEY), expires));
        assert_matches("keyring-expire-never", &report(waits, None, None));
    }

    #[test]
    fn a_lifted_end_is_not_lifted_again() {
        let mut tenant = TestDocument::tenant(1);
        tenant.make_block();
        let target = (tenant.keyring(), None);
        let first = tenant.sign("ann", &set(target, WallTime(8)));
        let second = tenant.sign("ann", &set(target, WallTime(9)));
        assert_eq!(ends(&tenant.document, target), [(first, WallTime(8)), (second, WallTime(9))]);
        tenant.sign("ann", &Body::Lift(vec![first]));
        tenant.make_block();
        assert_eq!(ends(&tenant.document, target), [(second, WallTime(9))]);
    }
}

//! Undoes the deactivations and marks of compromise by a key that was stolen and has lost its rights.
//!
//! The keys return suspended, because some of these statements may have been right.
//!
//! A key that a client deleted is deactivated, too. It returns active, because no person ended it.
//!
//! This works before and after a restore, so a restore needs no list of a thief's deactivations.

use std::collections::BTreeSet;

use keymesh_mesh::state::Document;
use keymesh_wire::body::{Body, Deactivations, KeyState, Named, Renaming};
use keymesh_wire::ids::{KeyId, PrincipalId, StatementId};
use keymesh_wire::limits::LIFT_TARGETS;
use serde_json::json;

use crate::error::AdminError;
use crate::plan::{Draft, Plan};
use crate::report::outcome::{ChangeOutcome, SentReport};
use crate::session::author;
use crate::session::change_set::ChangeSet;
use crate::session::connect::{FetchedTenant, NodeSelection};
use crate::session::env::Env;
use crate::session::final_rights::settled_document;
use crate::session::old_names;
use crate::text::format::{abridged, count, printable};
use crate::text::names::key_path;

/// Proposes to turn all deactivations by a person or gateway into suspensions.
pub fn by_author(env: &Env, text: &str) -> Result<Plan, AdminError> {
    // A single node could leave some out.
    let FetchedTenant { held, doors } = settled_document(env, None, NodeSelection::All)?;
    let (tenant, author) = (held.tenant(), author::find(&held.document, text)?);
    let (who, name) = (author.principal, printable(&author.name));
    if tenant.admins.contains_key(&who) || tenant.grants.iter().any(|grant| grant.principal == who) {
        return Err(AdminError::usage(format!(
            "{name} still has rights in {}, and could deactivate the keys again",
            tenant.name
        ))
        .hint(format!("first run: keymesh revoke {who}")));
    }
    let (statements, keys): (Vec<StatementId>, BTreeSet<KeyId>) = in_force(&held.document, &who).into_iter().unzip();
    let facts = json!({"author": who, "undone": statements, "keys": keys});
    if statements.is_empty() {
        let what = format!("no deactivation and no mark of compromise by {name} is in force");
        return Ok(Plan::done(ChangeOutcome::with_own_status(SentReport::default(), what).facts(facts)));
    }
    let paths = printable(&abridged(&keys.iter().map(|key| key_path(tenant, key)).collect::<Vec<_>>()));
    let what = format!("what {name} signed for {}: {paths}", count(keys.len(), "key"));
    let mut changes = ChangeSet::on(held, doors, env.signer()?);
    for batch in statements.chunks(LIFT_TARGETS) {
        changes.add(env, &Body::UndoDeactivations(Deactivations::new(who, batch.to_vec())))?;
    }
    let impact =
        vec![format!("undo {what}"), "Some of these keys may have been deactivated for a good reason.".to_owned()];
    Ok(Draft::of(env, changes).warn(impact).send(NodeSelection::All, move |_, sent| {
        let verb = if sent.is_effective() { "undid" } else { "proposed to undo" };
        let next = "The keys return suspended, unless others also deactivated them. Run `keymesh key rotate --due`, and then \
                    `keymesh lift KEY` for each one that you need";
        sent.outcome(format!("{verb} {what}")).line(next).facts(facts)
    }))
}

/// Proposes to turn the deactivations of one key into suspensions, whatever rights their authors have. If a client deleted the key,
/// also proposes to end these.
pub(super) fn of_key(env: &Env, mut changes: ChangeSet, key: KeyId) -> Result<Plan, AdminError> {
    let (document, path) = (&changes.held.document, printable(&key_path(changes.held.tenant(), &key)));
    let (is_deleted, new_name) = (document.deleted_key(key).is_some(), old_names::for_return(document, &key));
    let statements = document.graph().entries().iter().map(|entry| &entry.statement);
    let of_key = statements.filter(|one| matches!(one.body(), Some(Body::SetKeyState(change)) if change.key == key));
    let authors: BTreeSet<PrincipalId> = of_key.map(|one| one.author()).collect();
    let undo = |author: PrincipalId| {
        let own = in_force(document, &author).into_iter().filter(|(_, of)| *of == key).map(|(statement, _)| statement);
        let own = Vec::from_iter(own.take(LIFT_TARGETS));
        (!own.is_empty()).then(|| Deactivations::new(author, own))
    };
    let undoings = Vec::from_iter(authors.into_iter().filter_map(undo));
    let lifted: Vec<StatementId> = undoings.iter().flat_map(|undoing| undoing.statements.clone()).collect();
    if let Some(name) = new_name.clone() {
        changes.add(env, &changes.held.tenant().renaming(Renaming { object: Named::Key(key), name }))?;
    }
    for undoing in undoings {
        changes.add(env, &Body::UndoDeactivations(undoing))?;
    }
    let renamed = new_name.as_ref().map(|name| {
        format!("Another key has its name, so this one returns as {name}. Its client then finds it as NAME.{name}")
    });
    let facts = json!({ "keys": [key], "name": new_name });
    if is_deleted {
        super::add(env, &mut changes, &lifted)?;
        return Ok(Draft::of(env, changes).send(NodeSelection::All, move |_, sent| {
            let what = format!("the deletion of key {path} {} undone", sent.report().verb());
            sent.outcome(what).lines(renamed).facts(facts)
        }));
    }
    let impact = vec![
        format!("turn the end of key {path} into a suspension"),
        "It may have been ended for a good reason.".to_owned(),
    ];
    Ok(Draft::of(env, changes).warn(impact).send(NodeSelection::All, move |_, sent| {
        let what = format!("the end of key {path} {} turned into a suspension", sent.report().verb());
        let next =
            "Once this is in effect, repeat this command to use the key again. If it may be known, rotate it then";
        sent.outcome(what).lines(renamed).line(next).facts(facts)
    }))
}

/// Returns the deactivations by an author that are not undone, with their keys, ordered so that all admins propose the same.
pub(crate) fn in_force(document: &Document, author: &PrincipalId) -> BTreeSet<(StatementId, KeyId)> {
    let (authority, undone) = (document.authority(), undone(document));
    let is_destroyed = |key| {
        document.tenant().and_then(|tenant| tenant.keys.get(key)).is_none_or(|key| key.state == KeyState::Destroyed)
    };
    let statements = document.graph().entries().iter().map(|entry| &entry.statement).enumerate();
    let found = statements.filter(|(_, statement)| statement.author() == *author).filter_map(|(index, statement)| {
        let Body::SetKeyState(change) = statement.body()? else { return None };
        let counts =
            matches!(change.state, KeyState::Deactivated | KeyState::Compromised) && authority.is_effective(index);
        (counts && !undone.contains(&statement.id()) && !is_destroyed(&change.key))
            .then(|| (statement.id(), change.key))
    });
    found.collect()
}

/// Returns the deactivations that admins have turned into suspensions.
pub(super) fn undone(document: &Document) -> BTreeSet<StatementId> {
    let (graph, authority) = (document.graph(), document.authority());
    let lists = graph.frame().iter().filter_map(|index| match graph.entries()[*index].statement.body()? {
        Body::UndoDeactivations(undone) if authority.is_effective(*index) => Some(&undone.statements),
        _ => None,
    });
    lists.flatten().copied().collect()
}

//! `keymesh admin`: manages the admins of a tenant, or with `--mesh` the operators of the mesh.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use keymesh_admin::error::AdminError;
use keymesh_admin::report::lockout::{Admins, Role};
use keymesh_admin::report::outcome::{ChangeOutcome, SentReport};
use keymesh_admin::session::change_set::{ChangeSet, name_of};
use keymesh_admin::session::connect::NodeSelection;
use keymesh_admin::session::env::Env;
use keymesh_admin::session::{author, equal_proposal, names};
use keymesh_admin::text::format::list_words;
use keymesh_admin::text::names::Names;
use keymesh_mesh::state::tenant::Admin;
use keymesh_wire::body::{Body, Person};
use keymesh_wire::ids::PrincipalId;
use serde_json::json;

use crate::commands::person::rights;
use crate::input::confirm::Consent;
use crate::input::grantee;
use crate::output::Output;

/// Manage admins of a tenant or operators of the mesh.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Propose a new admin; takes effect once more than half of all admins have agreed
    #[command(after_help = "Example:\n  keymesh admin add carol=who_51f0… --tenant acme --as ann.key")]
    Add {
        /// The person, as NAME=ID or NAME=KEYFILE; at a terminal also a known name
        #[arg(value_name = "NAME=ID")]
        person: String,
        /// Add the person even if an admin has the same name, for example with a new key for the same person
        #[arg(long)]
        allow_same_name: bool,
        #[command(flatten)]
        place: Place,
    },
    /// Propose to remove an admin; takes effect once more than half of all admins have agreed
    #[command(after_help = "\
Examples:
  keymesh admin remove bob --tenant acme --as ann.key
  keymesh admin remove bob --mesh --as ann.key

Suspended admins may also propose and endorse removals. With two admins, both have to agree.")]
    Remove(Target),
    /// Suspend an admin at once; to lift the suspension, more than half of all admins have to agree
    #[command(after_help = "\
Example:
  keymesh admin suspend bob --tenant acme --as ann.key

A suspended admin can only propose and endorse removals of admins. With fewer than three admins, a suspension cannot be
lifted.")]
    Suspend(Suspension),
    /// Propose to lift the suspensions of an admin
    #[command(alias = "unsuspend", after_help = "Example:\n  keymesh admin restore bob --tenant acme --as ann.key")]
    Restore(Target),
}

#[derive(Debug, Args)]
pub struct Target {
    /// The admin, by name or id
    #[arg(value_name = "NAME|ID")]
    who: String,
    #[command(flatten)]
    place: Place,
}

/// An admin to suspend.
#[derive(Debug, Args)]
pub struct Suspension {
    /// The admin, by name or id
    #[arg(value_name = "NAME|ID")]
    who: String,
    #[command(flatten)]
    place: Place,
    #[command(flatten)]
    consent: Consent,
}

/// Selects a tenant or the mesh.
#[derive(Debug, Args)]
pub struct Place {
    /// Manage an operator of the mesh instead of an admin of the tenant
    #[arg(long)]
    mesh: bool,
}

/// Runs the subcommand.
pub fn run(env: &Env, command: Command) -> Result<Output, AdminError> {
    match &command {
        Command::Add { person, place, allow_same_name } => {
            let person = grantee::find(env, person)?;
            let changes = open(env, place)?;
            if people(&changes).get(&person.principal).is_some_and(|known| known.person == person && !known.suspended) {
                let what = format!("{} is an admin of {} already", person.name, name_of(&changes.held.document));
                return Ok(changed(SentReport::default(), &what, person.principal, None).into());
            }
            expect_new(&changes, &person, *allow_same_name)?;
            let what = format!("proposed admin {}", person.name);
            Ok(propose(env, changes, &Body::AddAdmin(person.clone()), what)?.into())
        }
        Command::Remove(target) => {
            let changes = open(env, &target.place)?;
            let who = match admin(&changes, &target.who) {
                Err(unknown) => return already_removed(env, changes, &target.who)?.ok_or(unknown),
                known => known?,
            };
            if people(&changes).len() == 1 {
                return Err(AdminError::usage(format!(
                    "{} is the only one, and without any, no further changes are possible",
                    who.person.name
                ))
                .hint("add another first: keymesh admin add"));
            }
            let both = people(&changes).len() == 2;
            let place = changes.held.document.id();
            let what = format!("proposed to remove admin {}", who.person.name);
            let change = propose(env, changes, &Body::RemoveAdmin(who.person.principal), what)?;
            let note = "There are only two, so both have to agree, including the one who is removed (keymesh endorse works \
                        while suspended)";
            let elsewhere = rights::elsewhere(env, who.person.principal, place);
            Ok(with_rights_elsewhere(change, &who.person, elsewhere).lines(both.then_some(note)).into())
        }
        Command::Suspend(target) => {
            let mut changes = open(env, &target.place)?;
            let who = admin(&changes, &target.who)?;
            let body = Body::SuspendAdmin(who.person.principal);
            changes.add(env, &body)?;
            let after = Admins::of(people(&changes), role(&changes));
            if after.is_stuck() {
                let lines = [format!("suspend {}", who.person.name)].into_iter().chain(after.warning());
                target.consent.ask(env, || lines.collect())?;
            }
            let what = format!("suspended admin {}", who.person.name);
            Ok(send(env, changes, what, who.person.principal)?.into())
        }
        Command::Restore(target) => {
            let changes = open(env, &target.place)?;
            let who = admin(&changes, &target.who)?;
            let what = format!("proposed to lift the suspension of {}", who.person.name);
            Ok(propose(env, changes, &Body::LiftSuspension(who.person.principal), what)?.into())
        }
    }
}

/// Returns the outcome of removing someone whom others have removed already, or `None` if there was no such admin.
fn already_removed(env: &Env, changes: ChangeSet, text: &str) -> Result<Option<Output>, AdminError> {
    let document = &changes.held.document;
    let Ok(former) = author::find(document, text) else { return Ok(None) };
    let removal = Body::RemoveAdmin(former.principal);
    if equal_proposal::done(document, &removal).is_none() {
        return Ok(None);
    }
    let what = format!("{} is no longer an admin of {}", former.name, name_of(document));
    Ok(Some(propose(env, changes, &removal, what)?.into()))
}

/// Returns the outcome of a change of one admin. `warning` says that one lost key would now prevent changes of who the
/// admins are.
fn changed(sent: SentReport, what: &str, who: PrincipalId, warning: Option<String>) -> ChangeOutcome {
    ChangeOutcome::new(sent, what).lines(&warning).facts(json!({"principal": who, "warning": warning}))
}

/// Adds the rights that a removed person has in other documents, because a removal ends those in one document only.
fn with_rights_elsewhere(
    change: ChangeOutcome,
    who: &Person,
    places: Result<Vec<String>, AdminError>,
) -> ChangeOutcome {
    let id = who.principal;
    match places {
        Ok(places) if places.is_empty() => change,
        Ok(places) => {
            let line = format!("{} also has rights in {}: keymesh person show {id}", who.name, list_words(&places));
            change.line(line).facts(json!({ "rights_elsewhere": places }))
        }
        Err(error) => change.line(format!("could not check for rights elsewhere ({error}): keymesh person show {id}")),
    }
}

fn open(env: &Env, place: &Place) -> Result<ChangeSet, AdminError> {
    if place.mesh { ChangeSet::on_mesh(env) } else { ChangeSet::on_tenant(env) }
}

fn propose(env: &Env, mut changes: ChangeSet, body: &Body, what: String) -> Result<ChangeOutcome, AdminError> {
    changes.add(env, body)?;
    let who = match body {
        Body::AddAdmin(person) => person.principal,
        Body::RemoveAdmin(who) | Body::LiftSuspension(who) => *who,
        other => unreachable!("{} changes no admins", other.kind()),
    };
    send(env, changes, what, who)
}

/// Sends the statements, and warns if one lost key would now prevent changes of who the admins are.
fn send(env: &Env, changes: ChangeSet, what: String, who: PrincipalId) -> Result<ChangeOutcome, AdminError> {
    let role = role(&changes);
    let sent = if changes.held.document.mesh().is_some() {
        changes.send_everything(env)?
    } else {
        changes.send(env, NodeSelection::All)?
    };
    // A new admin counts only once the change is final.
    let admins = sent.held.document.mesh().map_or_else(|| &sent.held.tenant().admins, |mesh| &mesh.admins);
    Ok(changed(sent.report(), &what, who, Admins::of(admins, role).warning()))
}

fn role(changes: &ChangeSet) -> Role {
    if changes.held.document.mesh().is_some() { Role::Operator } else { Role::Admin }
}

/// Returns the admins or operators of the document.
fn people(changes: &ChangeSet) -> &BTreeMap<PrincipalId, Admin> {
    match changes.held.document.mesh() {
        Some(mesh) => &mesh.admins,
        None => &changes.held.tenant().admins,
    }
}

/// Returns an error if the person is an admin already, or if another admin has the name, because commands select admins
/// by name.
fn expect_new(changes: &ChangeSet, new: &Person, allow_same_name: bool) -> Result<(), AdminError> {
    let people = people(changes);
    if let Some(known) = people.get(&new.principal) {
        let state = if known.suspended { ", suspended for now; see `keymesh admin restore`" } else { "" };
        let place = name_of(&changes.held.document);
        return Err(AdminError::usage(format!("{} is an admin of {place} already{state}", known.person.name)));
    }
    match people.values().find(|known| known.person.name == new.name) {
        Some(known) if !allow_same_name => Err(AdminError::usage(format!(
            "an admin {} exists already, with the key {}",
            new.name, known.person.principal
        ))
        .hint(
            "choose another name for this key. If it replaces the other key, add it with \
             --allow-same-name, then remove the old one by its id",
        )),
        _ => Ok(()),
    }
}

fn admin(changes: &ChangeSet, text: &str) -> Result<Admin, AdminError> {
    let people = people(changes);
    let fits = |admin: &&Admin| names::is_called(text, &admin.person.name, &admin.person.principal);
    let found: Vec<&Admin> = people.values().filter(fits).collect();
    match found.as_slice() {
        [one] => Ok((*one).clone()),
        [] => Err(AdminError::not_found("admin", text, name_of(&changes.held.document))
            .hint(format!("the admins are {}", Names::of_admins(people).sorted(people.keys()).join(", ")))),
        several => {
            let ids = several.iter().map(|admin| admin.person.principal.to_string()).collect();
            Err(AdminError::ambiguous("admin", text, ids))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden::assert_json_matches;

    #[test]
    fn changes_of_admins() {
        let eve = Person { principal: PrincipalId::from_bytes([10; 32]), name: "eve".into() };
        let change = |warning| changed(SentReport::default(), "changed", eve.principal, warning);
        assert_json_matches("admin-add", &change(None).facts);
        let change = change(Some("WARNING: a lost key would prevent changes".into()));
        let change = with_rights_elsewhere(change, &eve, Ok(vec!["tenant acme".into()]));
        assert_json_matches("admin-remove", &change.facts);
    }
}

//! Manages the admins of a tenant, and the operators of the mesh.

use std::collections::BTreeMap;

use keymesh_mesh::state::Document;
use keymesh_mesh::state::authority::Authority;
use keymesh_mesh::state::tenant::Admin;
use keymesh_wire::body::{Body, Person};
use keymesh_wire::ids::PrincipalId;
use serde_json::json;

use crate::error::AdminError;
use crate::person::rights;
use crate::plan::{Draft, Plan};
use crate::report::outcome::{ChangeOutcome, SentReport};
use crate::rules::lockout::{Admins, Role};
use crate::session::change_set::{ChangeSet, name_of};
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::{author, equal_proposal, names};
use crate::text::format::list_words;
use crate::text::names::Names;
use crate::warning::WarningKind;

/// Proposes a new admin or operator. With `allow_same_name`, another one may have the person's name.
pub fn add(env: &Env, role: Role, person: &Person, allow_same_name: bool) -> Result<Plan, AdminError> {
    let changes = open(env, role)?;
    if people(&changes).get(&person.principal).is_some_and(|known| known.person == *person && !known.suspended) {
        let what = format!("{} is an {} of {} already", person.name, role.noun(), name_of(&changes.held.document));
        return Ok(Plan::done(changed(SentReport::default(), &what, person.principal, None)));
    }
    expect_new(&changes, person, allow_same_name)?;
    propose(env, changes, &Body::AddAdmin(person.clone()), format!("proposed {} {}", role.noun(), person.name))
}

/// Proposes to remove an admin or operator.
pub fn remove(env: &Env, role: Role, text: &str) -> Result<Plan, AdminError> {
    let changes = open(env, role)?;
    let who = match admin(&changes, text) {
        Err(unknown) => return already_removed(env, changes, text)?.ok_or(unknown),
        known => known?.person,
    };
    if people(&changes).len() == 1 {
        let what = format!("{} is the only one, and without any, no further changes are possible", who.name);
        return Err(AdminError::usage(what).hint(format!("add another first: {}", role.add())));
    }
    let note = (people(&changes).len() == 2).then_some(
        "There are only two, so both have to agree, including the one who is removed (keymesh approve works while suspended)",
    );
    let place = changes.held.document.id();
    let what = format!("proposed to remove {} {}", role.noun(), who.name);
    Ok(propose(env, changes, &Body::RemoveAdmin(who.principal), what)?.and_then(move |env, change| {
        let elsewhere = rights::elsewhere(env, who.principal, place);
        Ok(with_rights_elsewhere(change, &who, elsewhere).notes(note))
    }))
}

/// Suspends an admin or operator at once. The plan warns if the others could not lift the suspension.
pub fn suspend(env: &Env, of: Role, text: &str) -> Result<Plan, AdminError> {
    let mut changes = open(env, of)?;
    let who = admin(&changes, text)?.person;
    changes.add(env, &Body::SuspendAdmin(who.principal))?;
    let after = Admins::of(people(&changes), of);
    let lines =
        after.is_stuck().then(|| [format!("suspend {}", who.name)].into_iter().chain(after.warning()).collect());
    let draft = Draft::of(env, changes).warn(lines.unwrap_or_default());
    Ok(draft
        .then(move |env, changes| send(env, changes, format!("suspended {} {}", of.noun(), who.name), who.principal)))
}

/// Proposes to lift the suspensions of an admin or operator.
pub fn restore(env: &Env, role: Role, text: &str) -> Result<Plan, AdminError> {
    let changes = open(env, role)?;
    let who = admin(&changes, text)?.person;
    propose(
        env,
        changes,
        &Body::LiftSuspension(who.principal),
        format!("proposed to lift the suspension of {}", who.name),
    )
}

/// Returns the plan to remove an admin who is removed already, or `None` if there was no such admin.
fn already_removed(env: &Env, changes: ChangeSet, text: &str) -> Result<Option<Plan>, AdminError> {
    let document = &changes.held.document;
    let Ok(former) = author::find(document, text) else { return Ok(None) };
    let removal = Body::RemoveAdmin(former.principal);
    if equal_proposal::done(document, &removal).is_none() {
        return Ok(None);
    }
    let what = format!("{} is no longer an {} of {}", former.name, role(&changes).noun(), name_of(document));
    Ok(Some(propose(env, changes, &removal, what)?))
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
        Err(error) => {
            change.notes([format!("could not check for rights elsewhere ({error}): keymesh person show {id}")])
        }
    }
}

fn open(env: &Env, role: Role) -> Result<ChangeSet, AdminError> {
    match role {
        Role::Operator => ChangeSet::on_mesh(env),
        Role::Admin => ChangeSet::on_tenant(env),
    }
}

fn propose(env: &Env, mut changes: ChangeSet, body: &Body, what: String) -> Result<Plan, AdminError> {
    let raised = matches!(body, Body::AddAdmin(_)).then(|| further_endorsements(&changes.held.document)).flatten();
    changes.add(env, body)?;
    let (mut what, document) = (what, &changes.held.document);
    if let Body::AddAdmin(person) = body
        && Authority::made(document.graph(), document.judgement()).has_suspension(&person.principal)
    {
        changes.add(env, &Body::LiftSuspension(person.principal))?;
        what += ", and to lift the earlier suspension of this key";
    }
    if let Some(number) = raised {
        changes.add(env, &Body::SetEndorsements(number))?;
        what += &format!(", and {number} endorsements for guarded changes, which `keymesh tenant set` can change");
    }
    let revived = changes.completion_of_others();
    let who = match body {
        Body::AddAdmin(person) => person.principal,
        Body::RemoveAdmin(who) | Body::LiftSuspension(who) => *who,
        other => unreachable!("{} changes no admins", other.kind()),
    };
    Ok(Draft::of(env, changes).warn(revived).then(move |env, changes| send(env, changes, what, who)))
}

/// Returns the number of endorsements that a tenant should need with one more admin, if it needs fewer and never chose that.
fn further_endorsements(document: &Document) -> Option<u8> {
    let (tenant, graph) = (document.tenant()?, document.graph());
    let mut statements = graph.frame().iter().map(|index| &graph.entries()[*index].statement);
    let is_chosen =
        statements.any(|one| matches!(one.body(), Some(Body::SetEndorsements(_))) && document.is_in_effect(&one.id()));
    Some(names::usual_endorsements(tenant.admins.len() + 1)).filter(|usual| *usual > tenant.endorsements && !is_chosen)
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
    let warning = Admins::of(admins, role).warning();
    // Do not print the warning again if the plan has shown it. The JSON always contains it.
    let is_new = env.warnings().iter().all(|given| given.kind != WarningKind::Lockout);
    Ok(changed(sent.report(), &what, who, warning.clone().filter(|_| is_new)).facts(json!({ "warning": warning })))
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
    let (people, noun) = (people(changes), role(changes).noun());
    if let Some(known) = people.get(&new.principal) {
        let state = if known.suspended { ", suspended for now; see `keymesh lift`" } else { "" };
        let place = name_of(&changes.held.document);
        return Err(AdminError::usage(format!("{} is an {noun} of {place} already{state}", known.person.name)));
    }
    match people.values().find(|known| known.person.name == new.name) {
        Some(known) if !allow_same_name => Err(AdminError::usage(format!(
            "an {noun} {} exists already, with the key {}",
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
    let (people, noun) = (people(changes), role(changes).noun());
    let fits = |admin: &&Admin| names::is_called(text, &admin.person.name, &admin.person.principal);
    let found: Vec<&Admin> = people.values().filter(fits).collect();
    match found.as_slice() {
        [one] => Ok((*one).clone()),
        [] => Err(AdminError::not_found(noun, text, name_of(&changes.held.document))
            .hint(format!("the {noun}s are {}", Names::of_admins(people).sorted(people.keys()).join(", ")))),
        several => {
            let ids = several.iter().map(|admin| admin.person.principal.to_string()).collect();
            Err(AdminError::ambiguous(noun, text, ids))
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

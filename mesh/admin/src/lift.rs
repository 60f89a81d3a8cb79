//! Lifts revocations and suspensions of keys, and cancels erasures that are not final.

mod by_author;
pub mod deactivations;

use crate::error::AdminError;
use crate::plan::{Draft, Plan};
use crate::report::outcome::{ChangeOutcome, SentReport, StatementStatus};
use crate::session::change_set::{ChangeSet, status_of};
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::{clock, equal_proposal, fleets, names, subject};
use crate::text::format::count;
use crate::text::time::moment;
use crate::text::words::{state_word, subject_words};
pub(crate) use by_author::remaining;
pub use by_author::{by_author, refusals};
use keymesh_advisor::proposal::list::Proposal;
use keymesh_mesh::state::Document;
use keymesh_mesh::state::authority::Rule;
use keymesh_wire::body::{Body, Ending, KeyState, Subject};
use keymesh_wire::ids::{KeyId, StatementId, VersionId};
use keymesh_wire::limits::LIFT_TARGETS;
use serde_json::json;
use std::collections::BTreeSet;

/// The last way to an erased key or version.
pub(crate) const RESCUE: &str = "recovery holders can still get it from an earlier backup, with `keymesh-rescue`";

/// Lifts these statements, together with the other changes.
pub(crate) fn statements(
    env: &Env,
    mut changes: ChangeSet,
    lifted: &[StatementId],
) -> Result<Plan<SentReport>, AdminError> {
    add(env, &mut changes, lifted)?;
    Ok(Draft::of(env, changes).send(NodeSelection::All, |_, sent| sent.report()))
}

fn add(env: &Env, changes: &mut ChangeSet, lifted: &[StatementId]) -> Result<(), AdminError> {
    for targets in batches(&changes.held.document, lifted) {
        changes.add(env, &Body::Lift(targets))?;
    }
    Ok(())
}

fn lifted_revocation(sent: SentReport, lifted: &[StatementId], subject: &Subject) -> ChangeOutcome {
    let what = format!("the revocation of {} {} lifted", subject_words(subject), sent.verb());
    ChangeOutcome::new(sent, what).facts(json!({"lifted": lifted, "subject": subject}))
}

/// Returns the outcome for a key, named as the user typed it.
fn resumed(sent: SentReport, lifted: &[StatementId], key: KeyId, name: &str) -> ChangeOutcome {
    let what = format!("the suspension of key {name} {} lifted", sent.verb());
    ChangeOutcome::new(sent, what).facts(json!({"lifted": lifted, "key": key}))
}

/// Returns the outcome for a key, named as the user typed it.
fn cancelled(sent: SentReport, lifted: &[StatementId], key: KeyId, name: &str) -> ChangeOutcome {
    let what = format!("the destruction of key {name} {} cancelled", sent.verb());
    ChangeOutcome::new(sent, what).facts(json!({"lifted": lifted, "key": key}))
}

/// Divides statements into lists of which each fits into one lift. Repeats the lists of pending proposals, so that these
/// are endorsed instead of others being proposed.
fn batches(document: &Document, lifted: &[StatementId]) -> Vec<Vec<StatementId>> {
    let mut rest: BTreeSet<StatementId> = lifted.iter().copied().collect();
    let mut batches = Vec::new();
    for (_, decision) in Proposal::all_decisions(document) {
        if let Body::Lift(targets) = decision
            && targets.iter().all(|target| rest.contains(target))
        {
            rest.retain(|target| !targets.contains(target));
            batches.push(targets.clone());
        }
    }
    let rest: Vec<StatementId> = rest.into_iter().collect();
    batches.extend(rest.chunks(LIFT_TARGETS).map(<[StatementId]>::to_vec));
    batches
}

/// Returns true if other admins lifted these statements with the same command.
fn are_lifted(document: &Document, statements: &[StatementId]) -> bool {
    let is_done = |targets: Vec<StatementId>| equal_proposal::done(document, &Body::Lift(targets)).is_some();
    !statements.is_empty() && batches(document, statements).into_iter().all(is_done)
}

/// Lifts all revocations of an instance or agent, or a single one by its id.
pub fn revocation(env: &Env, text: &str) -> Result<Plan, AdminError> {
    let changes = ChangeSet::on_tenant(env)?;
    let tenant = changes.held.tenant();
    let is_meant = |(statement, subject): &(StatementId, &Subject)| match subject {
        _ if text.starts_with("stm_") => names::is_id_prefix(&statement.to_string(), "stm_", text),
        Subject::Instance(id) => subject::is_called(id, text),
        Subject::Agent(id) => names::is_id_prefix(&id.to_string(), "who_", text),
        Subject::Fleet(fleet) => *fleet == fleets::name_in(text),
    };
    let in_force = tenant.denials.values().map(|denial| (denial.statement, &denial.subject));
    let mut meant: Vec<(StatementId, &Subject)> = in_force.filter(is_meant).collect();
    if meant.is_empty() {
        let document = &changes.held.document;
        let all = document.graph().entries().iter().filter_map(|entry| match entry.statement.body()? {
            Body::Revoke(revocation) => Some((entry.statement.id(), &revocation.subject)),
            _ => None,
        });
        meant = all.filter(is_meant).collect();
        let statements: Vec<StatementId> = meant.iter().map(|(statement, _)| *statement).collect();
        if !are_lifted(document, &statements) {
            meant.clear();
        }
    }
    let subjects: BTreeSet<&Subject> = meant.iter().map(|(_, subject)| *subject).collect();
    let Some(subject) = subjects.first().map(|subject| (*subject).clone()) else {
        return Err(AdminError::not_found("revocation", text, format!("tenant {}", tenant.name))
            .hint("`keymesh revocation status` lists them by instance or agent"));
    };
    if subjects.len() > 1 {
        let ids = subjects.iter().map(|subject| subject_words(subject)).collect();
        return Err(AdminError::ambiguous("revocation", text, ids));
    }
    if let Subject::Fleet(name) = &subject
        && let Some(rival) = tenant.fleets.get(name).and_then(|fleet| tenant.rival_of(&fleet.definition))
    {
        return Err(AdminError::usage(format!(
            "fleet {} has the same subscription, so no machine could enrol in either",
            rival.name
        ))
        .hint("revoke that one first"));
    }
    let statements: Vec<StatementId> = meant.iter().map(|(statement, _)| *statement).collect();
    let others =
        tenant.denials.values().filter(|other| other.subject == subject && !statements.contains(&other.statement));
    let note = Some(others.count()).filter(|others| *others > 0).map(|others| {
        let others = count(others, "other revocation");
        format!("WARNING: it stays revoked because of {others}; to lift all: keymesh lift {subject}")
    });
    Ok(self::statements(env, changes, &statements)?
        .map(move |sent| lifted_revocation(sent, &statements, &subject).notes(note)))
}

/// Returns the statements that set this state of a key, both effective and pending.
fn statements_of_key(changes: &ChangeSet, key: KeyId, state: KeyState) -> Vec<StatementId> {
    let document = &changes.held.document;
    let all = document.graph().entries().iter().map(|entry| &entry.statement);
    let of_key = all.filter(|statement| {
        matches!(statement.body(), Some(Body::SetKeyState(change)) if (change.key, change.state) == (key, state))
    });
    of_key.map(|statement| statement.id()).filter(|id| status_of(document, id) != StatementStatus::Void).collect()
}

/// Returns the destructions that only suspend a key.
fn interrupted(changes: &ChangeSet, key: KeyId) -> Vec<StatementId> {
    let mut destructions = statements_of_key(changes, key, KeyState::Destroyed);
    destructions.retain(|destruction| changes.held.document.is_interrupted_destruction(destruction));
    destructions
}

/// Adds the end of those destructions to other changes.
pub(crate) fn add_interrupted(env: &Env, changes: &mut ChangeSet, key: KeyId) -> Result<(), AdminError> {
    add(env, changes, &interrupted(changes, key))
}

/// Reactivates a suspended key. One that is deactivated or marked as compromised first has to become a suspended one.
pub fn key(env: &Env, text: &str) -> Result<Plan, AdminError> {
    let changes = ChangeSet::on_tenant(env)?;
    let tenant = changes.held.tenant();
    let id = names::key(tenant, text)?;
    let state = tenant.keys.get(&id).map_or(KeyState::Active, |key| key.state);
    let mut statements = interrupted(&changes, id);
    statements.extend(statements_of_key(&changes, id, KeyState::Suspended));
    // A key that has these, and is only suspended, was deactivated with a stolen key.
    let deactivations =
        [KeyState::Deactivated, KeyState::Compromised].map(|state| statements_of_key(&changes, id, state));
    let undone = deactivations::undone(&changes.held.document);
    statements.extend(deactivations.into_iter().flatten().filter(|statement| undone.contains(statement)));
    let is_resumed = || state == KeyState::Active && are_lifted(&changes.held.document, &statements);
    if matches!(state, KeyState::Deactivated | KeyState::Compromised)
        && tenant.has(Rule::ALL_DEACTIVATIONS_CAN_BE_UNDONE)
    {
        return deactivations::of_key(env, changes, id);
    }
    if state != KeyState::Suspended && !is_resumed() {
        let what = format!("key {text} is {}; only a suspended key can be reactivated", state_word(state));
        let erase_after = tenant.keys.get(&id).and_then(|key| key.erase_after);
        return Err(match erase_after.is_some_and(|after| tenant.can_cancel_erasure(after, env.now())) {
            true => AdminError::usage(what).hint(format!("to keep it: keymesh key destroy {text} --cancel")),
            false => AdminError::usage(what),
        });
    }
    let text = text.to_owned();
    Ok(self::statements(env, changes, &statements)?.map(move |sent| resumed(sent, &statements, id, &text)))
}

/// Cancels the destruction of a key, or the proposal to destroy it. Also cancels the ends of its versions.
pub fn destruction(env: &Env, text: &str) -> Result<Plan, AdminError> {
    let changes = ChangeSet::on_tenant(env)?;
    let tenant = changes.held.tenant();
    let id = names::key(tenant, text)?;
    let (key, now) = (tenant.keys.get(&id), clock::now(env)?);
    if let Some(erased) = key.and_then(|key| key.erase_after).filter(|after| !tenant.can_cancel_erasure(*after, now)) {
        return Err(too_late(format!(
            "the destruction of key {text} is final, with its erasure after {}",
            moment(erased)
        )));
    }
    let mut statements = statements_of_key(&changes, id, KeyState::Destroyed);
    statements.extend(open_ends(&changes, id));
    if statements.is_empty() {
        let mut versions = key.iter().flat_map(|key| &key.versions);
        if let Some(ended) = versions.rfind(|version| version.ending == Some(Ending::Final)) {
            return Err(too_late(format!("version {} of key {text} has ended", ended.wrapped.version)));
        }
        let error = AdminError::usage(format!("there is no proposal to destroy key {text}"));
        return Err(match key.is_some_and(|key| key.state == KeyState::Suspended) {
            true => error.hint(format!("the key is suspended; to use it again: keymesh key resume {text}")),
            false => error,
        });
    }
    let text = text.to_owned();
    Ok(self::statements(env, changes, &statements)?.map(move |sent| cancelled(sent, &statements, id, &text)))
}

/// Returns the statements that end versions of a key, as long as these have not ended.
fn open_ends(changes: &ChangeSet, id: KeyId) -> Vec<StatementId> {
    let (document, key) = (&changes.held.document, changes.held.tenant().keys.get(&id));
    let versions = key.iter().flat_map(|key| &key.versions).filter(|version| version.ending != Some(Ending::Final));
    let open: BTreeSet<VersionId> = versions.map(|version| version.wrapped.version).collect();
    let ends = document.graph().entries().iter().map(|entry| &entry.statement).filter(|statement| {
        matches!(statement.body(), Some(Body::EndVersion(end)) if end.key == id && open.contains(&end.version))
    });
    ends.map(|statement| statement.id()).filter(|id| status_of(document, id) != StatementStatus::Void).collect()
}

fn too_late(what: String) -> AdminError {
    AdminError::usage(format!("too late: {what}")).hint(RESCUE)
}

#[cfg(test)]
mod tests {
    use keymesh_wire::ids::PrincipalId;

    use super::by_author::LiftedRefusals;
    use super::*;
    use crate::testing::golden::assert_matches;
    use crate::testing::reports::sent;

    #[test]
    fn lifted_statements() {
        let lifted = [StatementId::from_bytes([4; 32])];
        let (key, name) = (KeyId::from_bytes([7; 32]), "payments/disks/web");
        let subject = Subject::Instance("aws:123456789012:i-0abc".into());
        let waits = || sent("lift", StatementStatus::Waits { have: 1, required: 2 });
        assert_matches("revocation-lift", &lifted_revocation(waits(), &lifted, &subject));
        let effective = sent("lift", StatementStatus::Effective);
        assert_matches("key-resume", &resumed(effective, &lifted, key, name));
        assert_matches("key-destroy-cancel", &cancelled(waits(), &lifted, key, name));
        let author = PrincipalId::from_bytes([10; 32]);
        let (revocations, suspensions, remaining) = (2, 1, 1);
        let refusals = LiftedRefusals { author, revocations, suspensions, name: "eve".into(), remaining };
        assert_matches("revocation-lift-by", &refusals.outcome(waits(), &lifted));
    }
}

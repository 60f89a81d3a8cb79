//! Ends all rights of a person in the mesh and in every tenant, and rotates the keys that the person
//! could have known.
//!
//! The documents alone determine what is left to do. So the command can be interrupted and repeated, by the same admin or by
//! others: it endorses what they proposed and continues with the rest. It first ends rights everywhere, because rotating keys
//! takes longer, and a person with rights could learn the new ones.

mod ending;
mod known_versions;
pub(crate) mod next_steps;
pub mod outcome;

use std::collections::BTreeMap;

use ending::{Ending, admins_of, can_act, may_get_role};
use keymesh_mesh::state::Document;
use keymesh_wire::body::Body;
use keymesh_wire::ids::StatementId;
use keymesh_wire::ids::{KeyId, PrincipalId, VersionId};
use outcome::{ChangedRight, PlaceOutcome, RevokedPerson};

use super::known_keys::{self, KnownKey, LaunchedMachine, known_keys, launched};
use super::subject::Subject;
use crate::error::AdminError;
use crate::key::rotate::{self, RotationReport, Which};
use crate::plan::{Draft, Plan, PlannedChange};
use crate::report::pending::Gap;
use crate::session::change_set::{ChangeSet, name_of};
use crate::session::connect::{self, NodeSelection};
use crate::session::env::Env;
use crate::session::lost_redundancy;
use crate::session::places::{Place, Places};
use crate::text::format::printable;
use crate::text::names::Names;
use crate::warning::WarningKind;

/// Shows what revoking a person would do, and signs nothing.
pub fn preview(env: &Env, who: &str) -> Result<RevokedPerson, AdminError> {
    let (report, open) = find(env, who)?;
    Ok(RevokedPerson { next: next_steps::everywhere(&report.subject.name(), is_operator(&open), false), ..report })
}

/// Ends all rights of a person, who is given by name, id or key file, and rotates keys.
pub fn plan(env: &Env, who: &str) -> Result<Plan<RevokedPerson>, AdminError> {
    let (mut report, open) = find(env, who)?;
    report.dry_run = false;
    let was_operator = is_operator(&open);
    let signed: Vec<SignedPlace> = open.into_iter().map(|open| open.sign(env)).collect();
    let endings = signed.iter().filter_map(|place| place.ending.as_ref().ok());
    let planned: Vec<_> = endings.flat_map(|(_, changes)| PlannedChange::all(env, changes)).collect();
    let impact = if report.places.is_empty() { Vec::new() } else { report.plan() };
    Ok(Draft::with(signed).changes(planned).warn(impact).then(move |env, signed| {
        report.places = end(env, signed, &report.subject);
        let may_have_volumes = |place: &&PlaceOutcome| {
            !place.notes.is_empty() || !known_versions::are_only_at_gateways(&place.known_versions)
        };
        let has_rotated = report
            .places
            .iter()
            .filter(may_have_volumes)
            .filter_map(|place| place.keys.as_ref())
            .any(RotationReport::has_rotated);
        report.next = next_steps::everywhere(&report.subject.name(), was_operator, has_rotated);
        report.complete = report.unread.is_empty()
            && env.unconfirmed().is_none()
            && report.places.iter().all(PlaceOutcome::is_complete);
        Ok(report)
    }))
}

fn is_operator(open: &[OpenPlace]) -> bool {
    open.iter().any(|open| open.place.document().mesh().is_some() && !open.ending.is_empty())
}

/// Returns what would happen, and the documents.
fn find(env: &Env, who: &str) -> Result<(RevokedPerson, Vec<OpenPlace>), AdminError> {
    let signer = env.signer()?;
    let places = Places::read(env)?;
    let subject = Subject::find(&places, who)?;
    if subject.principal == Some(signer.principal()) {
        return Err(AdminError::usage("this is your own key, and you would know the new keys, too")
            .hint("ask another admin to run this command"));
    }
    for name in &places.retired {
        let what = format!(
            "tenant {name} is retired, and was left out; to end access to its audit records, add --tenant {name}"
        );
        env.warn(WarningKind::LimitedEffect, printable(&what));
    }
    let (mut unread, hidden) = (places.gaps(), places.hidden);
    let mut open = Vec::new();
    for place in places.read {
        let found = OpenPlace::find(env, place, &subject, &signer.principal());
        unread.extend(found.unread.iter().cloned());
        open.push(found);
    }
    let report = RevokedPerson {
        dry_run: true,
        complete: false,
        places: open.iter().map(OpenPlace::foreseen).filter(|outcome| !outcome.is_empty()).collect(),
        next: Vec::new(),
        unread,
        hidden,
        subject,
    };
    Ok((report, open))
}

/// Ends the rights of a person, and then rotates keys. Rights end in all documents before the first rotation.
fn end(env: &Env, signed: Vec<SignedPlace>, subject: &Subject) -> Vec<PlaceOutcome> {
    let mut outcomes = Vec::new();
    let mut ended = Vec::new();
    for SignedPlace { mut outcome, ending, names, known, machines } in signed {
        match ending.and_then(|(made, changes)| end_rights(env, changes, made, &names)) {
            Ok((changed, changes)) => {
                outcome.changes = changed;
                ended.push((outcome, changes, known, machines, names));
            }
            Err(error) => outcomes.push(PlaceOutcome { error: Some(error.to_string()), ..outcome }),
        }
    }
    for (mut outcome, changes, known, machines, names) in ended {
        if let Some(tenant) = changes.held.document.tenant() {
            outcome.next = next_steps::in_tenant(&changes.held.document, tenant, subject, &machines, &names);
            let (mut now, later) = to_rotate(&changes.held.document, subject, &known);
            outcome.keys_later = later;
            if subject.principal.is_some_and(|who| !can_act(&changes.held.document, &who)) {
                (outcome.known_versions, outcome.notes) =
                    known_versions::read(env, (&changes.held.document, tenant), changes.doors(), &known, &names);
            }
            // A new machine of a service would get other bytes than its data needs.
            let read = outcome.known_versions.iter().filter(|known| known.is_for_services);
            outcome.service_keys =
                read.filter(|known| now.remove(&known.key).is_some()).map(|known| known.path.clone()).collect();
            let (id, mut work) = (tenant.tenant.to_string(), next_steps::open_work(&changes.held.document, subject));
            if !now.is_empty() {
                let which = Which { newest: Some(now), ..Which::default() };
                match rotate::rotate(env, changes, &which, None) {
                    Ok(rotated) => outcome.keys = Some(rotated),
                    Err(error) => outcome.error = Some(format!("the keys were not rotated: {error}")),
                }
                if let Ok(after) = connect::tenant_document(env, Some(&id), NodeSelection::All) {
                    work = next_steps::open_work(&after.held.document, subject);
                }
            }
            outcome.next.splice(..0, work);
        }
        outcomes.push(outcome);
    }
    outcomes.retain(|outcome| !outcome.is_empty());
    outcomes.sort_by(|one, other| one.place.cmp(&other.place));
    outcomes
}

/// Sends what ends a person's rights in one document. Returns the changes, and a change set on the new state.
fn end_rights(
    env: &Env,
    changes: ChangeSet,
    made: Made,
    names: &Names,
) -> Result<(Vec<ChangedRight>, ChangeSet), AdminError> {
    if made.is_empty() {
        return Ok((Vec::new(), changes));
    }
    let (doors, signer) = (changes.doors().to_vec(), changes.signer.clone());
    let is_mesh = changes.held.document.mesh().is_some();
    let sent = if is_mesh { changes.send_everything(env)? } else { changes.send(env, NodeSelection::All)? };
    let changed = made.into_iter().map(|(id, what)| ChangedRight::of(&sent.held.document, id, what, names)).collect();
    Ok((changed, ChangeSet::on(sent.held, doors, signer)))
}

/// Returns true unless an earlier step made this one unnecessary, for example because a removal took effect at once.
fn is_needed(document: &Document, body: &Body) -> bool {
    match body {
        Body::SuspendAdmin(who) => admins_of(document).contains_key(who),
        Body::RevokeGrant(gone) => may_get_role(document, &gone.principal),
        _ => true,
    }
}

/// Returns the keys to rotate now, with the versions that the person could have known, and the number of those that have to
/// wait until the person has no rights.
fn to_rotate(document: &Document, subject: &Subject, known: &[KnownKey]) -> (BTreeMap<KeyId, VersionId>, usize) {
    let Some(who) = &subject.principal else { return (BTreeMap::new(), 0) };
    let has_rights = admins_of(document).contains_key(who);
    let is_due = |known: &&KnownKey| !can_act(document, who) && known.needs_rotation(has_rights);
    let now: BTreeMap<KeyId, VersionId> = known.iter().filter(is_due).map(|known| (known.key, known.version)).collect();
    let all = known.iter().filter(|known| known.needs_rotation(false)).count();
    let later = all.saturating_sub(now.len());
    (now, later)
}

/// A document, with what a person has and knows there.
struct OpenPlace {
    place: Place,
    ending: Ending,
    machines: Vec<LaunchedMachine>,
    known: Vec<KnownKey>,
    /// Logs that could not be read completely.
    unread: Vec<Gap>,
}

/// Statements that end rights, each with its description.
type Made = Vec<(StatementId, String)>;

/// A document in which the statements that end a person's rights are signed, but not sent.
struct SignedPlace {
    outcome: PlaceOutcome,
    ending: Result<(Made, ChangeSet), AdminError>,
    names: Names,
    machines: Vec<LaunchedMachine>,
    known: Vec<KnownKey>,
}

impl OpenPlace {
    fn find(env: &Env, place: Place, subject: &Subject, signer: &PrincipalId) -> Self {
        let mut found =
            Self { ending: Ending::default(), machines: Vec::new(), known: Vec::new(), unread: Vec::new(), place };
        let Some(who) = subject.principal else { return found };
        let (document, names) = (found.place.document(), &found.place.names);
        found.ending = Ending::plan(document, who, signer, names);
        // A preview signs nothing, so it gets no warnings from a change set.
        lost_redundancy::warn(env, document.state(), &found.ending.decisions());
        if let Some(tenant) = document.tenant() {
            found.machines = launched(document, tenant, &who);
            // A machine that keeps its access gets every new version, too, so its keys would never be done.
            let ended = known_keys::without_access(&found.machines);
            let (received, notes) = known_keys::received(env, tenant, &found.place.doors, &ended, (None, None), names);
            let what = format!("all logs of {}", name_of(document));
            found.unread = notes.into_iter().map(|reason| Gap { what: what.clone(), reason }).collect();
            found.known = known_keys(tenant, &who, &found.machines, &received, |_| true);
        }
        found
    }

    fn sign(self, env: &Env) -> SignedPlace {
        let Self { place, ending, known, machines, .. } = self;
        let outcome = PlaceOutcome { blocked: ending.blocked, ..PlaceOutcome::of(&place) };
        let signed = env.signer().and_then(|signer| {
            let (mut changes, mut made) = (ChangeSet::on(place.held, place.doors, signer), Vec::new());
            for (body, what) in ending.steps {
                if is_needed(&changes.held.document, &body) {
                    made.push((changes.add(env, &body)?, what));
                }
            }
            Ok((made, changes))
        });
        SignedPlace { outcome, ending: signed, names: place.names, machines, known }
    }

    /// Returns what the command would do here.
    fn foreseen(&self) -> PlaceOutcome {
        let Ending { steps, blocked, warnings, .. } = &self.ending;
        let planned = steps.iter().map(|(_, what)| what.clone()).chain(warnings.iter().cloned()).collect();
        let keys_later = self.known.iter().filter(|known| known.needs_rotation(false)).count();
        PlaceOutcome { planned, blocked: blocked.clone(), keys_later, ..PlaceOutcome::of(&self.place) }
    }
}

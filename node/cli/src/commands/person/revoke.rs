//! `keymesh person revoke`: ends all rights of a person in the mesh and in every tenant, and rotates the keys that the person
//! could have known.
//!
//! The documents alone determine what is left to do. So the command can be interrupted and repeated, by the same admin or by
//! others: it endorses what they proposed and continues with the rest. It first ends rights everywhere, because rotating keys
//! takes longer, and a person with rights could learn the new ones.

pub mod ending;
pub mod known_versions;
mod next_steps;
pub mod outcome;

use std::collections::BTreeMap;

use clap::Args;
use ending::{Ending, admins_of, can_act};
use keymesh_admin::error::AdminError;
use keymesh_admin::key::rotate::{self, RotationReport, Which};
use keymesh_admin::report::pending::Gap;
use keymesh_admin::session::change_set::{ChangeSet, name_of};
use keymesh_admin::session::connect::NodeSelection;
use keymesh_admin::session::env::Env;
use keymesh_admin::session::places::{Place, Places};
use keymesh_admin::text::names::Names;
use keymesh_admin::text::view::Detail;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::Body;
use keymesh_wire::ids::{KeyId, PrincipalId, VersionId};
use outcome::{ChangedRight, PlaceOutcome, RevokedPerson};

use super::known_keys::{self, KnownKey, LaunchedMachine, known_keys, launched};
use super::subject::Subject;
use crate::input::confirm::Consent;
use crate::output::Output;

/// The person whose rights end.
#[derive(Debug, Args)]
pub struct Revoke {
    /// The person, by name or id, or a key file
    #[arg(value_name = "NAME|ID|KEYFILE")]
    pub who: String,
    /// Show what would be done, without doing it
    #[arg(long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub consent: Consent,
}

/// Examples for the help.
pub const HELP: &str = "\
Examples:
  keymesh person revoke eve --dry-run          # shows everything that would end
  keymesh person revoke eve --as ann.key       # suspends eve at once, and proposes her removal
  keymesh person revoke eve --as bob.key       # agrees, and rotates the keys that she could have known

Every admin can repeat the command: it continues where the last one stopped, and says what waits for whom. With --tenant, it
covers only the mesh and this tenant. The person need not be online. Machines that the person launched keep their access; the
output shows how to revoke them.";

/// Runs the command.
pub fn run(env: &Env, command: &Revoke) -> Result<Output, AdminError> {
    let signer = env.signer()?;
    let places = Places::read(env)?;
    let subject = Subject::find(&places, &command.who)?;
    if subject.principal == Some(signer.principal()) {
        return Err(AdminError::usage("this is your own key, and you would know the new keys, too")
            .hint("ask another admin to run this command"));
    }
    let (mut unread, hidden) = (places.gaps(), places.hidden);
    let mut open = Vec::new();
    for place in places.read {
        let found = OpenPlace::find(env, place, &subject, &signer.principal());
        unread.extend(found.unread.iter().cloned());
        open.push(found);
    }
    let was_operator = open.iter().any(|open| open.place.document().mesh().is_some() && !open.ending.is_empty());
    let mut report = RevokedPerson {
        dry_run: command.dry_run,
        complete: false,
        places: open.iter().map(OpenPlace::foreseen).filter(|outcome| !outcome.is_empty()).collect(),
        next: Vec::new(),
        unread,
        hidden,
        subject,
    };
    if !command.dry_run {
        if !report.places.is_empty() {
            command.consent.ask(env, || report.plan())?;
        }
        report.places = end(env, open, &report.subject);
    }
    let has_rotated = report.places.iter().filter_map(|place| place.keys.as_ref()).any(RotationReport::has_rotated);
    report.next = next_steps::everywhere(&report.subject.name(), was_operator, has_rotated);
    report.complete =
        !command.dry_run && report.unread.is_empty() && report.places.iter().all(PlaceOutcome::is_complete);
    Ok(Output::of(&report, Detail::Summary))
}

/// Ends the rights of a person, and then rotates keys. Rights end in all documents before the first rotation.
fn end(env: &Env, open: Vec<OpenPlace>, subject: &Subject) -> Vec<PlaceOutcome> {
    let mut outcomes = Vec::new();
    let mut ended = Vec::new();
    for OpenPlace { place, ending, known, machines, .. } in open {
        let mut outcome = PlaceOutcome { blocked: ending.blocked.clone(), ..PlaceOutcome::of(&place) };
        let changes = env.signer().map(|signer| ChangeSet::on(place.held, place.doors, signer));
        match changes.and_then(|changes| end_rights(env, changes, &ending, &place.names)) {
            Ok((changed, changes)) => {
                outcome.changes = changed;
                ended.push((outcome, changes, known, machines, place.names));
            }
            Err(error) => outcomes.push(PlaceOutcome { error: Some(error.to_string()), ..outcome }),
        }
    }
    for (mut outcome, changes, known, machines, names) in ended {
        if let Some(tenant) = changes.held.document.tenant() {
            outcome.next = next_steps::in_tenant(&changes.held.document, tenant, subject, &machines, &names);
            let (now, later) = to_rotate(&changes.held.document, subject, &known);
            outcome.keys_later = later;
            if subject.principal.is_some_and(|who| !can_act(&changes.held.document, &who)) {
                (outcome.known_versions, outcome.notes) =
                    known_versions::read(env, tenant, changes.doors(), &known, &names);
            }
            if !now.is_empty() {
                let which = Which { newest: Some(now), ..Which::default() };
                match rotate::rotate(env, changes, &which, None) {
                    Ok(rotated) => outcome.keys = Some(rotated),
                    Err(error) => outcome.error = Some(format!("the keys were not rotated: {error}")),
                }
            }
        }
        outcomes.push(outcome);
    }
    outcomes.retain(|outcome| !outcome.is_empty());
    outcomes.sort_by(|one, other| one.place.cmp(&other.place));
    outcomes
}

/// Signs and sends what ends a person's rights in one document. Returns the changes, and a change set on the new state.
fn end_rights(
    env: &Env,
    mut changes: ChangeSet,
    ending: &Ending,
    names: &Names,
) -> Result<(Vec<ChangedRight>, ChangeSet), AdminError> {
    let mut made = Vec::new();
    for (body, what) in &ending.steps {
        if is_needed(&changes.held.document, body) {
            made.push((changes.add(env, body)?, what.clone()));
        }
    }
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
    let has_role = |tenant: &TenantState, who: &PrincipalId| tenant.grants.iter().any(|grant| grant.principal == *who);
    match body {
        Body::SuspendAdmin(who) => admins_of(document).contains_key(who),
        Body::RevokeGrant(gone) => document.tenant().is_some_and(|tenant| has_role(tenant, &gone.principal)),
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

impl OpenPlace {
    fn find(env: &Env, place: Place, subject: &Subject, signer: &PrincipalId) -> Self {
        let mut found =
            Self { ending: Ending::default(), machines: Vec::new(), known: Vec::new(), unread: Vec::new(), place };
        let Some(who) = subject.principal else { return found };
        let (document, names) = (found.place.document(), &found.place.names);
        found.ending = Ending::plan(document, who, signer, names);
        if let Some(tenant) = document.tenant() {
            found.machines = launched(document, tenant, &who);
            let (received, notes) =
                known_keys::received(env, tenant, &found.place.doors, &found.machines, (None, None), names);
            let what = format!("all logs of {}", name_of(document));
            found.unread = notes.into_iter().map(|reason| Gap { what: what.clone(), reason }).collect();
            found.known = known_keys(tenant, &who, &found.machines, &received, |_| true);
        }
        found
    }

    /// Returns what the command would do here.
    fn foreseen(&self) -> PlaceOutcome {
        let Ending { steps, blocked, warnings } = &self.ending;
        let planned = steps.iter().map(|(_, what)| what.clone()).chain(warnings.iter().cloned()).collect();
        let keys_later = self.known.iter().filter(|known| known.needs_rotation(false)).count();
        PlaceOutcome { planned, blocked: blocked.clone(), keys_later, ..PlaceOutcome::of(&self.place) }
    }
}

//! Signs denials again that a restored mesh lacks, because they are newer than its backup.
//!
//! [`crate::session::denial_journal::replay`] decides what is missing.

use std::collections::BTreeSet;

use keymesh_advisor::partial_state::PartialState;
use keymesh_advisor::proposal::summary::describe_body;
use keymesh_mesh::state::authority::Rule;
use keymesh_mesh::state::halts::ALONE;
use keymesh_mesh::state::{Document, Restored};
use keymesh_wire::body::{Body, DenialWaiver, KeyState, Verdict};
use keymesh_wire::ids::{BlobHash, KeyId, KeyringId, PrincipalId, StatementId};
use keymesh_wire::printable::shell_word;

use crate::backup::activate::WaitingTenants;
use crate::error::{AdminError, ErrorKind};
use crate::plan::{Draft, Plan, PlannedChange};
use crate::report::proposal::summary::describe;
use crate::report::resubmitted::{LaterAdmin, ResubmitReport, ResubmittedDenials, SuspendedKey};
use crate::session::change_set::{BaseState, ChangeSet, name_of};
use crate::session::connect::NodeSelection;
use crate::session::denial_journal::replay::proposals::PendingTwins;
use crate::session::denial_journal::replay::{self, Step};
use crate::session::denial_journal::{self, Decision, Journal, rules};
use crate::session::env::Env;
use crate::session::places::{Place, Places};
use crate::session::snapshot::Source;
use crate::session::{abandoned_restores, partial_tenant};
use crate::text::names::{Names, key_path};
use crate::text::words::subject_words;
use crate::warning::WarningKind;

/// Number of denials that an error lists.
const SHOWN_DENIALS: usize = 10;

/// Signs what the documents lack of the journal, and waivers for the admins in `waive`.
pub fn resubmit(env: &Env, waive: &[String]) -> Result<Plan<ResubmitReport>, AdminError> {
    resubmit_except(env, waive, &WaitingTenants::new())
}

/// Reads the documents that the user has selected, except the `waiting` tenants.
pub(super) fn places_except(env: &Env, waiting: &WaitingTenants) -> Result<Places, AdminError> {
    Places::read_unless(env, |tenant| waiting.contains_key(tenant))
}

/// Like [`resubmit`], without the `waiting` tenants.
pub(super) fn resubmit_except(
    env: &Env,
    waive: &[String],
    waiting: &WaitingTenants,
) -> Result<Plan<ResubmitReport>, AdminError> {
    let signer = env.signer()?;
    let context = env.context_path()?;
    let journal = Journal::read(context, &signer.principal())
        .map_err(|source| AdminError::file(denial_journal::path(context), "read", source))?;
    let recorded = journal.denials().count();
    let places = match places_except(env, waiting) {
        Err(error) if error.is_denied() && recorded > 0 => {
            return in_part(env, &journal).map_err(|error| without_rights(error, &newest_denials(&journal)));
        }
        places => places?,
    };
    let unread = places.gaps();
    let is_unread = |denial: &&Decision| {
        let id = denial.proposal.document();
        !waiting.contains_key(&id.into()) && places.read.iter().all(|place| place.document().id() != id)
    };
    let unchecked = journal.denials().filter(is_unread).filter(|_| env.tenant_flag().is_none());
    let unchecked: Vec<String> = unchecked.map(|denial| words(&denial.body)).collect();
    let own_rules = rules::read(context).map_err(|source| AdminError::file(rules::path(context), "read", source))?;
    let (mut signed, mut unknown) = (Vec::new(), waive.iter().collect::<Vec<_>>());
    for Place { held, doors, names } in places.read {
        let mut changes = ChangeSet::on(held, doors, signer.clone()).repeating_journal();
        let mut denials = sign_again(env, &mut changes, &journal, &names)?;
        let document = &changes.held.document;
        let lost = rules::lost(&own_rules, document, env.now()).into_iter();
        denials.lost_rules = lost.map(|rule| describe_body(rule, document.tenant(), Some(document), &names)).collect();
        if journal.awaits_second_halt(document, env.now()) {
            env.warn(WarningKind::WiderAccess, format_args!(
                "you and another admin had halted releases in {}, and that halt does not last again yet; let that admin repeat this \
                 command within 55 minutes, and then repeat it yourself. If the halt is no longer needed: keymesh halt lift {}",
                name_of(document),
                document.tenant().map_or_else(|| "--mesh".to_owned(), |tenant| format!("--tenant {}", shell_word(&tenant.name)))
            ));
        } else if let Some(block) = awaits_confirmation(&changes.held.document, &signer.principal()) {
            changes.add(env, &Body::Resubmitted(block))?;
            denials.confirmed = true;
        }
        let waivers = waivers(&changes.held.document, &signer.principal(), waive)?;
        unknown.retain(|name| waivers.iter().all(|(_, known)| known != *name));
        denials.later_admins = later_admins(&changes.held.document, &journal);
        denials.later_admins.retain(|admin| !waive.contains(&admin.name));
        denials.removed_admins = removed_admins(&changes.held.document, &signer.principal());
        denials.removed_admins.retain(|name| !waive.contains(name));
        for (waiver, name) in waivers {
            changes.add(env, &Body::WaiveDenials(waiver))?;
            denials.waived.push(name);
        }
        if !denials.is_empty() {
            signed.push((changes, denials));
        }
    }
    // The name may be meant for a tenant that waits.
    if let Some(name) = unknown.first().filter(|_| waiting.is_empty()) {
        return Err(AdminError::usage(format!("nothing waits for the denials of {name}, so nothing was signed"))
            .hint("other admins may have waived them already; `keymesh status` names the admins who are missing"));
    }
    let report = ResubmitReport { recorded, unread, unchecked, documents: Vec::new() };
    Ok(plan(env, signed, report, |error| error))
}

/// Returns the plan that sends the statements of each document, and adds it to the report. `explain` completes its errors.
fn plan<G: BaseState + 'static>(
    env: &Env,
    signed: Vec<(ChangeSet<G>, ResubmittedDenials)>,
    mut report: ResubmitReport,
    explain: impl Fn(AdminError) -> AdminError + 'static,
) -> Plan<ResubmitReport> {
    let impact = signed.iter().flat_map(|(_, denials)| denials.lines()).collect();
    let planned: Vec<_> = signed.iter().flat_map(|(changes, _)| PlannedChange::all(env, changes)).collect();
    Draft::with(signed).changes(planned).warn(impact).then(move |env, signed| {
        for (changes, mut denials) in signed {
            if denials.has_statements() {
                denials.sent = changes.send(env, NodeSelection::All).map_err(&explain)?.report();
            }
            report.documents.push(denials);
        }
        Ok(report)
    })
}

/// Does the same for a person whose roles show only a part of the tenant, such as a delegator. No release waits for these.
fn in_part(env: &Env, journal: &Journal) -> Result<Plan<ResubmitReport>, AdminError> {
    partial_tenant::with(env, NodeSelection::All, |part| {
        let mut changes = ChangeSet::on_part(env, part)?;
        let mut denials = ResubmittedDenials::of(format!("tenant {}", changes.held.tenant().name()));
        let mut bodies: Vec<&Body> = Vec::new();
        for Decision { signature, body, .. } in journal.in_document(changes.document()) {
            let has_ended =
                matches!(body, Body::Approve(denied) if denied.verdict == Verdict::Deny && denied.until <= env.now());
            // A denial of an object that was not loaded is repeated, which is harmless.
            let is_there = changes.held.tenant().assume_loaded().follows_from(signature.id(), body) == Some(true);
            if !denial_journal::is_denial(body) || has_ended || is_there || bodies.contains(&body) {
                continue;
            }
            bodies.push(body);
            match changes.add(env, body) {
                Ok(_) => denials.again.push(body.kind().to_owned()),
                Err(AdminError { kind: ErrorKind::NotEntitled, .. })
                    if is_of_newer_keyring(changes.held.tenant(), body) =>
                {
                    denials.without_effect += 1;
                }
                Err(AdminError { kind: ErrorKind::NotEntitled, .. }) => denials.not_signed.push(words(body)),
                Err(error) => return Err(error),
            }
        }
        let (recorded, newest) = (journal.denials().count(), newest_denials(journal));
        let signed = if denials.is_empty() { Vec::new() } else { vec![(changes, denials)] };
        let report = ResubmitReport { recorded, unread: Vec::new(), unchecked: Vec::new(), documents: Vec::new() };
        Ok(plan(env, signed, report, move |error| without_rights(error, &newest)))
    })
}

/// Adds to a refusal which denials the restored tenant may lack, because it does not know their author.
fn without_rights(error: AdminError, newest: &[String]) -> AdminError {
    if !error.is_denied() {
        return error;
    }
    error
        .hint(format!("the tenant may lack denials of this key; the newest are: {}", newest.join("; ")))
        .hint("if this key got its rights after the backup, let the admins give them again, and repeat this command")
}

fn newest_denials(journal: &Journal) -> Vec<String> {
    let mut all: Vec<String> = journal.denials().map(|denial| words(&denial.body)).collect();
    all.split_off(all.len().saturating_sub(SHOWN_DENIALS))
}

/// Describes a denial without its document.
fn words(body: &Body) -> String {
    match body {
        Body::Revoke(revocation) => format!("revoke {}", subject_words(&revocation.subject)),
        Body::SetKeyState(change) => format!("{} of {}", body.kind(), change.key),
        Body::SetOwner(change) => format!("{} of {}", body.kind(), change.key),
        Body::SetFleet(new) => format!("{} {}", body.kind(), new.name),
        Body::RevokeClient(gone) => format!("revoke client {}", gone.name),
        other => other.kind().to_owned(),
    }
}

/// Returns true if a denial is about a keyring that the tenant does not have.
fn is_of_newer_keyring(tenant: &PartialState, body: &Body) -> bool {
    let keyring: Option<KeyringId> = match body {
        Body::SetKeyState(change) => Some(change.keyring),
        Body::SetExpiry(expiry) => Some(expiry.keyring),
        Body::RevokeClient(gone) => Some(gone.keyring),
        Body::Approve(decision) => Some(decision.keyring),
        _ => None,
    };
    keyring.is_some_and(|keyring| !tenant.keyrings().contains_key(&keyring))
}

/// Returns the last restore of a document.
pub(super) fn restored(document: &Document) -> Option<&Restored> {
    let of_mesh = document.mesh().and_then(|mesh| mesh.restored.as_ref());
    of_mesh.or_else(|| document.tenant()?.restored.as_ref())
}

/// Returns the last restore of a document if this is one of its active admins.
fn restored_for<'d>(document: &'d Document, who: &PrincipalId) -> Option<&'d Restored> {
    restored(document).filter(|_| document.authority().active_admins().contains(who))
}

/// Returns the last block of the backup from which a document was restored, if this admin has not confirmed yet that all
/// denials were signed again.
fn awaits_confirmation(document: &Document, who: &PrincipalId) -> Option<StatementId> {
    let restored = restored_for(document, who)?;
    (!restored.resubmitted.contains(who)).then_some(restored.block)
}

/// Returns a waiver for each of these admins for whom a restored document waits, with the name that the user typed.
fn waivers(
    document: &Document,
    who: &PrincipalId,
    names: &[String],
) -> Result<Vec<(DenialWaiver, String)>, AdminError> {
    let waits_for_all = document.blocks().has(Rule::RESTORES_MAY_LACK_DENIALS);
    let Some(restored) = restored_for(document, who).filter(|_| waits_for_all) else { return Ok(Vec::new()) };
    let mut waivers = Vec::new();
    for name in names {
        let is_meant = |(id, known): &(&PrincipalId, &String)| *known == name || id.to_string() == *name;
        let found: Vec<_> = restored.unconfirmed().filter(is_meant).map(|(admin, _)| *admin).collect();
        match found.as_slice() {
            [] => {}
            [admin] => waivers.push((DenialWaiver { block: restored.block, admin: *admin }, name.clone())),
            several => {
                let ids = several.iter().map(ToString::to_string).collect();
                return Err(AdminError::ambiguous("admin", name, ids));
            }
        }
    }
    Ok(waivers)
}

/// Signs what the document lacks of the journal.
fn sign_again(
    env: &Env,
    changes: &mut ChangeSet,
    journal: &Journal,
    names: &Names,
) -> Result<ResubmittedDenials, AdminError> {
    let mut denials = ResubmittedDenials::of(name_of(&changes.held.document));
    for step in journal.awaited_endorsements(&changes.held.document) {
        if let Some(lift) = sign(env, changes, &step)? {
            denials.lifted.push(describe(&changes.held.document, &lift, names));
        }
    }
    let decisions: Vec<&Decision> = journal.in_document(changes.document()).collect();
    let is_of_role = |decision: &Decision| matches!(decision.body, Body::RevokeGrant(_));
    for alike in decisions.chunk_by(|one, next| is_of_role(one) && is_of_role(next)) {
        if let Some(signed) = (alike.len() > 1).then(|| revoke_roles(env, changes, journal, alike)).flatten() {
            denials.again.extend(signed.iter().map(|denial| describe(&changes.held.document, denial, names)));
        } else {
            alike.iter().try_for_each(|decision| repeat(env, changes, (journal, decision), names, &mut denials))?;
        }
    }
    let PendingTwins { waiting, obsolete } = journal.pending_twins(&changes.held.document);
    denials.waiting = waiting.len();
    let abandoned = abandoned_restores::proposals_of(&changes.held.document, &changes.signer.principal());
    for proposal in obsolete.into_iter().chain(abandoned) {
        if sign(env, changes, &Step::Sign(Body::Withdraw(proposal)))?.is_some() {
            denials.withdrawn.push(describe(&changes.held.document, &proposal, names));
        }
    }
    let dropped = journal.in_document(changes.document()).filter(|one| journal.is_dropped(&changes.held.document, one));
    denials.not_repeated = dropped
        .filter_map(|decision| match &decision.body {
            Body::SetOwner(change) => Some(format!("the owner of {}", change.key)),
            Body::SetFleet(new) => Some(format!("the definition of fleet {}", new.name)),
            _ => None,
        })
        .collect();
    denials.not_repeated.sort();
    denials.not_repeated.dedup();
    if denials.has_statements() || awaits_confirmation(&changes.held.document, &changes.signer.principal()).is_some() {
        denials.not_destroyed = not_destroyed(env, changes, journal)?;
    }
    Ok(denials)
}

/// Signs revocations of roles with one fold, because a file can make thousands. Returns `None`, and signs nothing, if one would be void.
fn revoke_roles(
    env: &Env,
    changes: &mut ChangeSet,
    journal: &Journal,
    decisions: &[&Decision],
) -> Option<Vec<StatementId>> {
    let is_missing = |decision: &&&Decision| !journal.steps(&changes.held.document, decision, env.now()).is_empty();
    let mut seen = BTreeSet::new();
    let missing = decisions.iter().filter(is_missing).filter(|decision| seen.insert(decision.body.targets()));
    let bodies: Vec<Body> = missing.map(|decision| decision.body.clone()).collect();
    changes.add_all(env, &bodies).ok()
}

/// Signs what the document lacks of one decision, and adds that to the report.
fn repeat(
    env: &Env,
    changes: &mut ChangeSet,
    (journal, decision): (&Journal, &Decision),
    names: &Names,
    denials: &mut ResubmittedDenials,
) -> Result<(), AdminError> {
    let steps = journal.steps(&changes.held.document, decision, env.now());
    for step in &steps {
        let (signed, document) = (sign(env, changes, step)?, &changes.held.document);
        match (signed, &decision.body) {
            (Some(lift), body) if replay::is_lift(body) => denials.lifted.push(describe(document, &lift, names)),
            (Some(proposal), Body::AddAdmin(_)) => denials.proposed.push(describe(document, &proposal, names)),
            (Some(denial), body) => {
                denials.again.push(describe(document, &denial, names));
                denials.changes += usize::from(matches!(body, Body::SetOwner(_) | Body::SetFleet(_)));
            }
            (None, body) if !denial_journal::is_denial(body) => {}
            (None, body) => {
                let is_admin = document.authority().active_admins().contains(&changes.signer.principal());
                match is_admin || document.tenant().is_some_and(|tenant| is_of_newer_keyring(tenant, body)) {
                    true => denials.without_effect += 1,
                    false => denials.not_signed.push(words(body)),
                }
            }
        }
    }
    if matches!(&steps[..], [Step::SignAt(time, Body::Halt(_))] if time.plus(ALONE) <= env.now())
        && changes.held.document.authority().all_admins().len() > 1
    {
        env.warn(
            WarningKind::LimitedEffect,
            "your halt returns only as a record, because it is older than an hour. It stops nothing unless \
             another admin had signed it, too",
        );
    }
    Ok(())
}

/// Signs one step, and returns the statement that it is about. Returns `None` if it would have no effect, such as the
/// suspension of a key in a keyring that is newer than the backup.
fn sign(env: &Env, changes: &mut ChangeSet, step: &Step) -> Result<Option<StatementId>, AdminError> {
    let before = changes.held.document.clone();
    let signed = match step {
        Step::Sign(body) => changes.add(env, body),
        Step::SignAt(time, body) => changes.add_at(*time, body),
        Step::Endorse(twin) => changes.add_at(env.now(), &Body::Endorse(*twin)).map(|_| *twin),
    };
    match signed {
        Err(AdminError { kind: ErrorKind::NotEntitled, .. }) => {
            changes.held.document = before;
            Ok(None)
        }
        signed => signed.map(Some),
    }
}

/// Returns the admins who joined after the backup and are no admins now, except those that the others waived.
fn later_admins(document: &Document, journal: &Journal) -> Vec<LaterAdmin> {
    let restored = restored(document);
    let lacking = journal.in_document(document.id()).filter(|decision| journal.lacks_admin(document, decision));
    let admin = |decision: &Decision| match &decision.body {
        Body::AddAdmin(person) if restored.is_none_or(|restored| !restored.waived.contains(&person.principal)) => {
            let is_awaited = restored.is_some_and(|restored| restored.admins.contains_key(&person.principal));
            Some(LaterAdmin { name: person.name.clone(), principal: person.principal, is_awaited })
        }
        _ => None,
    };
    lacking.filter_map(admin).collect()
}

/// Returns the names of the backup's admins for whom releases wait, although they have no right to confirm any more.
fn removed_admins(document: &Document, who: &PrincipalId) -> Vec<String> {
    let Some(restored) = restored_for(document, who).filter(|restored| restored.waits_for_all) else {
        return Vec::new();
    };
    let (active, of_backup) = (document.authority().active_admins(), document.blocks().restores().admins());
    let removed = restored.unconfirmed().filter(|(admin, _)| of_backup.contains(admin) && !active.contains(admin));
    removed.map(|(_, name)| name.clone()).collect()
}

/// Returns the keys that the person wanted to destroy and did not try to save, and that are only suspended.
fn not_destroyed(env: &Env, changes: &ChangeSet, journal: &Journal) -> Result<Vec<SuspendedKey>, AdminError> {
    let document = &changes.held.document;
    let Some(tenant) = document.tenant() else { return Ok(Vec::new()) };
    let is_cancelled = |destruction: StatementId| {
        journal
            .decisions
            .iter()
            .any(|later| matches!(&later.body, Body::Lift(targets) if targets.contains(&destruction)))
    };
    let keys = journal.in_document(document.id()).filter_map(|decision| match &decision.body {
        Body::SetKeyState(change) if change.state == KeyState::Destroyed && !is_cancelled(decision.proposal.id()) => {
            Some(change.key)
        }
        _ => None,
    });
    let source = Source::all_nodes(env)?;
    let is_stored = |hash: BlobHash| {
        let mut readers = changes.doors().iter().filter_map(|door| source.open(document.id(), door).ok());
        readers.any(|mut reader| reader.ciphertext(hash).is_ok_and(|bytes| BlobHash::of(&bytes) == hash))
    };
    let suspended = |id: KeyId| {
        let key = tenant.keys.get(&id).filter(|key| key.state == KeyState::Suspended)?;
        let is_stored = key.versions.iter().all(|version| is_stored(version.wrapped.ciphertext));
        Some(SuspendedKey { key: key_path(tenant, &id), is_stored })
    };
    Ok(keys.filter_map(suspended).collect())
}

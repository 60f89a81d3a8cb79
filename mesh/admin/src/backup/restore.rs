//! Leads through the restore of a mesh on new nodes: [`super::activate`], [`super::resubmit`], and the recovery of each root.
//!
//! The procedure stores only the requests for the holders. It finds its next step in the documents, and the holders' answers
//! next to their request. A tenant that lacks signatures delays no other one.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use keymesh_advisor::situation::is_given_up;
use keymesh_advisor::situation::{Action, Goal, Situation};
use keymesh_mesh::state::{Document, Restored, TenantState};
use keymesh_wire::body::Body;
use keymesh_wire::ids::{PrincipalId, RootId, StatementId, TenantId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::Millis;

use super::activate::{WaitingTenants, activate_with};
use super::cutoff;
use super::destinations;
use super::merge::{Gathered, Merge};
use super::resubmit::{places_except, restored, resubmit_except};
use crate::error::AdminError;
use crate::node::invite::read_invite;
use crate::node::invite::wait_for_start;
use crate::plan::Procedure;
use crate::report::merged::Cutoff;
use crate::report::restored::{RestoreReport, RootProgress, RootStage};
use crate::root::recover::{self, Recovery};
use crate::root::suggestion;
use crate::session::change_set::name_of;
use crate::session::committee::CommitteeText;
use crate::session::connect::{self, NodeSelection, Reader};
use crate::session::env::Env;
use crate::session::freshness;
use crate::session::holder_set_lookup::NamedSet;
use crate::session::names::principal_names;
use crate::session::places::{Place, Places};
use crate::session::tenant_lookup;
use crate::text::Render as _;
use crate::text::format::path_text;
use crate::text::time::moment;
use crate::text::view::{Detail, View};
use crate::text::words::holder_names;
use crate::warning::WarningKind;

/// A restore on nodes that are running.
pub struct Restoring {
    pub invites: Vec<PathBuf>,
    /// The admins whose newer denials the user waives.
    pub waive: Vec<String>,
    /// The continuous backups from which the cutoffs follow.
    pub sources: Option<Merge>,
    /// True if the user waives everyone who has not signed the restore. This needs the cutoffs.
    pub waives_absent: bool,
    /// The new custodians of each committee [default: the planner's choice].
    pub to: Vec<CommitteeText>,
    /// The longest time to wait for the new custodians.
    pub wait: Millis,
}

/// The roots that the command has yet to work on.
struct LostRoots {
    roots: Vec<(TenantId, RootId)>,
    /// The user's `--tenant`.
    tenant_flag: Option<String>,
    waiting: WaitingTenants,
}

/// Takes all steps that the user's key may take.
pub fn restore(env: &mut Env, mut restoring: Restoring) -> Result<Procedure<RestoreReport>, AdminError> {
    let cutoffs = restoring.sources.take().map(|merge| cutoffs(env, merge, &restoring.invites)).transpose()?;
    let activation = activate_with(env, &restoring.invites, |report, waiting| (report, waiting))?;
    activation.and_then(env, move |env, (activation, waiting)| {
        let mut report = RestoreReport::new(activation);
        report.cutoffs = cutoffs.unwrap_or_default();
        let has_moved_any = report.activation.documents.iter().any(|document| document.sent.is_effective());
        let Some(waiting) = waiting.filter(|_| has_moved_any) else { return Ok(Procedure::Done(report)) };
        env.forget_mesh_document();
        let mut waived = still_awaited(env, &restoring.waive, &waiting)?;
        if restoring.waives_absent {
            waived.extend(absent(env, &report.cutoffs, &waiting)?);
        }
        Procedure::from(resubmit_except(env, &waived, &waiting)?).and_then(env, move |env, resubmitted| {
            report.resubmitted = Some(resubmitted);
            env.forget_mesh_document();
            let lost = lost_roots(env, &restoring.to, waiting)?;
            recover_each(env, restoring, lost, report)
        })
    })
}

/// Returns the cutoffs of the documents that the user may read, if the new nodes have what these promise.
fn cutoffs(env: &Env, mut merge: Merge, invites: &[PathBuf]) -> Result<Vec<Cutoff>, AdminError> {
    let nodes = invites.iter().map(|invite| read_invite(invite, env.mesh()?)).collect::<Result<Vec<_>, _>>()?;
    // Surviving nodes learn of the restore, and back it up.
    merge.choices.before_restore_on = nodes.iter().map(|node| node.card.node).collect();
    let mut gathered = Gathered::read(env, &merge);
    let history = gathered.fold(env, &merge.choices)?;
    // The context may have the new nodes by now.
    let unread = gathered.union.destinations.unread(&history, false, &merge.choices.lost);
    destinations::ensure_read(Some(&unread), true, &[])?;
    gathered.failures.iter().for_each(|doubt| env.warn(WarningKind::LossOfKeys, doubt));
    let doors: Vec<_> = nodes.into_iter().flat_map(|node| node.doors).collect();
    wait_for_start(env, &doors);
    let mut cutoffs = Vec::new();
    for folded in &history.documents {
        let (merged, cutoff) = (&folded.document, cutoff::of(folded));
        let restored = match merged.tenant() {
            Some(_) => Reader::signed_in(env)?.all(&doors, merged.id(), &cutoff.name),
            None => connect::read_mesh(env, &doors),
        };
        let restored = match restored {
            Err(error) if error.is_denied() => continue,
            read => read?.document,
        };
        let lacks_block = merged.blocks().last().is_some_and(|block| !restored.graph().contains(&block.proposal));
        if lacks_block || freshness::of_copy(&restored, merged).1.is_some() {
            let name = &cutoff.name;
            return Err(AdminError::usage(format!(
                "the sources have keys or changes of {name} that the new nodes lack; nothing was changed"
            ))
            .hint("merge all sources, and set up the new nodes again from that file")
            .hint("to lose these keys and changes, repeat this without --from"));
        }
        cutoffs.push(cutoff);
    }
    Ok(cutoffs)
}

/// Returns the ids of the awaited admins who have not signed the restore, in the user's documents. Warns of what that loses.
fn absent(env: &Env, cutoffs: &[Cutoff], waiting: &WaitingTenants) -> Result<BTreeSet<String>, AdminError> {
    let (places, me, mut absent) = (places_except(env, waiting)?, env.signer()?.principal(), BTreeSet::new());
    for document in places.read.iter().filter(|place| place.admins().contains_key(&me)).map(Place::document) {
        let (present, name) = (signers_of_restore(document), name_of(document));
        let awaited = restored(document).into_iter().flat_map(Restored::unconfirmed);
        for (id, person) in awaited.filter(|(id, _)| **id != me && !present.contains(*id)) {
            let cutoff = cutoffs.iter().find(|cutoff| cutoff.document == document.id()).and_then(|cutoff| cutoff.time);
            let cutoff = cutoff.map(moment).ok_or_else(|| {
                AdminError::usage(format!("the sources give {name} no cutoff, so any revocation may be missing")).hint(
                    "add the other destinations with --from, wait for the absent admins, or name them with --waive",
                )
            })?;
            env.warn(
                WarningKind::WiderAccess,
                format_args!("without {person}, {name} lacks this person's revocations after {cutoff}"),
            );
            absent.insert(id.to_string());
        }
    }
    Ok(absent)
}

fn signers_of_restore(document: &Document) -> BTreeSet<PrincipalId> {
    let (graph, last) = (document.graph(), document.blocks().restores().last());
    let is_last = |body: Option<&Body>| matches!(body, Some(Body::Restore(restore)) if Some(restore) == last);
    let signs = |statement: &&CheckedStatement| match statement.body() {
        Some(Body::Endorse(target)) => is_last(graph.get(target).and_then(CheckedStatement::body)),
        body => is_last(body),
    };
    graph.entries().iter().map(|entry| &entry.statement).filter(signs).map(CheckedStatement::author).collect()
}

/// Omits the admins that the documents no longer wait for, so that the same command can be repeated.
fn still_awaited(env: &Env, waive: &[String], waiting: &WaitingTenants) -> Result<Vec<String>, AdminError> {
    if waive.is_empty() {
        return Ok(Vec::new());
    }
    let places = places_except(env, waiting)?;
    let all: Vec<&Restored> = places.read.iter().filter_map(|place| restored(place.document())).collect();
    let is_settled = |text: &&String| {
        let is_meant = |(id, name): (&PrincipalId, &String)| name == *text || id.to_string() == **text;
        all.iter().any(|one| one.admins.iter().any(is_meant)) && !all.iter().any(|one| one.unconfirmed().any(is_meant))
    };
    Ok(waive.iter().filter(|text| !is_settled(text)).cloned().collect())
}

/// Returns the roots without custodians in the tenants of which the user is an admin. `--to` concerns only the selected tenant, so
/// this leaves out the other tenants if it is given, and those of their roots that need it.
fn lost_roots(env: &Env, to: &[CommitteeText], waiting: WaitingTenants) -> Result<LostRoots, AdminError> {
    let (places, me, mut roots) = (places_except(env, &waiting)?, env.signer()?.principal(), Vec::new());
    // An operator may have no tenant.
    let selected = tenant_lookup::tenant_id(env, None).ok().filter(|tenant| !waiting.contains_key(tenant));
    let tenants = places.read.iter().filter_map(|place| Some((place.document(), place.document().tenant()?)));
    for (document, tenant) in tenants.filter(|(_, tenant)| tenant.is_admin(&me)) {
        let is_meant = |root: &RootId| {
            selected == Some(tenant.tenant) || (to.is_empty() && custodians(env, (document, tenant), root, to).is_ok())
        };
        roots.extend(tenant.lost_roots().map(|root| root.id).filter(is_meant).map(|root| (tenant.tenant, root)));
    }
    // A failure to read it must not look like a tenant without lost roots.
    if selected.is_some_and(|tenant| places.read.iter().all(|place| place.document().id() != tenant.into()))
        && let Err(error) = connect::tenant_document(env, None, NodeSelection::All)
        && !error.is_denied()
    {
        return Err(error);
    }
    Ok(LostRoots { roots, tenant_flag: env.tenant_flag().map(str::to_owned), waiting })
}

fn recover_each(
    env: &mut Env,
    restoring: Restoring,
    mut lost: LostRoots,
    mut report: RestoreReport,
) -> Result<Procedure<RestoreReport>, AdminError> {
    let Some((tenant, root)) = lost.roots.pop() else {
        env.set_tenant_flag(lost.tenant_flag);
        return finish(env, report, &lost.waiting).map(Procedure::Done);
    };
    env.set_tenant_flag(Some(tenant.to_string()));
    let held = connect::tenant_document(env, None, NodeSelection::All)?.held;
    let tenant = held.tenant();
    let Some((set, named)) = holders_of(env, (&held.document, tenant), &root) else {
        return recover_each(env, restoring, lost, report);
    };
    let (holders, threshold, request) = (holder_names(&named.holders), named.holders.threshold, request_path(set));
    let to = custodians(env, (&held.document, tenant), &root, &restoring.to)?;
    let recovery =
        Recovery { to, committee: None, set: Some(set.to_string()), request: request.clone(), wait: restoring.wait };
    recover::request(env, recovery)?.and_then(env, move |env, requested| {
        let answers = if requested.sent.is_effective() { answers(&request)? } else { Vec::new() };
        let used: Vec<PathBuf> = answers.iter().cloned().chain([request.clone()]).collect();
        let stage = match requested.sent.is_effective() {
            true => RootStage::Holders { request: path_text(&request), holders, threshold },
            false => RootStage::Admins,
        };
        report.requests.push((root, stage));
        if answers.is_empty() {
            return recover_each(env, restoring, lost, report);
        }
        Procedure::from(recover::submit(env, &request, &answers, restoring.wait)?).and_then(
            env,
            move |env, submitted| {
                let held = connect::tenant_document(env, None, NodeSelection::All)?.held;
                // A later restore would take them for its own.
                if held.tenant().lost_roots().all(|other| other.id != root) {
                    used.iter().for_each(|file| _ = fs::remove_file(file));
                }
                report.answers.push(submitted.text(&View { width: None, detail: Detail::Summary }));
                recover_each(env, restoring, lost, report)
            },
        )
    })
}

/// Returns the holders who recover a root, if that is the next step for one of its committees and their shares are valid.
fn holders_of<'t>(env: &Env, (document, tenant): (&Document, &'t TenantState), root: &RootId) -> Option<NamedSet<'t>> {
    let situation = Situation::of_document(tenant, &principal_names(env, tenant), |_| false);
    let mut steps =
        (0..tenant.roots[root].committees.len()).filter_map(|place| situation.next(Goal::complete(*root, place)));
    steps.find(|step| matches!(step.action, Action::Recover(_)))?;
    recover::newest_dealt_set(document, tenant, root)
}

/// Returns the committees that the user named, or else the one that all admins get by default.
fn custodians(
    env: &Env,
    (document, tenant): (&Document, &TenantState),
    root: &RootId,
    named: &[CommitteeText],
) -> Result<Vec<CommitteeText>, AdminError> {
    let hint = "all admins can name the new custodians of each committee, as in --to \"2 of r1 r2 r3\"";
    match tenant.roots[root].committees.len() {
        // An earlier root can have fewer committees than the one for which the user named them.
        1 if named.len() > 1 && tenant.roots.values().any(|other| other.committees.len() == named.len()) => {
            custodians(env, (document, tenant), root, &[])
        }
        _ if !named.is_empty() => Ok(named.to_vec()),
        1 => match suggestion::committee(document, tenant, &principal_names(env, tenant)) {
            Ok(committee) => Ok(vec![committee]),
            Err(error) => Err(AdminError::new(error.kind, error.message).hint(hint)),
        },
        several => Err(AdminError::usage(format!("root {root} has {several} committees")).hint(hint)),
    }
}

fn request_path(set: &StatementId) -> PathBuf {
    format!("recover-{}.request", set.short()).into()
}

/// Returns the answers in the working directory that have the names which `keymesh holder open` gives them.
fn answers(request: &Path) -> Result<Vec<PathBuf>, AdminError> {
    let prefix = format!("{}-", request.with_extension("").display());
    let names =
        fs::read_dir(".").and_then(|files| files.map(|file| Ok(file?.file_name())).collect::<Result<Vec<_>, _>>());
    let mut names = names.map_err(|source| AdminError::file(".", "list", source))?;
    names.retain(|name| name.to_str().is_some_and(|name| name.starts_with(&prefix) && name.ends_with(".answer")));
    names.sort();
    Ok(names.into_iter().map(PathBuf::from).collect())
}

/// Adds what is left in all documents that the user may read.
fn finish(env: &Env, mut report: RestoreReport, waiting: &WaitingTenants) -> Result<RestoreReport, AdminError> {
    let places = Places::read_all(env)?;
    let selected = env.tenant_flag().map(|_| tenant_lookup::tenant_id(env, None)).transpose()?;
    report.unfinished_tenants.extend(waiting.values().cloned());
    for document in places.read.iter().map(|place| place.document()) {
        let operators =
            document.mesh().and_then(|mesh| mesh.restored.as_ref()).into_iter().flat_map(|one| one.unconfirmed());
        report.awaited.extend(operators.map(|(_, name)| name.clone()));
        let Some(tenant) = document.tenant().filter(|one| !waiting.contains_key(&one.tenant)) else { continue };
        let awaited = BTreeSet::from_iter(tenant.awaited_denials());
        if !awaited.is_empty() && selected.is_some_and(|selected| selected != tenant.tenant) {
            report.unfinished_tenants.insert(tenant.name.clone());
            continue;
        }
        report.awaited.extend(awaited);
        for root in tenant.lost_roots().map(|root| root.id).filter(|root| !is_given_up(tenant, root)) {
            let requested = report.requests.iter().find(|(id, _)| *id == root).map(|(_, stage)| stage.clone());
            let other =
                holders_of(env, (document, tenant), &root).map_or(RootStage::NoHolders, |_| RootStage::NotBegun);
            report.roots.push(RootProgress { tenant: tenant.name.clone(), root, stage: requested.unwrap_or(other) });
        }
    }
    Ok(report)
}

//! Compares the state that every node reports, and finds what needs attention.
//!
//! The list of expected nodes and documents comes from the mesh's signed document.

mod accepted;
mod losses;
mod next_step;
mod waiting;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use keymesh_advisor::conditions::list::{
    CUSTODIAN_WITHOUT_BACKUP, LOCKED_OUT, LOST_REDUNDANCY, RETIRED, UNFORMATTED_DISKS, UNNAMED_BACKUP, WAITING_DISKS,
};
use keymesh_advisor::conditions::{self, Finding, Releases, Severity, Subject, Survey, rules};
use keymesh_advisor::names::of_all_nodes;
use keymesh_advisor::open_work::{OpenWork, Outside};
use keymesh_advisor::partial_state::PartialState;
use keymesh_advisor::proposal::list::Proposal;
use keymesh_advisor::situation::{Situation, Surroundings, earlier};
use keymesh_entries::excerpts::summary::{DrillEntry, FromHistory, Summary, SummaryQuery, UnconfirmedRevocation};
use keymesh_mesh::state::Document;
use keymesh_wire::api::Status;
use keymesh_wire::body::Body;
use keymesh_wire::ids::{DocumentId, NodeId, TenantId};
use keymesh_wire::rfc3339;
use serde::Serialize;

use self::accepted::Accepted;
use self::losses::{DocumentRows, Losses};
use self::next_step::{Progress, TenantProgress, first_tenant, is_restoring, next_step};
use self::waiting::Waiting;
use crate::approval;
use crate::backup::previous_nodes;
use crate::disk;
use crate::error::{AdminError, ErrorKind};
use crate::node::backups::{forget_former_writers, remember_writers};
use crate::report::recovery_sets::{LastDrill, PassedDrill};
use crate::report::removed_nodes::{needed_by_tenants, only_removed, removed_nodes};
use crate::report::status::conditions as reports;
use crate::report::status::conditions::{ConditionReport, Places};
use crate::report::status::{self, DigestReport, DocumentReport, MeshStatus, NodeReport, PendingRevocation};
use crate::session::change_set::BaseState;
use crate::session::connect::{self, FetchedDocument};
use crate::session::env::Env;
use crate::session::forgotten_denials::SignedDenials;
use crate::session::names::principal_names;
use crate::session::node_reports::query_nodes;
use crate::session::partial_tenant::{PartialTenant, excerpts};
use crate::session::retired_tenants;
use crate::text::Render;
use crate::text::format::{list_words, printable};
use crate::text::names::scope_path;
use crate::text::natural_order::natural_key;
use crate::text::view::View;
use crate::text::words::holder_name;

/// The time after which every node has noticed that a peer failed.
const FAILURE_DETECTION: Duration = Duration::from_secs(12);

/// The state of the mesh and of the tenants that the user may read, and what waits for a decision there.
#[derive(Debug, Serialize)]
pub struct StatusReport {
    #[serde(flatten)]
    pub mesh: MeshStatus,
    waiting: Waiting,
    losses: Losses,
    /// The work that is left after removals, without dismissed items.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    open_work: Vec<TenantWork>,
    /// The most urgent thing to do, if there is any.
    next: Option<String>,
    /// True if the user asked for a check, and the mesh fails it.
    #[serde(skip)]
    has_failed: bool,
    /// Set if only removed nodes were queried, so that the other fields do not describe the mesh.
    #[serde(skip_serializing_if = "Option::is_none")]
    only_removed: Option<String>,
    /// The table of losses of each document that was read.
    #[serde(skip)]
    rows: Vec<DocumentRows>,
    /// The nodes of each tenant that was read.
    #[serde(skip)]
    placed: BTreeMap<TenantId, BTreeSet<NodeId>>,
}

#[derive(Debug, Serialize)]
struct TenantWork {
    tenant: TenantId,
    #[serde(flatten)]
    item: OpenWork,
}

/// What a script requires of the mesh.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Requirement {
    /// Machines get their keys, in every tenant that has a root.
    Keys,
    /// The same, and nothing is worse than a note.
    NoWarnings,
}

impl Requirement {
    fn is_met(self, releases: &[(String, Releases)], conditions: &[ConditionReport]) -> bool {
        let has_root = |of: &Releases| ![Releases::NoRoot, Releases::Retired].contains(of);
        let mut with_root = releases.iter().map(|(_, of)| *of).filter(has_root).peekable();
        let get_keys = with_root.peek().is_some() && with_root.all(|of| of == Releases::Work);
        get_keys && (self == Self::Keys || conditions.iter().all(|one| one.severity == Severity::Info.name()))
    }
}

impl Render for StatusReport {
    fn text(&self, view: &View) -> String {
        if let Some(removed) = &self.only_removed {
            return printable(removed);
        }
        let text = self.mesh.text(view);
        let (first, others) = text.split_at(text.find('\n').unwrap_or(text.len()));
        let next = [printable(&format!("next: {}", self.next.as_deref().unwrap_or("nothing is urgent")))];
        format!(
            "{first}{}{others}\n\n{}",
            self.waiting.lines().chain(next).map(|line| format!("\n{line}")).collect::<String>(),
            self.losses.text(view)
        )
    }

    fn is_bad(&self) -> bool {
        self.has_failed
    }
}

/// Queries all nodes, and checks the mesh and every tenant that the user may read. The report is bad only if the mesh
/// does not meet a requirement.
pub fn read(env: &Env, required: Option<Requirement>) -> Result<StatusReport, AdminError> {
    if env.mesh().is_ok() && env.doors().is_empty() {
        return Err(AdminError::new(ErrorKind::NoNode, "the context names no node")
            .hint("for a new mesh, run `keymesh node join` on each node, and then `keymesh node add`")
            .hint("otherwise, name one with --node IP:PORT"));
    }
    let (report, in_doubt) = examine(env, required, &BTreeSet::new())?;
    if in_doubt.is_empty() {
        return Ok(report);
    }
    // These nodes have just failed, or only this computer cannot reach them.
    env.waiting("checking whether the nodes that do not answer still run");
    let started = env.platform.instant();
    while env.platform.since(started) < FAILURE_DETECTION
        && !reports::silent_but_connected(&query_nodes(env)?.1).is_empty()
    {
        env.platform.sleep(Duration::from_secs(1));
    }
    Ok(examine(env, required, &in_doubt)?.0)
}

/// Like [`read`], after this computer has accepted the redundancy and the continuous backups that the mesh has lost. The
/// report's notes name the warnings that have ended.
pub fn accept_losses(env: &Env) -> Result<StatusReport, AdminError> {
    let before = read(env, None)?;
    let has_left = |node: &NodeReport| env.mesh_document().is_ok_and(|mesh| is_former(&mesh.document, node));
    if let Some(silent) = before.mesh.nodes.iter().find(|node| !node.is_up() && !has_left(node)) {
        let what = format!("{} does not answer, so a loss may be unplanned", printable(&silent.name));
        return Err(AdminError::usage(what).hint("start or remove that node first, as `keymesh status` advises"));
    }
    let mut accepted = Accepted::read(env);
    before.rows.iter().for_each(|rows| rows.accept(&mut accepted));
    accepted.save(env)?;
    for (tenant, placed) in &before.placed {
        forget_former_writers(env, (*tenant).into(), placed, &before.mesh.nodes)?;
    }
    let mut after = read(env, None)?;
    let has_ended = |old: &&ConditionReport| {
        [LOST_REDUNDANCY, CUSTODIAN_WITHOUT_BACKUP].contains(&old.code.as_str())
            && after.mesh.conditions.iter().all(|new| (&new.code, &new.subject) != (&old.code, &old.subject))
    };
    let ended = before.mesh.conditions.iter().filter(has_ended);
    after.mesh.notes.extend(ended.map(|old| format!("accepted on this computer: {}: {}", old.subject, old.what)));
    Ok(after)
}

/// Like [`read`], after this computer has dismissed open work. Each label is that of one item, or the name of a person or node.
pub fn dismiss(env: &Env, labels: &[String]) -> Result<StatusReport, AdminError> {
    let (open, mut accepted, mut notes) = (read(env, None)?.open_work, Accepted::read(env), BTreeSet::new());
    for label in labels {
        let is_meant = |TenantWork { item, .. }: &&TenantWork| item.name == *label || item.label() == *label;
        if !open.iter().any(|work| is_meant(&work)) {
            let known = BTreeSet::from_iter(open.iter().map(|work| work.item.label()));
            let known = if known.is_empty() { "none".to_owned() } else { list_words(&Vec::from_iter(known)) };
            return Err(AdminError::not_found("open work", label, "the tenants that this key could read")
                .hint(printable(&format!("open items: {known}"))));
        }
        for TenantWork { tenant, item } in open.iter().filter(is_meant) {
            accepted.of((*tenant).into()).dismiss(item);
            notes.insert(printable(&format!("dismissed on this computer: {}", item.work.problem(&item.name))));
        }
    }
    accepted.save(env)?;
    let mut after = read(env, None)?;
    after.mesh.notes.extend(notes);
    Ok(after)
}

/// Returns the report, and the silent nodes that leave releases in doubt. For the nodes in `awaited`, it trusts their peers.
fn examine(
    env: &Env,
    required: Option<Requirement>,
    awaited: &BTreeSet<NodeId>,
) -> Result<(StatusReport, BTreeSet<NodeId>), AdminError> {
    let (held, nodes) = query_nodes(env)?;
    let documents = status::compare(&nodes);
    let around = surroundings(env, held, &nodes);
    let denials = SignedDenials::read(env);
    let retired = retired_tenants::among(nodes.iter().map(NodeReport::status));
    let in_use = documents.iter().filter(|held| !retired.contains(&held.document.into()));
    let mut seen = reports::observations(&nodes);
    let mut outside = held.map(|held| Outside::of(&held.document)).unwrap_or_default();
    outside.recipients.extend(seen.backups.values().flatten().flat_map(|backup| backup.recipients.iter().flatten()));
    let tenants =
        Tenants::read(env, in_use, |part| CheckedTenant::read(env, part, (&nodes, &around, &outside), &denials));
    let mut places = places(env, held, &documents)?;
    let read = tenants.read.iter().map(|read| read.state.id()).collect();
    let mut survey = survey(env, held, &nodes, &documents, &tenants, &around);
    survey.forgotten.extend(held.and_then(|held| denials.missing_in(env, &held.document)));
    survey.forgotten.extend(tenants.read.iter().filter_map(|read| read.forgotten.clone()));
    survey.unchecked.extend(
        reports::unknown_tenants(&nodes, &places, &read)
            .map(|tenant| format!("tenant {tenant}, which your key may not read, and whose nodes do not answer")),
    );
    if let Some((tenant, name)) = selected_tenant(env).filter(|(tenant, _)| !places.tenants.contains_key(tenant)) {
        survey.unchecked.push(format!("tenant {name}, which is on none of the nodes that answered"));
        places.tenants.insert(tenant, name);
    }
    let removed_nodes = held.map(|held| removed_nodes(&held.document, &nodes, env.now())).unwrap_or_default();
    survey.needed = needed_by_tenants(&removed_nodes);
    let mut found = conditions::of_survey(&survey);
    found.extend(held.iter().flat_map(|held| conditions::of_mesh(held.mesh(), &around)));
    found.extend(tenants.read.iter().flat_map(|read| read.findings.iter().cloned()));
    let older_mesh = held.and_then(|held| rules::older_level(&held.document));
    found.extend(older_mesh.and_then(|_| rules::of_older_mesh()));
    let writers =
        remember_writers(env, nodes.iter().filter(|node| node.backup_reach().is_some()).filter_map(NodeReport::status));
    found.extend(
        tenants
            .read
            .iter()
            .filter_map(|read| conditions::of_backups(&*read.state, &around, writers.get(&read.state.id().into())?)),
    );
    let (is_half_silent, mut in_doubt) = (2 * seen.doubtful.len() >= nodes.len(), BTreeSet::new());
    seen.doubtful = &reports::silent_but_connected(&nodes) - awaited;
    let observed = |read: &CheckedTenant| read.situation.clone().observing(&seen);
    let of_mesh = held.map(|held| {
        let (situation, survived) = (Situation::of_mesh(held.mesh(), &around), earlier::survived(&held.document));
        DocumentRows::new((held.document.id(), Subject::Mesh), &situation, &seen, survived)
    });
    let in_use = tenants.read.iter().filter(|read| read.findings.iter().all(|one| one.condition.code != RETIRED));
    let of_tenants = in_use.map(|CheckedTenant { state, situation, history, .. }| {
        DocumentRows::new((state.id().into(), Subject::Tenant(state.id())), situation, &seen, history.survived.clone())
    });
    let rows: Vec<_> = of_mesh.into_iter().chain(of_tenants).collect();
    let open_work = add_history(env, &rows, &tenants.read, &mut found);
    let losses = Losses::new(&rows, places.tenants.len().saturating_sub(tenants.read.len() + retired.len()));
    let conditions = reports::reports(&nodes, &places, &read, &found);
    let mut releases = reports::releases(&nodes, &places, &read, &found);
    for (tenant, (_, releases)) in places.tenants.keys().zip(&mut releases) {
        let read = tenants.read.iter().find(|read| read.state.id() == *tenant);
        if !seen.doubtful.is_empty() && read.map_or(is_half_silent, |read| observed(read).are_releases_in_doubt()) {
            in_doubt.clone_from(&seen.doubtful);
            *releases = Releases::Unknown.max(*releases);
        }
    }
    let is_restoring = held.is_some_and(|held| is_restoring(held, &tenants.read));
    let waiting = Waiting::read(env, held, &tenants.read, is_restoring);
    let selected = selected_tenant(env).map(|(tenant, _)| tenant);
    let is_meant = |read: &&CheckedTenant| selected.map_or(tenants.read.len() == 1, |tenant| read.state.id() == tenant);
    let progress = Progress {
        awaits_admission: held.is_some_and(|held| held.mesh().nodes.is_empty()) && !survey.awaited.is_empty(),
        first_tenant: held.filter(|_| places.tenants.len() == retired.len()).map(|held| first_tenant(held.mesh())),
        is_restoring,
        cancellation: tenants.read.iter().flat_map(|read| &read.erasures).find_map(|erasure| erasure.cancel.clone()),
        approval: waiting.command(),
        tenant: tenants
            .read
            .iter()
            .find(is_meant)
            .filter(|read| !read.state.is_retired())
            .map(|read| TenantProgress::of(read, env.context.tenant == Some(read.state.id()))),
    };
    let next = next_step(&progress, &conditions);
    let has_failed = required.is_some_and(|required| !required.is_met(&releases, &conditions));
    let only_removed = held.and_then(|held| only_removed(&held.document, &nodes));
    let report = MeshStatus {
        mesh: env.mesh()?,
        warnings: conditions.iter().map(ConditionReport::line).collect(),
        answer: answer(&releases, &conditions),
        conditions,
        machines_get_keys: releases.iter().map(|(tenant, releases)| (tenant.clone(), releases.name())).collect(),
        nodes,
        documents,
        pending_revocations: tenants.read.iter().flat_map(|read| read.pending_revocations(env)).collect(),
        drills: tenants.read.iter().flat_map(|read| read.drills(env)).collect(),
        unread: tenants.unread,
        removed_nodes,
        notes: Vec::new(),
        name: held.map(|held| held.mesh().name.clone()),
    };
    let placed =
        tenants.read.iter().map(|read| (read.state.id(), read.state.nodes().keys().copied().collect())).collect();
    Ok((
        StatusReport { mesh: report, waiting, losses, next, open_work, has_failed, only_removed, rows, placed },
        in_doubt,
    ))
}

/// Adds the lost redundancy and the open work to `found`, unless the user has accepted them. Returns that work.
fn add_history(
    env: &Env,
    rows: &[DocumentRows],
    tenants: &[CheckedTenant],
    found: &mut Vec<Finding>,
) -> Vec<TenantWork> {
    let before = Accepted::read(env);
    let mut accepted = before.clone();
    found.extend(rows.iter().filter_map(|rows| rows.compare(&mut accepted)));
    if accepted != before {
        // A context may be read-only.
        let _ = accepted.save(env);
    }
    let mut open = Vec::new();
    for CheckedTenant { state, history, .. } in tenants {
        let (tenant, known) = (state.id(), accepted.of(state.id().into()));
        for item in history.open_work.iter().filter(|item| !known.is_dismissed(item)) {
            found.extend(item.finding(Subject::Tenant(tenant), state.name()));
            open.push(TenantWork { tenant, item: item.clone() });
        }
    }
    open
}

/// Says whether machines get their keys, also for new disks.
fn answer(releases: &[(String, Releases)], conditions: &[ConditionReport]) -> String {
    let waiting = conditions.iter().filter_map(|one| match one.code.as_str() {
        WAITING_DISKS | UNNAMED_BACKUP => Some(format!("; new disks of {} wait for a backup", one.subject)),
        UNFORMATTED_DISKS => Some(format!("; disks of {} are not formatted", one.subject)),
        _ => None,
    });
    conditions::answer(releases) + &String::from_iter(waiting)
}

/// Returns what the mesh's document and the nodes' reports say about the nodes.
pub(crate) fn surroundings(env: &Env, mesh: Option<&FetchedDocument>, nodes: &[NodeReport]) -> Surroundings {
    let mut around = reports::surroundings(nodes, node_names(env, mesh), env.now());
    let members = mesh.map(FetchedDocument::mesh);
    let all = mesh.into_iter().flat_map(|held| of_all_nodes(&held.document).into_keys());
    around.removed = all.filter(|node| members.is_some_and(|mesh| !mesh.nodes.contains_key(node))).collect();
    around
}

/// Returns the tenant of the flag or context with its name, as far as it is known without a node.
fn selected_tenant(env: &Env) -> Option<(TenantId, String)> {
    let tenant = env.tenant_offline(None).ok()??;
    let name = env.context.tenants.iter().find_map(|(name, id)| (*id == tenant).then(|| name.clone()));
    Some((tenant, name.unwrap_or_else(|| tenant.to_string())))
}

/// Returns the names of the nodes in the mesh and in the user's context.
fn node_names(env: &Env, mesh: Option<&FetchedDocument>) -> BTreeMap<NodeId, String> {
    let remembered = env.context.nodes.iter().map(|node| (node.node, node.name.clone()));
    let cards = mesh.into_iter().flat_map(|held| held.mesh().nodes.values().chain(held.mesh().former.values()));
    remembered.chain(cards.map(|card| (card.node, card.name.clone()))).collect()
}

fn places(env: &Env, mesh: Option<&FetchedDocument>, documents: &[DocumentReport]) -> Result<Places, AdminError> {
    let id = DocumentId::from(env.mesh()?);
    let tenants = documents.iter().filter(|held| held.document != id);
    Ok(Places {
        mesh: mesh.map_or_else(|| id.to_string(), |held| held.mesh().name.clone()),
        tenants: tenants.map(|held| (held.document.into(), held.name.clone())).collect(),
    })
}

/// Compares the nodes' reports with each other and with the documents.
fn survey(
    env: &Env,
    mesh: Option<&FetchedDocument>,
    nodes: &[NodeReport],
    documents: &[DocumentReport],
    tenants: &Tenants<CheckedTenant>,
    around: &Surroundings,
) -> Survey {
    let mut survey = reports::survey(nodes, documents, &around.up);
    survey.unchecked.extend(tenants.unread.iter().map(|(what, why)| format!("{what}, which could not be read: {why}")));
    if mesh.is_none() {
        survey
            .unchecked
            .push("the mesh's operators, voters and backups, because no node showed its document".to_owned());
    }
    survey.without_data = tenants.read.iter().filter_map(|read| without_data(&*read.state, nodes, around)).collect();
    survey.awaited = mesh.map(|held| awaited_nodes(&held.document)).unwrap_or_default();
    if !env.has_node_flag() {
        survey.replaced = mesh.map(|held| previous_nodes::still_serving(env, held.mesh())).unwrap_or_default();
        survey.former = mesh.map(|held| former_nodes(&held.document, nodes)).unwrap_or_default();
    }
    survey
}

/// Compares the documents of all nodes.
pub fn digest(env: &Env) -> Result<DigestReport, AdminError> {
    let (_, nodes) = query_nodes(env)?;
    let mut documents = status::compare(&nodes);
    record_missing(env, &mut documents, &nodes);
    Ok(DigestReport {
        equal: documents.iter().all(|document| document.equal && document.missing.is_empty()),
        unreachable: nodes.iter().filter(|node| !node.is_up()).map(|node| node.name.clone()).collect(),
        documents,
        check: false,
    })
}

/// Records where documents are missing. The placement is part of the tenant's own document, so this needs a key.
fn record_missing(env: &Env, documents: &mut [DocumentReport], nodes: &[NodeReport]) {
    let tenants = Tenants::read(env, documents.iter(), |part| Ok(part.tenant().to_shared())).read;
    let placed = |document: &DocumentId, node: &NodeId| match env.mesh() {
        Ok(mesh) if *document == mesh.into() => true,
        _ => {
            tenants.iter().any(|tenant| DocumentId::from(tenant.id()) == *document && tenant.nodes().contains_key(node))
        }
    };
    for document in documents {
        let lacks = |node: &NodeReport| {
            let status = node.status()?;
            let is_here = status.documents.iter().any(|held| held.document == document.document);
            (!is_here && placed(&document.document, &status.node)).then(|| node.name.clone())
        };
        document.missing = nodes.iter().filter_map(lacks).collect();
    }
}

/// The tenants that the user's key may read.
#[derive(Debug)]
struct Tenants<T> {
    read: Vec<T>,
    /// Tenants that could not be read although the key may have access, with the reason.
    unread: BTreeMap<String, String>,
}

impl<T> Tenants<T> {
    /// Reads something of all tenants; of none without a key.
    fn read<'d>(
        env: &Env,
        documents: impl Iterator<Item = &'d DocumentReport>,
        read: impl Fn(PartialTenant) -> Result<T, AdminError>,
    ) -> Self {
        let mut tenants = Self { read: Vec::new(), unread: BTreeMap::new() };
        let (Ok(mesh), true) = (env.mesh(), env.key_file().is_ok()) else { return tenants };
        if let Err(error) = env.signer() {
            tenants.unread.insert("the tenants".to_owned(), error.to_string());
            return tenants;
        }
        for document in documents.filter(|document| document.document != mesh.into()) {
            let id = TenantId::from(document.document).to_string();
            match excerpts::read(env, Some(&id), &read) {
                Ok(read) => tenants.read.push(read),
                // Nodes refuse access to tenants of other users.
                Err(error) if error.is_denied() => {}
                Err(error) => drop(tenants.unread.insert(format!("tenant {}", document.name), error.to_string())),
            }
        }
        tenants
    }
}

/// A tenant, and everything in it that needs attention.
#[derive(Debug)]
struct CheckedTenant {
    state: Arc<PartialState>,
    summary: Summary,
    situation: Situation,
    history: FromHistory,
    /// The number of proposals that lack endorsements, but should get none.
    outdated: usize,
    findings: Vec<Finding>,
    /// Describes the user's denials that it lacks.
    forgotten: Option<String>,
    /// The number of requests for disks.
    disks: usize,
    erasures: Vec<conditions::WantedErasure>,
}

impl CheckedTenant {
    fn read(
        env: &Env,
        mut part: PartialTenant,
        (nodes, around, outside): (&[NodeReport], &Surroundings, &Outside),
        denials: &SignedDenials,
    ) -> Result<Self, AdminError> {
        let state = part.tenant().to_shared();
        // Other lines name the nodes that do not answer.
        let waiting = approval::is_required(&*state).then(|| approval::reported(env, &part).ok()).flatten();
        let around = reports::in_tenant(around, nodes, state.id());
        let query = SummaryQuery::new(&around, waiting.unwrap_or_default()).with_fleets().with_situation();
        let mut summary = part.summary(&query.with_history(outside.clone()))?;
        let history = summary.history.take().ok_or_else(excerpts::insufficient)?;
        let mut findings = summary.findings(state.id()).ok_or_else(excerpts::insufficient)?;
        let situation = summary.situation.take().ok_or_else(excerpts::insufficient)?;
        let outdated = match part.whole_document() {
            Some(document) => waiting::count_outdated(document, Proposal::all(document)),
            // Nodes refuse this excerpt if a proposal is outdated.
            None if summary.proposals > 0 => part.undecided().map(|_| 0)?,
            None => 0,
        };
        if reports::has_locked_out_machines(nodes, &state.id()) {
            let details = latest_policy_change(env, &mut part).unwrap_or_default();
            findings.extend(Finding::about(state.assume_loaded(), LOCKED_OUT, details));
        }
        if situation.clone().observing(&reports::observations(nodes)).do_new_disks_wait() {
            findings.extend(Finding::about(state.assume_loaded(), WAITING_DISKS, String::new()));
        }
        let disk::Reported { requests: disks, erasures, unformatted } = disk::reported(env, &mut part)?;
        findings.extend(conditions::of_unformatted_disks(state.id(), &unformatted));
        Ok(Self {
            disks,
            erasures,
            forgotten: denials.missing_in_tenant(env, &mut part)?,
            state,
            summary,
            situation,
            history,
            outdated,
            findings,
        })
    }

    /// Returns the last drill of the newest recovery holders of each needed root.
    fn drills(&self, env: &Env) -> Vec<LastDrill> {
        let report = |DrillEntry { set, time, by, holders }: &DrillEntry| {
            let holders = holders.iter().map(|index| holder_name(set, *index)).collect();
            let last_drill = PassedDrill { time: *time, by: principal_names(env, &*self.state).name(by), holders };
            LastDrill { tenant: self.state.name().clone(), root: set.root, last_drill }
        };
        self.summary.drills.iter().map(report).collect()
    }

    fn pending_revocations(&self, env: &Env) -> Vec<PendingRevocation> {
        let names = principal_names(env, &*self.state);
        let report =
            |UnconfirmedRevocation { statement, subject, time, missing }: &UnconfirmedRevocation| PendingRevocation {
                tenant: self.state.id(),
                name: self.state.name().clone(),
                statement: *statement,
                subject: subject.clone(),
                missing: names.sorted(missing),
                time: *time,
            };
        self.summary.revocations.iter().map(report).collect()
    }
}

/// Describes the newest of a tenant's policies, if the user may see it.
fn latest_policy_change(env: &Env, part: &mut PartialTenant) -> Option<String> {
    let (statement, origin) = part.policies().ok()?.origins.into_iter().max_by_key(|(_, origin)| origin.time)?;
    let tenant = part.tenant();
    let (scope, _) =
        tenant.policies().iter().find(|(_, heads)| heads.iter().any(|head| head.statement == statement))?;
    let (path, author) = (scope_path(tenant, scope), principal_names(env, tenant).name(&origin.author));
    Some(format!("the newest policy is that of {path}, which {author} set at {}", rfc3339::format(origin.time)))
}

/// Names the nodes on which a tenant is placed, but that have none of its data.
fn without_data(tenant: &PartialState, nodes: &[NodeReport], around: &Surroundings) -> Option<String> {
    let id = DocumentId::from(tenant.id());
    // A node that waits for disk space may not report its documents.
    let answers = nodes.iter().filter_map(NodeReport::status).filter(|status| !status.documents.is_empty());
    let lacks = |status: &&Status| {
        tenant.nodes().contains_key(&status.node) && !status.documents.iter().any(|held| held.document == id)
    };
    let lacking: Vec<String> =
        answers.filter(lacks).filter_map(|status| around.names.get(&status.node).cloned()).collect();
    (!lacking.is_empty()).then(|| format!("tenant {} on {}", tenant.name(), list_words(&lacking)))
}

/// Returns the names of the nodes that are not in the mesh yet, because other operators have to agree to their
/// admission. The nodes themselves only report that they are not admitted.
fn awaited_nodes(mesh: &Document) -> Vec<String> {
    let Some(state) = mesh.mesh() else { return Vec::new() };
    // An admission with enough operators only waits for the next block.
    let lacking = Proposal::all_decisions(mesh).filter(|(proposal, _)| proposal.lacks_endorsements());
    let cards = lacking.filter_map(|(_, decision)| match decision {
        Body::AdmitNode(card) => Some(card),
        _ => None,
    });
    let awaited =
        cards.filter(|card| !state.nodes.contains_key(&card.node) && connect::expected_nodes(mesh).contains(card));
    let mut names: Vec<String> = awaited.map(|card| card.name.clone()).collect();
    names.sort_by_cached_key(|name| natural_key(name.as_str()));
    names.dedup();
    names
}

/// Returns the names of silent nodes that the context still contains although they are not in the mesh. Without this
/// hint, a removed node looks like one that should be started.
fn former_nodes(mesh: &Document, nodes: &[NodeReport]) -> Vec<String> {
    nodes.iter().filter(|node| !node.is_up() && is_former(mesh, node)).map(|node| node.name.clone()).collect()
}

fn is_former(mesh: &Document, node: &NodeReport) -> bool {
    node.node().is_some_and(|id| connect::expected_nodes(mesh).iter().all(|card| card.node != id))
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::NodeCard;

    use super::*;
    use crate::testing::document::{TestDocument, key_of};
    use crate::testing::reports::{answering, silent};

    #[test]
    fn nodes_whose_admission_needs_other_operators_are_named() {
        let mut mesh = TestDocument::mesh();
        assert!(awaited_nodes(&mesh.document).is_empty());
        for name in ["two", "one"] {
            let card = NodeCard {
                node: key_of(name).principal(),
                sealing: [1; 32],
                name: name.into(),
                zone: "aws/a".into(),
                provider: "aws".into(),
                mesh: vec!["127.0.0.1:1".into()],
                door: vec!["127.0.0.1:2".into()],
            };
            mesh.sign("ann", &Body::AdmitNode(card));
        }
        assert_eq!(awaited_nodes(&mesh.document), ["one", "two"]);
    }

    #[test]
    fn a_check_passes_only_if_machines_are_known_to_get_their_keys() {
        let is_met = |required: Requirement, all: &[Releases], severity: Severity| {
            let releases: Vec<_> = all.iter().map(|releases| (String::new(), *releases)).collect();
            let (code, subject, what, remedy) = Default::default();
            let condition = ConditionReport { code, severity: severity.name().to_owned(), subject, what, remedy };
            required.is_met(&releases, &[condition])
        };
        assert!(is_met(Requirement::Keys, &[Releases::Work, Releases::NoRoot], Severity::Warning));
        assert!(is_met(Requirement::NoWarnings, &[Releases::Work], Severity::Info));
        assert!(!is_met(Requirement::NoWarnings, &[Releases::Work], Severity::Warning));
        assert!(!is_met(Requirement::Keys, &[], Severity::Info));
        assert!(!is_met(Requirement::Keys, &[Releases::NoRoot], Severity::Info));
        for worse in [Releases::Unknown, Releases::Part, Releases::Stopped] {
            assert!(!is_met(Requirement::Keys, &[Releases::Work, worse], Severity::Info), "{worse:?}");
        }
    }

    #[test]
    fn silent_nodes_that_are_not_in_the_mesh_are_named() {
        let mesh = TestDocument::mesh();
        assert!(former_nodes(&mesh.document, &[answering(1, "aa", vec![])]).is_empty());
        assert_eq!(former_nodes(&mesh.document, &[answering(1, "aa", vec![]), silent(2)]), ["n2"]);
    }
}

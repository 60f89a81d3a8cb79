//! Proposes a tenant's root and shows its status. Changes of its shares are in [`change`], its replacement in [`replace`], and
//! its recovery without custodians in [`holders`], [`drill`] and [`recover`].

pub mod accept_provider;
pub mod change;
pub mod drill;
pub mod holders;
mod layout_change;
pub mod recover;
pub mod repair;
pub mod replace;
mod replace_lost;
pub(crate) mod suggestion;

use std::collections::BTreeSet;
use std::time::Duration;

use keymesh_advisor::root_options;
use keymesh_mesh::state::tenant::Root;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{Body, CommitteeSpec, HardwareTerm, NodeCard, RootSpec};
use keymesh_wire::ids::{NodeId, RootId, StatementId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::Millis;
use serde::Serialize;

use crate::error::AdminError;
use crate::plan::Plan;
use crate::report::final_rights::Awaited;
use crate::report::hardware_terms::{self, HardwareTerms};
use crate::report::outcome::{ChangeOutcome, SentReport};
use crate::report::roots::RootStatus;
use crate::report::trust_report::layout::layout_text;
use crate::report::trust_report::root::CommitteeReport;
use crate::report::{fault_tolerance, trust_report};
use crate::rules::layout;
use crate::session::change_set::ChangeSet;
use crate::session::committee::CommitteeText;
use crate::session::connect::{self, FetchedDocument, NodeSelection};
use crate::session::env::{Door, Env};
use crate::session::lost_redundancy;
use crate::session::names::principal_names;
use crate::session::root_lookup;
use crate::text::Render;
use crate::text::format::list_words;
use crate::text::names::Names;
use crate::text::view::View;
use keymesh_advisor::proposal::list::Tally;
use keymesh_advisor::situation::{Committee, Operation, Situation, parties};

/// Proposes a root. Without committees in `texts`, chooses the custodians of the tenant's first root.
pub fn create(
    env: &Env,
    mut texts: Vec<CommitteeText>,
    hardware: Vec<HardwareTerm>,
) -> Result<Plan<CreatedRoot>, AdminError> {
    let mut changes = ChangeSet::on_tenant(env)?;
    let tenant = changes.held.tenant();
    let names = principal_names(env, tenant);
    let is_suggested = texts.is_empty();
    if is_suggested {
        texts.push(suggestion::committee(&changes.held.document, tenant, &names)?);
    }
    let (specs, committees) = resolved_layout(tenant, &names, &texts)?;
    let mut warnings = warnings(&committees);
    let beside = root_lookup::live_roots_note(tenant);
    let opens_with = hardware_terms::opens_with(&committees, &hardware);
    let terms = hardware.iter().map(|term| term.name.clone()).collect();
    let body = Body::ProposeRoot(RootSpec { committees: specs.clone(), hardware });
    let layout = committees.clone();
    let report = move |root, held: &FetchedDocument, warnings| ProposedRoot {
        root,
        live: held.tenant().roots.get(&root).is_some_and(|root| root.live),
        opens_with,
        committees: trust_report::committees(&layout),
        hardware: terms,
        warnings,
        beside,
        layout,
    };
    if let Some(known) = equal_root(&changes.held.document, &body) {
        ensure_usable(tenant, &names, unattested(&tenant.roots[&known]))?;
        return Ok(Plan::done(report(known, &changes.held, warnings).outcome(SentReport::default())));
    }
    ensure_usable(tenant, &names, specs.iter().flat_map(|spec| &spec.members))?;
    let mut impact = Vec::new();
    if is_suggested {
        suggestion::ensure_first(&changes.held.document, &body)?;
        impact = suggestion::describe(&committees, &warnings);
    }
    let present = tenant.live_roots().find(|root| root.replaced_by.is_none());
    let change = present.map(|present| layout_change::compare(tenant, present, &specs));
    warnings.extend(layout_change::warnings(change.as_ref()));
    let root = RootId::from(changes.add(env, &body)?);
    let draft = layout_change::draft(env, changes, change.as_ref()).warn(impact);
    Ok(draft.send(NodeSelection::All, move |_, sent| report(root, &sent.held, warnings).outcome(sent.report())))
}

/// Shows the hardware terms of roots: keys in hardware security modules without which a root opens nothing.
pub fn hardware(env: &Env) -> Result<HardwareTerms, AdminError> {
    let read = connect::tenant_document(env, None, NodeSelection::All)?;
    let tenant = read.held.tenant();
    Ok(HardwareTerms::of(tenant, &principal_names(env, tenant)))
}

/// Returns the root in use that an equal proposal created, for example because other admins ran the same command.
fn equal_root(document: &Document, body: &Body) -> Option<RootId> {
    let is_equal = |root: &&Root| {
        let proposal = document.graph().get(&StatementId::from(root.id)).and_then(CheckedStatement::body);
        proposal == Some(body) && root.replaced_by.is_none() && !root.retired
    };
    document.tenant()?.roots.values().find(is_equal).map(|root| root.id)
}

/// Resolves the committees of a new root, and checks them. Without any, returns none.
fn resolved_layout(
    tenant: &TenantState,
    names: &Names,
    texts: &[CommitteeText],
) -> Result<(Vec<CommitteeSpec>, Vec<Committee>), AdminError> {
    let specs = texts.iter().map(|text| text.resolve(tenant, names)).collect::<Result<Vec<_>, _>>()?;
    let committees: Vec<Committee> = specs.iter().map(|spec| Committee::in_tenant(spec, tenant, names)).collect();
    if !specs.is_empty() {
        layout::check(&specs, &committees, &tenant.accepted_providers)?;
    }
    Ok((specs, committees))
}

/// Returns the custodians that still have to attest a root's key generation.
fn unattested(root: &Root) -> impl Iterator<Item = &NodeId> {
    let unfinished = root.committees.iter().filter(|committee| committee.public.is_none());
    unfinished.flat_map(|committee| committee.spec.members.iter().filter(|node| !committee.attested.contains(node)))
}

/// Returns an error if one of the custodians that are to get a share is permanently fenced, or has left the mesh.
fn ensure_usable<'n>(
    tenant: &TenantState,
    names: &Names,
    awaited: impl Iterator<Item = &'n NodeId>,
) -> Result<(), AdminError> {
    let (fenced, mut removed): (BTreeSet<NodeId>, BTreeSet<NodeId>) =
        awaited.partition(|node| tenant.cloned.contains(node));
    removed.retain(|node| names.is_removed(node));
    let (refused, reason) = match (fenced.is_empty(), removed.is_empty()) {
        (true, true) => return Ok(()),
        (false, _) => (&fenced, "two machines used the same identity"),
        (true, false) => (&removed, "a custodian has to be a node of the mesh"),
    };
    let [refused, all] = [refused, &(&fenced | &removed)].map(|nodes| list_words(&names.sorted(nodes)));
    Err(AdminError::usage(format!("{refused} cannot get a share, because {reason}"))
        .hint(format!("name a committee without {all}")))
}

/// What `keymesh root create` adds to the JSON of its statement.
#[derive(Debug, Serialize)]
struct ProposedRoot {
    root: RootId,
    /// True if the custodians have created it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    live: bool,
    opens_with: String,
    committees: Vec<CommitteeReport>,
    /// The names of the hardware terms, which are a preview.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    hardware: Vec<String>,
    warnings: Vec<String>,
    /// A note about the tenant's other live roots.
    #[serde(skip)]
    beside: Option<String>,
    #[serde(skip)]
    layout: Vec<Committee>,
}

impl ProposedRoot {
    fn outcome(&self, sent: SentReport) -> CreatedRoot {
        let what = match sent.statements.is_empty() {
            true => format!("nothing to do: root {}, which {} open, exists already", self.root, self.opens_with),
            false if self.live => format!("created root {}, which {} open; it is live", self.root, self.opens_with),
            false => format!("proposed root {}, which {} open", self.root, self.opens_with),
        };
        let preview = (!self.hardware.is_empty()).then(|| {
            format!(
                "PREVIEW: the root is live once a node can use the key of hardware term {}. Without these keys, nothing \
                 under it opens, and later versions may not read what is sealed to it. Use it only for tests",
                list_words(&self.hardware)
            )
        });
        let awaited = (sent.is_effective() && !self.live)
            .then_some("The root is not live yet; `keymesh root status` shows which custodians are missing");
        let outcome = ChangeOutcome::new(sent, what).facts(self).lines(awaited).warnings(&self.warnings).lines(preview);
        let change = outcome.lines(self.beside.iter().map(|text| format!("\n{text}")));
        CreatedRoot { root: self.root, change, layout: self.layout.clone() }
    }
}

/// The result of [`create`].
#[derive(Debug, Serialize)]
pub struct CreatedRoot {
    #[serde(skip)]
    pub root: RootId,
    #[serde(flatten)]
    pub change: ChangeOutcome,
    #[serde(skip)]
    layout: Vec<Committee>,
}

impl Render for CreatedRoot {
    fn text(&self, view: &View) -> String {
        format!("{}\n\n{}", self.change.text(view), layout_text(&Situation::of_layout(&self.layout), view))
    }

    fn is_bad(&self) -> bool {
        self.change.is_bad()
    }
}

/// Returns warnings about a valid layout that an admin should know before signing it.
fn warnings(committees: &[Committee]) -> Vec<String> {
    let situation = Situation::of_layout(committees);
    let say = |operation, what: &str| match &situation.tolerance(operation).stopped_by_zones[..] {
        [] => None,
        [only] => Some(format!("the loss of {only} alone {what}")),
        several => Some(format!("the loss of any one of {} {what}", list_words(several))),
    };
    let place = |place: usize| (committees.len() > 1).then_some(place);
    let irreplaceable = committees
        .iter()
        .enumerate()
        .filter_map(|(at, committee)| fault_tolerance::advice(committee, &root_options::text(None, place(at))));
    let shared = parties::custodians_of_several(committees);
    let shared = (!shared.is_empty()).then(|| {
        format!("more than one committee has shares at {}, and each of them counts these", list_words(&shared))
    });
    let alone = parties::providers_that_open_alone(committees);
    let fenced = parties::members_that(committees, |member| member.is_cloned());
    let gone = parties::members_that(committees, |member| member.has_left());
    [
        (!gone.is_empty())
            .then(|| format!("{} left the tenant or the mesh, and cannot use a share", list_words(&gone))),
        (!fenced.is_empty()).then(|| {
            format!("{} cannot use a share, because two machines used the same identity", list_words(&fenced))
        }),
        (!alone.is_empty()).then(|| format!("{} could open the root alone", list_words(&alone))),
        say(Operation::BlindRelease, "stops every release that needs the custodians"),
        say(Operation::Enrolment, "stops new instances from being bound to their keys"),
        say(Operation::Revocation, "keeps revocations pending"),
        shared,
    ]
    .into_iter()
    .flatten()
    .chain(irreplaceable)
    .collect()
}

/// Shows the roots. With `wait`, first waits until one is live.
pub fn status(env: &Env, wait: Option<Millis>) -> Result<RootStatus, AdminError> {
    let started = env.platform.instant();
    loop {
        let read = connect::tenant_document(env, None, NodeSelection::All)?;
        let tenant = read.held.tenant();
        crate::session::known_admins::ensure_undoubted(env, &tenant.tenant)?;
        let live = tenant.live_root().is_some();
        if wait.is_some() && !is_root_requested(tenant) {
            return Err(AdminError::no_root(&tenant.name));
        }
        let within = wait.map(|span| Duration::from_millis(span.0));
        // Many commands need final rights, which follow within seconds after the first root.
        let settles = || tenant.block == 0 && Awaited::ask(env, tenant).is_imminent(env.now());
        match within {
            Some(within) if live && env.platform.since(started) < within && settles() => {
                env.platform.sleep(Duration::from_millis(100))
            }
            Some(within) if !live && env.platform.since(started) < within => {
                env.platform.sleep(Duration::from_millis(100))
            }
            Some(within) if !live => {
                let what = format!("no root of tenant {} became live", tenant.name);
                let hint = "`keymesh root status` shows missing attestations, `keymesh pending` missing endorsements";
                return Err(AdminError::timed_out(what, within).hint(hint));
            }
            _ => {
                let names = principal_names(env, tenant);
                lost_redundancy::warn_of_removed_custodians(env, tenant, &names);
                let silent = silent_nodes(env, &read.held);
                let mut status = RootStatus::of(&read.held.document, tenant, &names, env.now(), &silent);
                status.waited_ms =
                    wait.map(|_| u64::try_from(env.platform.since(started).as_millis()).unwrap_or(u64::MAX));
                return Ok(status);
            }
        }
    }
}

/// Returns the nodes that accept connections but did not return the document.
fn silent_nodes(env: &Env, held: &FetchedDocument) -> BTreeSet<NodeId> {
    let answered: Option<BTreeSet<NodeId>> = held.doors.iter().map(|door| door.node).collect();
    // With `--node`, only some nodes are asked. A door in the context may not say which node it is.
    let Some(answered) = answered.filter(|_| !env.has_node_flag()) else { return BTreeSet::new() };
    let cards = env.mesh_state().into_iter().flat_map(|mesh| mesh.nodes.values());
    // The context can lack nodes, so these may not have been asked.
    let others: Vec<_> = cards.filter(|card| card.is_reachable() && !answered.contains(&card.node)).collect();
    let is_silent = |card: &&NodeCard| {
        let has_failed = |address| held.failed.iter().any(|error| error.address() == address);
        let doors: Vec<Door> = connect::doors_of(card).collect();
        env.doors().iter().any(|door| door.node == Some(card.node))
            || doors
                .iter()
                .all(|door| has_failed(door.address) || connect::open(env, door, held.tenant().mesh).is_err())
    };
    env.platform
        .map_all(others, |card| Some(card).filter(is_silent).map(|card| card.node))
        .into_iter()
        .flatten()
        .collect()
}

/// Returns true if the tenant has a root, or a proposal of one that waits for endorsements.
fn is_root_requested(tenant: &TenantState) -> bool {
    !tenant.roots.is_empty() || Tally::of_tenant(tenant).has("propose-root")
}

#[cfg(test)]
mod tests {
    use keymesh_advisor::situation::Hindrance;
    use keymesh_mesh::state::document::Pending;

    use super::*;
    use crate::report::outcome::StatementStatus;
    use crate::testing::document::{TestDocument, key_of};
    use crate::testing::golden::assert_matches;
    use crate::testing::reports::{committee, sent};

    #[test]
    fn a_root_is_awaited_only_once_an_admin_has_proposed_one() {
        let mut tenant = TestDocument::tenant(2).document.tenant().expect("a tenant").clone();
        assert!(!is_root_requested(&tenant));
        let (statement, author) = (StatementId::from_bytes([5; 32]), key_of("ann").principal());
        tenant.pending.push(Pending { statement, kind: "propose-root", author, persons: vec![author], required: 2 });
        assert!(is_root_requested(&tenant));
    }

    #[test]
    fn new_committees_with_a_fenced_custodian_have_one_warning_about_it() {
        let mut fenced = committee(&["aws/a", "gcp/a", "azure/a"], 2, 0);
        let about_fences = |committees: &[Committee]| {
            warnings(committees).into_iter().filter(|warning| warning.contains("identity")).collect::<Vec<_>>()
        };
        assert!(about_fences(std::slice::from_ref(&fenced)).is_empty());
        fenced.members[1].hindrance = Some(Hindrance::Cloned);
        let expected = "n2 cannot use a share, because two machines used the same identity";
        assert_eq!(about_fences(&[fenced.clone(), fenced]), [expected]);
    }

    #[test]
    fn a_proposed_root() {
        let layout = vec![committee(&["aws/a", "gcp/a", "azure/a"], 2, 0)];
        let mut report = ProposedRoot {
            root: RootId::from(StatementId::from_bytes([5; 32])),
            live: false,
            opens_with: layout::phrase(&layout),
            committees: trust_report::committees(&layout),
            hardware: Vec::new(),
            warnings: vec!["the loss of aws/a alone keeps revocations pending".into()],
            beside: Some("Another root is live".into()),
            layout,
        };
        let waits = || sent("propose-root", StatementStatus::Waits { have: 1, required: 2 });
        assert_matches("root-create", &report.outcome(waits()));
        report.hardware = vec!["bank".to_owned()];
        assert_matches("root-create-hardware", &report.outcome(waits()));
    }
}

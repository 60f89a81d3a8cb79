//! `keymesh node replace`: some nodes leave, and others take over their tenants and shares.
//!
//! The command stores nothing. Each round reads the documents, and takes the next step in each of them:
//!
//! 1. The mesh admits the successors.
//! 2. Each tenant moves to them, and displaces the nodes that leave ([`tenant`]).
//! 3. The mesh removes these nodes, and all others confirm that nothing needs them.
//!
//! So anyone can repeat it at any time, and it endorses what others have proposed ([`turn`]). It never declares a node lost,
//! because that cannot be undone.

mod nodes;
mod tenant;
mod turn;

use std::collections::{BTreeMap, BTreeSet};
use std::thread;
use std::time::{Duration, Instant};

use clap::{ArgGroup, Args};
use keymesh_admin::error::{AdminError, ErrorKind};
use keymesh_admin::report::handover::{HandoverReport, Step, StepState};
use keymesh_admin::report::removed_nodes::removed_nodes;
use keymesh_admin::report::status::NodeReport;
use keymesh_admin::report::status::conditions::surroundings;
use keymesh_admin::session::change_set::{ChangeSet, name_of};
use keymesh_admin::session::connect::{self, FetchedDocument, NodeSelection};
use keymesh_admin::session::env::{ChangedDocument, Env};
use keymesh_admin::session::places::is_hidden;
use keymesh_admin::session::saved::remember_card;
use keymesh_admin::session::tenant_lookup;
use keymesh_admin::text::format::list_words;
use keymesh_admin::text::names::Names;
use keymesh_admin::text::time::parse_span;
use keymesh_admin::text::view::Detail;
use keymesh_mesh::state::departures::Standing;
use keymesh_wire::body::{Body, NodeCard};
use keymesh_wire::ids::{NodeId, PrincipalId, TenantId};
use keymesh_wire::quorum::majority;
use keymesh_wire::time::{Millis, WallTime};

use self::nodes::Nodes;
use super::{admit, remove};
use crate::commands::status::query_nodes;
use crate::input::confirm::Consent;
use crate::output::Output;

/// Time between two rounds while nodes are at work.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The nodes that leave, and those that take over.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("leaving").required(true).args(["old", "provider"]), after_help = "\
Examples:
  keymesh node replace n5 --with n6/invite.json
  keymesh node replace --provider aws --with n6/invite.json n7/invite.json

Start the new nodes first. The command admits them, places the tenants on them, moves the shares of all roots, and removes the
old nodes, whether these run or not. It does what your key may do, and prints who runs it next. Repeat it until it prints
`may be erased`; before that, it exits with 1. To choose the custodians yourself, run `keymesh root reshare` in between.")]
pub struct Replace {
    /// The nodes that leave, by name or id
    #[arg(value_name = "NODE")]
    old: Vec<String>,
    /// Let all nodes at this provider leave
    #[arg(long, value_name = "NAME")]
    provider: Option<String>,
    /// Let these nodes take over: the invites of new nodes, or the names of admitted ones
    #[arg(long, num_args = 1.., value_name = "INVITE|NODE")]
    with: Vec<String>,
    /// Confirm that machines and gateways know a new node; needed if all other nodes of a tenant leave
    #[arg(long)]
    machines_ready: bool,
    /// Confirm that the admins of the tenants that you may not read have run this command
    #[arg(long)]
    tenants_ready: bool,
    /// Wait at most this long for the nodes after each step
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_span)]
    wait: Millis,
    #[command(flatten)]
    consent: Consent,
}

/// One run of the command.
struct Run<'r> {
    command: &'r Replace,
    nodes: Nodes,
    me: PrincipalId,
    /// The only tenant to change, if the user named one.
    only: Option<TenantId>,
    /// The members that answer in this round, directly or through others.
    up: BTreeSet<NodeId>,
    /// The changes that this run has signed. It signs none twice, so that it ends.
    signed: Vec<Body>,
    /// The tenants whose other nodes have all ciphertexts.
    copied: BTreeSet<TenantId>,
    report: HandoverReport,
}

pub fn run(env: &mut Env, command: &Replace) -> Result<Output, AdminError> {
    let me = env.signer()?.principal();
    let only = env.tenant_flag().map(|_| tenant_lookup::tenant_id(env, None)).transpose()?;
    let nodes = Nodes::find(env.mesh_document()?, command)?;
    let report = HandoverReport { leaving: names_of(&nodes.leaving), ..HandoverReport::default() };
    let (up, copied) = Default::default();
    let mut run = Run { command, nodes, me, only, up, signed: Vec::new(), copied, report };
    let mut last_change = Instant::now();
    loop {
        let signed = run.signed.len();
        run.round(env).map_err(|error| run.interrupted(error))?;
        let nodes_work = run.report.steps.iter().any(|step| matches!(step.state, StepState::Nodes { .. }));
        if run.signed.len() > signed {
            last_change = Instant::now();
        } else if nodes_work && last_change.elapsed() < Duration::from_millis(command.wait.0) {
            thread::sleep(POLL_INTERVAL);
        } else {
            break;
        }
        env.forget_mesh_document();
    }
    run.report.command = run.nodes.command_line(env.mesh_document()?, command);
    if run.report.may_be_erased {
        env.context.nodes.retain(|known| !run.nodes.leaves(&known.node));
    }
    env.save()?;
    Ok(Output::of(&run.report, Detail::Summary))
}

impl Run<'_> {
    /// Reads everything, and takes the next step in each document.
    fn round(&mut self, env: &mut Env) -> Result<(), AdminError> {
        (self.report.steps, self.report.afterwards) = Default::default();
        let (mesh, reports) = (env.mesh_document()?.clone(), query_nodes(env)?.1);
        self.up = surroundings(&reports, BTreeMap::new(), env.now()).up;
        let stuck = without_quorum(&mesh, &self.up);
        // A removed node may still vote in the mesh, but gets no data of tenants.
        self.up.retain(|node| mesh.mesh().nodes.contains_key(node));
        if !self.admit(env, &mesh, stuck.clone())? {
            return Ok(());
        }
        // Without their doors, the command could read nothing once the other nodes are gone.
        for card in &self.nodes.successors {
            if env.context.nodes.iter().all(|known| known.node != card.node) {
                remember_card(env, card);
            }
        }
        self.move_tenants(env, &mesh, &reports)?;
        let is_moved = self.report.steps.iter().all(|step| step.state == StepState::Done);
        self.report.may_be_erased = is_moved && self.remove(env, &mesh, stuck)? && self.confirm(&mesh, &reports);
        self.report.afterwards.push("everyone who uses the command line runs: keymesh context set --refresh".into());
        Ok(())
    }

    /// Admits the successors, unless the mesh is `stuck`. Returns true if that is done.
    fn admit(&mut self, env: &mut Env, mesh: &FetchedDocument, stuck: Option<StepState>) -> Result<bool, AdminError> {
        if self.nodes.successors.is_empty() {
            return Ok(true);
        }
        let new = self.nodes.successors.iter().filter(|card| !mesh.mesh().nodes.contains_key(&card.node));
        let bodies: Vec<Body> = new.cloned().map(Body::AdmitNode).collect();
        let state = match stuck.filter(|_| !bodies.is_empty()) {
            Some(state) => state,
            None => match self.claim(env, mesh, &bodies)? {
                Some(state) => state,
                None => {
                    if !self.nodes.invites.is_empty() {
                        let admitted = admit(env, &self.nodes.invites)?;
                        env.progress(Output::from(admitted).text);
                        env.forget_mesh_document();
                    }
                    if self.nodes.invites.len() < self.nodes.successors.len() {
                        let mut changes = ChangeSet::on_mesh(env)?;
                        bodies.iter().try_for_each(|body| changes.add(env, body).map(drop))?;
                        changes.send_everything(env)?;
                    }
                    turn::confirming()
                }
            },
        };
        Ok(self.record(
            name_of(&mesh.document),
            format!("admit {}", list_words(&names_of(&self.nodes.successors))),
            state,
        ))
    }

    /// Takes the next step in every tenant that a node stores or that the context contains.
    fn move_tenants(&mut self, env: &Env, mesh: &FetchedDocument, reports: &[NodeReport]) -> Result<(), AdminError> {
        let mut tenants: BTreeMap<TenantId, (String, BTreeSet<NodeId>)> =
            env.context.tenants.iter().map(|(name, id)| (*id, (name.clone(), BTreeSet::new()))).collect();
        for status in reports.iter().filter_map(NodeReport::status) {
            for held in status.documents.iter().filter(|held| held.document != status.mesh.into()) {
                let known = tenants.entry(held.document.into()).or_insert_with(|| (held.name.clone(), BTreeSet::new()));
                known.1.insert(status.node);
            }
        }
        for (id, (name, stored_at)) in tenants {
            let (what, state) = match connect::tenant_document(env, Some(&id.to_string()), NodeSelection::All) {
                Ok(read) => {
                    self.move_tenant(env, read)?;
                    continue;
                }
                Err(error) if is_hidden(&error) && !stored_at.is_empty() => match self.hidden(mesh, &stored_at) {
                    Some(why) => ("move it", StepState::Blocked { why }),
                    None => continue,
                },
                Err(error) => ("read it", StepState::Blocked { why: error.to_string() }),
            };
            self.record(format!("tenant {name}"), what.to_owned(), state);
        }
        Ok(())
    }

    /// Returns why a tenant that the user may not read delays the removal. Nodes keep a tenant's document after they were
    /// displaced, and report what it needs only after the removal, so the user has to ask its admins.
    fn hidden(&self, mesh: &FetchedDocument, stored_at: &BTreeSet<NodeId>) -> Option<String> {
        let is_member = |node: &NodeId| self.nodes.leaves(node) && mesh.mesh().nodes.contains_key(node);
        if stored_at.iter().all(|node| self.nodes.leaves(node)) {
            Some("only nodes that leave store it; its admins must run the command".to_owned())
        } else if stored_at.iter().any(is_member) && !self.command.tenants_ready {
            Some(
                "your key may not read it; its admins must run the command, and an operator then adds --tenants-ready"
                    .into(),
            )
        } else {
            None
        }
    }

    /// Removes the nodes that leave. Returns true once they have lost their votes, which they cannot while the mesh is `stuck`.
    fn remove(&mut self, env: &Env, mesh: &FetchedDocument, stuck: Option<StepState>) -> Result<bool, AdminError> {
        let is_left = |card: &&NodeCard| mesh.document.standing(&card.node) != Standing::Removed;
        let left: Vec<NodeCard> = self.nodes.leaving.iter().filter(is_left).cloned().collect();
        let members = left.iter().filter(|card| mesh.mesh().nodes.contains_key(&card.node));
        let bodies: Vec<Body> = members.map(|card| Body::RemoveNode(card.node)).collect();
        // A removed node votes until more than half of the operators have agreed.
        let needed = majority(mesh.mesh().admins.len());
        let mut seated = mesh.document.seated_nodes();
        seated.retain(|seated| self.nodes.leaves(&seated.card.node) && seated.removed_by.len() < needed);
        let waits = match seated.first().filter(|_| bodies.is_empty()) {
            Some(seated) => match turn::of_signers(&mesh.mesh().admins, &self.me, &seated.removed_by, needed) {
                None => self.begin(env, &[Body::Endorse(seated.removal)])?,
                others => others,
            },
            None if bodies.is_empty() && !left.is_empty() => Some(stuck.unwrap_or_else(turn::confirming)),
            None => self.claim(env, mesh, &bodies)?,
        };
        let state = match waits {
            Some(state) => state,
            None => remove::remove(env, &left, Consent::GIVEN).map(|_| turn::confirming())?,
        };
        Ok(self.record(name_of(&mesh.document), format!("remove {}", list_words(&self.report.leaving)), state))
    }

    /// Returns true if all nodes of the mesh report that none of their tenants needs the removed nodes. This covers the
    /// tenants that the user may not read.
    fn confirm(&mut self, mesh: &FetchedDocument, reports: &[NodeReport]) -> bool {
        // At this time, every removal counts as recent, so all are listed.
        let mut removed = removed_nodes(&mesh.document, reports, WallTime(0));
        removed.retain(|node| self.nodes.leaves(&node.node));
        let needed_by: BTreeSet<String> = removed.iter().flat_map(|node| node.needed_by.clone()).collect();
        let statuses = || reports.iter().filter_map(NodeReport::status);
        // A node reports what it needs only once it knows of the removal.
        let is_informed = |node: &NodeId| {
            let status = statuses().find(|status| status.node == *node);
            status.is_some_and(|status| status.peers.iter().all(|peer| !self.nodes.leaves(&peer.node)))
        };
        let others = mesh.mesh().nodes.values().filter(|card| card.is_reachable() && !is_informed(&card.node));
        let others: Vec<String> = others.map(|card| card.name.clone()).collect();
        let state = if !needed_by.is_empty() {
            let tenants = list_words(&needed_by.into_iter().collect::<Vec<_>>());
            StepState::Blocked { why: format!("the admins of {tenants} must run the command") }
        } else if !others.is_empty() {
            StepState::Nodes { why: format!("no confirmation from {}; all nodes have to run", list_words(&others)) }
        } else if removed.iter().any(|node| !node.may_be_erased) {
            StepState::Blocked { why: "nodes of earlier versions do not report this; upgrade them".to_owned() }
        } else {
            StepState::Done
        };
        self.record(name_of(&mesh.document), "check that no tenant needs them".to_owned(), state)
    }

    /// Returns the state of the step that consists of these changes, or `None` if the caller has to sign them now.
    fn claim(&mut self, env: &Env, held: &FetchedDocument, bodies: &[Body]) -> Result<Option<StepState>, AdminError> {
        let is_other_tenant = |tenant: TenantId| self.only.is_some_and(|only| only != tenant);
        match turn::of(&held.document, &self.me, bodies) {
            None if held.document.tenant().is_some_and(|tenant| is_other_tenant(tenant.tenant)) => {
                Ok(Some(StepState::Blocked { why: "run the command without --tenant".to_owned() }))
            }
            None => self.begin(env, bodies),
            state => Ok(state),
        }
    }

    /// Like [`Run::claim`], once it is the user's turn. Asks before the first signature.
    fn begin(&mut self, env: &Env, bodies: &[Body]) -> Result<Option<StepState>, AdminError> {
        if bodies.iter().all(|body| self.signed.contains(body)) {
            return Ok(Some(turn::confirming()));
        }
        if self.signed.is_empty() {
            env.note_changed(ChangedDocument::Mesh);
            self.command.consent.ask(env, || self.nodes.describe())?;
        }
        self.signed.extend_from_slice(bodies);
        Ok(None)
    }

    /// Adds a step to the report. Returns true if it is done.
    fn record(&mut self, document: String, what: String, state: StepState) -> bool {
        let is_done = state == StepState::Done;
        self.report.steps.push(Step { document, what, state });
        is_done
    }

    /// Says in an error that earlier steps remain.
    fn interrupted(&self, mut error: AdminError) -> AdminError {
        if self.signed.is_empty() {
            return error;
        }
        if error.kind == ErrorKind::Declined {
            "this step was not signed".clone_into(&mut error.message);
        }
        error.hint("earlier steps remain in effect, and the same command continues")
    }
}

/// Returns the advice for operators if too few voters of the mesh are `up` to agree on changes.
fn without_quorum(mesh: &FetchedDocument, up: &BTreeSet<NodeId>) -> Option<StepState> {
    let committees = mesh.document.voters();
    let voters = committees.iter().flat_map(|committee| &committee.members);
    let (able, silent): (Vec<NodeId>, Vec<NodeId>) = voters.partition(|node| up.contains(*node));
    // This quorum leaves out the voters that were declared lost.
    if able.len() >= mesh.document.blocks().agreement(&committees)?.quorum() {
        return None;
    }
    let silent = Names::of_mesh(&mesh.mesh().with_former_nodes()).sorted(&silent);
    let why = format!(
        "too few voters answer; start {}, or if their disks are destroyed: keymesh mesh lost {}",
        list_words(&silent),
        silent.join(" ")
    );
    Some(StepState::Blocked { why })
}

fn names_of(cards: &[NodeCard]) -> Vec<String> {
    cards.iter().map(|card| card.name.clone()).collect()
}

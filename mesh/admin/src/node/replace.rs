//! Some nodes leave, and others take over their tenants and shares.
//!
//! The command stores nothing. Each round reads the documents, and takes the next step in each of them:
//!
//! 1. The mesh admits the successors.
//! 2. Each tenant moves to them, and displaces the nodes that leave (`tenant`).
//! 3. The mesh removes these nodes, and all others confirm that nothing needs them.
//!
//! So anyone can repeat it at any time, and it endorses what others have proposed (`turn`). It never declares a node lost,
//! because that cannot be undone. A run can also stay until the others have signed (`waiting`).

mod nodes;
mod spare;
mod tenant;
mod turn;
mod waiting;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use keymesh_mesh::state::departures::Standing;
use keymesh_wire::body::{Body, NodeCard};
use keymesh_wire::ids::{DocumentId, NodeId, PrincipalId, StatementId, TenantId};
use keymesh_wire::printable::shell_word;
use keymesh_wire::quorum::majority;
use keymesh_wire::time::{Millis, WallTime};

use self::nodes::Nodes;
use self::waiting::Waiting;
use super::admit::admit;
use super::invite::read_invite;
use super::remove;
use crate::error::AdminError;
use crate::plan::{Draft, Procedure, after_earlier_steps};
use crate::report::handover::{HandoverReport, Readiness, Step, StepState};
use crate::report::removed_nodes::removed_nodes;
use crate::report::status::NodeReport;
use crate::report::status::conditions::surroundings;
use crate::rules::lockout::Role;
use crate::session::change_set::{ChangeSet, SubmitReport, name_of};
use crate::session::connect::{self, FetchedDocument, NodeSelection};
use crate::session::env::{ChangedDocument, Env};
use crate::session::node_reports::query_nodes;
use crate::session::places::is_hidden;
use crate::session::retired_tenants;
use crate::session::saved::remember_card;
use crate::session::tenant_lookup;
use crate::text::Render;
use crate::text::format::list_words;
use crate::text::names::Names;
use crate::text::view::{Detail, View};
use crate::warning::WarningKind;

/// The nodes that leave, and those that take over.
#[derive(Debug, Clone)]
pub struct Replacement {
    /// The names or ids of the nodes that leave, unless all at `provider` do.
    pub old: Vec<String>,
    pub provider: Option<String>,
    /// The invites of new nodes, or the names of admitted ones.
    pub with: Vec<String>,
    /// True if machines and gateways know a new node.
    pub machines_ready: bool,
    /// True if the admins of the tenants that the signer may not read have done their part.
    pub tenants_ready: bool,
    /// The longest time to wait for the nodes after each step.
    pub wait: Millis,
}

/// Plans a step. Its result are warnings.
type Signing = Box<dyn FnOnce(&mut Env) -> Result<Procedure<Vec<String>>, AdminError>>;

/// The names of tenants, with the nodes that store them.
type Tenants = BTreeMap<TenantId, (String, BTreeSet<NodeId>)>;

/// What a round has read, and has left to do.
struct Round {
    mesh: FetchedDocument,
    reports: Vec<NodeReport>,
    /// Set if the mesh cannot decide.
    stuck: Option<StepState>,
    tenants: Tenants,
}

/// One run of the command.
struct Run {
    command: Replacement,
    nodes: Nodes,
    me: PrincipalId,
    /// The only tenant to change, if the user named one.
    only: Option<TenantId>,
    /// The members that answer in this round, directly or through others.
    up: BTreeSet<NodeId>,
    /// The changes that this run has signed. It proposes none twice, so that it ends.
    signed: Vec<(DocumentId, Body)>,
    /// The proposals of others that this run has endorsed.
    endorsed: BTreeSet<StatementId>,
    /// The tenants whose other nodes have all ciphertexts.
    copied: BTreeSet<TenantId>,
    report: HandoverReport,
    /// The round in progress.
    round: Option<Round>,
    /// The step that has to be applied before the run continues.
    next: Option<Signing>,
    /// The steps that follow if this round is the last one.
    withdrawals: Vec<Signing>,
    /// True once the user has agreed to the replacement.
    is_agreed: bool,
    /// True if the last round signed something.
    has_signed: bool,
    waiting: Waiting,
}

/// Takes all steps that the signer can take now. The first one only asks for consent to the whole replacement, and the last one
/// saves the context.
pub fn replace(env: &mut Env, command: Replacement) -> Result<Procedure<HandoverReport>, AdminError> {
    replace_with_others(env, command, None)
}

/// Like [`replace`], but waits up to `patience` for each step that others have to sign, and then continues.
pub fn replace_with_others(
    env: &mut Env,
    command: Replacement,
    patience: Option<Millis>,
) -> Result<Procedure<HandoverReport>, AdminError> {
    let me = env.signer()?.principal();
    let only = env.tenant_flag().map(|_| tenant_lookup::tenant_id(env, None)).transpose()?;
    let nodes = Nodes::find(env.mesh_document()?, &command)?;
    let report = HandoverReport { leaving: names_of(&nodes.leaving), ..HandoverReport::default() };
    let (up, signed, endorsed, copied, round, next, withdrawals) = Default::default();
    let (is_agreed, has_signed) = (false, false);
    let waiting = Waiting::new(env.platform.instant(), command.wait, patience);
    let mut run = Run {
        command,
        nodes,
        me,
        only,
        up,
        signed,
        endorsed,
        copied,
        report,
        round,
        next,
        withdrawals,
        is_agreed,
        has_signed,
        waiting,
    };
    run.begin_round(env)?;
    run.advance(env)
}

impl Run {
    /// Continues up to the next step that signs something, or to the end.
    fn advance(mut self, env: &mut Env) -> Result<Procedure<HandoverReport>, AdminError> {
        loop {
            if self.next.is_some() && !self.is_agreed {
                return Ok(self.ask(env));
            }
            if let Some(step) = self.next.take() {
                return self.take(env, step);
            }
            let result = match self.round.take() {
                Some(round) => self.continue_round(env, round),
                // Ask now, so that the user can leave the terminal.
                None if !self.is_agreed && self.waiting.expects_others(&self.report.steps) => return Ok(self.ask(env)),
                None if self.awaits_next_round(env) => {
                    env.forget_mesh_document();
                    self.begin_round(env)
                }
                None if !self.withdrawals.is_empty() => {
                    self.next = self.withdrawals.pop();
                    Ok(())
                }
                None => return Ok(Draft::with(self).step(|env, run| run.end(env).map(Procedure::Done))),
            };
            result.map_err(|error| if self.is_agreed { after_earlier_steps(error) } else { error })?;
        }
    }

    /// Returns the step that asks for consent to the whole replacement.
    fn ask(self, env: &Env) -> Procedure<HandoverReport> {
        env.note_changed(ChangedDocument::Mesh);
        let impact = self.nodes.describe().into_iter().chain(self.waiting.describe()).collect();
        Draft::with(Self { is_agreed: true, ..self }).warn(impact).step(|env, mut run| {
            // Others may have signed while the user read the question, so plan the first step again.
            if run.waiting.is_patient() {
                (run.next, run.round, run.signed, run.endorsed) = Default::default();
                (run.has_signed, run.waiting.leads) = (true, true);
            }
            run.advance(env)
        })
    }

    /// Plans a step, and continues after it.
    fn take(mut self, env: &mut Env, step: Signing) -> Result<Procedure<HandoverReport>, AdminError> {
        env.begin_change();
        step(env).map_err(after_earlier_steps)?.on_end(env, |env, warnings| {
            self.report.warnings.extend(warnings.map_err(after_earlier_steps)?);
            self.advance(env)
        })
    }

    /// Returns true if another round can make progress, after a pause unless this one has signed something.
    fn awaits_next_round(&mut self, env: &Env) -> bool {
        let now = env.platform.instant();
        self.waiting.news(&self.report.steps, now).into_iter().for_each(|step| {
            let command = env.mesh_document().map(|mesh| self.nodes.command_line(mesh, &self.command));
            env.progress(format!("{}: {}", step.text(), command.unwrap_or_default()));
        });
        if std::mem::take(&mut self.has_signed) {
            self.waiting.restart(now);
            return true;
        }
        self.waiting.pause(&self.report.steps, now).map(|pause| env.platform.sleep(pause)).is_some()
    }

    fn end(mut self, env: &mut Env) -> Result<HandoverReport, AdminError> {
        self.report.command = self.nodes.command_line(env.mesh_document()?, &self.command);
        if self.report.may_be_erased {
            env.context.nodes.retain(|known| !self.nodes.leaves(&known.node));
        }
        env.save()?;
        Ok(self.report)
    }

    /// Reads everything, and admits the successors. The round ends here until that is done.
    fn begin_round(&mut self, env: &mut Env) -> Result<(), AdminError> {
        (self.report.steps, self.report.afterwards, self.report.unconfirmed, self.withdrawals) = Default::default();
        let (mesh, reports) = (env.mesh_document()?.clone(), query_nodes(env)?.1);
        self.up = surroundings(&reports, BTreeMap::new(), env.now()).up;
        let stuck = without_quorum(&mesh, &self.up);
        // A removed node may still vote in the mesh, but gets no data of tenants.
        self.up.retain(|node| mesh.mesh().nodes.contains_key(node));
        if !self.admit(&mesh, stuck.clone()) {
            return Ok(());
        }
        self.note_spare_proposals(&mesh.document, ChangeSet::on_mesh);
        // Without their doors, the command could read nothing once the other nodes are gone.
        for card in &self.nodes.successors {
            if env.context.nodes.iter().all(|known| known.node != card.node) {
                remember_card(env, card);
            }
        }
        self.round = Some(Round { tenants: tenants(env, &reports), mesh, reports, stuck });
        Ok(())
    }

    /// Takes the next step in the next tenant or, after the last one, in the mesh.
    fn continue_round(&mut self, env: &Env, mut round: Round) -> Result<(), AdminError> {
        if let Some((id, (name, stored_at))) = round.tenants.pop_first() {
            let statuses = || round.reports.iter().filter_map(NodeReport::status);
            let has_answered =
                |node: &NodeId| statuses().any(|status| status.node == *node && !status.documents.is_empty());
            if retired_tenants::among(round.reports.iter().map(NodeReport::status)).contains(&id) {
                self.skip_retired(&name);
            } else if stored_at.is_empty() && round.mesh.mesh().nodes.keys().all(has_answered) {
                self.report.afterwards.push(format!("tenant {name} of your context is on no node, and was left out"));
            } else {
                self.visit_tenant(env, &round.mesh, id, &name, &stored_at)?;
            }
            self.round = Some(round);
            return Ok(());
        }
        let Round { mesh, reports, stuck, .. } = round;
        let is_moved = self.report.steps.iter().all(|step| step.state == StepState::Done);
        self.report.may_be_erased = is_moved && self.remove(&mesh, stuck) && self.confirm(&mesh, &reports);
        self.report.afterwards.push("everyone who uses the command line runs: keymesh context set --refresh".into());
        Ok(())
    }

    /// Admits the successors, unless the mesh is `stuck`. Returns true if that is done.
    fn admit(&mut self, mesh: &FetchedDocument, stuck: Option<StepState>) -> bool {
        if self.nodes.successors.is_empty() {
            return true;
        }
        let new = self.nodes.successors.iter().filter(|card| !mesh.mesh().nodes.contains_key(&card.node));
        let bodies: Vec<Body> = new.cloned().map(Body::AdmitNode).collect();
        let state = stuck.filter(|_| !bodies.is_empty()).or_else(|| self.claim(mesh, &bodies)).unwrap_or_else(|| {
            let (invites, successors) = (self.nodes.invites.clone(), self.nodes.successors.clone());
            let others = (invites.len() < self.nodes.successors.len()).then_some(bodies);
            self.sign(move |env| admission(env, &invites, &successors, others));
            turn::confirming()
        });
        self.record(name_of(&mesh.document), format!("admit {}", list_words(&names_of(&self.nodes.successors))), state)
    }

    /// Leaves a retired tenant where it is.
    fn skip_retired(&mut self, name: &str) {
        let (nodes, save) =
            (list_words(&self.report.leaving), format!("keymesh audit --format jsonl --tenant {}", shell_word(name)));
        let advice = format!(
            "FIRST, if the retired tenant {name} was on {nodes}, and its audit records are needed, save them: {save}"
        );
        self.report.afterwards.insert(0, advice);
    }

    /// Reads a tenant, and takes its next step.
    fn visit_tenant(
        &mut self,
        env: &Env,
        mesh: &FetchedDocument,
        id: TenantId,
        name: &str,
        stored_at: &BTreeSet<NodeId>,
    ) -> Result<(), AdminError> {
        let (what, state) = match connect::tenant_document(env, Some(&id.to_string()), NodeSelection::All) {
            // A node that was displaced earlier does not know of the retirement.
            Ok(read) if read.held.tenant().has_ended() => {
                self.skip_retired(name);
                return Ok(());
            }
            Ok(read) => return self.move_tenant(env, read),
            Err(error) if is_hidden(&error) && !stored_at.is_empty() => match self.hidden(mesh, stored_at) {
                Some(why) => ("move it", StepState::Blocked { why }),
                None => {
                    let nodes = list_words(&self.report.leaving);
                    let advice = format!(
                        "FIRST, if tenant {name} was on {nodes}, let its admins save the audit records there: keymesh audit save --help"
                    );
                    self.report.afterwards.insert(0, advice);
                    return Ok(());
                }
            },
            Err(error) => ("read it", StepState::Blocked { why: error.to_string() }),
        };
        self.record(format!("tenant {name}"), what.to_owned(), state);
        Ok(())
    }

    /// Returns why a tenant that the user may not read delays the removal. Nodes keep a tenant's document after they were
    /// displaced, and report what it needs only after the removal, so the user has to ask its admins.
    fn hidden(&mut self, mesh: &FetchedDocument, stored_at: &BTreeSet<NodeId>) -> Option<String> {
        let is_member = |node: &NodeId| self.nodes.leaves(node) && mesh.mesh().nodes.contains_key(node);
        if stored_at.iter().all(|node| self.nodes.leaves(node)) {
            Some("only nodes that leave store it; its admins must run the command".to_owned())
        } else if stored_at.iter().any(is_member) && !self.command.tenants_ready {
            self.report.unconfirmed.insert(Readiness::Tenants);
            Some(format!(
                "your key may not read it; its admins must run the command, and an operator then adds {}",
                Readiness::Tenants
            ))
        } else {
            None
        }
    }

    /// Removes the nodes that leave. Returns true once they have lost their votes, which they cannot while the mesh is `stuck`.
    fn remove(&mut self, mesh: &FetchedDocument, stuck: Option<StepState>) -> bool {
        let is_left = |card: &&NodeCard| mesh.document.standing(&card.node) != Standing::Removed;
        let left: Vec<NodeCard> = self.nodes.leaving.iter().filter(is_left).cloned().collect();
        let members = left.iter().filter(|card| mesh.mesh().nodes.contains_key(&card.node));
        let bodies: Vec<Body> = members.map(|card| Body::RemoveNode(card.node)).collect();
        // A removed node votes until more than half of the operators have agreed.
        let needed = majority(mesh.mesh().admins.len());
        let mut seated = mesh.document.seated_nodes();
        seated.retain(|seated| self.nodes.leaves(&seated.card.node) && seated.removed_by.len() < needed);
        let waits = match seated.first().filter(|_| bodies.is_empty()) {
            Some(seated) => {
                match turn::of_signers(&mesh.mesh().admins, Role::Operator, &self.me, &seated.removed_by, needed) {
                    None => self.begin(&[(mesh.document.id(), Body::Endorse(seated.removal))]),
                    others => others,
                }
            }
            None if bodies.is_empty() && !left.is_empty() => Some(stuck.unwrap_or_else(turn::confirming)),
            None => self.claim(mesh, &bodies),
        };
        let state = waits.unwrap_or_else(|| {
            self.sign(|env| {
                // The user has agreed to this removal already, so the step has no impact to show.
                let plan = remove::remove(env, left)?;
                let changes = plan.consequences().changes.clone();
                Ok(Draft::with(plan).changes(changes).then(|env, plan| plan.apply(env).map(|_| Vec::new())).into())
            });
            turn::confirming()
        });
        self.record(name_of(&mesh.document), format!("remove {}", list_words(&self.report.leaving)), state)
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
        } else if let Some(node) = removed.iter().find(|node| !node.lacking_members.is_empty()) {
            let lacking = list_words(&node.lacking_members);
            StepState::Nodes {
                why: format!("ciphertexts are missing on {lacking}; if that lasts, see `keymesh status`"),
            }
        } else if removed.iter().any(|node| !node.may_be_erased) {
            StepState::Nodes { why: "not all nodes have reported; all nodes have to run".to_owned() }
        } else {
            StepState::Done
        };
        self.record(name_of(&mesh.document), "check that no tenant needs them".to_owned(), state)
    }

    /// Returns the state of the step that consists of these changes, or `None` if the caller has to sign them now.
    fn claim(&mut self, held: &FetchedDocument, bodies: &[Body]) -> Option<StepState> {
        let is_other_tenant = |tenant: TenantId| self.only.is_some_and(|only| only != tenant);
        match turn::of(&held.document, &self.me, bodies) {
            None if held.document.tenant().is_some_and(|tenant| is_other_tenant(tenant.tenant)) => {
                Some(StepState::Blocked { why: "run the command without --tenant".to_owned() })
            }
            None => self.take_turn(held, bodies),
            state => state,
        }
    }

    /// Like [`Run::claim`], once the user's signature is missing. If two runs made the same proposal at the same time, one of
    /// them also endorses that of the other.
    fn take_turn(&mut self, held: &FetchedDocument, bodies: &[Body]) -> Option<StepState> {
        let proposals = &turn::proposals_of_others(&held.document, &self.me, bodies) - &self.endorsed;
        // Tenants have equal placements.
        let bodies = &Vec::from_iter(bodies.iter().map(|body| (held.document.id(), body.clone())));
        let is_signed = bodies.iter().all(|body| self.signed.contains(body));
        self.waiting.has_company |= !proposals.is_empty();
        let can_collide = proposals.is_empty() || is_signed;
        if can_collide && self.waiting.lets_others_begin(bodies, turn::rank(&held.document, &self.me)) {
            return Some(turn::confirming());
        }
        self.waiting.leads = !proposals.is_empty();
        let state = self.begin(bodies).filter(|_| proposals.is_empty());
        self.endorsed.extend(proposals);
        state
    }

    /// Remembers that this run signs these changes. Returns their state if it has done so before.
    fn begin(&mut self, bodies: &[(DocumentId, Body)]) -> Option<StepState> {
        if bodies.iter().all(|body| self.signed.contains(body)) {
            return Some(turn::confirming());
        }
        self.signed.extend_from_slice(bodies);
        None
    }

    /// Sets the next step. The caller records a state other than done, so that nothing builds on the step in this round.
    fn sign(&mut self, step: impl FnOnce(&mut Env) -> Result<Procedure<Vec<String>>, AdminError> + 'static) {
        assert!(self.next.replace(Box::new(step)).is_none(), "one step at a time");
        self.has_signed = true;
    }

    /// Adds a step to the report. Returns true if it is done.
    fn record(&mut self, document: String, what: String, mut state: StepState) -> bool {
        // The user's consent does not cover reversing a later decision, such as the removal of a stolen successor.
        if self.next.is_some() && self.waiting.was_done(&document, &what) {
            self.next = None;
            self.has_signed = false;
            self.waiting.give_up();
            state = StepState::Blocked {
                why: "this step was undone while the command waited; find out why before you repeat it".to_owned(),
            };
        }
        let is_done = state == StepState::Done;
        self.report.steps.push(Step { document, what, state });
        is_done
    }
}

/// Admits the nodes with these invites, and then signs the `others`.
fn admission(
    env: &mut Env,
    invites: &[PathBuf],
    confirmed: &[NodeCard],
    others: Option<Vec<Body>>,
) -> Result<Procedure<Vec<String>>, AdminError> {
    let rest = move |env: &Env| match others {
        Some(bodies) => sending(env, ChangeSet::on_mesh(env)?, &bodies, |env, changes| changes.send_everything(env)),
        None => Ok(Procedure::Done(Vec::new())),
    };
    if invites.is_empty() {
        return rest(env);
    }
    for path in invites {
        if !confirmed.contains(&read_invite(path, env.mesh()?)?.card) {
            return Err(AdminError::usage(format!("{} has changed since the command began", path.display())));
        }
    }
    admit(env, invites)?.and_then(env, |env, admitted| {
        env.progress(admitted.text(&View { width: None, detail: Detail::Summary }));
        admitted.remarks().for_each(|remark| env.note_warning(WarningKind::LimitedEffect, remark));
        env.forget_mesh_document();
        rest(env)
    })
}

/// Returns the step that signs `bodies` and passes them to `send`.
fn sending(
    env: &Env,
    mut changes: ChangeSet,
    bodies: &[Body],
    send: impl FnOnce(&Env, ChangeSet) -> Result<SubmitReport, AdminError> + 'static,
) -> Result<Procedure<Vec<String>>, AdminError> {
    bodies.iter().try_for_each(|body| changes.add(env, body).map(drop))?;
    Ok(Draft::of(env, changes).then(|env, changes| send(env, changes).map(|_| Vec::new())).into())
}

/// Returns the tenants that a node stores or that the context contains.
fn tenants(env: &Env, reports: &[NodeReport]) -> Tenants {
    let mut tenants: Tenants =
        env.context.tenants.iter().map(|(name, id)| (*id, (name.clone(), BTreeSet::new()))).collect();
    for status in reports.iter().filter_map(NodeReport::status) {
        for held in status.documents.iter().filter(|held| held.document != status.mesh.into()) {
            let known = tenants.entry(held.document.into()).or_insert_with(|| (held.name.clone(), BTreeSet::new()));
            known.1.insert(status.node);
        }
    }
    tenants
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

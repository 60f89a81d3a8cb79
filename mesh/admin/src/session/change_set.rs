//! Change sets: statements are signed here, evaluated here as every node will evaluate them, and only then sent.
//!
//! A statement names the newest statements that its author saw, so it builds on a document that was just fetched. Nodes
//! would store and forward a void statement without effect, so the command refuses to send one. If an equal proposal is
//! pending, the command endorses that one, and if it is in effect, nothing is left to do ([`super::equal_proposal`]).
//!
//! A command ends when the next one can build on it: voters have confirmed the change, custodians have created a new root,
//! and the nodes have all this ([`super::spread`]). It relies on no single acknowledgement ([`super::confirmation`]).
//!
//! Statements about one key or instance do not need the whole document: see [`super::partial_tenant`].

mod assessment;
mod base_state;
mod batch;
mod steps;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use keymesh_advisor::effects::Warning;
use keymesh_advisor::partial_state::PartialState;
use keymesh_advisor::proposal::fate::Fate;
use keymesh_client::committee_proof::count_named_by;
use keymesh_client::error::ClientError;
use keymesh_mesh::masks::Sealed;
use keymesh_mesh::state::tenant::{Admin, Root};
use keymesh_mesh::state::{Document, DocumentState};
use keymesh_wire::body::{Body, KeyState, MaskScope};
use keymesh_wire::entries::Stage;
use keymesh_wire::ids::{DocumentId, NodeId, PrincipalId, RootId, StatementId};
use keymesh_wire::kinds::EndorsementRule;
use keymesh_wire::sign::Signer;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::WallTime;

pub(crate) use self::base_state::BaseState;
use super::confirmation::Confirmation;
use super::connect::{self, Delivery, FetchedDocument, FetchedTenant, NodeSelection, Reader};
use super::denial_journal::{self, replay, rules};
use super::env::{ChangedDocument, Door, Env};
use super::equal_proposal::EqualProposal;
use super::final_rights::settled_document;
use super::partial_tenant::PartialTenant;
use super::partition::{self, OtherSides};
use super::right::Right;
use super::spread::AwaitedChange;
use super::{known_admins, level_gate};
use crate::change::{self, Change};
use crate::error::{AdminError, ErrorKind};
use crate::report::outcome::{ChangeOutcome, SentReport, SentStatement, StatementStatus, Unconfirmed};
use crate::text::format::list_words;
use crate::warning::WarningKind;

/// Time that a command waits for the document's voters to confirm a change.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(10);
/// Further time for the first block after a restore, because the new nodes first have to find each other.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(20);
/// Time that a command waits for custodians to create a root.
const GENERATION_TIMEOUT: Duration = Duration::from_secs(20);

/// Statements that were signed on one document and are not sent yet.
#[derive(Debug)]
pub struct ChangeSet<G = FetchedDocument> {
    /// The document, including the statements signed so far.
    pub held: G,
    pub signer: Arc<dyn Signer>,
    doors: Vec<Door>,
    changes: Vec<Item>,
    /// The steps of a change whose proposal is among `changes`. They are sent first.
    steps: Vec<CheckedStatement>,
    /// The change that one of `changes` proposes or supports as a whole.
    whole: Option<Change>,
    blobs: Vec<Vec<u8>>,
    is_journaled: bool,
    is_gated: bool,
    is_raced: bool,
    warnings: Vec<Warning>,
    is_left_to_command: fn(&Warning) -> bool,
    /// The state before the first decision that changes which losses the mesh survives.
    state_before: Option<Arc<DocumentState>>,
}

/// One statement of a set.
#[derive(Debug)]
struct Item {
    /// The statement to send. Absent if the signer already supports an equal proposal.
    signed: Option<CheckedStatement>,
    /// The pending proposal that the signer supports instead of proposing the same.
    equal: Option<EqualProposal>,
}

impl Item {
    /// Returns the statement that makes the change.
    fn statement(&self) -> Option<&CheckedStatement> {
        self.equal.as_ref().map(|equal| &equal.statement).or(self.signed.as_ref())
    }
}

/// The result of sending a change set.
#[derive(Debug)]
pub struct SubmitReport<G = FetchedDocument> {
    pub statements: Vec<SentStatement>,
    /// The nodes that accepted them.
    pub delivery: Delivery,
    pub unconfirmed: Option<Unconfirmed>,
    /// The document, including them.
    pub held: G,
}

impl ChangeSet {
    /// Starts a change set on the tenant of the flag or context.
    pub(crate) fn on_tenant(env: &Env) -> Result<Self, AdminError> {
        Self::on_named_tenant(env, None)
    }

    /// Like [`ChangeSet::on_tenant`], for operations that conclude from the document that nothing is due, or that nothing depends
    /// on what they end. One node's old state must not lead to that conclusion (I12).
    pub(crate) fn on_confirmed_tenant(env: &Env) -> Result<Self, AdminError> {
        let changes = Self::on_tenant(env)?;
        changes.held.ensure_confirmed(env).map(|()| changes)
    }

    /// Starts a change set on a tenant; without a name, on that of the flag or context.
    pub(crate) fn on_named_tenant(env: &Env, named: Option<&str>) -> Result<Self, AdminError> {
        let signer = env.signer()?;
        let FetchedTenant { held, doors } = settled_document(env, named, NodeSelection::First)?;
        note_tenant(env, held.tenant());
        Ok(Self::on(held, doors, signer))
    }

    /// Starts a change set on the mesh.
    pub(crate) fn on_mesh(env: &Env) -> Result<Self, AdminError> {
        let signer = env.signer()?;
        let held = env.mesh_document()?.clone();
        let doors = connect::all_doors(env, &held.document);
        env.note_changed(ChangedDocument::Mesh);
        Ok(Self::on(held, doors, signer))
    }

    /// Sends each node the statements that it did not show. A new node has only the genesis.
    pub(crate) fn send_everything(self, env: &Env) -> Result<SubmitReport, AdminError> {
        let lacking = self.doors.iter().map(|door| (door.address, self.held.lacking(door))).collect();
        self.deliver(env, &lacking, NodeSelection::All)
    }
}

impl ChangeSet<PartialTenant> {
    /// Starts a change set on a tenant that was read in part.
    pub fn on_part(env: &Env, part: PartialTenant) -> Result<Self, AdminError> {
        let doors = part.doors().to_vec();
        note_tenant(env, part.tenant());
        Ok(Self::on(part, doors, env.signer()?))
    }
}

impl<G: BaseState> ChangeSet<G> {
    /// Starts a change set on a document that was fetched before.
    pub fn on(held: G, doors: Vec<Door>, signer: Arc<dyn Signer>) -> Self {
        Self {
            held,
            signer,
            doors,
            changes: Vec::new(),
            steps: Vec::new(),
            whole: None,
            blobs: Vec::new(),
            is_journaled: true,
            is_gated: true,
            is_raced: false,
            warnings: Vec::new(),
            is_left_to_command: |_| false,
            state_before: None,
        }
    }

    /// Sends the statements to one node first, which all commands choose alike. Otherwise, each node could accept another of
    /// several conflicting changes.
    pub(crate) fn raced(self) -> Self {
        Self { is_raced: true, ..self }
    }

    /// Marks the statements as repetitions from the journal of denials. They stay out of it, and a document of any level needs them.
    pub(crate) fn repeating_journal(self) -> Self {
        Self { is_journaled: false, is_gated: false, ..self }
    }

    /// Reads the document again and drops the statements that were not sent.
    pub(crate) fn reread(&mut self, env: &Env) -> Result<(), AdminError> {
        (self.changes, self.steps, self.whole, self.blobs, self.warnings, self.state_before) = Default::default();
        self.held.reread(env)
    }

    /// Adds nodes to send to.
    pub(crate) fn also_to(&mut self, doors: impl IntoIterator<Item = Door>) {
        for door in doors {
            if !self.doors.iter().any(|known| known.address == door.address) {
                self.doors.push(door);
            }
        }
    }

    /// Returns the doors of nodes that may hold the document.
    pub fn doors(&self) -> &[Door] {
        &self.doors
    }

    pub fn document(&self) -> DocumentId {
        self.held.id()
    }

    /// Adds a ciphertext that a statement names, and its envelope.
    pub fn add_ciphertext(&mut self, sealed: Sealed) {
        for blob in sealed.into_blobs() {
            // Many versions have the same envelope.
            if !self.blobs.contains(&blob) {
                self.blobs.push(blob);
            }
        }
    }

    /// Signs a statement on top of everything seen and signed so far. If an equal proposal is pending, endorses that one
    /// and returns its id. If one is in effect and nothing changed since, signs nothing and returns its id.
    ///
    /// # Errors
    /// [`ErrorKind::NotEntitled`] if it would be void.
    pub fn add(&mut self, env: &Env, body: &Body) -> Result<StatementId, AdminError> {
        let who = self.signer.principal();
        let unsent: Vec<&CheckedStatement> = self.changes.iter().filter_map(|change| change.signed.as_ref()).collect();
        let equal = self.held.equal_proposal(env, &who, body, &unsent);
        let is_done = equal.as_ref().is_some_and(|equal| equal.is_done);
        let warnings = if is_done { Vec::new() } else { self.assess(env, body) };
        self.keep_state_before(body);
        let id = self.add_or_support(env, body, equal)?;
        self.warn(env, warnings);
        Ok(id)
    }

    fn add_or_support(
        &mut self,
        env: &Env,
        body: &Body,
        equal: Option<EqualProposal>,
    ) -> Result<StatementId, AdminError> {
        let who = self.signer.principal();
        let Some(equal) = equal else {
            let is_proposal = body.endorsement_rule() != EndorsementRule::Single;
            return self.add_at(if is_proposal { env.time_of_proposals() } else { env.now() }, body);
        };
        let id = equal.statement.id();
        let signed = match equal.is_done || equal.persons.contains(&who) {
            true => None,
            false => Some(self.held.sign(&*self.signer, env.now(), &Body::Endorse(id))?),
        };
        self.changes.push(Item { signed, equal: Some(equal) });
        Ok(id)
    }

    /// Signs a statement with a given time, on top of everything seen and signed so far.
    ///
    /// # Errors
    /// [`ErrorKind::NotEntitled`] if it would be void.
    pub(crate) fn add_at(&mut self, time: WallTime, body: &Body) -> Result<StatementId, AdminError> {
        self.check_level(body)?;
        let statement = self.held.sign(&*self.signer, time, body)?;
        let id = statement.id();
        self.changes.push(Item { signed: Some(statement), equal: None });
        Ok(id)
    }

    fn check_level(&self, body: &Body) -> Result<(), AdminError> {
        if self.is_gated { level_gate::check(&self.held, body) } else { Ok(()) }
    }

    /// Sends the statements to the first nodes that accept them, or to all.
    pub fn send(self, env: &Env, targets: NodeSelection) -> Result<SubmitReport<G>, AdminError> {
        let signed = self.steps.iter().chain(self.changes.iter().filter_map(|change| change.signed.as_ref()));
        // A change can build on statements that the set got before it.
        let mut signed: Vec<&CheckedStatement> = signed.collect();
        if let Some(document) = self.held.whole_document().filter(|_| !self.steps.is_empty()) {
            signed.sort_by_key(|own| document.graph().index(&own.id()));
        }
        let with_counts = signed
            .into_iter()
            .flat_map(|own| count_named_by(own).and_then(|id| self.held.find(&id)).into_iter().chain([own]));
        let statements: Vec<Vec<u8>> = with_counts.map(|statement| statement.bytes().to_vec()).collect();
        let needed = self.doors.iter().map(|door| (door.address, statements.clone())).collect();
        self.deliver(env, &needed, targets)
    }

    /// Sends the statements that each door needs, and waits until they are usable.
    fn deliver(
        mut self,
        env: &Env,
        needed: &BTreeMap<SocketAddr, Vec<Vec<u8>>>,
        targets: NodeSelection,
    ) -> Result<SubmitReport<G>, AdminError> {
        self.record_denials(env);
        let (mesh, blobs) = (env.mesh()?, std::mem::take(&mut self.blobs));
        let split = self.held.fetched().filter(|held| held.is_split());
        let others = split.map(|held| self.other_sides(env, held)).unwrap_or_default();
        let send = |door: &Door| others.deliver_to(env, door, mesh, &needed[&door.address], &blobs);
        let deliver =
            |doors: &[Door], targets| connect::deliver(env, doors, send, targets).map_err(|error| others.advise(error));
        let mut signed = self.changes.iter().filter_map(|change| change.signed.as_ref()?.body());
        if self.is_raced && signed.clone().next().is_some() && !signed.any(|body| self.takes_away(body)) {
            let mut in_order = self.doors.clone();
            in_order.sort_by_key(|door| (door.node, door.address));
            deliver(&in_order, NodeSelection::First)?;
        }
        let mut delivery = deliver(&self.doors, targets)?;
        if self.unsent().filter_map(CheckedStatement::body).any(|body| self.takes_away(body)) {
            partition::wait_for_gossip(env, &self.serving_doors(env), &mut delivery, send);
            self.reach_other_sides(env, &mut delivery, |others, door| {
                others.deliver_to(env, door, mesh, &needed[&door.address], &blobs)
            });
        }
        // A repetition signs nothing, but its proposal can still be lost.
        let is_open = self.changes.iter().any(|change| change.equal.as_ref().is_none_or(|equal| !equal.is_done));
        let confirmation = Confirmation::of(env, if is_open { self.storing_nodes() } else { BTreeSet::new() });
        let send = |door: &Door| send(door).ok();
        // The first node cannot delay the change, because the others get it before the wait. A node that lacked its parents
        // accepts it after the wait.
        confirmation.complete(&mut delivery, &self.doors, send);
        // An equal change may have arrived in the meantime, and its signatures add up. Without an answer, the earlier state counts.
        if !self.steps.is_empty() {
            let _ = self.held.reread(env);
        }
        self.wait_until_usable(env, &delivery);
        self.record_applied_steps(env);
        // The next command may already meet the history of a removed admin or a replaced root. Only final changes are remembered.
        let ends_trust =
            self.proposals().any(|made| matches!(made.body(), Some(Body::RemoveAdmin(_) | Body::ReplaceRoot(_))));
        if let Some(document) = self.held.whole_document().filter(|_| ends_trust) {
            known_admins::examine(env, document);
        }
        confirmation.complete(&mut delivery, &self.doors, send);
        let unconfirmed = confirmation.conclude(env, &delivery);
        Ok(self.sent(delivery, unconfirmed))
    }

    /// Returns the doors that may get statements of others. A context can also have former nodes, which must learn nothing more.
    fn serving_doors(&self, env: &Env) -> Vec<Door> {
        connect::serving_doors(env, &self.doors, &self.serving_nodes())
    }

    /// Returns what the nodes need from each other to accept the changes.
    fn other_sides(&self, env: &Env, held: &FetchedDocument) -> OtherSides {
        let signed = self.steps.iter().chain(self.changes.iter().filter_map(|change| change.signed.as_ref()));
        let signed = signed.map(CheckedStatement::id).collect();
        OtherSides::read(env, held, &self.serving_doors(env), &*self.signer, &signed)
    }

    /// Gives a restriction to the nodes that lack its parents, because they would continue to release keys.
    fn reach_other_sides(
        &self,
        env: &Env,
        delivery: &mut Delivery,
        send: impl Fn(&OtherSides, &Door) -> Result<NodeId, ClientError> + Sync,
    ) {
        let doors = self.serving_doors(env);
        if partition::behind(&doors, delivery).is_empty() {
            return;
        }
        // Users whose roles show only a part of the tenant cannot read it.
        let read = Reader::signed_in(env).and_then(|reader| reader.all(&doors, self.document(), "the document"));
        if let Ok(held) = read {
            let others = self.other_sides(env, &held);
            partition::repeat(env, &doors, delivery, |door| send(&others, door));
        }
        let named = |door: &Door| format!("{} ({})", door.name, door.address);
        let behind: Vec<String> = partition::behind(&doors, delivery).iter().map(named).collect();
        if !behind.is_empty() {
            env.warn(
                WarningKind::Partition,
                format_args!(
                    "{} refused this change, perhaps because of a partition. Unless you have already made it on \
                 that side, repeat the command with --node and one of these addresses",
                    list_words(&behind)
                ),
            );
        }
    }

    /// Returns true if a statement can take something away, so that no node's refusal may hold it back (I4).
    fn takes_away(&self, body: &Body) -> bool {
        match body {
            // A definition is in the state only once it is final.
            Body::SetFleet(new) => self.held.tenant().whole().is_none_or(|whole| whole.fleets.contains_key(&new.name)),
            // Only lists of unused keys are raced. If a node refuses one, admins can still destroy each key by its name.
            Body::SetKeyState(change) if change.state == KeyState::Destroyed => false,
            other => denial_journal::is_denial(other),
        }
    }

    /// Returns the nodes whose acknowledgements count. The previous nodes of a restore are gone.
    fn storing_nodes(&self) -> BTreeSet<NodeId> {
        let restored = self.proposals().find_map(|proposal| match proposal.body()? {
            Body::Restore(restore) => Some(restore.nodes.iter().copied().collect()),
            _ => None,
        });
        restored.unwrap_or_else(|| self.serving_nodes())
    }

    /// Returns the nodes that serve the document.
    fn serving_nodes(&self) -> BTreeSet<NodeId> {
        match self.held.whole_document() {
            Some(document) => document.state().serving_nodes(),
            None => self.held.tenant().possible_servers(),
        }
    }

    /// Saves the denials and lifts among the statements before they are sent, because a restored mesh may lack them.
    fn record_denials(&self, env: &Env) {
        let (mut denials, mut new_rules) = (Vec::new(), Vec::new());
        for signed in self.changes.iter().filter_map(|change| change.signed.as_ref()) {
            let endorsed = match signed.body() {
                Some(Body::Endorse(proposal)) => self.held.find(proposal),
                _ => None,
            };
            let proposal = endorsed.unwrap_or(signed);
            new_rules.extend(Some(proposal).filter(|one| self.is_journaled && one.body().is_some_and(rules::is_rule)));
            // A node may refuse a new fleet. After a restore, it would count as a lost change of the one that won.
            let is_new_fleet =
                |body: &Body| self.is_raced && matches!(body, Body::SetFleet(_)) && !self.takes_away(body);
            if self.is_journaled
                && proposal.body().is_some_and(|body| denial_journal::is_recorded(body) && !is_new_fleet(body))
            {
                denials.extend(
                    self.held.whole_document().into_iter().flat_map(|whole| replay::background(whole, proposal)),
                );
                denials.extend(endorsed.into_iter().chain([signed]));
            }
        }
        record(env, &denials);
        // The file only improves a warning, so a read-only directory is no reason for another one.
        let _ = env.context_path().map(|context| rules::append(context, &new_rules));
    }

    /// Waits until the next command can build on the changes, as far as that depends only on nodes.
    fn wait_until_usable(&mut self, env: &Env, delivery: &Delivery) {
        self.wait_while(env, CONFIRMATION_TIMEOUT, |set| {
            set.changes.iter().filter_map(Item::statement).any(|made| set.held.is_agreed(made))
                || set.proposals().any(|proposal| set.held.is_provisional(proposal))
                || set.has_open_withdrawal()
        });
        self.wait_while(env, RESTORE_TIMEOUT, |set| {
            set.proposals().any(|one| matches!(one.body(), Some(Body::Restore(_))))
                && set.proposals().all(|one| set.held.status(one).missing_endorsements() == 0)
                && set.proposals().any(|one| set.held.is_agreed(one))
        });
        let absent: BTreeSet<NodeId> = delivery.failed.iter().filter_map(|(door, _)| door.node).collect();
        self.wait_while(env, GENERATION_TIMEOUT, |set| {
            set.new_roots().any(|root| is_in_progress(set.held.tenant(), root, &absent))
        });
        let serving = self.serving_nodes();
        let serves = |door: &&Door| door.node.is_some_and(|node| serving.contains(&node) && !absent.contains(&node));
        let (accepted, others) =
            self.doors.iter().filter(serves).cloned().partition(|door| delivery.accepted.contains(door));
        let behind: Vec<String> =
            self.awaited().wait(env, accepted, others).into_iter().map(|door| door.name).collect();
        if !behind.is_empty() {
            env.warn(
                WarningKind::Behind,
                format_args!("this change has not reached {} yet; see `keymesh status`", list_words(&behind)),
            );
        }
    }

    /// Reads the document again while something is in progress.
    fn wait_while(&mut self, env: &Env, within: Duration, is_pending: impl Fn(&Self) -> bool) {
        let (until, mut pause) = (env.platform.instant() + within, Duration::from_millis(50));
        while is_pending(self) && env.platform.instant() < until {
            env.platform.sleep(pause);
            pause = (pause * 2).min(Duration::from_secs(1));
            if self.held.reread(env).is_err() {
                return;
            }
        }
    }

    /// Returns the statements that sending would make or endorse.
    pub(crate) fn unsent(&self) -> impl Iterator<Item = &CheckedStatement> {
        let new = self.changes.iter().filter(|change| change.signed.is_some()).filter_map(Item::statement);
        new.map(|made| match made.body() {
            Some(Body::Endorse(proposal)) => self.held.find(proposal).unwrap_or(made),
            _ => made,
        })
    }

    /// Returns the proposals that the changes make or endorse.
    fn proposals(&self) -> impl Iterator<Item = &CheckedStatement> {
        let about = self.changes.iter().filter_map(Item::statement).filter_map(|made| match made.body() {
            Some(Body::Endorse(proposal)) => self.held.find(proposal),
            _ => Some(made),
        });
        about.filter(|made| made.body().is_some_and(|body| body.endorsement_rule() != EndorsementRule::Single))
    }

    /// Returns the roots on which the admins agreed with these changes.
    fn new_roots(&self) -> impl Iterator<Item = &Root> {
        let tenant = self.held.whole_document().and_then(Document::tenant);
        self.proposals().filter_map(move |proposal| tenant?.roots.get(&RootId::from(proposal.id())))
    }

    /// Returns what shows that a node has the changes. The last statement builds on all others.
    fn awaited(&self) -> AwaitedChange {
        let last = self.changes.iter().rev().find_map(|change| change.signed.as_ref());
        let effective = self.proposals().filter(|proposal| self.held.status(proposal) == StatementStatus::Effective);
        let mut statements: Vec<_> = last.map(|last| (last.id(), Stage::Stored)).into_iter().collect();
        statements.extend(effective.map(|proposal| (proposal.id(), Stage::Effective)));
        // The custodians' attestations of a new root are the newest statements or their ancestors.
        if let Some(document) = self.held.whole_document().filter(|_| self.new_roots().any(|root| root.live)) {
            statements.extend(document.graph().heads().map(|head| (*head, Stage::Stored)));
        }
        AwaitedChange { document: self.document(), statements }
    }

    fn sent(self, delivery: Delivery, unconfirmed: Option<Unconfirmed>) -> SubmitReport<G> {
        let me = self.signer.principal();
        let report = |change: &Item| {
            let (statement, endorsement) = (change.statement()?, change.signed.as_ref().map(CheckedStatement::id));
            Some(SentStatement {
                statement: self
                    .held
                    .whole_document()
                    .map_or(statement.id(), |document| document.listed_as(&statement.id())),
                kind: statement.body().map_or("unknown", Body::kind),
                status: self.held.status(statement),
                provisional: self.held.is_provisional(statement),
                supported: change.equal.as_ref().map(|equal| equal.as_supported(&me, endorsement)),
            })
        };
        let statements = self.changes.iter().filter_map(report).collect();
        SubmitReport { statements, delivery, unconfirmed, held: self.held }
    }
}

/// Adds statements to the journal of denials, or warns that they are missing there.
fn record(env: &Env, statements: &[&CheckedStatement]) {
    let Ok(context) = env.context_path() else { return };
    if let Err(error) = denial_journal::append(context, statements) {
        let path = denial_journal::path(context);
        env.warn(
            WarningKind::File,
            format_args!(
                "cannot write {}: {error}; after a restore from an older backup, repeat this command",
                path.display()
            ),
        );
    }
}

/// Returns true if the custodians of a root are about to create it. That needs all of them.
fn is_in_progress(tenant: &PartialState, root: &Root, absent: &BTreeSet<NodeId>) -> bool {
    (root.committees.iter().any(|committee| committee.public.is_none())
        || tenant.masks().is_awaited(&root.id, MaskScope::Leased))
        && !absent.iter().any(|node| root.has_custodian(node))
}

/// Returns the error for a statement in a tenant to which `who` has no right.
pub(crate) fn not_entitled(tenant: &PartialState, who: PrincipalId, body: &Body) -> AdminError {
    let needs = Right::to(tenant, body).missing(tenant, &who, body);
    let error = refused(Some(tenant.admins()), who, body, format!("tenant {}", tenant.name()), "", needs);
    let is_in_files = change::is_operation(body) && !matches!(body, Body::SetOwner(_));
    match is_in_files && change::may_propose(tenant, &who) {
        true => error.hint("or propose it with a file: keymesh apply"),
        false => error,
    }
}

/// `option` selects the document in a command.
fn refused(
    admins: Option<&BTreeMap<PrincipalId, Admin>>,
    who: PrincipalId,
    body: &Body,
    document: String,
    option: &str,
    needs: String,
) -> AdminError {
    match admins.and_then(|admins| admins.get(&who)).filter(|admin| admin.suspended) {
        Some(Admin { person, .. }) => {
            let name = &person.name;
            let what = format!(
                "{name} is suspended in {document}, and can only propose or approve the removal of an admin; nothing was sent"
            );
            let hint =
                format!("more than half of all admins can lift the suspension: keymesh admin restore {name}{option}");
            AdminError::new(ErrorKind::Suspended, what).hint(hint)
        }
        None => {
            let what = format!("{who} has no right to {} in {document}: {needs}. Nothing was sent", body.kind());
            let hint = "sign with the key of a person who has the right (--as KEYFILE)";
            AdminError::new(ErrorKind::NotEntitled, what).hint(hint)
        }
    }
}

/// Returns the status of a statement in a document.
pub(crate) fn status_of(document: &Document, id: &StatementId) -> StatementStatus {
    match Fate::by_signatures(document, id) {
        Fate::Lacks { have, required } => StatementStatus::Waits { have, required },
        Fate::Agreed => StatementStatus::Agreed,
        Fate::InEffect | Fate::Overridden => StatementStatus::Effective,
        Fate::Outdated(_) | Fate::Closed(_) | Fate::Void => StatementStatus::Void,
    }
}

fn note_tenant(env: &Env, tenant: &PartialState) {
    env.note_changed(ChangedDocument::Tenant { id: tenant.id(), name: tenant.name().clone() });
}

/// Returns a document's name for output.
pub fn name_of(document: &Document) -> String {
    match (document.mesh(), document.tenant()) {
        (Some(mesh), _) => format!("mesh {}", mesh.name),
        (_, Some(tenant)) => format!("tenant {}", tenant.name),
        (None, None) => document.id().to_string(),
    }
}

impl<G> SubmitReport<G> {
    /// Returns the part of a command's report about the sent statements.
    pub fn report(&self) -> SentReport {
        SentReport {
            statements: self.statements.clone(),
            accepted_by: self.delivery.accepted.iter().map(|door| door.name.clone()).collect(),
            not_reached: connect::unreached(&self.delivery.failed),
            unconfirmed: self.unconfirmed,
        }
    }

    /// Returns the outcome of the command, whose statements did `what`.
    pub fn outcome(&self, what: impl Display) -> ChangeOutcome {
        ChangeOutcome::new(self.report(), what)
    }

    /// Returns true if all statements are in effect.
    pub fn is_effective(&self) -> bool {
        self.report().is_effective()
    }
}

//! The disasters of a scenario, which hit its first tenant after the mesh has recovered from all other faults.
//!
//! Admins and operators follow the manual, and users and agents continue in between. Nothing is tidied up first, so open
//! proposals and unfinished changes from the rest of the run are still there. [`super::losses`] destroys custodians,
//! [`super::backups`] all nodes, and [`super::promises`] checks I11 afterwards.

use std::collections::BTreeSet;

use keymesh_mesh::state::authority::EVERY_DOCUMENT;
use keymesh_mesh::state::tenant::{DealtSharing, Root};
use keymesh_mesh::state::{Document, DocumentState, TenantState};
use keymesh_wire::body::{Body, CommitteeSpec, MaskScope, RootReplacement, RootRetirement, RootSpec};
use keymesh_wire::ids::{DocumentId, NodeId, RootId, StatementId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::suite::LEVEL;

use super::people::Author;
use super::{FollowUp, Run};
use crate::people::Signer;
use crate::scenario::Disaster;
use crate::{draw, holders};

/// The tenant that disasters hit.
pub(super) const TENANT: usize = 0;
/// Time limit for each step of the admins, in virtual milliseconds. Voters wait up to three minutes for a lost leader.
pub(super) const PATIENCE: u64 = 400_000;
/// Time for which admins wait for something that a Byzantine custodian can prevent, in virtual milliseconds.
pub(super) const BRIEFLY: u64 = 15_000;
/// Number of acts of users and agents after each disaster.
const ACTS: usize = 6;

/// The result of a step. The error is a violation, after which no further disaster happens.
pub(super) type Step<T = ()> = Result<T, String>;

impl Run {
    /// Lets the scenario's disasters happen.
    pub(crate) fn disasters(&mut self) {
        for (number, disaster) in (0..).zip(self.scenario.disasters.clone()) {
            if !self.world.violations().is_empty() {
                return;
            }
            self.world.rng = self.stream(u64::from(u32::MAX) + 1 + number);
            self.world.trace.note(self.world.at(), format!("disaster: {disaster}"));
            if let Err(violation) = self.live_through(disaster) {
                self.world.violation(violation);
            }
            self.count_effects();
        }
    }

    fn live_through(&mut self, disaster: Disaster) -> Step {
        let node = self.prepare()?;
        match (disaster, node) {
            (Disaster::LoseEverything, _) => {
                node.into_iter().for_each(|node| self.work_and_back_up(node));
                return self.lose_everything();
            }
            (_, None) => self.count("disasters left out, because too few can decide"),
            (Disaster::LoseCustodians | Disaster::LoseCommittee, Some(node)) => self.lose_custodians(node, disaster)?,
            (Disaster::ReplaceRoot, Some(node)) => self.replace_root(node)?,
            (Disaster::UseMasks, Some(node)) => self.use_masks(node)?,
        }
        self.hosts(self.document()).first().into_iter().for_each(|node| self.work_and_back_up(*node));
        Ok(())
    }

    /// Lets the admins name recovery holders, or take a backup, while faults occur.
    pub(super) fn take_precautions(&mut self) {
        let Some(node) = self.holder(TENANT) else { return };
        for body in self.missing_holders(node) {
            let pending = self.state(node, TENANT).into_iter().flat_map(|state| &state.pending);
            let mut pending = pending.filter_map(|pending| self.world.monitor.statements.get(&pending.statement));
            if !pending.any(|statement| statement.body() == Some(&body)) {
                let everyone = Author { first: 0, together: true };
                self.submit_by(TENANT, node, everyone, &body, Vec::new(), FollowUp::Nothing);
            }
        }
        self.back_up(node);
    }

    /// Returns the statements that give each needed root holders who can also recover keys with masks.
    fn missing_holders(&self, node: usize) -> Vec<Body> {
        let Some(state) = self.state(node, TENANT).filter(|state| state.level == Some(LEVEL)) else {
            return Vec::new();
        };
        let has_none = |root: &&Root| {
            state.newest_recovery_set(&root.id).is_none_or(|(_, set)| set.holders.hybrid_keys().is_none())
        };
        state.needed_roots().filter(has_none).map(|root| Body::NameHolders(holders::hybrid_set(root.id))).collect()
    }

    /// Starts all nodes that are left, and names missing holders. Returns the node that the admins use, unless they or the
    /// operators cannot decide anything, or the tenant has the rules of an earlier level, under which losses lose keys.
    pub(super) fn prepare(&mut self) -> Step<Option<usize>> {
        let honest = self.survivors();
        if honest.iter().any(|node| self.world.node(*node).running.is_none()) {
            honest.iter().for_each(|node| self.world.start(*node));
            self.copy_mesh_document(&honest);
        }
        self.wait_for("the nodes agree", |run| run.agree(&honest))?;
        let Some(node) = self.hosts(self.document()).first().copied() else { return Ok(None) };
        // Until a block has the last reshare, the former custodians vote, and a further loss could leave too few of them.
        self.until(4 * BRIEFLY, |run| run.have_present_voters(node));
        let can_decide = |document| self.has_majority(node, document) && self.has_voters(node, document);
        if !can_decide(self.document()) || !can_decide(self.mesh.into()) || self.is_frozen(TENANT) {
            return Ok(None);
        }
        if self.tenant_at(node)?.level != Some(LEVEL) {
            return Ok(None);
        }
        self.name_holders(node)?;
        Ok(Some(node))
    }

    /// Returns true if the present custodians of one of the tenant's roots vote on its next block.
    fn have_present_voters(&self, node: usize) -> bool {
        let voters = self.world.document(node, self.document()).map(|held| held.voters());
        self.state(node, TENANT).is_some_and(|state| state.live_roots().any(|root| Some(root.specs()) == voters))
    }

    fn name_holders(&mut self, node: usize) -> Step {
        for body in self.missing_holders(node) {
            self.decide(node, self.document(), &body)?;
        }
        self.until(BRIEFLY, |run| run.state(node, TENANT).is_some_and(is_recoverable));
        Ok(())
    }

    /// Lets users and agents continue, and takes a backup without waiting until their changes are final.
    fn work_and_back_up(&mut self, node: usize) {
        for _ in 0..ACTS {
            match self.place(8) {
                0 | 1 => self.create_key(TENANT, node),
                2 => self.add_version(TENANT, node),
                3 => self.rotate_due(TENANT, node),
                4 => self.enrol_new(TENANT),
                _ => self.agents(TENANT),
            }
            self.fleet_act();
            let span = draw::between(&mut self.world.rng, 100, 600);
            self.pass(span);
        }
        self.back_up(node);
    }

    /// Moves the keyrings to a new root, and usually retires the old one while keys still need it.
    pub(super) fn replace_root(&mut self, node: usize) -> Step {
        let Some(old) = self.tenants[TENANT].root else { return Ok(()) };
        let spec = RootSpec::from(vec![self.successors(node, &[])?]);
        let new = RootId::from(self.decide(node, self.document(), &Body::ProposeRoot(spec))?);
        self.wait_for_tenant(node, "the new root is live", |state| {
            state.roots.get(&new).is_some_and(|root| root.live)
        })?;
        self.name_holders(node)?;
        self.decide(node, self.document(), &Body::ReplaceRoot(RootReplacement { root: old, by: new }))?;
        self.tenants[TENANT].root = Some(new);
        self.count("roots replaced");
        if draw::chance(&mut self.world.rng, 700) {
            self.decide(node, self.document(), &Body::RetireRoot(RootRetirement { root: old, ends_versions: false }))?;
            self.count("roots retired");
        }
        Ok(())
    }

    pub(super) fn use_masks(&mut self, node: usize) -> Step {
        let Some(root) = self.tenants[TENANT].root else { return Ok(()) };
        self.decide(node, self.document(), &Body::UseMasks(MaskScope::All))?;
        let has_edition = |state: &TenantState| state.masks.keys_for(&root, MaskScope::All).is_some();
        if self.until(BRIEFLY, |run| run.state(node, TENANT).is_some_and(has_edition)) {
            self.count("roots with masks");
            self.rotate_due(TENANT, node);
        }
        Ok(())
    }

    // ---- who is left ----

    /// Returns the document of the tenant that disasters hit.
    pub(super) fn document(&self) -> DocumentId {
        self.tenants[TENANT].document()
    }

    pub(super) fn tenant_at(&self, node: usize) -> Step<&TenantState> {
        self.state(node, TENANT).ok_or_else(|| format!("I11: n{} has lost the tenant", node + 1))
    }

    /// Returns the honest nodes that were not destroyed.
    pub(super) fn survivors(&self) -> BTreeSet<usize> {
        self.world.honest().filter(|node| !self.world.is_destroyed(*node)).collect()
    }

    /// Returns the nodes on which a document can rely: they are honest, undamaged and members. Lessees come first.
    pub(super) fn hosts(&self, document: DocumentId) -> Vec<usize> {
        let mut hosts = self.holders_of(&self.survivors()).remove(&document).unwrap_or_default();
        let id = |node: &usize| self.world.node(*node).id();
        let held = |node: &usize| self.world.document(*node, document);
        hosts.retain(|node| {
            !self.spoiled.contains(node) && held(node).is_some_and(|held| !held.graph().cloned().contains(&id(node)))
        });
        hosts.sort_by_key(|node| {
            let placement = held(node).and_then(|held| held.tenant()?.nodes.get(&id(node)));
            !placement.is_some_and(|placement| placement.lessee)
        });
        hosts
    }

    /// Returns true if the voters of a document can agree without Byzantine and damaged nodes.
    fn has_voters(&self, node: usize, document: DocumentId) -> bool {
        let hosts = self.hosts(document);
        let is_host = |member: &&NodeId| self.world.index_of(member).is_some_and(|place| hosts.contains(&place));
        let can_agree = |spec: &CommitteeSpec| {
            spec.members.iter().filter(is_host).count() >= spec.quorum().to_agree()
                || spec.members.iter().all(|member| is_host(&member) || self.is_gone(member))
        };
        self.world.document(node, document).is_some_and(|held| held.voters().iter().all(can_agree))
    }

    pub(super) fn is_gone(&self, node: &NodeId) -> bool {
        self.world.index_of(node).is_some_and(|place| self.world.is_destroyed(place))
    }

    // ---- decisions ----

    /// Returns the admins or operators who may sign according to a node.
    pub(super) fn signers(&self, node: usize, document: DocumentId) -> Vec<&Signer> {
        let Some(held) = self.world.document(node, document) else { return Vec::new() };
        let admins = match &**held.state() {
            DocumentState::Mesh(mesh) => &mesh.admins,
            DocumentState::Tenant(tenant) => &tenant.admins,
        };
        let is_active = |who: &&Signer| admins.get(&who.identity.principal()).is_some_and(|admin| !admin.suspended);
        self.founders.iter().chain(&self.tenants[TENANT].admins).filter(is_active).collect()
    }

    /// Returns true if a document has blocks, and its signers are enough for every decision.
    pub(super) fn has_majority(&self, node: usize, document: DocumentId) -> bool {
        let Some(held) = self.world.document(node, document) else { return false };
        let (admins, endorsements) = match &**held.state() {
            DocumentState::Mesh(mesh) => (mesh.admins.len(), mesh.endorsements),
            DocumentState::Tenant(tenant) => (tenant.admins.len(), tenant.endorsements),
        };
        // Admins count for a majority until their removal is in a block.
        let is_removal =
            |index: &usize| matches!(held.graph().entries()[*index].statement.body(), Some(Body::RemoveAdmin(_)));
        let admins = admins + held.open().into_iter().filter(is_removal).count();
        let needed = (admins / 2 + 1).max(usize::from(endorsements).min(admins));
        held.blocks().level() >= EVERY_DOCUMENT && self.signers(node, document).len() >= needed
    }

    /// Signs a proposal with all signers, and waits until it is in effect.
    pub(super) fn decide(&mut self, node: usize, document: DocumentId, body: &Body) -> Step<StatementId> {
        let statements = self.world.sign_together(node, document, &self.signers(node, document), body);
        if statements.is_empty() {
            return Err(format!("I11: no one may sign {}", body.kind()));
        }
        self.settle(node, document, &statements)
    }

    /// Submits a statement with its endorsements, and waits until it is final and in effect.
    pub(super) fn settle(
        &mut self,
        node: usize,
        document: DocumentId,
        statements: &[CheckedStatement],
    ) -> Step<StatementId> {
        let (id, kind) = (statements[0].id(), statements[0].body().map_or("statement", Body::kind));
        self.submit_all(node, statements)?;
        self.wait_for(&format!("{kind} {id} is in effect in {document}"), |run| {
            run.world.document(node, document).is_some_and(|held| !is_pending(held, &id))
        })?;
        Ok(id)
    }

    /// Submits statements that the node must accept.
    pub(super) fn submit_all(&mut self, node: usize, statements: &[CheckedStatement]) -> Step {
        self.describe_submitted(node, statements);
        let kind = statements.first().and_then(CheckedStatement::body).map_or("statements", Body::kind);
        match self.world.submit_now(node, statements, Vec::new()) {
            Some(Ok(_)) => Ok(()),
            Some(Err(error)) => Err(format!("I11: n{} rejects {kind}: {error}", node + 1)),
            None => Err(format!("liveness: n{} does not reply to {kind}", node + 1)),
        }
    }

    // ---- waiting ----

    /// Advances time until `is_done`, by at most `span` milliseconds. Returns false on timeout.
    pub(super) fn until(&mut self, span: u64, is_done: impl Fn(&Self) -> bool) -> bool {
        let end = self.world.at() + span;
        while !is_done(self) {
            if self.world.at() >= end {
                return false;
            }
            self.pass(250);
        }
        true
    }

    /// Waits for something that must happen.
    pub(super) fn wait_for(&mut self, what: &str, is_done: impl Fn(&Self) -> bool) -> Step {
        match self.until(PATIENCE, is_done) {
            true => Ok(()),
            false => Err(format!("liveness: the admins wait for more than {PATIENCE} ms until {what}")),
        }
    }

    /// Like [`Run::wait_for`], for the tenant's state at a node.
    pub(super) fn wait_for_tenant(&mut self, node: usize, what: &str, is_done: impl Fn(&TenantState) -> bool) -> Step {
        self.wait_for(what, |run| run.state(node, TENANT).is_some_and(&is_done))
    }
}

/// Returns true if the newest holders of every needed root have all that they need to recover it.
pub(super) fn is_recoverable(state: &TenantState) -> bool {
    state.needed_roots().all(|root| {
        state.newest_recovery_set(&root.id).is_some_and(|(id, set)| {
            let mut committees = (0u8..).take(root.committees.len());
            committees.all(|committee| set.dealt_by(committee).any(DealtSharing::is_complete))
                && state.editions_without_backup(&root.id, id).next().is_none()
        })
    })
}

/// Returns true if a proposal is in no block yet, or still lacks support.
fn is_pending(document: &Document, id: &StatementId) -> bool {
    let pending = match &**document.state() {
        DocumentState::Mesh(mesh) => &mesh.pending,
        DocumentState::Tenant(tenant) => &tenant.pending,
    };
    let is_final = document.graph().index(id).is_some_and(|index| document.blocks().is_final(index));
    !is_final || pending.iter().any(|pending| pending.statement == *id)
}

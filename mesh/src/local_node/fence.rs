//! Fencing: a restarted custodian or voter signs and contributes nothing for a document until it has caught up with
//! itself (I9).
//!
//! A node restored from a backup, or paused while a copy of it ran, cannot see on its own disk that it is behind. The
//! other members of its committees can, because they hold what it signed. After every start and every gap in its clock,
//! a custodian therefore asks them for its newest statements. A member that names only statements the custodian holds
//! is *clear*. The fence opens when f + 1 members of each committee are clear, because at least one of them is honest,
//! or as many as a quorum needs besides this node. Missing statements arrive by gossip, and the custodian resumes
//! without voting twice.
//!
//! - Each start has a new nonce, so answers to an earlier run do not count.
//! - Dishonest members can name statements that do not exist. They are never clear; the committee tolerates f of them.
//! - If fewer members are left, because the admins declared the others lost, all remaining ones have to be clear.
//! - Statements that no member has received are harmless and need not be recovered.
//!
//! A node that a restore replaced is fenced permanently for all documents, because they continue elsewhere.
//!
//! Two machines with one identity can both pass the fence. Their next statements then fork, because a custodian always
//! builds on its previous one ([`crate::state::graph::Graph::cloned`]). That fences the identity for this tenant
//! permanently; admins replace it by resharing.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::CommitteeSpec;
use keymesh_wire::ids::{DocumentId, NodeId, Nonce, StatementId, TenantId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::{BootTime, Millis, Now};
use rand_core::CryptoRng;

use super::document_store::DocumentStore;
use crate::custody::message::CustodyMessage;
use crate::gossip::Inventory;
use crate::rate_limit::RateLimit;
use crate::state::tenant::RootCommittee;
use crate::state::{Document, DocumentState};
use crate::step::{Cause, Channel, Context, Effect};
use crate::warning::OLD_DISK;

/// Interval between two questions to the same peer.
const RETRY_INTERVAL: Millis = Millis(500);
/// The gap between two steps after which a node cannot know what happened in between. It never sleeps nearly as long.
const MAX_SLEEP: Millis = Millis::seconds(60);
/// The maximum number of answers to a custodian about its newest statements for one tenant within [`ANSWER_WINDOW`]. It
/// asks twice a second, and whenever a peer connects.
const MAX_ANSWERS: u32 = 20;
/// See [`MAX_ANSWERS`].
const ANSWER_WINDOW: Millis = Millis::seconds(5);

/// The fence of one tenant.
#[derive(Debug)]
struct Fence {
    ask_at: BootTime,
    /// Sent with every question of this start and returned with the answers.
    nonce: Nonce,
    /// This node's newest statements according to each peer.
    tips: BTreeMap<NodeId, Vec<StatementId>>,
    is_behind: bool,
    is_permanent: bool,
}

impl Fence {
    fn new(now: BootTime, rng: &mut impl CryptoRng) -> Self {
        let mut nonce = [0; 16];
        rng.fill_bytes(&mut nonce);
        let nonce = Nonce::from_bytes(nonce);
        Self { ask_at: now, nonce, tips: BTreeMap::new(), is_behind: false, is_permanent: false }
    }
}

/// The fences of all tenants. Nearly all of them are open nearly always, and open ones cost nothing.
#[derive(Debug, Default)]
pub(crate) struct Fences {
    all: BTreeMap<TenantId, Fence>,
    /// The tenants whose fence is not open.
    closed: BTreeSet<TenantId>,
    /// Answers to other custodians about their newest statements.
    answers: RateLimit<(TenantId, NodeId)>,
}

impl Fences {
    /// Returns true if this node must not act as a custodian of a tenant now.
    pub(crate) fn is_closed(&self, tenant: &TenantId) -> bool {
        self.closed.contains(tenant)
    }

    /// Returns all fenced tenants.
    pub(crate) fn closed(&self) -> &BTreeSet<TenantId> {
        &self.closed
    }

    /// Returns the time at which peers must be asked again.
    pub(crate) fn next_wake(&self) -> Option<BootTime> {
        let closed = self.closed.iter().filter_map(|tenant| self.all.get(tenant));
        closed.filter(|fence| !fence.is_permanent).map(|fence| fence.ask_at).min()
    }

    /// Closes every fence again if the node was stopped since the `last` step. Returns true if there are any.
    pub(crate) fn close_after_gap(&mut self, last: Now, cx: &mut Context<'_>) -> bool {
        let boot = cx.now.boot.since(last.boot);
        // A machine that was frozen only sees a jump of its wall clock.
        let wall = Millis(cx.now.wall.0.saturating_sub(last.wall.0));
        let is_gap = boot > MAX_SLEEP || wall > Millis(boot.0 + MAX_SLEEP.0);
        if is_gap {
            self.all.values_mut().for_each(|fence| *fence = Fence::new(cx.now.boot, &mut cx.rng));
            self.closed = self.all.keys().copied().collect();
        }
        is_gap && !self.all.is_empty()
    }

    /// Opens the fence if enough peers are clear. A node that is in no committee needs no fence, unless two machines
    /// used its identity.
    pub(crate) fn try_open(&mut self, id: DocumentId, store: &DocumentStore, me: NodeId, cx: &mut Context<'_>) {
        let Some(document) = store.document(&id) else { return };
        let tenant = TenantId::from(id);
        let is_forked = document.graph().cloned().contains(&me);
        let is_replaced = document.has_replaced(&me) || store.mesh().is_some_and(|mesh| mesh.has_replaced(&me));
        if committees_of(document, &me).is_empty() && !is_forked && !is_replaced {
            self.all.remove(&tenant);
            self.closed.remove(&tenant);
            return;
        }
        let holds = |id: &StatementId| document.graph().contains(id);
        let Self { all, closed, .. } = self;
        let fence = all.entry(tenant).or_insert_with(|| {
            closed.insert(tenant);
            Fence::new(cx.now.boot, &mut cx.rng)
        });
        if is_forked || is_replaced {
            if !fence.is_permanent {
                let what = if is_replaced { replaced(document) } else { forked(document) };
                cx.step.effects.push(Effect::WarnWhile(Cause::Fenced(tenant), what));
            }
            (fence.is_behind, fence.is_permanent) = (true, true);
            closed.insert(tenant);
            return;
        }
        if !closed.contains(&tenant) {
            return;
        }
        let is_clear = |node: &NodeId| fence.tips.get(node).is_some_and(|tips| tips.iter().all(holds));
        if are_enough(document, &me, is_clear) {
            closed.remove(&tenant);
        }
        if !fence.is_behind && !fence.tips.values().flatten().all(holds) {
            fence.is_behind = true;
            cx.step.effects.push(Effect::WarnWhile(Cause::Fenced(tenant), behind(document)));
        }
    }

    /// Asks peers for this node's newest statements while its fence is closed.
    pub(crate) fn tick(&mut self, store: &DocumentStore, me: NodeId, cx: &mut Context<'_>) {
        let Self { all, closed, .. } = self;
        let mut due: Vec<(TenantId, Nonce)> = Vec::new();
        for tenant in closed.iter() {
            if let Some(fence) = all.get_mut(tenant).filter(|fence| !fence.is_permanent && cx.now.boot >= fence.ask_at)
            {
                fence.ask_at = cx.now.boot.plus(RETRY_INTERVAL);
                due.push((*tenant, fence.nonce));
            }
        }
        for (tenant, nonce) in due {
            let Some(document) = store.document(&tenant.into()) else { continue };
            let committees = committees_of(document, &me);
            let mut members: Vec<NodeId> = committees.iter().flat_map(|spec| &spec.members).copied().collect();
            members.sort_unstable();
            members.dedup();
            let frame = CustodyMessage::TipsAsk(tenant, nonce).to_frame();
            for to in members.into_iter().filter(|member| *member != me) {
                cx.step.effects.push(Effect::Send { to, channel: Channel::Custody, frame: frame.clone() });
            }
        }
    }

    /// Answers a custodian's question about its newest statements, if the tenant placed it and within the rate limit.
    pub(crate) fn send_tips(
        &mut self,
        store: &DocumentStore,
        from: NodeId,
        tenant: TenantId,
        nonce: Nonce,
        cx: &mut Context<'_>,
    ) {
        let Some(document) = store.document(&tenant.into()) else { return };
        if store.shares(&document.id(), &from)
            && self.answers.allows((tenant, from), MAX_ANSWERS, ANSWER_WINDOW, cx.now.boot)
        {
            let tips = document.graph().heads_of_author(&from);
            let frame = CustodyMessage::Tips(tenant, nonce, tips).to_frame();
            cx.step.effects.push(Effect::Send { to: from, channel: Channel::Custody, frame });
        }
    }

    /// Handles a peer's answer about this node's newest statements. Returns true if the fence may open.
    pub(crate) fn on_tips(&mut self, from: NodeId, tenant: TenantId, nonce: Nonce, tips: Vec<StatementId>) -> bool {
        if self.closed.contains(&tenant)
            && let Some(fence) = self.all.get_mut(&tenant).filter(|fence| fence.nonce == nonce)
            && tips.len() <= keymesh_wire::limits::PARENTS
        {
            fence.tips.insert(from, tips);
            return true;
        }
        false
    }

    /// Checks a statement from a peer. If this node wrote it but did not hold it, its disk is out of date, and this may
    /// show before any peer answers its question.
    pub(crate) fn on_own_statement(
        &mut self,
        statement: &CheckedStatement,
        store: &DocumentStore,
        me: NodeId,
        cx: &mut Context<'_>,
    ) {
        if statement.author() != me {
            return;
        }
        let Some(document) = store.document(&statement.document()) else { return };
        let tenant = TenantId::from(document.id());
        if let Some(fence) = self.all.get_mut(&tenant).filter(|fence| !fence.is_behind) {
            fence.is_behind = true;
            cx.step.effects.push(Effect::WarnWhile(Cause::Fenced(tenant), behind(document)));
        }
    }

    /// Asks again at once when a peer connects.
    pub(crate) fn retry_now(&mut self, now: BootTime) {
        self.all.values_mut().for_each(|fence| fence.ask_at = fence.ask_at.min(now));
    }
}

/// Returns the warning that another machine uses the node's key.
fn forked(document: &Document) -> String {
    format!(
        "another machine signs with this node's key for {}, so this node is permanently fenced there; stop one of the two \
         machines, replace this node (`keymesh root reshare` for a tenant, `keymesh node remove` for the mesh), and \
         keep its key and data until then",
        name_of(document)
    )
}

/// Returns the warning that a document continues on other nodes.
fn replaced(document: &Document) -> String {
    format!(
        "{} was restored from a backup on other nodes, so this node is permanently fenced there and releases nothing; stop \
         it, and keep its data until the restored nodes have all keys",
        name_of(document)
    )
}

/// Returns the warning that a node has signed statements that it no longer holds.
fn behind(document: &Document) -> String {
    format!(
        "peers have statements of this node for {} that it lacked: {OLD_DISK}; it \
         contributes nothing until it has received them, which usually takes a moment; if another machine runs with its \
         key, stop that machine",
        name_of(document)
    )
}

pub(super) fn name_of(document: &Document) -> String {
    match &**document.state() {
        DocumentState::Mesh(mesh) => format!("the mesh {}", mesh.name),
        DocumentState::Tenant(tenant) => format!("tenant {} ({})", tenant.name, tenant.tenant),
    }
}

/// Returns the committees of a node: in every epoch that is in use, of live and unfinished roots, and among the voters
/// without a root.
fn committees_of(document: &Document, node: &NodeId) -> Vec<CommitteeSpec> {
    let roots = document.tenant().into_iter().flat_map(|tenant| tenant.roots.values());
    let committees: Vec<&RootCommittee> = roots.flat_map(|root| &root.committees).collect();
    let specs = committees
        .iter()
        .flat_map(|committee| committee.past.iter().map(|past| &past.spec).chain(std::iter::once(&committee.spec)));
    // Voters with shares are among these, except while an upgrade repairs the roots.
    let is_known = |spec: &CommitteeSpec| committees.iter().any(|committee| committee.specs.contains(spec));
    let voters = document.voters().into_iter().filter(|committee| !is_known(committee));
    specs.cloned().chain(voters).filter(|spec| spec.members.contains(node)).collect()
}

/// Returns true if enough other members of each committee of `node` are clear. A declaration of lost members counts before its
/// block, because that block needs the votes of the remaining ones.
fn are_enough(document: &Document, node: &NodeId, is_clear: impl Fn(&NodeId) -> bool) -> bool {
    committees_of(document, node).iter().all(|committee| {
        let others = || committee.members.iter().filter(|member| *member != node);
        let left = others().filter(|member| !document.blocks().lost().contains(member)).count();
        others().filter(|member| is_clear(member)).count() >= committee.quorum().to_resume().min(left)
    })
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::Body;

    use super::*;
    use crate::custody::test_mesh::card;
    use crate::state::tests::document_builder::*;
    use crate::state::tests::rosters::agree;

    #[test]
    fn the_remaining_voters_are_enough_once_the_others_are_declared_lost() {
        let mut mesh = DocumentBuilder::mesh(&["ann", "bob", "cem"], 1);
        for node in NODES {
            mesh.sign("ann", &Body::AdmitNode(card(node)));
        }
        agree(&mut mesh, 1, &NODES);
        let opens = |mesh: &DocumentBuilder, clear: &str| {
            are_enough(&mesh.document_now(), &who("n1"), |node| *node == who(clear))
        };
        let declaration = mesh.sign("ann", &Body::DeclareLost(["n3", "n4", "n5"].map(who).to_vec()));
        assert!(!opens(&mesh, "n2"), "one of three operators declares nothing");
        mesh.endorse("bob", declaration);
        assert!(opens(&mesh, "n2") && !opens(&mesh, "n9"));
    }
}

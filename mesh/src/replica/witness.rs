//! Witnesses: a custodian publishes which revocations and halts it holds, because these take effect when enough custodians
//! do (I6).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use keymesh_wire::body::Body;
use keymesh_wire::ids::{DocumentId, NodeId, StatementId, TenantId};
use keymesh_wire::limits;
use keymesh_wire::time::{BootTime, Millis};

use crate::local_node::LocalNode;
use crate::state::TenantState;
use crate::state::tenant::{AllDenialHolders, Denial};
use crate::step::Context;

/// The number of retired revocations that a new custodian reads at a time. Every node recalls those that it then witnesses.
const RETIRED_AT_A_TIME: usize = 1024;
/// The pause after these, in which nodes can archive them again.
const PAUSE: Millis = Millis(200);

/// The progress of a custodian through the retired revocations of a tenant.
#[derive(Debug)]
struct Pass {
    /// The custodians for whom the pass started. It starts again if they change.
    holders: AllDenialHolders,
    next: Bound<StatementId>,
    /// When it continues; `None` after the last revocation.
    due: Option<BootTime>,
}

/// The revocations and halts that this custodian has processed as a witness.
#[derive(Debug, Default)]
pub(crate) struct Witness {
    seen: BTreeMap<TenantId, OrdMap<StatementId, Arc<Denial>>>,
    halts: BTreeMap<TenantId, BTreeSet<StatementId>>,
    passes: BTreeMap<TenantId, Pass>,
}

impl Witness {
    /// Publishes that this custodian holds each of them. The statement is on disk before any other node receives it.
    pub(crate) fn witness(
        &mut self,
        node: &mut LocalNode,
        document: DocumentId,
        tenant: &TenantState,
        cx: &mut Context<'_>,
    ) {
        if !is_custodian(tenant, node.me) || tenant.is_moving(&node.me) {
            self.passes.remove(&tenant.tenant);
            return;
        }
        self.witness_retired(node, tenant, cx);
        let seen = self.seen.entry(tenant.tenant).or_default();
        let unseen = seen.diff(&tenant.denials).filter_map(|difference| match difference {
            DiffItem::Add(id, denial) | DiffItem::Update { new: (id, denial), .. } => {
                (!denial.witnesses.contains(&node.me)).then_some(*id)
            }
            DiffItem::Remove(..) => None,
        });
        let known = self.halts.get(&tenant.tenant);
        let halts = tenant.halts.values().filter(|halt| !halt.witnesses.contains(&node.me)).map(|halt| halt.statement);
        let halts = halts.filter(|halt| known.is_none_or(|known| !known.contains(halt)));
        let unseen: Vec<StatementId> = halts.chain(unseen).take(limits::WITNESS_TARGETS).collect();
        let are_all = unseen.len() < limits::WITNESS_TARGETS;
        let is_said = unseen.is_empty() || node.author(document, &Body::Witness(unseen), cx).is_some();
        // State it only once, even if it does not count yet: a reshare that is in no block gives a new custodian no
        // right to it.
        if is_said && are_all {
            self.seen.insert(tenant.tenant, tenant.denials.clone());
            self.halts.insert(tenant.tenant, tenant.halts.values().map(|halt| halt.statement).collect());
        }
    }

    /// Does the same for the next revocations in the archive, which a new custodian has not witnessed.
    fn witness_retired(&mut self, node: &mut LocalNode, tenant: &TenantState, cx: &mut Context<'_>) {
        if !tenant.lacks_retired_witnesses_of(&node.me) {
            self.passes.remove(&tenant.tenant);
            return;
        }
        let start = || Pass { holders: tenant.denial_holders(), next: Bound::Unbounded, due: Some(cx.now.boot) };
        let pass = self.passes.entry(tenant.tenant).or_insert_with(start);
        if pass.holders != tenant.denial_holders() {
            *pass = start();
        }
        if pass.due.is_none_or(|due| cx.now.boot < due) {
            return;
        }
        let read: Vec<Arc<Denial>> = tenant.retired_denials(pass.next).take(RETIRED_AT_A_TIME).collect();
        let unseen = read.iter().filter(|denial| !denial.witnesses.contains(&node.me)).map(|denial| denial.statement);
        let unseen: Vec<StatementId> = unseen.collect();
        let mut parts = unseen.chunks(limits::WITNESS_TARGETS);
        let is_said = parts.all(|part| node.author(tenant.tenant.into(), &Body::Witness(part.to_vec()), cx).is_some());
        if let Some(last) = read.last().filter(|_| is_said) {
            pass.next = Bound::Excluded(last.statement);
        }
        pass.due = (!is_said || read.len() == RETIRED_AT_A_TIME).then(|| cx.now.boot.plus(PAUSE));
    }

    /// Returns when the next pass continues.
    pub(crate) fn next_wake(&self, node: &LocalNode) -> Option<BootTime> {
        // A pass that did not continue in the last step waits for a change, such as an open fence.
        self.passes.values().filter_map(|pass| pass.due).filter(|due| *due > node.last_step.boot).min()
    }

    /// Lets the replica react to the tenants whose pass is due.
    pub(crate) fn tick(&self, node: &mut LocalNode, now: BootTime) {
        let due = self.passes.iter().filter(|(_, pass)| pass.due.is_some_and(|due| due <= now));
        node.refolded.extend(due.map(|(tenant, _)| DocumentId::from(*tenant)));
    }
}

/// Returns true if a node may hold a share that opens a root, of the current epoch or of an earlier one that is still
/// in use. A denial becomes effective only when enough custodians of each such epoch hold it, so former custodians
/// remain witnesses until then.
fn is_custodian(tenant: &TenantState, node: NodeId) -> bool {
    let committees = || tenant.roots.values().flat_map(|root| &root.committees);
    let mut specs = committees().flat_map(|c| c.past.iter().map(|past| &past.spec).chain([&c.spec]));
    tenant.nodes.contains_key(&node) && specs.any(|spec| spec.members.contains(&node))
}

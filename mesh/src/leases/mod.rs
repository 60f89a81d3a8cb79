//! The leases of this node: attempts, requests, renewal and their end.
//!
//! A lease is requested when a release or an attestation needs it, and renewed while releases use it. The custodians'
//! side is [`crate::custody::partial`].

mod attestation;
mod generation_copies;
mod refusals;
pub mod request;
mod retry;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use keymesh_wire::api::LeaseStatus;
use keymesh_wire::audit::{self, AuditKind, AuditRecord};
use keymesh_wire::body::{Body, CustodyClass, GenerationRef};
use keymesh_wire::ids::{KeyringId, NodeId, RequestId, TenantId};
use keymesh_wire::limits;
use keymesh_wire::time::{BootTime, Millis, Now, WallTime};

use crate::custody::message::{Answer, CustodyMessage, Prerequisites, RefusalCode, Verdict};
use crate::local_node::LocalNode;
use crate::mutant::{self, Mutant};
use crate::state::TenantState;
use crate::state::tenant::GenerationState;
use crate::step::{Channel, Context, Effect, Write};
use crate::view::{Lease, LeaseTarget, TenantView};

pub(crate) use attestation::Attestations;
pub(crate) use generation_copies::GenerationCopies;
use refusals::Refusals;
use request::{PendingLeaseRequest, Progress, has_false_capsule};

/// Time after which a lease attempt is dropped.
const LEASE_ATTEMPT_TIMEOUT: Millis = Millis(2_000);
/// Delay between a failed lease request and the next one.
const LEASE_RETRY_DELAY: Millis = Millis(150);

/// An attempt to get a lease.
#[derive(Debug)]
struct LeaseAttempt {
    until: BootTime,
    ask_at: BootTime,
}

/// The leases of this node, and its attempts to get more.
#[derive(Debug)]
pub(crate) struct Leases {
    held: BTreeMap<LeaseTarget, Arc<Lease>>,
    attempts: BTreeMap<LeaseTarget, LeaseAttempt>,
    requests: BTreeMap<RequestId, PendingLeaseRequest>,
    /// Custodians that refuse leases.
    refusals: Refusals,
    /// Copies of generations with false capsules, which this node has to accuse.
    false_copies: BTreeSet<LeaseTarget>,
    /// When the used leases were last renewed.
    checked_at: BootTime,
}

impl Leases {
    pub(crate) fn new(now: BootTime) -> Self {
        Self {
            held: BTreeMap::new(),
            attempts: BTreeMap::new(),
            requests: BTreeMap::new(),
            refusals: Refusals::default(),
            false_copies: BTreeSet::new(),
            checked_at: now,
        }
    }

    /// Returns the open leases.
    pub(crate) fn held(&self) -> &BTreeMap<LeaseTarget, Arc<Lease>> {
        &self.held
    }

    /// Starts an attempt to get a lease, or continues the existing one for longer. An existing attempt keeps its
    /// schedule, so that many waiting releases send no more requests than one.
    pub(crate) fn want(&mut self, target: LeaseTarget, now: BootTime) {
        let attempt = self.attempts.entry(target).or_insert(LeaseAttempt { until: now, ask_at: now });
        attempt.until = attempt.until.max(now.plus(LEASE_ATTEMPT_TIMEOUT));
    }

    /// Returns the status of all leases.
    pub(crate) fn statuses(&self, node: &LocalNode, now: Now) -> Vec<LeaseStatus> {
        let status = |((tenant, generation), lease): (&LeaseTarget, &Arc<Lease>)| {
            let keyring = &generation.keyring;
            let known = node.views.tenants.get(tenant).and_then(|view| view.tenant().keyrings.get(keyring));
            LeaseStatus {
                tenant: *tenant,
                keyring: *keyring,
                name: known.and_then(|keyring| keyring.names.iter().next().cloned()).unwrap_or_default(),
                generation: lease.generation,
                remaining: lease.expires.since(now.boot),
            }
        };
        self.held.iter().map(status).collect()
    }

    /// Returns the time at which a lease or an attempt needs attention.
    pub(crate) fn next_wake(&self, node: &LocalNode) -> Option<BootTime> {
        // No new request is sent while one is pending, so do not wake up before it times out.
        let awaited: BTreeMap<_, _> =
            self.requests.values().map(|request| (request.target(), request.overdue_at())).collect();
        let attempts = self.attempts.iter().map(|(target, attempt)| {
            awaited.get(target).map_or(attempt.ask_at, |overdue| (*overdue).max(attempt.ask_at)).min(attempt.until)
        });
        let leases = self.held.iter().map(|(target, lease)| self.wake(node, target, lease));
        attempts.chain(leases).min()
    }

    /// Drops leases that have ended, and those of keyrings whose releases are halted.
    pub(crate) fn end(&mut self, node: &mut LocalNode, now: Now) {
        let before = self.held.len();
        self.held.retain(|target, lease| !lease.is_over(now) && !is_halted(node, target, now.wall));
        node.views.is_changed |= self.held.len() != before;
    }

    /// Starts to renew leases that were used and have passed half of their duration. If there is a copy of the generation
    /// under another root by now, requests a lease of this copy instead.
    pub(crate) fn renew(&mut self, node: &LocalNode, now: Now) {
        for (target, lease) in &self.held {
            let due = self.half(node, target, lease).is_some_and(|half| now.boot >= half);
            if !due || !lease.used.load(Ordering::Relaxed) {
                continue;
            }
            let next = readable(node, target);
            let has_next = next != *target && self.held.contains_key(&next);
            if !has_next && !self.attempts.contains_key(&next) {
                self.attempts.insert(next, LeaseAttempt { until: lease.expires, ask_at: now.boot });
            }
        }
        self.checked_at = now.boot;
    }

    /// Requests leases that are needed and not already requested.
    pub(crate) fn retry_attempts(&mut self, node: &LocalNode, cx: &mut Context<'_>) {
        self.requests.retain(|_, request| !request.is_overdue(cx.now.boot));
        self.attempts.retain(|_, attempt| cx.now.boot < attempt.until);
        // A generation that this node found to be false stays false, so do not ask the custodians again.
        self.attempts.retain(|target, _| !has_accused(node, target) && !is_halted(node, target, cx.now.wall));
        let requested: BTreeSet<LeaseTarget> = self.requests.values().map(PendingLeaseRequest::target).collect();
        let due: Vec<LeaseTarget> = self
            .attempts
            .iter()
            .filter(|(target, attempt)| cx.now.boot >= attempt.ask_at && !requested.contains(target))
            .map(|(target, _)| *target)
            .collect();
        for (tenant, generation) in due {
            if let Some(attempt) = self.attempts.get_mut(&(tenant, generation)) {
                attempt.ask_at = cx.now.boot.plus(LEASE_RETRY_DELAY);
            }
            let Some(denials) = node.views.tenants.get(&tenant).map(|view| denials_for(view, &generation)) else {
                continue;
            };
            let Some(request) =
                PendingLeaseRequest::start(&node.views.published, tenant, generation, cx.now, &mut cx.rng)
            else {
                self.want_originals(node, (tenant, generation), cx.now.boot);
                continue;
            };
            let envelope = request.sign(denials, &node.config.identity).bytes().to_vec();
            let frame = CustodyMessage::LeaseAsk(envelope, request.hybrid_key().cloned()).to_frame();
            for custodian in request.custodians() {
                cx.step.effects.push(Effect::Send { to: custodian, channel: Channel::Custody, frame: frame.clone() });
            }
            self.requests.insert(request.id(), request);
        }
    }

    /// Requests leases of the originals of a copy instead, because the copy's capsule is missing here or false.
    fn want_originals(&mut self, node: &LocalNode, target: LeaseTarget, now: BootTime) {
        let (tenant, copy) = target;
        let Some(state) = node.tenant_state(&tenant) else { return };
        let Some(keyring) = state.keyrings.get(&copy.keyring) else { return };
        let Some(known) = keyring.generation(&copy) else { return };
        let originals: Vec<GenerationRef> = state.originals_of(keyring, known).map(|original| original.id).collect();
        if originals.is_empty() {
            return;
        }
        if has_false_capsule(&node.views.published, &tenant, &copy) {
            self.false_copies.insert(target);
        }
        self.attempts.remove(&target);
        originals.into_iter().for_each(|original| self.want((tenant, original), now));
    }

    /// Publishes that copies with false capsules are false, so that all nodes use the originals again.
    pub(crate) fn accuse_false_copies(&mut self, node: &mut LocalNode, cx: &mut Context<'_>) {
        for target in std::mem::take(&mut self.false_copies) {
            accuse(node, &target, cx);
        }
    }

    /// Handles a custodian's answer to a lease request.
    pub(crate) fn on_answer(&mut self, node: &mut LocalNode, from: NodeId, answer: Answer, cx: &mut Context<'_>) {
        let Some(request) = self.requests.get_mut(&answer.request) else { return };
        let target = request.target();
        let mut warning = None;
        let progress = match answer.verdict {
            Verdict::Partial(mut part) => {
                self.refusals.end(target, from);
                part.prerequisites.take_if(|named| knows(node, &target.0, named));
                request.receive(from, &part)
            }
            Verdict::No(refusal) => {
                if refusal.code != RefusalCode::DenialsDiffer
                    && self.refusals.add(target, from, answer.request, cx.now.boot)
                {
                    // The text comes from a peer, so limit it to one short line for the log.
                    let plain = |c: char| if c.is_control() { '\u{fffd}' } else { c };
                    let reason: String = refusal.reason.chars().take(limits::TEXT_BYTES).map(plain).collect();
                    let what = format!("{from} refuses a lease of {}: {reason}", target.1.keyring);
                    warning = Some(what);
                }
                request.refuse(from)
            }
            Verdict::Voted | Verdict::Counted(_) => return,
        };
        if let Some(what) = warning {
            node.warn_about(from, what, cx);
        }
        self.proceed(node, answer.request, target, progress, cx);
    }

    /// Continues the requests that wait until this node knows more restrictions of a tenant. To be called when the
    /// tenant's state has changed.
    pub(crate) fn on_change(&mut self, node: &mut LocalNode, tenant: TenantId, cx: &mut Context<'_>) {
        let waiting = self.requests.values_mut().filter(|request| request.target().0 == tenant);
        let progress: Vec<_> = waiting
            .map(|request| {
                let progress = request.use_known(|named| knows(node, &tenant, named));
                (request.id(), request.target(), progress)
            })
            .collect();
        for (request, target, progress) in progress {
            self.proceed(node, request, target, progress, cx);
        }
    }

    /// Handles the progress of a request.
    fn proceed(
        &mut self,
        node: &mut LocalNode,
        request: RequestId,
        target: LeaseTarget,
        progress: Progress,
        cx: &mut Context<'_>,
    ) {
        match progress {
            Progress::Waiting(culprits) => node.name_culprits(target.0, culprits, cx),
            Progress::Opened(lease, culprits) => {
                self.requests.remove(&request);
                node.name_culprits(target.0, culprits, cx);
                self.opened(node, request, target, lease, cx);
            }
            Progress::Refused => {
                self.requests.remove(&request);
            }
            Progress::FalseGeneration => {
                self.requests.remove(&request);
                self.attempts.remove(&target);
                accuse(node, &target, cx);
            }
        }
    }

    /// Handles an open lease: decisions may use it, and the node publishes that it can read the generation.
    fn opened(
        &mut self,
        node: &mut LocalNode,
        request: RequestId,
        target: LeaseTarget,
        lease: Lease,
        cx: &mut Context<'_>,
    ) {
        let (tenant, generation) = target;
        self.attempts.remove(&target);
        self.refusals.keep_only(target, request);
        let mut record =
            AuditRecord::new(AuditKind::LeaseOpened, audit::Outcome::Allowed, cx.now.wall, node.me, request);
        (record.tenant, record.keyring, record.asker) = (Some(tenant), Some(generation.keyring), Some(node.me));
        record.class = Some("leased".to_owned());
        record.custodians.clone_from(&lease.custodians);
        cx.step.batch.writes.push(Write::Audit(Box::new(record)));
        // The new lease counts as unused, so that it is renewed only if a release uses it.
        lease.used.store(false, Ordering::Relaxed);
        self.held.insert(target, Arc::new(lease));
        node.views.is_changed = true;
        if !generation_state(node, &target).is_some_and(|generation| generation.lessees.contains(&node.me)) {
            node.author(tenant.into(), &Body::AttestGeneration(generation), cx);
        }
    }

    /// Returns the time at which half of a lease's duration has passed.
    fn half(&self, node: &LocalNode, (tenant, generation): &LeaseTarget, lease: &Lease) -> Option<BootTime> {
        let span = node.views.tenants.get(tenant).and_then(|view| lease_span(view.tenant(), &generation.keyring))?;
        Some(BootTime(lease.expires.0.saturating_sub(span.0 / 2)))
    }

    /// Returns when a lease must be checked next: after half of its duration, then after every further eighth in case
    /// it is used late, and at its end. An open lease attempt has its own schedule.
    fn wake(&self, node: &LocalNode, target: &LeaseTarget, lease: &Lease) -> BootTime {
        let Some(half) = self.half(node, target, lease).filter(|_| !self.attempts.contains_key(target)) else {
            return lease.expires;
        };
        let eighth = Millis(lease.expires.since(half).0 / 4 + 1);
        half.max(self.checked_at.plus(eighth)).min(lease.expires)
    }
}

/// Returns true if this node has the block that a custodian named, or a later one, and the restrictions.
fn knows(node: &LocalNode, tenant: &TenantId, named: &Prerequisites) -> bool {
    let Some(document) = node.document_store.document(&(*tenant).into()) else { return false };
    let has_block = document.graph().index(&named.block).is_some_and(|block| document.blocks().is_final(block));
    let has_all = has_block && named.pending.iter().all(|id| document.graph().contains(id));
    has_all || mutant::is(Mutant::DenialsNotCompared)
}

/// Publishes that a generation is false.
fn accuse(node: &mut LocalNode, target: &LeaseTarget, cx: &mut Context<'_>) {
    if !has_accused(node, target) {
        node.author(target.0.into(), &Body::AccuseGeneration(target.1), cx);
    }
    let what = format!("a generation of {} is false; published an accusation", target.1.keyring);
    cx.step.effects.push(Effect::Warn(what.into()));
}

/// Returns true if this node has accused a generation of being false.
fn has_accused(node: &LocalNode, target: &LeaseTarget) -> bool {
    generation_state(node, target).is_some_and(|generation| generation.accusers.contains(&node.me))
}

/// Returns true if no node may release the keys for which a lease is needed.
fn is_halted(node: &LocalNode, (tenant, generation): &LeaseTarget, now: WallTime) -> bool {
    let tenant = node.tenant_state(tenant);
    node.views.halt.is_some() || tenant.is_some_and(|tenant| tenant.halt_of(&generation.keyring, now).is_some())
}

fn generation_state<'n>(node: &'n LocalNode, (tenant, id): &LeaseTarget) -> Option<&'n GenerationState> {
    node.tenant_state(tenant)?.keyrings.get(&id.keyring)?.generation(id)
}

/// Returns the lease with which the keys of a generation can be opened now.
fn readable(node: &LocalNode, (tenant, generation): &LeaseTarget) -> LeaseTarget {
    (*tenant, node.tenant_state(tenant).map_or(*generation, |state| state.to_lease(generation)))
}

fn lease_span(tenant: &TenantState, keyring: &KeyringId) -> Option<Millis> {
    match &tenant.keyrings.get(keyring)?.class {
        CustodyClass::Leased { lease, .. } => Some(*lease),
        CustodyClass::Quorum => None,
    }
}

/// Returns the digest of denials for a request for a lease. Custodians compare it only if they cannot name their
/// restrictions. Otherwise, it is not worth reading the whole archive after each revocation.
fn denials_for(tenant: &TenantView, generation: &GenerationRef) -> [u8; 32] {
    let restrictions = tenant.tenant().restrictions_of(&generation.keyring);
    let can_be_named = restrictions.is_some_and(|(_, pending)| pending.len() <= Prerequisites::MAX_PENDING);
    if can_be_named && tenant.tenant().has_retired_objects() { [0; 32] } else { tenant.denials() }
}

#[cfg(test)]
mod tests;

//! Releases and contributions: the oracle permits them both at the decision and when data leaves the node (I2, I4, I5),
//! they are recorded first (I7), and a lease covers them that is no longer than allowed (I6).

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::audit::{AuditKind, AuditRecord, Outcome};
use keymesh_wire::body::{CustodyClass, GenerationRef};
use keymesh_wire::ids::{KeyringId, NodeId, RequestId, TenantId, VersionId};
use keymesh_wire::time::{BootTime, Millis, Now, WallTime};

use super::CheckContext;
use crate::model::facts::Facts;
use crate::model::{Reason, ReleaseAttempt, Verdict};
use crate::observation::Observation;
use crate::world::{CLOCK_TOLERANCE, Handle};

/// A release that an agent requested.
#[derive(Debug, Clone, Copy)]
pub(super) struct RequestedRelease {
    pub node: usize,
    pub wish: ReleaseAttempt,
    pub request: RequestId,
    version: Option<VersionId>,
}

#[derive(Debug, Default)]
pub(super) struct Releases {
    asked: BTreeMap<Handle, RequestedRelease>,
    /// The key's data at the time of the decision, by handle; `None` if the oracle does not know it.
    decided: BTreeMap<Handle, Option<Vec<u8>>>,
    allowed: BTreeSet<(usize, &'static str, RequestId)>,
    /// Leases with a durable record that have not been used yet, as the requests that opened them.
    opened: BTreeMap<(usize, TenantId, KeyringId), Vec<RequestId>>,
    /// Time of the first contribution to a request.
    first: BTreeMap<RequestId, u64>,
    /// Time of the last change to a node's clock.
    tampered: BTreeMap<usize, u64>,
    leases: BTreeMap<(usize, TenantId, GenerationRef), BootTime>,
}

fn name(kind: AuditKind) -> &'static str {
    match kind {
        AuditKind::Release => "release",
        AuditKind::QuorumPartial => "quorum partial",
        AuditKind::LeasePartial => "lease partial",
        AuditKind::Enrolment => "enrolment",
        AuditKind::LeaseOpened => "lease opened",
        AuditKind::Start => "start",
        AuditKind::ShareRepair => "share repair",
        AuditKind::TangSeed => "tang seed",
        AuditKind::ApprovalUse => "approval use",
        AuditKind::ConsoleQuery => "console query",
        AuditKind::KeyVote => "key vote",
        AuditKind::Transfer => "transfer",
    }
}

impl Releases {
    /// Returns the release that was requested under a handle.
    pub(super) fn asked(&self, handle: &Handle) -> Option<&RequestedRelease> {
        self.asked.get(handle)
    }

    pub(super) fn on_observation(&mut self, context: &mut CheckContext<'_>, observation: &Observation<'_>) {
        if let Observation::Leased { request, .. } = observation {
            self.first.entry(*request).or_insert(context.at);
        }
        match *observation {
            Observation::Asked { node, handle, request, agent, tenant, key, version } => {
                let wish = ReleaseAttempt { agent, tenant, key, blind: false };
                self.asked.insert(handle, RequestedRelease { node, wish, request, version });
            }
            Observation::Clock { node, .. } => {
                self.tampered.insert(node, context.at);
            }
            Observation::Acknowledged { node, statements } if context.is_honest(node) => {
                for id in statements {
                    if let Some(what) = context.model.unfit_seal(node, id) {
                        context.wrong.push(format!("I2: n{} accepts {id}, which is sealed to {what}", node + 1));
                    }
                }
            }
            Observation::Recorded { node, record } => self.record(node, record),
            Observation::Crashed { node, .. } | Observation::Started { node, .. } => {
                self.leases.retain(|(at, ..), _| *at != node);
                self.opened.retain(|(at, ..), _| *at != node);
                self.asked.retain(|_, asked| asked.node != node);
                self.decided.retain(|handle, _| self.asked.contains_key(handle));
            }
            Observation::Decided { node, now, handle, agent, tenant, key, release, blind }
                if context.is_honest(node) =>
            {
                let wish = ReleaseAttempt { agent, tenant, key, blind };
                decided(context, node, &wish, now, release);
                if let Some(handle) = handle {
                    let data = match self.asked.get(&handle).and_then(|asked| asked.version) {
                        Some(version) => context.model.data(&key, &version),
                        None => context.model.newest(node, &wish),
                    };
                    self.decided.insert(handle, data.map(<[u8]>::to_vec));
                }
            }
            Observation::Answered { node, handle, now, result } => {
                let (asked, held) = (self.asked.get(&handle).copied(), self.decided.remove(&handle));
                if let (Ok(data), Some(asked), true) = (result, asked, context.is_honest(node)) {
                    self.released(context, &asked, held.flatten(), now, data);
                }
            }
            Observation::Contributed { node, request, issued, agent, tenant, key, now, .. }
                if context.is_honest(node) =>
            {
                check_custodian(context, node, tenant, issued, now, self.tampered.get(&node));
                let wish = ReleaseAttempt { agent, tenant, key, blind: true };
                if let Verdict::MustNot(reason) = context.model.evaluate(node, &wish, now.wall) {
                    context
                        .wrong
                        .push(format!("I5: n{} contributes to a release of {key} despite {reason:?}", node + 1));
                }
                self.check_record(context, node, AuditKind::QuorumPartial, request);
            }
            Observation::Leased { node, request, issued, lessee, tenant, keyring, now, .. }
                if context.is_honest(node) =>
            {
                check_custodian(context, node, tenant, issued, now, self.tampered.get(&node));
                check_lessee(context, node, lessee, (tenant, keyring), now);
                self.check_record(context, node, AuditKind::LeasePartial, request);
            }
            Observation::LeaseHeld { node, now, tenant, generation, expires } if context.is_honest(node) => {
                self.leased(context, node, now, (tenant, generation), expires);
            }
            _ => {}
        }
    }

    fn record(&mut self, node: usize, record: &AuditRecord) {
        if record.outcome == Outcome::Allowed {
            self.allowed.insert((node, name(record.kind), record.request));
        }
        if let (AuditKind::LeaseOpened, Some(tenant), Some(keyring)) = (record.kind, record.tenant, record.keyring) {
            self.opened.entry((node, tenant, keyring)).or_default().push(record.request);
        }
    }

    fn check_record(&self, context: &mut CheckContext<'_>, node: usize, kind: AuditKind, request: RequestId) {
        if !self.allowed.contains(&(node, name(kind), request)) {
            context.wrong.push(format!("I7: n{} has no durable record of its {}", node + 1, name(kind)));
        }
    }

    fn released(
        &self,
        context: &mut CheckContext<'_>,
        asked: &RequestedRelease,
        held: Option<Vec<u8>>,
        now: Now,
        data: &[u8],
    ) {
        let (node, wish) = (asked.node, &asked.wish);
        let (n, key) = (node + 1, wish.key);
        if let Verdict::MustNot(reason) = context.model.evaluate(node, wish, now.wall) {
            context.wrong.push(format!("{}: n{n} releases {key} in spite of {reason:?}", reason.invariant()));
        }
        if held.is_some_and(|held| held != data) {
            context.wrong.push(format!("I2: n{n} releases other bytes than those of {key}"));
        }
        self.check_record(context, node, AuditKind::Release, asked.request);
        let facts = context.model.facts(node, &wish.tenant.into());
        let keyring = facts.and_then(|facts| facts.keys.get(&key).map(|key| key.keyring));
        let runs = self.leases.iter().any(|((at, tenant, generation), expires)| {
            (*at, *tenant, Some(generation.keyring)) == (node, wish.tenant, keyring) && now.boot < *expires
        });
        if !runs {
            context.wrong.push(format!("I6: n{n} releases {key} without a current lease"));
        }
    }

    fn leased(
        &mut self,
        context: &mut CheckContext<'_>,
        node: usize,
        now: Now,
        of: (TenantId, GenerationRef),
        expires: BootTime,
    ) {
        let (tenant, generation) = of;
        let keyring = generation.keyring;
        let facts = context.model.facts(node, &tenant.into());
        let n = node + 1;
        let Some(lease) = facts.as_ref().and_then(|facts| lease_of(facts, &keyring)) else {
            return context.wrong.push(format!(
                "I2: n{n} has a lease of {keyring}, which is not a leased keyring according to its state"
            ));
        };
        let left = expires.0.saturating_sub(now.boot.0);
        if left > lease.0 {
            context.wrong.push(format!("I6: n{n} has a lease for another {left} ms, but the limit is {lease} ms"));
        }
        let opened = self.opened.get_mut(&(node, tenant, keyring)).and_then(Vec::pop);
        match opened.map(|request| self.first.get(&request)) {
            None => context.wrong.push(format!("I7: n{n} uses a lease of {keyring} without a durable record of it")),
            Some(first) => {
                // The lease started no later than the first contribution.
                let whole = left + first.map_or(0, |first| context.at - first);
                if whole > lease.0 && !self.tampered.contains_key(&node) {
                    let more = whole - lease.0;
                    context.wrong.push(format!("I6: n{n} counts a lease from {more} ms after the first contribution"));
                }
            }
        }
        self.leases.insert((node, tenant, generation), expires);
    }
}

/// Returns the duration of a keyring's leases, if it is leased.
fn lease_of(facts: &Facts, keyring: &KeyringId) -> Option<Millis> {
    match facts.keyrings.get(keyring)?.class {
        CustodyClass::Leased { lease, .. } => Some(lease),
        CustodyClass::Quorum => None,
    }
}

/// I5: a custodian contributes only while it is a member of the mesh and placed by the tenant, and only to requests
/// that are recent by its own clock, which was last changed at `set`.
fn check_custodian(
    context: &mut CheckContext<'_>,
    node: usize,
    tenant: TenantId,
    issued: WallTime,
    now: Now,
    set: Option<&u64>,
) {
    let n = node + 1;
    let facts = context.model.facts(node, &tenant.into());
    let me = context.model.id(node);
    let counts = facts.is_some_and(|facts| me.is_some_and(|me| context.model.is_counted(node, &facts, &me)));
    if !counts {
        context.wrong.push(format!("I5: n{n} contributes although it knows that it was removed or displaced"));
    }
    // A contribution leaves shortly after the decision.
    let apart = issued.distance(now.wall);
    let was_set = set.is_some_and(|set| context.at - set < 1000);
    if apart > Millis(CLOCK_TOLERANCE.0 + 1000) && !was_set {
        context.wrong.push(format!("I5: n{n} contributes to a request whose time is {apart} from its own"));
    }
}

fn decided(context: &mut CheckContext<'_>, node: usize, wish: &ReleaseAttempt, now: Now, release: bool) {
    let verdict = context.model.evaluate(node, wish, now.wall);
    context.coverage.count(match &verdict {
        Verdict::May => "oracle said may",
        Verdict::MustNot(Reason::Halted(_)) => "oracle said must not, for a halt",
        Verdict::MustNot(reason) if reason.invariant() == "I4" => "oracle said must not, for a denial",
        Verdict::MustNot(_) => "oracle said must not, for want of a right",
        Verdict::Either(_) => "oracle said either",
    });
    match verdict {
        Verdict::MustNot(reason) if release => {
            let name = if wish.blind { "I5" } else { reason.invariant() };
            context.wrong.push(format!("{name}: n{} decides to release {} in spite of {reason:?}", node + 1, wish.key));
        }
        // A custodian may refuse for other reasons, such as its clock or a capsule that has not arrived.
        Verdict::May if !release && !wish.blind => {
            context.wrong.push(format!("I3: n{} refuses {}, which its state permits", node + 1, wish.key));
        }
        Verdict::May | Verdict::MustNot(_) | Verdict::Either(_) => {}
    }
}

fn check_lessee(
    context: &mut CheckContext<'_>,
    node: usize,
    lessee: NodeId,
    (tenant, keyring): (TenantId, KeyringId),
    now: Now,
) {
    let Some(facts) = context.model.facts(node, &tenant.into()) else {
        return context
            .wrong
            .push(format!("I5: n{} contributes to a lease of a tenant that it does not host", node + 1));
    };
    if !context.model.may_lease(node, &facts, &lessee) {
        context.wrong.push(format!("I5: n{} contributes to a lease of {lessee}, which may not lease", node + 1));
    }
    if let Some(halt) = context.model.halt_of(node, &facts, &keyring, now.wall) {
        context.wrong.push(format!("I4: n{} contributes to a lease of {keyring} in spite of {halt}", node + 1));
    }
    let leased = facts.keyrings.get(&keyring).is_some_and(|at| matches!(at.class, CustodyClass::Leased { .. }));
    if !leased {
        context.wrong.push(format!("I5: n{} contributes to a lease of {keyring}, which is not leased", node + 1));
    }
}

//! Notices that a policy refuses machines which got the same key before. No state shows that, because a policy can be valid and
//! still wrong. Strangers cannot cause it, because they never got a key.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use keymesh_mesh::state::TenantState;
use keymesh_mesh::view::View;
use keymesh_wire::audit::{AuditKind, AuditRecord, Outcome};
use keymesh_wire::ids::{KeyId, PrincipalId, StatementId, TenantId};
use keymesh_wire::reason::Reason;
use keymesh_wire::time::{Millis, WallTime};

/// Number of releases that are remembered. Newer ones replace some older ones, which is enough to notice a locked-out fleet.
const PLACES: usize = 1 << 16;
/// Maximum number of refusals that are remembered for one tenant.
const MAX_REFUSALS: usize = 64;
/// Time for which a refusal counts.
const LIFETIME: Millis = Millis::seconds(300);

/// An agent and a key.
type Request = (PrincipalId, KeyId);

/// The releases at this node, and the later refusals of the same requests.
#[derive(Debug)]
pub struct Lockouts {
    /// Its key is random, so that no machine can choose a request that looks like another.
    hasher: RandomState,
    /// A part of each release's hash. Another part is the place.
    released: Box<[AtomicU32]>,
    refused: Mutex<BTreeMap<TenantId, Refusals>>,
    /// False if `refused` is empty, so that releases need no lock.
    has_refused: AtomicBool,
}

#[derive(Debug, Default)]
struct Refusals {
    /// The hash of the policies that refused. Other policies may have repaired the fault.
    policies: u64,
    /// The time of each last refusal, and the policies that decided it.
    times: BTreeMap<Request, (WallTime, Vec<StatementId>)>,
    /// The policies that the log has named.
    logged: BTreeSet<StatementId>,
}

impl Default for Lockouts {
    fn default() -> Self {
        let (hasher, refused, has_refused) = Default::default();
        Self { hasher, released: (0..PLACES).map(|_| AtomicU32::new(0)).collect(), refused, has_refused }
    }
}

impl Lockouts {
    /// Notes an audit record. Without a `view`, a refusal does not count.
    pub fn note(&self, record: &AuditRecord, view: impl FnOnce() -> Option<Arc<View>>) {
        self.note_under(record, |tenant| {
            let view = view()?;
            let is_intended = has_moved_away(view.tenant(tenant)?.tenant(), record);
            self.policies(&view, tenant).filter(|_| !is_intended)
        });
    }

    /// Returns the tenants whose present policies have locked out machines.
    pub fn tenants(&self, view: &View, now: WallTime) -> BTreeSet<TenantId> {
        self.tenants_under(|tenant| self.policies(view, tenant), now)
    }

    /// Returns the policies that forbade a tenant's refused requests, or lacked a permit for them.
    pub(crate) fn refusing_policies(&self, tenant: &TenantId) -> BTreeSet<StatementId> {
        let refused = self.lock();
        let refusals = refused.get(tenant).into_iter().flat_map(|refusals| refusals.times.values());
        refusals.flat_map(|(_, policies)| policies).copied().collect()
    }

    fn note_under(&self, record: &AuditRecord, policies: impl FnOnce(&TenantId) -> Option<u64>) {
        let (Some(tenant), Some(request)) = (record.tenant, record.asker.zip(record.key)) else { return };
        if !matches!(record.kind, AuditKind::Release | AuditKind::QuorumPartial) || record.client.is_some() {
            return;
        }
        let hash = self.hasher.hash_one((tenant, request));
        let (place, mark) = (&self.released[hash as usize % PLACES], (hash >> 32) as u32 | 1);
        if record.outcome == Outcome::Allowed {
            place.store(mark, Ordering::Relaxed);
            if self.has_refused.load(Ordering::Relaxed) {
                self.lock().entry(tenant).and_modify(|refusals| _ = refusals.times.remove(&request));
            }
        } else if place.load(Ordering::Relaxed) == mark
            && matches!(
                record.cause(),
                Some(Reason::NoPolicy | Reason::NoPermit | Reason::NotShared | Reason::Forbidden | Reason::PolicyError)
            )
            && let Some(policies) = policies(&tenant)
        {
            let mut refused = self.lock();
            let refusals = refused.entry(tenant).or_default();
            if std::mem::replace(&mut refusals.policies, policies) != policies {
                refusals.times.clear();
                refusals.logged.clear();
            }
            if refusals.times.len() >= MAX_REFUSALS {
                refusals.times.pop_first();
            }
            refusals.times.insert(request, (record.time, record.policies.clone()));
            // Every client can read the condition, so only the log names the policy.
            for policy in record.policies.iter().filter(|policy| refusals.logged.insert(**policy)) {
                tracing::warn!(%tenant, %policy, "a policy refuses a machine that got the same key before");
            }
            self.has_refused.store(true, Ordering::Relaxed);
        }
    }

    fn tenants_under(&self, policies: impl Fn(&TenantId) -> Option<u64>, now: WallTime) -> BTreeSet<TenantId> {
        let mut refused = self.lock();
        refused.retain(|tenant, refusals| {
            refusals.times.retain(|_, (time, _)| now.distance(*time) < LIFETIME);
            !refusals.times.is_empty() && policies(tenant) == Some(refusals.policies)
        });
        self.has_refused.store(!refused.is_empty(), Ordering::Relaxed);
        refused.keys().copied().collect()
    }

    /// Returns the hash of a tenant's policies, and of its number of revocations, which are the other remedy.
    fn policies(&self, view: &View, tenant: &TenantId) -> Option<u64> {
        let state = view.tenant(tenant)?.tenant();
        let heads: Vec<_> = state.policies.values().flatten().map(|head| (head.statement, head.waits)).collect();
        Some(self.hasher.hash_one((heads, state.denials.len())))
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<TenantId, Refusals>> {
        self.refused.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns true if the requested key was assigned, inherited or lent, and another machine holds it now. A correct policy then
/// refuses its former owners and borrowers.
fn has_moved_away(tenant: &TenantState, record: &AuditRecord) -> bool {
    let key = record.key.and_then(|key| tenant.key(&key));
    let machine = record.instance.as_ref().and_then(|instance| tenant.enrolment(instance));
    key.zip(machine).is_some_and(|(key, machine)| {
        key.owner.is_some()
            && key.tenure.as_ref().is_some_and(|tenure| !tenure.is_first())
            && !machine.holders.values().any(|claim| key.is_held_by(&claim.facts, record.time))
    })
}

#[cfg(test)]
mod tests {
    use keymesh_wire::ids::{NodeId, RequestId};

    use super::*;

    /// Returns a node at which agents were served or refused under the policies 1, at the time 0.
    fn after(requests: &[(u8, Option<Reason>)]) -> Lockouts {
        let lockouts = Lockouts::default();
        for (agent, refusal) in requests {
            let (node, request) = (NodeId::from_bytes([1; 32]), RequestId::from_bytes([2; 16]));
            let mut record = AuditRecord::new(AuditKind::QuorumPartial, Outcome::Allowed, WallTime(0), node, request);
            record.tenant = Some(TenantId::from_bytes([3; 32]));
            (record.asker, record.key) =
                (Some(PrincipalId::from_bytes([*agent; 32])), Some(KeyId::from_bytes([4; 32])));
            record.policies = vec![StatementId::from_bytes([*agent; 32])];
            refusal.inspect(|reason| record.refuse(*reason, "refused"));
            lockouts.note_under(&record, |_| Some(1));
        }
        lockouts
    }

    fn is_reported(lockouts: &Lockouts, policies: u64, now: Millis) -> bool {
        !lockouts.tenants_under(|_| Some(policies), WallTime(now.0)).is_empty()
    }

    #[test]
    fn only_a_policy_that_refuses_a_former_release_counts() {
        let counts = |requests: &[_]| is_reported(&after(requests), 1, Millis(0));
        assert!(counts(&[(1, None), (1, Some(Reason::NoPermit))]));
        assert!(!counts(&[(1, None), (2, Some(Reason::NoPermit))]), "it never had the key");
        assert!(!counts(&[(1, None), (1, Some(Reason::KeySuspended))]));
        assert!(!counts(&[(1, None), (1, Some(Reason::NoPermit)), (1, None)]));
    }

    #[test]
    fn a_tenant_learns_only_its_own_policies_that_lock_machines_out() {
        let lockouts = after(&[(1, None), (1, Some(Reason::Forbidden)), (2, Some(Reason::Forbidden))]);
        let found = [3, 9].map(|tenant| lockouts.refusing_policies(&TenantId::from_bytes([tenant; 32])));
        assert_eq!(found, [[StatementId::from_bytes([1; 32])].into(), BTreeSet::new()]);
    }

    #[test]
    fn a_refusal_ends_with_other_policies_and_with_time() {
        let refused = || after(&[(1, None), (1, Some(Reason::Forbidden))]);
        assert!(!is_reported(&refused(), 2, Millis(0)) && !is_reported(&refused(), 1, LIFETIME));
    }
}

//! Remembers releases that failed because custodians did not contribute. A custodian can be connected and still do nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use keymesh_wire::ids::TenantId;
use keymesh_wire::time::{BootTime, Millis};

/// The tenants whose releases have failed at this node since the last one succeeded.
#[derive(Debug)]
pub(crate) struct MissedReleases {
    /// The first and the last failure of each.
    failures: Mutex<BTreeMap<TenantId, (BootTime, BootTime)>>,
    /// False if `failures` is empty, so that releases need no lock.
    has_any: AtomicBool,
    least_span: Millis,
    lifetime: Millis,
}

impl MissedReleases {
    /// Creates an empty set. Failures count once they span `least_span`, and for `lifetime` after the last one.
    pub(crate) fn new(least_span: Millis, lifetime: Millis) -> Self {
        Self { failures: Mutex::default(), has_any: AtomicBool::new(false), least_span, lifetime }
    }

    /// Notes that a release failed.
    pub(crate) fn note(&self, tenant: TenantId, now: BootTime) {
        let mut failures = self.lock();
        failures.entry(tenant).or_insert((now, now)).1 = now;
        self.has_any.store(true, Ordering::Relaxed);
    }

    /// Forgets a tenant's failures.
    pub(crate) fn forget(&self, tenant: &TenantId) {
        if self.has_any.load(Ordering::Relaxed) {
            self.lock().remove(tenant);
        }
    }

    /// Returns the tenants whose failures count now.
    pub(crate) fn tenants(&self, now: BootTime) -> BTreeSet<TenantId> {
        let mut failures = self.lock();
        failures.retain(|_, (_, last)| now.since(*last) < self.lifetime);
        self.has_any.store(!failures.is_empty(), Ordering::Relaxed);
        let lasting = failures.iter().filter(|(_, (first, last))| last.since(*first) >= self.least_span);
        lasting.map(|(tenant, _)| *tenant).collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<TenantId, (BootTime, BootTime)>> {
        self.failures.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_failures_that_last_count_and_a_success_ends_them() {
        let (missed, tenant) = (MissedReleases::new(Millis(10), Millis(60)), TenantId::from_bytes([1; 32]));
        let counts = |now: u64| missed.tenants(BootTime(now)).contains(&tenant);
        missed.note(tenant, BootTime(0));
        assert!(!counts(20));
        missed.note(tenant, BootTime(20));
        assert_eq!([counts(20), counts(79), counts(80)], [true, true, false]);
        [100, 110].into_iter().for_each(|now| missed.note(tenant, BootTime(now)));
        missed.forget(&tenant);
        assert!(!counts(110));
    }
}

//! The queue of refreshes and reshares, which spreads them over time.
//!
//! If a thousand roots changed at once, ballots would time out and cause more work, and releases would slow down. So a
//! node starts changes at a fixed pace, oldest proposal first, but joins at once what another custodian has started.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::ids::TenantId;
use keymesh_wire::time::{BootTime, Millis, WallTime};

/// Delay between two starts.
const PACE: Millis = Millis(87);
/// The maximum number of changes in progress before the next one may start.
const MAX_CONCURRENT: usize = 32;
/// Maximum time for which a change counts as in progress.
const TIMEOUT: Millis = Millis(5_000);

/// The waiting changes, and when the next one may start.
#[derive(Debug, Default)]
pub(super) struct ResharingQueue {
    waiting: BTreeMap<TenantId, WallTime>,
    order: BTreeSet<(WallTime, TenantId)>,
    /// When the latest change of each tenant was started, if it is in progress.
    begun: BTreeMap<TenantId, BootTime>,
    next: BootTime,
}

impl ResharingQueue {
    /// Returns true if this node may start a tenant's change that was proposed at `proposed`, or join it if other nodes
    /// have started it (`has_begun`). Otherwise the tenant is queued.
    pub(super) fn may_begin(&mut self, tenant: TenantId, proposed: WallTime, has_begun: bool, now: BootTime) -> bool {
        self.forget(&tenant);
        let is_first = self.order.first().is_none_or(|first| *first > (proposed, tenant));
        let may = has_begun || (is_first && self.has_room(now));
        if !may {
            self.waiting.insert(tenant, proposed);
            self.order.insert((proposed, tenant));
            return false;
        }
        self.begun.insert(tenant, now);
        // However many changes others start, this node waits no longer than for the maximum number in progress.
        let latest = now.plus(Millis(PACE.0 * MAX_CONCURRENT as u64));
        // Allow a late node to catch up by two starts, or many small delays would add up to a long one.
        let slack = BootTime(now.0.saturating_sub(2 * PACE.0));
        self.next = self.next.max(slack).plus(PACE).min(latest);
        true
    }

    fn forget(&mut self, tenant: &TenantId) {
        if let Some(proposed) = self.waiting.remove(tenant) {
            self.order.remove(&(proposed, *tenant));
        }
    }

    /// Records that a tenant has no change in progress.
    pub(super) fn finish(&mut self, tenant: &TenantId) {
        self.begun.remove(tenant);
    }

    fn has_room(&self, now: BootTime) -> bool {
        now >= self.next && self.begun.values().filter(|begun| now.since(**begun) < TIMEOUT).count() < MAX_CONCURRENT
    }

    /// Removes and returns the tenant whose turn it is. It is queued again only if [`ResharingQueue::may_begin`]
    /// refuses it.
    pub(super) fn take_turn(&mut self, now: BootTime) -> Option<TenantId> {
        self.begun.retain(|_, begun| now.since(*begun) < TIMEOUT);
        let (_, tenant) = *self.order.first().filter(|_| self.has_room(now))?;
        self.forget(&tenant);
        Some(tenant)
    }

    /// Returns true if a tenant is waiting.
    pub(super) fn has_queue(&self) -> bool {
        !self.order.is_empty()
    }

    /// Returns the time at which the next tenant may have its turn.
    pub(super) fn next_wake(&self) -> Option<BootTime> {
        self.order.first()?;
        // At the maximum, a slot becomes free when a change ends, which is detected at that time, or when one times
        // out.
        let oldest = self.begun.values().min().filter(|_| self.begun.len() >= MAX_CONCURRENT);
        Some(oldest.map_or(self.next, |oldest| oldest.plus(TIMEOUT).max(self.next)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tenant(number: u64) -> TenantId {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&number.to_be_bytes());
        TenantId::from_bytes(bytes)
    }

    /// Returns the tenants that start between `from` and `to`, woken as requested. Each change lasts for `lasts`.
    fn begin_all(
        queue: &mut ResharingQueue,
        from: BootTime,
        to: BootTime,
        lasts: Option<Millis>,
    ) -> Vec<(BootTime, TenantId)> {
        let mut begun: Vec<(BootTime, TenantId)> = Vec::new();
        let mut now = from;
        while now < to {
            for (at, tenant) in &begun {
                if lasts.is_some_and(|lasts| now.since(*at) >= lasts) {
                    queue.finish(tenant);
                }
            }
            while let Some(turn) = queue.take_turn(now) {
                assert!(queue.may_begin(turn, WallTime(0), false, now), "whose turn it is begins");
                begun.push((now, turn));
            }
            let next_end = begun.iter().filter_map(|(at, _)| Some(at.plus(lasts?))).find(|end| *end > now);
            let Some(wake) = queue.next_wake().into_iter().chain(next_end).min() else { break };
            assert!(wake > now, "every wake-up has work to do, at {now:?}");
            now = wake;
        }
        begun
    }

    fn propose(queue: &mut ResharingQueue, many: u64, now: BootTime) -> Vec<TenantId> {
        let proposed = |number: u64| WallTime(1_000 + (number * 7) % many);
        let begun = (0..many).filter(|n| queue.may_begin(tenant(*n), proposed(*n), false, now));
        begun.map(tenant).collect()
    }

    #[test]
    fn a_single_change_begins_at_once() {
        let mut queue = ResharingQueue::default();
        assert!(queue.may_begin(tenant(1), WallTime(5), false, BootTime(0)));
        assert_eq!(queue.next_wake(), None);
        queue.finish(&tenant(1));
        assert!(queue.may_begin(tenant(2), WallTime(6), false, BootTime(PACE.0)));
    }

    #[test]
    fn many_changes_start_sequentially_in_the_order_of_their_proposals() {
        let mut queue = ResharingQueue::default();
        let first = propose(&mut queue, 100, BootTime(0));
        assert_eq!(first, [tenant(0)]);
        let begun = begin_all(&mut queue, BootTime(0), BootTime(60_000), Some(Millis(200)));
        assert_eq!(begun.len(), 99);
        assert!(begun.windows(2).all(|pair| pair[1].0.since(pair[0].0) >= PACE));
        assert!(begun[98].0 <= BootTime(100 * PACE.0), "and no later than that");
        let order: Vec<u64> = begun.iter().map(|(_, t)| (0..100).find(|n| tenant(*n) == *t).unwrap_or(0)).collect();
        assert!(order.windows(2).all(|pair| (pair[0] * 7) % 100 < (pair[1] * 7) % 100));
    }

    #[test]
    fn failing_changes_delay_others_only_for_a_limited_time() {
        let mut queue = ResharingQueue::default();
        propose(&mut queue, 40, BootTime(0));
        let begun = begin_all(&mut queue, BootTime(0), BootTime(3 * TIMEOUT.0), None);
        let within = |from: u64, to: u64| begun.iter().filter(|(at, _)| (from..to).contains(&at.0)).count();
        assert_eq!(within(0, TIMEOUT.0), MAX_CONCURRENT - 1, "one began when it was proposed");
        assert_eq!(begun.len(), 39);
    }

    #[test]
    fn changes_started_by_other_nodes_are_joined_and_counted() {
        let mut queue = ResharingQueue::default();
        assert!(!propose(&mut queue, 10, BootTime(0)).is_empty());
        assert!(queue.may_begin(tenant(9), WallTime(0), true, BootTime(1)), "others began it");
        assert_eq!(queue.take_turn(BootTime(PACE.0)), None, "which puts off the next one");
        assert!(queue.take_turn(BootTime(2 * PACE.0)).is_some());
        // Other nodes cannot delay this one for long by starting many changes.
        (100..1_000).for_each(|n| assert!(queue.may_begin(tenant(n), WallTime(0), true, BootTime(500))));
        (100..1_000).for_each(|n| queue.finish(&tenant(n)));
        assert!(queue.next_wake().is_some_and(|wake| wake <= BootTime(500 + PACE.0 * MAX_CONCURRENT as u64)));
    }

    #[test]
    fn a_tenant_is_queued_only_once() {
        let mut queue = ResharingQueue::default();
        propose(&mut queue, 3, BootTime(0));
        assert!(!queue.may_begin(tenant(2), WallTime(1), false, BootTime(1)));
        assert!(!queue.may_begin(tenant(2), WallTime(9_000), false, BootTime(1)));
        let begun = begin_all(&mut queue, BootTime(1), BootTime(1_000), Some(Millis(10)));
        assert_eq!(begun.into_iter().map(|(_, tenant)| tenant).collect::<Vec<_>>(), [tenant(1), tenant(2)]);
    }
}

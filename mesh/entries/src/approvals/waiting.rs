//! Releases that wait for approvers.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use keymesh_mesh::release::{ApprovalNeeded, ReleaseRequest};
use keymesh_wire::entries::{AwaitedEntry, ReceivedEntry};
use keymesh_wire::ids::{BlobHash, KeyId, PrincipalId, TenantId};
use keymesh_wire::time::{BootTime, Millis, Now, WallTime};

/// Maximum number of requests that are remembered.
const MAX_REQUESTS: usize = 10_000;
/// A request that has not been repeated for this long counts as abandoned.
const ABANDONED_AGE: Millis = Millis::seconds(600);
/// An agent that repeats one receipt for this long waits for approvals. A command without `--wait` stops after 20
/// seconds, and its next run sends another receipt, so an approval of the first one would have no effect.
const MIN_WAIT: Millis = Millis::seconds(30);
/// Maximum time between two requests of an agent that waits.
const MAX_PAUSE: Millis = Millis::seconds(60);

/// An agent and the key that it requests.
type Of = (TenantId, PrincipalId, KeyId);

/// Requests that wait, and keys that agents got with approvals.
#[derive(Debug, Default)]
pub struct WaitingReleases {
    waiting: Mutex<BTreeMap<Of, Waits>>,
    received: Mutex<BTreeMap<Of, Now>>,
}

#[derive(Debug)]
struct Waits {
    needed: ApprovalNeeded,
    since: WallTime,
    last: Now,
    /// The link of the agent's receipt, and the time of the first request with it.
    receipt: Option<(BlobHash, BootTime)>,
}

impl Waits {
    /// Returns the link of the receipt with which the agent will repeat its request, if it waits.
    fn repeated_receipt(&self, now: BootTime) -> Option<BlobHash> {
        let (link, first) = self.receipt?;
        (self.last.boot.since(first) >= MIN_WAIT && now.since(self.last.boot) <= MAX_PAUSE).then_some(link)
    }
}

impl WaitingReleases {
    /// Remembers a request that needs approvals.
    pub fn note(&self, request: &ReleaseRequest, needed: ApprovalNeeded, now: Now) {
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        if waiting.len() >= MAX_REQUESTS {
            waiting.retain(|_, waits| now.boot.since(waits.last.boot) < ABANDONED_AGE);
        }
        let of = (request.tenant, request.agent, request.key);
        if waiting.len() < MAX_REQUESTS || waiting.contains_key(&of) {
            let known = waiting.get(&of).filter(|waits| now.boot.since(waits.last.boot) < ABANDONED_AGE);
            let since = known.map_or(now.wall, |waits| waits.since);
            let link = request.remembered.link;
            let repeated = known.and_then(|waits| waits.receipt).filter(|(known, _)| Some(*known) == link);
            let receipt = repeated.or(link.map(|link| (link, now.boot)));
            waiting.insert(of, Waits { needed, since, last: now, receipt });
        }
    }

    /// Remembers that an agent got a key, from any node, if its request waited here. With approvals, it is remembered in
    /// any case, because the request may have waited at other nodes.
    pub fn released(&self, of: Of, is_approved: bool, now: Now) {
        if !is_approved && !self.waiting.lock().unwrap_or_else(PoisonError::into_inner).contains_key(&of) {
            return;
        }
        let mut received = self.received.lock().unwrap_or_else(PoisonError::into_inner);
        if received.len() >= MAX_REQUESTS {
            received.retain(|_, at| now.boot.since(at.boot) < ABANDONED_AGE);
        }
        if received.len() < MAX_REQUESTS || received.contains_key(&of) {
            received.insert(of, now);
        }
    }

    /// Returns the keys of a tenant that agents got with approvals, of those that `sees` accepts.
    pub(crate) fn received_in(
        &self,
        tenant: TenantId,
        sees: impl Fn(&KeyId) -> bool,
        now: BootTime,
    ) -> Vec<ReceivedEntry> {
        let received = self.received.lock().unwrap_or_else(PoisonError::into_inner);
        let here = received
            .iter()
            .filter(|((of, _, key), at)| *of == tenant && now.since(at.boot) < ABANDONED_AGE && sees(key));
        here.map(|((_, agent, key), at)| ReceivedEntry { agent: *agent, key: *key, time: at.wall }).collect()
    }

    /// Returns the number of requests that agents still repeat.
    pub fn count(&self, now: BootTime) -> usize {
        let waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        waiting.values().filter(|waits| now.since(waits.last.boot) <= MAX_PAUSE).count()
    }

    /// Returns the waiting requests of a tenant for the keys that `sees` accepts.
    pub fn of(&self, tenant: TenantId, sees: impl Fn(&KeyId) -> bool, now: BootTime) -> Vec<AwaitedEntry> {
        let waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        let here = waiting
            .iter()
            .filter(|((of, _, key), waits)| *of == tenant && now.since(waits.last.boot) < ABANDONED_AGE && sees(key));
        let entry = |((_, agent, key), waits): (&(TenantId, PrincipalId, KeyId), &Waits)| AwaitedEntry {
            agent: *agent,
            key: *key,
            facts: waits.needed.facts.clone(),
            approvals: waits.needed.approvals,
            required: Some(waits.needed.required),
            since: waits.since,
            last: Some(waits.last.wall),
            unusual: Vec::new(),
            receipt: waits.repeated_receipt(now),
        };
        here.map(entry).collect()
    }
}

#[cfg(test)]
mod tests {
    use keymesh_mesh::release::RequestHistory;
    use keymesh_wire::body::InstanceFacts;
    use keymesh_wire::ids::RequestId;

    use super::*;

    fn at(seconds: u64) -> Now {
        Now { wall: WallTime(seconds * 1000), boot: BootTime(seconds * 1000) }
    }

    fn needed() -> ApprovalNeeded {
        let facts = InstanceFacts {
            instance: "join:rack-7".into(),
            provider: "join".into(),
            account: String::new(),
            region: String::new(),
            zone: "join".into(),
            image: String::new(),
            pending: WallTime(0),
            launched_by: "ci".into(),
            further: None,
        };
        ApprovalNeeded { facts, approvals: 0, required: 1 }
    }

    #[test]
    fn only_a_receipt_that_the_agent_keeps_repeating_can_be_approved() {
        let tenant = TenantId::from_bytes([1; 32]);
        let waiting = WaitingReleases::default();
        let ask = |receipt: Option<u8>, seconds| {
            let link = receipt.map(|byte| BlobHash::from_bytes([byte; 32]));
            let request = ReleaseRequest {
                agent: PrincipalId::from_bytes([2; 32]),
                tenant,
                key: KeyId::from_bytes([3; 32]),
                version: None,
                request: RequestId::from_bytes([4; 16]),
                trace: None,
                remembered: RequestHistory { link, ..RequestHistory::default() },
                client: None,
            };
            waiting.note(&request, needed(), at(seconds));
        };
        let shown = |seconds| {
            let entries = waiting.of(tenant, |_| true, at(seconds).boot);
            assert_eq!(entries.len(), 1);
            entries[0].receipt.map(|link| link.as_bytes()[0])
        };
        // A command asks for 20 seconds, and a later run of it sends another receipt.
        ask(Some(1), 0);
        ask(Some(1), 20);
        assert_eq!(shown(21), None);
        ask(Some(2), 100);
        assert_eq!(shown(101), None);
        // A machine that boots repeats its receipt until it gets the key.
        ask(Some(2), 115);
        ask(Some(2), 130);
        assert_eq!(shown(131), Some(2));
        assert_eq!(shown(191), None, "it has stopped");
        ask(Some(3), 192);
        assert_eq!(shown(193), None, "another request");
        ask(None, 230);
        assert_eq!(shown(231), None);
    }

    #[test]
    fn a_key_that_the_agent_got_since_its_last_request_does_not_wait() {
        let (tenant, agent, key) =
            (TenantId::from_bytes([1; 32]), PrincipalId::from_bytes([2; 32]), KeyId::from_bytes([3; 32]));
        let releases = WaitingReleases::default();
        let request = ReleaseRequest {
            agent,
            tenant,
            key,
            version: None,
            request: RequestId::from_bytes([4; 16]),
            trace: None,
            remembered: RequestHistory::default(),
            client: None,
        };
        let is_received = |seconds| {
            let received = releases.received_in(tenant, |_| true, at(seconds).boot);
            releases.of(tenant, |_| true, at(seconds).boot)[0].is_received(&received)
        };
        releases.note(&request, needed(), at(1));
        assert!(!is_received(1));
        releases.released((tenant, agent, key), true, at(2));
        assert!(is_received(3));
        releases.note(&request, needed(), at(4));
        assert!(!is_received(5), "it requests the key again");
        releases.released((tenant, agent, key), false, at(6));
        assert!(is_received(7), "the policy no longer needs approvals");
    }
}

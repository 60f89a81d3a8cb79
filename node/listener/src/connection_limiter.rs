//! Limits the number of client connections.
//!
//! Guarantees: no more connections are open than configured, apart from a few that are closing. When all are in use, a
//! new connection replaces the one that has been idle longest. A client therefore cannot lock out agents, operators and
//! health checks by holding idle connections open, and a client that loses an idle connection can open another.
//!
//! A client that sends its requests slowly is never idle. So if one network has more than half of all connections, and none
//! is idle, its longest request makes way.
//!
//! A new connection waits briefly for a slot. When a whole zone boots, more agents connect at once than there are
//! slots, and each needs its slot for only a few milliseconds. The others wait in the operating system's queue, which
//! costs no memory here.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::Notify;

use crate::client_network::ClientNetwork;

/// Idle time after which a connection can be replaced.
const IDLE_BEFORE_EVICTION: Duration = Duration::from_secs(1);
/// Additional time before a connection in its handshake can be replaced. When many connect at once, the node itself may
/// be slow.
const HANDSHAKE_ALLOWANCE: Duration = Duration::from_secs(2);
/// Duration after which a request can be interrupted, if its network has most of the connections.
const LONG_REQUEST: Duration = Duration::from_secs(5);
/// Interval at which a waiting connection looks for one that can be replaced. It is notified at once when a connection
/// closes.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum number of connections that may be closing at the same time.
const MAX_CLOSING: usize = 32;
/// The value of [`Use::idle_since`] during a request.
const BUSY: u64 = u64::MAX;

/// The connection slots of a node.
#[derive(Debug)]
pub(crate) struct ConnectionLimiter {
    limit: usize,
    opened: Instant,
    slots: Mutex<Slots>,
    freed: Notify,
}

#[derive(Debug, Default)]
struct Slots {
    taken: HashMap<u64, Arc<Use>>,
    closing: usize,
    next: u64,
}

/// The activity of one connection.
#[derive(Debug)]
struct Use {
    client: ClientNetwork,
    /// Start of the idle time, in milliseconds since the limiter was created, or [`BUSY`].
    idle_since: AtomicU64,
    /// Start of the last request.
    busy_since: AtomicU64,
    evicted: Notify,
}

/// The slot of one connection. Dropping it frees the slot.
#[derive(Debug)]
pub struct ConnectionSlot {
    number: u64,
    usage: Arc<Use>,
    limiter: Arc<ConnectionLimiter>,
}

/// A request in progress. Dropping it marks the connection as idle.
#[derive(Debug)]
pub struct Request(Arc<ConnectionSlot>);

impl ConnectionLimiter {
    /// Creates `limit` connection slots.
    pub fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self { limit, opened: Instant::now(), slots: Mutex::default(), freed: Notify::new() })
    }

    /// Returns the number of slots.
    pub fn limit(&self) -> usize {
        self.limit
    }

    /// Returns a slot for a new connection, or `None` if there is none within `timeout`.
    pub async fn wait(self: &Arc<Self>, client: ClientNetwork, timeout: Duration) -> Option<ConnectionSlot> {
        let started = Instant::now();
        loop {
            let slot = self.take(client);
            if slot.is_some() || started.elapsed() >= timeout {
                return slot;
            }
            // Check again after a notification and after the timeout.
            let _ = tokio::time::timeout(POLL_INTERVAL, self.freed.notified()).await;
        }
    }

    /// Returns a slot for a new connection if one is free or another connection can be replaced.
    fn take(self: &Arc<Self>, client: ClientNetwork) -> Option<ConnectionSlot> {
        let now = self.now();
        let mut slots = self.lock();
        if slots.taken.len() >= self.limit {
            if slots.closing >= MAX_CLOSING {
                return None;
            }
            let replaced = slots.longest_idle(now).or_else(|| slots.longest_request(now, self.limit / 2))?;
            slots.taken.remove(&replaced)?.evicted.notify_one();
            slots.closing += 1;
        }
        let since = now + HANDSHAKE_ALLOWANCE.as_millis() as u64;
        let (idle_since, busy_since) = (AtomicU64::new(since), AtomicU64::new(now));
        let usage = Arc::new(Use { client, idle_since, busy_since, evicted: Notify::new() });
        let number = slots.next;
        slots.next += 1;
        slots.taken.insert(number, usage.clone());
        Some(ConnectionSlot { number, usage, limiter: self.clone() })
    }

    fn now(&self) -> u64 {
        u64::try_from(self.opened.elapsed().as_millis()).unwrap_or(BUSY - 1)
    }

    fn lock(&self) -> MutexGuard<'_, Slots> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Slots {
    /// Returns the connection that has been idle longest, if it can be replaced.
    fn longest_idle(&self, now: u64) -> Option<u64> {
        let idle = self.taken.iter().map(|(number, usage)| (usage.idle_since.load(Ordering::Relaxed), *number));
        idle.min().filter(|(since, _)| has_lasted(*since, now, IDLE_BEFORE_EVICTION)).map(|(_, number)| number)
    }

    /// Returns the connection with the longest request of the network that has more than `half` of the connections.
    fn longest_request(&self, now: u64, half: usize) -> Option<u64> {
        let mut counts: HashMap<ClientNetwork, usize> = HashMap::new();
        self.taken.values().for_each(|usage| *counts.entry(usage.client).or_default() += 1);
        let (client, _) = counts.into_iter().find(|(_, count)| *count > half)?;
        let of_client = self.taken.iter().filter(|(_, usage)| usage.client == client);
        let requests = of_client.filter(|(_, usage)| usage.idle_since.load(Ordering::Relaxed) == BUSY);
        let longest = requests.map(|(number, usage)| (usage.busy_since.load(Ordering::Relaxed), *number)).min();
        longest.filter(|(since, _)| has_lasted(*since, now, LONG_REQUEST)).map(|(_, number)| number)
    }
}

fn has_lasted(since: u64, now: u64, time: Duration) -> bool {
    u128::from(now.saturating_sub(since)) >= time.as_millis()
}

impl ConnectionSlot {
    /// Returns once this connection has to close because another one replaces it.
    pub(crate) async fn evicted(&self) {
        self.usage.evicted.notified().await;
    }

    /// Marks the handshake as complete. The connection is then idle except during its requests.
    pub(crate) fn mark_connected(&self) {
        self.usage.idle_since.store(self.limiter.now(), Ordering::Relaxed);
    }

    /// Marks the start of a request.
    pub fn request(self: &Arc<Self>) -> Request {
        self.usage.busy_since.store(self.limiter.now(), Ordering::Relaxed);
        self.usage.idle_since.store(BUSY, Ordering::Relaxed);
        Request(self.clone())
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut slots = self.limiter.lock();
        if slots.taken.remove(&self.number).is_none() {
            slots.closing -= 1;
        }
        drop(slots);
        self.limiter.freed.notify_one();
    }
}

impl Drop for Request {
    fn drop(&mut self) {
        self.0.usage.idle_since.store(self.0.limiter.now(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLIENT: ClientNetwork = ClientNetwork::everyone();

    /// Longer than any connection here is idle.
    const LONG: Duration = Duration::from_secs(60);

    /// Waits for a slot, and checks that there is none before this time since `started`.
    async fn wait_at_least(limiter: &Arc<ConnectionLimiter>, time: Duration, started: Instant) -> ConnectionSlot {
        let slot = limiter.wait(CLIENT, LONG).await.expect("an idle one gives way");
        // The limiter counts whole milliseconds.
        assert!(started.elapsed() + Duration::from_millis(1) >= time, "after {:?}", started.elapsed());
        slot
    }

    #[tokio::test]
    async fn the_longest_idle_connection_is_replaced_and_a_busy_one_never() {
        let limiter = ConnectionLimiter::new(2);
        let busy = Arc::new(limiter.take(CLIENT).expect("room"));
        let request = busy.request();
        let idle = limiter.take(CLIENT).expect("room");
        let connected = Instant::now();
        idle.mark_connected();
        let new = Arc::new(wait_at_least(&limiter, IDLE_BEFORE_EVICTION, connected).await);
        idle.evicted().await;
        assert_eq!(limiter.lock().closing, 1);
        drop(idle);
        assert_eq!(limiter.lock().closing, 0);
        let other = new.request();
        assert!(limiter.wait(CLIENT, IDLE_BEFORE_EVICTION + 2 * POLL_INTERVAL).await.is_none(), "both are busy");
        drop((request, busy, other, new));
        assert!(limiter.lock().taken.is_empty());
    }

    #[test]
    fn the_slow_requests_of_one_network_make_way_for_others() {
        let client = |number: u8| ClientNetwork::of([192, 0, 2, number].into());
        let start = |limiter: &Arc<ConnectionLimiter>, number| {
            let slot = Arc::new(limiter.take(client(number)).expect("a free slot"));
            let request = slot.request();
            (slot, request)
        };
        let later = LONG_REQUEST.as_millis() as u64 + 1000;
        let limiter = ConnectionLimiter::new(4);
        let other = start(&limiter, 2);
        let slow: Vec<_> = (0..3).map(|_| start(&limiter, 1)).collect();
        let first = slow[0].0.number;
        assert_eq!(limiter.lock().longest_request(0, 2), None, "they may still end");
        assert_eq!(limiter.lock().longest_request(later, 2), Some(first));
        drop((other, slow));

        let mixed: Vec<_> = [1, 1, 2, 2].into_iter().map(|number| start(&limiter, number)).collect();
        assert_eq!(limiter.lock().longest_request(later, 2), None, "no network has most of the connections");
        drop(mixed);
    }

    #[tokio::test]
    async fn a_new_connection_waits_for_a_slot_and_does_not_interrupt_a_handshake() {
        let limiter = ConnectionLimiter::new(1);
        let started = Instant::now();
        let _handshake = limiter.take(CLIENT).expect("room");
        let first = wait_at_least(&limiter, IDLE_BEFORE_EVICTION + HANDSHAKE_ALLOWANCE, started).await;
        let waits = limiter.clone();
        let second = tokio::spawn(async move { waits.wait(CLIENT, LONG).await });
        tokio::task::yield_now().await;
        drop(first);
        assert!(second.await.expect("no panic").is_some(), "a freed slot goes to the waiting connection");
    }
}

//! Keys that custodians derive for single calls of an external key store.
//!
//! Such a call has a quarter of a second. So the gateway combines the calls that wait for one version into one request, and
//! derives some keys for encrypting in advance: as many as were used shortly before, because each counts for the client's
//! hourly limit.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use keymesh_client::system::random_bytes;
use keymesh_wire::gateway::MAX_ITEMS;
use keymesh_wire::ids::{KeyringId, VersionId};
use keymesh_wire::secret::SecretBytes;
use tokio::sync::oneshot;

use super::requests::{Requests, WantedVersion};
use crate::cipher::fixed::Selector;
use crate::service::{Caller, ServiceError};

/// Time for which a key that was derived in advance can be used.
const SPARE_AGE: Duration = Duration::from_secs(60);
/// The time whose uses determine how many keys are derived in advance.
const DEMAND_PERIOD: Duration = Duration::from_secs(5);
/// Maximum number of requests for one version at a time. Further calls wait, and are then combined.
const MAX_REQUESTS: usize = 4;
/// Maximum number of calls that wait for one version.
const MAX_WAITING: usize = 4096;
/// Time limit of a request. Calls give up earlier.
const TIMEOUT: Duration = Duration::from_secs(2);

/// What the custodians derived for a selector.
#[derive(Debug)]
pub(crate) struct DerivedKey {
    pub selector: Selector,
    pub secret: SecretBytes,
}

/// The derived keys of all versions in use.
#[derive(Debug)]
pub(crate) struct DerivedKeys {
    requests: Requests,
    queues: Mutex<BTreeMap<(KeyringId, String, VersionId), Arc<Queue>>>,
}

/// The calls of one client that need keys of one version.
#[derive(Debug)]
struct Queue {
    requests: Requests,
    wanted: WantedVersion,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    waiting: VecDeque<Call>,
    /// The number of requests in progress.
    running: usize,
    spare: VecDeque<(Instant, DerivedKey)>,
    /// The number of spare keys that are being derived.
    ordered: usize,
    /// The last uses of keys for encrypting.
    used: VecDeque<Instant>,
}

/// A call that waits for a key.
#[derive(Debug)]
struct Call {
    caller: Caller,
    selector: Selector,
    /// Absent for a spare key.
    reply: Option<oneshot::Sender<Result<DerivedKey, ServiceError>>>,
}

impl DerivedKeys {
    pub fn new(requests: Requests) -> Self {
        Self { requests, queues: Mutex::default() }
    }

    fn queue(&self, caller: &Caller, wanted: &WantedVersion) -> Arc<Queue> {
        let mut queues = self.queues.lock().unwrap_or_else(PoisonError::into_inner);
        let queue = || {
            let (requests, wanted) = (self.requests.clone(), wanted.clone());
            Arc::new(Queue { requests, wanted, state: Mutex::default() })
        };
        queues.entry((wanted.keyring, caller.client.name.clone(), wanted.version)).or_insert_with(queue).clone()
    }

    /// Returns a key for encrypting, with a new selector.
    ///
    /// # Errors
    /// Those of [`Requests::ask`].
    pub(crate) async fn new_key(&self, caller: &Caller, wanted: &WantedVersion) -> Result<DerivedKey, ServiceError> {
        let queue = self.queue(caller, wanted);
        match queue.take_spare(caller) {
            Some(key) => Ok(key),
            None => queue.derive(caller, random_bytes()).await,
        }
    }

    /// Returns the key of a selector.
    ///
    /// # Errors
    /// Those of [`Requests::ask`].
    pub async fn key(
        &self,
        caller: &Caller,
        wanted: &WantedVersion,
        selector: Selector,
    ) -> Result<DerivedKey, ServiceError> {
        self.queue(caller, wanted).derive(caller, selector).await
    }

    /// Forgets the keys of clients that are no longer registered.
    pub fn retain(&self, is_registered: impl Fn(&KeyringId, &str) -> bool) {
        let mut queues = self.queues.lock().unwrap_or_else(PoisonError::into_inner);
        queues.retain(|(keyring, client, _), _| is_registered(keyring, client));
    }
}

impl Queue {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a spare key, and orders as many as were used lately.
    fn take_spare(self: &Arc<Self>, caller: &Caller) -> Option<DerivedKey> {
        let mut state = self.lock();
        let now = Instant::now();
        state.used.push_back(now);
        while state.used.len() > MAX_ITEMS || state.used.front().is_some_and(|used| now - *used > DEMAND_PERIOD) {
            state.used.pop_front();
        }
        while state.spare.front().is_some_and(|(derived, _)| now - *derived > SPARE_AGE) {
            state.spare.pop_front();
        }
        let key = state.spare.pop_front().map(|(_, key)| key);
        // A single use does not predict another one.
        let demand = if state.used.len() > 1 { state.used.len() } else { 0 };
        for _ in state.spare.len() + state.ordered..demand {
            state.ordered += 1;
            state.waiting.push_back(Call { caller: caller.clone(), selector: random_bytes(), reply: None });
        }
        drop(state);
        self.run();
        key
    }

    async fn derive(self: &Arc<Self>, caller: &Caller, selector: Selector) -> Result<DerivedKey, ServiceError> {
        let (reply, answer) = oneshot::channel();
        {
            let mut state = self.lock();
            if state.waiting.len() >= MAX_WAITING {
                return Err(ServiceError::Unavailable("too many calls wait for keys".to_owned()));
            }
            // Before those that nobody waits for.
            let place = state.waiting.iter().position(|call| call.reply.is_none()).unwrap_or(state.waiting.len());
            state.waiting.insert(place, Call { caller: caller.clone(), selector, reply: Some(reply) });
        }
        self.run();
        let ended = |_| Err(ServiceError::Unavailable("the request for a key ended unexpectedly".to_owned()));
        answer.await.unwrap_or_else(ended)
    }

    /// Starts a request if calls wait and there are not too many requests.
    fn run(self: &Arc<Self>) {
        let mut state = self.lock();
        if state.waiting.is_empty() || state.running >= MAX_REQUESTS {
            return;
        }
        state.running += 1;
        drop(state);
        let queue = self.clone();
        tokio::spawn(async move {
            while let Some(calls) = queue.next_calls() {
                let derived = queue.request(&calls).await;
                queue.answer(calls, derived);
            }
        });
    }

    /// Takes the next calls; `None` ends the task that requests keys.
    fn next_calls(&self) -> Option<Vec<Call>> {
        let mut state = self.lock();
        if state.waiting.is_empty() {
            state.running -= 1;
            return None;
        }
        let count = state.waiting.len().min(MAX_ITEMS);
        Some(state.waiting.drain(..count).collect())
    }

    async fn request(&self, calls: &[Call]) -> Result<Vec<SecretBytes>, ServiceError> {
        let selectors = calls.iter().map(|call| call.selector).collect();
        // The custodians record what the protocol says about the first call.
        let caller = calls.first().map(|call| &call.caller).ok_or(ServiceError::NotFound)?;
        self.requests.derive(caller, &self.wanted, selectors, TIMEOUT).await
    }

    fn answer(&self, calls: Vec<Call>, derived: Result<Vec<SecretBytes>, ServiceError>) {
        let secrets: Vec<Result<SecretBytes, ServiceError>> = match derived {
            Ok(secrets) => secrets.into_iter().map(Ok).collect(),
            Err(error) => calls.iter().map(|_| Err(error.clone())).collect(),
        };
        let mut state = self.lock();
        for (call, secret) in calls.into_iter().zip(secrets) {
            let key = secret.map(|secret| DerivedKey { selector: call.selector, secret });
            match (call.reply, key) {
                // The caller may have given up.
                (Some(reply), key) => drop(reply.send(key)),
                (None, key) => {
                    state.ordered -= 1;
                    state.spare.extend(key.ok().map(|key| (Instant::now(), key)));
                }
            }
        }
    }
}

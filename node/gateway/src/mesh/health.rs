//! Whether clients can read through this gateway.
//!
//! Custodians that show the list of clients can still fail to open keys, for example if they cannot reach each other or
//! the clocks differ. Only a trial shows this, and each one is audited and counts towards a client's hourly limit. So the
//! gateway makes trials only in doubt: after a request failed, or if its clock has moved away from a node's.

use std::collections::BTreeMap;
use std::mem::{self, Discriminant};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use keymesh_client::client::Session;
use keymesh_client::system::wall;
use keymesh_wire::api::NodeInfo;
use keymesh_wire::ids::KeyringId;

use super::MeshService;
use crate::service::{Caller, Health, RegisteredClient, ServiceError};

/// Time after a failed trial until the next one.
const AFTER_FAILURE: Duration = Duration::from_secs(15);
/// Time after a successful trial until the next one.
const AFTER_SUCCESS: Duration = Duration::from_secs(60);
/// The change of the difference between the clocks that causes a trial, in milliseconds.
const CLOCK_CHANGE: u64 = 5000;
/// Time limit for reading a node's clock.
const CLOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// The keyrings whose last use failed for a temporary reason, each with the client that tried it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Doubts(Arc<Mutex<BTreeMap<KeyringId, Arc<RegisteredClient>>>>);

impl Doubts {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<KeyringId, Arc<RegisteredClient>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes the result of a request to use a key.
    pub fn note<T>(&self, client: &Arc<RegisteredClient>, result: &Result<T, ServiceError>) {
        match failure(result) {
            Some(_) => self.lock().insert(client.keyring, client.clone()),
            None => self.lock().remove(&client.keyring),
        };
    }
}

/// Returns the reason if custodians could not answer. A refusal is an answer, and concerns only one client or key.
fn failure<T>(result: &Result<T, ServiceError>) -> Option<&str> {
    match result {
        Err(ServiceError::Unavailable(reason)) => Some(reason),
        _ => None,
    }
}

/// The results of the last checks.
#[derive(Debug)]
pub(crate) struct HealthState {
    health: Health,
    /// The kind of health that was logged last.
    logged: Option<Discriminant<Health>>,
    /// The time before which no trial is made.
    next_trial: Instant,
    /// The reason why the last trial failed.
    failed: Option<String>,
    /// How far a node's clock was ahead at the last doubt about the clocks, in milliseconds.
    clock_offset: i64,
}

impl HealthState {
    pub fn new() -> Self {
        let health = Health::Unreachable { reason: "the gateway has just started".to_owned() };
        Self { health, logged: None, next_trial: Instant::now(), failed: None, clock_offset: 0 }
    }
}

impl MeshService {
    fn health_state(&self) -> MutexGuard<'_, HealthState> {
        self.health.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn last_health(&self) -> Health {
        self.health_state().health.clone()
    }

    /// Reads the list of clients once, and checks whether they can read their keys.
    pub(crate) async fn read_clients(&self) {
        let health = match self.clients.refresh().await {
            Ok(()) => self.failing_reads().await.map_or(Health::Serving, |reason| Health::Unreachable { reason }),
            Err(ServiceError::Refused) => Health::Rejected {
                reason:
                    "the custodians refuse this machine; register a client for it (keymesh client add), and enrol it \
                         unless it is enrolled (keymesh-agent join)"
                        .to_owned(),
            },
            Err(error) => Health::Unreachable { reason: error.to_string() },
        };
        let (clients, mut state) = (self.clients.all().len(), self.health_state());
        let kind = mem::discriminant(&health);
        if state.logged.replace(kind) != Some(kind) {
            match &health {
                Health::Serving => tracing::info!(clients, "custodians serve this gateway"),
                Health::Unreachable { reason } => tracing::warn!("clients cannot use their keys: {reason}"),
                Health::Rejected { reason } => tracing::error!("{reason}"),
            }
        }
        state.health = health;
    }

    /// Returns the reason why custodians do not open keys, if there is one.
    async fn failing_reads(&self) -> Option<String> {
        let (doubts, clients) = (&self.objects.requests.doubts, self.clients.all());
        doubts.lock().retain(|keyring, _| clients.iter().any(|client| client.keyring == *keyring));
        if let Some(client) = clients.first()
            && self.has_clock_moved().await
        {
            doubts.lock().insert(client.keyring, client.clone());
        }
        let doubted: Vec<Arc<RegisteredClient>> = doubts.lock().values().cloned().collect();
        if doubted.is_empty() {
            self.health_state().failed = None;
        } else if Instant::now() >= self.health_state().next_trial {
            let failed = self.try_reads(doubted).await;
            let mut state = self.health_state();
            state.next_trial = Instant::now() + if failed.is_some() { AFTER_FAILURE } else { AFTER_SUCCESS };
            state.failed = failed;
        }
        self.health_state().failed.clone()
    }

    /// Lets custodians open a key for each of these clients. Returns the reason for the first failure.
    async fn try_reads(&self, clients: Vec<Arc<RegisteredClient>>) -> Option<String> {
        for client in clients {
            let caller = Caller {
                client,
                session: None,
                origin: Some("health check of the gateway".to_owned()),
                shares_from: None,
            };
            let result = self.objects.try_index(&caller).await;
            self.objects.requests.doubts.note(&caller.client, &result);
            if let Some(reason) = failure(&result) {
                return Some(format!("the custodians do not open keys: {reason}"));
            }
        }
        None
    }

    /// Returns true if the difference to the nearest node's clock has changed since this last returned true. Only nodes
    /// know which difference they tolerate.
    async fn has_clock_moved(&self) -> bool {
        let Ok(custody) = self.custodians.all().await else { return false };
        let read = |session: &mut Session| {
            let info: NodeInfo = session.get_json("/v1/node")?;
            Ok(info.time.0.wrapping_sub(wall().0).cast_signed())
        };
        let Ok(offset) = self.objects.connections.first(custody.nodes.clone(), CLOCK_TIMEOUT, read).await else {
            return false;
        };
        let mut state = self.health_state();
        let has_moved = offset.abs_diff(state.clock_offset) > CLOCK_CHANGE;
        if has_moved {
            state.clock_offset = offset;
        }
        has_moved
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::ClientProtocol;

    use super::*;
    use crate::memory::client;

    #[test]
    fn only_requests_that_custodians_could_not_answer_cause_a_doubt() {
        let (doubts, client) = (Doubts::default(), Arc::new(client("web", ClientProtocol::Vault)));
        let awaits_approval = ServiceError::AwaitsApproval(String::new());
        for answered in [Ok(()), Err(ServiceError::Refused), Err(ServiceError::Throttled), Err(awaits_approval)] {
            doubts.note::<()>(&client, &Err(ServiceError::Unavailable("the clocks differ".to_owned())));
            assert_eq!(doubts.lock().len(), 1);
            doubts.note(&client, &answered);
            assert!(doubts.lock().is_empty(), "{answered:?}");
        }
    }
}

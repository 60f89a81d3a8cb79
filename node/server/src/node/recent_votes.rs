//! Lets the first request of a new machine wait for the votes of other custodians.
//!
//! An enrolment ends when one node has enough votes. A busy custodian can get the machine's first request before these
//! votes, and its refusal would be final. Only machines for which this node has just voted wait, so strangers cannot
//! make it hold requests.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use keymesh_wire::audit::{AuditKind, AuditRecord, Outcome};
use keymesh_wire::ids::{PrincipalId, TenantId};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use super::Node;

/// Time after this node's vote in which it expects the others.
const SPREAD_TIME: Duration = Duration::from_secs(3);
/// Maximum number of remembered votes. Further machines do not wait.
const MAX_VOTES: usize = 1024;
/// Maximum number of waiting requests. Peers' requests keep their permits meanwhile, so further ones do not wait.
const MAX_WAITING: usize = 64;

/// The agents that this node has just voted for.
#[derive(Debug)]
pub(crate) struct RecentVotes {
    /// The time until which the requests of each agent wait.
    until: Mutex<HashMap<(TenantId, PrincipalId), Instant>>,
    waiting: Semaphore,
}

impl Default for RecentVotes {
    fn default() -> Self {
        Self { until: Mutex::default(), waiting: Semaphore::new(MAX_WAITING) }
    }
}

impl RecentVotes {
    /// Remembers the agent if this is the record of a vote. Call this before the record is written, because the others may
    /// complete the enrolment in the meantime.
    pub(crate) fn note(&self, record: &AuditRecord) {
        let is_vote = record.kind == AuditKind::Enrolment && record.outcome == Outcome::Allowed;
        let Some(agent) = record.tenant.zip(record.asker).filter(|_| is_vote) else { return };
        let (mut votes, now) = (self.lock(), Instant::now());
        votes.retain(|_, until| *until > now);
        if votes.len() < MAX_VOTES {
            votes.insert(agent, now + SPREAD_TIME);
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<(TenantId, PrincipalId), Instant>> {
        self.until.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Node {
    /// Waits briefly until an agent is enrolled, if this node has just voted for it. The agent must have proved its key.
    pub(crate) async fn wait_for_votes(&self, tenant: TenantId, agent: PrincipalId) {
        let votes = &self.custodian.recent_votes;
        let Some(until) = votes.lock().get(&(tenant, agent)).copied() else { return };
        let Ok(_permit) = votes.waiting.try_acquire() else { return };
        let is_enrolled = || self.view().tenant(&tenant).is_some_and(|held| held.agents.contains_key(&agent));
        let mut published = self.published();
        while !is_enrolled() && matches!(timeout_at(until, published.changed()).await, Ok(Ok(()))) {}
    }
}

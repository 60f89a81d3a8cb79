//! Lets the first request of a new machine wait for the votes of other custodians.
//!
//! An enrolment ends when one node has enough votes. A busy custodian can get the machine's first request before these
//! votes, and its refusal would be final. Only machines for which this node has just voted wait, so strangers cannot
//! make it hold requests.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use keymesh_wire::ids::{PrincipalId, TenantId};
use tokio::time::{Instant, timeout_at};

use super::Node;

/// Time after this node's vote in which it expects the others.
const SPREAD_TIME: Duration = Duration::from_secs(3);
/// Maximum number of remembered votes. Further machines do not wait.
const MAX_VOTES: usize = 1024;

/// For each agent that this node has just voted for, the time until which its requests wait.
#[derive(Debug, Default)]
pub(crate) struct RecentVotes(Mutex<HashMap<(TenantId, PrincipalId), Instant>>);

impl RecentVotes {
    /// Remembers that this node votes for an agent now.
    pub(crate) fn note(&self, tenant: TenantId, agent: PrincipalId) {
        let (mut votes, now) = (self.lock(), Instant::now());
        votes.retain(|_, until| *until > now);
        if votes.len() < MAX_VOTES {
            votes.insert((tenant, agent), now + SPREAD_TIME);
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<(TenantId, PrincipalId), Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Node {
    /// Waits briefly until an agent is enrolled, if this node has just voted for it. The agent must have proved its key.
    pub(crate) async fn wait_for_votes(&self, tenant: TenantId, agent: PrincipalId) {
        let Some(until) = self.custodian.recent_votes.lock().get(&(tenant, agent)).copied() else { return };
        let is_enrolled = || self.view().tenant(&tenant).is_some_and(|held| held.agents.contains_key(&agent));
        let mut published = self.published();
        while !is_enrolled() && matches!(timeout_at(until, published.changed()).await, Ok(Ok(()))) {}
    }
}

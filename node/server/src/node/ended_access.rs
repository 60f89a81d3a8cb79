//! The ends of access to keys that a node has recorded.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

use keymesh_wire::ids::{KeyId, PrincipalId};
use keymesh_wire::limits::ENDED_ACCESS_INTERVAL;
use keymesh_wire::time::BootTime;

/// Maximum number of remembered ends, at some 100 bytes each.
const MAX_ENDED: usize = 64 * 1024;

/// The way in which access has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    ByDecision,
    OfMembership,
}

/// The ends of access that this node has recorded since it started.
///
/// These include agents that never had access: probing keys with renewals leaves a record, as with releases.
#[derive(Debug, Default)]
pub(crate) struct EndedAccess(Mutex<HashMap<(PrincipalId, KeyId), (End, BootTime)>>);

impl EndedAccess {
    /// Updates whether an agent has access to a key. Returns true if the end of access has to be recorded.
    pub(crate) fn is_news(&self, agent: PrincipalId, key: KeyId, end: Option<End>, now: BootTime) -> bool {
        let mut ended = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(end) = end else {
            if !ended.is_empty() {
                ended.remove(&(agent, key));
            }
            return false;
        };
        if ended
            .get(&(agent, key))
            .is_some_and(|(known, recorded)| *known == end && now.since(*recorded) < ENDED_ACCESS_INTERVAL)
        {
            return false;
        }
        if ended.len() >= MAX_ENDED {
            // Ends that are still in effect are recorded a second time.
            ended.clear();
        }
        ended.insert((agent, key), (end, now));
        true
    }

    /// Forgets an end that could not be recorded.
    pub fn forget(&self, agent: PrincipalId, key: KeyId) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&(agent, key));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_access_is_recorded_once_a_day_until_access_returns() {
        let (ended, agent) = (EndedAccess::default(), PrincipalId::from_bytes([1; 32]));
        let [one, other] = [1, 2].map(|byte| KeyId::from_bytes([byte; 32]));
        let is_news = |key, holds: bool| ended.is_news(agent, key, (!holds).then_some(End::ByDecision), BootTime(0));
        assert!(!is_news(one, true));
        assert!(is_news(one, false) && !is_news(one, false));
        assert!(is_news(other, false), "each key counts for itself");
        assert!(!is_news(one, true) && is_news(one, false));
        ended.forget(agent, one);
        assert!(is_news(one, false), "what could not be recorded is tried again");
        let later = |time| ended.is_news(agent, one, Some(End::OfMembership), BootTime(time));
        assert_eq!(
            [0, ENDED_ACCESS_INTERVAL.0 - 1, ENDED_ACCESS_INTERVAL.0, ENDED_ACCESS_INTERVAL.0 + 1].map(later),
            [true, false, true, false]
        );
    }
}

//! Remembers values for a few minutes, so that custodians are not asked for each request.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use keymesh_wire::time::{Millis, WallTime};

/// Time for which a value is remembered.
pub(crate) const LIFETIME: Millis = Millis::seconds(10 * 60);

/// Recent values by their keys.
#[derive(Debug)]
pub(crate) struct Recent<K, V> {
    limit: usize,
    values: Mutex<BTreeMap<K, (WallTime, V)>>,
}

impl<K: Ord, V: Clone> Recent<K, V> {
    /// Creates a memory for at most `limit` values.
    pub fn new(limit: usize) -> Self {
        Self { limit, values: Mutex::default() }
    }

    /// Returns a value that was added within [`LIFETIME`].
    pub fn get(&self, key: &K, now: WallTime) -> Option<V> {
        let values = self.lock();
        let (added, value) = values.get(key)?;
        is_recent(*added, now).then(|| value.clone())
    }

    /// Adds a value, unless there are too many.
    pub fn add(&self, key: K, value: V, now: WallTime) {
        let mut values = self.lock();
        values.retain(|_, (added, _)| is_recent(*added, now));
        if values.len() < self.limit {
            values.insert(key, (now, value));
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<K, (WallTime, V)>> {
        self.values.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A clock that was turned back does not extend the lifetime.
fn is_recent(added: WallTime, now: WallTime) -> bool {
    added.distance(now) < LIFETIME
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_forgotten_after_their_lifetime() {
        let start = WallTime(1_000_000_000);
        let recent = Recent::new(2);
        recent.add("web", 1, start);
        assert_eq!(recent.get(&"web", start.plus(Millis(LIFETIME.0 - 1))), Some(1));
        assert_eq!(recent.get(&"web", start.plus(LIFETIME)), None);
        assert_eq!(recent.get(&"web", WallTime(start.0 - LIFETIME.0)), None);
        assert_eq!(recent.get(&"db", start), None);
    }

    #[test]
    fn new_values_wait_until_old_ones_are_forgotten() {
        let start = WallTime(1_000_000_000);
        let recent = Recent::new(2);
        for (key, value) in [("a", 1), ("b", 2), ("c", 3)] {
            recent.add(key, value, start);
        }
        assert_eq!(["a", "b", "c"].map(|key| recent.get(&key, start)), [Some(1), Some(2), None]);
        let later = start.plus(LIFETIME);
        recent.add("c", 3, later);
        assert_eq!(["a", "b", "c"].map(|key| recent.get(&key, later)), [None, None, Some(3)]);
    }
}

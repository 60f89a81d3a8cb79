//! A cache of keys or machines that are prepared for policy evaluation when a request needs them.
//!
//! Preparing one takes several kilobytes and some microseconds. A tenant can have a million, but only a few take part in
//! requests at a time, so only those are cached.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

/// Number of cache partitions, each with its own lock.
const PARTS: usize = 16;
/// Maximum number of entries in a partition. A full one is cleared.
const MAX_ENTRIES: usize = 512;

/// For each id, an object of the state, and what was prepared from it.
type Part<Source, Value> = BTreeMap<[u8; 32], (Arc<Source>, Arc<Value>)>;

/// See the [module](self).
#[derive(Debug)]
pub(super) struct Prepared<Source, Value>([Mutex<Part<Source, Value>>; PARTS]);

impl<Source, Value> Default for Prepared<Source, Value> {
    fn default() -> Self {
        Self(std::array::from_fn(|_| Mutex::default()))
    }
}

impl<Source, Value> Prepared<Source, Value> {
    /// Returns the value for an object. Calls `prepare` if there is none, or if the object has changed.
    pub(super) fn get(&self, id: &[u8; 32], source: &Arc<Source>, prepare: impl FnOnce() -> Value) -> Arc<Value> {
        let known = || self.0[usize::from(id[0]) % PARTS].lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((of, value)) = known().get(id)
            && Arc::ptr_eq(of, source)
        {
            return value.clone();
        }
        let value = Arc::new(prepare());
        let mut known = known();
        if known.len() >= MAX_ENTRIES {
            known.clear();
        }
        known.insert(*id, (source.clone(), value.clone()));
        value
    }
}

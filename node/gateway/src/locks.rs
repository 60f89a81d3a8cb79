//! Serialises changes of one object within this gateway. The mesh detects conflicting values of several gateways, but
//! the last change of an object's attributes replaces earlier ones.

use std::hash::{DefaultHasher, Hash, Hasher as _};

use tokio::sync::{Mutex, MutexGuard};

/// The number of locks. A few objects share one.
const LOCKS: usize = 64;

/// The locks of all objects.
#[derive(Debug)]
pub(crate) struct Locks([Mutex<()>; LOCKS]);

impl Default for Locks {
    fn default() -> Self {
        Self(std::array::from_fn(|_| Mutex::new(())))
    }
}

impl Locks {
    /// Waits until no other request of this gateway changes the object that `object` identifies.
    pub async fn lock(&self, object: impl Hash) -> MutexGuard<'_, ()> {
        let mut hasher = DefaultHasher::new();
        object.hash(&mut hasher);
        self.0[hasher.finish() as usize % LOCKS].lock().await
    }
}

//! Lets several clients take turns. Each has a thread, because its calls block, but only one runs at a time. The order follows from
//! virtual times alone, so a seed still defines the run.

use std::collections::BTreeSet;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

#[derive(Debug)]
struct Queue {
    running: Option<usize>,
    /// The other clients, each with the virtual time at which it continues.
    waiting: BTreeSet<(u64, usize)>,
}

/// One client's place in the queue.
#[derive(Debug, Clone)]
pub(super) struct Turn {
    shared: Arc<(Mutex<Queue>, Condvar)>,
    client: usize,
}

impl Turn {
    /// Returns the turns of clients that start at these times.
    pub fn all(starts: &[u64]) -> Vec<Self> {
        let mut waiting: BTreeSet<(u64, usize)> = starts.iter().copied().zip(0..).collect();
        let running = waiting.pop_first().map(|(_, client)| client);
        let shared = Arc::new((Mutex::new(Queue { running, waiting }), Condvar::new()));
        (0..starts.len()).map(|client| Self { shared: shared.clone(), client }).collect()
    }

    /// Waits until this client may run.
    pub fn wait(&self) {
        drop(self.shared.1.wait_while(self.queue(), |queue| queue.running != Some(self.client)));
    }

    /// Lets the clients run that continue before the time `at`.
    pub(crate) fn pause_until(&self, at: u64) {
        self.queue().waiting.insert((at, self.client));
        self.pass();
        self.wait();
    }

    /// Lets the next client run.
    pub(crate) fn pass(&self) {
        let mut queue = self.queue();
        queue.running = queue.waiting.pop_first().map(|(_, client)| client);
        self.shared.1.notify_all();
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.shared.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

//! Critical tasks, without which a node does not work correctly.
//!
//! Guarantees: when such a task or thread ends, by a panic or in any other way, the node ends, too, with a reason. A
//! supervisor then starts it again. Otherwise the node would continue in a broken state. For example, a node that no
//! longer receives messages from its peers would release keys that were revoked.
//!
//! Tasks that serve one connection or one request are not critical, because others replace them.

use std::future::Future;

use tokio::sync::mpsc;
use tokio::task::JoinHandle;

/// Detects the end of critical tasks.
#[derive(Debug)]
pub(crate) struct CriticalTasks {
    ended: mpsc::UnboundedReceiver<&'static str>,
    reports: mpsc::UnboundedSender<&'static str>,
}

/// Held by a critical task. Reports the task's end when dropped.
#[derive(Debug)]
pub struct CriticalTask {
    name: &'static str,
    reports: mpsc::UnboundedSender<&'static str>,
}

impl CriticalTasks {
    /// Creates a monitor that does not watch any task yet.
    pub fn new() -> Self {
        let (reports, ended) = mpsc::unbounded_channel();
        Self { ended, reports }
    }

    /// Watches a task while it holds the returned value. `name` is its name in the log.
    pub fn watch(&self, name: &'static str) -> CriticalTask {
        CriticalTask { name, reports: self.reports.clone() }
    }

    /// Starts a critical task.
    pub fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        let watched = self.watch(name);
        tokio::spawn(async move {
            let _watched = watched;
            task.await;
        })
    }

    /// Waits until a task ends, and returns its name.
    pub async fn ended(&mut self) -> &'static str {
        match self.ended.recv().await {
            Some(name) => name,
            None => unreachable!("this value holds a sender itself"),
        }
    }
}

impl Default for CriticalTasks {
    fn default() -> Self {
        Self::new()
    }
}

impl Drop for CriticalTask {
    fn drop(&mut self) {
        // Sending fails only while the node is stopping.
        let _ = self.reports.send(self.name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_end_of_a_task_is_detected_after_a_panic_and_after_a_return() {
        let mut vitals = CriticalTasks::new();
        let lives = vitals.spawn("lives", std::future::pending());
        let panics = vitals.spawn("panics", async { panic!("on purpose") });
        assert_eq!(vitals.ended().await, "panics");
        assert!(panics.await.is_err_and(|error| error.is_panic()));
        let watched = vitals.watch("a thread");
        std::thread::spawn(move || drop(watched));
        assert_eq!(vitals.ended().await, "a thread");
        lives.abort();
    }
}

//! Lets equal requests that wait at the same time share one round to the custodians.
//!
//! A request never joins a round that has begun, so its answer is as recent as without sharing. A request that is alone
//! does not wait.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use crate::service::ServiceError;

/// Maximum number of requests in one round. The audit record has no space to name more.
pub(crate) const MAX_SHARED: usize = 16;
/// Bounds of the time for which requests wait for the previous round. Its custodians may be far away, or silent.
const MIN_WAIT: Duration = Duration::from_millis(20);
const MAX_WAIT: Duration = Duration::from_millis(100);

type Waiting<I, O> = (I, oneshot::Sender<Result<O, ServiceError>>);
type Queues<K, I, O> = BTreeMap<K, VecDeque<Waiting<I, O>>>;

/// The requests that wait for a round, with inputs `I` and outputs `O`. Those with the same `K` can share one.
pub(crate) struct Rounds<K, I, O>(Arc<Mutex<Queues<K, I, O>>>);

impl<K, I, O> Default for Rounds<K, I, O> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<K, I, O> fmt::Debug for Rounds<K, I, O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rounds").finish_non_exhaustive()
    }
}

impl<K: Ord + Clone + Send + 'static, I: Send + 'static, O: Send + 'static> Rounds<K, I, O> {
    /// Returns the output for `input`. `run` gets the inputs of a round, at least one, and returns their outputs in order. It may
    /// also run later rounds, so it must take everything about a request from its input.
    ///
    /// # Errors
    /// The error of the round.
    pub async fn join<F>(
        &self,
        kind: K,
        input: I,
        run: impl Fn(Vec<I>) -> F + Send + 'static,
    ) -> Result<O, ServiceError>
    where
        F: Future<Output = Result<Vec<O>, ServiceError>> + Send + 'static,
    {
        let (sender, output) = oneshot::channel();
        let is_first = {
            let mut queues = self.lock();
            let is_first = !queues.contains_key(&kind);
            queues.entry(kind.clone()).or_default().push_back((input, sender));
            is_first
        };
        if is_first {
            // A separate task continues for the others if this caller gives up.
            tokio::spawn(Self(self.0.clone()).run_all(kind, run));
        }
        output.await.unwrap_or_else(|_| Err(ServiceError::Unavailable("the request ended without a result".to_owned())))
    }

    fn lock(&self) -> MutexGuard<'_, Queues<K, I, O>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts rounds until no request of this kind waits.
    async fn run_all<F>(self, kind: K, run: impl Fn(Vec<I>) -> F)
    where
        F: Future<Output = Result<Vec<O>, ServiceError>> + Send + 'static,
    {
        // Slow rounds mean busy processors, and then fuller ones save work.
        let last_ms = Arc::new(AtomicU64::new(0));
        while let Some(waiting) = self.take_next(&kind) {
            let (inputs, senders): (Vec<I>, Vec<_>) = waiting.into_iter().unzip();
            let (is_full, round) = (inputs.len() == MAX_SHARED, run(inputs));
            let (started, took) = (Instant::now(), last_ms.clone());
            let answering = tokio::spawn(async move {
                let outputs = round.await;
                took.store(started.elapsed().as_millis() as u64, Ordering::Relaxed);
                match outputs {
                    Ok(outputs) => senders.into_iter().zip(outputs).for_each(|(to, output)| drop(to.send(Ok(output)))),
                    Err(error) => senders.into_iter().for_each(|to| drop(to.send(Err(error.clone())))),
                }
            });
            if !is_full {
                let wait = Duration::from_millis(last_ms.load(Ordering::Relaxed) / 4).clamp(MIN_WAIT, MAX_WAIT);
                let _ = tokio::time::timeout(wait, answering).await;
            }
        }
    }

    /// Removes the requests of the next round from their queue. Removes the queue if it is empty.
    fn take_next(&self, kind: &K) -> Option<Vec<Waiting<I, O>>> {
        let mut queues = self.lock();
        let queue = queues.get_mut(kind)?;
        queue.retain(|(_, sender)| !sender.is_closed());
        if queue.is_empty() {
            queues.remove(kind);
            return None;
        }
        Some(queue.drain(..queue.len().min(MAX_SHARED)).collect())
    }
}

#[cfg(test)]
mod tests {
    use tokio::task::JoinSet;
    use tokio::time::sleep;

    use super::*;

    /// Rounds that double numbers, and fail if they contain 0.
    #[derive(Default)]
    struct Doubling {
        rounds: Rounds<&'static str, u32, u32>,
        seen: Arc<Mutex<Vec<Vec<u32>>>>,
    }

    impl Doubling {
        async fn ask(self: Arc<Self>, kind: &'static str, number: u32, takes_ms: u64) -> Result<u32, ServiceError> {
            let seen = self.seen.clone();
            let run = move |numbers: Vec<u32>| {
                seen.lock().expect("a lock").push(numbers.clone());
                async move {
                    sleep(Duration::from_millis(takes_ms)).await;
                    numbers
                        .into_iter()
                        .map(|one| if one == 0 { Err(ServiceError::Refused) } else { Ok(2 * one) })
                        .collect()
                }
            };
            self.rounds.join(kind, number, run).await
        }

        /// Starts a request, and returns once its round has begun.
        async fn begin(self: &Arc<Self>, takes_ms: u64) -> tokio::task::JoinHandle<Result<u32, ServiceError>> {
            let first = tokio::spawn(self.clone().ask("a", 100, takes_ms));
            while self.seen().is_empty() {
                tokio::task::yield_now().await;
            }
            first
        }

        fn seen(&self) -> Vec<Vec<u32>> {
            self.seen.lock().expect("a lock").clone()
        }
    }

    #[tokio::test]
    async fn waiting_requests_share_later_rounds_and_get_their_own_outputs() {
        let doubling = Arc::new(Doubling::default());
        let first = doubling.begin(10).await;
        let mut others = JoinSet::new();
        for (kind, number) in (1..=20).map(|number| ("a", number)).chain([("b", 21)]) {
            let asked = doubling.clone().ask(kind, number, 10);
            others.spawn(async move { assert_eq!(asked.await, Ok(2 * number)) });
        }
        others.join_all().await;
        assert_eq!(first.await.expect("no panic"), Ok(200));
        let mut sizes: Vec<usize> = doubling.seen().iter().map(Vec::len).collect();
        sizes.sort_unstable();
        assert_eq!(sizes, [1, 1, 4, MAX_SHARED]);
        while !doubling.rounds.lock().is_empty() {
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn an_error_reaches_its_whole_round_even_if_the_first_caller_is_gone() {
        let doubling = Arc::new(Doubling::default());
        doubling.begin(5).await.abort();
        let results = tokio::join!(doubling.clone().ask("a", 0, 5), doubling.clone().ask("a", 1, 5));
        assert_eq!(results, (Err(ServiceError::Refused), Err(ServiceError::Refused)));
        assert_eq!(doubling.clone().ask("a", 1, 5).await, Ok(2));
    }

    #[tokio::test]
    async fn a_silent_round_does_not_stop_the_next_one() {
        let (doubling, started) = (Arc::new(Doubling::default()), Instant::now());
        let _first = doubling.begin(60_000).await;
        tokio::spawn(doubling.clone().ask("a", 1, 0));
        while doubling.seen().len() < 2 {
            assert!(started.elapsed() < Duration::from_secs(30), "the second round waits for the first");
            sleep(MIN_WAIT).await;
        }
    }
}

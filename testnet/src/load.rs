//! Instances that request keys continuously while other steps run.
//!
//! Each client is a thread that runs the agent's own command repeatedly. Every answer is counted, and refusals are kept
//! with their messages, so even a rare wrong refusal is found.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::error::{TestnetError, promised};
use crate::report::Observed;
use crate::testnet::{TIMEOUT, Testnet};
use crate::tool::Tool;

/// Delay between an answer and the next request. It leaves most of a small machine's capacity to the nodes.
const PAUSE: Duration = Duration::from_millis(150);

/// One request and its result.
#[derive(Debug, Clone)]
pub struct KeyRequestResult {
    /// The time of the request since the load started.
    pub at: Duration,
    /// The duration of the request.
    pub took: Duration,
    /// The error, if no key was returned.
    pub failed: Option<String>,
    /// The hash of the root's public keys as the agent saw them. Only for blind releases.
    pub root: Option<String>,
}

/// Threads that request keys.
#[derive(Debug)]
pub struct Load {
    started: Instant,
    askers: Vec<Asker>,
    end: Arc<AtomicBool>,
}

#[derive(Debug)]
struct Asker {
    name: &'static str,
    answers: Arc<Mutex<Vec<KeyRequestResult>>>,
    thread: JoinHandle<()>,
}

impl Load {
    /// Starts the load. Each client has a name, the agent's program with its options, and the key and class that it
    /// requests.
    pub fn start(askers: Vec<(&'static str, Tool, String, &'static str)>) -> Self {
        let (end, started) = (Arc::new(AtomicBool::new(false)), Instant::now());
        let askers = askers.into_iter().map(|(name, agent, key, class)| {
            let answers = Arc::new(Mutex::new(Vec::new()));
            let (log, ended) = (answers.clone(), end.clone());
            let thread = thread::spawn(move || {
                while !ended.load(Ordering::SeqCst) {
                    let asked = ask(&agent, &key, class, started);
                    lock(&log).push(asked);
                    thread::sleep(PAUSE);
                }
            });
            Asker { name, answers, thread }
        });
        Self { started, askers: askers.collect(), end }
    }

    /// Returns the number of keys that each client has received so far.
    pub(crate) fn given(&self) -> Vec<usize> {
        let given = |asker: &Asker| lock(&asker.answers).iter().filter(|asked| asked.failed.is_none()).count();
        self.askers.iter().map(given).collect()
    }

    /// Waits until each client has received more keys than `before`, which [`Load::given`] returned.
    ///
    /// # Errors
    /// [`TestnetError::Waited`] with the numbers.
    pub(crate) fn wait_for_more(&self, net: &Testnet, before: &[usize]) -> Result<Duration, TestnetError> {
        net.wait("more released keys", TIMEOUT, || {
            let given = self.given();
            let has_more = given.iter().zip(before).all(|(now, then)| now > then);
            Ok(if has_more { Ok(()) } else { Err(format!("{given:?}, before {before:?}")) })
        })
    }

    /// Returns the time since the load started, as in [`KeyRequestResult::at`].
    pub fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    /// Returns the number of answers that each client has received to requests after this time.
    pub(crate) fn answers_since(&self, time: Duration) -> Vec<usize> {
        let answers = |asker: &Asker| lock(&asker.answers).iter().filter(|asked| asked.at >= time).count();
        self.askers.iter().map(answers).collect()
    }

    /// Returns the errors so far, with the client's name.
    pub(crate) fn failures(&self) -> Vec<String> {
        let of = |asker: &Asker| {
            let failed: Vec<String> = lock(&asker.answers)
                .iter()
                .filter_map(|asked| Some(format!("{} after {:?}: {}", asker.name, asked.at, asked.failed.as_ref()?)))
                .collect();
            failed
        };
        self.askers.iter().flat_map(of).collect()
    }

    /// Returns an error with all messages if a request has failed so far.
    pub(crate) fn expect_no_failures(&self) -> Result<(), TestnetError> {
        let failures = self.failures();
        promised!(failures.is_empty(), "requests for keys failed:\n{}", failures.join("\n"));
        Ok(())
    }

    /// Ends the load and returns every answer of each client. Waits for requests in progress.
    ///
    /// # Errors
    /// [`TestnetError::Unexpected`] if a thread panicked.
    pub fn finish(self) -> Result<Vec<(&'static str, Vec<KeyRequestResult>)>, TestnetError> {
        self.end.store(true, Ordering::SeqCst);
        let done = self.askers.into_iter().map(|asker| {
            let joined = asker.thread.join();
            joined.map_err(|_| TestnetError::Unexpected(format!("the thread of {} panicked", asker.name)))?;
            Ok((asker.name, std::mem::take(&mut *lock(&asker.answers))))
        });
        done.collect()
    }

    /// Ends the load and reports how long each client's keys took. Returns every answer; each of them is a key.
    ///
    /// # Errors
    /// [`TestnetError::Unexpected`] with all messages if a request failed, or if a thread panicked.
    pub(crate) fn expect_all_released(
        self,
        seen: &mut Observed,
    ) -> Result<Vec<(&'static str, Vec<KeyRequestResult>)>, TestnetError> {
        let all = self.finish()?;
        for (name, answers) in &all {
            let failed: Vec<&str> = answers.iter().filter_map(|asked| asked.failed.as_deref()).collect();
            promised!(failed.is_empty(), "{name}: {}", failed.join("\n"));
            let summary = summary(answers);
            seen.say(format!(
                "{name}: {} requests, all successful; median {} ms, 99th percentile {} ms, maximum {} ms",
                summary["asked"], summary["p50_ms"], summary["p99_ms"], summary["max_ms"]
            ));
            seen.note(name, summary);
        }
        Ok(all)
    }
}

fn lock(answers: &Mutex<Vec<KeyRequestResult>>) -> MutexGuard<'_, Vec<KeyRequestResult>> {
    answers.lock().unwrap_or_else(PoisonError::into_inner)
}

fn ask(agent: &Tool, key: &str, class: &str, started: Instant) -> KeyRequestResult {
    let at = started.elapsed();
    let answered = agent.run(["key", "get", key, "--class", class, "--out-fd", "2"]);
    let took = started.elapsed().saturating_sub(at);
    match answered {
        Ok(answer) if answer.succeeded() => {
            let root = answer.printed().value["root_public"].as_str().map(str::to_owned);
            KeyRequestResult { at, took, failed: None, root }
        }
        Ok(answer) => KeyRequestResult { at, took, failed: Some(answer.failed().to_string()), root: None },
        Err(error) => KeyRequestResult { at, took, failed: Some(error.to_string()), root: None },
    }
}

/// Summarises answers: the number of requests and failures, and the median, 99th percentile and maximum duration of
/// successful requests in milliseconds.
fn summary(answers: &[KeyRequestResult]) -> Value {
    let mut took: Vec<u128> =
        answers.iter().filter(|asked| asked.failed.is_none()).map(|asked| asked.took.as_millis()).collect();
    took.sort_unstable();
    let at = |hundredths: usize| {
        let place = (took.len() * hundredths / 100).min(took.len().saturating_sub(1));
        took.get(place).and_then(|ms| u64::try_from(*ms).ok())
    };
    json!({
        "asked": answers.len(), "failed": answers.len() - took.len(), "p50_ms": at(50), "p99_ms": at(99), "max_ms": at(100),
    })
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn asked(ms: u64, failed: Option<&str>) -> KeyRequestResult {
        KeyRequestResult {
            at: Duration::ZERO,
            took: Duration::from_millis(ms),
            failed: failed.map(str::to_owned),
            root: None,
        }
    }

    #[test]
    fn refusals_are_counted_but_excluded_from_durations() {
        let answers = [asked(5, None), asked(1, None), asked(9000, Some("no")), asked(3, None)];
        let seen = summary(&answers);
        assert_eq!((&seen["asked"], &seen["failed"]), (&json!(4), &json!(1)));
        assert_eq!((&seen["p50_ms"], &seen["max_ms"]), (&json!(3), &json!(5)));
        assert_eq!(summary(&[])["p50_ms"], Value::Null);
    }

    #[test]
    fn a_load_continues_until_it_is_ended_and_keeps_every_error() {
        let folder = tempfile::tempdir().expect("a directory");
        let shell = Tool::new(Path::new("/bin/sh"), &folder.path().join("commands.log")).with(["-c", "exit 3"]);
        let load = Load::start(vec![("one", shell, "key".to_owned(), "quorum")]);
        while load.failures().is_empty() {
            thread::sleep(Duration::from_millis(5));
        }
        let answers = load.finish().expect("the thread ended");
        assert!(answers[0].1.iter().all(|asked| asked.failed.as_ref().is_some_and(|said| said.contains("status 3"))));
    }
}

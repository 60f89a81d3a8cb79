//! Says what a scenario is waiting for. An emulated machine can take minutes for one step, which looks like a hang.

use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

/// Time before the first message.
const FIRST: Duration = Duration::from_secs(15);

/// Prints a line to standard error from time to time, until it is dropped.
#[derive(Debug)]
pub struct Waiting {
    _alive: Sender<()>,
}

impl Waiting {
    /// Starts to wait, for at most `limit`. `what` describes the event and the current state, to follow "for".
    pub fn start(limit: Duration, what: impl Fn() -> String + Send + 'static) -> Self {
        Self::every(FIRST, move |waited| {
            eprintln!("      waiting ({} of {} s) for {}", waited.as_secs(), limit.as_secs(), what());
        })
    }

    /// Calls `say` after `first`, and then at four times that interval.
    fn every(first: Duration, say: impl Fn(Duration) + Send + 'static) -> Self {
        let ((alive, ended), started) = (channel(), Instant::now());
        thread::spawn(move || {
            let mut pause = first;
            while ended.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
                say(started.elapsed());
                pause = first * 4;
            }
        });
        Self { _alive: alive }
    }
}

/// Returns the start of a command or script as one line.
pub(super) fn abridged(command: &str) -> String {
    let line = command.split_whitespace().collect::<Vec<_>>().join(" ");
    match line.char_indices().nth(100) {
        Some((end, _)) => format!("{}…", &line[..end]),
        None => line,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeats_its_message_until_it_is_dropped() {
        let (sender, said) = channel();
        let waiting = Waiting::every(Duration::from_millis(1), move |waited| _ = sender.send(waited));
        let times: Vec<Duration> = said.iter().take(2).collect();
        assert!(times[0] < times[1]);
        drop(waiting);
        let next = || said.recv_timeout(Duration::from_secs(60));
        assert_eq!((0..100_000).find_map(|_| next().err()), Some(RecvTimeoutError::Disconnected));
    }
}

//! Messages that a collector may not have read yet.
//!
//! Syslog has no acknowledgements, and a write to a connection that the peer has closed succeeds. Messages are
//! therefore kept for a while, and sent again if their connection ends.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use super::DropCounter;

/// Maximum number of messages that are kept: at most some tens of megabytes, normally five.
pub(super) const MAX_KEPT: usize = 10_000;
/// Time for which a message is kept. A connection whose peer confirms nothing for half of it is abandoned.
pub(super) const MESSAGE_LIFETIME: Duration = Duration::from_secs(20);

/// A message that was sent.
#[derive(Debug)]
struct Sent {
    at: Instant,
    /// The number of its record; `None` for a notice.
    sequence: Option<u64>,
    /// Its text, unless too many messages were sent after it.
    text: Option<String>,
}

/// The messages of one connection, oldest first, and those of earlier connections that have to be sent again.
#[derive(Debug, Default)]
pub(super) struct Messages {
    sent: VecDeque<Sent>,
    again: VecDeque<(Option<u64>, String)>,
    /// The numbers of the latest records that are no longer kept.
    forgotten: VecDeque<u64>,
}

impl Messages {
    /// Stores a message that was just sent.
    pub(super) fn push(&mut self, sequence: Option<u64>, text: String) {
        let at = Instant::now();
        while let Some(first) = self.sent.front().filter(|first| at - first.at > MESSAGE_LIFETIME) {
            self.forgotten.extend(first.sequence);
            // No operating system buffers more than this for one connection.
            if self.forgotten.len() > MAX_KEPT {
                self.forgotten.pop_front();
            }
            self.sent.pop_front();
        }
        self.sent.push_back(Sent { at, sequence, text: Some(text) });
        if let Some(crowded) = self.sent.len().checked_sub(MAX_KEPT + 1) {
            self.sent[crowded].text = None;
        }
    }

    /// Returns the next message to send again. It stays until [`Messages::next_was_sent`] is called.
    pub(super) fn next(&self) -> Option<&str> {
        self.again.front().map(|(_, text)| text.as_str())
    }

    /// Returns the number of the oldest record to send again.
    pub(super) fn oldest_lost(&self) -> Option<u64> {
        self.again.iter().find_map(|(sequence, _)| *sequence)
    }

    /// Marks the next message as sent again.
    pub(super) fn next_was_sent(&mut self) {
        if let Some((sequence, text)) = self.again.pop_front() {
            self.push(sequence, text);
        }
    }

    /// Handles the end of the connection. Messages sent within `window` before it may not have been read, so they are
    /// sent again. If the collector had stopped reading (`has_stalled`), older ones may be missing, too. Counts those
    /// that cannot be sent again.
    pub(super) fn interrupted(&mut self, window: Duration, has_stalled: bool, losses: &DropCounter) {
        let now = Instant::now();
        let lost = self.sent.drain(..).filter(|sent| now - sent.at <= window);
        let mut again = VecDeque::new();
        for Sent { sequence, text, .. } in lost {
            match (text, sequence) {
                (Some(text), sequence) => again.push_back((sequence, text)),
                (None, Some(number)) => losses.add(1, number, number),
                (None, None) => {}
            }
        }
        again.append(&mut self.again);
        self.again = again;
        let forgotten = std::mem::take(&mut self.forgotten);
        if let (Some(first), Some(last), true) = (forgotten.front(), forgotten.back(), has_stalled) {
            losses.doubt(forgotten.len() as u64, *first, *last);
        }
    }
}

//! The record of a run: a running hash over all events, and a timeline to read.
//!
//! The hash verifies that a seed defines the whole scenario (I3). If two runs of a seed end with the same hash, they
//! had the same events at the same virtual times in the same order, down to every byte sent and written.

use std::sync::mpsc::Sender;

use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};

use crate::record::{Entry, EntryKind};

/// Number of events after which a recording contains the hash again.
const MARK: u64 = 1_000;

/// The record of a run.
#[derive(Debug, Clone, Default)]
pub struct Trace {
    hash: Sha256,
    events: u64,
    timeline: Vec<(u64, String)>,
    /// The current act and its start time.
    act: Option<(u64, u64)>,
    listener: Option<Sender<Entry>>,
}

impl Trace {
    /// Adds an event at virtual millisecond `at` with everything that identifies it.
    pub(crate) fn event(&mut self, at: u64, kind: &str, node: usize, parts: &[&[u8]]) {
        self.events += 1;
        self.hash.update(at.to_be_bytes());
        self.hash.update((kind.len() as u64).to_be_bytes());
        self.hash.update(kind);
        self.hash.update((node as u64).to_be_bytes());
        for part in parts {
            self.hash.update((part.len() as u64).to_be_bytes());
            self.hash.update(part);
        }
        if self.listener.is_some() && self.events.is_multiple_of(MARK) {
            self.send_entry(at, EntryKind::Events { count: self.events, hash: self.hash() });
        }
    }

    /// Also sends everything recorded after this call to `listener`.
    pub(crate) fn listen(&mut self, listener: Sender<Entry>) {
        self.listener = Some(listener);
    }

    fn send_entry(&self, at: u64, what: EntryKind) {
        if let Some(listener) = &self.listener {
            listener.send(Entry { at, what }).unwrap_or_default();
        }
    }

    /// Starts an act, which lasts until [`Trace::acted`].
    pub(crate) fn act(&mut self, at: u64, number: u64) {
        self.event(at, "act", usize::MAX, &[&number.to_be_bytes()]);
        self.act = Some((number, at));
        if self.listener.is_some() {
            self.send_entry(at, EntryKind::Act { number, hash: self.hash() });
        }
    }

    /// Ends the current act.
    pub(crate) fn acted(&mut self) {
        self.act = None;
    }

    /// Adds a line that describes the current act. Does nothing outside of acts, for example during setup.
    pub(crate) fn did(&mut self, at: u64, line: impl FnOnce() -> String) {
        if let Some((number, _)) = self.act {
            self.line(at, Some(number), line());
        }
    }

    /// Adds a line to the timeline. The hash counts the line but leaves out its text, which may be reworded. A line from the millisecond in which an act
    /// starts is attributed to that act.
    pub fn note(&mut self, at: u64, line: impl Into<String>) {
        let act = self.act.filter(|(_, began)| *began == at).map(|(number, _)| number);
        self.line(at, act, line.into());
    }

    fn line(&mut self, at: u64, act: Option<u64>, text: String) {
        let line = act.map_or_else(|| text.clone(), |number| format!("#{number} {text}"));
        self.event(at, "note", usize::MAX, &[]);
        self.timeline.push((at, line));
        self.send_entry(at, EntryKind::Note { act, text });
    }

    /// Returns the number of events.
    pub fn events(&self) -> u64 {
        self.events
    }

    /// Returns the hash over all events so far, in hex.
    pub fn hash(&self) -> String {
        HEXLOWER.encode(&self.hash.clone().finalize())
    }

    /// Returns the timeline: virtual milliseconds and text.
    pub fn timeline(&self) -> &[(u64, String)] {
        &self.timeline
    }
}

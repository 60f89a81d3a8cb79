//! A recording: the events of a run in order, to read and to compare runs.
//!
//! Nothing is recorded without a listener. If a run panics, the listener has all entries up to that point.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::Sender;

use keymesh_wire::body::Body;
use keymesh_wire::ids::{KeyId, StatementId};
use serde::{Deserialize, Serialize};

use crate::monitor::Monitor;
use crate::network::Network;
use crate::observation::Observation;
use crate::world::Handle;

/// An entry of a recording.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Time in virtual milliseconds.
    pub at: u64,
    /// The kind of event and its details.
    #[serde(flatten)]
    pub what: EntryKind,
}

/// The kind of an entry, with its details.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum EntryKind {
    /// An act starts.
    Act {
        /// Its number, as used by [`crate::scenario::Scenario::skip`].
        number: u64,
        /// The hash of the trace so far.
        hash: String,
    },
    /// A checkpoint after every 1,000 events.
    Events {
        count: u64,
        /// The hash of the trace so far.
        hash: String,
    },
    /// A line of the timeline.
    Note {
        /// The act that this line describes, if any.
        act: Option<u64>,
        text: String,
    },
    /// A statement was written to a disk for the first time in this run.
    Statement {
        node: usize,
        kind: String,
        /// Its shortened id.
        id: String,
    },
    /// A node started.
    Up { node: usize },
    /// A node stopped.
    Down {
        node: usize,
        /// The point in the processing of a batch at which it stopped.
        boundary: String,
    },
    /// A fault or warning of a node's disk, machine or clock.
    Trouble { node: usize, text: String },
    /// A node's machine was paused or resumed.
    Still {
        node: usize,
        /// True if it is paused.
        still: bool,
    },
    /// The set of nodes that can exchange frames with less than half of the nodes has changed.
    Apart { nodes: BTreeSet<usize> },
    /// A node received a lease or extended one.
    Lease {
        node: usize,
        keyring: String,
        /// Its end in virtual milliseconds, unless the machine is paused.
        until: u64,
    },
    /// A custodian contributed to a lease or a blind release.
    Contribution {
        node: usize,
        /// The lease or release.
        text: String,
    },
    /// A node released a key.
    Released { node: usize, key: String },
    /// A node refused a key to an agent.
    Refused {
        node: usize,
        key: String,
        /// The reason.
        why: String,
    },
    /// A check failed.
    Violation {
        /// The description, which starts with the name of the check.
        text: String,
    },
    /// The run ended.
    End {
        /// Number of events.
        events: u64,
        /// Hash over all events.
        hash: String,
    },
    /// The run panicked.
    Panic { text: String },
}

impl EntryKind {
    /// Returns the description of a violation or panic.
    pub fn wrong(&self) -> Option<&str> {
        if let Self::Violation { text } | Self::Panic { text } = self { Some(text) } else { None }
    }
}

/// Describes observations as text and sends them to a listener.
#[derive(Debug)]
pub(crate) struct Recorder {
    to: Sender<Entry>,
    statements: BTreeSet<StatementId>,
    asked: BTreeMap<Handle, KeyId>,
    apart: BTreeSet<usize>,
    still: BTreeSet<usize>,
}

impl Recorder {
    pub(crate) fn new(to: Sender<Entry>) -> Self {
        Self { to, statements: BTreeSet::new(), asked: BTreeMap::new(), apart: BTreeSet::new(), still: BTreeSet::new() }
    }

    /// Sends an entry. The run continues if the listener is gone.
    pub(crate) fn send_entry(&self, at: u64, what: EntryKind) {
        self.to.send(Entry { at, what }).unwrap_or_default();
    }

    /// Records an observation. The monitor must have processed it already.
    pub(crate) fn on_observation(&mut self, at: u64, observation: &Observation<'_>, monitor: &Monitor) {
        let what = match observation {
            Observation::Stored { node, id, .. } if self.statements.insert(*id) => {
                let kind = monitor.statements.get(id).and_then(|statement| statement.body()).map(Body::kind);
                let kind = kind.unwrap_or("no statement").to_owned();
                EntryKind::Statement { node: *node, kind, id: format!("{id:?}") }
            }
            Observation::Started { node, .. } => EntryKind::Up { node: *node },
            Observation::Crashed { node, boundary } => {
                EntryKind::Down { node: *node, boundary: format!("{boundary:?}") }
            }
            Observation::RolledBack { node } => {
                EntryKind::Trouble { node: *node, text: "an older copy of its disk is put in".to_owned() }
            }
            Observation::Cloned { node, twin } => {
                let text = format!("a second machine runs under its identity: n{}", twin + 1);
                EntryKind::Trouble { node: *node, text }
            }
            Observation::Clock { node, what } | Observation::Disk { node, what } => {
                EntryKind::Trouble { node: *node, text: (*what).to_owned() }
            }
            Observation::Warned { node, what } => EntryKind::Trouble { node: *node, text: format!("warns: {what}") },
            Observation::LeaseHeld { node, now, generation, expires, .. } => EntryKind::Lease {
                node: *node,
                keyring: format!("{:?}", generation.keyring),
                until: at + expires.0.saturating_sub(now.boot.0),
            },
            Observation::Leased { node, lessee, keyring, .. } => {
                let lessee =
                    monitor.model.place(lessee).map_or_else(|| format!("{lessee:?}"), |n| format!("n{}", n + 1));
                EntryKind::Contribution { node: *node, text: format!("a lease of {keyring:?} for {lessee}") }
            }
            Observation::Contributed { node, key, .. } => {
                EntryKind::Contribution { node: *node, text: format!("a blind release of {key:?}") }
            }
            Observation::UsedForClient { node, request, .. } => {
                let text = format!("a use of {:?} for client {}", request.key, request.client);
                EntryKind::Contribution { node: *node, text }
            }
            Observation::Asked { handle, key, .. } => {
                self.asked.insert(*handle, *key);
                return;
            }
            Observation::Answered { node, handle, result, .. } => {
                let key = self.asked.remove(handle).map(|key| format!("{key:?}")).unwrap_or_default();
                match result {
                    Ok(_) => EntryKind::Released { node: *node, key },
                    Err(why) => EntryKind::Refused { node: *node, key, why: why.to_string() },
                }
            }
            Observation::Stored { .. }
            | Observation::Acknowledged { .. }
            | Observation::Recorded { .. }
            | Observation::Issued { .. }
            | Observation::Fetched { .. }
            | Observation::AcceptedMember { .. }
            | Observation::AcceptedVersion { .. }
            | Observation::Spread { .. }
            | Observation::Network
            | Observation::Shared { .. }
            | Observation::Decided { .. } => return,
        };
        self.send_entry(at, what);
    }

    /// Records whether a node's machine is paused, if that changed.
    pub(crate) fn record_pause(&mut self, at: u64, node: usize, still: bool) {
        let changed = if still { self.still.insert(node) } else { self.still.remove(&node) };
        if changed {
            self.send_entry(at, EntryKind::Still { node, still });
        }
    }

    /// Records which nodes are separated from most others, if that changed.
    pub(crate) fn record_partition(&mut self, at: u64, network: &Network, nodes: usize) {
        let both = |a: usize, b: usize| network.reaches(a, b) && network.reaches(b, a);
        let reached = |a: usize| (0..nodes).filter(|b| a != *b && both(a, *b)).count();
        let apart: BTreeSet<usize> = (0..nodes).filter(|node| 2 * (reached(*node) + 1) < nodes).collect();
        if apart != self.apart {
            self.send_entry(at, EntryKind::Apart { nodes: apart.clone() });
            self.apart = apart;
        }
    }
}

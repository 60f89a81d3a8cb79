//! The file with what a watcher has seen, and with the events that each destination still lacks.
//!
//! Both change in one write, before an event is sent. So a crash can repeat an event with the same number, but never loses one.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use keymesh_advisor::news::Told;
use keymesh_client::atomic_file::AtomicFile;
use keymesh_wire::ids::{BlobHash, DocumentId, TenantId};
use keymesh_wire::time::WallTime;
use serde::{Deserialize, Serialize};

use super::{Event, Present};
use crate::error::AdminError;
use crate::session::env::Env;

/// Number of undelivered events at which the watcher stops adding more. The statements wait on the nodes.
pub const MAX_QUEUED: usize = 10_000;

/// A receiver of events.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Destination {
    Output,
    Syslog,
    Webhook,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct State {
    tenant: TenantId,
    /// The number of the last event.
    sequence: u64,
    pub told: BTreeMap<DocumentId, Told>,
    pub machines: Present,
    pub conditions: Present,
    /// A destination that is left out for one run keeps its queue, but gets none of that run's events.
    queues: BTreeMap<Destination, VecDeque<Event>>,
}

/// An open journal. Only one process at a time can have it.
#[derive(Debug)]
pub struct Journal {
    pub(super) state: State,
    destinations: Vec<Destination>,
    path: PathBuf,
    /// The hash of the file's content.
    saved: Option<BlobHash>,
    _lock: File,
}

impl Journal {
    /// Returns the usual file for a tenant, next to the context.
    pub fn default_path(env: &Env, tenant: TenantId) -> Result<PathBuf, AdminError> {
        Ok(env.context_path()?.with_extension("watch").join(format!("{tenant}.json")))
    }

    /// Opens a journal, or begins one if the file does not exist.
    pub fn open(path: &Path, tenant: TenantId, destinations: Vec<Destination>) -> Result<Self, AdminError> {
        let lock_path = path.with_added_extension("lock");
        let failed = |source| AdminError::file(&lock_path, "create", source);
        path.parent().map_or(Ok(()), fs::create_dir_all).map_err(failed)?;
        let lock = File::options().create(true).append(true).open(&lock_path).map_err(failed)?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => AdminError::usage(format!("another `keymesh watch` uses {}", path.display()))
                .hint("give this one its own file with --state FILE"),
            TryLockError::Error(source) => failed(source),
        })?;
        let state = match fs::read(path) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| {
                let error = keymesh_wire::text::json_error_without_values(&error);
                AdminError::content(path, "the state of `keymesh watch`", error)
                    .hint("move it away, and start with --since TIME to get the changes after the last event")
            })?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let (sequence, told, machines, conditions, queues) = Default::default();
                State { tenant, sequence, told, machines, conditions, queues }
            }
            Err(source) => return Err(AdminError::file(path, "read", source)),
        };
        if state.tenant != tenant {
            return Err(AdminError::usage(format!("{} belongs to tenant {}", path.display(), state.tenant))
                .hint("give each tenant its own file with --state FILE"));
        }
        Ok(Self { state, destinations, path: path.to_owned(), saved: None, _lock: lock })
    }

    /// Returns true if it has never had an event.
    pub fn is_new(&self) -> bool {
        self.state.sequence == 0
    }

    pub fn is_full(&self) -> bool {
        self.destinations.iter().any(|to| self.state.queues.get(to).is_some_and(|queue| queue.len() >= MAX_QUEUED))
    }

    pub(super) fn add(&mut self, event: Event, time: WallTime) {
        self.state.sequence += 1;
        let event = Event { sequence: self.state.sequence, time, ..event };
        self.destinations.iter().for_each(|to| self.state.queues.entry(*to).or_default().push_back(event.clone()));
    }

    /// Returns the events that a destination lacks, oldest first. They are on disk.
    pub fn undelivered(&mut self, to: Destination) -> Result<&[Event], AdminError> {
        self.save()?;
        Ok(self.state.queues.entry(to).or_default().make_contiguous())
    }

    /// Records that a destination has this many of its oldest events.
    pub fn note_delivered(&mut self, to: Destination, events: usize) -> Result<(), AdminError> {
        self.state.queues.entry(to).or_default().drain(..events);
        self.save()
    }

    fn save(&mut self) -> Result<(), AdminError> {
        let failed = |source| AdminError::file(&self.path, "write", source);
        let content = serde_json::to_vec(&self.state).map_err(|error| failed(error.into()))?;
        let hash = Some(BlobHash::of(&content));
        if self.saved != hash {
            AtomicFile::private(&self.path, &content).and_then(AtomicFile::replace).map_err(failed)?;
            self.saved = hash;
        }
        Ok(())
    }
}

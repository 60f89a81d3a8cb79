//! Copies of audit records on other nodes: which of this node's records have one, and the log of the records that this
//! node keeps for others.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use keymesh_mesh::record_copies::CopyAck;
use keymesh_mesh::record_copies::outbox::{Outbox, Owner, UncopiedRecords};
use keymesh_mesh::view::View;
use keymesh_wire::ids::NodeId;
use keymesh_wire::time::{Millis, WallTime};
use tokio::sync::Notify;

use super::Node;
use crate::clock;
use crate::disk::AuditLog;

/// Age at which a record without a copy causes a warning.
const OVERDUE_AGE: Millis = Millis::seconds(60);

/// The log of copies.
#[derive(Debug)]
pub struct Keeper {
    dir: PathBuf,
    log_id: [u8; 32],
    /// Empty until the log has been read.
    pub(crate) log: OnceLock<AuditLog>,
    /// The nodes whose batches are being written.
    busy: Mutex<BTreeSet<NodeId>>,
}

/// Held while a node's batch is being written. Each node may have one at a time.
pub(crate) struct WriterGuard<'k>(&'k Keeper, NodeId);

impl Drop for WriterGuard<'_> {
    fn drop(&mut self) {
        self.0.busy.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.1);
    }
}

impl Keeper {
    /// Creates a keeper that stores copies in `dir`, in a log whose chain starts with `log_id`. Opens nothing yet.
    pub fn new(dir: PathBuf, log_id: [u8; 32]) -> Self {
        Self { dir, log_id, log: OnceLock::new(), busy: Mutex::default() }
    }

    /// Returns the directory of the copies.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the id that starts their chain.
    pub fn log_id(&self) -> [u8; 32] {
        self.log_id
    }

    /// Reserves the log for a batch of `from`. Returns `None` while another one of its batches is being written.
    pub(crate) fn turn(&self, from: NodeId) -> Option<WriterGuard<'_>> {
        let is_free = self.busy.lock().unwrap_or_else(PoisonError::into_inner).insert(from);
        is_free.then(|| WriterGuard(self, from))
    }
}

/// Copies the records of this node's audit log to other nodes.
#[derive(Debug, Default)]
pub struct AuditCopier {
    pub(crate) audit: PathBuf,
    state: Mutex<State>,
    /// Notified if older records can be sent now. New ones wait for their round, because each batch costs its keeper a sync.
    pub(crate) can_catch_up: Notify,
}

#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) outbox: Outbox,
    /// The time since which the end of the log has not been reached.
    pub(crate) behind: Option<WallTime>,
}

impl AuditCopier {
    /// Creates a copier for the log in `audit`.
    pub fn new(audit: PathBuf) -> Self {
        Self { audit, ..Self::default() }
    }

    /// Handles a keeper's response. Returns the number of records that it has copied.
    pub(crate) fn on_ack(&self, from: NodeId, kept: &CopyAck) -> usize {
        let mut state = self.state();
        let copied = state.outbox.on_ack(from, kept, clock::now().boot);
        if state.behind.is_some() || state.outbox.has_backlog() {
            self.can_catch_up.notify_one();
        }
        copied
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Node {
    /// Returns the records that have had no copy for a minute although another node may keep one.
    pub(crate) fn overdue_copies(&self, view: &View) -> Option<UncopiedRecords> {
        let state = self.copying.state();
        let may = |owner: &Owner| !allowed(view, owner).is_empty();
        let unread = state.behind.filter(|_| may(&None)).map(|since| {
            let (first, last) = (state.outbox.taken() + 1, self.audit.head().seq);
            UncopiedRecords { since, first, last, tenants: 0 }
        });
        let lacking = [state.outbox.lacking(may), unread].into_iter().flatten();
        let oldest = lacking.min_by_key(|lacking| lacking.since)?;
        let is_overdue = clock::wall().0.saturating_sub(oldest.since.0) > OVERDUE_AGE.0;
        is_overdue.then_some(oldest)
    }

    /// Returns a warning if tenants have audit records here that no other node may keep.
    pub(crate) fn single_copy_warning(&self) -> Option<String> {
        let view = self.view();
        let has_ended =
            |owner: &Owner| owner.and_then(|id| view.tenant(&id)).is_some_and(|held| held.tenant().has_ended());
        let tenants = self.copying.state().outbox.alone(|owner| has_ended(owner) || !allowed(&view, owner).is_empty());
        (tenants > 0 && view.members.len() > 1).then(|| {
            let of = if tenants == 1 { "a tenant".to_owned() } else { format!("{tenants} tenants") };
            format!(
                "the audit records of {of} exist only on this node, because no other node serves the tenant; place it \
                 on another node"
            )
        })
    }
}

/// Returns the other nodes that may keep an owner's records: those on which the tenant is placed, or all nodes for
/// records without a tenant.
pub(crate) fn allowed(view: &View, owner: &Owner) -> Vec<NodeId> {
    let others = |node: &&NodeId| **node != view.me && view.members.contains_key(*node);
    match owner {
        None => view.members.keys().filter(others).copied().collect(),
        Some(tenant) => {
            let placed = view.tenants.get(tenant).into_iter().flat_map(|held| held.tenant().nodes.keys());
            placed.filter(others).copied().collect()
        }
    }
}

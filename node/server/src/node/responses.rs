//! Routes the responses of custodians to the requests that wait for them.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use keymesh_mesh::custody::collect::RecentAnswers;
use keymesh_mesh::custody::message::Verdict;
use keymesh_wire::ids::{NodeId, RequestId};
use tokio::sync::mpsc;

/// Maximum number of unread responses to one request.
const MAX_UNREAD: usize = 1024;

/// A collector's number and the channel for its responses.
type Gatherer = (u64, mpsc::Sender<(NodeId, Verdict)>);

#[derive(Debug, Default)]
struct Open {
    next: u64,
    by_request: HashMap<RequestId, Vec<Gatherer>>,
}

/// The requests that collect responses. When an agent retries, the same request may have two collectors.
#[derive(Debug, Default)]
pub struct ResponseRouter {
    open: Mutex<Open>,
    recent: Mutex<RecentAnswers>,
}

impl ResponseRouter {
    /// Delivers a response to the collectors of its request. Returns the response if there are none.
    pub(crate) fn deliver(&self, request: RequestId, from: NodeId, verdict: Verdict) -> Option<Verdict> {
        if matches!(verdict, Verdict::Partial(_)) {
            self.recent().note_partial(&from);
        }
        let open = self.lock();
        let Some(gathering) = open.by_request.get(&request) else { return Some(verdict) };
        for (_, sender) in gathering {
            // If the queue is full, the peer has already sent more responses than are useful.
            let _ = sender.try_send((from, verdict.clone()));
        }
        None
    }

    /// Starts to collect the responses to a request. Returns the collector's number and the channel for the responses.
    pub fn expect(&self, request: RequestId) -> (u64, mpsc::Receiver<(NodeId, Verdict)>) {
        let (sender, receiver) = mpsc::channel(MAX_UNREAD);
        let mut open = self.lock();
        open.next += 1;
        let id = open.next;
        open.by_request.entry(request).or_default().push((id, sender));
        (id, receiver)
    }

    /// Stops collecting responses for the collector `id`.
    pub fn forget(&self, request: RequestId, id: u64) {
        let mut open = self.lock();
        if let Some(gathering) = open.by_request.get_mut(&request) {
            gathering.retain(|(known, _)| *known != id);
            if gathering.is_empty() {
                open.by_request.remove(&request);
            }
        }
    }

    /// Returns true if any request collects responses.
    pub(crate) fn is_busy(&self) -> bool {
        !self.lock().by_request.is_empty()
    }

    /// Returns how custodians have answered lately.
    pub(crate) fn recent(&self) -> MutexGuard<'_, RecentAnswers> {
        self.recent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock(&self) -> MutexGuard<'_, Open> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

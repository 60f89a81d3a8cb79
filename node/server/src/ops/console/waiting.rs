//! The machines that wait at any node of a tenant: for approvals, or for a decision about a disk.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use keymesh_advisor::conditions::WantedErasure;
use keymesh_advisor::disk_requests::DiskRequest;
use keymesh_wire::disks::DiskRequests;
use keymesh_wire::entries::{AwaitedEntry, PendingApprovals, ReceivedEntry};
use keymesh_wire::ids::{KeyId, PrincipalId};
use tokio::sync::oneshot;

use super::{Missing, caller_of};
use crate::clock;
use crate::node::Node;
use crate::node::console::Visitor;
use crate::node::console::queries::{Answer, Question, Silence, Waiting};
use crate::node::document_query::DocumentQuery;

/// Maximum number of waiting machines, and of received keys, in the answer of a node. It has to fit a frame.
const MAX_IN_ANSWER: (usize, usize) = (400, 1500);
/// The same for the claims of disks, and for new agents.
const MAX_DISKS: usize = 100;

/// The machines that wait.
#[derive(Debug, Default)]
pub(crate) struct AllWaiting {
    pub machines: Vec<AwaitedEntry>,
    /// The requests for disks that no proposal grants yet.
    pub disks: Vec<DiskRequest>,
    pub erasures: Vec<WantedErasure>,
    /// True if a node has more than it could send.
    pub has_more: bool,
    pub missing: Missing,
    /// True if the visitor's roles show no waiting machines.
    pub is_hidden: bool,
}

impl Node {
    /// Returns the machines that wait at any node and have not received their key from any, as far as the visitor sees
    /// them.
    pub(crate) async fn all_waiting(self: &Arc<Self>, visitor: &Visitor) -> AllWaiting {
        let unpack = |answer| if let Answer::Waiting(waiting) = answer { Some(waiting) } else { None };
        let (answers, missing) = self.ask_nodes(visitor, &Question::Waiting, unpack).await;
        if missing.get(&self.me) == Some(&Silence::Refused) {
            return AllWaiting { is_hidden: true, ..AllWaiting::default() };
        }
        let of_disks = BTreeMap::from_iter(answers.iter().map(|(node, answer)| (*node, answer.disks.clone())));
        let mut all = AllWaiting { missing, ..merged(answers.into_iter().map(|(_, answer)| *answer)) };
        let is_whole = self.visible_tenant(&caller_of(visitor)).is_ok_and(|seen| seen.whole().is_some());
        if is_whole && of_disks.values().any(|answer| !answer.is_empty()) {
            let (to, requests) = oneshot::channel();
            let query = DocumentQuery::Disks(of_disks, clock::wall(), to);
            match self.ask_document(visitor.tenant.into(), query, requests).await {
                Ok(requests) => (all.erasures, all.disks) = (requests.erasures.clone(), requests.split().0),
                Err(_) => drop(all.missing.insert(self.me, Silence::Busy)),
            }
        }
        all
    }
}

/// Returns a node's answer: the machines that have waited longest, and the keys that were received last.
pub(super) fn shortened(
    PendingApprovals { waiting, mut received, .. }: PendingApprovals,
    mut disks: DiskRequests,
) -> Waiting {
    let mut waiting = not_received(waiting, &received);
    waiting.sort_by_key(|entry| entry.since);
    received.sort_by_key(|entry| Reverse(entry.time));
    let has_more = waiting.len() > MAX_IN_ANSWER.0 || disks.claims.len().max(disks.applicants.len()) > MAX_DISKS;
    disks.claims.truncate(MAX_DISKS);
    disks.applicants.truncate(MAX_DISKS);
    waiting.truncate(MAX_IN_ANSWER.0);
    received.truncate(MAX_IN_ANSWER.1);
    Waiting { waiting, has_more, received, disks }
}

fn merged(answers: impl Iterator<Item = Waiting>) -> AllWaiting {
    let (mut waiting, mut received, mut has_more) = (BTreeMap::<_, AwaitedEntry>::new(), Vec::new(), false);
    for answer in answers {
        has_more |= answer.has_more;
        received.extend(answer.received);
        for entry in answer.waiting {
            waiting.entry((entry.agent, entry.key)).and_modify(|known| known.combine(&entry)).or_insert(entry);
        }
    }
    AllWaiting { machines: not_received(waiting.into_values(), &received), has_more, ..AllWaiting::default() }
}

fn not_received(waiting: impl IntoIterator<Item = AwaitedEntry>, received: &[ReceivedEntry]) -> Vec<AwaitedEntry> {
    let mut by_request: BTreeMap<(PrincipalId, KeyId), Vec<ReceivedEntry>> = BTreeMap::new();
    for entry in received {
        by_request.entry((entry.agent, entry.key)).or_default().push(*entry);
    }
    let waits =
        |entry: &AwaitedEntry| by_request.get(&(entry.agent, entry.key)).is_none_or(|of| !entry.is_received(of));
    waiting.into_iter().filter(waits).collect()
}

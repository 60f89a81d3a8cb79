//! The machines that wait for approvals at any node of a tenant.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use keymesh_wire::entries::{AwaitedEntry, PendingApprovals, ReceivedEntry};
use keymesh_wire::ids::{KeyId, PrincipalId};

use super::Missing;
use crate::node::Node;
use crate::node::console::Visitor;
use crate::node::console::queries::{Answer, Question, Silence, Waiting};

/// Maximum number of waiting machines, and of received keys, in the answer of a node. It has to fit a frame.
const MAX_IN_ANSWER: (usize, usize) = (400, 1500);

/// The machines that wait for approvals.
#[derive(Debug, Default)]
pub(crate) struct AllWaiting {
    pub machines: Vec<AwaitedEntry>,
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
        AllWaiting { missing, ..merged(answers.into_iter().map(|(_, answer)| answer)) }
    }
}

/// Returns a node's answer: the machines that have waited longest, and the keys that were received last.
pub(super) fn shortened(PendingApprovals { waiting, mut received, .. }: PendingApprovals) -> Waiting {
    let mut waiting = not_received(waiting, &received);
    waiting.sort_by_key(|entry| entry.since);
    received.sort_by_key(|entry| Reverse(entry.time));
    let has_more = waiting.len() > MAX_IN_ANSWER.0;
    waiting.truncate(MAX_IN_ANSWER.0);
    received.truncate(MAX_IN_ANSWER.1);
    Waiting { waiting, has_more, received }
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

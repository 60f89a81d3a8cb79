//! The queries with which a console reads what other nodes decided (`docs/internals/protocol.md`), and their state on
//! both sides.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use keymesh_client::system::random_bytes;
use keymesh_wire::disks::DiskRequests;
use keymesh_wire::entries::{AwaitedEntry, ReceivedEntry};
use keymesh_wire::ids::NodeId;
use keymesh_wire::suite::Level;
use keymesh_wire::time::{BootTime, Millis};
use serde::{Deserialize, Serialize};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::Visitor;
use crate::node::audit_search::day::{Day, DayCounters};
use crate::node::audit_search::newest::{RequestFilter, RequestWindow};
use crate::rate::SharedLimit;

/// Maximum number of queries per second, and in a burst, from each node and from all together.
const RATES: [(u32, u32); 2] = [(30, 300), (60, 600)];
/// Maximum number of queries that a node works on at the same time.
const MAX_CONCURRENT: usize = 32;
/// Time for which one record covers the further queries of a visitor, because the overview reloads itself.
const RECORD_INTERVAL: Millis = Millis::seconds(600);
/// Maximum number of visitors whose last record is remembered. Each query of a further one is recorded.
const MAX_RECORDED: usize = 1000;

/// A frame on the console's channel, as JSON.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Message {
    Query { id: u64, visitor: Visitor, question: Question },
    Reply { id: u64, answer: Result<Answer, Silence> },
}

/// What a console wants to know about a tenant.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Question {
    /// The newest requests for keys.
    Requests(RequestFilter),
    /// The same in the copies of the records of this former node. The answer is [`Answer::Requests`].
    Copies(NodeId, RequestFilter),
    /// The number of requests in each hour of the last day.
    Day,
    /// The machines that wait for approvals.
    Waiting,
}

/// One node's answer to the [`Question`] of the same name.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Answer {
    Requests(RequestWindow),
    Day(Day),
    Waiting(Box<Waiting>),
}

/// The machines that wait for approvals at one node.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Waiting {
    pub waiting: Vec<AwaitedEntry>,
    /// True if more machines wait than an answer can contain.
    pub has_more: bool,
    /// The keys that machines got here after they waited, possibly at another node.
    pub received: Vec<ReceivedEntry>,
    /// Empty unless the visitor may read the whole tenant.
    #[serde(default)]
    pub disks: DiskRequests,
}

/// The reason why a node's answer is missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Silence {
    /// The console's node has no connection to it.
    Unconnected,
    /// It did not answer in time, or with something else.
    Late,
    /// It has too many queries, or cannot record this one.
    Busy,
    /// According to its state, the console's node or the visitor lacks the right.
    Refused,
}

type Expected = BTreeMap<(NodeId, u64), oneshot::Sender<Result<Answer, Silence>>>;
/// The scope of one record: the console's node, its visitor, and the tenant's level.
type Covered = (NodeId, Visitor, Option<Level>);

/// The state of the queries that a node sends and answers.
#[derive(Debug)]
pub(crate) struct Queries {
    expected: Mutex<Expected>,
    rates: SharedLimit<NodeId>,
    turns: Arc<Semaphore>,
    recorded: Mutex<BTreeMap<Covered, BootTime>>,
    pub days: DayCounters,
}

impl Default for Queries {
    fn default() -> Self {
        let [each, all] = RATES;
        Self {
            expected: Mutex::default(),
            rates: SharedLimit::new(each, all),
            turns: Arc::new(Semaphore::new(MAX_CONCURRENT)),
            recorded: Mutex::default(),
            days: DayCounters::default(),
        }
    }
}

impl Queries {
    /// Returns the id for a new query to a node, and the channel for its answer.
    pub fn expect(&self, node: NodeId) -> (u64, oneshot::Receiver<Result<Answer, Silence>>) {
        let (id, (to, answer)) = (u64::from_be_bytes(random_bytes()), oneshot::channel());
        let mut expected = lock(&self.expected);
        expected.retain(|_, to| !to.is_closed());
        expected.insert((node, id), to);
        (id, answer)
    }

    /// Delivers an answer, if this node sent the query to its sender.
    pub(crate) fn deliver(&self, from: NodeId, id: u64, answer: Result<Answer, Silence>) {
        if let Some(to) = lock(&self.expected).remove(&(from, id)) {
            // Sending fails only if the page no longer waits.
            let _ = to.send(answer);
        }
    }

    /// Returns the permit to work on a query of a node, unless a limit is exceeded.
    pub fn admit(&self, from: NodeId) -> Option<OwnedSemaphorePermit> {
        self.rates.take(from).then(|| self.turns.clone().try_acquire_owned().ok()).flatten()
    }

    /// Returns true if a recent record covers a query of this visitor through this node. The tenant's level decides
    /// where queries are recorded, so a record at another level does not count.
    pub(crate) fn is_recorded(&self, from: NodeId, visitor: &Visitor, level: Option<Level>, now: BootTime) -> bool {
        lock(&self.recorded).get(&(from, visitor.clone(), level)).is_some_and(|at| now.since(*at) < RECORD_INTERVAL)
    }

    /// Remembers that a query was recorded.
    pub(crate) fn note_record(&self, from: NodeId, visitor: Visitor, level: Option<Level>, now: BootTime) {
        let mut recorded = lock(&self.recorded);
        recorded.retain(|_, at| now.since(*at) < RECORD_INTERVAL);
        if recorded.len() < MAX_RECORDED {
            recorded.insert((from, visitor, level), now);
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use keymesh_wire::ids::TenantId;

    use super::*;

    #[test]
    fn only_the_queried_node_can_answer() {
        let (queries, [asked, other]) = (Queries::default(), [1, 2].map(|byte| NodeId::from_bytes([byte; 32])));
        let (id, mut answer) = queries.expect(asked);
        queries.deliver(other, id, Err(Silence::Refused));
        assert!(answer.try_recv().is_err());
        queries.deliver(asked, id, Err(Silence::Busy));
        assert!(matches!(answer.try_recv(), Ok(Err(Silence::Busy))));
    }

    #[test]
    fn a_record_covers_one_visitor_at_one_node_and_level_for_a_while() {
        let (queries, [node, other]) = (Queries::default(), [1, 2].map(|byte| NodeId::from_bytes([byte; 32])));
        let jane = Visitor { principal: node, tenant: TenantId::from_bytes([3; 32]), account: Some("jane".into()) };
        queries.note_record(node, jane.clone(), None, BootTime(0));
        assert!(queries.is_recorded(node, &jane, None, BootTime(1)));
        assert!(!queries.is_recorded(node, &jane, None, BootTime(RECORD_INTERVAL.0)));
        assert!(!queries.is_recorded(node, &jane, Some(Level(4)), BootTime(1)));
        assert!(!queries.is_recorded(other, &jane, None, BootTime(1)));
        assert!(!queries.is_recorded(node, &Visitor { account: Some("joe".into()), ..jane }, None, BootTime(1)));
    }
}

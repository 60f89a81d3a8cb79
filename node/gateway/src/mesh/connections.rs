//! Sessions with nodes, which stay open for later requests.
//!
//! Guarantees: every request has a time limit, and their number is limited. A node that fails or is late is asked last, and
//! on new connections, until it answers again. A session that the node closed in the meantime is replaced without an error.
//!
//! The client is blocking, so each request takes a thread. [`Connections::gather`] asks several nodes at once.

use std::any::{Any as _, TypeId};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use keymesh_access::NodePool;
use keymesh_client::asking::{AnswerTimes, Next, Round, SilentNodes};
use keymesh_client::client::{Client, Session, Trust};
use keymesh_client::error::ClientError;
use keymesh_client::names::Candidate;
use keymesh_wire::error::Code;
use keymesh_wire::ids::{NodeId, TenantId};
use keymesh_wire::membership::Members;
use keymesh_wire::sign::Identity;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::error::RequestError;
use crate::service::ServiceError;

/// Maximum number of requests at a time.
pub(crate) const THREADS: usize = 128;
/// Maximum number of requests that are in progress or wait for a thread.
const MAX_QUEUED: usize = 2048;
/// Time for which the members of the mesh are not read again.
const MEMBERS_AGE: Duration = Duration::from_secs(1);
/// Time for which a session may be idle. Nodes close them later.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of idle sessions with one node.
const MAX_IDLE: usize = 16;
/// Time to connect to a node.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Time between two probes of a node that failed or was late.
const PROBE_PAUSE: Duration = Duration::from_secs(1);

/// The connections of this gateway.
#[derive(Debug, Clone)]
pub(crate) struct Connections(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    identity: Arc<Identity>,
    tenant: TenantId,
    /// Finds the first node, which shows the others.
    pool: NodePool,
    members: Mutex<Option<(Instant, Arc<Members>)>>,
    /// Held while the members are read.
    reading: Mutex<()>,
    nodes: Mutex<BTreeMap<NodeId, KnownNode>>,
    silent: Mutex<SilentNodes<NodeId>>,
    /// Requests of one kind have the same type of closure.
    times: Mutex<AnswerTimes<(TypeId, NodeId)>>,
    threads: Arc<Semaphore>,
    queue: Arc<Semaphore>,
}

/// What is known about a node.
#[derive(Debug, Default)]
struct KnownNode {
    idle: Vec<(Instant, Session)>,
    connected_in: Option<Duration>,
    /// The number of requests in progress.
    pending: usize,
}

/// The responses of several nodes.
#[derive(Debug)]
pub struct Answers<T> {
    pub shown: BTreeMap<NodeId, T>,
    pub failed: BTreeMap<NodeId, RequestError>,
}

impl<T> Answers<T> {
    /// Returns the nodes that answered.
    pub fn nodes(&self) -> BTreeSet<NodeId> {
        self.shown.keys().copied().collect()
    }

    /// Returns the nodes that refuse this gateway.
    pub(crate) fn refusing(&self) -> BTreeSet<NodeId> {
        self.failed.iter().filter(|(_, error)| error.is_refusal()).map(|(node, _)| *node).collect()
    }

    /// Returns the error for a request that too few of these nodes answered. It is final if so many refuse this gateway
    /// that the others would not be `enough`.
    pub fn error(&self, nodes: &BTreeSet<NodeId>, enough: impl Fn(&BTreeSet<NodeId>) -> bool) -> ServiceError {
        let others: BTreeSet<NodeId> = nodes.difference(&self.refusing()).copied().collect();
        if enough(&others) { ServiceError::Unavailable(self.failures()) } else { ServiceError::Refused }
    }

    /// Describes the failures, for logs and errors.
    pub fn failures(&self) -> String {
        let failed: Vec<String> = self.failed.values().map(ToString::to_string).collect();
        if failed.is_empty() { "no response in time".to_owned() } else { failed.join("; ") }
    }
}

impl Connections {
    /// Prepares connections of `identity` for this tenant. `pool` finds the first node.
    pub fn new(identity: Arc<Identity>, tenant: TenantId, pool: NodePool) -> Self {
        Self(Arc::new(Shared {
            identity,
            tenant,
            pool,
            members: Mutex::default(),
            reading: Mutex::default(),
            nodes: Mutex::default(),
            silent: Mutex::new(SilentNodes::new(PROBE_PAUSE)),
            times: Mutex::default(),
            threads: Arc::new(Semaphore::new(THREADS)),
            queue: Arc::new(Semaphore::new(MAX_QUEUED)),
        }))
    }

    pub fn identity(&self) -> &Arc<Identity> {
        &self.0.identity
    }

    /// Reads the members of the mesh. Requests reach only the nodes that this returned last.
    ///
    /// # Errors
    /// [`RequestError`] if no node shows them.
    pub async fn members(&self, within: Duration) -> Result<Arc<Members>, RequestError> {
        self.on_thread(within, |shared, _| shared.read_members()).await
    }

    /// Runs `work` in a session with a node. It runs a second time if the first session turns out to be closed.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn run<T: Send + 'static>(
        &self,
        node: NodeId,
        within: Duration,
        work: impl Fn(&mut Session) -> Result<T, ClientError> + Send + 'static,
    ) -> Result<T, RequestError> {
        let run = move |shared: &Shared, until| {
            shared.known_nodes().entry(node).or_default().pending += 1;
            let done = shared.run(node, until, &work);
            shared.known_nodes().entry(node).or_default().pending -= 1;
            done
        };
        self.on_thread(within, run).await
    }

    /// Runs `work` with several nodes at once, nearest first, until those that answered are `enough`. If a node fails or is
    /// late, it continues with the next one.
    pub(crate) async fn gather<T: Send + 'static>(
        &self,
        nodes: BTreeSet<NodeId>,
        within: Duration,
        enough: impl Fn(&BTreeSet<NodeId>) -> bool + Send + Sync,
        work: impl Fn(&mut Session) -> Result<T, ClientError> + Clone + Send + 'static,
    ) -> Answers<T> {
        self.ask(nodes, within, &enough, |answers| enough(&answers.nodes()), work).await
    }

    /// Runs `work` with the nearest node, and with others if it fails or is late. After two refusals it gives up: one node
    /// alone could be outdated or hostile.
    ///
    /// # Errors
    /// The refusal, or the last error.
    pub async fn first<T: Send + 'static>(
        &self,
        nodes: BTreeSet<NodeId>,
        within: Duration,
        work: impl Fn(&mut Session) -> Result<T, ClientError> + Clone + Send + 'static,
    ) -> Result<T, RequestError> {
        let is_over = |answers: &Answers<T>| !answers.shown.is_empty() || answers.refusing().len() >= 2;
        let Answers { mut shown, failed } = self.ask(nodes, within, |asked| !asked.is_empty(), is_over, work).await;
        if let Some((_, value)) = shown.pop_first() {
            return Ok(value);
        }
        let (refused, others): (Vec<_>, Vec<_>) = failed.into_values().partition(RequestError::is_refusal);
        Err(refused.into_iter().chain(others).next().unwrap_or(RequestError::Late(within)))
    }

    /// Runs `work` with enough nodes at once, and with a further one whenever one fails or is late.
    async fn ask<T: Send + 'static>(
        &self,
        nodes: BTreeSet<NodeId>,
        within: Duration,
        enough: impl Fn(&BTreeSet<NodeId>) -> bool + Send,
        is_over: impl Fn(&Answers<T>) -> bool + Send,
        work: impl Fn(&mut Session) -> Result<T, ClientError> + Clone + Send + 'static,
    ) -> Answers<T> {
        let (until, kind) = (Instant::now() + within, work.type_id());
        nodes.iter().for_each(|node| self.probe(*node));
        let mut round = Round::new(self.nearest(nodes), until);
        let mut requests = JoinSet::new();
        let mut answers = Answers { shown: BTreeMap::new(), failed: BTreeMap::new() };
        while !is_over(&answers) {
            match round.next(Instant::now(), &enough, |node| self.0.answer_times().patience(&(kind, *node))) {
                Next::Ask(node) => {
                    let (connections, work, asked) = (self.clone(), work.clone(), Instant::now());
                    // The time is noted here, so that it also counts if another node was faster.
                    let timed = move |session: &mut Session| {
                        work(session).inspect(|_| connections.0.answer_times().note((kind, node), asked.elapsed()))
                    };
                    let (connections, left) = (self.clone(), until.saturating_duration_since(asked));
                    requests.spawn(async move { (node, connections.run(node, left, timed).await) });
                }
                Next::Late(node) => self.0.silent_nodes().note(node, Instant::now()),
                Next::Wait(until) => match tokio::time::timeout_at(until.into(), requests.join_next()).await {
                    Ok(Some(Ok((node, result)))) => {
                        round.end(node, result.is_ok());
                        match result {
                            Ok(value) => drop(answers.shown.insert(node, value)),
                            Err(error) => drop(answers.failed.insert(node, error)),
                        }
                    }
                    Ok(None) => break,
                    // If all threads are busy, it may not have been sent yet, and more requests would only make that worse.
                    Err(_) if self.0.threads.available_permits() == 0 => round.postpone(Instant::now()),
                    // After a panic, the log says why, and the node becomes late.
                    Ok(Some(Err(_))) | Err(_) => {}
                },
                Next::Over => break,
            }
        }
        answers
    }

    /// Finds out in the background whether a silent node answers again, unless a request in progress will show that.
    fn probe(&self, node: NodeId) {
        let is_due = self.0.silent_nodes().take_probe(&node, Instant::now());
        if is_due && self.0.known_nodes().get(&node).is_none_or(|known| known.pending == 0) {
            let (connections, probe) =
                (self.clone(), |session: &mut Session| session.client_mut().get_text("/healthz"));
            tokio::spawn(async move { connections.run(node, CONNECT_TIMEOUT, probe).await });
        }
    }

    /// Returns nodes in the order in which to ask them.
    pub fn nearest(&self, nodes: impl IntoIterator<Item = NodeId>) -> Vec<NodeId> {
        let (members, zone) = (self.0.known_members(), &self.0.pool.zone);
        let (known, silent) = (self.0.known_nodes(), self.0.silent_nodes());
        let mut order: Vec<NodeId> = nodes.into_iter().collect();
        order.sort_by_cached_key(|node| {
            let state = known.get(node);
            let card = members.as_ref().and_then(|members| members.node(node));
            let is_far = zone.is_some() && card.map(|card| &card.zone) != zone.as_ref();
            // A node that was never asked could be the nearest.
            (silent.contains(node), is_far, state.and_then(|state| state.connected_in).unwrap_or_default())
        });
        order
    }

    async fn on_thread<T: Send + 'static>(
        &self,
        within: Duration,
        work: impl FnOnce(&Shared, Instant) -> Result<T, RequestError> + Send + 'static,
    ) -> Result<T, RequestError> {
        let until = Instant::now() + within;
        let queued = self.0.queue.clone().try_acquire_owned().map_err(|_| RequestError::Busy)?;
        let waiting = tokio::time::timeout(within, self.0.threads.clone().acquire_owned());
        let Ok(Ok(thread)) = waiting.await else { return Err(RequestError::Busy) };
        let shared = self.0.clone();
        // If the caller gives up, the thread continues until the time limit and keeps its permits until then.
        let running = tokio::task::spawn_blocking(move || {
            let _permits = (queued, thread);
            work(&shared, until)
        });
        match tokio::time::timeout(until.saturating_duration_since(Instant::now()), running).await {
            Ok(Ok(done)) => done,
            Ok(Err(_)) => Err(RequestError::Panicked),
            Err(_) => Err(RequestError::Late(within)),
        }
    }
}

impl Shared {
    fn known_nodes(&self) -> MutexGuard<'_, BTreeMap<NodeId, KnownNode>> {
        self.nodes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn silent_nodes(&self) -> MutexGuard<'_, SilentNodes<NodeId>> {
        self.silent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn answer_times(&self) -> MutexGuard<'_, AnswerTimes<(TypeId, NodeId)>> {
        self.times.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn last_members(&self) -> MutexGuard<'_, Option<(Instant, Arc<Members>)>> {
        self.members.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn known_members(&self) -> Option<Arc<Members>> {
        self.last_members().as_ref().map(|(_, members)| members.clone())
    }

    fn read_members(&self) -> Result<Arc<Members>, RequestError> {
        // Other threads wait for the result, so that they need no connections of their own.
        let _reading = self.reading.lock().unwrap_or_else(PoisonError::into_inner);
        let known = self.last_members().clone();
        if let Some((read, members)) = &known
            && read.elapsed() < MEMBERS_AGE
        {
            return Ok(members.clone());
        }
        // All configured nodes may have been replaced since.
        let mut pool = self.pool.clone();
        let others = known.iter().flat_map(|(_, members)| candidates(members));
        pool.candidates
            .extend(others.filter(|other| self.pool.candidates.iter().all(|own| own.address != other.address)));
        let shown = pool
            .ask(|client: Client| client.members().cloned().ok_or(ClientError::Closed { address: client.address() }));
        let members = match (shown, known) {
            (Ok(shown), _) => {
                // The cache then leads to them after a restart, too.
                if let Some(memory) = &pool.memory {
                    memory.learn(&shown.value, &candidates(&shown.value).collect::<Vec<_>>());
                }
                shown.value
            }
            (Err(error), None) => return Err(error.into()),
            (Err(error), Some((_, members))) => {
                tracing::warn!("cannot read the members of the mesh; using those known before: {error}");
                members
            }
        };
        *self.last_members() = Some((Instant::now(), members.clone()));
        Ok(members)
    }

    fn run<T>(
        &self,
        node: NodeId,
        until: Instant,
        work: &impl Fn(&mut Session) -> Result<T, ClientError>,
    ) -> Result<T, RequestError> {
        if let Some(mut session) = self.take_idle(&node) {
            session.client_mut().set_timeout(until.saturating_duration_since(Instant::now()));
            match work(&mut session) {
                // The node closed the session while it was idle.
                Err(ClientError::Transport { .. } | ClientError::Closed { .. }) => {}
                done => return self.finish(node, session, done),
            }
        }
        let mut session = self.open(node, until).inspect_err(|_| self.note_failure(node))?;
        session.client_mut().set_timeout(until.saturating_duration_since(Instant::now()));
        let done = work(&mut session);
        self.finish(node, session, done)
    }

    /// Keeps a session for the next request, if it is still usable.
    fn finish<T>(&self, node: NodeId, session: Session, done: Result<T, ClientError>) -> Result<T, RequestError> {
        match done {
            Err(ClientError::Timeout { .. } | ClientError::Transport { .. }) => self.note_failure(node),
            // It answers, but cannot serve.
            Err(ref error) if error.code() == Some(Code::Unavailable) && error.awaits_approval().is_none() => {
                self.silent_nodes().note(node, Instant::now());
            }
            _ => self.silent_nodes().forget(&node),
        }
        if session.client().is_usable() {
            let mut known = self.known_nodes();
            let state = known.entry(node).or_default();
            if state.idle.len() < MAX_IDLE {
                state.idle.push((Instant::now(), session));
            }
        }
        Ok(done?)
    }

    fn take_idle(&self, node: &NodeId) -> Option<Session> {
        // A firewall may have forgotten the connections, while new ones work.
        if self.silent_nodes().contains(node) {
            return None;
        }
        let mut known = self.known_nodes();
        let idle = &mut known.get_mut(node)?.idle;
        idle.retain(|(since, _)| since.elapsed() < IDLE_TIMEOUT);
        idle.pop().map(|(_, session)| session)
    }

    /// Notes that a node failed, and discards its other sessions, which would each fail in the same way.
    fn note_failure(&self, node: NodeId) {
        self.silent_nodes().note(node, Instant::now());
        self.known_nodes().entry(node).or_default().idle.clear();
    }

    fn open(&self, node: NodeId, until: Instant) -> Result<Session, RequestError> {
        let members = self.known_members().map_or_else(|| self.read_members(), Ok)?;
        let within = until.saturating_duration_since(Instant::now()).min(CONNECT_TIMEOUT);
        let doors = if within.is_zero() { Vec::new() } else { members.doors(&node) };
        let connect = move |address| match Client::connect(address, &Trust::Members(members), within)? {
            client if client.node() == node => Ok(client),
            client => Err(ClientError::OtherNode { address, expected: node, found: client.node() }),
        };
        let client = first_success(&doors, connect).ok_or(RequestError::NoAddress(node))??;
        self.known_nodes().entry(node).or_default().connected_in = Some(client.connected_in());
        Ok(client.open_session(&self.identity, self.tenant)?)
    }
}

/// Tries all addresses of a node at once, because some may be silent from this network. Returns the first success, or else
/// the last error.
fn first_success<T: Send + 'static>(
    addresses: &[SocketAddr],
    connect: impl FnOnce(SocketAddr) -> Result<T, ClientError> + Clone + Send + 'static,
) -> Option<Result<T, ClientError>> {
    if let [only] = addresses {
        return Some(connect(*only));
    }
    let (sender, results) = mpsc::channel();
    for &address in addresses {
        let (sender, connect) = (sender.clone(), connect.clone());
        drop(thread::Builder::new().spawn(move || drop(sender.send(connect(address)))));
    }
    drop(sender);
    let mut last = None;
    for result in results {
        if last.insert(result).is_ok() {
            break;
        }
    }
    last
}

/// Returns the addresses of all members.
fn candidates(members: &Members) -> impl Iterator<Item = Candidate> {
    members.nodes().flat_map(|card| {
        members.doors(&card.node).into_iter().map(|address| Candidate { address, zone: Some(card.zone.clone()) })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silent_and_failing_addresses_do_not_delay_a_working_one() {
        let addresses = [1, 2, 3].map(|port| SocketAddr::from(([192, 0, 2, 1], port)));
        let connect = |address: SocketAddr| {
            match address.port() {
                1 => thread::sleep(Duration::from_secs(60)),
                2 => return Err(ClientError::Timeout { address, doing: "connecting", within: CONNECT_TIMEOUT }),
                _ => thread::sleep(Duration::from_millis(20)),
            }
            Ok(address.port())
        };
        assert!(matches!(first_success(&addresses, connect), Some(Ok(3))));
        assert!(matches!(first_success(&[addresses[1]; 2], connect), Some(Err(_))));
    }
}

//! Sends a request to the nearest node, and to the next one if that node does not respond.
//!
//! **Order.** The first node that is ready in the agent's own zone gets the request. After a short grace period, the
//! first ready node of any zone gets it, so "nearest" depends on latency and load. To find it, the agent connects to
//! all addresses at once (at most [`MAX_CONCURRENT`]). If the zones of all addresses are known, it starts with
//! [`SPARE`] connections, own zone first, and adds one whenever a connection fails or is late, because every connection
//! costs its node a handshake for each machine that boots. It does the same once it knows the nearest nodes from an earlier
//! request (`crate::contacts`) or from its cache. `crate::pass` asks the nodes in this order.
//!
//! **Retries.** If a node does not respond within [`Times::hedge`], the next one gets the same request, and the first
//! response wins. Rounds repeat with growing delays until [`Times::total`] is over, so a network that is not up yet at
//! boot costs seconds but causes no failure. The agent gives up early if no error can be temporary. Errors report the
//! last failure at each address.
//!
//! **Slow networks.** The limits of an address grow with each timeout, while the agent continues with the others
//! (`crate::attempts`).
//!
//! **Addresses.** Nodes can move. Every node that is reached sends the addresses of the others. The agent uses them if
//! no known address led to a response in the usual time, and stores them for next time ([`crate::address_cache`]). So it
//! outlasts all nodes of its configuration. If a node has several addresses, the pool uses the first that connects.
//!
//! **Refusals.** One node alone cannot turn an instance away, because it may be outdated or hostile. A refusal or other
//! final error counts only after a second node has refused, too, if a second one can be reached. While another node
//! waits for approvals, it does not count, because one of the two does not know the newest decisions yet.
//!
//! **First contact.** An agent that remembers no members of the mesh cannot know whether a list of them is still true
//! ([`keymesh_wire::membership`]). If it knows several nodes, it waits briefly for a second one, and drops those that the
//! newer list no longer contains.
//!
//! **Load.** Agents that boot together spread their retries (`crate::backoff`). If an overloaded node names a time
//! for the next request, the agent respects it within limits.
//!
//! **Confirmation.** If one answer is not enough for the caller's `Tally`, the next node is asked at once. That may be any
//! member, even if the user named the nodes.
//!
//! A request may reach several nodes, so the caller must give it one request id.

use std::collections::BTreeSet;
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use keymesh_client::client::{Client, Trust};
use keymesh_client::error::ClientError;
pub use keymesh_client::names::Candidate;
use keymesh_client::names::{self, LOOK_UP, NodeName};
use keymesh_client::platform::{Platform, System};
use keymesh_wire::error::Code;
use keymesh_wire::ids::{MeshId, NodeId};
use keymesh_wire::reason::Reason;
use keymesh_wire::time::Millis;

use crate::address_cache::AddressCache;
use crate::attempts::Attempts;
use crate::backoff::{Backoff, retry_delay};
use crate::contacts::Contacts;
use crate::pass::{Ending, Pass};
use crate::tally::{First, Tally};

/// Maximum number of simultaneous connection attempts.
pub const MAX_CONCURRENT: usize = 8;

/// Number of connections that are attempted before one is late.
pub const SPARE: usize = 2;

/// Maximum number of addresses from one configuration or token.
pub const MAX_ADDRESSES: usize = 32;

/// Number of rounds in which nodes that disagree can catch up with each other.
const ROUNDS_TO_AGREE: u32 = 3;

/// Time after which the caller learns that a request is still being repeated.
const QUIET: Duration = Duration::from_secs(2);
/// Maximum number of causes that a wait for a backup shows.
const MAX_CAUSES: usize = 8;

/// A function that shows why a request is delayed, if that is known, and for how much longer it is repeated.
pub type OnDelay = fn(Option<&ClientError>, Duration);

/// The functions that tell a user about requests that take long.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Progress {
    pub on_delay: Option<OnDelay>,
    /// If this is present, a request waits without a time limit for a backup that its tenant requires.
    pub on_backup_wait: Option<fn(&ClientError)>,
}

/// Time limits.
#[derive(Debug, Clone, Copy)]
pub struct Times {
    /// Time to connect to a node and authenticate it.
    pub connect: Duration,
    /// Time for a node to respond to the request.
    pub request: Duration,
    /// Time without a response until the next node gets the request, too.
    pub hedge: Duration,
    /// Extra time to connect for a node of the own zone, after the first node is ready.
    pub grace: Duration,
    /// Total time for all rounds.
    pub total: Duration,
}

impl Default for Times {
    fn default() -> Self {
        Self {
            connect: Duration::from_secs(3),
            request: Duration::from_secs(10),
            hedge: Duration::from_millis(500),
            grace: Duration::from_millis(30),
            total: Duration::from_secs(20),
        }
    }
}

/// The nodes that an agent may query.
#[derive(Debug, Clone)]
pub struct NodePool {
    /// The configured addresses; at most [`MAX_ADDRESSES`] are used.
    pub candidates: Vec<Candidate>,
    /// The rule for authenticating nodes.
    pub trust: Trust,
    /// The agent's own zone.
    pub zone: Option<String>,
    pub times: Times,
    /// The cache for the nodes' newest addresses, if any.
    pub memory: Option<AddressCache>,
    /// True if the agent may use other addresses: cached ones, and those that nodes send.
    pub is_open: bool,
}

/// The addresses for one request: those known before, and those that nodes sent.
pub(crate) struct Addresses {
    pub known: Vec<Candidate>,
    /// Number of known addresses at the start. Only their failures are reported, because users did not configure the
    /// others and cannot correct them.
    pub own: usize,
    pub shown: VecDeque<Candidate>,
    /// Nodes that named a time for the next request, with that time.
    resting: Vec<(SocketAddr, Instant)>,
    /// The node that was last reached at each address.
    pub nodes: BTreeMap<SocketAddr, NodeId>,
}

impl Addresses {
    /// Adds the current addresses of `names`. Returns the errors of names that could not be resolved.
    fn look_up(&mut self, platform: &Arc<dyn Platform>, names: &[NodeName], deadline: Instant) -> Vec<String> {
        let within = LOOK_UP.min(deadline.saturating_duration_since(platform.instant()));
        let (mut found, failed) = names::look_up(names, within);
        found.retain(|new| self.known.iter().all(|known| known.address != new.address));
        self.own += found.len();
        self.known.splice(0..0, found);
        failed
    }

    /// Postpones requests to a node until the time that it named.
    pub(crate) fn rest(&mut self, platform: &Arc<dyn Platform>, address: SocketAddr, wait: Millis, deadline: Instant) {
        let now = platform.instant();
        let within = deadline.saturating_duration_since(now);
        let rest = retry_delay(Duration::from_millis(wait.0), within, random_fraction(platform));
        self.resting.retain(|(resting, _)| *resting != address);
        self.resting.push((address, now + rest));
    }

    pub(crate) fn rests(&self, address: SocketAddr, now: Instant) -> bool {
        self.resting.iter().any(|(resting, until)| *resting == address && *until > now)
    }

    /// Returns the time when the first node may be queried again, if all nodes have asked for a delay.
    fn first_back(&self, now: Instant) -> Option<Instant> {
        let all = self.known.iter().all(|known| self.rests(known.address, now));
        let ends = self.resting.iter().map(|(_, until)| *until).filter(|until| *until > now);
        ends.min().filter(|_| all)
    }
}

/// A response, and the failures before it.
#[derive(Debug)]
pub struct Answered<T> {
    /// The response.
    pub value: T,
    /// The node that sent it.
    pub address: SocketAddr,
    /// Failures at other addresses, newest last, one per address.
    pub failures: Vec<ClientError>,
}

/// The error if no node returned a result.
#[derive(Debug, thiserror::Error)]
pub enum NodePoolError {
    /// Nodes are configured by name only, and no name could be resolved.
    #[error("cannot find any node: {0}; check the name and this machine's name service, or configure an address")]
    Unresolved(String),
    /// No nodes are configured.
    #[error("no node addresses are known; pass --node, or set `nodes` in the configuration")]
    NoAddresses,
    /// The nodes refused the request.
    #[error("{source}{}", Failures(.failures))]
    Refused {
        /// The refusal and the node that sent it.
        source: Box<ClientError>,
        /// Failures at other addresses.
        failures: Vec<ClientError>,
    },
    /// No node returned a result in time.
    #[error("{} in {}{}", who_answered(.failures), Effort(.waited, .rounds), Failures(.failures))]
    Exhausted {
        /// Total time spent.
        waited: Duration,
        /// Number of attempts at each address.
        rounds: u32,
        failures: Vec<ClientError>,
    },
    /// Nodes released a key, but too few agree on it.
    #[error(
        "too few nodes confirm the key, so it was not used; a leased key needs two lessees, and a quorum key a current \
         agent.pins or --root-public{}{}",
        Failures(.answers),
        Failures(.failures)
    )]
    Unconfirmed {
        /// A description of each released key.
        answers: Vec<String>,
        /// Failures at other addresses.
        failures: Vec<ClientError>,
    },
    /// Some nodes acknowledged a change, but too few to include an honest one for certain.
    #[error(
        "unconfirmed: only {acknowledged} of the {needed} required nodes acknowledged the change, so it may be lost; try again \
         when more nodes answer{}",
        Failures(.failures)
    )]
    Unacknowledged {
        acknowledged: usize,
        needed: usize,
        /// Failures at other addresses.
        failures: Vec<ClientError>,
    },
}

impl NodePoolError {
    /// Returns the code of a refusal, or the newest code among the failures.
    pub fn code(&self) -> Option<Code> {
        match self {
            Self::NoAddresses | Self::Unresolved(_) | Self::Unacknowledged { .. } => None,
            Self::Refused { source, .. } => source.code(),
            Self::Exhausted { failures, .. } | Self::Unconfirmed { failures, .. } => {
                failures.iter().rev().find_map(ClientError::code)
            }
        }
    }

    /// Returns the cause and its remedy if nodes rejected the request because of the time at which it was signed.
    pub fn wrong_clock(&self) -> Option<&'static str> {
        let Self::Exhausted { failures, .. } = self else { return None };
        failures
            .iter()
            .any(|failure| failure.code() == Some(Code::ClockDifference))
            .then_some(Reason::ClockDifference.describe())
    }

    /// Returns true if any node responded, even if only with an error.
    pub fn reached(&self) -> bool {
        match self {
            Self::NoAddresses | Self::Unresolved(_) => false,
            Self::Refused { .. } | Self::Unconfirmed { .. } | Self::Unacknowledged { .. } => true,
            Self::Exhausted { failures, .. } => failures.iter().any(|failure| failure.code().is_some()),
        }
    }
}

/// Describes a request without a result.
fn who_answered(failures: &[ClientError]) -> String {
    match failures.iter().filter(|failure| failure.is_answer()).count() {
        0 => "no node answered".to_owned(),
        1 => "1 node answered, but could not serve the request".to_owned(),
        nodes => format!("{nodes} nodes answered, but could not serve the request"),
    }
}

/// Returns the failure that says most: the newest answer of a node, or else the newest failure.
pub fn main_failure(failures: &[ClientError]) -> Option<&ClientError> {
    failures.iter().rfind(|failure| failure.is_answer()).or(failures.last())
}

/// Formats the time spent and the number of rounds.
struct Effort<'a>(&'a Duration, &'a u32);

impl fmt::Display for Effort<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let waited = Millis(u64::try_from(self.0.as_millis()).unwrap_or(u64::MAX));
        match self.1 {
            1 => write!(f, "{waited}, tried once"),
            rounds => write!(f, "{waited}, tried {rounds} times"),
        }
    }
}

struct Failures<'a, T>(&'a [T]);

impl<T: fmt::Display> fmt::Display for Failures<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|failure| write!(f, "\n  {failure}"))
    }
}

impl NodePool {
    /// Returns the nodes of a mesh that are at these addresses, and those that they name, with the usual time limits.
    pub fn new(mesh: MeshId, addresses: impl IntoIterator<Item = SocketAddr>) -> Self {
        let candidates = addresses.into_iter().map(|address| Candidate { address, zone: None }).collect();
        Self { candidates, trust: Trust::Mesh(mesh), zone: None, times: Times::default(), memory: None, is_open: true }
    }

    /// Runs `ask` with the nearest node, and with others until one returns a result. `ask` runs on its own thread,
    /// possibly for several nodes at a time; results after the first are dropped.
    ///
    /// # Errors
    /// [`NodePoolError::Refused`] for an error that another node would return, too; [`NodePoolError::Exhausted`]
    /// otherwise.
    #[doc(hidden)]
    pub fn ask<T, F>(&self, ask: F) -> Result<Answered<T>, NodePoolError>
    where
        T: Send + 'static,
        F: Fn(Client) -> Result<T, ClientError> + Send + Sync + 'static,
    {
        self.ask_until((&System::shared(), &Contacts::default()), Progress::default(), ask, &mut First)
    }

    /// Like [`NodePool::ask`], but continues until `tally` has a result. Calls each function of `progress` at most once.
    pub(crate) fn ask_until<T, F>(
        &self,
        (platform, contacts): (&Arc<dyn Platform>, &Contacts),
        mut progress: Progress,
        ask: F,
        tally: &mut dyn Tally<T>,
    ) -> Result<Answered<T>, NodePoolError>
    where
        T: Send + 'static,
        F: Fn(Client) -> Result<T, ClientError> + Send + Sync + 'static,
    {
        let mut addresses = self.addresses();
        let names = self.memory.as_ref().map(AddressCache::names).unwrap_or_default();
        if addresses.known.is_empty() && names.is_empty() {
            return Err(NodePoolError::NoAddresses);
        }
        let cache = self.memory.as_ref().filter(|_| self.is_open && self.zone.is_none());
        let nearest = cache.and_then(AddressCache::nearest).inspect(|address| contacts.presume_near(*address));
        let started = platform.instant();
        let (mut deadline, mut causes) = (started + self.times.total, BTreeSet::new());
        let ask = Arc::new(ask);
        let mut failures = Vec::new();
        let mut unresolved =
            if addresses.known.is_empty() { addresses.look_up(platform, names, deadline) } else { Vec::new() };
        let mut pauses = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
        let mut attempts = Attempts::new(platform.clone(), contacts.clone(), self.times);
        for rounds in 1.. {
            let mut latest = Vec::new();
            let ended = Pass::new(self, deadline, &mut addresses, &mut attempts, &mut latest, tally).run(&ask);
            let may_still_agree = tally.needs_confirmation() && rounds < ROUNDS_TO_AGREE;
            let ended = match ended.or_else(|ending| tally.settle().ok_or(ending)) {
                Err(Ending::Refused(source)) if may_still_agree && platform.instant() < deadline => {
                    record_failure(&mut latest, source);
                    None
                }
                Err(Ending::Refused(source)) => {
                    // What nodes answered in earlier rounds may have changed since.
                    latest.retain(|failure| failure.address() != source.address());
                    return Err(NodePoolError::Refused { source: Box::new(source), failures: latest });
                }
                ended => ended.ok(),
            };
            latest.into_iter().for_each(|failure| record_failure(&mut failures, failure));
            if let Some((value, address)) = ended {
                failures.retain(|failure| failure.address() != address);
                if let Some((cache, nearer)) = cache.zip(contacts.nearer_than(nearest)) {
                    cache.set_nearest(nearer);
                }
                return Ok(Answered { value, address, failures });
            }
            let now = platform.instant();
            let waits = failures.iter().filter(|failure| failure.cause() == Some(Reason::AwaitsBackup));
            for (show, wait) in progress.on_backup_wait.into_iter().cycle().zip(waits) {
                (deadline, progress.on_delay) = (now + self.times.total.max(Times::default().total), None);
                let ClientError::Wire { source, .. } = wait else { continue };
                if now >= started + QUIET && causes.len() < MAX_CAUSES && causes.insert(source.message.clone()) {
                    show(wait);
                }
            }
            let next = (now + pauses.next(random_fraction(platform))).max(addresses.first_back(now).unwrap_or(now));
            let is_final =
                names.is_empty() && !attempts.is_any_pending() && !failures.iter().any(ClientError::is_transient);
            if (is_final && !may_still_agree) || next >= deadline {
                // An earlier failure at the same address says more than that no time is left.
                let is_new = |failure: &ClientError| {
                    let own = addresses.known[..addresses.own].iter().any(|known| known.address == failure.address());
                    own && failures.iter().all(|known| known.address() != failure.address())
                };
                let given_up: Vec<ClientError> = attempts.give_up().into_iter().filter(is_new).collect();
                failures.extend(given_up);
                return Err(match addresses.known.is_empty() {
                    true => NodePoolError::Unresolved(unresolved.join("; ")),
                    false => NodePoolError::Exhausted { waited: platform.since(started), rounds, failures },
                });
            }
            if let Some(show) = progress.on_delay.take_if(|_| next >= started + QUIET) {
                show(main_failure(&failures), deadline.saturating_duration_since(now));
            }
            attempts.pause(next);
            // The names may have new addresses by now.
            unresolved = addresses.look_up(platform, names, deadline);
        }
        unreachable!("the loop runs until it returns")
    }

    /// Returns the cached addresses, then the configured ones. The cached reserve counts as sent by a node.
    fn addresses(&self) -> Addresses {
        let remembered = self.memory.as_ref().filter(|_| self.is_open);
        let mut known = remembered.map(AddressCache::candidates).unwrap_or_default();
        let mut own = self.candidates.clone();
        for candidate in own.iter_mut().filter(|candidate| candidate.zone.is_none()) {
            candidate.zone =
                known.iter().find(|known| known.address == candidate.address).and_then(|known| known.zone.clone());
        }
        known.retain(|remembered| !own.iter().any(|candidate| candidate.address == remembered.address));
        known.extend(own);
        known.truncate(MAX_ADDRESSES);
        let reserve = remembered.map(AddressCache::reserve).unwrap_or_default().into_iter();
        let reserve = reserve.filter(|other| known.iter().all(|known| known.address != other.address));
        // Leave room for newer addresses.
        let shown = reserve.take((MAX_ADDRESSES - known.len()) / 2).collect();
        Addresses { own: known.len(), known, shown, resting: Vec::new(), nodes: BTreeMap::new() }
    }

    /// Stores the addresses of other nodes that a reached node sent.
    pub(crate) fn learn(&self, client: &Client, addresses: &mut Addresses) {
        let Some(members) = client.members() else { return };
        if let Some(memory) = &self.memory {
            memory.learn(members, &self.candidates);
        }
        for card in members.nodes().filter(|card| card.node != client.node()) {
            for address in members.doors(&card.node) {
                let is_known = addresses.known.iter().chain(&addresses.shown).any(|known| known.address == address);
                if !is_known && addresses.known.len() + addresses.shown.len() < MAX_ADDRESSES {
                    let candidate = Candidate { address, zone: Some(card.zone.clone()) };
                    match Some(&card.zone) == self.zone.as_ref() {
                        true => addresses.shown.push_front(candidate),
                        false => addresses.shown.push_back(candidate),
                    }
                }
            }
        }
    }

    /// Returns the rule for authenticating nodes. An agent with a cache also remembers the voters of the mesh, so that
    /// former founders cannot show it false nodes.
    pub(crate) fn trust(&self) -> Trust {
        match (&self.trust, &self.memory) {
            (Trust::Mesh(_), Some(memory)) => {
                Trust::Remembered(memory.roster_file().with_known_nodes(self.candidates.len() + memory.names().len()))
            }
            (trust, _) => trust.clone(),
        }
    }
}

/// Returns a random number from 0 (inclusive) to 1 (exclusive).
fn random_fraction(platform: &Arc<dyn Platform>) -> f64 {
    f64::from(u32::from_le_bytes(platform.random_bytes())) / (f64::from(u32::MAX) + 1.0)
}

/// Stores the newest failure of each address.
pub(crate) fn record_failure(failures: &mut Vec<ClientError>, failure: ClientError) {
    failures.retain(|earlier| earlier.address() != failure.address());
    failures.push(failure);
}

/// A signed request for several nodes. It is signed again before nodes would reject it for its age.
#[derive(Debug)]
pub struct CachedRequest<T> {
    platform: Arc<dyn Platform>,
    made: Mutex<Option<(Instant, Arc<T>)>>,
    life: Duration,
}

impl<T> CachedRequest<T> {
    /// Creates an empty cache whose value is used for `life`.
    pub fn new(life: Duration) -> Self {
        Self::on(System::shared(), life)
    }

    pub(crate) fn on(platform: Arc<dyn Platform>, life: Duration) -> Self {
        Self { platform, made: Mutex::new(None), life }
    }

    /// Returns the current value, or a new one from `make`.
    pub fn get(&self, make: impl FnOnce() -> T) -> Arc<T> {
        let mut made = self.made.lock().unwrap_or_else(PoisonError::into_inner);
        match &*made {
            Some((at, current)) if self.platform.since(*at) < self.life => current.clone(),
            _ => made.insert((self.platform.instant(), Arc::new(make()))).1.clone(),
        }
    }
}

#[cfg(test)]
#[path = "node_pool_tests.rs"]
mod tests;

//! The attempts of one request to reach nodes, while they are pending.
//!
//! On a slow network, an attempt with a short limit never succeeds, however often it is repeated. So the limit of an
//! address doubles with each timeout. A dead node must not delay the others, so an attempt that takes longer than usual
//! is *late*: the agent continues without it, and uses its result when that arrives.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SendError, Sender, channel};
use std::time::{Duration, Instant};

use keymesh_client::client::Client;
use keymesh_client::error::ClientError;
use keymesh_client::platform::Platform;

use crate::contacts::Contacts;
use crate::node_pool::Times;

/// Maximum number of times that the limit of an address doubles.
const MAX_DOUBLINGS: u32 = 4;

/// Time in which a timeout is reported, so that it is not late.
const REPORT_TIME: Duration = Duration::from_millis(100);

/// The result of an attempt.
pub(crate) enum Event<T> {
    Connected(SocketAddr, Result<Client, ClientError>),
    Answered(SocketAddr, Result<T, ClientError>),
}

impl<T> Event<T> {
    fn address(&self) -> SocketAddr {
        let (Self::Connected(address, _) | Self::Answered(address, _)) = self;
        *address
    }

    fn failure(self) -> Option<ClientError> {
        match self {
            Self::Connected(_, result) => result.err(),
            Self::Answered(_, result) => result.err(),
        }
    }
}

/// What a pending attempt waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    Connecting,
    Answering,
}

/// All pending attempts of one request.
pub(crate) struct Attempts<T> {
    pub(crate) platform: Arc<dyn Platform>,
    pub(crate) contacts: Contacts,
    times: Times,
    events: Sender<Event<T>>,
    mailbox: Receiver<Event<T>>,
    /// Events that arrived between two rounds.
    early: VecDeque<Event<T>>,
    pending: BTreeMap<SocketAddr, (Stage, Instant)>,
    /// Number of timeouts of each address.
    timeouts: BTreeMap<SocketAddr, u32>,
}

impl<T: Send + 'static> Attempts<T> {
    pub(crate) fn new(platform: Arc<dyn Platform>, contacts: Contacts, times: Times) -> Self {
        let (events, mailbox) = channel();
        let (early, pending, timeouts) = (VecDeque::new(), BTreeMap::new(), BTreeMap::new());
        Self { platform, contacts, times, events, mailbox, early, pending, timeouts }
    }

    /// Starts an attempt next to the others. `work` gets its time limit, and returns its result.
    pub(crate) fn start(
        &mut self,
        address: SocketAddr,
        stage: Stage,
        work: impl FnOnce(Duration) -> Event<T> + Send + 'static,
    ) {
        let doublings = self.timeouts.get(&address).map_or(0, |count| (*count).min(MAX_DOUBLINGS));
        let (limit, events) = (self.usual(stage) * 2u32.pow(doublings), self.events.clone());
        self.pending.insert(address, (stage, self.platform.instant()));
        let contacts = self.contacts.clone();
        let work = move || {
            // If the receiver is gone, the caller already has its result.
            if let Err(SendError(Event::Connected(_, Ok(client)))) = events.send(work(limit)) {
                contacts.meet(&client);
                contacts.keep(client);
            }
        };
        // If the system cannot start a thread, the agent cannot do its work.
        self.platform.spawn(work).expect("a thread");
    }

    /// Makes an open connection the next event.
    pub(crate) fn reuse(&mut self, client: Client) {
        self.early.push_back(Event::Connected(client.address(), Ok(client)));
    }

    /// Returns the number of attempts in this stage that are not late.
    pub(crate) fn count(&self, stage: Stage, now: Instant) -> usize {
        // Without threads, each attempt has ended already, and only seems late because the others ran after it.
        let has_ended = !self.platform.has_threads();
        let is_on_time =
            |(of, since): &&(Stage, Instant)| *of == stage && (has_ended || now < self.late_from(*of, *since));
        self.pending.values().filter(is_on_time).count()
    }

    /// Returns the time from which another attempt is late.
    pub(crate) fn next_late(&self, now: Instant) -> Option<Instant> {
        let late = self.pending.values().map(|(stage, since)| self.late_from(*stage, *since));
        late.filter(|late| *late > now).min()
    }

    /// Returns true if an attempt at this address is pending, or its result was not received yet.
    pub(crate) fn is_busy(&self, address: SocketAddr) -> bool {
        self.pending.contains_key(&address) || self.early.iter().any(|event| event.address() == address)
    }

    /// Returns true if any attempt is pending.
    pub(crate) fn is_any_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Returns true if an event arrived between two rounds and was not received yet.
    pub(crate) fn has_early_event(&self) -> bool {
        !self.early.is_empty()
    }

    /// Returns what is left as failures, because no time is left for it.
    pub(crate) fn give_up(self) -> Vec<ClientError> {
        let pending = self.pending.into_iter().map(|(address, (stage, since))| {
            let doing = match stage {
                Stage::Connecting => "connecting",
                Stage::Answering => "waiting for a response",
            };
            ClientError::Timeout { address, doing, within: self.platform.since(since) }
        });
        self.early.into_iter().filter_map(Event::failure).chain(pending).collect()
    }

    /// Waits for the next event.
    pub(crate) fn receive(&mut self, until: Instant) -> Result<Event<T>, RecvTimeoutError> {
        match self.early.pop_front() {
            Some(event) => Ok(event),
            None => self.next_event(until),
        }
    }

    /// Waits until this time, or until a pending attempt has succeeded.
    pub(crate) fn pause(&mut self, until: Instant) {
        while let Ok(event) = self.next_event(until) {
            let is_useful = matches!(event, Event::Connected(_, Ok(_)) | Event::Answered(_, Ok(_)));
            self.early.push_back(event);
            if is_useful {
                return;
            }
        }
    }

    fn next_event(&mut self, until: Instant) -> Result<Event<T>, RecvTimeoutError> {
        let event = self.platform.receive(&self.mailbox, until)?;
        let address = event.address();
        self.pending.remove(&address);
        if let Event::Connected(_, Err(ClientError::Timeout { .. }))
        | Event::Answered(_, Err(ClientError::Timeout { .. })) = &event
        {
            *self.timeouts.entry(address).or_default() += 1;
        }
        Ok(event)
    }

    /// Returns the time that attempts in this stage normally have.
    fn usual(&self, stage: Stage) -> Duration {
        match stage {
            Stage::Connecting => self.times.connect,
            Stage::Answering => self.times.request,
        }
    }

    fn late_from(&self, stage: Stage, since: Instant) -> Instant {
        since + self.usual(stage) + REPORT_TIME
    }
}

//! The [`Platform`] of simulated clients: virtual time, seeded randomness, and connections to the nodes of a [`World`].
//!
//! One client runs at a time; several can take turns between their requests. The world runs whenever a client sleeps or waits for a
//! response. A crash unwinds the client's stack, so it can neither clean up nor send anything more.

use std::collections::{BTreeSet, VecDeque};
use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use keymesh_client::platform::{Connection, Platform};
use keymesh_entries::session::Session;
use keymesh_wire::ids::NodeId;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::{BootTime, Now, WallTime};
use rand_chacha::ChaCha20Rng;
use rand_core::Rng as _;

use super::Trouble;
use super::call::{Call, Failure, response};
use super::liar::Liar;
use super::routes::{Door, statements_of};
use super::turns::Turn;
use crate::draw;
use crate::node::EPOCH;
use crate::world::World;

/// Number of requests after which a client counts as endless.
const MAX_REQUESTS: u64 = 2_000;
/// Virtual milliseconds after which a client counts as endless.
const MAX_TIME: u64 = 300_000;
/// Number of clock readings after which a client counts as endless, for loops that neither ask nor sleep.
const MAX_READINGS: u64 = 1_000_000;
/// The longest round trip between a client and a node, in milliseconds. It is short, because calls do not overlap.
const MAX_ROUND_TRIP: u64 = 6;
/// The same for a slow node.
const SLOW_ROUND_TRIP: u64 = 3_000;

/// The longest pause before a request of a client that takes turns, in milliseconds.
const MAX_PAUSE: u64 = 30;

/// The point at which a client crashes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Crash {
    /// Before the request with this number.
    BeforeRequest(u64),
    /// Before the first request after this many submissions.
    AfterSubmission(u64),
}

/// The reason why a client returned no result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ended {
    Crashed,
    Endless,
}

/// One run of a client, and what it did.
#[derive(Debug, Default)]
pub(super) struct Process {
    crash: Option<Crash>,
    began: u64,
    readings: u64,
    submissions: u64,
    pub requests: u64,
    /// The statements that it sent to any node.
    pub sent: Vec<CheckedStatement>,
    /// The random values that it drew. A key that it generated is among them.
    pub drawn: BTreeSet<Vec<u8>>,
}

/// Everything around the clients.
#[derive(Debug)]
pub(super) struct Surroundings {
    pub world: World,
    pub liar: Liar,
    pub trouble: Trouble,
    process: Process,
    rng: ChaCha20Rng,
}

impl Surroundings {
    /// Returns an error if the client must not continue.
    fn ensure_alive(&self) -> Result<(), Ended> {
        let Process { began, requests, readings, .. } = self.process;
        let is_endless = requests > MAX_REQUESTS || self.world.at() - began > MAX_TIME || readings > MAX_READINGS;
        if is_endless { Err(Ended::Endless) } else { Ok(()) }
    }

    fn begin_request(&mut self) -> Result<(), Ended> {
        self.process.requests += 1;
        match self.process.crash {
            Some(Crash::BeforeRequest(number)) if number == self.process.requests => Err(Ended::Crashed),
            Some(Crash::AfterSubmission(count)) if count == self.process.submissions => Err(Ended::Crashed),
            _ => self.ensure_alive(),
        }
    }

    /// Lets the time of a round trip to a node pass. In a partition, clients are on the liar's side.
    fn reach(&mut self, node: usize, deadline: u64) -> io::Result<()> {
        let longest = if self.trouble == Trouble::SlowNode(node) { SLOW_ROUND_TRIP } else { MAX_ROUND_TRIP };
        let round_trip = draw::between(&mut self.rng, 1, longest);
        let is_reached = node == self.liar.node || self.world.network.reaches(self.liar.node, node);
        if !is_reached || self.world.at() + round_trip > deadline {
            return Err(self.time_out(deadline));
        }
        self.world.run(round_trip);
        Ok(())
    }

    fn time_out(&mut self, deadline: u64) -> io::Error {
        self.world.run(deadline.saturating_sub(self.world.at()));
        io::ErrorKind::TimedOut.into()
    }
}

/// The machine on which all clients run.
#[derive(Debug, Clone)]
pub(super) struct Host {
    surroundings: Arc<Mutex<Surroundings>>,
    /// Virtual millisecond 0.
    start: Instant,
    /// Set for a client that takes turns with others.
    turn: Option<Turn>,
}

impl Host {
    pub fn new(world: World, liar: Liar, rng: ChaCha20Rng) -> Self {
        let surroundings = Surroundings { world, liar, trouble: Trouble::None, process: Process::default(), rng };
        #[expect(
            clippy::disallowed_methods,
            reason = "an `Instant` has no other source, and only differences are used"
        )]
        let start = Instant::now();
        Self { surroundings: Arc::new(Mutex::new(surroundings)), start, turn: None }
    }

    /// Returns the surroundings. No client may run while the guard exists.
    pub fn lock(&self) -> MutexGuard<'_, Surroundings> {
        self.surroundings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs a client until it returns, crashes, or turns out to be endless.
    pub fn run<T>(
        &self,
        crash: Option<Crash>,
        client: impl FnOnce(Arc<dyn Platform>) -> T,
    ) -> (Result<T, Ended>, Process) {
        let began = self.lock().world.at();
        self.lock().process = Process { crash, began, ..Process::default() };
        let result = catch_unwind(AssertUnwindSafe(|| client(Arc::new(self.clone()))));
        let result = result.map_err(|payload| *payload.downcast().unwrap_or_else(|panic| resume_unwind(panic)));
        (result, std::mem::take(&mut self.lock().process))
    }

    /// Runs clients at the same time, each from a virtual time on. They take turns before each request and in each sleep.
    pub(crate) fn run_together<T: Send>(
        &self,
        starts: &[u64],
        client: impl Fn(usize, Arc<dyn Platform>) -> T + Sync,
    ) -> Vec<Result<T, Ended>> {
        let run = |number: usize, turn: Turn| {
            turn.wait();
            let host = Self { turn: Some(turn.clone()), ..self.clone() };
            let result = catch_unwind(AssertUnwindSafe(|| {
                let _remembered = keymesh_wire::sign::signature_cache::scope();
                host.run_world_until(starts[number]);
                host.run(None, |platform| client(number, platform)).0
            }));
            turn.pass();
            result
        };
        std::thread::scope(|scope| {
            let turns = Turn::all(starts).into_iter().enumerate();
            let threads: Vec<_> = turns.map(|(number, turn)| scope.spawn(move || run(number, turn))).collect();
            let results = threads.into_iter().map(|thread| thread.join().and_then(|result| result));
            results.map(|result| result.unwrap_or_else(|panic| resume_unwind(panic))).collect()
        })
    }

    /// Lets this many milliseconds pass, in which other clients may run.
    fn pause(&self, length: u64) {
        let until = self.lock().world.at() + length;
        if let Some(turn) = &self.turn {
            let own = std::mem::take(&mut self.lock().process);
            turn.pause_until(until);
            self.lock().process = own;
        }
        self.run_world_until(until);
    }

    fn run_world_until(&self, at: u64) {
        let world = &mut self.lock().world;
        world.run(at.saturating_sub(world.at()));
    }

    /// Does something for the client, or ends it.
    fn with<T>(&self, act: impl FnOnce(&mut Surroundings) -> Result<T, Ended>) -> T {
        let result = act(&mut self.lock());
        result.unwrap_or_else(|ended| resume_unwind(Box::new(ended)))
    }

    fn virtual_time(&self, instant: Instant) -> u64 {
        millis(instant.saturating_duration_since(self.start))
    }
}

/// Rounds up, so that a client that waits until a deadline reaches it.
fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

impl Platform for Host {
    fn connect(&self, address: SocketAddr, deadline: Instant) -> io::Result<(Box<dyn Connection>, NodeId)> {
        let deadline = self.virtual_time(deadline);
        self.with(|around| around.ensure_alive());
        let mut around = self.lock();
        let node =
            (0..around.world.size()).find(|node| around.world.node(*node).card.door.contains(&address.to_string()));
        let node = node.ok_or(io::ErrorKind::HostUnreachable)?;
        around.reach(node, deadline)?;
        around.world.node(node).running.as_ref().ok_or(io::ErrorKind::ConnectionRefused)?;
        let mut exporter = [0; 32];
        around.rng.fill_bytes(&mut exporter);
        let (host, life, id) = (self.clone(), around.world.node(node).life, around.world.node(node).id());
        let (requests, responses) = Default::default();
        Ok((Box::new(Link { host, node, life, exporter, session: None, deadline, requests, responses }), id))
    }

    fn now(&self) -> Now {
        let at = self.virtual_time(self.instant());
        Now { wall: WallTime(EPOCH + at), boot: BootTime(at) }
    }

    fn instant(&self) -> Instant {
        self.with(|around| {
            around.process.readings += 1;
            around.ensure_alive().map(|()| self.start + Duration::from_millis(around.world.at()))
        })
    }

    fn sleep(&self, duration: Duration) {
        self.pause(millis(duration).min(MAX_TIME + 1));
        self.with(|around| around.ensure_alive());
    }

    fn fill_random(&self, bytes: &mut [u8]) {
        let mut around = self.lock();
        around.rng.fill_bytes(bytes);
        around.process.drawn.insert(bytes.to_vec());
    }

    fn has_threads(&self) -> bool {
        false
    }
}

/// A connection to one life of a node.
struct Link {
    host: Host,
    node: usize,
    life: u32,
    exporter: [u8; 32],
    session: Option<Session>,
    deadline: u64,
    /// The bytes that the node has not read yet.
    requests: Vec<u8>,
    /// The bytes that the client has not read yet.
    responses: VecDeque<u8>,
}

impl std::fmt::Debug for Link {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "a connection to n{}", self.node + 1)
    }
}

impl Link {
    /// Lets the node answer the next request.
    fn exchange(&mut self) -> io::Result<()> {
        self.host.with(Surroundings::begin_request);
        if self.host.turn.is_some() {
            let length = draw::between(&mut self.host.lock().rng, 0, MAX_PAUSE);
            self.host.pause(length);
        }
        let (node, deadline, around) = (self.node, self.deadline, &mut *self.host.lock());
        around.reach(node, deadline)?;
        if around.world.node(node).life != self.life || around.world.node(node).running.is_none() {
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        let (call, length) = Call::decode(&self.requests);
        let request: Vec<u8> = self.requests.drain(..length).collect();
        let at = around.world.at();
        around.world.trace.event(at, "request", node, &[&request]);
        around.world.search(node, "receives from a client", &request);
        around.process.submissions += u64::from(matches!(call, Ok(Call::Enrol(_) | Call::AddOwnVersion(_))));
        if let Ok(Call::Submit(submit)) = &call {
            around.process.submissions += 1;
            around.process.sent.extend(statements_of(submit));
        }
        let door =
            &mut Door { world: &mut around.world, node, exporter: self.exporter, session: &mut self.session, deadline };
        let answer = match call {
            Ok(call) if around.liar.controls(node) => around.liar.answer(door, call),
            Ok(call) => door.answer(call),
            Err(error) => Err(error.into()),
        };
        self.responses.extend(match answer {
            Ok(body) => response(Ok(body)),
            Err(Failure::Refused(error)) => response(Err(error)),
            Err(Failure::Silence) => return Err(around.time_out(deadline)),
        });
        Ok(())
    }
}

impl Read for Link {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.responses.is_empty() {
            self.exchange()?;
        }
        self.responses.read(out)
    }
}

impl Write for Link {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.requests.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Connection for Link {
    fn set_deadline(&mut self, deadline: Instant) {
        self.deadline = self.host.virtual_time(deadline);
    }

    fn exporter(&self) -> Result<[u8; 32], rustls::Error> {
        Ok(self.exporter)
    }
}

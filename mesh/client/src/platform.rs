//! Everything that a client needs from outside: connections to nodes, clocks, randomness and threads.
//!
//! Programs use [`System`]. The simulator has its own [`Platform`], so it runs the real clients under one seed. Only TLS
//! is below this seam; membership, sessions and all verification are above it.

use std::convert::Infallible;
use std::fmt::Debug;
use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use keymesh_wire::ids::NodeId;
use keymesh_wire::request::EXPORTER_LABEL;
use keymesh_wire::time::{Now, WallTime};
use rand_core::{Rng as _, TryCryptoRng, TryRng};

use crate::{system, tls};

/// The surroundings of a client.
pub trait Platform: Debug + Send + Sync {
    /// Connects to a door by `deadline`. Returns the connection and the node that has proved to be at its other end.
    fn connect(&self, address: SocketAddr, deadline: Instant) -> io::Result<(Box<dyn Connection>, NodeId)>;

    /// Reads the wall clock and the time since the boot.
    fn now(&self) -> Now;

    /// Reads the wall clock.
    fn wall(&self) -> WallTime {
        self.now().wall
    }

    /// Reads the clock for deadlines.
    fn instant(&self) -> Instant;

    fn sleep(&self, duration: Duration);

    /// Fills `bytes` from a source that is good enough for keys.
    fn fill_random(&self, bytes: &mut [u8]);

    /// Returns true if jobs run on threads of their own. Otherwise, each one runs to its end when it is started.
    fn has_threads(&self) -> bool;
}

/// An encrypted connection to a node, which carries HTTP.
pub trait Connection: Read + Write + Debug + Send + Sync {
    /// Makes reads and writes fail with [`io::ErrorKind::TimedOut`] from `deadline` on.
    fn set_deadline(&mut self, deadline: Instant);

    /// Returns the secret that both ends of this connection derive. It binds a session to the connection.
    fn exporter(&self) -> Result<[u8; 32], rustls::Error>;
}

impl dyn Platform {
    /// Returns a generator for keys and nonces.
    pub fn rng(&self) -> Randomness<'_> {
        Randomness(self)
    }

    /// Returns `N` random bytes for public values, such as ids and nonces.
    pub fn random_bytes<const N: usize>(&self) -> [u8; N] {
        let mut bytes = [0; N];
        self.fill_random(&mut bytes);
        bytes
    }

    /// Returns the time since `earlier`, a result of [`Platform::instant`].
    pub fn since(&self, earlier: Instant) -> Duration {
        self.instant().saturating_duration_since(earlier)
    }

    /// Calls `job` for all items side by side, and returns the results in the order of the items.
    pub fn map_all<I: Send, T: Send>(&self, items: impl IntoIterator<Item = I>, job: impl Fn(I) -> T + Sync) -> Vec<T> {
        if !self.has_threads() {
            return items.into_iter().map(job).collect();
        }
        thread::scope(|scope| {
            let started: Vec<_> = items.into_iter().map(|item| scope.spawn(|| job(item))).collect();
            let joined = started.into_iter().map(|thread| thread.join());
            joined.map(|result| result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
        })
    }

    /// Starts a job without waiting for it. The job sends its result to a channel, which [`Self::receive`] reads.
    ///
    /// # Errors
    /// If no thread can be started.
    pub fn spawn(&self, job: impl FnOnce() + Send + 'static) -> io::Result<()> {
        if self.has_threads() {
            return thread::Builder::new().spawn(job).map(drop);
        }
        job();
        Ok(())
    }

    /// Waits until `deadline` for the result of a job.
    ///
    /// # Errors
    /// As [`Receiver::recv_timeout`].
    pub fn receive<T>(&self, results: &Receiver<T>, deadline: Instant) -> Result<T, RecvTimeoutError> {
        let left = deadline.saturating_duration_since(self.instant());
        if self.has_threads() {
            return results.recv_timeout(left);
        }
        let result = results.recv_timeout(Duration::ZERO);
        if matches!(result, Err(RecvTimeoutError::Timeout)) {
            self.sleep(left);
        }
        result
    }
}

/// The random numbers of a platform.
#[derive(Debug)]
pub struct Randomness<'p>(&'p dyn Platform);

impl TryRng for Randomness<'_> {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        rand_core::utils::next_word_via_fill(self)
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        rand_core::utils::next_word_via_fill(self)
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        self.0.fill_random(bytes);
        Ok(())
    }
}

impl TryCryptoRng for Randomness<'_> {}

/// The operating system, with TLS over TCP.
#[derive(Debug, Clone, Copy)]
pub struct System;

impl System {
    /// Returns the operating system as a platform.
    pub fn shared() -> Arc<dyn Platform> {
        Arc::new(Self)
    }
}

impl Platform for System {
    fn connect(&self, address: SocketAddr, deadline: Instant) -> io::Result<(Box<dyn Connection>, NodeId)> {
        let (stream, node) = tls::connect(address, deadline)?;
        Ok((Box::new(stream), node))
    }

    fn now(&self) -> Now {
        system::now()
    }

    fn wall(&self) -> WallTime {
        system::wall()
    }

    fn instant(&self) -> Instant {
        Instant::now()
    }

    fn sleep(&self, duration: Duration) {
        thread::sleep(duration);
    }

    fn fill_random(&self, bytes: &mut [u8]) {
        system::randomness().fill_bytes(bytes);
    }

    fn has_threads(&self) -> bool {
        true
    }
}

impl Connection for tls::Stream {
    fn set_deadline(&mut self, deadline: Instant) {
        self.sock.set_deadline(deadline);
    }

    fn exporter(&self) -> Result<[u8; 32], rustls::Error> {
        self.conn.export_keying_material([0; 32], EXPORTER_LABEL, Some(&[]))
    }
}

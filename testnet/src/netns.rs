//! Network namespaces: a separate network for each node, as on separate machines.
//!
//! They have no names. A namespace exists as long as a process is in it or holds it open, so no cleanup is necessary,
//! however this program ends. Creating and entering one needs root.

use std::fs::File;
use std::os::fd::AsRawFd as _;
use std::path::PathBuf;
use std::thread;

use nix::errno::Errno;
use nix::sched::{CloneFlags, setns, unshare};

use crate::error::TestnetError;

/// The network namespace of the thread that opens this file.
const MINE: &str = "/proc/thread-self/ns/net";

/// An open network namespace. Initially all its interfaces are down, including the loopback.
#[derive(Debug)]
pub struct Namespace {
    handle: File,
}

impl Namespace {
    /// Creates a namespace. The calling thread does not enter it.
    ///
    /// # Errors
    /// [`TestnetError::Unprivileged`] without root, [`TestnetError::Io`].
    pub fn new() -> Result<Self, TestnetError> {
        let made = thread::spawn(|| {
            unshare(CloneFlags::CLONE_NEWNET).map_err(refused("make"))?;
            Self::current()
        });
        made.join().unwrap_or_else(|_| Err(TestnetError::Unexpected("the thread in a new namespace panicked".into())))
    }

    /// Opens the calling thread's namespace.
    pub(crate) fn current() -> Result<Self, TestnetError> {
        Ok(Self { handle: File::open(MINE).map_err(TestnetError::io("open", MINE))? })
    }

    /// The path at which other programs can open it.
    pub fn path(&self) -> PathBuf {
        format!("/proc/{}/fd/{}", std::process::id(), self.handle.as_raw_fd()).into()
    }

    /// Calls `act` inside the namespace and then returns the calling thread to its own. Sockets and processes that
    /// `act` creates stay inside.
    ///
    /// # Errors
    /// As [`Namespace::new`].
    ///
    /// # Panics
    /// If the thread cannot return to its namespace.
    pub fn within<T>(&self, act: impl FnOnce() -> T) -> Result<T, TestnetError> {
        let _entered = self.enter_temporarily()?;
        Ok(act())
    }

    /// Moves the calling thread into the namespace until it drops the result.
    pub(crate) fn enter_temporarily(&self) -> Result<Entered, TestnetError> {
        let previous = Self::current()?;
        self.enter()?;
        Ok(Entered { previous })
    }

    /// Moves the calling thread, and all threads and processes that it starts later, into the namespace.
    ///
    /// # Errors
    /// As [`Namespace::new`].
    pub fn enter(&self) -> Result<(), TestnetError> {
        setns(&self.handle, CloneFlags::CLONE_NEWNET).map_err(refused("enter"))
    }
}

/// Returns the thread to its namespace, even after a panic.
#[derive(Debug)]
pub(crate) struct Entered {
    previous: Namespace,
}

impl Drop for Entered {
    fn drop(&mut self) {
        self.previous.enter().expect("a thread may return to its namespace");
    }
}

fn refused(doing: &'static str) -> impl FnOnce(Errno) -> TestnetError {
    move |errno| match errno {
        Errno::EPERM => TestnetError::Unprivileged { doing },
        errno => TestnetError::Io { doing, path: MINE.into(), source: errno.into() },
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener};

    use super::*;

    #[test]
    fn a_thread_returns_to_its_namespace_and_sockets_opened_inside_stay_there() {
        let namespace = match Namespace::new() {
            Err(TestnetError::Unprivileged { .. }) => return eprintln!("skipped: this test needs root"),
            made => made.expect("a namespace"),
        };
        let taken = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let address = taken.local_addr().expect("an address");
        assert!(TcpListener::bind(address).is_err());
        let inside = namespace.within(|| TcpListener::bind(address)).expect("inside");
        assert!(inside.is_ok(), "{inside:?}");
        assert!(TcpListener::bind(address).is_err());
    }
}

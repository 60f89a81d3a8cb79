//! The only way from a door into the mesh.
//!
//! Doors translate a protocol and contain no logic. The operations are here, the same for every door: releases and
//! blind releases, enrolments, submissions and reads. The core decides about keys, on the published view
//! ([`keymesh_mesh::release`]). This module waits for leases and custodians, and ensures that nothing leaves the node
//! before its audit record is durable (I7).

mod accuse;
mod approvals;
mod audit;
pub mod console;
mod disks;
mod enrol;
mod entries;
mod excerpts;
mod first_block;
mod gateway;
mod header_copies;
mod openings;
mod quorum;
mod read;
mod release;
mod renew;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use keymesh_entries::reader::{Reader, served};
pub(crate) use keymesh_entries::session::Caller;
use keymesh_mesh::replica::Input;
use keymesh_wire::api::Submitted;
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::time::Millis;
use tokio::sync::Semaphore;

use crate::node::allowance::Allowance;
use crate::node::{Node, unavailable};
use crate::rate::Bucket;

pub use release::Released;

/// Time that a release waits for a lease.
pub(crate) const LEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// The reason that a node records if it would have permitted a request, but the custodians did not.
pub(crate) const REFUSED_BY_CUSTODIANS: &str = "custodians refused; their audit logs say why";

impl Node {
    /// Submits statements and ciphertexts, and returns once they are on disk.
    ///
    /// # Errors
    /// The core's error, [`Code::Throttled`].
    pub async fn submit(
        &self,
        allowance: &Allowance,
        statements: Vec<Vec<u8>>,
        blobs: Vec<Vec<u8>>,
    ) -> Result<Submitted, WireError> {
        let amount = u32::try_from(statements.len().max(1)).unwrap_or(u32::MAX);
        self.spend(&allowance.statements, &self.shared.statements, amount)?;
        self.input_with_reply(|reply| Input::Submit { statements, blobs, reply }).await
    }

    /// Takes one refusal from the limits of the connection and of all connections, because each costs a record on disk.
    fn may_refuse(&self, allowance: &Allowance) -> Result<(), WireError> {
        self.spend(&allowance.refusals, &self.shared.refusals, 1)
    }

    /// Takes `amount` from the limits of one connection and of all connections. If it is exceeded, the error says when
    /// to retry.
    fn spend(&self, own: &Bucket, shared: &Bucket, amount: u32) -> Result<(), WireError> {
        let Some(empty) = [own, shared].into_iter().find(|bucket| !bucket.take(amount)) else { return Ok(()) };
        self.metrics.throttled.fetch_add(1, Ordering::Relaxed);
        let wait = Millis(u64::try_from(empty.retry_after(amount).as_millis()).unwrap_or(u64::MAX));
        Err(WireError::new(Code::Throttled, "too many requests; try again later").after(wait))
    }

    /// Runs a search on a separate thread, so that it does not delay the threads that serve connections.
    async fn search<T: Send + 'static>(&self, search: impl FnOnce() -> T + Send + 'static) -> Result<T, WireError> {
        in_turn(&self.entries.turns, search).await
    }
}

/// Runs long work on a separate thread, with a permit. It keeps the permit until it ends, even if the caller stops waiting.
async fn in_turn<T: Send + 'static>(
    turns: &Arc<Semaphore>,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, WireError> {
    let turn = turns.clone().acquire_owned().await.map_err(|_| unavailable())?;
    tokio::task::spawn_blocking(move || (work(), turn).0).await.map_err(|_| unavailable())
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn abandoned_work_keeps_its_turn_and_abandoned_waiters_never_start() {
        let (turns, (finish, finished)) = (Arc::new(Semaphore::new(1)), mpsc::channel::<()>());
        let (run, runs) = mpsc::channel();
        // Each caller polls once, and leaves.
        assert!(in_turn(&turns, move || finished.recv()).now_or_never().is_none());
        for run in std::iter::repeat_n(run.clone(), 5) {
            assert!(in_turn(&turns, move || run.send("abandoned")).now_or_never().is_none());
        }
        assert_eq!(turns.available_permits(), 0);
        drop(finish);
        assert!(in_turn(&turns, move || run.send("awaited")).await.is_ok());
        assert_eq!(Vec::from_iter(runs), ["awaited"]);
    }
}

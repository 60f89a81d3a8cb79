//! The only way from a door into the mesh.
//!
//! Doors translate a protocol and contain no logic. The operations are here, the same for every door: releases and
//! blind releases, enrolments, submissions and reads. The core decides about keys, on the published view
//! ([`keymesh_mesh::release`]). This module waits for leases and custodians, and ensures that nothing leaves the node
//! before its audit record is durable (I7).

mod accuse;
mod approvals;
mod audit;
mod client_level;
pub mod console;
mod enrol;
mod entries;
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

use keymesh_mesh::release::{QuoteStatus, ReleaseRequest, RequestHistory};
use keymesh_mesh::replica::Input;
use keymesh_mesh::view::{TenantView, View};
use keymesh_wire::api::Submitted;
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::{KeyId, RequestId, TenantId};
use keymesh_wire::time::Millis;

use crate::node::allowance::Allowance;
use crate::node::{Node, unavailable};
use crate::rate::Bucket;

use read::Reader;
pub use release::Released;

/// Time that a release waits for a lease.
pub const LEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// The reason that a node records if it would have permitted a request, but the custodians did not.
pub const REFUSED_BY_CUSTODIANS: &str = "custodians refused; their audit logs say why";

/// The identity that a session proved, and the tenant for which it was opened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caller {
    /// The principal whose key was proved.
    pub principal: keymesh_wire::ids::PrincipalId,
    /// The tenant the proof names.
    pub tenant: TenantId,
    /// The quote that came with the proof, which confidential machines need.
    pub quote: QuoteStatus,
}

impl Caller {
    /// Returns the request with which a node evaluates the caller's access to a key that it already has.
    fn request_in_use(&self, key: KeyId, request: RequestId) -> ReleaseRequest {
        let (agent, tenant) = (self.principal, self.tenant);
        let remembered = RequestHistory { quote: self.quote.clone(), ..RequestHistory::default() };
        ReleaseRequest { agent, tenant, key, version: None, request, trace: None, remembered, client: None }
    }
}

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
        let _turn = self.entries.turns.acquire().await.map_err(|_| unavailable())?;
        tokio::task::spawn_blocking(search).await.map_err(|_| unavailable())
    }
}

/// Returns a tenant if this node serves it.
fn served<'v>(view: &'v View, tenant: &TenantId) -> Result<&'v Arc<TenantView>, WireError> {
    let missing = || WireError::new(Code::NotServedHere, "this node does not serve the tenant; ask another");
    view.tenant(tenant).ok_or_else(missing)
}

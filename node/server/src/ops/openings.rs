//! Lets custodians count an opening before an approval for a limited number of them permits it.
//!
//! [`keymesh_mesh::custody::openings`] explains why N openings are then N on all nodes together.

use std::sync::Arc;

use keymesh_client::system::random_bytes;
use keymesh_mesh::custody::collect::{Next, OpeningCollector};
use keymesh_mesh::release::{
    CountedApprovals, ReleaseRequest, Source, access_status, approvals_needed, approvals_to_count,
};
use keymesh_mesh::view::View;
use keymesh_wire::error::WireError;
use keymesh_wire::ids::{NodeId, RequestId, StatementId};
use tokio::time::Instant;

use super::Node;
use crate::gather::ResponseCollector;
use crate::{clock, custodian};

impl Node {
    /// Lets the custodians count a request for the approvals that it needs, and adds the result to its history. If it
    /// needs none that are limited to a number of openings, this returns at once.
    ///
    /// # Errors
    /// [`keymesh_wire::error::Code::QuorumUnavailable`] if too few custodians can count now. Approvers see that the
    /// machine still waits.
    pub(crate) async fn count_opening(
        self: &Arc<Self>,
        view: &View,
        request: &mut ReleaseRequest,
        source: Source,
    ) -> Result<(), WireError> {
        loop {
            let approvals = approvals_to_count(view, request, source, clock::wall());
            if approvals.is_empty() {
                return Ok(());
            }
            match self.collect_numbers(view, request, &approvals).await {
                Ok(counted) => request.remembered.add(counted),
                Err(error) => {
                    let now = clock::now();
                    // No decision follows, but the request still shows which version the machine needs.
                    self.observe_use(&access_status(view, request, now).1).await;
                    if let Some(needed) = approvals_needed(view, request, now.wall) {
                        self.waiting.note(request, needed, now);
                    }
                    return Err(error);
                }
            }
        }
    }

    async fn collect_numbers(
        self: &Arc<Self>,
        view: &View,
        request: &ReleaseRequest,
        approvals: &[StatementId],
    ) -> Result<CountedApprovals, WireError> {
        let id = RequestId::from_bytes(random_bytes());
        let can_count = |custodian: &NodeId| *custodian == self.me || self.peers.is_up(custodian);
        let mut collector = OpeningCollector::start(view, request, approvals, id, can_count)?;
        let (started, mut responses) = (Instant::now(), ResponseCollector::start(self, id));
        loop {
            match collector.next(started.elapsed()) {
                Next::Query(mut custodians) => {
                    let message = collector.message();
                    if custodians.remove(&self.me) {
                        custodian::serve(self, self.me, message.clone());
                    }
                    collector.unreachable(&responses.ask(&custodians, &message));
                }
                Next::Wait(until) => tokio::select! {
                    (from, verdict) = responses.next() => collector.receive(from, verdict),
                    () = tokio::time::sleep_until(started + until) => {}
                },
                Next::Done(counted) => return counted,
            }
        }
    }
}

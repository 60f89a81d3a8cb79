//! Requests that only approvals for a number of openings permit: custodians count them first.
//!
//! A node continues with a request once enough custodians have counted it, as a real one does.

use std::collections::BTreeSet;
use std::sync::Arc;

use keymesh_mesh::custody::collect::OpeningCollector;
use keymesh_mesh::custody::request::CustodyRequest;
use keymesh_mesh::release::{CountedApprovals, ReleaseRequest, Source, approvals_to_count};
use keymesh_mesh::view::View;
use keymesh_wire::error::WireError;
use keymesh_wire::ids::{NodeId, RequestId};

use crate::collect::Collector;
use crate::custodian::Asked;
use crate::world::{Denied, Handle, World};

/// What a node does with a request after the custodians have counted it.
#[derive(Debug)]
pub(crate) enum AfterCount {
    /// Decides about a release from a leased keyring. `is_new` is false if the request has waited for a lease.
    Release { handle: Handle, is_new: bool },
    /// Answers as a custodian.
    Serve(Asked),
    /// Forwards the request to the custodians, except to those in `without`.
    Forward { handle: Handle, request: CustodyRequest, without: Vec<NodeId> },
}

/// A request that custodians are counting.
#[derive(Debug)]
pub(crate) struct Counting {
    asked: ReleaseRequest,
    after: AfterCount,
}

impl World {
    /// Lets the custodians count a request if it needs that, and continues with it afterwards.
    pub(crate) fn count_first(&mut self, node: usize, mut asked: ReleaseRequest, after: AfterCount) {
        let now = self.nodes[node].now(self.at());
        let view = self.nodes[node].view().cloned();
        let source = match after {
            AfterCount::Release { .. } => Source::Lessee,
            AfterCount::Serve(_) | AfterCount::Forward { .. } => Source::Custodians,
        };
        let to_count = |view: &Arc<View>| approvals_to_count(view, &mut asked, source, now.wall);
        let approvals = view.as_ref().map(to_count).unwrap_or_default();
        let Some(view) = view.filter(|_| !approvals.is_empty()) else { return self.after_count(node, asked, after) };
        let mut id = [0; 16];
        rand_core::Rng::fill_bytes(&mut self.nodes[node].rng, &mut id);
        let id = RequestId::from_bytes(id);
        let linked: BTreeSet<NodeId> = self.nodes[node].running.iter().flat_map(|it| &it.linked).copied().collect();
        let can_count = |custodian: &NodeId| *custodian == view.me || linked.contains(custodian);
        match OpeningCollector::start(&view, &asked, &approvals, id, can_count) {
            Ok(collector) => {
                let (handle, message) = (self.handle(), collector.message());
                let counting = Box::new(Counting { asked, after });
                self.start_collection(node, handle, id, &message, Collector::Openings(Box::new(collector), counting));
            }
            Err(error) => self.uncounted(node, after, error),
        }
    }

    /// Continues after the custodians have counted a request, or could not.
    pub(crate) fn counted(&mut self, node: usize, counting: Counting, result: Result<CountedApprovals, WireError>) {
        let Counting { mut asked, after } = counting;
        match result {
            Ok(counted) => {
                self.monitor.coverage.count("openings counted");
                asked.remembered.add(counted);
                self.count_first(node, asked, after);
            }
            Err(error) => self.uncounted(node, after, error),
        }
    }

    fn after_count(&mut self, node: usize, asked: ReleaseRequest, after: AfterCount) {
        match after {
            AfterCount::Release { handle, is_new } => self.decide_release(node, handle, asked, is_new),
            AfterCount::Serve(request) => {
                if let Some(decided) = self.decide(node, &request.request, asked.remembered) {
                    self.contribute(node, request, decided);
                }
            }
            AfterCount::Forward { handle, request, without } => {
                self.start_partials(node, handle, request, asked.remembered, &without);
            }
        }
    }

    fn uncounted(&mut self, node: usize, after: AfterCount, error: WireError) {
        self.monitor.coverage.count("openings that too few custodians could count");
        match after {
            AfterCount::Release { handle, .. } => self.released(node, handle, Err(Denied::NotCounted)),
            AfterCount::Serve(request) => self.refuse_uncounted(node, &request),
            AfterCount::Forward { handle, .. } => self.collected(node, handle, Err(error)),
        }
    }
}

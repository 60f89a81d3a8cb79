//! Queries custodians and collects their responses.
//!
//! [`keymesh_mesh::custody::collect`] decides whom to query and when a collection is complete.

use std::collections::BTreeSet;

use keymesh_mesh::custody::message::{CustodyMessage, Verdict};
use keymesh_mesh::replica::Channel;
use keymesh_wire::ids::{NodeId, RequestId};
use tokio::sync::mpsc;

use crate::node::Node;

/// Collects the responses to one request until dropped.
#[derive(Debug)]
pub(crate) struct ResponseCollector<'n> {
    node: &'n Node,
    request: RequestId,
    id: u64,
    receiver: mpsc::Receiver<(NodeId, Verdict)>,
}

impl<'n> ResponseCollector<'n> {
    /// Starts collecting responses to `request`.
    pub(crate) fn start(node: &'n Node, request: RequestId) -> Self {
        let (id, receiver) = node.responses.expect(request);
        Self { node, request, id, receiver }
    }

    /// Queries custodians. Returns those that cannot be reached.
    pub(crate) fn ask(&self, custodians: &BTreeSet<NodeId>, message: &CustodyMessage) -> BTreeSet<NodeId> {
        let frame = message.to_frame();
        let is_sent = |custodian: &&NodeId| self.node.send(**custodian, Channel::Custody, frame.clone());
        custodians.iter().filter(|custodian| !is_sent(custodian)).copied().collect()
    }

    /// Returns the next response.
    pub(crate) async fn next(&mut self) -> (NodeId, Verdict) {
        match self.receiver.recv().await {
            Some(response) => response,
            None => std::future::pending().await,
        }
    }
}

impl Drop for ResponseCollector<'_> {
    fn drop(&mut self) {
        self.node.responses.forget(self.request, self.id);
    }
}

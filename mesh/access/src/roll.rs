//! The nodes that one request has reached or heard of.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use keymesh_client::client::Client;
use keymesh_client::error::ClientError;
use keymesh_wire::body::NodeCard;
use keymesh_wire::error::Code;
use keymesh_wire::ids::NodeId;

use crate::node_pool::NodePool;

/// The nodes of one request. It shows whether any others could have answered.
pub(crate) struct Roll {
    configured: Vec<SocketAddr>,
    /// The nodes that were reached.
    pub met: BTreeMap<SocketAddr, NodeId>,
    /// The members according to any node, because a dishonest one can leave some out.
    pub members: BTreeMap<NodeId, NodeCard>,
    /// The nodes that say that they serve this request for no one.
    not_serving: BTreeSet<NodeId>,
}

impl Roll {
    pub fn new(pool: &NodePool) -> Self {
        let configured = pool.candidates.iter().map(|candidate| candidate.address).collect();
        Self { configured, met: BTreeMap::new(), members: BTreeMap::new(), not_serving: BTreeSet::new() }
    }

    /// Notes a node that was reached.
    pub(crate) fn meet(&mut self, client: &Client) {
        self.met.insert(client.address(), client.node());
        for card in client.members().into_iter().flat_map(|members| members.nodes()) {
            self.members.entry(card.node).or_insert_with(|| card.clone());
        }
    }

    /// Notes a node's failure to answer.
    pub fn fail(&mut self, failure: &ClientError) {
        if failure.code() == Some(Code::NotServedHere) {
            self.not_serving.extend(self.met.get(&failure.address()));
        }
    }

    /// Returns true if each configured address belongs to one of `nodes`, or to a node that does not serve the request.
    pub(crate) fn no_other_is_configured(&self, nodes: &BTreeSet<NodeId>) -> bool {
        // Operators signed these addresses, unlike those that a node announces.
        let doors = nodes.iter().filter_map(|node| self.members.get(node)).flat_map(|card| &card.door);
        self.configured.iter().all(|address| match self.met.get(address) {
            Some(other) => nodes.contains(other) || self.not_serving.contains(other),
            None => doors.clone().any(|door| *door == address.to_string()),
        })
    }

    /// Returns true if only `nodes` can serve the request, according to the configuration and to all other nodes.
    pub(crate) fn no_other_serves(&self, nodes: &BTreeSet<NodeId>) -> bool {
        self.no_other_is_configured(nodes)
            && self.members.keys().all(|node| nodes.contains(node) || !self.may_serve(node))
    }

    /// Returns true for a member that accepts connections, and has not said that it does not serve the request.
    pub(crate) fn may_serve(&self, node: &NodeId) -> bool {
        !self.not_serving.contains(node) && self.members.get(node).is_some_and(NodeCard::is_reachable)
    }
}

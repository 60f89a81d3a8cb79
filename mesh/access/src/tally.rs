//! Lets the caller of a [`crate::node_pool::NodePool`] decide which answers are enough.

use std::net::SocketAddr;

use keymesh_client::client::Client;
use keymesh_client::error::ClientError;

/// Decides which answers to a request are enough. A result comes with the address of its node.
pub(crate) trait Tally<T> {
    /// Counts an answer. Returns the result if the answers are enough now.
    fn add(&mut self, value: T, address: SocketAddr) -> Option<(T, SocketAddr)>;

    /// Notes a node that was reached.
    fn meet(&mut self, _: &Client) {}

    /// Notes a node's failure to answer.
    fn fail(&mut self, _: &ClientError) {}

    /// Returns how useful an answer of this node would be.
    fn interest(&self, _: &Client) -> Interest {
        Interest::High
    }

    /// Returns the result if the answers are enough after all nodes were tried.
    fn settle(&mut self) -> Option<(T, SocketAddr)> {
        None
    }

    /// Returns true if there are answers, but not enough.
    fn needs_confirmation(&self) -> bool {
        false
    }
}

/// The usefulness of a node's answer, from most to least.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Interest {
    High,
    /// The node is asked only if no better one is about to be ready.
    Low,
    None,
}

/// Accepts the first answer.
pub(crate) struct First;

impl<T> Tally<T> for First {
    fn add(&mut self, value: T, address: SocketAddr) -> Option<(T, SocketAddr)> {
        Some((value, address))
    }
}

//! The door for the web consoles of other nodes, whose frames arrive over the transport.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use keymesh_wire::ids::NodeId;

use crate::node::Node;

/// Handles a frame on the console's channel, without waiting.
pub(crate) fn receive(node: &Arc<Node>, from: NodeId, frame: &[u8]) {
    match serde_json::from_slice(frame) {
        Ok(message) => node.on_console_message(from, message),
        // Later versions may have other questions.
        Err(error) => {
            node.metrics.peer_dropped.fetch_add(1, Ordering::Relaxed);
            tracing::debug!(%from, %error, "dropped a message of a console");
        }
    }
}

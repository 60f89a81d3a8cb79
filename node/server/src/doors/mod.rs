//! Doors: the protocols that clients use to talk to a node. Each has one directory here, and one line in
//! [`Running::start`](crate::runtime::Running::start).
//!
//! A door only translates requests. [`crate::ops`] decides about them, and [`keymesh_listener`] accepts the
//! connections.
//!
//! A new door implements [`keymesh_listener::Protocol`]. Protocols of other products belong in the gateway instead.

pub mod console;
pub mod native;
pub mod peers;

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

pub use keymesh_listener::BindError;
use keymesh_listener::{Clients, Listener, OpenListener, Protocol};

use crate::critical_tasks::CriticalTask;
use crate::node::Node;

/// A door that has bound its port but accepts no connections yet.
pub struct Door {
    address: SocketAddr,
    open: Box<dyn FnOnce(Arc<Node>, Clients, CriticalTask) -> OpenListener + Send>,
}

impl Door {
    /// Creates a door that serves the clients of `listener` with a protocol for the running node.
    pub fn new<P: Protocol>(listener: Listener, protocol: impl FnOnce(Arc<Node>) -> P + Send + 'static) -> Self {
        let address = listener.address();
        Self { address, open: Box::new(move |node, clients, task| listener.serve(protocol(node), clients, task)) }
    }

    /// Returns the address on which the door listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Accepts connections on the current runtime. `task` reports when that stops.
    pub fn open(self, node: Arc<Node>, clients: Clients, task: CriticalTask) -> OpenListener {
        (self.open)(node, clients, task)
    }
}

impl fmt::Debug for Door {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Door").field("address", &self.address).finish_non_exhaustive()
    }
}

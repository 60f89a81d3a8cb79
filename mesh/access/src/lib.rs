//! Gets keys from a keymesh and verifies them, so that no single node has to be trusted. The agent and the gateway use this
//! crate, and so can a service.
//!
//! ```no_run
#![doc = include_str!("../examples/service_key.rs")]
//! ```
//!
//! An [`Agent`] is one process of an enrolled machine. It queries the nearest nodes of its [`NodePool`], and compares their
//! answers with each other and with what is [`Known`]. Only this verification builds a [`CheckedKey`].
//!
//! All calls block. Connections, time, randomness and threads come from a [`keymesh_client::platform::Platform`], so the
//! simulator runs the same code as a machine. Only the optional files and host names of an [`AddressCache`], and the file
//! of [`Known::read`], come from the operating system.
//!
//! The items on this page are the interface. The modules are public only for the programs of keymesh.

#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "tests use real sockets"))]

#[doc(hidden)]
pub mod address_cache;
mod agent;
mod agreement;
mod attempts;
mod backoff;
mod contacts;
mod disks;
#[doc(hidden)]
pub mod enrol;
mod evidence;
#[cfg(test)]
#[path = "../../client/src/fake.rs"]
mod fake;
mod fleet;
#[doc(hidden)]
pub mod keys;
#[doc(hidden)]
pub mod node_pool;
mod own_keys;
mod pass;
#[doc(hidden)]
pub mod process_key;
#[doc(hidden)]
pub mod quorum;
mod roll;
mod stored;
mod tally;

// `fake` belongs to `keymesh-client`, and finds this there as `crate::system`.
#[cfg(test)]
use keymesh_client::system;

pub use self::address_cache::AddressCache;
pub use self::agent::Agent;
pub use self::enrol::EvidenceCheck;
pub use self::evidence::Evidence;
pub use self::fleet::Member;
pub use self::keys::{Basis, CheckedKey, Class, Known, NewSlot, Opening, Purpose, Reading};
pub use self::node_pool::{Answered, NodePool, NodePoolError, Times};
pub use self::own_keys::{NewVersion, OwnVersion, OwnedKey};
pub use self::quorum::{KeyRequest, RootPin};
pub use self::stored::Stored;

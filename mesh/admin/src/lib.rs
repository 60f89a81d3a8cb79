//! Manages tenants and meshes. The command line `keymesh` is a thin layer over this library.
//!
//! ```no_run
#![doc = include_str!("../examples/add_and_revoke.rs")]
//! ```
//!
//! An [`Env`] selects the mesh, the tenant and the key that signs. An operation reads, checks and signs, and returns a [`Plan`]
//! with its [`Consequences`]. Only [`Plan::apply`] sends it. All calls block, and none touches the terminal.
//!
//! The items on this page are the interface. The modules have the other operations, and are public only for the programs of
//! keymesh.

#[doc(hidden)]
pub mod admins;
#[doc(hidden)]
pub mod agent;
#[doc(hidden)]
pub mod approval;
#[doc(hidden)]
pub mod audit;
#[doc(hidden)]
pub mod backup;
mod change;
#[doc(hidden)]
pub mod client;
#[doc(hidden)]
pub mod disk;
#[doc(hidden)]
pub mod error;
#[doc(hidden)]
pub mod evidence;
#[doc(hidden)]
pub mod fleet;
#[doc(hidden)]
pub mod generated;
#[doc(hidden)]
pub mod halt;
#[doc(hidden)]
pub mod holder;
#[doc(hidden)]
pub mod impact;
#[doc(hidden)]
pub mod inbox;
#[doc(hidden)]
pub mod issuer;
#[doc(hidden)]
pub mod key;
#[doc(hidden)]
pub mod keyring;
#[doc(hidden)]
pub mod lift;
#[doc(hidden)]
pub mod lift_by_name;
#[doc(hidden)]
pub mod machine;
#[doc(hidden)]
pub mod mesh;
#[doc(hidden)]
pub mod namespace;
#[doc(hidden)]
pub mod node;
#[doc(hidden)]
pub mod person;
#[doc(hidden)]
pub mod plan;
#[doc(hidden)]
pub mod policy;
#[doc(hidden)]
pub mod proposal;
#[doc(hidden)]
pub mod report;
#[doc(hidden)]
pub mod role;
#[doc(hidden)]
pub mod root;
#[doc(hidden)]
pub mod rules;
#[doc(hidden)]
pub mod session;
#[doc(hidden)]
pub mod setup;
#[doc(hidden)]
pub mod status;
#[doc(hidden)]
pub mod stolen_node;
#[doc(hidden)]
pub mod tenant;
#[doc(hidden)]
pub mod tenant_file;
#[cfg(test)]
mod testing;
#[doc(hidden)]
pub mod text;
#[doc(hidden)]
pub mod ticket;
#[doc(hidden)]
pub mod upgrade;
mod volumes;
pub mod warning;
#[doc(hidden)]
pub mod watch;

// For files that other crates share.
#[cfg(test)]
extern crate self as keymesh_admin;
#[cfg(test)]
use keymesh_client::system;

pub use change::{Change, Operation};
pub use error::{AdminError, ErrorKind};
pub use machine::add::{AddedMachine, Addition, JoinFile, KeyChoice, NewMachine, OldAgent, add as add_machine};
pub use machine::revoke::{Revoked, instance as revoke_machine};
#[doc(hidden)]
pub use plan::Procedure;
pub use plan::{Consequences, Plan, PlannedChange};
pub use report::outcome::ChangeOutcome;
pub use report::tolerance_change::ToleranceChange;
pub use session::context::{Context, ContextNode};
pub use session::env::{Env, Options, Unattended, User};

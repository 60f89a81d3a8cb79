//! A keymesh node: disk, transport, and the protocols that its clients use.
//!
//! | question | module |
//! |---|---|
//! | Which protocols do clients speak, and where is the web console? | [`doors`] |
//! | Where are their requests served, whatever the protocol? | [`ops`]; parts of large tenants in [`keymesh_entries`] |
//! | Where does the node answer as a custodian? | [`custodian`]; with a key in an HSM, [`hardware`] |
//! | What does a running node remember? | [`node`] |
//! | What does it do without a request? | [`runtime`] |
//! | How does it reach other nodes? | [`transport`]; replacing it changes nothing in the core |
//! | What is on disk, and how is the node's key encrypted? | [`disk`], [`node_key`] |
//! | How do audit records reach collectors? | [`forward`] |
//! | How does everything reach a bucket? | [`backup`] |

pub mod backup;
pub mod clock;
pub mod config;
mod critical_tasks;
pub mod custodian;
pub mod disk;
pub mod doors;
pub mod forward;
mod gather;
pub mod hardening;
pub mod hardware;
pub mod keyfile;
pub mod logging;
pub mod node;
pub mod node_key;
pub mod ocsf;
pub mod ops;
pub mod rate;
pub mod runtime;
pub mod transport;

pub use keymesh_advisor::expiry;
pub use keymesh_listener::sockets;

// A node must not contain the code that makes it misbehave on purpose.
const _: () = assert!(!keymesh_mesh::mutant::COMPILED_IN, "a node must not be compiled with the feature `mutants`");
const _: () = assert!(!keymesh_client::mutant::COMPILED_IN, "a node must not be compiled with the feature `mutants`");

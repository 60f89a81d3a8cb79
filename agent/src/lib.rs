//! The keymesh agent: gets an instance's volume keys from the nearest node.
//!
//! The agent is small and blocking and has no async runtime (`docs/architecture.md`). The client of one node is in
//! [`keymesh_client`], because the `keymesh` command line uses it, too. [`node_pool`] finds the nearest node that
//! responds. [`keys`] gets a key: for leased keyrings from a lessee, for quorum keyrings from the custodians' partials
//! ([`quorum`]). [`enrol`] binds the instance to its agent's key with evidence from [`metadata`]. [`volume`] passes
//! keys to `cryptsetup`, and [`prompts`] answers passphrase prompts at boot.
//!
//! [`access`] acts on open volumes when their access ends, and [`keyring`] gives keys to services. [`device`] and
//! [`space`] check a disk before it is formatted, and [`machine_key`] whether this machine may use the agent's key.
//! [`confidential`] gets the quotes that the processor of a confidential machine adds to each request.
//! Each command is a file in `agent/src/commands/`, and `agent/boot/` has the files for the initramfs.

pub mod access;
pub mod address_cache;
mod attempts;
mod backoff;
pub mod confidential;
pub mod config;
pub mod device;
pub mod enrol;
pub mod evidence;
#[cfg(test)]
#[path = "../../mesh/client/src/fake.rs"]
mod fake;
pub mod handover;
pub mod image;
pub mod keyring;
pub mod keys;
pub mod luks;
pub mod machine_key;
pub mod metadata;
pub mod network;
pub mod node_pool;
#[cfg(test)]
mod packages;
pub mod passphrase;
mod process_key;
pub mod prompts;
pub mod quorum;
pub mod shell;
pub mod space;
mod tally;
pub mod volume;

#[doc(hidden)]
pub use access as right;
#[doc(hidden)]
pub use address_cache as memory;
#[doc(hidden)]
pub use keymesh_client::{
    atomic_file, atomic_file as draft, client, data_key, error, http, keyfile, passphrase_input,
    passphrase_input as typed, system,
};
#[doc(hidden)]
pub use node_pool as fleet;

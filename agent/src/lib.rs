//! The keymesh agent: gets an instance's volume keys from the nearest node.
//!
//! The agent is small and blocking and has no async runtime (`docs/internals/architecture.md`). [`keymesh_access`]
//! chooses nodes, gets keys and verifies them, and enrols the instance with evidence from [`metadata`]. [`key_use`]
//! lets only verified keys protect volumes or reach services. [`volume`] passes keys to `cryptsetup`, and [`prompts`]
//! answers passphrase prompts at boot.
//!
//! [`access`] acts on open volumes when their access ends, and [`keyring`] gives keys to services. [`device`] and
//! [`space`] check a disk before it is formatted, and [`machine_key`] whether this machine may use the agent's key.
//! [`systemd`] controls the units that open and mount volumes.
//! [`confidential`] gets the quotes that the processor of a confidential machine adds to each request, and [`proof`]
//! the evidence that a fleet's member adds.
//! Each command is a file in `agent/src/commands/`, and `agent/boot/` has the files for the initramfs.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests of volumes make up their keys"))]

pub mod access;
pub mod confidential;
pub mod config;
pub mod device;
pub mod evidence;
#[cfg(test)]
#[allow(dead_code, reason = "several crates share this file")]
#[path = "../../mesh/client/src/fake.rs"]
mod fake;
pub mod handover;
pub mod image;
pub mod key_use;
pub mod keyring;
pub mod luks;
pub mod machine_key;
pub mod metadata;
pub mod network;
#[cfg(test)]
mod packages;
pub mod passphrase;
pub mod prompts;
pub mod proof;
pub mod shell;
pub mod space;
pub mod systemd;
pub mod volume;

// `fake` belongs to `keymesh-client`, and finds this there as `crate::system`.
#[cfg(test)]
use keymesh_client::system;

// Agents and gateways must not contain the code that leaves out checks on purpose.
const _: () = assert!(!keymesh_client::mutant::COMPILED_IN, "an agent must not be compiled with the feature `mutants`");

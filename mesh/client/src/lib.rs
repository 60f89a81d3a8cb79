//! The blocking client of keymesh nodes. Agents, nodes and the command line share it.
//!
//! [`client`] connects to one node, whose address is in [`names`], and opens a session with an identity from
//! [`keyfile`]. The other modules are what this needs, and what agent and command line must do in the same way:
//! [`passphrase_input`] reads passphrases, and [`tpm`] seals a launch ticket to a machine and opens it there.
//!
//! [`platform`] is the seam to the operating system, which the simulator replaces. [`asking`] decides which node to ask next.
//!
//! [`committee_proof`] determines who the custodians are, and [`custodian_answers`] whether enough of them agree.
//! [`pins`] is the file in which an admin names the roots and lessees for agents, and [`admins_file`] the one in which other
//! clients remember admins and roots.
//! [`holder`] has the keys of recovery holders, and [`recovery`] the passphrases that open volumes without the mesh.
//! [`disks`] has the names with which machines declare their disks.
//! [`web_tls`] and [`sigv4`] are for requests to a cloud's own services.
//!
//! This crate has no async runtime and depends only on `keymesh-wire`, so that the agent stays small.

pub mod admins_file;
pub mod asking;
pub mod atomic_file;
mod certificate;
pub mod client;
pub mod committee_proof;
pub mod custodian_answers;
pub mod data_key;
pub mod deadline_stream;
pub mod disks;
pub mod error;
#[cfg(test)]
mod fake;
pub mod holder;
pub mod http;
pub mod https_url;
pub mod keyfile;
pub mod known_history;
pub mod mutant;
pub mod names;
pub mod passphrase_input;
pub mod pins;
pub mod platform;
pub mod programs;
pub mod query;
pub mod recovery;
pub mod roster_file;
pub mod sigv4;
pub mod system;
mod tls;
pub mod tpm;
pub mod web_tls;

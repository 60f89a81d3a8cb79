//! KMIP 1.0 to 1.4, for storage systems, hypervisors and databases.
//!
//! [`server`] reads messages from a connection, [`authenticate`] finds the registered client, `batch.rs` performs the
//! operations of a message in order, and each of them is a file in `operations/`. What clients store is described in
//! [`objects`].

pub mod attributes;
pub(crate) mod authenticate;
mod batch;
pub mod enums;
pub mod failure;
pub mod message;
pub mod objects;
mod operations;
pub(crate) mod rsa;
pub mod server;
mod store;
pub mod tags;
pub mod ttlv;

#[cfg(test)]
mod tests;

pub use server::Server;

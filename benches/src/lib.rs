//! Measures keymesh end to end and in parts.
//!
//! The end-to-end figures come from real node processes on this machine, which are reached over TLS like by an agent.
//! The parts ([`fixture`], `benches/parts.rs`) are the operations behind these figures. Nothing here asserts a
//! duration, because machines differ, and a figure that waits for the device is only meaningful next to that of the
//! device itself ([`disk`]). What is asserted is that nothing was lost: a release without its audit record ends the
//! measurement with an error (I7).
//!
//! [`keymesh_testnet`] starts and stops the processes, and [`keymesh_agent`] provides the agent's part.

pub mod backups;
pub mod buckets;
mod bulk;
pub mod commands;
mod disk;
pub mod dkg;
pub mod draft;
pub mod enrol;
pub mod epochs;
pub mod error;
pub mod figures;
pub mod fixture;
pub mod fleet;
pub mod gateways;
pub mod grow;
pub mod history;
pub mod join;
pub mod live;
pub mod many;
pub mod peers;
pub mod people;
pub mod plot;
pub mod quorum;
pub mod refresh;
pub mod release;
pub mod spread;
pub mod start;
pub mod storm;
mod switch;
pub mod tenants;
pub mod volumes;
pub mod wan;

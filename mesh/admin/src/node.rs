//! Admits, removes and replaces nodes.

pub mod admit;
pub mod endorse;
mod first_block;
pub mod invite;
pub mod place;
pub mod reconnect;
pub mod remove;
pub mod replace;

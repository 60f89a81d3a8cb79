//! Admits, removes and replaces nodes.

pub mod admit;
#[doc(hidden)]
pub mod backups;
mod first_block;
pub mod invite;
pub mod place;
pub mod reconnect;
pub mod remove;
pub mod replace;

//! Admits, removes and replaces nodes.

pub mod invite;

//! Shows what a person may do and did, and ends it. A person is a key, to which each document gives a name.

pub mod history;
mod known_keys;
pub mod revoke;
pub mod rights;
mod subject;

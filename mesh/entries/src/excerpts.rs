//! Excerpts: what the everyday commands need of a tenant in addition to its overview. Their size does not depend on the
//! length of its history.
//!
//! Nodes return them only to those who may read the whole document. Nodes with the same statements return equal ones, so
//! that clients can compare them. A client that has the document computes them with the same functions.

pub mod inbox;
pub mod machines;
pub mod policies;
pub mod summary;

use keymesh_wire::error::{Code, WireError};

/// Returns the error for a state that an excerpt cannot describe.
fn needs_document(why: &str) -> WireError {
    WireError::new(Code::TooLarge, format!("{why}; read the whole document"))
}

//! Rules about a mesh that operations check and reports describe, and that only the command line needs.

pub mod generations;
pub mod layout;
pub mod lockout;
pub(crate) mod minimal_quorums;

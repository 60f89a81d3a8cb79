//! Manages tenants.

pub mod placement;

//! Reads the audit logs of all nodes about a tenant, and combines them with its statements into reports.

pub mod filter;
pub mod history;
pub mod reports;
pub mod save;

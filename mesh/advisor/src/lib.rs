//! Advice for admins and operators: the conditions that need attention, plans for new meshes, previews and
//! explanations of decisions, descriptions of proposals, and the texts that admins edit together. Like the core, it
//! reads neither a clock nor a socket.
//!
//! No decision of a node depends on this crate. Its answers about releases come from the functions with which nodes
//! decide, so that they cannot contradict them.

pub mod conditions;
pub mod expiry;
pub mod history;
pub mod materialise;
pub mod names;
pub mod natural_order;
pub mod outlook;
pub mod paths;
pub mod planner;
pub mod policy;
pub mod proposal;
pub mod trust_basis;
pub mod words;

#[cfg(test)]
mod test_tenant;

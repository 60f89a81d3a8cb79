//! Advice for admins and operators: the conditions that need attention, plans for new meshes, previews and
//! explanations of decisions, descriptions of proposals, and the texts that admins edit together. Like the core, it
//! reads neither a clock nor a socket.
//!
//! No decision of a node depends on this crate. Its answers about releases come from the functions with which nodes
//! decide, so that they cannot contradict them.
//!
//! | question | module |
//! |---|---|
//! | What do `keymesh status`, `/healthz`, metrics, alerts and the console report? | [`conditions`] |
//! | Which nodes does a new mesh need, and which failures does it survive? | [`planner`] |
//! | What works now, after a decision or after a loss, and who could open a root? | [`situation`] |
//! | What would a policy change, and why is a request refused? | [`policy`], [`outlook`] |
//! | Who can get a key? | [`access`] |
//! | Who would have got a key in the past? | [`history`] |
//! | Did a recorded request end with a key? | [`requests`] |
//! | What is left to do after a person or node was removed? | [`open_work`] |
//! | Whose audit logs are missing? | [`former_nodes`] |
//! | Which machines wait for a decision about a disk? | [`disk_requests`] |
//! | Who can enrol in a fleet, and what prevents that? | [`fleets`] |
//! | Which proposals wait, what do they contain, and can they still act? | [`proposal`] |
//! | Which proposals and decisions has a reader not been told yet? | [`news`] |
//! | What does a decision do, and what should its author and approvers know? | [`assessment`] |
//! | Who gains or loses keys by a change, and what stops working? | [`effects`] |
//! | What depends on too few admins? | [`trust_basis`] |
//! | How are concurrent edits of texts merged? | [`materialise`] |

pub mod access;
mod access_changes;
pub mod assessment;
pub mod conditions;
mod decisions;
pub mod disk_requests;
pub mod effects;
pub mod expiry;
pub mod fleets;
pub mod former_nodes;
pub mod history;
pub mod materialise;
pub mod names;
pub mod natural_order;
pub mod news;
pub mod open_work;
pub mod outlook;
pub mod partial_state;
pub mod paths;
pub mod planner;
pub mod policy;
pub mod proposal;
pub mod published_roots;
pub mod requests;
pub mod root_options;
pub mod situation;
pub mod token_rules;
pub mod trust_basis;
pub mod views;
pub mod words;

#[cfg(test)]
mod test_tenant;

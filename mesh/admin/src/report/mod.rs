//! What commands report. Each subject has one file with its data, how it follows from the folded state, and its text.
//!
//! A command returns a struct that implements [`crate::text::Render`]. A small command keeps it in its own file.

pub mod accused;
pub mod approvals;
pub mod audit;
pub mod backup;
pub mod clients;
pub(crate) mod epoch_progress;
pub mod fault_tolerance;
pub(crate) mod final_rights;
pub mod fleets;
pub mod halts;
pub(crate) mod handover;
pub(crate) mod hardware_terms;
pub mod instances;
pub mod keyrings;
pub mod keys;
pub mod lifetimes;
pub mod merged;
pub mod new_node;
pub(crate) mod old_versions;
pub mod outcome;
pub mod pending;
pub mod plan;
pub mod post_quantum;
pub mod proposal;
pub mod recovery_sets;
pub(crate) mod remembered_admins;
pub mod removed_nodes;
pub mod replaced_roots;
pub(crate) mod restore_test;
pub mod restored;
pub mod resubmitted;
pub mod revocations;
pub mod roots;
pub mod status;
pub mod tenant;
pub mod tenants;
pub(crate) mod tolerance_change;
pub mod trust_report;
pub(crate) mod waiting_for;

//! Everything between an operation and the nodes: options and context, connections, fetched documents, and change sets
//! that are signed here.
//!
//! [`signer`] loads the user's key, and [`spread`] waits until the nodes have a change. [`custodian_quorum`] reads parts of
//! large tenants. [`holder_exchange`] and [`denial_journal`] handle the files for recovery holders and restores.

pub(crate) mod abandoned_restores;
pub(crate) mod address_cache;
pub mod audit_log;
pub mod author;
mod batches;
pub mod change_set;
pub mod clock;
pub mod committee;
pub mod confirmation;
pub mod connect;
pub mod context;
pub mod context_copy;
pub(crate) mod crossed_proposals;
pub(crate) mod custodian_quorum;
pub mod denial_journal;
pub(crate) mod door_flag;
pub mod env;
pub(crate) mod equal_proposal;
pub(crate) mod final_rights;
pub(crate) mod fleets;
pub(crate) mod folding;
pub(crate) mod forgotten_denials;
pub(crate) mod freshness;
pub mod generation;
pub mod hardware_key;
pub mod holder_exchange;
pub(crate) mod holder_set_lookup;
pub(crate) mod key_lengths;
pub(crate) mod known_admins;
pub(crate) mod level_gate;
pub mod lookup;
pub(crate) mod lost_redundancy;
pub(crate) mod merged_page;
pub mod names;
pub(crate) mod node_levels;
pub(crate) mod node_reports;
pub(crate) mod old_names;
pub(crate) mod outdated_proposal;
pub(crate) mod partial_change_set;
pub mod partial_tenant;
mod partition;
mod passes;
pub mod places;
pub mod presence;
pub(crate) mod refusals;
pub(crate) mod retired_tenants;
pub(crate) mod revoked_rights;
pub mod right;
pub(crate) mod root_lookup;
pub mod saved;
pub mod sealing;
pub mod signer;
pub mod snapshot;
pub mod spread;
pub mod subject;
pub mod tenant_lookup;
pub(crate) mod vouching;

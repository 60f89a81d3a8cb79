//! Everything between an operation and the nodes: options and context, connections, fetched documents, and change sets
//! that are signed here.
//!
//! [`signer`] loads the user's key, and [`spread`] waits until the nodes have a change. [`custodian_quorum`] reads parts of
//! large tenants. [`holder_exchange`] and [`denial_journal`] handle the files for recovery holders and restores.

pub(crate) mod abandoned_restores;
pub mod address_cache;
pub mod audit_log;
pub mod author;
mod batches;
pub mod change_set;
pub mod clock;
pub mod committee;
pub mod confirmation;
pub mod connect;
pub mod context;
pub(crate) mod crossed_proposals;
pub mod custodian_quorum;
pub mod denial_journal;
pub mod door_flag;
pub mod env;
pub mod equal_proposal;
pub mod final_rights;
pub mod folding;
pub mod forgotten_denials;
pub mod generation;
pub mod hardware_key;
pub mod holder_exchange;
pub mod holder_set_lookup;
pub mod key_lengths;
pub mod known_admins;
pub(crate) mod level_gate;
pub(crate) mod lost_redundancy;
pub mod merged_page;
pub mod names;
pub mod node_levels;
pub mod node_reports;
pub mod partial_change_set;
pub mod partial_tenant;
mod partition;
pub mod places;
pub mod presence;
pub mod revoked_rights;
pub mod right;
pub mod root_lookup;
pub mod saved;
pub mod sealing;
pub mod signer;
pub mod spread;
pub mod subject;
pub mod tenant_lookup;
pub mod vouching;

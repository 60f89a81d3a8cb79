//! Everything between a command and the nodes: flags and context, connections, fetched documents, and change sets that
//! are signed here.
//!
//! [`signer`] loads the user's key, [`confirm`] asks before a change that is hard to undo, and [`spread`] waits until
//! the nodes have it. [`custodian_quorum`] reads parts of large tenants. [`key_material`], [`holder_exchange`] and
//! [`denial_journal`] handle the files for imports, recovery holders and restores.

pub mod address_cache;
pub mod audit_log;
pub mod author;
pub mod change_set;
pub mod clock;
pub mod committee;
pub mod confirm;
pub mod connect;
pub mod context;
pub mod custodian_quorum;
pub mod denial_journal;
pub mod door_flag;
pub mod env;
pub mod equal_proposal;
pub mod final_rights;
pub mod folding;
pub mod forgotten_denials;
pub mod generation;
pub mod grantee;
pub mod hardware_key;
pub mod holder;
pub mod holder_exchange;
pub mod holder_set_lookup;
pub mod key_lengths;
pub mod key_material;
pub mod layout_change;
pub mod merged_page;
pub mod names;
pub mod new_passphrase;
pub mod node_levels;
pub mod paging;
pub mod partial_change_set;
pub mod partial_tenant;
pub mod period;
pub mod places;
pub mod presence;
pub mod revoked_rights;
pub mod right;
pub mod root_lookup;
pub mod sealing;
pub mod signer;
pub mod spread;
pub mod subject;
pub mod tenant_lookup;

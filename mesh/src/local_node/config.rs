//! The configuration of a replica.

use std::sync::Arc;

use keymesh_wire::ids::MeshId;
use keymesh_wire::sign::Identity;
use keymesh_wire::time::Millis;
use serde::{Deserialize, Serialize};

/// The configuration of a replica.
#[derive(Debug, Clone)]
pub struct ReplicaConfig {
    pub identity: Arc<Identity>,
    pub mesh: MeshId,
    /// The maximum clock difference before requests are refused.
    pub clock_tolerance: Millis,
    /// The age of shares at which this node, as one of their custodians, requests new ones. None for never.
    pub refresh_after: Option<Millis>,
    pub rises: Rises,
    /// The maximum number of keys that a tenant may have here, whatever its own admins allow.
    pub tenant_keys: Option<u64>,
    pub tenant_creators: TenantCreators,
}

/// The condition under which a node votes for a document's first block, and for blocks that raise its level.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rises {
    /// Up to level 3 at once, and further when the admins have adopted a level.
    Alone,
    /// Only when the admins have adopted a level, so that stored documents stay unchanged until then.
    WhenAdopted,
    /// Never. Tests write documents without blocks in this way, as the first release stored them.
    Never,
}

/// The principals that may create tenants on a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TenantCreators {
    /// Every client that reaches the node.
    Anyone,
    /// The admins of the mesh.
    Operators,
}

//! The answer to `GET /v1/status`.

use keymesh_advisor::conditions::BackupProgress;
use keymesh_wire::api::Status;
use serde::{Deserialize, Serialize};

/// A node's status, with the fields that the released type cannot gain.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NodeStatus {
    #[serde(flatten)]
    pub status: Status,
    /// Its continuous backup at each destination.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub continuous_backups: Vec<BackupProgress>,
}

impl NodeStatus {
    pub fn new(status: Status, continuous_backups: Vec<BackupProgress>) -> Self {
        Self { status, continuous_backups }
    }
}

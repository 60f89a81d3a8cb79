//! The answers to `GET /v1/status` and `GET /v1/backup-settings`.

use keymesh_advisor::conditions::BackupProgress;
use keymesh_wire::api::Status;
use keymesh_wire::ids::TenantId;
use serde::{Deserialize, Serialize};

/// A node's status, with the facts about backups and ciphertexts that only admins' programs read.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct NodeStatus {
    #[serde(flatten)]
    pub status: Status,
    /// Its continuous backup at each destination.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub continuous_backups: Vec<BackupProgress>,
    /// The tenants whose keys need ciphertexts that it lacks now. Its conditions report only gaps that have lasted.
    #[serde(default)]
    pub missing_ciphertexts: Vec<TenantId>,
}

/// A node's section `[backup]`, which only operators may read. It names files, but has none of their contents.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct BackupSettings {
    pub destinations: Vec<String>,
    /// The names of the recipients' cards.
    pub to: Vec<String>,
}

impl BackupSettings {
    pub const PATH: &str = "/v1/backup-settings";
}

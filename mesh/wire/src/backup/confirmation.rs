//! A gateway's questions to a custodian about the backup that the tenant requires.
//!
//! A custodian that cannot confirm answers with [`Reason::AwaitsBackup`](crate::reason::Reason::AwaitsBackup), and says why.

use serde::{Deserialize, Serialize};

use crate::ids::{KeyId, KeyringId, VersionId};
use crate::time::WallTime;

pub const PATH: &str = "/v1/confirm-backup";

/// The fact that a custodian is asked to confirm.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "confirm", rename_all = "kebab-case")]
pub enum ConfirmBackup {
    /// Its backup works, and would take a new version in this keyring.
    Readiness { keyring: KeyringId },
    /// This version has once been in its backup.
    Version { key: KeyId, version: VersionId },
    /// Its backup has this version, and everything else that it has stored by now.
    Write { key: KeyId, version: VersionId },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupConfirmed {
    /// False if the tenant's keys wait for no backup.
    pub is_required: bool,
    /// The end of the waiver, if that is the only reason why they do not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waived_until: Option<WallTime>,
}

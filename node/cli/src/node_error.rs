//! Errors of a node's configuration, key, disk and runtime, as errors of a command.

use keymesh_admin::error::{AdminError, ErrorKind};
use keymesh_server::config::ConfigError;
use keymesh_server::disk::DiskError;
use keymesh_server::node_key::NodeKeyError;
use keymesh_server::runtime::RuntimeError;

/// Converts the error.
pub fn failed(error: impl NodeError) -> AdminError {
    error.into_error()
}

/// Returns an error on a system that lacks what protects a node's memory and disk.
pub(crate) fn ensure_linux() -> Result<(), AdminError> {
    if cfg!(target_os = "linux") {
        return Ok(());
    }
    Err(AdminError::usage("nodes run only on Linux").hint("run this command on the node's machine"))
}

/// An error whose text contains the advice already.
pub(crate) trait NodeError {
    fn into_error(self) -> AdminError;
}

impl NodeError for ConfigError {
    fn into_error(self) -> AdminError {
        AdminError::new(ErrorKind::Config, self)
    }
}

impl NodeError for DiskError {
    fn into_error(self) -> AdminError {
        AdminError::new(ErrorKind::Disk, self)
    }
}

impl NodeError for NodeKeyError {
    fn into_error(self) -> AdminError {
        let kind = match self {
            Self::File(error) => return error.into(),
            Self::NoSecretFile { .. } => ErrorKind::KeyFileAccess,
            _ if self.could_lock_token() => ErrorKind::KeyFilePin,
            _ => ErrorKind::KeyFile,
        };
        AdminError::new(kind, self)
    }
}

impl NodeError for RuntimeError {
    fn into_error(self) -> AdminError {
        let kind = match &self {
            Self::Core | Self::Threads(_) => ErrorKind::DaemonThreads,
            Self::Key(error) if error.could_lock_token() => ErrorKind::DaemonPin,
            _ => ErrorKind::Daemon,
        };
        AdminError::new(kind, self)
    }
}

//! Errors that stop a measurement.

use std::io;
use std::path::PathBuf;

use keymesh_access::quorum::QuorumError;
use keymesh_client::error::ClientError;
use keymesh_custody::{CapsuleError, DecodeError};
use keymesh_server::config::ConfigError;
use keymesh_server::disk::error::DiskError;
use keymesh_server::keyfile::KeyFileError;
use keymesh_testnet::error::TestnetError;
use keymesh_testnet::metadata::SignerError;
use keymesh_testnet::protocols::RequestError;
use keymesh_wire::membership::MembershipError;
use keymesh_wire::sealing::SealError;
use keymesh_wire::statement::StatementError;

/// An error that prevented a measurement.
#[derive(Debug, thiserror::Error)]
pub enum BenchError {
    /// An error of the test network.
    #[error(transparent)]
    Testnet(#[from] TestnetError),
    /// An error of a request to a node.
    #[error(transparent)]
    Client(Box<ClientError>),
    /// The custodians' response could not be opened.
    #[error(transparent)]
    Quorum(Box<QuorumError>),
    /// A statement of the benchmark is invalid.
    #[error("invalid statement in the benchmark: {0}")]
    Statement(#[from] StatementError),
    /// A node's membership is invalid.
    #[error(transparent)]
    Membership(#[from] MembershipError),
    /// A node's configuration file is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A node's key file cannot be used.
    #[error(transparent)]
    KeyFile(#[from] KeyFileError),
    /// A node's disk could not be read after the node had ended.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// A capsule could not be sealed.
    #[error(transparent)]
    Capsule(#[from] CapsuleError),
    /// A root's public half could not be decoded.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// A version could not be sealed.
    #[error(transparent)]
    Seal(#[from] SealError),
    /// Evidence could not be signed.
    #[error(transparent)]
    Signer(#[from] SignerError),
    /// A machine got no answer that it could use.
    #[error(transparent)]
    Nodes(#[from] keymesh_access::NodePoolError),
    /// A file could not be accessed.
    #[error("cannot {doing} {}: {source}", path.display())]
    Io { doing: &'static str, path: PathBuf, source: io::Error },
    /// A file contains no valid figures.
    #[error("{0}")]
    Form(String),
    /// Each agent needs a connection, but the system allows this program too few open files.
    #[error(
        "{agents} agents need {needed} open files, but this system allows {allowed}; use fewer agents, or raise the \
         limit with `ulimit -n`"
    )]
    OpenFiles {
        /// The requested number of agents.
        agents: usize,
        /// The number of files that they and everything else need.
        needed: usize,
        /// The number of files that are allowed.
        allowed: usize,
    },
    /// An expected event did not occur in time.
    #[error("{what} did not happen within {seconds} s")]
    Waited {
        /// The event.
        what: String,
        /// The timeout.
        seconds: u64,
    },
    /// The result of an earlier step is missing or unexpected.
    #[error("{0}")]
    Unexpected(&'static str),
    /// An assertion failed in a measuring thread, which has printed its message.
    #[error("a measuring thread panicked")]
    Thread,
    /// Keys were released without a record in the log, which violates I7.
    #[error("{missing} of {releases} acknowledged releases have no audit record on disk")]
    Unrecorded {
        /// The number of acknowledged releases.
        releases: usize,
        /// The number of them that are not in the log.
        missing: usize,
    },
}

impl BenchError {
    /// Creates an error about a file.
    pub fn io(doing: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::Io { doing, path, source }
    }
}

impl From<ClientError> for BenchError {
    fn from(error: ClientError) -> Self {
        Self::Client(Box::new(error))
    }
}

impl From<RequestError> for BenchError {
    fn from(error: RequestError) -> Self {
        Self::Testnet(error.into())
    }
}

impl From<QuorumError> for BenchError {
    fn from(error: QuorumError) -> Self {
        Self::Quorum(Box::new(error))
    }
}

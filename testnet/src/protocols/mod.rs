//! Small clients of the gateways' protocols, each of which uses a key as the real clients do.
//!
//! They show that a gateway answers and what custodians permit. The tests in `testnet/clients` use the real programs.

mod connection;
pub(crate) mod grpc;
mod kmip;
mod kms2;
mod tang;
mod vault;
mod xks;

pub(crate) use connection::TlsServer;
pub use connection::get_plain;
pub use kmip::KmipClient;
pub(crate) use kms2::KmsClient;
pub(crate) use tang::TangBinding;
pub use tang::TangClient;
pub use vault::VaultClient;
pub(crate) use xks::{XksClient, aws_authorization};

use crate::error::TestnetError;
use crate::search::Needle;

/// A client that is registered for the gateways.
pub trait ProtocolClient: Sync {
    /// The name of its registration.
    fn name(&self) -> &'static str;

    /// Sends a request that only custodians can answer, and changes nothing.
    fn check(&self) -> Result<(), RequestError>;

    /// Uses a key of the client. Returns the secrets in the requests and responses, which no node may ever have.
    fn use_key(&self) -> Result<Vec<Needle>, RequestError>;
}

/// The reason why a request had no result.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// The client may not do this, in the gateway's words.
    #[error("{0}")]
    Refused(String),
    /// There was no usable answer. A later attempt may succeed.
    #[error(transparent)]
    Failed(#[from] TestnetError),
}

impl RequestError {
    /// Returns the error for an answer that contradicts the protocol, or that says that something failed.
    fn unexpected(what: impl Into<String>) -> Self {
        Self::Failed(TestnetError::Unexpected(what.into()))
    }
}

impl From<RequestError> for TestnetError {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Refused(said) => Self::Unexpected(format!("a gateway refused a request: {said}")),
            RequestError::Failed(error) => error,
        }
    }
}

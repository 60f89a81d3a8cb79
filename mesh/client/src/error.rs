//! Errors of a request to one node.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::{MeshId, NodeId};
use keymesh_wire::membership::{MembershipError, RosterError};
use keymesh_wire::reason::Reason;
use keymesh_wire::sign::SigningError;
use keymesh_wire::time::Millis;
use rustls::{CertificateError, OtherError};

/// An error of a request to one node. Every variant contains the node's address.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("{address}: cannot connect: {source}")]
    Connect { address: SocketAddr, source: io::Error },
    #[error("{address}: no response within {} ms while {doing}", .within.as_millis())]
    Timeout { address: SocketAddr, doing: &'static str, within: Duration },
    #[error("{address}: the connection broke while {doing}: {source}")]
    Transport { address: SocketAddr, doing: &'static str, source: io::Error },
    /// The peer is not a node, or uses an incompatible version of TLS.
    #[error("{address}: cannot make a TLS connection to a node: {}", tls_text(.source))]
    Tls { address: SocketAddr, source: rustls::Error },
    #[error("{address}: expected node {expected}, found {found}; if the node was replaced, pin its new key")]
    OtherNode { address: SocketAddr, expected: NodeId, found: NodeId },
    /// The peer's key was never admitted to the mesh, or was removed.
    #[error("{address}: {node} is not a node of {mesh}; nothing was sent to it")]
    NotAMember { address: SocketAddr, node: NodeId, mesh: MeshId },
    #[error("{address}: its list of members is invalid: {source}")]
    Membership { address: SocketAddr, source: MembershipError },
    /// The node's members do not follow from those that this machine remembers.
    #[error(
        "{address}: {source}; nothing was sent to it. If all nodes were restored from a backup or from copies, remove {file}",
        file = file.display()
    )]
    Roster { address: SocketAddr, node: NodeId, source: RosterError, file: PathBuf },
    /// The node returned an error.
    #[error("{address}: {source}")]
    Wire { address: SocketAddr, source: WireError },
    /// The node returned an error code that this version does not know.
    #[error("{address}: {message} [{code}, unknown to this version]")]
    UnknownCode {
        address: SocketAddr,
        code: String,
        /// True if a retry may succeed, according to the node.
        retryable: bool,
        message: String,
    },
    /// The response exceeds the size limit.
    #[error("{address}: {source}")]
    TooLarge { address: SocketAddr, source: crate::http::HttpError },
    #[error("{address}: not a valid response of a keymesh node: {what}")]
    Malformed { address: SocketAddr, what: String },
    /// The released key cannot be decrypted in this session: the two sides are out of step, or the response was
    /// altered.
    #[error("{address}: the released key cannot be decrypted in this session; retry in a new session")]
    Sealed { address: SocketAddr },
    /// A well-formed response that cannot be used, because it cannot be decrypted or answers another request.
    #[error("{address}: {what}")]
    Useless {
        address: SocketAddr,
        what: String,
        /// True if the same node may return a usable response a little later.
        passing: bool,
    },
    /// The signer could not sign the session's proof.
    #[error("{address}: cannot open a session: {source}")]
    Unsigned { address: SocketAddr, source: SigningError },
    /// The processor of this confidential machine made no quote for the request.
    #[error("{source}")]
    NoQuote { address: SocketAddr, source: SigningError },
    /// The connection failed before, or the node closed it.
    #[error("{address}: the connection is closed; connect again")]
    Closed { address: SocketAddr },
}

/// Describes a TLS error. rustls wraps our own errors about certificates.
fn tls_text(error: &rustls::Error) -> String {
    match error {
        rustls::Error::InvalidCertificate(CertificateError::Other(OtherError(ours))) => ours.to_string(),
        rustls::Error::InvalidCertificate(CertificateError::BadSignature) => {
            "it does not have the key in its certificate".to_owned()
        }
        other => other.to_string(),
    }
}

impl ClientError {
    /// Returns the address of the node.
    pub fn address(&self) -> SocketAddr {
        match self {
            Self::Connect { address, .. }
            | Self::Timeout { address, .. }
            | Self::Transport { address, .. }
            | Self::Tls { address, .. }
            | Self::OtherNode { address, .. }
            | Self::NotAMember { address, .. }
            | Self::Membership { address, .. }
            | Self::Roster { address, .. }
            | Self::Wire { address, .. }
            | Self::UnknownCode { address, .. }
            | Self::TooLarge { address, .. }
            | Self::Malformed { address, .. }
            | Self::Useless { address, .. }
            | Self::Unsigned { address, .. }
            | Self::NoQuote { address, .. }
            | Self::Sealed { address }
            | Self::Closed { address } => *address,
        }
    }

    /// Returns the stable code, if the node returned one.
    pub fn code(&self) -> Option<Code> {
        self.answer().map(|error| error.code)
    }

    /// Returns the reason for a refusal, if the node gave one.
    pub fn cause(&self) -> Option<Reason> {
        self.answer()?.cause()
    }

    /// Returns the node's message about missing approvals, if the request lacks nothing else.
    pub fn awaits_approval(&self) -> Option<&str> {
        let error = self.answer()?;
        (error.cause() == Some(Reason::AwaitsApproval)).then_some(&error.message)
    }

    /// Returns the delay before the next request that the node asked for, if any. A hostile node can name any time.
    pub fn retry_after(&self) -> Option<Millis> {
        self.answer()?.retry_after
    }

    /// Returns true if a node answered, although not with a result that can be used.
    pub fn is_answer(&self) -> bool {
        matches!(
            self,
            Self::Wire { .. }
                | Self::UnknownCode { .. }
                | Self::Useless { .. }
                | Self::Sealed { .. }
                | Self::Roster { .. }
        )
    }

    /// Returns the error that the node returned, if any.
    fn answer(&self) -> Option<&WireError> {
        match self {
            Self::Wire { source, .. } => Some(source),
            Self::Connect { .. }
            | Self::Timeout { .. }
            | Self::Transport { .. }
            | Self::Tls { .. }
            | Self::OtherNode { .. }
            | Self::NotAMember { .. }
            | Self::Membership { .. }
            | Self::Roster { .. }
            | Self::UnknownCode { .. }
            | Self::TooLarge { .. }
            | Self::Malformed { .. }
            | Self::Useless { .. }
            | Self::Unsigned { .. }
            | Self::NoQuote { .. }
            | Self::Sealed { .. }
            | Self::Closed { .. } => None,
        }
    }

    /// Returns true if the same request may succeed later or at another node. A misbehaving node does not rule out
    /// others.
    pub fn retryable(&self) -> bool {
        match self {
            Self::Wire { source, .. } => source.code.retryable(),
            Self::UnknownCode { retryable, .. } => *retryable,
            Self::Unsigned { .. } => false,
            Self::Connect { .. }
            | Self::NoQuote { .. }
            | Self::Timeout { .. }
            | Self::Transport { .. }
            | Self::Tls { .. }
            | Self::OtherNode { .. }
            | Self::NotAMember { .. }
            | Self::Membership { .. }
            | Self::Roster { .. }
            | Self::TooLarge { .. }
            | Self::Malformed { .. }
            | Self::Useless { .. }
            | Self::Sealed { .. }
            | Self::Closed { .. } => true,
        }
    }

    /// Returns true if the same node may succeed a little later. If this is false for all nodes, waiting is pointless.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Wire { .. } | Self::UnknownCode { .. } => self.retryable(),
            Self::Useless { passing, .. } => *passing,
            // The node may not have received the newest block or its confirmations yet.
            Self::Roster { .. }
            | Self::Connect { .. }
            | Self::Timeout { .. }
            | Self::Transport { .. }
            | Self::Sealed { .. }
            | Self::Closed { .. } => true,
            Self::Tls { .. }
            | Self::OtherNode { .. }
            | Self::NotAMember { .. }
            | Self::Membership { .. }
            | Self::TooLarge { .. }
            | Self::Unsigned { .. }
            | Self::NoQuote { .. }
            | Self::Malformed { .. } => false,
        }
    }
}

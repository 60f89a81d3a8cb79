//! Errors that are sent over the network: a stable code, whether a retry can succeed, and a text that is safe to show.
//!
//! Unauthorised clients receive only [`Code::Refused`]: an unknown key, a forbidden key, a revoked instance and an
//! unknown agent result in the same bytes. The reason is in the node's audit log.

use serde::{Deserialize, Serialize};

use crate::reason::{self, Reason};
use crate::time::Millis;

/// Stable error codes. New codes may be added; existing ones are never removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Code {
    /// Refused without a reason.
    Refused,
    /// The HTTPS door does not accept the request because of its format, a field or a size.
    Malformed,
    /// A body or field exceeds its limit.
    TooLarge,
    /// The session has not yet proved an agent's key.
    SessionRequired,
    /// The proof does not match this connection, node, mesh or tenant.
    SessionInvalid,
    /// This node does not serve the tenant, but another one does.
    NotServedHere,
    /// Too few custodians answered in time.
    QuorumUnavailable,
    /// The node is starting, stopping, overloaded, or cannot write its audit log.
    Unavailable,
    /// Too many requests.
    Throttled,
    /// The statement's signature, format or level is invalid.
    StatementInvalid,
    /// The author is not authorised to make the statement.
    NotAuthorised,
    /// The requested object does not exist here. Only sent to clients that may know this.
    NotFound,
    /// Several objects have this name; use an id. For a submission: it conflicts with a change that came first.
    Ambiguous,
    /// The instance's evidence is invalid.
    EvidenceInvalid,
    /// The launch ticket is invalid, already used, or made for another purpose.
    TicketInvalid,
    /// The instance is bound to another agent's key.
    AlreadyBound,
    /// The clocks of client and node differ too much.
    ClockDifference,
    /// The request was too late or has already been used.
    Stale,
    /// A version is sealed to a generation that no lessee has attested yet, or that an expelled principal could read.
    GenerationUnfit,
    /// The document uses rules that the client does not know, so it would show an incomplete answer.
    UpgradeRequired,
    /// An error inside the node.
    Internal,
}

impl Code {
    /// Returns true if the same request may succeed later or at another node.
    pub fn retryable(self) -> bool {
        match self {
            Self::QuorumUnavailable | Self::Unavailable | Self::Throttled | Self::NotServedHere | Self::Internal => {
                true
            }
            Self::SessionRequired | Self::Stale | Self::ClockDifference => true,
            Self::Refused
            | Self::Malformed
            | Self::TooLarge
            | Self::SessionInvalid
            | Self::StatementInvalid
            | Self::NotAuthorised
            | Self::NotFound
            | Self::Ambiguous
            | Self::EvidenceInvalid
            | Self::TicketInvalid
            | Self::AlreadyBound
            | Self::GenerationUnfit
            | Self::UpgradeRequired => false,
        }
    }

    /// Returns the HTTP status for the code.
    pub fn status(self) -> u16 {
        match self {
            Self::Refused | Self::NotAuthorised => 403,
            Self::Malformed | Self::StatementInvalid | Self::EvidenceInvalid | Self::TicketInvalid => 400,
            Self::TooLarge => 413,
            Self::SessionRequired | Self::SessionInvalid => 401,
            Self::NotFound => 404,
            Self::Ambiguous | Self::AlreadyBound | Self::Stale | Self::ClockDifference | Self::GenerationUnfit => 409,
            Self::UpgradeRequired => 426,
            Self::Throttled => 429,
            Self::NotServedHere => 421,
            Self::QuorumUnavailable | Self::Unavailable => 503,
            Self::Internal => 500,
        }
    }
}

/// The start of the error message if a release needs only approvals. Programs use [`WireError::cause`].
pub const AWAITS_APPROVAL: &str = "people have to approve this release first";

/// An error that is sent over the network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message} [{code:?}]")]
pub struct WireError {
    pub code: Code,
    /// True if the same request may succeed later or at another node.
    pub retryable: bool,
    /// A text for users, which is safe to show and has at most a few lines.
    pub message: String,
    /// The reason that `message` describes, if it is one of a refusal. Read it with [`WireError::cause`].
    #[serde(default, deserialize_with = "reason::if_known", skip_serializing_if = "Option::is_none")]
    pub reason_code: Option<Reason>,
    /// The time after which the client should retry, if the node specified one. Sent in the header `Retry-After`.
    #[serde(skip)]
    pub retry_after: Option<Millis>,
}

impl WireError {
    /// Creates an error with a text for users.
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Self { code, retryable: code.retryable(), message: message.into(), reason_code: None, retry_after: None }
    }

    /// Creates an error that describes a reason. Use it only if the client may know the reason.
    pub fn because(code: Code, reason: Reason) -> Self {
        Self::new(code, reason.describe()).with_reason(reason)
    }

    /// Adds the reason that the text describes.
    #[must_use]
    pub fn with_reason(self, reason: Reason) -> Self {
        Self { reason_code: Some(reason), ..self }
    }

    /// Returns the reason, if the node gave one.
    pub fn cause(&self) -> Option<Reason> {
        self.reason_code
    }

    /// Adds the time after which the client should retry.
    #[must_use]
    pub fn after(self, span: Millis) -> Self {
        Self { retry_after: Some(span), ..self }
    }

    /// Returns the only error that unauthorised clients receive.
    pub fn refused() -> Self {
        Self::new(Code::Refused, "refused; ask an admin of the tenant, because only the audit log has the reason")
    }
}

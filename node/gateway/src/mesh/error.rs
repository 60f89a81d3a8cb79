//! Errors of requests to the mesh, and what clients learn of them.

use std::time::Duration;

use keymesh_access::NodePoolError;
use keymesh_client::error::ClientError;
use keymesh_wire::error::Code;
use keymesh_wire::ids::NodeId;
use keymesh_wire::reason::Reason;

use crate::service::ServiceError;

/// An error of a request to a node.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// The node could not be reached or returned an error.
    #[error(transparent)]
    Node(#[from] ClientError),
    /// No node shows the members of the mesh.
    #[error(transparent)]
    Members(#[from] NodePoolError),
    /// The node left the mesh, or accepts no clients.
    #[error("node {0} has no address for clients")]
    NoAddress(NodeId),
    #[error("no response within {} ms", .0.as_millis())]
    Late(Duration),
    #[error("this gateway has too many requests in progress; retry later")]
    Busy,
    #[error("a thread of this gateway ended unexpectedly; its log says why")]
    Panicked,
}

impl RequestError {
    /// Returns the code of the node's error.
    pub fn code(&self) -> Option<Code> {
        match self {
            Self::Node(error) => error.code(),
            Self::Members(error) => error.code(),
            Self::NoAddress(_) | Self::Late(_) | Self::Busy | Self::Panicked => None,
        }
    }

    /// Returns true if the node refuses this gateway, and not only this request now.
    pub(crate) fn is_refusal(&self) -> bool {
        matches!(self.code(), Some(Code::Refused | Code::NotAuthorised | Code::SessionInvalid))
    }

    /// Returns true if the node refuses a new key because of a quota.
    pub(crate) fn is_full_quota(&self) -> bool {
        matches!(self, Self::Node(ClientError::Wire { source, .. }) if source.cause() == Some(Reason::FullQuota))
    }
}

impl From<RequestError> for ServiceError {
    fn from(error: RequestError) -> Self {
        match error.code() {
            _ if error.is_refusal() => Self::Refused,
            _ if matches!(&error, RequestError::Node(error) if error.awaits_approval().is_some()) => {
                Self::AwaitsApproval(error.to_string())
            }
            Some(Code::Throttled) => Self::Throttled,
            // One node alone cannot prove that something does not exist.
            _ => Self::Unavailable(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::error::{AWAITS_APPROVAL, WireError};

    use super::*;

    fn translated(code: Code) -> ServiceError {
        let address = "127.0.0.1:1".parse().expect("an address");
        RequestError::from(ClientError::Wire { address, source: WireError::new(code, "text") }).into()
    }

    #[test]
    fn only_the_reason_of_an_error_shows_that_it_awaits_approval() {
        let address = "127.0.0.1:1".parse().expect("an address");
        let awaits = |source| {
            matches!(RequestError::from(ClientError::Wire { address, source }).into(), ServiceError::AwaitsApproval(_))
        };
        assert!(awaits(WireError::because(Code::Unavailable, Reason::AwaitsApproval)));
        assert!(!awaits(WireError::new(Code::QuorumUnavailable, format!("no answer of the term {AWAITS_APPROVAL}"))));
    }

    #[test]
    fn only_decisions_of_custodians_are_final_for_clients() {
        assert_eq!(translated(Code::Refused), ServiceError::Refused);
        assert_eq!(translated(Code::Throttled), ServiceError::Throttled);
        assert!(matches!(translated(Code::QuorumUnavailable), ServiceError::Unavailable(_)));
        assert!(matches!(translated(Code::NotFound), ServiceError::Unavailable(_)));
        assert!(matches!(translated(Code::Malformed), ServiceError::Unavailable(_)));
        assert!(matches!(RequestError::Busy.into(), ServiceError::Unavailable(_)));
    }

    #[test]
    fn a_full_quota_is_recognised_by_its_reason() {
        let address = "127.0.0.1:1".parse().expect("an address");
        let is_full = |source| RequestError::from(ClientError::Wire { address, source }).is_full_quota();
        assert!(is_full(WireError::new(Code::NotAuthorised, "any text").with_reason(Reason::FullQuota)));
        assert!(!is_full(WireError::new(Code::NotAuthorised, "no right")));
    }
}

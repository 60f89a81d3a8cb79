//! Errors in KMIP's terms: a reason and a text.

use super::enums::ResultReason;
use super::ttlv::TtlvError;
use crate::service::ServiceError;

/// The reason why an operation, or a whole message, failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    pub reason: ResultReason,
    pub message: String,
}

impl Failure {
    pub fn new(reason: ResultReason, message: impl Into<String>) -> Self {
        Self { reason, message: message.into() }
    }

    /// A field of the request that cannot be used.
    pub fn field(message: impl Into<String>) -> Self {
        Self::new(ResultReason::InvalidField, message)
    }

    pub fn denied(message: impl Into<String>) -> Self {
        Self::new(ResultReason::PermissionDenied, message)
    }

    pub(crate) fn unsupported(message: impl Into<String>) -> Self {
        Self::new(ResultReason::FeatureNotSupported, message)
    }
}

impl From<TtlvError> for Failure {
    fn from(error: TtlvError) -> Self {
        Self::new(ResultReason::InvalidMessage, format!("the request is invalid: {error}"))
    }
}

/// Only [`ServiceError::NotFound`] becomes Item Not Found, because clients then stop or create new keys.
impl From<ServiceError> for Failure {
    fn from(error: ServiceError) -> Self {
        let reason = match error {
            ServiceError::NotFound => ResultReason::ItemNotFound,
            ServiceError::Refused
            | ServiceError::QuotaFull
            | ServiceError::NameReserved
            | ServiceError::NotActive(_) => ResultReason::PermissionDenied,
            ServiceError::Invalid(_) | ServiceError::TooLarge { .. } | ServiceError::NameTaken => {
                ResultReason::InvalidField
            }
            ServiceError::Throttled
            | ServiceError::Unavailable(_)
            | ServiceError::AwaitsApproval(_)
            | ServiceError::OutcomeUnknown(_)
            | ServiceError::Conflict => ResultReason::GeneralFailure,
        };
        let advice = match reason {
            ResultReason::GeneralFailure => "; try again later",
            _ => "",
        };
        Self::new(reason, format!("{error}{advice}"))
    }
}

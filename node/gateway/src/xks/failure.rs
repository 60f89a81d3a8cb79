//! The errors of the XKS proxy API, and what causes them.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde::Serialize;

use super::sigv4::Unauthenticated;
use crate::service::ServiceError;

/// The longest message that AWS accepts.
const MESSAGE_BYTES: usize = 511;

/// The name of an error, from which AWS KMS chooses the error for its own caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ErrorName {
    Validation,
    InvalidState,
    InvalidCiphertext,
    InvalidKeyUsage,
    AuthenticationFailed,
    AccessDenied,
    KeyNotFound,
    InvalidUriPath,
    Throttling,
    Internal,
    UnsupportedOperation,
    DependencyTimeout,
}

impl ErrorName {
    /// Returns the name and status in the specification.
    pub(crate) fn on_wire(self) -> (&'static str, StatusCode) {
        match self {
            Self::Validation => ("ValidationException", StatusCode::BAD_REQUEST),
            Self::InvalidState => ("InvalidStateException", StatusCode::BAD_REQUEST),
            Self::InvalidCiphertext => ("InvalidCiphertextException", StatusCode::BAD_REQUEST),
            Self::InvalidKeyUsage => ("InvalidKeyUsageException", StatusCode::BAD_REQUEST),
            Self::AuthenticationFailed => ("AuthenticationFailedException", StatusCode::UNAUTHORIZED),
            Self::AccessDenied => ("AccessDeniedException", StatusCode::FORBIDDEN),
            Self::KeyNotFound => ("KeyNotFoundException", StatusCode::NOT_FOUND),
            Self::InvalidUriPath => ("InvalidUriPathException", StatusCode::NOT_FOUND),
            Self::Throttling => ("ThrottlingException", StatusCode::TOO_MANY_REQUESTS),
            Self::Internal => ("InternalException", StatusCode::INTERNAL_SERVER_ERROR),
            Self::UnsupportedOperation => ("UnsupportedOperationException", StatusCode::NOT_IMPLEMENTED),
            Self::DependencyTimeout => ("DependencyTimeoutException", StatusCode::SERVICE_UNAVAILABLE),
        }
    }
}

/// A refused request. AWS KMS writes the message to the customer's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    pub name: ErrorName,
    pub message: String,
}

impl Failure {
    pub fn new(name: ErrorName, message: impl Into<String>) -> Self {
        Self { name, message: message.into() }
    }
}

impl From<Unauthenticated> for Failure {
    fn from(reason: Unauthenticated) -> Self {
        Self::new(ErrorName::AuthenticationFailed, reason.to_string())
    }
}

impl From<ServiceError> for Failure {
    fn from(error: ServiceError) -> Self {
        let name = match &error {
            ServiceError::Refused | ServiceError::QuotaFull => ErrorName::AccessDenied,
            ServiceError::Throttled => ErrorName::Throttling,
            ServiceError::Unavailable(_) | ServiceError::AwaitsApproval(_) | ServiceError::OutcomeUnknown(_) => {
                ErrorName::DependencyTimeout
            }
            ServiceError::NotFound => ErrorName::KeyNotFound,
            ServiceError::NotActive(_) => ErrorName::InvalidState,
            ServiceError::Invalid(_) => ErrorName::InvalidKeyUsage,
            ServiceError::TooLarge { .. } => ErrorName::UnsupportedOperation,
            ServiceError::NameTaken | ServiceError::NameReserved | ServiceError::Conflict => ErrorName::Internal,
        };
        Self::new(name, error.to_string())
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Body {
    error_name: &'static str,
    error_message: String,
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let (error_name, status) = self.name.on_wire();
        let is_printable = |letter: &char| letter.is_ascii_graphic() || *letter == ' ';
        let error_message = self.message.chars().filter(is_printable).take(MESSAGE_BYTES).collect();
        (status, Json(Body { error_name, error_message })).into_response()
    }
}

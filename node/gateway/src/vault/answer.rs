//! Responses in Vault's format.

use axum::body::Body;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::Response;
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Value, json};

use super::fields::FieldError;
use crate::service::ServiceError;

/// The result of a request.
pub(super) type Outcome = Result<Answer, Failure>;

/// A successful response, or a failed one with data.
pub(super) struct Answer {
    status: StatusCode,
    content: Content,
}

enum Content {
    Nothing,
    /// An object without the fields that Vault adds to others.
    Plain(Value),
    Full(Full),
}

#[derive(Default)]
struct Full {
    data: Option<Box<RawValue>>,
    auth: Option<Value>,
    /// The fields of `data` again, as clients expect it below `sys/mounts`.
    top: Option<Value>,
    warning: Option<String>,
}

impl Answer {
    /// Returns a response without content.
    pub(super) fn done() -> Self {
        Self { status: StatusCode::NO_CONTENT, content: Content::Nothing }
    }

    /// Returns an object that has no `data` field around it.
    pub(super) fn plain(status: StatusCode, object: Value) -> Self {
        Self { status, content: Content::Plain(object) }
    }

    /// Returns data.
    pub(super) fn data(data: &impl Serialize) -> Outcome {
        Ok(Self::full(Full { data: Some(raw(data)?), ..Full::default() }))
    }

    /// Returns data with a warning, which command lines show.
    pub(super) fn data_with_warning(data: &impl Serialize, warning: String) -> Outcome {
        Ok(Self::full(Full { data: Some(raw(data)?), warning: Some(warning), ..Full::default() }))
    }

    /// Returns an object whose fields are also at the top level.
    pub(super) fn system(data: Value) -> Outcome {
        Ok(Self::full(Full { data: Some(raw(&data)?), top: Some(data), ..Full::default() }))
    }

    /// Returns a token's properties.
    pub(super) fn auth(auth: Value) -> Self {
        Self::full(Full { auth: Some(auth), ..Full::default() })
    }

    pub(super) fn with_status(self, status: StatusCode) -> Self {
        Self { status, ..self }
    }

    fn full(full: Full) -> Self {
        Self { status: StatusCode::OK, content: Content::Full(full) }
    }

    pub(super) fn into_response(self, request_id: &str) -> Response {
        match self.content {
            Content::Nothing => respond(self.status, None::<&Value>),
            Content::Plain(object) => respond(self.status, Some(&object)),
            Content::Full(Full { data, auth, top, warning }) => {
                let envelope = Envelope {
                    request_id,
                    lease_id: "",
                    renewable: false,
                    lease_duration: 0,
                    data,
                    wrap_info: None,
                    warnings: warning.map(|warning| [warning]),
                    auth,
                    top,
                };
                respond(self.status, Some(&envelope))
            }
        }
    }
}

/// The fields of most responses.
#[derive(Serialize)]
struct Envelope<'a> {
    request_id: &'a str,
    lease_id: &'static str,
    renewable: bool,
    lease_duration: u64,
    data: Option<Box<RawValue>>,
    wrap_info: Option<()>,
    warnings: Option<[String; 1]>,
    auth: Option<Value>,
    #[serde(flatten)]
    top: Option<Value>,
}

fn raw(data: &impl Serialize) -> Result<Box<RawValue>, Failure> {
    to_raw_value(data).map_err(|_| Failure::new(StatusCode::INTERNAL_SERVER_ERROR, "cannot encode the response"))
}

/// A refused or failed request.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Failure {
    status: StatusCode,
    /// Absent if clients expect an empty list of errors.
    error: Option<String>,
    /// True if Vault refuses the same request with this status, so that clients depend on it.
    is_as_in_vault: bool,
}

impl Failure {
    pub(super) fn new(status: StatusCode, error: impl Into<String>) -> Self {
        Self { status, error: Some(error.into()), is_as_in_vault: false }
    }

    /// Returns the failure for an invalid request.
    pub(super) fn invalid(error: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, error)
    }

    /// Returns the failure for a missing, invalid or insufficient token. Clients compare its text.
    pub(super) fn denied() -> Self {
        Self::new(StatusCode::FORBIDDEN, "permission denied")
    }

    /// Returns the failure for something that does not exist. Custodians must have confirmed it.
    pub(super) fn absent() -> Self {
        Self { status: StatusCode::NOT_FOUND, error: None, is_as_in_vault: false }
    }

    /// Returns the failure for a path that exists in no version of Vault, or not in keymesh.
    pub(super) fn unknown_path(error: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, error)
    }

    /// Returns the failure for an operation that a path does not support.
    pub(super) fn unsupported(error: impl Into<String>) -> Self {
        Self::new(StatusCode::METHOD_NOT_ALLOWED, error)
    }

    /// Returns the failure for a request that may succeed later. Clients repeat it.
    pub(super) fn unavailable(error: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, error)
    }

    /// Marks a refusal that Vault has, too. It keeps its status in [`Failure::of_write`].
    pub(super) fn like_vault(self) -> Self {
        Self { is_as_in_vault: true, ..self }
    }

    /// Returns the failure for a change of a secret: 503 if a retry may succeed, and otherwise 403.
    ///
    /// Castellan, OpenStack's library, takes 400, 404, 405, 413 and 429 for success, and would report a key as stored.
    pub(super) fn of_write(self) -> Self {
        match self.status {
            _ if self.is_as_in_vault => self,
            StatusCode::NOT_FOUND if self.error.is_none() => ServiceError::Conflict.into(),
            status if status == StatusCode::TOO_MANY_REQUESTS || status.is_server_error() => {
                Self { status: StatusCode::SERVICE_UNAVAILABLE, ..self }
            }
            _ => Self { status: StatusCode::FORBIDDEN, ..self },
        }
    }

    /// Returns true if a retry may succeed.
    pub(super) fn is_unavailable(&self) -> bool {
        self.status == StatusCode::SERVICE_UNAVAILABLE
    }

    pub(super) fn into_response(self) -> Response {
        let errors: Vec<String> = self.error.into_iter().collect();
        respond(self.status, Some(&json!({ "errors": errors })))
    }
}

impl From<ServiceError> for Failure {
    fn from(error: ServiceError) -> Self {
        match error {
            ServiceError::Refused => Self::denied(),
            ServiceError::QuotaFull | ServiceError::NameReserved => {
                Self::new(StatusCode::FORBIDDEN, format!("permission denied: {error}"))
            }
            ServiceError::NotFound => Self::absent(),
            ServiceError::Throttled => Self::new(StatusCode::TOO_MANY_REQUESTS, error.to_string()),
            ServiceError::Unavailable(_) | ServiceError::AwaitsApproval(_) | ServiceError::OutcomeUnknown(_) => {
                Self::unavailable(format!("{error}; try again"))
            }
            ServiceError::NameTaken | ServiceError::Conflict => {
                Self::unavailable("another client is changing the same object; try again")
            }
            ServiceError::NotActive(_) => {
                Self::new(StatusCode::FORBIDDEN, format!("{error}; an admin of its keyring can change that"))
            }
            ServiceError::Invalid(_) => Self::invalid(error.to_string()),
            ServiceError::TooLarge { .. } => Self::new(StatusCode::PAYLOAD_TOO_LARGE, error.to_string()),
        }
    }
}

impl From<FieldError> for Failure {
    fn from(error: FieldError) -> Self {
        Self::invalid(error.to_string()).like_vault()
    }
}

fn respond(status: StatusCode, content: Option<&impl Serialize>) -> Response {
    let body = content.map_or(Ok(Vec::new()), serde_json::to_vec);
    let mut response = Response::new(Body::empty());
    *response.status_mut() = if body.is_ok() { status } else { StatusCode::INTERNAL_SERVER_ERROR };
    let headers = response.headers_mut();
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    if content.is_some() {
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    }
    *response.body_mut() =
        Body::from(body.unwrap_or_else(|_| br#"{"errors":["cannot encode the response"]}"#.to_vec()));
    response
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::KeyState;

    use super::*;

    #[test]
    fn errors_of_the_mesh_have_the_status_that_clients_expect() {
        for (error, status, text) in [
            (ServiceError::Refused, 403, Some("permission denied")),
            (ServiceError::NotFound, 404, None),
            (ServiceError::Throttled, 429, Some("the client has used up its hourly limit")),
            (
                ServiceError::Unavailable("2 of 3".to_owned()),
                503,
                Some("too few custodians answered: 2 of 3; try again"),
            ),
            (ServiceError::Conflict, 503, Some("another client is changing the same object; try again")),
            (
                ServiceError::NotActive(KeyState::Suspended),
                403,
                Some("the key is Suspended; an admin of its keyring can change that"),
            ),
            (ServiceError::Invalid("ciphertext".to_owned()), 400, Some("invalid ciphertext")),
            (ServiceError::TooLarge { what: "the value", limit: 9 }, 413, Some("the value is longer than 9 bytes")),
        ] {
            let failure = Failure::from(error);
            assert_eq!((failure.status.as_u16(), failure.error.as_deref()), (status, text));
        }
    }
}

//! Finds the cause of a failed request in the errors of the libraries.

use std::error::Error;
use std::fmt::Display;
use std::{io, iter};

use keymesh_advisor::conditions::{BackupFailure, FailureCause};
use keymesh_wire::printable::printable;
use object_store::RetryError;
use object_store::client::HttpError;
use serde_json::Value;

/// Maximum length of details, which can quote a server's answer.
const DETAILS_CHARACTERS: usize = 400;

/// An error of a directory or a bucket.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", .failure.describe(.details))]
pub struct BucketError {
    pub(super) failure: BackupFailure,
    details: String,
}

impl BucketError {
    pub(super) fn new(failure: impl Into<BackupFailure>, details: impl Display) -> Self {
        let details: String = details.to_string().replace('\n', " ").chars().take(DETAILS_CHARACTERS).collect();
        Self { failure: failure.into(), details: printable(details.trim()) }
    }

    /// Reads an answer in the XML of stores, or in the JSON of the services that issue tokens.
    pub(super) fn of_answer(status: u16, body: &str) -> Self {
        let json: Value = serde_json::from_str(body).unwrap_or_default();
        let code = element(body, "Code").or(json["error"].as_str());
        // The rest can repeat parts of the request, such as a token.
        let message = element(body, "Message").or(json["error_description"].as_str()).unwrap_or_default();
        Self::new(BackupFailure::of_answer(status, code), message.lines().next().unwrap_or_default())
    }

    pub fn failure(&self) -> &BackupFailure {
        &self.failure
    }

    /// Returns true if both have the same cause. A provider's message can differ for each object.
    pub(super) fn repeats(&self, earlier: &Self) -> bool {
        self.failure == earlier.failure && (self.failure.status.is_some() || self.details == earlier.details)
    }
}

impl From<object_store::Error> for BucketError {
    fn from(error: object_store::Error) -> Self {
        let causes = || iter::successors(Some(&error as &dyn Error), |error| cause_of(*error));
        let answer =
            |error: &RetryError| Some(Self::of_answer(error.status()?.as_u16(), error.body().unwrap_or_default()));
        let known = causes().find_map(|cause| cause.downcast_ref().cloned().or_else(|| answer(cause.downcast_ref()?)));
        let cause = match causes().find_map(|cause| cause.downcast_ref().map(io::Error::kind)) {
            _ if causes().any(|cause| cause.is::<rustls::Error>()) => FailureCause::Tls,
            _ if causes().any(|cause| cause.is::<HttpError>()) => FailureCause::Unreachable,
            Some(io::ErrorKind::ReadOnlyFilesystem) => FailureCause::ReadOnly,
            Some(io::ErrorKind::PermissionDenied) => FailureCause::Permissions,
            Some(io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => FailureCause::Full,
            _ => FailureCause::Other,
        };
        known.unwrap_or_else(|| Self::new(cause, causes().last().unwrap_or(&error)))
    }
}

/// Returns the source of an error. An I/O error would skip the one that it wraps.
fn cause_of<'e>(error: &'e (dyn Error + 'static)) -> Option<&'e (dyn Error + 'static)> {
    match error.downcast_ref().and_then(io::Error::get_ref) {
        Some(wrapped) => Some(wrapped),
        None => error.source(),
    }
}

/// Returns the content of the first XML element with this name.
pub(super) fn element<'x>(xml: &'x str, name: &str) -> Option<&'x str> {
    Some(xml.split_once(&format!("<{name}>"))?.1.split_once(&format!("</{name}>"))?.0)
}

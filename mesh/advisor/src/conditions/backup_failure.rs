//! The reasons why a destination of continuous backups fails, and their remedies.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A failed request to a destination. It contains no names, so every client may see it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupFailure {
    pub cause: FailureCause,
    /// The HTTP status of the answer.
    pub status: Option<u16>,
    /// The provider's code, such as `NoSuchBucket`.
    pub code: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FailureCause {
    UnreadableFile,
    MalformedCredentials,
    WrongCredentials,
    ExpiredCredentials,
    Clock,
    Denied,
    NoBucket,
    WrongAddress,
    Archived,
    Unavailable,
    Unreachable,
    NoAuthorities,
    Tls,
    NoDirectory,
    ReadOnly,
    Permissions,
    Full,
    #[serde(other)]
    Other,
}

impl FailureCause {
    /// Returns what is wrong, and what to do.
    fn words(self) -> Option<(&'static str, &'static str)> {
        Some(match self {
            Self::UnreadableFile => ("a file that it needs cannot be used", "check its path, owner and content"),
            Self::MalformedCredentials => ("the credentials cannot be parsed", "replace their file"),
            Self::WrongCredentials => {
                ("the provider does not accept the credentials", "copy them again, or issue new ones")
            }
            Self::ExpiredCredentials => ("the credentials have expired", "put new ones into their file"),
            Self::Clock => ("the machine's clock differs from the provider's", "correct the clock"),
            Self::Denied => ("the provider denies the request", "check the identity's rights and the bucket's policy"),
            Self::NoBucket => ("the bucket is not found", "check its name and the endpoint, or create it"),
            Self::WrongAddress => ("the bucket is at another address", "correct `region` or `endpoint`"),
            Self::Archived => {
                ("objects are in a storage class for archives", "restore them at the provider, and stop archiving")
            }
            Self::Unavailable => ("the provider fails or is overloaded", "wait, and check its status"),
            Self::Unreachable => ("the server cannot be reached", "check its address, DNS, the firewall and the proxy"),
            Self::NoAuthorities => {
                ("the system has no certificate authorities", "install ca-certificates, or add `authority=FILE`")
            }
            Self::Tls => {
                ("TLS fails", "check the endpoint and the clock, and name a private authority with `authority=FILE`")
            }
            Self::NoDirectory => ("the directory does not exist", "create or mount it"),
            Self::ReadOnly => {
                ("the directory is read-only", "check its mount, and `ReadWritePaths=-DIRECTORY` in the service")
            }
            Self::Permissions => {
                ("the directory refuses this user", "check its owner and mode, and that it supports hard links")
            }
            Self::Full => ("the destination is full", "prune or enlarge it"),
            Self::Other => return None,
        })
    }
}

impl BackupFailure {
    /// The maximum length of a provider's code.
    const MAX_CODE_BYTES: usize = 64;

    /// Classifies the answer of S3, Google or Azure.
    pub fn of_answer(status: u16, code: Option<&str>) -> Self {
        let is_word = |code: &&str| code.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        let code = code.filter(|code| (1..=Self::MAX_CODE_BYTES).contains(&code.len())).filter(is_word);
        let cause = match (code.unwrap_or_default(), status) {
            ("ExpiredToken" | "TokenRefreshRequired", _) => FailureCause::ExpiredCredentials,
            ("RequestTimeTooSkewed", _) => FailureCause::Clock,
            ("InvalidObjectState" | "BlobArchived" | "BlobBeingRehydrated", _) => FailureCause::Archived,
            ("InvalidAccessKeyId" | "SignatureDoesNotMatch" | "InvalidToken", _)
            | ("AuthenticationFailed" | "invalid_grant", _)
            | (_, 401) => FailureCause::WrongCredentials,
            ("AuthorizationHeaderMalformed" | "IllegalLocationConstraintException", _) | (_, 300..=399) => {
                FailureCause::WrongAddress
            }
            ("NoSuchBucket" | "ContainerNotFound", _) => FailureCause::NoBucket,
            ("QuotaExceeded", _) | (_, 507) => FailureCause::Full,
            (_, 403) => FailureCause::Denied,
            (_, 408 | 429 | 500 | 502..=504) => FailureCause::Unavailable,
            _ => FailureCause::Other,
        };
        Self { cause, status: Some(status), code: code.map(str::to_owned) }
    }

    /// Describes the failure and its remedy, with details that may contain names.
    pub fn describe(&self, details: &str) -> String {
        let status = self.status.map(|status| status.to_string());
        let answer = Vec::from_iter(status.into_iter().chain(self.code.clone())).join(" ");
        let facts = Vec::from_iter([answer.as_str(), details].into_iter().filter(|part| !part.is_empty())).join(": ");
        match self.cause.words() {
            Some((what, remedy)) if facts.is_empty() => format!("{what}; {remedy}"),
            Some((what, remedy)) => format!("{what} ({facts}); {remedy}"),
            None if self.status.is_some() => format!("the server answers {facts}"),
            None if facts.is_empty() => "the cause is only in its log".to_owned(),
            None => facts,
        }
    }
}

impl From<FailureCause> for BackupFailure {
    fn from(cause: FailureCause) -> Self {
        Self { cause, status: None, code: None }
    }
}

impl fmt::Display for BackupFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe(""))
    }
}

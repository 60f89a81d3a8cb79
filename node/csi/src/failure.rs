//! The errors of the proxy. kubelet shows their text in the pod's events.

use std::fmt::Display;
use std::io;
use std::path::Path;

use keymesh_agent::luks::LuksError;
use keymesh_agent::volume::VolumeError;
use tonic::{Code, Status};

/// The reason why a call or a command did not succeed, with a remedy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    pub kind: Kind,
    pub text: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A person has to act.
    Refused,
    /// A gateway, the mesh or the driver is out of reach, so a retry may succeed.
    Unavailable,
    /// A disk or a program has failed.
    Failed,
}

pub type Result<T> = std::result::Result<T, Failure>;

impl Failure {
    pub fn refused(text: impl Display) -> Self {
        Self { kind: Kind::Refused, text: text.to_string() }
    }

    pub fn unavailable(text: impl Display) -> Self {
        Self { kind: Kind::Unavailable, text: text.to_string() }
    }

    pub fn failed(text: impl Display) -> Self {
        Self { kind: Kind::Failed, text: text.to_string() }
    }

    pub fn io(doing: &str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |error| Self::failed(format!("cannot {doing} {}: {error}", path.display()))
    }

    /// Returns the same failure with another text.
    pub fn reworded(self, text: impl FnOnce(&str) -> String) -> Self {
        Self { text: text(&self.text), ..self }
    }
}

impl Kind {
    pub const ALL: [Self; 3] = [Self::Refused, Self::Unavailable, Self::Failed];

    /// Returns the kind of a driver's error.
    pub fn of(code: Code) -> Self {
        match code {
            Code::Unavailable | Code::DeadlineExceeded | Code::Aborted | Code::Cancelled => Self::Unavailable,
            Code::FailedPrecondition => Self::Refused,
            _ => Self::Failed,
        }
    }

    /// Returns its label in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Refused => "refused",
            Self::Unavailable => "unavailable",
            Self::Failed => "failed",
        }
    }
}

impl From<Failure> for Status {
    fn from(Failure { kind, text }: Failure) -> Self {
        match kind {
            Kind::Refused => Self::failed_precondition(text),
            Kind::Unavailable => Self::unavailable(text),
            Kind::Failed => Self::internal(text),
        }
    }
}

impl From<LuksError> for Failure {
    fn from(error: LuksError) -> Self {
        Self::failed(error)
    }
}

impl From<VolumeError> for Failure {
    fn from(error: VolumeError) -> Self {
        if matches!(error, VolumeError::Unfit { .. }) { Self::refused(error) } else { Self::failed(error) }
    }
}

//! Errors that end a test network or a step.

use std::io;
use std::path::PathBuf;
use std::process::ExitStatus;

use keymesh_client::error::ClientError;

use crate::metadata::SignerError;

/// An error on a test network.
#[derive(Debug, thiserror::Error)]
pub enum TestnetError {
    /// A failed operation on a file, directory or process.
    #[error("cannot {doing} {}: {source}", path.display())]
    Io {
        /// The failed operation, such as `read`.
        doing: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// The programs could not be built.
    #[error("cargo could not build the programs ({status}); see its output above")]
    Build { status: ExitStatus },
    /// One of keymesh's programs is not where it is expected.
    #[error(
        "{program} does not exist at {}; install all programs together: \
         cargo install --locked --git URL keymesh keymesh-agent keymesh-gateway keymesh-testnet", path.display()
    )]
    NoProgram {
        program: &'static str,
        /// The expected path.
        path: PathBuf,
    },
    /// A program of the operating system is missing and cannot be installed automatically.
    #[error("{program} is missing; install Debian's package with `apt-get install {package}`")]
    Missing {
        program: &'static str,
        /// The Debian package that contains it.
        package: &'static str,
    },
    /// The operation needs root.
    #[error("cannot {doing} a network namespace without root; run this program as root")]
    Unprivileged {
        /// The failed operation, such as `enter`.
        doing: &'static str,
    },
    /// A command failed and should have succeeded.
    #[error("`{command}` ended with {status}: {said}")]
    Command {
        command: String,
        /// Its exit status, or the signal that ended it.
        status: String,
        /// Its output on standard error.
        said: String,
    },
    /// A command did not end in time and was killed.
    #[error("`{command}` did not end within {seconds} s")]
    Endless {
        command: String,
        /// The time limit.
        seconds: u64,
    },
    /// A command's JSON output lacks a field.
    #[error("`{command}` printed no usable `{field}`: {answer}")]
    Answer {
        command: String,
        /// The missing field, as a JSON pointer.
        field: String,
        /// The output, shortened.
        answer: String,
    },
    /// A process ended that should still run.
    #[error("{name} ended ({status}); the last lines of {}:\n{tail}", log.display())]
    Ended {
        name: String,
        /// Its exit status or signal.
        status: String,
        log: PathBuf,
        /// The log's last lines.
        tail: String,
    },
    /// An expected event did not happen in time.
    #[error("{what} did not happen within {seconds} s; last seen: {last}")]
    Waited {
        /// The expected event.
        what: String,
        /// The time limit.
        seconds: u64,
        /// The last observation.
        last: String,
    },
    /// A node could not be reached or refused a request.
    #[error(transparent)]
    Client(#[from] Box<ClientError>),
    /// An invalid signing key of the metadata service.
    #[error(transparent)]
    Signer(#[from] SignerError),
    /// An observation contradicts what keymesh promises.
    #[error("{0}")]
    Unexpected(String),
}

impl TestnetError {
    /// Returns a function that adds the operation and the path to an I/O error.
    pub fn io(doing: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::Io { doing, path, source }
    }
}

impl From<tonic::Status> for TestnetError {
    fn from(status: tonic::Status) -> Self {
        Self::Unexpected(format!("a call failed ({:?}): {}", status.code(), status.message()))
    }
}

impl From<ClientError> for TestnetError {
    fn from(error: ClientError) -> Self {
        Self::Client(Box::new(error))
    }
}

/// Ends the step with an error if a promise is broken.
macro_rules! promised {
    ($holds:expr, $($said:tt)+) => {
        if !$holds {
            return Err($crate::error::TestnetError::Unexpected(format!($($said)+)));
        }
    };
}
pub(crate) use promised;

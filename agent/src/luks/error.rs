//! Errors of `cryptsetup` and of headers.

use std::io;
use std::path::{Path, PathBuf};

use super::PACKAGE;
use super::header::HeaderError;

/// An error of creating, reading or opening a volume.
#[derive(Debug, thiserror::Error)]
pub enum LuksError {
    #[error("`cryptsetup` is not installed; on Debian: apt-get install {PACKAGE}")]
    Missing,
    /// The program cannot store tokens, which volumes need so that they can be opened.
    #[error(
        "this `cryptsetup` cannot store the token that names a volume's key; install version 2.1 or later. \
         Nothing was written"
    )]
    TooOld,
    /// The program could not be started, or its pipes failed.
    #[error("cannot run `cryptsetup {doing}`: {source}")]
    Run {
        /// The `cryptsetup` action.
        doing: &'static str,
        source: io::Error,
    },
    /// The key opens no key slot.
    #[error(
        "{volume}: the key or passphrase opens none of its key slots; `keymesh-agent volume status` shows what they \
         are for"
    )]
    WrongKey { volume: PathBuf },
    #[error("{volume}: `cryptsetup {doing}` failed with status {status}: {said}")]
    Failed {
        volume: PathBuf,
        /// The `cryptsetup` action.
        doing: &'static str,
        /// The exit status, or the negative number of the signal that ended it.
        status: i32,
        /// The program's error message.
        said: String,
    },
    /// `cryptsetup` failed, and the disk of the volume's file is full.
    #[error("cannot write {volume}: no space is left on its disk; free some space, and run this command again")]
    NoSpace { volume: PathBuf },
    /// The header cannot be read.
    #[error("{volume} {source}")]
    Header { volume: PathBuf, source: HeaderError },
}

impl LuksError {
    /// Returns the same error for another path, because temporary names mean nothing to users.
    pub(crate) fn with_path(mut self, path: &Path) -> Self {
        match &mut self {
            Self::WrongKey { volume }
            | Self::Failed { volume, .. }
            | Self::NoSpace { volume }
            | Self::Header { volume, .. } => {
                path.clone_into(volume);
            }
            Self::Missing | Self::TooOld | Self::Run { .. } => {}
        }
        self
    }
}

//! The commands of `keymesh-sim`, and their errors.

pub mod clients;
pub mod failures;
pub mod mutants;

use std::io;

/// An error that stops a command; the exit code is 2.
#[derive(Debug, thiserror::Error)]
pub enum CliError {
    /// The output could not be written.
    #[error("cannot write the output: {0}")]
    Write(#[from] io::Error),
    /// The arguments or a file are invalid.
    #[error("{0}")]
    Usage(String),
}

impl CliError {
    /// The error for a request of a mutant in a build without them.
    pub fn without_mutants() -> Self {
        Self::Usage("this build has no mutants: build with --features mutants".to_owned())
    }
}

//! Runs programs of the operating system.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use super::failure::{Failure, Status};
use super::report::path;

pub fn find(program: &str, package: &str) -> Result<PathBuf, Failure> {
    keymesh_client::programs::find(program).ok_or_else(|| {
        Failure::new(Status::Missing, format!("`{program}` is not installed; install the package {package}"))
    })
}

/// Runs a program of a package. A failure has the start of its messages.
pub fn run(program: &str, package: &str, arguments: &[&str]) -> Result<(), Failure> {
    let program = find(program, package)?;
    let said = match Command::new(&program).args(arguments).env("LC_ALL", "C").stdin(Stdio::null()).output() {
        Ok(output) if output.status.success() => return Ok(()),
        Ok(output) => String::from_utf8_lossy(&output.stderr).trim().chars().take(300).collect(),
        Err(error) => error.to_string(),
    };
    Err(Failure::other(format!("{} failed: {said}", path(&program))))
}

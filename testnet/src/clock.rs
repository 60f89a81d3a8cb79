//! Wrong clocks for programs, through libfaketime.

use std::fs;
use std::process::Command;
use std::time::Duration;

use crate::error::TestnetError;
use crate::packages;

/// `faketime` fails if a killed one with the same process id has left its semaphore. Each try has another id.
const TRIES: usize = 20;

/// Returns the environment variables with which a program's wall clock is ahead.
///
/// # Errors
/// [`TestnetError::Missing`] without faketime, and [`TestnetError::Command`] if it keeps failing.
pub fn ahead(by: Duration) -> Result<Vec<(&'static str, String)>, TestnetError> {
    shifted(format!("+{}", by.as_secs()))
}

/// Like [`ahead`], for a clock that is behind.
pub fn behind(by: Duration) -> Result<Vec<(&'static str, String)>, TestnetError> {
    shifted(format!("-{}", by.as_secs()))
}

fn shifted(offset: String) -> Result<Vec<(&'static str, String)>, TestnetError> {
    packages::ensure("faketime", "faketime")?;
    // The program `faketime` would start another as its child, which then outlives it.
    let installed = || preloaded_by(Command::new("faketime").args(["-m", "-f", "+0", "printenv", "LD_PRELOAD"]));
    Ok(vec![
        ("LD_PRELOAD", unpacked_library().map_or_else(installed, Ok)?),
        ("FAKETIME", offset),
        ("DONT_FAKE_MONOTONIC", "1".to_owned()),
    ])
}

/// Returns the library that this call of `faketime` prints.
fn preloaded_by(faketime: &mut Command) -> Result<String, TestnetError> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    let (mut status, mut said) = Default::default();
    for _ in 0..TRIES {
        let output = faketime.output().map_err(TestnetError::io("run", "faketime"))?;
        if output.status.success() {
            return Ok(text(&output.stdout));
        }
        (status, said) = (output.status.to_string(), text(&output.stderr));
    }
    Err(TestnetError::Command { command: "faketime".to_owned(), status, said })
}

/// Returns the library of an unpacked `faketime`, which itself knows only the path of an installed one.
fn unpacked_library() -> Option<String> {
    let folders = fs::read_dir(packages::user_tools()?.join("faketime/usr/lib")).ok()?.flatten();
    let mut paths = folders.map(|folder| folder.path().join("faketime/libfaketimeMT.so.1"));
    paths.find(|path| path.is_file()).map(|path| path.display().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_retried_and_then_reported() {
        let folder = tempfile::tempdir().expect("a directory");
        let run = |script| preloaded_by(Command::new("sh").args(["-c", script]).current_dir(folder.path()));
        assert_eq!(run("mkdir tried && exit 1; echo lib.so").expect("the second try"), "lib.so");
        let error = run("echo sem_open >&2; exit 1").expect_err("no library").to_string();
        assert!(error.contains("sem_open"), "{error}");
    }
}

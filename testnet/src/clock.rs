//! Wrong clocks for programs, through libfaketime.

use std::process::Command;
use std::time::Duration;

use crate::error::TestnetError;
use crate::packages;

/// Returns the environment variables with which a program's wall clock is ahead.
///
/// # Errors
/// [`TestnetError::Missing`] without faketime.
pub fn ahead(by: Duration) -> Result<Vec<(&'static str, String)>, TestnetError> {
    packages::ensure("faketime", "faketime")?;
    // The program `faketime` would start another as its child, which then outlives it.
    let found = Command::new("faketime").args(["-m", "-f", "+0", "printenv", "LD_PRELOAD"]).output();
    let library = found.map_err(TestnetError::io("run", "faketime"))?.stdout;
    Ok(vec![
        ("LD_PRELOAD", String::from_utf8_lossy(&library).trim().to_owned()),
        ("FAKETIME", format!("+{}", by.as_secs())),
        ("DONT_FAKE_MONOTONIC", "1".to_owned()),
    ])
}

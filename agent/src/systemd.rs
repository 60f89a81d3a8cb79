//! Controls the systemd units that open and mount volumes.

use std::io;
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use keymesh_client::disks::escape_for_unit;
use keymesh_client::programs;

use crate::keyring;

/// Returns true if systemd manages this machine.
pub fn is_running() -> bool {
    Path::new("/run/systemd/system").exists()
}

/// Runs `systemctl`.
///
/// # Errors
/// What it printed, if it failed.
pub fn control(arguments: &[&str]) -> io::Result<()> {
    output(arguments).map(drop)
}

fn output(arguments: &[&str]) -> io::Result<String> {
    let program = programs::find("systemctl").ok_or_else(|| io::Error::other("`systemctl` is not installed"))?;
    // Otherwise, it would report to systemd in the name of the service that runs it.
    let output = Command::new(program).args(arguments).env_remove("NOTIFY_SOCKET").stdin(Stdio::null()).output()?;
    let said: String = String::from_utf8_lossy(&output.stderr).trim().chars().take(300).collect();
    let failed = || io::Error::other(format!("`systemctl {}` failed: {said}", arguments.join(" ")));
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned()).ok_or_else(failed)
}

/// Waits until the boot has ended, but no longer than `within`.
pub fn await_boot(within: Duration) {
    let until = Instant::now() + within;
    let state = || output(&["show", "--property=SystemState", "--value"]).unwrap_or_default();
    while ["initializing", "starting"].contains(&state().as_str()) && Instant::now() < until {
        thread::sleep(Duration::from_secs(1));
    }
}

/// Returns the unit that opens a volume of `/etc/crypttab`.
pub fn opening_unit(volume: &str) -> String {
    format!("systemd-cryptsetup@{}.service", escape_for_unit(volume))
}

/// Returns the unit that prepares the declared disk of a volume.
pub fn disk_unit(volume: &str) -> String {
    format!("keymesh-disk@{}.service", escape_for_unit(volume))
}

/// Returns true if a unit is active.
pub(crate) fn is_active(unit: &str) -> bool {
    is_running() && control(&["is-active", "--quiet", "--", unit]).is_ok()
}

/// Returns the units that have one of these names or templates, and are in one of the comma-separated `states`.
///
/// # Errors
/// As [`control`].
pub fn units_in(states: &str, names: &[&str]) -> io::Result<Vec<String>> {
    if names.is_empty() || !is_running() {
        return Ok(Vec::new());
    }
    // `list-units` does not follow an alias, such as `mysql.service` for MariaDB.
    let pattern = |name: &&str| match name.contains("@.") {
        true => Ok(name.replace("@.", "@*.")),
        false => output(&["show", "--property=Id", "--value", "--", name]),
    };
    let patterns: Vec<String> = names.iter().map(pattern).collect::<Result<_, _>>()?;
    let options = ["list-units", "--plain", "--no-legend", "--full", "--state", states, "--"];
    let listed = output(&options.into_iter().chain(patterns.iter().map(String::as_str)).collect::<Vec<_>>())?;
    Ok(listed.lines().filter_map(|line| line.split_whitespace().next()).map(str::to_owned).collect())
}

/// Returns true if the last run of a unit has ended without an error.
pub fn has_succeeded(unit: &str) -> bool {
    output(&["show", "--property=Result", "--value", "--", unit]).is_ok_and(|result| result == "success")
}

/// Returns true if systemd says that it has no such unit.
pub fn is_unknown(unit: &str) -> bool {
    is_running()
        && output(&["show", "--property=LoadState", "--value", "--", unit]).is_ok_and(|state| state == "not-found")
}

/// Stops the unit that opened a volume that is closed now, because an active one would never open it again. Also removes
/// systemd's copy of the passphrase, with which it would do so without the mesh.
///
/// # Errors
/// As [`control`], and the kernel's error.
pub fn note_closed(volume: &str) -> io::Result<()> {
    let unit = opening_unit(volume);
    if !is_active(&unit) {
        return Ok(());
    }
    let cleared = keyring::clear_systemd_cache()
        .map_err(|error| io::Error::other(format!("systemd's copy of its passphrase cannot be removed: {error}")));
    control(&["stop", "--", &unit]).and(cleared)
}

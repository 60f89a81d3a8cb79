//! Programs of the operating system that tests need.

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use std::{env, fs};

use crate::binaries::{target_folder, workspace};
use crate::error::TestnetError;
use crate::tool::Tool;

/// Returns the directory in which packages are unpacked for a user other than root. `.ci/runner` names it, and adds its
/// programs to the search path.
pub(crate) fn user_tools() -> Option<PathBuf> {
    env::var_os("KEYMESH_TOOLS").map(PathBuf::from)
}

/// Held while a test looks for a program or installs it, because a program appears before the rest of its package.
static INSTALLING: Mutex<()> = Mutex::new(());

/// Ensures that `program` can be run. If necessary, installs Debian's `package` as root, or unpacks it in [`user_tools`].
///
/// # Errors
/// [`TestnetError::Missing`] with the package if the program is missing and could not be installed.
pub fn ensure(program: &'static str, package: &'static str) -> Result<(), TestnetError> {
    let _alone = INSTALLING.lock().unwrap_or_else(PoisonError::into_inner);
    // An unpacked program counts only when the rest of its package is there, too.
    let is_unfinished = |path: &PathBuf| {
        user_tools().is_some_and(|tools| path.starts_with(&tools) && !tools.join(package).join("complete").exists())
    };
    if find(program).is_some_and(|path| !is_unfinished(&path)) {
        return Ok(());
    }
    let missing = TestnetError::Missing { program, package };
    if user_tools().is_some() {
        eprintln!("{program} is missing: unpacking {package}");
        let status = Command::new(workspace().join(".ci/unpack")).arg(package).stdin(Stdio::null()).status();
        return if status.is_ok_and(|status| status.success()) && is_installed(program) {
            Ok(())
        } else {
            Err(missing)
        };
    }
    if !nix::unistd::geteuid().is_root() {
        return Err(missing);
    }
    eprintln!("{program} is missing: installing {package}");
    update_lists();
    let installed = apt(&["install", "-y", "-q", "--no-install-recommends", package]);
    if installed && is_installed(program) { Ok(()) } else { Err(missing) }
}

/// Returns the path of `program`. If it is missing, unpacks Debian's `package` next to the built programs. Installing the
/// package would start a service.
///
/// # Errors
/// [`TestnetError::Missing`] with the package if it could not be downloaded.
pub fn unpacked(program: &'static str, package: &'static str) -> Result<PathBuf, TestnetError> {
    if user_tools().is_some() {
        ensure(program, package)?;
    }
    let _alone = INSTALLING.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(installed) = find(program) {
        return Ok(installed);
    }
    let tools = target_folder().unwrap_or_else(env::temp_dir).join("tools");
    let folder = tools.join(package);
    let unpacked = || {
        let places = ["usr/bin", "usr/libexec"].map(|place| folder.join(place).join(program));
        places.into_iter().find(|path| path.is_file())
    };
    if let Some(unpacked) = unpacked() {
        return Ok(unpacked);
    }
    eprintln!("{program} is missing: unpacking {package}");
    fs::create_dir_all(&tools).map_err(TestnetError::io("make", &tools))?;
    let work = tempfile::tempdir_in(&tools).map_err(TestnetError::io("make a directory in", &tools))?;
    update_lists();
    let mut command = Command::new("sh");
    command.args(["-c", "apt-get download -q \"$0\" && dpkg-deb -x \"$0\"_*.deb unpacked", package]);
    command.current_dir(work.path()).stdin(Stdio::null()).stdout(Stdio::null());
    if command.status().is_ok_and(|status| status.success()) {
        // This fails if another process has unpacked it in the meantime.
        let _ = fs::rename(work.path().join("unpacked"), &folder);
    }
    unpacked().ok_or(TestnetError::Missing { program, package })
}

/// Returns the path of `program` in a package of conda-forge, such as `etcd=3.4.16`. Installs it next to the built programs first.
///
/// # Errors
/// [`TestnetError`] if micromamba is missing or fails.
pub(crate) fn from_conda(program: &str, package: &str) -> Result<PathBuf, TestnetError> {
    let prefix = workspace().join("target/conda").join(package.replace('=', "-"));
    let path = prefix.join("bin").join(program);
    if !path.exists() {
        let installer = Tool::new("micromamba".as_ref(), "/dev/null".as_ref()).within(Duration::from_secs(900));
        installer
            .with(["create", "-q", "-y", "--override-channels", "-c", "conda-forge", package, "-p"])
            .json([&prefix])?;
    }
    Ok(path)
}

/// Updates the package lists once, because outdated ones contain download addresses that no longer exist.
fn update_lists() {
    static IS_UPDATED: AtomicBool = AtomicBool::new(false);
    if !IS_UPDATED.load(Ordering::Relaxed) {
        IS_UPDATED.store(apt(&["update", "-q"]), Ordering::Relaxed);
    }
}

fn apt(arguments: &[&str]) -> bool {
    let mut command = Command::new("apt-get");
    // Another process may be installing something.
    command.args(["-o", "DPkg::Lock::Timeout=120"]);
    command.args(arguments).env("DEBIAN_FRONTEND", "noninteractive").stdin(Stdio::null()).stdout(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}

fn is_installed(program: &str) -> bool {
    find(program).is_some()
}

fn find(program: &str) -> Option<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let system = ["/usr/sbin", "/sbin", "/usr/bin", "/bin", "/usr/libexec"].map(PathBuf::from);
    env::split_paths(&path).chain(system).map(|folder| folder.join(program)).find(|path| path.is_file())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_installed_program_needs_nothing() {
        assert!(ensure("sh", "dash").is_ok());
        assert!(!is_installed("no-such-program-of-keymesh"));
    }
}

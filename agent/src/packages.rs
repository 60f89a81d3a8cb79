//! Installs programs of the operating system that tests need.

use std::process::Command;
use std::sync::{Mutex, PoisonError};

/// Installs or unpacks a package of Debian, once even if several tests call this at the same time. Errors are ignored, because a
/// missing program is reported when it is used.
pub fn install(package: &'static str) {
    static TRIED: Mutex<Vec<&str>> = Mutex::new(Vec::new());
    let mut tried = TRIED.lock().unwrap_or_else(PoisonError::into_inner);
    if tried.contains(&package) {
        return;
    }
    tried.push(package);
    // `.ci/runner` sets this for users other than root.
    if std::env::var_os("KEYMESH_TOOLS").is_some() {
        let _ = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.ci/unpack")).arg(package).status();
        return;
    }
    // The package lists of a new machine may be empty, and another process may be installing something.
    for what in [&["update"][..], &["install", "-y", "--no-install-recommends", package]] {
        let mut apt = Command::new("apt-get");
        let _ = apt
            .args(["-q", "-o", "DPkg::Lock::Timeout=120"])
            .args(what)
            .env("DEBIAN_FRONTEND", "noninteractive")
            .output();
    }
}

//! Makes the file system in a volume that has the mark of [`first_use`], and removes that mark.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use keymesh_agent::device::Fill;
use keymesh_agent::luks::{Activation, Cryptsetup};
use keymesh_agent::volume::machine::Machine;
use keymesh_agent::volume::{first_use, slots};
use keymesh_client::disks::FileSystem;
use keymesh_client::programs;

use super::declaration::Declaration;
use crate::commands::failure::{Failure, Status};
use crate::commands::join::target::History;
use crate::commands::options::Common;
use crate::commands::report::path;
use crate::commands::settings::Settings;
use crate::commands::volume::opener::Opener;

/// Returns the program that makes a file system.
pub(super) fn maker(kind: FileSystem) -> Result<PathBuf, Failure> {
    let (program, package) = kind.maker();
    programs::find(program).ok_or_else(|| {
        Failure::new(Status::Missing, format!("`{program}` is not installed; install the package {package}"))
    })
}

/// Completes a marked volume. Calls `announce` before each step.
pub(super) fn complete(
    common: &Common,
    declared: &Declaration,
    device: &Path,
    mut announce: impl FnMut(&str),
) -> Result<(), Failure> {
    let (mut settings, cryptsetup) = (Settings::read(common)?, Cryptsetup::find()?);
    let history = History::of(&settings, &declared.target())?;
    // Under this name, systemd does not mount the volume.
    let name = format!("{}-new", declared.mount.volume());
    if Machine::default().named(&name).is_some() {
        cryptsetup.close(&name)?;
    }
    let Opener { number, got, .. } = Opener::get(&mut settings, &cryptsetup, device)?;
    slots::open(&cryptsetup, device, Some(&name), got.key(), &number, Activation::default())?;
    drop(got);
    let opened = Path::new("/dev/mapper").join(&name);
    let made = is_unused(&history, &opened).and_then(|is_unused| {
        is_unused.then(|| announce("making the file system")).map_or(Ok(()), |()| make(declared, &opened))
    });
    let closed = cryptsetup.close(&name);
    made.and(closed.map_err(Failure::from))?;
    announce("finishing the volume");
    history.complete()?;
    Ok(first_use::unmark(&cryptsetup, device)?)
}

/// Returns true if the open volume cannot have data. The mark alone does not prove that, because a backup of the header from
/// `cryptsetup` can bring it back.
fn is_unused(history: &History, opened: &Path) -> Result<bool, Failure> {
    let unread = |error| Failure::other(format!("cannot read {}: {error}", path(opened)));
    Ok(history.is_formatting() || Fill::of(opened, 0..u64::MAX).map_err(unread)? != Fill::Data)
}

/// Makes the file system. Its root gets the owner of the mount point, so that the service that owns this can write there.
fn make(declared: &Declaration, opened: &Path) -> Result<(), Failure> {
    let (user, group) = fs::metadata(declared.mount.path()).map_or((0, 0), |facts| (facts.uid(), facts.gid()));
    let (program, mut command) = (declared.file_system.maker().0, Command::new(maker(declared.file_system)?));
    let failed = |what: &dyn std::fmt::Display| Failure::other(format!("`{program}` failed: {what}"));
    if declared.file_system == FileSystem::Xfs {
        // Only a prototype file sets the owner. Its first two lines are unused.
        let prototype = super::state::folder(&declared.mount.volume()).join("prototype");
        fs::write(&prototype, format!("-\n0 0\nd--755 {user} {group}\n$\n")).map_err(|error| failed(&error))?;
        command.args(["-q", "-f", "-p"]).arg(prototype);
    } else {
        command.args(["-q", "-F", "-E", &format!("root_owner={user}:{group}")]);
    }
    let output =
        command.arg(opened).env("LC_ALL", "C").stdin(Stdio::null()).output().map_err(|error| failed(&error))?;
    if !output.status.success() {
        let said: String = String::from_utf8_lossy(&output.stderr).trim().chars().take(300).collect();
        return Err(failed(&said));
    }
    File::open(opened).and_then(|file| file.sync_all()).map_err(|error| failed(&error))
}

//! Gives a new file system the label of its directory, and with `--copy-files` the files that the mount will hide.
//!
//! The originals stay where they are. They are outdated once a disk has been in use, so its replacement never gets them: a database
//! would start with old data as if nothing had happened.

use std::fs;
use std::path::{Path, PathBuf};

use keymesh_client::disks::MountPoint;

use super::declaration::Declaration;
use super::mount_point;
use super::services::{self, Services};
use crate::commands::failure::{Failure, Status};
use crate::commands::report::path;
use crate::commands::{files, programs};

/// The parent of the temporary mount points. It is outside of the service's own directory, which systemd empties.
const FOLDER: &str = "/run/keymesh-new";

pub(super) const FIND_ORIGINALS: &str = "after `mount --bind / DIRECTORY`, they are visible below DIRECTORY";

/// The content with which a new file system starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Content {
    Empty,
    Copy,
    /// Empty, although the user has asked for a copy.
    Withheld,
}

impl Content {
    /// `is_replacement` is true if a persistent disk may have been in use at the mount point.
    pub fn of(declared: &Declaration, is_replacement: bool) -> Self {
        match declared.copy_files && hides_files(&declared.mount) {
            true if is_replacement => Self::Withheld,
            true => Self::Copy,
            false => Self::Empty,
        }
    }
}

fn hides_files(mount: &MountPoint) -> bool {
    files::entries(mount.path()).next().is_some() && !mount_point::is_mounted(mount)
}

/// Says what happens to the files in the directory of a disk that is not mounted.
pub(super) fn warning(declared: &Declaration) -> Option<String> {
    let mount = &declared.mount;
    let stay = "stay on the system's disk, unencrypted unless that is encrypted, too";
    hides_files(mount).then(|| match declared.copy_files {
        true => format!("only the first disk gets a copy of the files in {mount}, if it is new; the originals {stay}"),
        false => format!(
            "{mount} is not empty; the mount hides its files, which {stay}. --copy-files works only until the first \
             disk has its file system; later, copy them yourself ({FIND_ORIGINALS})"
        ),
    })
}

/// Stops the declared services, and fails if another program still has one of the files open.
pub(super) fn ensure_at_rest(declared: &Declaration) -> Result<(), Failure> {
    services::stop(&Services::of_system(&declared.services).running()?)?;
    let Some((process, file)) = user_of(declared.mount.path()) else { return Ok(()) };
    let name = fs::read_to_string(process.join("comm")).unwrap_or_default();
    let text = format!(
        "cannot copy the files in {} while {:?} has {file:?} open; stop that program, or declare it with --service",
        declared.mount,
        name.trim()
    );
    Err(Failure::new(Status::Other, text))
}

/// Returns a process, as its directory in `/proc`, that has a file below `folder` open, and that file.
fn user_of(folder: &Path) -> Option<(PathBuf, PathBuf)> {
    files::entries(Path::new("/proc")).find_map(|process| {
        let mut open = files::entries(&process.join("fd")).filter_map(|link| fs::read_link(link).ok());
        Some((process, open.find(|file| file.starts_with(folder) && file.is_file())?))
    })
}

/// Fills the file system that the caller has just made on `device`. When this returns, all of it is on the disk.
pub(super) fn fill(mount: &MountPoint, device: &Path, content: Content) -> Result<(), Failure> {
    if content != Content::Copy && !mount_point::has_labels() {
        return Ok(());
    }
    let place = place(mount);
    fs::create_dir_all(&place).map_err(|error| files::unwritable(Path::new(&place), &error))?;
    programs::run("mount", "mount", &[&path(device), &place])?;
    let write = || {
        let mut copy = vec!["--archive", "--no-target-directory"];
        if mount_point::has_labels() {
            programs::run("chcon", "coreutils", &["--recursive", &format!("--reference={mount}"), &place])?;
            // Otherwise, `cp` ignores a label that it cannot set.
            copy.push("--preserve=context");
        }
        if content == Content::Copy {
            programs::run("cp", "coreutils", &[&copy[..], &[&mount.to_string(), &place]].concat()).map_err(
                |failure| {
                    let cause = failure.text.lines().next().unwrap_or_default();
                    Failure::other(format!(
                        "cannot copy the files in {mount}: {cause}; if the disk is too small, enlarge it"
                    ))
                },
            )?;
        }
        // Unlike `umount`, this reports a failed write.
        programs::run("sync", "coreutils", &["--file-system", &place])
    };
    write().and(unmount(mount))
}

/// Removes the temporary mount, which an interrupted attempt leaves.
pub(super) fn unmount(mount: &MountPoint) -> Result<(), Failure> {
    programs::run("umount", "mount", &[&place(mount)])
}

fn place(mount: &MountPoint) -> String {
    format!("{FOLDER}/{}", mount.volume())
}

//! Gives a new file system the label of its directory, and with `--copy-files` the files that the mount will hide.
//!
//! The originals are deleted once the copy is mounted, except for a temporary disk. A reinstalled machine has them again, but they are
//! outdated, so a replacement never gets them: a database would start with old data as if nothing had happened.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use keymesh_agent::luks::Cryptsetup;
use keymesh_agent::volume::read_token;
use keymesh_client::atomic_file::AtomicFile;
use keymesh_client::disks::MountPoint;

use super::declaration::Declaration;
use super::mount_point;
use super::services::{self, Services};
use crate::commands::failure::{Failure, Status};
use crate::commands::options::Common;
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
    files::entries(mount.path()).any(|entry| !entry.ends_with("lost+found")) && !mount_point::is_mounted(mount)
}

/// Says that the mount of a disk hides files, if they are not copied.
pub(super) fn warning(declared: &Declaration) -> Option<String> {
    let mount = &declared.mount;
    (hides_files(mount) && !declared.copy_files).then(|| {
        format!(
            "{mount} is not empty; the mount hides its files, which stay on the system's disk. --copy-files works only until the \
             first disk has its file system; later, copy them yourself ({FIND_ORIGINALS})"
        )
    })
}

/// Refuses to declare a first disk whose empty file system would hide files.
pub(super) fn ensure_none_hidden(declared: &Declaration) -> Result<(), Failure> {
    let mount = &declared.mount;
    if declared.copy_files || declared.loan || !hides_files(mount) {
        return Ok(());
    }
    let is_blank = match declared.target().find()? {
        Some(attached) => read_token(&Cryptsetup::find()?, &attached.device).is_err(),
        None => declared.new_disk || declared.temporary_disk,
    };
    let text = format!(
        "{mount} has files, which an empty disk would hide, so that a service starts without its data; add --copy-files, or empty \
         the directory"
    );
    if is_blank { Err(Failure::new(Status::Refused, text)) } else { Ok(()) }
}

/// Notes that the volume on this device has a complete copy.
pub(super) fn note_copy(common: &Common, declared: &Declaration, device: &Path) -> Result<(), Failure> {
    let (note, uuid) = (declared.copy_note(common), Cryptsetup::find()?.header(device)?.uuid);
    let written = AtomicFile::private(&note, uuid.as_bytes()).and_then(AtomicFile::replace);
    written.map_err(|error| files::unwritable(&note, &error))
}

/// Deletes the files below the mount of the volume on this device, if that volume got their copy.
pub(super) fn delete_originals(common: &Common, declared: &Declaration, device: &Path) -> Result<(), Failure> {
    let (note, mount) = (declared.copy_note(common), &declared.mount);
    let Ok(uuid) = fs::read_to_string(&note) else { return Ok(()) };
    let (Some(parent), Some(name)) = (mount.path().parent(), mount.path().file_name()) else { return Ok(()) };
    if Cryptsetup::find()?.header(device)?.uuid != uuid || declared.temporary_disk {
        return files::remove(&note);
    }
    // An interrupted attempt leaves its mount.
    let (_, place) = (unmount(mount), place(mount));
    fs::create_dir_all(&place).map_err(|error| files::unwritable(Path::new(&place), &error))?;
    // This shows the directory without the mounts on it, also without later ones.
    programs::run("mount", "mount", &["--bind", "--make-private", &path(parent), &place])?;
    let originals = Path::new(&place).join(name);
    let delete = || -> io::Result<()> {
        if fs::symlink_metadata(&originals)?.dev() == fs::metadata(mount.path())?.dev() {
            return Err(io::Error::other("the copy is not mounted"));
        }
        let _ = mount_point::set_immutable(&originals, false);
        let deleted = fs::read_dir(&originals)?.try_for_each(|entry| match entry? {
            entry if entry.file_type()?.is_dir() => fs::remove_dir_all(entry.path()),
            entry => fs::remove_file(entry.path()),
        });
        let _ = mount_point::set_immutable(&originals, true);
        deleted
    };
    let deleted = delete().map_err(|error| {
        Failure::other(format!(
            "cannot delete the unencrypted files that were copied to {mount}: {error}; {FIND_ORIGINALS}"
        ))
    });
    deleted.and(unmount(mount)).and_then(|()| files::remove(&note))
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

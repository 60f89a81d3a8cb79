//! Makes the file system in a volume that has the mark of [`first_use`], and removes that mark.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use keymesh_agent::device::Fill;
use keymesh_agent::luks::{Activation, Cryptsetup};
use keymesh_agent::volume::machine::Machine;
use keymesh_agent::volume::{first_use, root, slots};
use keymesh_client::disks::FileSystem;

use super::declaration::Declaration;
use super::first_files::{self, Content, FIND_ORIGINALS};
use super::state;
use crate::commands::failure::Failure;
use crate::commands::join::target::History;
use crate::commands::options::Common;
use crate::commands::report::path;
use crate::commands::settings::Settings;
use crate::commands::volume::opener::Opener;
use crate::commands::{files, programs};

/// The type and the permissions that `mkfs` gives to the root.
const DIRECTORY: u32 = libc::S_IFDIR;
const USUAL_MODE: u32 = 0o755;

/// The label of a file system until its files are copied. Unlike the machine's own record, it moves with the disk.
const COPYING: &str = "keymesh-copy";

/// Returns the program that makes a file system.
pub(super) fn maker(kind: FileSystem) -> Result<PathBuf, Failure> {
    let (program, package) = kind.maker();
    programs::find(program, package)
}

/// Completes a marked volume. Calls `announce` before each step.
pub(super) fn complete(
    common: &Common,
    declared: &Declaration,
    (device, content): (&Path, Content),
    mut announce: impl FnMut(&str),
) -> Result<(), Failure> {
    let (mut settings, cryptsetup) = (Settings::read(common)?, Cryptsetup::find()?);
    let history = History::of(&settings, &declared.target())?;
    // Under this name, systemd does not mount the volume.
    let name = format!("{}-new", declared.mount.volume());
    if Machine::default().named(&name).is_some() {
        // If it is still mounted after this, closing it fails.
        let _ = first_files::unmount(&declared.mount);
        cryptsetup.close(&name)?;
    }
    if content == Content::Copy {
        first_files::ensure_at_rest(declared)?;
    }
    let Opener { number, got, .. } = Opener::get(&mut settings, &cryptsetup, device)?;
    slots::open(&cryptsetup, device, Some(&name), got.key(), &number, Activation::default())?;
    drop(got);
    let opened = Path::new("/dev/mapper").join(&name);
    let made = is_unused(&history, &opened).and_then(|is_unused| {
        if !is_unused {
            return Ok(());
        }
        announce("making the file system");
        make((declared.file_system, content), &opened, declared.mount.path(), &state::folder(&declared.mount.volume()))?;
        let mount = &declared.mount;
        match content {
            Content::Copy => announce(&format!("copying the files in {mount}")),
            Content::Withheld => state::warn(
                &mount.volume(),
                &format!("{mount} starts empty, because its disk replaces another one, and the image's files may be outdated; \
                     restore a backup, or copy them yourself ({FIND_ORIGINALS})"),
            ),
            Content::Empty => {}
        }
        first_files::fill(mount, &opened, content)?;
        if content != Content::Copy {
            return Ok(());
        }
        first_files::note_copy(common, declared, device)?;
        remove_label(declared.file_system, &opened)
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
    let label = || root::file_system::label(opened).map_err(unread);
    Ok(history.is_formatting()
        || label()? == COPYING.as_bytes()
        || Fill::of(opened, 0..u64::MAX).map_err(unread)? != Fill::Data)
}

/// Makes the file system. Its root gets the owner and the mode of the mount point, which a service may depend on. `folder` is
/// for temporary files.
fn make(
    (kind, content): (FileSystem, Content),
    opened: &Path,
    mount_point: &Path,
    folder: &Path,
) -> Result<(), Failure> {
    let (user, group, mode) = fs::metadata(mount_point)
        .map_or((0, 0, DIRECTORY | USUAL_MODE), |facts| (facts.uid(), facts.gid(), facts.mode()));
    let prototype = folder.join("prototype");
    let ((maker, package), device) = (kind.maker(), path(opened));
    let label: &[&str] = if content == Content::Copy { &["-L", COPYING] } else { &[] };
    let run_maker = |options: &[&str]| programs::run(maker, package, &[options, label, &[&device]].concat());
    if kind == FileSystem::Xfs {
        // Only a prototype file sets them. Its first two lines are unused.
        let text = format!("-\n0 0\nd--{:03o} {user} {group}\n$\n", mode & 0o777);
        fs::write(&prototype, text).map_err(|error| files::unwritable(&prototype, &error))?;
        run_maker(&["-q", "-f", "-p", &path(&prototype)])?;
    } else {
        run_maker(&["-q", "-F", "-E", &format!("root_owner={user}:{group}")])?;
        if mode != DIRECTORY | USUAL_MODE {
            programs::run("debugfs", package, &["-w", "-R", &format!("set_inode_field / mode 0{mode:o}"), &device])?;
        }
    }
    sync(opened)
}

fn remove_label(kind: FileSystem, opened: &Path) -> Result<(), Failure> {
    let (program, none) = if kind == FileSystem::Xfs { ("xfs_admin", "--") } else { ("tune2fs", "") };
    programs::run(program, kind.maker().1, &["-L", none, &path(opened)])?;
    sync(opened)
}

fn sync(opened: &Path) -> Result<(), Failure> {
    File::open(opened).and_then(|file| file.sync_all()).map_err(|error| files::unwritable(opened, &error))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;
    use std::process::Command;

    use super::*;

    #[test]
    fn a_private_directory_stays_private() {
        let folder = tempfile::tempdir().expect("a folder");
        let (folder, volume) = (folder.path(), folder.path().join("volume"));
        fs::set_permissions(folder, fs::Permissions::from_mode(0o710)).expect("changed");
        File::create(&volume).and_then(|file| file.set_len(8 << 20)).expect("a file");
        make((FileSystem::Ext4, Content::Empty), &volume, folder, folder).expect("a file system");
        let shown = Command::new(programs::find("debugfs", "e2fsprogs").expect("debugfs"))
            .args(["-R", "stat /"])
            .arg(&volume)
            .output();
        let shown = String::from_utf8_lossy(&shown.expect("it runs").stdout).into_owned();
        assert!(shown.contains("Type: directory") && shown.contains("Mode:  0710"), "{shown}");
    }
}
